//! The certificates that the clients of a name have got so far, whatever their origin.
//!
//! They are read from the previous snapshot, as a handshake would find them. A certificate leaves
//! the history when it is revoked or withdrawn. Deleting a Secret without a successor is how an
//! operator withdraws a key, so the same grace period applies wherever that key is served.

use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{Awaited, Binding, Hold, HostCertificates, ServedCertificate};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::Changes;

use super::gate::{RenewalGate, is_issued};
use super::offers::Offer;
use crate::Compiled;
use crate::report::Subject;

/// The previous certificates of one name, in the order in which clients got them.
#[derive(Default)]
pub(crate) struct History {
    served: Vec<Binding>,
    awaited: Vec<Awaited>,
}

impl History {
    /// Leaves out those of `previous` that are withdrawn, or that the name may no longer use.
    pub fn new(
        gate: &RenewalGate<'_>,
        previous: Option<&HostCertificates>,
        may_keep: impl Fn(&Binding) -> bool,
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
        }
    }

    /// A name that is new to a Secret starts with the certificate that its other names keep.
    pub fn join_holds(&mut self, gate: &RenewalGate<'_>, name: &HostPattern, offers: &[Offer]) {
        if !self.served.is_empty() {
            return;
        }

        for secret in offers.iter().flat_map(|offer| &offer.secret) {
            let mut held = gate.held_for(secret).iter();
            let covering =
                held.find(|old| *name == HostPattern::Any || old.certificate.pair.covers(name));
            self.served.extend(covering.map(|old| Binding {
                ingress: None,
                was_listed: false,
                ..old.clone()
            }));
        }
    }

    pub fn retain(&mut self, is_relevant: impl Fn(&Binding) -> bool) {
        self.served.retain(is_relevant);
    }

    pub fn iter(&self) -> impl Iterator<Item = &Binding> + Clone {
        self.served.iter()
    }

    /// When `candidate` started to wait for its checks. The wait belongs to the Secret, so a
    /// further renewal does not restart it.
    pub(super) fn waiting_since(&self, gate: &RenewalGate<'_>, candidate: &Binding) -> Timestamp {
        for Awaited { certificate, since } in &self.awaited {
            if certificate.secret != candidate.certificate.secret {
                continue;
            }
            // The successor of a revoked certificate gets its own time.
            let is_same = Arc::ptr_eq(certificate, &candidate.certificate);
            if is_same || !gate.store.is_revoked(&certificate.pair.fingerprint) {
                // A later start is from a clock that was ahead.
                return gate.now.min(*since);
            }
        }
        gate.now
    }
}

/// The served and the awaited certificates of an entry.
pub(crate) fn known(entry: &HostCertificates) -> impl Iterator<Item = &Arc<ServedCertificate>> {
    let awaited = entry.awaited().iter().map(|awaited| &awaited.certificate);
    let served = entry.iter().map(|binding| &binding.certificate);
    served.chain(awaited)
}

/// The bindings of `entry` that pass `test`.
pub(crate) fn only(
    entry: &HostCertificates,
    test: impl Fn(&Binding) -> bool,
) -> Option<HostCertificates> {
    let mut bindings = entry.iter().filter(|binding| test(binding)).cloned();
    Some(HostCertificates::in_order(bindings.next()?, bindings))
}

/// The histories of names whose Ingress or listener was just deleted. They are not served, and last
/// for the grace period, because tools replace an object by deleting and creating it.
#[derive(Clone, Default)]
pub(crate) struct Departed {
    by_name: OrdMap<HostPattern, (Timestamp, Arc<HostCertificates>)>,
    /// The earliest end among them.
    pub next_end: Option<Timestamp>,
}

impl Departed {
    pub fn get(&self, name: &HostPattern) -> Option<&Arc<HostCertificates>> {
        Some(&self.by_name.get(name)?.1)
    }

    pub fn insert(&mut self, gate: &RenewalGate<'_>, name: &HostPattern, last: &HostCertificates) {
        // If the Secret is deleted meanwhile, its grace period must not start later than this one.
        let referenced = last.iter().filter_map(|old| gate.with_owner(old));
        let mut bindings = referenced.map(|old| Binding {
            missing_since: old.missing_since.or(Some(gate.now)),
            ..old
        });
        let Some(first) = bindings.next().filter(|_| gate.grace() > 0) else {
            return;
        };

        let end = gate.now + gate.grace();
        let entry = HostCertificates::in_order(first, bindings);
        self.by_name.insert(name.clone(), (end, entry.into()));
        self.next_end = Some(self.next_end.map_or(end, |next| next.min(end)));
    }

    /// Records the names of the `replaced` listeners that `snapshot` no longer has.
    pub fn follow_listeners(
        &mut self,
        gate: &RenewalGate<'_>,
        replaced: &[(SiteKey, HostPattern)],
        snapshot: &Snapshot,
    ) {
        let Some(previous) = gate.previous else {
            return;
        };

        for (site, host) in replaced {
            let [before, after] = [&previous.snapshot, snapshot]
                .map(|snapshot| snapshot.gateways.site(*site)?.listeners.get(host));
            match (before, after) {
                (Some(listener), None) => {
                    for (name, last) in listener.certificates.entries() {
                        self.insert(gate, name, last);
                    }
                }
                (None, Some(listener)) => {
                    for (name, _) in listener.certificates.entries() {
                        self.remove(name);
                    }
                }
                _ => {}
            }
        }
    }

    pub fn remove(&mut self, name: &HostPattern) {
        if self.by_name.contains_key(name) {
            self.by_name.remove(name);
        }
    }

    pub fn expire(&mut self, now: Timestamp) {
        if self.next_end.is_some_and(|end| end <= now) {
            let all = std::mem::take(&mut self.by_name).into_iter();
            self.by_name = all.filter(|(_, (end, _))| now < *end).collect();
            self.next_end = self.by_name.values().map(|(end, _)| *end).min();
        }
    }
}

/// Whether a route served `name` with TLS, or for a wildcard, one of its names.
pub(crate) fn was_routed(previous: &Snapshot, name: &HostPattern) -> bool {
    // As a server name, `*.example.com` finds the wildcard of `example.com`.
    let sni = name.to_string();
    let mut sites = previous.gateways.0.values().filter(|site| site.is_tls);
    let is_routed = previous.hosts.find_named(&sni).is_some()
        || sites.any(|site| {
            let listener = site.listener(Some(&sni));
            listener.is_some_and(|listener| {
                listener.uses_default_certificate && listener.serving(Some(&sni)).next().is_some()
            })
        });
    if is_routed || !matches!(name, HostPattern::Wildcard(_)) {
        return is_routed;
    }

    let of_listeners = previous.gateways.hosts().map(|host| host.pattern.clone());
    let mut all = previous.hosts.patterns().chain(of_listeners);
    all.any(|host| host.wildcard().as_ref() == Some(name))
}

impl<'a> RenewalGate<'a> {
    /// The certificates that a handshake for `name` got on `site`, if they cover it. A certificate
    /// of the operator counts only if a route had the name, because it may cover any name.
    pub(crate) fn presented(&self, site: SiteKey, name: &HostPattern) -> Option<HostCertificates> {
        let previous = &self.previous?.snapshot;
        let sni = name.to_string();

        let default = &previous.certificates.default;
        let presented = match previous.listener(site, Some(&sni)) {
            Some(listener) => match listener.certificates.find(&sni) {
                Some(own) => own,
                None if listener.uses_default_certificate => {
                    previous.common_certificates(&sni).unwrap_or(default)
                }
                None => return None,
            },
            None if site == SiteKey::Https => {
                previous.ingress_certificates(&sni).unwrap_or(default)
            }
            None => return None,
        };

        only(presented, |old| {
            let is_counted = |secret| !self.is_common(secret) || was_routed(previous, name);
            old.certificate.pair.covers(name) && old.certificate.secret.iter().any(is_counted)
        })
    }

    /// The history of a name whose object was just deleted.
    pub(crate) fn departed(&self, name: &HostPattern) -> Option<&'a Arc<HostCertificates>> {
        let departed = &self.previous?.certificates.departed;
        departed
            .get(name)
            .or_else(|| departed.get(&name.wildcard()?))
    }

    /// Marks the certificate of a reference as one of an Ingress in the namespace of its Secret, so
    /// that only that namespace can take it over. `None` for a certificate of the operator.
    pub(crate) fn with_owner(&self, binding: &Binding) -> Option<Binding> {
        let secret = binding.certificate.secret.as_ref()?;
        if binding.ingress.is_some() {
            return Some(binding.clone());
        }

        (!self.is_common(secret)).then(|| Binding {
            ingress: Some(ObjectName::new(secret.namespace.clone(), "")),
            ..binding.clone()
        })
    }

    /// How many seconds the certificate of a deleted Secret stays in use.
    pub(super) fn grace(&self) -> i64 {
        i64::try_from(self.settings.secret_grace_period.as_secs()).unwrap_or(i64::MAX)
    }

    /// When the certificate of a deleted Secret leaves service. `None` while the Secret exists.
    pub(crate) fn end_of_grace(&self, binding: &Binding) -> Option<Timestamp> {
        let since = binding.missing_since?;

        // A new generation adds the issued certificates after its first compile.
        let secret = binding.certificate.secret.as_ref()?;
        let least = i64::from(is_issued(secret));
        Some(since + self.grace().max(least))
    }

    /// The last second in which `binding` can stay in place of another certificate.
    pub(crate) fn last_second_of(&self, binding: &Binding) -> Timestamp {
        let expiry = binding.certificate.pair.accepted_until;
        self.end_of_grace(binding)
            .map_or(expiry, |end| end.min(expiry))
    }

    /// Starts or continues the grace period of `binding`. Returns `None` after its end.
    pub(crate) fn after_deletion(&self, binding: &Binding) -> Option<Binding> {
        // A start in the future is from a wrong clock, and would keep the key in service until then.
        let since = binding.missing_since.unwrap_or(self.now);
        let binding = Binding {
            missing_since: Some(since.min(self.now)),
            ..binding.clone()
        };

        let end = self.end_of_grace(&binding)?;
        (self.now < end).then_some(binding)
    }

    /// Returns `binding` with the state of its Secret, unless its key must leave service.
    pub(crate) fn unless_withdrawn(&self, binding: &Binding) -> Option<Binding> {
        // Unlike an expired key, a revoked one may be in other hands.
        let secret = binding.certificate.secret.as_ref()?;
        if self.store.is_revoked(&binding.certificate.pair.fingerprint)
            || self.is_of_earlier_namespace(binding)
        {
            return None;
        }

        if self.store.secret(secret).is_some() || self.is_unread(binding) {
            return Some(Binding {
                missing_since: None,
                ..binding.clone()
            });
        }

        // An issued certificate leaves the store when no host asks for it, which withdraws nothing.
        if is_issued(secret) {
            return Some(binding.clone());
        }

        // Without a grace period, a successor still gets this one compile to take it over.
        let is_new = binding.missing_since.is_none();
        self.after_deletion(binding).or_else(|| {
            is_new.then(|| Binding {
                missing_since: Some(self.now),
                ..binding.clone()
            })
        })
    }

    /// Whether the grace period of `binding` is over.
    pub(super) fn is_withdrawn(&self, binding: &Binding) -> bool {
        self.end_of_grace(binding)
            .is_some_and(|end| end <= self.now)
    }

    /// Whether the Secret of a previous certificate only seems to be missing, because it may be in a
    /// file that this generation has never read.
    pub(super) fn is_unread(&self, binding: &Binding) -> bool {
        let (Some(Hold::Unreadable), Some(secret)) = (binding.hold, &binding.certificate.secret)
        else {
            return false;
        };

        let unreadable = self.store.unreadable();
        self.store.secret(secret).is_none()
            && (unreadable.has_manifests || unreadable.secrets.contains(secret))
    }

    /// If the Secret of `old` was deleted in favor of that of `offer`, `old` becomes the previous
    /// certificate of the new Secret. Tools that put a hash into the name delete one at each renewal.
    pub(super) fn pass_to_successor(&self, old: &Binding, offer: &Offer) -> Binding {
        let (Some(deleted), Some(successor)) = (&old.certificate.secret, &offer.secret) else {
            return old.clone();
        };

        // The folder of a mounted file determines its owners.
        let has_same_owner = deleted.namespace == successor.namespace
            && !is_issued(deleted)
            && !is_issued(successor)
            && folder_of(deleted) == folder_of(successor);
        if old.missing_since.is_none() || !has_same_owner || self.store.secret(successor).is_none()
        {
            return old.clone();
        }

        let certificate = ServedCertificate {
            pair: old.certificate.pair.clone(),
            secret: Some(successor.clone()),
            handshakes: old.certificate.handshakes.clone(),
            secret_created: self.creation_of(successor),
        };
        Binding {
            certificate: certificate.into(),
            missing_since: None,
            ..old.clone()
        }
    }

    /// Whether the certificate is from a namespace that was deleted and created again. Its key
    /// belongs to the previous owner.
    ///
    /// A replica that lags can see the old objects change into the new ones, without a deletion.
    pub(crate) fn is_of_earlier_namespace(&self, binding: &Binding) -> bool {
        let certificate = &binding.certificate;
        let (Some(name), Some(created)) = (&certificate.secret, certificate.secret_created) else {
            return false;
        };
        if self.creation_of(name) == Some(created) {
            return false;
        }

        let namespace = self.store.namespace(&name.namespace);
        namespace.is_some_and(|namespace| namespace.metadata.created > Some(created))
    }

    pub(crate) fn creation_of(&self, secret: &ObjectName) -> Option<Timestamp> {
        self.store.secret(secret)?.metadata.created
    }
}

/// `None` unless it is a mounted file.
pub(crate) fn folder_of(file: &ObjectName) -> Option<&str> {
    Some(file.name.rsplit_once('/')?.0)
}

/// The places that serve a previous certificate whose Secret or Namespace has changed. No object has to refer to
/// the Secret of a previous certificate, so the store cannot name them.
pub(crate) fn affected_places(changes: &Changes, previous: &Compiled) -> Vec<Subject> {
    if changes.secrets.is_empty() && changes.namespaces.is_empty() {
        return Vec::new();
    }

    let is_affected = |binding: &Binding| {
        binding.certificate.secret.as_ref().is_some_and(|secret| {
            changes.secrets.contains(secret) || changes.namespaces.contains(&secret.namespace)
        })
    };

    let mut affected = Vec::new();
    let map = &previous.snapshot.certificates;
    for host in &previous.certificates.hosts_with_last_good {
        if map.get(host).is_some_and(|all| all.iter().any(is_affected)) {
            affected.push(Subject::Certificates(host.clone()));
        }
    }
    if map.default.iter().any(is_affected) {
        affected.push(Subject::DefaultCertificate);
    }
    for (kind, name) in previous
        .routing
        .gateways
        .parents_with_last_good(is_affected)
    {
        affected.push(Subject::Listeners(ObjectRef::new(*kind, name)));
    }
    affected
}
