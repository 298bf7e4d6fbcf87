//! Reports mTLS modes that do not do what their author expects.

mod closed_hosts;
mod port_modes;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use portcullis_compile::Compiled;
use portcullis_compile::report::ReportSubject;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
use portcullis_store::Changes;

use self::closed_hosts::ClosedBackends;
use self::port_modes::MistakenPorts;
use crate::Findings;

/// The results for each backend.
#[derive(Clone, Default)]
pub struct MeshModes {
    closed_backends: ClosedBackends,
    mistaken_ports: MistakenPorts,
}

/// The changes that can affect a backend's mode, or the routes to it.
#[derive(Clone, Default)]
pub struct MeshChanges {
    affects_all: bool,
    clusters: BTreeSet<ClusterKey>,
    pods: BTreeSet<IpAddr>,
    has_new_routes: bool,
}

impl MeshChanges {
    pub fn add(&mut self, changes: &Changes, compiled: &Compiled) {
        self.affects_all |= changes.all_hosts || changes.policies;
        self.has_new_routes |= !compiled.changed_hosts.is_empty();

        // Without policies, no backend has a mode.
        if !compiled.snapshot.workloads.is_empty() {
            self.clusters.extend(changes.clusters.iter().cloned());
            self.pods.extend(&changes.pods);
        }
    }

    /// Returns the backends that have changed or have a changed pod, which can include deleted
    /// ones.
    fn backends(&self, snapshot: &Snapshot) -> Vec<Arc<ClusterKey>> {
        let changed = self.clusters.iter();
        let changed = changed.flat_map(|key| [key.via_endpoints(), key.via_cluster_ip()]);
        let mut keys = Vec::from_iter(changed.map(Arc::new));

        if self.affects_all || !self.pods.is_empty() {
            for cluster in snapshot.clusters.0.values() {
                if self.affects_all || addresses(cluster).any(|it| self.pods.contains(&it.ip())) {
                    keys.push(cluster.key.clone());
                }
            }
        }
        keys
    }
}

impl MeshModes {
    pub fn update(
        &mut self,
        mut changes: MeshChanges,
        before: Option<&Snapshot>,
        compiled: &Compiled,
        findings: &mut Findings<'_>,
    ) {
        // The settings and the gateway's edge identity affect every backend.
        let snapshot = &compiled.snapshot;
        changes.affects_all |= before.is_none_or(|before| {
            !Arc::ptr_eq(&before.settings, &snapshot.settings)
                || before.edge.is_some() != snapshot.edge.is_some()
        });
        if changes.affects_all {
            *self = Self::default();
        }

        let (store, policies) = (findings.store, compiled.policies());
        if let Some(found) = self
            .closed_backends
            .update(&changes, store, policies, snapshot)
        {
            findings.set(ReportSubject::ClosedHosts, found);
        }
        if let Some(found) = self
            .mistaken_ports
            .update(&changes, store, policies, snapshot)
        {
            findings.set(ReportSubject::PortModes, found);
        }
    }
}

/// Returns the endpoints' addresses, as policies see them.
fn addresses(cluster: &Cluster) -> impl Iterator<Item = SocketAddr> {
    cluster.endpoints.iter().map(|it| it.policy_address())
}
