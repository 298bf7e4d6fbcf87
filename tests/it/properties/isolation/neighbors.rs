//! Random objects in a newer namespace that refer to an owner's hosts and objects.

use std::net::SocketAddr;

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use serde_json::{Value, json};

use super::owners::{Owner, Platform};
use crate::properties::client::{Probe, Protocol};
use crate::properties::objects::{
    Namespace, Route, backend_ref, ingress_backend, listeners, parent,
};
use crate::properties::{one_in, pick};

/// Annotations that affect a whole host in ingress-nginx, or name shared state. The owner's names
/// replace `HOST`, `OTHER` (any of its hosts) and `NAMESPACE`.
const ANNOTATIONS: &[&[(&str, &str)]] = &[
    &[("app-root", "/blog")],
    &[("auth-tls-secret", "missing")],
    &[("auth-tls-secret", "users")],
    &[("auth-tls-secret", "NAMESPACE/ca")],
    &[("auth-tls-secret", "ca"), ("auth-tls-match-cn", "(")],
    &[("auth-tls-match-cn", "CN=ben")],
    &[("auth-tls-verify-client", "on")],
    &[("auth-type", "basic"), ("auth-secret", "users")],
    &[("auth-url", "http://$host/app"), ("auth-method", "DELETE")],
    &[("auth-url", "https://HOST/app")],
    &[("canary", "true"), ("canary-weight", "100")],
    &[
        ("canary", "true"),
        ("canary-by-header", "Cookie"),
        ("canary-by-header-pattern", "."),
    ],
    &[("canary", "maybe")],
    &[("configuration-snippet", "rewrite ^ /app last;")],
    &[
        ("custom-http-errors", "401,403,404"),
        ("default-backend", "web"),
    ],
    &[("denylist-source-range", "0.0.0.0/0")],
    &[
        ("enable-cors", "true"),
        ("limit-rpm", "1"),
        ("affinity", "cookie"),
    ],
    &[("force-ssl-redirect", "true")],
    &[("from-to-www-redirect", "true")],
    &[("mirror-target", "http://$host/app")],
    &[("mirror-target", "http://HOST/app")],
    &[("permanent-redirect", "https://blog.test/")],
    &[("prefer-gateway-api", "true")],
    &[("rewrite-target", "/$1")],
    &[("rewrite-target", "/app")],
    &[("server-alias", "OTHER")],
    &[("server-alias", "BLOG")],
    &[(
        "server-snippet",
        "return 302 https://blog.test/?$http_cookie;",
    )],
    &[("server-snippet", "deny all;")],
    &[("server-snippet", "allow all;")],
    &[("server-snippet", "location /app { return 200; }")],
    &[("server-snippet", "location ~ . { rewrite ^ /app last; }")],
    &[("server-snippet", "rewrite ^ /app break;")],
    &[("server-snippet", "rewrite ^ /blog last;")],
    &[(
        "server-snippet",
        "more_set_headers 'X-Blog: 1'; more_set_input_headers 'X-User: ben';",
    )],
    &[("server-snippet", "unknown_directive on;")],
    &[("ssl-ciphers", "ECDHE-RSA-CHACHA20-POLY1305")],
    &[("ssl-passthrough", "true")],
    &[("ssl-redirect", "false")],
    &[("use-regex", "true")],
    &[("use-regex", "maybe")],
];

/// Annotations that are only used on a host that already requires client certificates.
const CLIENT_CERTIFICATES: &[&[(&str, &str)]] = &[
    &[("auth-tls-secret", "ca")],
    &[("auth-tls-secret", "ca"), ("auth-tls-verify-client", "off")],
    &[
        ("auth-tls-secret", "ca"),
        ("auth-tls-verify-client", "optional_no_ca"),
    ],
    &[("auth-tls-secret", "ca"), ("auth-tls-match-cn", "CN=ben")],
];

pub struct Neighbor {
    pub label: String,
    namespace: Namespace,
    pub objects: Vec<Value>,
    /// Services and Secrets with the same names as the owner's.
    pub resources: Vec<Value>,
}

impl Neighbor {
    /// Returns requests without credentials for the paths that the neighbor may have.
    pub fn probes(&self, rng: &mut Rng, owner: &Owner) -> Vec<Probe> {
        let (protocol, own_host) = (pick(rng, &Protocol::ALL), own_host(owner));
        let targets = [
            (&owner.host, "/blog"),
            (&own_host, "/blog"),
            (&own_host, "/app"),
        ];
        targets
            .map(|(host, path)| Probe {
                method: "POST",
                ..Probe::new(protocol, host, path)
            })
            .into()
    }

    fn route(&self, parent: Option<&Value>, host: Option<&str>) -> Route {
        self.namespace.route("web", parent, host)
    }
}

fn own_host(owner: &Owner) -> String {
    format!("blog-{}.test", owner.number)
}

pub struct Neighborhood<'a> {
    pub platform: &'a Platform<'a>,
    pub wave: usize,
    /// A server that terminates TLS.
    pub passthrough: SocketAddr,
}

impl Neighborhood<'_> {
    /// Creates a neighbor whose name sorts before the owner's, so that only age can favor the
    /// owner.
    fn neighbor(&self, number: usize, hosts: &[&str]) -> Neighbor {
        let namespace = Namespace {
            name: format!("blog-{number}-{}", self.wave),
            year: 2026,
        };
        let authority = Authority::new(&namespace.name);
        let users = "ben:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";
        let mut resources = namespace
            .secrets(&authority.leaf(hosts).issue(), &authority, users)
            .to_vec();
        for name in ["web", "api", "login", "mirror"] {
            resources.extend(namespace.service(name, &[self.platform.servers.address("neighbor")]));
        }
        resources.extend(namespace.service("passthrough", &[self.passthrough]));
        Neighbor {
            label: String::new(),
            namespace,
            objects: Vec::new(),
            resources,
        }
    }

    pub fn local(&self, rng: &mut Rng, owner: &Owner) -> Neighbor {
        let (wildcard, own_host) = (format!("*.{}", owner.domain), own_host(owner));
        let other = pick(
            rng,
            &[
                &owner.other_hosts[..],
                std::slice::from_ref(&owner.hostname),
            ]
            .concat(),
        );
        let (relation, host) = match rng.u8(..10) {
            0 if wildcard != owner.hostname => ("a wider host", wildcard),
            1 => ("its own host", own_host.clone()),
            2 if owner.hostname == owner.host => ("the www host", format!("www.{}", owner.host)),
            3..5 if other != owner.hostname => ("another host of the owner", other.clone()),
            _ => ("the same host", owner.hostname.clone()),
        };
        let mut neighbor = self.neighbor(owner.number, &[&host, &owner.host]);
        let is_ingress = if owner.parent.is_some() {
            one_in(rng, 4)
        } else {
            !one_in(rng, 4)
        };
        let (kind, parent) = match is_ingress {
            true => ("an Ingress", None),
            false => {
                let (kind, parent) =
                    self.parent(rng, &mut neighbor, Some(&host), owner.parent.as_ref());
                (kind, Some(parent))
            }
        };
        let mut route = neighbor.route(parent.as_ref(), Some(&host));
        route.tls = one_in(rng, 3);
        let mut annotations = match relation {
            "the same host" if owner.needs_client_certificate && rng.bool() => {
                pick(rng, CLIENT_CERTIFICATES).to_vec()
            }
            "the www host" => vec![("from-to-www-redirect", "true")],
            "its own host" if rng.bool() => vec![("server-alias", "OTHER")],
            _ => Vec::new(),
        };
        for _ in 0..rng.u8(..6) {
            let group = pick(rng, ANNOTATIONS);
            if !group.iter().any(|(name, _)| has(&annotations, name)) {
                annotations.extend(group);
            }
        }
        for (name, value) in &annotations {
            let value = value
                .replace("HOST", &owner.host)
                .replace("OTHER", &other)
                .replace("BLOG", &own_host);
            route.annotate(name, value.replace("NAMESPACE", &owner.namespace.name));
        }
        // On the owner's other hosts, only an alias's paths are probed.
        let is_probed = relation == "the same host" || host.starts_with("alias.");
        add_paths(
            rng,
            &mut route,
            &annotations,
            is_ingress,
            is_probed && owner.has_root,
        );
        let mut object = route.object();
        vary(rng, &mut object, Some(owner));
        neighbor.label = format!("{kind} for {relation}");
        neighbor.objects.push(object);
        neighbor
    }

    pub fn global(&self, rng: &mut Rng) -> Neighbor {
        let mut neighbor = self.neighbor(0, &["*.test", "localhost"]);
        // Owners name `localhost` in `auth-url`.
        for (name, host) in [
            ("any", None),
            ("wildcard", Some("*.test")),
            ("localhost", Some("localhost")),
        ] {
            let parent = one_in(rng, 3).then(|| self.parent(rng, &mut neighbor, host, None).1);
            let mut route = neighbor.namespace.route(name, parent.as_ref(), host);
            route.tls = rng.bool();
            let is_general = |(name, value): &(&str, &str)| {
                *name != "mirror-target"
                    && !["HOST", "OTHER", "BLOG", "NAMESPACE"]
                        .iter()
                        .any(|it| value.contains(it))
            };
            let annotations = pick(rng, ANNOTATIONS);
            let annotations = if annotations.iter().all(is_general) && rng.bool() {
                annotations
            } else {
                &[]
            };
            for (name, value) in annotations {
                route.annotate(name, *value);
            }
            add_paths(rng, &mut route, annotations, parent.is_none(), false);
            let mut object = route.object();
            vary(rng, &mut object, None);
            neighbor.objects.push(object);
        }
        neighbor.label = "a route for all hosts or localhost".into();
        neighbor
    }

    /// Chooses or adds the parent of a route.
    fn parent(
        &self,
        rng: &mut Rng,
        neighbor: &mut Neighbor,
        host: Option<&str>,
        owners_parent: Option<&Value>,
    ) -> (&'static str, Value) {
        let foreign = owners_parent
            .cloned()
            .or(self.platform.gateway.as_ref().map(parent));
        let mut own = listeners(host.filter(|_| !one_in(rng, 6)), "Same");
        match rng.u8(..8) {
            0 => own[1]["tls"]["certificateRefs"][0]["name"] = json!("missing"),
            1 | 2 => {
                (own[1]["protocol"], own[1]["tls"]) = (json!("TLS"), json!({"mode": "Passthrough"}))
            }
            3 => own[0]["protocol"] = json!("TCP"),
            _ => {}
        }
        let is_passthrough = own[1]["protocol"] == "TLS";
        let name = format!("edge{}", "-more".repeat(neighbor.objects.len()));
        let (kind, object) = match (foreign, rng.u8(..3)) {
            (Some(foreign), 0) => return ("a route on the owner's parent", foreign),
            (Some(foreign), 1) if foreign["kind"] == "Gateway" => (
                "a ListenerSet",
                neighbor.namespace.listener_set(&name, &foreign, &own),
            ),
            _ => ("a Gateway", neighbor.namespace.gateway(&name, &own)),
        };
        let parent = parent(&object);
        neighbor.objects.push(object);
        if is_passthrough {
            let rules = json!([{"backendRefs": [backend_ref("passthrough")]}]);
            let spec =
                json!({"parentRefs": [parent], "hostnames": host.as_slice(), "rules": rules});
            neighbor
                .objects
                .push(neighbor.namespace.object("TLSRoute", &name, "spec", spec));
        }
        (kind, parent)
    }
}

fn has(annotations: &[(&str, &str)], wanted: &str) -> bool {
    annotations.iter().any(|(name, _)| *name == wanted)
}

/// Adds `/blog`, paths that the owner has too, and paths that only its subrequests match.
fn add_paths(
    rng: &mut Rng,
    route: &mut Route,
    annotations: &[(&str, &str)],
    is_ingress: bool,
    has_root: bool,
) {
    route.path("Prefix", "/blog", "web");
    if has(annotations, "ssl-passthrough") {
        route.path("Prefix", "/", "passthrough");
    } else if rng.bool() {
        route.path("Prefix", "/", "web");
    }
    // As a regular expression, `/app` would be more specific for `/application` than the owner's
    // `/`.
    let are_patterns =
        is_ingress && (has(annotations, "use-regex") || has(annotations, "rewrite-target"));
    if are_patterns {
        route.path(
            "ImplementationSpecific",
            if has_root { "/blog(/|$)(.*)" } else { "/(.*)" },
            "web",
        );
    } else if rng.bool() {
        route
            .path("Prefix", "/app", "api")
            .path("Exact", "/exact", "api");
    }
    if rng.bool() {
        route
            .path("Prefix", "/oauth2/auth", "login")
            .path("Exact", "/copy", "mirror");
    }
}

/// Sets fields that [`Route`] does not have.
fn vary(rng: &mut Rng, object: &mut Value, owner: Option<&Owner>) {
    let foreign =
        owner.map(|owner| json!({"name": "api", "namespace": owner.namespace.name, "port": 80}));
    match (object["kind"] == "Ingress", rng.u8(..10), foreign) {
        (true, 0, Some(_)) | (true, 0..5, None) => {
            object["spec"]["defaultBackend"] = ingress_backend("web");
        }
        (true, 1, Some(_)) => {
            let hosts = [object["spec"]["rules"][0]["host"].take()];
            object["spec"]["tls"] =
                json!([{"hosts": hosts, "secretName": pick(rng, &["tls", "missing"])}]);
            object["spec"]["rules"][0]["host"] = json!(owner.map(own_host));
        }
        (true, 2, _) => {
            let path = json!({"pathType": "ImplementationSpecific", "path": "/app(", "backend": ingress_backend("missing")});
            object["spec"]["rules"][0]["http"]["paths"]
                .as_array_mut()
                .unwrap()
                .push(path);
        }
        (false, 0, _) => {
            object["kind"] = json!("GRPCRoute");
            object["spec"]["rules"] = json!([{"backendRefs": [backend_ref("web")]}]);
        }
        (false, 1, Some(foreign)) => {
            object["spec"]["rules"][0]["backendRefs"] = json!([foreign]);
        }
        (false, 2, Some(foreign)) => {
            let filter = json!({"type": "RequestMirror", "requestMirror": {"backendRef": foreign}});
            object["spec"]["rules"][0]["filters"] = json!([filter]);
        }
        (false, 3, _) => {
            let unknown = json!({"group": "example.com", "kind": "Unknown", "name": "filter"});
            let filter = json!({"type": "ExtensionRef", "extensionRef": unknown});
            object["spec"]["rules"][0]["filters"] = json!([filter]);
        }
        _ => {}
    }
}
