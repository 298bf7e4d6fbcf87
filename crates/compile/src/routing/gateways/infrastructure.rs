//! Checks which load balancer a Gateway describes, if it has no Service of its own.
//!
//! A Gateway uses the labels and annotations in `spec.infrastructure` to request an internal load
//! balancer or an address pool. Each provider has its own keys, so any entry counts as such a request
//! unless it is known to be purely descriptive. Among the Gateway's own annotations, only known
//! requests count.

use std::collections::BTreeMap;
use std::fmt;

use portcullis_base::diagnostics::{Effect, Reason, quoted};
use portcullis_settings::Settings;
use portcullis_settings::gateway_addresses::GatewayAddresses;
use portcullis_store::objects::gateway::load_balancer::{is_internal, requests_internal};
use portcullis_store::objects::{Gateway, Metadata};
use portcullis_store::{Changes, Store};

use super::addresses::{Placement, USE_SERVICES};
use super::assessments::GatewayProblem;

/// Prefixes of keys that no load balancer reads. If a prefix is missing from this list, a Gateway
/// fails closed; it is never exposed.
const DESCRIPTIVE_PREFIXES: [&str; 5] = [
    "app.kubernetes.io/",
    "argocd.argoproj.io/",
    "external-dns.alpha.kubernetes.io/",
    "external-dns.kubernetes.io/",
    "prometheus.io/",
];

/// Whether a Gateway has the load balancer that it describes.
#[derive(PartialEq)]
pub(super) enum Infrastructure {
    AsRequested,
    /// The Gateway is served, with this warning.
    Ignored(String),
    /// The Gateway's listeners fail closed but keep their hostnames. Otherwise an identical
    /// listener of a newer Gateway, possibly the internal one, would take their place.
    Unavailable(GatewayProblem),
}

impl Infrastructure {
    pub fn check(
        gateway: &Gateway,
        placement: &Placement,
        store: &Store,
        settings: &Settings,
    ) -> Self {
        match placement {
            Placement::Service(_) => Self::AsRequested,
            Placement::Own(_) => Self::on_own_address(gateway),
            Placement::Shared => {
                let name = settings.publish_service.as_ref();
                let shared = name.and_then(|name| store.service(name));
                Self::on_shared_address(gateway, shared.map(|service| &service.metadata))
            }
        }
    }

    /// Checks a Gateway that gets an address from `gateway-addresses`. The operator has listed
    /// those for Gateways, but some of them can be public.
    fn on_own_address(gateway: &Gateway) -> Self {
        if gateway.requested_addresses().next().is_some() {
            return Self::AsRequested;
        }

        let missing = missing_entries(gateway, None);
        if let Some(entry) = missing.iter().find(|entry| entry.is_internal()) {
            return Self::unavailable(format!(
                "{entry} requests an internal load balancer, so the Gateway is not served on a free \
                 address of gateway-addresses, which could be public. Name its address in \
                 spec.addresses."
            ));
        }

        match missing.first() {
            Some(entry) => Self::Ignored(format!(
                "{entry} has no effect, and the Gateway gets any free address of \
                 gateway-addresses. If it is internal, name its address in spec.addresses."
            )),
            None => Self::AsRequested,
        }
    }

    /// Checks a Gateway that shares the address of Ingresses. `shared` is the metadata of that
    /// Service.
    fn on_shared_address(gateway: &Gateway, shared: Option<&Metadata>) -> Self {
        let missing = missing_entries(gateway, shared);
        if let Some(entry) = missing.iter().find(|entry| !entry.is_descriptive()) {
            return Self::unavailable(format!(
                "{entry} could request an internal load balancer, so the Gateway is not served on \
                 the address of Ingresses. To give it its own, {USE_SERVICES}. To share the \
                 address, remove the entry, or add it to the Service of the controller."
            ));
        }

        match missing.first() {
            Some(entry) => Self::Ignored(format!(
                "{entry} has no effect, because the Gateway shares the address of Ingresses. To \
                 give it its own, {USE_SERVICES}."
            )),
            None => Self::AsRequested,
        }
    }

    fn unavailable(message: String) -> Self {
        let problem = GatewayProblem::new(Reason::AddressNotUsable, message);
        Self::Unavailable(problem.with_effect(Effect::Ignored))
    }
}

/// Returns whether the shared Service, which Gateways are compared with, may have changed.
pub(crate) fn has_new_shared_service(changes: &Changes, settings: &Settings) -> bool {
    let Some(shared) = &settings.publish_service else {
        return false;
    };
    settings.gateway_addresses == GatewayAddresses::Shared && changes.mesh_services.contains(shared)
}

/// A label or annotation that a Gateway wants on its Service.
enum ServiceEntry<'a> {
    /// A key and value in `spec.infrastructure.annotations`.
    Annotation(&'a str, &'a str),
    /// A key in `spec.infrastructure.labels`.
    Label(&'a str),
    /// A key in `metadata.annotations` that requests an internal load balancer.
    OwnAnnotation(&'a str),
}

impl ServiceEntry<'_> {
    fn is_descriptive(&self) -> bool {
        match self {
            // Kubernetes leaves annotations without a prefix to users. An address pool can select
            // Services by any label.
            Self::Annotation(key, _) if !key.contains(['/', '.']) => true,
            Self::Annotation(key, _) | Self::Label(key) => DESCRIPTIVE_PREFIXES
                .iter()
                .any(|prefix| key.starts_with(prefix)),
            Self::OwnAnnotation(_) => false,
        }
    }

    /// Returns whether the entry is known to request an internal load balancer.
    fn is_internal(&self) -> bool {
        match self {
            Self::Annotation(key, value) => is_internal(key, value),
            Self::Label(_) => false,
            Self::OwnAnnotation(_) => true,
        }
    }
}

impl fmt::Display for ServiceEntry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, field) = match self {
            Self::Annotation(key, _) => (key, "spec.infrastructure.annotations"),
            Self::Label(key) => (key, "spec.infrastructure.labels"),
            Self::OwnAnnotation(key) => (key, "metadata.annotations"),
        };
        write!(f, "{} in {field}", quoted(key))
    }
}

/// Returns the Gateway's labels and annotations that `service` lacks, or has with another value.
fn missing_entries<'a>(gateway: &'a Gateway, service: Option<&Metadata>) -> Vec<ServiceEntry<'a>> {
    let none = BTreeMap::new();
    let annotations = service.map_or(&none, |service| &service.annotations);
    let labels = service.map_or(&none, |service| &service.labels);

    let mut missing = Vec::new();
    for (key, value) in &gateway.service_annotations {
        if annotations.get(key) != Some(value) {
            missing.push(ServiceEntry::Annotation(key, value));
        }
    }
    for (key, value) in &gateway.service_labels {
        if labels.get(key) != Some(value) {
            missing.push(ServiceEntry::Label(key));
        }
    }
    for (key, value) in gateway.own_internal_annotations() {
        if annotations.get(key) != Some(value) || !requests_internal(annotations, key) {
            missing.push(ServiceEntry::OwnAnnotation(key));
        }
    }
    missing
}
