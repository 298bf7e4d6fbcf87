//! Certificates by server name: the exact name first, then a wildcard, then the default
//! certificate.
//!
//! A host has one certificate for each key algorithm; the signature schemes, cipher suites and
//! curves of the client select one. The gateway and the resolver both look names up with [`find`],
//! and staples with [`stapled`].

use std::iter;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::counter::Counter;
use portcullis_base::diagnostics::Reason;
use portcullis_base::digests::{ChainDigest, Fingerprint};
use portcullis_base::names::object::ObjectName;
use portcullis_base::names::{HostName, HostPattern, parent_of};
use portcullis_base::shared_map::SharedMap;
use rustls::sign::CertifiedKey;

use crate::gate::Rejection;
use crate::keys::{ClientKeys, KeyPair};
use crate::ocsp::{OcspReport, Stapled};
use crate::revocation::{RevocationStatus, RevocationVerdict};

/// The staples of the certificates in use that name an OCSP responder, by [`KeyPair::digest`].
pub type Staples = SharedMap<ChainDigest, Arc<Stapling>>;

/// Returns the entries for the exact name and for its wildcard, in that order. `sni` must be
/// canonical.
#[inline]
pub fn find<'a, T>(
    exact: &'a SharedMap<HostName, T>,
    wildcard: &'a SharedMap<HostName, T>,
    sni: &str,
) -> impl Iterator<Item = &'a T> + Clone {
    // A wildcard covers exactly one label. Its lookup is lazy, so an exact match does not pay for
    // it.
    let wildcard_entry = iter::once_with(move || wildcard.get(parent_of(sni)?));
    exact.get(sni).into_iter().chain(wildcard_entry.flatten())
}

/// Returns the first of `candidates` whose key the client supports.
#[inline]
pub fn select<'a, T>(
    mut candidates: impl Iterator<Item = &'a T>,
    pair: impl Fn(&T) -> &KeyPair,
    client: ClientKeys,
) -> Option<&'a T> {
    candidates.find(|candidate| client.accepts(pair(candidate).algorithm))
}

/// Returns `pair` with its staple, if it has one that is valid at `now`.
#[inline]
pub fn stapled<'a>(
    staples: &'a Staples,
    pair: &KeyPair,
    now: Timestamp,
) -> Option<&'a Arc<CertifiedKey>> {
    stapling(staples, pair)?.stapled.as_ref()?.certified(now)
}

#[inline]
fn stapling<'a>(staples: &'a Staples, pair: &KeyPair) -> Option<&'a Arc<Stapling>> {
    // Most certificates name no responder, which saves the lookup.
    pair.ocsp_responder.as_ref()?;
    staples.get(&pair.digest)
}

/// The SNI map of a snapshot, which handshakes read without a lock.
///
/// A published map never changes. `compile` changes a clone, which shares all other entries.
#[derive(Clone)]
pub struct CertificateMap {
    pub exact: SharedMap<HostName, Arc<HostCertificates>>,
    /// The key is the name without `*.`.
    pub wildcard: SharedMap<HostName, Arc<HostCertificates>>,
    pub default: Arc<HostCertificates>,
    pub staples: Staples,
    /// The CRL and ARI results, by [`KeyPair::fingerprint`]. Handshakes never read them.
    pub revocations: SharedMap<Fingerprint, Arc<RevocationStatus>>,
}

/// A key pair and the Secret that it came from.
#[derive(Debug)]
pub struct ServedCertificate {
    pub pair: Arc<KeyPair>,
    /// `None` for the generated default certificate.
    pub secret: Option<ObjectName>,
    /// The number of full handshakes with this certificate for its host. A successor from the same
    /// Secret continues the count.
    pub handshakes: Arc<Counter>,
    /// The creation time of the Secret that had this certificate. It distinguishes that Secret from
    /// one with the same name in a re-created namespace.
    pub secret_created: Option<Timestamp>,
}

impl ServedCertificate {
    pub fn new(pair: Arc<KeyPair>, secret: Option<ObjectName>) -> Self {
        Self {
            pair,
            secret,
            handshakes: Arc::default(),
            secret_created: None,
        }
    }
}

/// OCSP status and staple of one certificate. The staple was verified for exactly this certificate.
#[derive(Debug)]
pub struct Stapling {
    pub status: Arc<OcspReport>,
    pub stapled: Option<Stapled>,
}

impl CertificateMap {
    /// Finds the certificates for the exact name, or else for its wildcard.
    ///
    /// `sni` must be canonical. `None` means that the default certificate applies.
    #[inline]
    pub fn find(&self, sni: &str) -> Option<&Arc<HostCertificates>> {
        find(&self.exact, &self.wildcard, sni).next()
    }

    /// Returns the OCSP status and staple, or `None` if the certificate names no responder.
    pub fn stapling(&self, pair: &KeyPair) -> Option<&Arc<Stapling>> {
        stapling(&self.staples, pair)
    }

    /// Returns the CRL and ARI results, or `None` if neither is used for the certificate.
    pub fn revocation(&self, pair: &KeyPair) -> Option<&RevocationStatus> {
        self.revocations
            .get(&pair.fingerprint)
            .map(|status| &**status)
    }

    pub fn verdict(&self, pair: &KeyPair) -> RevocationVerdict {
        RevocationVerdict::of(
            self.stapling(pair).map(|stapling| &*stapling.status),
            self.revocation(pair),
        )
    }

    /// Returns the entry for exactly this pattern. The catch-all never has one.
    pub fn get(&self, pattern: &HostPattern) -> Option<&Arc<HostCertificates>> {
        match pattern {
            HostPattern::Exact(name) => self.exact.get(name),
            HostPattern::Wildcard(parent) => self.wildcard.get(parent),
            HostPattern::Any => None,
        }
    }

    /// Replaces or removes the entry for this pattern.
    pub fn set(&mut self, pattern: &HostPattern, certificates: Option<Arc<HostCertificates>>) {
        let (map, name) = match pattern {
            HostPattern::Exact(name) => (&mut self.exact, name),
            HostPattern::Wildcard(parent) => (&mut self.wildcard, parent),
            HostPattern::Any => return,
        };
        match certificates {
            Some(certificates) => map.insert(name.clone(), certificates),
            None => map.remove(name),
        };
    }

    /// Lists the names that have an entry, in no particular order.
    pub fn patterns(&self) -> impl Iterator<Item = HostPattern> {
        let exact = self.exact.keys().cloned().map(HostPattern::Exact);
        exact.chain(self.wildcard.keys().cloned().map(HostPattern::Wildcard))
    }
}

/// The certificates of one name: at least one, and at most one for each key algorithm.
#[derive(Clone, Debug)]
pub struct HostCertificates {
    preferred: CertificateBinding,
    others: Box<[CertificateBinding]>,
    awaited: Box<[AwaitedCertificate]>,
}

impl HostCertificates {
    /// Keeps the first certificate of each algorithm, and prefers them by [`Algorithm`].
    ///
    /// [`Algorithm`]: crate::keys::Algorithm
    pub fn new(
        first: CertificateBinding,
        others: impl IntoIterator<Item = CertificateBinding>,
    ) -> Self {
        let algorithm = |binding: &CertificateBinding| binding.certificate.pair.algorithm;
        let mut all = Self::in_order(first, others);

        all.others.sort_by_key(algorithm);
        if let Some(best) = all.others.first_mut()
            && algorithm(best) < algorithm(&all.preferred)
        {
            std::mem::swap(best, &mut all.preferred);
            all.others.sort_by_key(algorithm);
        }
        all
    }

    /// Keeps the first certificate of each algorithm, and prefers them in the given order.
    pub fn in_order(
        first: CertificateBinding,
        others: impl IntoIterator<Item = CertificateBinding>,
    ) -> Self {
        let algorithm = |binding: &CertificateBinding| binding.certificate.pair.algorithm;
        let mut rest: Vec<CertificateBinding> = Vec::new();
        for binding in others {
            let mut kept = iter::once(&first).chain(&rest);
            if !kept.any(|known| algorithm(known) == algorithm(&binding)) {
                rest.push(binding);
            }
        }

        Self {
            preferred: first,
            others: rest.into(),
            awaited: Box::default(),
        }
    }

    pub fn awaiting(self, awaited: Vec<AwaitedCertificate>) -> Self {
        Self {
            awaited: awaited.into(),
            ..self
        }
    }

    /// Returns the certificates that take over once they have their first staple, or after a
    /// timeout.
    pub fn awaited(&self) -> &[AwaitedCertificate] {
        &self.awaited
    }

    /// Returns the first certificate whose key the client supports. If there is none, returns the
    /// preferred one, so that rustls aborts the handshake with the right alert.
    #[inline]
    pub fn select(&self, client: ClientKeys) -> &Arc<ServedCertificate> {
        let binding = self.supported(client).unwrap_or(&self.preferred);
        &binding.certificate
    }

    #[inline]
    fn supported(&self, client: ClientKeys) -> Option<&CertificateBinding> {
        select(self.iter(), |binding| &binding.certificate.pair, client)
    }

    /// Compares certificates by pointer.
    pub fn is_same(&self, other: &Self) -> bool {
        self.others.len() == other.others.len()
            && self.iter().zip(other.iter()).all(|(a, b)| a.is_same(b))
            && self.awaited.len() == other.awaited.len()
            && self
                .awaited
                .iter()
                .zip(&other.awaited)
                .all(|(a, b)| a.is_same(b))
    }

    pub fn first(&self) -> &CertificateBinding {
        &self.preferred
    }

    /// Iterates over the certificates in order of preference.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = &CertificateBinding> {
        std::iter::once(&self.preferred).chain(&self.others)
    }
}

/// A certificate of a host, and why it is served there. `compile` needs the reason when objects
/// change.
#[derive(Clone, Debug)]
pub struct CertificateBinding {
    pub certificate: Arc<ServedCertificate>,
    /// The Ingress that refers to the Secret; `None` for the default certificate and for PEM files,
    /// which are served for their own DNS names.
    pub ingress: Option<ObjectName>,
    /// When its Secret was deleted.
    pub missing_since: Option<Timestamp>,
    pub hold: Option<Hold>,
    /// `spec.tls` lists the host, or did while this Secret was served for it.
    pub was_listed: bool,
    /// The certificate is served only because the name's own Secret or file has no working one.
    pub is_stand_in: bool,
    /// The renewal that the operator has rejected in favor of this certificate.
    pub rejection: Option<Arc<Rejection>>,
}

/// Why a certificate stays in service although its Secret or file now has another one, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Its replacement was rejected, with this diagnostic reason.
    Replacement(Reason),
    /// Its file is unreadable or invalid.
    Unreadable,
    /// Its replacement is in use, but lacks this name.
    NameLost,
    /// The name has moved to an issuer that has no certificate for it yet.
    Moving,
}

impl Hold {
    /// Returns the diagnostic reason, or `None` if the hold is not a problem.
    pub fn reason(self) -> Option<Reason> {
        match self {
            Self::Replacement(reason) => Some(reason),
            Self::Unreadable => Some(Reason::Unreadable),
            Self::NameLost => Some(Reason::HostMismatch),
            Self::Moving => None,
        }
    }
}

impl CertificateBinding {
    pub fn new(certificate: Arc<ServedCertificate>, ingress: Option<ObjectName>) -> Self {
        Self {
            certificate,
            ingress,
            missing_since: None,
            hold: None,
            was_listed: false,
            is_stand_in: false,
            rejection: None,
        }
    }

    /// Whether nothing refers to the certificate for this name any more.
    pub fn is_leftover(&self) -> bool {
        matches!(self.hold, Some(Hold::NameLost | Hold::Moving))
    }

    #[must_use]
    pub fn held(self, hold: Hold) -> Self {
        Self {
            hold: Some(hold),
            ..self
        }
    }

    /// Compares the certificate by pointer.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.certificate, &other.certificate)
            && self.ingress == other.ingress
            && self.missing_since == other.missing_since
            && self.hold == other.hold
            && self.was_listed == other.was_listed
            && self.is_stand_in == other.is_stand_in
            && self.rejection == other.rejection
    }
}

/// A new certificate that is waiting for its status or its issuer. Meanwhile, the previous one is
/// served.
#[derive(Clone, Debug)]
pub struct AwaitedCertificate {
    pub certificate: Arc<ServedCertificate>,
    /// When the host started waiting. A newer certificate inherits this time, because frequent
    /// rotations would otherwise postpone the change forever.
    pub since: Timestamp,
}

impl AwaitedCertificate {
    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.certificate, &other.certificate) && self.since == other.since
    }
}
