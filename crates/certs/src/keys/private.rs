//! Parser for private keys in PKCS#1, SEC1 and PKCS#8. Type and size are checked before aws-lc
//! parses the key, so that errors have a clear reason and oversized keys cost nothing.

use std::fmt;
use std::sync::{Arc, OnceLock};

use portcullis_base::pem::PemBlock;
use rustls::crypto::aws_lc_rs::sign;
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use x509_parser::asn1_rs::{Any, Class, FromDer, Tag};
use x509_parser::x509::SubjectPublicKeyInfo;
use zeroize::Zeroizing;

use super::error::{KeyPairError, KeyPairPart, KeyPairWarning};
use super::{KeyPairAlgorithm, MAX_PEM_BYTES, pem};

pub(super) struct PrivateKey {
    pub signing: Arc<dyn SigningKey>,
    pub algorithm: KeyPairAlgorithm,
    pub der: Arc<KeyDer>,
    /// The `subjectPublicKey` bits as in a certificate.
    pub public: Vec<u8>,
}

/// An encoded private key, which is wiped when dropped.
pub(super) struct KeyDer {
    /// PEM label.
    pub label: &'static str,
    pub der: Zeroizing<Vec<u8>>,
    /// The parsed ECDSA key, which is loaded for the first signature.
    loaded: OnceLock<Option<Arc<dyn SigningKey>>>,
}

impl KeyDer {
    /// Returns the ECDSA key, loading it on first use. A loaded key takes five times the memory of
    /// its encoding, and loading it costs less than a handshake. It is therefore dropped after the
    /// checks, and hosts without traffic never load it again.
    fn ecdsa(&self) -> Option<&dyn SigningKey> {
        let load = || {
            let key = match self.label {
                "EC PRIVATE KEY" => PrivateKeyDer::Sec1(self.der.as_slice().into()),
                _ => PrivateKeyDer::Pkcs8(self.der.as_slice().into()),
            };
            sign::any_ecdsa_type(&key).ok()
        };
        self.loaded.get_or_init(load).as_deref()
    }
}

impl SigningKey for KeyDer {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        self.ecdsa()?.choose_scheme(offered)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        self.ecdsa()?.public_key()
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl fmt::Debug for KeyDer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyDer")
            .field("is_loaded", &self.loaded.get().is_some())
            .finish_non_exhaustive()
    }
}

impl PrivateKey {
    /// Reads the first private key of `text`, ignoring parameter blocks, certificates and other
    /// text.
    pub fn read(text: &[u8], warnings: &mut Vec<KeyPairWarning>) -> Result<Self, KeyPairError> {
        if text.len() > MAX_PEM_BYTES {
            return Err(KeyPairError::TooLarge(KeyPairPart::Key));
        }

        let blocks = pem::blocks(text, KeyPairPart::Key, warnings)?;
        let mut keys = blocks.into_iter().filter(pem::is_private_key);
        let block = keys.next().ok_or(KeyPairError::KeyMissing)?;
        let key = Self::decode(block)?;
        warnings.extend(keys.map(|other| KeyPairWarning::SecondKey { line: other.line }));
        Ok(key)
    }

    /// Loads the key of a PEM block, after checking that its format, type and size are supported.
    fn decode(block: PemBlock) -> Result<Self, KeyPairError> {
        let line = block.line;

        // The gateway has no passphrase. Legacy PEM marks encryption in a header, and PKCS#8 in the
        // label.
        if block.is_encrypted || block.label == "ENCRYPTED PRIVATE KEY" {
            return Err(KeyPairError::KeyEncrypted { line });
        }

        let der = block
            .der
            .map_err(|problem| KeyPairPart::Key.invalid_pem(line, problem))?;
        let (kind, key) = match &*block.label {
            "RSA PRIVATE KEY" => (
                check_pkcs1(&der, line)?,
                PrivateKeyDer::Pkcs1(der.as_slice().into()),
            ),
            "EC PRIVATE KEY" => (
                check_sec1(&der, line)?,
                PrivateKeyDer::Sec1(der.as_slice().into()),
            ),
            "PRIVATE KEY" => (
                check_pkcs8(&der, line)?,
                PrivateKeyDer::Pkcs8(der.as_slice().into()),
            ),
            "OPENSSH PRIVATE KEY" => {
                return Err(KeyPairError::KeyUnsupported {
                    line,
                    what: "in OpenSSH format",
                });
            }
            _ => {
                return Err(KeyPairError::KeyUnsupported {
                    line,
                    what: "of an unsupported type",
                });
            }
        };

        let invalid = || KeyPairError::KeyInvalid { line };
        // Without the key type, rustls would parse ECDSA keys twice, which dominates the time spent
        // here.
        let signing = match kind {
            KeyFamily::Ecdsa => sign::any_ecdsa_type(&key),
            KeyFamily::Rsa | KeyFamily::Ed25519 | KeyFamily::MlDsa => {
                sign::any_supported_type(&key)
            }
        };
        let signing = signing.map_err(|_| invalid())?;
        let algorithm = signer_algorithm(&*signing).ok_or_else(invalid)?;
        let public = signing
            .public_key()
            .as_ref()
            .and_then(public_bits)
            .ok_or_else(invalid)?;

        let label = pem_label(&key);
        drop(key);
        let der = Arc::new(KeyDer {
            label,
            der,
            loaded: OnceLock::new(),
        });
        // A loaded ECDSA key takes five times the memory of its encoding, and loading it costs less
        // than a handshake. So only the encoding is kept, which loads the key again on first use.
        let signing: Arc<dyn SigningKey> = if matches!(kind, KeyFamily::Ecdsa) {
            der.clone()
        } else {
            signing
        };
        Ok(Self {
            signing,
            algorithm,
            der,
            public,
        })
    }
}

pub fn pem_label(key: &PrivateKeyDer<'_>) -> &'static str {
    match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    }
}

enum KeyFamily {
    Rsa,
    Ecdsa,
    Ed25519,
    MlDsa,
}

pub(super) fn signer_algorithm(key: &dyn SigningKey) -> Option<KeyPairAlgorithm> {
    let schemes = [
        (
            SignatureScheme::ECDSA_NISTP256_SHA256,
            KeyPairAlgorithm::EcdsaP256,
        ),
        (
            SignatureScheme::ECDSA_NISTP384_SHA384,
            KeyPairAlgorithm::EcdsaP384,
        ),
        (
            SignatureScheme::ECDSA_NISTP521_SHA512,
            KeyPairAlgorithm::EcdsaP521,
        ),
        (SignatureScheme::ED25519, KeyPairAlgorithm::Ed25519),
        (SignatureScheme::RSA_PSS_SHA256, KeyPairAlgorithm::Rsa),
        (SignatureScheme::RSA_PKCS1_SHA256, KeyPairAlgorithm::Rsa),
        (SignatureScheme::ML_DSA_44, KeyPairAlgorithm::MlDsa44),
        (SignatureScheme::ML_DSA_65, KeyPairAlgorithm::MlDsa65),
        (SignatureScheme::ML_DSA_87, KeyPairAlgorithm::MlDsa87),
    ];
    schemes
        .into_iter()
        .find(|(scheme, _)| key.choose_scheme(&[*scheme]).is_some())
        .map(|(_, found)| found)
}

pub(super) fn public_bits(key: &SubjectPublicKeyInfoDer<'_>) -> Option<Vec<u8>> {
    let (_, key) = SubjectPublicKeyInfo::from_der(key.as_ref()).ok()?;
    Some(key.subject_public_key.data.to_vec())
}

/// Object identifiers in DER.
mod oid {
    pub const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
    pub const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
    pub const EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
    pub const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
    pub const ED448: &[u8] = &[0x2b, 0x65, 0x71];
    pub const ML_DSA_44: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 3, 17];
    pub const ML_DSA_65: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 3, 18];
    pub const ML_DSA_87: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 3, 19];
    pub const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
    pub const P384: &[u8] = &[0x2b, 0x81, 4, 0, 0x22];
    pub const P521: &[u8] = &[0x2b, 0x81, 4, 0, 0x23];
}

/// Checks the size of an `RSAPrivateKey` (RFC 8017, appendix A.1.2), whose fields are the version,
/// modulus, exponents and primes.
fn check_pkcs1(der: &[u8], line: usize) -> Result<KeyFamily, KeyPairError> {
    let fields = sequence(der).ok_or(KeyPairError::KeyInvalid { line })?;
    let Some([_, modulus]) = fields.first_chunk() else {
        return Err(KeyPairError::KeyInvalid { line });
    };
    match rsa_bits(modulus.data) {
        bits @ ..2048 => Err(KeyPairError::WeakKey { bits }),
        2048..=4096 => Ok(KeyFamily::Rsa),
        bits => Err(KeyPairError::KeyTooLarge { bits }),
    }
}

/// Checks the curve of an `ECPrivateKey` (RFC 5915), whose fields are the version, the key, and
/// optionally [0] parameters and [1] public key.
fn check_sec1(der: &[u8], line: usize) -> Result<KeyFamily, KeyPairError> {
    let fields = sequence(der).ok_or(KeyPairError::KeyInvalid { line })?;
    let parameters = fields
        .iter()
        .find(|field| field.class() == Class::ContextSpecific && field.tag() == Tag(0));
    match parameters {
        Some(parameters) => {
            let (_, curve) =
                Any::from_der(parameters.data).map_err(|_| KeyPairError::KeyInvalid { line })?;
            check_curve(&curve, line)
        }
        None => Ok(KeyFamily::Ecdsa),
    }
}

/// Checks that a PKCS#8 key is of a supported kind. Its fields are the version, the algorithm with
/// its parameters, and the key (RFC 5958, section 2).
fn check_pkcs8(der: &[u8], line: usize) -> Result<KeyFamily, KeyPairError> {
    let invalid = || KeyPairError::KeyInvalid { line };
    let fields = sequence(der).ok_or_else(invalid)?;
    let Some([_, algorithm, key]) = fields.first_chunk() else {
        return Err(invalid());
    };
    let algorithm = elements(algorithm.data).ok_or_else(invalid)?;
    let identifier = algorithm.first().ok_or_else(invalid)?;

    match identifier.data {
        oid::RSA => check_pkcs1(key.data, line),
        oid::EC => match algorithm.get(1) {
            Some(curve) => check_curve(curve, line),
            // The curve may be named in the inner key instead. It is checked when the key is
            // loaded.
            None => Ok(KeyFamily::Ecdsa),
        },
        oid::ED25519 => Ok(KeyFamily::Ed25519),
        oid::ML_DSA_44 | oid::ML_DSA_65 | oid::ML_DSA_87 => Ok(KeyFamily::MlDsa),
        oid::ED448 => Err(KeyPairError::KeyUnsupported {
            line,
            what: "an Ed448 key",
        }),
        oid::RSA_PSS => Err(KeyPairError::KeyUnsupported {
            line,
            what: "an RSA-PSS key",
        }),
        _ => Err(KeyPairError::KeyUnsupported {
            line,
            what: "of an unknown algorithm",
        }),
    }
}

fn check_curve(curve: &Any<'_>, line: usize) -> Result<KeyFamily, KeyPairError> {
    match (curve.tag(), curve.data) {
        (Tag::Oid, oid::P256 | oid::P384 | oid::P521) => Ok(KeyFamily::Ecdsa),
        (Tag::Oid, _) => Err(KeyPairError::KeyUnsupported {
            line,
            what: "on another curve",
        }),
        _ => Err(KeyPairError::KeyUnsupported {
            line,
            what: "an ECDSA key with explicit curve parameters instead of a named curve",
        }),
    }
}

/// Returns the elements of a SEQUENCE that spans all of `der`.
fn sequence(der: &[u8]) -> Option<Vec<Any<'_>>> {
    match Any::from_der(der) {
        Ok(([], sequence)) if sequence.tag() == Tag::Sequence => elements(sequence.data),
        _ => None,
    }
}

pub(super) fn elements(mut der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut elements = Vec::new();
    while !der.is_empty() {
        let (rest, element) = Any::from_der(der).ok()?;
        elements.push(element);
        der = rest;
    }
    Some(elements)
}

/// Returns the bit length of a positive INTEGER.
pub fn rsa_bits(modulus: &[u8]) -> usize {
    let Some(first) = modulus.iter().position(|byte| *byte != 0) else {
        return 0;
    };
    (modulus.len() - first) * 8 - modulus[first].leading_zeros() as usize
}
