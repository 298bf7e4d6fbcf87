//! The stages of a request.
//!
//! ```text
//! receive ─► route ─► access ────────► prepare ─► forward ─► respond
//! └───── ClientRequest, read-only ───┘ └ BackendRequest ─┘   every response, also refusals
//! ```
//!
//! Each stage continues or returns a [`Refusal`]. Access rules and variables read the
//! [`ClientRequest`], so nothing that is meant for the backend affects a decision, and [`prepare`]
//! requires proof that the rules allowed the request. A [`subrequest`] to one of the gateway's
//! routes passes through the same stages, and so does the target of an [`accel`] redirect.
//!
//! Not every guard is in [`access`]. The [`route`] stage can respond by itself, so the guards that
//! also cover those responses run there; its module comment lists them.
//!
//! Matching, snippets and variables are charged to one [`work`] allowance. A request that exhausts
//! it is refused.

mod accel;
pub mod access;
mod buffering;
pub mod connection;
mod context;
mod cookies;
mod debug_log;
pub mod dry_run;
mod fields;
mod forward;
mod last_reservations;
pub mod prepare;
mod providers;
mod receive;
mod refusal;
mod respond;
mod responses;
mod route;
mod scripted;
mod service;
mod settings;
pub mod shared;
mod subrequest;
mod weighted;

use std::future::poll_fn;
use std::pin::pin;

use http::HeaderValue;
use portcullis_base::message::{Request, Response};
use portcullis_base::work::{self, Allowance};
use portcullis_telemetry::logging::is_debug;

use self::accel::Accel;
use self::access::AccessProof;
use self::connection::ClientConnection;
use self::context::RequestContext;
use self::prepare::BackendRequest;
use self::receive::request::ClientRequest;
use self::refusal::Refusal;
use self::respond::body::RecordedBody;
use self::route::{MatchedRoute, RouteSelection};
use super::client::body::RequestBody;
use super::exchange::interim::Interim;

// Rarely used steps are boxed, to keep the future small for all other requests.
impl ClientConnection {
    /// Takes a request through all stages. `accel` is set for the target of an `X-Accel-Redirect`.
    async fn serve(
        &self,
        mut head: Request<RequestBody>,
        interim: Option<&Interim>,
        accel: Option<Box<Accel>>,
    ) -> Response<RecordedBody> {
        let settings = self.settings();
        let mut authority = None;
        let mut context = RequestContext::new(self, &settings, &head, accel);

        let mut response = 'response: {
            let refusal = {
                let mut allowance = Allowance::default();
                let admitted = {
                    let mut admitting = pin!(admit(&mut head, &mut authority, &mut context));
                    // The allowance limits the CPU time that a request spends on matching. A
                    // subrequest that the client's request waits for is polled while that request
                    // is being metered, and so shares its allowance. One that runs in the
                    // background, such as a mirror, gets its own.
                    poll_fn(|cx| match self.subrequest {
                        Some(_) if work::is_metered() => admitting.as_mut().poll(cx),
                        _ => allowance.meter(|| admitting.as_mut().poll(cx)),
                    })
                    .await
                };
                context.plan.allowance = allowance;

                match admitted {
                    Ok(mut request) => {
                        // `is_for_solver` marks an ACME HTTP-01 request, which bypasses all access
                        // rules. An interim response would pass the solver's header fields to the
                        // client unchecked.
                        let interim = if context.plan.is_for_solver {
                            None
                        } else {
                            interim
                        };
                        break 'response forward::forward(&mut request, &mut context, interim)
                            .await;
                    }
                    Err(refusal) => refusal,
                }
            };

            if is_debug() {
                debug_log::refused(&head, authority.as_ref(), &refusal, &context);
            }

            // A client that gets a 2xx response early must still finish its upload, and some hang
            // if the body is not read.
            if refusal.accepts_upload() {
                Box::pin(buffering::discard(&mut head)).await;
            }
            respond::refuse(*refusal, head.headers(), &mut context)
        };

        // A solver may answer only with an ACME key authorization, not with arbitrary content.
        if context.plan.is_for_solver {
            let checked = respond::solvers::keep_key_authorization(response, &mut context);
            response = Box::pin(checked).await;
        }
        if context.plan.may_replace_errors() {
            response = Box::pin(respond::replace_error(response, &mut context)).await;
        }

        // An `X-Accel-Redirect` starts over with a new request. `accel` also holds the state of
        // earlier redirects, so `next` is `None` if this response is the final one.
        if context.accel.is_some() {
            let next =
                respond::redirect(&mut response, &mut head, authority.as_ref(), &mut context)
                    .map(|(head, accel)| Box::pin(self.serve(head, interim, Some(accel))));
            if let Some(next) = next {
                drop(context);
                return next.await;
            }
        }

        respond::finish(response, context)
    }
}

/// Runs the stages from `receive` to `prepare`.
async fn admit<'a, 'c: 'a>(
    head: &'a mut Request<RequestBody>,
    authority: &'a mut Option<HeaderValue>,
    context: &mut RequestContext<'c>,
) -> Result<BackendRequest<'a>, Box<Refusal>> {
    let mut request = match receive::receive(head, authority, context) {
        Ok(request) => request,
        Err(refusal) => {
            // Without a route, any header field or the query could hold a credential, so they stay
            // out of the log.
            route::withhold_unrouted(context);
            return Err(refusal);
        }
    };

    let outcome = match decide(&mut request, context).await {
        Ok((matched, admitted)) => match prepare::select(&request, matched, context) {
            Ok(mut selected) => {
                let read = if selected.has_folder() {
                    Box::pin(selected.read_folder(&mut request, context)).await
                } else {
                    Ok(())
                };
                read.and_then(|()| prepare::prepare(request, selected, admitted, context))
            }
            Err(refusal) => Err(refusal),
        },
        Err(refusal) => {
            context.plan_response(&request, None);
            Err(refusal)
        }
    };

    // Once the allowance is exhausted, any match or variable may be wrong, even in a refusal.
    if work::is_exhausted() {
        context.plan.drop_rules();
        return Err(Refusal::matching_limit());
    }
    outcome
}

/// Runs the `route` and `access` stages, and buffers the body of an admitted request if required.
async fn decide(
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<(MatchedRoute, AccessProof), Box<Refusal>> {
    // The common case is an open route that matches without waiting. The rest is boxed.
    let matched = match route::select(request, context) {
        Ok(RouteSelection::Matched(matched)) if matched.route.action.closure().is_none() => matched,
        other => Box::pin(route::finish_selection(other, request, context)).await?,
    };

    if let Some(covering) = context.take_covering() {
        Box::pin(access::gateway::admit_covered(covering, request, context)).await?;
    }
    if access::zones::any_applies(request, &matched.route, context.scripted.as_deref()) {
        Box::pin(access::zones::admit(request, &matched.route, context)).await?;
    }
    let admitted = access::decide(request, &matched, context).await?;
    request.check_geo_data()?;

    if buffering::applies(request, &matched.route.policy) {
        Box::pin(buffering::buffer(
            request,
            &matched.route,
            matched.max_body(),
            &mut context.record,
        ))
        .await?;
    }
    Ok((matched, admitted))
}
