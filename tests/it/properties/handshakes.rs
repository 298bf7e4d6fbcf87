//! Exact, wildcard and host-less routes have different TLS options. A client that meets its route's
//! options is served on a new connection, or a diagnostic names the route and the conflict.

use std::net::TcpStream;
use std::sync::Arc;

use fastrand::Rng;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::message::Response;
use portcullis_testing::wire::{Wire, client_config, mutual_config};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{CipherSuite, ClientConfig, RootCertStore};
use serde_json::{Value, json};

use super::objects::{Namespace, gateway_class, listeners, parent, yaml};
use super::{Violations, one_in, pick, seeds};
use crate::fixtures::gateway::{Gateway, Setup};

pub const AES_128: CipherSuite = CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;
pub const AES_256: CipherSuite = CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384;

const DOMAINS: usize = 30;
const NAMESPACES: [&str; 2] = ["shop", "blog"];

/// Returns a client that offers only `suites`, in this order.
pub fn tls12_config(servers: &Authority, suites: &[CipherSuite]) -> ClientConfig {
    let mut provider = default_provider();
    provider
        .cipher_suites
        .retain(|known| suites.contains(&known.suite()));
    provider
        .cipher_suites
        .sort_by_key(|known| suites.iter().position(|suite| *suite == known.suite()));

    let mut roots = RootCertStore::empty();
    roots.add(servers.der()).unwrap();
    ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth()
}

/// An Ingress or an HTTPRoute with one path.
#[derive(Clone)]
struct TlsRoute {
    name: String,
    path: &'static str,
    is_ingress: bool,
    /// The index of the route's client CA.
    clients: Option<usize>,
    suite: Option<CipherSuite>,
    object: Value,
}

impl TlsRoute {
    fn random(
        rng: &mut Rng,
        name: String,
        gateway: Option<&Value>,
        host: Option<&str>,
        path: &'static str,
    ) -> Self {
        let namespace = Namespace {
            name: pick(rng, &NAMESPACES).into(),
            year: rng.u16(2001..2025),
        };
        let mut route = namespace.route(&name, gateway, host);
        route.path("Prefix", path, "web");

        let clients = pick(rng, &[None, None, Some(0), Some(1)]);
        if let Some(index) = clients {
            route.annotate("auth-tls-secret", format!("ca-{index}"));
            route.annotate(
                "auth-tls-verify-client",
                pick(rng, &["on", "on", "optional"]),
            );
        }
        let suite = pick(rng, &[None, None, Some(AES_128), Some(AES_256)]);
        if suite == Some(AES_128) {
            route.annotate("ssl-ciphers", "ECDHE-ECDSA-AES128-GCM-SHA256");
        } else if suite == Some(AES_256) {
            route.annotate("ssl-ciphers", "ECDHE-ECDSA-AES256-GCM-SHA384");
        }
        Self {
            name,
            path,
            is_ingress: gateway.is_none(),
            clients,
            suite,
            object: route.object(),
        }
    }
}

struct Round {
    servers: Authority,
    clients: [Authority; 2],
    objects: Vec<Value>,
    /// Server names, each with the routes that cover it, the most specific first.
    names: Vec<(String, Vec<TlsRoute>)>,
}

impl Round {
    fn random(seed: u64, backend: &Backend) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let servers = Authority::new("servers");
        let clients = ["first", "second"].map(Authority::new);
        let wildcards: Vec<_> = (0..DOMAINS)
            .map(|number| format!("*.d{number}.example"))
            .collect();
        let pair = servers
            .leaf(&Vec::from_iter(wildcards.iter().map(String::as_str)))
            .issue();

        let [shop, blog] = NAMESPACES.map(|name| Namespace {
            name: name.into(),
            year: 2000,
        });
        let edge = shop.gateway("edge", &listeners(None, "All"));
        let key = json!({"tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem});
        let mut objects = vec![gateway_class(), edge.clone(), shop.secret("tls", key)];
        for namespace in [&shop, &blog] {
            objects.extend(namespace.service("web", &[backend.address()]));
            for (index, authority) in clients.iter().enumerate() {
                objects.push(
                    namespace.secret(&format!("ca-{index}"), json!({"ca.crt": authority.pem()})),
                );
            }
        }

        let edge = parent(&edge);
        let of_any = (!seed.is_multiple_of(3)).then_some(&edge);
        let any = TlsRoute::random(rng, "any".into(), of_any, None, "/any");
        objects.push(any.object.clone());

        let mut names = Vec::new();
        for (number, wildcard) in wildcards.iter().enumerate() {
            let exact = wildcard.replace('*', "app");
            let mut routes = Vec::new();
            for (label, host, path) in [("exact", &exact, "/exact"), ("wide", wildcard, "/wide")] {
                let gateway = (!one_in(rng, 4)).then_some(&edge);
                let path = if one_in(rng, 5) { "/" } else { path };
                let route = TlsRoute::random(
                    rng,
                    format!("{label}-{number}"),
                    gateway,
                    Some(host.as_str()),
                    path,
                );
                objects.push(route.object.clone());
                routes.push(route);
            }
            routes.push(any.clone());
            names.push((wildcard.replace('*', "other"), routes[1..].to_vec()));
            names.push((exact, routes));
        }
        Self {
            servers,
            clients,
            objects,
            names,
        }
    }

    /// Returns the status for a client with just what `route` requires, or `None` if the handshake
    /// fails.
    fn status(&self, gateway: &Gateway, name: &str, route: &TlsRoute) -> Option<u16> {
        let mut config = match route.suite {
            Some(suite) => tls12_config(&self.servers, &[suite]),
            None => client_config(&[]),
        };
        if let Some(index) = route.clients {
            let pair = self.clients[index]
                .leaf(&[])
                .common_name("ann")
                .for_clients()
                .issue();
            let mutual = mutual_config(&pair.certificates_pem(), &pair.key_pem).unwrap();
            config.client_auth_cert_resolver = mutual.client_auth_cert_resolver;
        }

        let tcp = TcpStream::connect(gateway.https).unwrap();
        let mut wire = Wire::with_config(tcp, Some(name), config).ok()?;
        wire.send(format!(
            "GET {} HTTP/1.1\r\nHost: {name}\r\n\r\n",
            route.path
        ))
        .ok()?;
        Some(Response::read(&mut wire, "GET")?.status)
    }
}

/// Returns the routes that get requests. Only HTTPRoutes leave other paths to wider routes.
fn reachable(routes: &[TlsRoute]) -> Vec<&TlsRoute> {
    if routes[0].is_ingress {
        return vec![&routes[0]];
    }

    let mut reachable = Vec::new();
    for route in routes.iter().filter(|route| !route.is_ingress) {
        reachable.push(route);
        if route.path == "/" {
            break;
        }
    }
    reachable
}

/// Returns the message about a conflict for `route` under the server name.
fn conflict<'a>(report: &'a Value, name: &str, route: &TlsRoute) -> Option<&'a str> {
    let host = format!("host {} ", name.replace("other.", "*."));
    let all = report["diagnostics"].as_array()?.iter();
    all.filter(|found| found["object"]["name"] == route.name)
        .filter_map(|found| found["message"].as_str())
        .find(|message| message.contains(&host) && message.contains("handshake"))
}

#[test]
fn legitimate_client_is_served_or_conflict_is_reported() {
    let backend = Backend::echo();
    let mut violations = Violations::default();
    for seed in seeds(3) {
        let round = Round::random(seed, &backend);
        let setup = Setup::new().setting("default-ssl-certificate: shop/tls");
        let gateway = setup.manifest(yaml(&round.objects)).start();
        let report = gateway.api("diagnostics");

        for (name, routes) in &round.names {
            for route in reachable(routes) {
                let status = round.status(&gateway, name, route);
                let has_options = route.clients.is_some() || route.suite.is_some();
                let kind = match (status, conflict(&report, name, route)) {
                    (Some(200), Some(message)) if message.contains("421") || !has_options => {
                        "a false warning".into()
                    }
                    (Some(200), _) | (None | Some(421), Some(_)) => continue,
                    _ => format!("the status {status:?} is not explained"),
                };
                let manifests = yaml(routes.iter().map(|route| &route.object));
                violations.add(kind, seed, format!("{name}{}\n{manifests}", route.path));
            }
        }
    }
    violations.assert_none();
}
