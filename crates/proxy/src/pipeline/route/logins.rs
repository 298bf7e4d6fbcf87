//! The part of a login by OpenID Connect that does not depend on the route: it withholds the cookies from everything
//! that follows, and answers the callback and the logout for the whole host.

use std::sync::Arc;

use portcullis_base::names::kind::Kind;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::oidc::{CALLBACK_PATH, LOGOUT_PATH};
use portcullis_snapshot::routing::hosts::Route;

use super::{matching, misdirected};
use crate::pipeline::access::listener::{self, DueFilters};
use crate::pipeline::access::oidc::{callback, logout, sharing};
use crate::pipeline::access::{certificate, closed, gateway};
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::respond::plan::LoginRole;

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
    // The stage runs again after the guards of a Gateway and the filters of a listener.
    context.plan.login_role = context.plan.login_role.max(LoginRole::Guards);
    if context.own_cookies.is_none() {
        context.own_cookies = request
            .take_own_cookies()
            .or_else(|| context.accel.as_mut()?.own_cookies.take());
    }
    if matches!(request.path(), CALLBACK_PATH | LOGOUT_PATH) && request.sender().takes_substitutes()
    {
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
    let mut routes = sharing::routes_with_login(view.listener.into_iter(), hosts.into_iter());
    Refusal::check_work()?;
    // The login of a guest takes only its own callbacks and sessions from the route of another namespace.
    let holds_path = |login: &Arc<Route>| {
        login.kind == Kind::Gateway
            || view.rules.zip(route).is_none_or(|(host, route)| {
                !host.is_guest(login) || login.owner.namespace == route.owner.namespace
            })
    };
    let is_meant = |route: &Arc<Route>| {
        route
            .policy
            .authentication
            .oidc()
            .is_some_and(|login| match request.path() {
                CALLBACK_PATH => {
                    callback::is_for(request.uri().query().unwrap_or_default(), &login.client)
                }
                _ => logout::is_for(context.own_cookies.as_ref(), &login.client),
            })
    };
    if !routes
        .iter()
        .any(|login| holds_path(login) || is_meant(login))
    {
        return Ok(None);
    }
    closed::check_blocklists(request)?;
    misdirected::check(&view)?;
    // These two paths lead to no backend, and one of them is how a client gets its credentials.
    gateway::screen(&view, context)?;
    if let Some(due) = listener::check(&view, context)? {
        return Ok(Some(due));
    }
    certificate::check(&view)?;
    context.plan.login_role = LoginRole::Responds;
    let query = request.take_query();
    if request.path() == LOGOUT_PATH {
        return Err(logout::answer(request, &routes, context));
    }
    routes.extend(sharing::on_all_ports(snapshot, request.host()));
    Refusal::check_work()?;
    Err(callback::answer(request, &query, &routes, context))
}
