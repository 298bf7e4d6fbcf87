//! The route of a request that has entered a `location`, or whose snippet has chosen another backend.
//!
//! It is derived for each such request, so the later stages need not know about locations.

use std::iter;
use std::sync::Arc;

use http::Uri;
use http::header::HOST;
use portcullis_base::names::object::ServicePortRef;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::hosts::{BackendProtocol, Route, RouteAction, RoutePolicy};
use portcullis_snapshot::routing::paths::respelled::respelled_path;
use portcullis_snippets::facts::RouteFact;
use portcullis_snippets::header_rules::HeaderRules;
use portcullis_snippets::proxying::{PassedTarget, ProxyOptions, ProxyPass, ServicePort};
use portcullis_snippets::request_text::RequestText;
use portcullis_snippets::variables::decoded_path;

use super::{locations, statements};
use crate::pipeline::fields;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::{self, Scripted};

/// `is_of_host` if `base` is the route for the locations of the host's snippet.
pub fn route_for(
    request: &ClientRequest<'_>,
    base: &Arc<Route>,
    is_of_host: bool,
    scripted: &mut Scripted,
) -> Result<Arc<Route>, Box<Refusal>> {
    let pass = scripted.pass().cloned();
    let is_in_location = !scripted.locations.is_empty();
    if !is_in_location && pass.is_none() && scripted.course.backend.is_none() {
        return Ok(base.clone());
    }
    let mut route = Route {
        canary: None,
        ..Route::clone(base)
    };
    let mut policy = RoutePolicy::clone(&base.policy);
    let server = pass.as_ref().and_then(|pass| pass.server.as_ref());
    let backend = server
        .map(|(service, _)| service)
        .or(scripted.course.backend.as_ref());
    match (&base.action, backend) {
        (RouteAction::Refuse(_) | RouteAction::Fail, _) => {}
        (RouteAction::Redirect(_) | RouteAction::Respond(_), _) if !is_in_location => {}
        // nginx would look for a file.
        _ if is_in_location && pass.is_none() => route.action = RouteAction::NotFound,
        (_, Some(ServicePort { service, port })) => {
            let key = ClusterKey {
                service: service.clone(),
                port: ServicePortRef::Number(*port),
                by_service: false,
            };
            (route.action, route.fallback) = (RouteAction::Forward(key.into()), None);
        }
        (_, None) => {}
    }
    if is_in_location {
        enter_locations(request, &mut route, &mut policy, is_of_host, scripted)?;
    }
    if let Some(pass) = &pass {
        // As for a subrequest, another server does not get the gateway's identity in the mesh.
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
        scripted.passed_target = target(request, base, pass, scripted)?;
    }
    scripted.base = Some(base.clone());
    Ok(Arc::new(Route {
        policy: policy.into(),
        ..route
    }))
}

/// Applies the directives that override those of the route.
fn enter_locations(
    request: &ClientRequest<'_>,
    route: &mut Route,
    policy: &mut RoutePolicy,
    is_of_host: bool,
    scripted: &mut Scripted,
) -> Result<(), Box<Refusal>> {
    let settings = &request.visitor().settings.settings;
    let outer = match scripted.host.as_ref().filter(|_| is_of_host) {
        Some(host) => host.proxy,
        None => ProxyOptions {
            sets_host: Some(true),
            ..ProxyOptions::default()
        },
    };
    let options = scripted
        .locations
        .iter()
        .fold(outer, |outer, block| block.proxy.within(outer));
    policy.max_body = options
        .max_body
        .map_or(policy.max_body, |size| (size > 0).then_some(size));
    policy.connect_timeout = options.connect_timeout.unwrap_or(policy.connect_timeout);
    policy.read_timeout = options.read_timeout.unwrap_or(policy.read_timeout);
    policy.send_timeout = options.send_timeout.unwrap_or(policy.send_timeout);
    policy.satisfy = options.satisfy.unwrap_or(policy.satisfy);

    // A client must not send the fields of an identity where none is checked.
    let vouched = fields::vouched(policy, iter::empty(), settings).into_iter();
    let mut implied: Vec<_> = vouched
        .map(|name| (name, RequestText::literal("")))
        .collect();
    if options.skips_password {
        policy.authentication.remove_password();
    }
    if options.skips_login {
        policy.authentication.remove_service();
    }
    let authority = scripted
        .pass()
        .and_then(|pass| pass.server.as_ref())
        .map(|(_, authority)| authority);
    let host = authority.filter(|_| options.sets_host != Some(true));
    implied.extend(host.map(|authority| (HOST, RequestText::literal(authority))));
    scripted.implied = Some(HeaderRules {
        request: implied,
        ..HeaderRules::default()
    });

    if let Some(rules) = scripted.innermost_rules() {
        policy.snippet = Some(rules.clone());
        policy.sources.take_if(|_| !is_of_host);
    }
    // No location of a tenant lifts the rules of the operator.
    if let Some(of_operator) = settings.location_snippet.snippet() {
        locations::check_method(request, &of_operator)?;
        let is_replaced = scripted.innermost_rules().is_some();
        if is_replaced
            && !request
                .visitor()
                .address
                .all(|address| of_operator.access.admit(address))
        {
            return Err(Refusal::address_denied());
        }
    }
    if let Some(rewrite) = &mut route.rewrite {
        (rewrite.target, rewrite.redirect, rewrite.path) = (None, None, None);
        rewrite.host.take_if(|_| {
            scripted
                .locations
                .iter()
                .any(|block| block.proxy.sets_host.is_some())
        });
    }
    Ok(())
}

/// Also without the parts from the request. `None` if the backend gets the current target.
fn target(
    request: &ClientRequest<'_>,
    route: &Route,
    pass: &ProxyPass,
    scripted: &Scripted,
) -> Result<Option<(Uri, String)>, Box<Refusal>> {
    let (target, written) = match &pass.target {
        PassedTarget::Unchanged => return Ok(None),
        // After `rewrite … break`.
        PassedTarget::Prefix { .. } if scripted.is_final => return Ok(None),
        PassedTarget::Prefix { from, to } => {
            let path = scripted.path(request);
            let decoded = decoded_path(scripted.path(request));
            let rest = path
                .strip_prefix(&**from)
                .or_else(|| decoded.strip_prefix(&**from));
            (
                scripted.with_query(request, &format!("{to}{}", rest.unwrap_or_default())),
                to.to_string(),
            )
        }
        PassedTarget::Whole(text) if text.is_path() && scripted.course.is_undecoded => (
            scripted.assigned.target.clone().unwrap_or_default(),
            scripted.course.written.clone().unwrap_or_default(),
        ),
        PassedTarget::Whole(text) => (
            text.fill_for_url(
                &scripted::values(Some(scripted), request, Some(route)),
                true,
            ),
            text.without_variables(),
        ),
    };
    if target.is_empty() {
        return Ok(None);
    }
    let target = if target.starts_with('?') {
        format!("/{target}")
    } else {
        target
    };
    let query = target
        .find('?')
        .and_then(|at| target.get(at..))
        .unwrap_or_default();
    let mut path = statements::canonical(&target)?;
    if route.policy.is_nginx {
        path = target.split('?').next().unwrap_or_default().into();
        if let PassedTarget::Prefix { .. } = pass.target {
            path = respelled_path(&path)
                .map_err(|_| Refusal::bad_request("the rewritten path is malformed"))?;
        }
    }
    let target = Uri::try_from(path + query);
    target
        .map(|target| Some((target, written)))
        .map_err(|_| Refusal::bad_request("the rewritten path is malformed"))
}
