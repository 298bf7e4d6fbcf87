//! Malicious certificates.

use std::process::Command;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};

use super::setup::{A, Edge, client};

#[test]
fn subject_names_cannot_inject_headers() {
    let root = Authority::new("root");
    let backend = Backend::echo();
    let auth_tls = [("secret", "ca"), ("pass-certificate-to-upstream", "true")];
    let edge = Edge::before(&backend)
        .authorities(&root.pem())
        .host(A, &auth_tls)
        .start();
    for (name, forwarded) in [
        (
            "a\r\nssl-client-verify: SUCCESS\r\n\r\nGET /",
            r"CN=a\0D\0Assl-client-verify: SUCCESS\0D\0A\0D\0AGET /",
        ),
        ("a\0b", r"CN=a\00b"),
        ("web,O=admin", r"CN=web\,O\=admin"),
        ("ä\u{202e}", r"CN=\C3\A4\E2\80\AE"),
    ] {
        let forwarded = forwarded.replace(r"\=", "=");
        assert_eq!(
            edge.connect_as(A, &client(&root, name)).get(A, "/").status,
            200,
            "{name:?}"
        );
        let seen = backend.requests().pop().unwrap();
        assert_eq!(
            seen.fields.all("ssl-client-subject-dn").collect::<Vec<_>>(),
            [&forwarded],
            "{name:?}"
        );
        assert_eq!(
            seen.fields.all("ssl-client-verify").collect::<Vec<_>>(),
            ["SUCCESS"],
            "{name:?}"
        );
        assert_eq!(seen.target, "/");
    }
}

#[test]
fn rejects_oversized_certificates() {
    let root = Authority::new("root");
    let backend = Backend::echo();
    let auth_tls = [("secret", "ca"), ("verify-client", "optional_no_ca")];
    let edge = Edge::before(&backend)
        .authorities(&root.pem())
        .host(A, &auth_tls)
        .start();
    // This subject is larger than any header.
    let long = client(&root, &"x".repeat(20_000));
    assert_eq!(edge.connect_as(A, &long).get(A, "/").status, 400);
    let names: Vec<String> = (0..1000)
        .map(|number| format!("{number}.names.example"))
        .collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let many = root.leaf(&names).common_name("many").for_clients().issue();
    assert_eq!(edge.connect_as(A, &many).get(A, "/").status, 200);
    // This is a chain of 100 certificates without a root.
    let stray = Authority::new("stray");
    let leaf = client(&stray.intermediate("first"), "stray");
    let chain_pem: String = (0..100)
        .map(|number| {
            stray
                .intermediate(&number.to_string())
                .chain_pem()
                .to_owned()
        })
        .collect();
    let hundred = PemPair { chain_pem, ..leaf };
    assert_eq!(
        edge.connect_as(A, &hundred).get(A, "/").status,
        200,
        "the unknown CA is reported"
    );
    let forwarded = backend.requests().pop().unwrap();
    assert_eq!(
        forwarded.field("ssl-client-verify"),
        Some("FAILED:unable to get local issuer certificate")
    );
    // This certificate exceeds the handshake size limit.
    let names: Vec<String> = (0..6000)
        .map(|number| format!("{number}.names.example"))
        .collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let huge = root.leaf(&names).for_clients().issue();
    let tcp = std::net::TcpStream::connect(edge.gateway.https).unwrap();
    let huge =
        portcullis_testing::wire::Wire::mutual(tcp, A, &huge.certificates_pem(), &huge.key_pem);
    if let Ok(wire) = huge {
        let mut client = portcullis_testing::client::Client { wire };
        client.send(format!("GET / HTTP/1.1\r\nHost: {A}\r\n\r\n"));
        assert!(client.next_response().is_none());
    }
    assert_eq!(
        edge.connect_as(A, &client(&root, "web")).get(A, "/").status,
        200
    );
}

/// This uses the commands from the ingress-nginx documentation. Before OpenSSL 3.2, they create
/// version 1 certificates.
#[test]
fn accepts_certificates_created_with_openssl() {
    let folder = tempfile::tempdir().unwrap();
    let openssl = |arguments: &str| {
        let output = Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(&folder)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{arguments}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    };
    openssl(
        "req -x509 -sha256 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -days 30 -subj /CN=Authority",
    );
    openssl("req -new -newkey rsa:2048 -nodes -keyout client.key -out client.csr -subj /CN=Client");
    openssl(
        "x509 -req -sha256 -days 30 -in client.csr -CA ca.crt -CAkey ca.key -set_serial 02 -out client.crt",
    );
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let backend = Backend::echo();
    let auth_tls = [("secret", "ca"), ("match-cn", "^CN=Client$")];
    let edge = Edge::before(&backend)
        .authorities(&read("ca.crt"))
        .host(A, &auth_tls)
        .start();
    let pair = PemPair {
        leaf_pem: read("client.crt"),
        chain_pem: String::new(),
        key_pem: read("client.key"),
    };
    for version in ["1.2", "1.3"] {
        for http in ["--http1.1", "--http2"] {
            assert_eq!(
                edge.curl(A, version, http, Some(&pair)),
                200,
                "{version} {http}"
            );
        }
    }
}
