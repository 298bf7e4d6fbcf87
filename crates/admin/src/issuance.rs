//! The admin port's view of ACME and the local CA, which the control loop provides.

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;

/// The live state of the issuers.
pub trait IssuanceView: Send + Sync {
    /// Returns the progress for `name`, or `None` if nothing requests a certificate for exactly
    /// this name.
    fn progress(&self, name: &HostPattern) -> Option<IssuanceProgress>;

    /// Returns the progress for a customer domain that is not, or no longer, requested in this
    /// process.
    fn progress_of_customer(&self, name: &HostPattern) -> Option<IssuanceProgress>;

    fn counts(&self) -> IssuanceCounts;
}

/// The values of the issuance metrics, by label.
#[derive(Default)]
pub struct IssuanceCounts {
    pub orders: Vec<(&'static str, u64)>,
    pub asks: Vec<(&'static str, u64)>,
    /// Requested names by [`IssuanceProgress::state`].
    pub names: Vec<(&'static str, u64)>,
}

/// The progress of issuing a name's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IssuanceProgress {
    Issued,
    /// Another certificate serves the name. `objection` is a reason that would prevent the order at
    /// `order_at`.
    Covered {
        order_at: Timestamp,
        objection: Option<String>,
    },
    /// Another certificate serves the name until `handover`, and its successor is stored.
    Prepared {
        handover: Timestamp,
    },
    OnDemand,
    Waiting,
    /// The order failed. The text has the reason and the time of the next attempt.
    Failed(String),
    Limited(String),
    /// The configuration does not allow an order.
    Impossible(String),
    /// A customer domain's order has failed, and only a handshake retries it.
    CustomerFailed {
        message: String,
        retry_at: Timestamp,
    },
    AskApproved {
        at: Timestamp,
    },
    AskRefused {
        status: u16,
        at: Timestamp,
    },
    AskFailed {
        error: String,
        at: Timestamp,
    },
}

impl IssuanceProgress {
    /// Returns the state's name in the API and in metrics.
    pub fn state(&self) -> &'static str {
        match self {
            Self::Issued => "issued",
            Self::Covered { .. } | Self::Prepared { .. } => "covered",
            Self::OnDemand => "never_asked",
            Self::Waiting | Self::AskApproved { .. } => "waiting",
            Self::Failed(_) | Self::CustomerFailed { .. } => "failed",
            Self::Limited(_) => "limited",
            Self::Impossible(_) => "impossible",
            Self::AskRefused { .. } => "ask_refused",
            Self::AskFailed { .. } => "ask_failed",
        }
    }
}
