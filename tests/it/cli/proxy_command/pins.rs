//! `--target-fingerprint`.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::Arc;

use portcullis_base::clock::now;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::{eventually, ports};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::{Home, curl};

/// Returns a certificate that is expired and has no name.
fn appliance() -> PemPair {
    let leaf = Authority::new("unused");
    let leaf = leaf.leaf(&[]).valid(now() - 7200, now() - 3600);
    leaf.self_signed()
}

fn fingerprint(home: &Home, pair: &PemPair) -> String {
    fs::write(home.path("leaf.crt"), &pair.leaf_pem).unwrap();
    let output = Command::new("openssl")
        .args(["x509", "-noout", "-fingerprint", "-sha256", "-in"])
        .arg(home.path("leaf.crt"))
        .output()
        .unwrap();
    let line = String::from_utf8(output.stdout).unwrap();
    line.trim().split_once('=').unwrap().1.to_owned()
}

/// Starts a server that answers the first request, with the certificates in `shown` and the key of
/// `signer`.
fn server(shown: &[&PemPair], signer: &PemPair) -> SocketAddr {
    let chain = shown.iter().map(|pair| pair.parse().leaf().to_vec().into());
    let pair = CertifiedKey::new(chain.collect(), signer.parse().certified.key.clone());
    let config = ServerConfig::builder_with_provider(portcullis_certs::crypto::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let connection = ServerConnection::new(config.into()).unwrap();
        let mut stream = StreamOwned::new(connection, listener.accept().unwrap().0);
        if stream.read(&mut [0; 4096]).is_ok() {
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        }
    });
    address
}

/// Starts `proxy` with `words`. Returns it with the HTTPS port and the admin port.
fn start(home: &Home, words: &str) -> (impl Sized + use<>, u16, u16) {
    let [http, https, admin] = ports::free();
    let line =
        format!("proxy {words} --http-port={http} --https-port={https} --admin-port={admin}");
    let proxy = home.spawn(&line, "log");
    eventually("the start", || {
        curl(&home.root(), "unknown.test", https).contains("(60)")
    });
    (proxy, https, admin)
}

fn wait_for_advice(home: &Home, admin: u16, advice: &str, fingerprint: &str) {
    eventually("the advice", || {
        let output = home.run(&format!("problems --admin 127.0.0.1:{admin}"), "");
        String::from_utf8(output.stdout).unwrap().contains(advice)
    });
    eventually("the fingerprint in the log", || {
        let log = fs::read_to_string(home.path("log")).unwrap();
        log.contains(fingerprint)
    });
}

#[test]
fn only_the_holder_of_a_pinned_certificate_gets_requests() {
    let home = Home::new();
    let [first, second, other] = [(); 3].map(|()| appliance());
    let refused = Backend::secured_echo(&other);
    let targets = [
        ("first.test", server(&[&first], &first), "200"),
        ("second.test", server(&[&second], &second), "200"),
        ("other.test", refused.address(), "502"),
        ("copy.test", server(&[&first], &other), "502"),
        ("chain.test", server(&[&other, &first], &other), "502"),
    ];

    let plain = fingerprint(&home, &second).replace(':', "").to_lowercase();
    let mut words = format!(
        "--target-fingerprint {} --target-fingerprint {plain}",
        fingerprint(&home, &first)
    );
    for (host, address, _) in &targets {
        words += &format!(" {host} https://{address}");
    }
    let (_proxy, https, admin) = start(&home, &words);

    for (host, _, status) in targets {
        assert_eq!(curl(&home.root(), host, https), status, "{host}");
    }
    assert!(refused.requests().is_empty());
    let seen = fingerprint(&home, &other);
    wait_for_advice(
        &home,
        admin,
        "pass the new fingerprint to --target-fingerprint",
        &seen,
    );
}

#[test]
fn ca_file_rejects_expired_or_nameless_and_suggests_a_pin() {
    let home = Home::new();
    let expired = appliance();
    let nameless = Authority::new("unused").leaf(&[]).self_signed();
    fs::write(
        home.path("both.crt"),
        expired.certificates_pem() + &nameless.leaf_pem,
    )
    .unwrap();
    let backends = [&expired, &nameless].map(Backend::secured_echo);
    let words = format!(
        "--target-ca both.crt a.test https://{} b.test https://{}",
        backends[0].address(),
        backends[1].address()
    );
    let (_proxy, https, admin) = start(&home, &words);

    for (host, pair, advice) in [
        ("a.test", &expired, "Replace the certificate, or pin it"),
        ("b.test", &nameless, "If none is a host name, pin it"),
    ] {
        assert_eq!(curl(&home.root(), host, https), "502");
        wait_for_advice(&home, admin, advice, &fingerprint(&home, pair));
    }
}

#[test]
fn saved_pin_follows_edits_and_fails_closed_if_invalid() {
    let (home, pair) = (Home::new(), appliance());
    let backend = Backend::secured_echo(&pair);
    let pin = fingerprint(&home, &pair);
    let flags = format!("--target-fingerprint {pin} --save site/a.yaml");
    home.run(
        &format!("proxy a.test https://{} {flags}", backend.address()),
        "",
    );
    let saved = fs::read_to_string(home.path("site/a.yaml")).unwrap();
    let gateway = home.start("serve site --local-ca");

    // The first case leaves a connection and a TLS session that the others must not use.
    for (manifest, status) in [
        (saved.clone(), "200"),
        (saved.replace(&pin, &"0".repeat(64)), "502"),
        (saved.replace(&pin, &pin[3..]), "503"),
        (saved.clone(), "200"),
        (saved.replace("ssl-fingerprint", "ssl-fingerprnt"), "503"),
    ] {
        fs::write(home.path("next"), manifest).unwrap();
        fs::rename(home.path("next"), home.path("site/a.yaml")).unwrap();
        eventually(status, || {
            curl(&home.root(), "a.test", gateway.https) == status
        });
    }
}

#[test]
fn unusable_pins_are_wrong_usage() {
    let home = Home::new();
    let zeros = |count| format!("--target-fingerprint {}", "0".repeat(count));
    for (target, flags, expected) in [
        ("https://b.test", zeros(62), "64 hexadecimal digits"),
        ("https://b.test", zeros(66), "64 hexadecimal digits"),
        ("3000", zeros(64), "require a target with https://"),
        (
            "https://b.test",
            zeros(64) + " --target-ca a",
            "cannot be used with",
        ),
    ] {
        let output = home.run(&format!("proxy a.test {target} {flags} --save a.yaml"), "");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && error.contains(expected),
            "{output:?}"
        );
    }
}
