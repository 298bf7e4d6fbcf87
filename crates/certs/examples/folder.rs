//! Serves HTTPS with the `*.pem` files of a folder. Each holds a certificate chain, then its
//! private key.

use std::{collections::BTreeMap, env, error::Error, fs, path::PathBuf, thread, time::Duration};

use portcullis_certs::{KeyPair, OcspSettings, Resolver, ServerConfigs};
use rustls::{ServerConfig, crypto::aws_lc_rs, server::Acceptor};
use tokio::{io::AsyncWriteExt, net::TcpListener};
use tokio_rustls::LazyConfigAcceptor;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = env::args()
        .nth(1)
        .ok_or("usage: folder FOLDER [RESPONDER_CIDR]...")?;
    let resolver = Resolver::without_default();
    tokio::spawn(resolver.staple(OcspSettings::default().allowed_cidrs(env::args().skip(2))?));
    let configs = ServerConfigs::new(&aws_lc_rs::default_provider(), |provider| {
        let builder = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth();
        Ok::<_, rustls::Error>(builder.with_cert_resolver(resolver.clone()))
    })?;
    thread::spawn(move || {
        let mut pairs = BTreeMap::new();
        loop {
            read(&folder, &mut pairs).unwrap_or_else(|error| eprintln!("{folder}: {error}"));
            resolver.replace_all(pairs.values().cloned());
            thread::sleep(Duration::from_secs(1));
        }
    });

    let listener = TcpListener::bind("127.0.0.1:8443").await?;
    loop {
        // A failed `accept` concerns one client or a temporary shortage, so the server keeps
        // listening.
        let Ok((tcp, _)) = listener.accept().await else {
            continue;
        };
        let configs = configs.clone();
        tokio::spawn(async move {
            let start = LazyConfigAcceptor::new(Acceptor::default(), tcp).await?;
            let config = configs.for_client(&start.client_hello());
            let mut stream = start.into_stream(config).await?;
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nhello\n").await?;
            stream.shutdown().await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await // Unread data would cause a reset.
        });
    }
}

/// Updates `pairs` from the folder. A file that cannot be parsed, such as a half-written one, keeps
/// its last certificate.
fn read(folder: &str, pairs: &mut BTreeMap<PathBuf, KeyPair>) -> std::io::Result<()> {
    let paths = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<std::io::Result<Vec<_>>>()?;
    pairs.retain(|path, _| paths.contains(path));
    for path in paths
        .into_iter()
        .filter(|path| path.extension() == Some("pem".as_ref()))
    {
        match fs::read(&path)
            .and_then(|pem| KeyPair::parse(&pem, &pem).map_err(std::io::Error::other))
        {
            Ok(pair) => _ = pairs.insert(path, pair),
            Err(error) => eprintln!("{}: {error}", path.display()),
        }
    }
    Ok(())
}
