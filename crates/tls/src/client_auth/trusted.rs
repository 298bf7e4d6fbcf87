//! A trusted certificate with its validity period.

use rustls_pki_types::CertificateDer;

use super::ChainError;

/// Times are in Unix seconds.
pub struct Trusted {
    pub certificate: CertificateDer<'static>,
    pub starts: u64,
    pub ends: u64,
}

impl Trusted {
    /// Whether the certificate is valid at `now`. webpki ignores the validity of trust anchors.
    pub fn check(&self, now: u64) -> Result<(), ChainError> {
        if now > self.ends {
            Err(ChainError::Expired)
        } else if now < self.starts {
            Err(ChainError::NotYetValid)
        } else {
            Ok(())
        }
    }
}
