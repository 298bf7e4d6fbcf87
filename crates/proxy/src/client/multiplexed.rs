//! The streams of HTTP/2 and HTTP/3 behind one interface, so that the same code serves the requests of both.

use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, StatusCode, Version};
use portcullis_base::fields::Fields;

use crate::exchange::body_error::RequestBodyError;
use crate::{http2, http3};

/// How long an HTTP/2 client may continue to send after the response.
const LINGER: Duration = Duration::from_secs(2);

/// The stream was reset, or its connection closed.
pub struct Reset;

/// Reason to reset a stream.
#[derive(Clone, Copy)]
pub enum Abort {
    /// The client does not read.
    Stalled,
    /// The backend did not send the whole response.
    Broken,
    /// The complete response reports a malformed request.
    Malformed,
    /// The client can repeat the request on another connection.
    Refused,
}

pub trait RequestStream {
    /// Returns the next data, and its flow-control window to the client.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, RequestBodyError>>>;

    /// The same for a WebSocket. Its last messages must reach the backend also if a reset follows them at once. QUIC
    /// discards such data.
    fn poll_tunnel_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Reset>>> {
        self.poll_data(cx).map_err(|_| Reset)
    }

    /// Must be called after the end of the data.
    fn take_trailers(&mut self) -> Option<HeaderMap>;

    fn is_end(&self) -> bool;

    /// A position in bytes that grows while the client takes the responses that precede its credit for this stream.
    fn progress(&self) -> u64;
}

/// `last` ends the response. The task must poll one of the methods before it sleeps.
pub trait ResponseStream {
    const VERSION: Version;

    fn send_head(&mut self, status: StatusCode, headers: &Fields, last: bool) -> Result<(), Reset>;

    /// Sends the start of `data`, removes it from `data` and returns its length.
    fn poll_send(&mut self, cx: &mut Context<'_>, data: &mut Bytes, last: bool)
    -> Poll<Result<usize, Reset>>;

    fn send_trailers(&mut self, trailers: &HeaderMap) -> Result<(), Reset>;

    /// A position in bytes that grows while the client takes the data that this stream waits for, also that of other
    /// streams.
    fn progress(&mut self) -> u64;

    /// Bytes that were sent on the stream, but may not have left the gateway.
    fn undelivered(&self) -> u64;

    /// Ready when nothing is undelivered, or the rest is lost. [`Self::progress`] must be called from time to time.
    fn poll_delivered(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    fn abort(&mut self, reason: Abort);

    fn is_reset(&self) -> bool;

    fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<Reset>;

    /// Ready when the stream can be dropped without harm to its complete response.
    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    /// How long to wait for [`Self::poll_closed`], if the client may pause reading for `pause_limit`.
    fn close_timeout(pause_limit: Duration) -> Duration;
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
        self.poll_data_in_order(cx).map_err(|_| Reset).map_ok(|data| {
            self.release(data.len());
            data
        })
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

impl ResponseStream for http2::ResponseStream {
    const VERSION: Version = Version::HTTP_2;

    #[inline]
    fn send_head(&mut self, status: StatusCode, headers: &Fields, last: bool) -> Result<(), Reset> {
        self.send_head(status, headers, last).map_err(|_| Reset)
    }

    #[inline]
    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        data: &mut Bytes,
        last: bool,
    ) -> Poll<Result<usize, Reset>> {
        self.poll_send(cx, data, last).map_err(|_| Reset)
    }

    fn send_trailers(&mut self, trailers: &HeaderMap) -> Result<(), Reset> {
        self.send_trailers(trailers).map_err(|_| Reset)
    }

    fn progress(&mut self) -> u64 {
        self.progress()
    }

    #[inline]
    fn undelivered(&self) -> u64 {
        self.undelivered()
    }

    #[inline]
    fn poll_delivered(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_delivered(cx)
    }

    fn abort(&mut self, reason: Abort) {
        match reason {
            Abort::Stalled => self.reset(http2::ErrorCode::CANCEL),
            Abort::Broken => self.reset(http2::ErrorCode::INTERNAL_ERROR),
            Abort::Malformed => self.reject(),
            Abort::Refused => self.reset(http2::ErrorCode::REFUSED_STREAM),
        }
    }

    #[inline]
    fn is_reset(&self) -> bool {
        self.is_reset()
    }

    #[inline]
    fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<Reset> {
        self.poll_reset(cx).map(|_| Reset)
    }

    /// Waits for a client that is still sending, because some clients discard the response after a reset.
    #[inline]
    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_closed(cx)
    }

    fn close_timeout(_: Duration) -> Duration {
        LINGER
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

impl ResponseStream for http3::ResponseStream {
    const VERSION: Version = Version::HTTP_3;

    fn send_head(&mut self, status: StatusCode, headers: &Fields, last: bool) -> Result<(), Reset> {
        self.send_head(status, headers, last).map_err(|_| Reset)
    }

    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        data: &mut Bytes,
        last: bool,
    ) -> Poll<Result<usize, Reset>> {
        self.poll_send(cx, data, last).map_err(|_| Reset)
    }

    fn send_trailers(&mut self, trailers: &HeaderMap) -> Result<(), Reset> {
        self.send_trailers(trailers).map_err(|_| Reset)
    }

    fn progress(&mut self) -> u64 {
        self.progress()
    }

    fn undelivered(&self) -> u64 {
        self.buffered() as u64
    }

    /// QUIC takes only what the client has room for.
    fn poll_delivered(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_flush(cx).map(drop)
    }

    fn abort(&mut self, reason: Abort) {
        match reason {
            Abort::Stalled => self.reset(http3::ErrorCode::RequestCancelled),
            Abort::Broken => self.reset(http3::ErrorCode::InternalError),
            // In QUIC, a reset would discard the response.
            Abort::Malformed => {}
            Abort::Refused => self.reset(http3::ErrorCode::RequestRejected),
        }
    }

    fn is_reset(&self) -> bool {
        self.is_reset()
    }

    fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<Reset> {
        self.poll_reset(cx).map(|_| Reset)
    }

    /// Flow control also applies to header blocks.
    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_flush(cx).map(drop)
    }

    fn close_timeout(pause_limit: Duration) -> Duration {
        pause_limit
    }
}
