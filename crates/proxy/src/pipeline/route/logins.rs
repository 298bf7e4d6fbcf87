//! The part of a login by OpenID Connect that does not depend on the route: it withholds the cookies from everything
//! that follows, and answers the callback and the logout for the whole host.

use std::sync::Arc;

use ahash::HashSet;
use portcullis_base::work;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::hosts::{Host, Route};
use portcullis_snapshot::oidc::{CALLBACK_PATH, LOGOUT_PATH};

use super::view::RouteView;
use super::{matching, misdirected};
use crate::pipeline::access::oidc::{callback, logout};
use crate::pipeline::access::{certificate, closed};
use crate::pipeline::context::RequestContext;
use crate::pipeline::fields::is_user_field;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// Work units for each route of a host that is searched for logins.
const ROUTE_COST: usize = 20;

#[inline(never)]
pub fn intercept(
    request: &mut ClientRequest<'_>,
    snapshot: &Snapshot,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    // The server behind a waypoint can be a gateway with a login of its own.
    if context.connection.tunnel.is_some() {
        return Ok(());
    }
    context.own_cookies = request.take_own_cookies().or_else(|| context.accel.as_mut()?.own_cookies.take());
    let is_own_path =
        matches!(request.path(), CALLBACK_PATH | LOGOUT_PATH) && context.connection.subrequest.is_none();
    if !is_own_path && !request.headers().keys().any(is_user_field) {
        return Ok(());
    }
    let routes = routes_with_login(&matching::find(request, snapshot).0);
    Refusal::check_work()?;
    if routes.is_empty() {
        return Ok(());
    }
    // The public paths of an application trust the same fields as its other ones.
    request.remove_fields(is_user_field);
    if !is_own_path {
        return Ok(());
    }
    let query = request.take_query();
    closed::check_blocklists(request)?;
    let (view, _) = matching::find(request, snapshot);
    misdirected::check(&view)?;
    certificate::check(&view)?;
    Err(match request.path() {
        CALLBACK_PATH => callback::answer(request, &query, &routes, context),
        _ => logout::answer(request, &routes, context),
    })
}

/// One route for each login that a request to the host can meet, the oldest first.
fn routes_with_login(view: &RouteView<'_>) -> Vec<Arc<Route>> {
    let hosts: Vec<&Arc<Host>> = match view.listener {
        Some(listener) => listener.serving(view.request.host()).collect(),
        None => view.rules.into_iter().collect(),
    };
    let all = hosts.iter().flat_map(|host| host.routes.iter().chain(&host.unmatched));
    let all = all.flat_map(Route::with_alternatives).take_while(|_| work::spend(ROUTE_COST));
    let mut seen = HashSet::default();
    let is_new =
        |route: &&Arc<Route>| route.policy.oidc.as_ref().is_some_and(|it| seen.insert(Arc::as_ptr(it)));
    let mut routes: Vec<_> = all.filter(is_new).cloned().collect();
    routes.sort_by(|a, b| a.age_order().cmp(&b.age_order()));
    routes
}
