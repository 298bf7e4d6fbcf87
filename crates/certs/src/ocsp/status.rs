//! OCSP status of certificates, which `stapler` reports to the store, `compile` and the admin port.
//! It contains a staple only if the response was verified for this leaf.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use serde::{Deserialize, Serialize};

use super::{ResponseError, Staple};

/// Whether a certificate has a staple, and why not.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum OcspState {
    /// OCSP stapling is disabled.
    #[default]
    Disabled,
    /// The certificate has no responder URL.
    NoResponder,
    /// The chain does not contain the issuer, which a request requires.
    IssuerUnknown,
    /// No response yet.
    Pending,
    /// A valid response is available. Later requests may have failed, see `last_error`.
    Good,
    /// The certificate is revoked.
    Revoked,
    /// The responder does not know the certificate.
    Unknown,
    /// No valid response, for the reason in `last_error`.
    Error,
}

impl OcspState {
    /// Returns the name used in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::NoResponder => "no_responder",
            Self::IssuerUnknown => "issuer_unknown",
            Self::Pending => "pending",
            Self::Good => "good",
            Self::Revoked => "revoked",
            Self::Unknown => "unknown",
            Self::Error => "error",
        }
    }

    /// Whether a response may arrive without a change of the configuration.
    pub fn may_become_good(self) -> bool {
        !matches!(
            self,
            Self::Disabled | Self::NoResponder | Self::IssuerUnknown
        )
    }
}

/// A verified "revoked" or "unknown" status. It stays in effect, even across generations, until the
/// responder returns "good" with a later thisUpdate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NegativeStatus {
    pub revoked: bool,
    pub this_update: Timestamp,
}

impl NegativeStatus {
    /// Extracts the "revoked" or "unknown" status. Returns `None` if the response was rejected for
    /// another reason.
    pub fn of(refusal: &ResponseError) -> Option<Self> {
        match *refusal {
            ResponseError::Revoked { this_update } => Some(Self {
                revoked: true,
                this_update,
            }),
            ResponseError::Unknown { this_update } => Some(Self {
                revoked: false,
                this_update,
            }),
            _ => None,
        }
    }

    pub fn state(self) -> OcspState {
        if self.revoked {
            OcspState::Revoked
        } else {
            OcspState::Unknown
        }
    }

    /// Whether this status is at least as new as `staple`. Caches in front of a responder can
    /// return such outdated responses.
    pub fn outdates(self, staple: &Staple) -> bool {
        staple.this_update <= self.this_update
    }
}

/// OCSP status of one certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OcspReport {
    /// SHA-256 of the leaf in DER.
    pub fingerprint: Fingerprint,
    pub state: OcspState,
    /// The staple, which must not be sent from its [`Staple::next_update`] on.
    pub staple: Option<Arc<Staple>>,
    /// Set while older "good" responses must not be used.
    pub withdrawal: Option<NegativeStatus>,
    pub this_update: Option<Timestamp>,
    pub next_update: Option<Timestamp>,
    pub next_fetch: Option<Timestamp>,
    /// Why the last request failed. Never contains text from the responder.
    pub last_error: Option<Arc<str>>,
}

impl OcspReport {
    /// Status before the first request.
    pub fn pending(fingerprint: Fingerprint) -> Self {
        Self {
            fingerprint,
            state: OcspState::Pending,
            staple: None,
            withdrawal: None,
            this_update: None,
            next_update: None,
            next_fetch: None,
            last_error: None,
        }
    }
}
