//! Which issuers of certificates are enabled.

use crate::Settings;

impl Settings {
    pub fn has_acme(&self) -> bool {
        self.acme_email.is_some() || self.acme_accounts.is_some()
    }

    /// Whether hosts that name no Secret get a certificate.
    pub fn issues_certificates(&self) -> bool {
        self.local_ca || self.has_acme()
    }
}
