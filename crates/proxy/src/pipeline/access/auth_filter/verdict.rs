//! A Service's decision, independent of its protocol.

use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderName, HeaderValue, StatusCode};
use portcullis_base::fields::Fields;
use portcullis_telemetry::reasons::Reason;

use crate::pipeline::context::FilterField;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::responses;
use crate::upstream::error::UpstreamError;

/// The size limit for the body of a denial. The gateway's own text replaces a longer one.
pub const MAX_PAGE: usize = 64 << 10;

/// A Service's decision about a request.
pub enum FilterVerdict {
    Allow(Approval),
    Deny(FilterDenial),
}

/// The header changes with which a Service allows a request.
#[derive(Default)]
pub struct Approval {
    /// Request fields whose earlier values are removed. Includes the names in `fields`.
    pub replaced: Vec<HeaderName>,
    /// The fields for the backend.
    pub fields: Fields,
    /// The fields for the response.
    pub for_client: Vec<FilterField>,
}

/// The response with which a Service denies a request.
pub struct FilterDenial {
    pub reason: Reason,
    pub status: StatusCode,
    pub fields: Fields,
    pub page: Bytes,
}

/// Why a Service gave no decision. The messages contain nothing that the Service or the client
/// sent.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    #[error(transparent)]
    Upstream(#[from] UpstreamError),
    #[error("it responded with status {0}")]
    Status(StatusCode),
    #[error("the call ended with grpc-status {0}")]
    GrpcStatus(u8),
    #[error("{0}")]
    Invalid(&'static str),
    #[error("there is no memory for the request body")]
    BufferFull,
}

/// Whether a client, or another route's `auth-url`, could mistake a response with this status for
/// the backend's.
pub fn resembles_success(status: StatusCode) -> bool {
    status.as_u16() < 300 || status == StatusCode::NOT_MODIFIED
}

impl FilterDenial {
    /// Builds the response for the client, which never looks like a success. `grpc` is set for gRPC
    /// clients.
    pub fn into_refusal(self, grpc: Option<&HeaderValue>) -> Box<Refusal> {
        const MESSAGE: &str = "access denied by the authentication service";
        let Self {
            reason,
            status,
            mut fields,
            page,
        } = self;

        let status = match status {
            // The client, or another route's `auth-url`, could mistake a 2xx or 304 for the
            // backend's response.
            _ if resembles_success(status) => StatusCode::FORBIDDEN,
            // gRPC clients cannot follow a redirect to a login page, and read most other statuses
            // as an outage.
            _ if grpc.is_some() && status.is_redirection() => StatusCode::UNAUTHORIZED,
            _ if grpc.is_some() && status != StatusCode::UNAUTHORIZED => StatusCode::FORBIDDEN,
            _ => status,
        };

        // A gRPC client cannot read the Service's page.
        if grpc.is_some() {
            return Refusal::with_status(status, reason, MESSAGE);
        }

        let mut response = responses::plain(status, MESSAGE);
        if page.is_empty() {
            // These fields describe the Service's page, not the text that replaces it.
            fields.remove(CONTENT_ENCODING);
            fields.remove(CONTENT_TYPE);
        } else {
            *response.body_mut() = page;
        }
        response.headers_mut().insert_all(&fields);
        Refusal::ready(response, reason)
    }
}
