//! The result of a gRPC call, which is its `grpc-status` and not its HTTP status.

use std::time::Duration;

use http::{HeaderMap, StatusCode};
use portcullis_base::fields::{Fields, Known};
use portcullis_base::grpc::{GrpcDialect, GrpcStatus, parse_timeout};
use portcullis_telemetry::host_events::HostErrorEvent;
use portcullis_telemetry::reasons::HostErrorCause;

use super::{CLIENT_LEFT, RequestRecord};
use crate::exchange::headers::GRPC_STATUS;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallState {
    /// The request is no gRPC call, or its response has no status that the gateway reads.
    None,
    /// The call has no status yet. `timeout` is the client's, in milliseconds.
    Open {
        timeout: u32,
    },
    Ended(GrpcStatus),
}

impl RequestRecord {
    #[inline(never)]
    pub fn start_call(&mut self, request: &Fields) {
        let timeout = request
            .get(Known::GrpcTimeout)
            .and_then(|value| parse_timeout(value.as_bytes()))
            .and_then(|timeout| u32::try_from(timeout.as_millis()).ok());
        self.call = CallState::Open {
            timeout: timeout.unwrap_or(u32::MAX),
        };
    }

    /// Records that the gateway ends a call with the equivalent of `error`. The client sees status
    /// 200, which would count as a success.
    pub fn fail_call(&mut self, error: StatusCode) {
        if self.call == CallState::None {
            return;
        }
        self.call = CallState::Ended(GrpcStatus::for_error(error));
        if error.is_server_error() {
            self.hidden_failure = Some(error);
        }
    }

    /// Reads the response head, which has the status of a call that ends without a message.
    #[inline(never)]
    pub fn set_call_head(&mut self, status: StatusCode, headers: &Fields) {
        match headers.get(Known::GrpcStatus) {
            Some(value) => self.end_call(GrpcStatus::parse(value.as_bytes())),
            None if status == StatusCode::OK
                && GrpcDialect::of(headers) == Some(GrpcDialect::Native) => {}
            // This is an HTTP response, or a backend's own gRPC-Web with the status in its body.
            None => self.call = CallState::None,
        }
    }

    pub fn set_call_trailers(&mut self, trailers: &HeaderMap) {
        if let Some(value) = trailers.get(GRPC_STATUS) {
            self.end_call(GrpcStatus::parse(value.as_bytes()));
        }
    }

    /// Returns the status of the call. One that has none ends as its client reports it.
    #[inline(never)]
    pub(super) fn conclude_call(&mut self, duration: Duration) -> Option<GrpcStatus> {
        if let CallState::Open { timeout } = self.call {
            // A client cancels a call at its deadline. Its clock has started a little before ours.
            let is_overdue = duration >= Duration::from_millis(timeout.into()) / 10 * 9;
            let has_left = self.is_broken || self.status == CLIENT_LEFT;
            self.end_call(match (has_left, is_overdue) {
                (true, true) => GrpcStatus::DEADLINE_EXCEEDED,
                (true, false) => GrpcStatus::CANCELLED,
                (false, _) => GrpcStatus::UNKNOWN,
            });
        }
        self.grpc_status()
    }

    #[inline]
    pub(super) fn grpc_status(&self) -> Option<GrpcStatus> {
        match self.call {
            CallState::Ended(status) => Some(status),
            CallState::None | CallState::Open { .. } => None,
        }
    }

    /// Records the status from the backend, unless the call has already ended.
    fn end_call(&mut self, status: GrpcStatus) {
        if !matches!(self.call, CallState::Open { .. }) {
            return;
        }
        self.call = CallState::Ended(status);

        if let Some(error) = status.server_error() {
            self.hidden_failure = Some(error);
            let guard = self.guard.as_ref();
            self.count_error(HostErrorEvent {
                endpoint: guard.and_then(|guard| guard.authorization().endpoint),
                ..HostErrorEvent::new(HostErrorCause::GrpcStatus(status), Some(error))
            });
        }
    }
}
