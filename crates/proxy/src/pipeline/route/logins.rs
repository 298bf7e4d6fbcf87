//! The part of a login by OpenID Connect that does not depend on the route: it withholds the cookies from everything
//! that follows, and answers the callback and the logout for the whole host.

use std::sync::Arc;

use ahash::HashSet;
use portcullis_base::work;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::hosts::{Host, Route};
use portcullis_snapshot::oidc::{CALLBACK_PATH, LOGOUT_PATH};

use super::{matching, misdirected};
use crate::pipeline::access::listener::{self, DueFilters};
use crate::pipeline::access::oidc::{callback, logout};
use crate::pipeline::access::{certificate, closed};
use crate::pipeline::context::{LoginRole, RequestContext};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// Work units for each route of a host that is searched for logins.
const ROUTE_COST: usize = 20;

/// Returns the filters that must precede a response.
#[inline(never)]
pub fn intercept(
    request: &mut ClientRequest<'_>,
    snapshot: &Snapshot,
    context: &mut RequestContext<'_>,
) -> Result<Option<Box<DueFilters>>, Box<Refusal>> {
    // The server behind a waypoint can be a gateway with a login of its own.
    if context.connection.tunnel.is_some() {
        return Ok(None);
    }
    context.login_role = LoginRole::Guards;
    // The stage runs again after the filters of a listener.
    if context.own_cookies.is_none() {
        context.own_cookies =
            request.take_own_cookies().or_else(|| context.accel.as_mut()?.own_cookies.take());
    }
    if matches!(request.path(), CALLBACK_PATH | LOGOUT_PATH) && context.connection.subrequest.is_none() {
        return answer(request, snapshot, context);
    }
    Ok(None)
}

/// Returns `None` if the request is not for a login.
#[cold]
fn answer(
    request: &mut ClientRequest<'_>,
    snapshot: &Snapshot,
    context: &mut RequestContext<'_>,
) -> Result<Option<Box<DueFilters>>, Box<Refusal>> {
    let (view, route) = matching::find(request, snapshot);
    let hosts = match view.listener {
        Some(listener) => listener.serving(request.host()).collect(),
        None => Vec::from_iter(view.rules),
    };
    let mut routes = routes_with_login(hosts);
    Refusal::check_work()?;
    // The login of a guest takes only its own callbacks and sessions from the route of another namespace.
    let holds_path = |login: &Arc<Route>| {
        view.rules.zip(route).is_none_or(|(host, route)| {
            !host.is_guest(login) || login.ingress.namespace == route.ingress.namespace
        })
    };
    let is_meant = |route: &Arc<Route>| {
        route.policy.authentication.oidc().is_some_and(|login| match request.path() {
            CALLBACK_PATH => callback::is_for(request.uri().query().unwrap_or_default(), &login.client),
            _ => logout::is_for(context.own_cookies.as_ref(), &login.client),
        })
    };
    if !routes.iter().any(|login| holds_path(login) || is_meant(login)) {
        return Ok(None);
    }
    closed::check_blocklists(request)?;
    misdirected::check(&view)?;
    if let Some(due) = listener::check(&view, context)? {
        return Ok(Some(due));
    }
    certificate::check(&view)?;
    context.login_role = LoginRole::Responds;
    let query = request.take_query();
    if request.path() == LOGOUT_PATH {
        return Err(logout::answer(request, &routes, context));
    }
    // Cookies ignore ports, so the session must have what the rules on all of them name.
    let name = request.host();
    let listeners = snapshot.gateways.0.keys().filter_map(|site| snapshot.listener(*site, name));
    let of_ingresses = name.and_then(|name| snapshot.hosts.find(name));
    routes.extend(routes_with_login(listeners.flat_map(|it| it.serving(name)).chain(of_ingresses).collect()));
    Refusal::check_work()?;
    Err(callback::answer(request, &query, &routes, context))
}

/// One route for each login, the oldest first.
fn routes_with_login(hosts: Vec<&Arc<Host>>) -> Vec<Arc<Route>> {
    let all = hosts.into_iter().flat_map(|host| host.routes.iter().chain(&host.unmatched));
    let all = all.flat_map(Route::with_alternatives).take_while(|_| work::spend(ROUTE_COST));
    let mut seen = HashSet::default();
    let is_new = |route: &&Arc<Route>| {
        route.policy.authentication.oidc().is_some_and(|it| seen.insert(Arc::as_ptr(it)))
    };
    let mut routes: Vec<_> = all.filter(is_new).cloned().collect();
    routes.sort_by(|a, b| a.age_order().cmp(&b.age_order()));
    routes
}
