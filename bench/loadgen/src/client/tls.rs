//! TLS 1.3 with one group and one cipher suite, so that all servers do the same cryptography, or
//! with the lists of a real client.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::{self, cipher_suite, kx_group};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::BufReader;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

use super::hello::{CHROME, Hello, JAVA, OPENSSL};

pub type Stream = tokio_rustls::client::TlsStream<BufReader<TcpStream>>;

#[derive(Clone, Copy, PartialEq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyExchange {
    X25519,
    Mlkem,
    Resumed,
    Chrome,
    OpenSsl,
    Java,
}

impl KeyExchange {
    pub fn hello(self) -> Option<&'static Hello> {
        match self {
            Self::X25519 | Self::Mlkem | Self::Resumed => None,
            Self::Chrome => Some(&CHROME),
            Self::OpenSsl => Some(&OPENSSL),
            Self::Java => Some(&JAVA),
        }
    }
}

#[derive(Clone)]
pub struct Connector {
    pub server: SocketAddr,
    pub source: Option<Ipv4Addr>,
    /// rustls reads 4 KiB at a time, which is too slow for downloads. It bypasses a smaller buffer.
    pub read_buffer: usize,
    pub config: Arc<ClientConfig>,
}

impl Connector {
    pub fn new(port: u16, alpn: &str, exchange: KeyExchange) -> Result<Self> {
        let mut provider = aws_lc_rs::default_provider();
        provider.kx_groups = match exchange {
            KeyExchange::Mlkem => vec![kx_group::X25519MLKEM768],
            _ => vec![kx_group::X25519],
        };
        provider.cipher_suites = vec![cipher_suite::TLS13_AES_128_GCM_SHA256];
        let mut verifier = AnyCertificate(
            provider
                .signature_verification_algorithms
                .supported_schemes(),
        );
        let mut versions = vec![&TLS13];
        if let Some(hello) = exchange.hello() {
            provider.kx_groups = hello.groups();
            provider.cipher_suites = hello.suites();
            verifier.0 = hello.signatures();
            versions.push(&TLS12);
        }

        let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        config.alpn_protocols = vec![alpn.into()];
        if let Some(hello) = exchange.hello() {
            config.kx_selector = hello;
            config.cert_decompressors = hello.decompressors.to_vec();
        }
        if exchange != KeyExchange::Resumed {
            config.resumption = Resumption::disabled();
        }
        Ok(Self {
            server: (Ipv4Addr::LOCALHOST, port).into(),
            source: None,
            read_buffer: 1,
            config: Arc::new(config),
        })
    }

    /// Presents the chain and key in `pem` if the server requests a certificate.
    pub fn with_certificate(mut self, pem: &Path) -> Result<Self> {
        let chain = CertificateDer::pem_file_iter(pem)?.collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_file(pem)?;
        let identity = CertifiedKey::from_der(chain, key, self.config.crypto_provider())?;
        Arc::make_mut(&mut self.config).client_auth_cert_resolver =
            Arc::new(SingleCertAndKey::from(identity));
        Ok(self)
    }

    pub async fn connect(&self, host: &str) -> Result<Stream> {
        let socket = TcpSocket::new_v4()?;
        socket.set_nodelay(true)?;
        if let Some(source) = self.source {
            socket.bind((source, 0).into())?;
        }
        let stream = BufReader::with_capacity(self.read_buffer, socket.connect(self.server).await?);
        Ok(TlsConnector::from(self.config.clone())
            .connect(host.to_owned().try_into()?, stream)
            .await?)
    }
}

/// A verifier that accepts any certificate. Verification would make the client slower than the
/// server, and connections stay on the loopback interface.
#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
