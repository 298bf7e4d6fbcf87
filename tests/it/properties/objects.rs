//! Kubernetes objects as JSON values, in any namespace.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use portcullis_testing::certificates::{Authority, PemPair};
use serde_json::{Value, json};

/// Formats the objects with one document per line.
pub fn yaml<'a>(objects: impl IntoIterator<Item = &'a Value>) -> String {
    objects
        .into_iter()
        .map(|object| format!("---\n{object}\n"))
        .collect()
}

pub fn gateway_class() -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass", "metadata": {"name": "portcullis"},
        "spec": {"controllerName": "portcullis.dev/gateway-controller"},
    })
}

/// Returns listeners for HTTP and, with the Secret `tls`, for HTTPS. `from` is the value for
/// `allowedRoutes`.
pub fn listeners(hostname: Option<&str>, from: &str) -> Vec<Value> {
    let http = json!({"name": "http", "protocol": "HTTP", "port": 80});
    let tls = json!({"certificateRefs": [{"name": "tls"}]});
    let https = json!({"name": "https", "protocol": "HTTPS", "port": 443, "tls": tls});
    let mut listeners = vec![http, https];
    for listener in &mut listeners {
        listener["allowedRoutes"] = json!({"namespaces": {"from": from}});
        if let Some(hostname) = hostname {
            listener["hostname"] = json!(hostname);
        }
    }
    listeners
}

/// Returns a `parentRef` to `object`.
pub fn parent(object: &Value) -> Value {
    let metadata = &object["metadata"];
    json!({"kind": object["kind"], "namespace": metadata["namespace"], "name": metadata["name"]})
}

#[derive(Clone)]
pub struct Namespace {
    pub name: String,
    /// The creation time of the namespace's objects.
    pub year: u16,
}

impl Namespace {
    pub fn object(&self, kind: &str, name: &str, field: &str, content: Value) -> Value {
        let version = match kind {
            "ConfigMap" | "Secret" | "Service" => "v1",
            "EndpointSlice" => "discovery.k8s.io/v1",
            "Ingress" => "networking.k8s.io/v1",
            _ => "gateway.networking.k8s.io/v1",
        };
        let created = format!("{}-01-01T00:00:00Z", self.year);
        let metadata = json!({"name": name, "namespace": self.name, "creationTimestamp": created});
        json!({"apiVersion": version, "kind": kind, "metadata": metadata, field: content})
    }

    /// Returns a Service with port 80, and its EndpointSlices.
    pub fn service(&self, name: &str, endpoints: &[SocketAddr]) -> Vec<Value> {
        let service = self.object(
            "Service",
            name,
            "spec",
            json!({"ports": [{"name": "http", "port": 80}]}),
        );
        let slices = endpoints.iter().enumerate().map(|(number, endpoint)| {
            let addresses = json!([{"addresses": [endpoint.ip()]}]);
            let mut slice = self.object(
                "EndpointSlice",
                &format!("{name}-{number}"),
                "endpoints",
                addresses,
            );
            slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": name});
            slice["addressType"] = json!("IPv4");
            slice["ports"] = json!([{"name": "http", "port": endpoint.port()}]);
            slice
        });
        slices.chain([service]).collect()
    }

    pub fn secret(&self, name: &str, data: Value) -> Value {
        self.object("Secret", name, "stringData", data)
    }

    /// Returns the Secrets `tls`, `ca` and `users`.
    pub fn secrets(&self, server: &PemPair, clients: &Authority, users: &str) -> [Value; 3] {
        [
            self.secret(
                "tls",
                json!({"tls.crt": server.certificates_pem(), "tls.key": server.key_pem}),
            ),
            self.secret("ca", json!({"ca.crt": clients.pem()})),
            self.secret("users", json!({"auth": users})),
        ]
    }

    /// Returns a Gateway that accepts ListenerSets from all namespaces.
    pub fn gateway(&self, name: &str, listeners: &[Value]) -> Value {
        let sets = json!({"namespaces": {"from": "All"}});
        let spec = json!({"gatewayClassName": "portcullis", "listeners": listeners, "allowedListeners": sets});
        self.object("Gateway", name, "spec", spec)
    }

    pub fn listener_set(&self, name: &str, gateway: &Value, listeners: &[Value]) -> Value {
        self.object(
            "ListenerSet",
            name,
            "spec",
            json!({"parentRef": gateway, "listeners": listeners}),
        )
    }

    /// Returns an HTTPRoute if there is a `parent`, otherwise an Ingress.
    pub fn route(&self, name: &str, parent: Option<&Value>, host: Option<&str>) -> Route {
        Route {
            namespace: self.clone(),
            name: name.into(),
            parent: parent.cloned(),
            host: host.map(Into::into),
            tls: false,
            paths: Vec::new(),
            annotations: BTreeMap::new(),
        }
    }
}

#[derive(Clone)]
pub struct Route {
    namespace: Namespace,
    name: String,
    parent: Option<Value>,
    host: Option<String>,
    /// Whether an Ingress has a `tls` entry with the Secret `tls`.
    pub tls: bool,
    /// Each entry has an Ingress path type, a path and a Service.
    paths: Vec<[&'static str; 3]>,
    annotations: BTreeMap<&'static str, String>,
}

impl Route {
    pub fn path(
        &mut self,
        kind: &'static str,
        path: &'static str,
        service: &'static str,
    ) -> &mut Self {
        self.paths.push([kind, path, service]);
        self
    }

    pub fn annotate(&mut self, name: &'static str, value: impl Into<String>) -> &mut Self {
        self.annotations.insert(name, value.into());
        self
    }

    /// Appends to `configuration-snippet`.
    pub fn directive(&mut self, text: &str) -> &mut Self {
        self.annotations
            .entry("configuration-snippet")
            .or_default()
            .push_str(text);
        self
    }

    pub fn object(&self) -> Value {
        let (kind, prefix, spec) = match &self.parent {
            Some(parent) => ("HTTPRoute", "portcullis.dev", self.http_route(parent)),
            None => ("Ingress", "nginx.ingress.kubernetes.io", self.ingress()),
        };
        let mut object = self.namespace.object(kind, &self.name, "spec", spec);
        for (name, value) in &self.annotations {
            object["metadata"]["annotations"][format!("{prefix}/{name}")] = json!(value);
        }
        object
    }

    fn ingress(&self) -> Value {
        let paths = self.paths.iter().map(|[kind, path, service]| {
            json!({"pathType": kind, "path": path, "backend": ingress_backend(service)})
        });
        let mut spec = json!({"rules": [{"http": {"paths": Value::from_iter(paths)}}]});
        if let Some(host) = &self.host {
            spec["rules"][0]["host"] = json!(host);
        }
        if self.tls {
            spec["tls"] = json!([{"hosts": self.host.as_slice(), "secretName": "tls"}]);
        }
        spec
    }

    fn http_route(&self, parent: &Value) -> Value {
        let rules = self.paths.iter().map(|[kind, path, service]| {
            let kind = if *kind == "Exact" { "Exact" } else { "PathPrefix" };
            json!({"matches": [{"path": {"type": kind, "value": path}}], "backendRefs": [backend_ref(service)]})
        });
        json!({"parentRefs": [parent], "hostnames": self.host.as_slice(), "rules": Value::from_iter(rules)})
    }
}

pub fn ingress_backend(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

pub fn backend_ref(service: &str) -> Value {
    json!({"name": service, "port": 80})
}
