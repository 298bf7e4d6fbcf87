//! A certificate in the shared state: its PEM for serving, and the fields that the planner needs.

use std::ops::Deref;
use std::rc::Rc;

use data_encoding::HEXLOWER;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_base::text::SecretText;
use portcullis_certs::keys::{KeyPair, KeyPairError};
use serde::{Deserialize, Serialize};

use super::subject::AcmeSubject;

/// An issued certificate. The planner reads its dates without parsing it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredCertificate {
    pub fingerprint: StoredFingerprint,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// The PEM is serialized separately, so that certificates share their intermediates.
    #[serde(skip)]
    pub pem: Pem,
}

impl StoredCertificate {
    pub fn new(pair: &KeyPair, pem: Pem) -> Self {
        let KeyPair {
            fingerprint,
            not_before,
            not_after,
            ..
        } = *pair;
        Self {
            fingerprint: StoredFingerprint(fingerprint),
            not_before,
            not_after,
            pem,
        }
    }

    pub fn lifetime(&self) -> i64 {
        self.not_after - self.not_before
    }

    /// Parses the pair, and removes any names that the CA has added: the gateway serves a pair for
    /// all its names, and they may belong to another tenant.
    pub fn pair_for(&self, subject: &AcmeSubject) -> Option<KeyPair> {
        let mut pair = self
            .pem
            .parse()
            .ok()
            .filter(|pair| subject.is_covered_by(pair))?;
        pair.names = match subject {
            AcmeSubject::Name(name) => [HostPattern::Exact(name.clone())].into(),
            AcmeSubject::Wildcard(parent) => [HostPattern::Wildcard(parent.clone())].into(),
            AcmeSubject::Address(_) => pair
                .names
                .iter()
                .filter(|name| AcmeSubject::of(name).as_ref() == Some(subject))
                .cloned()
                .collect(),
        };
        Some(pair)
    }

    /// Returns the time at which `1 / parts` of the lifetime is left.
    pub fn start_of_last(&self, parts: i64) -> Timestamp {
        self.not_after - self.lifetime() / parts
    }
}

/// A leaf's fingerprint, which is stored in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct StoredFingerprint(pub Fingerprint);

impl From<StoredFingerprint> for String {
    fn from(fingerprint: StoredFingerprint) -> Self {
        HEXLOWER.encode(fingerprint.0.as_bytes())
    }
}

impl TryFrom<String> for StoredFingerprint {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = HEXLOWER
            .decode(text.as_bytes())
            .ok()
            .and_then(|bytes| bytes.try_into().ok());
        bytes
            .map(Fingerprint)
            .map(Self)
            .ok_or("invalid fingerprint")
    }
}

/// The PEM text of a key pair, in the parts that are stored separately.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pem {
    pub leaf: Rc<str>,
    pub intermediates: Rc<str>,
    pub key: Confidential,
}

impl Pem {
    /// Splits `text`, which is in the order of [`KeyPair::to_pem`]. [`Self::join`] restores any
    /// text exactly.
    pub fn split(text: &str) -> Self {
        let (chain, key) = text.split_at(text.rfind("-----BEGIN ").unwrap_or(0));
        let (leaf, rest) =
            chain.split_at(chain.find("\n-----BEGIN ").map_or(chain.len(), |at| at + 1));
        Self {
            leaf: leaf.into(),
            intermediates: rest.into(),
            key: key.to_owned().into(),
        }
    }

    pub fn join(&self) -> SecretText {
        [&*self.leaf, &self.intermediates, &self.key]
            .concat()
            .into()
    }

    pub fn size(&self) -> usize {
        self.leaf.len() + self.intermediates.len() + self.key.len()
    }

    pub fn parse(&self) -> Result<KeyPair, KeyPairError> {
        let text = self.join();
        KeyPair::parse(text.as_bytes(), text.as_bytes())
    }
}

/// Text with a private key, shared instead of copied.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Confidential(Rc<SecretText>);

impl From<String> for Confidential {
    fn from(text: String) -> Self {
        Self(Rc::new(text.into()))
    }
}

impl Deref for Confidential {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl PartialEq for Confidential {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

#[cfg(test)]
mod tests {
    use portcullis_certs::testing::certificates::Authority;

    use super::*;
    use crate::acme::testing::subject;

    #[test]
    fn certificate_serves_only_the_ordered_name() {
        let pair = Authority::new("ca").pair(&["a.example", "www.a.example"]);
        let stored = StoredCertificate::new(&pair, Pem::split(&pair.to_pem()));
        assert_eq!(
            *stored.pair_for(&subject("a.example")).unwrap().names,
            pair.names[..1]
        );
        assert!(stored.pair_for(&subject("b.example")).is_none());
    }
}
