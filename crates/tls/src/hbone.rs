//! TLS for the HBONE port, with mutual authentication by mesh certificates.
//!
//! `compile` creates a new [`HboneTls`] when the certificate, the roots or the settings change.
//! Open tunnels keep their configuration.

use std::rc::Rc;
use std::sync::Arc;
use std::{fmt, io};

use portcullis_certs::keys::KeyPair;
use portcullis_settings::Settings;
use rustls::server::Acceptor;
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;

use super::accept::{HandshakeError, hello_error, negotiate};
use super::mesh::{MeshClient, MeshTrust, spiffe_id};
use super::policy::{TlsPolicy, TlsPolicyError, mesh_client_for};
use super::spiffe::SpiffeId;
use super::stream::TlsStream;

/// The server configuration of the HBONE port.
pub struct HboneTls {
    policy: TlsPolicy,
    own: Arc<CertifiedKey>,
    trust: Arc<MeshTrust>,
    /// SPIFFE ID in the gateway's certificate, if it has one.
    pub identity: Option<SpiffeId>,
}

impl HboneTls {
    /// Presents `own` to clients and verifies them against `trust`.
    pub fn new(
        settings: &Settings,
        trust: Arc<MeshTrust>,
        own: &KeyPair,
    ) -> Result<Self, TlsPolicyError> {
        Ok(Self {
            policy: TlsPolicy::hbone(settings, trust.clone())?,
            own: own.certified.clone(),
            trust,
            identity: identity_of(own),
        })
    }

    /// Performs the handshake. Clients without a certificate are rejected if the settings require
    /// one.
    pub async fn accept(
        &self,
        stream: TcpStream,
    ) -> Result<(Box<TlsStream>, Option<Rc<MeshClient>>), HandshakeError> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream);
        let start = start.await.map_err(hello_error)?;
        let config = self
            .policy
            .for_handshake(self.own.clone(), &start.client_hello());
        let mut stream = negotiate(start, config)
            .await
            .map_err(|error| HandshakeError::failed(io::Error::other(error)))?;
        stream.handshake().await.map_err(hello_error)?;

        let chain = stream.session.peer_certificates();
        let client = chain
            .and_then(|chain| mesh_client_for(&self.trust, chain))
            .map(Rc::new);
        Ok((stream, client))
    }
}

/// Returns the SPIFFE ID in a key pair's certificate.
pub fn identity_of(pair: &KeyPair) -> Option<SpiffeId> {
    spiffe_id(pair.certified.cert.first()?).ok()
}

impl fmt::Debug for HboneTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HboneTls")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}
