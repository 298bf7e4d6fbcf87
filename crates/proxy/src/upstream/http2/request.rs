//! Encodes request heads for HTTP/2 (RFC 9113, section 8.3.1).

use core::fmt::NumBuffer;

use http::uri::Scheme;
use http::{Method, Version};
use http_body::Body;
use portcullis_base::fields::{AsName, AsValue, FieldValue, Known, KnownSet};
use portcullis_http::http2::hpack::Encoder;

use crate::upstream::head::OutgoingHead;

/// Fields that are generated or connection-specific (RFC 9113, section 8.2.2).
const NOT_COPIED: KnownSet = KnownSet::of(&[
    Known::Host,
    Known::ContentLength,
    Known::TransferEncoding,
    Known::Connection,
    Known::Upgrade,
    Known::KeepAlive,
    Known::ProxyConnection,
    Known::Http2Settings,
]);

/// A request head that is ready to be encoded.
pub struct Http2Request<'a> {
    head: OutgoingHead<'a>,
    authority: &'a [u8],
    is_https: bool,
    length: Option<u64>,
    /// The request is sent with `Expect`.
    pub expects: bool,
}

impl<'a> Http2Request<'a> {
    /// Prepares the head. Returns `None` if neither the Host header nor the URI has a valid
    /// authority.
    pub fn new(head: OutgoingHead<'a>, scheme: &Scheme, body: &impl Body) -> Option<Self> {
        let parts = head.parts;
        let host = parts
            .headers
            .get(Known::Host)
            .map(FieldValue::as_bytes)
            .filter(|host| is_authority(host));
        let authority = host.or_else(|| Some(parts.uri.authority()?.as_str().as_bytes()))?;

        // `Expect: 100-continue` is allowed only with a body and not for HTTP/1.0 clients
        // (RFC 9110, section 10.1.1).
        let expects = !body.is_end_stream()
            && parts.version >= Version::HTTP_11
            && parts.headers.contains(Known::Expect);
        let length = content_length(head, body);
        Some(Self {
            head,
            authority,
            is_https: *scheme == Scheme::HTTPS,
            length,
            expects,
        })
    }

    /// Appends the header block to `output`, without the fields that HTTP/2 forbids.
    pub fn encode(&self, encoder: &mut Encoder, output: &mut Vec<u8>) {
        let OutgoingHead {
            parts,
            client_fields,
            ..
        } = self.head;
        let path = parts
            .uri
            .path_and_query()
            .map_or("/", |target| target.as_str());
        encoder.start_request(
            &parts.method,
            self.authority,
            Some((self.is_https, path)),
            output,
        );

        for (name, value) in parts.headers.lines() {
            match name.known() {
                // These fields are connection-specific, or are generated here, as `:authority` and
                // `Content-Length` are.
                Some(known) if NOT_COPIED.contains(known) => {}
                // HTTP/2 allows only this value. gRPC requires it.
                Some(Known::Te) if value != "trailers" => {}
                // `Expect` is sent only if there is a body to hold back.
                Some(Known::Expect) if !self.expects => {}
                // Clients share the dynamic table, so indexing a secret would let the block length
                // confirm a guess (RFC 7541, section 7.1).
                Some(Known::Authorization | Known::Cookie | Known::ProxyAuthorization) => {
                    Encoder::secret_field(name, value, output)
                }
                _ => encoder.field(name, value, output),
            }
        }
        for (name, value) in client_fields.iter() {
            encoder.field(name.as_name(), value.as_value(), output);
        }

        let mut digits = NumBuffer::new();
        if let Some(length) = self.length
            && let Some(length) = FieldValue::new(length.format_into(&mut digits).as_bytes())
        {
            encoder.field(Known::ContentLength.as_name(), length, output);
        }
    }
}

/// Whether `host` has only the characters of a host and port (RFC 3986, section 3.2).
fn is_authority(host: &[u8]) -> bool {
    let is_allowed =
        |byte: &u8| byte.is_ascii_alphanumeric() || b".-:[]_~%!$&'()*+,;=".contains(byte);
    !host.is_empty() && host.iter().all(is_allowed)
}

/// Returns the Content-Length to send. A length of 0 is omitted for methods that usually have no
/// body (RFC 9110, section 8.6).
fn content_length(head: OutgoingHead<'_>, body: &impl Body) -> Option<u64> {
    let length = body.size_hint().exact()?;
    let expected = !matches!(
        head.parts.method,
        Method::GET | Method::HEAD | Method::DELETE
    );
    (length > 0 || expected || head.states_no_body()).then_some(length)
}
