//! Revocation lists (RFC 5280, section 5) in the trust bundle of the mesh.
//!
//! An expired list still revokes the certificates that it contains. An authority may have no list.

use rustls::pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::MeshTrustError;
use crate::path::{Listed, RevocationLists};

/// Parses all revocation lists in these PEM texts.
pub(super) fn read(texts: [&str; 2]) -> Result<Vec<CertificateRevocationListDer<'static>>, MeshTrustError> {
    let lists = texts.into_iter().flat_map(|text| {
        CertificateRevocationListDer::pem_slice_iter(text.as_bytes())
            .map(|list| list.map_err(|_| MeshTrustError::Revocations("malformed PEM".into())))
    });
    lists.collect()
}

/// Whether any certificate of the chain is revoked by its issuer.
pub(super) fn revokes(lists: &RevocationLists, chain: &[CertificateDer<'_>]) -> bool {
    chain.iter().any(|certificate| match X509Certificate::from_der(certificate) {
        Ok((_, certificate)) => lists.find(&certificate) == Listed::Revoked,
        // Cannot happen after a successful handshake.
        Err(_) => true,
    })
}
