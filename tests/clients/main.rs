//! Popular HTTP clients under load: downloads, uploads, streams, cancelled requests and pauses, during a certificate
//! rotation and a restart. Content is verified, and no request may fail.
//!
//! Each test runs the gateway with default limits, the backend `go/backend` and a client program, which prints failed
//! scenarios.
//! Missing programs skip the test, except in CI. `CLIENTS_DIRECT=1` tests the clients without the gateway.

#[allow(dead_code)]
#[path = "../it/restart/gateway.rs"]
mod gateway;

mod backend;
mod programs;
mod site;

use std::path::Path;
use std::process::Command;

use site::Site;

fn source(name: &str) -> String {
    format!("{}/tests/clients/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs a client with `arguments`, the URL and the file of the CA.
fn run(program: impl AsRef<Path>, arguments: &[String]) {
    run_at(Site::start(), program, arguments);
}

fn run_at(site: Site, program: impl AsRef<Path>, arguments: &[String]) {
    let mut client = Command::new(program.as_ref());
    client.args(arguments).arg(site.url()).arg(site.ca_file());
    // The only way to add a CA in Node.
    client.env("NODE_EXTRA_CA_CERTS", site.ca_file());
    site.run(client);
}

#[test]
fn go_net_http() {
    let Some(programs) = programs::go() else { return };
    run(programs.join("http"), &[]);
}

#[test]
fn grpc_go() {
    let Some(programs) = programs::go() else { return };
    run(programs.join("grpc"), &[]);
}

#[test]
fn node() {
    let Some([_, node]) = programs::find(["go", "node"]) else { return };
    run(node, &[source("js/node.mjs")]);
}

#[test]
fn python_httpx() {
    let Some([_, python]) = programs::find(["go", "python3"]) else { return };
    run(programs::python_environment(&python), &[source("python/client.py")]);
}

#[test]
fn java_http_client() {
    let Some([_, java]) = programs::find(["go", "java"]) else { return };
    run(java, &[source("java/Client.java")]);
}

#[test]
fn curl() {
    let Some([_, bash, _]) = programs::find(["go", "bash", "curl"]) else { return };
    run(bash, &[source("curl.sh")]);
}

#[test]
fn http3_quic_go() {
    let Some(programs) = programs::go() else { return };
    run_at(Site::with_http3(), programs.join("http"), &["-http3".into()]);
}

#[test]
fn http3_libcurl_and_aioquic() {
    let Some([_, python]) = programs::find(["go", "python3"]) else { return };
    run_at(Site::with_http3(), programs::python_environment(&python), &[source("python/http3.py")]);
}

#[test]
fn http3_chromium() {
    let Some([_, chromium]) = programs::find(["go", "chromium"]) else { return };
    let site = Site::with_http3();
    let flags = [&force_quic(&site), ONLY_LOCALHOST];
    browse(&chromium, site, "/page?protocol=h3", &flags);
}

#[test]
fn chromium() {
    let Some([_, chromium]) = programs::find(["go", "chromium"]) else { return };
    browse(&chromium, Site::start(), "/page?protocol=h2", &["--disable-quic"]);
}

#[test]
fn http3_chromium_websockets() {
    let Some([_, chromium]) = programs::find(["go", "chromium"]) else { return };
    let site = Site::for_websockets();
    let flags = [&force_quic(&site), ONLY_LOCALHOST, "--enable-features=EnableWebsocketsOverHttp3"];
    assert_websockets(&browse(&chromium, site, "/websockets", &flags), "HTTP/3.0");
}

#[test]
fn chromium_websockets() {
    let Some([_, chromium]) = programs::find(["go", "chromium"]) else { return };
    let log = browse(&chromium, Site::for_websockets(), "/websockets", &["--disable-quic", ONLY_LOCALHOST]);
    assert_websockets(&log, "HTTP/2.0");
    assert!(log.contains("misdirected"), "Chromium did not reuse its connection for the other host:\n{log}");
}

/// A page cannot see the HTTP version of a WebSocket.
fn assert_websockets(access_log: &str, version: &str) {
    for (path, status) in [
        ("echo", 101),
        ("close", 101),
        ("abort", 101),
        ("leave", 101),
        ("many", 101),
        ("refuse", 403),
        ("page", 502),
    ] {
        let parts = [format!("/socket/{path}"), version.into(), status.to_string()];
        let is_logged = access_log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        assert!(is_logged, "no line with {parts:?}:\n{access_log}");
    }
}

const ONLY_LOCALHOST: &str = "--host-resolver-rules=MAP *localhost 127.0.0.1, MAP * ~NOTFOUND";

/// Chromium follows Alt-Svc only for certificates of public CAs.
fn force_quic(site: &Site) -> String {
    format!("--origin-to-force-quic-on={}", site.url().trim_start_matches("https://"))
}

/// Returns the access log.
fn browse(chromium: &Path, site: Site, page: &str, flags: &[&str]) -> String {
    let mut browser = Command::new(chromium);
    browser.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-sync"]).args(flags);
    browser.args(["--disable-background-networking", "--disable-component-update"]);
    browser.arg(format!("--user-data-dir={}", site.file("profile").display()));
    browser.arg(format!("--ignore-certificate-errors-spki-list={}", site.issuer_key_hash()));
    if rustix::process::geteuid().is_root() {
        browser.arg("--no-sandbox");
    }
    browser.arg(format!("{}{page}", site.url()));
    site.run(browser)
}
