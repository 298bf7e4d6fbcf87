//! `portcullis certs export` with prepared states and the local CA. `acme/export.rs` has a real CA.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::PathBuf;
use std::process::{Command, Output};

use portcullis_base::clock::now;
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_issuers::local_ca::LocalCa;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use serde_json::{Map, json};
use tempfile::TempDir;

use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;

const DAY: i64 = 24 * 3600;
const MAIL: &str = "mail.example.com";
const FILES: &str = "mail.example.com --cert crt --key key";

/// A working directory with the state directory `state`.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn with(pair: &PemPair) -> Self {
        let machine = Self::new();
        machine.store(&[(MAIL, pair)]);
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str, mode: u32) {
        fs::write(self.path(name), text).unwrap();
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    fn mode(&self, name: &str) -> u32 {
        self.path(name).metadata().unwrap().mode() & 0o777
    }

    /// Installs `pair` for the server, as another tool would have.
    fn install(&self, pair: &PemPair) {
        self.write("crt", &pair.certificates_pem(), 0o644);
        self.write("key", &pair.key_pem, 0o600);
    }

    fn has(&self, pair: &PemPair) -> bool {
        self.read("crt") + &self.read("key") == pair.parse().to_pem()
    }

    /// Replaces the ACME state.
    fn store(&self, pairs: &[(&str, &PemPair)]) {
        let mut hosts = Map::new();
        for (name, pair) in pairs {
            let pair = pair.parse();
            let certificate = json!({ "pem": pair.to_pem(), "directory": "https://ca.example", "not_after": pair.not_after });
            hosts.insert((*name).into(), json!({ "certificate": certificate }));
        }
        fs::create_dir_all(self.path("state/acme")).unwrap();
        let state = json!({ "hosts": hosts }).to_string();
        self.write("state/acme/state", &state, 0o600);
    }

    fn command(&self, line: &str) -> Command {
        let mut command = portcullis();
        command.args(["certs", "export", "--state-dir", "state"]);
        command.args(line.split(' ')).current_dir(&self.0);
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// Returns everything that the command prints.
    #[track_caller]
    fn export(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    #[track_caller]
    fn assert_fails(&self, line: &str, code: i32, text: &str) {
        let output = self.run(line);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && error.contains(text),
            "{output:?}"
        );
    }
}

#[test]
fn files_change_only_on_renewal_and_keep_their_mode() {
    let ca = Authority::new("root").intermediate("issuing");
    let [first, second] = [(); 2].map(|()| ca.leaf(&[MAIL]).issue());
    let machine = Machine::with(&first);
    let inodes = || ["crt", "key"].map(|name| machine.path(name).metadata().unwrap().ino());

    assert!(machine.export(FILES).starts_with("Wrote crt: "));
    assert!(machine.has(&first));
    assert_eq!([machine.mode("crt"), machine.mode("key")], [0o644, 0o600]);

    let before = inodes();
    assert_eq!(machine.export(FILES), "");
    assert_eq!(inodes(), before);

    for (name, mode) in [("crt", 0o444), ("key", 0o640)] {
        fs::set_permissions(machine.path(name), Permissions::from_mode(mode)).unwrap();
    }
    fs::hard_link(machine.path("key"), machine.path("opened")).unwrap();
    let old_key = machine.read("key");
    machine.store(&[(MAIL, &second)]);
    machine.export(FILES);
    assert!(machine.has(&second));
    assert_eq!([machine.mode("crt"), machine.mode("key")], [0o444, 0o640]);
    assert_eq!(machine.read("opened"), old_key, "it is written in place");

    // A crash between the two renames leaves such a mix.
    fs::remove_file(machine.path("crt")).unwrap();
    machine.write("crt", &first.certificates_pem(), 0o644);
    machine.export(FILES);
    assert!(machine.has(&second));
    assert_eq!(fs::read_dir(&machine.0).unwrap().count(), 4);
}

#[test]
#[ignore = "requires root: cargo xtask test it"]
fn files_keep_their_owner() {
    let ca = Authority::new("root");
    let new = ca.leaf(&[MAIL]).issue();
    let machine = Machine::with(&new);
    machine.install(&ca.leaf(&[MAIL]).issue());
    chown(machine.path("key"), Some(1234), Some(5678)).unwrap();

    machine.export(FILES);
    let key = machine.path("key").metadata().unwrap();
    assert!(machine.has(&new));
    assert_eq!((key.uid(), key.gid()), (1234, 5678));
}

#[test]
fn one_file_starts_with_the_key_of_any_type() {
    for algorithm in [
        KeyPairAlgorithm::EcdsaP256,
        KeyPairAlgorithm::EcdsaP384,
        KeyPairAlgorithm::Rsa,
    ] {
        let ca = Authority::new("root").intermediate("issuing");
        let pair = ca.leaf(&[MAIL]).algorithm(algorithm).issue();
        let machine = Machine::with(&pair);
        machine.export("mail.example.com --pem both");

        let text = machine.read("both");
        assert!(text.lines().next().unwrap().contains("PRIVATE KEY"));
        assert!(text.ends_with(&pair.certificates_pem()));
        assert_eq!(machine.mode("both"), 0o600);
        assert_eq!(machine.export("mail.example.com --pem both"), "");
    }
}

#[test]
fn the_reload_runs_after_a_change_and_until_it_succeeds() {
    let ca = Authority::new("root");
    let machine = Machine::with(&ca.leaf(&[MAIL]).issue());
    let export = |reload: &str| {
        let mut command = machine.command(FILES);
        let output = command.args(["--reload", reload]).output().unwrap();
        output.status.code().unwrap()
    };
    let reload = "cat crt >> loaded";

    assert_eq!([export(reload), export(reload)], [0, 0]);
    let first = machine.read("crt");
    assert_eq!(machine.read("loaded"), first);

    machine.store(&[(MAIL, &ca.leaf(&[MAIL]).issue())]);
    assert_eq!([export("exit 7"), export("exit 7")], [1, 1]);
    assert_eq!([export(reload), export(reload)], [0, 0]);
    assert_eq!(machine.read("loaded"), first + &machine.read("crt"));
}

#[test]
fn worse_certificate_replaces_a_good_one_only_on_request() {
    let ca = Authority::new("root");
    let good = ca.leaf(&[MAIL]).issue();
    let issued_by = |name| Authority::new(name).leaf(&[MAIL]).issue();
    let rsa = ca.leaf(&[MAIL]).algorithm(KeyPairAlgorithm::Rsa).issue();
    let wider = ca.leaf(&[MAIL, "imap.example.com"]).issue();

    for (old, new, reason) in [
        (&good, &issued_by("(STAGING) Pretend"), "staging CA"),
        (&good, &issued_by("other"), "another root"),
        (&rsa, &good, "another key type"),
        (&wider, &good, "does not cover imap.example.com"),
    ] {
        let machine = Machine::with(new);
        machine.install(old);
        machine.assert_fails(FILES, 1, reason);
        assert_eq!(machine.read("key"), old.key_pem);

        machine.export(&format!("{FILES} --force"));
        assert!(machine.has(new), "{reason}");
    }
}

#[test]
fn placeholder_or_expired_certificate_is_always_replaced() {
    let old = Authority::new("old");
    let staging = Authority::new("(STAGING) Pretend").leaf(&[MAIL]).issue();
    for old in [
        old.leaf(&["machine.test"]).self_signed(),
        old.leaf(&[MAIL])
            .valid(now() - 9 * DAY, now() - DAY)
            .issue(),
    ] {
        let machine = Machine::with(&staging);
        machine.install(&old);
        let printed = machine.export(FILES);
        assert!(printed.contains("warning: the certificate of mail.example.com is from a staging"));
        assert!(machine.has(&staging));
    }
}

#[test]
fn a_missed_renewal_is_a_warning_and_then_an_error() {
    let ca = Authority::new("root");
    let valid = |from, to| {
        let leaf = ca.leaf(&[MAIL]);
        leaf.valid(now() + from * DAY, now() + to * DAY).issue()
    };
    let ending = valid(-85, 5);
    let machine = Machine::with(&ending);
    machine.export(FILES);
    assert!(machine.export(FILES).contains("has not renewed it"));

    for (pair, reason) in [(valid(-90, -1), "expired on"), (valid(1, 90), "the clock")] {
        machine.store(&[(MAIL, &pair)]);
        machine.assert_fails(&format!("{FILES} --force"), 1, reason);
        assert!(machine.has(&ending));
    }
}

#[test]
fn name_gets_its_wildcard_unless_its_own_is_as_good() {
    let ca = Authority::new("root");
    let wildcard = ca.leaf(&["*.example.com"]).issue();
    let own = ca.leaf(&[MAIL]).issue();
    let abandoned = ca.leaf(&[MAIL]).valid(now() - 85 * DAY, now() + 5 * DAY);
    let staging = Authority::new("(STAGING) Pretend").leaf(&[MAIL]).issue();

    for (name, stored, expected) in [
        (MAIL, &own, &own),
        (MAIL, &abandoned.issue(), &wildcard),
        (MAIL, &staging, &wildcard),
        ("imap.example.com", &own, &wildcard),
        ("*.example.com", &own, &wildcard),
    ] {
        let machine = Machine::new();
        machine.store(&[(MAIL, stored), ("*.example.com", &wildcard)]);
        machine.export(&format!("{name} --cert crt --key key"));
        assert!(machine.has(expected), "{name}");
        machine.assert_fails("example.com --pem apex", 1, "has no ACME certificate");
    }
}

#[test]
fn mistakes_change_no_file() {
    let pair = Authority::new("root").leaf(&[MAIL]).issue();
    let machine = Machine::with(&pair);
    machine.write("main.cf", "smtpd_tls_security_level = may\n", 0o600);
    machine.write("public", &pair.leaf_pem, 0o644);
    symlink("public", machine.path("link")).unwrap();

    for (flags, code, text) in [
        ("--force", 2, "--cert"),
        ("--cert crt", 2, "--key"),
        ("--pem crt --key key", 2, "cannot be used with"),
        ("--cert crt --key ./crt", 2, "use --pem"),
        ("--pem main.cf", 1, "check the path"),
        ("--pem public", 1, "chmod o="),
        ("--cert link --key key", 1, "symbolic link"),
        ("--pem state", 1, "not a regular file"),
        ("--cert absent/crt --key key", 1, "create the folder absent"),
    ] {
        machine.assert_fails(&format!("{MAIL} {flags}"), code, text);
    }
    machine.write("state/acme/state", "{", 0o600);
    machine.assert_fails(FILES, 1, "is damaged");

    assert_eq!(machine.read("public"), pair.leaf_pem);
    assert_eq!(fs::read_dir(&machine.0).unwrap().count(), 4);
}

#[test]
fn other_keys_and_certificates_are_not_overwritten() {
    let ca = Authority::new("root");
    let machine = Machine::with(&ca.leaf(&[MAIL]).issue());
    let old = ca.leaf(&[MAIL]).issue();
    let parameters = "-----BEGIN DH PARAMETERS-----\nAA==\n-----END DH PARAMETERS-----\n";
    let files = [
        ("ca.crt", ca.pem()),
        ("ca.key", ca.key().serialize_pem()),
        ("ca.pem", ca.pem() + &ca.key().serialize_pem()),
        ("old.crt", old.certificates_pem()),
        (
            "dh.pem",
            format!("{}{}{parameters}", old.key_pem, old.leaf_pem),
        ),
    ];
    for (name, text) in &files {
        machine.write(name, text, 0o600);
    }

    for (flags, text) in [
        ("--cert crt --key ca.key", "ca.key is not the key of crt"),
        ("--cert old.crt --key ca.key", "is not the key of"),
        ("--cert old.crt --key key", "not a certificate with its key"),
        ("--cert ca.crt --key ca.key", "the certificate of a CA"),
        ("--pem ca.pem", "the certificate of a CA"),
        ("--pem ca.key", "not a certificate with its key"),
        ("--pem dh.pem", "DH PARAMETERS"),
        ("--pem -", "name a file"),
    ] {
        machine.assert_fails(&format!("{MAIL} {flags}"), 1, text);
    }
    for (name, text) in &files {
        assert_eq!(machine.read(name), *text, "{name}");
    }
    machine.export(&format!("{MAIL} --pem dh.pem --force"));
}

#[test]
fn the_local_ca_issues_on_request_and_renews_when_due() {
    let machine = Machine::new();
    let line = format!("{FILES} --local-ca");
    machine.assert_fails(&line, 1, "has no local CA");
    let ca = LocalCa::open(&machine.path("state")).unwrap();
    machine.assert_fails(FILES, 1, "add --local-ca");
    machine.assert_fails("mail.com --pem both --local-ca", 1, "only covers names");

    machine.export(&line);
    let verified = Command::new("openssl")
        .args(["verify", "-verify_hostname", MAIL, "-CAfile"])
        .args([ca.root_file.clone(), machine.path("crt")])
        .output()
        .unwrap();
    assert!(verified.status.success(), "{verified:?}");
    assert_eq!(machine.export(&line), "");

    let authority = machine.read("state/local-ca/ca.pem");
    let (root, key) = authority.split_at(authority.rfind("-----BEGIN").unwrap());
    let issuer = rcgen::Issuer::from_ca_cert_pem(root, rcgen::KeyPair::from_pem(key).unwrap());
    let issuer = issuer.unwrap();
    for (age, is_due) in [(59, false), (61, true)] {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = rcgen::CertificateParams::new([MAIL.to_owned()]).unwrap();
        params.not_before = (now() - age * DAY).to_date_time().unwrap();
        params.not_after = (now() + (90 - age) * DAY).to_date_time().unwrap();
        let aged = PemPair {
            leaf_pem: params.signed_by(&key, &issuer).unwrap().pem(),
            chain_pem: String::new(),
            key_pem: key.serialize_pem(),
        };
        machine.install(&aged);
        machine.export(&line);
        assert_eq!(machine.has(&aged), !is_due, "{age} days");
    }

    let other = LocalCa::open(&machine.path("other")).unwrap();
    let foreign = other.issue(&HostPattern::parse(MAIL).unwrap()).unwrap();
    machine.write("both", &foreign.to_pem(), 0o600);
    machine.assert_fails("mail.example.com --pem both --local-ca", 1, "another root");
}

/// Returns an Ingress that only requests a certificate.
pub fn request(namespace: &str, name: &str, host: &str, year: u32) -> String {
    format!(
        "---\napiVersion: networking.k8s.io/v1\nkind: Ingress\n\
         metadata: {{name: {name}, namespace: {namespace}, creationTimestamp: '{year}-01-01T00:00:00Z'}}\n\
         spec: {{tls: [{{hosts: [{host}]}}], rules: [{{host: {host}}}]}}\n"
    )
}

#[test]
fn pathless_rule_requests_a_certificate_by_ownership() {
    let own = Authority::new("own").leaf(&["shop.test"]).issue();
    let shop = Ingress::new("shop", "shop.test")
        .path("Prefix", "/", "web")
        .tls("tls")
        .created("2020-01-01T00:00:00Z");
    let intruder = Ingress::new("intruder", "mail.test")
        .path("Prefix", "/", "web")
        .created("2022-01-01T00:00:00Z");
    let gateway = Setup::new()
        .setting("local-ca: true\nstate-dir: state")
        .secret("tls", &own)
        .ingress(&shop)
        .ingress(&intruder)
        .manifest(request("post", "mail", "mail.test", 2021))
        .manifest(request("guest", "shop", "shop.test", 2021))
        .start();

    eventually("the certificate", || {
        let all = gateway.admin("/api/v1/certificates");
        all.contains("issued:mail.test")
    });
    assert!(
        !gateway
            .admin("/api/v1/certificates")
            .contains("issued:shop")
    );
    assert!(*gateway.tls_client("shop.test").wire.certificate() == *own.parse().leaf());
    assert!(!gateway.reasons().contains(&"EmptyRule".to_owned()));

    gateway.apply("allow-shared-hosts: \"false\"");
    eventually("the exclusion of both guests", || {
        let diagnostics = gateway.api("diagnostics");
        let excluded = diagnostics["diagnostics"].as_array().unwrap().iter();
        let mut namespaces: Vec<_> = excluded
            .filter(|found| found["reason"] == "HostNotOwned")
            .map(|found| found["object"]["namespace"].as_str().unwrap().to_owned())
            .collect();
        namespaces.sort();
        namespaces == ["default", "guest"]
    });
}
