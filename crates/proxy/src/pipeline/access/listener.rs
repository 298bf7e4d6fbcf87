//! The filters of a listener, which must allow a request before it is routed.
//!
//! The stage `route` never waits. It stops at a listener whose filters are due, and starts again after [`run`].

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use portcullis_snapshot::gateways::{Listener, ListenerFilters};
use portcullis_telemetry::reasons::Reason;

use super::auth_filter::{self, Scope};
use super::certificate;
use super::outcome::Identity;
use crate::pipeline::context::{ListenerPass, RequestContext};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::view::RouteView;

/// Fails unless the request has passed the current filters of its listener.
#[inline]
pub fn check(view: &RouteView<'_>, context: &mut RequestContext<'_>) -> Result<(), Box<Refusal>> {
    match view.listener.and_then(|listener| Some((listener, listener.filters.as_ref()?))) {
        Some((listener, filters)) => check_pass(view, listener, filters, context),
        None => Ok(()),
    }
}

#[inline(never)]
fn check_pass(
    view: &RouteView<'_>,
    listener: &Listener,
    filters: &Arc<ListenerFilters>,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let request = view.request;
    // The route of a subrequest was chosen by fields that no filter had checked.
    let route = view
        .connection()
        .subrequest
        .as_ref()
        .and_then(|_| listener.find(request.host(), request.path(), request.head())?.route.cloned());
    let pass = &mut context.filtering.get_or_insert_default().listener;
    match pass.as_ref().filter(|pass| Arc::ptr_eq(&pass.filters, filters) || pass.filters == *filters) {
        Some(pass) if pass.is_due => {}
        Some(pass) if pass.route.as_ref().map(Arc::as_ptr) == route.as_ref().map(Arc::as_ptr) => {
            return Ok(());
        }
        Some(_) => {
            let message = "the filters of the listener select another route for the subrequest";
            return Err(Refusal::new(Reason::SubrequestUnrouted, message));
        }
        None if filters.services.is_none() => {
            return Err(Refusal::new(
                Reason::AuthFilterInvalid,
                "the listener has no valid authentication service",
            ));
        }
        None => {}
    }
    let certificate = certificate::check(view).ok().flatten().map(|it| it.to_map()).unwrap_or_default();
    *pass = Some(ListenerPass { filters: filters.clone(), is_due: true, certificate, route });
    Err(Refusal::new(Reason::AuthFilterUnavailable, "the filters of the listener keep changing"))
}

/// Runs the filters that are due. Their fields become part of the request, so that routes can match on them.
pub async fn run(
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let Some(pass) = context.due_filters() else { return Ok(()) };
    let (filters, certificate) = (pass.filters.clone(), take(&mut pass.certificate));
    let scope =
        Scope { namespace: &filters.namespace, certificate, vouched: Vec::new(), timeout: Duration::MAX };
    let mut identity = Identity::default();
    let services = filters.services.as_deref().unwrap_or_default();
    auth_filter::run(request, services, &scope, &mut identity, context).await?;
    context.filtering.get_or_insert_default().vouched.extend(identity.0.iter().map(|(name, _)| name.clone()));
    identity.0.into_iter().for_each(|(name, value)| request.add_field(&name, value));
    context.due_filters().into_iter().for_each(|pass| pass.is_due = false);
    Ok(())
}
