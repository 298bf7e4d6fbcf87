//! Connection wrapper that records the ClientHello bytes for a possible TLS passthrough. It also
//! detects two kinds of clients that rustls rejects without details: plain HTTP, and versions older
//! than TLS 1.2. On request, it detects PostgreSQL clients too.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use portcullis_base::names::HostName;
use portcullis_net::postgres;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub(super) const RECORD_HEADER: usize = 5;
/// The length of a ClientHello's message header, version and random (RFC 8446, section 4.1.2).
const FIXED_FIELDS: usize = 4 + 2 + 32;
/// The content type of a record with handshake messages.
pub(super) const HANDSHAKE: u8 = 22;
/// The message type of a ClientHello.
pub(super) const CLIENT_HELLO: u8 = 1;
/// The type of the `server_name` extension.
const SERVER_NAME: [u8; 2] = [0, 0];

/// A connection whose ClientHello is still to be read.
pub struct HelloReader {
    pub(super) stream: TcpStream,
    /// The bytes read so far, if they are recorded.
    pub(super) read: Option<Vec<u8>>,
    content: DetectedProtocol,
    detects_postgres: bool,
    pub(super) start: TlsStart,
}

/// How a client started TLS. A backend that speaks TLS expects the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsStart {
    /// The ClientHello came first.
    Direct,
    /// The ClientHello followed PostgreSQL's `SSLRequest`.
    Postgres,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DetectedProtocol {
    Unknown,
    Tls,
    /// An SSL 3.0, TLS 1.0 or TLS 1.1 ClientHello.
    ObsoleteTls,
    Plaintext,
}

/// A connection that starts like an HTTP request or a PostgreSQL message.
#[derive(Debug)]
pub struct Plaintext {
    pub stream: TcpStream,
    pub received: Vec<u8>,
}

pub(super) enum UnsupportedClient {
    Plaintext(Plaintext),
    ObsoleteTls(Option<HostName>),
}

impl HelloReader {
    /// Wraps `stream`. If `is_kept` is set, the bytes are recorded so that a backend can do the
    /// handshake.
    pub fn new(stream: TcpStream, is_kept: bool) -> Self {
        Self {
            stream,
            read: is_kept.then(Vec::new),
            content: DetectedProtocol::Unknown,
            detects_postgres: false,
            start: TlsStart::Direct,
        }
    }

    /// If `is_expected` is set, a PostgreSQL client results in a [`Plaintext`] instead of an alert.
    #[must_use]
    pub fn or_postgres(mut self, is_expected: bool) -> Self {
        self.detects_postgres = is_expected;
        self
    }

    /// Wraps a connection whose `SSLRequest` was accepted. Its bytes are recorded.
    pub fn after_postgres_request(stream: TcpStream) -> Self {
        Self {
            start: TlsStart::Postgres,
            ..Self::new(stream, true)
        }
    }

    /// Returns the kind of unsupported client, or `None` if rustls has a precise error for it.
    pub(super) fn into_unsupported(self) -> Option<UnsupportedClient> {
        let received = self.read?;
        match self.content {
            DetectedProtocol::Plaintext => Some(UnsupportedClient::Plaintext(Plaintext {
                stream: self.stream,
                received,
            })),
            DetectedProtocol::ObsoleteTls => {
                Some(UnsupportedClient::ObsoleteTls(server_name(&received)))
            }
            DetectedProtocol::Unknown | DetectedProtocol::Tls => None,
        }
    }
}

/// Reads the server name from a ClientHello that fits in one record (RFC 6066, section 3).
pub(super) fn server_name(record: &[u8]) -> Option<HostName> {
    let mut extension = find_extension(record.get(RECORD_HEADER..)?, SERVER_NAME)?;
    let mut first = take_vector(&mut extension, 2)?.strip_prefix(&[0])?;
    HostName::new(str::from_utf8(take_vector(&mut first, 2)?).ok()?).ok()
}

pub(super) fn find_extension(hello: &[u8], wanted: [u8; 2]) -> Option<&[u8]> {
    let mut rest = hello.get(FIXED_FIELDS..)?;
    let [_session, _suites, _compression, extensions] =
        [1, 2, 1, 2].map(|width| take_vector(&mut rest, width));

    let mut rest = extensions?;
    loop {
        let kind = rest.split_off(..2)?;
        let content = take_vector(&mut rest, 2)?;
        if kind == wanted {
            return Some(content);
        }
    }
}

/// Takes a vector whose length prefix has `width` bytes.
fn take_vector<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = rest
        .split_off(..width)?
        .iter()
        .fold(0, |length, byte| length << 8 | usize::from(*byte));
    rest.split_off(..length)
}

impl AsyncRead for HelloReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let received = buffer.filled().get(before..).unwrap_or_default();

        // The first bytes of the connection decide which protocol the client speaks.
        if self.content == DetectedProtocol::Unknown {
            // An HTTP method starts with a letter, and no TLS record does. A PostgreSQL client also
            // starts unencrypted, with a request for TLS. It is only expected on a port that relays
            // TLS to backends (`detects_postgres`).
            if let Some(&first) = received.first()
                && (first.is_ascii_uppercase()
                    || self.detects_postgres && postgres::may_start_with(first))
            {
                self.content = DetectedProtocol::Plaintext;
                self.read = Some(received.to_vec());
                // The bytes are hidden from rustls, so that the caller can send a response instead
                // of an alert.
                buffer.set_filled(before);
                return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
            }

            self.content = DetectedProtocol::Tls;
            // The client's highest version follows the record header and the handshake header. TLS
            // 1.2 would be 3.3, so 3.0 to 3.2 are SSL 3.0 to TLS 1.1, which rustls does not
            // support.
            if let [HANDSHAKE, _, _, _, _, CLIENT_HELLO, _, _, _, 3, 0..3, ..] = received {
                self.content = DetectedProtocol::ObsoleteTls;
                // The ClientHello is recorded so that the error can name the requested host.
                self.read = Some(Vec::new());
            }
        }

        // `read` is only set if the bytes are needed again: for passthrough, or to explain an
        // error.
        if let Some(read) = &mut self.read {
            read.extend_from_slice(received);
        }
        Poll::Ready(Ok(()))
    }
}

/// rustls writes only to send an alert about a malformed ClientHello.
impl AsyncWrite for HelloReader {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
