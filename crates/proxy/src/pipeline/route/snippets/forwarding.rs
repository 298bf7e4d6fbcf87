//! The route of a request that has entered a `location`, or whose snippet has chosen another
//! backend.
//!
//! It is derived for each such request, so that the later stages need not know about locations.

use std::iter;
use std::sync::Arc;

use http::Uri;
use http::header::HOST;
use portcullis_base::names::object::ServicePortRef;
use portcullis_base::names::without_final_dot;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::mesh::edge::is_foreign_to;
use portcullis_snapshot::routing::hosts::{
    BackendProtocol, HostConfig, Route, RouteAction, RoutePolicy,
};
use portcullis_snapshot::routing::paths::nginx_spelling::nginx_spelled_path;
use portcullis_snapshot::routing::route_policy::LocationGuards;
use portcullis_snippets::facts::RouteFact;
use portcullis_snippets::header_rules::HeaderRules;
use portcullis_snippets::proxying::{PassedTarget, ProxyOptions, ProxyPass, UpstreamService};
use portcullis_snippets::request_text::RequestText;
use portcullis_snippets::variables::decoded_path;

use super::{locations, statements};
use crate::pipeline::fields;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::{self, SnippetState};

/// Derives the route for this request from `base`, the route in the snapshot.
pub fn route_for(
    request: &ClientRequest<'_>,
    host: &HostConfig,
    base: &Arc<Route>,
    scripted: &mut SnippetState,
) -> Result<Arc<Route>, Box<Refusal>> {
    let pass = scripted.proxy_pass().cloned();
    let is_in_location = !scripted.locations.is_empty();

    // Only a location, a `proxy_pass` or an assignment to `$proxy_upstream_name`
    // (`effects.backend`) changes how the request is forwarded.
    if !is_in_location && pass.is_none() && scripted.effects.backend.is_none() {
        return Ok(base.clone());
    }

    // The snippet has chosen the backend, so the route's canary does not apply.
    let mut route = Route {
        canary: None,
        ..Route::clone(base)
    };
    let mut policy = RoutePolicy::clone(&base.policy);

    let server = pass.as_ref().and_then(|pass| pass.server.as_ref());
    let backend = server
        .map(|(service, _)| service)
        .or(scripted.effects.backend.as_ref());
    match (&base.action, backend) {
        // No snippet can open a route that fails closed.
        (RouteAction::Refuse(_) | RouteAction::Fail, _) => {}
        // A route's redirect or fixed response stays, unless a location has taken the request.
        (RouteAction::Redirect(_) | RouteAction::Respond(_), _) if !is_in_location => {}
        // A location without `proxy_pass` has no backend. nginx would look for a file.
        _ if is_in_location && pass.is_none() => route.action = RouteAction::NotFound,
        (_, Some(UpstreamService { service, port })) => {
            let key = ClusterKey {
                service: service.clone(),
                port: ServicePortRef::Number(*port),
                by_service: false,
            };
            route.action = RouteAction::Forward(key.into());

            // The default backend stands in only for the route's own Service.
            route.fallback = None;
            let settings = &request.visitor().settings.settings;

            // This makes the `forward` stage withhold the edge identity (the gateway's own mesh
            // certificate) from a Service in another namespace.
            policy.has_foreign_backend = is_foreign_to(base, &service.namespace, settings);
        }
        // The snippet names no other server, so the route keeps its backend.
        (_, None) => {}
    }

    if is_in_location {
        // A location in a server block has a route of its own. Any other location is nested in the
        // route's snippet.
        let parent = match host.location_route_beside(base) {
            Some(location_route) if Arc::ptr_eq(location_route, base) => LocationParent::Host,
            _ => LocationParent::Route,
        };
        enter_locations(request, &mut route, &mut policy, parent, scripted)?;
    }

    if let Some(pass) = &pass {
        // As for a subrequest, another server does not get the gateway's mesh identity. The route's
        // own backend keeps `backend-mtls`, whatever the scheme says.
        if server.is_some() || !policy.backend_mtls {
            policy.protocol = if pass.is_https {
                BackendProtocol::Https
            } else {
                BackendProtocol::Http1
            };
            policy.backend_mtls = false;
        }
        if let Some((_, authority)) = server {
            scripted
                .assigned
                .set(RouteFact::ProxyHost.name(), authority.as_bytes().to_vec());
        }

        // The `prepare` stage sends this target to the backend instead of the current one.
        scripted.passed_target = fill_target(request, base, pass, scripted)?;
    }

    // The derived route exists for this request only. Caches and guard comparisons need the one in
    // the snapshot.
    scripted.base = Some(base.clone());
    Ok(Arc::new(Route {
        policy: policy.into(),
        ..route
    }))
}

/// The snippet that contains the locations of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LocationParent {
    Host,
    Route,
}

/// Applies the directives of the request's locations, which override the route's.
fn enter_locations(
    request: &ClientRequest<'_>,
    route: &mut Route,
    policy: &mut RoutePolicy,
    parent: LocationParent,
    scripted: &mut SnippetState,
) -> Result<(), Box<Refusal>> {
    if parent == LocationParent::Host
        && let Some(guards) = guards_of_location(route, scripted).cloned()
    {
        route.owner = guards.owner;
        for rule in guards.authentication.rules() {
            policy.authentication.set(rule.clone());
        }
        if guards.sources.is_some() {
            policy.sources = guards.sources;
        }
        policy.satisfy = guards.satisfy;

        // nginx redirects no such location to HTTPS, but credentials must not travel in clear text.
        if !policy.authentication.is_empty() {
            policy.redirect = guards.redirect;
        }
    }

    let options = proxy_options(route, scripted, parent);
    override_policy(policy, &options);
    policy.redirect = scripted.https_redirect.unwrap_or(policy.redirect);

    // This must come first, because it reads the authentication rules that the location may switch
    // off.
    scripted.implied = Some(implied_rules(request, policy, &options, scripted));

    // These flags are `auth_basic off` and `auth_request off`.
    if options.skips_password {
        policy.authentication.remove_password();
    }
    if options.skips_login {
        policy.authentication.remove_service();
    }

    // As in nginx, `allow` and `deny` of a location replace the address rules around it.
    if let Some(rules) = scripted.innermost_rules() {
        policy.snippet = Some(rules.clone());

        // A location in the route's own snippet also replaces the route's address annotations,
        // which nginx has in the block around it.
        if parent == LocationParent::Route {
            policy.sources = None;
        }
    }
    check_operator_rules(request, scripted)?;

    // The route's rewrite does not apply in a location, because nginx does not inherit `rewrite`
    // directives.
    if let Some(rewrite) = &mut route.rewrite {
        rewrite.target = None;
        rewrite.redirect = None;
        rewrite.path = None;

        // A location that sets `Host` itself overrides the route's value.
        if scripted
            .locations
            .iter()
            .any(|block| block.proxy.sets_host.is_some())
        {
            rewrite.host = None;
        }
    }
    Ok(())
}

/// Returns the guards that the outermost location keeps from the object with its `server-snippet`.
fn guards_of_location<'a>(route: &'a Route, scripted: &SnippetState) -> Option<&'a LocationGuards> {
    let entered = scripted.locations.first()?;
    let servers = route.guest_server().into_iter().chain(&scripted.host);
    let mut locations = servers.flat_map(|server| &server.locations);
    let location = locations.find(|location| Arc::ptr_eq(&location.snippet, entered))?;
    route.policy.guards_of_location(&location.path)
}

/// Returns the options in the innermost location, which inherits from the enclosing blocks.
#[inline]
fn proxy_options(route: &Route, scripted: &SnippetState, parent: LocationParent) -> ProxyOptions {
    let server = route.guest_server().or(scripted.host.as_ref());
    let outermost = match (server, parent) {
        (Some(server), LocationParent::Host) => server.proxy,
        _ => ProxyOptions {
            sets_host: Some(true),
            ..ProxyOptions::default()
        },
    };
    scripted
        .locations
        .iter()
        .fold(outermost, |outer, block| block.proxy.within(outer))
}

#[inline]
fn override_policy(policy: &mut RoutePolicy, options: &ProxyOptions) {
    if let Some(size) = options.max_body {
        // As in nginx, 0 means no limit.
        policy.max_body = (size > 0).then_some(size);
    }
    policy.connect_timeout = options.connect_timeout.unwrap_or(policy.connect_timeout);
    policy.read_timeout = options.read_timeout.unwrap_or(policy.read_timeout);
    policy.send_timeout = options.send_timeout.unwrap_or(policy.send_timeout);
    policy.satisfy = options.satisfy.unwrap_or(policy.satisfy);
}

/// Returns the header rules that apply in a location without being written in it.
#[inline]
fn implied_rules(
    request: &ClientRequest<'_>,
    policy: &RoutePolicy,
    options: &ProxyOptions,
    scripted: &SnippetState,
) -> HeaderRules {
    let settings = &request.visitor().settings.settings;

    // A client must not send identity fields, even where no identity is checked.
    let managed = fields::managed_names(policy, iter::empty(), settings).into_iter();
    let mut implied: Vec<_> = managed
        .map(|name| (name, RequestText::literal("")))
        .collect();

    // By default, nginx sends the server of `proxy_pass` as `Host`.
    if options.sets_host != Some(true)
        && let Some(pass) = scripted.proxy_pass()
        && let Some((_, authority)) = &pass.server
    {
        implied.push((HOST, RequestText::literal(&without_final_dot(authority))));
    }
    HeaderRules {
        request: implied,
        ..HeaderRules::default()
    }
}

/// Enforces the operator's `location-snippet`, whose rules no tenant's location can override.
#[inline]
fn check_operator_rules(
    request: &ClientRequest<'_>,
    scripted: &SnippetState,
) -> Result<(), Box<Refusal>> {
    let visitor = request.visitor();
    let Some(snippet) = visitor.settings.settings.location_snippet.snippet() else {
        return Ok(());
    };
    locations::check_method(request, &snippet)?;

    // Unless a location has replaced the address rules, the `access` stage checks them.
    let is_replaced = scripted.innermost_rules().is_some();
    if is_replaced && !visitor.address.all(|address| snippet.access.admit(address)) {
        return Err(Refusal::address_denied());
    }
    Ok(())
}

/// Returns the target that `proxy_pass` writes, and its text without the parts from the request.
/// Returns `None` if the backend gets the current target.
fn fill_target(
    request: &ClientRequest<'_>,
    route: &Route,
    pass: &ProxyPass,
    scripted: &SnippetState,
) -> Result<Option<(Uri, String)>, Box<Refusal>> {
    let (target, written) = match &pass.target {
        PassedTarget::Unchanged => return Ok(None),
        // `is_final` is set by `rewrite … break`, after which nginx does not replace the prefix.
        PassedTarget::Prefix { .. } if scripted.is_final => return Ok(None),
        PassedTarget::Prefix { from, to } => {
            let path = scripted.path(request);
            let decoded = decoded_path(scripted.path(request));

            // The location may spell its prefix with or without escapes.
            let rest = path
                .strip_prefix(&**from)
                .or_else(|| decoded.strip_prefix(&**from));
            (
                scripted.with_query(request, &format!("{to}{}", rest.unwrap_or_default())),
                to.to_string(),
            )
        }
        // After `rewrite ^ $request_uri`, `$uri` already has the client's escapes and query, so it
        // is passed on unchanged.
        PassedTarget::Whole(text) if text.is_path() && scripted.effects.is_undecoded => (
            scripted.assigned.target.clone().unwrap_or_default(),
            scripted.effects.written.clone().unwrap_or_default(),
        ),
        PassedTarget::Whole(text) => (
            text.fill_for_query(&scripted::values(Some(scripted), request, Some(route))),
            text.without_variables(),
        ),
    };

    // As in nginx, variables that expand to nothing leave the target unchanged.
    if target.is_empty() {
        return Ok(None);
    }
    Ok(Some((parse_target(target, route, pass)?, written)))
}

/// Validates the target of `proxy_pass`, and spells its path as the backend of `route` expects it.
#[inline]
fn parse_target(target: String, route: &Route, pass: &ProxyPass) -> Result<Uri, Box<Refusal>> {
    let target = if target.starts_with('?') {
        format!("/{target}")
    } else {
        target
    };
    let query = target
        .find('?')
        .and_then(|at| target.get(at..))
        .unwrap_or_default();

    // The path must have a canonical form, even if it is then sent as nginx would spell it.
    let mut path = statements::canonical(&target)?;
    if route.policy.is_nginx {
        path = target.split('?').next().unwrap_or_default().into();
        if let PassedTarget::Prefix { .. } = pass.target {
            path = nginx_spelled_path(&path)
                .map_err(|_| Refusal::bad_request("the rewritten path is malformed"))?;
        }
    }

    Uri::try_from(path + query).map_err(|_| Refusal::bad_request("the rewritten path is malformed"))
}
