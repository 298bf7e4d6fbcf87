//! A gateway with the routes of a table, and the servers behind it.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::geoip;
use portcullis_testing::message::Request;
use portcullis_testing::wire::Wire;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::table::{Annotations, Table, Variant, read_file};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::guards::oidc::provider::Provider;
use crate::guards::tokens::Issuer;
use crate::properties::client::{PASSWORD, USERS};
use crate::properties::objects::{
    Namespace, backend_ref, gateway_class, ingress_backend, listeners, yaml,
};

/// The requests that the servers received, keyed by their `X-Step` header.
type Received = Arc<Mutex<HashMap<String, String>>>;

pub struct Site {
    pub gateway: Gateway,
    pub servers: Servers,
    diagnostics: Value,
}

/// Everything that the routes refer to.
pub struct Servers {
    pub authority: Authority,
    pub provider: Provider,
    pub received: Received,
    backends: Vec<(&'static str, Backend)>,
    placeholders: Vec<(String, String)>,
    _issuers: [Issuer; 2],
    _folder: TempDir,
}

impl Site {
    pub fn start(table: &Table) -> Self {
        let servers = Servers::start();
        let mut manifests = servers.objects();
        for (name, case) in &table.cases {
            for variant in [Variant::Ingress, Variant::HttpRoute, Variant::Control] {
                let name = variant.object_name(name);
                let mut annotations = case.base.clone();
                if variant != Variant::Control {
                    annotations.extend(case.with.clone());
                }

                let path = case.path.as_deref().unwrap_or("/");
                let service = case.service.as_deref().unwrap_or("web");
                let mut routes = vec![route(variant, &name, path, service, &annotations)];
                for (number, (path, annotations)) in case.peers.iter().enumerate() {
                    let mut peer = route(variant, &name, path, "web", annotations);
                    peer["metadata"]["name"] = json!(format!("{name}-peer-{number}"));
                    peer["metadata"]["creationTimestamp"] = json!("2020-01-01T00:00:00Z");
                    routes.push(peer);
                }
                manifests += &servers.expand(&yaml(&routes), &name);
            }
        }

        let setup = Setup::new().setting("ssl-redirect: false\nlog-level: warn");
        let gateway = setup
            .setting(&servers.expand(&table.settings, ""))
            .manifest(manifests)
            .start();
        let diagnostics = gateway.api("diagnostics");
        Self {
            gateway,
            servers,
            diagnostics,
        }
    }

    pub fn diagnostics(&self, object: &str) -> Vec<String> {
        let all = self.diagnostics["diagnostics"].as_array().unwrap().iter();
        all.filter(|found| found["object"]["name"] == object)
            // Only Ingresses get this warning about their rules' Services.
            .filter(|found| found["reason"] != "NoEndpoints")
            .map(Value::to_string)
            .collect()
    }
}

impl Servers {
    fn start() -> Self {
        let authority = Authority::new("test");
        let received = Received::default();
        let mut backends = Vec::new();
        for name in ["web", "other", "third", "auth"] {
            backends.push((name, Backend::on_request(responder(name, received.clone()))));
        }
        let deep = authority.intermediate("upper").intermediate("lower");
        for (name, issuer) in [("secure", &authority), ("deep", &deep)] {
            let pair = issuer.leaf(&["backend.example"]).issue();
            backends.push((
                name,
                Backend::secured(&pair, responder(name, received.clone())),
            ));
        }

        let folder = tempfile::tempdir().unwrap();
        let country = json!({"country": {"iso_code": "NZ"}});
        let database = geoip::database(&[([127, 0, 0, 0].into(), 8, country)]);
        fs::write(folder.path().join("GeoLite2-Country.mmdb"), database).unwrap();

        let provider = Provider::start();
        let issuer = Issuer::start();
        let private = Issuer::with_tls(Some(&authority.leaf(&["localhost"]).issue()));
        let undiscoverable = format!("{}/elsewhere", issuer.url);
        let values = [
            ("folder", folder.path().display().to_string()),
            ("password", format!("Authorization: {PASSWORD}")),
            ("provider", provider.issuer()),
            ("issuer", issuer.url.clone()),
            ("keys", issuer.key_set()),
            ("token", issuer.token(json!({}))),
            (
                "token-from-elsewhere",
                issuer.token(json!({"iss": undiscoverable})),
            ),
            ("private-issuer", private.url.clone()),
            ("private-token", private.token(json!({}))),
        ];
        let ports = backends
            .iter()
            .map(|(name, backend)| (*name, backend.address().port().to_string()));
        let placeholders = ports
            .chain(values)
            .map(|(name, value)| (format!("<{name}>"), value))
            .collect();
        Self {
            authority,
            provider,
            received,
            backends,
            placeholders,
            _issuers: [issuer, private],
            _folder: folder,
        }
    }

    /// Replaces the placeholders in a text about the route `name`. A server's placeholder stands
    /// for its port.
    pub fn expand(&self, text: &str, name: &str) -> String {
        let mut text = text
            .replace("<host>", "<name>.kinds.example")
            .replace("<name>", name);
        for (placeholder, value) in &self.placeholders {
            text = text.replace(placeholder, value);
        }
        text
    }

    fn objects(&self) -> String {
        let shop = shop();
        let pair = self.authority.leaf(&["*.kinds.example"]).issue();
        let mut objects = vec![
            gateway_class(),
            shop.gateway("edge", &listeners(None, "Same")),
            shop.secret("login", Provider::secret("cookies")),
        ];
        objects.extend(shop.secrets(&pair, &self.authority, USERS));

        let mut addresses = Vec::<SocketAddr>::new();
        for (name, backend) in &self.backends {
            objects.extend(shop.service(name, &[backend.address()]));
            addresses.push(backend.address());
        }
        objects.extend(shop.service("three", &addresses[..3]));
        objects.extend(shop.service("refusing", &[refusing_address()]));
        objects.extend(shop.service("empty", &[]));

        let written = read_file("tests/it/routes/route_kinds/cases/objects.yaml");
        self.expand(&written, "") + &yaml(&objects)
    }
}

pub fn shop() -> Namespace {
    Namespace {
        name: "shop".into(),
        year: 2024,
    }
}

fn route(
    variant: Variant,
    name: &str,
    path: &str,
    service: &str,
    annotations: &Annotations,
) -> Value {
    let is_pattern = path.contains('(');
    let mut object = if variant == Variant::Ingress {
        let kind = if is_pattern {
            "ImplementationSpecific"
        } else {
            "Prefix"
        };
        let path = json!({"pathType": kind, "path": path, "backend": ingress_backend(service)});
        let spec = json!({
            "rules": [{"host": "<host>", "http": {"paths": [path]}}],
            "tls": [{"hosts": ["<host>"], "secretName": "tls"}],
        });
        shop().object("Ingress", name, "spec", spec)
    } else {
        let kind = if is_pattern {
            "RegularExpression"
        } else {
            "PathPrefix"
        };
        let matched = json!({"path": {"type": kind, "value": path}});
        let spec = json!({
            "parentRefs": [{"name": "edge"}],
            "hostnames": ["<host>"],
            "rules": [{"matches": [matched], "backendRefs": [backend_ref(service)]}],
        });
        shop().object("HTTPRoute", name, "spec", spec)
    };

    if is_pattern && variant == Variant::Ingress {
        object["metadata"]["annotations"]["portcullis.dev/use-regex"] = json!("true");
    }
    for (name, value) in annotations {
        object["metadata"]["annotations"][format!("portcullis.dev/{name}")] = json!(value);
    }
    object
}

/// Returns a server that records each request, and responds as the request's `NAME-Status`,
/// `NAME-Reply` (a header line) and `NAME-Body` headers say. With the status `none`, it does not
/// respond.
fn responder(
    name: &'static str,
    received: Received,
) -> impl Fn(&mut Request, &mut Wire) -> After + Send + Sync + 'static {
    move |request, wire| {
        let mut lines = vec![
            format!("{} {} {}", request.method, request.target, request.version),
            format!("body [{}]", String::from_utf8_lossy(&request.body)),
        ];
        if let Some(suite) = wire.suite() {
            lines.push(format!("sni [{}] {suite}", wire.sni().unwrap_or_default()));
        }
        for (field, value) in &request.fields.0 {
            lines.push(format!("{}: {value}", field.to_lowercase()));
        }
        let record = format!("{name}> {}\n", lines.join(&format!("\n{name}> ")));
        let step = request.field("x-step").unwrap_or_default().to_owned();
        received
            .lock()
            .unwrap()
            .entry(step)
            .or_default()
            .push_str(&record);

        let status = request.field(&format!("{name}-status")).unwrap_or("200");
        let body = request.field(&format!("{name}-body")).unwrap_or(name);
        let mut head = format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n", body.len());
        for line in request.fields.all(&format!("{name}-reply")) {
            head += &format!("{line}\r\n");
        }
        if status != "none" {
            let _ = wire.send(format!("{head}\r\n{body}"));
        }
        After::KeepAlive
    }
}
