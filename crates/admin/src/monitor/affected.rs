//! The hosts that must be checked after a change. A change to a host that is missing here is only
//! noticed later, at the next sample or request to the admin port, which check all hosts.

use std::collections::BTreeSet;
use std::iter::once;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_compile::Compiled;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::gateways::Listener;
use portcullis_store::{Changes, Store};

/// With more hosts than this, checking all of them is simpler and costs little more.
const MAX_HOSTS: usize = 100;

/// A set of hosts to check. It becomes `All` when it grows too large or gets a wildcard.
#[derive(Debug, PartialEq, Eq)]
pub enum Affected {
    Hosts(BTreeSet<HostPattern>),
    All,
}

impl Default for Affected {
    fn default() -> Self {
        Self::Hosts(BTreeSet::new())
    }
}

impl Affected {
    /// Returns the hosts whose verdict a compile may have changed. `compiled` is the result of
    /// applying `changes` to `before`.
    pub fn by(store: &Store, changes: &Changes, before: &Snapshot, compiled: &Compiled) -> Self {
        let after = &compiled.snapshot;
        if affects_all_hosts(changes, before, after) {
            return Self::All;
        }

        // A changed backend (cluster) only matters if the compile has actually rebuilt it.
        let replaced_clusters = changes
            .clusters
            .iter()
            .filter(|key| is_replaced(key, before, after));
        // `routes_to` only finds Ingress hosts, so a backend that Gateway routes use affects all
        // hosts.
        if replaced_clusters
            .clone()
            .any(|key| store.gateways().uses(key))
        {
            return Self::All;
        }

        let sets = replaced_clusters.flat_map(|key| store.routes_to(key));
        let cluster_hosts = sets.flat_map(|set| &set.hosts).map(|rules| &rules.host);
        let mut affected = Self::default();
        affected.extend(
            changes
                .hosts
                .iter()
                .chain(&changes.certificates)
                .chain(cluster_hosts)
                .cloned(),
        );

        // A route's listener is replaced too, but it can have thousands of other hosts.
        if changes_only_routes(changes) {
            affected.extend(compiled.rerouted_hosts.iter().cloned());
            return affected;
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
            affected.extend(once(hostname).chain(routed).cloned());
        }
        affected
    }

    pub fn contains(&self, host: &HostPattern) -> bool {
        match self {
            Self::Hosts(hosts) => hosts.contains(host),
            Self::All => true,
        }
    }

    pub fn add(&mut self, other: Self) {
        match other {
            Self::Hosts(hosts) => self.extend(hosts),
            Self::All => *self = Self::All,
        }
    }

    fn extend(&mut self, added: impl IntoIterator<Item = HostPattern>) {
        let Self::Hosts(hosts) = self else { return };
        for host in added {
            // A wildcard's certificate also serves other hosts.
            if !matches!(host, HostPattern::Exact(_)) || hosts.len() == MAX_HOSTS {
                *self = Self::All;
                return;
            }
            hosts.insert(host);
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
