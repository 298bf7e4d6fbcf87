//! The equivalent of nginx's rewrite phase, for the snippets of the host and the route.

pub mod error_rules;
mod forwarding;
mod locations;
mod statements;

use std::sync::Arc;

use http::StatusCode;
use portcullis_snapshot::routing::hosts::{Host, Route};
use portcullis_telemetry::reasons::Reason;

use self::statements::Step;
use super::guests;
use super::matching::{self, is_for_ingresses};
use super::view::RouteView;
use crate::pipeline::access::closed;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::Scripted;
use crate::pipeline::weighted;

/// Limit for internal redirects by `rewrite … last`.
const MAX_REWRITES: usize = 10;

/// Runs the snippet of the host. `route` is the one for the path that was requested. Returns the route after a rewrite,
/// and the response of the snippet.
#[inline]
pub fn at_host<'a>(
    view: &RouteView<'a>,
    mut route: Option<&'a Arc<Route>>,
    scripted: &mut Option<Box<Scripted>>,
) -> (Option<&'a Arc<Route>>, Option<Box<Refusal>>) {
    let unmatched = || {
        view.snapshot
            .hosts
            .unmatched
            .as_ref()
            .filter(|_| is_for_ingresses(view))
    };
    let host = view.rules.or_else(unmatched);
    let Some((host, snippet)) = host.and_then(|host| Some((host, host.snippet.as_ref()?))) else {
        return (route, None);
    };
    if route.is_some_and(|route| route.policy.is_challenge) {
        return (route, None);
    }
    let scripted = scripted.get_or_insert_default();
    scripted.host = Some(snippet.clone());
    scripted.owner = host.owner.as_ref().map(|owner| owner.namespace.clone());
    let outcome = statements::run(view.request, None, snippet, snippet.script(false), scripted);
    if scripted.path.is_some() && scripted.course.is_rewritten {
        route = matching::rewritten(view, host, scripted);
    }
    // `break` only ends the statements of the server.
    scripted.is_final = false;
    let answer = outcome
        .and_then(|_| in_locations_of_host(view, host, &mut route, scripted))
        .err();
    scripted.is_answered_by_host = answer.is_some();
    (view.rules.and(route), answer)
}

/// Enters the location of the host's snippet that takes precedence over `route`, and replaces that.
fn in_locations_of_host<'a>(
    view: &RouteView<'_>,
    host: &'a Host,
    route: &mut Option<&'a Arc<Route>>,
    scripted: &mut Scripted,
) -> Result<(), Box<Refusal>> {
    let Some(snippet) = host
        .snippet
        .as_ref()
        .filter(|snippet| !snippet.locations.is_empty())
    else {
        return Ok(());
    };
    for _ in 0..MAX_REWRITES {
        scripted.leave_route();
        if route.is_none_or(|route| *route.path != *scripted.path(view.request)) {
            locations::add_slash(view.request, snippet, scripted)?;
        }
        let Some(location) = host.location_for(scripted.path(view.request), *route) else {
            return Ok(());
        };
        if locations::enter(view.request, None, location, scripted)? == Step::Moves {
            *route = matching::rewritten(view, host, scripted);
            continue;
        }
        let rules = &scripted.innermost_rules().unwrap_or(snippet).access;
        if !view
            .request
            .visitor()
            .address
            .all(|address| rules.admit(address))
        {
            return Err(Refusal::address_denied());
        }
        // A subrequest stays in the namespace that received it.
        let subrequest = view.connection().subrequest.as_ref();
        let may_forward = |own: &&Arc<Route>| {
            scripted.pass().is_some()
                && subrequest.is_none_or(|it| it.route.owner.namespace == own.owner.namespace)
        };
        *route = Some(
            host.location_route
                .as_ref()
                .filter(may_forward)
                .ok_or_else(Refusal::no_route)?,
        );
        return Ok(());
    }
    Err(rewrite_loop())
}

/// Runs the snippet of `route`, and those of the routes that it sends the request to. Returns the last one.
/// `recorded` follows the request, for the case that a snippet responds.
#[inline]
pub fn at_route(
    view: &RouteView<'_>,
    host: &Host,
    route: &Arc<Route>,
    scripted: &mut Option<Box<Scripted>>,
    recorded: &mut Option<Arc<Route>>,
) -> Result<Arc<Route>, Box<Refusal>> {
    if route.policy.snippet.is_none() {
        return Ok(route.clone());
    }
    in_routes(
        view,
        host,
        route,
        scripted.get_or_insert_default(),
        recorded,
    )
}

#[inline(never)]
fn in_routes<'a>(
    view: &RouteView<'_>,
    host: &'a Host,
    mut route: &'a Arc<Route>,
    scripted: &mut Scripted,
    recorded: &mut Option<Arc<Route>>,
) -> Result<Arc<Route>, Box<Refusal>> {
    let request = view.request;
    let of_host = scripted.checkpoint();
    for _ in 0..MAX_REWRITES {
        let Some(snippet) = &route.policy.snippet else {
            return Ok(route.clone());
        };
        closed::check_settings(request.visitor().settings, route)?;
        // The statements could respond before the stage `access`.
        if scripted.is_barred {
            return Err(Refusal::address_denied());
        }
        // The caller redirects or refuses the request.
        if guests::lacks_certificate(view, host, route) {
            return Ok(route.clone());
        }
        if locations::run_route(request, route, snippet, scripted)? == Step::Stays {
            let is_of_host = host
                .location_route
                .as_ref()
                .is_some_and(|it| Arc::ptr_eq(it, route));
            let route = forwarding::route_for(request, route, is_of_host, scripted)?;
            return Ok(recorded.insert(route).clone());
        }
        scripted.leave_route();
        let mut next = matching::rewritten(view, host, scripted);
        let leaves_namespace = match host.location_for(scripted.path(request), next) {
            Some(_) => host.is_guest(route),
            None => next
                .or_else(|| matching::covering(view, host))
                .is_some_and(|it| it.owner.namespace != route.owner.namespace),
        };
        if leaves_namespace {
            if guests::evades_statements(host, route) {
                return Err(Refusal::no_route());
            }
            scripted.leave_namespace(of_host.clone());
            if host.is_guest(route) {
                scripted.handed_over.clone_from(&scripted.selected_by);
            }
        }
        in_locations_of_host(view, host, &mut next, scripted).inspect_err(|_| {
            (scripted.is_answered_by_host, scripted.is_barred) = (true, host.binds(route))
        })?;
        let Some(next) = next.or_else(|| matching::covering(view, host)) else {
            // The rules of the last route would read the variables of another namespace.
            scripted.is_answered_by_host = leaves_namespace;
            return Err(Refusal::no_route());
        };
        route = weighted::choose_early(next, view.request.headers(), &view.snapshot.clusters);
        guests::enter(view, host, route, scripted);
        *recorded = Some(route.clone());
    }
    Err(rewrite_loop())
}

fn rewrite_loop() -> Box<Refusal> {
    Refusal::with_status(
        StatusCode::INTERNAL_SERVER_ERROR,
        Reason::Rewrite,
        "rewrite loop",
    )
}
