//! Diagnostics about the validity period of certificates.

use portcullis_base::clock::{Timestamp, date};
use portcullis_base::diagnostics::{Effect, Finding, Reason};
use portcullis_certs::keys::KeyPair;
use portcullis_certs::lifetime::{warning_period, warning_time};

/// The diagnostic about a chain's validity period at one point in time.
pub(crate) struct Validity {
    pub finding: Option<Finding>,
    /// When the diagnostic changes.
    pub next_change: Option<Timestamp>,
}

/// Checks a chain's validity period at `now`. Any certificate in the chain can limit the period,
/// not just the leaf.
pub(crate) fn validity_at(pair: &KeyPair, now: Timestamp) -> Validity {
    let from = pair.accepted_from;
    let to = pair.accepted_until;
    let soon = warning_time(pair);
    let starts = limiting_certificate(from > pair.not_before);
    let ends = limiting_certificate(to < pair.not_after);

    if now > to {
        let message = format!("{ends} expired on {}", date(to));
        Validity {
            finding: Some(
                Finding::error(Reason::CertificateExpired, message)
                    .with_effect(Effect::UntrustedCertificate),
            ),
            next_change: None,
        }
    } else if now < from {
        let message = format!("{starts} is not valid before {}", date(from));
        Validity {
            finding: Some(
                Finding::warning(Reason::CertificateNotYetValid, message)
                    .with_effect(Effect::UntrustedCertificate),
            ),
            next_change: Some(from),
        }
    } else if now >= soon {
        let message = format!("{ends} expires on {}", date(to));
        Validity {
            finding: Some(Finding::warning(Reason::CertificateExpiring, message)),
            // `to` is the last second in which the chain is valid.
            next_change: Some(to + 1),
        }
    } else {
        Validity {
            finding: None,
            next_change: Some(soon),
        }
    }
}

/// Warns about a private root that expires before its chain. It is only a warning, because clients
/// may have a renewed copy.
pub(crate) fn root_validity_at(pair: &KeyPair, now: Timestamp) -> Option<Validity> {
    let until = pair.root_until;
    if until >= pair.accepted_until {
        return None;
    }

    let soon = until - warning_period(pair.not_before, pair.not_after);
    let message = format!(
        "its root certificate is valid only until {}: renew the root, give it to clients, and \
         update the copy here",
        date(until)
    );
    Some(Validity {
        finding: (now >= soon).then(|| Finding::warning(Reason::RootExpiring, message)),
        next_change: (now < soon).then_some(soon),
    })
}

/// Names the certificate that limits the chain's validity, for messages.
pub(super) fn limiting_certificate(is_intermediate: bool) -> &'static str {
    if is_intermediate {
        "an intermediate certificate"
    } else {
        "the certificate"
    }
}
