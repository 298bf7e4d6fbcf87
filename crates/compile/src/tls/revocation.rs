//! Diagnostics about a certificate's revocation status, and about revocation checks that fail.

use portcullis_base::clock::date;
use portcullis_base::diagnostics::{Effect, Finding, Reason, Repair, Severity};
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::CertificateMap;
use portcullis_certs::revocation::{RevocationStatus, RevocationVerdict};

/// Returns the problems with the revocation status of `pair`: the verdict itself, and the checks
/// that failed.
pub(crate) fn findings(
    map: &CertificateMap,
    pair: &KeyPair,
    replacement: impl Fn() -> Repair,
) -> Vec<Finding> {
    let verdict = map.verdict(pair);
    let status = map.revocation(pair);
    let mut findings = Vec::from_iter(
        verdict_problem(verdict, status).map(|found| found.with_repair(replacement())),
    );

    // A failed check is a warning only if it leaves the status unknown. A certificate with an OCSP
    // responder gets `OcspFailed` instead.
    let is_only_warning = verdict == RevocationVerdict::Unknown && pair.ocsp_responder.is_none();
    let severity = if is_only_warning {
        Severity::Warning
    } else {
        Severity::Info
    };

    if let Some(error) = status.and_then(|status| status.crl.as_ref()?.error.as_ref()) {
        let message =
            format!("cannot check the certificate against its CRL (enable-crl-checks): {error}");
        findings.push(Finding::new(severity, Reason::CrlFailed, message));
    }
    if let Some(error) = status.and_then(|status| status.ari.as_ref()?.error.as_ref()) {
        let message = format!(
            "cannot get the renewal information of the certificate (enable-ari-checks): {error}"
        );
        findings.push(Finding::new(severity, Reason::AriFailed, message));
    }
    findings
}

/// Returns the problem for a verdict that requires the operator to replace the certificate.
fn verdict_problem(
    verdict: RevocationVerdict,
    status: Option<&RevocationStatus>,
) -> Option<Finding> {
    let ari = status.and_then(RevocationStatus::ari_answer);

    Some(match verdict {
        RevocationVerdict::Revoked => {
            let entry = status.and_then(|status| status.crl_answer()?.revocation);
            let entry = entry.map(|entry| {
                format!(
                    " since {} (CRL, reason {})",
                    date(entry.at),
                    entry.reason_name()
                )
            });
            let message = format!("the certificate is revoked{}", entry.unwrap_or_default());
            Finding::error(Reason::CertificateRevoked, message)
                .with_effect(Effect::UntrustedCertificate)
        }
        RevocationVerdict::RevocationAnnounced => {
            let see = ari?
                .explanation
                .as_ref()
                .map(|url| format!(" (see {url})"))
                .unwrap_or_default();
            let message = format!(
                "the CA requests an early renewal, so it has revoked the certificate or is about \
                 to{see}"
            );
            Finding::error(Reason::RevocationAnnounced, message)
        }
        RevocationVerdict::RenewalOverdue => {
            let message = format!("the CA requested a renewal by {}", date(ari?.window.end));
            Finding::warning(Reason::RenewalOverdue, message)
        }
        RevocationVerdict::Unchecked | RevocationVerdict::Unknown | RevocationVerdict::Good => {
            return None;
        }
    })
}
