//! Server side of the ACME challenge TLS-ALPN-01 (RFC 8737).

use std::net::IpAddr;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_base::names::HostName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::{ServerConfigs, crypto};
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::StartHandshake;

pub(super) const PROTOCOL: &[u8] = b"acme-tls/1";

/// Returns the server name that a CA uses to validate `host`, if that is an IP address (RFC 8738,
/// section 6).
pub fn reverse_name(host: &HostName) -> Option<HostName> {
    let (labels, zone): (Vec<_>, _) = match host.address()? {
        IpAddr::V4(address) => (
            address.octets().iter().rev().map(u8::to_string).collect(),
            "in-addr",
        ),
        IpAddr::V6(address) => (
            format!("{:032x}", address.to_bits())
                .chars()
                .rev()
                .map(String::from)
                .collect(),
            "ip6",
        ),
    };
    HostName::new(&format!("{}.{zone}.arpa", labels.join("."))).ok()
}

/// TLS configuration with the self-signed certificate that answers one challenge.
#[derive(Clone)]
pub struct ChallengeTls(ServerConfigs);

impl ChallengeTls {
    pub fn new(host: &HostName, key_authorization: &str) -> anyhow::Result<Self> {
        let name = host
            .address()
            .map_or_else(|| host.to_string(), |address| address.to_string());
        let mut params = rcgen::CertificateParams::new([name])?;
        let proof = digest(&SHA256, key_authorization.as_bytes());
        params
            .custom_extensions
            .push(rcgen::CustomExtension::new_acme_identifier(proof.as_ref()));

        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let pair = KeyPair::parse(params.self_signed(&key)?.der(), key.serialized_der())?;

        // `with_single_cert` would reject the critical extension.
        let certificate = Arc::new(SingleCertAndKey::from(pair.certified));
        let configs = ServerConfigs::new(&crypto::provider(), |provider| {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_cert_resolver(certificate.clone());
            config.alpn_protocols = vec![PROTOCOL.to_vec()];
            config.session_storage = Arc::new(NoServerSessionStorage {});
            anyhow::Ok(config)
        });
        configs.map(Self)
    }

    /// Completes the handshake and closes the connection. The CA reports failures.
    pub(super) async fn answer(self, start: StartHandshake<TcpStream>) {
        let config = self.0.for_client(&start.client_hello());
        if let Ok(mut stream) = start.into_stream(config).await {
            let _ = stream.shutdown().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_validated_by_their_reverse_names() {
        let reversed =
            |host| reverse_name(&HostName::new(host).unwrap()).map(|name| name.to_string());
        assert_eq!(reversed("192.0.2.1").unwrap(), "1.2.0.192.in-addr.arpa");
        assert_eq!(
            reversed("[2001:db8::a1]").unwrap(),
            format!("1.a.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(22))
        );
        assert_eq!(reversed("a.example"), None);
    }
}
