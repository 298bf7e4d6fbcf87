//! Random sites, each with a domain, a Gateway, routes and Ingresses, and what these promise.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use fastrand::Rng;
use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};
use serde_json::{Value, json};

use super::objects::{Namespace, gateway_class, parent};
use super::{one_in, pick};

/// Services that respond with their name.
pub const BACKENDS: [&str; 3] = ["red", "green", "blue"];
/// A Service without endpoints.
const DOWN: &str = "down";
/// A name that only routes without a hostname serve. All certificates cover it.
pub const UNKNOWN_NAME: &str = "unknown.example";
const SITES: usize = 16;
const DAY: i64 = 24 * 3600;

/// The `gateway-addresses` setting.
#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    /// The shared address, with 8443 in `gateway-ports`.
    Shared,
    // Only the cluster suite uses this mode.
    #[allow(dead_code)]
    Service,
    /// The machine's addresses, with one port for HTTP and two for HTTPS, because only root can
    /// open 80 and 443.
    Networks([u16; 3]),
    None,
}

/// An address to which DNS can point a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    Shared,
    /// The address of this site's Gateway.
    Own(usize),
}

pub fn own_address(site: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 82, 0, u8::try_from(site + 1).unwrap())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub is_tls: bool,
    pub number: u16,
}

impl Port {
    pub const HTTP: Self = Self::new(false, 80);
    pub const HTTPS: Self = Self::new(true, 443);

    pub const fn new(is_tls: bool, number: u16) -> Self {
        Self { is_tls, number }
    }

    pub fn is_standard(self) -> bool {
        self == Self::HTTP || self == Self::HTTPS
    }

    pub fn url(self, name: &str) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        if self.is_standard() {
            format!("{scheme}://{name}/")
        } else {
            format!("{scheme}://{name}:{}/", self.number)
        }
    }
}

/// A route's or Ingress's declaration that it serves a host on a port.
#[derive(Clone)]
pub struct Promise {
    /// The host, as `hosts` prints it.
    pub host: String,
    pub address: Address,
    pub port: Port,
    pub is_ingress: bool,
}

#[derive(Clone)]
pub struct Listener {
    pub host: String,
    pub port: Port,
    spec: Value,
}

/// A Gateway or ListenerSet.
#[derive(Clone)]
struct Parent {
    reference: Value,
    listeners: Vec<Listener>,
}

#[derive(Default)]
pub struct Site {
    pub objects: Vec<Value>,
    pub listeners: Vec<Listener>,
    pub promises: Vec<Promise>,
}

pub struct Round {
    pub mode: Mode,
    pub authority: Authority,
    pub sites: Vec<Site>,
    common: Vec<Value>,
}

impl Round {
    pub fn random(seed: u64, mode: Mode, backends: [SocketAddr; 3]) -> Self {
        let namespace = Namespace {
            name: "default".into(),
            year: 2000,
        };
        let mut common = vec![gateway_class()];
        common.extend(namespace.service(DOWN, &[]));
        for (name, address) in BACKENDS.into_iter().zip(backends) {
            common.extend(namespace.service(name, &[address]));
        }

        let authority = Authority::new("servers");
        let mut generator = Generator {
            rng: Rng::with_seed(seed),
            mode,
            namespace,
            authority: &authority,
            first_gateway: None,
            number: 0,
            site: Site::default(),
        };
        let sites = (0..SITES).map(|number| generator.site(number)).collect();
        Self {
            mode,
            authority,
            sites,
            common,
        }
    }

    pub fn objects(&self) -> impl Iterator<Item = &Value> {
        let of_sites = self.sites.iter().flat_map(|site| &site.objects);
        self.common.iter().chain(of_sites)
    }

    pub fn promises(&self) -> impl Iterator<Item = &Promise> {
        self.sites.iter().flat_map(|site| &site.promises)
    }
}

impl Mode {
    /// Returns the site's address, or `None` if its Gateway is not served.
    pub fn address_of(self, site: usize) -> Option<Address> {
        match self {
            Self::Shared => Some(Address::Shared),
            Self::Service | Self::Networks(_) => Some(Address::Own(site)),
            Self::None => None,
        }
    }

    /// Returns the listener ports: one for HTTP and two for HTTPS.
    pub fn ports(self) -> [Port; 3] {
        let [http, https, second] = match self {
            Self::Networks(numbers) => numbers,
            _ => [80, 443, 8443],
        };
        [(false, http), (true, https), (true, second)]
            .map(|(is_tls, number)| Port::new(is_tls, number))
    }
}

/// Whether `outer` covers `inner`. As in the Gateway API, a wildcard covers any number of labels.
pub fn covers(outer: &str, inner: &str) -> bool {
    match outer.strip_prefix('*') {
        Some(suffix) => inner.ends_with(suffix),
        None => outer == inner,
    }
}

fn intersection<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    if covers(one, other) {
        Some(other)
    } else {
        covers(other, one).then_some(one)
    }
}

/// Returns a site's hosts. No wildcard certificate covers two labels.
fn hosts_of(site: usize) -> [String; 5] {
    ["", "app.", "*.", "a.deep.", "*.deep."].map(|prefix| format!("{prefix}d{site}.example"))
}

struct Generator<'a> {
    rng: Rng,
    mode: Mode,
    namespace: Namespace,
    authority: &'a Authority,
    /// On the shared address, only this Gateway has listeners without a hostname.
    first_gateway: Option<Parent>,
    number: usize,
    site: Site,
}

impl Generator<'_> {
    fn site(&mut self, number: usize) -> Site {
        self.number = number;
        self.add_secrets();
        let parents = self.add_parents();

        let mut kept = Vec::new();
        let count = pick(&mut self.rng, &[0, 0, 1, 2]);
        let mut hosts: BTreeSet<_> = (0..count).map(|_| self.host()).collect();
        if number == 0 && one_in(&mut self.rng, 3) {
            hosts.insert("*".into());
        }
        for (index, host) in hosts.into_iter().enumerate() {
            let prefers_routes = one_in(&mut self.rng, 2);
            self.add_ingress(index, &host, prefers_routes);
            if !prefers_routes {
                kept.push(host);
            }
        }

        for index in 0..self.rng.usize(1..4) {
            self.add_route(index, &parents);
        }

        // On the ports that they share, an Ingress wins its host over routes of the same age.
        self.site.promises.retain(|promise| {
            let is_shared = promise.address == Address::Shared && promise.port.is_standard();
            promise.is_ingress || !is_shared || !kept.contains(&promise.host)
        });
        std::mem::take(&mut self.site)
    }

    fn name(&self, label: &str) -> String {
        format!("d{}-{label}", self.number)
    }

    fn host(&mut self) -> String {
        let index = pick(&mut self.rng, &[0, 1, 1, 1, 2, 2, 2, 3, 4]);
        hosts_of(self.number)[index].clone()
    }

    fn backend(&mut self) -> &'static str {
        if one_in(&mut self.rng, 8) {
            DOWN
        } else {
            pick(&mut self.rng, &BACKENDS)
        }
    }

    fn add_secrets(&mut self) {
        let own = hosts_of(self.number);
        // The first site's listeners can get all other sites' names.
        let others = (2..SITES).step_by(2).filter(|_| self.number == 0);
        let all: Vec<_> = others.flat_map(hosts_of).chain(own.clone()).collect();

        let current = [now() - DAY, now() + 80 * DAY];
        let past = [now() - 9 * DAY, now() - DAY];
        for (label, hosts, [from, until]) in [
            ("good", &all[..], current),
            ("expired", &all[..], past),
            ("app", &own[1..2], current),
            ("wildcard", &own[2..3], current),
            ("old-wildcard", &own[2..3], past),
            ("wrong", &[], current),
        ] {
            let names: Vec<_> = hosts.iter().map(String::as_str).collect();
            let leaf = self.authority.leaf(&[&names[..], &[UNKNOWN_NAME]].concat());
            self.add_secret(label, &leaf.valid(from, until).issue());
        }
    }

    fn add_secret(&mut self, label: &str, pair: &PemPair) {
        let data = json!({"tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem});
        let mut secret = self.namespace.secret(&self.name(label), data);
        secret["type"] = json!("kubernetes.io/tls");
        self.site.objects.push(secret);
    }

    /// Returns the names of one or two Secrets.
    fn certificates(&mut self) -> Vec<String> {
        let others: [&[&str]; 7] = [
            &["expired"],
            &["missing"],
            &["wrong"],
            &["app"],
            &["wildcard"],
            &["wildcard", "app"],
            &["old-wildcard", "app"],
        ];
        let labels = if self.rng.u8(..5) < 3 {
            &["good"]
        } else {
            pick(&mut self.rng, &others)
        };
        labels.iter().map(|label| self.name(label)).collect()
    }

    fn listeners(&mut self) -> Vec<Listener> {
        let [http, https, second] = self.mode.ports();
        let mut places = BTreeSet::new();
        for _ in 0..self.rng.usize(1..6) {
            let port = pick(&mut self.rng, &[http, http, https, https, https, second]);
            places.insert((port, self.host()));
        }
        if self.number == 0 || self.mode != Mode::Shared {
            for port in [http, https] {
                if !one_in(&mut self.rng, 3) {
                    places.insert((port, "*".into()));
                }
            }
        }

        let mut listeners = Vec::new();
        for (index, (port, host)) in places.into_iter().enumerate() {
            let name = format!("l{index}");
            let mut spec = json!({"name": name, "protocol": "HTTP", "port": port.number});
            if host != "*" {
                spec["hostname"] = json!(host);
            }
            if port.is_tls {
                let names = self.certificates().into_iter();
                let references = Value::from_iter(names.map(|name| json!({"name": name})));
                spec["protocol"] = json!("HTTPS");
                spec["tls"] = json!({"certificateRefs": references});
            }
            listeners.push(Listener { host, port, spec });
        }
        listeners
    }

    /// Adds a Gateway, and sometimes a ListenerSet. Returns all parents that the site's routes can
    /// use.
    fn add_parents(&mut self) -> Vec<Parent> {
        let mut listeners = self.listeners();
        self.site.listeners = listeners.clone();
        self.rng.shuffle(&mut listeners);
        let of_set = if one_in(&mut self.rng, 3) {
            listeners.split_off(listeners.len().div_ceil(2))
        } else {
            Vec::new()
        };
        let specs = |all: &[Listener]| Vec::from_iter(all.iter().map(|one| one.spec.clone()));

        let name = self.name("gateway");
        let mut gateway = self.namespace.gateway(&name, &specs(&listeners));
        match self.mode {
            Mode::Networks(_) => {
                gateway["spec"]["addresses"] = json!([{"value": own_address(self.number)}]);
            }
            Mode::Service => gateway["spec"]["infrastructure"] = json!({"labels": {"of": name}}),
            Mode::Shared | Mode::None => {}
        }
        let mut parents = vec![Parent {
            reference: parent(&gateway),
            listeners,
        }];

        if !of_set.is_empty() {
            let name = self.name("set");
            let set = self
                .namespace
                .listener_set(&name, &parent(&gateway), &specs(&of_set));
            parents.push(Parent {
                reference: parent(&set),
                listeners: of_set,
            });
            self.site.objects.push(set);
        }
        self.site.objects.push(gateway);

        if self.number == 0 {
            self.first_gateway = parents.first().cloned();
        } else if self.mode == Mode::Shared {
            parents.extend(self.first_gateway.clone());
        }
        parents
    }

    fn add_ingress(&mut self, index: usize, host: &str, prefers_routes: bool) {
        let backend = self.backend();
        let name = self.name(&format!("ingress-{index}"));
        let named = (host != "*").then_some(host);
        let mut ingress = self.namespace.route(&name, None, named);
        ingress.path("Prefix", "/", backend);
        match self.rng.u8(..5) {
            0 => _ = ingress.annotate("ssl-redirect", "false"),
            1 => _ = ingress.annotate("force-ssl-redirect", "true"),
            _ => {}
        }

        let mut object = ingress.object();
        object["spec"]["ingressClassName"] = json!("portcullis");
        object["metadata"]["annotations"]["portcullis.dev/prefer-gateway-api"] =
            json!(prefers_routes.to_string());
        let mut ports = vec![Port::HTTP];
        if named.is_some() && !one_in(&mut self.rng, 3) {
            let secret = self.certificates().remove(0);
            object["spec"]["tls"] = json!([{"hosts": [host], "secretName": secret}]);
            ports.push(Port::HTTPS);
        }

        self.site.objects.push(object);
        self.site
            .promises
            .extend(ports.into_iter().map(|port| Promise {
                host: host.into(),
                address: Address::Shared,
                port,
                is_ingress: true,
            }));
    }

    /// Returns references to some of `parents`, and the listeners that they select.
    fn select(&mut self, parents: &[Parent]) -> (Vec<Value>, Vec<Listener>) {
        let mut references = Vec::new();
        let mut selected = Vec::new();
        let required = self.rng.usize(..parents.len());
        for (position, parent) in parents.iter().enumerate() {
            if position != required && one_in(&mut self.rng, 3) {
                continue;
            }

            let mut reference = parent.reference.clone();
            let mut listeners = parent.listeners.clone();
            let one = pick(&mut self.rng, &listeners);
            match self.rng.u8(..6) {
                0 | 1 => {
                    reference["sectionName"] = one.spec["name"].clone();
                    listeners = vec![one];
                }
                2 => {
                    reference["port"] = json!(one.port.number);
                    listeners.retain(|listener| listener.port == one.port);
                }
                _ => {}
            }
            references.push(reference);
            selected.extend(listeners);
        }
        (references, selected)
    }

    fn add_route(&mut self, index: usize, parents: &[Parent]) {
        let (references, listeners) = self.select(parents);
        let count = self.rng.usize(1..3);
        let mut hostnames: BTreeSet<_> = (0..count).map(|_| self.host()).collect();

        // Without hostnames, the route would promise another site's hosts on that site's listeners.
        let is_local = self.number == 0
            || self.mode != Mode::Shared
            || references.iter().all(|to| to["name"] != "d0-gateway");
        if is_local && one_in(&mut self.rng, 4) {
            hostnames.clear();
        }

        let backend = self.backend();
        let name = self.name(&format!("route-{index}"));
        let mut route = self.namespace.route(&name, references.first(), None);
        route.path("Prefix", "/", backend);
        if one_in(&mut self.rng, 4) {
            route.annotate("ssl-redirect", "true");
        }

        let mut object = route.object();
        object["spec"]["parentRefs"] = json!(references);
        object["spec"]["hostnames"] = json!(hostnames);
        if one_in(&mut self.rng, 5) {
            let [_, https, second] = self.mode.ports();
            let port = pick(&mut self.rng, &[https, https, second]);
            let redirect = json!({"scheme": "https", "port": port.number});
            let filter = json!({"type": "RequestRedirect", "requestRedirect": redirect});
            object["spec"]["rules"] = json!([{"filters": [filter]}]);
        }
        self.site.objects.push(object);

        let Some(address) = self.mode.address_of(self.number) else {
            return;
        };
        if hostnames.is_empty() {
            hostnames.insert("*".into());
        }
        for listener in &listeners {
            let hosts = hostnames
                .iter()
                .filter_map(|hostname| intersection(hostname, &listener.host));
            self.site.promises.extend(hosts.map(|host| Promise {
                host: host.into(),
                address,
                port: listener.port,
                is_ingress: false,
            }));
        }
    }
}
