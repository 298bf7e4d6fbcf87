//! The request bodies of HTTP/2 and HTTP/3 behind one interface, so that the same code reads both.

use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use portcullis_http::response_stream::Reset;
use portcullis_http::{http2, http3};

use crate::exchange::body_error::RequestBodyError;

/// The receiving half of a request's stream.
pub trait RequestStream {
    /// Returns the next data, and its flow-control window to the client.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, RequestBodyError>>>;

    /// The same for a WebSocket. Its last messages must reach the backend also if a reset follows
    /// them at once. QUIC discards such data.
    fn poll_tunnel_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Reset>>> {
        self.poll_data(cx).map_err(|_| Reset)
    }

    /// Must be called after the end of the data.
    fn take_trailers(&mut self) -> Option<HeaderMap>;

    fn is_end(&self) -> bool;

    /// A position in bytes that grows while the client takes the responses that precede its credit
    /// for this stream.
    fn progress(&self) -> u64;
}

impl RequestStream for http2::RequestStream {
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, RequestBodyError>>> {
        let polled = self.poll_data(cx);
        if let Poll::Ready(Some(Ok(data))) = &polled {
            // A caller that polls again has room for this data.
            self.release(data.len());
        }
        polled.map_err(RequestBodyError::Http2)
    }

    fn poll_tunnel_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Reset>>> {
        let polled = self.poll_data_in_order(cx);
        if let Poll::Ready(Some(Ok(data))) = &polled {
            self.release(data.len());
        }
        polled.map_err(|_| Reset)
    }

    fn take_trailers(&mut self) -> Option<HeaderMap> {
        self.take_trailers()
    }

    fn is_end(&self) -> bool {
        self.is_end()
    }

    fn progress(&self) -> u64 {
        self.progress()
    }
}

impl RequestStream for http3::RequestStream {
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, RequestBodyError>>> {
        self.poll_data(cx).map_err(|_| RequestBodyError::Http3)
    }

    fn take_trailers(&mut self) -> Option<HeaderMap> {
        self.take_trailers()
    }

    fn is_end(&self) -> bool {
        self.is_end()
    }

    /// In QUIC, credit does not wait behind data.
    fn progress(&self) -> u64 {
        0
    }
}
