//! Health checks of servers outside the cluster, and the addresses that they must not reach.

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener};

use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::{eventually, ports};

use super::backend::Backend;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::policies::{apply_crds, apply_pod, apply_policy};

/// Returns a Service with a health check, and an Ingress for `NAME.example` that has a standby.
fn checked(namespace: &str, name: &str, port: u16, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Service, metadata: {{namespace: {namespace}, name: {name},
            annotations: {{portcullis.dev/health-check-path: /up, portcullis.dev/health-check-interval: '1'}}}},
          spec: {{ports: [{{name: http, port: {port}}}], {spec}}}}}
---\n{{apiVersion: networking.k8s.io/v1, kind: Ingress,
          metadata: {{namespace: {namespace}, name: {name}, annotations: {{portcullis.dev/default-backend: standby}}}},
          spec: {{ingressClassName: portcullis, rules: [{{host: {name}.example, http: {{paths: [{{path: /,
            pathType: Prefix, backend: {{service: {{name: {name}, port: {{name: http}}}}}}}}]}}}}]}}}}\n"
    )
}

/// Returns a Service without a selector for `server`, with its Ingress.
fn listed(namespace: &str, name: &str, server: SocketAddr) -> String {
    let family = if server.is_ipv4() { "IPv4" } else { "IPv6" };
    let slice = format!(
        "---\n{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: {family},
          metadata: {{namespace: {namespace}, name: {name}, labels: {{kubernetes.io/service-name: {name}}}}},
          endpoints: [{{addresses: ['{}']}}], ports: [{{name: http, port: {}}}]}}\n",
        server.ip(),
        server.port()
    );
    slice + &checked(namespace, name, 80, "clusterIP: None")
}

/// Returns a server that counts its connections and closes them, so it fails every check.
fn failing_server(address: IpAddr) -> TcpBackend {
    TcpBackend::serve(TcpListener::bind((address, 0)).unwrap(), drop)
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn service_without_a_selector_is_checked_and_has_a_standby() {
    let plane = ControlPlane::shared();
    let standby = Backend::start("standby");
    let failing = failing_server(standby.address());
    plane.namespace("checks");
    plane.apply(
        &(standby.manifest("checks", "standby")
            + &listed("checks", "outside", failing.address)
            + &checked("checks", "pods", 80, "selector: {app: shop}")),
    );
    let gateway = Gateway::start_in(&plane.kubeconfig(), "checks", &[]);

    gateway.expect_http("outside.example", 200);
    assert_eq!(gateway.http("outside.example").unwrap().body, "standby");
    let is_refused = |name| {
        gateway
            .reasons("checks", name)
            .iter()
            .any(|reason| reason == "UnsupportedAnnotation")
    };
    assert!(is_refused("pods") && !is_refused("outside"));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn checks_obey_the_address_rule() {
    let plane = ControlPlane::shared();
    // Unlike `localhost`, this name is only recognized as local once it is resolved.
    let name = fs::read_to_string("/proc/sys/kernel/hostname")
        .unwrap()
        .trim()
        .to_lowercase();
    let server = TcpBackend::serve(TcpListener::bind((&*name, 0)).unwrap(), drop);
    let spec = format!("type: ExternalName, externalName: {name}");
    plane.namespace("own-checks");
    plane.apply(&checked("own-checks", "own", server.address.port(), &spec));
    let gateway = Gateway::start_in(&plane.kubeconfig(), "own-checks", &[]);

    eventually("a failed check", || {
        gateway.log().contains("endpoint is unhealthy")
    });
    // Requests use the answer that the check has stored.
    let answer = gateway.http("own.example").unwrap();
    assert!(
        answer.body.contains("upstream_address_refused"),
        "{answer:?}"
    );
    assert_eq!(server.accepted(), 0);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn checks_leave_out_pods_that_policies_protect() {
    // The policy would also deny the requests of other tests, whose pods have the same address.
    let plane = ControlPlane::start_private();
    let pod = failing_server(Backend::start("").address());
    apply_crds(&plane);
    plane.namespace("owner");
    plane.namespace("tenant");
    apply_pod(&plane, "owner", "", pod.address.ip());
    plane.apply(&listed("tenant", "foreign", pod.address));
    let [port] = ports::free();
    let gateway = Gateway::start(&plane.kubeconfig(), &[&format!("--mesh-port={port}")]);
    eventually("a failed check", || {
        gateway.log().contains("endpoint is unhealthy")
    });

    // The server still fails every check that it gets.
    apply_policy(&plane, "owner", "AuthorizationPolicy", "nothing", "{}");
    eventually("the checks to stop", || {
        gateway.log().contains("endpoint is healthy again")
    });
    let accepted = pod.accepted();
    gateway.expect_http("foreign.example", 403);
    assert_eq!(pod.accepted(), accepted);
}
