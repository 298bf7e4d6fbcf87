//! Listeners of the backend.

mod grpc;
mod http1;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsAcceptor;

#[derive(serde::Deserialize)]
pub struct Options {
    /// Chain and key for the TLS port.
    certificate: PathBuf,
    /// Addresses other than 127.0.0.1 that serve the HTTP port.
    aliases: Vec<IpAddr>,
}

/// Prints the ports, and serves until the standard input closes.
pub async fn run(options: Options) -> Result<()> {
    let localhost = Ipv4Addr::LOCALHOST.into();
    let http = listen(localhost, 0, http1::serve)?;
    for address in options.aliases {
        listen(address, http, http1::serve)?;
    }
    let grpc = listen(localhost, 0, grpc::serve)?;
    let acceptor = acceptor(&options.certificate)?;
    let tls = listen(localhost, 0, move |stream| {
        let handshake = acceptor.accept(stream);
        async { http1::serve(handshake.await?).await }
    })?;
    println!(
        "{}",
        serde_json::json!({ "http": http, "grpc": grpc, "tls": tls })
    );
    tokio::io::stdin().read_to_end(&mut Vec::new()).await?;
    Ok(())
}

/// Accepts connections. An error from `serve` closes the connection, so that the client counts a
/// failure.
fn listen<F>(
    address: IpAddr,
    port: u16,
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> Result<u16>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let socket = TcpSocket::new_v4()?;
    socket.set_nodelay(true)?;
    socket.set_reuseaddr(true)?;
    socket.bind((address, port).into())?;
    let listener = socket.listen(4096)?;
    let port = listener.local_addr()?.port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener
            .accept()
            .await
            .inspect_err(|error| eprintln!("backend: {error}"))
        {
            tokio::spawn(serve(stream));
        }
    });
    Ok(port)
}

fn acceptor(pem: &Path) -> Result<TlsAcceptor> {
    let chain = CertificateDer::pem_file_iter(pem)?.collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_file(pem)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(config).into())
}
