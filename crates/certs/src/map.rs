//! Certificates by server name: the exact name first, then a wildcard, then the default certificate.
//!
//! A host has one certificate for each key algorithm; the signature schemes, cipher suites and curves of the client
//! select one. The gateway and the resolver both select with [`find`], [`select`] and [`stapled`].

use std::iter;
use std::sync::Arc;

use portcullis_base::counter::Counter;
use portcullis_base::diagnostics::Reason;
use portcullis_base::names::object::ObjectName;
use portcullis_base::names::{HostName, HostPattern, parent_of};
use portcullis_base::shared_map::SharedMap;
use rustls::sign::CertifiedKey;

use crate::keys::{ClientKeys, KeyPair};
use crate::ocsp::{OcspStatus, Stapled};
use crate::revocation::{RevocationStatus, Verdict};

/// By [`KeyPair::digest`]; only certificates in use that name an OCSP responder.
pub type Staples = SharedMap<[u8; 32], Arc<Stapling>>;

/// The entries for the exact name and for its wildcard, in that order. `sni` must be canonical.
#[inline]
pub fn find<'a, T>(
    exact: &'a SharedMap<HostName, T>,
    wildcard: &'a SharedMap<HostName, T>,
    sni: &str,
) -> impl Iterator<Item = &'a T> + Clone {
    exact
        .get(sni)
        .into_iter()
        .chain(iter::once_with(move || wildcard.get(parent_of(sni)?)).flatten())
}

/// The first of `candidates` whose key the client supports.
#[inline]
pub fn select<'a, T>(
    mut candidates: impl Iterator<Item = &'a T>,
    pair: impl Fn(&T) -> &KeyPair,
    client: ClientKeys,
) -> Option<&'a T> {
    candidates.find(|candidate| client.accepts(pair(candidate).algorithm))
}

/// `pair` with its staple, if it has one that is valid at `now`, in Unix seconds.
#[inline]
pub fn stapled<'a>(
    staples: &'a Staples,
    pair: &KeyPair,
    now: u64,
) -> Option<&'a Arc<CertifiedKey>> {
    stapling(staples, pair)?.stapled.as_ref()?.certified(now)
}

#[inline]
fn stapling<'a>(staples: &'a Staples, pair: &KeyPair) -> Option<&'a Arc<Stapling>> {
    pair.ocsp_responder.as_ref()?;
    staples.get(&pair.digest)
}

#[derive(Clone)]
pub struct CertificateMap {
    pub exact: SharedMap<HostName, Arc<HostCertificates>>,
    /// By the name without `*.`.
    pub wildcard: SharedMap<HostName, Arc<HostCertificates>>,
    pub default: Arc<HostCertificates>,
    pub staples: Staples,
    /// By [`KeyPair::fingerprint`]. Handshakes never read it.
    pub revocations: SharedMap<[u8; 32], Arc<RevocationStatus>>,
}

/// A key pair and the Secret that it came from.
#[derive(Debug)]
pub struct Certificate {
    pub pair: Arc<KeyPair>,
    /// `None` for the generated default certificate.
    pub secret: Option<ObjectName>,
    /// Full handshakes with this certificate for its host. Its successor from the same Secret continues the count.
    pub handshakes: Arc<Counter>,
}

/// OCSP status and staple of one certificate. The staple was verified for exactly this certificate.
#[derive(Debug)]
pub struct Stapling {
    pub status: Arc<OcspStatus>,
    pub stapled: Option<Stapled>,
}

impl CertificateMap {
    /// `sni` must be canonical. `None` means the default certificate.
    #[inline]
    pub fn find(&self, sni: &str) -> Option<&Arc<HostCertificates>> {
        find(&self.exact, &self.wildcard, sni).next()
    }

    /// Like [`HostCertificates::select`] for `found`, the certificates of `sni`. A client that supports none of their
    /// keys gets a wildcard or default certificate that covers the name, if it supports that one.
    #[inline]
    pub fn select<'a>(
        &'a self,
        found: &'a HostCertificates,
        sni: Option<&str>,
        client: ClientKeys,
    ) -> &'a Arc<Certificate> {
        let selected = found.supported(client).or_else(|| self.wider(sni?, client));
        &selected.unwrap_or(&found.preferred).certificate
    }

    #[cold]
    fn wider(&self, sni: &str, client: ClientKeys) -> Option<&Binding> {
        select(
            self.covering(sni),
            |binding| &binding.certificate.pair,
            client,
        )
    }

    /// `chosen`, unless it is not valid at `now` and another certificate for `sni` is. With `only_common`, those of
    /// Ingresses do not count.
    #[inline]
    pub fn or_valid<'a>(
        &'a self,
        chosen: &'a Arc<Certificate>,
        (sni, client): (Option<&str>, ClientKeys),
        only_common: bool,
        now: i64,
    ) -> &'a Arc<Certificate> {
        let Some(sni) = sni.filter(|_| !chosen.pair.is_accepted_at(now)) else {
            return chosen;
        };
        let is_usable = |it: &&Binding| {
            let Certificate { pair, secret, .. } = &*it.certificate;
            secret.is_some() && pair.is_accepted_at(now) && !(only_common && it.ingress.is_some())
        };
        let valid = select(
            self.covering(sni).filter(is_usable),
            |it| &it.certificate.pair,
            client,
        );
        valid.map_or(chosen, |binding| &binding.certificate)
    }

    /// The certificates that cover `sni`, among those of its name, its wildcard and the default.
    fn covering<'a>(&'a self, sni: &str) -> impl Iterator<Item = &'a Binding> {
        let all = find(&self.exact, &self.wildcard, sni)
            .chain([&self.default])
            .flat_map(|it| it.iter());
        all.filter(move |it| {
            it.certificate
                .pair
                .names
                .iter()
                .any(|name| name.matches(sni))
        })
    }

    /// `None` if the certificate names no responder.
    pub fn stapling(&self, pair: &KeyPair) -> Option<&Arc<Stapling>> {
        stapling(&self.staples, pair)
    }

    /// `None` if neither a CRL nor ARI is used for the certificate.
    pub fn revocation(&self, pair: &KeyPair) -> Option<&RevocationStatus> {
        self.revocations
            .get(&pair.fingerprint)
            .map(|status| &**status)
    }

    pub fn verdict(&self, pair: &KeyPair) -> Verdict {
        Verdict::of(
            self.stapling(pair).map(|stapling| &*stapling.status),
            self.revocation(pair),
        )
    }

    /// The entry for exactly this pattern. The catch-all never has one.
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

    /// In no particular order.
    pub fn patterns(&self) -> impl Iterator<Item = HostPattern> {
        let exact = self.exact.keys().cloned().map(HostPattern::Exact);
        exact.chain(self.wildcard.keys().cloned().map(HostPattern::Wildcard))
    }
}

/// At least one certificate, at most one for each key algorithm.
#[derive(Clone, Debug)]
pub struct HostCertificates {
    preferred: Binding,
    others: Box<[Binding]>,
    awaited: Box<[Awaited]>,
}

impl HostCertificates {
    /// Keeps the first certificate of each algorithm.
    pub fn new(first: Binding, others: impl IntoIterator<Item = Binding>) -> Self {
        let algorithm = |binding: &Binding| binding.certificate.pair.algorithm;
        let mut preferred = first;
        let mut rest: Vec<Binding> = Vec::new();
        for mut binding in others {
            if [&preferred]
                .into_iter()
                .chain(&rest)
                .any(|known| algorithm(known) == algorithm(&binding))
            {
                continue;
            }
            if algorithm(&binding) < algorithm(&preferred) {
                std::mem::swap(&mut binding, &mut preferred);
            }
            rest.push(binding);
        }
        rest.sort_by_key(algorithm);
        Self {
            preferred,
            others: rest.into(),
            awaited: Box::default(),
        }
    }

    pub fn awaiting(self, awaited: Vec<Awaited>) -> Self {
        Self {
            awaited: awaited.into(),
            ..self
        }
    }

    /// Certificates that replace others here after their first staple, or after a timeout.
    pub fn awaited(&self) -> &[Awaited] {
        &self.awaited
    }

    /// The first certificate whose key the client supports, ECDSA before RSA. If it supports none, the preferred one:
    /// rustls then aborts the handshake with the right alert.
    #[inline]
    pub fn select(&self, client: ClientKeys) -> &Arc<Certificate> {
        &self
            .supported(client)
            .unwrap_or(&self.preferred)
            .certificate
    }

    #[inline]
    fn supported(&self, client: ClientKeys) -> Option<&Binding> {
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

    pub fn first(&self) -> &Binding {
        &self.preferred
    }

    /// In order of preference.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = &Binding> {
        std::iter::once(&self.preferred).chain(&self.others)
    }
}

/// A certificate of a host, and why it is served there. `compile` needs the reason when objects change.
#[derive(Clone, Debug)]
pub struct Binding {
    pub certificate: Arc<Certificate>,
    /// The Ingress that refers to the Secret; `None` for the default certificate and for PEM files, which are served
    /// for their own DNS names.
    pub ingress: Option<ObjectName>,
    /// When its Secret was deleted, in seconds since the Unix epoch.
    pub missing_since: Option<i64>,
    pub hold: Option<Hold>,
}

/// Why a certificate stays in use although its source offers another one, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// The reason of the diagnostic about its replacement.
    Replacement(Reason),
    /// Its file is unreadable or invalid.
    Unreadable,
    /// Its replacement is in use, but lacks this name.
    NameLost,
    /// The name has moved to an issuer that has no certificate for it yet.
    Moving,
}

impl Hold {
    /// `None` if nothing is wrong.
    pub fn reason(self) -> Option<Reason> {
        match self {
            Self::Replacement(reason) => Some(reason),
            Self::Unreadable => Some(Reason::Unreadable),
            Self::NameLost => Some(Reason::HostMismatch),
            Self::Moving => None,
        }
    }
}

impl Binding {
    pub fn new(certificate: Arc<Certificate>, ingress: Option<ObjectName>) -> Self {
        Self {
            certificate,
            ingress,
            missing_since: None,
            hold: None,
        }
    }

    /// Whether nothing refers to it for this name any more.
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
    }
}

/// A new certificate that waits for its status or its issuer. Meanwhile, the previous one is served.
#[derive(Clone, Debug)]
pub struct Awaited {
    pub certificate: Arc<Certificate>,
    /// When the host started to wait, in seconds since the Unix epoch. A newer certificate keeps the time: otherwise
    /// frequent rotations would postpone the change forever.
    pub since: i64,
}

impl Awaited {
    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.certificate, &other.certificate) && self.since == other.since
    }
}
