//! Stage `route`: selects the route, and responds where the configuration does so before access control: with
//! redirects, snippets and to preflight requests. [`select`] never waits, and keeps only the route from the snapshot.

mod guests;
mod local;
mod logins;
pub mod matched;
mod matching;
mod misdirected;
pub mod readings;
pub mod redirects;
mod reserved;
pub mod snippets;
mod trace;
pub mod view;
mod waiting;
mod waypoint;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::{Host, Route, RouteAction};
use portcullis_snapshot::routing::redirects::RedirectScope;

pub use self::matched::Matched;
pub use self::reserved::withhold_unrouted;
use self::view::RouteView;
pub use self::waiting::settle;
use super::access::listener::{self, DueFilters};
use super::access::{certificate, closed, gateway};
use super::context::RequestContext;
use super::receive::request::ClientRequest;
use super::refusal::Refusal;
use super::respond::cors::CrossOrigin;
use super::{scripted, weighted};
use crate::exchange::headers::has_reserved_names;

pub enum Selection {
    Matched(Matched),
    /// The stage must start again once they have allowed the request.
    NeedsFilters(Box<DueFilters>),
    /// Likewise for the guards of the Gateway.
    NeedsGateway(Box<Matched>),
}

#[inline]
pub fn select(
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<Selection, Box<Refusal>> {
    let worker = &context.connection.pipeline.worker;
    let selection = worker.with_snapshot(|snapshot| {
        let reservations = reserved::of_host(request, snapshot, context.connection);
        let removal = reservations.as_ref().map_or(Ok(()), |all| {
            reserved::remove(request, snapshot, all, context)
        });
        if snapshot.has_logins
            && !context.connection.only_redirects
            && let Some(due) = logins::intercept(request, snapshot, context)?
        {
            return Ok(Selection::NeedsFilters(due));
        }
        removal?;
        let selection = find(request, snapshot, context);
        request.check_data()?;
        let selection = selection?;
        if let (Some(all), Selection::Matched(matched)) = (&reservations, &selection) {
            reserved::finish(request, snapshot, all, &matched.route, context)?;
        }
        Ok::<_, Box<Refusal>>(selection)
    })?;
    let Selection::Matched(matched) = &selection else {
        return Ok(selection);
    };
    if matched.route.policy.follows_accel && loses_fields(request, matched, context) {
        context.accel.get_or_insert_default().client_fields = Some(request.headers().clone());
    }
    let scripted = context.scripted.as_deref();
    let of_route = matched.route.policy.headers.as_deref();
    if scripted.is_some() || of_route.is_some() {
        for rules in scripted::header_rules(scripted, of_route) {
            request.apply_input_rules(
                &rules.input,
                scripted.map(|scripted| &scripted.assigned),
                scripted.and_then(|scripted| scripted.owner_of(rules)),
                &matched.route,
            );
        }
        if let Some(scripted) = scripted {
            request.apply_input_rules(
                &scripted.course.input,
                Some(&scripted.assigned),
                None,
                &matched.route,
            );
        }
    }
    Refusal::check_work()?;
    Ok(selection)
}

/// Whether the header of the client cannot be recovered from the request for the backend. Most requests need no copy.
fn loses_fields(
    request: &ClientRequest<'_>,
    matched: &Matched,
    context: &RequestContext<'_>,
) -> bool {
    let route = &matched.route;
    let policy = &matched.route.policy;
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

fn find(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    context: &mut RequestContext<'_>,
) -> Result<Selection, Box<Refusal>> {
    let connection = context.connection;
    closed::check_blocklists(request)?;
    if request.has_tolerated_path() && !snapshot.takes_any_path(connection.site, request.host()) {
        return Err(Refusal::bad_request(
            "the routes of the host have just changed, and no longer accept this path",
        ));
    }
    let may_answer = request.sender().takes_substitutes();
    if may_answer {
        local::limit_forwards(request)?;
    }
    if let Some(tunnel) = &connection.tunnel {
        let (route, cluster) = waypoint::destination(snapshot, tunnel, request.head())?;
        return Ok(Selection::Matched(Matched {
            route,
            certificate: None,
            service: Some(cluster),
        }));
    }
    let (view, route) = matching::find(request, snapshot);
    let view = &view;
    if may_answer {
        local::answer_health_check(view)?;
        local::answer_acme_challenge(view)?;
        if connection.only_redirects {
            return Err(redirects::of_redirect_port(view));
        }
        misdirected::check(view)?;
    }
    if let Some(guards) = gateway::screen(view, context)? {
        if let Some((host, route)) = view.rules.zip(route).filter(|_| may_answer) {
            answer_without_credentials(view, host, route, context)?;
        }
        return Ok(Selection::NeedsGateway(guards));
    }
    if let Some(due) = listener::check(view, context)? {
        return Ok(Selection::NeedsFilters(due));
    }

    // Variables of snippets read the result.
    let certificate = certificate::check(view);
    let (route, answer) = snippets::at_host(view, route, &mut context.scripted);
    let route =
        route.map(|route| weighted::choose_early(route, request.headers(), &snapshot.clusters));
    let matched = view.rules.zip(route).or_else(|| matching::unmatched(view));
    context.record.route = matched.map(|(_, route)| route.clone());
    if let Some((scripted, (host, route))) = context.scripted.as_deref_mut().zip(matched) {
        guests::enter(view, host, route, scripted);
    }
    if context.settings.settings.otlp_collector_host.is_some() {
        context.record.trace = trace::start(view, route.map(|route| &**route));
    }
    // Nothing that the host configures may be sent to a client that fails this check.
    let certificate = certificate.inspect_err(|_| {
        omit_hsts(
            context.settings.settings.is_nginx(),
            &mut context.recipient.allows_hsts,
        );
        matched
            .iter()
            .for_each(|(host, route)| guests::bar(host, route, &mut context.scripted))
    })?;
    if let Some((host, route)) =
        matched.filter(|(_, route)| may_answer && route.policy.cors.is_some())
        && guests::may_answer(view, host, route, context.scripted.as_deref())
    {
        context.plan.cors = CrossOrigin::check(request, route)?;
    }
    answer.map_or(Ok(()), Err)?;

    let Some((host, route)) = matched else {
        return Err(Refusal::no_route());
    };
    let route = snippets::at_route(
        view,
        host,
        route,
        &mut context.scripted,
        &mut context.record.route,
    )?;
    readings::check(view, host, &route, context.scripted.as_deref())?;
    if may_answer {
        redirects::to_https(view, host, &route)?;
    }
    let unencrypted = certificate::check_unencrypted(view, host, &route);
    let certificate = certificate
        .or(unencrypted.inspect_err(|_| guests::bar(host, &route, &mut context.scripted))?);
    closed::check_settings(context.settings, &route)?;
    // A rule with `ExternalAuth` redirects only the clients that the filter allows.
    if route.policy.auth_filters.is_none() {
        let is_alias = || matches!(&route.action, RouteAction::Redirect(it) if !it.is_guard && it.location.scope() == RedirectScope::Scheme);
        redirects::follow(request, &route, context.scripted.as_deref()).inspect_err(|_| {
            omit_hsts(
                route.policy.is_nginx && is_alias(),
                &mut context.recipient.allows_hsts,
            )
        })?;
    }
    Ok(Selection::Matched(Matched {
        route,
        certificate,
        service: None,
    }))
}

/// Before the guards of a Gateway: browsers send no credentials in a preflight request, and none should travel in clear.
#[inline(never)]
fn answer_without_credentials(
    view: &RouteView<'_>,
    host: &Host,
    route: &Route,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    // These responses would also precede a restriction of the listener or the host.
    if view.listener.is_some_and(|it| it.filters.is_some())
        || host.snippet.is_some()
        || host.binds(route)
    {
        return Ok(());
    }
    context.plan.cors = CrossOrigin::check(view.request, route)?;
    redirects::to_https(view, host, route)?;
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

/// ingress-nginx sends HSTS only from a location. From the redirect of a domain, it would bind all its subdomains.
fn omit_hsts(is_omitted: bool, allows_hsts: &mut Option<bool>) {
    if is_omitted {
        *allows_hsts = Some(false);
    }
}
