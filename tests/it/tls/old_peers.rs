//! Peers that need TLS features that rustls lacks: each failure is reported with its cause, and
//! `migrate` finds them in advance.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use portcullis_base::backend_tls_fault::TlsFault;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::Value;
use tempfile::TempDir;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, secret, service};

/// `openssl s_server`, which renegotiates after each request.
struct OldServer {
    process: Child,
    address: SocketAddr,
    _folder: TempDir,
}

impl OldServer {
    fn start(options: &str) -> Self {
        let (folder, pair) = (
            tempfile::tempdir().unwrap(),
            Authority::new("ca").leaf(&["backend"]).issue(),
        );
        std::fs::write(
            folder.path().join("pair"),
            pair.certificates_pem() + &pair.key_pem,
        )
        .unwrap();
        let arguments = format!("s_server -accept 127.0.0.1:0 -cert pair {options}");
        let mut command = Command::new("openssl");
        command
            .args(arguments.split_whitespace())
            .current_dir(&folder)
            .stderr(Stdio::null());
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap())
            .lines()
            .map_while(Result::ok);
        let address = lines
            .find_map(|line| line.strip_prefix("ACCEPT ")?.parse().ok())
            .unwrap();
        let mut input = process.stdin.take().unwrap();
        std::thread::spawn(move || {
            lines
                .filter(|line| line.starts_with("GET "))
                .try_for_each(|_| input.write_all(b"R\n"))
        });
        Self {
            process,
            address,
            _folder: folder,
        }
    }
}

impl Drop for OldServer {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn migrate(manifests: &str, log: &str, flags: &[&str]) -> (Option<i32>, Value) {
    let folder = tempfile::tempdir().unwrap();
    let manifests = manifests.replace("ingressClassName: portcullis", "ingressClassName: nginx");
    let values = "controller: {config: {ssl-ciphers: 'HIGH:!aNULL'}}";
    for (name, text) in [("in.yaml", &*manifests), ("log", log), ("values", values)] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let output = portcullis()
        .args(["migrate", "in.yaml", "--output=json"])
        .args(flags)
        .current_dir(&folder)
        .output()
        .unwrap();
    (
        output.status.code(),
        serde_json::from_slice(&output.stdout).unwrap_or_default(),
    )
}

#[test]
fn each_failure_with_a_backend_has_its_cause_and_repair() {
    let own = secret(
        "own",
        &Authority::new("own").leaf(&[]).for_clients().issue(),
    );
    for (options, protocol, has_certificate, fault) in [
        ("-tls1_2", "HTTPS", false, TlsFault::Renegotiation),
        (
            "-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA256",
            "HTTPS",
            false,
            TlsFault::NothingInCommon,
        ),
        (
            "-tls1_1 -cipher ALL:@SECLEVEL=0",
            "HTTPS",
            false,
            TlsFault::Version,
        ),
        (
            "-tls1_2 -Verify 1",
            "HTTPS",
            false,
            TlsFault::CertificateRequired,
        ),
        (
            "-tls1_3 -Verify 1",
            "HTTPS",
            false,
            TlsFault::CertificateRequired,
        ),
        (
            "-tls1_3 -Verify 1 -alpn h2",
            "GRPCS",
            false,
            TlsFault::CertificateRequired,
        ),
        (
            "-tls1_2 -Verify 1 -verify_return_error",
            "HTTPS",
            true,
            TlsFault::CertificateRejected,
        ),
        (
            "-tls1_3 -Verify 1 -verify_return_error",
            "HTTPS",
            true,
            TlsFault::CertificateRejected,
        ),
    ] {
        let server = OldServer::start(options);
        let ingress = Ingress::new("shop", "shop.example")
            .path("Prefix", "/", "web")
            .annotation("backend-protocol", protocol);
        let ingress = if has_certificate {
            ingress.annotation("proxy-ssl-secret", "default/own")
        } else {
            ingress
        };
        let manifests = service("web", &[server.address]) + &ingress.yaml() + &own;

        let (code, report) = migrate(&manifests, "", &["--try-backends"]);
        // Only a request causes a renegotiation.
        let (expected, text) = if fault == TlsFault::Renegotiation {
            (0, "works")
        } else {
            (1, fault.repair())
        };
        assert!(
            code == Some(expected) && report["peers"].to_string().contains(text),
            "{options}: {}",
            report["peers"]
        );

        let gateway = Setup::new()
            .setting("proxy-read-timeout: 1h")
            .manifest(manifests)
            .start();
        eventually(options, || {
            assert_eq!(
                gateway.client().get("shop.example", "/").status,
                502,
                "{options}"
            );
            let problems = gateway.api("problems").to_string();
            (problems.contains(fault.description()) && problems.contains(fault.repair()))
                .then_some(())
                .ok_or(problems)
        });
    }
}

#[test]
fn migrate_reports_cipher_groups_and_counts_log_clients() {
    let manifests = Ingress::new("shop", "shop.example")
        .path("Prefix", "/", "web")
        .yaml();
    let log =
        "192.0.2.1 TLSv1.2 ECDHE-RSA-AES128-SHA256\n192.0.2.2 TLSv1.3 TLS_AES_128_GCM_SHA256\n";
    let (code, report) = migrate(&manifests, log, &["--access-log=log", "--values=values"]);
    assert_eq!(
        (code, &report["settings"][0]["reason"]),
        (Some(0), &"CipherGroups".into())
    );
    assert!(
        report["peers"]
            .to_string()
            .contains("1 of 2 requests, from 1 addresses, such as 192.0.2.1"),
        "{report}"
    );
    assert_eq!(
        migrate(&manifests, "192.0.2.1 GET /\n", &["--access-log=log"]).1,
        Value::Null
    );
}

/// Returns the output of `openssl s_client` for one request, with the record lengths.
fn by_openssl(gateway: &Gateway, options: &str) -> String {
    let mut command = Command::new("openssl");
    command
        .args([
            "s_client",
            "-ign_eof",
            "-msg",
            "-connect",
            &gateway.https.to_string(),
        ])
        .args(options.split_whitespace());
    let mut process = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    process
        .stdin
        .take()
        .unwrap()
        .write_all(b"GET / HTTP/1.0\r\nHost: shop.example\r\n\r\n")
        .unwrap();
    String::from_utf8_lossy(&process.wait_with_output().unwrap().stdout).into_owned()
}

#[test]
fn rsa_only_small_buffer_client_is_served_with_known_suite() {
    let body = "x".repeat(40_000);
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let backend = Backend::answering(response, portcullis_testing::backend::After::Close);
    let snippet = (
        "configuration-snippet",
        "more_set_headers 'X-Tls: $ssl_protocol $ssl_cipher';",
    );
    let ingress = Ingress::new("shop", "shop.example")
        .path("Prefix", "/", "web")
        .annotation(snippet.0, snippet.1);
    let setup = Setup::new().setting("allow-snippet-annotations: true");
    let gateway = setup
        .service("web", &[backend.address()])
        .ingress(&ingress)
        .start();
    let largest_record = |output: &str| {
        let lines: Vec<_> = output.lines().collect();
        let headers = lines
            .windows(2)
            .filter(|it| it[0].contains("<<< ") && it[0].contains("RecordHeader"));
        headers
            .filter_map(|it| usize::from_str_radix(it[1].replace(' ', "").get(6..10)?, 16).ok())
            .max()
            .unwrap()
    };
    let output = by_openssl(&gateway, "-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256");
    assert!(
        output.contains("TLSv1.2 ECDHE-RSA-AES128-GCM-SHA256\r") && largest_record(&output) > 4200,
        "{output}"
    );
    gateway.apply("ssl-buffer-size: 4k");
    let output = by_openssl(&gateway, "-tls1_3");
    assert!(
        output.contains("TLSv1.3 TLS_AES_128_GCM_SHA256\r")
            && output.matches('x').count() >= body.len()
    );
    // The record includes the content type and the tag.
    assert_eq!(largest_record(&output), 4096 + 17);
}

#[test]
fn suites_that_fit_no_certificate_of_a_host_are_reported() {
    let (backend, pair) = (
        Backend::echo(),
        Authority::new("ca")
            .leaf(&["a.example", "*.b.example"])
            .issue(),
    );
    let ingress = |name, host| Ingress::new(name, host).path("Prefix", "/", "web");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .secret("tls", &pair)
        .ingress(&ingress("a", "a.example").tls("tls"))
        .ingress(&ingress("all", "*.b.example").tls("tls"))
        .ingress(
            &ingress("heir", "x.b.example")
                .annotation("ssl-ciphers", "ECDHE-RSA-AES128-GCM-SHA256"),
        )
        .start();
    assert_eq!(gateway.reasons(), ["NoCipherSuite"]);
    gateway.apply("ssl-ciphers: ECDHE-RSA-AES256-GCM-SHA384");
    eventually("all hosts", || gateway.reasons() == ["NoCipherSuite"; 3]);
    assert!(!by_openssl(&gateway, "-tls1_2 -servername a.example").contains("HTTP/1."));
}

#[test]
fn route_suites_are_checked_against_current_listener_key() {
    const SITE: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: ours}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: ours
  listeners: [{name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: tls}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: a, annotations: {portcullis.dev/ssl-ciphers: ECDHE-RSA-AES128-GCM-SHA256}}
spec:
  parentRefs: [{name: edge}]
  hostnames: [a.example]
  rules: [{backendRefs: [{name: web, port: 80}]}]
";
    let backend = Backend::echo();
    let authority = Authority::new("ca");
    let leaf = || authority.leaf(&["a.example"]);
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .named("tls.yaml", &secret("tls", &leaf().issue()))
        .manifest(SITE)
        .start();
    assert_eq!(gateway.reasons(), ["NoCipherSuite"]);

    gateway.write(
        "tls.yaml",
        &secret("tls", &leaf().algorithm(KeyPairAlgorithm::Rsa).issue()),
    );
    eventually("a fitting key", || gateway.reasons() == ["KeyTypeLost"]);
    assert!(by_openssl(&gateway, "-tls1_2 -servername a.example").contains("HTTP/1."));
}
