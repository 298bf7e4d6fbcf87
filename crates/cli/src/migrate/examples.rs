//! Example requests for the input, which decide whether users lose anything (ADR 90).
//!
//! `servers` models where ingress-nginx sends a request, and `answers` what the gateway does with
//! it. `losses` compares the two. The conversion to the Gateway API compares two `answers`.

pub(super) mod answers;
mod guards;
pub(super) mod losses;
mod paths;
pub(super) mod servers;
mod snippets;
mod visitors;

use std::net::IpAddr;

use portcullis_base::names::HostPattern;

use super::served::url;

/// The label that stands for a wildcard. No rule is likely to name it.
const ANY_LABEL: &str = "any-name";

/// A GET request without credentials.
#[derive(Clone)]
pub(super) struct MigrationExample {
    /// The host of a rule, an alias, or a name that is redirected.
    pub host: HostPattern,
    pub path: String,
    pub is_https: bool,
    pub visitor: IpAddr,
}

impl MigrationExample {
    /// Returns the name for SNI and the Host header.
    fn server_name(&self) -> String {
        match &self.host {
            HostPattern::Exact(name) => name.as_str().into(),
            HostPattern::Wildcard(parent) => format!("{ANY_LABEL}.{}", parent.as_str()),
            HostPattern::Any => format!("{ANY_LABEL}.invalid"),
        }
    }

    pub fn url(&self) -> String {
        url(&self.host, self.is_https, &self.path)
    }
}
