//! Clusters: the backends in use, each with its endpoints, health check and load balancing.
//!
//! A backend without endpoints is kept as an empty cluster with the reason, so that requests get
//! 503 with an explanation. Each Ingress that uses it gets a diagnostic.

mod backend_warnings;
mod endpoints;
pub mod not_ready;
mod shared;
mod twins;
mod zones;

use std::sync::Arc;

pub(crate) use endpoints::tcp_service_port;
use endpoints::{find_endpoints, find_port, is_scaled_to_zero};
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason, Severity};
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::balancing::{Balancing, SharedByIngresses};
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
use portcullis_snapshot::backends::endpoint_health::HealthCheck;
use portcullis_snapshot::routing::hosts::BackendProtocol;
use portcullis_store::objects::{PortProtocol, ServicePortRef};
use portcullis_store::routes::streams::{StreamService, StreamServices};
use portcullis_store::routes::{Role, RouteSet, RuleField, ServiceBackend};
use portcullis_store::{Store, annotations};

use crate::access::service_annotations;
use crate::routing::classes::Classes;

/// Limit for the Ingresses with a diagnostic about the same backend. The last one mentions the
/// number of the others.
const MAX_DIAGNOSTICS: usize = 100;

/// Why a backend cannot serve requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BackendProblem {
    /// Its effect is that on a rule which has no other backend.
    finding: Finding,
    /// Text for error pages and logs.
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

    /// The diagnostic for a TCP or UDP service with this backend.
    pub fn of_service(&self, listed: &StreamServices, service: &StreamService) -> Diagnostic {
        listed.about(service, self.finding.clone())
    }
}

/// The cluster is `None` if no served Ingress, no TCP service and no route of the Gateway API uses
/// the backend.
pub(crate) fn compile_cluster(
    store: &Store,
    classes: &Classes,
    settings: &Settings,
    key: &ClusterKey,
    previous: Option<&Arc<Cluster>>,
) -> (Option<Arc<Cluster>>, Vec<Diagnostic>) {
    // The store indexes both variants of a backend under the one without `service-upstream`.
    let indexed = key.via_endpoints();
    let mut users = store
        .routes_to(&indexed)
        .filter(|set| classes.serves(set) && mention(set, key, settings).is_some())
        .peekable();
    let setting = of_settings(settings)
        .find(|(_, named)| named == key)
        .map(|(setting, _)| setting);
    let backend = backend_of(key);
    let mut services = tcp_services_to(store, key, &backend).peekable();
    let is_used = setting.is_some() || store.gateways().uses(key);
    if users.peek().is_none() && services.peek().is_none() && !is_used {
        return (None, Vec::new());
    }

    let (check, mut diagnostics) = health_check(store, settings, key, users.peek().copied());
    diagnostics.extend(service_annotations::misplaced(
        store,
        settings,
        &key.service,
    ));
    if let Some(service) = store.service(&key.service) {
        let (_, found) = annotations::balancing(
            &service.metadata.name,
            &service.metadata.annotations,
            settings,
        );
        diagnostics.extend(found);
    }
    let shared = shared::of(store, classes, settings, key);
    let options = HttpOptions { check, shared };
    let (cluster, problem) = build(store, settings, key, PortProtocol::Tcp, options, previous);

    if let Some(problem) = problem {
        report_to_ingresses(store, users, key, settings, &problem, &mut diagnostics);
        // The conditions of a route only cover its `backendRefs`.
        let of_routes = store.gateways().annotations_naming(key);
        for set in of_routes.into_iter().take(MAX_DIAGNOSTICS) {
            diagnostics.extend(problem_of(store, set, key, settings, &problem));
        }
        diagnostics.extend(setting.and_then(|setting| about_setting(setting, &problem)));
        diagnostics.extend(services.map(|(listed, service)| problem.of_service(listed, service)));
    } else if let Some((problem, affects)) = backend_warnings::about(&cluster, settings) {
        for set in users.filter(|set| affects(set)).take(MAX_DIAGNOSTICS) {
            diagnostics.extend(problem_of(store, set, key, settings, &problem));
        }
    }
    (Some(cluster), diagnostics)
}

/// Reports `problem` on the first users of a backend, and counts the others.
fn report_to_ingresses<'a>(
    store: &Store,
    mut users: impl Iterator<Item = &'a Arc<RouteSet>>,
    key: &ClusterKey,
    settings: &Settings,
    problem: &BackendProblem,
    diagnostics: &mut Vec<Diagnostic>,
) {
    for set in users.by_ref().take(MAX_DIAGNOSTICS) {
        diagnostics.extend(problem_of(store, set, key, settings, problem));
    }

    let more = users.count();
    if more > 0
        && let Some(last) = diagnostics.last_mut()
    {
        last.detail
            .add_sentence(&format!("{more} more Ingresses are affected."));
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
    let login = login.map(|backend| backend.cluster());
    [
        ("default-backend-service", default),
        ("global-auth-url", login),
    ]
    .into_iter()
    .filter_map(|(setting, key)| Some((setting, key?)))
}

fn about_setting(setting: &str, problem: &BackendProblem) -> Option<Diagnostic> {
    // A Service of `global-auth-url` that the gateway does not watch is reached by DNS.
    if setting == "global-auth-url" && problem.finding.reason == Reason::ServiceNotFound {
        return None;
    }
    let finding = problem.finding.clone().with_effect(Effect::Unstated);
    Some(finding.located(None, setting))
}

/// The TCP services that use a backend.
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

/// The backend of a UDP service and its diagnostic.
pub(crate) fn compile_datagram_cluster(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    previous: Option<&Arc<Cluster>>,
) -> (Arc<Cluster>, Option<BackendProblem>) {
    let options = HttpOptions::default();
    build(store, settings, key, PortProtocol::Udp, options, previous)
}

/// The backend of HBONE tunnels to a Service.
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

    let port = find_port(service, &key.port, PortProtocol::Tcp);
    let (Some((path, interval)), Some(port)) = (check, port) else {
        return (None, diagnostics);
    };
    let tls = match set.map(|set| set.effects.backend.protocol()) {
        // gRPC backends may not support HTTP/1.1.
        Some(BackendProtocol::H2c | BackendProtocol::Grpcs) => {
            diagnostics.push(annotations::health_check_of_grpc(&key.service));
            return (None, diagnostics);
        }
        Some(BackendProtocol::Https) => true,
        Some(BackendProtocol::Http1 | BackendProtocol::ClientScheme) | None => port.is_https(),
    };

    let check = HealthCheck {
        path,
        interval,
        tls,
    };
    (Some(check), diagnostics)
}

/// The options of a backend that gets HTTP requests.
#[derive(Default)]
struct HttpOptions {
    check: Option<HealthCheck>,
    shared: Option<Box<SharedByIngresses>>,
}

/// Returns the previous `Arc` if nothing changed. Remaining endpoints keep their state in any case.
fn build(
    store: &Store,
    settings: &Settings,
    key: &ClusterKey,
    protocol: PortProtocol,
    HttpOptions { check, shared }: HttpOptions,
    previous: Option<&Arc<Cluster>>,
) -> (Arc<Cluster>, Option<BackendProblem>) {
    let (endpoints, problem) = match find_endpoints(store, settings, key, protocol) {
        Ok(endpoints) => (endpoints, None),
        Err(problem) => (Vec::new(), Some(problem)),
    };
    let unavailable = problem.as_ref().map(|problem| problem.unavailable);

    let mut balancing = Balancing::default();
    if let Some(service) = store.service(&key.service) {
        let port = find_port(service, &key.port, protocol);
        let dual_stack = port.and_then(|port| twins::pair(store, service, &port, &endpoints));
        let hints = match port {
            Some(port) if !endpoints.is_empty() => {
                zones::hints(store, settings, &key.service, &port, &endpoints)
            }
            _ => None,
        };
        let (stated, _) = annotations::balancing(
            &service.metadata.name,
            &service.metadata.annotations,
            settings,
        );
        balancing = Balancing {
            hints,
            dual_stack,
            shared,
            ..stated
        };
    }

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
    let cluster = cluster.with_check(check).with_balancing(balancing);
    (Arc::new(cluster), problem)
}

/// The diagnostic for the first field of `set` that names the backend.
fn problem_of(
    store: &Store,
    set: &RouteSet,
    key: &ClusterKey,
    settings: &Settings,
    problem: &BackendProblem,
) -> Option<Diagnostic> {
    let mention = mention(set, key, settings)?;

    // Autoscalers and delivery controllers remove all pods on purpose, so the Ingress has no
    // mistake. The monitor reports the routes whose clients get 503.
    let is_resting = matches!(&set.role, Role::Canary(rules) if rules.is_resting());
    let is_intended = problem.finding.reason == Reason::NoEndpoints
        && matches!(mention, Mention::Rule(_))
        && (is_resting || is_scaled_to_zero(store, &key.service));
    let mut finding = problem.finding.clone();
    if is_intended {
        finding.severity = Severity::Info;
    }
    finding.effect = effect_on(set, &mention, finding.effect, settings);

    let field = match mention {
        Mention::Annotation(name) => annotations::field_in(set, name, settings),
        Mention::Rule(field @ RuleField::Path { .. }) => format!("{field}.backend.service"),
        Mention::Rule(field @ RuleField::DefaultBackend) => format!("{field}.service"),
    };
    Some(finding.at(set.object(), field))
}

/// What a problem of the backend means for the clients of `set`, given its `usual` effect.
fn effect_on(set: &RouteSet, mention: &Mention, usual: Effect, settings: &Settings) -> Effect {
    // Clients notice a lost `auth-url`, but not a lost mirror.
    if let Mention::Annotation(_) = mention {
        return Effect::Unstated;
    }

    if settings.enable_ssl_passthrough && set.host_effects.passthrough.is_some() {
        return usual.without_http();
    }

    // The gateway may answer without the backend.
    if set.may_redirect() || set.effects.snippet.is_some() || set.effects.response.is_some() {
        return Effect::Unstated;
    }

    // Only a backend without endpoints is replaced by another.
    let is_replaceable = usual == Effect::UNAVAILABLE;
    if is_replaceable && set.is_canary() {
        return Effect::Ignored;
    }
    // The default backend may have no endpoints either.
    if is_replaceable && set.effects.backend.fallback.is_some() {
        return Effect::Unstated;
    }
    usual
}

enum Mention {
    Annotation(&'static str),
    Rule(RuleField),
}

/// The first reference of a route set to this backend.
fn mention(set: &RouteSet, key: &ClusterKey, settings: &Settings) -> Option<Mention> {
    let effects = &set.effects;
    let backend = backend_of(key);
    // Only `default-backend` names a Service without a port.
    if key.port == ServicePortRef::First {
        let is_fallback =
            !key.by_service && effects.backend.fallback.as_ref() == Some(&key.service);
        return is_fallback.then_some(Mention::Annotation("default-backend"));
    }

    let by_service = effects
        .backend
        .by_service
        .unwrap_or(settings.service_upstream);
    if by_service == key.by_service
        && let Some(rule) = set.first_rule_to(&backend)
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
