//! Counts of the TLS parameters that clients negotiate, and the certificates that they can get. The
//! `openssl s_client` options leave the gateway no choice, so they are the expected result.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Arc;

use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::hellos::{COMMON_CLIENTS, GroupChoice, assert_one_hello};
use portcullis_testing::wire::client_config_with;
use quinn::crypto::rustls::QuicClientConfig;
use rustls::NamedGroup;
use rustls::ProtocolVersion::{TLSv1_2, TLSv1_3};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use serde_json::{Value, json};

use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, secret};
use crate::protocols::http3::client::{Http3, config};

const OF_INGRESS: &str = "shop.example";
const OF_LISTENER: &str = "app.edge.example";
const OF_TLS_ROUTE: &str = "db.example";
const NAMES: [&str; 3] = [OF_INGRESS, "*.edge.example", OF_TLS_ROUTE];

const EDGE: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portcullis}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: portcullis
  listeners:
  - {name: https, protocol: HTTPS, port: 443, hostname: '*.edge.example', tls: &tls {certificateRefs: [{name: ecdsa}, {name: rsa}]}}
  - {name: tls, protocol: TLS, port: 443, hostname: db.example, tls: *tls}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: app}
spec: {parentRefs: [{name: edge, sectionName: https}], rules: [{backendRefs: [{name: web, port: 80}]}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: db}
spec: {parentRefs: [{name: edge, sectionName: tls}], hostnames: [db.example], rules: [{backendRefs: [{name: web, port: 80}]}]}
";

/// Returns the Ingress for [`OF_INGRESS`], with a `tls` entry for each Secret.
fn shop(secrets: &[&str]) -> String {
    let ingress = Ingress::new("shop", OF_INGRESS)
        .path("Prefix", "/", "web")
        .annotation("configuration-snippet", "return 200 curve=$ssl_curve.;");
    let entry = |name| json!({"hosts": [OF_INGRESS], "secretName": name});
    let tls: Value = secrets.iter().map(entry).collect();
    format!("{}  tls: {tls}\n", ingress.yaml())
}

fn certificate(name: &str, algorithm: KeyPairAlgorithm) -> String {
    let authority = Authority::new("test");
    secret(name, &authority.leaf(&NAMES).algorithm(algorithm).issue())
}

/// Starts a gateway on which each of [`NAMES`] has an ECDSA and an RSA certificate.
fn start(web: &Backend) -> Gateway {
    Setup::new()
        .workers(2)
        .setting("use-http3: true")
        .service("web", &[web.address()])
        .named(
            "ecdsa.yaml",
            &certificate("ecdsa", KeyPairAlgorithm::EcdsaP256),
        )
        .named("rsa.yaml", &certificate("rsa", KeyPairAlgorithm::Rsa))
        .named("shop.yaml", &shop(&["ecdsa", "rsa"]))
        .named("edge.yaml", EDGE)
        .start()
}

/// Sends a request and returns the response, by which time the handshake has been counted.
fn visit(gateway: &Gateway, name: &str, options: &str) -> String {
    let mut openssl = Command::new("openssl")
        .current_dir(gateway.path(""))
        .args(["s_client", "-quiet", "-servername", name, "-connect"])
        .arg(gateway.https.to_string())
        .args(options.split_whitespace())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let request = format!("GET / HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n");
    // After a failed handshake, the pipe may be closed.
    let _ = openssl.stdin.take().unwrap().write_all(request.as_bytes());
    String::from_utf8(openssl.wait_with_output().unwrap().stdout).unwrap()
}

/// Returns each host's counts, without their times.
fn counts(gateway: &Gateway) -> BTreeMap<String, Value> {
    let (code, json, errors) = run_against(gateway, &["handshakes", "--output", "json"]);
    assert_eq!(code, 0, "{errors}");
    let answer: Value = serde_json::from_str(&json).unwrap();

    let mut all = BTreeMap::new();
    for mut row in answer["hosts"].as_array().unwrap().clone() {
        let host = row.as_object_mut().unwrap().remove("host").unwrap();
        for kind in ["versions", "cipher_suites", "groups", "key_types"] {
            for usage in row[kind].as_object_mut().unwrap().values_mut() {
                assert!(usage["last"].as_str() >= answer["since"].as_str(), "{json}");
                *usage = usage["count"].take();
            }
        }
        all.insert(host.as_str().unwrap().to_owned(), row);
    }
    all
}

/// Returns each host's number of handshakes, as `HOST COUNT`.
fn handshakes(gateway: &Gateway) -> Vec<String> {
    let all = counts(gateway).into_iter();
    all.map(|(host, counts)| format!("{host} {}", counts["handshakes"]))
        .collect()
}

fn series(gateway: &Gateway) -> Vec<String> {
    let is_negotiated = |line: &&str| {
        ["versions", "cipher_suites", "groups", "key_types"]
            .iter()
            .any(|kind| line.starts_with(&format!("portcullis_tls_{kind}_total")))
    };
    let metrics = gateway.admin("/metrics");
    let lines = metrics.lines().filter(is_negotiated);
    let mut series: Vec<_> = lines.map(str::to_owned).collect();
    series.sort();
    series
}

#[test]
fn each_kind_of_host_counts_what_openssl_negotiates() {
    let web = Backend::answering("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", After::Close);
    let gateway = start(&web);
    let tls12 = "-tls1_2 -cipher ECDHE-RSA-AES256-GCM-SHA384 -groups P-384";
    let tls13 = "-tls1_3 -ciphersuites TLS_CHACHA20_POLY1305_SHA256 -groups X25519";
    for name in [OF_INGRESS, OF_LISTENER, OF_TLS_ROUTE] {
        for options in [tls12, tls13] {
            for session in ["-sess_out", "-sess_in"] {
                let response = visit(&gateway, name, &format!("{options} {session} session"));
                assert!(response.starts_with("HTTP/1.1 200"), "{name} {options}");
            }
        }
        assert_eq!(visit(&gateway, name, "-groups X448"), "");
    }

    let expected = json!({
        "handshakes": 4, "resumed": 2, "http3": 0, "post_quantum": 0,
        "versions": {"TLSv1.2": 2, "TLSv1.3": 2},
        "cipher_suites": {"ECDHE-RSA-AES256-GCM-SHA384": 2, "TLS_CHACHA20_POLY1305_SHA256": 2},
        "groups": {"secp384r1": 1, "X25519": 2},
        "key_types": {"RSA": 1, "ECDSA P-256": 1},
    });
    let of_all = NAMES.map(|host| (host.to_owned(), expected.clone()));
    assert_eq!(counts(&gateway), of_all.into());
    assert_eq!(
        series(&gateway),
        [
            r#"portcullis_tls_cipher_suites_total{cipher_suite="ECDHE-RSA-AES256-GCM-SHA384"} 6"#,
            r#"portcullis_tls_cipher_suites_total{cipher_suite="TLS_CHACHA20_POLY1305_SHA256"} 6"#,
            r#"portcullis_tls_groups_total{group="X25519",post_quantum="false"} 6"#,
            r#"portcullis_tls_groups_total{group="secp384r1",post_quantum="false"} 3"#,
            r#"portcullis_tls_key_types_total{key_type="ECDSA P-256"} 3"#,
            r#"portcullis_tls_key_types_total{key_type="RSA"} 3"#,
            r#"portcullis_tls_versions_total{version="TLSv1.2"} 6"#,
            r#"portcullis_tls_versions_total{version="TLSv1.3"} 6"#,
        ]
    );
}

#[test]
fn common_clients_get_their_preferred_group_with_one_hello() {
    let web = Backend::echo();
    let gateway = start(&web);
    for name in [OF_INGRESS, OF_LISTENER, OF_TLS_ROUTE, "unknown.example"] {
        assert_one_hello(gateway.https, name, &[TLSv1_3, TLSv1_2]);
    }

    for version in ["-tls1_3", "-tls1_2"] {
        let options = format!("{version} -groups X25519:P-256:P-384");
        assert!(visit(&gateway, OF_INGRESS, &options).ends_with("curve=X25519."));
    }
}

#[test]
fn the_client_chooses_among_the_configured_groups() {
    let web = Backend::echo();
    let gateway = start(&web);
    gateway.apply("ssl-ecdh-curve: secp384r1:prime256v1");

    let group = NamedGroup::secp256r1;
    for (client, hellos) in [("Java 17", 1), ("Chrome", 2)] {
        let groups = COMMON_CLIENTS.iter().find(|it| it.client == client);
        let choice = groups.unwrap().offer(gateway.https, OF_INGRESS, TLSv1_3);
        assert_eq!(choice, GroupChoice { group, hellos }, "{client}");
    }
}

/// rustls sends a key share only for its first group, so any other needs a second ClientHello.
#[tokio::test]
async fn http3_clients_get_their_preferred_group() {
    use aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519};

    let web = Backend::echo();
    let gateway = start(&web);
    for suites in ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384"] {
        gateway.apply(&format!(
            "ssl-ciphers: {suites}:ECDHE-RSA-AES128-GCM-SHA256"
        ));
        for (first, name) in [(X25519, "X25519"), (SECP256R1, "prime256v1")] {
            let provider = CryptoProvider {
                kx_groups: vec![first, SECP384R1],
                ..aws_lc_rs::default_provider()
            };
            let tls = client_config_with(provider, &["h3"]);
            let quic = Arc::new(QuicClientConfig::try_from(tls).unwrap());

            let config = quinn::ClientConfig::new(quic);
            let client = Http3::with(gateway.https, OF_INGRESS, config).await;
            let response = client.get(OF_INGRESS, "/").await;
            assert_eq!(response.text(), format!("curve={name}."), "{suites}");
        }
    }
}

#[tokio::test]
async fn http3_counts_with_its_post_quantum_group() {
    let web = Backend::echo();
    let gateway = start(&web);
    let with_tickets = config(None);
    for name in [OF_INGRESS, OF_INGRESS, OF_LISTENER, OF_LISTENER] {
        let client = Http3::with(gateway.https, name, with_tickets.clone()).await;
        assert_eq!(client.get(name, "/").await.status, 200);
    }

    let expected = json!({
        "handshakes": 2, "resumed": 1, "http3": 2, "post_quantum": 2,
        "versions": {"TLSv1.3": 2}, "cipher_suites": {"TLS_AES_128_GCM_SHA256": 2},
        "groups": {"X25519MLKEM768": 2}, "key_types": {"ECDSA P-256": 1},
    });
    let of_both = [OF_INGRESS, "*.edge.example"].map(|host| (host.to_owned(), expected.clone()));
    assert_eq!(counts(&gateway), of_both.into());
    let post_quantum = r#"portcullis_tls_groups_total{group="X25519MLKEM768",post_quantum="true"}"#;
    assert_eq!(gateway.metric(post_quantum), 4.0);
}

#[test]
fn server_names_add_no_rows_and_deleted_hosts_are_forgotten() {
    let web = Backend::echo();
    let gateway = start(&web);
    let request = |name: &str| gateway.tls_client(name).get(name, "/");
    request(OF_INGRESS);
    let series_of_one_host = series(&gateway).len();
    for number in 0..10 {
        request(&format!("{number}.edge.example"));
        request(&format!("{number}.invalid"));
    }
    let all = ["*.edge.example 10", "_unknown 10", "shop.example 1"];
    assert_eq!(handshakes(&gateway), all);
    let before = series(&gateway);
    assert_eq!(before.len(), series_of_one_host);

    for file in ["manifests/shop.yaml", "manifests/edge.yaml"] {
        std::fs::remove_file(gateway.path(file)).unwrap();
    }
    eventually("the deletion", || handshakes(&gateway) == ["_unknown 10"]);
    assert_eq!(series(&gateway), before);

    gateway.until_applied(|| gateway.write("shop.yaml", &shop(&["ecdsa"])));
    request(OF_INGRESS);
    assert_eq!(handshakes(&gateway), ["_unknown 10", "shop.example 1"]);

    gateway.restart();
    eventually("the next generation", || handshakes(&gateway).is_empty());
}

#[test]
fn generated_certificate_counts_with_the_key_served() {
    let gateway = Setup::new().start();
    visit(
        &gateway,
        "a.invalid",
        "-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256",
    );
    assert_eq!(counts(&gateway)["_unknown"]["key_types"], json!({"RSA": 1}));
}

#[test]
fn table_lists_tls_12_hosts_first_and_its_start_time() {
    let web = Backend::echo();
    let gateway = start(&web);
    visit(
        &gateway,
        OF_INGRESS,
        "-tls1_2 -cipher ECDHE-ECDSA-CHACHA20-POLY1305",
    );
    for name in [OF_INGRESS, OF_LISTENER, OF_LISTENER, OF_LISTENER] {
        gateway.tls_client(name).get(name, "/");
    }

    let lines = |arguments| {
        let (_, text, _) = run_against(&gateway, arguments);
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        text.lines().map(words).collect::<Vec<_>>()
    };
    let status = gateway.api("status");
    let heading = format!(
        "Completed TLS handshakes since {}",
        status["started"].as_str().unwrap()
    );
    assert_eq!(
        lines(&["handshakes"])[..8],
        [
            &heading,
            "",
            "HOST HANDSHAKES TLS 1.2 POST-QUANTUM RESUMED",
            "shop.example 2 1 50% 0%",
            "*.edge.example 3 0 100% 0%",
            "",
            "All hosts",
            "5 in total: 80% post-quantum, 0% resumed, 0% HTTP/3",
        ]
    );

    let details = lines(&["handshakes", "shop"]).join("\n");
    assert!(
        details.contains("\nshop.example\n2 in total: 50% post-quantum"),
        "{details}"
    );
    assert!(
        details.contains("\nsuite ECDHE-ECDSA-CHACHA20-POLY1305 1 50% 20"),
        "{details}"
    );
    assert!(!details.contains("edge"), "{details}");
    assert_eq!(
        lines(&["handshakes", "blog"]),
        [&heading, "No handshakes yet for hosts that match \"blog\"."]
    );
}

/// The names match nginx 1.30 with OpenSSL 3.6.
#[test]
fn ssl_curve_names_the_group_as_nginx_does() {
    let web = Backend::echo();
    let gateway = start(&web);
    for (options, expected) in [
        ("-tls1_3 -groups X25519", "X25519"),
        ("-tls1_3 -groups P-256", "prime256v1"),
        ("-tls1_2 -groups P-384 -sess_out session", "secp384r1"),
        // Unlike OpenSSL, rustls does not keep the group in the session.
        ("-tls1_2 -groups P-384 -sess_in session", ""),
    ] {
        let response = visit(&gateway, OF_INGRESS, options);
        assert!(
            response.ends_with(&format!("curve={expected}.")),
            "{options}: {response}"
        );
    }
    let response = gateway.tls_client(OF_INGRESS).get(OF_INGRESS, "/");
    assert_eq!(response.text(), "curve=X25519MLKEM768.");
}

#[test]
fn a_host_lists_each_certificate_and_its_changes() {
    let web = Backend::echo();
    let gateway = start(&web);
    for host in NAMES {
        let page = gateway.api(&format!("host?name={host}"));
        let certificates = page["certificates"].as_array().unwrap();
        let key_types: Vec<_> = certificates.iter().map(|one| &one["algorithm"]).collect();
        assert_eq!(key_types, ["ECDSA P-256", "RSA"], "{host}");
        assert_eq!(page["certificate"], certificates[0]);
    }

    let mut expected = Vec::new();
    let mut expect = |file, manifest: String, change| {
        gateway.write(file, &manifest);
        expected.insert(0, change);
        let changes = || {
            let answer = gateway.api("changes?kind=certificate");
            let all = answer["changes"].as_array().unwrap().iter();
            all.map(|change| json!([change["text"], change["object"]]))
                .collect::<Vec<_>>()
        };
        eventually("the change", || changes().len() >= expected.len());
        assert_eq!(changes(), expected);
    };
    let change = |text, secret| json!([text, format!("Secret default/{secret}")]);
    expect(
        "shop.yaml",
        shop(&["rsa"]),
        change("Certificate removed", "ecdsa"),
    );
    expect(
        "shop.yaml",
        shop(&["ecdsa", "rsa"]),
        change("Certificate added", "ecdsa"),
    );
    let renewed = certificate("rsa", KeyPairAlgorithm::Rsa);
    expect("rsa.yaml", renewed, change("Certificate replaced", "rsa"));
}
