//! Encodes request heads. Framing headers are always generated, never copied from the request.

use core::fmt::NumBuffer;

use http::{Method, Uri, Version};
use http_body::Body;
use portcullis_base::fields::{Fields, Known, KnownSet};
use portcullis_snapshot::routing::hosts::Persistence;

use crate::exchange::field_line::{write_field, write_line};
use crate::exchange::headers::upgrade;
use crate::exchange::original_target::OriginalTarget;
use crate::upstream::head::OutgoingHead;

/// Fields that [`encode`] generates or omits.
const NOT_COPIED: KnownSet = KnownSet::of(&[
    Known::ContentLength,
    Known::TransferEncoding,
    Known::Connection,
    Known::Expect,
    Known::KeepAlive,
    Known::ProxyConnection,
    Known::Http2Settings,
]);

/// How the request body is delimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFraming {
    None,
    Length(u64),
    Chunked,
}

impl RequestFraming {
    pub fn of(body: &impl Body) -> Self {
        if body.is_end_stream() {
            return Self::None;
        }
        body.size_hint().exact().map_or(Self::Chunked, Self::Length)
    }
}

/// Appends `head` to `out`. Returns whether it contains `Expect: 100-continue`.
pub fn encode(head: OutgoingHead<'_>, framing: RequestFraming, out: &mut Vec<u8>) -> bool {
    let OutgoingHead {
        parts,
        client_fields,
        persistence,
        ..
    } = head;

    out.extend_from_slice(parts.method.as_str().as_bytes());
    out.push(b' ');

    // `OriginalTarget` is set if `Uri` had to percent-encode some characters. The backend gets them
    // as the client sent them.
    match parts.extensions.get::<OriginalTarget>() {
        Some(target) => out.extend_from_slice(&target.0),
        None => out.extend_from_slice(target(&parts.uri).as_bytes()),
    }

    // Even with HTTP/1.0 configured, a chunked body, an upgrade or `Expect` requires HTTP/1.1.
    let is_http10 = persistence == Persistence::Http10 && !needs_http11(&parts.headers, framing);
    out.extend_from_slice(if is_http10 {
        b" HTTP/1.0\r\n"
    } else {
        b" HTTP/1.1\r\n"
    });

    // HTTP/1.1 requires Host, which an HTTP/2 client need not send (RFC 9112, section 3.2).
    if !parts.headers.contains(Known::Host) {
        let authority = parts
            .uri
            .authority()
            .map_or("", |authority| authority.as_str());
        write_field(out, "host", authority.as_bytes());
    }

    // The offer is checked again, because header rules can set `Upgrade` after the client's value
    // was checked.
    let upgrade = parts.headers.contains(Known::Upgrade) && upgrade::is_offered(&parts.headers);
    for (name, value) in parts.headers.lines() {
        match name.known() {
            Some(Known::Upgrade) if !upgrade => {}
            // These fields are connection-specific, or are generated below.
            Some(known) if NOT_COPIED.contains(known) => {}
            _ => write_line(out, name, value),
        }
    }
    out.extend_from_slice(client_fields.lines());

    // `Connection` must list both fields (RFC 9110, sections 7.8 and 10.1.4).
    out.extend_from_slice(match (upgrade, parts.headers.contains(Known::Te)) {
        (false, false) => b"",
        (true, false) => b"connection: upgrade\r\n",
        (false, true) => b"connection: te\r\n",
        (true, true) => b"connection: upgrade, te\r\n",
    });

    // An upgraded connection must stay open, even if keep-alive is off.
    if persistence != Persistence::KeepAlive && !upgrade {
        out.extend_from_slice(b"connection: close\r\n");
    }

    // `Expect` is valid only with a body, and must be ignored from an HTTP/1.0 client (RFC 9110,
    // section 10.1.1).
    let expect =
        parts.headers.contains(Known::Expect) && may_expect_continue(parts.version, framing);
    if expect {
        out.extend_from_slice(b"expect: 100-continue\r\n");
    }
    write_framing(&head, framing, out);
    out.extend_from_slice(b"\r\n");
    expect
}

#[inline]
fn write_framing(head: &OutgoingHead<'_>, framing: RequestFraming, out: &mut Vec<u8>) {
    match framing {
        // Methods that usually have a body need a Content-Length of 0 (RFC 9110, section 8.6).
        RequestFraming::None
            if [Method::POST, Method::PUT, Method::PATCH].contains(&head.parts.method)
                || head.states_no_body() =>
        {
            out.extend_from_slice(b"content-length: 0\r\n");
        }
        RequestFraming::None => {}
        RequestFraming::Length(length) => {
            write_field(
                out,
                "content-length",
                length.format_into(&mut NumBuffer::new()).as_bytes(),
            );
        }
        RequestFraming::Chunked => out.extend_from_slice(b"transfer-encoding: chunked\r\n"),
    }
}

fn needs_http11(headers: &Fields, framing: RequestFraming) -> bool {
    framing == RequestFraming::Chunked
        || upgrade::is_offered(headers)
        || headers.contains(Known::Expect)
}

/// Whether `Expect: 100-continue` may be sent: only with a body, and not for HTTP/1.0 clients (RFC
/// 9110, section 10.1.1).
fn may_expect_continue(version: Version, framing: RequestFraming) -> bool {
    framing != RequestFraming::None && version >= Version::HTTP_11
}

/// Returns the origin form (RFC 9112, section 3.2.1) or `*`.
fn target(uri: &Uri) -> &str {
    uri.path_and_query().map_or("/", |target| target.as_str())
}
