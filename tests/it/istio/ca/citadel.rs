//! Citadel's flags, variables, Secrets and metrics, on a state directory.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_ca::certificate::ParsedCertificate;
use portcullis_ca::renewal::StoredChain;
use portcullis_testing::client::Client;
use portcullis_testing::process::Process;
use portcullis_testing::{eventually, ports};
use serde_json::Value;

use super::{Service, State};
use crate::fixtures::launcher::{PROGRAM, portcullis};

const ROOT: &str = "istio-system/istio-ca-secret";
const WEB: &str = "shop/istio.web";

/// The program under the name `istio_ca`.
struct Citadel {
    _process: Process,
    monitoring: SocketAddr,
}

impl Citadel {
    fn start(state: &State, flags: &str, variables: &[(&str, &str)]) -> Self {
        let [grpc, monitoring] = ports::free_addresses();
        let program = state.path("istio_ca");
        if !program.exists() {
            symlink(PROGRAM, &program).unwrap();
        }
        let mut command = Command::new(program);
        command
            .args([
                "--source=directory",
                "--state-dir=state",
                "--manifests=manifests",
                "--bind-address=127.0.0.1",
            ])
            .args([
                format!("--grpc-port={}", grpc.port()),
                format!("--monitoring-port={}", monitoring.port()),
            ])
            .args(flags.split_whitespace())
            .env_remove("NAMESPACE")
            .envs(variables.iter().copied())
            .current_dir(state.folder.path())
            .stdout(Stdio::null())
            .stderr(fs::File::create(state.path("log")).unwrap());
        let process = Process::spawn(&mut command).logging_to(&state.path("log"));
        eventually("the monitoring port", || {
            std::net::TcpStream::connect(monitoring).is_ok()
        });
        Self {
            _process: process,
            monitoring,
        }
    }

    fn metric(&self, name: &str) -> f64 {
        let text = Client::plain(self.monitoring)
            .get("localhost", "/metrics")
            .text();
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value
            .unwrap_or_else(|| panic!("no {name} in {text}"))
            .parse()
            .unwrap()
    }
}

impl State {
    pub(super) fn with_web() -> Self {
        let state = Self::new();
        fs::create_dir(state.path("manifests")).unwrap();
        state.add_account("shop", "web");
        state
    }

    pub(super) fn add_account(&self, namespace: &str, name: &str) {
        let account =
            format!("kind: ServiceAccount\nmetadata: {{name: {name}, namespace: {namespace}}}\n");
        fs::write(self.path(&format!("manifests/{name}.yaml")), account).unwrap();
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    pub(super) fn secret_path(&self, name: &str) -> std::path::PathBuf {
        self.path(&format!("state/secrets/{name}.json"))
    }

    /// Waits until the Secret exists, and returns it.
    fn secret(&self, name: &str) -> Value {
        eventually(name, || self.secret_path(name).exists());
        serde_json::from_slice(&fs::read(self.secret_path(name)).unwrap()).unwrap()
    }

    /// Reads the Secret once, so that the values are consistent even while the service replaces it.
    pub(super) fn values<const N: usize>(&self, name: &str, keys: [&str; N]) -> [Vec<u8>; N] {
        let secret = self.secret(name);
        keys.map(|key| {
            let encoded = secret["data"][key].as_str().unwrap();
            BASE64_STANDARD.decode(encoded).unwrap()
        })
    }

    fn data(&self, name: &str, key: &str) -> Vec<u8> {
        let [value] = self.values(name, [key]);
        value
    }

    pub(super) fn leaf(&self, name: &str) -> ParsedCertificate {
        let [chain, key] = self.values(name, ["cert-chain.pem", "key.pem"]);
        StoredChain::read(&chain, &key, b"").unwrap().leaf
    }

    fn root(&self) -> ParsedCertificate {
        ParsedCertificate::first_from_pem(&self.data(ROOT, "ca-cert.pem")).unwrap()
    }

    /// Stores a new root in `cacerts` and returns it.
    fn add_cacerts(&self, is_generated: bool) -> ParsedCertificate {
        let other = Self::new();
        other.json(&["init"]);
        let mut secret = other.secret(ROOT);
        secret["metadata"]["name"] = "cacerts".into();
        if is_generated {
            secret["data"]["istio-generated"] = "".into();
        }
        fs::create_dir_all(self.path("state/secrets/istio-system")).unwrap();
        fs::write(self.secret_path("istio-system/cacerts"), secret.to_string()).unwrap();
        other.root()
    }
}

fn hours(certificate: &ParsedCertificate) -> i64 {
    (certificate.not_after - certificate.not_before).whole_hours()
}

#[test]
fn defaults_match_citadel() {
    let state = State::with_web();
    state.add_account("istio-system", "istio-galley-service-account");
    let _citadel = Citadel::start(&state, "--self-signed-ca", &[]);
    assert_eq!(
        (hours(&state.leaf(WEB)), &*state.leaf(WEB).subject_text),
        (2160, "")
    );
    assert!(
        state
            .data(WEB, "key.pem")
            .starts_with(b"-----BEGIN RSA PRIVATE KEY")
    );
    let galley = state.leaf("istio-system/istio.istio-galley-service-account");
    assert_eq!(
        galley.dns_names,
        ["istio-galley.istio-system.svc", "istio-galley.istio-system"]
    );
}

#[test]
fn flags_and_variables_have_their_meaning() {
    let state = State::with_web();
    let flags = "--self-signed-ca=true --workload-cert-ttl=48h0m0s --pkcs8-keys --experimental-dual-use \
                 --append-dns-names=false --custom-dns-names=web.shop:web.example --server-only=false \
                 --sign-ca-certs=false --key-size=4096 --log_as_json --log_output_level=rbac:debug,default:warn";
    let citadel = Citadel::start(
        &state,
        flags,
        &[("CITADEL_SELF_SIGNED_CA_CERT_TTL", "8760h")],
    );
    let leaf = state.leaf(WEB);
    assert_eq!((hours(&leaf), hours(&state.root())), (48, 8760));
    assert_eq!(
        leaf.subject_text,
        "CN=spiffe://cluster.local/ns/shop/sa/web"
    );
    assert!(leaf.dns_names.is_empty());
    assert!(
        state
            .data(WEB, "key.pem")
            .starts_with(b"-----BEGIN PRIVATE KEY")
    );
    eventually("the warning", || {
        state.log().contains("--key-size has no effect")
    });
    assert!(
        state.log().starts_with('{') && !state.log().contains("self-signed CA"),
        "{}",
        state.log()
    );

    drop(citadel);
    state.add_account("shop", "db");
    let _citadel = Citadel::start(
        &state,
        "--self-signed-ca --workload-cert-ttl=48h --secret-cert-ttl=3d",
        &[],
    );
    assert_eq!(hours(&state.leaf("shop/istio.db")), 72);
}

#[test]
fn variables_control_the_renewal_of_the_root() {
    let state = State::with_web();
    // With the two minutes of backdating, 3% of the root's lifetime has passed.
    state.json(&["init", "--ca-ttl=1h"]);
    let first = state.root();
    let early = (
        "CITADEL_SELF_SIGNED_ROOT_CERT_GRACE_PERIOD_PERCENTILE",
        "98",
    );
    let disabled = ("CITADEL_SELF_SIGNED_ROOT_CERT_CHECK_INTERVAL", "-1h");
    let citadel = Citadel::start(&state, "--self-signed-ca", &[early, disabled]);
    assert!(state.leaf(WEB).is_issued_by(&first));
    assert_eq!(state.root(), first);
    drop(citadel);
    let _citadel = Citadel::start(&state, "--self-signed-ca", &[early]);
    eventually("another root", || state.root() != first);
}

#[test]
fn namespaces_can_be_opt_in() {
    let state = State::with_web();
    state.add_account("bank", "db");
    let bank =
        "kind: Namespace\nmetadata: {name: bank, labels: {ca.istio.io/override: \"true\"}}\n";
    fs::write(state.path("manifests/bank.yaml"), bank).unwrap();
    let citadel = Citadel::start(
        &state,
        "--self-signed-ca",
        &[("CITADEL_ENABLE_NAMESPACES_BY_DEFAULT", "false")],
    );
    eventually("a created Secret", || {
        citadel.metric("citadel_secret_controller_secret_created_count") > 0.0
    });
    assert!(state.secret_path("bank/istio.db").exists() && !state.secret_path(WEB).exists());
}

#[test]
fn a_plugged_in_ca_can_have_any_file_names() {
    let (state, other) = (State::with_web(), State::new());
    other.json(&["init"]);
    fs::write(state.path("a.crt"), other.data(ROOT, "ca-cert.pem")).unwrap();
    fs::write(state.path("a.key"), other.data(ROOT, "ca-key.pem")).unwrap();
    let _citadel = Citadel::start(
        &state,
        "--signing-cert=a.crt --signing-key=a.key --root-cert=a.crt --cert-chain=a.crt",
        &[],
    );
    assert!(state.leaf(WEB).is_issued_by(&other.root()));
    assert!(!state.secret_path(ROOT).exists());
}

#[test]
fn unsupported_flags_name_their_replacement() {
    let state = State::new();
    for (flag, advice) in [
        ("--upstream-ca-address=ca.example:8060", "Secret cacerts"),
        ("--sign-ca-certs", "--ca-dir"),
        ("--liveness-probe-path=alive", "/healthz"),
        ("--enable-profiling=true", "perf"),
        ("--log_rotate=log", "standard error"),
        (
            "--self-signed-ca=false",
            "--signing-cert, --signing-key and --root-cert",
        ),
        ("--listened-namespace=shop", "--source kubernetes"),
        ("--server-only", "--grpc-port other than 0"),
    ] {
        // These are the flags of a Citadel Deployment whose image was replaced.
        let flags = [
            "--self-signed-ca",
            "--source=directory",
            "--grpc-port=0",
            "--monitoring-port=0",
            flag,
        ];
        let output = portcullis()
            .args(flags)
            .env_remove("NAMESPACE")
            .current_dir(state.folder.path())
            .output()
            .unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(1) && message.contains(advice),
            "{flag}: {message}"
        );
    }
}

#[test]
fn root_order_is_plugged_in_self_signed_generated() {
    let state = State::with_web();
    let generated = state.add_cacerts(true);
    let service = Service::start(&state, &["--manifests=manifests"]);
    assert!(state.leaf(WEB).is_issued_by(&generated));
    drop(service);
    for command in ["init", "rotate"] {
        assert_eq!(state.json(&[command])["secret"], "istio-system/cacerts");
    }
    assert!(!state.secret_path(ROOT).exists(), "no second root");

    let state = State::with_web();
    state.json(&["init"]);
    state.add_cacerts(true);
    assert_eq!(
        state.json(&["show"])["signing"]["serial"],
        state.root().serial
    );
    let plugged = state.add_cacerts(false);
    assert_eq!(
        state.json(&["show"])["signing"]["serial"],
        state.root().serial,
        "no workload trusts the other"
    );
    fs::write(state.path("company.pem"), plugged.to_pem()).unwrap();
    state.json(&["trust", "company.pem"]);
    let switched = state.json(&["rotate-key", "--force"]);
    assert_eq!(switched["signing"]["serial"], plugged.serial);

    let state = State::with_web();
    state.json(&["init"]);
    let root = state.root();
    fs::write(state.path("company.pem"), state.add_cacerts(false).to_pem()).unwrap();
    let _citadel = Citadel::start(&state, "--self-signed-ca --root-cert=company.pem", &[]);
    assert!(
        state.leaf(WEB).is_issued_by(&root),
        "the flag keeps the root of Citadel"
    );
}

#[test]
fn only_one_process_writes_to_a_state_directory() {
    let state = State::with_web();
    let first = Citadel::start(&state, "--self-signed-ca", &[]);
    let leaf = state.leaf(WEB);
    let second = Citadel::start(
        &state,
        "--self-signed-ca --custom-dns-names=web.shop:web.example",
        &[],
    );
    state.add_account("shop", "db");
    state.secret("shop/istio.db");
    assert_eq!(
        [&first, &second].map(|it| it.metric("portcullis_ca_leader")),
        [1.0, 0.0]
    );
    assert_eq!(state.leaf(WEB), leaf);
    drop(first);
    eventually("a certificate from the new leader", || {
        state.leaf(WEB).dns_names == ["web.example"]
    });
}

#[test]
fn dashboard_and_alert_metrics_keep_their_meaning() {
    let state = State::with_web();
    let citadel = Citadel::start(&state, "--self-signed-ca", &[]);
    let count = |cause| citadel.metric(&format!("citadel_secret_controller_{cause}_cert_count"));
    let counts = || ["svc_acc_created", "secret_deleted", "svc_acc_deleted"].map(count);
    eventually("the created account", || counts() == [1.0, 0.0, 0.0]);
    fs::remove_file(state.secret_path(WEB)).unwrap();
    eventually("the deleted Secret", || counts() == [1.0, 1.0, 0.0]);
    fs::remove_file(state.path("manifests/web.yaml")).unwrap();
    eventually("the deleted account", || counts() == [1.0, 1.0, 1.0]);

    assert_eq!(
        citadel.metric("citadel_secret_controller_csr_err_count"),
        0.0
    );
    let expiry = citadel.metric("citadel_server_citadel_root_cert_expiry_timestamp");
    assert_eq!(expiry, state.root().not_after.unix_timestamp() as f64);
    assert!(
        citadel.metric("process_virtual_memory_bytes")
            > citadel.metric("process_resident_memory_bytes")
    );
    let alerts = include_str!("../../../../config/kubernetes/optional/ca-prometheus-rule.yaml");
    let series = alerts
        .split(['(', ')', '[', ' '])
        .filter(|word| word.contains('_') && *word != "clamp_max");
    for name in series.chain(["process_cpu_seconds_total"]) {
        assert!(citadel.metric(name) >= 0.0, "{name}");
    }
}
