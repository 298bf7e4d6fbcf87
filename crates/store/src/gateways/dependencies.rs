//! Dependencies of Gateway API objects. They must be a function of the object alone, because the
//! store computes them again when it removes the object.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_snapshot::backends::clusters::ClusterKey;

use crate::objects::gateway::ListenerSpec;
use crate::objects::{BackendTlsPolicy, Gateway, Kind, ListenerSet, Object, ObjectName};
use crate::routes::RouteSet;
use crate::routes::effects::Effects;
use crate::routes::gateway::{GatewayRoute, ObjectKey};

pub(super) trait Dependent {
    /// Returns the objects whose changes affect this one.
    fn dependencies(&self) -> BTreeSet<ObjectKey>;
}

/// Returns the Secrets and ConfigMaps that an object refers to, or `None` for kinds without such
/// references.
pub fn named_objects(object: &Object) -> Option<BTreeSet<ObjectKey>> {
    let mut named = match object {
        Object::Gateway(gateway) => gateway.dependencies(),
        Object::ListenerSet(set) => set.dependencies(),
        Object::BackendTlsPolicy(policy) => policy.dependencies(),
        Object::GatewayRoute(object) => object.route.dependencies(),
        Object::RequestAuthentication(object) => object
            .ca_secret()
            .map(|name| (Kind::Secret, name))
            .into_iter()
            .collect(),
        _ => return None,
    };
    named.retain(|(kind, _)| matches!(kind, Kind::Secret | Kind::ConfigMap));
    Some(named)
}

/// Returns the key that stands for all ReferenceGrants in the namespace of `object`.
pub(super) fn grants_key(object: &ObjectName) -> ObjectKey {
    (
        Kind::ReferenceGrant,
        ObjectName::new(object.namespace.clone(), ""),
    )
}

fn namespace_key(object: &ObjectName) -> ObjectKey {
    (
        Kind::Namespace,
        ObjectName::new("", object.namespace.clone()),
    )
}

/// Adds the ReferenceGrants for targets in other namespaces.
fn with_grants(
    owner: &ObjectName,
    targets: impl Iterator<Item = ObjectKey>,
) -> BTreeSet<ObjectKey> {
    let mut all = BTreeSet::new();
    for (kind, name) in targets {
        if name.namespace != owner.namespace {
            all.insert(grants_key(&name));
        }
        all.insert((kind, name));
    }
    all
}

fn listener_references(listeners: &[Arc<ListenerSpec>]) -> impl Iterator<Item = ObjectKey> {
    let secrets = listeners
        .iter()
        .flat_map(|listener| listener.certificates())
        .map(|secret| (Kind::Secret, secret.name.clone()));
    let filters = listeners.iter().flat_map(|listener| &listener.filters);
    secrets.chain(filters.map(|filter| (Kind::Service, filter.backend.name.clone())))
}

/// Returns the Services that the listeners' filters use.
pub(super) fn listener_clusters(listeners: &[Arc<ListenerSpec>]) -> BTreeSet<ClusterKey> {
    listeners
        .iter()
        .flat_map(|listener| &listener.filters)
        .filter_map(|filter| filter.backend.cluster())
        .collect()
}

pub(super) fn annotation_references(
    annotated: Option<&Arc<RouteSet>>,
) -> impl Iterator<Item = ObjectKey> {
    annotated
        .into_iter()
        .flat_map(|set| &set.references)
        .map(|reference| (reference.kind, reference.name.clone()))
}

/// Returns the backends that a Gateway's listeners and annotations use.
pub(super) fn gateway_clusters(gateway: &Gateway) -> BTreeSet<ClusterKey> {
    let mut all = listener_clusters(&gateway.listeners);
    if let Some(set) = gateway.annotated() {
        all.extend(annotation_clusters(&set.effects));
    }
    all
}

pub(super) fn annotation_clusters(effects: &Effects) -> impl Iterator<Item = ClusterKey> {
    let others = effects
        .other_services()
        .map(|(_, backend)| backend.cluster());
    others.chain(
        effects
            .backend
            .fallback
            .as_ref()
            .map(ClusterKey::default_of),
    )
}

impl Dependent for Gateway {
    fn dependencies(&self) -> BTreeSet<ObjectKey> {
        let client = self
            .client_certificate
            .iter()
            .map(|secret| (Kind::Secret, secret.name.clone()));
        let authorities = self
            .frontend
            .all()
            .flat_map(|validation| &validation.authorities);
        let authorities = authorities.map(|ca| (ca.authority_kind(), ca.name.clone()));

        let mut all = with_grants(
            &self.metadata.name,
            listener_references(&self.listeners)
                .chain(client)
                .chain(authorities),
        );
        all.extend(annotation_references(self.annotated()));
        all
    }
}

impl Gateway {
    /// Returns the objects that the Gateway's annotations refer to.
    pub fn named_by_annotations(&self) -> BTreeSet<ObjectKey> {
        annotation_references(self.annotated()).collect()
    }
}

impl Dependent for ListenerSet {
    fn dependencies(&self) -> BTreeSet<ObjectKey> {
        let mut all = with_grants(&self.metadata.name, listener_references(&self.listeners));
        all.extend([
            namespace_key(&self.metadata.name),
            (Kind::Gateway, self.parent.name.clone()),
        ]);
        all
    }
}

impl Dependent for BackendTlsPolicy {
    fn dependencies(&self) -> BTreeSet<ObjectKey> {
        let services = self
            .services()
            .map(|target| (Kind::Service, target.object.name.clone()));
        services
            .chain(
                self.authorities
                    .iter()
                    .map(|ca| (ca.authority_kind(), ca.name.clone())),
            )
            .collect()
    }
}

impl Dependent for GatewayRoute {
    fn dependencies(&self) -> BTreeSet<ObjectKey> {
        let backends = |kind| {
            self.backends()
                .map(move |backend| (kind, backend.name.clone()))
        };
        let mut all = with_grants(&self.owner.name, backends(Kind::Service));
        if self.owner.kind == Kind::UdpRoute {
            // UDP endpoints are compiled with the route. The key stands for all slices of the
            // Service.
            all.extend(backends(Kind::EndpointSlice));
        }

        // The standby's Service can have a BackendTLSPolicy.
        let standby = self.effects().backend.fallback.clone();
        all.extend(standby.map(|name| (Kind::Service, name)));

        all.extend(annotation_references(self.annotated.as_ref()));
        all.extend(
            self.parents
                .iter()
                .filter_map(|parent| self.parent_key(parent)),
        );
        all.insert(namespace_key(&self.owner.name));
        all
    }
}

/// Returns a route's TCP backends, including any that its annotations name.
pub(super) fn route_clusters(route: &GatewayRoute) -> BTreeSet<ClusterKey> {
    if route.owner.kind == Kind::UdpRoute {
        return BTreeSet::new();
    }
    let rule_clusters = route
        .backends()
        .filter_map(|backend| route.cluster(backend));
    rule_clusters
        .chain(annotation_clusters(route.effects()))
        .collect()
}
