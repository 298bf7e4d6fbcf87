//! The certificates that stay in use although the current objects no longer provide them, because a
//! Secret is invalid, deleted or held. The next generation, or another replica, adopts them as its
//! history.

use std::collections::BTreeSet;

use imbl::OrdMap;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_certs::map::{CertificateBinding, Hold};
use portcullis_snapshot::Snapshot;
use portcullis_store::Store;
use portcullis_store::routes::gateway::ObjectKey;

use crate::report::ReportSubject;
pub use crate::routing::gateways::listener_id::ListenerId;

/// Where a certificate is used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HoldSlot {
    /// A name in the SNI map. `Any` is the default certificate.
    Host(HostPattern),
    /// A name on a listener. `Any` stands for all names without their own entry. Listeners with an
    /// exact hostname, and earlier releases, use only `Any`.
    Listener(ListenerId, HostPattern),
    /// The client certificates for backends. The oldest releases also store listener certificates
    /// here.
    Backends,
}

impl HoldSlot {
    /// Returns the slot for `name` on a listener with this `hostname`.
    pub fn on_listener(id: &ListenerId, hostname: &HostPattern, name: &HostPattern) -> Self {
        match hostname {
            HostPattern::Exact(_) => Self::Listener(id.clone(), HostPattern::Any),
            _ => Self::Listener(id.clone(), name.clone()),
        }
    }

    /// Returns the `host` and `listener` fields of the stored format, which other releases read.
    pub fn to_fields(&self) -> (String, Option<String>) {
        let (name, listener) = match self {
            Self::Host(name) => (name, None),
            Self::Listener(id, name) => (name, Some(id.to_string())),
            Self::Backends => (&HostPattern::Any, Some(String::new())),
        };
        match name {
            HostPattern::Any => (String::new(), listener),
            name => (name.to_string(), listener),
        }
    }

    pub fn from_fields(host: &str, listener: Option<&str>) -> Option<Self> {
        let name = HostPattern::parse(host).ok()?;
        Some(match listener {
            None => Self::Host(name),
            Some("") => Self::Backends,
            Some(id) => Self::Listener(ListenerId::parse(id)?, name),
        })
    }

    /// Returns the subject whose compile decides this slot. Client certificates for backends have
    /// none, because they are decided first.
    pub(crate) fn subject(&self) -> Option<ReportSubject> {
        match self {
            Self::Host(HostPattern::Any) => Some(ReportSubject::DefaultCertificate),
            Self::Host(name) => Some(ReportSubject::Certificates(name.clone())),
            Self::Listener(id, _) => {
                let (kind, name) = &id.parent;
                Some(ReportSubject::Listeners(ObjectRef::new(*kind, name)))
            }
            Self::Backends => None,
        }
    }
}

/// The last good certificates of each slot that has any. Clones share structure.
#[derive(Clone, Default)]
pub struct HeldCertificates(OrdMap<HoldSlot, Vec<CertificateBinding>>);

impl HeldCertificates {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the slot's certificates, in order of preference.
    pub fn get(&self, slot: &HoldSlot) -> &[CertificateBinding] {
        self.0.get(slot).map_or(&[], Vec::as_slice)
    }

    pub fn slots(&self) -> impl Iterator<Item = &HoldSlot> {
        self.0.keys()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&HoldSlot, &CertificateBinding)> {
        self.0
            .iter()
            .flat_map(|(slot, all)| all.iter().map(move |binding| (slot, binding)))
    }

    pub(crate) fn on_listener<'a>(
        &'a self,
        id: &ListenerId,
    ) -> impl Iterator<Item = (&'a HostPattern, &'a [CertificateBinding])> {
        let last = HoldSlot::Listener(id.clone(), HostPattern::Any);
        let backwards = self.0.range(..=last).rev();
        backwards.map_while(move |(slot, all)| match slot {
            HoldSlot::Listener(other, name) if other == id => Some((name, &all[..])),
            _ => None,
        })
    }

    /// Returns the Gateways and ListenerSets that have a hold. Their slots sort after the host
    /// slots.
    pub(crate) fn parents(&self) -> BTreeSet<&ObjectKey> {
        let mut parents = BTreeSet::new();
        for slot in self.0.keys().rev() {
            match slot {
                HoldSlot::Backends => {}
                HoldSlot::Listener(id, _) => _ = parents.insert(&id.parent),
                HoldSlot::Host(_) => break,
            }
        }
        parents
    }

    pub(crate) fn remove_listener(&mut self, id: &ListenerId) {
        let names: Vec<_> = self.on_listener(id).map(|(name, _)| name.clone()).collect();
        for name in names {
            self.0.remove(&HoldSlot::Listener(id.clone(), name));
        }
    }

    pub fn push(&mut self, slot: HoldSlot, binding: CertificateBinding) {
        self.0.entry(slot).or_default().push(binding);
    }

    /// Replaces the certificates of `slot`. If they are the same, the map stays shared.
    pub fn set(&mut self, slot: HoldSlot, bindings: Vec<CertificateBinding>) {
        if are_same(self.get(&slot), &bindings) {
            return;
        }

        if bindings.is_empty() {
            self.0.remove(&slot);
        } else {
            self.0.insert(slot, bindings);
        }
    }

    /// Compares all slots, in constant time if the map is still shared.
    pub fn is_same(&self, other: &Self) -> bool {
        let is_in_other = |slot| are_same(self.get(slot), other.get(slot));
        self.0.ptr_eq(&other.0) || (self.0.len() == other.0.len() && self.slots().all(is_in_other))
    }
}

fn are_same(one: &[CertificateBinding], other: &[CertificateBinding]) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| one.is_same(other))
}

/// Returns the certificates of `host` that the next generation could not derive from `store`.
pub(crate) fn last_good_certificates(
    snapshot: &Snapshot,
    store: &Store,
    host: &HostPattern,
) -> Vec<CertificateBinding> {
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

/// Marks a binding as held so that it is stored. Only holds are stored for a new replica, which
/// needs the whole history of a name with a hold. Otherwise it would take the other key types for
/// new ones, and judge them against the held certificate.
pub(crate) fn as_held(binding: &CertificateBinding) -> CertificateBinding {
    match (binding.hold, binding.missing_since) {
        (None, None) => binding.clone().held(Hold::Moving),
        _ => binding.clone(),
    }
}

/// Returns whether a new generation, the process that takes over from this one, would get this
/// certificate from the store: its Secret is still referenced, and still contains it.
fn is_provided(
    snapshot: &Snapshot,
    store: &Store,
    host: &HostPattern,
    binding: &CertificateBinding,
) -> bool {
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

    // A new generation adds issued certificates (ACME or the local CA) only after its first
    // compile. If that compile served a fallback (the wildcard or the default certificate) instead,
    // the fallback would become the name's history, so the issued certificate must be stored.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_fields_of_earlier_releases_round_trip() {
        for (host, listener) in [
            ("", None),
            ("shop.example", None),
            ("*.shop.example", None),
            ("", Some("")),
            ("", Some("Gateway shop/edge/https")),
            ("a.example", Some("ListenerSet shop/set.v2/a.example")),
        ] {
            let fields = HoldSlot::from_fields(host, listener).unwrap().to_fields();
            assert_eq!((&*fields.0, fields.1.as_deref()), (host, listener));
        }
        assert_eq!(
            HoldSlot::from_fields("", Some("")),
            Some(HoldSlot::Backends)
        );
        assert_eq!(HoldSlot::from_fields("", Some("Gateway edge")), None);
    }
}
