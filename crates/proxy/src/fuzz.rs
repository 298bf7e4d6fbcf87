//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

mod http3;

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use http::StatusCode;
use portcullis_net::deadlines::Deadlines;
use portcullis_snapshot::passwords::Users;
use tokio::io::AsyncWrite;

pub use self::http3::{http3_frames, qpack_block};
use crate::client::http1::head::{HeadLimits, take_head};
use crate::exchange::chunked::{ChunkDecoder, Decoded};
use crate::http2;
use crate::pipeline::access::auth_filter::by_grpc;
use crate::pipeline::access::digest::DigestCredentials;
pub use crate::pipeline::access::oidc::fuzz::login_request;
use crate::response_stream::ResponseStream as _;
use crate::testing::frames::{SETTINGS, frame};

/// The response of an authentication service to a gRPC call.
pub fn check_response(bytes: &[u8]) {
    by_grpc::check_invariants(bytes);
}

/// The decoded data must not be longer than the input.
pub fn chunked_body(bytes: &[u8]) {
    let (mut decoder, mut input, mut length) =
        (ChunkDecoder::of_request(), BytesMut::from(bytes), 0);
    while let Ok(Some(Decoded::Data(data))) = decoder.decode(&mut input) {
        length += data.len();
    }
    assert!(length <= bytes.len());
}

/// Frames of a client after the preface. The server responds to each request with its headers and body.
pub fn http2_frames(bytes: &[u8]) {
    let limits = http2::ReceiveLimits {
        streams: 10,
        header_bytes: 4096,
    };
    let config = http2::Config {
        limits,
        windows: http2::Windows {
            initial: 4096,
            largest: 8192,
            spare: 10_000,
        },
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
            let headers = request
                .head
                .as_ref()
                .map(|head| head.headers.clone())
                .unwrap_or_default();
            let _ = request.response.send_head(StatusCode::OK, &headers, false);
            requests.push(request);
        });
        for http2::Request { body, response, .. } in &mut requests {
            while let Some(Poll::Ready(Some(Ok(mut data)))) =
                body.as_mut().map(|body| body.poll_data(cx))
            {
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

/// A password file, and the credentials of digest authentication.
pub fn passwords(bytes: &[u8]) {
    Users::of_file(bytes);
    DigestCredentials::parse(&format!("Digest {}", String::from_utf8_lossy(bytes)));
}

/// The result must not depend on the size of the reads.
pub fn request_head(bytes: &[u8]) {
    let limits = HeadLimits {
        bytes: 4096,
        fields: 100,
        keeps_case: false,
        is_tolerant: false,
    };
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

/// Frames of an HTTP/2 backend.
pub fn backend_frames(bytes: &[u8]) {
    crate::upstream::multiplexed::fuzz::backend_frames(bytes);
}
