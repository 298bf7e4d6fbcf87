//! Reports the result of an attempt for endpoint ejection. An attempt that its client cancels has
//! no result.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::StatusCode;
use portcullis_base::clock;
use portcullis_base::grpc::GrpcStatus;
use portcullis_base::message::Response;
use portcullis_net::deadlines::{Deadlines, Tick};
use portcullis_net::subscriber::network_of;
use portcullis_snapshot::backends::clusters::outcomes::Transition;
use portcullis_snapshot::backends::endpoint_ejection::{AttemptRole, EjectionOutcome};
use portcullis_snapshot::backends::endpoint_health::Moment;

use super::EndpointChoice;
use crate::exchange::headers::GRPC_STATUS;
use crate::exchange::headers::client_fields::ClientFields;
use crate::upstream::body::ResponseBody;
use crate::upstream::error::{RequestPhase, RetrySafety, UpstreamError};
use crate::upstream::pool::PoolProtocol;

impl EndpointChoice<'_> {
    /// Records a response head.
    #[inline]
    pub fn record_response<B>(
        &self,
        response: &Response<ResponseBody<B>>,
        protocol: PoolProtocol,
        client: &ClientFields,
    ) {
        self.reached();
        self.cluster.outage.end();
        let outcome = classify_response(response, protocol);
        let Some(health) = self.cluster.health(self.at) else {
            return;
        };
        health.abandoned_requests.answered();

        // An ordinary success at an endpoint without recent failures changes nothing.
        if outcome != EjectionOutcome::Success
            || self.role != AttemptRole::Ordinary
            || !health.ejection.is_clear()
        {
            self.record(outcome, client);
        }
    }

    /// Records an attempt without a response.
    #[cold]
    pub fn record_error(&self, error: &UpstreamError, client: &ClientFields) {
        if let Some(health) = self.health() {
            if error.has_dropped_request() {
                health.drops_connections.store(true, Ordering::Relaxed);
            }
            if error.retry == RetrySafety::IfIdempotent {
                health.abandoned_requests.lost(Moment::now());
            }
        }
        if is_failure(error) {
            self.record(EjectionOutcome::Failure, client);
        }
    }

    #[cold]
    fn record(&self, outcome: EjectionOutcome, client: &ClientFields) {
        if outcome == EjectionOutcome::Failure
            && let Some(health) = self.health()
        {
            health.set_last_failed(clock::now());
        }

        let client = || {
            let mut hasher = DefaultHasher::new();
            client.address().map(network_of).hash(&mut hasher);
            hasher.finish()
        };

        let backend = &self.cluster.key;
        let endpoint = self.endpoint;
        match self
            .cluster
            .record(self.at, self.role, outcome, client, Moment::now())
        {
            Some(Transition::Ejected) => {
                tracing::warn!(%backend, %endpoint, "endpoint is ejected: it fails requests that its peers serve");
            }
            Some(Transition::Returned) => {
                tracing::info!(%backend, %endpoint, "ejected endpoint is healthy again")
            }
            None => {}
        }
    }
}

/// Classifies a response for ejection. gRPC reports UNAVAILABLE in a 200 response without a body.
#[inline]
fn classify_response<B>(
    response: &Response<ResponseBody<B>>,
    protocol: PoolProtocol,
) -> EjectionOutcome {
    let is_unavailable = || {
        matches!(response.body(), ResponseBody::Empty)
            && response.headers().get(GRPC_STATUS).is_some_and(|status| {
                GrpcStatus::parse(status.as_bytes()) == GrpcStatus::UNAVAILABLE
            })
    };
    match response.status() {
        StatusCode::OK if protocol == PoolProtocol::Http2 && is_unavailable() => {
            EjectionOutcome::Failure
        }
        status => match status.as_u16() {
            502..=504 => EjectionOutcome::Failure,
            500..=599 => EjectionOutcome::ServerError,
            _ => EjectionOutcome::Success,
        },
    }
}

/// Whether an error counts towards ejection. Failed connects do not, because they mark the endpoint
/// as unreachable instead.
fn is_failure(error: &UpstreamError) -> bool {
    error.is_backend_fault() && !error.is_stale && error.reason.phase() != RequestPhase::Connect
}

/// Records a failure if an attempt is dropped because the timeout of the whole request has passed.
pub struct RequestTimeout<'a> {
    pub choice: &'a EndpointChoice<'a>,
    pub client: &'a ClientFields,
    pub deadlines: &'a Deadlines,
    pub started: Tick,
    /// `None` once the attempt has a result.
    pub timeout: Option<Duration>,
}

impl RequestTimeout<'_> {
    pub fn disarm(mut self) {
        self.timeout = None;
    }
}

impl Drop for RequestTimeout<'_> {
    fn drop(&mut self) {
        if let Some(timeout) = self.timeout
            && self.deadlines.now().since(self.started) >= timeout
        {
            self.choice.record(EjectionOutcome::Failure, self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::body_error::RequestBodyError;
    use crate::upstream::error::FailureReason;
    use crate::upstream::tests::Upload;

    #[test]
    fn statuses_of_unavailable_backends_are_failures() {
        let outcome = |status, grpc_status| {
            let response = http::Response::builder()
                .status(status)
                .header("grpc-status", grpc_status);
            classify_response(
                &response.body(ResponseBody::<Upload>::Empty).unwrap().into(),
                PoolProtocol::Http2,
            )
        };
        for (status, grpc_status) in [(502_u16, "0"), (503, "0"), (504, "0"), (200, "14")] {
            assert_eq!(
                outcome(status, grpc_status),
                EjectionOutcome::Failure,
                "{status}"
            );
        }
        assert_eq!(outcome(500, "0"), EjectionOutcome::ServerError);
        assert_eq!(
            [outcome(200, "5"), outcome(429, "0")],
            [EjectionOutcome::Success; 2]
        );
    }

    #[test]
    fn client_and_stale_errors_are_not_failures() {
        let closed = |is_reused| {
            UpstreamError::new(FailureReason::Closed)
                .retry(RetrySafety::IfIdempotent)
                .on_connection(is_reused)
        };
        for error in [
            FailureReason::ReadTimeout.into(),
            FailureReason::SendTimeout.into(),
            closed(false),
        ] {
            assert!(is_failure(&error), "{error}");
        }
        for error in [
            RequestBodyError::TimedOut.into(),
            FailureReason::ConnectRefused.into(),
            closed(true),
        ] {
            assert!(!is_failure(&error), "{error}");
        }
    }
}
