//! A gateway with a folder of Secrets and Ingresses, and a client that requests staples.

use std::net::TcpStream;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use portcullis_certs::ocsp::testing::{Ca, Issued};
use portcullis_testing::eventually;
use portcullis_testing::openssl::certificate_pem;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use serde_json::Value;

use crate::fixtures::launcher::{Folder, Gateway, Launcher, portcullis};

pub struct Plan(Folder);

impl Plan {
    /// Creates a plan that allows loopback responders, unless `settings` overrides that.
    pub fn new(settings: &[&str]) -> Self {
        let folder = Folder::new("workers: 1\nlog-level: debug\nocsp-allowed-cidrs: [127.0.0.0/8]");
        folder.set(&format!("state-dir: {}", folder.path("state").display()));
        folder.set(&settings.join("\n"));
        Self(folder)
    }

    pub fn serve(&self, host: &str, leaf: &Issued, ca: &Ca) {
        write_host(&self.0, host, leaf, &[&ca.der]);
    }

    pub fn serve_without_issuer(&self, host: &str, leaf: &Issued) {
        write_host(&self.0, host, leaf, &[]);
    }

    pub fn start(self) -> Site {
        let launcher = Launcher::new(self.0);
        let command = launcher.command(portcullis());
        Site(launcher.spawn(command).ready())
    }
}

pub struct Site(Gateway);

impl Deref for Site {
    type Target = Gateway;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    pub leaf: CertificateDer<'static>,
    pub staple: Option<Vec<u8>>,
}

impl Site {
    pub fn serve(&self, host: &str, leaf: &Issued, ca: &Ca) {
        write_host(&self.folder, host, leaf, &[&ca.der]);
    }

    /// Kills the process. The folder remains.
    pub fn kill(self) -> Plan {
        drop(self.0.process);
        Plan(self.0.folder)
    }

    /// Returns the folder of cached responses.
    pub fn responses(&self) -> PathBuf {
        self.path("state/ocsp")
    }

    /// Performs a full handshake that requests a staple.
    pub fn handshake(&self, host: &str) -> Seen {
        let witness = Arc::new(RecordingVerifier::default());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(witness.clone())
            .with_no_client_auth();
        let name = ServerName::try_from(host.to_owned()).unwrap();
        let mut client = ClientConnection::new(Arc::new(config), name).unwrap();
        let mut stream = TcpStream::connect(self.https).unwrap();
        while client.is_handshaking() {
            client.complete_io(&mut stream).unwrap();
        }
        let seen = witness.0.lock().unwrap().take();
        seen.expect("the server presents a certificate")
    }

    /// Returns the output of `openssl s_client`.
    pub fn s_client(&self, host: &str, arguments: &[&str]) -> String {
        let output = Command::new("openssl")
            .args([
                "s_client",
                "-connect",
                &self.https.to_string(),
                "-servername",
                host,
            ])
            .args(arguments)
            .stdin(Stdio::null())
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub fn certificates(&self) -> Vec<Value> {
        self.api("certificates")["certificates"]
            .as_array()
            .unwrap()
            .clone()
    }

    pub fn ocsp(&self, host: &str) -> Value {
        let all = self.certificates();
        let of_host = |row: &&Value| {
            row["hosts"]
                .as_array()
                .unwrap()
                .iter()
                .any(|name| name == host)
        };
        all.iter()
            .find(of_host)
            .map_or(Value::Null, |row| row["ocsp"].clone())
    }

    #[track_caller]
    pub fn until_state(&self, host: &str, state: &str) {
        eventually(&format!("{host} is {state}"), || {
            self.ocsp(host)["state"] == state
        });
    }
}

/// Writes a Secret with this certificate and an Ingress.
pub fn write_host(folder: &Folder, host: &str, leaf: &Issued, chain: &[&CertificateDer<'_>]) {
    let name = host.replace('.', "-");
    let chain: String = chain.iter().map(|der| certificate_pem(der)).collect();
    let chain = indented(&(certificate_pem(&leaf.der) + &chain));
    let key = indented(&leaf.key.serialize_pem());
    let yaml = format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: {name}, namespace: shop}}\ntype: kubernetes.io/tls\n\
         stringData:\n  tls.crt: |\n{chain}  tls.key: |\n{key}---\n\
         apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: {name}, namespace: shop}}\n\
         spec:\n  tls: [{{hosts: [{host}], secretName: {name}}}]\n  rules:\n  - host: {host}\n    http: \
         {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}]}}\n"
    );
    folder.write(&format!("manifests/{name}.yaml"), &yaml);
}

/// A verifier that accepts and stores any certificate.
#[derive(Debug, Default)]
struct RecordingVerifier(Mutex<Option<Seen>>);

impl ServerCertVerifier for RecordingVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        staple: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let staple = (!staple.is_empty()).then(|| staple.to_vec());
        *self.0.lock().unwrap() = Some(Seen {
            leaf: leaf.clone().into_owned(),
            staple,
        });
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("    {line}\n")).collect()
}
