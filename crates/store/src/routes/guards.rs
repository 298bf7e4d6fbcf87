//! The guards that an object names, as written, so that two versions can be compared even if one
//! cannot be used.

use portcullis_snapshot::backends::clusters::hash;

/// An annotation or a filter that can keep a request from a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NamedGuard {
    pub name: &'static str,
    /// The digest of its value.
    pub digest: u64,
}

const ABBREVIATED: &str = "<refused>";

impl NamedGuard {
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.kind() == other.kind() && self.digest == other.digest
    }

    /// The name by which guards are compared. The allowlist has two.
    pub fn kind(&self) -> &'static str {
        if self.name == "whitelist-source-range" {
            "allowlist-source-range"
        } else {
            self.name
        }
    }

    /// `service` is the name in its `backendRef`.
    pub fn external_auth(service: &str) -> Self {
        Self {
            name: "ExternalAuth",
            digest: digest(service),
        }
    }
}

/// An invalid value with the digest of `text`, for an abridged coverage.
pub fn abbreviated(text: &str) -> String {
    format!("{ABBREVIATED}{:x}", digest(text))
}

/// Ignores white space, which is not read exactly from invalid YAML.
pub(crate) fn digest(text: &str) -> u64 {
    let known = text
        .strip_prefix(ABBREVIATED)
        .and_then(|digits| u64::from_str_radix(digits, 16).ok());
    known.unwrap_or_else(|| hash(&[&text.split_whitespace().collect::<String>()]))
}
