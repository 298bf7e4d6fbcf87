//! The sending side of a request stream.
//!
//! Header blocks and small data are collected in one buffer, which is passed to QUIC when the task is about to sleep:
//! in [`ResponseStream::poll_reset`] or [`ResponseStream::poll_flush`].

use std::cell::Cell;
use std::mem;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use portcullis_base::fields::Fields;
use portcullis_net::quic::{Aborted, SendStream};
use portcullis_net::turns::Priority;

use super::error::ErrorCode;
use super::frame::{self, DATA, HEADERS};
use super::qpack;

/// Data up to this length is copied. QUIC keeps it until it is acknowledged, and with it the whole buffer of which
/// it is a slice.
const MAX_COPIED: usize = 4096;
const MAX_COLLECTED: usize = 16 * 1024;
/// Enough for a response that fits into one packet.
const HEAD_CAPACITY: usize = 1536;

/// Error of the request body, which ends the response as well.
pub(super) type UploadError = Rc<Cell<Option<ErrorCode>>>;

/// Dropping it before the response is complete resets the stream.
pub struct ResponseStream {
    stream: SendStream,
    collected: Vec<u8>,
    /// Precedes `collected`, and waits for flow control.
    blocked: Bytes,
    phase: Phase,
    upload_error: Option<UploadError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// The caller has the rest of a DATA frame.
    InsideFrame,
    /// The stream ends after the buffers.
    Ending,
    Closed,
}

impl ResponseStream {
    pub(super) fn new(stream: SendStream) -> Self {
        Self { stream, collected: Vec::new(), blocked: Bytes::new(), phase: Phase::Open, upload_error: None }
    }

    pub(super) fn upload_error(&mut self) -> UploadError {
        self.upload_error.get_or_insert_default().clone()
    }

    pub(super) fn set_priority(&mut self, priority: Priority) {
        self.stream.set_priority(priority);
    }

    /// A position in bytes that grows while the client takes the data that this stream waits for.
    pub fn progress(&mut self) -> u64 {
        self.stream.progress()
    }

    /// Bytes that were sent, but that QUIC has not taken.
    pub fn buffered(&self) -> usize {
        self.blocked.len() + self.collected.len()
    }

    fn failure(&self) -> Option<ErrorCode> {
        self.upload_error.as_ref()?.get()
    }

    /// Sends a response head or an interim response. `last` ends the response.
    pub fn send_head(&mut self, status: StatusCode, headers: &Fields, last: bool) -> Result<(), Aborted> {
        // Interim responses must not accumulate for a client that does not read.
        if status.is_informational() && self.collected.len() > MAX_COLLECTED {
            return Ok(());
        }
        self.send_block(Some(status), headers, last)
    }

    /// Sends trailers, which end the response.
    pub fn send_trailers(&mut self, trailers: &HeaderMap) -> Result<(), Aborted> {
        self.send_block(None, &trailers.into(), true)
    }

    fn send_block(&mut self, status: Option<StatusCode>, fields: &Fields, last: bool) -> Result<(), Aborted> {
        if self.is_reset() {
            return Err(Aborted);
        }
        self.collected.reserve(HEAD_CAPACITY);
        frame::write(HEADERS, &mut self.collected, |block| qpack::encode(status, fields, block));
        self.end_frame(last);
        Ok(())
    }

    fn end_frame(&mut self, last: bool) {
        self.phase = if last { Phase::Ending } else { Phase::Open };
    }

    /// Sends the start of `data`, removes it from `data` and returns its length. Must be called again until `data` is
    /// empty. `last` ends the response after all of `data`.
    pub fn poll_send(
        &mut self,
        cx: &Context<'_>,
        data: &mut Bytes,
        last: bool,
    ) -> Poll<Result<usize, Aborted>> {
        if self.phase == Phase::Open && !data.is_empty() {
            if self.collected.len() >= MAX_COLLECTED || !self.blocked.is_empty() {
                ready!(self.poll_flush(cx))?;
            }
            frame::write_integer(DATA, &mut self.collected);
            frame::write_integer(data.len() as u64, &mut self.collected);
            if data.len() > MAX_COPIED {
                self.phase = Phase::InsideFrame;
            }
        }
        let sent = if self.phase == Phase::InsideFrame {
            ready!(self.poll_flush(cx))?;
            ready!(self.stream.poll_write(cx, data))?
        } else {
            self.collected.extend_from_slice(data);
            mem::take(data).len()
        };
        if data.is_empty() {
            self.end_frame(last);
        }
        Poll::Ready(Ok(sent))
    }

    /// Ready when QUIC has everything that was sent so far.
    pub fn poll_flush(&mut self, cx: &Context<'_>) -> Poll<Result<(), Aborted>> {
        if self.failure().is_some() {
            return Poll::Ready(Err(Aborted));
        }
        while !(self.blocked.is_empty() && self.collected.is_empty()) {
            if self.blocked.is_empty() {
                self.blocked = mem::take(&mut self.collected).into();
            }
            ready!(self.stream.poll_write(cx, &mut self.blocked))?;
        }
        if self.phase == Phase::Ending {
            self.stream.finish()?;
            self.phase = Phase::Closed;
        }
        Poll::Ready(Ok(()))
    }

    /// Resets the stream unless the response is complete.
    pub fn reset(&mut self, code: ErrorCode) {
        if mem::replace(&mut self.phase, Phase::Closed) != Phase::Closed {
            self.stream.reset(self.failure().unwrap_or(code).into());
        }
    }

    /// Whether the request was cancelled or malformed, or the connection closed.
    pub fn is_reset(&self) -> bool {
        self.failure().is_some() || self.stream.is_stopped()
    }

    /// Flushes, and is ready when [`Self::is_reset`].
    pub fn poll_reset(&mut self, cx: &Context<'_>) -> Poll<Aborted> {
        match ready!(self.poll_flush(cx)) {
            Ok(()) => self.stream.poll_stopped(cx),
            Err(aborted) => Poll::Ready(aborted),
        }
    }
}

impl Drop for ResponseStream {
    fn drop(&mut self) {
        self.reset(ErrorCode::RequestCancelled);
    }
}
