//! Reports the public hosts that a STRICT PeerAuthentication in the root namespace blocks.
//!
//! Browsers have no mesh certificate, so they only get through on a hop that has the edge identity.
//! Istio operators do not expect this, because Istio's ingress gateway always has an identity.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdSet;
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_compile::mesh::policies::CompiledPolicies;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::hosts::{HostConfig, Route, RouteAction};
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName};

use super::{MeshChanges, addresses};

const MAX_NAMED_HOSTS: usize = 20;

#[derive(Clone, Default)]
pub struct ClosedBackends {
    /// The backends with an endpoint whose mode comes from that PeerAuthentication, each with the
    /// links on which a browser has no identity there.
    closed: OrdSet<(Arc<ClusterKey>, BackendLink)>,
}

impl ClosedBackends {
    /// Rechecks which backends a mesh-wide STRICT PeerAuthentication closes to public clients, and
    /// returns the diagnostics if they may have changed.
    pub fn update(
        &mut self,
        changes: &MeshChanges,
        store: &Store,
        policies: &CompiledPolicies,
        snapshot: &Snapshot,
    ) -> Option<Vec<Diagnostic>> {
        // With the root namespace and no labels, `base` is the mesh-wide PeerAuthentication.
        // Nothing is blocked unless its mode is STRICT.
        let transport =
            policies.transport(&snapshot.settings.mesh_root_namespace, &BTreeMap::new());
        let strict = match transport.base {
            Some(base) if transport.strict() => &base.metadata.name,
            _ => {
                *self = Self::default();
                return Some(Vec::new());
            }
        };

        // The diagnostic names hosts, so it also changes when the routes to blocked backends do.
        let mut changed =
            changes.affects_all || (!self.closed.is_empty() && changes.has_new_routes);
        for key in changes.backends(snapshot) {
            let addresses = match snapshot.clusters.get(&key) {
                // A backend that is no longer in the snapshot has no addresses, which removes its
                // entries below.
                Some(cluster) => strict_addresses(store, policies, strict, cluster),
                None => Vec::new(),
            };

            // Browsers have no mesh certificate, so they only get through if the gateway presents
            // its edge identity on the hop to the endpoint. That depends on the link: how a route
            // connects to the backend. There is no hop if the link is not mTLS with that identity,
            // and no `principal` if the pod is outside the Service's namespace, where the identity
            // does not count.
            for link in BackendLink::ALL {
                let is_closed = addresses.iter().any(|address| {
                    let hop = snapshot.edge_hop(link, *address, &key.service.namespace);
                    hop.is_none_or(|hop| hop.principal.is_none())
                });
                let entry = (key.clone(), link);
                changed |= if is_closed {
                    self.closed.insert(entry).is_none()
                } else {
                    self.closed.remove(&entry).is_some()
                };
            }
        }
        changed.then(|| self.diagnose(strict, snapshot).into_iter().collect())
    }

    /// Builds the warning on the PeerAuthentication `strict` about the public hosts whose backends
    /// it blocks.
    fn diagnose(&self, strict: &ObjectName, snapshot: &Snapshot) -> Option<Diagnostic> {
        let closed = snapshot.hosts().filter(|host| self.closes_host(host));
        let mut closed: BTreeSet<_> = closed.map(|host| &host.pattern).collect();

        // ACME solvers are not among the hosts' own routes, but are blocked in the same way.
        let solvers = snapshot
            .solver_routes()
            .filter(|route| self.closes(route, BackendLink::of_route));
        closed.extend(solvers.map(|route| &route.host));
        if closed.is_empty() {
            return None;
        }

        let name = |host: &&HostPattern| match host {
            HostPattern::Any => "rules without a host".to_owned(),
            host => host.to_string(),
        };
        let named = closed
            .iter()
            .take(MAX_NAMED_HOSTS)
            .map(name)
            .collect::<Vec<_>>()
            .join(", ");
        let more = match closed.len().saturating_sub(MAX_NAMED_HOSTS) {
            0 => String::new(),
            more => format!(" and {more} more hosts"),
        };

        // The edge identity is the gateway's mesh certificate for public clients. If it exists, the
        // blocked routes do not present it.
        let advice = match snapshot.edge {
            None => "set mesh-edge-certificate to an identity for them",
            Some(_) => {
                "let the gateway present mesh-edge-certificate: add the pods to the ambient mesh \
                 and use a backend protocol without TLS, or set backend-mtls"
            }
        };
        let message = format!(
            "STRICT also applies to clients on the public ports, which blocks {named}{more}; to \
             serve them, {advice}, or set PERMISSIVE for the port (portLevelMtls) of their \
             backends"
        );
        let object = ObjectRef::new(Kind::PeerAuthentication, strict);
        Some(
            Diagnostic::new(
                Severity::Warning,
                object,
                "spec.mtls.mode",
                Reason::PublicHostsClosed,
                message,
            )
            .with_effect(Effect::FORBIDDEN)
            .with_hosts(closed),
        )
    }

    fn closes_host(&self, host: &HostConfig) -> bool {
        let passed = host.passthrough.as_ref().map(|passed| &passed.route);
        host.routes.iter().any(|route| {
            if passed.is_some_and(|passed| Arc::ptr_eq(passed, route)) {
                self.closes(route, BackendLink::of_relayed)
            } else {
                self.closes(route, BackendLink::of_route)
            }
        })
    }

    fn closes(&self, route: &Route, link_of: fn(&Route) -> BackendLink) -> bool {
        let closes_one = |route: &Route| match &route.action {
            RouteAction::Forward(key) => self.closed.contains(&(key.clone(), link_of(route))),
            RouteAction::Split(split) => split.routes().any(|leg| self.closes(leg, link_of)),
            _ => false,
        };
        let alternatives = std::iter::successors(Some(route), |route| {
            route.conditional.as_ref()?.otherwise.as_deref()
        });
        alternatives
            .chain(route.canary.as_ref().map(|canary| &*canary.route))
            .any(closes_one)
    }
}

/// Returns the endpoints whose mode comes from the PeerAuthentication `strict`.
fn strict_addresses(
    store: &Store,
    policies: &CompiledPolicies,
    strict: &ObjectName,
    cluster: &Cluster,
) -> Vec<IpAddr> {
    let found = addresses(cluster).filter(|address| {
        let transport = match store.pods_at(&address.ip()).next() {
            Some(pod) => policies.transport(&pod.metadata.name.namespace, &pod.metadata.labels),
            None => policies.transport(&cluster.key.service.namespace, &BTreeMap::new()),
        };
        transport
            .base
            .is_some_and(|base| base.metadata.name == *strict)
            && !transport.has_own_mode(address.port())
    });
    found.map(|address| address.ip()).collect()
}
