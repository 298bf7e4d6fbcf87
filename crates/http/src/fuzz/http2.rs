//! The fuzz target for the HTTP/2 server.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use http::StatusCode;
use portcullis_net::deadlines::Deadlines;
use tokio::io::AsyncWrite;

use crate::http2;
use crate::http2::frame::SETTINGS;
use crate::response_stream::ResponseStream as _;
use crate::response_stream::StreamEnd;
use crate::testing::encoding::frame;

/// Frames of a client after the preface. The server responds to each request with its headers and
/// body.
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
            let _ = request
                .response
                .send_head(StatusCode::OK, &headers, StreamEnd::More);
            requests.push(request);
        });
        for http2::Request { body, response, .. } in &mut requests {
            while let Some(Poll::Ready(Some(Ok(mut data)))) =
                body.as_mut().map(|body| body.poll_data(cx))
            {
                let length = data.len();
                let _ = response.poll_send(cx, &mut data, StreamEnd::More);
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
