//! Diagnostics about the revocation verdict of a certificate, and about its checks that fail.

use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::CertificateMap;
use portcullis_certs::revocation::{RevocationStatus, Verdict};

use crate::tls::certificates::date;

/// Severity, reason and message.
pub(crate) type Finding = (Severity, Reason, String);

pub(crate) fn findings(map: &CertificateMap, pair: &KeyPair) -> impl Iterator<Item = Finding> {
    let verdict = map.verdict(pair);
    let status = map.revocation(pair);
    // `OcspFailed` is the warning for a certificate with a responder.
    let is_only_warning = verdict == Verdict::Unknown && pair.ocsp_responder.is_none();
    let severity = if is_only_warning {
        Severity::Warning
    } else {
        Severity::Info
    };
    let crl = status
        .and_then(|status| status.crl.as_ref()?.error.as_ref())
        .map(|error| {
            (
                severity,
                Reason::CrlFailed,
                format!(
                    "cannot check the certificate against its CRL (enable-crl-checks): {error}"
                ),
            )
        });
    let ari = status.and_then(|status| status.ari.as_ref()?.error.as_ref()).map(|error| {
        (
            severity,
            Reason::AriFailed,
            format!("cannot get the renewal information of the certificate (enable-ari-checks): {error}"),
        )
    });
    [of_verdict(verdict, status), crl, ari]
        .into_iter()
        .flatten()
}

fn of_verdict(verdict: Verdict, status: Option<&RevocationStatus>) -> Option<Finding> {
    let ari = status.and_then(RevocationStatus::ari_answer);
    Some(match verdict {
        Verdict::Revoked => {
            let entry = status.and_then(|status| status.crl_answer()?.revocation);
            let entry = entry
                .map(|it| format!(" since {} (CRL, reason {})", date(it.at), it.reason_name()));
            let message = format!(
                "the certificate is revoked{}: replace it",
                entry.unwrap_or_default()
            );
            (Severity::Error, Reason::CertificateRevoked, message)
        }
        Verdict::RevocationAnnounced => {
            let see = ari?
                .explanation
                .as_ref()
                .map(|url| format!(" (see {url})"))
                .unwrap_or_default();
            let message = format!(
                "the CA requests an early renewal, so it has revoked the certificate or is about to{see}: replace it now"
            );
            (Severity::Error, Reason::RevocationAnnounced, message)
        }
        Verdict::RenewalOverdue => {
            let message = format!(
                "the CA requested a renewal by {}: renew the certificate, and check its ACME client",
                date(ari?.window.end)
            );
            (Severity::Warning, Reason::RenewalOverdue, message)
        }
        Verdict::Unchecked | Verdict::Unknown | Verdict::Good => return None,
    })
}
