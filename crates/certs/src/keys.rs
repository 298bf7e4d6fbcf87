//! Certificate chains with their private keys, parsed from Secrets and PEM files when they arrive.
//!
//! A [`KeyPair`] can always be served: its key type and size are supported, and the key matches the
//! leaf certificate. During the handshake [`KeyPair::certified`] is passed to rustls without a
//! copy.

mod chain;
mod client_keys;
mod completion;
mod contents;
pub(crate) mod encoding;
mod error;
mod interned;
mod lineage;
mod name;
mod pem;
mod private;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use aws_lc_rs::digest;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::{ChainDigest, Fingerprint, Sha256};
use portcullis_base::names::HostPattern;
use portcullis_base::names::domains::address_of;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SigningKey};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use zeroize::Zeroizing;

pub(crate) use chain::is_http;
pub use chain::serial;
pub use client_keys::ClientKeys;
pub use completion::CaCertificate;
pub use contents::FileContents;
pub use error::{GenerateError, KeyPairError, KeyPairPart, KeyPairWarning};
pub use lineage::{IssuerKind, Lineage};
pub use name::NameId;
pub use portcullis_base::pem::PemProblem;
use private::{KeyDer, PrivateKey};
pub use private::{pem_label, rsa_bits};

/// Maximum size of `tls.crt` and of `tls.key`, in bytes.
pub const MAX_PEM_BYTES: usize = 256 * 1024;
/// Maximum number of certificates in a `tls.crt`.
pub const MAX_CERTIFICATES: usize = 100;
/// Maximum number of subject alternative names of a leaf.
pub const MAX_NAMES: usize = 1000;

/// A certificate chain, leaf first, with its private key. `Debug` prints no key.
pub struct KeyPair {
    /// Chain and key for rustls, without OCSP response.
    pub certified: Arc<CertifiedKey>,
    /// The DNS subject alternative names, or the common name if there are none. Malformed names are
    /// omitted.
    pub names: SmallVec<HostPattern, 1>,
    /// The IP subject alternative names, sorted. Clients send no SNI for them.
    pub addresses: Box<[IpAddr]>,
    /// Serial number of the leaf in lower-case hex.
    pub serial: Box<str>,
    pub algorithm: KeyPairAlgorithm,
    /// The start of the leaf's validity.
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// The start of the period in which the leaf and its intermediates are all valid.
    pub accepted_from: Timestamp,
    pub accepted_until: Timestamp,
    /// When the private root expires, if the chain or `ca.crt` contains it. Otherwise
    /// `Timestamp::MAX`.
    pub root_until: Timestamp,
    pub lineage: Lineage,
    /// The URL of the next issuer certificate, if the chain may be incomplete. It is not validated.
    pub issuer_url: Option<Box<str>>,
    /// The leaf has a CRL distribution point.
    pub has_crl: bool,
    /// OCSP responder of the leaf (RFC 5280, section 4.2.2.1): the first `http` or `https` URL,
    /// otherwise the first of any scheme. Not validated.
    pub ocsp_responder: Option<Box<str>>,
    /// The leaf requires OCSP stapling (RFC 7633).
    pub must_staple: bool,
    /// The leaf has an extended key usage without `clientAuth`, so servers reject it as a client
    /// certificate.
    pub lacks_client_auth: bool,
    /// The leaf has an extended key usage without `serverAuth` and `anyExtendedKeyUsage`, so clients
    /// reject it.
    pub lacks_server_auth: bool,
    /// The leaf is the copy for certificate transparency logs, which clients reject.
    pub is_precertificate: bool,
    /// The leaf has a Merkle tree proof instead of a signature.
    pub is_merkle_tree: bool,
    /// The first bytes of the root's fingerprint, if the local CA issued the certificate. Parsing
    /// leaves it `None`.
    pub local_root: Option<[u8; 4]>,
    /// SHA-256 of the leaf in DER.
    pub fingerprint: Fingerprint,
    /// SHA-256 of chain and public key. Pairs with equal digests are interchangeable.
    pub digest: ChainDigest,
    /// Problems that do not prevent the use of the pair.
    pub warnings: Box<[KeyPairWarning]>,
    /// The encoded private key, which rustls does not expose. `None` for an external signer.
    key: Option<Arc<KeyDer>>,
}

impl KeyPair {
    /// Parses a chain and its private key in PEM (RFC 7468), such as `tls.crt` and `tls.key` of a
    /// Secret. Also accepts DER and base64 without PEM headers. Both arguments may be the same
    /// text.
    ///
    /// The leaf is the certificate that matches the key. The others are sorted by issuer;
    /// duplicates and certificates that are not part of the chain are removed.
    pub fn parse(certificates_pem: &[u8], key_pem: &[u8]) -> Result<Self, KeyPairError> {
        // Common mistakes get a specific error instead of the syntax error that they cause.
        match Self::decode(certificates_pem, key_pem) {
            Err(_) if encoding::is_pkcs12(certificates_pem) => {
                Err(KeyPairError::Pkcs12(KeyPairPart::Certificate))
            }
            Err(_) if encoding::is_pkcs12(key_pem) => Err(KeyPairError::Pkcs12(KeyPairPart::Key)),
            Err(_) if contents::are_swapped(certificates_pem, key_pem) => {
                Err(KeyPairError::Swapped)
            }
            result => result,
        }
    }

    /// Parses the key, then the chain that belongs to it. Other encodings are first converted to
    /// PEM.
    fn decode(certificates_pem: &[u8], key_pem: &[u8]) -> Result<Self, KeyPairError> {
        let converted = encoding::to_pem(certificates_pem, KeyPairPart::Certificate);
        let certificates_pem = converted
            .as_ref()
            .map_or(certificates_pem, |text| text.as_slice());
        let converted = encoding::to_pem(key_pem, KeyPairPart::Key);
        let key_pem = converted.as_ref().map_or(key_pem, |text| text.as_slice());

        let mut warnings = Vec::new();
        let key = PrivateKey::read(key_pem, &mut warnings);
        // The key is read first, so in a combined file it also hits the certificates' syntax
        // errors.
        let key = key.map_err(|error| {
            if certificates_pem == key_pem {
                pem::attribute_to_part(error, key_pem)
            } else {
                error
            }
        })?;

        let ders = chain::decode(certificates_pem, &mut warnings)?;
        let ders = ders.iter().map(|(line, der)| (*line, der.as_slice()));
        let pair = Self::assemble(ders, &key.public, key.algorithm, key.signing, warnings)?;
        Ok(Self {
            key: Some(key.der),
            ..pair
        })
    }

    /// Combines a chain with a signer, whose key need not be in memory. If the signer does not
    /// expose its public key, the first certificate is the leaf.
    pub fn with_signer(
        chain: &[CertificateDer<'_>],
        key: Arc<dyn SigningKey>,
    ) -> Result<Self, KeyPairError> {
        let first = chain.first().ok_or(KeyPairError::CertificateMissing)?;
        if chain.len() > MAX_CERTIFICATES {
            return Err(KeyPairError::TooManyCertificates);
        }

        let algorithm = private::signer_algorithm(&*key).ok_or(KeyPairError::SignerUnsupported)?;
        let public = key.public_key().as_ref().and_then(private::public_bits);
        let public = public.or_else(|| completion::subject_public_key(first));
        let public = public.ok_or(KeyPairError::CertificateInvalid { line: 1 })?;

        let ders = (1..).zip(chain.iter().map(AsRef::as_ref));
        let pair = Self::assemble(ders, &public, algorithm, key, Vec::new())?;
        Ok(Self {
            warnings: Box::default(),
            ..pair
        })
    }

    /// Generates the self-signed default certificate: P-256, valid for 365 days. Dashboards for
    /// ingress-nginx look for its common name.
    pub fn generate_default() -> Result<Self, GenerateError> {
        Self::default_for_key(&rcgen::KeyPair::generate_for(
            &rcgen::PKCS_ECDSA_P256_SHA256,
        )?)
    }

    /// Generates the default certificate with a 2048-bit RSA key.
    pub fn generate_default_with_rsa() -> Result<Self, GenerateError> {
        Self::default_for_key(&rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?)
    }

    fn default_for_key(key: &rcgen::KeyPair) -> Result<Self, GenerateError> {
        let mut params = rcgen::CertificateParams::new(["ingress.local".to_owned()])?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
            .distinguished_name
            .push(rcgen::DnType::OrganizationName, "Acme Co");
        params.distinguished_name.push(
            rcgen::DnType::CommonName,
            "Kubernetes Ingress Controller Fake Certificate",
        );
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
        params.not_before = time::OffsetDateTime::now_utc();
        params.not_after = params.not_before + time::Duration::days(365);

        let certificate = params.self_signed(key)?;
        let key_pem = Zeroizing::new(key.serialize_pem());
        Ok(Self::parse(
            certificate.pem().as_bytes(),
            key_pem.as_bytes(),
        )?)
    }

    /// Whether leaf and intermediates are valid at `now`.
    pub fn is_accepted_at(&self, now: Timestamp) -> bool {
        (self.accepted_from..=self.accepted_until).contains(&now)
    }

    /// Returns when clients stop accepting the chain, unless they have a renewed copy of its root.
    pub fn trusted_until(&self) -> Timestamp {
        self.accepted_until.min(self.root_until)
    }

    /// Whether the certificate is valid for `host`. A wildcard host requires the same wildcard
    /// name; rules without a host are never covered.
    pub fn covers(&self, host: &HostPattern) -> bool {
        match host {
            HostPattern::Exact(name) => self.matches(name.as_str()),
            HostPattern::Wildcard(_) => self.names.contains(host),
            HostPattern::Any => false,
        }
    }

    /// Whether the certificate covers `host`, which must be a canonical name or address.
    pub fn matches(&self, host: &str) -> bool {
        self.names.iter().any(|name| name.matches(host))
            || self
                .addresses
                .iter()
                .any(|address| address_of(host) == Some(*address))
    }

    /// Returns the hosts that get this certificate without referring to it: its DNS names, or its
    /// IP addresses if it has no DNS names.
    pub fn hosts(&self) -> impl Iterator<Item = HostPattern> {
        let addresses: &[IpAddr] = if self.names.is_empty() {
            &self.addresses
        } else {
            &[]
        };
        self.names.iter().cloned().chain(
            addresses
                .iter()
                .map(|address| HostPattern::Exact((*address).into())),
        )
    }

    /// Returns its DNS names and its IP addresses.
    pub fn listed_hosts(&self) -> impl Iterator<Item = HostPattern> {
        let addresses = self
            .addresses
            .iter()
            .map(|it| HostPattern::Exact((*it).into()));
        self.names.iter().cloned().chain(addresses)
    }

    /// Whether it lists exactly `host`, instead of covering it with a wildcard.
    pub fn lists(&self, host: &HostPattern) -> bool {
        self.listed_hosts().any(|listed| listed == *host)
    }

    /// Returns the size of an RSA key.
    pub fn rsa_bits(&self) -> Option<usize> {
        let (_, leaf) = x509_parser::parse_x509_certificate(self.leaf()).ok()?;
        match leaf.public_key().parsed() {
            Ok(x509_parser::public_key::PublicKey::RSA(key)) => Some(rsa_bits(key.modulus)),
            _ => None,
        }
    }

    /// Encodes the chain and private key as PEM for the next generation. The caller must wipe the
    /// result.
    pub fn to_pem(&self) -> String {
        let certificates = self
            .certified
            .cert
            .iter()
            .map(|der| ("CERTIFICATE", der.as_ref()));
        let key = self.key.iter().map(|key| (key.label, key.der.as_slice()));
        let blocks = certificates.chain(key);

        // The buffer is allocated at its final size, because growing it would leave unwiped copies.
        let length = blocks
            .clone()
            .map(|(label, der)| portcullis_base::pem::encoded_length(label, der))
            .sum();
        let mut text = String::with_capacity(length);
        for (label, der) in blocks {
            portcullis_base::pem::append(&mut text, label, der);
        }
        text
    }

    pub fn leaf(&self) -> &[u8] {
        self.certified
            .cert
            .first()
            .map_or(&[], |leaf| leaf.as_ref())
    }

    /// Returns the leaf's issuer in DER, if the chain contains it.
    pub fn issuer(&self) -> Option<&[u8]> {
        self.certified.cert.get(1).map(|issuer| issuer.as_ref())
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair")
            .field("names", &self.names)
            .field("serial", &self.serial)
            .finish_non_exhaustive()
    }
}

/// Key type of a certificate, in order of preference. A host may have one certificate of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyPairAlgorithm {
    // ML-DSA comes first, because every client that supports it also supports the others.
    MlDsa44,
    MlDsa65,
    MlDsa87,
    EcdsaP256,
    EcdsaP384,
    EcdsaP521,
    Ed25519,
    Rsa,
}

impl KeyPairAlgorithm {
    /// Returns the name used in messages and metrics, such as `ECDSA P-256`.
    pub fn name(self) -> &'static str {
        match self {
            Self::MlDsa44 => "ML-DSA-44",
            Self::MlDsa65 => "ML-DSA-65",
            Self::MlDsa87 => "ML-DSA-87",
            Self::EcdsaP256 => "ECDSA P-256",
            Self::EcdsaP384 => "ECDSA P-384",
            Self::EcdsaP521 => "ECDSA P-521",
            Self::Ed25519 => "Ed25519",
            Self::Rsa => "RSA",
        }
    }

    /// Returns the rank of the algorithm's family; lower is preferred. All ECDSA curves form one
    /// family, as do all ML-DSA parameter sets.
    pub fn family(self) -> u8 {
        match self {
            Self::MlDsa44 | Self::MlDsa65 | Self::MlDsa87 => 0,
            Self::EcdsaP256 | Self::EcdsaP384 | Self::EcdsaP521 => 1,
            Self::Ed25519 => 2,
            Self::Rsa => 3,
        }
    }
}

/// Hashes the concatenated parts. This is unambiguous, because DER is length-prefixed.
pub(crate) fn sha256<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Sha256 {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in parts {
        context.update(part);
    }
    Sha256::from_output(context.finish())
}
