//! Reports a wrong clock as one problem, instead of one for each certificate that seems invalid.

use portcullis_base::diagnostics::Reason;

use super::HostChecks;
use crate::monitor::problem::{Instructions, ServingProblem, sentence};

impl HostChecks<'_> {
    /// Replaces the `problems` that a wrong clock explains. They keep their state.
    pub fn blame_clock(&self, problems: &mut [ServingProblem]) {
        let Some(message) = &self.configuration.wrong_clock else {
            return;
        };

        for problem in problems {
            if depends_on_clock(problem.reason) {
                *problem = ServingProblem {
                    state: problem.state,
                    reason: Reason::ClockWrong,
                    symptom: "Wrong clock",
                    object: None,
                    message: sentence(message),
                    repair: Instructions {
                        text: "Check the clock on the machine that runs the gateway".into(),
                        code: "timedatectl status".into(),
                    },
                    since: self.now,
                    port: None,
                };
            }
        }
    }
}

/// Whether a wrong clock can cause `reason`. Such diagnostics still appear in the full list.
pub fn depends_on_clock(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::CaExpired
            | Reason::CaExpiring
            | Reason::CaUnusable
            | Reason::CandidateExpired
            | Reason::CandidateNotYetValid
            | Reason::CertificateExpired
            | Reason::CertificateExpiring
            | Reason::CertificateNotIssued
            | Reason::CertificateNotYetValid
            | Reason::ClientCaExpired
            | Reason::CrlDownloadFailed
            | Reason::CrlExpired
            | Reason::CrlExpiring
            | Reason::CrlUnused
            | Reason::InvalidTrustBundle
            | Reason::IssuerUnavailable
            | Reason::OcspFailed
            | Reason::RevocationListExpired
            | Reason::RootExpired
            | Reason::WorkloadCaRootUnavailable
    )
}
