//! The `forward` stage: sends the request to its backend and waits for the response head.

pub mod mesh_request;
pub mod send;

use std::mem::take;
use std::pin::pin;
use std::time::Instant;

use portcullis_base::message::Response;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_telemetry::logging::is_debug;

use self::send::send;
use super::context::RequestContext;
use super::prepare::BackendRequest;
use super::{accel, buffering, debug_log, respond, scripted};
use crate::client::body::RequestBody;
use crate::exchange::interim::Interim;
use crate::upstream::SelectedBackend;
use crate::upstream::body::ResponseBody;
use crate::upstream::replay::Replay;

/// Returns the backend's response, or the gateway's error response if there is none.
#[inline]
pub async fn forward(
    BackendRequest {
        head,
        about_client,
        destination,
    }: &mut BackendRequest<'_>,
    context: &mut RequestContext<'_>,
    interim: Option<&Interim>,
) -> Response<ResponseBody<RequestBody>> {
    let connection = context.connection;
    let of_folder = destination.response.take();
    let backend = destination.backend();
    let sent = Instant::now();
    let retries = match &backend.policy.retries {
        Some(rules) => context.settings.retries.with(rules),
        None => context.settings.retries,
    };

    // The guard ends the exchange if a policy changes or its credentials are revoked. The grant
    // names the API key or password that admitted the request.
    let guard = connection.register_exchange();
    if let Some(filtering) = &mut context.filtering
        && let Some(grant) = filtering.grant.take()
    {
        guard.set_grant(grant);
    }
    if context.plan.is_for_solver {
        guard.set_for_solver();
    }

    let mut uses_standby = false;
    let forwarded = if let Some(response) = of_folder {
        send::admit_to_folder(connection, &guard, backend.cluster).map(|()| *response)
    } else {
        let mut attempts = context.record.attempts(&guard, sent);
        attempts.notes.has_standby = destination.standby.is_some();
        let backend = SelectedBackend {
            notes: Some(&attempts.notes),
            ..backend
        };
        let body = Replay::new(take(head.body_mut()));

        'sent: {
            let standby = {
                // Without `pin!`, the large future is built on the stack and copied.
                let outcome = pin!(send(
                    connection,
                    &guard,
                    backend,
                    about_client,
                    head,
                    &body,
                    &retries,
                    interim
                ))
                .await;
                match (&outcome, &destination.standby) {
                    (Err(error), Some(standby)) if error.allows_standby() && body.is_possible() => {
                        standby
                    }
                    _ => break 'sent outcome,
                }
            };

            uses_standby = true;
            attempts.notes.add_retry();
            destination.route.policy.address_standby(head.headers_mut());
            let backend = SelectedBackend {
                cluster: standby,
                preference: None,
                ..backend
            };
            Box::pin(send(
                connection,
                &guard,
                backend,
                about_client,
                head,
                &body,
                &retries,
                interim,
            ))
            .await
        }
    };
    if uses_standby {
        context.record.count_standby(&destination.route);
    }

    if is_debug() {
        let outcome = forwarded.as_ref().map(Response::status);
        debug_log::exchanged(outcome, &destination.route, &guard, context);
    }

    let has_failed = match &forwarded {
        Ok(response) => response.status().is_server_error(),
        Err(_) => true,
    };
    if has_failed {
        respond::counts::count_failure(connection, &context.record, &guard, &forwarded);
    }

    // Response variables need the backend's head before any of its fields are removed.
    if let Some(rules) = &mut context.plan.rules {
        let head = forwarded
            .as_ref()
            .map(|response| (response.status(), response.headers()));
        rules.keep_upstream(head, context.record.retried(), &guard, sent);
    }
    context
        .record
        .set_forwarded(sent.elapsed(), guard, forwarded.is_ok());
    // With load-based balancing, the endpoint's load includes this request until its response ends.
    if let Some(by_load) = &destination.by_load {
        context.record.open = by_load.answered(sent.elapsed());
    }

    match forwarded {
        Ok(mut response) => {
            // Buffering reads `X-Accel-Buffering`, which the next step removes.
            buffering::buffer_response(&mut response, &destination.route, context);

            // Only routes in nginx mode obey `X-Accel-*` fields. Others pass them on to the client.
            if backend.policy.follows_accel {
                take_accel_fields(&mut response, &destination.route, context);
            }
            let session = destination.session_field(response.headers());
            respond::from_backend(&mut response, session, context);

            match backend.policy.download_rate {
                Some(rate) => {
                    response.map(|body| body.throttled(rate, &connection.pipeline.worker.deadlines))
                }
                None => response,
            }
        }
        Err(error) => respond::fail(&error, context),
    }
}

/// Removes the `X-Accel-*` fields, and records a redirect for the `respond` stage.
#[inline]
fn take_accel_fields(
    response: &mut Response<ResponseBody<RequestBody>>,
    route: &Route,
    context: &mut RequestContext<'_>,
) {
    let rules =
        || scripted::header_rules(context.scripted.as_deref(), route.policy.headers.as_deref());
    let Some(redirect) = accel::strip(response.headers_mut(), rules) else {
        return;
    };

    let upstream = context.record.as_upstream(response.status());
    let accel = context.accel.get_or_insert_default();
    accel.follow(*redirect, &route.owner.namespace, upstream);
}
