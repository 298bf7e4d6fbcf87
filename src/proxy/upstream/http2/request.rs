//! Converts request heads to HTTP/2 (RFC 9113, section 8.3.1).

use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, Version, header};
use http_body::Body;

use crate::proxy::upstream::head::OutgoingHead;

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
    *request.headers_mut() = headers_for(&parts.headers);
    // `Expect: 100-continue` is allowed only with a body and not for HTTP/1.0 clients (RFC 9110, section 10.1.1).
    if body.is_end_stream() || parts.version < Version::HTTP_11 {
        request.headers_mut().remove(header::EXPECT);
    }
    client_fields.insert_into(request.headers_mut());
    if let Some(length) = content_length(&parts.method, body) {
        request.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
    Some(request)
}

fn headers_for(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    for name in
        [header::HOST, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::CONNECTION, header::UPGRADE]
    {
        headers.remove(name);
    }
    for name in ["keep-alive", "proxy-connection", "http2-settings"] {
        headers.remove(name);
    }
    // HTTP/2 allows only this value. gRPC requires it.
    if headers.get(header::TE).is_some_and(|te| te.as_bytes() != b"trailers") {
        headers.remove(header::TE);
    }
    headers
}

/// Omits a length of 0 for methods that usually have no body (RFC 9110, section 8.6).
fn content_length(method: &Method, body: &impl Body) -> Option<u64> {
    let length = body.size_hint().exact()?;
    let expected = !matches!(*method, Method::GET | Method::HEAD | Method::DELETE);
    (length > 0 || expected).then_some(length)
}
