//! The state of hosts that have few visitors or none.

use std::thread::sleep;
use std::time::Duration;

use portcullis_snapshot::backends::endpoint_health::FIRST_PAUSE;
use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::eventually;

use super::verdicts::site;
use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};

fn failing_backend() -> Backend {
    Backend::answering(
        "HTTP/1.1 500 X\r\nContent-Length: 0\r\n\r\n",
        After::KeepAlive,
    )
}

fn status(gateway: &Gateway, name: &str) -> u16 {
    gateway
        .client()
        .get(&format!("{name}.test.example"), "/")
        .status
}

fn state(gateway: &Gateway, name: &str) -> serde_json::Value {
    gateway.api(&format!("host?name={name}.test.example"))["state"].clone()
}

#[test]
fn a_few_errors_of_the_gateway_degrade_a_host_without_successes() {
    let (backend, failing) = (Backend::echo(), failing_backend());
    let auth_url = format!("http://{}/", refusing_address());
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("failing", &[failing.address()])
        .ingress(&site("scanned", "web").annotation("auth-url", &auth_url))
        .ingress(&site("buggy", "failing"))
        .ingress(&site("locked", "web").annotation("auth-url", &auth_url))
        .start();
    for (name, requests) in [("scanned", 1), ("buggy", 3), ("locked", 3)] {
        for _ in 0..requests {
            assert_eq!(status(&gateway, name), 500, "{name}");
        }
    }

    eventually("the errors", || state(&gateway, "locked") == "degraded");
    for name in ["scanned", "buggy"] {
        assert_eq!(state(&gateway, name), "works", "{name}");
    }
    let (_, problems, _) = run_against(&gateway, &["problems"]);
    assert!(problems.contains("Check that auth-url"), "{problems}");
}

#[test]
fn a_failed_health_check_names_its_path_and_status() {
    let backend = failing_backend();
    let port = backend.address().port();
    let gateway = Setup::new()
        .manifest(format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: web, annotations: \
             {{portcullis.dev/health-check-path: /up, portcullis.dev/health-check-interval: '1'}}}}, \
             spec: {{type: ExternalName, externalName: localhost, ports: [{{port: 80, targetPort: {port}}}]}}}}"
        ))
        .ingress(&site("a", "web"))
        .start();
    eventually("the check", || state(&gateway, "a") == "fails");

    let (_, problems, _) = run_against(&gateway, &["problems"]);
    for expected in [
        "It responds to /up with 500.",
        "or correct health-check-path",
        &format!(":{port}/up\n"),
    ] {
        assert!(problems.contains(expected), "{problems}");
    }
}

#[test]
fn a_standby_keeps_serving_while_probes_fail() {
    let standby = Backend::echo();
    let gateway = Setup::new()
        .service("main", &[refusing_address()])
        .service("standby", &[standby.address()])
        .ingress(&site("a", "main").annotation("default-backend", "standby"))
        .start();
    eventually("the standby", || status(&gateway, "a") == 200);

    sleep(FIRST_PAUSE + Duration::from_secs(1));
    assert_eq!(state(&gateway, "a"), "degraded");
    assert_eq!(status(&gateway, "a"), 200);
}
