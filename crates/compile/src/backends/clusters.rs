//! Endpoints of backends, from EndpointSlices or an ExternalName.
//!
//! A backend without endpoints is kept as an empty cluster with the reason, so that requests get 503 with an
//! explanation. Each Ingress that uses it gets a diagnostic.

mod backend_warnings;
pub mod not_ready;
mod shared;
mod zones;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity, quoted};
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::balancing::{Balancing, SharedByIngresses};
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, Endpoint};
use portcullis_snapshot::backends::endpoint_health::HealthCheck;
use portcullis_snapshot::routing::hosts::BackendProtocol;
use portcullis_store::objects::{
    EndpointPort, EndpointSlice, ObjectName, PortProtocol, Service, ServiceKind, ServicePort,
    ServicePortRef,
};
use portcullis_store::routes::streams::{StreamService, StreamServices};
use portcullis_store::routes::{RouteSet, RuleField, ServiceBackend};
use portcullis_store::{Store, annotations};

use super::external_names;
use crate::routing::classes::Classes;

/// Limit for the Ingresses with a diagnostic about the same backend. The last one mentions the number of the others.
const MAX_DIAGNOSTICS: usize = 100;

/// Each port of a Service has its own endpoints. The port at position N may have an Nth of this many.
const MAX_ENDPOINTS: usize = 100_000;
/// The position of the ports of a Service that lists none.
const UNLISTED_POSITION: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BackendProblem {
    severity: Severity,
    reason: Reason,
    /// Text for error pages and logs.
    unavailable: &'static str,
    /// Text for the diagnostic.
    message: String,
}

impl BackendProblem {
    fn error(reason: Reason, unavailable: &'static str, message: String) -> Self {
        Self {
            severity: Severity::Error,
            reason,
            unavailable,
            message,
        }
    }

    /// The diagnostic for a TCP or UDP service with this backend.
    pub fn of_service(&self, listed: &StreamServices, service: &StreamService) -> Diagnostic {
        listed.about(service, self.severity, self.reason, self.message.clone())
    }
}

/// The cluster is `None` if no served Ingress, no TCP service and no route of the Gateway API uses the backend.
pub(crate) fn compile_cluster(
    store: &Store,
    classes: &Classes,
    settings: &Settings,
    key: &ClusterKey,
    previous: Option<&Arc<Cluster>>,
) -> (Option<Arc<Cluster>>, Vec<Diagnostic>) {
    let uses = |set: &&Arc<RouteSet>| mention(set, key, settings).is_some();
    let filed = key.reached(false);
    let users = store.routes_to(&filed);
    let mut users = users
        .filter(|set| classes.serves(set))
        .filter(uses)
        .peekable();
    let setting = of_settings(settings)
        .find(|(_, named)| named == key)
        .map(|(setting, _)| setting);
    let backend = backend_of(key);
    let mut services = tcp_services_to(store, &backend, key.by_service).peekable();
    let is_used = setting.is_some() || store.gateways().uses(key);
    if users.peek().is_none() && services.peek().is_none() && !is_used {
        return (None, Vec::new());
    }
    let (check, mut diagnostics) = health_check(store, settings, key, users.peek().copied());
    let service = store.service(&key.service);
    diagnostics.extend(service.into_iter().flat_map(|it| {
        annotations::balancing(&it.metadata.name, &it.metadata.annotations, settings).1
    }));
    let shared = settings
        .is_nginx()
        .then(|| shared::of(store, classes, settings, key))
        .flatten();
    match build(
        store,
        settings,
        key,
        PortProtocol::Tcp,
        ForRequests { check, shared },
        previous,
    ) {
        (cluster, None) => {
            if let Some((problem, affects)) = backend_warnings::about(&cluster, settings) {
                let affected = users.filter(|set| affects(set)).take(MAX_DIAGNOSTICS);
                diagnostics
                    .extend(affected.filter_map(|set| problem_of(set, key, settings, &problem)));
            }
            (Some(cluster), diagnostics)
        }
        (cluster, Some(problem)) => {
            let first = users.by_ref().take(MAX_DIAGNOSTICS);
            diagnostics.extend(first.filter_map(|set| problem_of(set, key, settings, &problem)));
            let more = users.count();
            if more > 0
                && let Some(last) = diagnostics.last_mut()
            {
                last.message += &format!(" {more} more Ingresses are affected.");
            }
            // A Service of `global-auth-url` that the gateway does not watch is reached by DNS.
            let setting = setting.filter(|setting| {
                (*setting, problem.reason) != ("global-auth-url", Reason::ServiceNotFound)
            });
            diagnostics.extend(setting.map(|setting| about_setting(setting, &problem)));
            diagnostics
                .extend(services.map(|(listed, service)| problem.of_service(listed, service)));
            (Some(cluster), diagnostics)
        }
    }
}

/// The backends that settings name, each with its setting.
pub fn of_settings(
    settings: &Settings,
) -> impl Iterator<Item = (&'static str, ClusterKey)> + use<> {
    let default = settings
        .default_backend_service
        .as_ref()
        .map(ClusterKey::default_of);
    let login = settings
        .global_auth_url
        .as_deref()
        .and_then(annotations::service_of_url);
    let login = login.map(|backend| backend.cluster(false));
    [
        ("default-backend-service", default),
        ("global-auth-url", login),
    ]
    .into_iter()
    .filter_map(|(setting, key)| Some((setting, key?)))
}

fn about_setting(setting: &str, problem: &BackendProblem) -> Diagnostic {
    Diagnostic::general(
        problem.severity,
        setting,
        problem.reason,
        problem.message.clone(),
    )
}

/// The TCP services that use a backend.
fn tcp_services_to<'a>(
    store: &'a Store,
    backend: &'a ServiceBackend,
    by_service: bool,
) -> impl Iterator<Item = (&'a StreamServices, &'a StreamService)> {
    let listed = store
        .stream_services(PortProtocol::Tcp)
        .filter(|_| !by_service)
        .into_iter();
    listed.flat_map(move |listed| listed.to(backend).map(move |service| (&**listed, service)))
}

/// The backend of a UDP service and its diagnostic.
pub(crate) fn compile_datagram_cluster(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    previous: Option<&Arc<Cluster>>,
) -> (Arc<Cluster>, Option<BackendProblem>) {
    build(
        store,
        settings,
        key,
        PortProtocol::Udp,
        ForRequests::default(),
        previous,
    )
}

/// The backend of HBONE tunnels to a Service.
pub(crate) fn compile_mesh_cluster(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    previous: Option<&Arc<Cluster>>,
) -> Arc<Cluster> {
    build(
        store,
        settings,
        key,
        PortProtocol::Tcp,
        ForRequests::default(),
        previous,
    )
    .0
}

/// Health check from the annotations of the Service. The port or `set` determine the protocol.
fn health_check(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    set: Option<&Arc<RouteSet>>,
) -> (Option<HealthCheck>, Vec<Diagnostic>) {
    let Some(service) = store.service(&key.service) else {
        return (None, Vec::new());
    };
    let (check, mut diagnostics) =
        annotations::health_check(&key.service, &service.metadata.annotations, settings);
    let metadata = &service.metadata;
    diagnostics.extend(annotations::misplaced::on_service(
        &key.service,
        &metadata.annotations,
        &metadata.labels,
    ));
    let check = check.and_then(|(path, interval)| {
        let port_has_tls = match find_port(service, &key.port, PortProtocol::Tcp)? {
            Port::Listed(port) => port
                .app_protocol
                .as_deref()
                .is_some_and(|name| name.eq_ignore_ascii_case("https")),
            Port::Bare(_) => false,
        };
        let protocol = set.map(|set| set.effects.backend.protocol());
        let tls = match protocol {
            // gRPC backends may not support HTTP/1.1.
            Some(BackendProtocol::H2c | BackendProtocol::Grpcs) => {
                diagnostics.push(annotations::health_check_of_grpc(&key.service));
                return None;
            }
            Some(BackendProtocol::Https) => true,
            Some(BackendProtocol::Http1 | BackendProtocol::ClientScheme) | None => port_has_tls,
        };
        Some(HealthCheck {
            path,
            interval,
            tls,
        })
    });
    (check, diagnostics)
}

/// The options of a backend that gets HTTP requests.
#[derive(Default)]
struct ForRequests {
    check: Option<HealthCheck>,
    shared: Option<Box<SharedByIngresses>>,
}

/// Returns the previous `Arc` if nothing changed. Remaining endpoints keep their state in any case.
fn build(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    protocol: PortProtocol,
    ForRequests { check, shared }: ForRequests,
    previous: Option<&Arc<Cluster>>,
) -> (Arc<Cluster>, Option<BackendProblem>) {
    let (endpoints, problem) = match find_endpoints(store, settings, key, protocol) {
        Ok(endpoints) => (endpoints, None),
        Err(problem) => (Vec::new(), Some(problem)),
    };
    let unavailable = problem.as_ref().map(|problem| problem.unavailable);
    let balancing = store
        .service(&key.service)
        .map_or_else(Balancing::default, |service| {
            let port = find_port(service, &key.port, protocol).filter(|_| !endpoints.is_empty());
            let hints = port
                .and_then(|port| zones::hints(store, settings, &key.service, &port, &endpoints));
            Balancing {
                hints,
                shared,
                ..annotations::balancing(
                    &service.metadata.name,
                    &service.metadata.annotations,
                    settings,
                )
                .0
            }
        });
    let is_unchanged = |previous: &Cluster| {
        previous
            .endpoints
            .iter()
            .map(|endpoint| &**endpoint)
            .eq(&endpoints)
            && previous.unavailable == unavailable
            && previous.check.as_deref() == check.as_ref()
            && previous.balancing == balancing
    };
    let cluster = match previous {
        Some(previous) if is_unchanged(previous) => return (previous.clone(), problem),
        Some(previous) => previous.with_endpoints(endpoints, unavailable),
        None => {
            let endpoints: Vec<_> = endpoints.into_iter().map(Arc::new).collect();
            Cluster::new(Arc::new(key.clone()), endpoints, unavailable)
        }
    };
    (
        Arc::new(cluster.with_check(check).with_balancing(balancing)),
        problem,
    )
}

fn find_endpoints(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    protocol: PortProtocol,
) -> Result<Vec<Endpoint>, BackendProblem> {
    let name = || quoted(&key.service.name);
    let Some(service) = store.service(&key.service) else {
        let message = format!(
            "Service {} does not exist in namespace {}.{}",
            name(),
            quoted(&key.service.namespace),
            if settings.source.capabilities().shared {
                ""
            } else {
                backend_warnings::DEFINE_SERVICE
            }
        );
        return Err(BackendProblem::error(
            Reason::ServiceNotFound,
            "the Service does not exist",
            message,
        ));
    };
    let port = find_port(service, &key.port, protocol).ok_or_else(|| {
        let port = match &key.port {
            ServicePortRef::Number(port) => port.to_string(),
            ServicePortRef::Name(port) => quoted(port),
            ServicePortRef::First => "at all".into(),
        };
        let message = format!(
            "Service {} has no port {port}; its ports are: {}.",
            name(),
            ports_of(service, protocol)
        );
        BackendProblem::error(
            Reason::ServicePortNotFound,
            "the Service has no such port",
            message,
        )
    })?;
    match &service.kind {
        ServiceKind::ExternalName(target) => {
            let port = port.number_of_external_name();
            let endpoint = match external_names::endpoint(target, port, settings) {
                Ok(Endpoint::Unix(_)) if protocol == PortProtocol::Udp => {
                    Err(external_names::ExternalNameError::SocketForDatagrams)
                }
                other => other,
            };
            let endpoint = endpoint.map_err(|error| {
                let message = format!(
                    "The externalName {} of Service {} is not allowed: {error}.",
                    quoted(target),
                    name()
                );
                BackendProblem::error(
                    Reason::ExternalNameRefused,
                    "the externalName of the Service is not allowed",
                    message,
                )
            })?;
            Ok(vec![endpoint])
        }
        ServiceKind::Cluster => {
            let guarded = settings.source.capabilities().shared;
            // Headless Services have no address: their endpoints are used instead.
            let own = service
                .addresses
                .iter()
                .find(|address| !guarded || is_pod_address(address));
            if let (true, Some(address)) = (key.by_service, own) {
                return Ok(vec![Endpoint::Address(SocketAddr::new(
                    *address,
                    port.number(),
                ))]);
            }
            check_size(store, service, &port)?;
            let slices = store.endpoint_slices_of(&key.service);
            let found = addresses(slices, &port, guarded);
            if found.is_empty() {
                return Err(BackendProblem {
                    severity: Severity::Warning,
                    reason: Reason::NoEndpoints,
                    unavailable: "the Service has no ready endpoint",
                    message: no_endpoints(store, &key.service, &port, guarded),
                });
            }
            Ok(found.into_iter().map(Endpoint::Address).collect())
        }
    }
}

#[derive(Clone, Copy)]
enum Port<'a> {
    Listed(&'a ServicePort),
    /// The Service lists no ports, as is allowed for headless Services and ExternalName.
    Bare(u16),
}

impl Port<'_> {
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

/// By number or name, otherwise by `targetPort`, as in ingress-nginx.
fn find_port<'a>(
    service: &'a Service,
    wanted: &ServicePortRef,
    protocol: PortProtocol,
) -> Option<Port<'a>> {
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
    let listed = ports().find(by_port).or_else(|| ports().find(by_target));
    match (listed, wanted) {
        (Some(port), _) => Some(Port::Listed(port)),
        (None, ServicePortRef::Number(number @ 1..)) if service.ports.is_empty() => {
            Some(Port::Bare(*number))
        }
        // A socket has no ports, so any number does.
        (None, ServicePortRef::First) if matches!(&service.kind, ServiceKind::ExternalName(name) if name.starts_with("unix:")) => {
            Some(Port::Bare(80))
        }
        (None, _) => None,
    }
}

/// Depends only on the Service and its slices, so that no route of another namespace can make a port fail.
fn check_size(store: &Store, service: &Service, port: &Port) -> Result<(), BackendProblem> {
    let position = match port {
        Port::Listed(port) => {
            let others = service
                .ports
                .iter()
                .filter(|other| other.protocol == port.protocol);
            1 + others
                .take_while(|other| !std::ptr::eq(*other, *port))
                .count()
        }
        Port::Bare(_) => UNLISTED_POSITION,
    };
    let name = &service.metadata.name;
    let limit = MAX_ENDPOINTS / position;
    let mut counts = store.endpoint_slices_of(name).flat_map(|slice| {
        let ports = slice_ports(slice, port).len();
        slice
            .endpoints
            .iter()
            .take_while(move |_| ports > 0)
            .map(move |endpoint| ports * endpoint.addresses.len())
    });
    counts.try_fold(limit, usize::checked_sub).map(drop).ok_or_else(|| {
        let message = format!(
            "Port {} of Service {} has more than {limit} endpoints: the port at position N of spec.ports may \
 have {MAX_ENDPOINTS} / N. List the port earlier, or give it a Service of its own.",
            port.number(),
            quoted(&name.name)
        );
        BackendProblem::error(Reason::TooManyEndpoints, "the Service has too many endpoints", message)
    })
}

/// Ready endpoints; if there are none, those that still serve while they terminate. Sorted and without duplicates:
/// several slices may have the same endpoint.
fn addresses<'a>(
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>>,
    port: &Port,
    guarded: bool,
) -> Vec<SocketAddr> {
    let mut ready = Vec::new();
    let mut terminating = Vec::new();
    for slice in slices {
        let ports = slice_ports(slice, port);
        for endpoint in &slice.endpoints {
            let group = match (endpoint.ready, endpoint.serving && endpoint.terminating) {
                (true, _) => &mut ready,
                (false, true) => &mut terminating,
                (false, false) => continue,
            };
            let usable = endpoint
                .addresses
                .iter()
                .filter(|address| !guarded || is_pod_address(address));
            group.extend(
                usable
                    .flat_map(|address| ports.iter().map(|port| SocketAddr::new(*address, *port))),
            );
        }
    }
    let mut all = if ready.is_empty() { terminating } else { ready };
    all.sort();
    all.dedup();
    all
}

/// Container ports of a Service port in a slice, which has them under the name of the Service port.
fn slice_ports(slice: &EndpointSlice, port: &Port) -> Vec<u16> {
    let (name, protocol) = match port {
        Port::Bare(number) => return vec![*number],
        Port::Listed(port) => (port.name.as_deref().unwrap_or(""), port.protocol),
    };
    let is_it = |port: &&EndpointPort| {
        port.name.as_deref().unwrap_or("") == name && port.protocol == protocol
    };
    let ports = slice.ports.iter().filter(is_it);
    ports
        .filter_map(|port| port.port)
        .filter(|port| *port != 0)
        .collect()
}

/// The API server rejects other addresses too. EndpointSlices must not give access to services that only the gateway's
/// machine can reach (CVE-2021-25740).
fn is_pod_address(address: &IpAddr) -> bool {
    !external_names::is_local(address)
}

fn no_endpoints(store: &Store, service: &ObjectName, port: &Port, in_cluster: bool) -> String {
    let name = quoted(&service.name);
    let mut slices = store.endpoint_slices_of(service).peekable();
    if slices.peek().is_none() {
        let advice = if in_cluster {
            ""
        } else {
            backend_warnings::DEFINE_ENDPOINTS
        };
        return format!("Service {name} has no EndpointSlice.{advice}");
    }
    if slices.all(|slice| slice_ports(slice, port).is_empty()) {
        return match port {
            Port::Listed(ServicePort {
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
        .take(10)
        .map(|port| match &port.name {
            Some(name) => format!("{} ({})", port.port, quoted(name)),
            None => port.port.to_string(),
        });
    match ports.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "none".into(),
        ports => ports,
    }
}

fn problem_of(
    set: &RouteSet,
    key: &ClusterKey,
    settings: &Settings,
    problem: &BackendProblem,
) -> Option<Diagnostic> {
    let field = match mention(set, key, settings)? {
        Mention::Annotation(name) => annotations::field_in(set, name, settings),
        Mention::Rule(field @ RuleField::Path { .. }) => format!("{field}.backend.service"),
        Mention::Rule(field @ RuleField::DefaultBackend) => format!("{field}.service"),
    };
    Some(Diagnostic::new(
        problem.severity,
        set.object(),
        field,
        problem.reason,
        problem.message.clone(),
    ))
}

enum Mention {
    Annotation(&'static str),
    Rule(RuleField),
}

/// The first reference of a route set to this backend.
fn mention(set: &RouteSet, key: &ClusterKey, settings: &Settings) -> Option<Mention> {
    let effects = &set.effects;
    let backend = backend_of(key);
    if key.port == ServicePortRef::First {
        let is_it = !key.by_service && effects.backend.fallback.as_ref() == Some(&key.service);
        return is_it.then_some(Mention::Annotation("default-backend"));
    }
    let by_service = effects
        .backend
        .by_service
        .unwrap_or(settings.service_upstream);
    if let Some(rule) = set
        .first_rule_to(&backend)
        .filter(|_| by_service == key.by_service)
    {
        return Some(Mention::Rule(rule.field));
    }
    let (name, _) = effects
        .other_services()
        .find(|(_, to)| !key.by_service && **to == backend)?;
    Some(Mention::Annotation(name))
}

fn backend_of(key: &ClusterKey) -> ServiceBackend {
    ServiceBackend {
        service: key.service.clone(),
        port: key.port.clone(),
    }
}
