//! Certificate signing requests (PKCS#10, RFC 2986).
//!
//! Only the public key is used. Subject, names and extensions are ignored, because the identity
//! comes from authentication.

use aws_lc_rs::signature as aws;
use portcullis_base::pem::{self, PemError};
use portcullis_certs::keys::rsa_bits;
use x509_parser::asn1_rs::BitString;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey as ParsedKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::oid;

/// The size limit in bytes of PEM. An RSA-4096 request with long names is about 2 KiB.
pub const MAX_CSR_BYTES: usize = 16 * 1024;

const MIN_RSA_BITS: usize = 2048;

/// Why a signing request was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CsrError {
    #[error("certificate signing request has {0} bytes, more than the limit of {MAX_CSR_BYTES}")]
    TooLarge(usize),
    #[error("certificate signing request is not properly encoded: {0}")]
    Pem(#[from] PemError),
    #[error("failed to parse X.509 certificate signing request")]
    Malformed,
    #[error("the key of the certificate signing request is too weak: RSA needs at least 2048 bits")]
    WeakKey,
    #[error(
        "the key of the certificate signing request has an unsupported type: use ECDSA P-256, \
         P-384 or P-521, Ed25519 or RSA"
    )]
    UnsupportedKey,
    #[error("the signature algorithm of the certificate signing request is weak or unsupported")]
    UnsupportedSignature,
    #[error("the certificate signing request is not signed by the key it carries")]
    BadSignature,
}

/// A public key that may be certified.
///
/// The owner has proved possession of the private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifiableKey {
    info: Vec<u8>,
}

impl CertifiableKey {
    /// Expects exactly one PEM block.
    pub fn from_csr(text: &[u8]) -> Result<Self, CsrError> {
        if text.len() > MAX_CSR_BYTES {
            return Err(CsrError::TooLarge(text.len()));
        }
        Self::from_csr_der(&pem::signing_request(text)?)
    }

    /// Verifies a request in DER and returns its key. The requested names and extensions are
    /// ignored.
    pub fn from_csr_der(der: &[u8]) -> Result<Self, CsrError> {
        if der.len() > MAX_CSR_BYTES {
            return Err(CsrError::TooLarge(der.len()));
        }
        let (rest, request) =
            X509CertificationRequest::from_der(der).map_err(|_| CsrError::Malformed)?;
        if !rest.is_empty() {
            return Err(CsrError::Malformed);
        }

        let info = &request.certification_request_info;
        // The parser accepts bit strings that are not whole bytes; keys and signatures always are.
        let whole = |bits: &BitString<'_>| bits.unused_bits == 0;
        if !whole(&request.signature_value) || !whole(&info.subject_pki.subject_public_key) {
            return Err(CsrError::Malformed);
        }

        // The signature proves that the requester has the private key.
        let kind = KeyKind::of(&info.subject_pki)?;
        let algorithm = kind.verification(&request.signature_algorithm.algorithm.to_id_string())?;
        aws::UnparsedPublicKey::new(algorithm, &*info.subject_pki.subject_public_key.data)
            .verify(info.raw, &request.signature_value.data)
            .map_err(|_| CsrError::BadSignature)?;

        Ok(Self {
            info: info.subject_pki.raw.to_vec(),
        })
    }

    pub fn from_own_key(key: &super::key::CaPrivateKey) -> Self {
        Self {
            info: key.public_key_info(),
        }
    }

    /// Takes the key from a certificate. This is only for test certificates, which are never handed
    /// out.
    pub(crate) fn from_certificate(certificate: &super::certificate::ParsedCertificate) -> Self {
        Self {
            info: certificate.public_key_info.clone(),
        }
    }

    /// Returns the DER-encoded `SubjectPublicKeyInfo`, unchanged from the request.
    pub fn info(&self) -> &[u8] {
        &self.info
    }
}

/// Creates a PEM request with an empty subject and no attributes.
pub fn create(key: &super::key::CaPrivateKey) -> Result<String, super::key::KeyError> {
    let der = super::profile::sign_request(key).map_err(|_| super::key::KeyError::Signing)?;
    Ok(pem::encode("CERTIFICATE REQUEST", &der))
}

#[derive(Clone, Copy)]
pub(crate) enum KeyKind {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
}

impl KeyKind {
    pub(crate) fn of(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, CsrError> {
        match info.algorithm.algorithm.to_id_string().as_str() {
            oid::RSA_ENCRYPTION => match info.parsed() {
                Ok(ParsedKey::RSA(key)) if rsa_bits(key.modulus) >= MIN_RSA_BITS => Ok(Self::Rsa),
                Ok(ParsedKey::RSA(_)) => Err(CsrError::WeakKey),
                _ => Err(CsrError::Malformed),
            },
            oid::EC_PUBLIC_KEY => {
                let curve = info
                    .algorithm
                    .parameters
                    .as_ref()
                    .and_then(|any| any.as_oid().ok());
                match curve.map(|oid| oid.to_id_string()).as_deref() {
                    Some(oid::CURVE_P256) => Ok(Self::P256),
                    Some(oid::CURVE_P384) => Ok(Self::P384),
                    Some(oid::CURVE_P521) => Ok(Self::P521),
                    _ => Err(CsrError::UnsupportedKey),
                }
            }
            oid::ED25519 => Ok(Self::Ed25519),
            _ => Err(CsrError::UnsupportedKey),
        }
    }

    /// Returns the algorithm for verifying a signature. Rejects SHA-1, MD5 and algorithms that do
    /// not match the key.
    fn verification(
        self,
        algorithm: &str,
    ) -> Result<&'static dyn aws::VerificationAlgorithm, CsrError> {
        Ok(match (self, algorithm) {
            (Self::Rsa, oid::RSA_SHA256) => &aws::RSA_PKCS1_2048_8192_SHA256,
            (Self::Rsa, oid::RSA_SHA384) => &aws::RSA_PKCS1_2048_8192_SHA384,
            (Self::Rsa, oid::RSA_SHA512) => &aws::RSA_PKCS1_2048_8192_SHA512,
            (Self::P256, oid::ECDSA_SHA256) => &aws::ECDSA_P256_SHA256_ASN1,
            (Self::P256, oid::ECDSA_SHA384) => &aws::ECDSA_P256_SHA384_ASN1,
            (Self::P256, oid::ECDSA_SHA512) => &aws::ECDSA_P256_SHA512_ASN1,
            (Self::P384, oid::ECDSA_SHA256) => &aws::ECDSA_P384_SHA256_ASN1,
            (Self::P384, oid::ECDSA_SHA384) => &aws::ECDSA_P384_SHA384_ASN1,
            (Self::P384, oid::ECDSA_SHA512) => &aws::ECDSA_P384_SHA512_ASN1,
            (Self::P521, oid::ECDSA_SHA256) => &aws::ECDSA_P521_SHA256_ASN1,
            (Self::P521, oid::ECDSA_SHA384) => &aws::ECDSA_P521_SHA384_ASN1,
            (Self::P521, oid::ECDSA_SHA512) => &aws::ECDSA_P521_SHA512_ASN1,
            (Self::Ed25519, oid::ED25519) => &aws::ED25519,
            _ => return Err(CsrError::UnsupportedSignature),
        })
    }
}

#[cfg(test)]
mod tests;
