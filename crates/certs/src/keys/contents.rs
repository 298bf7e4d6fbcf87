//! Classification of a file whose name does not say whether it has certificates or a private key.

use portcullis_base::digests::{Fingerprint, KeyId};
use portcullis_base::names::HostPattern;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::chain::ChainCertificate;
use super::error::{KeyPairError, KeyPairPart};
use super::private::PrivateKey;
use super::{chain, encoding, sha256};

/// The parts of a key pair that a file contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileContents {
    /// `key` and `fingerprint` belong to the leaf.
    Certificates {
        key: KeyId,
        fingerprint: Fingerprint,
        count: usize,
        is_self_issued: bool,
    },
    Key(KeyId),
    /// Certificates and a private key, which may be invalid.
    Both,
    Pkcs12,
    Other,
}

impl FileContents {
    /// Classifies a file in any encoding that [`KeyPair::parse`](super::KeyPair::parse) accepts.
    pub fn of(bytes: &[u8]) -> Self {
        let converted = encoding::to_pem(bytes, KeyPairPart::Key);
        let key = PrivateKey::read(
            converted.as_ref().map_or(bytes, |text| text),
            &mut Vec::new(),
        );
        match (Self::certificates(bytes), key) {
            (Some(certificates), Err(KeyPairError::KeyMissing)) => certificates,
            (Some(_), _) => Self::Both,
            (None, Ok(key)) => Self::Key(KeyId::from(sha256([&*key.public]))),
            (None, Err(_)) if encoding::is_pkcs12(bytes) => Self::Pkcs12,
            (None, Err(_)) => Self::Other,
        }
    }

    /// Returns the public key of a file that has only one half of a pair.
    pub fn key(&self) -> Option<KeyId> {
        match self {
            Self::Certificates { key, .. } | Self::Key(key) => Some(*key),
            Self::Both | Self::Pkcs12 | Self::Other => None,
        }
    }

    /// Returns the DNS names of all certificates in a file.
    pub fn names(bytes: &[u8]) -> Result<Vec<HostPattern>, KeyPairError> {
        let converted = encoding::to_pem(bytes, KeyPairPart::Certificate);
        let text = converted.as_ref().map_or(bytes, |text| text);

        let mut names = Vec::new();
        for (line, der) in chain::decode(text, &mut Vec::new())? {
            let certificate = ChainCertificate::parse(line, &der)?;
            names.extend(chain::dns_names(&certificate, &mut Vec::new())?);
        }
        Ok(names)
    }

    /// Returns the fingerprint of the leaf in a file that has only certificates.
    pub fn leaf(&self) -> Option<Fingerprint> {
        match self {
            Self::Certificates { fingerprint, .. } => Some(*fingerprint),
            _ => None,
        }
    }

    pub fn is_self_issued(&self) -> bool {
        matches!(
            self,
            Self::Certificates {
                is_self_issued: true,
                ..
            }
        )
    }

    /// Like [`Self::of`], but ignores a private key, which is slow to parse.
    pub fn certificates(bytes: &[u8]) -> Option<Self> {
        let converted = encoding::to_pem(bytes, KeyPairPart::Certificate);
        let ders = chain::decode(
            converted.as_ref().map_or(bytes, |text| text),
            &mut Vec::new(),
        )
        .ok()?;
        let parsed = ders
            .iter()
            .filter_map(|(_, der)| Some((der, X509Certificate::from_der(der).ok()?.1)));

        // Chains come in any order, and self-signed leaves are often marked as CAs.
        let (der, leaf) = parsed.min_by_key(|(_, certificate)| certificate.is_ca())?;
        let key = KeyId::from(sha256([&*leaf.public_key().subject_public_key.data]));
        Some(Self::Certificates {
            key,
            fingerprint: Fingerprint::from(sha256([&**der])),
            count: ders.len(),
            is_self_issued: leaf.subject() == leaf.issuer(),
        })
    }
}

pub(super) fn are_swapped(certificates: &[u8], key: &[u8]) -> bool {
    matches!(
        (FileContents::of(certificates), FileContents::of(key)),
        (FileContents::Key(_), FileContents::Certificates { .. })
    )
}
