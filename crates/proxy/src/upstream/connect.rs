//! Opens connections to backends and performs TLS handshakes. The caller applies the connect
//! timeout.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use portcullis_net::buffers::limit_unsent;
use portcullis_net::connect::connect_unix;
use portcullis_net::deadlines::Deadlines;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::backends::endpoint_health::EndpointHealth;
use portcullis_snapshot::mesh::policies;
use portcullis_tls::client::{Alpn, SecuredStream};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::choice::Dial;
use super::error::{FailureReason, RetrySafety, UpstreamError};
use super::pool::{PoolKey, PoolProtocol};
use super::postgres;
use super::resolver::NameResolver;
use super::stream::BackendStream;
use super::tcp::{connect_address, with_fallback};
use super::tunnel::Tunnels;

/// How long a port forwarder takes at most to close a connection whose server is down.
const FORWARDER_DELAY: Duration = Duration::from_millis(100);

/// Opens the backend connections of one worker.
pub struct BackendConnector {
    pub resolver: NameResolver,
    pub tunnels: Tunnels,
}

impl BackendConnector {
    pub fn new(deadlines: Deadlines) -> Self {
        Self {
            resolver: NameResolver::default(),
            tunnels: Tunnels::new(deadlines),
        }
    }

    /// Fails if mesh policies may protect an address that a DNS name resolved to. The policies may
    /// have changed since the lookup.
    #[inline]
    pub fn check(&self, endpoint: &Endpoint) -> Result<(), FailureReason> {
        let is_protected = |address: SocketAddr| (self.resolver.is_protected)(address.ip());
        match endpoint {
            Endpoint::Resolved(_) if endpoint.addresses().any(is_protected) => {
                Err(FailureReason::Denied(policies::DecisionReason::Undecidable))
            }
            _ => Ok(()),
        }
    }

    /// Opens the connection that `key` describes: an HBONE tunnel, a Unix socket, TCP or TLS. All
    /// errors are safe to retry, because no request was sent.
    pub async fn connect(
        &self,
        key: &PoolKey,
        dial: Option<&Dial<'_>>,
    ) -> Result<BackendStream, UpstreamError> {
        // Only an endpoint with a pod address can be reached through a tunnel.
        if let (Endpoint::Address(address), Some(via)) = (&key.endpoint, &key.via) {
            let tunnel = self.tunnels.open(*address, via).await;
            return tunnel
                .map(|tunnel| BackendStream::Tunnel(Box::new(tunnel)))
                .map_err(|error| error.retry(RetrySafety::Safe));
        }

        // TLS is not supported on a Unix socket, so that combination fails in `connect_tcp` below.
        if let (Endpoint::Unix(path), None) = (&key.endpoint, &key.tls) {
            // Boxed, to keep the future of TCP connections small.
            return Box::pin(open_unix(path)).await;
        }

        let (mut tcp, address) = connect_tcp(&key.endpoint)
            .await
            .map_err(|error| error.retry(RetrySafety::Safe))?;
        if key.protocol == PoolProtocol::Http2 {
            // Little data may queue in the kernel, because another stream's frame cannot overtake
            // it.
            limit_unsent(&tcp);
        }

        let Some(identity) = &key.tls else {
            return Ok(BackendStream::Tcp(tcp));
        };

        // If the attempt times out from here on, it is reported as an unanswered TLS handshake.
        if let Some(dial) = dial {
            dial.awaits_tls.set(true);
        }
        if key.protocol == PoolProtocol::Postgres {
            // PostgreSQL starts TLS only after an `SSLRequest`. Boxed, to keep the future small for
            // other connections.
            Box::pin(postgres::request_tls(&mut tcp, &[])).await?;
        }
        let alpn = match key.protocol {
            PoolProtocol::Http1 => Alpn::Http1,
            PoolProtocol::Http2 => Alpn::Http2,
            PoolProtocol::Opaque | PoolProtocol::Postgres => Alpn::None,
        };
        let tls = identity
            .tls
            .connect(tcp, &identity.server_name, address.ip(), alpn)
            .await;
        tls.map(|tls| BackendStream::Tls(Box::new(SecuredStream::new(tls))))
            .map_err(|error| UpstreamError::from(error).retry(RetrySafety::Safe))
    }
}

/// Keeps a new connection silent for a moment if the endpoint has dropped a request, and fails if it
/// closes meanwhile. No request is then lost to a port forwarder whose server is down.
pub async fn confirm_server(
    opened: Result<BackendStream, UpstreamError>,
    health: &EndpointHealth,
) -> Result<BackendStream, UpstreamError> {
    let mut stream = opened?;
    if !health.drops_connections.load(Ordering::Relaxed) {
        return Ok(stream);
    }

    // An HTTP/1 server never speaks first, so whatever arrives ends the connection.
    if timeout(FORWARDER_DELAY, stream.read_u8()).await.is_ok() {
        return Err(UpstreamError::new(FailureReason::ConnectRefused)
            .caused_by("the port closes connections before a request is sent")
            .retry(RetrySafety::Safe));
    }
    health.drops_connections.store(false, Ordering::Relaxed);
    Ok(stream)
}

/// Connects over TCP. Fails for a Unix socket, which gets here only if TLS is configured.
async fn connect_tcp(endpoint: &Endpoint) -> Result<(TcpStream, SocketAddr), UpstreamError> {
    with_fallback(endpoint, connect_address)
        .await
        .unwrap_or_else(|| Err(needs_address("TLS")))
}

async fn open_unix(path: &str) -> Result<BackendStream, UpstreamError> {
    connect_unix(path)
        .await
        .map(BackendStream::Unix)
        .map_err(|error| {
            let reason = match error.kind() {
                // A server that has exited either removed its socket or left it behind.
                ErrorKind::NotFound | ErrorKind::ConnectionRefused => FailureReason::ConnectRefused,
                _ => FailureReason::ConnectFailed,
            };
            UpstreamError::new(reason)
                .caused_by(error)
                .retry(RetrySafety::Safe)
        })
}

pub fn needs_address(protocol: &str) -> UpstreamError {
    UpstreamError::new(FailureReason::ConnectFailed)
        .caused_by(format!("{protocol} to a Unix socket is not supported"))
}
