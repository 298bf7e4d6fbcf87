//! Response bodies from backends. Polling one also sends the rest of the request body, which has
//! type `B`.
//!
//! `size_hint` and `is_end_stream` are exact if the length is known, so that responses get a
//! Content-Length and HTTP/2 streams end with their last DATA frame. Data is not copied.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use portcullis_net::deadlines::{Deadline, Deadlines};
use portcullis_snapshot::access::limits::DownloadRate;

use super::error::{FailureReason, UpstreamError};
use super::http1::body::Http1ResponseBody;
use super::http2::body::Http2ResponseBody;
use super::substitution::Substitution;
use super::throttle::Throttle;
use super::upgraded::Upgraded;
use crate::exchange::buffered::{Buffered, OpenFile};
use crate::exchange::upload_body::UploadBody;
use crate::files::body::FileBody;

/// How many bytes of a discarded body are read, so that its connection can be reused.
pub const MAX_DRAINED: usize = 64 << 10;
/// The time limit for draining a discarded body.
pub const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The body of a backend's response, possibly wrapped in a buffer, a rate limit or a filter.
pub enum ResponseBody<B> {
    Empty,
    Full(Bytes),
    Http1(Box<Http1ResponseBody<B>>),
    Http2(Box<Http2ResponseBody<B>>),
    File(Box<FileBody>),
    /// Read ahead of a slow client.
    Buffered(Box<Buffered<Self, UpstreamError>>),
    /// Limited by `limit-rate`.
    Throttled(Box<(Self, Throttle)>),
    /// Limited by an HTTPRoute's `timeouts`.
    Timed(Box<(Self, Deadline)>),
    /// Changed by `sub_filter`.
    Substituted(Box<(Self, Substitution)>),
    /// The backend connection after a 101 response.
    Upgraded(Box<Upgraded>),
}

impl<B: UploadBody> ResponseBody<B> {
    /// Sends the rest of the request body, because some clients send the whole request before they
    /// read, and fills the buffer. Must be called while the client is not reading the response.
    pub fn drive_upload(&mut self, cx: &mut Context<'_>) {
        match self {
            Self::Http1(body) => body.drive_upload(cx),
            Self::Http2(body) => body.drive_upload(cx),
            Self::Buffered(buffered) => {
                // When the buffer is full, the backend waits for the client.
                let _ = buffered.poll_fill(cx);
                if let Some(source) = &mut buffered.source {
                    source.drive_upload(cx);
                }
            }
            Self::Throttled(throttled) => throttled.0.drive_upload(cx),
            Self::Timed(timed) => timed.0.drive_upload(cx),
            Self::Substituted(substituted) => substituted.0.drive_upload(cx),
            Self::Empty | Self::Full(_) | Self::File(_) | Self::Upgraded(_) => {}
        }
    }

    /// Reads the body ahead of the client from now on.
    pub fn buffer(&mut self, open: Box<OpenFile>) {
        // A file holds no backend up, and a copy of it would only fill the disk.
        if matches!(self, Self::File(_)) {
            return;
        }
        let source = mem::replace(self, Self::Empty);
        *self = Self::Buffered(Box::new(Buffered::new(source, None, open)));
    }

    /// Limits the rate. Tunnels are not limited.
    #[must_use]
    pub fn throttled(self, rate: DownloadRate, deadlines: &Deadlines) -> Self {
        match self {
            Self::Empty | Self::Upgraded(_) => self,
            body => Self::Throttled(Box::new((body, Throttle::new(rate, deadlines)))),
        }
    }

    /// Fails the body if it has not ended within `timeout`. Tunnels are not limited, because the
    /// HTTP transaction ends with the 101 response.
    #[must_use]
    pub fn timed(self, timeout: Duration, deadlines: &Deadlines) -> Self {
        match self {
            Self::Empty | Self::Full(_) | Self::Upgraded(_) => self,
            body => Self::Timed(Box::new((body, deadlines.deadline(timeout)))),
        }
    }

    pub fn substitute(&mut self, substitution: Substitution) {
        if !self.is_end_stream() {
            *self = Self::Substituted(Box::new((mem::replace(self, Self::Empty), substitution)));
        }
    }

    /// Returns how many bytes a [substitution](Self::substitute) has read.
    pub fn substituted_bytes(&self) -> Option<u64> {
        match self {
            Self::Substituted(substituted) => Some(substituted.1.consumed()),
            _ => None,
        }
    }

    /// Ends the exchange without waiting. If the request was sent completely, a short body is read
    /// in the background, so that an HTTP/1.1 connection can be reused and an HTTP/2 stream needs
    /// no reset.
    pub fn discard(mut self, deadlines: &Deadlines) {
        let is_sent = match &mut self {
            Self::Http1(body) => body.release_request(),
            Self::Http2(body) => body.release_request(),
            Self::Buffered(buffered) => {
                if let Some(source) = buffered.source.take() {
                    source.discard(deadlines);
                }
                return;
            }
            Self::Throttled(throttled) => {
                mem::replace(&mut throttled.0, Self::Empty).discard(deadlines);
                return;
            }
            Self::Timed(timed) => {
                mem::replace(&mut timed.0, Self::Empty).discard(deadlines);
                return;
            }
            Self::Substituted(substituted) => {
                mem::replace(&mut substituted.0, Self::Empty).discard(deadlines);
                return;
            }
            // These have no exchange left whose connection could be reused.
            Self::Empty | Self::Full(_) | Self::File(_) | Self::Upgraded(_) => false,
        };

        // Without an exchange, or with an incomplete request, there is no connection to save by
        // reading on.
        if !is_sent {
            return;
        }

        let mut read = 0;
        let mut drain = move |cx: &mut Context<'_>| {
            while read <= MAX_DRAINED
                && let Some(Ok(frame)) = ready!(Pin::new(&mut self).poll_frame(cx))
            {
                read += frame.data_ref().map_or(0, Bytes::len);
            }
            Poll::Ready(())
        };
        // A body that has already arrived needs no task.
        if drain(&mut Context::from_waker(Waker::noop())).is_pending() {
            tokio::task::spawn_local(deadlines.timeout(DRAIN_TIME, poll_fn(drain)));
        }
    }
}

impl<B> From<Bytes> for ResponseBody<B> {
    fn from(data: Bytes) -> Self {
        if data.is_empty() {
            Self::Empty
        } else {
            Self::Full(data)
        }
    }
}

impl<B: UploadBody> Body for ResponseBody<B> {
    type Data = Bytes;
    type Error = UpstreamError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        match &mut *self {
            Self::Empty | Self::Upgraded(_) => Poll::Ready(None),
            Self::Full(data) => {
                let data = mem::take(data);
                *self = Self::Empty;
                Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(data))))
            }
            Self::Http1(body) => body.poll_frame(cx),
            Self::Http2(body) => body.poll_frame(cx),
            Self::File(file) => file
                .poll_data(cx)
                .map_ok(Frame::data)
                .map_err(|error| UpstreamError::new(FailureReason::BodyTruncated).caused_by(error)),
            Self::Buffered(buffered) => buffered.poll_frame(cx, |error| {
                UpstreamError::new(FailureReason::BodyTruncated).caused_by(error)
            }),
            Self::Substituted(substituted) => substituted.1.poll_frame(cx, &mut substituted.0),
            Self::Timed(timed) => {
                let (body, deadline) = &mut **timed;
                if !body.is_end_stream() && deadline.poll_passed(cx).is_ready() {
                    return Poll::Ready(Some(Err(FailureReason::ReadTimeout.into())));
                }
                Pin::new(body).poll_frame(cx)
            }
            Self::Throttled(throttled) => {
                let (body, throttle) = &mut **throttled;

                // `rest` is the part of the last frame that the rate limit has held back. Only data
                // is throttled, so trailers, errors and the end pass at once.
                if throttle.rest.is_empty() {
                    match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                        Some(Ok(frame)) if frame.is_data() => {
                            throttle.rest = frame.into_data().unwrap_or_default();
                        }
                        other => return Poll::Ready(other),
                    }
                }

                // The upload must continue while the rate limit delays the response.
                let data = throttle.poll_data(cx);
                if data.is_pending() {
                    body.drive_upload(cx);
                }
                data.map(|data| Some(Ok(Frame::data(data))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty | Self::Upgraded(_) => true,
            Self::Full(data) => data.is_empty(),
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(body) => body.is_end_stream(),
            Self::File(file) => file.left() == 0,
            Self::Buffered(buffered) => buffered.is_end_stream(),
            Self::Timed(timed) => timed.0.is_end_stream(),
            Self::Substituted(substituted) => substituted.1.is_end_stream(),
            Self::Throttled(throttled) => {
                throttled.1.rest.is_empty() && throttled.0.is_end_stream()
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty | Self::Upgraded(_) => SizeHint::with_exact(0),
            Self::Full(data) => SizeHint::with_exact(data.len() as u64),
            Self::Http1(body) => body.size_hint(),
            Self::Http2(body) => body.size_hint(),
            Self::File(file) => SizeHint::with_exact(file.left()),
            Self::Buffered(buffered) => buffered.size_hint(),
            Self::Timed(timed) => timed.0.size_hint(),
            Self::Substituted(_) => SizeHint::default(),
            Self::Throttled(throttled) => {
                let mut hint = throttled.0.size_hint();
                let rest = throttled.1.rest.len() as u64;
                if let Some(upper) = hint.upper() {
                    hint.set_upper(upper + rest);
                }
                hint.set_lower(hint.lower() + rest);
                hint
            }
        }
    }
}
