//! X.509 version 1 client certificates, which webpki does not support. `openssl x509 -req` before version 3.2 creates
//! them by default, so many existing client certificates have this version.
//!
//! They are only accepted if a trusted authority signed them directly, and never as an issuer.

use rustls_pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::ChainError;
use super::trusted::Trusted;
use crate::path::{Listed, RevocationLists, check_issued};

/// Signature algorithms that webpki accepts for other certificates: RSA and ECDSA with SHA-256, SHA-384 or SHA-512, and
/// Ed25519.
const ALGORITHMS: [&str; 7] = [
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
    "1.2.840.10045.4.3.2",
    "1.2.840.10045.4.3.3",
    "1.2.840.10045.4.3.4",
    "1.3.101.112",
];

/// Returns the number of intermediates, which is always 0, and when the authority expires.
pub(super) fn path_of(
    authorities: &[Trusted],
    lists: &RevocationLists,
    leaf: &CertificateDer<'_>,
    now: u64,
) -> Result<(usize, u64), ChainError> {
    let (_, certificate) = X509Certificate::from_der(leaf).map_err(|_| ChainError::Rejected)?;
    if certificate.version() != X509Version::V1 || !certificate.extensions().is_empty() {
        return Err(ChainError::Rejected);
    }
    let validity = certificate.validity();
    let time = i64::try_from(now).unwrap_or(i64::MAX);
    if time > validity.not_after.timestamp() {
        return Err(ChainError::Expired);
    }
    if time < validity.not_before.timestamp() {
        return Err(ChainError::NotYetValid);
    }
    let mut fault = if certificate.subject().as_raw() == certificate.issuer().as_raw() {
        ChainError::SelfSigned
    } else {
        ChainError::UnknownIssuer
    };
    if !ALGORITHMS.contains(&certificate.signature_algorithm.algorithm.to_id_string().as_str()) {
        return Err(ChainError::Rejected);
    }
    for trusted in authorities {
        let Ok((_, authority)) = X509Certificate::from_der(&trusted.certificate) else { continue };
        if authority.subject().as_raw() != certificate.issuer().as_raw() || !may_sign(&authority) {
            continue;
        }
        if certificate.verify_signature(Some(authority.public_key())).is_err() {
            fault = ChainError::BadSignature;
            continue;
        }
        if let Err(ended) = trusted.check(now) {
            fault = ended;
            continue;
        }
        // Version 1 has no subject alternative names, but constraints also apply to the subject.
        check_issued(&trusted.certificate, leaf).map_err(|_| ChainError::Names)?;
        check_lists(lists, &certificate, now)?;
        return Ok((0, trusted.ends));
    }
    Err(fault)
}

/// Whether an authority may sign certificates. Version 1 authorities have no extension for it.
fn may_sign(authority: &X509Certificate<'_>) -> bool {
    let constraints = authority.basic_constraints().ok().flatten();
    let is_authority = match constraints {
        Some(constraints) => constraints.value.ca,
        None => authority.version() == X509Version::V1,
    };
    let usage = authority.key_usage().ok().flatten();
    is_authority && usage.is_none_or(|usage| usage.value.key_cert_sign())
}

/// The signature of the list was verified when it was parsed.
fn check_lists(
    lists: &RevocationLists,
    certificate: &X509Certificate<'_>,
    now: u64,
) -> Result<(), ChainError> {
    if lists.is_empty() {
        return Ok(());
    }
    match lists.find(certificate) {
        Listed::Revoked => Err(ChainError::Revoked),
        Listed::NoList => Err(ChainError::NoList),
        Listed::NotRevoked if lists.has_expired(now) => Err(ChainError::ListExpired),
        Listed::NotRevoked => Ok(()),
    }
}
