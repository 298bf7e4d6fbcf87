//! The names for which certificates are ordered.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_certs::keys::KeyPair;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// All names that are ordered and renewed. Other stored certificates may be evicted.
pub type WantedCertificates = BTreeMap<AcmeSubject, AcmeCertificateRequest>;

/// A request for a name's certificate. The namespace decides its turn in the queue, and whether it
/// may use DNS-01.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeCertificateRequest {
    pub namespace: Arc<str>,
    /// The periods in which another certificate, such as a wildcard, makes an order unnecessary.
    pub covered: Vec<Range<Timestamp>>,
    /// Another tool is expected to renew the other certificate, so no order starts early.
    pub is_spare: bool,
    /// The key is RSA, whatever the account prefers.
    pub needs_rsa: bool,
}

impl AcmeCertificateRequest {
    /// Customer domains are queued as one namespace, under a name that no real namespace can have.
    const CUSTOMERS: &str = "(customer domains)";

    pub fn new(namespace: &str) -> Self {
        Self {
            namespace: namespace.into(),
            covered: Vec::new(),
            is_spare: false,
            needs_rsa: false,
        }
    }

    pub fn of_customer() -> Self {
        Self::new(Self::CUSTOMERS)
    }

    /// Returns when the handover from another certificate is due, if that is after `now`.
    pub fn covered_until(&self, now: Timestamp) -> Option<Timestamp> {
        let current = self.covered.iter().filter(|period| period.contains(&now));
        current.map(|period| period.end).max()
    }

    pub fn is_customer(&self) -> bool {
        *self.namespace == *Self::CUSTOMERS
    }
}

/// The single name or IP address that a certificate is ordered for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AcmeSubject {
    Name(HostName),
    /// The wildcard's parent domain, without `*.`.
    Wildcard(HostName),
    Address(IpAddr),
}

impl AcmeSubject {
    pub(super) fn is_covered_by(&self, pair: &KeyPair) -> bool {
        match self {
            Self::Name(name) => pair.covers(&HostPattern::Exact(name.clone())),
            Self::Wildcard(parent) => pair.covers(&HostPattern::Wildcard(parent.clone())),
            Self::Address(address) => *pair.addresses == [*address],
        }
    }

    pub fn of(host: &HostPattern) -> Option<Self> {
        match host {
            HostPattern::Exact(name) => Some(
                name.address()
                    .map_or_else(|| Self::Name(name.clone()), Self::Address),
            ),
            HostPattern::Wildcard(parent) => Some(Self::Wildcard(parent.clone())),
            HostPattern::Any => None,
        }
    }

    pub fn pattern(&self) -> HostPattern {
        match self {
            Self::Name(name) => HostPattern::Exact(name.clone()),
            Self::Wildcard(parent) => HostPattern::Wildcard(parent.clone()),
            Self::Address(address) => HostPattern::Exact((*address).into()),
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        text.parse()
            .ok()
            .map(Self::Address)
            .or_else(|| Self::of(&HostPattern::parse(text).ok()?))
    }

    /// Returns the `Host` header of an HTTP-01 validation request.
    pub fn host(&self) -> Option<HostName> {
        match self {
            Self::Name(name) => Some(name.clone()),
            Self::Wildcard(_) => None,
            Self::Address(address) => Some((*address).into()),
        }
    }

    /// Returns the wildcard that would cover this name.
    pub(super) fn wildcard(&self) -> Option<Self> {
        let Self::Name(name) = self else {
            return None;
        };
        Self::of(&HostPattern::Exact(name.clone()).wildcard()?)
    }

    pub fn domain(&self) -> Option<&HostName> {
        match self {
            Self::Name(name) | Self::Wildcard(name) => Some(name),
            Self::Address(_) => None,
        }
    }
}

impl fmt::Display for AcmeSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => name.fmt(f),
            Self::Wildcard(parent) => write!(f, "*.{parent}"),
            Self::Address(address) => address.fmt(f),
        }
    }
}

impl Serialize for AcmeSubject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for AcmeSubject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("invalid name"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_a_text_and_a_host() {
        for (text, host) in [
            ("a.example", Some("a.example")),
            ("*.example", None),
            ("192.0.2.1", Some("192.0.2.1")),
            ("2001:db8::1", Some("[2001:db8::1]")),
        ] {
            let subject = AcmeSubject::parse(text).unwrap();
            assert_eq!(subject.to_string(), text);
            assert_eq!(subject.host().as_ref().map(HostName::as_str), host);
            assert_eq!(
                AcmeSubject::of(&HostPattern::parse(host.unwrap_or(text)).unwrap()),
                Some(subject)
            );
        }
        assert_eq!(AcmeSubject::parse(""), None);
    }
}
