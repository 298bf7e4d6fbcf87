//! HBONE tunnels to workloads of an ambient mesh: HTTP/2 CONNECT to port 15008 of the pod, with the mTLS identity of
//! the gateway.
//!
//! A worker has one connection per pod, or more if it needs more than [`MAX_STREAMS`] tunnels.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ahash::AHashMap;
use bytes::{Buf, Bytes};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::{Method, Request, StatusCode, Uri, Version};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::error::{FailureReason, UpstreamError};
use super::tcp::connect_address;
use crate::net::deadlines::{Deadlines, Tick};
use crate::tls::hbone_client::Via;

/// Port of the node proxies.
const HBONE_PORT: u16 = 15008;
/// Tunnels per connection.
const MAX_STREAMS: usize = 100;
const STREAM_WINDOW: u32 = 512 * 1024;
const CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
/// Idle timeout of a connection without tunnels.
const IDLE: Duration = Duration::from_secs(60);
/// Maximum DATA frame size.
const CHUNK: usize = 16 * 1024;

/// Tunnel connections of a worker.
pub struct Tunnels {
    connections: RefCell<AHashMap<Key, Vec<Rc<Connection>>>>,
    deadlines: Deadlines,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    proxy: SocketAddr,
    via: Via,
}

struct Connection {
    sender: SendRequest<Bytes>,
    open: Cell<usize>,
    last_used: Cell<Tick>,
    /// The connection is closed.
    closed: Cell<bool>,
}

/// Byte stream through a tunnel.
pub struct BackendTunnel {
    send: SendStream<Bytes>,
    receive: RecvStream,
    /// Received, but not yet read.
    data: Bytes,
    finished: bool,
    _slot: StreamSlot,
}

/// Stream slot on a connection. Released when dropped.
struct StreamSlot {
    connection: Rc<Connection>,
    deadlines: Deadlines,
}

impl Tunnels {
    pub fn new(deadlines: Deadlines) -> Self {
        Self { connections: RefCell::default(), deadlines }
    }

    /// Opens a tunnel to `target`, an address and port of the pod.
    pub async fn open(&self, target: SocketAddr, via: &Via) -> Result<BackendTunnel, UpstreamError> {
        let key = Key { proxy: SocketAddr::new(target.ip(), HBONE_PORT), via: via.clone() };
        let connection = match self.find(&key) {
            Some(connection) => connection,
            None => self.connect(&key).await?,
        };
        let slot = StreamSlot::take(connection, &self.deadlines);
        let mut sender = slot.connection.sender.clone().ready().await.map_err(failed)?;
        let authority = Uri::builder().authority(target.to_string()).build();
        let mut request = Request::new(());
        *request.method_mut() = Method::CONNECT;
        *request.uri_mut() =
            authority.map_err(|error| UpstreamError::new(FailureReason::Http2).caused_by(error))?;
        *request.version_mut() = Version::HTTP_2;
        let (response, send) = sender.send_request(request, false).map_err(failed)?;
        let response = response.await.map_err(failed)?;
        match response.status() {
            StatusCode::OK => {
                let (receive, data) = (response.into_body(), Bytes::new());
                Ok(BackendTunnel { send, receive, data, finished: false, _slot: slot })
            }
            StatusCode::SERVICE_UNAVAILABLE => Err(FailureReason::ConnectFailed.into()),
            _ => Err(FailureReason::TunnelRefused.into()),
        }
    }

    /// Closes idle connections and removes closed ones.
    pub fn sweep(&self) {
        let now = self.deadlines.now();
        self.connections.borrow_mut().retain(|_, connections| {
            connections.retain(|connection| {
                let used = connection.open.get() > 0 || now.since(connection.last_used.get()) < IDLE;
                used && !connection.closed.get()
            });
            !connections.is_empty()
        });
    }

    pub fn is_empty(&self) -> bool {
        self.connections.borrow().is_empty()
    }

    fn find(&self, key: &Key) -> Option<Rc<Connection>> {
        let connections = self.connections.borrow();
        let usable =
            |connection: &&Rc<Connection>| !connection.closed.get() && connection.open.get() < MAX_STREAMS;
        connections.get(key)?.iter().find(usable).cloned()
    }

    async fn connect(&self, key: &Key) -> Result<Rc<Connection>, UpstreamError> {
        let (tcp, address) = connect_address(key.proxy).await?;
        let tls = key.via.connect(tcp, address.ip()).await?;
        let (sender, driver) = h2::client::Builder::new()
            .enable_push(false)
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(tls)
            .await
            .map_err(failed)?;
        let connection = Rc::new(Connection {
            sender,
            open: Cell::new(0),
            last_used: Cell::new(self.deadlines.now()),
            closed: Cell::new(false),
        });
        let watched = Rc::downgrade(&connection);
        tokio::task::spawn_local(async move {
            if let Err(error) = driver.await {
                tracing::debug!(%error, "connection to a node proxy ended");
            }
            if let Some(connection) = watched.upgrade() {
                connection.closed.set(true);
            }
        });
        self.connections.borrow_mut().entry(key.clone()).or_default().push(connection.clone());
        Ok(connection)
    }
}

impl StreamSlot {
    fn take(connection: Rc<Connection>, deadlines: &Deadlines) -> Self {
        connection.open.set(connection.open.get() + 1);
        Self { connection, deadlines: deadlines.clone() }
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.connection.open.set(self.connection.open.get().saturating_sub(1));
        self.connection.last_used.set(self.deadlines.now());
    }
}

fn failed(error: h2::Error) -> UpstreamError {
    UpstreamError::new(FailureReason::Http2).caused_by(error)
}

fn broken(error: h2::Error) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, error)
}

impl AsyncRead for BackendTunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.data.is_empty() {
            match ready!(self.receive.poll_data(cx)) {
                Some(data) => self.data = data.map_err(broken)?,
                None => return Poll::Ready(Ok(())),
            }
        }
        let length = self.data.len().min(buffer.remaining());
        buffer.put_slice(self.data.get(..length).unwrap_or_default());
        self.data.advance(length);
        // Fails only if the stream has ended, which the next read shows.
        let _ = self.receive.flow_control().release_capacity(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BackendTunnel {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        if data.is_empty() {
            return Poll::Ready(Ok(0));
        }
        self.send.reserve_capacity(data.len().min(CHUNK));
        while self.send.capacity() == 0 {
            match ready!(self.send.poll_capacity(cx)) {
                Some(room) => drop(room.map_err(broken)?),
                None => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            }
        }
        let length = self.send.capacity().min(data.len()).min(CHUNK);
        let part = Bytes::copy_from_slice(data.get(..length).unwrap_or_default());
        self.send.send_data(part, false).map_err(broken)?;
        Poll::Ready(Ok(length))
    }

    /// The task of the connection sends the data.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.finished, true) {
            self.send.send_data(Bytes::new(), true).map_err(broken)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for BackendTunnel {
    fn drop(&mut self) {
        // Without a reset, the workload would take the data for complete.
        if !self.finished {
            self.send.send_reset(h2::Reason::CANCEL);
        }
    }
}
