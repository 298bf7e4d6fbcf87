//! Drives an HTTP/2 connection: reads frames from the client and writes those of the streams.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frame::{self, ErrorCode, Violation};
use super::handles::{RequestStream, ResponseStream};
use super::receive::{Receiver, SHUTDOWN_PING};
use super::request::{HeadFault, RequestHead};
use super::settings::{self, Config};
use super::state::Http2State;
use crate::net::deadlines::Deadlines;
use crate::net::scratch::with_scratch;

/// Bytes that are read before the streams run.
const READ: usize = 64 * 1024;
/// If the client has not read this much output, the server stops reading. Larger than what streams may buffer.
const UNREAD: usize = 128 * 1024;
/// Bytes that a client may send after GOAWAY: the size of its flow-control window.
const LAST_BYTES: usize = 1024 * 1024;

/// New stream with its request.
pub struct Request<B = RequestStream, R = ResponseStream> {
    pub head: Result<RequestHead, HeadFault>,
    /// `None` if the request has no body.
    pub body: Option<B>,
    pub response: R,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The client closed the connection, or all streams ended after GOAWAY.
    Finished,
    /// The client violated the protocol. A GOAWAY was sent.
    Violation(Violation),
    /// Reading or writing failed.
    Lost,
}

/// Server side of a connection. Dropping it aborts all streams.
pub struct Http2Connection<S> {
    stream: S,
    state: Rc<RefCell<Http2State>>,
    receiver: Receiver,
    /// `stream` may buffer data that was not sent yet.
    unflushed: bool,
    shutdown: Shutdown,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    None,
    /// A GOAWAY that allows all streams was sent, with a PING whose reply shows that the client has read it.
    Announced,
    /// The GOAWAY with the last stream was sent.
    Final,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Http2Connection<S> {
    pub fn new(stream: S, config: &Config, deadlines: &Deadlines) -> Self {
        let mut state = Http2State::new(config.stream_window, config.connection_window, deadlines);
        settings::announce(config, &mut state);
        Self {
            stream,
            state: Rc::new(RefCell::new(state)),
            receiver: Receiver::new(config.limits),
            unflushed: false,
            shutdown: Shutdown::None,
        }
    }

    /// Drives the connection. Calls `accept` for each request.
    pub fn poll(&mut self, cx: &mut Context<'_>, mut accept: impl FnMut(Request)) -> Poll<End> {
        self.state.borrow_mut().watch(cx);
        let mut end = match self.poll_flush(cx) {
            Poll::Ready(Err(_)) => Poll::Ready(End::Lost),
            // The client does not read, so no more requests are accepted.
            Poll::Pending if self.state.borrow().output.len() >= UNREAD => Poll::Pending,
            // Continue to read while some output is unsent. Otherwise both sides could wait for each other.
            _ => with_scratch(|buffer| self.poll_receive(cx, buffer, &mut accept)),
        };
        if let Poll::Ready(End::Violation(violation)) = end {
            self.close(violation.code);
        } else if end.is_pending() {
            self.continue_shutdown();
            if let Poll::Ready(Err(_)) = self.poll_flush(cx) {
                end = Poll::Ready(End::Lost);
            } else if self.shutdown == Shutdown::Final && !self.state.borrow().has_streams() {
                end = Poll::Ready(End::Finished);
            }
        }
        let mut state = self.state.borrow_mut();
        state.end_poll();
        if end.is_ready() {
            state.abort_all(ErrorCode::CANCEL);
        } else if !state.has_streams() {
            state.output.release();
        }
        end
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        accept: &mut impl FnMut(Request),
    ) -> Poll<End> {
        let mut budget = READ.min(buffer.len());
        while budget > 0 {
            let mut room = ReadBuf::new(&mut buffer[..budget]);
            match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut room)) {
                Ok(()) if room.filled().is_empty() => return Poll::Ready(End::Finished),
                Ok(()) => {}
                Err(_) => return Poll::Ready(End::Lost),
            }
            let mut input = room.filled();
            budget -= input.len();
            loop {
                let opened = self.receiver.read(&mut input, &mut self.state.borrow_mut());
                match opened {
                    Ok(Some(opened)) => accept(Request {
                        head: opened.head,
                        body: (!opened.is_complete).then(|| RequestStream::new(&self.state, opened.key)),
                        response: ResponseStream::new(&self.state, opened.key),
                    }),
                    Ok(None) => break,
                    Err(violation) => return Poll::Ready(End::Violation(violation)),
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Sends buffered output.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.borrow_mut();
        if state.output.len() > 0 {
            self.unflushed = true;
            let written = state.output.poll_write(cx, &mut self.stream);
            state.give_turns();
            ready!(written)?;
        }
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Whether the client has sent its connection preface.
    pub fn has_started(&self) -> bool {
        self.receiver.has_started()
    }

    /// Number of streams that the client has opened.
    pub fn requests(&self) -> u64 {
        self.receiver.requests
    }

    /// Returns the number of the header block that is incomplete, if any.
    pub fn open_block(&self) -> Option<u64> {
        self.receiver.open_block()
    }

    pub fn ends_with_block(&self) -> bool {
        self.receiver.ends_with_block()
    }

    /// Graceful shutdown: closes the connection after its streams. Streams that the client opens before it has read
    /// the GOAWAY are served.
    pub fn finish(&mut self) {
        if self.shutdown == Shutdown::None {
            self.shutdown = Shutdown::Announced;
            self.goaway(u32::MAX >> 1, ErrorCode::NO_ERROR);
            self.state.borrow_mut().output.frame(frame::PING, 0, 0, &SHUTDOWN_PING);
        }
    }

    /// Refuses new streams with REFUSED_STREAM.
    pub fn refuse_streams(&mut self) {
        self.receiver.refusing = true;
    }

    fn continue_shutdown(&mut self) {
        if self.shutdown == Shutdown::Announced && self.receiver.shutdown_acknowledged {
            self.shutdown = Shutdown::Final;
            self.receiver.refusing = true;
            self.goaway(self.receiver.newest, ErrorCode::NO_ERROR);
        }
    }

    /// Sends a GOAWAY and aborts all streams.
    pub fn close(&mut self, code: ErrorCode) {
        self.goaway(self.receiver.newest, code);
        self.state.borrow_mut().abort_all(ErrorCode::CANCEL);
    }

    fn goaway(&mut self, last: u32, code: ErrorCode) {
        let payload = [last.to_be_bytes(), code.0.to_be_bytes()].concat();
        self.state.borrow_mut().output.frame(frame::GOAWAY, 0, 0, &payload);
    }

    /// Sends the remaining output, then discards input until the client closes the connection. Without this, late
    /// frames would cause a TCP reset, and the client could lose responses or the GOAWAY. `silence` limits the time
    /// without input, and `total_timeout` the total time.
    pub async fn linger(&mut self, deadlines: &Deadlines, silence: Duration, total_timeout: Duration) {
        let mut quiet = deadlines.deadline(silence);
        let mut total_timeout = deadlines.deadline(total_timeout);
        let mut shut_down = false;
        let mut left = LAST_BYTES;
        poll_fn(|cx| {
            if !shut_down && let Poll::Ready(done) = self.poll_shutdown(cx) {
                if done.is_err() {
                    return Poll::Ready(());
                }
                shut_down = true;
            }
            loop {
                let mut room = [const { MaybeUninit::uninit() }; 4096];
                let mut room = ReadBuf::uninit(&mut room);
                let read = Pin::new(&mut self.stream).poll_read(cx, &mut room);
                let length = room.filled().len();
                match read {
                    Poll::Ready(Ok(())) if (1..=left).contains(&length) => left -= length,
                    Poll::Ready(_) => return Poll::Ready(()),
                    Poll::Pending => break,
                }
                quiet.reset(silence);
            }
            match quiet.poll_passed(cx) {
                Poll::Pending => total_timeout.poll_passed(cx),
                passed => passed,
            }
        })
        .await;
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_flush(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S> Drop for Http2Connection<S> {
    fn drop(&mut self) {
        self.state.borrow_mut().abort_all(ErrorCode::CANCEL);
    }
}
