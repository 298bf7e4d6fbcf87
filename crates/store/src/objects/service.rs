//! Decoding of a Service: its type, addresses and ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use portcullis_base::diagnostics::Reason;
use portcullis_base::names::host_for_lookup;
use portcullis_base::names::socket::{folder_path, socket_path};

use super::field::quoted;
use super::ingress::decode_port_ref;
use super::{DecodeObject, Diagnostics, Element, Field, Metadata, PortProtocol, ServicePortRef};

/// `v1 Service`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub metadata: Metadata,
    pub kind: ServiceKind,
    /// `spec.clusterIPs` in canonical form. Empty for headless Services.
    pub addresses: Vec<IpAddr>,
    /// `spec.externalIPs`, and the addresses of its load balancer.
    pub external: Vec<IpAddr>,
    pub ports: Vec<ServicePort>,
    /// `internalTrafficPolicy: Local`: pods reach only the endpoints on their own node.
    pub is_node_local: bool,
    /// The Service has a selector, so Kubernetes lists its ready pods as endpoints.
    pub selects_pods: bool,
    /// `sessionAffinity: ClientIP`: a client address keeps its endpoint.
    pub has_client_affinity: bool,
}

/// Whether a Service has endpoints or is an alias for an external name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceKind {
    /// All other types, including headless Services.
    Cluster,
    /// `type: ExternalName`, with a hostname (including any trailing dot) or with `unix:` and a
    /// path.
    ExternalName(String),
}

/// An entry of `spec.ports`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServicePort {
    pub name: Option<String>,
    pub port: u16,
    pub protocol: PortProtocol,
    /// `targetPort`.
    pub target: Option<ServicePortRef>,
    /// `appProtocol`, such as `kubernetes.io/h2c`.
    pub app_protocol: Option<String>,
}

impl DecodeObject for Service {
    /// Decodes a Service, ignoring invalid ports.
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        // A Service without `spec` is still returned, so it replaces the last version.
        let Some(spec) = object.get("spec") else {
            let message = "the Service has no spec and therefore no ports";
            diagnostics.warning(object, Reason::MissingField, message);
            return Some(Self {
                metadata,
                kind: ServiceKind::Cluster,
                addresses: Vec::new(),
                external: Vec::new(),
                ports: Vec::new(),
                is_node_local: false,
                selects_pods: false,
                has_client_affinity: false,
            });
        };

        let kind = match spec.text_of("type", diagnostics) {
            Some("ExternalName") => {
                // Unlike a missing `spec`, an invalid name is an error that makes this version
                // unusable, so requests still go to the last good one. If there is none, they fail
                // as for a Service that does not exist.
                ServiceKind::ExternalName(decode_external_name(&spec, diagnostics)?)
            }
            // NodePort and LoadBalancer are reached through their endpoints, like ClusterIP. An
            // unknown type is treated the same, so its requests fail if it has no endpoints.
            _ => ServiceKind::Cluster,
        };
        let ports = spec.list_of("ports", diagnostics, ServicePort::decode);
        let addresses = decode_addresses(&spec, diagnostics);
        let external = decode_external(object);

        // Kubernetes ignores an empty selector, and that of an ExternalName Service.
        let selects_pods = kind == ServiceKind::Cluster
            && matches!(spec.element().get("selector"), Some(Element::Map(labels)) if !labels.is_empty());
        Some(Self {
            metadata,
            kind,
            addresses,
            external,
            ports,
            is_node_local: spec.element().get_str("internalTrafficPolicy") == Some("Local"),
            selects_pods,
            has_client_affinity: spec.element().get_str("sessionAffinity") == Some("ClientIP"),
        })
    }
}

/// Reads `clusterIP` and `clusterIPs`. The API server sets both, but a manifest may have only one.
/// For headless Services, the value is the string `None`.
fn decode_addresses(spec: &Field<'_>, diagnostics: &mut Diagnostics) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    let mut seen = BTreeSet::new();
    let mut read = |field: &Field<'_>, diagnostics: &mut Diagnostics| {
        // Text that is not an address, such as `None`, is skipped without a diagnostic. If no
        // address is left, the Service counts as headless, and `service-upstream` uses its
        // endpoints.
        let address = field
            .text(diagnostics)
            .and_then(|text| text.parse::<IpAddr>().ok());
        let address = address.map(|address| address.to_canonical());
        addresses.extend(address.filter(|address| seen.insert(*address)));
    };

    if let Some(field) = spec.get("clusterIP") {
        read(&field, diagnostics);
    }
    if let Some(list) = spec.get("clusterIPs") {
        for item in list.items(diagnostics) {
            read(&item, diagnostics);
        }
    }
    addresses
}

/// Returns the external IPs and the load balancer's IPs. Other values are ignored.
fn decode_external(service: &Field<'_>) -> Vec<IpAddr> {
    let ignored = &mut Diagnostics::new();
    let spec = service.member("spec");
    let status = service.member("status");
    let mut external = spec.list_of("externalIPs", ignored, |item, ignored| {
        item.address(ignored)
    });
    let balancer = status.member("loadBalancer");
    external.extend(balancer.list_of("ingress", ignored, |item, ignored| {
        item.get("ip")?.address(ignored)
    }));
    external
}

/// Decodes `spec.externalName`: a host name, an IP address, `unix:PATH` or `files:PATH`.
fn decode_external_name(spec: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<String> {
    let missing = "a Service of type ExternalName requires spec.externalName";
    let field = spec.require("externalName", missing, diagnostics)?;
    let name = field.text(diagnostics)?;

    if folder_path(name).is_some() {
        return Some(name.to_owned());
    }
    if let Some(path) = socket_path(name) {
        if let Err(error) = path {
            let message = format!("{}: {error}", quoted(name));
            diagnostics.error(&field, Reason::InvalidHost, message);
            return None;
        }
        return Some(name.to_owned());
    }

    match host_for_lookup(name) {
        // A name with a port is rejected, because the port would be dropped silently. The colons of
        // an IPv6 literal in brackets are not a port, and a port after it is not detected.
        Ok(host) if !name.contains(':') || name.starts_with('[') => Some(host),
        // An IPv6 address without brackets contains colons, but no port.
        _ if name.parse::<IpAddr>().is_ok() => Some(name.to_owned()),
        _ => {
            let advice = match name {
                _ if name.starts_with('/') => {
                    ": for a Unix socket, write unix: in front of the path"
                }
                _ if name.contains([':', '/']) => {
                    ": write only the host here, and the port in the backend of the rule"
                }
                _ => "",
            };
            let message = format!("{} is not a host name or IP address{advice}", quoted(name));
            diagnostics.error(&field, Reason::InvalidHost, message);
            None
        }
    }
}

/// Returns a port's protocol, or `None` if the gateway does not serve that protocol.
pub(super) fn decode_protocol(
    port: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<PortProtocol> {
    match port.text_of("protocol", diagnostics) {
        None | Some("" | "TCP") => Some(PortProtocol::Tcp),
        Some("UDP") => Some(PortProtocol::Udp),
        Some(_) => None,
    }
}

impl ServicePort {
    fn decode(item: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<Self> {
        let port = item.require("port", "the port has no number", diagnostics)?;
        // A port for another protocol, such as SCTP, is valid in Kubernetes. The gateway cannot use
        // it, so it is left out without a diagnostic.
        let protocol = decode_protocol(item, diagnostics)?;
        Some(Self {
            name: optional_text(item, "name", diagnostics),
            port: port.port(diagnostics)?,
            protocol,
            target: item
                .get("targetPort")
                // The API server replaces an empty name or 0 with the value of `port`.
                .filter(|field| field.element().text_at([]) != Some(""))
                .filter(|field| *field.element() != Element::Integer(0))
                .and_then(|field| decode_port_ref(&field, diagnostics)),
            app_protocol: optional_text(item, "appProtocol", diagnostics),
        })
    }
}

/// Reads an optional string. An empty string counts as missing.
pub(super) fn optional_text(
    port: &Field<'_>,
    key: &str,
    diagnostics: &mut Diagnostics,
) -> Option<String> {
    port.text_of(key, diagnostics)
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
}
