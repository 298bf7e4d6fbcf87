//! Opens connections to backends: resolves ExternalName Services, connects, and performs TLS handshakes. The caller
//! applies the connect timeout.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use portcullis_net::buffers::limit_unsent;
use portcullis_net::connect::connect_unix;
use portcullis_net::deadlines::Deadlines;
use portcullis_snapshot::clusters::Endpoint;
use portcullis_snapshot::endpoint_host::EndpointHost;
use portcullis_snapshot::policies;
use portcullis_tls::client::{Alpn, SecuredStream};
use tokio::net::TcpStream;

use super::error::{FailureReason, Retry, UpstreamError};
use super::pool::{PoolKey, PoolProtocol};
use super::resolver::Resolver;
use super::stream::BackendStream;
use super::tcp::connect_address;
use super::tunnel::Tunnels;

/// One per worker.
pub struct Connector {
    pub resolver: Resolver,
    is_protected: Box<IsProtected>,
    pub tunnels: Tunnels,
}

/// Whether policies can apply to an address. ExternalName Services must not resolve to such addresses, because the
/// request was authorized for the name only.
pub type IsProtected = dyn Fn(IpAddr) -> bool;

impl Connector {
    pub fn new(deadlines: Deadlines) -> Self {
        let tunnels = Tunnels::new(deadlines.clone());
        Self { resolver: Resolver::new(deadlines), is_protected: Box::new(|_| false), tunnels }
    }

    /// Rejects DNS results for which `is_protected` returns `true`.
    pub fn protect_addresses(&mut self, is_protected: Box<IsProtected>) {
        self.is_protected = is_protected;
    }

    /// Whether an existing connection to `endpoint` can be reused. For names, policies may have changed since it was
    /// opened.
    pub fn may_use(&self, endpoint: &Endpoint, peer: impl FnOnce() -> Option<IpAddr>) -> bool {
        match endpoint {
            Endpoint::Address(_) | Endpoint::Unix(_) => true,
            Endpoint::Name { .. } => peer().is_some_and(|address| !(self.is_protected)(address)),
        }
    }

    /// All errors are safe to retry, because no request was sent. A DNS lookup counts for `namespace`.
    pub async fn connect(&self, key: &PoolKey, namespace: &Arc<str>) -> Result<BackendStream, UpstreamError> {
        if let (Endpoint::Address(address), Some(via)) = (&key.endpoint, &key.via) {
            let tunnel = self.tunnels.open(*address, via).await;
            return tunnel
                .map(|tunnel| BackendStream::Tunnel(Box::new(tunnel)))
                .map_err(|error| error.retry(Retry::Safe));
        }
        if let (Endpoint::Unix(path), None) = (&key.endpoint, &key.tls) {
            // Boxed, to keep the future of TCP connections small.
            return Box::pin(open_unix(path)).await;
        }
        let (tcp, address) =
            self.connect_tcp(&key.endpoint, namespace).await.map_err(|error| error.retry(Retry::Safe))?;
        if key.protocol == PoolProtocol::Http2 {
            // A new frame cannot overtake data in the kernel.
            limit_unsent(&tcp);
        }
        let Some(identity) = &key.tls else { return Ok(BackendStream::Tcp(tcp)) };
        let alpn = match key.protocol {
            PoolProtocol::Http1 => Alpn::Http1,
            PoolProtocol::Http2 => Alpn::Http2,
            PoolProtocol::Opaque => Alpn::None,
        };
        let tls = identity.tls.connect(tcp, &identity.server_name, address.ip(), alpn).await;
        tls.map(|tls| BackendStream::Tls(Box::new(SecuredStream::new(tls))))
            .map_err(|error| UpstreamError::from(error).retry(Retry::Safe))
    }

    async fn connect_tcp(
        &self,
        endpoint: &Endpoint,
        namespace: &Arc<str>,
    ) -> Result<(TcpStream, SocketAddr), UpstreamError> {
        match endpoint {
            Endpoint::Address(address) => connect_address(*address).await,
            Endpoint::Unix(_) => Err(needs_address("TLS")),
            Endpoint::Name { host, port } => {
                let (mut last, mut is_protected) = (UpstreamError::new(FailureReason::NameNotFound), false);
                for address in self.resolver.resolve(host, *port, namespace).await?.iter() {
                    if (self.is_protected)(address.ip()) {
                        is_protected = true;
                        continue;
                    }
                    match connect_address(*address).await {
                        Ok(connected) => return Ok(connected),
                        Err(error) => last = error,
                    }
                }
                if is_protected {
                    Err(FailureReason::Denied(policies::Reason::Undecidable).into())
                } else {
                    Err(last)
                }
            }
        }
    }

    /// Returns an address of `endpoint` to which no policy can apply.
    pub async fn address_of(
        &self,
        endpoint: &Endpoint,
        namespace: &Arc<str>,
    ) -> Result<SocketAddr, UpstreamError> {
        match endpoint {
            Endpoint::Address(address) => Ok(*address),
            Endpoint::Unix(_) => Err(needs_address("UDP")),
            Endpoint::Name { host, port } => {
                let addresses = self.unprotected_addresses(host, *port, namespace).await?;
                addresses.first().copied().ok_or_else(|| FailureReason::NameNotFound.into())
            }
        }
    }

    /// Returns the addresses of `host` to which no policy can apply; at least one.
    pub async fn unprotected_addresses(
        &self,
        host: &EndpointHost,
        port: u16,
        namespace: &Arc<str>,
    ) -> Result<Vec<SocketAddr>, UpstreamError> {
        let mut addresses = self.resolver.resolve(host, port, namespace).await?.to_vec();
        addresses.retain(|address| !(self.is_protected)(address.ip()));
        if addresses.is_empty() {
            Err(FailureReason::Denied(policies::Reason::Undecidable).into())
        } else {
            Ok(addresses)
        }
    }
}

async fn open_unix(path: &str) -> Result<BackendStream, UpstreamError> {
    connect_unix(path).await.map(BackendStream::Unix).map_err(|error| {
        let reason = match error.kind() {
            // A server that has exited either removed its socket or left it behind.
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => FailureReason::ConnectRefused,
            _ => FailureReason::ConnectFailed,
        };
        UpstreamError::new(reason).caused_by(error).retry(Retry::Safe)
    })
}

fn needs_address(protocol: &str) -> UpstreamError {
    UpstreamError::new(FailureReason::ConnectFailed)
        .caused_by(format!("{protocol} to a Unix socket is not supported"))
}
