//! A gateway and its backend for `localhost`, which are reconfigured while a client runs.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use portcullis_testing::wire::Wire;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::json;
use tempfile::TempDir;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::backend::Backend;
use super::gateway::{Gateway, Plan};
use super::launcher::Folder;

const NAME: &str = "localhost";
/// Two hosts with one certificate and address, whose connections a browser coalesces.
const TERMINATED: &str = "terminated.localhost";
const PASSED_THROUGH: &str = "passthrough.localhost";
/// Clients take half a minute, and longer on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(180);

pub struct Site {
    gateway: Gateway,
    backend: Backend,
    issuer: Authority,
    folder: TempDir,
}

impl Site {
    pub fn start() -> Self {
        Self::with(|plan| plan)
    }

    /// Starts a site with HTTP/3. Client programs exit without closing their QUIC connections,
    /// which the gateway would wait for when it stops.
    pub fn with_http3() -> Self {
        Self::with(|plan| {
            plan.with("use-http3", "true")
                .with("worker-shutdown-timeout", "10s")
        })
    }

    /// Starts a site with an access log, which [`Self::run`] returns.
    pub fn for_websockets() -> Self {
        Self::with(|plan| {
            let plan = plan
                .with("use-http3", "true")
                .with("worker-shutdown-timeout", "2s");
            plan.with("access-log", "true")
                .with("enable-ssl-passthrough", "true")
        })
    }

    fn with(settings: impl FnOnce(Plan) -> Plan) -> Self {
        let root = Authority::new("Root of the client tests");
        let issuer = root.intermediate("Issuer of the client tests");
        let pair = issuer.leaf(&[NAME, TERMINATED, PASSED_THROUGH]).issue();
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("ca.pem"), root.pem()).unwrap();
        fs::write(folder.path().join("tls.crt"), pair.certificates_pem()).unwrap();
        fs::write(folder.path().join("tls.key"), &pair.key_pem).unwrap();
        let backend = Backend::start(folder.path());
        // A client that starts all scenarios at once can take longer than the default to send its
        // `Finished`.
        let plan = Plan::new(backend.http).with("tls-handshake-timeout", "60s");
        let plan = settings(plan.with("worker-shutdown-timeout", "60s"));
        write_secret(&plan.launcher.folder, &pair);
        let services = [
            service("web", "/", backend.http, "HTTP"),
            service("impatient", "/impatient", backend.impatient, "HTTP"),
            service("calls", "/grpc.testing.TestService", backend.grpc, "GRPC"),
            service("terminated", "/", backend.http, "HTTP")
                .replace(&format!("[{NAME}]"), &format!("[{TERMINATED}]"))
                .replace(&format!("host: {NAME}"), &format!("host: {TERMINATED}")),
            passthrough(backend.tls),
        ];
        plan.launcher
            .folder
            .write("manifests/services.yaml", &services.concat());
        let mut command = plan.command();
        command.stdout(File::create(folder.path().join("access.log")).unwrap());
        Self {
            gateway: plan.start_as(command),
            backend,
            issuer,
            folder,
        }
    }

    pub fn url(&self) -> String {
        let direct = std::env::var_os("CLIENTS_DIRECT").is_some();
        let address = if direct {
            self.backend.tls
        } else {
            self.gateway.https
        };
        format!("https://{NAME}:{}", address.port())
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn ca_file(&self) -> PathBuf {
        self.file("ca.pem")
    }

    /// Returns the Base64 SHA-256 hash of the CA's public key, for Chromium.
    pub fn issuer_key_hash(&self) -> String {
        let issuer = self.issuer.der();
        let (_, certificate) = X509Certificate::from_der(&issuer).unwrap();
        BASE64_STANDARD.encode(digest(&SHA256, certificate.public_key().raw))
    }

    /// Runs a client until it exits or, for a web page, reports to the backend. Panics on failures.
    /// Returns the access log.
    pub fn run(mut self, mut client: Command) -> String {
        let log = File::create(self.file("client.log")).unwrap();
        client
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let mut client = client.spawn().unwrap();
        let started = Instant::now();
        let failures = loop {
            if let Some(status) = client.try_wait().unwrap() {
                let log = fs::read_to_string(self.file("client.log")).unwrap();
                break if status.success() {
                    String::new()
                } else {
                    format!("{status}\n{log}")
                };
            }
            match self.backend.line().as_deref() {
                Some("steady") => {
                    self.change();
                    self.backend.stop_steady();
                }
                Some("report") => {
                    let lines = std::iter::from_fn(|| self.backend.line());
                    break lines
                        .take_while(|line| !line.is_empty())
                        .collect::<Vec<_>>()
                        .join("\n");
                }
                _ => {}
            }
            if started.elapsed() > TEST_TIMEOUT {
                let log = fs::read_to_string(self.file("client.log")).unwrap();
                break format!("not ready after {TEST_TIMEOUT:?}\n{log}");
            }
        };
        let _ = client.kill();
        client.wait().unwrap();
        assert!(
            failures.is_empty(),
            "{failures}\nlog of the gateway:\n{}",
            self.gateway.log()
        );
        assert_eq!(self.gateway.stop(), Some(0));
        fs::read_to_string(self.folder.path().join("access.log")).unwrap()
    }

    /// Replaces certificates and starts new generations, which clients must not notice.
    fn change(&self) {
        let mut generation = self.gateway.serving();
        for workers in ["3", "2"] {
            let pair = self
                .issuer
                .leaf(&[NAME, TERMINATED, PASSED_THROUGH])
                .issue();
            write_secret(&self.gateway.folder, &pair);
            let leaf = CertificateDer::from_pem_slice(pair.leaf_pem.as_bytes()).unwrap();
            eventually("the new certificate is served", || {
                let connection = TcpStream::connect(self.gateway.https).unwrap();
                Wire::client(connection, Some(NAME), &["http/1.1"])
                    .unwrap()
                    .certificate()
                    == leaf
            });
            sleep(Duration::from_millis(500));
            self.gateway.set(&format!("workers: {workers}"));
            generation = self.gateway.until_after(generation);
            sleep(Duration::from_millis(500));
        }
    }
}

fn write_secret(folder: &Folder, pair: &PemPair) {
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": NAME, "namespace": "default" },
        "stringData": { "tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem },
    });
    folder.write("manifests/secret.json", &secret.to_string());
}

fn passthrough(endpoint: SocketAddr) -> String {
    service("passthrough", "/", endpoint, "HTTPS")
        .replace("proxy-body-size: \"0\"", "ssl-passthrough: \"true\"")
        .replace(
            &format!("  tls: [{{hosts: [{NAME}], secretName: {NAME}}}]\n"),
            "",
        )
        .replace(NAME, PASSED_THROUGH)
}

/// Returns the manifests for a service that accepts requests of any size.
fn service(name: &str, path: &str, endpoint: SocketAddr, protocol: &str) -> String {
    format!(
        r#"---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: default}}
spec: {{ports: [{{name: http, port: 80}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}, namespace: default, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
ports: [{{name: http, port: {}}}]
endpoints: [{{addresses: [{}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {name}
  namespace: default
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: {protocol}
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
spec:
  tls: [{{hosts: [{NAME}], secretName: {NAME}}}]
  rules:
  - host: {NAME}
    http: {{paths: [{{path: {path}, pathType: Prefix, backend: {{service: {{name: {name}, port: {{number: 80}}}}}}}}]}}
"#,
        endpoint.port(),
        endpoint.ip()
    )
}
