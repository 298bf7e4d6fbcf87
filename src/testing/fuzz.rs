//! Fuzz targets for parsers of untrusted input. They must return for any bytes, and valid results must have the
//! properties that the gateway relies on. Called by the targets under `fuzz/`.

mod http3;

use std::collections::hash_map::RandomState;
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use http::StatusCode;
use rustls::server::Acceptor;
use rustls_pki_types::CertificateDer;
use serde::Deserialize;
use time::OffsetDateTime;
use tokio::io::AsyncWrite;

pub use self::http3::{http3_frames, qpack_block};
use crate::admin::explain::question::Question;
use crate::admin::query::Query;
use crate::annotations;
use crate::ca::authn::jwt::{self, Jwks, JwtIssuer};
use crate::ca::bundle::RootBundle;
use crate::ca::csr::PublicKey;
use crate::diagnostics::ObjectRef;
use crate::http2;
use crate::names::canonical_host;
use crate::names::kind::Kind;
use crate::names::object::ObjectName;
use crate::net::deadlines::Deadlines;
use crate::net::proxy_protocol;
use crate::node::Node;
use crate::proxy::client::http1::head::{HeadLimits, take_head};
use crate::proxy::exchange::chunked::{ChunkDecoder, Decoded};
use crate::proxy::pipeline::access::digest::DigestCredentials;
use crate::snapshot::passwords::Users;
use crate::snapshot::paths::{canonical_path, forwarded_path};
use crate::sources::directory::content::decode_manifest;
use crate::store::objects::{Object, ReadyPolicy, document};
use crate::telemetry::traces::context::TraceContext;
use crate::testing::frames::{SETTINGS, frame};
use crate::tls::keys::{FileContents, KeyPair};
use crate::tls::ocsp::response;
use crate::tls::ocsp::testing::{Ca, UnsignedResponse};
use crate::tls::spiffe::SpiffeId;

/// The result must not depend on the size of the reads.
pub fn request_head(bytes: &[u8]) {
    let limits = HeadLimits { bytes: 4096, fields: 100 };
    let whole = take_head(&mut BytesMut::from(bytes), &mut 0, limits);
    let (mut input, mut scanned) = (BytesMut::new(), 0);
    for byte in bytes {
        input.extend_from_slice(&[*byte]);
        match take_head(&mut input, &mut scanned, limits) {
            Ok(None) => {}
            Ok(Some(head)) => {
                return assert_eq!(head, whole.expect("a head").expect("a whole head"));
            }
            Err(_) => return assert!(whole.is_err(), "rejected only in parts"),
        }
    }
}

/// The first line names the annotation, or else its first byte selects one. The rest is its value. Includes the parser of
/// snippets.
pub fn annotation(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (name, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let named = annotations::rows().find(|row| row.name.as_bytes() == name);
    let Some(row) = named.or_else(|| annotations::rows().nth(usize::from(*name.first()?))) else { return };
    let key = format!("{}/{}", annotations::OWN_PREFIX, row.name);
    let object = ObjectRef::new(Kind::Ingress, &ObjectName::new("default", "web"));
    let all = [(key, String::from_utf8_lossy(value).into_owned())].into();
    annotations::read(&object, &all, annotations::NGINX_PREFIX).stated.finish(&[]);
}

/// A password file, and the credentials of digest authentication.
pub fn passwords(bytes: &[u8]) {
    Users::of_file(bytes);
    DigestCredentials::parse(&format!("Digest {}", String::from_utf8_lossy(bytes)));
}

/// The decoded data must not be longer than the input.
pub fn chunked_body(bytes: &[u8]) {
    let (mut decoder, mut input, mut length) = (ChunkDecoder::of_request(), BytesMut::from(bytes), 0);
    while let Ok(Some(Decoded::Data(data))) = decoder.decode(&mut input) {
        length += data.len();
    }
    assert!(length <= bytes.len());
}

/// Frames of a client after the preface. The server responds to each request with its headers and body.
pub fn http2_frames(bytes: &[u8]) {
    let limits = http2::ReceiveLimits { streams: 10, header_bytes: 4096 };
    let config = http2::Config {
        limits,
        windows: http2::Windows { initial: 4096, largest: 8192, spare: 10_000 },
        extended_connect: true,
    };
    let (mut client, server) = tokio::io::duplex(1 << 20);
    let cx = &mut Context::from_waker(Waker::noop());
    let settings = frame(SETTINGS, 0, 0, b"");
    let input = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &settings[..], bytes].concat();
    assert!(Pin::new(&mut client).poll_write(cx, &input).is_ready());
    let mut connection = http2::Http2Connection::new(server, &config, &Deadlines::new());
    let mut requests = Vec::new();
    // Each poll reads up to 64 KiB.
    for _ in 0..4 {
        let end = connection.poll(cx, |mut request| {
            let headers = request.head.as_ref().map(|head| head.headers.clone()).unwrap_or_default();
            let _ = request.response.send_head(StatusCode::OK, &headers, false);
            requests.push(request);
        });
        for http2::Request { body, response, .. } in &mut requests {
            while let Some(Poll::Ready(Some(Ok(mut data)))) = body.as_mut().map(|body| body.poll_data(cx)) {
                let length = data.len();
                let _ = response.poll_send(cx, &mut data, false);
                body.iter_mut().for_each(|body| body.release(length));
            }
        }
        if end.is_ready() {
            break;
        }
        // Cancels half of the requests.
        requests.truncate(requests.len() / 2);
    }
}

/// The canonical path must be stable and contain no dot segments. The forwarded path must have the same canonical
/// form.
pub fn path(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let Ok(path) = canonical_path(text) else { return };
    assert_eq!(canonical_path(&path).expect("canonical"), path);
    assert_eq!(canonical_path(forwarded_path(text, &path)).expect("canonical"), path);
    assert!(path.starts_with('/') && !path.contains("//"));
    assert!(path.split('/').all(|segment| segment != "." && segment != ".."));
}

/// The request of `explain` must have a path, as those of clients do.
pub fn admin_query(bytes: &[u8]) {
    if let Ok(question) = Question::new(&Query::new(&format!("url={}", String::from_utf8_lossy(bytes)))) {
        assert!(question.request.uri().path().starts_with('/'));
    }
}

/// The canonical host name must be stable.
pub fn host(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let Ok(host) = canonical_host(text) else { return };
    assert_eq!(canonical_host(&host).expect("canonical"), host);
}

pub fn traceparent(bytes: &[u8]) {
    let Some(context) = TraceContext::parse(bytes) else { return };
    assert_eq!(TraceContext::parse(context.to_string().as_bytes()), Some(context));
}

/// Certificate and private key, separated by NUL.
pub fn pem_pair(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let (certificates, key) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let _ = KeyPair::parse(certificates, key);
    let _ = FileContents::of(bytes);
}

/// Encoding a valid policy and decoding it again must return the same policy.
pub fn manifests(bytes: &[u8]) {
    for defined in decode_manifest(bytes, &RandomState::new()).objects {
        if let Object::ReadyPolicy(ReadyPolicy { policy, .. }) = defined.object {
            let written = document::to_value(&policy);
            let read = Node::deserialize(&written).expect("any JSON");
            let again = document::decode(&read).expect("its own document");
            assert_eq!(again, *policy);
        }
    }
}

pub fn proxy_header(bytes: &[u8]) {
    let _ = proxy_protocol::parse(bytes);
}

pub fn client_hello(bytes: &[u8]) {
    // In QUIC, the message has no record header.
    let _ = crate::tls::quic::parse_hello(bytes.get(5..).unwrap_or_default());
    let mut acceptor = Acceptor::default();
    let mut rest = bytes;
    while !rest.is_empty() && acceptor.read_tls(&mut rest).is_ok_and(|read| read > 0) {
        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(accepted)) => {
                let _ = accepted.client_hello().server_name().map(canonical_host);
                return;
            }
            Err(_) => return,
        }
    }
}

/// Only the signed response may be accepted; changes are possible in its unsigned parts. The input is parsed as a
/// response, and as a list of edits to a valid one: two bytes for the position, one for the value.
pub fn ocsp_response(bytes: &[u8]) {
    const NOW: u64 = 1_800_000_000;
    struct Good {
        leaf: CertificateDer<'static>,
        issuer: CertificateDer<'static>,
        response: Vec<u8>,
    }
    static GOOD: OnceLock<Good> = OnceLock::new();
    let good = GOOD.get_or_init(|| {
        let ca = Ca::new("fuzz");
        let leaf = ca.leaf().issue().der;
        let response = UnsignedResponse::good(&leaf, &ca.der, NOW).sign(&ca.signer());
        Good { leaf, issuer: ca.der, response }
    });
    let verify = |der: &[u8]| response::verify(der, &good.leaf, &good.issuer, NOW);
    assert!(verify(bytes).is_err() || bytes == good.response, "invalid signature accepted");
    let _ = response::unverified_window(bytes);
    let mut edited = good.response.clone();
    for edit in bytes.chunks_exact(3) {
        let &[high, low, byte] = edit else { continue };
        let place = usize::from(u16::from_be_bytes([high, low])) % edited.len();
        edited[place] = byte;
    }
    if let Ok(staple) = verify(&edited) {
        assert_eq!((staple.this_update, staple.next_update), (NOW, NOW + 3600));
    }
}

/// In PEM or DER.
pub fn signing_request(bytes: &[u8]) {
    for key in [PublicKey::from_csr(bytes), PublicKey::from_csr_der(bytes)].into_iter().flatten() {
        assert!(!key.info().is_empty());
    }
}

/// Tokens and key sets. No token may be valid, because the signing key is unknown.
pub fn token(bytes: &[u8]) {
    let _ = Jwks::from_json(bytes);
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = jwt::unverified_issuer(text);
    let key = r#"{"keys": [{"kty": "EC", "crv": "P-256",
        "x": "gI0GAILBdu7T53akrFmMyGcsF3n5dO7MmwNBHKW5SV0", "y": "SLW_xSffzlPWrHEVI30DHM_4egVwt3NQqeUD7nMFpps"}]}"#;
    let keys = Jwks::from_json(key.as_bytes()).expect("a key set");
    let issuer = JwtIssuer { issuer: "i".to_owned(), audiences: vec!["a".to_owned()], keys };
    assert!(issuer.verify(text, "cluster.local", OffsetDateTime::UNIX_EPOCH).is_err());
}

/// A valid SPIFFE ID must have exactly one spelling.
pub fn spiffe_id(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let Ok(id) = SpiffeId::parse(text) else { return };
    assert_eq!(id.as_uri(), text);
    let again = SpiffeId::new(id.trust_domain(), id.namespace(), id.service_account());
    assert_eq!(again.expect("its own parts"), id);
}

/// Encoding a bundle and decoding it again must return the same roots.
pub fn root_bundle(bytes: &[u8]) {
    let Ok(bundle) = RootBundle::from_pem(bytes) else { return };
    let again = RootBundle::from_pem(bundle.to_pem().as_bytes()).expect("what was written");
    assert!(again.same_as(&bundle));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Random bytes with prefixes that pass the first check of a parser.
    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        let starts: [&[u8]; 13] = [
            b"",
            b"spiffe://cluster.local/ns/",
            b"-----BEGIN CERTIFICATE-----\n",
            b"GET / HTTP/1.1\r\nHost: a\r\n",
            b"5\r\nhello\r\n",
            b"\0\0\x05\x01\x04\0\0\0\x01\x83\x84\x87\x01\0",
            b"/a/%2e%2e/",
            b"PROXY TCP4 ",
            b"kind: Ingress\napiVersion: networking.k8s.io/v1\n",
            b"spiffe://cluster.local/ns/a/sa/",
            b"{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\"}]}\0",
            b"-----BEGIN CERTIFICATE-----\nMIIB",
            b"\x16\x03\x01\x00\x05\x01\x00\x00\x01",
        ];
        let start = prop::sample::select(starts.to_vec());
        (start, prop::collection::vec(any::<u8>(), 0..100)).prop_map(|(start, rest)| [start, &rest].concat())
    }

    proptest! {
        #[test]
        fn targets_accept_any_input(bytes in bytes()) {
            let targets = [
                request_head,
                chunked_body,
                http2_frames,
                http3_frames,
                qpack_block,
                path,
                admin_query,
                host,
                traceparent,
                pem_pair,
                manifests,
                proxy_header,
                client_hello,
                ocsp_response,
                signing_request,
                token,
                spiffe_id,
                root_bundle,
            ];
            targets.iter().for_each(|target| target(&bytes));
        }
    }
}
