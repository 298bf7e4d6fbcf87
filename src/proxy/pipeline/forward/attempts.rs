//! Attempts for rules of HTTPRoutes with `retry` or `timeouts`.

use std::time::Duration;

use http::{Method, Request, Response};
use http_body::Body;

use super::send::send;
use crate::proxy::client::body::RequestBody;
use crate::proxy::exchange::guards::ExchangeGuard;
use crate::proxy::exchange::headers::client_fields::ClientFields;
use crate::proxy::exchange::interim::Interim;
use crate::proxy::pipeline::connection::ClientConnection;
use crate::proxy::upstream::SelectedBackend;
use crate::proxy::upstream::body::ResponseBody;
use crate::proxy::upstream::error::{FailureReason, Phase, UpstreamError};
use crate::proxy::upstream::retries::Retries;
use crate::snapshot::retries::AttemptRules;

/// Largest request body that is buffered for a retry, in bytes.
const MAX_BUFFERED: u64 = 64 << 10;

type Outcome = Result<Response<ResponseBody<RequestBody>>, UpstreamError>;

/// Forwards the request until an attempt is final. Within each attempt, `retries` still skip unreachable endpoints.
pub async fn forward_by(
    rules: &AttemptRules,
    connection: &ClientConnection,
    backend: SelectedBackend<'_>,
    client_fields: &ClientFields,
    request: &mut Request<RequestBody>,
    retries: Retries,
    interim: Option<&Interim>,
) -> (ExchangeGuard, Outcome) {
    let attempts = async {
        let (head, mut body) = std::mem::take(request).into_parts();
        let is_small =
            body.is_end_stream() || body.size_hint().exact().is_some_and(|size| size <= MAX_BUFFERED);
        let attempt = async |head, body| {
            let request = &mut Request::from_parts(head, body);
            let attempt = Box::pin(send(connection, backend, client_fields, request, retries, interim));
            within(rules.backend_timeout, connection, attempt).await
        };
        for _ in 0..if is_small { rules.retries } else { 0 } {
            let (sent, copy) = body.copied();
            let (guard, outcome) = attempt(head.clone(), sent).await;
            if !copy.is_buffered() || !is_retried(rules, &outcome, &head.method) {
                return (guard, outcome);
            }
            drop((guard, outcome));
            body = copy;
            // Jitter, so that requests that failed together are not retried together.
            tokio::time::sleep(rules.backoff.mul_f32(1.0 + fastrand::f32() / 2.0)).await;
        }
        attempt(head, body).await
    };
    within(rules.request_timeout, connection, attempts).await
}

async fn within(
    timeout: Option<Duration>,
    connection: &ClientConnection,
    exchange: impl Future<Output = (ExchangeGuard, Outcome)>,
) -> (ExchangeGuard, Outcome) {
    let Some(timeout) = timeout else { return exchange.await };
    let worker = &connection.pipeline.worker;
    let timed_out =
        |_| (worker.exchanges.register(connection.policy_peer()), Err(FailureReason::ReadTimeout.into()));
    worker.deadlines.timeout(timeout, exchange).await.unwrap_or_else(timed_out)
}

/// A listed status is retried for all methods. Without a response, the backend may have processed the request.
fn is_retried(rules: &AttemptRules, outcome: &Outcome, method: &Method) -> bool {
    match outcome {
        Ok(response) => rules.statuses.contains(&response.status()),
        Err(error) if error.reason.phase() == Phase::Connect => true,
        Err(error) => error.status().is_server_error() && method.is_idempotent(),
    }
}
