//! The backends and certificates that rows refer to.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::sync::{Arc, Mutex};

use portcullis_base::clock::now;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::message::Request;
use portcullis_testing::open_files::listen_during_test;
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::wire::Wire;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use super::table::read_file;
use super::templates::Part;
use crate::properties::client::USERS;
use crate::tls::gate::sites::{Pki, leaf_of};

pub const API_KEY: &str = "3f9a1c7e5b2d4086a1c3e5f7092b4d6e";
pub const DAY: i64 = 24 * 3600;
const CLIENT_SERIAL: u64 = 7;
const REVOKED_SERIAL: u64 = 8;

pub struct Fixtures {
    pub client: PemPair,
    pub verifying: ClientConfig,
    pki: Pki,
    crl_server: Backend,
    web: Backend,
    other: Backend,
    http2: TcpBackend,
    /// Backends that terminate TLS, by the host that they cover.
    secure: Mutex<BTreeMap<String, Backend>>,
    /// The certificates, keyed by kind and host, so that each is the same in every state and on
    /// every gateway.
    issued: Mutex<BTreeMap<String, PemPair>>,
}

impl Fixtures {
    pub fn start() -> Self {
        let pki = Pki::new();
        let crl = pki.first.revocation_list(&[REVOKED_SERIAL]);
        let download = format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{crl}",
            crl.len()
        );
        Self {
            client: pki
                .root
                .leaf(&[])
                .common_name("ann")
                .serial(CLIENT_SERIAL)
                .for_clients()
                .issue(),
            verifying: verifying_config(&pki.root, &crl),
            pki,
            crl_server: Backend::answering(download, After::Close),
            web: Backend::on_request(responder("web")),
            other: Backend::on_request(responder("other")),
            http2: TcpBackend::serve(listen_during_test(), serve_http2),
            secure: Mutex::default(),
            issued: Mutex::default(),
        }
    }

    /// Returns the value of a placeholder in `part`. For a backend, that is its port.
    pub fn value(&self, placeholder: &str, part: &Part) -> String {
        let root = &self.pki.root;
        let pair = || self.certificate(&part.get("certificate"), &part.get("host"));
        match placeholder {
            "web" => self.web.address().port().to_string(),
            "other" => self.other.address().port().to_string(),
            "http2" => self.http2.address.port().to_string(),
            "secure" => {
                let mut backends = self.secure.lock().unwrap();
                let backend = backends.entry(part.get("host")).or_insert_with_key(|host| {
                    Backend::secured(&self.certificate("backend", host), responder("secure"))
                });
                backend.address().port().to_string()
            }
            "chain" => pair().certificates_pem(),
            "private-key" => pair().key_pem,
            "ca" => root.pem(),
            "other-ca" => Authority::new("other").pem(),
            "expired-ca" => root
                .intermediate_valid("old", now() - 9 * DAY, now() - DAY)
                .pem(),
            "crl-with-client" => root.revocation_list(&[CLIENT_SERIAL]),
            "expired-crl" => root.revocation_list_valid(&[], now() - 9 * DAY, now() - DAY),
            "users" => USERS.into(),
            "api-key" => API_KEY.into(),
            file => read_file(&format!("crates/certs/src/keys/fixtures/{file}")),
        }
    }

    pub fn certificate(&self, kind: &str, host: &str) -> PemPair {
        let mut issued = self.issued.lock().unwrap();
        let entry = issued.entry(format!("{kind} for {host}"));
        entry.or_insert_with(|| self.issue(kind, host)).clone()
    }

    /// Returns a certificate's kind and host, and its serial number. Returns `None` for one that a
    /// gateway generated.
    pub fn identify(&self, leaf: &[u8], row: &str) -> Option<(String, String)> {
        let issued = self.issued.lock().unwrap();
        let (name, pair) = issued
            .iter()
            .find(|(name, pair)| name.contains(row) && leaf_of(pair) == leaf)?;
        Some((name.clone(), pair.parse().serial.to_string()))
    }

    fn issue(&self, kind: &str, host: &str) -> PemPair {
        let names = &[host];
        let leaf = self.pki.first.leaf(names);
        match kind {
            "good" | "renewed" | "backend" => leaf.issue(),
            "expired" => leaf.valid(now() - 9 * DAY, now() - DAY).issue(),
            "expiring" => leaf.valid(now() - 89 * DAY, now() + DAY).issue(),
            "early" => leaf.valid(now() + DAY, now() + 90 * DAY).issue(),
            "revoked" => {
                let url = format!("http://{}/1.crl", self.crl_server.address());
                leaf.serial(REVOKED_SERIAL).crl_urls(&[&url]).issue()
            }
            "must-staple" => {
                let url = format!("http://{}/", refusing_address());
                leaf.must_staple().ocsp_responder(&url).issue()
            }
            "for-clients" => leaf.only_for_clients().issue(),
            "precertificate" => leaf.precertificate().issue(),
            "self-signed" => leaf.self_signed(),
            "ed25519" => leaf.algorithm(KeyPairAlgorithm::Ed25519).issue(),
            "without-known-chain" => leaf.issue().without_chain(),
            "without-chain" => self.pki.second.leaf(names).logged().issue().without_chain(),
            "only-subject" => self.pki.first.leaf(&[]).common_name(host).issue(),
            "many-names" => {
                let names: Vec<_> = (0..1001).map(|number| format!("n{number}.test")).collect();
                let names: Vec<_> = names.iter().map(String::as_str).collect();
                self.pki.first.leaf(&names).issue()
            }
            "other-root" => Authority::new("other")
                .intermediate("new")
                .leaf(names)
                .issue(),
            "staging" => Authority::new("(STAGING) root").leaf(names).issue(),
            "temporary" => Authority::new("cert-manager.local").leaf(names).issue(),
            _ => panic!("unknown kind of certificate: {kind}"),
        }
    }
}

fn verifying_config(root: &Authority, crl: &str) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(root.der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .with_crls([CertificateRevocationListDer::from_pem_slice(crl.as_bytes()).unwrap()])
        .allow_unknown_revocation_status()
        .build()
        .unwrap();

    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_webpki_verifier(verifier)
        .with_no_client_auth();
    // A resumed session presents no certificate.
    config.resumption = Resumption::disabled();
    config
}

/// Returns a backend that closes each connection, so that the pools of many Services need no file
/// descriptors.
fn responder(
    name: &'static str,
) -> impl Fn(&mut Request, &mut Wire) -> After + Send + Sync + 'static {
    move |request, wire| {
        _ = wire.send(format!(
            "HTTP/1.1 200 OK\r\nBackend: {name}\r\nTarget: {}\r\n\
             Connection: close\r\nContent-Length: 0\r\n\r\n",
            request.target
        ));
        After::Close
    }
}

fn serve_http2(tcp: TcpStream) {
    tcp.set_nonblocking(true).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .unwrap();
    runtime.block_on(async {
        let tcp = tokio::net::TcpStream::from_std(tcp).unwrap();
        let mut connection = h2::server::handshake(tcp).await.unwrap();
        while let Some(Ok((_, mut stream))) = connection.accept().await {
            let response = http::Response::builder().header("backend", "http2");
            _ = stream.send_response(response.body(()).unwrap(), true);
        }
    });
}
