//! Certificate verifier for handshakes, based on [`Validation`], with the errors of rustls.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{
    CertRevocationListError, CertificateError, DistinguishedName, Error, OtherError, RootCertStore,
};
use webpki::KeyUsage;

use super::{Revocation, RevocationLists, Validation};
use crate::peer_verifier::{ExpectedClient, ExpectedPeer, PresentedChain};

/// Verifies peers against roots and their revocation lists. As an [`ExpectedClient`] it accepts any client with a
/// valid path.
#[derive(Debug)]
pub struct PathVerifier {
    roots: RootCertStore,
    lists: RevocationLists,
    /// Subject names of the roots.
    subjects: Vec<DistinguishedName>,
}

impl PathVerifier {
    pub fn new(roots: RootCertStore, lists: RevocationLists) -> Self {
        Self { subjects: roots.subjects(), roots, lists }
    }

    pub fn roots(&self) -> &RootCertStore {
        &self.roots
    }

    pub fn lists(&self) -> &RevocationLists {
        &self.lists
    }

    pub fn validate(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let validation = Validation {
            anchors: &self.roots.roots,
            usage,
            lists: &self.lists,
            // Not every authority below a root publishes a list.
            revocation: Revocation::IfListed,
            now: now.as_secs(),
        };
        validation.validate(leaf, above).map(drop).map_err(tls_error)
    }
}

impl ExpectedPeer for PathVerifier {
    fn admits(&self, chain: &PresentedChain<'_>) -> Result<(), Error> {
        self.validate(chain.leaf, chain.above, KeyUsage::client_auth(), chain.now)
    }
}

impl ExpectedClient for PathVerifier {
    fn authorities(&self) -> &[DistinguishedName] {
        &self.subjects
    }
}

/// Converts errors like rustls does for its own verifiers, because the alert to the peer depends on them.
fn tls_error(error: webpki::Error) -> Error {
    use webpki::Error as E;
    match error {
        E::BadDer | E::BadDerTime | E::TrailingData(_) => CertificateError::BadEncoding.into(),
        E::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }.into()
        }
        E::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after }.into(),
        E::InvalidCertValidity => CertificateError::Expired.into(),
        E::UnknownIssuer => CertificateError::UnknownIssuer.into(),
        E::CertRevoked => CertificateError::Revoked.into(),
        E::IssuerNotCrlSigner => CertRevocationListError::IssuerInvalidForCrl.into(),
        E::InvalidSignatureForPublicKey => CertificateError::BadSignature.into(),
        E::InvalidCrlSignatureForPublicKey => CertRevocationListError::BadSignature.into(),
        E::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose.into(),
        error => CertificateError::Other(OtherError(Arc::new(error))).into(),
    }
}
