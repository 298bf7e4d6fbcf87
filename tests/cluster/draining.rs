//! A draining generation still watches the API server.

use std::fs;
use std::path::Path;

use portcullis_testing::client::Client;
use portcullis_testing::eventually;

use super::backend::{Backend, service_manifest};
use super::control_plane::ControlPlane;
use super::gateway::Gateway;

const INGRESS: &str = "
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { namespace: draining, name: app, annotations: { portcullis.dev/wait-for-backend: '600' } }
spec:
  ingressClassName: portcullis
  rules:
  - host: draining.example.com
    http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
";

/// Whether a file below `path` contains `text`.
fn contains(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), text)),
        Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text)),
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_waiting_request_gets_an_endpoint_that_appears_during_a_drain() {
    let plane = ControlPlane::shared();
    let backend = Backend::start("new");
    plane.namespace("draining");
    plane.apply(&(service_manifest("draining", "web") + INGRESS));

    for (drain, has_successor) in [
        (Gateway::hang_up as fn(&Gateway), true),
        (Gateway::terminate, false),
    ] {
        let state = tempfile::tempdir_in(plane.path()).unwrap();
        let flag = format!("--state-dir={}", state.path().display());
        let mut gateway = Gateway::start_in(&plane.kubeconfig(), "draining", &[&flag]);
        gateway.wait_until_ready();
        eventually("the on-disk cache", || {
            contains(state.path(), "draining.example.com")
        });

        let mut client = Client::plain(gateway.http_address());
        client.send("GET / HTTP/1.1\r\nHost: draining.example.com\r\n\r\n");
        eventually("a waiting request", || {
            let metrics = gateway.admin("/metrics");
            metrics.is_ok_and(|metrics| metrics.body.contains("\nportcullis_requests_in_flight 1"))
        });
        drain(&gateway);
        eventually("the drain", || {
            gateway.log().contains("draining connections")
        });

        plane.apply(&backend.endpoints("draining", "web", 1));
        assert_eq!(client.response().status, 200);
        drop(client);

        if has_successor {
            eventually("the successor stores the slice", || {
                contains(state.path(), "web-1")
            });
        } else {
            gateway.wait();
            assert!(!contains(state.path(), "web-1"));
        }
        plane.kubectl(&["-n", "draining", "delete", "endpointslice", "web-1"]);
    }
}
