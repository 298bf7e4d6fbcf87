//! Converts request heads to HTTP/2 (RFC 9113, section 8.3.1).

use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, Version, header};
use http_body::Body;
use portcullis_base::fields::Fields;

use crate::upstream::head::OutgoingHead;

/// The fields about the client, and Content-Length.
const ADDED_FIELDS: usize = 7;

/// Returns `None` if the Host header is not a valid authority.
pub fn request_for(head: OutgoingHead<'_>, scheme: Scheme, body: &impl Body) -> Option<Request<()>> {
    let OutgoingHead { parts, client_fields, .. } = head;
    let host = parts.headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut uri = http::uri::Parts::default();
    uri.scheme = Some(scheme);
    uri.authority = host.or_else(|| parts.uri.authority().cloned());
    uri.path_and_query =
        Some(parts.uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/")));
    let mut request = Request::new(());
    *request.uri_mut() = Uri::from_parts(uri).ok()?;
    *request.method_mut() = parts.method.clone();
    // `Expect: 100-continue` is allowed only with a body and not for HTTP/1.0 clients (RFC 9110, section 10.1.1).
    *request.headers_mut() =
        headers_for(&parts.headers, !body.is_end_stream() && parts.version >= Version::HTTP_11);
    for (name, value) in client_fields.iter() {
        request.headers_mut().insert(name, value.clone());
    }
    if let Some(length) = content_length(head, body) {
        request.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
    Some(request)
}

fn headers_for(headers: &Fields, may_expect: bool) -> HeaderMap {
    let mut sent = HeaderMap::try_with_capacity(headers.len() + ADDED_FIELDS).unwrap_or_default();
    for (name, mut value) in headers.owned() {
        let is_sent = match name.as_str() {
            "host" | "content-length" | "transfer-encoding" | "connection" | "upgrade" => false,
            "keep-alive" | "proxy-connection" | "http2-settings" => false,
            // HTTP/2 allows only this value. gRPC requires it.
            "te" => value == "trailers",
            "expect" => may_expect,
            _ => true,
        };
        if is_sent {
            // Sensitive fields are not indexed. Unique values would push the repeated ones out of the HPACK table.
            value.set_sensitive(
                value.is_sensitive() || matches!(name.as_str(), "x-request-id" | "traceparent"),
            );
            sent.append(name, value);
        }
    }
    sent
}

/// Omits a length of 0 for methods that usually have no body (RFC 9110, section 8.6).
fn content_length(head: OutgoingHead<'_>, body: &impl Body) -> Option<u64> {
    let length = body.size_hint().exact()?;
    let expected = !matches!(head.parts.method, Method::GET | Method::HEAD | Method::DELETE);
    (length > 0 || expected || head.states_no_body()).then_some(length)
}
