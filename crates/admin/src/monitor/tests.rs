//! Checking only the affected hosts must find the same problems as checking all hosts.

mod incremental;
mod negotiations;
mod outages;
mod rotations;

use std::sync::LazyLock;

use portcullis_base::diagnostics::DiagnosticSet;
use portcullis_certs::testing::certificates::Authority;
use portcullis_compile::{Compiled, compile};
use portcullis_settings::Settings;
use portcullis_store::objects::{Diagnostics, Kind, Object, ObjectName};
use portcullis_store::{Event, Store};
use portcullis_telemetry::route_stats::Observation;
use portcullis_tls::tickets::Tickets;
use serde_json::{Value, json};

use super::inventory::Inventory;
use super::*;

struct Gateway {
    store: Store,
    compiled: Compiled,
    inventory: Inventory,
    /// Checks only the affected hosts.
    partial: Arc<Monitor>,
    complete: Arc<Monitor>,
    now: Timestamp,
}

impl Gateway {
    fn new() -> Self {
        let (settings, now) = (Arc::new(Settings::default()), now());
        let tickets = Tickets::new(settings.ssl_session_timeout).unwrap();
        let compiled = Compiled::empty(&settings, &tickets, now).unwrap();
        let monitor = || {
            Monitor::new(
                Configuration::at_startup(Arc::new(compiled.snapshot.clone())),
                vec![Arc::default()],
            )
        };
        let (partial, complete) = (monitor(), monitor());
        Self {
            store: Store::new(),
            compiled,
            inventory: Inventory::default(),
            partial,
            complete,
            now,
        }
    }

    /// Returns the affected hosts, after comparing the results of both monitors.
    fn change(&mut self, events: impl IntoIterator<Item = Event>) -> String {
        self.now += 1;
        events.into_iter().for_each(|event| self.store.apply(event));
        let (changes, before) = (self.store.take_changes(), self.compiled.clone());
        self.compiled = compile(
            &self.store,
            &changes,
            &before.snapshot.settings,
            &before,
            self.now,
        );
        let Compiled {
            snapshot, report, ..
        } = &self.compiled;
        self.inventory.update(&self.store, &changes);
        let diagnostics: DiagnosticSet = report.all().cloned().collect();
        let affected = || {
            let mut affected = Affected::default();
            affected.add_compile(&changes, &before.snapshot, &self.compiled);
            affected
        };

        let checked = {
            let survey = &self.partial.observed.lock().survey;
            let mut affected = affected();
            affected.add_diagnostics(&survey.configuration.diagnostics, &diagnostics);
            survey.hosts_among(affected)
        };

        let snapshot = Arc::new(snapshot.clone());
        let monitors = [(&self.partial, affected()), (&self.complete, Affected::All)];
        let found = monitors.map(|(monitor, affected)| {
            let configuration = Configuration::new(
                snapshot.clone(),
                report.clone(),
                self.inventory.clone(),
                diagnostics.clone(),
            );
            monitor.configure(configuration, affected);
            drop(monitor.update_report(Scope::Configuration, self.now));
            monitor.sample(self.now);
            incremental::describe(monitor)
        });
        self.compiled.recertified.clear();
        incremental::assert_equal(&found);

        match checked {
            HostSelection::Hosts(hosts) => {
                Vec::from_iter(hosts.iter().map(ToString::to_string)).join(" ")
            }
            HostSelection::All => "all".into(),
        }
    }
}

fn apply(api_version: &str, kind: &str, name: &str, mut document: Value) -> Event {
    document["metadata"]["name"] = name.into();
    let text = document.to_string();
    match Object::decode(
        api_version,
        kind,
        &serde_json::from_str(&text).unwrap(),
        &mut Diagnostics::new(),
    )
    .sound()
    {
        Some(object) => Event::Apply(object),
        _ => panic!("invalid: {text}"),
    }
}

fn ingress(name: &str, host: &str, service: &str) -> Event {
    let backend = json!({ "service": { "name": service, "port": { "number": 80 } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
    let (tls, rule) = (
        json!({ "hosts": [host], "secretName": name }),
        json!({ "host": host, "http": { "paths": paths } }),
    );
    apply(
        "networking.k8s.io/v1",
        "Ingress",
        name,
        json!({ "spec": { "tls": [tls], "rules": [rule] } }),
    )
}

static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| Authority::new("test"));

fn secret(name: &str, host: &str) -> Event {
    let pair = AUTHORITY.leaf(&[host]).issue();
    let data = json!({ "tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem });
    apply(
        "v1",
        "Secret",
        name,
        json!({ "type": "kubernetes.io/tls", "stringData": data }),
    )
}

fn service(name: &str, addresses: &[&str]) -> [Event; 2] {
    let slice = json!({
        "metadata": { "labels": { "kubernetes.io/service-name": name } },
        "addressType": "IPv4",
        "ports": [{ "port": 80 }],
        "endpoints": addresses.iter().map(|address| json!({ "addresses": [address] })).collect::<Vec<_>>(),
    });
    let service = apply(
        "v1",
        "Service",
        name,
        json!({ "spec": { "ports": [{ "port": 80 }] } }),
    );
    [
        service,
        apply("discovery.k8s.io/v1", "EndpointSlice", name, slice),
    ]
}

#[test]
fn partial_check_matches_full_check() {
    let delete = |kind, name| Event::Delete(kind, ObjectName::new("default", name));
    let mut gateway = Gateway::new();
    gateway.change(
        ["web", "api"]
            .into_iter()
            .flat_map(|name| service(name, &["192.0.2.1"])),
    );
    assert_eq!(
        gateway.change([ingress("c", "c.example", "web"), secret("c", "c.example")]),
        "c.example"
    );
    assert_eq!(
        gateway.change([
            ingress("a", "a.example", "web"),
            ingress("d", "d.example", "api")
        ]),
        "a.example d.example"
    );
    assert_eq!(gateway.change([secret("a", "a.example")]), "a.example");
    assert_eq!(gateway.change([secret("a", "a.example")]), "a.example");
    assert_eq!(gateway.change(service("web", &[])), "a.example c.example");
    assert_eq!(
        gateway.change(service("web", &["192.0.2.2"])),
        "a.example c.example"
    );
    assert_eq!(gateway.change(service("web", &[])), "a.example c.example");
    assert_eq!(
        gateway.change([ingress("c", "b.example", "api")]),
        "b.example c.example"
    );
    assert_eq!(gateway.change([delete(Kind::Ingress, "a")]), "a.example");
    assert_eq!(
        gateway.change([
            ingress("any", "*.example", "api"),
            secret("any", "*.example")
        ]),
        "all"
    );
    assert_eq!(
        gateway.change((0..1001).map(|it| ingress(
            &format!("h{it}"),
            &format!("h{it}.test"),
            "api"
        ))),
        "all"
    );
    let texts: Vec<_> = gateway
        .partial
        .changes()
        .iter()
        .map(|change| change.text.clone())
        .collect();
    for expected in [
        "Certificate replaced",
        "Endpoint lost",
        "Host works again",
        "Route removed",
    ] {
        assert!(
            texts.iter().any(|text| text == expected),
            "{expected}: {texts:?}"
        );
    }
}

fn gateway_object(kind: &str, name: &str, spec: Value) -> Event {
    let mut document = json!({});
    document["spec"] = spec;
    apply("gateway.networking.k8s.io/v1", kind, name, document)
}

/// Returns a gateway with the Gateway `edge`, whose HTTP listener has no hostname.
fn with_edge() -> Gateway {
    let edge = json!({
        "gatewayClassName": "own",
        "allowedListeners": { "namespaces": { "from": "All" } },
        "listeners": [{ "name": "http", "port": 80, "protocol": "HTTP" }],
    });
    let class = json!({ "controllerName": "portcullis.dev/gateway-controller" });
    let mut gateway = Gateway::new();
    gateway.change([
        gateway_object("GatewayClass", "own", class),
        gateway_object("Gateway", "edge", edge),
    ]);
    gateway
}

#[test]
fn a_route_on_a_shared_listener_checks_only_its_hosts() {
    let route = |name, host: &str, service: &str| {
        let rule = json!({ "backendRefs": [{ "name": service, "port": 80 }] });
        let spec =
            json!({ "parentRefs": [{ "name": "edge" }], "hostnames": [host], "rules": [rule] });
        [gateway_object("HTTPRoute", name, spec)]
    };
    let mut gateway = with_edge();
    gateway.change(service("web", &["192.0.2.1"]));
    gateway.change(route("a", "a.example", "web"));
    gateway.change(route("lost", "lost.example", "missing"));

    assert_eq!(gateway.change(service("web", &["192.0.2.2"])), "a.example");
    assert_eq!(gateway.change(route("b", "b.example", "web")), "b.example");
    assert_eq!(
        gateway.change(route("b", "c.example", "web")),
        "b.example c.example"
    );
    let deletion = Event::Delete(Kind::HttpRoute, ObjectName::new("default", "b"));
    assert_eq!(gateway.change([deletion]), "c.example");
    assert_eq!(gateway.change(route("any", "*.example", "web")), "all");
}

#[test]
fn a_listener_for_one_host_checks_only_that_host() {
    let set = |name, host| {
        let tls = json!({ "certificateRefs": [{ "name": name }] });
        let listener = json!({ "name": "tls", "port": 443, "protocol": "HTTPS", "hostname": host, "tls": tls });
        let parent = json!({ "kind": "ListenerSet", "name": name });
        let rule = json!({ "backendRefs": [{ "name": "web", "port": 80 }] });
        [
            gateway_object(
                "ListenerSet",
                name,
                json!({ "parentRef": { "name": "edge" }, "listeners": [listener] }),
            ),
            gateway_object(
                "HTTPRoute",
                name,
                json!({ "parentRefs": [parent], "rules": [rule] }),
            ),
            secret(name, host),
        ]
    };
    let mut gateway = with_edge();
    gateway.change(service("web", &["192.0.2.1"]).into_iter().chain([ingress(
        "b",
        "b.example",
        "web",
    )]));
    assert_eq!(gateway.change(set("a", "a.example")), "all");
    assert_eq!(gateway.change(set("b", "b.example")), "b.example");
    assert_eq!(gateway.change(set("b", "c.example")), "b.example c.example");
    assert_eq!(gateway.change([secret("a", "other.example")]), "a.example");
    assert_eq!(
        gateway.change([Event::Delete(
            Kind::ListenerSet,
            ObjectName::new("default", "b")
        )]),
        "c.example"
    );
    assert_eq!(gateway.change(set("any", "*.example")), "all");
}

/// Builds ten working hosts. `h0.example` has its own backend and a certificate that expires in
/// 1,000 s.
fn steady_gateway() -> Gateway {
    let mut gateway = Gateway::new();
    let pair = AUTHORITY
        .leaf(&["h0.example"])
        .valid(gateway.now - 1000, gateway.now + 1000)
        .issue();
    let data = json!({ "tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem });
    let expiring = apply(
        "v1",
        "Secret",
        "h0",
        json!({ "type": "kubernetes.io/tls", "stringData": data }),
    );
    let others = (1..10).flat_map(|it| {
        let (name, host) = (format!("h{it}"), format!("h{it}.example"));
        [ingress(&name, &host, "web"), secret(&name, &host)]
    });
    let services = ["web", "own"]
        .into_iter()
        .flat_map(|name| service(name, &["192.0.2.1"]));
    gateway.change(
        services
            .chain(others)
            .chain([ingress("h0", "h0.example", "own"), expiring]),
    );
    gateway
}

impl Gateway {
    /// Advances by `seconds`, and returns how many hosts are rechecked and the problems that are
    /// found.
    fn idle(&mut self, seconds: i64) -> (Option<usize>, Vec<String>) {
        self.now += seconds;
        let checked = {
            let MonitorResults { survey, history } = &*self.complete.observed.lock();
            match survey.hosts_to_recheck(&survey.configuration, history, self.now) {
                HostSelection::Hosts(hosts) => Some(hosts.len()),
                HostSelection::All => None,
            }
        };
        let observed = self.complete.observe(self.now);
        assert!(observed.survey.verdicts.len() == 10 && !observed.survey.is_partial);
        let verdicts = observed.survey.verdicts.iter();
        let problems = verdicts.flat_map(|it| {
            it.problems
                .iter()
                .map(|problem| format!("{} {}", it.host.pattern, problem.reason.as_str()))
        });
        (checked, problems.collect())
    }
}

#[test]
fn idle_recheck_covers_only_expired_certificates() {
    let mut gateway = steady_gateway();
    assert_eq!(gateway.idle(999), (Some(0), vec![]));
    assert_eq!(
        gateway.idle(1),
        (Some(1), vec!["h0.example CertificateExpired".into()])
    );
    assert_eq!(gateway.idle(-500), (None, vec![]), "the clock was set back");
}

#[test]
fn idle_recheck_covers_only_changed_endpoints() {
    let mut gateway = steady_gateway();
    let clusters = gateway.compiled.snapshot.clusters.clone();
    let own = clusters
        .0
        .values()
        .find(|cluster| &*cluster.key.service.name == "own")
        .unwrap();
    own.health(0).unwrap().check_failed(gateway.now);
    assert_eq!(
        gateway.idle(15),
        (Some(1), vec!["h0.example EndpointUnhealthy".into()])
    );
    own.health(0).unwrap().check_passed();
    assert_eq!(gateway.idle(15), (Some(1), vec![]));
    assert_eq!(gateway.idle(15), (Some(0), vec![]));
}

#[test]
fn idle_recheck_covers_only_hosts_with_errors() {
    let mut gateway = steady_gateway();
    for (host, status) in [
        ("h1.example", http::StatusCode::BAD_GATEWAY),
        ("h2.example", http::StatusCode::OK),
    ] {
        let route = gateway
            .compiled
            .snapshot
            .ingresses
            .hosts
            .find(host)
            .unwrap()
            .routes
            .find("/")
            .unwrap();
        let (method, duration) = (&http::Method::GET, Duration::ZERO);
        let request = Observation {
            is_tls: true,
            method,
            status,
            duration,
            upstream: None,
            received: 0,
            sent: 0,
        };
        (0..10).for_each(|_| route.stats.observe(&request));
    }
    gateway.complete.sample(gateway.now);
    assert_eq!(
        gateway.idle(15),
        (Some(1), vec!["h1.example ServerErrors".into()])
    );
}

#[test]
fn idle_recheck_covers_tcp_services() {
    let mut gateway = steady_gateway();
    let name = Some(ObjectName::new("default", "tcp"));
    Arc::make_mut(&mut gateway.compiled.snapshot.settings)
        .tcp_services_configmap
        .clone_from(&name);
    gateway.store = mem::take(&mut gateway.store).with_services(name, None);
    let services = apply(
        "v1",
        "ConfigMap",
        "tcp",
        json!({ "data": { "9000": "default/db:80" } }),
    );
    gateway.change(service("db", &["192.0.2.2"]).into_iter().chain([services]));
    let clusters = gateway.compiled.snapshot.clusters.clone();
    let db = clusters
        .0
        .values()
        .find(|cluster| &*cluster.key.service.name == "db")
        .unwrap();
    db.health(0).unwrap().check_failed(gateway.now);
    let observed = gateway.complete.observe(gateway.now + 15);
    let problems = observed
        .survey
        .relays
        .iter()
        .flat_map(|relay| relay.problems.iter());
    assert_eq!(
        problems
            .map(|problem| problem.reason.as_str())
            .collect::<Vec<_>>(),
        ["EndpointUnhealthy"]
    );
}
