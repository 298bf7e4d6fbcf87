//! TLS for the gateway's own services: the CA's CSR service and its client, and the admission
//! webhook.

use std::io;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_certs::{ServerConfigs, crypto};
use rustls::DistinguishedName;
pub use rustls::Error as TlsError;
use rustls::client::ClientConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, NoClientAuth, NoServerSessionStorage, ServerConfig};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, client, server};

use super::client::IssuedBy;
use super::path::{Profile, Trust};
use super::peer_verifier::{ExpectedClient, ExpectedPeer, PeerVerifier, PresentedChain};

/// Server side of a connection after the handshake.
pub type ServiceStream = server::TlsStream<TcpStream>;
/// Client side of a connection after the handshake.
pub type Connected = client::TlsStream<TcpStream>;

/// A certificate chain, leaf first, and its private key.
pub type ChainAndKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Application protocol, negotiated with ALPN.
#[derive(Clone, Copy, Debug)]
pub enum ServiceProtocol {
    Http1,
    Http2,
}

impl ServiceProtocol {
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
pub struct ServiceTls(ServerConfigs);

/// Why the configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ServiceTlsError {
    #[error("server certificate: {0}")]
    Certificate(rustls::Error),
    #[error("no usable root certificate")]
    NoRoot,
}

impl ServiceTls {
    /// Builds a server without client authentication.
    ///
    /// # Errors
    ///
    /// The key does not match the chain.
    pub fn new(identity: ChainAndKey, protocol: ServiceProtocol) -> Result<Self, ServiceTlsError> {
        Self::build(identity, protocol, Arc::new(NoClientAuth))
            .map_err(ServiceTlsError::Certificate)
    }

    /// Builds a server that requests a certificate under `trust`, and accepts any whose key the
    /// client has. The service verifies it for each call, so that a client whose certificate is no
    /// longer trusted can still use its token.
    ///
    /// # Errors
    ///
    /// The key does not match the chain, or all roots have expired at `now`.
    pub fn with_client_auth(
        identity: ChainAndKey,
        protocol: ServiceProtocol,
        trust: &Trust,
        now: Timestamp,
    ) -> Result<Self, ServiceTlsError> {
        let hints = trust.subjects(now);
        if hints.is_empty() {
            return Err(ServiceTlsError::NoRoot);
        }

        let verifier = PeerVerifier::new(AnyCertificate { hints });
        Self::build(identity, protocol, Arc::new(verifier)).map_err(ServiceTlsError::Certificate)
    }

    fn build(
        (chain, key): ChainAndKey,
        protocol: ServiceProtocol,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<Self, TlsError> {
        let certified = CertifiedKey::from_der(chain, key, &crypto::provider())?;
        let certificate = Arc::new(SingleCertAndKey::from(certified));

        let configs = ServerConfigs::new(&crypto::provider(), |provider| {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(verifier.clone())
                .with_cert_resolver(certificate.clone());
            config.alpn_protocols = protocol.alpn();

            // On a resumed session the client certificate would not be presented again.
            if verifier.offer_client_auth() {
                config.session_storage = Arc::new(NoServerSessionStorage {});
                config.send_tls13_tickets = 0;
            }
            Ok(config)
        });
        configs.map(Self)
    }

    /// Performs the handshake. The caller sets the deadline.
    ///
    /// # Errors
    /// The client closed the connection, or the handshake failed.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<ServiceStream> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = self.0.for_client(&start.client_hello());
        start.into_stream(config).await
    }
}

#[derive(Debug)]
struct AnyCertificate {
    hints: Vec<DistinguishedName>,
}

impl ExpectedPeer for AnyCertificate {
    fn admits(&self, _: &PresentedChain<'_>) -> Result<(), TlsError> {
        Ok(())
    }
}

impl ExpectedClient for AnyCertificate {
    fn authorities(&self) -> &[DistinguishedName] {
        &self.hints
    }
}

/// Returns the client's certificate chain, leaf first. It has not been verified yet.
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
        protocol: ServiceProtocol,
    ) -> Result<Self, TlsError> {
        let roots: Vec<_> = roots.into_iter().cloned().collect();
        let trust = Trust::new(Profile::Edge, &roots, &[[]; 0])
            .map_err(|error| TlsError::General(error.to_string()))?;

        let builder = ClientConfig::builder_with_provider(crypto::provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(PeerVerifier::new(IssuedBy::new(trust))));
        let mut config = match identity {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = protocol.alpn();
        Ok(Self(Arc::new(config).into()))
    }

    /// Performs the handshake. The server's certificate must match `name`. The caller sets the
    /// deadline.
    ///
    /// # Errors
    /// The server closed the connection, or the handshake failed.
    pub async fn connect(
        &self,
        name: ServerName<'static>,
        stream: TcpStream,
    ) -> io::Result<Connected> {
        self.0.connect(name, stream).await
    }
}
