//! A reverse proxy on Pingora with the TLS stack of Portcullis: certificates by SNI, round robin, an optional log.

use std::collections::HashMap;
use std::error::Error;
use std::io::{BufWriter, Stdout, Write, stdout};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use async_trait::async_trait;
use pingora_core::listeners::tls::TlsSettings;
use pingora_core::modules::http::HttpModules;
use pingora_core::server::Server;
use pingora_core::server::configuration::ServerConf;
use pingora_core::upstreams::peer::HttpPeer;
use pingora_proxy::{ProxyHttp, Session, http_proxy_service};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ResolvesServerCertUsingSni;
use rustls::sign::CertifiedKey;

#[derive(serde::Deserialize)]
struct Config {
    listen: String,
    workers: usize,
    pool_size: usize,
    /// PEM file with chain and key, by host.
    certificates: HashMap<String, PathBuf>,
    endpoints: Vec<SocketAddr>,
    grpc: bool,
    access_log: bool,
}

struct RoundRobin {
    endpoints: Vec<SocketAddr>,
    grpc: bool,
    next: AtomicUsize,
    access_log: Option<Mutex<BufWriter<Stdout>>>,
}

#[async_trait]
impl ProxyHttp for RoundRobin {
    type CTX = ();

    fn new_ctx(&self) {}

    // The default adds a compression module to each request.
    fn init_downstream_modules(&self, _: &mut HttpModules) {}

    async fn upstream_peer(
        &self,
        _: &mut Session,
        _: &mut (),
    ) -> pingora_core::Result<Box<HttpPeer>> {
        let index = self.next.fetch_add(1, Ordering::Relaxed) % self.endpoints.len();
        let mut peer = Box::new(HttpPeer::new(self.endpoints[index], false, String::new())?);
        if self.grpc {
            peer.options.set_http_version(2, 2);
            peer.options.max_h2_streams = 100;
        }
        Ok(peer)
    }

    /// Writes an access log with the fields of nginx's combined format, because Pingora has none.
    async fn logging(&self, session: &mut Session, _: Option<&pingora_core::Error>, _: &mut ()) {
        let Some(Ok(mut log)) = self.access_log.as_ref().map(Mutex::lock) else {
            return;
        };
        let (request, Some(client)) = (session.req_header(), session.client_addr()) else {
            return;
        };
        let field = |name| {
            request
                .headers
                .get(name)
                .and_then(|value| value.to_str().ok())
                .unwrap_or("-")
        };
        let _ = writeln!(
            log,
            r#"{client} [{}] "{} {} {:?}" {} {} "{}" "{}""#,
            UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
            request.method,
            request.uri,
            request.version,
            session
                .response_written()
                .map_or(0, |response| response.status.as_u16()),
            session.body_bytes_sent(),
            field("referer"),
            field("user-agent")
        );
    }
}

fn tls(certificates: &HashMap<String, PathBuf>) -> Result<TlsSettings, Box<dyn Error>> {
    let provider = aws_lc_rs::default_provider();
    let mut resolver = ResolvesServerCertUsingSni::new();
    for (host, path) in certificates {
        let pem = std::fs::read(path)?;
        let chain = CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>()?;
        resolver.add(
            host,
            CertifiedKey::from_der(chain, PrivateKeyDer::from_pem_slice(&pem)?, &provider)?,
        )?;
    }
    // This must precede the first service, for which Pingora would install ring, which has no
    // ML-KEM.
    provider
        .install_default()
        .map_err(|_| "another crypto provider is installed")?;
    let mut settings = TlsSettings::intermediate("", "")?;
    settings.set_cert_resolver(Arc::new(resolver));
    settings.enable_h2();
    Ok(settings)
}

fn main() -> Result<(), Box<dyn Error>> {
    let argument = std::env::args()
        .nth(1)
        .ok_or("usage: pingora CONFIG.json | --version")?;
    if argument == "--version" {
        println!(env!("CARGO_PKG_VERSION"));
        return Ok(());
    }
    let config: Config = serde_json::from_slice(&std::fs::read(argument)?)?;
    let tls = tls(&config.certificates)?;
    let settings = ServerConf {
        threads: config.workers,
        work_stealing: false,
        upstream_keepalive_pool_size: config.pool_size,
        grace_period_seconds: Some(0),
        graceful_shutdown_timeout_seconds: Some(0),
        ..ServerConf::default()
    };
    let mut server = Server::new_with_opt_and_conf(None, settings);
    server.bootstrap();
    let access_log = config
        .access_log
        .then(|| Mutex::new(BufWriter::with_capacity(64 << 10, stdout())));
    let proxy = RoundRobin {
        endpoints: config.endpoints,
        grpc: config.grpc,
        next: AtomicUsize::new(0),
        access_log,
    };
    let mut service = http_proxy_service(&server.configuration, proxy);
    service.add_tls_with_settings(&config.listen, None, tls);
    server.add_service(service);
    server.run_forever()
}
