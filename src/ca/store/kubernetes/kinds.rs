//! Kinds of objects that the CA reads from the API server.

use super::super::{
    Account, IngressHosts, NamespaceState, RawConfigMap, RawSecret, ResourceVersion, documents,
};
use crate::api_server::{ApiObject, Collection};
use crate::ca::authn::impersonation::ScheduledPod;
use crate::ca::hosts;

/// Returns `None` for objects to ignore.
pub type Decode<T> = fn(&ApiObject<'_>) -> Option<T>;

pub struct WatchedKind<T> {
    pub collection: Collection,
    pub decode: Decode<T>,
}

impl<T> WatchedKind<T> {
    fn new(collection: Collection, decode: Decode<T>) -> Self {
        Self { collection, decode }
    }
}

pub fn accounts() -> WatchedKind<Account> {
    WatchedKind::new(core("serviceaccounts"), |object| documents::account(&object.document).ok())
}

pub fn namespaces() -> WatchedKind<NamespaceState> {
    WatchedKind::new(core("namespaces"), |object| documents::namespace(&object.document).ok())
}

/// Only those with hosts or certificate requests.
pub fn ingresses() -> WatchedKind<IngressHosts> {
    WatchedKind::new(Collection::new(&["networking.k8s.io/v1"], "ingresses"), |object| {
        let ingress = documents::ingress(&object.document).ok()?;
        (!ingress.claims.is_empty() || !ingress.requests.is_empty()).then_some(ingress)
    })
}

/// Secrets with certificates for Ingress hosts.
pub fn issued_secrets() -> WatchedKind<RawSecret> {
    let (label, value) = hosts::LABEL;
    WatchedKind::new(secrets().with_labels(format!("{label}={value}")), secret)
}

pub fn secrets_of_type(kind: &str) -> WatchedKind<RawSecret> {
    WatchedKind::new(secrets().with_fields(format!("type={kind}")), secret)
}

/// The `resourceVersion` of the Secrets with this name.
pub fn secret_versions(namespace: &str, name: &str) -> WatchedKind<String> {
    let collection = secrets().in_namespace(namespace).with_fields(format!("metadata.name={name}"));
    WatchedKind::new(collection, |object| Some(object.version().to_owned()))
}

/// In all namespaces.
pub fn config_maps_called(name: &str) -> WatchedKind<RawConfigMap> {
    WatchedKind::new(config_maps().with_fields(format!("metadata.name={name}")), config_map)
}

pub fn pods() -> WatchedKind<ScheduledPod> {
    WatchedKind::new(core("pods"), |object| {
        let text = |keys| object.document.text_at::<2>(keys).unwrap_or_default().to_owned();
        Some(ScheduledPod {
            namespace: text(["metadata", "namespace"]),
            name: text(["metadata", "name"]),
            uid: text(["metadata", "uid"]),
            account: text(["spec", "serviceAccountName"]),
            node: text(["spec", "nodeName"]),
            failed: text(["status", "phase"]) == "Failed",
        })
    })
}

pub fn secrets() -> Collection {
    core("secrets")
}

pub fn config_maps() -> Collection {
    core("configmaps")
}

pub fn secret(object: &ApiObject<'_>) -> Option<RawSecret> {
    RawSecret::decode(object.name.clone(), &object.document, ResourceVersion(object.version().to_owned()))
        .ok()
}

pub fn config_map(object: &ApiObject<'_>) -> Option<RawConfigMap> {
    Some(RawConfigMap::decode(
        object.name.clone(),
        &object.document,
        ResourceVersion(object.version().to_owned()),
    ))
}

fn core(plural: &'static str) -> Collection {
    Collection::new(&["v1"], plural)
}
