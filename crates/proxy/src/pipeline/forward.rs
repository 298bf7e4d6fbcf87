//! Stage `forward`: sends the request to its backend and waits for the response head.

pub mod send;

use std::pin::pin;
use std::time::Instant;

use portcullis_base::message::Response;

use super::context::RequestContext;
use super::prepare::BackendRequest;
use super::{accel, buffering, respond, scripted};
use crate::client::body::RequestBody;
use crate::exchange::interim::Interim;
use crate::upstream::body::ResponseBody;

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
    let backend = destination.backend();
    let sent = Instant::now();
    let rules = backend.policy.retries.as_ref();
    let retries = rules.map_or(context.settings.retries, |rules| {
        context.settings.retries.with(rules)
    });
    let guard = connection
        .pipeline
        .worker
        .exchanges
        .register(connection.policy_peer());
    if let Some(grant) = context.filtering.as_mut().and_then(|it| it.grant.take()) {
        guard.set_grant(grant);
    }
    let forwarded = {
        let _attempts = context.record.attempts(&guard);
        // Without `pin!`, the large future is built on the stack and copied.
        pin!(send::send(
            connection,
            &guard,
            backend,
            about_client,
            head,
            &retries,
            interim
        ))
        .await
    };
    if forwarded
        .as_ref()
        .map_or(true, |response| response.status().is_server_error())
    {
        respond::counts::count_failure(connection, &context.record, &guard, &forwarded);
    }
    if let Some(rules) = &mut context.plan.rules {
        let head = forwarded
            .as_ref()
            .map(|response| (response.status(), response.headers()));
        rules.keep_upstream(head, &guard, sent);
    }
    context
        .record
        .set_forwarded(sent.elapsed(), guard, forwarded.is_ok());
    if let Some(by_load) = &destination.by_load {
        context.record.open = by_load.answered(sent.elapsed());
    }
    match forwarded {
        Ok(mut response) => {
            buffering::buffer_response(&mut response, &destination.route, context);
            if backend.policy.follows_accel
                && let Some(redirect) = accel::strip(response.headers_mut(), || {
                    scripted::header_rules(
                        context.scripted.as_deref(),
                        backend.policy.headers.as_deref(),
                    )
                })
            {
                let namespace = &destination.route.owner.namespace;
                let upstream = context.record.as_upstream(response.status());
                context
                    .accel
                    .get_or_insert_default()
                    .follow(*redirect, namespace, upstream);
            }
            respond::from_backend(&mut response, destination.session_field(), context);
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
