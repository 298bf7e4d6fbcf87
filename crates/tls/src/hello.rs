//! Connection wrapper that records the bytes of the ClientHello, for a possible TLS passthrough, and detects plain
//! HTTP before rustls answers it with an alert.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub struct Incoming {
    pub(super) stream: TcpStream,
    /// The bytes read so far, if they are recorded.
    pub(super) read: Option<Vec<u8>>,
    content: Content,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Unknown,
    Tls,
    Plaintext,
}

/// A connection that starts like an HTTP request.
#[derive(Debug)]
pub struct Plaintext {
    pub stream: TcpStream,
    pub received: Vec<u8>,
}

impl Incoming {
    /// `is_kept`: record the bytes, so that a backend can do the handshake.
    pub fn new(stream: TcpStream, is_kept: bool) -> Self {
        Self { stream, read: is_kept.then(Vec::new), content: Content::Unknown }
    }

    pub(super) fn into_plaintext(self) -> Option<Plaintext> {
        let received = self.read.filter(|_| self.content == Content::Plaintext)?;
        Some(Plaintext { stream: self.stream, received })
    }
}

impl AsyncRead for Incoming {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let received = buffer.filled().get(before..).unwrap_or_default();
        if self.content == Content::Unknown {
            // A method starts with a letter, and no TLS record does.
            if received.first().is_some_and(u8::is_ascii_uppercase) {
                (self.content, self.read) = (Content::Plaintext, Some(received.to_vec()));
                buffer.set_filled(before);
                return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
            }
            self.content = Content::Tls;
        }
        if let Some(read) = &mut self.read {
            read.extend_from_slice(received);
        }
        Poll::Ready(Ok(()))
    }
}

/// Used for alerts about a malformed ClientHello.
impl AsyncWrite for Incoming {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
