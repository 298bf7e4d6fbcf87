//! mTLS modes that close public hosts, or name the wrong port.

use serde_json::{Value, json};

use super::World;
use super::objects::*;

fn pod(name: &str, app: &str, address: &str) -> Value {
    let pod = named(Kind::Pod, name, json!({}));
    let pod = with(pod, "metadata/labels/app", json!(app));
    with(pod, "status/podIP", json!(address))
}

fn peer_authentication(name: &str, spec: Value) -> Value {
    named(Kind::PeerAuthentication, name, spec)
}

fn public_hosts() -> World {
    let mut documents = Vec::new();
    for (name, address) in [("web", "10.0.0.1"), ("db", "10.0.0.2")] {
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {
                "name": name, "namespace": "a", "labels": { "kubernetes.io/service-name": name },
            },
            "ports": [{ "name": "http", "port": 8080 }], "endpoints": [{ "addresses": [address] }],
        });
        let ingress = ingress_to(name, &format!("{name}.example"), "/", name);
        documents.extend([service(name), slice, pod(name, name, address), ingress]);
    }
    World::new(&documents)
}

#[test]
fn strict_in_the_root_namespace_names_the_hosts_that_it_closes() {
    let mut world = public_hosts();
    let mut closed_after = |document| {
        world.apply(&[document]);
        let mut all = world.compiled.report.all();
        let found = all.find(|it| it.reason.as_str() == "PublicHostsClosed")?;
        let hosts: Vec<_> = found.hosts.iter().map(ToString::to_string).collect();
        Some(hosts.join(", "))
    };

    let root = peer_authentication("default", json!({"mtls": {"mode": "STRICT"}}));
    let root = with(root, "metadata/namespace", json!("istio-system"));
    assert_eq!(closed_after(root).unwrap(), "db.example, web.example");

    let web = json!({"selector": {"matchLabels": {"app": "web"}}, "mtls": {"mode": "PERMISSIVE"}});
    let web = peer_authentication("web", web);
    assert_eq!(closed_after(web).unwrap(), "db.example");

    let new = ingress_to("new", "new.example", "/", "db");
    assert_eq!(closed_after(new).unwrap(), "db.example, new.example");
    assert_eq!(closed_after(pod("db", "web", "10.0.0.2")), None);
}

#[test]
fn a_mode_for_the_port_of_a_service_is_reported() {
    let mut world = public_hosts();
    let mut warnings_after = |document| {
        world.apply(&[document]);
        let all = world.compiled.report.all();
        all.filter(|found| found.field.starts_with("spec.portLevelMtls"))
            .map(|found| found.message().to_string())
            .collect::<Vec<_>>()
    };
    let strict_on = |port: &str| {
        let selector = json!({"matchLabels": {"app": "web"}});
        let spec = json!({"selector": selector, "portLevelMtls": {port: {"mode": "STRICT"}}});
        peer_authentication("p", spec)
    };

    assert!(warnings_after(strict_on("8080")).is_empty());
    assert!(warnings_after(strict_on("9090")).is_empty());
    assert_eq!(
        warnings_after(strict_on("80")),
        [
            "the mode has no effect on port 80 of Service a/web, because portLevelMtls takes the \
             ports of pods: use the target port, 8080"
        ]
    );
    assert!(warnings_after(pod("web", "other", "10.0.0.1")).is_empty());
    assert_eq!(warnings_after(pod("web", "web", "10.0.0.1")).len(), 1);
}
