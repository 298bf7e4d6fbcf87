//! Phase `forward`: sends the request to an endpoint that the policies allow.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use http::{Request, Response};

use super::connection::ClientConnection;
use super::waypoint;
use crate::proxy::client::body::RequestBody;
use crate::proxy::exchange::guards::ExchangeGuard;
use crate::proxy::exchange::headers::client_fields::ClientFields;
use crate::proxy::exchange::interim::Interim;
use crate::proxy::upstream::SelectedBackend;
use crate::proxy::upstream::admission::admit;
use crate::proxy::upstream::body::ResponseBody;
use crate::proxy::upstream::error::{FailureReason, UpstreamError};
use crate::proxy::upstream::retries::Retries;
use crate::snapshot::clusters::Endpoint;

/// Waits for the response head. The guard must be kept until the exchange ends, because it detects policy changes.
pub async fn forward(
    connection: &ClientConnection,
    backend: SelectedBackend<'_>,
    client_fields: &ClientFields,
    request: &mut Request<RequestBody>,
    retries: Retries,
    interim: Option<&Interim>,
) -> (ExchangeGuard, Result<Response<ResponseBody<RequestBody>>, UpstreamError>) {
    let pipeline = &connection.pipeline;
    let guard = pipeline.worker.exchanges.register(connection.policy_peer());
    if let Some(tunnel) = &connection.tunnel {
        waypoint::prepare_guard(&guard, tunnel, request, client_fields);
    }
    let forwarded = {
        let (cluster, mtls) = (backend.cluster, backend.policy.backend_mtls);
        let admit = |endpoint: &Endpoint| admit(&pipeline.worker, &guard, cluster, mtls, endpoint);
        // Only the client's own requests have statistics.
        let bound = backend.stats.map(|_| &connection.bound);
        let mut forward =
            pin!(pipeline.upstream.forward(backend, retries, &admit, client_fields, bound, request, interim));
        poll_fn(|cx| match guard.poll_denied(cx) {
            Poll::Ready(()) => Poll::Ready(Err(FailureReason::PolicyChanged.into())),
            Poll::Pending => forward.as_mut().poll(cx),
        })
        .await
    };
    (guard, forwarded)
}
