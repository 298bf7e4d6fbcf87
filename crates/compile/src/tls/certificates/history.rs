//! The certificates that a name's clients have received so far, from any source.
//!
//! They are read from the previous snapshot, as a handshake would find them. A certificate leaves
//! the history when it is revoked or withdrawn.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{
    AwaitedCertificate, CertificateBinding, Hold, HostCertificates, ServedCertificate,
};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};

use super::configured::ConfiguredCertificate;
use super::gate::RenewalGate;
use super::verdict::Usability;

/// The previous certificates of one name, in the order in which they were offered to clients.
#[derive(Default)]
pub(crate) struct CertificateHistory {
    served: Vec<CertificateBinding>,
    awaited: Vec<AwaitedCertificate>,
    /// Whether a replacement was held, even if its predecessor has left the history since.
    pub had_hold: bool,
    /// Whether a certificate's Secret was deleted, even if it has returned since.
    pub had_deletion: bool,
}

impl CertificateHistory {
    /// Builds the history from `previous`, without the certificates that are withdrawn or that the
    /// name may no longer use.
    pub fn new(
        gate: &RenewalGate<'_>,
        previous: Option<&HostCertificates>,
        may_keep: impl Fn(&CertificateBinding) -> bool,
    ) -> Self {
        let Some(previous) = previous else {
            return Self::default();
        };

        let allowed = previous.iter().filter(|old| may_keep(old));
        Self {
            served: allowed
                .filter_map(|old| gate.unless_withdrawn(old))
                .collect(),
            awaited: previous.awaited().to_vec(),
            had_hold: previous
                .iter()
                .any(|old| matches!(old.hold, Some(Hold::Replacement(_)))),
            had_deletion: previous.iter().any(|old| old.missing_since.is_some()),
        }
    }

    /// Fills an empty history from the holds on its candidates' Secrets. A hold keeps a Secret's
    /// previous certificate in service because its renewal was rejected. A name that is new to a
    /// Secret thus starts with the certificate that the Secret's other names keep.
    pub fn join_holds(
        &mut self,
        gate: &RenewalGate<'_>,
        name: &HostPattern,
        candidates: &[ConfiguredCertificate],
    ) {
        if !self.served.is_empty() {
            return;
        }

        // To a new process (revision 0), every name is new. The names that shared a hold in the
        // previous process get it from the stored state, so other names join only if their
        // candidate cannot work.
        let is_new_process = gate.previous.is_none_or(|it| it.snapshot.revision == 0);
        let may_join = |offer: &&ConfiguredCertificate| {
            let mut certificate = offer.certificate.iter();
            !is_new_process || !certificate.any(|it| gate.usability(it) == Usability::Works)
        };

        for secret in candidates
            .iter()
            .filter(may_join)
            .flat_map(|offer| &offer.secret)
        {
            let mut held = gate.held_for(secret).iter();

            // The default certificate, which has the name `Any`, need not cover any name.
            let covering =
                held.find(|old| *name == HostPattern::Any || old.certificate.pair.covers(name));
            // The certificate was held for another name, so that name's Ingress and its `spec.tls`
            // listing do not carry over.
            self.served.extend(covering.map(|old| CertificateBinding {
                ingress: None,
                was_listed: false,
                ..old.clone()
            }));
        }
    }

    pub fn retain(&mut self, is_relevant: impl Fn(&CertificateBinding) -> bool) {
        self.served.retain(is_relevant);
    }

    #[must_use]
    pub fn map(&self, change: impl Fn(&CertificateBinding) -> CertificateBinding) -> Self {
        Self {
            served: self.served.iter().map(change).collect(),
            awaited: self.awaited.clone(),
            ..*self
        }
    }

    /// Adds `binding` in the place of the certificate from its Secret, or else first.
    pub(super) fn restore(&mut self, binding: CertificateBinding) {
        let mut all = self.served.iter_mut();
        match all.find(|old| old.certificate.secret == binding.certificate.secret) {
            Some(old) => *old = binding,
            None => self.served.insert(0, binding),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &CertificateBinding> + Clone {
        self.served.iter()
    }

    /// Returns when `candidate` started to wait for its checks. The wait belongs to the Secret, so
    /// a further renewal does not restart it.
    pub(super) fn waiting_since(
        &self,
        gate: &RenewalGate<'_>,
        candidate: &CertificateBinding,
    ) -> Timestamp {
        for AwaitedCertificate { certificate, since } in &self.awaited {
            if certificate.secret != candidate.certificate.secret {
                continue;
            }
            // The successor of a revoked certificate starts a new wait.
            let is_same = Arc::ptr_eq(certificate, &candidate.certificate);
            if is_same || !gate.store.is_revoked(&certificate.pair.fingerprint) {
                // A later start is from a clock that was ahead.
                return gate.now.min(*since);
            }
        }
        gate.now
    }
}

/// Returns an entry's served and awaited certificates.
pub(crate) fn known_certificates(
    entry: &HostCertificates,
) -> impl Iterator<Item = &Arc<ServedCertificate>> {
    let awaited = entry.awaited().iter().map(|awaited| &awaited.certificate);
    let served = entry.iter().map(|binding| &binding.certificate);
    served.chain(awaited)
}

/// Returns the bindings of `entry` that pass `test`, or `None` if none does.
pub(crate) fn filter_bindings(
    entry: &HostCertificates,
    test: impl Fn(&CertificateBinding) -> bool,
) -> Option<HostCertificates> {
    let mut bindings = entry.iter().filter(|binding| test(binding)).cloned();
    Some(HostCertificates::in_order(bindings.next()?, bindings))
}

/// Returns whether a route served `name` with TLS. For a wildcard, any name below it counts.
pub(crate) fn was_routed(previous: &Snapshot, name: &HostPattern) -> bool {
    // As a server name, `*.example.com` finds the wildcard of `example.com`.
    let sni = name.to_string();
    let mut listeners = previous.tls_listeners(&sni).chain([&previous.ingresses]);
    let is_routed = listeners.any(|it| it.uses_default_certificate && has_route(it, &sni));
    if is_routed || !matches!(name, HostPattern::Wildcard(_)) {
        return is_routed;
    }

    let mut all = previous.hosts().map(|host| &host.pattern);
    all.any(|host| host.wildcard().as_ref() == Some(name))
}

/// Returns whether `listener` has a route for `sni`. Ingress rules without a host do not count,
/// because they promise no certificate.
fn has_route(listener: &Listener, sni: &str) -> bool {
    let host = listener.serving(Some(sni)).next();
    host.is_some_and(|host| listener.is_gateway() || host.pattern != HostPattern::Any)
}

impl<'a> RenewalGate<'a> {
    /// Returns the certificates that a handshake for `name` got on `site`, if they cover the name.
    /// An operator's certificate counts only if a route had the name, because it may cover any
    /// name.
    pub(crate) fn presented(&self, site: SiteKey, name: &HostPattern) -> Option<HostCertificates> {
        let previous = &self.previous?.snapshot;
        let sni = name.to_string();

        let listener = previous.listener(site, Some(&sni))?;
        if let Some(own) = listener.certificates.find(&sni) {
            return filter_bindings(own, |old| old.certificate.pair.covers(name));
        }
        if !listener.uses_default_certificate {
            return None;
        }

        let presented = previous.certificates_for(listener, &sni)?;
        filter_bindings(presented, |old| {
            old.certificate.secret.is_some()
                && old.certificate.pair.covers(name)
                && (old.ingress.is_some() || was_routed(previous, name))
        })
    }

    /// Returns whether a route had `name` on `site`. A wildcard listener also completes handshakes
    /// for names without a route.
    pub(crate) fn was_served(&self, site: SiteKey, name: &HostPattern) -> bool {
        let Some(previous) = self.previous.map(|previous| &previous.snapshot) else {
            return false;
        };

        let sni = name.to_string();
        let listener = previous.listener(site, Some(&sni));
        listener.is_some_and(|listener| has_route(listener, &sni))
    }

    /// Returns the history of a name whose object was just deleted.
    pub(crate) fn deleted_history(&self, name: &HostPattern) -> Option<&'a Arc<HostCertificates>> {
        self.previous?.certificates.deleted_hosts.get(name)
    }

    /// Marks a referenced certificate as belonging to an Ingress in its Secret's namespace, so that
    /// only that namespace can take it over. Returns `None` for an operator's certificate.
    pub(crate) fn with_owner(&self, binding: &CertificateBinding) -> Option<CertificateBinding> {
        let secret = binding.certificate.secret.as_ref()?;
        if binding.ingress.is_some() {
            return Some(binding.clone());
        }

        (!self.is_common(secret)).then(|| CertificateBinding {
            ingress: Some(ObjectName::new(secret.namespace.clone(), "")),
            ..binding.clone()
        })
    }
}
