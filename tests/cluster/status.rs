//! Ingress status and Events.

use portcullis_testing::eventually;

use super::backend::Backend;
use super::control_plane::ControlPlane;
use super::control_plane::objects::select;
use super::gateway::Gateway;
use super::secrets::ingress;

pub fn addresses(plane: &ControlPlane, namespace: &str, name: &str) -> String {
    let ingress = plane.get(namespace, "ingress", name).unwrap();
    let entries = ingress["status"]["loadBalancer"]["ingress"]
        .as_array()
        .into_iter()
        .flatten();
    entries
        .map(|entry| select(entry, "ip hostname"))
        .collect::<Vec<_>>()
        .join(" ")
}

#[track_caller]
pub fn expect_addresses(plane: &ControlPlane, namespace: &str, name: &str, expected: &str) {
    eventually("status", || match addresses(plane, namespace, name) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?} instead of {expected:?}")),
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn one_replica_writes_the_status_and_another_takes_over() {
    let plane = ControlPlane::shared();
    plane.namespace("status");
    plane.apply(&Backend::start("status").manifest("status", "web"));
    plane.apply(&ingress("status", "web", "status.example.com", "tls"));
    let foreign = ingress("status", "foreign", "foreign.example.com", "tls");
    plane.apply(&foreign.replace("ingressClassName: portcullis", "ingressClassName: other"));
    let flags = ["--publish-status-address=lb.example.com,203.0.113.9,203.0.113.7"];
    let mut first = Gateway::start_in(&plane.kubeconfig(), "status", &flags);
    expect_addresses(
        plane,
        "status",
        "web",
        "203.0.113.7 203.0.113.9 lb.example.com",
    );
    eventually("no leader", || first.is_leader());
    assert_eq!(
        addresses(plane, "status", "foreign"),
        "",
        "the Ingress belongs to another controller"
    );
    let manager = plane.fields(
        "status",
        "ingress",
        "web",
        "metadata/managedFields/subresource=status/manager",
    );
    assert_eq!(manager, "portcullis");

    // Changes by others are overwritten.
    let patch = r#"{"status":{"loadBalancer":{"ingress":[{"ip":"198.51.100.1"}]}}}"#;
    plane.patch_status("status", "ingress", "web", patch);
    expect_addresses(
        plane,
        "status",
        "web",
        "203.0.113.7 203.0.113.9 lb.example.com",
    );

    let second = Gateway::start_in(
        &plane.kubeconfig(),
        "status",
        &["--publish-status-address=203.0.113.50"],
    );
    assert!(!second.is_leader(), "there is one already");
    first.end();
    eventually("no leader", || second.is_leader());
    expect_addresses(plane, "status", "web", "203.0.113.50");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_addresses_of_a_service_are_published() {
    let plane = ControlPlane::shared();
    plane.namespace("publish");
    plane.apply(
        "apiVersion: v1\nkind: Service\nmetadata: { namespace: publish, name: edge }\n\
         spec: { type: LoadBalancer, ports: [{ port: 443 }] }\n",
    );
    plane.apply(&ingress("publish", "web", "publish.example.com", "tls"));
    let _gateway = Gateway::start_in(
        &plane.kubeconfig(),
        "publish",
        &["--publish-service=publish/edge"],
    );
    let patch = r#"{"status":{"loadBalancer":{"ingress":[{"ip":"203.0.113.30"}]}}}"#;
    plane.patch_status("publish", "service", "edge", patch);
    expect_addresses(plane, "publish", "web", "203.0.113.30");
}

fn pod_on_node(plane: &ControlPlane, namespace: &str, pod: &str, last: u8) {
    let node = format!("{namespace}-{last}");
    plane.apply(&format!(
        "apiVersion: v1\nkind: Node\nmetadata: {{ name: {node} }}\n"
    ));
    let status = format!(
        r#"{{"status":{{"addresses":[{{"type":"InternalIP","address":"10.0.0.{last}"}},{{"type":"InternalIP","address":"fd00::{last}"}},{{"type":"ExternalIP","address":"203.0.113.{last}"}}]}}}}"#
    );
    plane.patch_status("", "node", &node, &status);
    plane.apply(&format!(
        "apiVersion: v1\nkind: Pod\n\
         metadata: {{ namespace: {namespace}, name: {pod}, labels: {{ app: gateway, pod-template-hash: h{last} }} }}\n\
         spec: {{ nodeName: {node}, terminationGracePeriodSeconds: 0, containers: [{{ name: a, image: a }}] }}\n"
    ));
    set_ready(plane, namespace, pod, "True");
}

fn set_ready(plane: &ControlPlane, namespace: &str, pod: &str, ready: &str) {
    let conditions = serde_json::json!([{"type": "Ready", "status": ready}]);
    let patch = serde_json::json!({"status": {"phase": "Running", "conditions": conditions}});
    plane.patch_status(namespace, "pod", pod, &patch.to_string());
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn publishes_node_addresses_by_default() {
    let plane = ControlPlane::shared();
    plane.namespace("nodes");
    pod_on_node(plane, "nodes", "gateway-1", 1);
    pod_on_node(plane, "nodes", "gateway-2", 2);
    plane.apply(&ingress("nodes", "web", "nodes.example.com", "tls"));
    let mut gateway = Gateway::start_in_pod(
        &plane.kubeconfig(),
        "nodes",
        "gateway-1",
        &["--watch-namespace=nodes"],
    );
    expect_addresses(plane, "nodes", "web", "203.0.113.1 203.0.113.2");

    set_ready(plane, "nodes", "gateway-2", "False");
    expect_addresses(plane, "nodes", "web", "203.0.113.1");

    // Without a ready pod, the last addresses stay.
    set_ready(plane, "nodes", "gateway-1", "False");
    plane.apply(&ingress("nodes", "new", "new.nodes.example.com", "tls"));
    expect_addresses(plane, "nodes", "new", "203.0.113.1");

    set_ready(plane, "nodes", "gateway-1", "True");
    set_ready(plane, "nodes", "gateway-2", "True");
    expect_addresses(plane, "nodes", "web", "203.0.113.1 203.0.113.2");
    plane.delete("nodes", "pod", "gateway-2");
    expect_addresses(plane, "nodes", "web", "203.0.113.1");
    gateway.end();
    let flags = [
        "--watch-namespace=nodes",
        "--report-node-internal-ip-address",
    ];
    let _gateway = Gateway::start_in_pod(&plane.kubeconfig(), "nodes", "gateway-1", &flags);
    expect_addresses(plane, "nodes", "web", "10.0.0.1 fd00::1");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_last_replica_can_clear_the_status() {
    let plane = ControlPlane::shared();
    plane.namespace("last");
    pod_on_node(plane, "last", "gateway-1", 1);
    pod_on_node(plane, "last", "gateway-2", 2);
    plane.apply(&ingress("last", "web", "last.example.com", "tls"));
    let start = |flags: &[&str]| {
        let all = [
            &[
                "--watch-namespace=last",
                "--publish-status-address=203.0.113.7",
            ],
            flags,
        ]
        .concat();
        let gateway = Gateway::start_in_pod(&plane.kubeconfig(), "last", "gateway-1", &all);
        eventually("no leader", || gateway.is_leader());
        expect_addresses(plane, "last", "web", "203.0.113.7");
        gateway
    };
    start(&[]).end();
    assert_eq!(addresses(plane, "last", "web"), "203.0.113.7");
    start(&["--update-status-on-shutdown"]).end();
    assert_eq!(
        addresses(plane, "last", "web"),
        "203.0.113.7",
        "another replica is left"
    );
    plane.delete("last", "pod", "gateway-2");
    start(&[]).end();
    assert_eq!(
        addresses(plane, "last", "web"),
        "203.0.113.7",
        "not enabled"
    );
    start(&["--update-status-on-shutdown"]).end();
    assert_eq!(addresses(plane, "last", "web"), "");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_diagnostic_causes_one_event() {
    let plane = ControlPlane::shared();
    plane.namespace("events");
    plane.apply(&ingress("events", "web", "events.example.com", "nowhere"));
    let count = || {
        let found = plane.fields(
            "events",
            "event",
            "",
            "items/reason=SecretNotFound/involvedObject/name",
        );
        found
            .split_whitespace()
            .filter(|name| *name == "web")
            .count()
    };
    let mut gateway = Gateway::start_in(&plane.kubeconfig(), "events", &[]);
    eventually("no Event", || count() > 0);
    gateway.end();

    // The diagnostic about the Service shows that the second replica has written its Events.
    let _gateway = Gateway::start_in(&plane.kubeconfig(), "events", &[]);
    plane.apply(&ingress("events", "late", "late.example.com", "nowhere"));
    plane.expect_event("events", "ingress", "late", "SecretNotFound");
    assert_eq!(count(), 1);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn recreated_objects_have_their_own_events() {
    let plane = ControlPlane::shared();
    plane.namespace("recreated");
    let manifest = ingress("recreated", "web", "recreated.example.com", "nowhere");
    let _gateway = Gateway::start_in(&plane.kubeconfig(), "recreated", &[]);
    // The second Ingress has another uid, which `kubectl describe` uses.
    for _ in 0..2 {
        plane.apply(&manifest);
        plane.expect_event("recreated", "ingress", "web", "SecretNotFound");
        assert!(
            plane
                .kubectl(&["-n", "recreated", "describe", "ingress", "web"])
                .contains("SecretNotFound")
        );
        plane.delete("recreated", "ingress", "web");
    }
}
