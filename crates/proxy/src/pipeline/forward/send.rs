//! Sends a request to an endpoint that the policies allow.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use portcullis_base::message::{Request, Response};
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::mesh::edge::BackendLink;

use super::mesh_request::{self, verify_and_describe};
use crate::client::body::RequestBody;
use crate::exchange::guards::ExchangeGuard;
use crate::exchange::headers::client_fields::ClientFields;
use crate::exchange::interim::Interim;
use crate::pipeline::connection::ClientConnection;
use crate::upstream::SelectedBackend;
use crate::upstream::admission::{admit, take_slot};
use crate::upstream::body::ResponseBody;
use crate::upstream::error::{FailureReason, UpstreamError};
use crate::upstream::replay::Replay;
use crate::upstream::retries::RetryLimits;

/// Sends the request and waits for the response head. The guard must be kept until the exchange
/// ends, because it detects policy changes.
#[expect(
    clippy::too_many_arguments,
    reason = "a struct would be stored twice in the future"
)]
pub async fn send(
    connection: &ClientConnection,
    guard: &ExchangeGuard,
    backend: SelectedBackend<'_>,
    client_fields: &ClientFields,
    request: &mut Request<RequestBody>,
    body: &Replay<RequestBody>,
    retries: &RetryLimits<'_>,
    interim: Option<&Interim>,
) -> Result<Response<ResponseBody<RequestBody>>, UpstreamError> {
    let pipeline = &connection.pipeline;

    // Mesh policies can match on the request itself.
    if let Some(tunnel) = &connection.tunnel {
        guard.set_service(tunnel);
        mesh_request::describe(guard, request, client_fields);
    } else if pipeline
        .worker
        .with_snapshot(|it| it.workloads.reads_requests())
    {
        let cluster = backend.cluster;
        Box::pin(verify_and_describe(
            pipeline,
            guard,
            cluster,
            request,
            client_fields,
        ))
        .await?;
    }

    // A Service in another namespace must not be reached with the edge identity (the gateway's own
    // mesh certificate), or a tenant could bypass another tenant's guards.
    if backend.policy.has_foreign_backend {
        guard.set_foreign_backend();
    }

    // A request normally takes its slot in the backend's concurrency limit with its first endpoint.
    // If there is none and the route has `wait-for-backend`, it takes the slot now, so that waiting
    // requests are limited too.
    let cluster = backend.cluster;
    if cluster.endpoints.is_empty() && backend.policy.backend_wait.is_enabled() {
        let worker = &pipeline.worker;
        worker.with_snapshot(|snapshot| take_slot(worker, snapshot, guard, cluster))?;
    }

    let link = BackendLink::of_request(backend.policy, || client_fields.selects_tls());
    let admit = |endpoint: &Endpoint| {
        let transport = admit(&pipeline.worker, guard, cluster, link, endpoint);

        // At low load, returning to recent endpoints reuses their open connections.
        cluster.repeat_endpoints_if(|| guard.is_alone_at_backend());
        transport
    };
    // An NTLM or Negotiate login binds backend connections to one client connection. Only that
    // client's own request on a route may use them. Requests for error pages are recognized by
    // having no statistics.
    let bound =
        (backend.stats.is_some() && connection.subrequest.is_none()).then_some(&connection.bound);

    // This is the HTTPRoute's `timeouts.request`, which covers all attempts.
    let timeout = retries.rule.and_then(|rule| rule.request_timeout);
    let mut deadline = timeout.map(|timeout| pipeline.worker.deadlines.deadline(timeout));
    let mut forward = pin!(pipeline.upstream.forward(
        backend,
        retries,
        &admit,
        client_fields,
        bound,
        request.parts_and_body().0,
        body,
        interim
    ));

    poll_fn(|cx| {
        if guard.poll_denied(cx).is_ready() {
            return Poll::Ready(Err(FailureReason::PolicyChanged.into()));
        }
        if let Some(deadline) = &mut deadline
            && deadline.poll_passed(cx).is_ready()
        {
            return Poll::Ready(Err(FailureReason::ReadTimeout.into()));
        }
        forward.as_mut().poll(cx)
    })
    .await
}

/// Counts an open file like a connection to a backend, and names its folder in the log.
#[inline(never)]
pub fn admit_to_folder(
    connection: &ClientConnection,
    guard: &ExchangeGuard,
    cluster: &Cluster,
) -> Result<(), UpstreamError> {
    for folder in &cluster.endpoints {
        admit(
            &connection.pipeline.worker,
            guard,
            cluster,
            BackendLink::Direct,
            folder,
        )?;
    }
    Ok(())
}
