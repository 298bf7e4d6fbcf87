//! Handover of last good certificates. They are in use, but the current objects no longer provide
//! them, because a Secret is invalid or deleted. The next generation, or another replica, takes
//! them as its previous result.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_certs::map::{Binding, Hold, HostCertificates};
use portcullis_snapshot::Snapshot;
use portcullis_store::Store;

/// Certificates that count as a host's previous ones for one compile, although the snapshot does
/// not have them. `Any` is the default certificate.
#[derive(Clone, Default)]
pub(crate) struct InheritedCertificates(BTreeMap<HostPattern, Arc<HostCertificates>>);

impl InheritedCertificates {
    pub fn get(&self, host: &HostPattern) -> Option<&Arc<HostCertificates>> {
        self.0.get(host)
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<HostCertificates>> {
        self.0.values()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The hosts with an entry, without the default certificate.
    pub fn hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.0.keys().filter(|host| **host != HostPattern::Any)
    }

    pub fn insert(&mut self, host: HostPattern, bindings: Vec<Binding>) {
        let mut bindings = bindings.into_iter();
        if let Some(first) = bindings.next() {
            self.0
                .insert(host, Arc::new(HostCertificates::new(first, bindings)));
        }
    }
}

/// The certificates of `host` that the next generation could not compile from `store`.
pub(crate) fn last_good_certificates(
    snapshot: &Snapshot,
    store: &Store,
    host: &HostPattern,
) -> Vec<Binding> {
    let served = match host {
        HostPattern::Any => Some(&snapshot.certificates.default),
        host => snapshot.certificates.get(host),
    };
    let Some(served) = served else {
        return Vec::new();
    };

    if served.iter().any(|binding| binding.hold.is_some()) {
        return served.iter().map(as_held).collect();
    }
    let bindings = served.iter();
    bindings
        .filter(|binding| !is_provided(snapshot, store, host, binding))
        .cloned()
        .collect()
}

/// Only holds are stored for a new replica. But that needs the whole history of a name with a hold:
/// otherwise it would take the other key types for new ones, and judge them against the held one.
pub(crate) fn as_held(binding: &Binding) -> Binding {
    match (binding.hold, binding.missing_since) {
        (None, None) => binding.clone().held(Hold::Moving),
        _ => binding.clone(),
    }
}

/// Whether the Secret is still referred to, and still has this certificate.
fn is_provided(snapshot: &Snapshot, store: &Store, host: &HostPattern, binding: &Binding) -> bool {
    // Each generation generates its own default certificate.
    let Some(secret) = &binding.certificate.secret else {
        return true;
    };

    let is_named = match (&binding.ingress, host) {
        (Some(ingress), _) => store
            .routes_of(ingress)
            .is_some_and(|set| set.has_certificate_in(secret)),
        (None, HostPattern::Any) => {
            snapshot.settings.default_ssl_certificate.as_ref() == Some(secret)
        }
        // A PEM file applies through its own DNS names.
        (None, _) => true,
    };

    // A new generation adds issued certificates after its first compile. If that would serve a
    // fallback in their place, the fallback would become the history of the name.
    let map = &snapshot.certificates;
    let wildcard = host.wildcard().and_then(|wildcard| map.get(&wildcard));
    let mut fallbacks = wildcard
        .into_iter()
        .chain([&map.default])
        .flat_map(|all| all.iter());
    if secret.is_issued() && fallbacks.any(|other| other.certificate.pair.covers(host)) {
        return false;
    }

    let pair = store.secret(secret).and_then(|secret| secret.key_pair());
    is_named && pair.is_some_and(|pair| pair.digest == binding.certificate.pair.digest)
}
