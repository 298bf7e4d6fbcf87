//! Reports `portLevelMtls` entries that name a Service port instead of its target port.
//!
//! As in Istio, they have no effect. With STRICT, the port stays open even though it looks
//! protected.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason};
use portcullis_compile::mesh::policies::CompiledPolicies;
use portcullis_compile::tcp_service_port;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ServicePortRef};

use super::{MeshChanges, addresses};

/// The warnings, keyed by the backend whose port is named.
#[derive(Clone, Default)]
pub struct MistakenPorts(OrdMap<Arc<ClusterKey>, Vec<Diagnostic>>);

impl MistakenPorts {
    /// Rechecks the affected backends, and returns the diagnostics if they may have changed.
    pub fn update(
        &mut self,
        changes: &MeshChanges,
        store: &Store,
        policies: &CompiledPolicies,
        snapshot: &Snapshot,
    ) -> Option<Vec<Diagnostic>> {
        // Only `portLevelMtls` entries can name a wrong port, so without any there is nothing to
        // report.
        if !policies.has_port_modes() {
            *self = Self::default();
            return Some(Vec::new());
        }

        let mut changed = changes.affects_all;
        for key in changes.backends(snapshot) {
            changed |= self.0.remove(&key).is_some();

            // The backend is no longer in use, and its warnings were removed above.
            let Some(cluster) = snapshot.clusters.get(&key) else {
                continue;
            };
            let found = diagnose(store, policies, cluster);
            if !found.is_empty() {
                self.0.insert(key, found);
                changed = true;
            }
        }
        if !changed {
            return None;
        }

        // Routes can refer to the same port both by name and by number, which would duplicate a
        // warning.
        let distinct: BTreeSet<_> = self.0.values().flatten().collect();
        Some(distinct.into_iter().cloned().collect())
    }
}

/// Reports the PeerAuthentications that set a mode for the backend's Service port, but not for its
/// target port.
fn diagnose(store: &Store, policies: &CompiledPolicies, cluster: &Cluster) -> Vec<Diagnostic> {
    let name = &cluster.key.service;

    // A missing Service or port is reported with the backend. A Service that lists no ports has no
    // number that could be mistaken for the target port.
    let Some(service) = store.service(name) else {
        return Vec::new();
    };
    let Some(port) = tcp_service_port(service, &cluster.key.port) else {
        return Vec::new();
    };

    // The pods also listen on that number, so an entry for it is not a mistake.
    let as_target = Some(ServicePortRef::Number(port));
    if service.ports.iter().any(|other| other.target == as_target) {
        return Vec::new();
    }

    let mut mistakes = BTreeSet::new();
    for address in addresses(cluster) {
        for pod in store.pods_at(&address.ip()) {
            let transport = policies.transport(&pod.metadata.name.namespace, &pod.metadata.labels);

            // `portLevelMtls` only works in a PeerAuthentication whose selector matches the pod
            // (`selected`). If it also has an entry for the target port, the intended mode does
            // apply.
            if let Some(policy) = transport.selected
                && transport.has_own_mode(port)
                && !transport.has_own_mode(address.port())
            {
                mistakes.insert((&policy.metadata.name, address.port()));
            }
        }
    }

    let mut found = Vec::new();
    for (policy, target) in mistakes {
        let message = format!(
            "the mode has no effect on port {port} of Service {name}, because portLevelMtls takes \
             the ports of pods: use the target port, {target}"
        );
        let object = ObjectRef::new(Kind::PeerAuthentication, policy);
        let field = format!("spec.portLevelMtls.{port}");
        found.push(
            Finding::warning(Reason::InvalidValue, message)
                .with_effect(Effect::Ignored)
                .at(object, field),
        );
    }
    found
}
