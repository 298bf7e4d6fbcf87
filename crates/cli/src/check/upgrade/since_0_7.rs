//! The objects whose requests version 0.7 served or closed, unlike this version.

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_settings::flags::NGINX_CONTROLLER;
use portcullis_settings::gateway_addresses::GatewayAddresses;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::mesh::mesh_services::Waypoint;
use portcullis_snapshot::routing::hosts::{HostConfig, Route, RoutePolicy};
use portcullis_sources::sites::inheritance::CHALLENGES;
use portcullis_store::objects::foreign_policy::{PolicyPurpose, TargetSelection};
use portcullis_store::objects::gateway::load_balancer::{SERVICE_TYPE, SOURCE_RANGES, is_internal};
use portcullis_store::objects::{Gateway, Kind, Membership, PolicyAction};
use portcullis_store::routes::RouteSet;

use super::{annotations, hosts};
use crate::examine::{OfflineGateway, stricter};

/// Returns one diagnostic for each object and change.
pub(super) fn changes(examined: &OfflineGateway) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for diagnostic in &examined.diagnostics {
        if let Some(object) = &diagnostic.object
            && let Some(message) = of_stricter_guard(diagnostic)
                .or_else(|| of_mesh_object(examined, object, diagnostic))
                .or_else(|| of_unenforced_guard(examined, object, diagnostic))
        {
            found.push(changed(examined, object.clone(), message));
        }
    }

    let objects = examined.store.gateways();
    let controller = &examined.compiled.snapshot.settings.gateway_controller;
    for gateway in objects.gateways() {
        let class = objects.class(&gateway.class);
        if class.is_some_and(|class| class.controller == *controller)
            && let Some(message) = of_gateway(examined, gateway)
        {
            let object = ObjectRef::new(Kind::Gateway, &gateway.metadata.name);
            found.push(changed(examined, object, message.into()));
        }
    }

    for (service, _) in examined
        .compiled
        .snapshot
        .workloads
        .route_waypoints
        .iter()
        .filter(|(_, it)| !it.exists && !matches!(*it.waypoint, Waypoint::Other))
    {
        let message = "the Service has no waypoint, so its policies decide each request instead of \
                       closing its routes. They now also apply to TCP services and to auth-url";
        found.push(changed(
            examined,
            ObjectRef::new(Kind::Service, service),
            message.into(),
        ));
    }

    found.extend(of_nginx_behavior(&examined.compiled.snapshot.settings));
    found.extend(of_default_backend(&examined.compiled.snapshot.settings));
    found.sort();
    found.dedup();
    found
}

fn changed(examined: &OfflineGateway, object: ObjectRef, message: String) -> Diagnostic {
    let finding = Finding::warning(Reason::ChangedByUpgrade, message);
    examined.origins.locate(finding.at(object, ""))
}

/// Version 0.7 reserved a header only if it was filled directly from `auth_request_set`.
pub(super) fn of_identity_headers(route: &Route, set: &RouteSet) -> Option<&'static str> {
    stricter::reserves_filled_headers(&set.effects, &route.policy).then_some(
        "clients can no longer send the headers that a snippet fills from a variable, such as one \
         of auth_request_set, to any path of the host. If a path needs one, use another name there",
    )
}

/// Version 0.7 reached a standby with the name of the route's own backend, and sent health checks
/// without the route's `Host` and TLS options.
pub(super) fn of_standby(snapshot: &Snapshot, route: &Route) -> Option<&'static str> {
    route.fallback.as_ref()?;
    if route.policy.standby_tls.is_some() {
        return Some(
            "the standby is now verified for its own name. If its certificate has another one, \
             name that in target-name, or in the standby's BackendTLSPolicy",
        );
    }

    let backends = route.backends().into_iter();
    let mut clusters = backends.filter_map(|key| snapshot.clusters.get(key));
    clusters.any(|cluster| cluster.check.is_some()).then_some(
        "health checks now have the route's Host header and TLS options. Check that the server \
         answers health-check-path for that host, or else the standby takes over",
    )
}

/// In version 0.7, a site for ACME challenges inherited the guards of its host.
pub(super) fn of_challenge_path(host: &HostConfig, route: &Route) -> Option<&'static str> {
    route.owner.site().filter(|key| key.ends_with(CHALLENGES))?;
    let parent = host.routes.find("/.well-known/")?;
    parent.guards().any(|guard| !route.has_guard(guard)).then_some(
        "a path for ACME challenges with its own target no longer inherits the guards of its host. \
         To keep one, repeat it here",
    )
}

/// In version 0.7, any CRL made each CA of the bundle need one.
pub(super) fn of_revocation_lists(host: &HostConfig) -> Option<&'static str> {
    let check = host.client_auth.as_deref()?.check()?;
    check.authorities.has_optional_lists().then_some(
        "the clients of a CA that has no CRL are now admitted. To require a CRL from each CA, put \
         the lists into ca.crl",
    )
}

/// Describes how the mesh policies for the backends of `route` have changed.
pub(super) fn of_mesh(examined: &OfflineGateway, route: &Route) -> Vec<&'static str> {
    let snapshot = &examined.compiled.snapshot;
    let workloads = &snapshot.workloads;
    let mut found = Vec::new();
    for key in route.backends() {
        let endpoints = snapshot
            .clusters
            .get(key)
            .into_iter()
            .flat_map(|it| it.endpoints.iter());
        for address in endpoints
            .map(|it| it.policy_address().ip())
            .filter(|_| workloads.has_policies())
        {
            if workloads.services.contains_key(&address) {
                found.push("the policies of the Service's pods decide, instead of any policy closing the route");
            }
            for pod in examined.store.pods_at(&address) {
                found.extend(match pod.membership {
                    Membership::Usual => None,
                    Membership::Sidecar => Some("the policies of a pod with a sidecar are evaluated with their HTTP attributes"),
                    Membership::Outside => Some("policies without a selector no longer reach a pod that has opted out of the mesh"),
                });
            }
        }
    }
    found
}

/// Describes the change if `diagnostic` is about a policy or a Service of the mesh.
fn of_mesh_object(
    examined: &OfflineGateway,
    object: &ObjectRef,
    diagnostic: &Diagnostic,
) -> Option<String> {
    let settings = &examined.compiled.snapshot.settings;
    let has_changed = match diagnostic.reason {
        // Version 0.7 closed these routes exactly if it had a mesh port.
        Reason::IngressBypassesWaypoint => {
            settings.mesh_port.or(settings.hbone_port).is_some()
                == (diagnostic.effect == Effect::Unguarded)
        }
        Reason::UnsupportedValue if object.kind == Kind::AuthorizationPolicy => {
            let mut policies = examined.store.authorization_policies().active();
            policies.any(|it| {
                it.metadata.name == object.id
                    && it.action == PolicyAction::Deny
                    && it.targets.is_none()
            })
        }
        _ => false,
    };
    has_changed.then(|| diagnostic.message().to_string())
}

/// Version 0.7 sent neither `X-Forwarded-Uri` nor `X-Forwarded-Method` to an `auth-url`.
pub(super) fn of_forward_auth(settings: &Settings, policy: &RoutePolicy) -> Option<&'static str> {
    (policy.authentication.service()?.cache.is_none() && !settings.is_nginx()).then_some(
        "the service of auth-url now gets X-Forwarded-Uri and X-Forwarded-Method, so its exceptions \
         for paths take effect, such as skip-auth-route of oauth2-proxy. Review them",
    )
}

/// In version 0.7, a site's own rules replaced those of its host and of the settings.
pub(super) fn of_site(
    examined: &OfflineGateway,
    host: &HostConfig,
    route: &Route,
    set: &RouteSet,
) -> Option<&'static str> {
    route.owner.site()?;
    let settings = &examined.compiled.snapshot.settings;
    let above = route.path.rsplit_once('/').filter(|_| &*route.path != "/");
    let parent = above.and_then(|(above, _)| host.routes.find(&format!("{above}/")));
    let parent = parent.and_then(|parent| annotations(&examined.store, parent));

    // A path that only inherits has the same value as its parent.
    let own = &set.effects;
    let is_below_rules = parent.is_some_and(|parent| {
        let outer = &parent.effects;
        outer.sources.denied.is_some() && outer.sources.denied != own.sources.denied
            || outer.snippet != own.snippet
                && outer.snippet.as_ref().is_some_and(|it| !it.is_passive())
    });
    let has_own_rules = route.policy.sources.is_some() || route.policy.snippet.is_some();
    let is_below_server = has_own_rules && host.snippet.as_ref().is_some_and(|it| it.may_deny());
    let has_two_lists = own.sources.denied.is_some() && !settings.denylist_source_range.is_empty();

    (is_below_rules || is_below_server || has_two_lists).then_some(
        "the site's own snippet and address lists no longer replace the snippets and denylists \
         above it. A location in such a snippet can skip the site's own rules. To drop \
         that snippet, write allow all; in the site's",
    )
}

/// Version 0.7 had the behavior of ingress-nginx only under its usual controller name.
fn of_nginx_behavior(settings: &Settings) -> Option<Diagnostic> {
    let name = &settings.controller_class;
    if name == NGINX_CONTROLLER {
        return None;
    }

    // The chart writes the setting during the upgrade, so it is still unset here.
    let cause = match settings.ingress_nginx_behavior {
        Some(true) => "this is now on",
        None if !name.starts_with("portcullis.dev/") => {
            "if you use the chart's ingress-nginx.yaml, the upgrade turns this on"
        }
        Some(false) | None => return None,
    };
    Some(Diagnostic::general(
        Severity::Warning,
        "ingress-nginx-behavior",
        Reason::ChangedByUpgrade,
        format!(
            "{cause}. Guards then cover more paths, but TCP and UDP services skip the global \
             address lists. To keep the behavior of version 0.7, set this to false"
        ),
    ))
}

/// In version 0.7, the default backend skipped `global-auth-url`.
fn of_default_backend(settings: &Settings) -> Option<Diagnostic> {
    let has_both = settings.default_backend_service.is_some() && settings.global_auth_url.is_some();
    (has_both && !settings.is_nginx()).then(|| {
        Diagnostic::general(
            Severity::Warning,
            "default-backend-service",
            Reason::ChangedByUpgrade,
            "requests for unknown hosts must pass global-auth-url. To keep them public, use an \
             Ingress with a defaultBackend and enable-global-auth: \"false\"",
        )
    })
}

/// Describes the change if `diagnostic` is about a guard that version 0.7 let requests bypass.
fn of_stricter_guard(diagnostic: &Diagnostic) -> Option<String> {
    (diagnostic.reason == Reason::GuardExtended).then(|| diagnostic.message().to_string())
}

/// Describes the change if `diagnostic` warns about a guard for which version 0.7 closed routes.
fn of_unenforced_guard(
    examined: &OfflineGateway,
    object: &ObjectRef,
    diagnostic: &Diagnostic,
) -> Option<String> {
    let settings = &examined.compiled.snapshot.settings;
    if diagnostic.effect != Effect::Unguarded || !settings.has_strict_guards() {
        return None;
    }

    match diagnostic.reason {
        Reason::UnenforcedGuard if object.kind != Kind::Gateway => {
            // A guard never closed another namespace's route, or that of a wider host.
            let mut opened = Vec::from_iter(diagnostic.hosts.iter());
            opened.retain(|host| has_route(examined, host, &object.namespace));
            let opened = Vec::from_iter(opened.iter().map(ToString::to_string)).join(", ");
            (!opened.is_empty()).then(|| {
                format!(
                    "{opened}: the guarded paths of this unserved object no longer fail closed where \
                     this gateway has an equal rule, or a rule that the object's class has too. If \
                     they need the guard here, add it to that rule"
                )
            })
        }
        Reason::UnenforcedPolicy if has_foreign_rate_limit(examined, object) => Some(
            "a rate limit in another implementation's policy no longer closes these routes, and is \
             not enforced. To limit them, set limit-rps"
                .into(),
        ),
        _ => None,
    }
}

fn has_route(examined: &OfflineGateway, pattern: &HostPattern, namespace: &str) -> bool {
    let hosts = hosts(&examined.compiled.snapshot).filter(|host| host.pattern == *pattern);
    let mut routes = hosts.flat_map(|host| host.routes.iter());
    routes.any(|route| &*route.owner.namespace == namespace)
}

fn has_foreign_rate_limit(examined: &OfflineGateway, object: &ObjectRef) -> bool {
    let policies = examined.store.foreign_policies().filter(|policy| {
        policy.purpose == PolicyPurpose::RateLimit && policy.name.namespace == object.namespace
    });
    policies.flat_map(|policy| &policy.targets).any(|target| {
        let is_selected = match &target.objects {
            TargetSelection::Named(name) => **name == *object.name,
            TargetSelection::Labelled(_) => true,
        };
        is_selected && &*target.kind == object.kind.as_str()
    })
}

/// Describes the change for a Gateway whose request for an internal load balancer version 0.7
/// ignored.
fn of_gateway(examined: &OfflineGateway, gateway: &Gateway) -> Option<&'static str> {
    let has_own_request = gateway.own_internal_annotations().next().is_some();
    let mut requests = gateway.service_annotations.iter();
    let is_closed = || {
        let object = Some(ObjectRef::new(Kind::Gateway, &gateway.metadata.name));
        examined.diagnostics.iter().any(|found| {
            found.reason == Reason::AddressNotUsable
                && found.severity == Severity::Error
                && found.object == object
        })
    };

    match examined.compiled.snapshot.settings.gateway_addresses {
        GatewayAddresses::Shared if has_own_request && is_closed() => Some(
            "the Gateway fails closed, because its annotations request an internal load balancer. \
             Set gateway-addresses: service, or remove the annotation if it may be public",
        ),
        GatewayAddresses::Networks(_) => {
            let has_request = has_own_request || requests.any(|(key, text)| is_internal(key, text));
            (has_request && is_closed()).then_some(
                "the Gateway fails closed, because it requests an internal load balancer. Name its \
                 address in spec.addresses",
            )
        }
        GatewayAddresses::Service => {
            let sets_field = requests.any(|(key, text)| {
                [SERVICE_TYPE, SOURCE_RANGES].contains(&key.as_str()) && is_internal(key, text)
            });
            (has_own_request || sets_field).then_some(
                "the Gateway's Service becomes internal, as its annotations request, and its address \
                 can change. If your provider cannot convert a load balancer, delete the Service, \
                 which is then re-created",
            )
        }
        GatewayAddresses::Shared | GatewayAddresses::None => None,
    }
}
