//! Sends request bodies over HTTP/2, within the flow-control window of the backend.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::SendStream;
use http::HeaderMap;
use http_body::{Body, Frame};

use crate::exchange::upload_body::UploadBody;
use crate::upstream::error::UpstreamError;
use crate::upstream::multiplexed::connection::SEND_BUFFER;
use crate::upstream::multiplexed::lease::Lease;
use crate::upstream::replay::AttemptBody;
use crate::upstream::timer::{ExchangeTimer, Wait};
use crate::upstream::trailers::strip_trailers;

/// A last part up to this size is sent without reserving window first, so that it leaves together with the request
/// head.
const LAST_PIECE: usize = 16 * 1024;

pub struct Http2Upload<B> {
    stream: SendStream<Bytes>,
    body: AttemptBody<B>,
    /// Read from the body, but not yet sent.
    data: Bytes,
    /// Bytes that were read from the body.
    read: u64,
    /// The body waits for `100 Continue`.
    paused: bool,
    /// All was sent, or the backend accepts no more data. In that case the response has the reason.
    finished: bool,
}

impl<B: UploadBody> Http2Upload<B> {
    /// `expect` delays the body until [`resume`](Self::resume).
    pub fn new(stream: SendStream<Bytes>, body: AttemptBody<B>, expect: bool) -> Self {
        let finished = body.is_end_stream();
        Self { stream, body, data: Bytes::new(), read: 0, paused: expect, finished }
    }

    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Starts to send the body.
    pub fn resume(&mut self) {
        self.paused = false;
    }

    /// Stops sending. Dropping the stream then resets it.
    pub fn stop(&mut self) {
        self.finished = true;
        self.paused = false;
    }

    /// Sends as much as possible, and returns what the exchange waits for. Fails only if reading the body fails.
    pub fn poll(
        &mut self,
        timer: &mut ExchangeTimer,
        lease: &Lease,
        cx: &mut Context<'_>,
    ) -> Result<Wait, UpstreamError> {
        if self.paused {
            return Ok(Wait::Client);
        }
        while !self.finished {
            if self.data.is_empty() {
                let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
                    return Ok(Wait::Client);
                };
                let frame = frame.transpose().map_err(|error| {
                    self.finished = true;
                    UpstreamError::from(error)
                })?;
                self.take(frame);
                self.read += self.data.len() as u64;
                lease.offer(self.read);
            } else if self.poll_send(cx).is_pending() {
                return Ok(Wait::Send);
            }
            timer.moved = true;
            if self.finished {
                lease.finish_upload();
            }
        }
        Ok(Wait::Read)
    }

    /// Drops the body if no more of it will be sent, and returns whether that is so.
    pub fn release(&mut self) -> bool {
        if self.finished {
            self.body = AttemptBody::default();
        }
        self.finished
    }

    fn take(&mut self, frame: Option<Frame<Bytes>>) {
        match frame.map(Frame::into_data) {
            Some(Ok(data)) if !data.is_empty() => self.data = data,
            Some(Ok(_)) if !self.body.is_end_stream() => {}
            Some(Err(frame)) if frame.is_trailers() => {
                self.end(frame.into_trailers().ok().unwrap_or_default());
            }
            Some(Err(_)) => {}
            _ => self.send(Bytes::new(), true),
        }
    }

    fn end(&mut self, mut trailers: HeaderMap) {
        strip_trailers(&mut trailers);
        // Fails only if the backend has ended the stream.
        let _ = self.stream.send_trailers(trailers);
        self.finished = true;
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let last = self.body.is_end_stream();
        if last && self.data.len() <= LAST_PIECE {
            let data = mem::take(&mut self.data);
            self.send(data, true);
            return Poll::Ready(());
        }
        self.stream.reserve_capacity(self.data.len().min(SEND_BUFFER));
        let room = match self.stream.capacity() {
            0 => ready!(self.poll_room(cx)),
            room => room,
        };
        let piece = self.data.split_to(room.min(self.data.len()));
        let last = last && self.data.is_empty();
        if piece.is_empty() {
            self.finished = true;
        } else {
            self.send(piece, last);
        }
        Poll::Ready(())
    }

    /// Returns the available window. 0 if the backend accepts no more data.
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        loop {
            match ready!(self.stream.poll_capacity(cx)) {
                Some(Ok(0)) => {}
                Some(Ok(room)) => return Poll::Ready(room),
                Some(Err(_)) | None => return Poll::Ready(0),
            }
        }
    }

    fn send(&mut self, data: Bytes, last: bool) {
        self.finished = self.stream.send_data(data, last).is_err() || last;
    }
}
