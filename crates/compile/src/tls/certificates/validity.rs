//! Diagnostics about the validity period of certificates.

use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_certs::keys::KeyPair;
use portcullis_certs::lifetime::warning_time;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(crate) struct Validity {
    pub diagnostic: Option<(Severity, Reason, String)>,
    /// When the diagnostic changes, in seconds since the Unix epoch.
    pub next_change: Option<i64>,
}

pub(crate) fn validity_at(pair: &KeyPair, now: i64) -> Validity {
    let from = pair.accepted_from;
    let to = pair.accepted_until;
    let soon = warning_time(pair);
    let starts = limiting_certificate(from > pair.not_before);
    let ends = limiting_certificate(to < pair.not_after);
    let (next_change, diagnostic) = if now > to {
        let what = format!("{ends} expired on {}", date(to));
        (
            None,
            Some((Severity::Error, Reason::CertificateExpired, what)),
        )
    } else if now < from {
        let what = format!("{starts} is not valid before {}", date(from));
        (
            Some(from),
            Some((Severity::Warning, Reason::CertificateNotYetValid, what)),
        )
    } else if now >= soon {
        let what = format!("{ends} expires on {}", date(to));
        (
            Some(to.saturating_add(1)),
            Some((Severity::Warning, Reason::CertificateExpiring, what)),
        )
    } else {
        (Some(soon), None)
    };
    Validity {
        diagnostic,
        next_change,
    }
}

/// The certificate of the chain that limits the validity: the leaf or an intermediate.
pub(super) fn limiting_certificate(is_intermediate: bool) -> &'static str {
    if is_intermediate {
        "an intermediate certificate"
    } else {
        "the certificate"
    }
}

pub(crate) fn date(seconds: i64) -> String {
    let date = OffsetDateTime::from_unix_timestamp(seconds)
        .ok()
        .and_then(|date| date.format(&Rfc3339).ok());
    date.unwrap_or_else(|| format!("second {seconds} of the Unix epoch"))
}
