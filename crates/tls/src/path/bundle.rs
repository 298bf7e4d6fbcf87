//! The certificates of a `ca.crt`. One whose issuer is also there is an intermediate; all others are anchors.

use std::collections::{HashMap, HashSet};

use rustls_pki_types::CertificateDer;

use super::names::Name;
use super::signature::Signatures;
use super::{Certificate, ChainError, MAX_LENGTH, TrustError};

/// Signatures that are verified to sort one bundle. Only certificates without matching key identifiers need one.
const MAX_SIGNATURES: usize = 256;
/// Versions of the issuer that are remembered for one certificate.
const MAX_ISSUERS: usize = 8;

pub struct Bundle {
    all: Vec<Trusted>,
    /// Positions in `all`.
    by_subject: HashMap<Name, Vec<usize>>,
    ders: HashSet<Box<[u8]>>,
}

pub struct Trusted {
    pub certificate: Certificate,
    /// Positions in the bundle.
    issuers: Vec<usize>,
}

impl Trusted {
    pub fn is_anchor(&self) -> bool {
        self.issuers.is_empty()
    }
}

impl Bundle {
    pub fn new(certificates: &[CertificateDer<'_>]) -> Result<Self, TrustError> {
        let mut bundle = Self {
            all: Vec::new(),
            by_subject: HashMap::new(),
            ders: HashSet::new(),
        };
        for (index, der) in certificates.iter().enumerate() {
            if bundle.ders.insert((**der).into()) {
                let certificate =
                    Certificate::parse(der).ok_or(TrustError::Certificate { index })?;
                bundle
                    .by_subject
                    .entry(certificate.subject.clone())
                    .or_default()
                    .push(bundle.all.len());
                bundle.all.push(Trusted {
                    certificate,
                    issuers: Vec::new(),
                });
            }
        }
        let mut signatures = Signatures(MAX_SIGNATURES);
        let issuers: Vec<_> = bundle
            .certificates()
            .map(|it| bundle.issuers_of(it, &mut signatures))
            .collect();
        // CAs that have only certified each other stay anchors.
        let mut has_anchor: Vec<_> = issuers.iter().map(Vec::is_empty).collect();
        for _ in 1..MAX_LENGTH {
            let reaches = |(own, of): (&bool, &Vec<usize>)| {
                *own || of.iter().any(|at| has_anchor.get(*at) == Some(&true))
            };
            has_anchor = has_anchor.iter().zip(&issuers).map(reaches).collect();
        }
        for ((trusted, issuers), has_anchor) in bundle.all.iter_mut().zip(issuers).zip(has_anchor) {
            trusted.issuers = if has_anchor { issuers } else { Vec::new() };
        }
        Ok(bundle)
    }

    fn issuers_of(&self, child: &Certificate, signatures: &mut Signatures) -> Vec<usize> {
        let key_id = child.extensions.issuer_key_id.as_deref();
        if child.is_self_issued() && child.is_identified_by(key_id) != Some(false) {
            return Vec::new();
        }
        let is_issuer = |at: &usize| {
            let other = self.all.get(*at).map(|it| &it.certificate);
            let Some(other) = other.filter(|it| !child.is_self_issued() || it.key != child.key)
            else {
                return false;
            };
            let is_identified = other.is_identified_by(key_id);
            is_identified == Some(true)
                || match child.signed.verify(&other.key, signatures) {
                    Ok(()) => true,
                    Err(ChainError::BadSignature) => false,
                    Err(_) => is_identified.is_none(),
                }
        };
        self.by_subject
            .get(&child.issuer)
            .into_iter()
            .flatten()
            .copied()
            .filter(is_issuer)
            .take(MAX_ISSUERS)
            .collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Trusted> {
        self.all.iter()
    }

    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.all.iter().map(|it| &it.certificate)
    }

    pub fn named(&self, subject: &Name) -> impl Iterator<Item = &Trusted> + use<'_> {
        self.by_subject
            .get(subject)
            .into_iter()
            .flatten()
            .filter_map(|at| self.all.get(*at))
    }

    pub fn issuers<'a>(&'a self, child: &'a Trusted) -> impl Iterator<Item = &'a Trusted> {
        child.issuers.iter().filter_map(|at| self.all.get(*at))
    }

    pub fn contains(&self, der: &[u8]) -> bool {
        self.ders.contains(der)
    }

    /// Whether `leaf` is an anchor that stands for a peer, and not only for a CA.
    pub fn pins(&self, leaf: &Certificate) -> bool {
        (leaf.is_self_issued() || !leaf.is_ca()) && self.find(leaf).is_some_and(Trusted::is_anchor)
    }

    fn find(&self, certificate: &Certificate) -> Option<&Trusted> {
        self.named(&certificate.subject)
            .find(|it| it.certificate.signed.der() == certificate.signed.der())
    }

    /// Whether each certificate of `before` is here, in the same role.
    pub fn extends(&self, before: &Self) -> bool {
        before.iter().all(|old| {
            self.find(&old.certificate)
                .is_some_and(|new| new.is_anchor() == old.is_anchor())
        })
    }
}
