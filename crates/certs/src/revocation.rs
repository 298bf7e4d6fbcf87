//! One verdict for each served certificate, from OCSP, its CRL and its CA's renewal information
//! (ARI, RFC 9773). The CRL and ARI requests are in `portcullis_issuers::revocation`.

pub mod certificate;
pub mod crl;
pub mod crl_parser;
pub mod crl_values;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

use std::ops::Range;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ocsp::{OcspReport, OcspState};

/// Whether a certificate must be replaced. The worst verdict from OCSP, CRL and ARI counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RevocationVerdict {
    /// The certificate supports no revocation check, or its checks are disabled.
    #[default]
    Unchecked,
    /// No check has a valid answer.
    Unknown,
    Good,
    /// The renewal window that the CA suggests has passed.
    RenewalOverdue,
    /// The CA requests an early replacement, as it does before and after a revocation.
    RevocationAnnounced,
    Revoked,
}

impl RevocationVerdict {
    pub const ALL: [Self; 6] = [
        Self::Unchecked,
        Self::Unknown,
        Self::Good,
        Self::RenewalOverdue,
        Self::RevocationAnnounced,
        Self::Revoked,
    ];

    /// Combines the OCSP, CRL and ARI results into the worst verdict.
    pub fn of(ocsp: Option<&OcspReport>, status: Option<&RevocationStatus>) -> Self {
        let ocsp = ocsp.map(|ocsp| match ocsp.state {
            OcspState::Disabled | OcspState::NoResponder => Self::Unchecked,
            OcspState::IssuerUnknown
            | OcspState::Pending
            | OcspState::Unknown
            | OcspState::Error => Self::Unknown,
            OcspState::Good => Self::Good,
            OcspState::Revoked => Self::Revoked,
        });
        let crl = status
            .and_then(|status| status.crl.as_ref())
            .map(RevocationCheck::<CrlAnswer>::verdict);
        let ari = status
            .and_then(|status| status.ari.as_ref())
            .map(RevocationCheck::<AriAnswer>::verdict);
        // Verdicts are ordered so that any answer outranks none, and a bad one outranks `Good`.
        ocsp.max(crl).max(ari).unwrap_or(Self::Unchecked)
    }

    pub fn needs_replacement(self) -> bool {
        self > Self::Good
    }

    /// Returns the name used in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unchecked => "unchecked",
            Self::Unknown => "unknown",
            Self::Good => "good",
            Self::RenewalOverdue => "renewal_overdue",
            Self::RevocationAnnounced => "revocation_announced",
            Self::Revoked => "revoked",
        }
    }
}

/// The CRL and ARI results for one leaf certificate. A check that is not used for it is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevocationStatus {
    pub crl: Option<RevocationCheck<CrlAnswer>>,
    pub ari: Option<RevocationCheck<AriAnswer>>,
}

impl RevocationStatus {
    pub fn crl_answer(&self) -> Option<&CrlAnswer> {
        self.crl.as_ref()?.answer.as_ref()
    }

    pub fn ari_answer(&self) -> Option<&AriAnswer> {
        self.ari.as_ref()?.answer.as_ref()
    }
}

/// The state of the CRL or ARI check for one certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationCheck<T> {
    /// The last valid answer.
    pub answer: Option<T>,
    /// Why the last request failed. It never quotes the server.
    pub error: Option<Arc<str>>,
}

impl<T> Default for RevocationCheck<T> {
    fn default() -> Self {
        Self {
            answer: None,
            error: None,
        }
    }
}

impl RevocationCheck<CrlAnswer> {
    pub fn verdict(&self) -> RevocationVerdict {
        match self.answer {
            Some(CrlAnswer {
                revocation: Some(_),
                ..
            }) => RevocationVerdict::Revoked,
            Some(_) => RevocationVerdict::Good,
            None => RevocationVerdict::Unknown,
        }
    }
}

impl RevocationCheck<AriAnswer> {
    /// Returns the ARI verdict. An answer has no expiry, so it counts as good only until a request
    /// fails.
    pub fn verdict(&self) -> RevocationVerdict {
        match &self.answer {
            Some(answer) if answer.verdict.needs_replacement() || self.error.is_none() => {
                answer.verdict
            }
            _ => RevocationVerdict::Unknown,
        }
    }
}

/// The status of a certificate in its CRL. Generations exchange it, so its field names must stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrlAnswer {
    pub this_update: Timestamp,
    pub revocation: Option<CrlRevocation>,
}

impl CrlAnswer {
    /// Whether `self` replaces `known`. A revocation is final, except a hold that a newer list
    /// releases.
    pub fn supersedes(&self, known: &Self) -> bool {
        match (known.revocation, self.revocation) {
            (Some(revocation), None) => {
                revocation.is_hold() && self.this_update > known.this_update
            }
            (Some(_), Some(_)) => self.this_update > known.this_update,
            (None, _) => true,
        }
    }
}

/// An entry of a CRL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrlRevocation {
    pub at: Timestamp,
    /// `CRLReason` (RFC 5280, section 5.3.1).
    pub reason: u8,
}

impl CrlRevocation {
    pub const HOLD: u8 = 6;

    fn is_hold(self) -> bool {
        self.reason == Self::HOLD
    }

    pub fn reason_name(self) -> &'static str {
        match self.reason {
            1 => "keyCompromise",
            2 => "cACompromise",
            3 => "affiliationChanged",
            4 => "superseded",
            5 => "cessationOfOperation",
            Self::HOLD => "certificateHold",
            9 => "privilegeWithdrawn",
            _ => "unspecified",
        }
    }
}

/// The CA's renewal information for one certificate (RFC 9773, section 4.2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AriAnswer {
    /// `suggestedWindow`.
    pub window: Range<Timestamp>,
    /// `explanationURL`, if it is a short HTTP URL in printable ASCII.
    pub explanation: Option<Arc<str>>,
    pub verdict: RevocationVerdict,
}

#[cfg(test)]
mod tests {
    use portcullis_base::digests::Fingerprint;

    use super::*;

    fn listed(this_update: i64, reason: Option<u8>) -> CrlAnswer {
        CrlAnswer {
            this_update: Timestamp::from_unix(this_update),
            revocation: reason.map(|reason| CrlRevocation {
                at: Timestamp::EPOCH,
                reason,
            }),
        }
    }

    #[test]
    fn the_worst_answer_counts_and_a_failed_source_does_not() {
        use RevocationVerdict::*;
        let verdict = |state,
                       crl: Option<Option<u8>>,
                       ari: Option<RevocationVerdict>,
                       error: Option<&str>| {
            let ocsp = OcspReport {
                state,
                ..OcspReport::pending(Fingerprint([0; 32]))
            };
            let ari = ari.map(|verdict| AriAnswer {
                window: Timestamp::EPOCH..Timestamp::from_unix(1),
                explanation: None,
                verdict,
            });
            let status = RevocationStatus {
                crl: Some(RevocationCheck {
                    answer: crl.map(|reason| listed(0, reason)),
                    error: None,
                }),
                ari: Some(RevocationCheck {
                    answer: ari,
                    error: error.map(Into::into),
                }),
            };
            RevocationVerdict::of(Some(&ocsp), Some(&status))
        };
        assert_eq!(RevocationVerdict::of(None, None), Unchecked);
        assert_eq!(verdict(OcspState::Error, None, None, None), Unknown);
        assert_eq!(verdict(OcspState::Error, Some(None), None, None), Good);
        assert_eq!(
            verdict(OcspState::Good, Some(Some(1)), Some(Good), None),
            Revoked
        );
        assert_eq!(
            verdict(
                OcspState::Revoked,
                Some(None),
                Some(RevocationAnnounced),
                None
            ),
            Revoked
        );
        assert_eq!(
            verdict(OcspState::Good, None, Some(RenewalOverdue), Some("timeout")),
            RenewalOverdue
        );
        assert_eq!(
            verdict(OcspState::NoResponder, None, Some(Good), Some("timeout")),
            Unknown
        );
    }

    #[test]
    fn only_a_hold_is_released_and_only_by_a_newer_list() {
        let hold = listed(10, Some(CrlRevocation::HOLD));
        assert!(listed(11, None).supersedes(&hold));
        assert!(!listed(10, None).supersedes(&hold));
        assert!(!listed(11, None).supersedes(&listed(10, Some(1))));
        assert!(
            hold.supersedes(&listed(10, None)),
            "two lists can be from the same second"
        );
    }
}
