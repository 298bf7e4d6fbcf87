//! The workload CA in the gateway: host certificates, the gateway's client certificate, CSR
//! service, metrics, rotation.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use base64::Engine as _;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::hbone::NodeProxy;
use portcullis_testing::hellos::assert_one_hello;
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::{TEST_TIMEOUT, ports};
use portcullis_testing::{eventually, eventually_async};
use rustls::ProtocolVersion::{TLSv1_2, TLSv1_3};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};

use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, secret};

/// The state directory of a gateway.
struct State(tempfile::TempDir);

impl State {
    fn new() -> Self {
        let state = Self(tempfile::tempdir().unwrap());
        state.run(&["init"]);
        state
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, arguments: &[&str]) {
        let mut command = portcullis();
        command
            .args(["ca", "--state-dir"])
            .arg(self.path("state"))
            .args(arguments);
        let output = command.current_dir(self.0.path()).output().unwrap();
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Writes an identity's cert-chain.pem, key.pem and root-cert.pem to `folder`.
    fn issue(&self, id: &str, folder: &str) -> PathBuf {
        self.run(&["issue", "--spiffe", id, "--out", folder]);
        self.path(folder)
    }

    fn setup(&self, port: u16) -> Setup {
        Setup::new()
            .setting("ca: true")
            .setting(&format!("ca-port: {port}"))
            .setting(&format!("state-dir: {}", self.path("state").display()))
            .setting("ca-gateway-account: ingress/gateway")
    }
}

fn free_port() -> u16 {
    let [port] = ports::free();
    port
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn certificates(path: &Path) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_file_iter(path)
        .unwrap()
        .map(Result::unwrap)
        .collect()
}

fn roots(path: &Path) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    certificates(path)
        .into_iter()
        .for_each(|root| roots.add(root).unwrap());
    roots
}

/// A client that trusts only the CA.
struct Strict(Arc<ClientConfig>);

impl Strict {
    fn new(root_file: &Path) -> Self {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots(root_file))
            .with_no_client_auth();
        Self(Arc::new(config))
    }

    /// Sends one request on a new connection, and returns the status and the certificate.
    fn get(
        &self,
        address: SocketAddr,
        host: &'static str,
    ) -> Result<(u16, CertificateDer<'static>), String> {
        let mut config = ClientConfig::clone(&self.0);
        // Each request needs a full handshake.
        config.resumption = rustls::client::Resumption::disabled();
        let name = ServerName::try_from(host).unwrap();
        let connection = ClientConnection::new(Arc::new(config), name).unwrap();
        let tcp = TcpStream::connect(address).map_err(|error| error.to_string())?;
        tcp.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let mut stream = StreamOwned::new(connection, tcp);
        let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream
            .write_all(request.as_bytes())
            .map_err(|error| error.to_string())?;
        let mut answer = Vec::new();
        let read = stream.read_to_end(&mut answer);
        let text = String::from_utf8_lossy(&answer).into_owned();
        let status = text
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        let status = status.ok_or_else(|| format!("no answer: {read:?}"))?;
        Ok((
            status,
            stream.conn.peer_certificates().unwrap()[0]
                .clone()
                .into_owned(),
        ))
    }
}

/// A workload that requires a client certificate from the CA, and records the certificates.
struct Workload {
    address: SocketAddr,
    client_certificates: Arc<Mutex<BTreeSet<Vec<u8>>>>,
}

impl Workload {
    fn start(identity: &Path) -> Self {
        let trusted = Arc::new(roots(&identity.join("root-cert.pem")));
        let verifier = WebPkiClientVerifier::builder_with_provider(trusted, provider())
            .build()
            .unwrap();
        let key = PrivateKeyDer::from_pem_file(identity.join("key.pem")).unwrap();
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificates(&identity.join("cert-chain.pem")), key)
            .unwrap();
        let (config, client_certificates) =
            (Arc::new(config), Arc::<Mutex<BTreeSet<_>>>::default());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let seen = Arc::clone(&client_certificates);
        thread::spawn(move || {
            for tcp in listener.incoming().flatten() {
                let (config, seen) = (Arc::clone(&config), Arc::clone(&seen));
                thread::spawn(move || answer(tcp, config, &seen));
            }
        });
        Self {
            address,
            client_certificates,
        }
    }

    fn client_certificates(&self) -> BTreeSet<Vec<u8>> {
        self.client_certificates.lock().unwrap().clone()
    }
}

/// Closes the connection after one request, so that each request needs a handshake.
fn answer(tcp: TcpStream, config: Arc<ServerConfig>, seen: &Mutex<BTreeSet<Vec<u8>>>) {
    let mut stream = StreamOwned::new(ServerConnection::new(config).unwrap(), tcp);
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        match stream.read(&mut byte) {
            Ok(1) => head.push(byte[0]),
            _ => return,
        }
    }
    let leaf = stream.conn.peer_certificates().unwrap()[0].to_vec();
    seen.lock().unwrap().insert(leaf);
    let _ =
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhi");
    stream.conn.send_close_notify();
    let _ = stream.flush();
}

/// Sets up an Ingress host with an issued certificate and mTLS to `workload`.
fn host(workload: SocketAddr, state: &State, port: u16) -> Setup {
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("a-tls");
    let ingress = ingress
        .own_annotation("issue-certificate", "true")
        .own_annotation("backend-mtls", "true");
    state
        .setup(port)
        .service("web", &[workload])
        .ingress(&ingress)
}

#[test]
fn issued_certificates_are_used_for_clients_and_backends() {
    let state = State::new();
    let identity = state.issue("spiffe://cluster.local/ns/default/sa/web", "web");
    let workload = Workload::start(&identity);
    let port = free_port();
    let account =
        "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: web, namespace: default}\n";
    let gateway = host(workload.address, &state, port)
        .manifest(account)
        .start();
    let client = Strict::new(&identity.join("root-cert.pem"));
    eventually("the host is served", || {
        matches!(client.get(gateway.https, "a.example"), Ok((200, _)))
    });
    let certificate = workload.client_certificates().pop_last().unwrap();
    let (_, certificate) = x509_parser::parse_x509_certificate(&certificate).unwrap();
    let names = format!(
        "{:?}",
        certificate
            .subject_alternative_name()
            .unwrap()
            .unwrap()
            .value
            .general_names
    );
    assert!(
        names.contains("spiffe://cluster.local/ns/ingress/sa/gateway"),
        "{names}"
    );

    // The ServiceAccount's Secret, the CSR service and the gateway's CA metrics work too.
    eventually("a Secret", || {
        state.path("state/secrets/default/istio.web.json").exists()
    });
    let address = format!("localhost:{port}");
    let renew = [
        "csr",
        "--address",
        &address,
        "--client-cert",
        "web/cert-chain.pem",
        "--client-key",
        "web/key.pem",
    ];
    state.run(&[&renew[..], &["--out", "renewed"]].concat());
    state.run(&["verify", "renewed/cert-chain.pem"]);
    let metrics = Client::plain(gateway.admin).get("localhost", "/metrics");
    let metrics = String::from_utf8(metrics.body).unwrap();
    for line in [
        "citadel_server_success_cert_issuance_count 1",
        "citadel_server_root_cert_expiry_timestamp 2",
    ] {
        assert!(metrics.contains(&format!("\n{line}")), "{line}");
    }
}

#[test]
fn common_clients_need_one_hello_at_the_ca() {
    let (state, port) = (State::new(), free_port());
    let _gateway = state.setup(port).start();
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    eventually("the CA listens", || TcpStream::connect(address).is_ok());
    assert_one_hello(address, "localhost", &[TLSv1_3, TLSv1_2]);
}

#[test]
fn new_generation_has_client_certificate_before_ca_starts() {
    let state = State::new();
    let identity = state.issue("spiffe://cluster.local/ns/default/sa/web", "web");
    let workload = Workload::start(&identity);
    let gateway = host(workload.address, &state, free_port()).start();
    let client = Strict::new(&identity.join("root-cert.pem"));
    let is_served = || matches!(client.get(gateway.https, "a.example"), Ok((200, _)));
    eventually("the host is served", is_served);
    for secret in ["istio-ca-secret", "portcullis-ca-signer"] {
        let path = state.path(&format!("state/secrets/istio-system/{secret}.json"));
        std::fs::write(path, "damaged").unwrap();
    }
    gateway.restart();
    eventually("a CA that waits", || {
        gateway
            .admin("/api/v1/diagnostics")
            .contains("WorkloadCaWaiting")
    });
    assert!(is_served());
}

#[test]
fn a_backend_without_a_certificate_of_the_ca_gets_no_request() {
    let state = State::new();
    let stranger = Backend::secured_echo(&Authority::new("stranger").leaf(&["a.example"]).issue());
    let gateway = host(stranger.address(), &state, free_port()).start();
    let identity = state.issue("spiffe://cluster.local/ns/default/sa/web", "web");
    let client = Strict::new(&identity.join("root-cert.pem"));
    let (status, _) = eventually("the host is served", || {
        client.get(gateway.https, "a.example")
    });
    assert_eq!(status, 502);
    assert!(stranger.requests().is_empty());
}

#[test]
fn a_ca_that_cannot_start_is_reported_and_the_gateway_serves() {
    for (files, reason, cause) in [
        (
            &["ca-key.pem"][..],
            "WorkloadCaWaiting",
            "missing ca-cert.pem, root-cert.pem, cert-chain.pem",
        ),
        (
            &["tls.crt", "tls.key", "ca.crt"],
            "WorkloadCaDown",
            "tls.crt: no certificate found",
        ),
    ] {
        let state = State::new();
        // The CA waits only for the key of a mesh that exists.
        let lost = if reason == "WorkloadCaWaiting" {
            "state/secrets"
        } else {
            "state"
        };
        std::fs::remove_dir_all(state.path(lost)).unwrap();
        let broken = state.path("broken");
        std::fs::create_dir(&broken).unwrap();
        files
            .iter()
            .for_each(|name| std::fs::write(broken.join(name), "text").unwrap());
        let backend = Backend::echo();
        let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
        let setup = state
            .setup(free_port())
            .service("web", &[backend.address()])
            .ingress(&ingress);
        let gateway = setup
            .setting(&format!("ca-dir: {}", broken.display()))
            .start();
        assert_eq!(gateway.client().get("a.example", "/").status, 200);
        eventually(reason, || {
            let text = gateway.admin("/api/v1/diagnostics");
            text.contains(reason) && text.contains(cause)
        });
    }
}

/// The root, the host certificate and the gateway's client certificate change eight times.
#[test]
fn rotations_under_load_fail_no_handshake() {
    let state = State::new();
    let identity = state.issue("spiffe://cluster.local/ns/default/sa/web", "web");
    let workload = Workload::start(&identity);
    let gateway = host(workload.address, &state, free_port()).start();
    // The first root verifies all later certificates, because its key stays the same.
    let client = Strict::new(&identity.join("root-cert.pem"));
    eventually("the host is served", || {
        matches!(client.get(gateway.https, "a.example"), Ok((200, _)))
    });
    let (served, handshakes) = (Mutex::new(BTreeSet::new()), AtomicUsize::new(0));
    let certificates = || served.lock().unwrap().len();
    let rotate = || {
        eventually("a first handshake", || certificates() > 0);
        for round in 1..=8 {
            let before = certificates();
            state.run(&["rotate"]);
            // The CA re-creates the Secret with a new key.
            let _ = std::fs::remove_file(state.path("state/secrets/default/a-tls.json"));
            eventually("another certificate of the host", || {
                certificates() > before
            });
            eventually("enough load", || {
                handshakes.load(Ordering::Relaxed) > 10 * round
            });
        }
        eventually("another certificate of the gateway", || {
            workload.client_certificates().len() > 1
        });
    };
    thread::scope(|scope| {
        let rotations = Arc::new(scope.spawn(rotate));
        let request = || {
            let (status, certificate) = client.get(gateway.https, "a.example").unwrap();
            assert_eq!(status, 200);
            served.lock().unwrap().insert(certificate.to_vec());
            handshakes.fetch_add(1, Ordering::Relaxed);
        };
        for rotations in [rotations.clone(), rotations] {
            scope.spawn(move || {
                while !rotations.is_finished() {
                    request();
                }
            });
        }
    });
}

/// `tls.crt` changes with and without a change to `ca.crt` in the same Secret.
#[test]
fn any_change_of_a_tls_secret_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new("public");
    let root = folder.path().join("root.pem");
    std::fs::write(&root, authority.pem()).unwrap();
    let client = Strict::new(&root);
    let backend = Backend::echo();
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("a-tls");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress)
        .start();
    let bundle = |pem: &str| {
        let lines: String = pem.lines().map(|line| format!("    {line}\n")).collect();
        format!("  ca.crt: |\n{lines}")
    };
    let (one, other) = (
        bundle(&authority.pem()),
        bundle(&Authority::new("other").pem()),
    );
    // `ca.crt` stays the same, is removed, added again and replaced.
    for beside in [one.as_str(), one.as_str(), "", one.as_str(), other.as_str()] {
        let pair = authority.leaf(&["a.example"]).issue();
        gateway.write("secret.yaml", &(secret("a-tls", &pair) + beside));
        let wanted = CertificateDer::from_pem_slice(pair.leaf_pem.as_bytes()).unwrap();
        eventually("the new certificate", || {
            client
                .get(gateway.https, "a.example")
                .is_ok_and(|(status, served)| status == 200 && served == wanted)
        });
    }
}

/// The gateway's certificate, the trusted roots and the client certificate all come from the
/// integrated CA.
#[tokio::test]
async fn tunnels_require_certificates_of_the_integrated_ca() {
    let (state, backend) = (State::new(), TcpBackend::echo());
    let hbone = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let account = |namespace: &str, name: &str| {
        format!(
            "---\napiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: {name}, namespace: {namespace}}}\n"
        )
    };
    let objects = [
        "apiVersion: v1\nkind: Namespace\nmetadata: {name: istio-system}\n".to_owned(),
        account("ingress", "gateway"),
        account("batch", "job"),
        "---\napiVersion: v1\nkind: Pod\nmetadata: {name: web-0, namespace: default, labels: {app: web}}\n\
         spec: {serviceAccountName: web}\nstatus: {podIP: 127.0.0.1}\n"
            .to_owned(),
        "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: jobs, namespace: default}\n\
         spec: {rules: [{from: [{source: {principals: [cluster.local/ns/batch/sa/job]}}]}]}\n"
            .to_owned(),
    ];
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("a-tls");
    let gateway = state
        .setup(free_port())
        .setting(&format!("hbone-port: {}", hbone.port()))
        .setting("hbone-certificate: ingress/istio.gateway")
        .manifest(objects.concat())
        .service("web", &[backend.address])
        .ingress(&ingress.own_annotation("issue-certificate", "true"))
        .start();
    let job = issued(&state, "batch", "job").await;
    // The first snapshot may have no certificates yet.
    let connect = async || NodeProxy::connect(hbone, Some(&job)).await.ok();
    let mut proxy = eventually_async("the node proxy is accepted", connect).await;
    let mut tunnel = proxy.tunnel(backend.address).await;
    assert_eq!(tunnel.status, 200);
    tunnel.echo("through the tunnel").await.unwrap();

    let own = issued(&state, "ingress", "gateway").await;
    let refused = NodeProxy::connect(hbone, Some(&own))
        .await
        .unwrap()
        .tunnel(backend.address)
        .await;
    assert_eq!(refused.status, 401, "the policy allows only `job`");
    let stranger = Authority::new("elsewhere").leaf(&["job"]).issue();
    // With TLS 1.3, the client may see the rejection only after the handshake.
    let rejected = match NodeProxy::connect(hbone, Some(&stranger)).await {
        Ok(mut proxy) => proxy.open(&backend.address.to_string()).await.is_err(),
        Err(_) => true,
    };
    assert!(rejected, "certificate of another CA");
    drop(gateway);
}

/// Waits for the Secret of a ServiceAccount and returns its content.
async fn issued(state: &State, namespace: &str, account: &str) -> PemPair {
    let file = state.path(&format!("state/secrets/{namespace}/istio.{account}.json"));
    eventually_async("the Secret of an account", async || file.exists()).await;
    let secret: serde_json::Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    let read = |key: &str| {
        let bytes = base64::prelude::BASE64_STANDARD
            .decode(secret["data"][key].as_str().unwrap())
            .unwrap();
        String::from_utf8(bytes).unwrap()
    };
    PemPair {
        leaf_pem: read("cert-chain.pem"),
        chain_pem: String::new(),
        key_pem: read("key.pem"),
    }
}

#[test]
fn secrets_get_custom_names_and_the_root_causes_no_problem() {
    let state = State::new();
    let account =
        "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: web, namespace: default}\n";
    let gateway = state
        .setup(free_port())
        .setting("ca-custom-dns-names: web.default:web.example")
        .manifest(account)
        .start();
    let path = state.path("state/secrets/default/istio.web.json");
    eventually("a Secret", || path.exists());
    let secret: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let chain =
        base64::prelude::BASE64_STANDARD.decode(secret["data"]["cert-chain.pem"].as_str().unwrap());
    let leaf =
        portcullis_ca::certificate::ParsedCertificate::first_from_pem(&chain.unwrap()).unwrap();
    assert_eq!(leaf.dns_names, ["web.example"]);
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert!(!diagnostics.contains("istio-ca-secret"), "{diagnostics}");
}

/// Without the label, another issuer wrote the Secret. Without the old root, the CA started over.
#[test]
fn other_root_changes_are_reported() {
    for (is_labeled, has_old_root) in [(true, false), (false, true)] {
        let (old, new) = (Authority::new("old"), Authority::new("new"));
        let manifest = |issuer: &Authority, roots: String| {
            let labels = if is_labeled {
                "portcullis.dev/issued-by: workload-ca"
            } else {
                ""
            };
            let secret = secret("a-tls", &issuer.leaf(&["a.example"]).issue());
            let metadata = format!("metadata: {{labels: {{{labels}}}, ");
            secret.replace("metadata: {", &metadata) + &format!("  ca.crt: {roots:?}\n")
        };
        let backend = Backend::echo();
        let ingress = Ingress::new("a", "a.example")
            .path("Prefix", "/", "web")
            .tls("a-tls");
        let gateway = Setup::new()
            .service("web", &[backend.address()])
            .ingress(&ingress)
            .start();
        let serves = |issuer: &Authority| {
            let root = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&root, issuer.pem()).unwrap();
            Strict::new(root.path())
                .get(gateway.https, "a.example")
                .is_ok()
        };

        gateway.write("secret.yaml", &manifest(&old, old.pem()));
        eventually("the old certificate", || serves(&old));
        let kept = if has_old_root {
            old.pem()
        } else {
            String::new()
        };
        gateway.write("secret.yaml", &manifest(&new, kept + &new.pem()));
        eventually("the new certificate", || serves(&new));

        eventually("the warning", || {
            gateway.reasons().contains(&"RootChanged".to_owned())
        });
    }
}

#[test]
fn accounts_are_reported_unread_only_if_the_ca_skips_them() {
    let account = "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: web}\n";
    for reads_accounts in [true, false] {
        let state = State::new();
        let gateway = state
            .setup(free_port())
            .setting(&format!("ca-accounts: {reads_accounts}"))
            .manifest(account)
            .start();
        let is_reported = gateway.reasons().contains(&"UnknownKind".to_owned());
        assert_eq!(is_reported, !reads_accounts);
    }
}

#[test]
fn ca_key_replacement_is_not_a_root_change() {
    let state = State::new();
    let id = "spiffe://cluster.local/ns/default/sa/web";
    let identity = state.issue(id, "web");
    let workload = Workload::start(&identity);
    let gateway = host(workload.address, &state, free_port()).start();
    let old_root = Strict::new(&identity.join("root-cert.pem"));
    eventually("the host is served", || {
        old_root.get(gateway.https, "a.example").is_ok()
    });

    state.run(&["rotate-key"]);
    state.run(&["rotate-key", "--force"]);
    let both_roots = Strict::new(&state.issue(id, "next").join("root-cert.pem"));
    eventually("a certificate of the new key", || {
        old_root.get(gateway.https, "a.example").is_err()
            && both_roots.get(gateway.https, "a.example").is_ok()
    });

    let reasons = gateway.reasons();
    assert!(!reasons.contains(&"RootChanged".to_owned()), "{reasons:?}");
}
