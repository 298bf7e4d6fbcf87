//! Session ticket keys shared by replicas, with OpenSSL as the client.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::openssl::{Handshake, connect};
use serde_json::Value;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;

const HOST: &str = "a.example";
/// The file with the ticket keys.
const KEYS: &str = "4.yaml";
const VERSIONS: [&str; 2] = ["tls1_2", "tls1_3"];

fn key(seed: u8) -> String {
    STANDARD.encode(
        (0..80)
            .map(|at: u8| at.wrapping_mul(29) ^ seed)
            .collect::<Vec<_>>(),
    )
}

fn keys(named: &[(&str, String)]) -> String {
    let data: String = named
        .iter()
        .map(|(name, key)| format!("  {name}: {key}\n"))
        .collect();
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: tickets, namespace: edge}}\n\
         type: portcullis.dev/session-ticket-keys\ndata:\n{data}"
    )
}

fn start(backend: SocketAddr, keys: Option<&str>) -> Gateway {
    let ingress = Ingress::new("a", HOST)
        .path("Prefix", "/", "web")
        .tls("a-tls");
    let pair = Authority::new("test").leaf(&[HOST]).issue();
    let setup = Setup::new()
        .service("web", &[backend])
        .ingress(&ingress)
        .secret("a-tls", &pair);
    let setup = match keys {
        Some(keys) => setup
            .setting("ssl-session-ticket-secret: edge/tickets")
            .manifest(keys),
        None => setup,
    };
    setup.start()
}

/// Returns whether a session from one gateway can be resumed at another.
fn resumes(from: &Gateway, to: &Gateway, version: &str, folder: &Path) -> Handshake {
    let (first, second) = (folder.join("first"), folder.join("second"));
    assert_eq!(
        connect(from.https, HOST, version, None, &first).unwrap(),
        Handshake::Full
    );
    connect(to.https, HOST, version, Some(&first), &second).unwrap()
}

/// Returns the reasons of diagnostics about the Secret.
fn reasons(gateway: &Gateway) -> Vec<String> {
    let answer = gateway.api("diagnostics");
    let found = answer["diagnostics"].as_array().unwrap().iter();
    let found = found.filter(|it| it["object"]["name"] == "tickets");
    found
        .map(|it| it["reason"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn replicas_with_the_same_keys_resume_sessions() {
    let backend = Backend::echo();
    let address = backend.address();
    let folder = tempfile::tempdir().unwrap();
    let secret = keys(&[("2026-01", key(1))]);
    let (one, two) = (start(address, Some(&secret)), start(address, Some(&secret)));
    let alone = start(address, None);
    for version in VERSIONS {
        assert_eq!(
            resumes(&one, &two, version, folder.path()),
            Handshake::Resumed,
            "{version}"
        );
        assert_eq!(
            resumes(&two, &one, version, folder.path()),
            Handshake::Resumed,
            "{version}"
        );
        assert_eq!(
            resumes(&one, &alone, version, folder.path()),
            Handshake::Full,
            "{version}"
        );
        assert_eq!(
            resumes(&alone, &alone, version, folder.path()),
            Handshake::Resumed,
            "{version}"
        );
    }
}

#[test]
fn sessions_expire_after_ssl_session_timeout() {
    let backend = Backend::echo();
    let folder = tempfile::tempdir().unwrap();
    let (session, scratch) = (folder.path().join("session"), folder.path().join("scratch"));
    let gateway = start(backend.address(), None);
    // With TLS 1.2, the OpenSSL client does not check the lifetime.
    let resume = || connect(gateway.https, HOST, "tls1_2", Some(&session), &scratch).unwrap();
    connect(gateway.https, HOST, "tls1_2", None, &session).unwrap();
    assert_eq!(resume(), Handshake::Resumed);
    gateway.set("ssl-session-timeout: 1s");
    eventually("a full handshake", || resume() == Handshake::Full);
}

#[test]
fn key_rotation_keeps_recent_sessions() {
    let backend = Backend::echo();
    let address = backend.address();
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name);
    let gateway = start(address, Some(&keys(&[("2026-01", key(1))])));
    let other = start(address, Some(&keys(&[("2026-02", key(2))])));
    for version in VERSIONS {
        gateway.write(KEYS, &keys(&[("2026-01", key(1))]));
        let (old, new, scratch) = (file("old"), file("new"), file("scratch"));
        let resumed = |from: &Path, at: &Gateway| {
            connect(at.https, HOST, version, Some(from), &scratch).unwrap() == Handshake::Resumed
        };
        eventually("the first key alone", || {
            !resumes_new(&gateway, &other, version, folder.path())
        });
        connect(gateway.https, HOST, version, None, &old).unwrap();

        gateway.write(KEYS, &keys(&[("2026-01", key(1)), ("2026-02", key(2))]));
        eventually("the second key", || {
            resumes_new(&gateway, &other, version, folder.path())
        });
        connect(gateway.https, HOST, version, None, &new).unwrap();
        assert!(
            resumed(&old, &gateway) && resumed(&new, &gateway),
            "{version}"
        );

        gateway.write(KEYS, &keys(&[("2026-02", key(2)), ("2026-03", key(3))]));
        eventually("the end of the first key", || !resumed(&old, &gateway));
        assert!(resumed(&new, &gateway), "{version}");
    }
}

/// Returns whether `to` accepts new tickets issued by `from`.
fn resumes_new(from: &Gateway, to: &Gateway, version: &str, folder: &Path) -> bool {
    resumes(from, to, version, folder) == Handshake::Resumed
}

#[test]
fn an_invalid_secret_keeps_the_last_good_keys() {
    let backend = Backend::echo();
    let address = backend.address();
    let folder = tempfile::tempdir().unwrap();
    let good = keys(&[("2026-01", key(1))]);
    let (gateway, other) = (start(address, Some(&good)), start(address, Some(&good)));
    let resumed = || resumes_new(&gateway, &other, "tls1_3", folder.path());
    assert!(resumed() && reasons(&gateway).is_empty());

    let expect = |reason: &str| {
        eventually(reason, || {
            reasons(&gateway).iter().any(|found| found == reason)
        });
        assert!(resumed(), "after {reason}");
    };
    gateway.write(KEYS, &keys(&[("2026-02", STANDARD.encode([2; 32]))]));
    expect("InvalidTicketKey");
    expect("NoTicketKeys");
    gateway.write(
        KEYS,
        &good.replace("portcullis.dev/session-ticket-keys", "Opaque"),
    );
    expect("WrongSecretType");
    gateway.write(KEYS, "# The keys are removed.\n");
    expect("SecretNotFound");
    gateway.write(KEYS, &good);
    eventually("no diagnostics", || reasons(&gateway).is_empty());

    let log =
        gateway.log() + &gateway.admin("/api/v1/diagnostics") + &gateway.admin("/api/v1/status");
    for secret in [key(1), STANDARD.encode([2; 32])] {
        assert!(!log.contains(&secret[..16]), "a key was printed");
    }
}

#[test]
fn the_command_rotates_keys_in_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tickets.json");
    let run = |secret: &str| {
        let mut command = portcullis();
        command
            .args([
                "tickets", "rotate", "--secret", secret, "--keep", "2", "--file",
            ])
            .arg(&file);
        command.output().unwrap()
    };
    let output = run("edge/tickets");
    assert!(output.status.success(), "{output:?}");
    let manifest: Value = serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
    assert_eq!(manifest["type"], "portcullis.dev/session-ticket-keys");
    let (name, value) = manifest["data"].as_object().unwrap().iter().next().unwrap();
    assert_eq!(STANDARD.decode(value.as_str().unwrap()).unwrap().len(), 80);
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(
        printed.contains(name.as_str()) && !printed.contains(value.as_str().unwrap()),
        "{printed}"
    );

    let refused = run("edge/other");
    assert!(
        !refused.status.success() && refused.stdout.is_empty(),
        "it is another Secret: {refused:?}"
    );
    let check = portcullis().arg("check").arg(&file).output().unwrap();
    assert!(check.status.success(), "{check:?}");
}
