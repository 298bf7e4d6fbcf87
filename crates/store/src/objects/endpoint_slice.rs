//! Decoding of an EndpointSlice: a Service's addresses and their readiness.

use std::net::IpAddr;

use super::service::{decode_protocol, optional_text};
use super::{DecodeObject, Diagnostics, Field, Metadata, PortProtocol};
use portcullis_base::diagnostics::{Effect, Finding, Reason};

const SERVICE_NAME: &str = "kubernetes.io/service-name";
const NO_SERVICE: &str = "the EndpointSlice has no label kubernetes.io/service-name and is ignored";
const NO_ADDRESSES: &str = "only the address types IPv4 and IPv6 are supported; for a host name, \
                            use a Service of type ExternalName";

/// `discovery.k8s.io/v1 EndpointSlice`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointSlice {
    pub metadata: Metadata,
    pub service: Option<String>,
    pub ports: Vec<EndpointPort>,
    pub endpoints: Vec<SliceEndpoint>,
}

/// An entry of `ports`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointPort {
    /// The Service port's name, or `None` if the Service has a single unnamed port.
    pub name: Option<String>,
    /// `None` if the slice allows any port, which is not supported.
    pub port: Option<u16>,
    pub protocol: PortProtocol,
    pub app_protocol: Option<String>,
}

/// An entry of `endpoints`, usually one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SliceEndpoint {
    pub addresses: Vec<IpAddr>,
    /// `conditions.ready`; `true` by default.
    pub ready: bool,
    /// `conditions.serving`; `true` by default.
    pub serving: bool,
    pub terminating: bool,
    /// `hints.forZones`: the zones that should use the endpoint.
    pub zones: Vec<String>,
    /// `targetRef.name`, which is the same in the IPv4 and IPv6 slices.
    pub pod: Option<String>,
    /// `targetRef.kind` is `Pod`, as opposed to a Node, for example.
    pub targets_pod: bool,
}

impl DecodeObject for EndpointSlice {
    /// Accepts all IP addresses. `compile` checks whether they are allowed, which depends on the
    /// source.
    fn decode(
        mut metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        if let Some(field) = object.get("addressType")
            && !matches!(field.text(diagnostics)?, "IPv4" | "IPv6")
        {
            diagnostics.error(&field, Reason::UnsupportedAddressType, NO_ADDRESSES);
            return None;
        }

        // A slice without the label is still returned, so that it replaces a version that had it.
        let service = metadata.labels.get(SERVICE_NAME).cloned();
        if service.is_none() {
            diagnostics.ignored(object, Reason::NoService, NO_SERVICE);
        }

        // Nothing else reads these, and they would take more memory than the rest of a small slice.
        metadata.labels.clear();
        metadata.annotations.clear();

        let ports = object.list_of("ports", diagnostics, EndpointPort::decode);
        let endpoints = object.list_of("endpoints", diagnostics, SliceEndpoint::decode);
        Some(Self {
            metadata,
            service,
            ports,
            endpoints,
        })
    }
}

impl EndpointSlice {
    /// Returns why a slice in a cluster is meant for another program, if it is. Multi-cluster
    /// services leave out the label (KEP-1645), and other gateways read host names. kube-proxy
    /// skips both.
    pub(super) fn why_foreign(metadata: &Metadata, object: &Field<'_>) -> Option<Finding> {
        let (reason, message) = if !metadata.labels.contains_key(SERVICE_NAME) {
            (Reason::NoService, NO_SERVICE)
        } else if object.element().text_at(["addressType"]) == Some("FQDN") {
            (Reason::UnsupportedAddressType, NO_ADDRESSES)
        } else {
            return None;
        };
        Some(Finding::info(reason, message.to_owned()).with_effect(Effect::Ignored))
    }

    /// Returns a slice that belongs to no Service.
    pub(super) fn unused(metadata: Metadata) -> Self {
        Self {
            metadata,
            service: None,
            ports: Vec::new(),
            endpoints: Vec::new(),
        }
    }
}

impl EndpointPort {
    /// Returns `None` for an invalid port, or a protocol other than TCP and UDP.
    fn decode(item: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<Self> {
        let protocol = decode_protocol(item, diagnostics)?;
        let port = match item.get("port") {
            // If the port is invalid, only this entry is dropped. The slice's endpoints then get no
            // requests for this Service port, but still serve the others.
            Some(field) => Some(field.port(diagnostics)?),
            None => None,
        };
        Some(Self {
            name: optional_text(item, "name", diagnostics),
            port,
            protocol,
            app_protocol: optional_text(item, "appProtocol", diagnostics),
        })
    }
}

impl SliceEndpoint {
    /// Decodes an entry of `endpoints`. Returns `None` if it has no valid address.
    fn decode(item: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<Self> {
        let addresses = item.list_of("addresses", diagnostics, |field, diagnostics| {
            field.address(diagnostics)
        });
        if addresses.is_empty() {
            diagnostics.ignored(
                item,
                Reason::NoAddress,
                "the endpoint has no valid address and is ignored",
            );
            return None;
        }

        let conditions = item.get("conditions");
        let condition =
            |key, diagnostics: &mut Diagnostics| conditions.as_ref()?.get(key)?.bool(diagnostics);
        // Kubernetes asks consumers to treat an unknown state as ready.
        let ready = condition("ready", diagnostics).unwrap_or(true);

        let hints = item.member("hints");
        let zone = |hint: &Field<'_>, diagnostics: &mut Diagnostics| {
            hint.text_of("name", diagnostics).map(str::to_owned)
        };
        let zones = hints.list_of("forZones", diagnostics, zone);

        Some(Self {
            pod: optional_text(&item.member("targetRef"), "name", diagnostics),
            targets_pod: item.element().text_at(["targetRef", "kind"]) == Some("Pod"),
            zones,
            addresses,
            ready,
            // As the Kubernetes API specifies, an unknown `serving` is true, and an unknown
            // `terminating` is false.
            serving: condition("serving", diagnostics).unwrap_or(true),
            terminating: condition("terminating", diagnostics).unwrap_or(false),
        })
    }
}
