//! An idle gateway accepts the same load with any number of workers, and its limits apply to all
//! workers together.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const BODY: usize = 900_000;

/// Sends the bodies of requests for `auth.example` to a Service that never answers.
const WAITING_FOR_AUTHENTICATION: &str = "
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
  listeners: [{name: http, protocol: HTTP, port: 80, hostname: auth.example}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: auth}
spec:
  parentRefs: [{name: edge}]
  rules:
  - backendRefs: [{name: pages, port: 80}]
    filters:
    - type: ExternalAuth
      externalAuth: {protocol: HTTP, backendRef: {name: auth, port: 80}, forwardBody: {maxSize: 1000000}}
";

fn pages() -> Backend {
    let page = "a".repeat(600_000);
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: {}",
        page.len()
    );
    Backend::answering(format!("{head}\r\n\r\n{page}"), After::KeepAlive)
}

fn silent() -> Backend {
    Backend::on_request(|_, _| After::KeepAlive)
}

fn compressing(pages: &Backend) -> Setup {
    Setup::new()
        .setting("use-gzip: true\nenable-brotli: true\nenable-zstd: true")
        .service("pages", &[pages.address()])
        .ingress(&Ingress::new("pages", "pages.example").path("Prefix", "/", "pages"))
}

fn coding_for(gateway: &Gateway, accepted: &str) -> String {
    let request =
        format!("GET / HTTP/1.1\r\nHost: pages.example\r\nAccept-Encoding: {accepted}\r\n\r\n");
    let response = gateway.client().ask(request);
    assert_eq!(response.status, 200);
    response
        .field("content-encoding")
        .unwrap_or("identity")
        .to_owned()
}

fn upload(host: &str) -> String {
    format!(
        "POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: {BODY}\r\n\r\n{}",
        "x".repeat(BODY)
    )
}

fn assert_limits(workers: usize, open_files: u64) {
    let pages = pages();
    let [auth, polls, mirror] = [silent(), silent(), silent()];
    let mirrored = Ingress::new("mirrored", "mirrored.example")
        .path("Prefix", "/", "pages")
        .annotation("mirror-target", &format!("http://{}/", mirror.address()));
    let gateway = compressing(&pages)
        .workers(workers)
        .setting("memory-limit: 512m")
        .open_files(open_files)
        .secret("tls", &Authority::new("test").leaf(&["a.example"]).issue())
        .service("auth", &[auth.address()])
        .service("polls", &[polls.address()])
        .ingress(
            &Ingress::new("polls", "a.example")
                .path("Prefix", "/", "polls")
                .tls("tls"),
        )
        .ingress(&mirrored)
        .manifest(WAITING_FOR_AUTHENTICATION)
        .start();

    assert_eq!(coding_for(&gateway, "gzip, br, zstd"), "zstd");

    assert_eq!(gateway.client().ask(upload("mirrored.example")).status, 200);
    eventually("the copy", || mirror.lines().len() == 1);
    assert_eq!(mirror.only_request().body.len(), BODY);

    // All of a connection's streams are on one worker, and each takes a file descriptor.
    let mut browser = gateway.frames();
    for number in 0..100 {
        assert!(browser.get(2 * number + 1, "a.example", "/"));
    }
    eventually("all streams to reach the backend", || {
        polls.lines().len() == 100
    });

    // A namespace gets 80 % of a sixteenth of the limit, which is 29.8 bodies.
    let mut waiting = Vec::new();
    for count in 1..=29 {
        let mut client = gateway.client();
        client.send(upload("auth.example"));
        waiting.push(client);
        eventually("the body to reach the Service", || {
            auth.lines().len() == count
        });
    }
    assert_eq!(gateway.metric("portcullis_load_shed_total"), 0.0);

    // One more can fit if its last part is large. The gateway can refuse a body before it has read
    // all of it.
    for _ in 0..2 {
        let mut client = gateway.client();
        let _ = client.wire.send(upload("auth.example"));
        waiting.push(client);
    }
    eventually("the refusal", || {
        gateway.log().contains("auth_filter_buffer_full")
    });
}

#[test]
fn workers_without_enough_open_files_are_refused() {
    let mut refused = Setup::new().workers(16).open_files(128).spawn();
    assert!(!refused.wait().success());
    let log = refused.log();
    assert!(log.contains("128 open files is enough for only 8"), "{log}");

    let backend = Backend::echo();
    let gateway = Setup::new()
        .workers(8)
        .open_files(128)
        .service("web", &[backend.address()])
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .start();
    for _ in 0..32 {
        assert_eq!(gateway.client().get("a.example", "/").status, 200);
    }
}

#[test]
fn limits_with_1_worker() {
    assert_limits(1, 1024);
}

#[test]
#[ignore = "requires 8,192 open files: cargo xtask test it"]
fn limits_with_64_workers() {
    assert_limits(64, 8192);
}

#[test]
#[ignore = "requires 8,192 open files: cargo xtask test it"]
fn limits_with_256_workers() {
    assert_limits(256, 8192);
}

#[test]
fn gzip_replaces_an_encoder_that_does_not_fit() {
    let pages = pages();
    // The pool has 40 MiB, of which a quarter is kept for gzip. These levels take 43 and 34 MiB.
    let gateway = compressing(&pages)
        .setting("memory-limit: 160m\nzstd-level: 9\nbrotli-level: 9")
        .start();

    assert_eq!(coding_for(&gateway, "gzip, zstd"), "gzip");
    assert_eq!(coding_for(&gateway, "gzip, br"), "gzip");
    assert_eq!(gateway.metric("portcullis_load_shed_total"), 0.0);

    assert_eq!(coding_for(&gateway, "gzip;q=0, zstd"), "identity");
    assert_eq!(gateway.metric("portcullis_load_shed_total"), 1.0);
}
