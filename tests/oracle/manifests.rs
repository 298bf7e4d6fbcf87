//! The cases as Kubernetes objects.

use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_testing::certificates::PemPair;
use serde_json::{Value, json};

use crate::case::{Case, Map, USERS, field};
use crate::certificates::CERTIFICATES;
use crate::services::{self, Services};

pub const CONTROLLER: &str = "k8s.io/ingress-nginx";

pub fn all(cases: &[Case], services: &Services, site: &PemPair) -> String {
    let mut objects = vec![json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {"name": "nginx"}, "spec": {"controller": CONTROLLER},
    })];
    for namespace in ["a", "b"] {
        objects.push(secret(namespace, "users", &[("auth", USERS)]));
        objects.push(secret(
            namespace,
            "site",
            &[("tls.crt", &site.leaf_pem), ("tls.key", &site.key_pem)],
        ));
        let (ca, ann) = (CERTIFICATES.authority.pem(), &CERTIFICATES.ann);
        objects.push(secret(namespace, "ca", &[("ca.crt", &ca)]));
        let client = [
            ("ca.crt", &*ca),
            ("tls.crt", &ann.leaf_pem),
            ("tls.key", &ann.key_pem),
        ];
        objects.push(secret(namespace, "client", &client));
        objects.push(secret(
            namespace,
            "user-map",
            &[USERS.split_once(':').unwrap()],
        ));
        let [idle, _] = service(namespace, services::IDLE, 1);
        objects.push(idle);
        for name in services::NAMES {
            objects.extend(service(namespace, name, services.address(name).port()));
        }
    }
    for case in cases {
        objects.extend((0..case.ingresses.len()).flat_map(|index| ingress(case, index)));
    }
    objects
        .iter()
        .map(|object| format!("---\n{object}\n"))
        .collect()
}

fn secret(namespace: &str, name: &str, data: &[(&str, &str)]) -> Value {
    let data: Map = data
        .iter()
        .map(|(key, value)| (key.to_string(), BASE64_STANDARD.encode(value)))
        .collect();
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": namespace, "name": name}, "data": data})
}

fn service(namespace: &str, name: &str, port: u16) -> [Value; 2] {
    let metadata = json!({"namespace": namespace, "name": name, "labels": {"kubernetes.io/service-name": name}});
    [
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": metadata,
            "spec": {"ports": [{"name": "http", "port": 80}]},
        }),
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4",
            "ports": [{"name": "http", "port": port}], "endpoints": [{"addresses": ["127.0.0.1"]}],
        }),
    ]
}

/// Returns the Ingress with its ConfigMaps.
fn ingress(case: &Case, index: usize) -> Vec<Value> {
    let ingress = &case.ingresses[index];
    let (namespace, name, host) = (
        &ingress.namespace,
        case.ingress_name(index),
        case.host(&ingress.host),
    );
    let mut objects = Vec::new();
    let mut annotations = Map::new();
    for (key, mut value) in ingress.annotations.clone() {
        if ["custom-headers", "auth-proxy-set-headers"].contains(&key.as_str()) {
            let data: Map = value
                .lines()
                .map(field)
                .map(|(name, value)| (name.into(), value.into()))
                .collect();
            let metadata = json!({"namespace": namespace, "name": format!("{name}-{key}")});
            objects
                .push(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}));
            value = format!("{namespace}/{name}-{key}");
        }
        annotations.insert(format!("nginx.ingress.kubernetes.io/{key}"), value);
    }
    let path = json!({
        "path": ingress.path,
        "pathType": if ingress.path.contains('(') { "ImplementationSpecific" } else { "Prefix" },
        "backend": {"service": {"name": ingress.service, "port": {"number": 80}}},
    });
    let mut rule = json!({"host": host});
    if !ingress.path.is_empty() {
        rule["http"] = json!({"paths": [path]});
    }
    objects.push(json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {
            "namespace": namespace, "name": name, "annotations": annotations,
            "creationTimestamp": format!("2025-01-01T00:00:{index:02}Z"),
        },
        "spec": {
            "ingressClassName": "nginx",
            "tls": [{"hosts": [host], "secretName": "site"}],
            "rules": [rule],
        },
    }));
    objects
}
