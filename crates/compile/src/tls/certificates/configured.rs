//! The certificates that are configured for a name, which are the candidates for serving it. They
//! are independent of the name's history.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{CertificateBinding, Hold, HostCertificates, ServedCertificate};
use portcullis_store::routes::RouteSet;

use super::gate::RenewalGate;
use crate::tls::issued::{handover_time, spare_time};

/// Candidates that a name can serve together, one per key type. Earlier ones are preferred.
pub(crate) struct CandidateSource<'a> {
    pub kind: CandidateKind<'a>,
    pub candidates: Vec<ConfiguredCertificate>,
    /// Whether an issued certificate is ready to take over shortly before these expire.
    pub hands_over: bool,
    /// Whether a spare is ready to take over if these are not renewed.
    pub has_spare: bool,
}

/// Where a source's candidates are configured.
#[derive(Clone, Copy)]
pub(crate) enum CandidateKind<'a> {
    /// The entries of `spec.tls`.
    Ingress(&'a Arc<RouteSet>),
    /// The `certificateRefs` of a listener, or another direct reference such as a setting.
    References,
    /// A reference to the client certificate for backends.
    ForBackends,
    /// Files and issued certificates, which apply through their own DNS names.
    Files,
    /// The certificate of a wider name: a wildcard, or the default certificate.
    Fallback,
}

/// One reference to a certificate, or one file: a candidate for serving a name.
#[derive(Clone)]
pub(crate) struct ConfiguredCertificate {
    /// `None` if the reference has an invalid name.
    pub secret: Option<ObjectName>,
    pub certificate: Result<CertificateBinding, Unusable>,
    /// The index in `spec.tls` or `certificateRefs`.
    pub position: usize,
    /// Whether an entry in `spec.tls` names the host.
    pub is_listed: bool,
    /// If an earlier candidate works, a supplement only adds a less preferred key type. It is an entry
    /// that does not name the host, or a file that a requested certificate replaces.
    pub is_supplement: bool,
    /// Whether the candidate is meant for this name, and so can succeed a deleted Secret.
    pub is_successor: bool,
}

/// Why a candidate has no certificate for the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unusable {
    Missing,
    /// The Secret has no key pair, or an invalid one.
    Invalid,
    OtherName,
    /// A mounted file that is not for all namespaces cannot be the default certificate.
    NotAllowed,
}

impl<'a> CandidateSource<'a> {
    pub fn new(kind: CandidateKind<'a>, candidates: Vec<ConfiguredCertificate>) -> Self {
        Self {
            kind,
            candidates,
            hands_over: false,
            has_spare: false,
        }
    }

    /// Returns when an issued certificate or a spare takes over from `pair`, if there is one.
    pub fn switch_time(&self, pair: &KeyPair) -> Option<Timestamp> {
        if self.hands_over {
            Some(handover_time(pair))
        } else if self.has_spare {
            Some(spare_time(pair))
        } else {
            None
        }
    }

    /// Builds a fallback source from the certificates in `served` that cover `name`, except the
    /// generated one.
    pub fn fallback(served: &HostCertificates, name: &HostPattern) -> Self {
        let covering = served.iter().filter(|binding| {
            binding.certificate.secret.is_some() && binding.certificate.pair.covers(name)
        });
        let candidates = covering.map(|binding| {
            ConfiguredCertificate::new(binding.certificate.secret.clone(), Ok(binding.clone()))
        });
        Self::new(CandidateKind::Fallback, candidates.collect())
    }

    pub fn certificates(&self) -> impl Iterator<Item = &CertificateBinding> {
        self.candidates
            .iter()
            .flat_map(|candidate| &candidate.certificate)
    }

    /// Returns whether the source has an issued certificate. A spare does not count, because no
    /// name moves to it permanently.
    pub fn has_issued(&self) -> bool {
        let mut secrets = self
            .candidates
            .iter()
            .flat_map(|candidate| &candidate.secret);
        secrets.any(|secret| secret.is_issued() && !secret.is_spare())
    }
}

impl ConfiguredCertificate {
    pub fn new(
        secret: Option<ObjectName>,
        certificate: Result<CertificateBinding, Unusable>,
    ) -> Self {
        Self {
            secret,
            certificate,
            position: 0,
            is_listed: false,
            is_supplement: false,
            is_successor: true,
        }
    }

    pub fn pair(&self) -> Option<&Arc<KeyPair>> {
        Some(&self.certificate.as_ref().ok()?.certificate.pair)
    }

    pub fn problem(&self) -> Option<Unusable> {
        self.certificate.as_ref().err().copied()
    }

    /// Returns whether `binding` is from the same Secret or file.
    pub fn is_source_of(&self, binding: &CertificateBinding) -> bool {
        self.secret == binding.certificate.secret
    }

    /// Marks the candidate as unusable if its certificate does not cover `name`.
    #[must_use]
    pub fn for_name(mut self, name: &HostPattern) -> Self {
        if self.pair().is_some_and(|pair| !pair.covers(name)) {
            self.certificate = Err(Unusable::OtherName);
        }
        self
    }
}

impl RenewalGate<'_> {
    /// Reads the current certificate of `secret`, without checking its names. `known` are the
    /// certificates that were used here before: an unchanged one keeps its `Arc`.
    pub(crate) fn read_candidate<'k>(
        &self,
        secret: Option<&ObjectName>,
        known: impl Iterator<Item = &'k Arc<ServedCertificate>>,
    ) -> ConfiguredCertificate {
        let certificate = match secret.and_then(|name| self.store.secret(name)) {
            Some(stored) => match stored.key_pair() {
                Some(pair) => Ok(self.bind(&stored.metadata.name, pair, known)),
                None => Err(Unusable::Invalid),
            },
            None => Err(Unusable::Missing),
        };
        ConfiguredCertificate::new(secret.cloned(), certificate)
    }

    /// Creates the binding for `pair`, reusing an identical certificate from `known`.
    fn bind<'k>(
        &self,
        secret: &ObjectName,
        pair: &Arc<KeyPair>,
        known: impl Iterator<Item = &'k Arc<ServedCertificate>>,
    ) -> CertificateBinding {
        // The store keeps the last good version of an unreadable file. A new process would not have
        // it, so it is marked as held, which means that it stays in service although its source no
        // longer provides it.
        let is_stale = self.store.unreadable().secrets.contains(secret);
        let bound = |certificate| CertificateBinding {
            hold: is_stale.then_some(Hold::Unreadable),
            ..CertificateBinding::new(certificate, None)
        };

        // The handshake counter carries over when a Secret is renewed.
        let mut handshakes = None;
        for known in known.filter(|known| known.secret.as_ref() == Some(secret)) {
            // The digest covers neither `ca.crt` nor the certificates that are not in the chain.
            // They can change the expiry times and the warnings, so those are compared too.
            if known.pair.digest == pair.digest
                && known.pair.root_until == pair.root_until
                && known.pair.accepted_until == pair.accepted_until
                && known.pair.warnings == pair.warnings
                && known.secret_created == self.creation_time(secret)
            {
                return bound(known.clone());
            }
            handshakes = Some(&known.handshakes);
        }

        bound(Arc::new(ServedCertificate {
            pair: pair.clone(),
            secret: Some(secret.clone()),
            handshakes: handshakes.cloned().unwrap_or_default(),
            secret_created: self.creation_time(secret),
        }))
    }
}
