//! The endpoints of one Service port, from the Service's EndpointSlices or its ExternalName.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Finding, Reason, Repair, quoted};
use portcullis_base::names::kind::Kind;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::{ClusterKey, Endpoint};
use portcullis_store::Store;
use portcullis_store::objects::{
    EndpointPort, EndpointSlice, ObjectName, PortProtocol, Service, ServiceKind, ServicePort,
    ServicePortRef,
};

use super::{BackendProblem, backend_warnings};
use crate::backends::external_names::{self, ExternalNameError};

/// Each Service port has its own endpoints. The port at position N may have an Nth of this number.
const MAX_ENDPOINTS: usize = 100_000;
/// The position that is assumed for a port if the Service lists no ports.
const UNLISTED_POSITION: usize = 100;
/// Kubernetes allows one cluster IP per address family.
const MAX_CLUSTER_IPS: usize = 2;
/// The maximum number of Service ports that one message lists.
const MAX_SHOWN_PORTS: usize = 10;

/// A backend's endpoints, sorted.
#[derive(Default)]
pub(super) struct BackendEndpoints {
    /// The ready endpoints or, if there are none, the terminating ones that still serve.
    pub active: Vec<Endpoint>,
    /// The ready endpoints and the terminating ones that still serve, if there are both kinds.
    pub with_terminating: Option<Vec<Endpoint>>,
}

impl From<Vec<Endpoint>> for BackendEndpoints {
    fn from(active: Vec<Endpoint>) -> Self {
        Self {
            active,
            with_terminating: None,
        }
    }
}

/// Finds the endpoints of a backend. The result is never empty; an error explains why there is no
/// endpoint.
pub(super) fn find_endpoints(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    protocol: PortProtocol,
) -> Result<BackendEndpoints, BackendProblem> {
    let Some(service) = store.service(&key.service) else {
        return Err(service_not_found(&key.service, settings));
    };
    let Some(port) = find_port(service, &key.port, protocol) else {
        return Err(port_not_found(service, key, protocol));
    };
    if let ServiceKind::ExternalName(target) = &service.kind {
        let endpoint = external_endpoint(&key.service, target, port, protocol, settings)?;
        return Ok(vec![endpoint].into());
    }

    // With `service-upstream`, the cluster IPs are the endpoints. A headless Service has none, so
    // its pods are used instead.
    if key.by_service {
        let mut cluster_ips: Vec<_> = service
            .addresses
            .iter()
            // In a cluster, a tenant's Service must not lead to addresses that only the gateway's
            // machine can reach.
            .filter(|address| is_allowed(address, settings))
            .take(MAX_CLUSTER_IPS)
            .map(|address| Endpoint::Address(SocketAddr::new(*address, port.number())))
            .collect();
        cluster_ips.sort();
        if !cluster_ips.is_empty() {
            return Ok(cluster_ips.into());
        }
    }

    check_size(store, service, &port)?;
    let found = addresses(store.endpoint_slices_of(&key.service), &port, settings);
    if found.active.is_empty() {
        let detail = no_endpoints(store, &key.service, &port, settings);
        return Err(BackendProblem {
            finding: Finding::warning(Reason::NoEndpoints, detail)
                .with_effect(Effect::UNAVAILABLE)
                .with_repair(Repair::AddEndpoint(key.service.clone())),
            unavailable: "the Service has no ready endpoint",
        });
    }
    Ok(found)
}

/// Returns the only endpoint of an ExternalName Service, if the gateway may connect to `target`.
fn external_endpoint(
    service: &ObjectName,
    target: &str,
    port: BackendPort<'_>,
    protocol: PortProtocol,
    settings: &Settings,
) -> Result<Endpoint, BackendProblem> {
    let error = match external_names::endpoint(target, port.number_of_external_name(), settings) {
        Ok(Endpoint::Unix(_) | Endpoint::Folder(_)) if protocol == PortProtocol::Udp => {
            ExternalNameError::SocketForDatagrams
        }
        Ok(endpoint) => return Ok(endpoint),
        Err(error) => error,
    };

    let message = format!(
        "The externalName {} of Service {} is not allowed: {error}.",
        quoted(target),
        quoted(&service.name)
    );
    Err(BackendProblem::error(
        Reason::ExternalNameRefused,
        "the Service's externalName is not allowed",
        message,
    ))
}

fn service_not_found(service: &ObjectName, settings: &Settings) -> BackendProblem {
    let mut message = format!(
        "Service {} does not exist in namespace {}.",
        quoted(&service.name),
        quoted(&service.namespace)
    );
    if !settings.source.capabilities().shared {
        message += backend_warnings::DEFINE_SERVICE;
    }
    let mut problem = BackendProblem::error(
        Reason::ServiceNotFound,
        "the Service does not exist",
        message,
    );
    problem.finding.repair = Repair::create(Kind::Service, service);
    problem
}

fn port_not_found(service: &Service, key: &ClusterKey, protocol: PortProtocol) -> BackendProblem {
    let port = match &key.port {
        ServicePortRef::Number(port) => port.to_string(),
        ServicePortRef::Name(port) => quoted(port),
        ServicePortRef::First => "at all".into(),
    };
    let message = format!(
        "Service {} has no port {port}; its ports are: {}.",
        quoted(&key.service.name),
        ports_of(service, protocol)
    );
    BackendProblem::error(
        Reason::ServicePortNotFound,
        "the Service has no such port",
        message,
    )
}

/// The Service port that a backend refers to.
#[derive(Clone, Copy)]
pub(super) enum BackendPort<'a> {
    Listed(&'a ServicePort),
    /// The Service lists no ports, which is allowed for headless and ExternalName Services.
    Bare(u16),
}

impl<'a> BackendPort<'a> {
    pub fn name(self) -> Option<&'a str> {
        match self {
            Self::Listed(port) => port.name.as_deref(),
            Self::Bare(_) => None,
        }
    }

    pub fn is_https(self) -> bool {
        let Self::Listed(port) = self else {
            return false;
        };
        let protocol = port.app_protocol.as_deref();
        protocol.is_some_and(|name| name.eq_ignore_ascii_case("https"))
    }

    fn number(self) -> u16 {
        match self {
            Self::Listed(port) => port.port,
            Self::Bare(port) => port,
        }
    }

    fn number_of_external_name(self) -> u16 {
        match self {
            Self::Listed(ServicePort {
                target: Some(ServicePortRef::Number(target)),
                ..
            }) => *target,
            Self::Listed(_) | Self::Bare(_) => self.number(),
        }
    }
}

/// Returns the number in `spec.ports` of the TCP port that a route refers to.
pub fn tcp_service_port(service: &Service, wanted: &ServicePortRef) -> Option<u16> {
    match find_port(service, wanted, PortProtocol::Tcp)? {
        BackendPort::Listed(port) => Some(port.port),
        BackendPort::Bare(_) => None,
    }
}

/// Finds a port by number or name, and otherwise by `targetPort`, as ingress-nginx does.
pub(super) fn find_port<'a>(
    service: &'a Service,
    wanted: &ServicePortRef,
    protocol: PortProtocol,
) -> Option<BackendPort<'a>> {
    // A name that consists of digits also matches the port with that number. `parse` also accepts
    // forms such as `+80` and `080`, so only the number's usual spelling counts.
    let as_number = match wanted {
        ServicePortRef::Name(name) => name
            .parse::<u16>()
            .ok()
            .filter(|number| number.to_string() == **name),
        _ => None,
    };
    let by_port = |port: &&ServicePort| match wanted {
        ServicePortRef::Number(number) => port.port == *number,
        ServicePortRef::Name(name) => {
            port.name.as_deref() == Some(name) || Some(port.port) == as_number
        }
        ServicePortRef::First => true,
    };
    let by_target = |port: &&ServicePort| port.target.as_ref() == Some(wanted);

    let ports = || {
        service
            .ports
            .iter()
            .filter(|port| port.protocol == protocol)
    };
    if let Some(port) = ports().find(by_port).or_else(|| ports().find(by_target)) {
        return Some(BackendPort::Listed(port));
    }

    match (wanted, &service.kind) {
        // Headless and ExternalName Services need not list ports, so any number is accepted, except
        // 0, which cannot be connected to.
        (ServicePortRef::Number(number @ 1..), _) if service.ports.is_empty() => {
            Some(BackendPort::Bare(*number))
        }
        // A Unix socket has no ports, so any number will do.
        (ServicePortRef::First, ServiceKind::ExternalName(name)) if name.starts_with("unix:") => {
            Some(BackendPort::Bare(80))
        }
        _ => None,
    }
}

/// Fails if a port has too many endpoints. The limit shrinks with the port's position, which bounds
/// the total for a Service with many ports. The result depends only on the Service and its slices,
/// so a route in another namespace cannot make a port fail.
pub(super) fn check_size(
    store: &Store,
    service: &Service,
    port: &BackendPort,
) -> Result<(), BackendProblem> {
    let position = match port {
        BackendPort::Listed(port) => {
            let others = service
                .ports
                .iter()
                .filter(|other| other.protocol == port.protocol);
            1 + others
                .take_while(|other| !std::ptr::eq(*other, *port))
                .count()
        }
        // A Service that lists no ports accepts any number, so each is treated as a port far down
        // the list.
        BackendPort::Bare(_) => UNLISTED_POSITION,
    };
    let name = &service.metadata.name;
    let limit = MAX_ENDPOINTS / position;

    let mut count = 0;
    for slice in store.endpoint_slices_of(name) {
        let ports = slice_ports(slice, port).len();

        // This slice only serves the Service's other ports.
        if ports == 0 {
            continue;
        }
        for endpoint in &slice.endpoints {
            count += ports * endpoint.addresses.len();
            if count > limit {
                return Err(too_many_endpoints(name, port, limit));
            }
        }
    }
    Ok(())
}

fn too_many_endpoints(service: &ObjectName, port: &BackendPort, limit: usize) -> BackendProblem {
    let message = format!(
        "Port {} of Service {} has more than {limit} endpoints: the port at position N of \
         spec.ports may have {MAX_ENDPOINTS} / N. List the port earlier, or give it a Service of \
         its own.",
        port.number(),
        quoted(&service.name)
    );
    BackendProblem::error(
        Reason::TooManyEndpoints,
        "the Service has too many endpoints",
        message,
    )
}

/// Returns the endpoints that serve. They are deduplicated, because several slices may list the
/// same endpoint.
fn addresses<'a>(
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>>,
    port: &BackendPort,
    settings: &Settings,
) -> BackendEndpoints {
    let mut ready = Vec::new();
    let mut terminating = Vec::new();
    for slice in slices {
        let ports = slice_ports(slice, port);
        for endpoint in &slice.endpoints {
            let group = if endpoint.ready {
                &mut ready
            } else if endpoint.serving && endpoint.terminating {
                &mut terminating
            } else {
                continue;
            };
            for address in &endpoint.addresses {
                // In a cluster, a tenant's EndpointSlice must not lead to addresses that only the
                // gateway's machine can reach (CVE-2021-25740).
                if is_allowed(address, settings) {
                    group.extend(ports.iter().map(|port| SocketAddr::new(*address, *port)));
                }
            }
        }
    }

    if ready.is_empty() {
        return sorted(terminating).into();
    }
    let has_terminating = !terminating.is_empty();
    BackendEndpoints {
        with_terminating: has_terminating.then(|| sorted([&*ready, &terminating].concat())),
        active: sorted(ready),
    }
}

fn sorted(mut addresses: Vec<SocketAddr>) -> Vec<Endpoint> {
    addresses.sort();
    addresses.dedup();
    addresses.into_iter().map(Endpoint::Address).collect()
}

/// Returns the container ports for a Service port. A slice lists them under the Service port's
/// name.
pub(super) fn slice_ports(slice: &EndpointSlice, port: &BackendPort) -> Vec<u16> {
    let (name, protocol) = match port {
        BackendPort::Bare(number) => return vec![*number],
        BackendPort::Listed(port) => (port.name.as_deref().unwrap_or(""), port.protocol),
    };
    let is_same_port = |port: &&EndpointPort| {
        port.name.as_deref().unwrap_or("") == name && port.protocol == protocol
    };
    let ports = slice.ports.iter().filter(is_same_port);
    ports
        .filter_map(|port| port.port)
        .filter(|port| *port != 0)
        .collect()
}

/// Returns whether an endpoint may have this address. In a cluster, EndpointSlices must not give
/// access to services that only the gateway's machine can reach (CVE-2021-25740). The API server
/// rejects such addresses too.
fn is_allowed(address: &IpAddr, settings: &Settings) -> bool {
    !settings.source.capabilities().shared || !external_names::is_local(address)
}

/// Returns whether the Service has EndpointSlices but no pods. Kubernetes then keeps a placeholder
/// slice, which has no ports either.
pub(super) fn is_scaled_to_zero(store: &Store, service: &ObjectName) -> bool {
    let mut slices = store.endpoint_slices_of(service).peekable();
    slices.peek().is_some() && slices.all(|slice| slice.endpoints.is_empty())
}

/// Explains why a port has no endpoint.
fn no_endpoints(
    store: &Store,
    service: &ObjectName,
    port: &BackendPort,
    settings: &Settings,
) -> String {
    let name = quoted(&service.name);
    let mut slices = store.endpoint_slices_of(service).peekable();
    if slices.peek().is_none() {
        // In Kubernetes, the only `shared` source, a controller creates the slices. In a manifest
        // folder, the user must write them.
        let advice = if settings.source.capabilities().shared {
            ""
        } else {
            backend_warnings::DEFINE_ENDPOINTS
        };
        return format!("Service {name} has no EndpointSlice.{advice}");
    }

    // This comes before the port check, because a placeholder slice has no ports.
    if is_scaled_to_zero(store, service) {
        return format!(
            "Service {name} has no ready endpoint: it is scaled to zero, or selects no pod."
        );
    }

    if slices.all(|slice| slice_ports(slice, port).is_empty()) {
        // Kubernetes links a Service's port to a slice's port by name, and an unnamed one to an
        // unnamed one.
        return match port {
            BackendPort::Listed(ServicePort {
                name: Some(port), ..
            }) => {
                format!(
                    "No EndpointSlice of Service {name} has a port named {}.",
                    quoted(port)
                )
            }
            _ => format!("No EndpointSlice of Service {name} has a port without a name."),
        };
    }
    format!("Service {name} has no ready endpoint.")
}

fn ports_of(service: &Service, protocol: PortProtocol) -> String {
    let ports = service
        .ports
        .iter()
        .filter(|port| port.protocol == protocol)
        .take(MAX_SHOWN_PORTS)
        .map(|port| match &port.name {
            Some(name) => format!("{} ({})", port.port, quoted(name)),
            None => port.port.to_string(),
        });
    match ports.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "none".into(),
        ports => ports,
    }
}
