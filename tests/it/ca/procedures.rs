//! The procedures of `docs/ca-trust.md`, while two workloads call each other with mutual TLS.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis::testing::certificates::Authority;
use portcullis::testing::client::Client;
use portcullis::testing::mesh_traffic::{Credentials, Traffic};
use portcullis::testing::process::Process;
use portcullis::testing::{eventually, ports};
use serde_json::{Value, json};

use super::{Service, State};
use crate::launcher::portcullis;

const OWN: &str = "istio-system/istio-ca-secret";
const COPY: &str = "istio-system/portcullis-ca-signer";
const SERVE: &[&str] = &["--manifests=manifests"];

fn read(path: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// `web` reads its Secret for each call, and `db` only in [`Mesh::settle`].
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
        let files = [
            ("ca-cert.pem", signer.pem()),
            ("cert-chain.pem", signer.pem()),
            ("ca-key.pem", signer.key().serialize_pem()),
            ("root-cert.pem", roots.into()),
        ];
        let data: Value = files
            .into_iter()
            .map(|(name, text)| (name, BASE64_STANDARD.encode(text)))
            .collect();
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "cacerts"}, "data": data});
        fs::write(self.state.path("draft"), secret.to_string()).unwrap();
        fs::rename(
            self.state.path("draft"),
            self.state.secret_path("istio-system/cacerts"),
        )
        .unwrap();
    }
}

#[test]
fn the_move_to_the_root_of_a_company_loses_no_call() {
    let ((mesh, service), root) = (Mesh::start(), Authority::new("company"));
    let (signer, old) = (root.intermediate("mesh"), mesh.credentials("web").roots);
    let signs = |it: &Credentials| it.chain.matches("BEGIN").count() == 2;

    // Too early, and with a restart.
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
    mesh.state.json(&["rotate-key", "--settle=0s"]);
    mesh.settle("the old root is gone", |it| !it.roots.contains(&old));
}

#[test]
fn a_root_that_is_replaced_at_once_loses_no_call_although_the_ca_restarts_in_each_phase() {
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
fn starting_anew_takes_the_fingerprint_of_the_old_root() {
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

    // Whoever discards a key need not know of its copy.
    fs::write(state.secret_path(COPY), copy).unwrap();
    state.json(&["init", "--replace-root", &fingerprint]);
    let _service = Service::start(&state, SERVE);
    eventually("the new root", || {
        roots().is_some_and(|roots| !roots.contains(&old))
    });
}
