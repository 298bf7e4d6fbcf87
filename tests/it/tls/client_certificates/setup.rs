//! A gateway with hosts that require client certificates.

use std::net::TcpStream;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::curl;
use portcullis_testing::wire::Wire;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

pub const A: &str = "a.example";
pub const B: &str = "b.example";
pub const OPEN: &str = "open.example";
/// The serial number of all client certificates.
pub const SERIAL: u64 = 4711;

pub fn client(authority: &Authority, name: &str) -> PemPair {
    authority
        .leaf(&[])
        .common_name(name)
        .serial(SERIAL)
        .for_clients()
        .issue()
}

pub fn ca(name: &str, certificates: &str, lists: Option<&str>) -> String {
    let indented = |pem: &str| {
        pem.lines()
            .map(|line| format!("    {line}\n"))
            .collect::<String>()
    };
    let lists = lists
        .map(|lists| format!("  ca.crl: |\n{}", indented(lists)))
        .unwrap_or_default();
    format!(
        "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: {name}, namespace: default}}\nstringData:\n  ca.crt: |\n{}{lists}",
        indented(certificates)
    )
}

/// Returns an Ingress with the shared server certificate.
pub fn web(name: &str, host: &str) -> Ingress {
    Ingress::new(name, host).tls("tls")
}

fn client_auth_ingress(host: &str, auth_tls: &[(&str, &str)]) -> Ingress {
    let ingress = web(host, host).path("Prefix", "/", "web");
    auth_tls.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(&format!("auth-tls-{name}"), value)
    })
}

pub struct Plan {
    setup: Setup,
    /// Manifests that can be replaced at run time.
    files: Vec<(String, String)>,
}

impl Plan {
    pub fn setting(mut self, line: &str) -> Self {
        self.setup = self.setup.setting(line);
        self
    }

    pub fn manifest(mut self, yaml: impl AsRef<str>) -> Self {
        self.setup = self.setup.manifest(yaml);
        self
    }

    pub fn ingress(self, ingress: Ingress) -> Self {
        self.manifest(ingress.yaml())
    }

    /// Sets the Secret `ca`.
    pub fn authorities(mut self, certificates: &str) -> Self {
        self.files
            .push(("ca.yaml".into(), ca("ca", certificates, None)));
        self
    }

    /// Adds a host with these annotations.
    pub fn host(mut self, host: &str, auth_tls: &[(&str, &str)]) -> Self {
        self.files.push((
            format!("{host}.yaml"),
            client_auth_ingress(host, auth_tls).yaml(),
        ));
        self
    }

    pub fn start(self) -> Edge {
        let Self { setup, files } = self;
        let setup = files
            .into_iter()
            .fold(setup, |setup, (name, yaml)| setup.named(&name, &yaml));
        Edge {
            gateway: setup.start(),
        }
    }
}

pub struct Edge {
    pub gateway: Gateway,
}

impl Edge {
    pub fn before(backend: &Backend) -> Plan {
        let names = [A, B, OPEN, "c.example"];
        let pair = Authority::new("server").leaf(&names).issue();
        let setup = Setup::new()
            .service("web", &[backend.address()])
            .secret("tls", &pair);
        Plan {
            setup,
            files: Vec::new(),
        }
    }

    pub fn rewrite(&self, host: &str, auth_tls: &[(&str, &str)]) {
        self.rewrite_with(host, auth_tls, |ingress| ingress);
    }

    pub fn rewrite_with(
        &self,
        host: &str,
        auth_tls: &[(&str, &str)],
        more: impl FnOnce(Ingress) -> Ingress,
    ) {
        self.gateway.write(
            &format!("{host}.yaml"),
            &more(client_auth_ingress(host, auth_tls)).yaml(),
        );
    }

    /// Connects with a client certificate.
    pub fn connect_as(&self, sni: &str, pair: &PemPair) -> Client {
        let tcp = TcpStream::connect(self.gateway.https).unwrap();
        Client {
            wire: Wire::mutual(tcp, sni, &pair.certificates_pem(), &pair.key_pem).unwrap(),
        }
    }

    pub fn curl(&self, host: &str, version: &str, http: &str, pair: Option<&PemPair>) -> u16 {
        let folder = tempfile::tempdir().unwrap();
        let mut command = curl::command();
        let port = self.gateway.https.port();
        command.args([
            "-sk",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code} %{http_version} %{errormsg}",
            http,
        ]);
        command.args([&format!("--tlsv{version}"), "--tls-max", version]);
        command.args([
            "--resolve",
            &format!("{host}:{port}:127.0.0.1"),
            &format!("https://{host}:{port}/"),
        ]);
        if let Some(pair) = pair {
            let file = folder.path().join("pair.pem");
            std::fs::write(&file, pair.certificates_pem() + &pair.key_pem).unwrap();
            command.arg("--cert").arg(file);
        }
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let wanted = http.trim_start_matches("--http");
        assert!(text.contains(&format!(" {wanted} ")), "{text}");
        text[..3].parse().unwrap()
    }

    pub fn reasons(&self) -> Vec<String> {
        self.gateway.reasons()
    }
}
