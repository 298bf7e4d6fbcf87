//! Blocking client or server connection, with or without TLS.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::DerefMut;
use std::sync::Arc;

use portcullis_certs::testing::certificates::{Authority, PemPair};
use portcullis_net::testing::TEST_TIMEOUT;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{
    ClientConfig, ClientConnection, ConnectionCommon, RootCertStore, ServerConfig,
    ServerConnection, SideData, StreamOwned,
};

use crate::peer_verifier::{ExpectedPeer, PeerVerifier, PresentedChain};

pub struct Wire {
    stream: Stream,
    /// Received but unused data.
    pub input: Vec<u8>,
}

enum Stream {
    Plain(TcpStream),
    Client(Box<StreamOwned<ClientConnection, TcpStream>>),
    Server(Box<StreamOwned<ServerConnection, TcpStream>>),
}

impl Wire {
    pub fn plain(tcp: TcpStream) -> Self {
        tcp.set_read_timeout(Some(TEST_TIMEOUT)).expect("a timeout");
        tcp.set_nodelay(true).expect("no delay");
        Self {
            stream: Stream::Plain(tcp),
            input: Vec::new(),
        }
    }

    /// Accepts any server certificate. Sends no SNI if `sni` is `None`.
    pub fn client(tcp: TcpStream, sni: Option<&str>, alpn: &[&str]) -> io::Result<Self> {
        Self::with_config(tcp, sni, client_config(alpn))
    }

    pub fn with_config(
        tcp: TcpStream,
        sni: Option<&str>,
        mut config: ClientConfig,
    ) -> io::Result<Self> {
        config.enable_sni = sni.is_some();
        let name = ServerName::try_from(sni.unwrap_or("none.invalid").to_owned())
            .map_err(io::Error::other)?;
        let session = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        Ok(Self {
            stream: Stream::Client(Box::new(handshake(session, tcp)?)),
            input: Vec::new(),
        })
    }

    /// Like [`client`](Self::client), with a client certificate in PEM. The first read fails if the
    /// server rejects it.
    pub fn mutual(tcp: TcpStream, sni: &str, chain_pem: &str, key_pem: &str) -> io::Result<Self> {
        let config = mutual_config(chain_pem, key_pem)?;
        let name = ServerName::try_from(sni.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        Ok(Self {
            stream: Stream::Client(Box::new(handshake(session, tcp)?)),
            input: Vec::new(),
        })
    }

    pub fn server(tcp: TcpStream, config: Arc<ServerConfig>) -> io::Result<Self> {
        let session = ServerConnection::new(config).map_err(io::Error::other)?;
        Ok(Self {
            stream: Stream::Server(Box::new(handshake(session, tcp)?)),
            input: Vec::new(),
        })
    }

    /// Returns the server's certificate.
    pub fn certificate(&self) -> CertificateDer<'static> {
        let Stream::Client(tls) = &self.stream else {
            panic!("not a client of TLS")
        };
        tls.conn.peer_certificates().expect("a certificate")[0].clone()
    }

    /// Returns the negotiated protocol.
    pub fn alpn(&self) -> Option<String> {
        let Stream::Client(tls) = &self.stream else {
            panic!("not a client of TLS")
        };
        tls.conn
            .alpn_protocol()
            .map(|name| String::from_utf8_lossy(name).into_owned())
    }

    /// Returns the SNI of a server connection.
    pub fn sni(&self) -> Option<String> {
        let Stream::Server(tls) = &self.stream else {
            return None;
        };
        tls.conn.server_name().map(str::to_owned)
    }

    /// Returns the cipher suite of a server connection, with its IANA name.
    pub fn suite(&self) -> Option<String> {
        let Stream::Server(tls) = &self.stream else {
            return None;
        };
        tls.conn
            .negotiated_cipher_suite()
            .map(|suite| format!("{:?}", suite.suite()))
    }

    pub fn tcp(&self) -> &TcpStream {
        match &self.stream {
            Stream::Plain(tcp) => tcp,
            Stream::Client(tls) => &tls.sock,
            Stream::Server(tls) => &tls.sock,
        }
    }

    pub fn send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        let bytes = bytes.as_ref();
        match &mut self.stream {
            Stream::Plain(tcp) => tcp.write_all(bytes),
            Stream::Client(tls) => tls.write_all(bytes).and_then(|()| tls.flush()),
            Stream::Server(tls) => tls.write_all(bytes).and_then(|()| tls.flush()),
        }
    }

    /// Reads more data into `input`. Returns 0 at the end of the connection, regardless of how it
    /// closed.
    pub fn fill(&mut self) -> io::Result<usize> {
        let mut buffer = [0; 16 * 1024];
        let read = match &mut self.stream {
            Stream::Plain(tcp) => tcp.read(&mut buffer),
            Stream::Client(tls) => tls.read(&mut buffer),
            Stream::Server(tls) => tls.read(&mut buffer),
        };
        let read = match read {
            Err(error) if is_end(&error) => 0,
            other => other?,
        };
        self.input.extend_from_slice(&buffer[..read]);
        Ok(read)
    }

    /// Closes the sending direction.
    pub fn finish(&mut self) {
        match &mut self.stream {
            Stream::Plain(_) => {}
            Stream::Client(tls) => {
                tls.conn.send_close_notify();
                let _ = tls.flush();
            }
            Stream::Server(tls) => {
                tls.conn.send_close_notify();
                let _ = tls.flush();
            }
        }
        let _ = self.tcp().shutdown(Shutdown::Write);
    }

    /// Returns `length` bytes, or fewer at the end of the connection.
    pub fn take(&mut self, length: usize) -> Vec<u8> {
        while self.input.len() < length && self.fill().expect("readable") > 0 {}
        self.input.drain(..length.min(self.input.len())).collect()
    }

    /// Reads until the connection is closed.
    pub fn take_all(&mut self) -> Vec<u8> {
        while self.fill().expect("readable") > 0 {}
        std::mem::take(&mut self.input)
    }
}

fn handshake<C, S>(session: C, tcp: TcpStream) -> io::Result<StreamOwned<C, TcpStream>>
where
    C: DerefMut<Target = ConnectionCommon<S>>,
    S: SideData,
{
    tcp.set_read_timeout(Some(TEST_TIMEOUT))?;
    tcp.set_nodelay(true)?;
    let mut tls = StreamOwned::new(session, tcp);
    while tls.conn.is_handshaking() {
        tls.conn.complete_io(&mut tls.sock)?;
    }
    Ok(tls)
}

fn is_end(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe
    )
}

pub fn client_config(alpn: &[&str]) -> ClientConfig {
    client_config_with(aws_lc_rs::default_provider(), alpn)
}

pub fn client_config_with(provider: CryptoProvider, alpn: &[&str]) -> ClientConfig {
    let mut config = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PeerVerifier::new(AnyPeer)))
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    config
}

/// Like [`client_config`] without ALPN, with a client certificate.
pub fn mutual_config(chain_pem: &str, key_pem: &str) -> io::Result<ClientConfig> {
    use rustls::pki_types::PrivateKeyDer;
    use rustls::pki_types::pem::PemObject;
    let chain = CertificateDer::pem_slice_iter(chain_pem.as_bytes());
    let chain = chain
        .collect::<Result<Vec<_>, _>>()
        .map_err(io::Error::other)?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(io::Error::other)?;
    ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PeerVerifier::new(AnyPeer)))
        .with_client_auth_cert(chain, key)
        .map_err(io::Error::other)
}

pub fn server_config(pair: &PemPair, alpn: &[&str]) -> Arc<ServerConfig> {
    server_config_for(WebPkiClientVerifier::no_client_auth(), pair, alpn)
}

/// Like [`server_config`], but requires a client certificate issued by `authority`.
pub fn mutual_server_config(
    authority: &Authority,
    pair: &PemPair,
    alpn: &[&str],
) -> Arc<ServerConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(authority.der()).expect("a root");
    let provider = Arc::new(aws_lc_rs::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
    server_config_for(clients.expect("a verifier"), pair, alpn)
}

fn server_config_for(
    clients: Arc<dyn ClientCertVerifier>,
    pair: &PemPair,
    alpn: &[&str],
) -> Arc<ServerConfig> {
    use rustls::pki_types::PrivateKeyDer;
    use rustls::pki_types::pem::PemObject;
    let pem = pair.certificates_pem();
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    let certificates = certificates
        .collect::<Result<Vec<_>, _>>()
        .expect("certificates");
    let key = PrivateKeyDer::from_pem_slice(pair.key_pem.as_bytes()).expect("a key");
    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("default versions")
        .with_client_cert_verifier(clients)
        .with_single_cert(certificates, key)
        .expect("a pair");
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    Arc::new(config)
}

/// Accepts any certificate, but verifies that the server has its key.
#[derive(Debug)]
struct AnyPeer;

impl ExpectedPeer for AnyPeer {
    fn admits(&self, _: &PresentedChain<'_>) -> Result<(), rustls::Error> {
        Ok(())
    }
}
