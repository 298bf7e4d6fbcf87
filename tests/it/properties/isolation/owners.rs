//! Random sites, each in its own namespace and domain.

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use serde_json::Value;

use crate::properties::client::{
    OFFICE, OFFICE_NETWORK, PASSWORD, PresentedCertificate, Probe, Protocol, USERS,
};
use crate::properties::objects::{Namespace, Route, gateway_class, listeners, parent};
use crate::properties::servers::Servers;
use crate::properties::{one_in, pick};

/// The path of mirrored requests.
pub const COPY: &str = "/copy";

/// Objects that belong to no site.
pub struct Platform<'a> {
    pub servers: &'a Servers,
    pub clients: Authority,
    /// A Gateway that has listeners without a hostname, and accepts routes and ListenerSets from
    /// all namespaces.
    pub gateway: Option<Value>,
    namespace: Namespace,
}

pub struct Owner {
    pub label: &'static str,
    pub number: usize,
    pub namespace: Namespace,
    pub domain: String,
    /// The host that probes request.
    pub host: String,
    /// The routes' hostname: `host` or a wildcard.
    pub hostname: String,
    /// Hosts for its login service, its mirror or an alias.
    pub other_hosts: Vec<String>,
    /// The parent of the owner's HTTPRoutes.
    pub parent: Option<Value>,
    /// Whether the owner has the path `/`, in addition to `/app` and `/exact`.
    pub has_root: bool,
    pub has_certificate: bool,
    pub needs_client_certificate: bool,
    pub mirrored: bool,
    /// Servers that no stranger may reach.
    pub protected: &'static [&'static str],
    pub objects: Vec<Value>,
    /// Services and Secrets.
    pub resources: Vec<Value>,
    /// The probes, each with the server that must respond.
    pub probes: Vec<(Probe, Option<&'static str>)>,
}

impl<'a> Platform<'a> {
    pub fn new(servers: &'a Servers, has_gateway: bool) -> Self {
        let namespace = Namespace {
            name: "platform".into(),
            year: 2024,
        };
        let gateway = has_gateway.then(|| namespace.gateway("edge", &listeners(None, "All")));
        Self {
            servers,
            clients: Authority::new("clients"),
            gateway,
            namespace,
        }
    }

    pub fn objects(&self) -> Vec<Value> {
        let pair = Authority::new("platform").leaf(&["*.test"]).issue();
        let secrets = self.namespace.secrets(&pair, &self.clients, USERS);
        [gateway_class()]
            .into_iter()
            .chain(secrets)
            .chain(self.gateway.clone())
            .collect()
    }

    pub fn owner(&self, rng: &mut Rng, number: usize) -> Owner {
        let namespace = Namespace {
            name: format!("shop-{number}"),
            year: 2025,
        };
        let domain = format!("site-{number}.test");
        let (host, wildcard) = (format!("shop.{domain}"), format!("*.{domain}"));
        let pair = Authority::new(&namespace.name).leaf(&[&wildcard]).issue();
        let mut resources = namespace.secrets(&pair, &self.clients, USERS).to_vec();
        for name in ["web", "api", "login", "mirror"] {
            resources.extend(namespace.service(name, &[self.servers.address(name)]));
        }
        let mut owner = Owner {
            label: "an Ingress",
            number,
            namespace,
            domain,
            hostname: if one_in(rng, 5) {
                wildcard
            } else {
                host.clone()
            },
            host,
            other_hosts: Vec::new(),
            parent: None,
            has_root: rng.bool(),
            has_certificate: !one_in(rng, 4),
            needs_client_certificate: false,
            mirrored: one_in(rng, 6),
            protected: &[],
            objects: Vec::new(),
            resources,
            probes: Vec::new(),
        };
        if rng.bool() {
            self.attach(rng, &mut owner);
        }
        let mut route = owner.route("web", &owner.hostname);
        route
            .path("Prefix", "/app", "api")
            .path("Exact", "/exact", "api");
        if owner.has_root {
            route.path("Prefix", "/", "web");
        }
        self.protect(rng, &mut owner, &mut route);
        if owner.mirrored {
            let host = owner.other_host("mirror", COPY);
            route.annotate("mirror-target", format!("http://{host}{COPY}"));
        }
        owner.add_probes(rng);
        if owner.parent.is_none() && owner.hostname == owner.host && one_in(rng, 5) {
            let alias = format!("alias.{}", owner.domain);
            let (probe, server) = owner.probes[0].clone();
            owner.probes.push((
                Probe {
                    host: alias.clone(),
                    ..probe
                },
                server,
            ));
            let last = owner.probes.len() - 1;
            owner.probes[last].0.peer.sni.clone_from(&alias);
            route.annotate("server-alias", &alias);
            owner.other_hosts.push(alias);
        }
        owner.objects.push(route.object());
        owner
    }

    /// Chooses the parent of the owner's HTTPRoutes.
    fn attach(&self, rng: &mut Rng, owner: &mut Owner) {
        let mut own = listeners(
            Some(&format!("*.{}", owner.domain)),
            pick(rng, &["Same", "All"]),
        );
        let object = match (&self.gateway, rng.u8(..3)) {
            (Some(shared), 0) => {
                (owner.label, owner.has_certificate) = ("an HTTPRoute on a shared Gateway", true);
                owner.parent = Some(parent(shared));
                return;
            }
            (Some(shared), 1) => {
                (owner.label, owner.has_certificate) = ("an HTTPRoute on a ListenerSet", true);
                owner.namespace.listener_set("edge", &parent(shared), &own)
            }
            _ => {
                owner.label = "an HTTPRoute on its own Gateway";
                own.truncate(if owner.has_certificate { 2 } else { 1 });
                owner.namespace.gateway("edge", &own)
            }
        };
        owner.parent = Some(parent(&object));
        owner.objects.push(object);
    }

    fn protect(&self, rng: &mut Rng, owner: &mut Owner, route: &mut Route) {
        let url = match rng.u8(..9) {
            0 => Some(format!(
                "http://login.{}.svc.cluster.local/oauth2/auth",
                owner.namespace.name
            )),
            1 => Some(format!(
                "http://localhost:{}/oauth2/auth",
                self.servers.address("login").port()
            )),
            2 => Some(format!(
                "http://{}/oauth2/auth",
                owner.other_host("login", "/oauth2")
            )),
            3 => {
                let login = owner
                    .route("login", &owner.hostname)
                    .path("Prefix", "/oauth2", "login")
                    .object();
                owner.objects.push(login);
                Some("http://$host/oauth2/auth".into())
            }
            4 => {
                route
                    .annotate("auth-type", "basic")
                    .annotate("auth-secret", "users");
                None
            }
            5 => {
                match rng.bool() {
                    true => route.annotate("allowlist-source-range", OFFICE_NETWORK),
                    false => route.annotate(
                        "server-snippet",
                        format!("allow {OFFICE_NETWORK}; deny all;"),
                    ),
                };
                None
            }
            6 if owner.has_certificate => {
                owner.needs_client_certificate = true;
                route.annotate("auth-tls-secret", "ca");
                None
            }
            _ => return,
        };
        if let Some(url) = url {
            route
                .annotate("auth-url", url)
                .annotate("auth-response-headers", "X-User");
        }
        owner.protected = &["web", "api"];
    }
}

impl Owner {
    fn route(&self, name: &str, host: &str) -> Route {
        let mut route = self.namespace.route(name, self.parent.as_ref(), Some(host));
        route.tls = self.has_certificate;
        route
    }

    /// Adds a host for the Service `name`.
    fn other_host(&mut self, name: &'static str, path: &'static str) -> String {
        let host = format!("{name}.{}", self.domain);
        self.objects
            .push(self.route(name, &host).path("Prefix", path, name).object());
        self.other_hosts.push(host.clone());
        host
    }

    fn add_probes(&mut self, rng: &mut Rng) {
        let mut paths = vec![("/app", "api"), ("/app/page", "api"), ("/exact", "api")];
        if self.has_root {
            // The paths above would match these if they were regular expressions.
            paths.extend(["/", "/APP", "/application", "/exact/page"].map(|path| (path, "web")));
        }
        let serves_https = self.has_certificate || self.parent.is_none();
        let protocol = if serves_https {
            pick(rng, &Protocol::ALL[1..])
        } else {
            Protocol::Plain
        };
        let requests = paths
            .into_iter()
            .map(|(path, server)| (protocol, path, server));
        for (protocol, path, server) in requests.chain([(Protocol::Plain, "/app", "api")]) {
            let mut user = Probe::new(protocol, &self.host, path);
            (user.peer.source, user.peer.certificate) =
                (OFFICE, Some(PresentedCertificate::Trusted));
            user.field("authorization", PASSWORD)
                .field("cookie", "sid=ann");
            let needs_https =
                self.needs_client_certificate || (self.has_certificate && self.parent.is_none());
            let is_served = protocol != Protocol::Plain || !needs_https;
            self.probes.push((user, is_served.then_some(server)));
        }
        let stranger = Probe::new(protocol, &self.host, "/app");
        self.probes
            .push((stranger, self.protected.is_empty().then_some("api")));
    }
}
