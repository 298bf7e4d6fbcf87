//! The procedures in `docs/ca-trust.md`, while two workloads call each other with mutual TLS.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::mesh_traffic::{Credentials, Traffic};
use portcullis_testing::process::Process;
use portcullis_testing::{eventually, ports};
use serde_json::{Value, json};

use super::{Service, State};
use crate::fixtures::launcher::portcullis;

const OWN: &str = "istio-system/istio-ca-secret";
const COPY: &str = "istio-system/portcullis-ca-signer";
const SERVE: &[&str] = &["--manifests=manifests"];

fn read(path: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Two workloads: `web` reads its Secret for each call, and `db` only in [`Mesh::settle`].
struct Mesh {
    state: State,
    db: Arc<Mutex<Credentials>>,
    traffic: Traffic,
}

impl Mesh {
    fn start() -> (Self, Service) {
        let state = State::with_web();
        state.add_account("shop", "db");
        let service = Service::start(&state, SERVE);
        let [web, db] = ["web", "db"].map(|name| state.secret_path(&format!("shop/istio.{name}")));
        eventually("the Secrets", || web.exists() && db.exists());
        let db = Arc::new(Mutex::new(Credentials::of_secret(&read(&db).unwrap())));
        let late = db.clone();
        let traffic = Traffic::start(move || {
            [
                Credentials::of_secret(&read(&web).unwrap()),
                late.lock().unwrap().clone(),
            ]
        });
        (Self { state, db, traffic }, service)
    }

    fn credentials(&self, name: &str) -> Credentials {
        Credentials::of_secret(
            &read(&self.state.secret_path(&format!("shop/istio.{name}"))).unwrap(),
        )
    }

    fn settle(&self, what: &str, has_arrived: impl Fn(&Credentials) -> bool) {
        eventually(what, || {
            ["web", "db"]
                .iter()
                .all(|name| has_arrived(&self.credentials(name)))
        });
        self.traffic.continues();
        *self.db.lock().unwrap() = self.credentials("db");
        self.traffic.continues();
    }

    fn plug(&self, signer: &Authority, roots: &str) {
        self.state.plug(signer, roots, "");
    }
}

impl State {
    fn plug(&self, signer: &Authority, roots: &str, revocation_lists: &str) {
        let files = [
            ("ca-cert.pem", signer.pem()),
            ("cert-chain.pem", signer.pem()),
            ("ca-key.pem", signer.key().serialize_pem()),
            ("root-cert.pem", roots.into()),
            ("ca-crl.pem", revocation_lists.into()),
        ];
        let data: Value = files
            .into_iter()
            .map(|(name, text)| (name, BASE64_STANDARD.encode(text)))
            .collect();
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "cacerts"}, "data": data});
        fs::write(self.path("draft"), secret.to_string()).unwrap();
        fs::rename(self.path("draft"), self.secret_path("istio-system/cacerts")).unwrap();
    }

    /// Starts a CA that signs with `signer`, and issues a certificate into the folder `leaked`.
    fn before_a_leak(signer: &Authority, root: &Authority) -> (Self, Service) {
        let state = Self::with_web();
        fs::create_dir_all(state.path("state/secrets/istio-system")).unwrap();
        state.plug(signer, &root.pem(), "");
        let service = Service::start(&state, SERVE);
        eventually("the Secret", || {
            state.secret_path("shop/istio.web").exists()
        });

        state.issue_to("leaked");
        assert!(state.renews("leaked", &service));
        (state, service)
    }

    fn issue_to(&self, folder: &str) {
        let web = "spiffe://cluster.local/ns/shop/sa/web";
        self.json(&["issue", "--spiffe", web, "--out", folder]);
    }

    fn renews(&self, folder: &str, service: &Service) -> bool {
        let renewal = self.run(&[
            "csr",
            &format!("--address={}", service.address),
            &format!("--client-cert={folder}/cert-chain.pem"),
            &format!("--client-key={folder}/key.pem"),
            "--out=renewed",
        ]);
        renewal.status.success()
    }

    /// Waits until the CA renews a new certificate, but not the one in the folder `leaked`.
    fn expect_lockout(&self, service: &Service) {
        self.issue_to("fresh");
        eventually("the lockout", || {
            self.renews("fresh", service) && !self.renews("leaked", service)
        });
    }
}

#[test]
fn move_to_a_company_root_loses_no_call() {
    let ((mesh, service), root) = (Mesh::start(), Authority::new("company"));
    let (signer, old) = (root.intermediate("mesh"), mesh.credentials("web").roots);
    let signs = |it: &Credentials| it.chain.matches("BEGIN").count() == 2;

    // The new CA is plugged in too early, and with a restart.
    mesh.plug(&signer, &(old.clone() + &root.pem()));
    drop(service);
    let _service = Service::start(&mesh.state, SERVE);
    assert!(
        mesh.state.json(&["show"])["warnings"]
            .to_string()
            .contains("ca trust")
    );
    mesh.settle("nothing changes", |it| !signs(it));
    fs::remove_file(mesh.state.secret_path("istio-system/cacerts")).unwrap();

    fs::write(mesh.state.path("company.pem"), root.pem()).unwrap();
    mesh.state.json(&["trust", "company.pem"]);
    mesh.settle("both roots", |it| it.roots.matches("BEGIN").count() == 2);
    mesh.plug(&signer, &(old.clone() + &root.pem()));
    mesh.settle("the new signer", signs);
    mesh.plug(&signer, &root.pem());
    mesh.settle("the old root is gone", |it| !it.roots.contains(&old));
}

#[test]
fn immediate_root_replacement_with_restarts_loses_no_call() {
    let (mesh, service) = Mesh::start();
    let [first, second] = ["first", "second"].map(Authority::new);
    let move_to = |root: &Authority, mut service: Service| {
        let (signer, old) = (root.intermediate("mesh"), mesh.credentials("web").roots);
        let signs = |it: &Credentials| it.chain.contains(&signer.pem());
        fs::write(mesh.state.path("root.pem"), root.pem()).unwrap();
        mesh.plug(&signer, &root.pem());

        for (command, expected) in [
            (&["show"][..], [true, false, false]),
            (&["trust", "root.pem"], [true, true, false]),
            (&["rotate-key", "--settle=0s"], [true, true, true]),
            (&["rotate-key", "--settle=0s"], [false, true, true]),
        ] {
            drop(service);
            mesh.state.json(command);
            service = Service::start(&mesh.state, SERVE);
            mesh.settle(command[0], |it| {
                [
                    it.roots.contains(&old),
                    it.roots.contains(&root.pem()),
                    signs(it),
                ] == expected
            });
        }
        service
    };

    move_to(&second, move_to(&first, service));
}

#[test]
fn a_root_change_without_the_old_key_loses_no_call() {
    let ((mesh, service), root) = (Mesh::start(), Authority::new("company"));
    let (signer, before) = (root.intermediate("mesh"), mesh.credentials("web"));
    drop(service);
    for secret in [OWN, COPY] {
        fs::remove_file(mesh.state.secret_path(secret)).unwrap();
    }
    mesh.plug(&signer, &root.pem());
    fs::write(mesh.state.path("root.pem"), root.pem()).unwrap();
    mesh.state.json(&["trust", "root.pem"]);

    let [admin] = ports::free_addresses();
    let admin_address = format!("--admin-address={admin}");
    let _service = Service::start(&mesh.state, &[SERVE, &[&admin_address]].concat());
    let readiness = || Client::plain(admin).get("localhost", "/readyz").status;
    mesh.settle("both roots", |it| it.roots.contains(&root.pem()));
    assert_eq!(mesh.credentials("web").chain, before.chain);
    assert_eq!(readiness(), 503);
    let issue = ["issue", "--spiffe", "spiffe://cluster.local/ns/shop/sa/web"];
    assert_eq!(mesh.state.code(&issue), 1);

    mesh.state.json(&["rotate-key", "--settle=0s"]);
    mesh.settle("the new signer", |it| it.chain.contains(&signer.pem()));
    eventually("readiness", || readiness() == 200);
}

#[test]
fn a_leaked_root_is_replaced_without_a_wait() {
    replace_a_leaked_root(false);
}

#[test]
fn leaked_root_is_replaced_by_an_already_trusted_one() {
    replace_a_leaked_root(true);
}

fn replace_a_leaked_root(is_new_root_trusted: bool) {
    let [leaked, new] = ["leaked", "new"].map(Authority::new);
    let signer = leaked.intermediate("mesh 1");
    let (state, service) = State::before_a_leak(&signer, &leaked);
    let next_phase = || {
        eventually("the next phase", || {
            state.code(&["rotate-key", "--settle", "0s"]) == 0
        });
    };

    fs::write(state.path("new-root.pem"), new.pem()).unwrap();
    if is_new_root_trusted {
        state.plug(&signer, &(leaked.pem() + &new.pem()), "");
        let removed = state.json(&["trust", "--remove", "new-root.pem"]);
        assert!(removed["list"].to_string().contains("retired"), "{removed}");
    }

    state.plug(&new.intermediate("mesh 2"), &new.pem(), "");
    state.json(&["trust", "new-root.pem"]);
    next_phase();
    state.expect_lockout(&service);

    assert_eq!(state.code(&["verify", "leaked/cert-chain.pem"]), 0);
    next_phase();
    assert_eq!(state.code(&["verify", "leaked/cert-chain.pem"]), 1);
}

#[test]
fn phase_3_succeeds_once_after_files_retire_the_root() {
    let [old, new] = ["old", "new"].map(Authority::new);
    let (first, second) = (old.intermediate("mesh 1"), new.intermediate("mesh 2"));
    let (state, _service) = State::before_a_leak(&first, &old);
    let both = old.pem() + &new.pem();
    for (signer, roots) in [(&first, &both), (&second, &both), (&second, &new.pem())] {
        state.plug(signer, roots, "");
        eventually("the edit", || {
            let secret = read(&state.secret_path("shop/istio.web")).unwrap();
            let web = Credentials::of_secret(&secret);
            web.chain.contains(&signer.pem()) && web.roots.len() == roots.len()
        });
    }

    let warnings = state.json(&["rotate-key"])["warnings"].to_string();
    assert!(warnings.contains("already retired"), "{warnings}");
    assert_eq!(state.code(&["rotate-key"]), 1);
}

#[test]
fn a_leaked_intermediate_is_valid_until_it_is_revoked() {
    let root = Authority::new("company");
    let (state, service) = State::before_a_leak(&root.intermediate_with_serial("mesh 1", 7), &root);
    let new = root.intermediate("mesh 2");

    state.plug(&new, &root.pem(), "");
    assert_eq!(state.code(&["verify", "leaked/cert-chain.pem"]), 0);
    let advice = String::from_utf8(state.run(&["rotate-key"]).stderr).unwrap();
    assert!(advice.contains("until you revoke it"), "{advice}");

    let of_root = root.revocation_list(&[7]);
    state.plug(
        &new,
        &root.pem(),
        &(of_root.clone() + &new.revocation_list(&[])),
    );
    state.expect_lockout(&service);
    assert_eq!(state.code(&["verify", "leaked/cert-chain.pem"]), 1);

    // ztunnel mounts this ConfigMap.
    let map = state.path("state/configmaps/istio-system/istio-ca-crl.json");
    eventually("the published list", || {
        let map = read(&map).unwrap_or_default();
        let lists = map["data"]["ca-crl.pem"].as_str();
        lists.is_some_and(|lists| lists.contains(&of_root))
    });
}

#[test]
fn a_key_from_files_is_copied_only_on_request() {
    let (state, root) = (State::with_web(), Authority::new("company"));
    fs::create_dir(state.path("own")).unwrap();
    fs::write(state.path("own/tls.key"), root.key().serialize_pem()).unwrap();
    for name in ["own/tls.crt", "own/ca.crt"] {
        fs::write(state.path(name), root.pem()).unwrap();
    }

    for (flags, is_copied) in [
        (&["--key-copy"][..], true),
        (&[], false),
        (&["--key-copy=true", "--no-key-copy=false"], true),
        (&["--no-key-copy"], false),
    ] {
        let _service = Service::start(&state, &[SERVE, &["--ca-dir=own"], flags].concat());
        eventually("the content of the copy", || {
            read(&state.secret_path(COPY))
                .is_some_and(|copy| copy["data"]["secret.json"].is_string() == is_copied)
        });
        // The list is written after the copy. Without it, the commands below would find no CA.
        eventually("the list of roots", || {
            state
                .path("state/configmaps/istio-system/istio-security.json")
                .exists()
        });
    }

    // Without the copy, a command finds the key only in the files.
    for command in [
        &["show"][..],
        &["rotate-key"],
        &["trust", "own/ca.crt"],
        &["verify", "own/tls.crt"],
    ] {
        let advice = String::from_utf8(state.run(command).stderr).unwrap();
        assert!(advice.contains("with --ca-dir"), "{advice}");
    }
}

#[test]
fn verify_applies_the_revocation_lists() {
    let (state, root) = (State::new(), Authority::new("company"));
    let leaf = root
        .workload("spiffe://cluster.local/ns/a/sa/b")
        .serial(7)
        .issue();
    fs::write(state.path("leaf.pem"), leaf.certificates_pem()).unwrap();
    fs::create_dir(state.path("own")).unwrap();
    for (serial, code) in [(8, 0), (7, 1)] {
        let (key, list) = (root.key().serialize_pem(), root.revocation_list(&[serial]));
        for (name, text) in [
            ("tls.crt", root.pem()),
            ("ca.crt", root.pem()),
            ("tls.key", key),
            ("ca.crl", list),
        ] {
            fs::write(state.path("own").join(name), text).unwrap();
        }
        assert_eq!(state.code(&["verify", "leaf.pem", "--ca-dir=own"]), code);
    }
}

#[test]
fn a_loss_and_the_restore_of_an_earlier_backup_lose_no_call() {
    let (mesh, service) = Mesh::start();
    let (backup, first) = (
        fs::read(mesh.state.secret_path(OWN)).unwrap(),
        mesh.credentials("web"),
    );
    mesh.state.json(&["rotate-key"]);
    mesh.settle("the next root", |it| it.roots != first.roots);
    let before = ["web", "db"].map(|name| mesh.credentials(name).chain);
    mesh.state.json(&["rotate-key", "--settle=0s"]);
    mesh.settle("the next key", |it| !before.contains(&it.chain));

    drop(service);
    for secret in [OWN, COPY] {
        fs::remove_file(mesh.state.secret_path(secret)).unwrap();
    }
    let [admin] = ports::free_addresses();
    let mut command = portcullis();
    command.args([
        "ca",
        "--state-dir=state",
        "serve",
        "--grpc-address=127.0.0.1:0",
        &format!("--admin-address={admin}"),
    ]);
    let _process = Process::spawn_with_log(
        command
            .args(SERVE)
            .current_dir(mesh.state.path(""))
            .stdout(Stdio::null()),
    );
    eventually("the admin port", || {
        std::net::TcpStream::connect(admin).is_ok()
    });
    let get = |path| Client::plain(admin).get("localhost", path);
    eventually("the CA waits", || {
        get("/metrics").text().contains("portcullis_ca_waiting 1")
    });
    assert_eq!(
        ["/healthz", "/readyz"].map(|path| get(path).status),
        [200, 503]
    );
    assert_eq!(mesh.state.code(&["init"]), 1);
    mesh.traffic.continues();

    let before = ["web", "db"].map(|name| mesh.credentials(name).chain);
    fs::write(mesh.state.secret_path(OWN), backup).unwrap();
    mesh.settle("the restored key", |it| !before.contains(&it.chain));
    assert_eq!(
        (
            get("/readyz").status,
            mesh.credentials("web").roots.matches("BEGIN").count()
        ),
        (200, 2)
    );
}

#[test]
fn starting_over_requires_the_old_root_fingerprint() {
    let state = State::with_web();
    let service = Service::start(&state, SERVE);
    let roots =
        || read(&state.secret_path("shop/istio.web")).map(|it| Credentials::of_secret(&it).roots);
    let old = eventually("the Secret", roots);
    let fingerprint = state.json(&["show"])["roots"][0]["fingerprint"]
        .as_str()
        .unwrap()
        .to_owned();
    drop(service);
    fs::remove_file(state.secret_path(OWN)).unwrap();
    let copy = fs::read(state.secret_path(COPY)).unwrap();
    fs::remove_file(state.secret_path(COPY)).unwrap();
    let refused = state.run(&["init", "--replace-root", &"0".repeat(64)]);
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains(&fingerprint)
            && !state.secret_path(OWN).exists()
    );

    // An operator who discards a key may not know about its copy.
    fs::write(state.secret_path(COPY), copy).unwrap();
    state.json(&["init", "--replace-root", &fingerprint]);
    let _service = Service::start(&state, SERVE);
    eventually("the new root", || {
        roots().is_some_and(|roots| !roots.contains(&old))
    });
}
