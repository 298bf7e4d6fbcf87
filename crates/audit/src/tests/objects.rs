//! Manifests for the tests.

pub use portcullis_base::names::kind::Kind;
use serde_json::{Value, json};

pub const HOST: &str = "www.shop.test";

/// Returns an object in namespace `a`. Objects whose names come earlier in the alphabet are older.
pub fn named(kind: Kind, name: &str, spec: Value) -> Value {
    let created = format!("20{:02}-01-01T00:00:00Z", name.as_bytes()[0] - b'a');
    json!({
        "apiVersion": kind.api_versions()[0], "kind": kind.as_str(), "spec": spec,
        "metadata": { "name": name, "namespace": "a", "creationTimestamp": created },
    })
}

/// Sets the value at a path of keys and indexes.
pub fn with(mut document: Value, pointer: &str, value: Value) -> Value {
    let mut at = &mut document;
    for key in pointer.split('/') {
        at = match key.parse::<usize>() {
            Ok(index) => &mut at[index],
            Err(_) => &mut at[key],
        };
    }
    *at = value;
    document
}

pub fn gateway(hostname: Option<&str>) -> Value {
    let listener = json!({ "name": "http", "protocol": "HTTP", "port": 80, "hostname": hostname });
    let spec = json!({ "gatewayClassName": "web", "listeners": [listener] });
    named(Kind::Gateway, "web", spec)
}

pub fn service(name: &str) -> Value {
    let ports = json!([{ "name": "http", "port": 80, "targetPort": 8080 }]);
    named(Kind::Service, name, json!({ "ports": ports }))
}

pub fn annotated(mut document: Value, name: &str, value: &str) -> Value {
    document["metadata"]["annotations"][format!("portcullis.dev/{name}")] = json!(value);
    document
}

pub fn guarded(document: Value) -> Value {
    annotated(document, "allowlist-source-range", "192.0.2.0/24")
}

pub fn backend(service: &str) -> Value {
    json!({ "service": { "name": service, "port": { "number": 80 } } })
}

pub fn ingress_to(name: &str, host: &str, path: &str, service: &str) -> Value {
    let paths = json!([{ "path": path, "pathType": "Prefix", "backend": backend(service) }]);
    named(
        Kind::Ingress,
        name,
        json!({ "rules": [{ "host": host, "http": { "paths": paths } }] }),
    )
}

pub fn ingress(name: &str, path: &str) -> Value {
    ingress_to(name, HOST, path, "web")
}

pub fn rule(matched: Value) -> Value {
    json!({ "matches": [matched], "backendRefs": [{ "name": "web", "port": 80 }] })
}

pub fn route_with(name: &str, matched: Value) -> Value {
    let spec =
        json!({ "parentRefs": [{ "name": "web" }], "hostnames": [HOST], "rules": [rule(matched)] });
    named(Kind::HttpRoute, name, spec)
}

pub fn route(name: &str, path: &str) -> Value {
    let kind = if path.contains(['*', '+']) {
        "RegularExpression"
    } else {
        "PathPrefix"
    };
    route_with(name, json!({ "path": { "type": kind, "value": path } }))
}

pub fn with_listeners(listeners: Value) -> Value {
    with(gateway(None), "spec/listeners", listeners)
}

pub fn on(route: Value, listener: &str) -> Value {
    with(route, "spec/parentRefs/0/sectionName", json!(listener))
}
