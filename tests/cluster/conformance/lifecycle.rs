//! Rows L6, L8 and L14: shutdown and API server outages.

use std::thread;

use portcullis_testing::eventually;

use super::super::backend::Backend;
use super::super::control_plane::ControlPlane;
use super::super::gateway::Gateway;
use super::super::secrets::ingress;
use super::super::status::expect_addresses;
use super::Site;

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn l06_drain_fails_health_checks_and_l08_slow_requests_finish() {
    let mut site = Site::start("l06", &[], &[]);
    site.plain("web", "l06.example.com", "");
    site.gateway.expect_http("l06.example.com", 200);
    assert_eq!(site.gateway.admin("/healthz").unwrap().status, 200);
    thread::scope(|scope| {
        let slow = scope.spawn(|| site.gateway.http_path("l06.example.com", "/slow"));
        eventually("the request does not arrive", || site.backend.waiting() > 0);
        site.gateway.terminate();
        for path in ["/healthz", "/readyz"] {
            eventually("the gateway does not report draining", || {
                match site.gateway.admin(path)? {
                    answer if answer.status >= 500 && answer.body.contains("drain") => Ok(()),
                    answer => Err(format!("{answer:?}")),
                }
            });
        }
        assert!(!slow.is_finished());
        site.backend.release();
        let answer = slow.join().unwrap().unwrap();
        assert_eq!((answer.status, answer.body.as_str()), (200, "l06"));
    });
    site.gateway.wait();
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn l14_updates_the_status_after_an_api_server_outage() {
    let mut plane = ControlPlane::start_private();
    plane.namespace("l14");
    plane.apply(&Backend::start("l14").manifest("l14", "web"));
    plane.apply(&ingress("l14", "web", "l14.example.com", "tls"));
    let _gateway = Gateway::start(
        &plane.kubeconfig(),
        &["--publish-status-address=203.0.113.7"],
    );
    expect_addresses(&plane, "l14", "web", "203.0.113.7");
    plane.kill_api_server();
    plane.start_api_server();
    let none = r#"{"status":{"loadBalancer":{"ingress":[]}}}"#;
    plane.patch_status("l14", "ingress", "web", none);
    expect_addresses(&plane, "l14", "web", "203.0.113.7");
}
