//! The guards that an object declares, kept as written so that two versions can be compared even if
//! one is unusable.

use portcullis_snapshot::backends::clusters::hash;

/// The name of every guard that is a filter.
pub const EXTERNAL_AUTH: &str = "ExternalAuth";

const ABBREVIATED: &str = "<refused>";

/// How a guard restricts access. The annotation table assigns one of the first three classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardClass {
    /// It denies clients by their address or their handshake, so it also works without HTTP.
    ChecksConnection,
    /// It is applied to each HTTP request.
    ChecksRequest,
    /// It only slows clients down, and also works without HTTP.
    Throttles,
    /// A snippet that only sets headers, as most do.
    Passive,
    /// A mistake that makes the routes fail closed, such as a misspelled guard.
    Mistake,
}

impl GuardClass {
    /// Returns whether some clients must never reach the backend.
    pub fn hides_backend(self) -> bool {
        !matches!(self, Self::Throttles | Self::Passive)
    }
}

/// Whether an object's host-wide guards still protect the requests that it loses to another object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostWideGuards {
    Apply,
    /// The object is a guest on the host, or has lost the whole hostname.
    Lost,
}

/// An annotation or a filter that can deny a request to a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedGuard {
    pub name: &'static str,
    pub class: GuardClass,
    /// The digest of its value.
    pub digest: u64,
}

impl NamedGuard {
    /// Returns whether `guards` contains this guard with the same value.
    pub(crate) fn is_among(&self, guards: &[Self]) -> bool {
        let is_same = |other: &Self| self.kind() == other.kind() && self.digest == other.digest;
        guards.iter().any(is_same)
    }

    /// Returns the name by which guards are compared. The allowlist annotation has two names.
    pub fn kind(&self) -> &'static str {
        if self.name == "whitelist-source-range" {
            "allowlist-source-range"
        } else {
            self.name
        }
    }

    /// Creates the guard for an `ExternalAuth` filter. `service` is the name in its `backendRef`.
    pub fn external_auth(service: &str) -> Self {
        Self {
            name: EXTERNAL_AUTH,
            class: GuardClass::ChecksRequest,
            digest: digest(service),
        }
    }
}

/// Returns an invalid placeholder value that has the same digest as `text`, for an abridged
/// coverage.
pub fn abbreviated(text: &str) -> String {
    format!("{ABBREVIATED}{:x}", digest(text))
}

/// Hashes a guard's value. Whitespace is ignored, because it cannot be read reliably from invalid
/// YAML.
pub(crate) fn digest(text: &str) -> u64 {
    let known = text
        .strip_prefix(ABBREVIATED)
        .and_then(|digits| u64::from_str_radix(digits, 16).ok());
    known.unwrap_or_else(|| hash(&[&text.split_whitespace().collect::<String>()]))
}
