//! Private keys that sign certificates and requests.

use std::fmt;

use der::Decode;
use der::asn1::{AnyRef, ObjectIdentifier};
use portcullis_base::pem::{self, PemError};
use portcullis_certs::keys::pem_label;
use rcgen::{PublicKeyData, SigningKey};
use rustls_pki_types::PrivateKeyDer;
use tokio::sync::Semaphore;
use x509_cert::spki::AlgorithmIdentifierOwned;
use zeroize::Zeroizing;

use super::oid;

/// How many RSA keys are generated at the same time. More would take CPU time from the gateway.
const MAX_CONCURRENT_KEYS: usize = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum KeyAlgorithm {
    /// ECDSA on P-256.
    #[default]
    #[value(name = "ecdsa-p256")]
    EcdsaP256,
    /// RSA with 2048 bits, for peers without support for ECDSA.
    #[value(name = "rsa-2048")]
    Rsa2048,
}

impl fmt::Display for KeyAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::EcdsaP256 => "ecdsa-p256",
            Self::Rsa2048 => "rsa-2048",
        })
    }
}

/// Why a private key could not be read, generated or used.
///
/// Never contains parts of a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("invalid private key: {0}")]
    Pem(#[from] PemError),
    #[error(
        "invalid private key: expected ECDSA, Ed25519 or RSA (not RSA-PSS) in PKCS#8, PKCS#1 or \
         SEC1"
    )]
    Malformed,
    #[error(
        "unsupported type of private key: use ECDSA P-256, P-384 or P-521, Ed25519, or RSA of \
         2048 bits or more"
    )]
    Unsupported,
    #[error("cannot generate a key")]
    Generation,
    #[error("signing failed")]
    Signing,
}

/// A signing key. Its `Debug` output hides the value.
pub struct CaPrivateKey {
    pair: rcgen::KeyPair,
    signature_algorithm: AlgorithmIdentifierOwned,
}

impl CaPrivateKey {
    pub fn generate(algorithm: KeyAlgorithm) -> Result<Self, KeyError> {
        let algorithm = match algorithm {
            KeyAlgorithm::EcdsaP256 => &rcgen::PKCS_ECDSA_P256_SHA256,
            KeyAlgorithm::Rsa2048 => &rcgen::PKCS_RSA_SHA256,
        };
        Self::from_pair(rcgen::KeyPair::generate_for(algorithm).map_err(|_| KeyError::Generation)?)
    }

    /// Reads the first private key in PKCS#8, PKCS#1 or SEC1 format.
    pub fn from_pem(text: &[u8]) -> Result<Self, KeyError> {
        let der = pem::private_key(text)?;
        let parsed = PrivateKeyDer::try_from(der.as_slice()).map_err(|_| KeyError::Malformed)?;
        Self::from_pair(rcgen::KeyPair::try_from(&parsed).map_err(|_| KeyError::Malformed)?)
    }

    /// Encodes the key as PEM. Generated keys are PKCS#8, and others keep their original format.
    pub fn to_pem(&self) -> Zeroizing<String> {
        let der = self.pair.serialized_der();
        let label = PrivateKeyDer::try_from(der)
            .as_ref()
            .map_or("PRIVATE KEY", pem_label);
        Zeroizing::new(pem::encode(label, der))
    }

    /// Encodes the key as PKCS#1, which is the third field of a PKCS#8 RSA key (RFC 5208, section
    /// 5). Returns `None` for any other key.
    pub fn to_pkcs1_pem(&self) -> Option<Zeroizing<String>> {
        let fields = Vec::<AnyRef<'_>>::from_der(self.pair.serialized_der()).ok()?;
        match fields.as_slice() {
            [_, _, key] if self.algorithm() == KeyAlgorithm::Rsa2048 => {
                Some(Zeroizing::new(pem::encode("RSA PRIVATE KEY", key.value())))
            }
            _ => None,
        }
    }

    pub fn to_der(&self) -> Option<PrivateKeyDer<'static>> {
        PrivateKeyDer::try_from(self.pair.serialized_der())
            .ok()
            .map(|der| der.clone_key())
    }

    /// Returns the DER-encoded `SubjectPublicKeyInfo`.
    pub fn public_key_info(&self) -> Vec<u8> {
        self.pair.subject_public_key_info()
    }

    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        self.pair.sign(message).map_err(|_| KeyError::Signing)
    }

    pub fn signature_algorithm(&self) -> AlgorithmIdentifierOwned {
        self.signature_algorithm.clone()
    }

    /// Returns the algorithm for generating new keys of the same family.
    pub fn algorithm(&self) -> KeyAlgorithm {
        if self.pair.algorithm() == &rcgen::PKCS_RSA_SHA256 {
            KeyAlgorithm::Rsa2048
        } else {
            KeyAlgorithm::EcdsaP256
        }
    }

    #[cfg(test)]
    pub fn pair(&self) -> &rcgen::KeyPair {
        &self.pair
    }

    fn from_pair(pair: rcgen::KeyPair) -> Result<Self, KeyError> {
        let algorithm = pair.algorithm();
        let (oid, parameters) = match algorithm {
            _ if algorithm == &rcgen::PKCS_ECDSA_P256_SHA256 => (oid::ECDSA_SHA256, None),
            _ if algorithm == &rcgen::PKCS_ECDSA_P384_SHA384 => (oid::ECDSA_SHA384, None),
            _ if algorithm == &rcgen::PKCS_ECDSA_P521_SHA512 => (oid::ECDSA_SHA512, None),
            _ if algorithm == &rcgen::PKCS_ED25519 => (oid::ED25519, None),
            // RSA with PKCS#1 v1.5 requires NULL parameters (RFC 4055, section 5).
            _ if algorithm == &rcgen::PKCS_RSA_SHA256 => (oid::RSA_SHA256, Some(der::Any::null())),
            _ => return Err(KeyError::Unsupported),
        };
        let oid = ObjectIdentifier::new_unwrap(oid);
        Ok(Self {
            pair,
            signature_algorithm: AlgorithmIdentifierOwned { oid, parameters },
        })
    }
}

impl fmt::Debug for CaPrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(..)")
    }
}

/// Generates keys without blocking the runtime, which also renews the Lease and answers probes.
pub(crate) struct KeyGenerator {
    algorithm: KeyAlgorithm,
    slots: Semaphore,
}

impl KeyGenerator {
    pub fn new(algorithm: KeyAlgorithm) -> Self {
        Self {
            algorithm,
            slots: Semaphore::new(MAX_CONCURRENT_KEYS),
        }
    }

    pub async fn generate(&self) -> Result<CaPrivateKey, KeyError> {
        // An ECDSA key takes microseconds, which is less than handing the work to another thread.
        let algorithm = self.algorithm;
        if algorithm == KeyAlgorithm::EcdsaP256 {
            return CaPrivateKey::generate(algorithm);
        }

        let _slot = self.slots.acquire().await;
        tokio::task::spawn_blocking(move || CaPrivateKey::generate(algorithm))
            .await
            .unwrap_or(Err(KeyError::Generation))
    }
}
