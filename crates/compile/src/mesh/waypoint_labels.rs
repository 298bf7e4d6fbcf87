//! Istio's labels for waypoints. A Service's label takes precedence over its namespace's.

use portcullis_store::Store;
use portcullis_store::objects::{Metadata, ObjectName};

pub(crate) const USE_WAYPOINT: &str = "istio.io/use-waypoint";
pub(crate) const INGRESS_USE_WAYPOINT: &str = "istio.io/ingress-use-waypoint";
const USE_WAYPOINT_NAMESPACE: &str = "istio.io/use-waypoint-namespace";

/// Returns the waypoint that `service` names. It can be `none`, with which a Service opts out of its
/// namespace's waypoint.
pub(crate) fn named_waypoint(store: &Store, service: &ObjectName) -> Option<ObjectName> {
    labelled(store, service).find_map(|metadata| {
        let name = metadata.labels.get(USE_WAYPOINT)?;
        let namespace = metadata.labels.get(USE_WAYPOINT_NAMESPACE);
        let namespace = namespace.map_or(&*service.namespace, String::as_str);
        Some(ObjectName::new(namespace, name.as_str()))
    })
}

/// Returns whether Ingresses and routes are subject to the waypoint, if a label says so.
pub(crate) fn ingress_uses_waypoint(store: &Store, service: &ObjectName) -> Option<bool> {
    let value = labelled(store, service).find_map(|it| it.labels.get(INGRESS_USE_WAYPOINT))?;
    value.to_ascii_lowercase().parse().ok()
}

fn labelled<'a>(store: &'a Store, service: &ObjectName) -> impl Iterator<Item = &'a Metadata> {
    let own = store.service(service).map(|it| &it.metadata);
    let namespace = store.namespace(&service.namespace).map(|it| &it.metadata);
    own.into_iter().chain(namespace)
}
