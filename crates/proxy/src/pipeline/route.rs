//! The `route` stage: selects the route, and sends the responses that precede access control, such
//! as redirects, snippet responses and answers to preflight requests. [`select`] never waits, and
//! reads the request's snapshot.
//!
//! Those responses need protection too, so these guards run here and not in the `access` stage:
//! blocklists, the check for misdirected requests, a Gateway's guards, a listener's filters, client
//! certificates, snippet restrictions, the other readings of the path, and unenforceable settings.
//! [`find`] gives their order and the reasons for it.

mod covering;
mod guests;
mod local;
mod logins;
pub mod matched;
mod matching;
pub mod misdirected;
pub mod readings;
pub mod redirects;
mod reserved;
pub mod snippets;
mod solvers;
mod trace;
mod variants;
pub mod view;
mod waiting;
mod waypoint;

use std::sync::Arc;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::{HostConfig, Route, RouteAction};
use portcullis_snapshot::routing::redirects::RedirectScope;

pub use self::matched::MatchedRoute;
pub use self::reserved::withhold_unrouted;
use self::view::RouteView;
pub use self::waiting::finish_selection;
use super::access::certificate::{self, CertificateFields};
use super::access::listener::{self, PendingFilters};
use super::access::{closed, gateway};
use super::context::RequestContext;
use super::receive::request::ClientRequest;
use super::refusal::Refusal;
use super::respond::cors::CrossOrigin;
use super::scripted::{self, SnippetState};
use super::weighted;
use crate::exchange::handles::Handle;
use crate::exchange::headers::has_reserved_names;

/// The result of one pass through the stage.
pub enum RouteSelection {
    Matched(MatchedRoute),
    /// The listener's filters must allow the request. The stage then starts again.
    NeedsFilters(Box<PendingFilters>),
    /// The Gateway's guards must allow the request. The stage then starts again.
    NeedsGateway(Box<MatchedRoute>),
}

/// A route, and the host that it belongs to.
type HostRoute<'a> = (&'a Arc<HostConfig>, &'a Arc<Route>);

/// Makes one pass through the stage. [`finish_selection`] continues if that is not enough.
#[inline]
pub fn select(
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<RouteSelection, Box<Refusal>> {
    let snapshot = request.snapshot().clone();
    let selection = select_in(&snapshot, request, context)?;
    let RouteSelection::Matched(matched) = &selection else {
        return Ok(selection);
    };

    // The target of an `X-Accel-Redirect` starts from the fields that the client sent.
    if matched.route.policy.follows_accel && loses_fields(request, matched, context) {
        context.accel.get_or_insert_default().client_fields = Some(request.headers().clone());
    }

    apply_input_rules(request, &matched.route, context.scripted.as_deref());
    Refusal::check_work()?;
    Ok(selection)
}

/// Returns the host whose rules get the request.
pub fn host_of(request: &ClientRequest<'_>) -> Option<Arc<HostConfig>> {
    let (view, _) = matching::find(request, request.snapshot());
    view.rules.cloned()
}

/// Removes forged identity fields and login cookies, which routing must not see, and then routes.
#[inline]
fn select_in(
    snapshot: &Snapshot,
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<RouteSelection, Box<Refusal>> {
    // A reservation names the header fields in which a namespace's authentication reports an
    // identity, and which clients must not set.
    let reservations = reserved::for_host(request, snapshot, context.connection);
    let removal = match &reservations {
        Some(reservations) => reserved::remove(request, snapshot, reservations, context),
        None => Ok(()),
    };

    // The login cookies are removed from the request even if `removal` is about to refuse it.
    // `only_redirects` marks a connection to `redirect-port`, which serves no logins. A callback or
    // logout that must first pass the listener's filters returns them as `due`.
    if snapshot.has_logins
        && !context.connection.only_redirects
        && let Some(due) = logins::intercept(request, snapshot, context)?
    {
        return Ok(RouteSelection::NeedsFilters(due));
    }
    removal?;

    // A CA has no credentials, so its request for a solver precedes all phases and their guards.
    if let Some(matched) = solvers::intercept(request, snapshot, context) {
        return Ok(RouteSelection::Matched(matched));
    }

    // If a rule has read data that is unavailable, its refusal is as unreliable as its match.
    let selection = find(request, snapshot, context);
    request.check_geo_data()?;
    let selection = selection?;

    // Until the guards and filters have run, there is no route to check, and this function runs
    // again afterwards.
    if let (Some(reservations), RouteSelection::Matched(matched)) = (&reservations, &selection) {
        reserved::finish(request, snapshot, reservations, &matched.route, context)?;
    }
    Ok(selection)
}

/// Runs the phases of routing. Any of them can end the request with a response, so their order
/// decides what a client can learn or reach before a guard has seen it.
fn find(
    request: &mut ClientRequest<'_>,
    snapshot: &Snapshot,
    context: &mut RequestContext<'_>,
) -> Result<RouteSelection, Box<Refusal>> {
    let connection = context.connection;

    // 1. Checks that need no host. They come first, so that a blocked client gets nothing else.
    closed::check_blocklists(request)?;

    // This is false for a subrequest, where a response from the gateway could be mistaken for an
    // approval.
    let may_answer = request.sender().accepts_local_response();
    if may_answer {
        local::limit_forwards(request)?;
    }

    // 2. Matching. At a waypoint, the tunnel names the Service, and no host rule applies.
    if let Some(tunnel) = &connection.tunnel {
        let (route, cluster) = waypoint::destination(snapshot, tunnel, request.head())?;
        return Ok(RouteSelection::Matched(MatchedRoute {
            route: Handle::new(route),
            certificate: None,
            service: Some(cluster),
            readings: None,
        }));
    }
    let (mut view, mut route) = matching::find(request, snapshot);
    if view.needs_readings
        && let Some(variant) = variants::to_route_by(&view, route)
    {
        request.route_by(variant);
        (view, route) = matching::find(request, snapshot);
    }
    let (view, request) = (&view, view.request);

    // 3. The gateway's own responses precede the host's guards, because load balancers and
    // ACME servers have no credentials. All other requests need a connection that fits the host.
    if may_answer {
        answer_locally(view)?;
        misdirected::check(view)?;
    }

    // 4. The Gateway's guards, then the listener's filters. No route can override them, and
    // routes can match on the fields that they set, so the stage starts again after each.
    if let Some(guards) = gateway::check_without_credentials(view, route, context)? {
        // Preflight requests and redirects to HTTPS cannot wait for credentials. Both depend on the
        // route, so a request without one goes to the guards.
        if may_answer && let (Some(host), Some(route)) = (view.rules, route) {
            answer_without_credentials(view, host, route, context)?;
        }
        return Ok(RouteSelection::NeedsGateway(guards));
    }
    if let Some(due) = listener::check(view, route, context)? {
        return Ok(RouteSelection::NeedsFilters(due));
    }

    // 5. The client certificate and the host's snippet. The snippet's variables read the result of
    // the check, but nothing that the host configures may be sent to a client that fails it.
    let certificate = certificate::check(view, route);
    let (matched, host_response) = enter_host(view, route, context);
    let certificate = certificate.and_then(|mut passed| {
        // A route can be exempt from the host's certificate rule, but that does not extend to a
        // response from the host's snippet.
        if host_response.is_some() {
            passed.check_host(view)?;
        }
        if let Some((_, route)) = matched {
            passed.check_route(view, route)?;
        }
        Ok(passed)
    });
    let mut certificate = match certificate {
        Ok(certificate) => certificate,
        Err(refusal) => {
            withhold_from_unverified(matched, context);
            return Err(refusal);
        }
    };

    // 6. CORS. Preflight requests have no credentials, and the responses from here on need the
    // CORS fields, starting with the one that the host's snippet has written.
    let cors = &mut context.plan.cors;
    if let Some(response) = host_response {
        if let Some((host, route)) = matched {
            check_cors(view, host, route, context.scripted.as_deref(), cors)?;
        }
        return Err(response);
    }
    let (host, route) =
        matched.ok_or_else(|| snippets::refuse_unrouted(request, context.scripted.as_deref()))?;

    // 7. The route's snippet. It can rewrite the path and select another route, so the certificate
    // and the other readings of the path are checked after it, even if it has responded. CORS
    // precedes it, but follows a guest's `server-snippet`.
    let selected = snippets::run_for_route(
        view,
        host,
        route,
        &mut context.scripted,
        &mut context.record.route,
        |route, scripted| check_cors(view, host, route, scripted, cors),
    );

    // Only a snippet can have moved the request to a route with other certificate rules.
    if context.scripted.is_some()
        && let Some(reached) = &context.record.route
    {
        certificate.check_route(view, reached)?;
    }
    let mut route = selected?;

    // A regular expression or a `location` may have taken the request from a longer, guarded rule.
    if host.guard_index.may_be_outranked
        && let Some(rule) = covering::guard_pass::apply(view, host, &mut route, context)?
    {
        certificate.check_route(view, &rule)?;
        if may_answer {
            redirects::to_https(view, host, &rule)?;
        }
        check_plain_http(view, host, &rule, context)?;
    }
    let readings = readings::check(view, host, &mut route, context.scripted.as_deref())?;

    // A backend could read the path as another route's. That route may have taken over the request,
    // so that its authentication runs.
    if readings.is_some() {
        context.record.route = Some(route.clone());
    }

    // 8. Plain HTTP. The redirect comes first, so that a host that requires client certificates
    // only refuses the requests that are not sent to HTTPS.
    if may_answer {
        redirects::to_https(view, host, &route)?;
    }
    covering::require_tls(view, host, &route)?;
    let certificate = certificate
        .fields
        .or(check_plain_http(view, host, &route, context)?);
    if let Some(fields) = &certificate {
        context.plan.may_vary_by_certificate = fields.is_standard();
    }

    // 9. The route's own redirect, which is not sent while a setting closes all routes.
    closed::check_settings(context.settings, &route)?;
    answer_route_redirect(request, &route, context)?;

    Ok(RouteSelection::Matched(MatchedRoute {
        route,
        certificate,
        service: None,
        readings,
    }))
}

/// Answers health checks, ACME challenges, and every other request on `redirect-port`.
#[inline]
fn answer_locally(view: &RouteView<'_>) -> Result<(), Box<Refusal>> {
    local::answer_health_check(view)?;
    local::answer_acme_challenge(view)?;
    if view.connection().only_redirects {
        return Err(redirects::for_redirect_port(view));
    }
    Ok(())
}

/// Answers preflight requests and redirects to HTTPS before a Gateway's guards run. Browsers send
/// no credentials in a preflight request, and none should be requested over plain HTTP.
#[inline(never)]
fn answer_without_credentials(
    view: &RouteView<'_>,
    host: &HostConfig,
    route: &Route,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    // These responses would also bypass the listener's filters, the host's snippet, or the
    // restrictions that the host's owner imposes on a guest (a route from another namespace). In
    // those cases, they wait for the normal order.
    if view
        .listener
        .is_some_and(|listener| listener.filters.is_some())
        || host.snippet.is_some()
        || host.is_restricted_guest(route)
    {
        return Ok(());
    }

    context.plan.cors = CrossOrigin::check(view.request, route)?;
    redirects::to_https(view, host, route)?;
    covering::require_tls(view, host, route)?;

    // A route that redirects plain HTTP to HTTPS counts as such a redirect too, unless it has
    // `ExternalAuth` filters, which must allow the request first.
    match &route.action {
        RouteAction::Redirect(redirect)
            if redirect.location.is_https()
                && !view.request.visitor().is_https()
                && route.policy.auth_filters.is_none() =>
        {
            redirects::follow(view.request, route, None)
        }
        _ => Ok(()),
    }
}

/// Runs the host's snippet, and records the resulting route for the log and the trace. Returns that
/// route, and the snippet's response if it has written one.
#[inline]
fn enter_host<'a>(
    view: &RouteView<'a>,
    route: Option<&'a Arc<Route>>,
    context: &mut RequestContext<'_>,
) -> (Option<HostRoute<'a>>, Option<Box<Refusal>>) {
    let (route, response) = snippets::run_for_host(view, route, &mut context.scripted);
    let route = route.map(|route| weighted::choose_early(route, view.request));
    let matched = match (view.rules, route) {
        (Some(host), Some(route)) => Some((host, route)),
        _ => matching::unmatched(view),
    };

    context.record.route = matched.map(|(_, route)| view.handle(route));
    if let (Some(scripted), Some((host, route))) = (context.scripted.as_deref_mut(), matched) {
        guests::enter(view, host, route, scripted);
    }
    if context.settings.settings.otlp_collector_host.is_some() {
        context.record.trace = trace::start(view, route.map(|route| &**route));
    }
    (matched, response)
}

/// Limits what the `respond` stage adds to the refusal of a client certificate.
#[cold]
fn withhold_from_unverified(matched: Option<HostRoute<'_>>, context: &mut RequestContext<'_>) {
    // ingress-nginx sends HSTS only from a location, which this request does not reach.
    if context.settings.settings.is_nginx() {
        context.recipient.allows_hsts = Some(false);
    }
    if let Some((host, route)) = matched {
        guests::mark_denied(host, route, &mut context.scripted);
    }
}

/// Answers a preflight request, or plans the CORS fields for the response to any other request.
#[inline]
fn check_cors(
    view: &RouteView<'_>,
    host: &HostConfig,
    route: &Route,
    scripted: Option<&SnippetState>,
    planned: &mut Option<CrossOrigin>,
) -> Result<(), Box<Refusal>> {
    if route.policy.cors.is_some()
        && view.request.sender().accepts_local_response()
        && guests::may_answer(view, host, route, scripted)
    {
        *planned = CrossOrigin::check(view.request, route)?;
    }
    Ok(())
}

/// Refuses a request over plain HTTP if the host requires a client certificate.
#[inline]
fn check_plain_http(
    view: &RouteView<'_>,
    host: &HostConfig,
    route: &Route,
    context: &mut RequestContext<'_>,
) -> Result<Option<Box<CertificateFields>>, Box<Refusal>> {
    let checked = certificate::check_unencrypted(view, host, route);
    if checked.is_err() {
        guests::mark_denied(host, route, &mut context.scripted);
    }
    checked
}

/// Ends the request with the route's redirect, if it has one.
#[inline]
fn answer_route_redirect(
    request: &ClientRequest<'_>,
    route: &Route,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    // A rule with `ExternalAuth` redirects in the `access` stage, once the filter allows it.
    if route.policy.auth_filters.is_some() {
        return Ok(());
    }
    let Err(response) = redirects::follow(request, route, context.scripted.as_deref()) else {
        return Ok(());
    };

    // ingress-nginx sends HSTS only from a location. On a redirect for a whole domain, HSTS would
    // bind all subdomains.
    if route.policy.is_nginx
        && let RouteAction::Redirect(redirect) = &route.action
        && !redirect.is_guard
        && redirect.location.scope() == RedirectScope::Scheme
    {
        context.recipient.allows_hsts = Some(false);
    }
    Err(response)
}

/// Applies the header rules that change the client's request itself, so that access rules and
/// variables see their result.
#[inline]
fn apply_input_rules(
    request: &mut ClientRequest<'_>,
    route: &Route,
    scripted: Option<&SnippetState>,
) {
    let route_rules = route.policy.headers.as_deref();
    if scripted.is_none() && route_rules.is_none() {
        return;
    }

    let assigned = scripted.map(|scripted| &scripted.assigned);
    for rules in scripted::header_rules(scripted, route_rules) {
        let owner_variables = scripted.and_then(|scripted| scripted.owner_variables_for(rules));
        request.apply_input_rules(&rules.input, assigned, owner_variables, route);
    }
    if let Some(scripted) = scripted {
        request.apply_input_rules(&scripted.effects.input, assigned, None, route);
    }
}

/// Whether the client's header fields cannot be recovered from the backend request. Most requests
/// need no copy.
fn loses_fields(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    context: &RequestContext<'_>,
) -> bool {
    let route = &matched.route;
    let policy = &route.policy;
    let visitor = request.visitor();

    policy.headers.is_some()
        || policy.identifies()
        || route.rewrite.is_some()
        || route.fallback.is_some()
        || matched.certificate.is_some()
        || context.scripted.is_some()
        || context.record.trace.is_some()
        || visitor.settings.via.is_some()
        || visitor.forwarded.is_some()
        || visitor.connection.mesh_client().is_some()
        || has_reserved_names(request.headers())
}
