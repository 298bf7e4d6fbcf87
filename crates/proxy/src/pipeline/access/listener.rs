//! The filters of a listener, which must allow a request before it is routed.
//!
//! The stage `route` never waits. It stops at a listener whose filters are due, and starts again after they have run.

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::fields::Fields;
use portcullis_snapshot::routing::gateways::{Listener, ListenerFilters};
use portcullis_telemetry::reasons::Reason;

use super::auth_filter::{self, Scope};
use super::certificate;
use super::outcome::Identity;
use crate::pipeline::context::{ListenerPass, RequestContext};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::view::RouteView;
use crate::pipeline::scripted;

pub struct DueFilters {
    /// What the request has once they allow it.
    pub pass: ListenerPass,
    /// The fields about the client certificate.
    certificate: Fields,
}

/// Returns the current filters of the listener, unless the request has passed them.
#[inline]
pub fn check(
    view: &RouteView<'_>,
    context: &RequestContext<'_>,
) -> Result<Option<Box<DueFilters>>, Box<Refusal>> {
    match view
        .listener
        .and_then(|listener| Some((listener, listener.filters.as_ref()?)))
    {
        Some((listener, filters)) => check_pass(view, listener, filters, context),
        None => Ok(None),
    }
}

#[inline(never)]
fn check_pass(
    view: &RouteView<'_>,
    listener: &Listener,
    filters: &Arc<ListenerFilters>,
    context: &RequestContext<'_>,
) -> Result<Option<Box<DueFilters>>, Box<Refusal>> {
    let request = view.request;
    // The route of a subrequest was chosen by fields that no filter had checked.
    let route = view.connection().subrequest.as_ref().and_then(|_| {
        listener
            .find(request.host(), request.path(), request.head())?
            .route
            .cloned()
    });
    let pass = context
        .filtering
        .as_ref()
        .and_then(|filtering| filtering.listener.as_ref());
    match pass.filter(|pass| Arc::ptr_eq(&pass.filters, filters) || pass.filters == *filters) {
        Some(pass) if pass.route.as_ref().map(Arc::as_ptr) == route.as_ref().map(Arc::as_ptr) => {
            Ok(None)
        }
        Some(_) => {
            let message = "the filters of the listener select another route for the subrequest";
            Err(Refusal::new(Reason::SubrequestUnrouted, message))
        }
        None if filters.services.is_none() => Err(invalid()),
        None => {
            let certificate = certificate::check(view)?
                .map(|it| it.to_map())
                .unwrap_or_default();
            let pass = ListenerPass {
                filters: filters.clone(),
                route,
            };
            Ok(Some(Box::new(DueFilters { pass, certificate })))
        }
    }
}

impl DueFilters {
    /// The fields of the Services become part of the request, so that routes can match on them.
    pub async fn run(
        &self,
        request: &mut ClientRequest<'_>,
        context: &mut RequestContext<'_>,
    ) -> Result<(), Box<Refusal>> {
        let ListenerFilters {
            namespace,
            services,
        } = &*self.pass.filters;
        let scope = Scope {
            namespace,
            target: scripted::selecting_target(context.scripted.as_deref(), request),
            certificate: self.certificate.clone(),
            vouched: Vec::new(),
            timeout: Duration::MAX,
        };
        let mut identity = Identity::default();
        auth_filter::run(
            request,
            services.as_deref().ok_or_else(invalid)?,
            &scope,
            &mut identity,
            context,
        )
        .await?;
        let filtering = context.filtering.get_or_insert_default();
        filtering
            .vouched
            .extend(identity.0.iter().map(|(name, _)| name.clone()));
        filtering.listener = Some(self.pass.clone());
        identity
            .0
            .into_iter()
            .for_each(|(name, value)| request.add_field(&name, value));
        Ok(())
    }
}

fn invalid() -> Box<Refusal> {
    Refusal::new(
        Reason::AuthFilterInvalid,
        "the listener has no valid authentication service",
    )
}

pub fn keep_changing() -> Box<Refusal> {
    Refusal::new(
        Reason::AuthFilterUnavailable,
        "the filters of the listener keep changing",
    )
}
