//! Reports the public hosts that a STRICT PeerAuthentication in the root namespace closes.
//!
//! Policies apply to the client of the gateway, and browsers have no certificate of the mesh.
//! Operators of Istio do not expect this, because its ingress gateway presents its own identity.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdSet;
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName};

use super::affected_backends::{AffectedBackends, addresses};
use super::policies::Policies;
use crate::phase::Input;

const MAX_NAMED_HOSTS: usize = 20;

/// Backends with an endpoint for which that PeerAuthentication sets the mode.
#[derive(Clone, Default)]
pub(crate) struct ClosedBackends(OrdSet<Arc<ClusterKey>>);

impl ClosedBackends {
    /// Returns the diagnostics if they may have changed.
    pub fn update(
        &mut self,
        input: Input<'_>,
        policies: &Policies,
        snapshot: &Snapshot,
    ) -> Option<Vec<Diagnostic>> {
        let Input { store, changes, .. } = input;
        let transport =
            policies.transport(&snapshot.settings.mesh_root_namespace, &BTreeMap::new());
        let strict = match transport.base {
            Some(base) if transport.strict() => &base.metadata.name,
            _ => {
                *self = Self::default();
                return Some(Vec::new());
            }
        };

        let AffectedBackends { all, keys } = AffectedBackends::find(input, snapshot);
        if all {
            *self = Self::default();
        }

        // The diagnostic names hosts, so it also changes with the routes to closed backends.
        let has_new_routes = changes.gateways
            || !changes.listener_sets.is_empty()
            || !changes.gateway_objects.is_empty()
            || !changes.hosts.is_empty();
        let mut changed = all || (!self.0.is_empty() && has_new_routes);
        for key in keys {
            let is_closed = snapshot
                .clusters
                .get(&key)
                .is_some_and(|cluster| is_closed(store, policies, strict, cluster));
            changed |= if is_closed {
                self.0.insert(key).is_none()
            } else {
                self.0.remove(&key).is_some()
            };
        }
        changed.then(|| self.diagnose(strict, snapshot).into_iter().collect())
    }

    /// Warns on the PeerAuthentication `strict` about the public hosts whose backends it closes.
    fn diagnose(&self, strict: &ObjectName, snapshot: &Snapshot) -> Option<Diagnostic> {
        let hosts = &snapshot.hosts;
        let all = hosts
            .exact
            .values()
            .chain(hosts.wildcard.values())
            .chain(&hosts.any)
            .chain(snapshot.gateways.hosts());
        let closed = all.filter(|host| host.routes.iter().any(|route| self.closes(route)));
        let mut closed: BTreeSet<_> = closed.map(|host| &host.pattern).collect();
        let solvers = snapshot.solver_routes().filter(|route| self.closes(route));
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

        let message = format!(
            "STRICT also applies to clients of the public ports, which closes {named}{more}; \
             to serve them, set PERMISSIVE for the namespace or the port (portLevelMtls) of their \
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

    fn closes(&self, route: &Route) -> bool {
        let closes_one = |route: &Route| match &route.action {
            RouteAction::Forward(key) => self.0.contains(key),
            RouteAction::Split(split) => split.routes().any(|leg| self.closes(leg)),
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

fn is_closed(store: &Store, policies: &Policies, strict: &ObjectName, cluster: &Cluster) -> bool {
    addresses(cluster).any(|address| {
        let transport = match store.pods_at(&address.ip()).next() {
            Some(pod) => policies.transport(&pod.metadata.name.namespace, &pod.metadata.labels),
            None => policies.transport(&cluster.key.service.namespace, &BTreeMap::new()),
        };
        transport
            .base
            .is_some_and(|base| base.metadata.name == *strict)
            && !transport.has_own_mode(address.port())
    })
}
