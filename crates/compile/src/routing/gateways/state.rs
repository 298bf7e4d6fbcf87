//! The compiled state that the next compile starts from. Clones share structure.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::routing::host_tree::HostTree;
use portcullis_snapshot::routing::hosts::{HostConfig, Passthrough};
use portcullis_store::routes::gateway::{GatewayRoute, ObjectKey};
use portcullis_telemetry::route_stats::RouteStats;

use super::assessments::Assessments;
use super::fan_out::FanOut;
use super::listeners::{CheckedListener, ListenerId};
use super::occupancy::PortUsage;
use super::parents::{CheckedParent, Parents};
use super::service_stats::KeptServiceStats;
use super::unattached::UnattachedRoutes;
use crate::access::guarded::GuardedHost;

/// The compiled Gateways, ListenerSets and routes, with the indexes between them.
#[derive(Clone, Default)]
pub struct GatewayState {
    pub(super) parents: Parents,
    pub(super) by_hostname: Arc<ListenerIndex>,
    pub(super) occupancy: Arc<PortUsage>,
    /// Routes with at least one attachment.
    pub(super) routes: OrdMap<ObjectKey, Arc<[Arc<Attachment>]>>,
    pub(super) fan_out: FanOut,
    pub(super) unattached: UnattachedRoutes,
    pub(super) hosts: OrdMap<HostPattern, Arc<HostState>>,
    pub(super) listeners: OrdMap<Arc<ListenerId>, Arc<ListenerRoutes>>,
    /// The accepted ListenerSets of each Gateway.
    pub(super) accepted_sets: OrdMap<ObjectName, OrdSet<ObjectName>>,
    /// Hosts for which Ingresses have HTTP-01 challenges.
    pub(super) challenged: OrdSet<HostPattern>,
    /// Parents with a listener that received a challenge-only host.
    pub(super) with_challenge_hosts: OrdSet<ObjectKey>,
    /// The HTTPRoutes of cert-manager's solvers. They are in `routes`, but not in `hosts`.
    pub(super) solvers: OrdMap<HostPattern, Vec<Arc<Attachment>>>,
    pub assessments: Arc<Assessments>,
}

/// The listeners that are served, by hostname.
pub(super) type ListenerIndex = HostTree<Vec<Arc<ListenerId>>>;

/// One hostname of a route on one listener.
pub(super) struct Attachment {
    pub route: Arc<GatewayRoute>,
    pub listener: Arc<ListenerId>,
    /// The hostname as the route states it. More specific ones take precedence.
    pub hostname: HostPattern,
    /// The intersection of `hostname` with the listener's hostname.
    pub host: HostPattern,
    /// Whether the route would have too many copies, in which case `route` is its fail-closed form.
    pub is_oversized: bool,
}

impl Attachment {
    /// Returns the earliest time at which the route can have served the host on a listener of
    /// `parent`.
    pub fn since(&self, parent: &CheckedParent) -> Timestamp {
        self.route.owner.age_order().0.max(parent.since())
    }
}

/// A route with the indexes of a rule and of one of its matches.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct MatchKey {
    pub route: ObjectKey,
    pub rule: usize,
    pub matched: usize,
}

/// One host across all listeners that have routes for it.
#[derive(Default)]
pub(super) struct HostState {
    pub attachments: Box<[Arc<Attachment>]>,
    /// Request counters, shared by all listeners and carried over to the next snapshot.
    pub stats: Box<[(MatchKey, Arc<RouteStats>)]>,
    pub service_stats: KeptServiceStats,
    pub guarded: Box<[GuardedHost]>,
    /// Whether an Ingress keeps the host on one of the listeners.
    pub is_kept: bool,
    /// Listeners that leave the host to a wider one.
    pub ceding: Vec<Arc<ListenerId>>,
    /// Attachments without effect, because another namespace owns the host.
    pub unserved: Vec<Arc<Attachment>>,
    /// The diagnostics about ownership, sorted by severity.
    pub conflicts: Vec<Diagnostic>,
}

impl HostState {
    /// Returns the Gateways and ListenerSets whose listeners serve or cede the host.
    pub fn parents(&self) -> impl Iterator<Item = &ObjectKey> {
        let attached = self.attachments.iter().map(|attached| &attached.listener);
        attached
            .chain(&self.ceding)
            .map(|listener| &listener.parent)
    }

    /// Returns whether the conditions of the host's routes depend on its other objects.
    pub fn is_contested(&self) -> bool {
        self.is_kept || !self.conflicts.is_empty()
    }
}

/// The compiled routes of one listener.
#[derive(Clone, Default)]
pub(super) struct ListenerRoutes {
    /// Number of routes.
    pub attached: usize,
    pub hosts: HostTree<Arc<HostConfig>>,
    pub backends: HostTree<Arc<Passthrough>>,
    /// Hosts that an older Ingress keeps, each with that Ingress's name.
    pub kept: OrdMap<HostPattern, ObjectName>,
    /// Hosts that a wider listener keeps, each with the message for the status.
    pub ceded: OrdMap<HostPattern, String>,
}

/// The objects and hosts that a compile still has to process.
#[derive(Default, PartialEq)]
pub(super) struct Dirty {
    pub parents: BTreeSet<ObjectKey>,
    pub routes: BTreeSet<ObjectKey>,
    pub hosts: BTreeSet<HostPattern>,
    pub tls_policies: BTreeSet<ObjectName>,
}

impl GatewayState {
    /// Returns whether a Gateway or ListenerSet is served.
    pub(crate) fn has_parent(&self, key: &ObjectKey) -> bool {
        self.parents.contains_key(key)
    }

    pub(crate) fn is_attached(&self, route: &ObjectKey) -> bool {
        self.routes.contains_key(route)
    }

    /// Returns whether a route is attached to a listener for this host.
    pub fn has_host(&self, host: &HostPattern) -> bool {
        self.hosts.contains_key(host)
    }

    pub(super) fn listener_routes_mut(
        &mut self,
        listener: &Arc<ListenerId>,
    ) -> &mut ListenerRoutes {
        Arc::make_mut(self.listeners.entry(listener.clone()).or_default())
    }
}

pub(super) fn find<'a>(
    parents: &'a Parents,
    id: &ListenerId,
) -> Option<(&'a CheckedParent, &'a CheckedListener)> {
    let parent = parents.get(&id.parent)?;
    Some((parent, parent.listeners.get(parent.position_of(&id.name)?)?))
}

/// Replaces or removes an entry.
pub(super) fn set<K: Ord + Clone, V>(map: &mut OrdMap<K, Arc<V>>, key: &K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key.clone(), value.into()),
        None => map.remove(key),
    };
}
