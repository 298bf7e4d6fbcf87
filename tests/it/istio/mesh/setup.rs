//! A gateway with mesh certificates in front of a workload.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::message::Response;
use portcullis_testing::ports;
use portcullis_testing::wire::Wire;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, secret};

pub const WEB: &str = "spiffe://cluster.local/ns/shop/sa/web";
pub const JOB: &str = "spiffe://cluster.local/ns/batch/sa/job";
pub const GATEWAY: &str = "spiffe://cluster.local/ns/ingress/sa/portcullis";
pub const NOTHING: &str = "# no policy\n";

/// Runs `portcullis ca`.
pub struct Ca(tempfile::TempDir);

impl Ca {
    pub fn new() -> Self {
        let ca = Self(tempfile::tempdir().unwrap());
        ca.run(&["init"]);
        ca
    }

    fn run(&self, arguments: &[&str]) {
        let mut command = portcullis();
        command
            .args(["ca", "--state-dir"])
            .arg(self.0.path().join("state"))
            .args(arguments);
        let output = command.output().unwrap();
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    pub fn issue(&self, id: &str) -> PemPair {
        let folder = self.folder();
        self.run(&["issue", "--spiffe", id, "--out", folder.to_str().unwrap()]);
        let read = |name: &str| std::fs::read_to_string(folder.join(name)).unwrap();
        PemPair {
            leaf_pem: read("cert-chain.pem"),
            chain_pem: String::new(),
            key_pem: read("key.pem"),
        }
    }

    /// Returns the last certificate's folder, in Citadel's layout.
    pub fn folder(&self) -> PathBuf {
        self.0.path().join("issued")
    }

    pub fn root(&self) -> String {
        self.issue(WEB);
        std::fs::read_to_string(self.folder().join("root-cert.pem")).unwrap()
    }
}

fn indented(pem: &str) -> String {
    pem.lines().map(|line| format!("    {line}\n")).collect()
}

/// Returns a ConfigMap with roots and revocation lists.
pub fn bundle(roots: &str, lists: &str) -> String {
    let lists = match lists {
        "" => String::new(),
        lists => format!("  ca-crl.pem: |\n{}", indented(lists)),
    };
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: istio-ca-root-cert, namespace: istio-system}}\n\
         data:\n  root-cert.pem: |\n{}{lists}",
        indented(roots)
    )
}

/// Returns a pod in the `default` namespace with the label `app: NAME`.
pub fn pod(name: &str, address: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}-0, namespace: default, labels: {{app: {name}}}}}\n\
         spec: {{serviceAccountName: {name}}}\nstatus: {{podIP: \"{address}\"}}\n"
    )
}

pub struct Mesh {
    pub gateway: Gateway,
    pub port: SocketAddr,
    pub hbone: SocketAddr,
    pub ca: Ca,
}

impl Mesh {
    /// Starts a gateway in front of `backend`, with roots and a certificate from the workload CA.
    pub fn before(backend: SocketAddr, settings: &[&str]) -> Self {
        Self::before_pod(&pod("web", "127.0.0.1"), backend, settings)
    }

    pub fn before_pod(pod: &str, backend: SocketAddr, settings: &[&str]) -> Self {
        let ca = Ca::new();
        let setup = Setup::new()
            .manifest(bundle(&ca.root(), ""))
            .manifest(secret("mesh", &ca.issue(GATEWAY)))
            .setting("hbone-certificate: default/mesh");
        Self::start_with(setup.manifest(pod), ca, backend, settings)
    }

    pub fn start(setup: Setup, ca: Ca, backend: SocketAddr, settings: &[&str]) -> Self {
        Self::start_with(
            setup.manifest(pod("web", "127.0.0.1")),
            ca,
            backend,
            settings,
        )
    }

    pub fn start_with(setup: Setup, ca: Ca, backend: SocketAddr, settings: &[&str]) -> Self {
        let [port, hbone] = ports::free_addresses();
        let pair = Authority::new("public").leaf(&["a.example"]).issue();
        let ingress = Ingress::new("a", "a.example")
            .path("Prefix", "/", "web")
            .tls("a-tls");
        let setup = setup
            .service("web", &[backend])
            .secret("a-tls", &pair)
            .ingress(&ingress.annotation("ssl-redirect", "false"))
            .setting(&format!("mesh-port: {}", port.port()))
            .setting(&format!("hbone-port: {}", hbone.port()));
        let gateway = settings
            .iter()
            .fold(setup, |setup, line| setup.setting(line))
            .start();
        Self {
            gateway,
            port,
            hbone,
            ca,
        }
    }

    pub fn policy(&self, yaml: &str) {
        self.gateway.write("policy.yaml", yaml);
    }

    /// Like [`Self::policy`], but waits until the policy is in effect.
    pub fn enforce(&self, yaml: &str) {
        self.gateway.until_applied(|| self.policy(yaml));
    }

    /// Quickly adds and removes `policy` several times. At the end it applies to `pair`.
    pub fn flip(&self, policy: &str, pair: &PemPair) {
        for _ in 0..20 {
            self.enforce(policy);
            self.enforce(NOTHING);
        }
        self.enforce(policy);
        self.waits_for("the last flip", 403, || self.as_(pair));
    }

    /// Returns the output of `portcullis status`.
    pub fn status(&self) -> String {
        let mut command = portcullis();
        let output = command
            .args(["status", "--admin", &self.gateway.admin.to_string()])
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn plain(&self) -> Client {
        Client::plain(self.gateway.http)
    }

    pub fn anonymous(&self) -> Client {
        Client::tls(self.port, Some("a.example"))
    }

    pub fn as_(&self, pair: &PemPair) -> Client {
        self.try_as(pair).unwrap()
    }

    /// Connects with `pair`. The certificate may be rejected after the handshake.
    pub fn try_as(&self, pair: &PemPair) -> std::io::Result<Client> {
        let tcp = TcpStream::connect(self.port).unwrap();
        let wire = Wire::mutual(tcp, "a.example", &pair.certificates_pem(), &pair.key_pem)?;
        Ok(Client { wire })
    }

    pub fn waits_for(&self, what: &str, status: u16, client: impl Fn() -> Client) -> Response {
        eventually(what, || match client().get("a.example", "/") {
            // A policy that arrives during a request cuts it off, which is also a 403.
            cut_off if cut_off.text().contains("policy_changed") => Err("cut off".to_owned()),
            response if response.status == status => Ok(response),
            other => Err(format!("{} {}", other.status, other.text())),
        })
    }
}

pub fn peer_authentication(mode: &str) -> String {
    format!(
        "---\napiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {{name: p, namespace: default}}\n\
         spec: {{selector: {{matchLabels: {{app: web}}}}, mtls: {{mode: {mode}}}}}\n"
    )
}

pub fn authorization(action: &str, principal: &str) -> String {
    authorization_rule(
        action,
        &format!("from: [{{source: {{principals: [\"{principal}\"]}}}}]"),
    )
}

pub fn authorization_rule(action: &str, rule: &str) -> String {
    format!(
        "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {{name: a, namespace: default}}\n\
         spec: {{action: {action}, rules: [{{{rule}}}]}}\n"
    )
}
