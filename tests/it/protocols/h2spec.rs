//! The HTTP/2 and HPACK conformance suite, in strict mode.

use std::process::Command;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;

use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;
use crate::required;

#[test]
#[ignore = "requires h2spec: cargo xtask test it"]
fn passes_every_case() {
    // h2spec skips its flow control cases if the body has fewer than five bytes.
    let backend = Backend::answering(
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
        After::KeepAlive,
    );
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .secret("tls", &Authority::new("test").leaf(&["localhost"]).issue())
        .ingress(
            &Ingress::new("web", "localhost")
                .path("Prefix", "/", "web")
                .tls("tls"),
        )
        .start();

    let output = Command::new(required::tool("h2spec"))
        .args([
            "--strict",
            "--tls",
            "--insecure",
            "--timeout=20",
            "--host=localhost",
        ])
        .arg(format!("--port={}", gateway.https.port()))
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(
        report.contains("\n146 tests, 146 passed, 0 skipped, 0 failed"),
        "{report}"
    );
}
