//! Collects the frames of all streams for one system call. The h2 crate alone flushes after each DATA frame of 256
//! bytes or more.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::proxy::upstream::spare;
use crate::proxy::upstream::stream::BackendStream;

/// With this many bytes collected, a write waits until they are sent.
const FULL: usize = 64 << 10;
/// In bytes, with room for one more frame of the default size.
const CAPACITY: usize = FULL + (17 << 10);

/// h2 owns one handle. The task that polls h2 must call [`Self::poll_uncork`] on another one before it sleeps.
#[derive(Clone)]
pub struct Cork(Rc<RefCell<Corked>>);

struct Corked {
    stream: BackendStream,
    collected: BytesMut,
}

impl Cork {
    pub fn new(stream: BackendStream) -> Self {
        Self(Rc::new(RefCell::new(Corked { stream, collected: BytesMut::new() })))
    }

    pub fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Corked { stream, collected } = &mut *self.0.borrow_mut();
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

impl AsyncRead for Cork {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Cork {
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
        let collected = &mut self.0.borrow_mut().collected;
        let before = collected.len();
        if before == 0 {
            *collected = spare::take(CAPACITY);
        }
        slices.iter().for_each(|slice| collected.extend_from_slice(slice));
        Poll::Ready(Ok(collected.len() - before))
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
