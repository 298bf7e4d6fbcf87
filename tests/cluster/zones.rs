//! Zone hints that the EndpointSlice controller writes, with the permissions from the manifests.

use portcullis_testing::{eventually, ports};
use serde_json::json;

use super::backend::Backend;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::{RBAC, kubeconfig};

const HOST: &str = "zones.example.com";
const ZONE: &str = "topology.kubernetes.io/zone";

const SITE: &str = "
apiVersion: v1
kind: Service
metadata: { namespace: portcullis, name: web }
spec: { selector: { app: web }, ports: [{ port: 80, targetPort: http }], trafficDistribution: PreferSameZone }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { namespace: portcullis, name: web }
spec:
  ingressClassName: portcullis
  rules:
  - host: zones.example.com
    http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
";

fn pod(plane: &ControlPlane, name: &str, labels: &str, node: &str, port: u16) {
    plane.apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{ namespace: portcullis, name: {name}, labels: {{ {labels} }} }}\n\
         spec: {{ nodeName: {node}, containers: [{{ name: a, image: a, ports: [{{ name: http, containerPort: {port} }}] }}] }}"
    ));
}

/// Waits until exactly these backends respond, and the metric has this state.
fn expect(gateway: &Gateway, names: &[&str], state: Option<&str>) {
    eventually("other endpoints or another state", || {
        let mut answers = (0..6)
            .map(|_| Ok(gateway.http(HOST)?.body))
            .collect::<Result<Vec<_>, String>>()?;
        answers.sort();
        answers.dedup();
        let metrics = gateway.admin("/metrics")?.body;
        let sample = metrics
            .lines()
            .find(|line| line.starts_with("portcullis_zone_hints{"));
        let found = sample.and_then(|line| line.split_once("state=\"")?.1.split('"').next());
        if answers == names && found == state {
            Ok(())
        } else {
            Err(format!("{answers:?} {sample:?}"))
        }
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn requests_stay_in_the_zone_of_the_gateway() {
    let mut plane = ControlPlane::start_private();
    plane.start_controllers();
    plane.namespace("portcullis");
    plane.apply(RBAC);
    for (node, labels) in [
        ("a", json!({ZONE: "a"})),
        ("b", json!({ZONE: "b"})),
        ("edge", json!({})),
    ] {
        let metadata = json!({"name": node, "labels": labels});
        plane.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}).to_string());
    }
    let (a, b) = (Backend::start("a"), Backend::start("b"));
    let set_ready = |name: &str, ready: &str| {
        let (ip, conditions) = (a.address(), json!([{"type": "Ready", "status": ready}]));
        let status = json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "conditions": conditions});
        plane.patch_status(
            "portcullis",
            "pod",
            name,
            &json!({"status": status}).to_string(),
        );
    };
    for (name, backend) in [("a", &a), ("b", &b)] {
        pod(&plane, name, "app: web", name, backend.port());
        set_ready(name, "True");
    }
    plane.apply(SITE);
    let config = kubeconfig(&plane, "portcullis");
    let start = |name: &str, labels: &str| {
        pod(&plane, name, labels, "edge", 80);
        Gateway::start_in_pod(
            &config,
            "portcullis",
            name,
            &["--enable-topology-aware-routing"],
        )
    };

    let gateway = start("by-node", "");
    expect(&gateway, &["a", "b"], Some("unknown_zone"));
    eventually("the missing label is not reported", || {
        match gateway.admin("/api/v1/problems")?.body {
            text if text.contains("UnknownZone") && text.contains("Node edge has no label") => {
                Ok(())
            }
            text => Err(text),
        }
    });
    // This happens before the Node has the label, because the API server copies the label to new
    // pods.
    expect(
        &start("by-label", &format!("{ZONE}: b")),
        &["b"],
        Some("followed"),
    );
    plane.kubectl(&["label", "node", "edge", &format!("{ZONE}=a")]);
    expect(&gateway, &["a"], Some("followed"));
    let explained = gateway
        .admin(&format!("/api/v1/explain?url=http://{HOST}/"))
        .unwrap()
        .body;
    assert!(
        explained.contains("the 1 endpoint for zone a"),
        "{explained}"
    );

    set_ready("a", "False");
    expect(&gateway, &["b"], Some("none_for_zone"));
    let [refusing] = ports::free();
    pod(&plane, "broken", "app: web", "a", refusing);
    set_ready("broken", "True");
    expect(&gateway, &["b"], Some("no_healthy_endpoint"));
    let problems = gateway.admin("/api/v1/problems").unwrap().body;
    assert!(
        problems.contains("requests go to other zones"),
        "{problems}"
    );
    set_ready("a", "True");
    expect(&gateway, &["a"], Some("followed"));

    let remove = r#"{"spec": {"trafficDistribution": null}}"#;
    plane.patch("portcullis", "service", "web", remove);
    expect(&gateway, &["a", "b"], None);
}
