//! Server side of the ACME challenge TLS-ALPN-01 (RFC 8737).

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_base::names::HostName;
use portcullis_certs::keys::KeyPair;
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::StartHandshake;

pub(super) const PROTOCOL: &[u8] = b"acme-tls/1";

/// TLS configuration with the self-signed certificate that answers one challenge.
#[derive(Clone)]
pub struct ChallengeTls(Arc<ServerConfig>);

impl ChallengeTls {
    pub fn new(host: &HostName, key_authorization: &str) -> anyhow::Result<Self> {
        let mut params = rcgen::CertificateParams::new([host.to_string()])?;
        let proof = digest(&SHA256, key_authorization.as_bytes());
        params.custom_extensions.push(rcgen::CustomExtension::new_acme_identifier(proof.as_ref()));
        let key = rcgen::KeyPair::generate()?;
        let pair = KeyPair::parse(params.self_signed(&key)?.der(), key.serialized_der())?;
        // `with_single_cert` would reject the critical extension.
        let mut config = ServerConfig::builder_with_provider(portcullis_certs::crypto::provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair.certified)));
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Self(Arc::new(config)))
    }

    /// Completes the handshake and closes the connection. The CA reports failures.
    pub(super) async fn answer(self, start: StartHandshake<TcpStream>) {
        if let Ok(mut stream) = start.into_stream(self.0).await {
            let _ = stream.shutdown().await;
        }
    }
}
