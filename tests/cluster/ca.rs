//! The workload CA in a cluster, with the permissions in `config/components/ca-rbac/rbac.yaml`.
//!
//! Each CA has its own control plane, because it writes to every namespace. The resync interval is
//! an hour, so any timely reaction must come from a watch.

mod agents;
mod changes;
mod citadel_state;
mod installing;
mod operators;
mod pod_certificates;
mod rollout;
mod takeover;
mod waypoint;
mod whole_mesh;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::OnceLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_testing::certificates::PemPair;
use portcullis_testing::eventually;
use serde_json::Value;

use super::backend::Backend;
use super::certificates::Authority;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::kubeconfig_of;
use super::secrets::{create_secret, ingress};

const RBAC: &str = include_str!("../../config/components/ca-rbac/rbac.yaml");

struct Cluster {
    plane: ControlPlane,
    /// The kubeconfig for the CA's ServiceAccount.
    kubeconfig: PathBuf,
    service: Service,
    address: String,
}

fn cluster() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    let start = || {
        let plane = ControlPlane::start_private();
        plane.namespace("istio-system");
        plane.apply(RBAC);
        let kubeconfig = kubeconfig(&plane);
        let agents = ["--trusted-node-accounts", "nodes/agent,mesh/ztunnel"];
        let service = Service::start(&plane, &kubeconfig, &agents);
        let address = service.address.clone();
        Cluster {
            plane,
            kubeconfig,
            service,
            address,
        }
    };
    CLUSTER.get_or_init(start)
}

/// Returns a second shared control plane, with a running CA.
pub fn shared_plane() -> &'static ControlPlane {
    &cluster().plane
}

/// Waits until the CA has issued the certificate of a ServiceAccount.
pub fn identity(plane: &ControlPlane, namespace: &str, account: &str) -> PemPair {
    let secret = eventually("no certificate", || {
        plane.get(namespace, "secret", &format!("istio.{account}"))
    });
    let [leaf_pem, key_pem] = ["cert-chain.pem", "key.pem"].map(|key| {
        String::from_utf8(
            BASE64_STANDARD
                .decode(secret["data"][key].as_str().unwrap())
                .unwrap(),
        )
        .unwrap()
    });
    PemPair {
        leaf_pem,
        chain_pem: String::new(),
        key_pem,
    }
}

/// Returns a kubeconfig for the CA's own ServiceAccount.
fn kubeconfig(plane: &ControlPlane) -> PathBuf {
    kubeconfig_of(plane, "istio-system", "portcullis-ca")
}

/// Returns a `portcullis ca` command that uses the Kubernetes API.
fn command(kubeconfig: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_portcullis"));
    command
        .args(["ca", "--source=kubernetes", "--output=json", "--kubeconfig"])
        .arg(kubeconfig);
    command.args(arguments);
    command
}

fn json(output: &Output) -> Value {
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs a program until its standard input closes, at the latest when the test process exits.
const WATCHDOG: &str = r#""$0" "$@" </dev/null & read -r _; kill -KILL $! 2>/dev/null; wait"#;

/// A running `portcullis ca serve`.
pub struct Service {
    child: Child,
    address: String,
    log: PathBuf,
}

impl Service {
    pub fn start(plane: &ControlPlane, kubeconfig: &Path, more: &[&str]) -> Self {
        let serve = ["serve", "--grpc-address=127.0.0.1:0", "--resync=1h"];
        Self::run(plane, &command(kubeconfig, &[&serve, more].concat()))
    }

    /// Runs `service`, which must not set a metrics port.
    fn run(plane: &ControlPlane, service: &Command) -> Self {
        let log = plane.path().join(format!("ca-{}.log", fastrand::u32(..)));
        let mut child = Command::new("sh")
            .args(["-c", WATCHDOG])
            .arg(service.get_program())
            .args(service.get_args())
            .env_remove("NAMESPACE")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        let port = line
            .trim()
            .rsplit(':')
            .next()
            .unwrap_or_default()
            .to_owned();
        assert!(!port.is_empty(), "{}", fs::read_to_string(&log).unwrap());
        Self {
            child,
            address: format!("localhost:{port}"),
            log,
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!(
                "--- log of the CA\n{}",
                fs::read_to_string(&self.log).unwrap_or_default()
            );
        }
    }
}

impl Cluster {
    /// Waits until the object exists and `good` returns true.
    #[track_caller]
    fn expect(
        &self,
        namespace: &str,
        kind: &str,
        name: &str,
        good: impl Fn(&Value) -> bool,
    ) -> Value {
        eventually(&format!("{kind} {namespace}/{name}"), || {
            match self.plane.get(namespace, kind, name)? {
                object if good(&object) => Ok(object),
                other => Err(other.to_string()),
            }
        })
    }

    /// Writes a token to a file and returns its path.
    fn token(&self, namespace: &str, account: &str, more: &[&str]) -> String {
        let create = ["-n", namespace, "create", "token", account];
        let token = self.plane.kubectl(&[&create, more].concat());
        let path = self
            .plane
            .path()
            .join(format!("token-{}", fastrand::u64(..)));
        fs::write(&path, token).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn csr(&self, token: &str, more: &[&str]) -> Output {
        let csr = ["csr", "--address", &self.address, "--token", token];
        command(&self.kubeconfig, &[&csr, more].concat())
            .output()
            .unwrap()
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn concurrent_starts_get_the_same_root() {
    // This test has its own control plane, because its root would replace the other tests' root in
    // all namespaces.
    let plane = ControlPlane::start_private();
    plane.namespace("race");
    let admin = plane.kubeconfig();
    let start = || {
        command(&admin, &["--storage-namespace=race", "init"])
            .stdout(Stdio::piped())
            .spawn()
    };
    let secret = || plane.get("race", "secret", "istio-ca-secret").unwrap();
    let starters: Vec<_> = (0..8).map(|_| start().unwrap()).collect();
    let serials: Vec<_> = starters
        .into_iter()
        .map(|starter| json(&starter.wait_with_output().unwrap())["signing"]["serial"].to_string())
        .collect();
    assert!(
        serials.iter().all(|serial| *serial == serials[0]),
        "{serials:?}"
    );
    let first = secret();
    assert_eq!(first["type"], "istio.io/ca-root");
    let keys: Vec<_> = first["data"].as_object().unwrap().keys().collect();
    assert_eq!(
        keys,
        [
            "ca-cert.pem",
            "ca-key.pem",
            "cert-chain.pem",
            "key.pem",
            "root-cert.pem"
        ]
    );

    // A rotation preserves labels that others have added.
    plane.kubectl(&[
        "-n",
        "race",
        "label",
        "secret",
        "istio-ca-secret",
        "theirs=kept",
    ]);
    let rotated = json(
        &command(&admin, &["--storage-namespace=race", "rotate"])
            .output()
            .unwrap(),
    );
    assert_eq!(rotated["roots"].as_array().unwrap().len(), 2);
    assert_eq!(secret()["metadata"]["labels"]["theirs"], "kept");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn roots_reach_all_namespaces_and_edits_are_reverted() {
    let cluster = cluster();
    let map = "istio-ca-root-cert";
    cluster.plane.namespace("roots");
    let good = |map: &Value| {
        map["data"]["root-cert.pem"]
            .as_str()
            .is_some_and(|pem| pem.contains("BEGIN"))
    };
    let first = cluster.expect("roots", "configmap", map, good);
    cluster.expect("kube-system", "configmap", map, good);
    let edit = r#"{"data": {"root-cert.pem": "edited", "theirs": "kept"}}"#;
    cluster.plane.patch("roots", "configmap", map, edit);
    let healed = cluster.expect("roots", "configmap", map, good);
    assert_eq!(
        healed["data"]["root-cert.pem"],
        first["data"]["root-cert.pem"]
    );
    assert_eq!(healed["data"]["theirs"], "kept");
    cluster.plane.delete("roots", "configmap", map);
    cluster.expect("roots", "configmap", map, good);
    for ignored in ["kube-public", "kube-node-lease"] {
        assert!(
            cluster.plane.is_missing(ignored, "configmap", map),
            "{ignored}"
        );
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn istiod_bundle_is_kept_if_it_has_the_renewed_root() {
    let plane = ControlPlane::start_private();
    let kubeconfig = plane.kubeconfig();
    let run = |namespace: &str, verb| {
        json(
            &command(&kubeconfig, &["--storage-namespace", namespace, verb])
                .output()
                .unwrap(),
        );
        let root = r#"-o=go-template={{index .data "ca-cert.pem" | base64decode}}"#;
        plane.kubectl(&["-n", namespace, "get", "secret/istio-ca-secret", root]) + "\n"
    };
    plane.namespace("istio-system");
    let (old, renewed) = (run("istio-system", "init"), run("istio-system", "rotate"));
    let with_foreign = renewed.clone() + &run("default", "init");
    // The CA writes in this order.
    let bundles = [
        ("default", &renewed),
        ("istio-system", &old),
        ("kube-system", &with_foreign),
    ];
    let map = "istio-ca-root-cert";
    for (namespace, bundle) in bundles {
        let patch = serde_json::json!({ "data": { "root-cert.pem": bundle } }).to_string();
        plane.patch(namespace, "configmap", map, &patch);
    }
    let service = Service::start(&plane, &kubeconfig, &[]);
    let cluster = Cluster {
        plane,
        kubeconfig,
        address: service.address.clone(),
        service,
    };
    for (namespace, bundle) in &bundles[1..] {
        cluster.expect(namespace, "configmap", map, |it| {
            it["data"]["root-cert.pem"] != bundle.as_str()
        });
    }
    assert_eq!(
        cluster.plane.get("default", "configmap", map).unwrap()["data"]["root-cert.pem"],
        renewed.as_str()
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn secrets_are_created_and_deleted_with_their_accounts() {
    let cluster = cluster();
    cluster.plane.namespace("accounts");
    cluster.plane.account("accounts", "web");
    let first = cluster.expect("accounts", "secret", "istio.web", |_| true);
    assert_eq!(first["type"], "istio.io/key-and-cert");
    let account = cluster
        .plane
        .get("accounts", "serviceaccount", "web")
        .unwrap();
    assert_eq!(
        first["metadata"]["ownerReferences"][0]["uid"],
        account["metadata"]["uid"]
    );

    // A renewal keeps the owners that others have added.
    let map = cluster.expect("accounts", "configmap", "istio-ca-root-cert", |_| true);
    let other = serde_json::json!({
        "apiVersion": "v1", "kind": "ConfigMap", "name": "istio-ca-root-cert", "uid": map["metadata"]["uid"],
    });
    let owners = serde_json::json!([first["metadata"]["ownerReferences"][0], other]);
    let patch =
        serde_json::json!({"metadata": {"ownerReferences": owners}, "data": {"key.pem": null}});
    cluster
        .plane
        .patch("accounts", "secret", "istio.web", &patch.to_string());
    let has_key = |secret: &Value| secret["data"]["key.pem"].is_string();
    let renewed = cluster.expect("accounts", "secret", "istio.web", has_key);
    assert_eq!(renewed["metadata"]["ownerReferences"], owners);

    cluster.plane.delete("accounts", "secret", "istio.web");
    let again = |secret: &Value| secret["metadata"]["uid"] != first["metadata"]["uid"];
    cluster.expect("accounts", "secret", "istio.web", again);

    cluster.plane.delete("accounts", "serviceaccount", "web");
    eventually("the Secret outlives its account", || {
        cluster.plane.is_missing("accounts", "secret", "istio.web")
    });

    // An unmanaged Secret with the same name is not changed.
    let theirs = [
        "-n",
        "accounts",
        "create",
        "secret",
        "generic",
        "istio.db",
        "--from-literal=a=b",
    ];
    cluster.plane.kubectl(&theirs);
    cluster.plane.account("accounts", "db");
    cluster.plane.account("accounts", "last");
    cluster.expect("accounts", "secret", "istio.last", |_| true);
    assert_eq!(
        cluster.plane.get("accounts", "secret", "istio.db").unwrap()["type"],
        "Opaque"
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn only_tokens_for_the_ca_get_a_certificate() {
    let cluster = cluster();
    cluster.plane.namespace("callers");
    cluster.plane.account("callers", "web");
    let token = cluster.token("callers", "web", &["--audience=istio-ca"]);
    let got = json(&cluster.csr(&token, &[]));
    assert_eq!(
        got["certificate"]["uris"][0],
        "spiffe://cluster.local/ns/callers/sa/web"
    );

    for audience in [
        "--audience=https://kubernetes.default.svc",
        "--audience=vault",
    ] {
        let refused = cluster.csr(&cluster.token("callers", "web", &[audience]), &[]);
        assert_eq!(refused.status.code(), Some(1), "{audience}");
        let message = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(
            message.contains("request authenticate failure"),
            "{message}"
        );
    }
    eventually(
        "the log does not contain the reason",
        || match fs::read_to_string(&cluster.service.log).unwrap() {
            log if log.contains("vault") => Ok(()),
            log => Err(log),
        },
    );
    cluster.plane.delete("callers", "serviceaccount", "web");
    // The API server caches the result of a TokenReview for some seconds.
    let review = serde_json::json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview",
        "spec": { "token": fs::read_to_string(&token).unwrap().trim(), "audiences": ["istio-ca"] },
    });
    eventually("the API server accepts the token", || {
        cluster.plane.create(&review)["status"]["authenticated"] != true
    });
    eventually("a token outlives its account", || {
        match cluster.csr(&token, &[]).status.code() {
            Some(1) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn node_agent_gets_certificates_only_for_its_node() {
    let cluster = cluster();
    let pod = |namespace: &str, account: &str, node: &str| {
        cluster.plane.apply(&format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{ namespace: {namespace}, name: {account} }}\n\
             spec: {{ serviceAccountName: {account}, nodeName: {node}, containers: [{{ name: c, image: i }}] }}\n"
        ));
    };
    for (namespace, account, node) in [
        ("nodes", "agent", "n1"),
        ("near", "web", "n1"),
        ("far", "web", "n2"),
    ] {
        cluster.plane.namespace(namespace);
        cluster.plane.account(namespace, account);
        pod(namespace, account, node);
    }
    let bound = [
        "--audience=istio-ca",
        "--bound-object-kind=Pod",
        "--bound-object-name=agent",
    ];
    let token = cluster.token("nodes", "agent", &bound);
    let near = "spiffe://cluster.local/ns/near/sa/web";
    let got = eventually("the agent is refused", || {
        let output = cluster.csr(&token, &["--impersonate", near]);
        output
            .status
            .success()
            .then(|| json(&output))
            .ok_or("refused".to_owned())
    });
    assert_eq!(got["certificate"]["uris"], serde_json::json!([near]));
    let far = cluster.csr(
        &token,
        &["--impersonate", "spiffe://cluster.local/ns/far/sa/web"],
    );
    assert_eq!(far.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&far.stderr).contains("impersonation"));
    let unbound = cluster.token("nodes", "agent", &["--audience=istio-ca"]);
    assert_eq!(
        cluster
            .csr(&unbound, &["--impersonate", near])
            .status
            .code(),
        Some(1)
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn another_replica_becomes_leader_when_the_leader_stops() {
    let plane = ControlPlane::start_private();
    plane.namespace("istio-system");
    plane.apply(RBAC);
    let kubeconfig = kubeconfig(&plane);
    let holder = || {
        let lease = plane.get("istio-system", "lease", "portcullis-ca-leader");
        lease.map(|mut lease| lease["spec"]["holderIdentity"].take())
    };
    let first = Service::start(&plane, &kubeconfig, &[]);
    let leader = eventually("there is no leader", holder);
    let _second = Service::start(&plane, &kubeconfig, &[]);
    drop(first);
    eventually("there is no new leader", || match holder()? {
        now if now != leader => Ok(()),
        _ => Err("the same".to_owned()),
    });
    plane.namespace("after");
    eventually("the new leader does not write", || {
        plane
            .get("after", "configmap", "istio-ca-root-cert")
            .map(drop)
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn plugged_in_ca_secret_signs_unless_incomplete() {
    let cluster = cluster();
    let admin = cluster.plane.kubeconfig();
    let issued = |namespace: &str| {
        let storage = format!("--storage-namespace={namespace}");
        command(
            &admin,
            &[
                &storage,
                "issue",
                "--spiffe",
                "spiffe://cluster.local/ns/a/sa/b",
            ],
        )
        .output()
        .unwrap()
    };
    let root = cluster
        .plane
        .get("istio-system", "secret", "istio-ca-secret")
        .unwrap();
    let data = |key: &str| root["data"][key].as_str().unwrap().to_owned();
    let (certificate, key) = (data("ca-cert.pem"), data("ca-key.pem"));

    let secret = |namespace: &str, data: &str| {
        cluster.plane.namespace(namespace);
        cluster.plane.apply(&format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{ namespace: {namespace}, name: cacerts }}\ndata: {data}\n"
        ));
    };
    let whole = format!(
        "{{ ca-cert.pem: {certificate}, ca-key.pem: {key}, root-cert.pem: {certificate}, cert-chain.pem: {certificate} }}"
    );
    secret("plugged", &whole);
    let from_plugged = json(&issued("plugged"));
    assert_eq!(
        from_plugged["root_cert"],
        json(&issued("istio-system"))["root_cert"]
    );
    assert!(
        cluster
            .plane
            .is_missing("plugged", "secret", "istio-ca-secret")
    );

    secret(
        "partial",
        &format!("{{ ca-cert.pem: {certificate}, root-cert.pem: {certificate} }}"),
    );
    for command in [
        &["init"][..],
        &["issue", "--spiffe", "spiffe://cluster.local/ns/a/sa/b"],
    ] {
        let output = self::command(
            &admin,
            &[&["--storage-namespace=partial"], command].concat(),
        )
        .output()
        .unwrap();
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(message.contains("ca-key.pem, cert-chain.pem"), "{message}");
    }
    assert!(
        cluster
            .plane
            .is_missing("partial", "secret", "istio-ca-secret")
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_gateway_issues_host_certificates_with_a_plugged_in_ca() {
    let plane = ControlPlane::start_private();
    let authority = Authority::new();
    plane.namespace("istio-system");
    plane.namespace("hosts");
    let [certificate, key] = authority.files();
    let file = |name: &str, content: &str| {
        let path = plane.path().join(name);
        fs::write(&path, content).unwrap();
        format!("--from-file={name}={}", path.display())
    };
    let mut files = ["ca-cert.pem", "cert-chain.pem", "root-cert.pem"]
        .map(|name| file(name, &certificate))
        .to_vec();
    files.push(file("ca-key.pem", &key));
    let mut create = vec![
        "-n",
        "istio-system",
        "create",
        "secret",
        "generic",
        "cacerts",
    ];
    create.extend(files.iter().map(String::as_str));
    plane.kubectl(&create);

    plane.apply(&Backend::start("hosts").manifest("hosts", "web"));
    let asking = |name: &str, host: &str, secret: &str| {
        let annotations = r#"annotations: { portcullis.dev/issue-certificate: "true" }"#;
        let named = format!("name: {name}, {annotations}");
        ingress("hosts", "web", host, secret).replacen("name: web", &named, 1)
    };
    let theirs = authority.issue("theirs.example.com");
    create_secret(&plane, "hosts", "theirs", &theirs);
    plane.apply(&asking("theirs", "theirs.example.com", "theirs"));
    plane.apply(&asking("ours", "ours.example.com", "ours"));
    let gateway = Gateway::start(&plane.kubeconfig(), &["--ca=true", "--ca-port=0"]);
    let served = || match gateway.https(&authority, "ours.example.com")? {
        answer if answer.status == 200 => answer.certificate.ok_or("no certificate".to_owned()),
        answer => Err(format!("{answer:?}")),
    };
    let first = eventually("the host is not served", served);
    gateway.expect_https(&authority, "theirs.example.com", &theirs.certificate);

    plane.delete("hosts", "secret", "ours");
    eventually("the Secret is not re-created", || match served()? {
        now if now != first => Ok(()),
        _ => Err("the old certificate".to_owned()),
    });
    plane.delete("hosts", "ingress", "ours");
    eventually("the Secret outlives the Ingress", || {
        plane.is_missing("hosts", "secret", "ours")
    });
    assert!(
        plane.is_missing("istio-system", "secret", "istio-ca-secret"),
        "no self-signed root"
    );
    let metrics = gateway.admin("/metrics").unwrap().body;
    assert!(
        metrics.contains("\nportcullis_ca_host_certificate_count 2\n"),
        "{metrics}"
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_ca_without_its_secret_waits_for_it_and_changes_nothing() {
    let plane = ControlPlane::start_private();
    plane.namespace("istio-system");
    plane.apply(RBAC);
    let kubeconfig = kubeconfig(&plane);
    let roots = || {
        Some(
            plane
                .get("default", "configmap", "istio-ca-root-cert")
                .ok()?["data"]
                .clone(),
        )
    };
    let service = Service::start(&plane, &kubeconfig, &[]);
    let before = eventually("the roots", roots);
    eventually("the record", || {
        plane.get("istio-system", "configmap", "istio-security")
    });
    drop(service);
    let mut backup = plane
        .get("istio-system", "secret", "istio-ca-secret")
        .unwrap();
    backup["metadata"]
        .as_object_mut()
        .unwrap()
        .retain(|key, _| key == "name" || key == "namespace");
    plane.kubectl(&[
        "-n",
        "istio-system",
        "delete",
        "secret",
        "istio-ca-secret",
        "portcullis-ca-signer",
    ]);

    let service = Service::start(&plane, &kubeconfig, &["--admin-address=127.0.0.1:0"]);
    eventually("the CA waits", || {
        fs::read_to_string(&service.log)
            .unwrap()
            .contains("--replace-root")
    });
    assert!(plane.is_missing("istio-system", "secret", "istio-ca-secret"));
    plane.apply(&backup.to_string());
    plane.kubectl(&["-n", "default", "create", "serviceaccount", "later"]);
    identity(&plane, "default", "later");
    assert_eq!(roots(), Some(before));
}
