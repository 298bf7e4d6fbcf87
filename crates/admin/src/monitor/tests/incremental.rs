//! After any series of changes, a report that followed them equals one that checks all hosts.

use fastrand::Rng;

use super::*;

const HOSTS: [&str; 4] = ["a.example", "b.example", "c.example", "x.a.example"];
const NAMES: [&str; 4] = ["one", "two", "three", "four"];

/// Returns a line for each host and port, and then the recorded changes. Both monitors of a test
/// share their snapshots, so the addresses show whether a verdict has outdated parts.
pub fn describe(monitor: &Monitor) -> Vec<String> {
    let observed = monitor.observed.lock();
    let mut lines = Vec::new();
    for verdict in &observed.survey.verdicts {
        let host = &verdict.host;
        let routes = host.routes.iter().map(|it| Arc::as_ptr(&it.route));
        let mut routes: Vec<_> = routes.collect();
        routes.sort();

        let listeners: Vec<_> = host.listeners().map(Arc::as_ptr).collect();
        let certificates = verdict.certificates().chain(&verdict.presented);
        let certificates: Vec<_> = certificates.map(|it| &it.pair.serial).collect();
        lines.push(format!(
            "{} {:?} {routes:?} {listeners:?} {:?} {certificates:?} {} {:?}",
            host.pattern,
            verdict.tls,
            host.ingress.as_ref().map(Arc::as_ptr),
            verdict.servers,
            verdict.problems,
        ));
    }
    for relay in &observed.survey.relays {
        lines.push(format!("{} {:?}", relay.port, relay.problems));
    }
    lines.push(json!(monitor.save_state()).to_string());
    lines
}

pub fn assert_equal([partial, complete]: &[Vec<String>; 2]) {
    for (partial, complete) in partial.iter().zip(complete) {
        assert_eq!(partial, complete);
    }
    assert_eq!(partial.len(), complete.len());
}

struct Edits(Rng);

impl Edits {
    fn name(&mut self) -> &'static str {
        self.0.choice(NAMES).unwrap()
    }

    fn host(&mut self) -> &'static str {
        if self.0.u8(..10) == 0 {
            self.0.choice(["*.example", "*.a.example"]).unwrap()
        } else {
            self.0.choice(HOSTS).unwrap()
        }
    }

    fn next(&mut self) -> Vec<Event> {
        let name = self.name();
        match self.0.u8(..16) {
            0..2 => vec![ingress(name, self.host(), self.name())],
            2..4 => vec![secret(name, self.host())],
            4..7 => {
                let addresses = ["192.0.2.1", "192.0.2.2"];
                service(name, &addresses[self.0.usize(..=2)..]).into()
            }
            7..12 => vec![self.route(name)],
            12 => vec![self.listener_set(name)],
            13 => vec![self.tls_route(name)],
            _ => {
                let kinds = [
                    Kind::Ingress,
                    Kind::Secret,
                    Kind::Service,
                    Kind::HttpRoute,
                    Kind::TlsRoute,
                    Kind::ListenerSet,
                ];
                let kind = self.0.choice(kinds).unwrap();
                vec![Event::Delete(kind, ObjectName::new("default", name))]
            }
        }
    }

    fn parent(&mut self) -> Value {
        match self.0.u8(..8) {
            0 => json!({ "name": "missing" }),
            1..4 => json!({ "kind": "ListenerSet", "name": self.name() }),
            _ => json!({ "name": "edge" }),
        }
    }

    fn backend(&mut self) -> Value {
        json!({ "name": self.name(), "port": 80 })
    }

    fn route(&mut self, name: &str) -> Event {
        let mut rule = match self.0.u8(..6) {
            0 => {
                json!({ "filters": [{ "type": "RequestRedirect", "requestRedirect": { "scheme": "https" } }] })
            }
            1 => json!({ "backendRefs": [self.backend(), self.backend()] }),
            2 => {
                let service =
                    json!({ "protocol": "HTTP", "http": {}, "backendRef": self.backend() });
                let filter = json!({ "type": "ExternalAuth", "externalAuth": service });
                json!({ "filters": [filter], "backendRefs": [self.backend()] })
            }
            _ => json!({ "backendRefs": [self.backend()] }),
        };
        rule["matches"] = json!([{ "path": { "value": self.0.choice(["/", "/api"]) } }]);

        let hosts: Vec<_> = (0..self.0.u8(..3)).map(|_| self.host()).collect();
        let spec = json!({ "parentRefs": [self.parent()], "hostnames": hosts, "rules": [rule] });
        gateway_object("HTTPRoute", name, spec)
    }

    fn tls_route(&mut self, name: &str) -> Event {
        let spec = json!({
            "parentRefs": [self.parent()],
            "hostnames": [self.host()],
            "rules": [{ "backendRefs": [self.backend()] }],
        });
        gateway_object("TLSRoute", name, spec)
    }

    fn listener_set(&mut self, name: &str) -> Event {
        let mut listener = match self.0.u8(..4) {
            0 => json!({ "port": 80, "protocol": "HTTP" }),
            1 => json!({ "port": 443, "protocol": "TLS", "tls": { "mode": "Passthrough" } }),
            _ => {
                json!({ "port": 443, "protocol": "HTTPS", "tls": { "certificateRefs": [{ "name": self.name() }] } })
            }
        };
        listener["name"] = json!("only");
        listener["hostname"] = json!(self.host());
        let spec = json!({ "parentRef": { "name": "edge" }, "listeners": [listener] });
        gateway_object("ListenerSet", name, spec)
    }
}

#[test]
fn an_incremental_report_equals_a_full_one() {
    let (mut partial, mut full) = (0, 0);
    for seed in 0..20 {
        println!("seed {seed}");
        let mut edits = Edits(Rng::with_seed(seed));
        let mut gateway = with_edge();

        // Without other working hosts, a few problems would cause a check of all.
        gateway.change(service("steady", &["192.0.2.9"]));
        gateway.change((0..12).map(|number| {
            let rule = json!({ "backendRefs": [{ "name": "steady", "port": 80 }] });
            let host = format!("h{number}.test");
            let spec =
                json!({ "parentRefs": [{ "name": "edge" }], "hostnames": [host], "rules": [rule] });
            gateway_object("HTTPRoute", &host, spec)
        }));

        // So would a port that opens or closes.
        let tls = json!({ "certificateRefs": [{ "name": "steady" }] });
        let listener = json!({ "name": "tls", "port": 443, "protocol": "HTTPS", "hostname": "steady.test", "tls": tls });
        let spec = json!({ "parentRef": { "name": "edge" }, "listeners": [listener] });
        gateway.change([
            secret("steady", "steady.test"),
            gateway_object("ListenerSet", "steady", spec),
        ]);

        for _ in 0..60 {
            let events: Vec<_> = (0..edits.0.u8(1..3)).flat_map(|_| edits.next()).collect();
            match &*gateway.change(events) {
                "all" => full += 1,
                _ => partial += 1,
            }
        }
    }
    assert!(partial > full, "{partial} partial checks, {full} full ones");
}

#[test]
fn a_change_checks_the_hosts_that_depend_on_it_indirectly() {
    let route = |name, host: &str, rule: Value| {
        let spec =
            json!({ "parentRefs": [{ "name": "edge" }], "hostnames": [host], "rules": [rule] });
        [gateway_object("HTTPRoute", name, spec)]
    };
    let backend = |name: &str| json!({ "name": name, "port": 80 });
    let mut gateway = with_edge();
    gateway.change(service("web", &["192.0.2.1"]));
    gateway.change(service("login", &["192.0.2.2"]));

    let login = json!({ "protocol": "HTTP", "http": {}, "backendRef": backend("login") });
    let filter = json!({ "type": "ExternalAuth", "externalAuth": login });
    let guarded = json!({ "filters": [filter], "backendRefs": [backend("web")] });
    gateway.change(route("guarded", "guarded.test", guarded));
    assert_eq!(gateway.change(service("login", &[])), "guarded.test");

    let filter = json!({ "type": "RequestRedirect", "requestRedirect": { "scheme": "https" } });
    gateway.change(route("all", "*.example", json!({ "filters": [filter] })));
    assert_eq!(
        gateway.change([ingress("a", "a.example", "web")]),
        "a.example *.example"
    );
}
