//! Gateway API objects, with an index of the objects that each change affects.

mod dependencies;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use ahash::HashMap;
pub use dependencies::named_objects;
use dependencies::{
    Dependent, annotation_clusters, annotation_references, gateway_clusters, grants_key,
    listener_clusters, route_clusters,
};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::backends::clusters::ClusterKey;

use super::changes::Changes;
use super::index::ObjectIndex;
use super::objects::gateway::ListenerSpec;
use super::objects::reference_grant::{Referent, Referrer};
use super::objects::{
    BackendTlsPolicy, Gateway, GatewayClass, Kind, ListenerSet, Object, ObjectName, PortProtocol,
    ReferenceGrant,
};
use super::table::{IndexUpdate, ObjectTable};
use crate::near_misses::words::nearest;
use crate::routes::RouteSet;
use crate::routes::effects::Effects;
use crate::routes::gateway::{GROUP, GatewayRoute, ObjectKey};

/// The label on the Services that the leader creates for Gateways. Its value is the name in
/// `publish-service`.
pub const SERVICE_LABEL: &str = "portcullis.dev/gateway-of";

/// A port that is opened for a Gateway.
pub type GatewayPort = (PortProtocol, SocketAddr);

/// The Gateway API part of the store.
#[derive(Default)]
pub struct GatewayObjects {
    classes: BTreeMap<ObjectName, GatewayClass>,
    gateways: ObjectTable<Gateway>,
    routes: BTreeMap<Kind, ObjectTable<GatewayRoute>>,
    /// Routes with a Service as parent.
    mesh_routes: BTreeSet<ObjectKey>,
    sets: ObjectTable<ListenerSet>,
    tls_policies: ObjectTable<BackendTlsPolicy>,
    grants: BTreeMap<ObjectName, ReferenceGrant>,
    /// The dependent objects, indexed by their dependency and their own kind.
    dependents: ObjectIndex<(ObjectKey, Kind)>,
    /// The backends of routes and listeners, each with the number of objects that use it.
    clusters: BTreeMap<ClusterKey, usize>,
    /// Routes, indexed by a backend that their annotations name and by their kind.
    annotating: ObjectIndex<(ClusterKey, Kind)>,
    /// The number of routes and Gateways that use OpenID Connect login.
    pub(super) logins: usize,
    listening: HashMap<GatewayPort, Result<(), Arc<str>>>,
}

impl GatewayObjects {
    pub(super) fn put(&mut self, object: Object, changes: &mut Changes) {
        let key = (object.kind(), object.metadata().name.clone());
        match object {
            Object::GatewayClass(class) => {
                self.classes.insert(key.1, class);
                changes.gateways = true;
            }
            Object::ReferenceGrant(grant) => {
                self.touch(grants_key(&key.1), changes);
                self.grants.insert(key.1, grant);
            }
            Object::Gateway(gateway) => self.set_gateway(&key, Some(gateway.into()), changes),
            Object::ListenerSet(set) => self.set_listener_set(&key, Some(set.into()), changes),
            Object::BackendTlsPolicy(policy) => {
                self.set_tls_policy(&key, Some(policy.into()), changes)
            }
            _ => {}
        }
    }

    pub(super) fn remove(&mut self, kind: Kind, name: &ObjectName, changes: &mut Changes) {
        let key = (kind, name.clone());
        match kind {
            Kind::GatewayClass => changes.gateways |= self.classes.remove(name).is_some(),
            Kind::ReferenceGrant => {
                self.touch(grants_key(name), changes);
                self.grants.remove(name);
            }
            Kind::Gateway => self.set_gateway(&key, None, changes),
            Kind::ListenerSet => self.set_listener_set(&key, None, changes),
            Kind::BackendTlsPolicy => self.set_tls_policy(&key, None, changes),
            _ => {}
        }
    }

    fn set_gateway(&mut self, key: &ObjectKey, new: Option<Arc<Gateway>>, changes: &mut Changes) {
        for (gateway, update) in self.gateways.replace(&key.1, new) {
            self.index(key, &*gateway, update);
            self.count_clusters(gateway_clusters(&gateway), update, changes);
            if let Some(set) = gateway.annotated() {
                self.count_login(&set.effects, update);
            }
            changes.gateways = true;
        }
    }

    fn set_listener_set(
        &mut self,
        key: &ObjectKey,
        new: Option<Arc<ListenerSet>>,
        changes: &mut Changes,
    ) {
        for (set, update) in self.sets.replace(&key.1, new) {
            self.index(key, &*set, update);
            self.count_clusters(listener_clusters(&set.listeners), update, changes);
            changes.listener_sets.insert(key.1.clone());
        }
    }

    fn set_tls_policy(
        &mut self,
        key: &ObjectKey,
        new: Option<Arc<BackendTlsPolicy>>,
        changes: &mut Changes,
    ) {
        for (policy, update) in self.tls_policies.replace(&key.1, new) {
            self.index(key, &*policy, update);
            self.touch_targets(&policy, changes);
            changes.gateway_objects.insert(key.clone());
        }
    }

    /// Adds, replaces or removes a route, and updates all indexes for the old and the new version.
    pub(super) fn set_route(
        &mut self,
        key: &ObjectKey,
        new: Option<Arc<GatewayRoute>>,
        changes: &mut Changes,
    ) {
        if new
            .as_ref()
            .is_some_and(|route| route.parent_services().next().is_some())
        {
            self.mesh_routes.insert(key.clone());
        } else {
            self.mesh_routes.remove(key);
        }

        for (route, update) in self.routes.entry(key.0).or_default().replace(&key.1, new) {
            self.index(key, &*route, update);
            self.count_login(route.effects(), update);
            self.count_clusters(route_clusters(&route), update, changes);
            for cluster in BTreeSet::from_iter(annotation_clusters(route.effects())) {
                self.annotating.apply((cluster, key.0), &key.1, update);
            }
            changes.gateway_objects.insert(key.clone());
        }
    }

    fn count_login(&mut self, effects: &Effects, update: IndexUpdate) {
        if effects.oidc.is_some() {
            update.count(&mut self.logins);
        }
    }

    /// Counts the users of each backend, and marks it as changed.
    fn count_clusters(
        &mut self,
        clusters: BTreeSet<ClusterKey>,
        update: IndexUpdate,
        changes: &mut Changes,
    ) {
        for cluster in clusters {
            let count = self.clusters.entry(cluster.clone()).or_default();
            match update {
                IndexUpdate::Add => *count += 1,
                IndexUpdate::Remove if *count > 1 => *count -= 1,
                IndexUpdate::Remove => _ = self.clusters.remove(&cluster),
            }
            changes.clusters.insert(cluster);
        }
    }

    fn index(&mut self, (kind, name): &ObjectKey, object: &impl Dependent, update: IndexUpdate) {
        for dependency in object.dependencies() {
            self.dependents.apply((dependency, *kind), name, update);
        }
    }

    /// Marks the objects that depend on `changed` as needing to be compiled again.
    pub(super) fn touch(&self, changed: ObjectKey, changes: &mut Changes) {
        let (kind, _) = changed;

        // The labels of a Namespace decide which of its routes a listener allows. Without any
        // Gateway, they cannot matter.
        if kind == Kind::Namespace && self.gateways.values().next().is_some() {
            changes.gateway_objects.insert(changed.clone());
        }
        changes.gateway_objects.extend(self.routes_using(&changed));

        for key in self.dependents(&changed, [Kind::BackendTlsPolicy]) {
            // New CA certificates affect all routes to the Services of the policy.
            if matches!(
                kind,
                Kind::ConfigMap | Kind::Secret | Kind::ClusterTrustBundle
            ) && let Some(policy) = self.tls_policies.get(&key.1)
            {
                self.touch_targets(policy, changes);
            }
            changes.gateway_objects.insert(key);
        }

        for key in self.parents_using(&changed) {
            // A listener's certificate affects no other object, so only its parent is marked. A
            // Secret that a Gateway uses as a client certificate, as a CA or in an annotation
            // affects its routes too. That, like any other change, recompiles the whole
            // ListenerSet, or all Gateways.
            if kind == Kind::Secret && !self.routes_depend_on(&key.1, &changed) {
                changes.gateway_objects.insert(key);
            } else if key.0 == Kind::ListenerSet {
                changes.listener_sets.insert(key.1);
            } else {
                changes.gateways = true;
            }
        }
    }

    /// Returns whether a Gateway uses `object` for its routes: as a client certificate, as a CA or
    /// in an annotation.
    fn routes_depend_on(&self, gateway: &ObjectName, object: &ObjectKey) -> bool {
        let Some(gateway) = self.gateways.get(gateway) else {
            return false;
        };

        let client = gateway.client_certificate.as_ref();
        let mut authorities = gateway
            .frontend
            .all()
            .flat_map(|validation| &validation.authorities);
        client.is_some_and(|client| client.name == object.1)
            || authorities.any(|ca| ca.name == object.1)
            || annotation_references(gateway.annotated()).any(|reference| reference == *object)
    }

    fn touch_targets(&self, policy: &BackendTlsPolicy, changes: &mut Changes) {
        let services: BTreeSet<_> = policy
            .services()
            .map(|target| &target.object.name)
            .collect();
        for name in services {
            self.touch((Kind::Service, name.clone()), changes);
            // The policy also applies to the Service's health checks.
            changes.clusters.extend(self.clusters_of(name).cloned());
        }
    }

    fn dependents(&self, of: &ObjectKey, kinds: impl IntoIterator<Item = Kind>) -> Vec<ObjectKey> {
        let mut keys = Vec::new();
        for kind in kinds {
            keys.extend(
                self.dependents
                    .get(&(of.clone(), kind))
                    .map(|name| (kind, name.clone())),
            );
        }
        keys
    }

    /// Returns whether an equal object is already stored. Often only the status has changed.
    pub(super) fn has(&self, object: &Object) -> bool {
        let name = &object.metadata().name;
        match object {
            Object::GatewayClass(new) => self.classes.get(name) == Some(new),
            Object::Gateway(new) => self.gateways.contains_equal(name, new),
            Object::ListenerSet(new) => self.sets.contains_equal(name, new),
            Object::BackendTlsPolicy(new) => self.tls_policies.contains_equal(name, new),
            Object::ReferenceGrant(new) => self.grants.get(name) == Some(new),
            _ => false,
        }
    }

    /// Records the result of opening a port, and returns whether it changed.
    pub(super) fn set_listening(
        &mut self,
        socket: GatewayPort,
        outcome: Option<Result<(), Arc<str>>>,
    ) -> bool {
        let before = match outcome.clone() {
            Some(outcome) => self.listening.insert(socket, outcome),
            None => self.listening.remove(&socket),
        };
        before != outcome
    }

    pub fn classes(&self) -> impl Iterator<Item = &GatewayClass> {
        self.classes.values()
    }

    /// Returns all Gateways, oldest first.
    pub fn gateways(&self) -> Vec<&Arc<Gateway>> {
        oldest_first(self.gateways.values(), |gateway| {
            gateway.metadata.age_order()
        })
    }

    pub fn gateway(&self, name: &ObjectName) -> Option<&Arc<Gateway>> {
        self.gateways.get(name)
    }

    pub fn class(&self, name: &str) -> Option<&GatewayClass> {
        self.classes.get(&ObjectName::new("", name))
    }

    /// Returns a Gateway's ListenerSets, oldest first.
    pub fn sets_of(&self, gateway: &ObjectName) -> Vec<&Arc<ListenerSet>> {
        let keys = self.dependents(&(Kind::Gateway, gateway.clone()), [Kind::ListenerSet]);
        oldest_first(
            keys.iter().filter_map(|(_, name)| self.sets.get(name)),
            |set| set.metadata.age_order(),
        )
    }

    pub fn listener_set(&self, name: &ObjectName) -> Option<&Arc<ListenerSet>> {
        self.sets.get(name)
    }

    /// Returns the listeners of a Gateway or ListenerSet, or an empty slice if it does not exist.
    pub fn listeners_of(&self, (kind, name): &ObjectKey) -> &[Arc<ListenerSpec>] {
        let listeners = match kind {
            Kind::Gateway => self.gateway(name).map(|it| &it.listeners),
            _ => self.listener_set(name).map(|it| &it.listeners),
        };
        listeners.map_or(&[], |listeners| listeners)
    }

    pub fn tls_policy(&self, name: &ObjectName) -> Option<&Arc<BackendTlsPolicy>> {
        self.tls_policies.get(name)
    }

    /// Returns the BackendTLSPolicies that target a Service, oldest first.
    pub fn tls_policies_of(&self, service: &ObjectName) -> Vec<&Arc<BackendTlsPolicy>> {
        let keys = self.dependents(&(Kind::Service, service.clone()), [Kind::BackendTlsPolicy]);
        oldest_first(
            keys.iter().filter_map(|(_, name)| self.tls_policy(name)),
            |policy| policy.metadata.age_order(),
        )
    }

    pub fn route(&self, (kind, name): &ObjectKey) -> Option<&Arc<GatewayRoute>> {
        self.routes.get(kind)?.get(name)
    }

    /// Returns the routes that have a Service as their parent.
    pub fn mesh_routes(&self) -> impl Iterator<Item = &Arc<GatewayRoute>> {
        self.mesh_routes.iter().filter_map(|key| self.route(key))
    }

    /// Returns the routes with a reference that may mean a parent with one of `names`, but omits its
    /// namespace or misspells it.
    pub fn routes_naming(&self, names: &BTreeSet<&str>) -> impl Iterator<Item = ObjectKey> {
        let all = self.routes.values().flat_map(ObjectTable::values);
        all.filter(|route| {
            let parents = route.parents.iter().filter_map(|to| route.parent_key(to));
            let mut missing = parents
                .filter(|(kind, name)| *kind == Kind::Gateway && self.gateway(name).is_none());
            missing.any(|(_, name)| {
                names.contains(&*name.name) || nearest(&name.name, names.iter().copied()).is_some()
            })
        })
        .map(|route| route.key())
    }

    /// Returns the routes that refer to `object`, such as a parent or a Service.
    pub fn routes_using(&self, object: &ObjectKey) -> Vec<ObjectKey> {
        self.dependents(object, Kind::routes())
    }

    /// Returns the hosts that may be served with the default certificate: the hostnames of
    /// listeners that name no Secret, and of all routes on those listeners' parents. The gate uses
    /// them to check whether a name that a renewal drops is still needed.
    ///
    /// Only the compiler knows which listener admits which route, so all of a parent's routes
    /// count. An extra host can put a renewal on hold, which is reported, whereas a missing host
    /// would go down.
    pub fn hosts_without_secret(&self) -> impl Iterator<Item = &HostPattern> {
        let gateways = self
            .gateways
            .values()
            .map(|gateway| (Kind::Gateway, &gateway.metadata.name, &gateway.listeners));
        let sets = self
            .sets
            .values()
            .map(|set| (Kind::ListenerSet, &set.metadata.name, &set.listeners));

        gateways.chain(sets).flat_map(|(kind, name, listeners)| {
            let without_secret = listeners
                .iter()
                .filter(|listener| listener.uses_default_certificate());
            let routes = match without_secret.clone().next() {
                Some(_) => self.routes_using(&(kind, name.clone())),
                None => Vec::new(),
            };

            let route_hosts = routes
                .into_iter()
                .filter_map(|key| self.route(&key))
                .flat_map(|route| route.hostnames());
            without_secret
                .map(|listener| &listener.host)
                .chain(route_hosts)
        })
    }

    /// Returns the Gateways and ListenerSets that refer to `object`.
    pub fn parents_using(&self, object: &ObjectKey) -> Vec<ObjectKey> {
        self.dependents(object, [Kind::Gateway, Kind::ListenerSet])
    }

    /// Returns whether a route, a parent or a BackendTLSPolicy refers to `object`.
    pub(super) fn refers_to(&self, object: &ObjectKey) -> bool {
        !self.routes_using(object).is_empty()
            || !self.parents_using(object).is_empty()
            || !self.dependents(object, [Kind::BackendTlsPolicy]).is_empty()
    }

    /// Returns whether `from` may refer to `to`. References within a namespace need no grant.
    pub fn permits(&self, (kind, from): &ObjectKey, to: &Referent) -> bool {
        if from.namespace == to.name.namespace {
            return true;
        }

        let from = Referrer {
            group: GROUP.into(),
            kind: kind.as_str().into(),
            namespace: from.namespace.clone(),
        };
        let grants = self.grants.range(grants_key(&to.name).1..);
        let mut grants = grants.take_while(|(name, _)| name.namespace == to.name.namespace);
        grants.any(|(_, grant)| grant.permits(&from, to))
    }

    /// Returns the result of opening a port, or `None` until it is known.
    pub fn listening(&self, socket: &GatewayPort) -> Option<&Result<(), Arc<str>>> {
        self.listening.get(socket)
    }

    pub fn clusters(&self) -> impl Iterator<Item = &ClusterKey> {
        self.clusters.keys()
    }

    /// Returns the annotation sets of the HTTPRoutes and GRPCRoutes that name `cluster` in an
    /// annotation.
    pub fn annotations_naming(&self, cluster: &ClusterKey) -> Vec<&Arc<RouteSet>> {
        let mut sets = Vec::new();
        for kind in [Kind::HttpRoute, Kind::GrpcRoute] {
            for name in self.annotating.get(&(cluster.clone(), kind)) {
                let route = self.route(&(kind, name.clone()));
                sets.extend(route.and_then(|route| route.annotated.as_ref()));
            }
        }
        sets
    }

    pub fn uses(&self, cluster: &ClusterKey) -> bool {
        self.clusters.contains_key(cluster)
    }

    pub(super) fn clusters_of<'a>(
        &'a self,
        service: &'a ObjectName,
    ) -> impl Iterator<Item = &'a ClusterKey> {
        let from = self
            .clusters
            .range(ClusterKey::first_of(service)..)
            .map(|(key, _)| key);
        from.take_while(move |key| key.service == *service)
    }
}

fn oldest_first<'a, T, K: Ord>(
    objects: impl Iterator<Item = &'a Arc<T>>,
    age_order: impl Fn(&'a T) -> K,
) -> Vec<&'a Arc<T>> {
    let mut objects: Vec<_> = objects.collect();
    objects.sort_by_key(|object| age_order(object));
    objects
}
