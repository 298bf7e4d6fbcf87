//! Collects the frames of all streams for one system call. The h2 crate alone flushes after each DATA frame of 256
//! bytes or more. All bytes of the connection pass here, so this also updates its [`Traffic`].

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use portcullis_net::deadlines::Deadlines;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::{FlowEvent, FrameScanner};
use super::receiving::ReceiveWindows;
use super::windows::SendWindows;
use crate::upstream::spare;

/// With this many bytes collected, a write waits until they are sent.
const FULL: usize = 64 << 10;
/// In bytes, with room for one more frame of the default size.
const CAPACITY: usize = FULL + (17 << 10);

/// State of a connection that the h2 crate does not expose.
pub struct Traffic {
    pub windows: RefCell<SendWindows>,
    pub receiving: RefCell<ReceiveWindows>,
    /// The socket accepts no more data.
    pub is_blocked: Cell<bool>,
    /// The peer has sent data, or made room in the socket, since this was last reset.
    pub has_moved: Cell<bool>,
    pub deadlines: Deadlines,
}

/// h2 owns one handle. The task that polls h2 must call [`Self::poll_uncork`] on another one before it sleeps.
pub struct Cork<S>(Rc<RefCell<Corked<S>>>);

struct Corked<S> {
    stream: S,
    collected: BytesMut,
    sent: FrameScanner,
    received: FrameScanner,
    traffic: Rc<Traffic>,
}

impl Traffic {
    /// `window` is that of a stream, for the data of the peer.
    pub fn new(window: u32, deadlines: Deadlines) -> Self {
        Self {
            windows: RefCell::default(),
            receiving: RefCell::new(ReceiveWindows::new(window)),
            is_blocked: Cell::new(false),
            has_moved: Cell::new(false),
            deadlines,
        }
    }
}

impl<S> Clone for Cork<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> Cork<S> {
    pub fn new(stream: S, traffic: Rc<Traffic>) -> Self {
        let (sent, received) = (FrameScanner::of_client(), FrameScanner::default());
        Self(Rc::new(RefCell::new(Corked { stream, collected: BytesMut::new(), sent, received, traffic })))
    }

    pub fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let corked = &mut *self.0.borrow_mut();
        let before = corked.collected.len();
        let sent = corked.poll_send(cx);
        let was_blocked = corked.traffic.is_blocked.replace(sent.is_pending());
        if was_blocked && corked.collected.len() < before {
            corked.traffic.has_moved.set(true);
        }
        sent
    }
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, collected, .. } = self;
        while !collected.is_empty() {
            match ready!(Pin::new(&mut *stream).poll_write(cx, collected))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => collected.advance(written),
            }
        }
        if collected.capacity() > 0 {
            spare::put(std::mem::take(collected), CAPACITY);
        }
        Pin::new(stream).poll_flush(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Cork<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Corked { stream, received, traffic, .. } = &mut *self.0.borrow_mut();
        let before = buffer.filled().len();
        ready!(Pin::new(stream).poll_read(cx, buffer))?;
        let read = buffer.filled().get(before..).unwrap_or_default();
        received.scan(read, |event| match event {
            FlowEvent::SettingsAcknowledged => traffic.receiving.borrow_mut().path.answered(),
            event => traffic.windows.borrow_mut().received(event),
        });
        traffic.has_moved.set(true);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Cork<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.0.borrow().collected.len() >= FULL {
            ready!(self.poll_uncork(cx))?;
        }
        let Corked { collected, sent, traffic, .. } = &mut *self.0.borrow_mut();
        let before = collected.len();
        if before == 0 {
            *collected = spare::take(CAPACITY);
        }
        slices.iter().for_each(|slice| collected.extend_from_slice(slice));
        let added = collected.get(before..).unwrap_or_default();
        sent.scan(added, |event| traffic.windows.borrow_mut().sent(event, traffic.deadlines.now()));
        Poll::Ready(Ok(added.len()))
    }

    /// Otherwise h2 would copy the data as well.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_uncork(cx))?;
        Pin::new(&mut self.0.borrow_mut().stream).poll_shutdown(cx)
    }
}
