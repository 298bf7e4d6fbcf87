//! TLS for the gateway's own services: the CSR service of the CA and its client, and the admission webhook.

use std::io;
use std::sync::Arc;

pub use rustls::Error as TlsError;
use rustls::RootCertStore;
use rustls::client::ClientConfig;
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::path::{ListError, PathVerifier, RevocationLists};
use super::peer_verifier::PeerVerifier;

/// Server side of a connection after the handshake.
pub type ServiceStream = server::TlsStream<TcpStream>;
/// Client side of a connection after the handshake.
pub type Connected = client::TlsStream<TcpStream>;

/// A certificate chain, leaf first, and its private key.
pub type ChainAndKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Application protocol, negotiated with ALPN.
#[derive(Clone, Copy, Debug)]
pub enum Protocol {
    Http1,
    Http2,
}

impl Protocol {
    fn alpn(self) -> Vec<Vec<u8>> {
        let name: &[u8] = match self {
            Self::Http1 => b"http/1.1",
            Self::Http2 => b"h2",
        };
        vec![name.to_vec()]
    }
}

/// TLS server configuration of a service.
#[derive(Clone)]
pub struct ServiceTls(Arc<ServerConfig>);

/// Why the configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ServiceTlsError {
    #[error("server certificate: {0}")]
    Certificate(rustls::Error),
    #[error("no usable root certificate")]
    NoRoot,
    #[error("revocation list: {0}")]
    List(#[from] ListError),
}

impl ServiceTls {
    /// Without client authentication.
    ///
    /// # Errors
    /// The key does not match the chain.
    pub fn new((chain, key): ChainAndKey, protocol: Protocol) -> Result<Self, ServiceTlsError> {
        let mut config = ServerConfig::builder_with_provider(portcullis_certs::crypto::provider())
            .with_safe_default_protocol_versions()
            .map_err(ServiceTlsError::Certificate)?
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(ServiceTlsError::Certificate)?;
        config.alpn_protocols = protocol.alpn();
        Ok(Self(Arc::new(config)))
    }

    /// With optional client authentication: the handshake fails only for certificates that are revoked or do not
    /// chain to `roots`.
    ///
    /// # Errors
    /// The key does not match the chain, or there is no usable root or revocation list.
    pub fn with_client_auth<'a>(
        (chain, key): ChainAndKey,
        protocol: Protocol,
        roots: impl IntoIterator<Item = &'a CertificateDer<'static>>,
        revocations: Vec<CertificateRevocationListDer<'static>>,
    ) -> Result<Self, ServiceTlsError> {
        let lists = RevocationLists::new(&revocations, &[])?;
        let roots = anchors(roots);
        if roots.is_empty() {
            return Err(ServiceTlsError::NoRoot);
        }
        let verifier = PeerVerifier::new(PathVerifier::new(roots, lists));
        let mut config = ServerConfig::builder_with_provider(portcullis_certs::crypto::provider())
            .with_safe_default_protocol_versions()
            .map_err(ServiceTlsError::Certificate)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_single_cert(chain, key)
            .map_err(ServiceTlsError::Certificate)?;
        config.alpn_protocols = protocol.alpn();
        // On a resumed session the client certificate would not be verified again.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self(Arc::new(config)))
    }

    /// Performs the handshake. The caller sets the deadline.
    ///
    /// # Errors
    /// The client closed the connection, or the handshake failed.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<ServiceStream> {
        TlsAcceptor::from(self.0.clone()).accept(stream).await
    }
}

/// The verified certificate chain of the client, leaf first.
pub fn peer_chain(stream: &ServiceStream) -> Option<Arc<[CertificateDer<'static>]>> {
    let chain = stream.get_ref().1.peer_certificates()?;
    Some(chain.iter().map(|link| link.clone().into_owned()).collect())
}

/// TLS client configuration for a service.
pub struct ServiceClient(TlsConnector);

impl ServiceClient {
    /// Verifies servers against `roots`. `identity` is the client certificate, if any.
    ///
    /// # Errors
    /// The key of `identity` does not match its chain.
    pub fn new<'a>(
        roots: impl IntoIterator<Item = &'a CertificateDer<'static>>,
        identity: Option<ChainAndKey>,
        protocol: Protocol,
    ) -> Result<Self, TlsError> {
        let builder = ClientConfig::builder_with_provider(portcullis_certs::crypto::provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(anchors(roots));
        let mut config = match identity {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = protocol.alpn();
        Ok(Self(Arc::new(config).into()))
    }

    /// Performs the handshake. The server's certificate must match `name`. The caller sets the deadline.
    ///
    /// # Errors
    /// The server closed the connection, or the handshake failed.
    pub async fn connect(&self, name: ServerName<'static>, stream: TcpStream) -> io::Result<Connected> {
        self.0.connect(name, stream).await
    }
}

fn anchors<'a>(roots: impl IntoIterator<Item = &'a CertificateDer<'static>>) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots.into_iter().cloned());
    store
}
