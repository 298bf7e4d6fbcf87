//! Errors of requests to backends.

use std::error::Error;
use std::{fmt, io};

use http::StatusCode;
use portcullis_base::backend_tls_fault::TlsFault;
use portcullis_http::http2::ErrorCode;
use portcullis_snapshot::backends::address_rule::ForbiddenAddress;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::mesh::policies;
use portcullis_telemetry::reasons::{HostErrorCause, Reason};
use portcullis_tls::client::{ClientTlsError, fault_in};
use rustix::io::Errno;

use super::multiplexed::error::Http2Error;
use crate::exchange::body_error::RequestBodyError;
use crate::exchange::budgets::Exhausted;
use crate::exchange::chunked::ChunkError;

/// A failed attempt to reach a backend, and whether the request can be sent again.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct UpstreamError {
    pub reason: FailureReason,
    pub retry: RetrySafety,
    /// A reused connection has closed, which is no sign of a failing endpoint.
    pub is_stale: bool,
    #[source]
    source: Option<Box<dyn Error + Send + Sync>>,
}

impl UpstreamError {
    /// Creates an error after which the request must not be sent again.
    pub fn new(reason: FailureReason) -> Self {
        Self {
            reason,
            retry: RetrySafety::Never,
            is_stale: false,
            source: None,
        }
    }

    /// Adds the source. If a TLS fault broke the connection, that becomes the reason.
    pub fn caused_by(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        let source = source.into();
        if matches!(
            self.reason,
            FailureReason::Closed | FailureReason::SendFailed | FailureReason::Http2
        ) {
            self.reason = fault_in(&*source).map_or(self.reason, FailureReason::TlsFailed);
        }
        self.source = Some(source);
        self
    }

    /// Returns the cause that the list of recent errors shows.
    pub fn cause(&self) -> HostErrorCause {
        if let FailureReason::TlsFailed(fault) = self.reason {
            HostErrorCause::BackendTls(fault)
        } else {
            HostErrorCause::Exchange(self.name())
        }
    }

    /// Returns the status for the client, if the response has not started. Request body errors take
    /// precedence.
    pub fn status(&self) -> StatusCode {
        match self.body_error() {
            Some(RequestBodyError::TooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
            Some(RequestBodyError::TimedOut) => StatusCode::REQUEST_TIMEOUT,
            _ => self.reason.status(),
        }
    }

    /// Returns the reason for the access log.
    pub fn name(&self) -> &'static str {
        match self.body_error() {
            Some(RequestBodyError::TooLarge) => Reason::BodyTooLarge.name(),
            _ => self.reason.name(),
        }
    }

    /// Returns the response text. It names the setting for an exceeded limit, but not its value.
    pub fn to_client(&self) -> String {
        use RequestBodyError::{GrpcWeb, TimedOut, TooLarge};
        let setting = match (self.body_error(), self.reason) {
            (Some(error @ (TooLarge | TimedOut | GrpcWeb(_))), _) => return error.to_string(),
            (_, FailureReason::ConnectTimeout) => "proxy-connect-timeout",
            (_, FailureReason::SendTimeout) => "proxy-send-timeout",
            (_, FailureReason::ReadTimeout) => "proxy-read-timeout, or timeouts of the HTTPRoute",
            _ => return self.to_string(),
        };
        format!("{self} ({setting})")
    }

    /// Whether a backend failed, as opposed to the client or the gateway.
    pub fn is_backend_fault(&self) -> bool {
        matches!(
            self.status(),
            StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT
        )
    }

    /// Finds the error of the request body in the chain of sources.
    fn body_error(&self) -> Option<&RequestBodyError> {
        let mut source: Option<&(dyn Error + 'static)> =
            self.source.as_deref().map(|source| source as _);
        while let Some(error) = source {
            if let Some(error) = error.downcast_ref() {
                return Some(error);
            }
            source = error.source();
        }
        None
    }

    /// Whether the endpoint is unreachable for all requests.
    pub fn is_unreachable(&self) -> bool {
        use FailureReason::{ConnectFailed, ConnectRefused, ConnectTimeout, NameNotFound};
        // Local errors, such as too many open files, are not the fault of the endpoint.
        const LOCAL: [Errno; 5] = [
            Errno::MFILE,
            Errno::NFILE,
            Errno::NOBUFS,
            Errno::NOMEM,
            Errno::ADDRNOTAVAIL,
        ];

        let cause = self
            .source
            .as_deref()
            .and_then(|source| source.downcast_ref::<io::Error>());
        let is_local = cause
            .and_then(Errno::from_io_error)
            .is_some_and(|errno| LOCAL.contains(&errno));
        !is_local
            && matches!(
                self.reason,
                ConnectFailed | ConnectRefused | ConnectTimeout | NameNotFound
            )
    }

    /// Whether the request can be sent again, and a restart of the backend would explain the error.
    pub fn may_be_restart(&self) -> bool {
        matches!(self.reason, FailureReason::NoEndpoint(_))
            || self.is_unreachable()
            || self.is_connection_lost()
    }

    /// Whether the backend has closed a connection, and the request can be sent again. A port
    /// forwarder closes each connection while its server is down.
    pub fn is_connection_lost(&self) -> bool {
        self.may_repeat() && (self.is_stale || self.is_closed())
    }

    fn is_closed(&self) -> bool {
        matches!(
            self.reason,
            FailureReason::Closed
                | FailureReason::SendFailed
                | FailureReason::TlsFailed(TlsFault::Closed)
        ) || matches!(
            self.http2_cause(),
            Some(Http2Error::Closed | Http2Error::Io(_))
        )
    }

    /// Whether a new connection has closed without a response, after the request was written to it.
    pub fn has_dropped_request(&self) -> bool {
        self.is_closed() && !self.is_stale && self.retry != RetrySafety::Safe
    }

    /// Whether the backend has failed, and the request may be sent to another one.
    pub fn allows_standby(&self) -> bool {
        self.may_be_restart() || self.may_repeat() && self.is_backend_fault()
    }

    fn may_repeat(&self) -> bool {
        matches!(self.retry, RetrySafety::Safe | RetrySafety::Allowed)
    }

    pub fn retry(mut self, retry: RetrySafety) -> Self {
        self.retry = retry;
        self
    }

    /// Whether a backend has gracefully closed a reused connection before it accepted this request.
    pub fn is_handover(&self) -> bool {
        let is_graceful = matches!(
            self.http2_cause(),
            Some(Http2Error::GoAway {
                code: ErrorCode::NO_ERROR,
                ..
            })
        );
        self.is_stale && self.retry == RetrySafety::Safe && is_graceful
    }

    /// Whether the backend's GOAWAY covers earlier requests on the connection, but not this one.
    pub fn came_too_late(&self) -> bool {
        matches!(
            self.http2_cause(),
            Some(Http2Error::GoAway {
                covers_others: true,
                ..
            })
        )
    }

    /// Marks the error as stale if a reused connection was closed.
    pub fn on_connection(mut self, is_reused: bool) -> Self {
        let cause = self.http2_cause();
        let has_ended = matches!(
            self.reason,
            FailureReason::Closed | FailureReason::SendFailed
        ) || cause.is_some_and(Http2Error::is_connection_error);
        self.is_stale = is_reused && has_ended && self.retry != RetrySafety::Never;
        self
    }

    fn http2_cause(&self) -> Option<&Http2Error> {
        self.source.as_deref()?.downcast_ref()
    }
}

pub fn connect_timeout() -> UpstreamError {
    UpstreamError::new(FailureReason::ConnectTimeout).retry(RetrySafety::Safe)
}

#[cold]
pub fn no_endpoint(cluster: &Cluster) -> UpstreamError {
    FailureReason::NoEndpoint(cluster.unavailable.unwrap_or("no endpoint")).into()
}
impl From<FailureReason> for UpstreamError {
    fn from(reason: FailureReason) -> Self {
        Self::new(reason)
    }
}

impl From<RequestBodyError> for UpstreamError {
    fn from(error: RequestBodyError) -> Self {
        Self::new(FailureReason::ClientBody).caused_by(error)
    }
}

impl From<ClientTlsError> for UpstreamError {
    fn from(error: ClientTlsError) -> Self {
        let reason = match error {
            ClientTlsError::UnknownCa => FailureReason::CertUnknownCa,
            ClientTlsError::WrongName => FailureReason::CertWrongName,
            ClientTlsError::Expired => FailureReason::CertExpired,
            ClientTlsError::NotPinned => FailureReason::CertNotPinned,
            ClientTlsError::Certificate(_) => FailureReason::CertInvalid,
            ClientTlsError::Protocol => FailureReason::TlsProtocol,
            ClientTlsError::Handshake(fault, _) => FailureReason::TlsFailed(fault),
        };
        Self::new(reason).caused_by(error)
    }
}

/// Whether the request can be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetrySafety {
    /// No backend has received the request, or the backend has declared it unprocessed.
    Safe,
    /// The backend has sent no response, but may have processed the request, so only idempotent
    /// methods are retried (RFC 9110, section 9.2.2).
    IfIdempotent,
    /// Like `IfIdempotent`, and the retry policy has granted this request another delivery.
    Allowed,
    Never,
}

/// How far the request got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestPhase {
    Connect,
    Tls,
    Send,
    Response,
}

/// One reason per problem that operators would solve differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FailureReason {
    /// The cluster has no endpoint, with the cause.
    NoEndpoint(&'static str),
    /// One of the worker's budgets is used up.
    Exhausted(Exhausted),
    NameNotFound,
    /// A tenant's DNS name resolves only to addresses that the address rule refuses.
    AddressRefused(ForbiddenAddress),
    ConnectRefused,
    ConnectFailed,
    ConnectTimeout,
    TlsFailed(TlsFault),
    /// The workload's node proxy rejected the tunnel.
    TunnelRefused,
    /// TLS succeeded, but the backend does not support the protocol from `backend-protocol`.
    TlsProtocol,
    CertUnknownCa,
    CertWrongName,
    CertExpired,
    CertNotPinned,
    CertInvalid,
    SendFailed,
    SendTimeout,
    /// The request body ended early or was invalid.
    ClientBody,
    /// The Host header is not a valid authority, which HTTP/2 requires.
    ClientHost,
    /// CONNECT cannot be forwarded.
    Method,
    /// A policy of the endpoint denies the client.
    Denied(policies::DecisionReason),
    /// A policy change denied the client during the request.
    PolicyChanged,
    /// The backend closed the connection before the response head was complete.
    Closed,
    ReadTimeout,
    /// The response is not valid HTTP, or its framing is ambiguous.
    InvalidResponse(&'static str),
    ResponseHeadTooLarge,
    /// The backend closed the connection before the response body was complete.
    BodyTruncated,
    /// A response that is delimited by the end of its connection has ended without `close_notify`.
    UncertainEnd,
    /// An HTTP/2 stream or connection error.
    Http2,
}

impl From<ChunkError> for FailureReason {
    fn from(ChunkError(what): ChunkError) -> Self {
        Self::InvalidResponse(what)
    }
}

impl FailureReason {
    /// Returns the reason for the access log. These names are stable.
    pub fn name(self) -> &'static str {
        self.name_and_phase().0
    }

    pub fn phase(self) -> RequestPhase {
        self.name_and_phase().1
    }

    /// Returns the reason for the access log, and the phase of the exchange that it belongs to.
    fn name_and_phase(self) -> (&'static str, RequestPhase) {
        match self {
            Self::NoEndpoint(_) => ("upstream_no_endpoint", RequestPhase::Connect),
            Self::Exhausted(budget) => (budget.name(), RequestPhase::Connect),
            Self::NameNotFound => ("upstream_name_not_found", RequestPhase::Connect),
            Self::AddressRefused(_) => ("upstream_address_refused", RequestPhase::Connect),
            Self::ConnectRefused => ("upstream_connect_refused", RequestPhase::Connect),
            Self::ConnectFailed => ("upstream_connect_failed", RequestPhase::Connect),
            Self::ConnectTimeout => ("upstream_connect_timeout", RequestPhase::Connect),
            Self::TlsFailed(_) => ("upstream_tls_failed", RequestPhase::Tls),
            Self::TunnelRefused => ("upstream_tunnel_refused", RequestPhase::Tls),
            Self::TlsProtocol => ("upstream_tls_protocol", RequestPhase::Tls),
            Self::CertUnknownCa => ("upstream_cert_unknown_ca", RequestPhase::Tls),
            Self::CertWrongName => ("upstream_cert_wrong_name", RequestPhase::Tls),
            Self::CertExpired => ("upstream_cert_expired", RequestPhase::Tls),
            Self::CertNotPinned => ("upstream_cert_not_pinned", RequestPhase::Tls),
            Self::CertInvalid => ("upstream_cert_invalid", RequestPhase::Tls),
            Self::SendFailed => ("upstream_send_failed", RequestPhase::Send),
            Self::SendTimeout => ("upstream_send_timeout", RequestPhase::Send),
            Self::ClientBody => ("client_body", RequestPhase::Send),
            Self::ClientHost => ("client_host", RequestPhase::Send),
            Self::Method => ("method_not_allowed", RequestPhase::Send),
            Self::Denied(_) => ("policy_denied", RequestPhase::Send),
            Self::PolicyChanged => ("policy_changed", RequestPhase::Send),
            Self::Closed => ("upstream_closed", RequestPhase::Response),
            Self::ReadTimeout => ("upstream_timeout", RequestPhase::Response),
            Self::InvalidResponse(_) => ("upstream_invalid_response", RequestPhase::Response),
            Self::ResponseHeadTooLarge => {
                ("upstream_response_head_too_large", RequestPhase::Response)
            }
            Self::BodyTruncated | Self::UncertainEnd => {
                ("upstream_body_truncated", RequestPhase::Response)
            }
            Self::Http2 => ("upstream_http2", RequestPhase::Response),
        }
    }

    /// Returns the status for the client, if the response has not started.
    pub fn status(self) -> StatusCode {
        match self {
            Self::NoEndpoint(_) | Self::Exhausted(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::ConnectTimeout | Self::SendTimeout | Self::ReadTimeout => {
                StatusCode::GATEWAY_TIMEOUT
            }
            Self::ClientBody | Self::ClientHost => StatusCode::BAD_REQUEST,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::Denied(_) | Self::PolicyChanged => StatusCode::FORBIDDEN,
            _ => StatusCode::BAD_GATEWAY,
        }
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoEndpoint(why) | Self::InvalidResponse(why) => {
                write!(f, "{}: {why}", self.name())
            }
            Self::AddressRefused(why) => write!(f, "{}: {}", self.name(), why.describe()),
            Self::Denied(why) => write!(f, "{}: {}", self.name(), why.to_client()),
            Self::Exhausted(Exhausted::Backend) => {
                write!(f, "{}: too many requests in flight", self.name())
            }
            Self::Exhausted(Exhausted::Memory) => {
                write!(f, "{}: the gateway is overloaded", self.name())
            }
            Self::UncertainEnd => write!(
                f,
                "{}: no close_notify (tolerant-http accepts that)",
                self.name()
            ),
            _ => f.write_str(self.name()),
        }
    }
}
