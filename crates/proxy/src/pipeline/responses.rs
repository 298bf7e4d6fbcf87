//! Responses that the gateway generates: errors and redirects. Errors are plain text, or a gRPC
//! status for gRPC clients.

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, LOCATION};
use http::{HeaderName, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use portcullis_base::fields::{Fields, Known};
use portcullis_base::grpc::{GrpcDialect, GrpcStatus};
use portcullis_base::message::Response;

use crate::exchange::headers::{GRPC_MESSAGE, GRPC_STATUS};
use crate::exchange::own_cookies::SetCookies;

/// The `Allow` value. Extension methods are forwarded too, but CONNECT and TRACE are not.
const ALLOWED: HeaderValue =
    HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS");

/// Returns a plain-text error. A 405 lists the allowed methods (RFC 9110, section 15.5.6).
pub fn plain(status: StatusCode, reason: &str) -> Response<Bytes> {
    let title = status.canonical_reason().unwrap_or("Error");
    let text = format!("{} {title}: {reason}\n", status.as_u16());

    let mut response = Response::new(Bytes::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    if status == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, ALLOWED);
    }
    response
}

pub fn redirect(status: StatusCode, location: HeaderValue) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response.headers_mut().insert(LOCATION, location);
    response
}

/// Attaches login cookies. They become header fields only after the header rules have run.
pub fn with_cookies(mut response: Response<Bytes>, cookies: SetCookies) -> Response<Bytes> {
    response.extensions_mut().insert(cookies);
    response
}

/// Returns an empty response with status 200.
pub fn ok() -> Response<Bytes> {
    Response::new(Bytes::new())
}

/// Returns the response to an OPTIONS request for the gateway itself (RFC 9110, section 9.3.7).
pub fn options() -> Response<Bytes> {
    let mut response = ok();
    response.headers_mut().insert(ALLOW, ALLOWED);
    response
}

/// Returns an error for a gRPC client: status 200 with the `grpc-status` that matches `status`.
/// `content_type` is from [`grpc_type`].
pub fn grpc_error(status: StatusCode, reason: &str, content_type: &HeaderValue) -> Response<Bytes> {
    let mut response = ok();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, content_type);
    headers.extend(grpc_error_fields(status, reason));
    response
}

/// Returns the `grpc-status` and `grpc-message` for one of the gateway's errors.
pub fn grpc_error_fields(status: StatusCode, reason: &str) -> [(HeaderName, HeaderValue); 2] {
    const ENCODED: &AsciiSet = &CONTROLS.add(b'%');
    let code = u16::from(GrpcStatus::for_error(status).code());
    let message = utf8_percent_encode(reason, ENCODED).to_string();
    let message = HeaderValue::try_from(message).unwrap_or(HeaderValue::from_static("failed"));
    [(GRPC_STATUS, code.into()), (GRPC_MESSAGE, message)]
}

/// Returns the content type of gRPC responses for a request, or `None` if the client does not use
/// gRPC. gRPC-Web clients get the type that they sent, because binary and text formats differ.
#[inline]
pub fn grpc_type(headers: &Fields) -> Option<HeaderValue> {
    let sent = headers.get(Known::ContentType)?;
    match GrpcDialect::split(sent.as_bytes())?.0 {
        GrpcDialect::Native => Some(HeaderValue::from_static("application/grpc")),
        GrpcDialect::Web | GrpcDialect::WebText => Some(sent.owned()),
    }
}
