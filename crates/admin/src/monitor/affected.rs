//! What a change can affect. A working host is checked again only if it is named here, or if time,
//! traffic or an endpoint gives a reason. So when in doubt, a change affects all hosts.

use std::collections::BTreeSet;
use std::iter::once;
use std::sync::Arc;

use portcullis_base::diagnostics::{DiagnosticSet, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_compile::Compiled;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::gateways::Listener;
use portcullis_store::Changes;

/// With more hosts or objects than this, checking all hosts costs little more.
const MAX_NAMED: usize = 1000;

#[derive(Debug, PartialEq, Eq)]
pub enum Affected {
    /// These hosts, and the hosts that depend on these objects.
    Some {
        hosts: BTreeSet<HostPattern>,
        objects: BTreeSet<ObjectRef>,
    },
    All,
}

impl Default for Affected {
    fn default() -> Self {
        Self::Some {
            hosts: BTreeSet::new(),
            objects: BTreeSet::new(),
        }
    }
}

impl Affected {
    /// Adds what a compile may have changed. `compiled` is the result of applying `changes` to
    /// `before`.
    pub fn add_compile(&mut self, changes: &Changes, before: &Snapshot, compiled: &Compiled) {
        let after = &compiled.snapshot;
        if affects_all_hosts(changes, before, after) {
            *self = Self::All;
            return;
        }

        for key in &changes.clusters {
            if is_replaced(key, before, after) {
                self.add_objects([ObjectRef::new(Kind::Service, &key.service)]);
            }
        }
        self.add_hosts(&*compiled.changed_hosts);
        self.add_hosts(&changes.certificates);
        self.add_hosts(&compiled.recertified);

        // A route's listener is replaced too, but it can have thousands of other hosts.
        if changes_only_routes(changes) {
            return;
        }

        // A replaced listener affects both its previous and its current hosts.
        for (site, hostname) in &*compiled.replaced_listeners {
            // A listener that was just added or removed exists in only one of the snapshots.
            let versions = [before, after]
                .map(|snapshot| snapshot.gateways.site(*site)?.listeners.get(hostname));
            let routed = versions
                .into_iter()
                .flatten()
                .flat_map(|listener| listener_hosts(listener));
            self.add_hosts(once(hostname).chain(routed));
        }
    }

    /// Adds the subjects of the diagnostics that have appeared or ended.
    pub(super) fn add_diagnostics(&mut self, before: &DiagnosticSet, after: &DiagnosticSet) {
        if *self == Self::All {
            return;
        }

        let (new, resolved) = after.changes_since(before);
        for diagnostic in new.into_iter().chain(resolved) {
            let Some(object) = &diagnostic.object else {
                *self = Self::All;
                return;
            };
            self.add_objects([object.clone()]);
            self.add_hosts(diagnostic.hosts.iter());
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        match other {
            Self::Some { hosts, objects } => {
                self.add_hosts(&hosts);
                self.add_objects(objects);
            }
            Self::All => *self = Self::All,
        }
    }

    fn add_hosts<'a>(&mut self, added: impl IntoIterator<Item = &'a HostPattern>) {
        let Self::Some { hosts, .. } = self else {
            return;
        };
        for host in added {
            // A wildcard's certificate and routes also serve other hosts.
            if !matches!(host, HostPattern::Exact(_)) || hosts.len() == MAX_NAMED {
                *self = Self::All;
                return;
            }
            hosts.insert(host.clone());
        }
    }

    fn add_objects(&mut self, added: impl IntoIterator<Item = ObjectRef>) {
        let Self::Some { objects, .. } = self else {
            return;
        };
        objects.extend(added);
        if objects.len() > MAX_NAMED {
            *self = Self::All;
        }
    }
}

fn affects_all_hosts(changes: &Changes, before: &Snapshot, after: &Snapshot) -> bool {
    let changes_workloads = !changes.pods.is_empty() || !changes.services.is_empty();

    // If no object has changed, then the settings have, or a timer has fired.
    changes.is_empty()
        || changes.all_hosts
        || changes.policies
        || !changes.staples.is_empty()
        || (changes_workloads && !after.workloads.is_empty())
        || !Arc::ptr_eq(&before.settings, &after.settings)
        || before.edge.as_ref().map(Arc::as_ptr) != after.edge.as_ref().map(Arc::as_ptr)
        || !before.gateways.0.keys().eq(after.gateways.0.keys())
        || !Arc::ptr_eq(&before.udp_listeners, &after.udp_listeners)
        || !Arc::ptr_eq(&before.certificates.default, &after.certificates.default)
}

/// Whether routes have changed, and nothing else that a listener consists of.
fn changes_only_routes(changes: &Changes) -> bool {
    let objects = &changes.gateway_objects;
    !objects.is_empty()
        && objects.iter().all(|(kind, _)| kind.is_route())
        && !changes.gateways
        && changes.listener_sets.is_empty()
        && changes.secrets.is_empty()
        && changes.certificates.is_empty()
}

/// Whether the cluster was rebuilt, in either variant: by endpoints or by the Service's cluster IP.
fn is_replaced(key: &ClusterKey, before: &Snapshot, after: &Snapshot) -> bool {
    let variants = [key.via_endpoints(), key.via_cluster_ip()];
    variants.iter().any(|key| {
        before.clusters.get(key).map(Arc::as_ptr) != after.clusters.get(key).map(Arc::as_ptr)
    })
}

/// Returns the hosts for which a listener routes requests or relays connections.
pub fn listener_hosts(listener: &Listener) -> impl Iterator<Item = &HostPattern> {
    let relayed = listener
        .backends
        .values()
        .map(|backend| &backend.route.host);
    listener
        .hosts
        .values()
        .map(|host| &host.pattern)
        .chain(relayed)
}
