//! Clusters: the backends in use, each with its endpoints, health check and load balancing.
//!
//! A backend without endpoints is kept as an empty cluster that records the reason, so that
//! requests get 503 with an explanation. Each object that uses it gets a diagnostic.

mod backend_warnings;
mod dual_stack;
mod effects;
mod endpoints;
pub mod not_ready;
pub(super) mod problems;
pub(super) mod route_problems;
mod shared;
mod zones;

use std::sync::Arc;

pub use endpoints::tcp_service_port;
use endpoints::{BackendEndpoints, find_endpoints, find_port};
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason};
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::balancing::{Balancing, SharedByIngresses};
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, Endpoint};
use portcullis_snapshot::backends::endpoint_health::HealthCheck;
use portcullis_snapshot::routing::hosts::BackendProtocol;
use portcullis_store::objects::{PortProtocol, ServicePortRef};
use portcullis_store::routes::streams::{StreamService, StreamServices};
use portcullis_store::routes::{RouteSet, RuleField, ServiceBackend};
use portcullis_store::{Store, annotations};

use crate::routing::classes::Classes;
use crate::routing::gateways::{backend_tls, backends};

/// Why a backend cannot serve requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BackendProblem {
    /// The diagnostic, with the effect that it has on a rule without another backend.
    finding: Finding,
    /// The text for error pages and logs.
    unavailable: &'static str,
}

impl BackendProblem {
    fn error(reason: Reason, unavailable: &'static str, message: String) -> Self {
        let finding = Finding::error(reason, message).with_effect(Effect::UNAVAILABLE);
        Self {
            finding,
            unavailable,
        }
    }

    /// Returns the diagnostic for a TCP or UDP service that uses this backend.
    pub fn for_stream_service(
        &self,
        listed: &StreamServices,
        service: &StreamService,
    ) -> Diagnostic {
        listed.about(service, self.finding.clone())
    }
}

/// Compiles one backend. Returns `None` if no served Ingress, Gateway API route, setting or TCP
/// service uses it.
pub(crate) fn compile_cluster(
    store: &Store,
    classes: &Classes,
    settings: &Settings,
    key: &ClusterKey,
    previous: Option<&Arc<Cluster>>,
) -> Option<Arc<Cluster>> {
    let indexed = key.via_endpoints();
    let first_user = store
        .routes_to(&indexed)
        .find(|set| uses(set, key, classes, settings));
    let is_used = first_user.is_some()
        || store.gateways().uses(key)
        || of_settings(settings).any(|(_, named)| named == *key)
        || tcp_services_to(store, key, &backend_of(key))
            .next()
            .is_some();
    if !is_used {
        return None;
    }

    // Diagnostics are dropped here, because `problems` reports them once the routes are known.
    let (check, _) = health_check(store, settings, key, first_user);
    let shared = shared::options(store, classes, settings, key);
    let options = HttpOptions { check, shared };
    let (cluster, _) = build(store, settings, key, PortProtocol::Tcp, options, previous);
    Some(cluster)
}

/// Returns whether a served route set uses exactly this backend. The store indexes both variants of
/// a backend under the one without `service-upstream`, so its results need this filter.
fn uses(set: &RouteSet, key: &ClusterKey, classes: &Classes, settings: &Settings) -> bool {
    classes.serves(set) && first_reference(set, key, settings).is_some()
}

/// Returns the backends that the settings name, each with its setting.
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
    let login = login.map(|backend| backend.cluster());
    [
        ("default-backend-service", default),
        ("global-auth-url", login),
    ]
    .into_iter()
    .filter_map(|(setting, key)| Some((setting, key?)))
}

/// Returns the TCP services that use a backend.
fn tcp_services_to<'a>(
    store: &'a Store,
    key: &ClusterKey,
    backend: &'a ServiceBackend,
) -> impl Iterator<Item = (&'a StreamServices, &'a StreamService)> {
    // `service-upstream` does not apply to TCP services.
    let listed = if key.by_service {
        None
    } else {
        store.stream_services(PortProtocol::Tcp)
    };
    listed
        .into_iter()
        .flat_map(move |listed| listed.to(backend).map(move |service| (&**listed, service)))
}

/// Compiles the backend of a UDP service, and returns it with its problem, if any.
pub(crate) fn compile_datagram_cluster(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    previous: Option<&Arc<Cluster>>,
) -> (Arc<Cluster>, Option<BackendProblem>) {
    let options = HttpOptions::default();
    build(store, settings, key, PortProtocol::Udp, options, previous)
}

/// Compiles the backend for HBONE tunnels to a Service.
pub(crate) fn compile_mesh_cluster(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    previous: Option<&Arc<Cluster>>,
) -> Arc<Cluster> {
    let options = HttpOptions::default();
    let (cluster, _) = build(store, settings, key, PortProtocol::Tcp, options, previous);
    cluster
}

/// Builds the health check from the Service's annotations. `set` is an Ingress that uses the
/// backend, if any does.
fn health_check(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    set: Option<&Arc<RouteSet>>,
) -> (Option<HealthCheck>, Vec<Diagnostic>) {
    // A missing Service or port is reported as the backend's own problem, and has no endpoints to
    // check.
    let Some(service) = store.service(&key.service) else {
        return (None, Vec::new());
    };
    let readiness = if service.selects_pods && settings.source.capabilities().readiness {
        annotations::Readiness::OfPods
    } else {
        annotations::Readiness::Unknown
    };
    let (check, mut diagnostics) =
        annotations::health_check(&key.service, &service.metadata.annotations, readiness);

    let port = find_port(service, &key.port, PortProtocol::Tcp);
    let (Some((path, interval)), Some(port)) = (check, port) else {
        return (None, diagnostics);
    };

    let protocol = match set {
        Some(set) => Some(set.effects.backend.protocol()),
        None => backends::stated_protocol(store, key),
    };
    // Health checks use HTTP/1.1, which gRPC backends may not support.
    if protocol.is_some_and(BackendProtocol::is_http2) {
        diagnostics.push(annotations::health_check_of_grpc(&key.service));
        return (None, diagnostics);
    }

    let tls = port.is_https() || backend_tls::applying(store, &key.service, port.name()).is_some();
    (
        Some(HealthCheck {
            path,
            interval,
            tls,
        }),
        diagnostics,
    )
}

/// The options of a backend that gets HTTP requests.
#[derive(Default)]
struct HttpOptions {
    check: Option<HealthCheck>,
    shared: Option<Box<SharedByIngresses>>,
}

/// Builds a cluster, and returns the problem if it has no endpoints. The previous `Arc` is returned
/// if nothing changed. Endpoints that remain always keep their state.
fn build(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    protocol: PortProtocol,
    HttpOptions { check, shared }: HttpOptions,
    previous: Option<&Arc<Cluster>>,
) -> (Arc<Cluster>, Option<BackendProblem>) {
    let (found, problem) = match find_endpoints(store, settings, key, protocol) {
        Ok(found) => (found, None),
        Err(problem) => (BackendEndpoints::default(), Some(problem)),
    };
    let endpoints = found.active;
    let unavailable = problem.as_ref().map(|problem| problem.unavailable);

    // A folder has no requests to answer a check, so the check only opens it.
    let check = match &endpoints[..] {
        [Endpoint::Folder(_)] => Some(HealthCheck::of_folder()),
        _ => check,
    };

    let mut balancing = Balancing::default();

    // A missing Service has neither endpoints nor annotations, so the default balancing will do.
    if let Some(service) = store.service(&key.service) {
        let port = find_port(service, &key.port, protocol);
        let dual_stack = port.and_then(|port| dual_stack::pair(store, service, &port, &endpoints));

        // Zone hints choose among the port's endpoints, so without any there is nothing to
        // evaluate.
        let hints = match port {
            Some(port) if !endpoints.is_empty() => {
                zones::hints(store, settings, &key.service, &port, &endpoints)
            }
            _ => None,
        };

        // Invalid annotations are reported separately, along with the backend's other problems.
        let (stated, _) = annotations::balancing(
            &service.metadata.name,
            &service.metadata.annotations,
            settings,
        );
        balancing = Balancing {
            hints,
            dual_stack,
            shared,
            by_client_address: service.has_client_affinity,
            ..stated
        };
    }

    let is_unchanged = |previous: &Cluster| {
        let before = previous.with_terminating.iter().flat_map(|all| listed(all));
        listed(previous).eq(&endpoints)
            && before.eq(found.with_terminating.iter().flatten())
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
    let mut cluster = cluster.with_check(check).with_balancing(balancing);

    if let Some(all) = found.with_terminating {
        // The previous version knows the health of the endpoints that are no longer ready.
        let known = previous.map_or(&cluster, Arc::as_ref);
        cluster.with_terminating = Some(with_terminating(store, protocol, known, all));
    }
    (Arc::new(cluster), problem)
}

fn listed(cluster: &Cluster) -> impl Iterator<Item = &Endpoint> {
    cluster.endpoints.iter().map(Arc::as_ref)
}

/// Builds the version of a backend for the sessions of its terminating endpoints. A session has its
/// endpoint already, so zones, slow start and ejection do not apply.
fn with_terminating(
    store: &Store,
    protocol: PortProtocol,
    known: &Cluster,
    endpoints: Vec<Endpoint>,
) -> Arc<Cluster> {
    let dual_stack = store.service(&known.key.service).and_then(|service| {
        let port = find_port(service, &known.key.port, protocol)?;
        dual_stack::pair(store, service, &port, &endpoints)
    });
    let mut cluster = known.with_endpoints(endpoints, None);
    cluster.balancing.dual_stack = dual_stack;
    Arc::new(cluster)
}

enum BackendReference {
    Annotation(&'static str),
    Rule(RuleField),
}

/// Returns the first place where a route set refers to this backend.
fn first_reference(
    set: &RouteSet,
    key: &ClusterKey,
    settings: &Settings,
) -> Option<BackendReference> {
    let effects = &set.effects;
    let backend = backend_of(key);
    // Only the `default-backend` annotation names a Service without a port.
    if key.port == ServicePortRef::First {
        let is_fallback =
            !key.by_service && effects.backend.fallback.as_ref() == Some(&key.service);
        return is_fallback.then_some(BackendReference::Annotation("default-backend"));
    }

    let by_service = effects
        .backend
        .by_service
        .unwrap_or(settings.service_upstream);
    if by_service == key.by_service
        && let Some(rule) = set.first_rule_to(&backend)
    {
        return Some(BackendReference::Rule(rule.field));
    }

    // `service-upstream` only applies to rules, so annotations always use the endpoints.
    let (name, _) = effects
        .other_services()
        .find(|(_, to)| !key.by_service && **to == backend)?;
    Some(BackendReference::Annotation(name))
}

fn backend_of(key: &ClusterKey) -> ServiceBackend {
    ServiceBackend {
        service: key.service.clone(),
        port: key.port.clone(),
    }
}
