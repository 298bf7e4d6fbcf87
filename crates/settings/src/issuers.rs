//! Which certificate issuers are enabled.

use portcullis_base::names::domains::{is_address, is_private};
use portcullis_base::names::http_url::HttpUrl;

use crate::Settings;

/// Returns whether an ACME directory has a private name or an address.
pub fn is_private_directory(url: &str) -> bool {
    let Ok(directory) = HttpUrl::parse_trusted(url) else {
        return false;
    };
    let host = directory.host();
    is_private(&host) || is_address(&host) || !host.contains('.')
}

impl Settings {
    pub fn has_acme(&self) -> bool {
        self.acme_email.is_some() || self.acme_accounts.is_some()
    }

    /// Returns whether all orders go to a CA in a private network, which does not publish them in a
    /// public log.
    pub fn has_private_acme(&self) -> bool {
        is_private_directory(&self.acme_directory) && self.acme_accounts.is_none()
    }

    /// Returns whether hosts that name no Secret get a certificate.
    pub fn issues_certificates(&self) -> bool {
        self.local_ca || self.has_acme()
    }
}
