//! Health checks of servers outside a cluster, and who gets their requests while they are down.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::routes::gateway_api::{edge, object};

const CHECKED: &str =
    "portcullis.dev/health-check-path: /up, portcullis.dev/health-check-interval: '1'";
const LISTENER: &str = "listeners: [{name: http, protocol: HTTP, port: 80}]";

/// Responds with its name, and passes its health check until it is told to fail.
struct Server {
    backend: Backend,
    is_failing: Arc<AtomicBool>,
}

impl Server {
    fn start(name: &'static str) -> Self {
        let is_failing = Arc::<AtomicBool>::default();
        let fails = is_failing.clone();
        let backend = Backend::on_request(move |request, wire| {
            let is_down = request.target == "/up" && fails.load(Ordering::Relaxed);
            let status = if is_down { 503 } else { 200 };
            let length = name.len();
            let _ = wire.send(format!(
                "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{name}"
            ));
            After::KeepAlive
        });
        Self {
            backend,
            is_failing,
        }
    }

    fn fail(&self, fails: bool) {
        self.is_failing.store(fails, Ordering::Relaxed);
    }

    fn address(&self) -> SocketAddr {
        self.backend.address()
    }
}

/// Returns an ExternalName Service whose port 80 leads to `server`.
fn external(name: &str, server: SocketAddr, annotations: &str) -> String {
    let port = server.port();
    format!(
        "---\n{{apiVersion: v1, kind: Service, metadata: {{name: {name}, annotations: {{{annotations}}}}}, \
         spec: {{type: ExternalName, externalName: localhost, ports: [{{port: 80, targetPort: {port}}}]}}}}\n"
    )
}

fn with_standby(host: &str) -> Ingress {
    Ingress::new(host, &format!("{host}.example"))
        .path("Prefix", "/", "main")
        .annotation("default-backend", "standby")
}

fn route(metadata: &str, rule: &str) -> String {
    let spec =
        format!("parentRefs: [{{name: edge}}], hostnames: [route.example], rules: [{{{rule}}}]");
    edge(LISTENER) + &object("HTTPRoute", metadata, &spec)
}

fn served_by(gateway: &Gateway, host: &str) -> String {
    gateway
        .client()
        .get(&format!("{host}.example"), "/")
        .text()
        .to_string()
}

fn until_unhealthy(gateway: &Gateway, count: f64) {
    eventually("the results of the checks", || {
        gateway.metric("portcullis_endpoint_unhealthy") == count
    });
}

#[test]
fn standby_takes_over_and_gives_way() {
    let [main, standby] = ["main", "standby"].map(Server::start);
    let site = format!(
        "kind: Sites\nsites:\n  site.example: {{to: {}, default-backend: {}, ssl-redirect: false, \
         health-check-path: /up, health-check-interval: 1}}\n",
        main.address().port(),
        standby.address().port()
    );
    let gateway = Setup::new()
        .manifest(external("main", main.address(), CHECKED))
        .manifest(external("standby", standby.address(), ""))
        .ingress(&with_standby("ingress"))
        .ingress(&with_standby("waiting").own_annotation("wait-for-backend", "600"))
        .manifest(route(
            "web, annotations: {portcullis.dev/default-backend: standby}",
            "backendRefs: [{name: main, port: 80}]",
        ))
        .named("sites.yaml", &site)
        .start();

    for (fails, expected) in [(false, "main"), (true, "standby"), (false, "main")] {
        main.fail(fails);
        for host in ["ingress", "waiting", "route", "site"] {
            eventually(&format!("{expected} to serve {host}"), || {
                served_by(&gateway, host) == expected
            });
        }
        let problems = gateway.admin("/api/v1/problems");
        assert!(
            !fails || problems.contains("fails its health check"),
            "{problems}"
        );
    }
}

#[test]
fn main_keeps_its_requests_if_the_standby_is_down_too() {
    let [main, standby] = ["main", "standby"].map(Server::start);
    main.fail(true);
    standby.fail(true);
    let gateway = Setup::new()
        .manifest(external("main", main.address(), CHECKED))
        .manifest(external("standby", standby.address(), CHECKED))
        .ingress(&with_standby("a"))
        .start();
    until_unhealthy(&gateway, 2.0);
    assert_eq!(served_by(&gateway, "a"), "main");

    standby.fail(false);
    until_unhealthy(&gateway, 1.0);
    assert_eq!(served_by(&gateway, "a"), "standby");
}

#[test]
fn refused_requests_go_to_the_standby_unless_it_renders_errors() {
    let standby = Server::start("standby");
    let gateway = Setup::new()
        .manifest(external("main", refusing_address(), ""))
        .manifest(external("standby", standby.address(), ""))
        .ingress(&with_standby("plain"))
        .ingress(&with_standby("waiting").own_annotation("wait-for-backend", "1"))
        .ingress(&with_standby("pages").annotation("custom-http-errors", "404"))
        .start();

    for host in ["plain", "waiting"] {
        assert_eq!(served_by(&gateway, host), "standby", "{host}");
    }
    assert_eq!(gateway.client().get("pages.example", "/").status, 502);
}

#[test]
fn weighted_backend_that_is_down_gives_up_its_share() {
    let [first, second, unused] = ["first", "second", "unused"].map(Server::start);
    let backends = "backendRefs: [{name: first, port: 80}, {name: second, port: 80}, \
                    {name: dead, port: 80}, {name: unused, port: 80, weight: 0}]";
    first.fail(true);
    let gateway = Setup::new()
        .manifest(external("first", first.address(), CHECKED))
        .manifest(external("second", second.address(), ""))
        .manifest(external("dead", refusing_address(), ""))
        .manifest(external("unused", unused.address(), ""))
        .manifest(route("web", backends))
        .start();
    until_unhealthy(&gateway, 1.0);

    // Without a check, one request finds out, and another one after each pause.
    let served: Vec<_> = (0..40).map(|_| served_by(&gateway, "route")).collect();
    let failed: Vec<_> = served.iter().filter(|text| *text != "second").collect();
    assert!(failed.len() <= 2, "{failed:?}");
    assert!(failed.iter().all(|text| text.contains("502")), "{failed:?}");

    first.fail(false);
    eventually("the first backend", || {
        served_by(&gateway, "route") == "first"
    });
}

/// Returns an HTTPS server that responds with the name in SNI and the `Host` header, and records them.
fn naming_server(pair: &PemPair) -> (Backend, Arc<Mutex<BTreeSet<String>>>) {
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let record = seen.clone();
    let server = Backend::secured(pair, move |request, wire| {
        let host = request.field("host").unwrap_or_default();
        let names = format!("{} {host}", wire.sni().unwrap_or_default());
        record.lock().unwrap().insert(names.clone());
        let length = names.len();
        let _ = wire.send(format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{names}"
        ));
        After::Close
    });
    (server, seen)
}

#[test]
fn checks_have_the_host_and_the_tls_options_of_their_route() {
    let root = Authority::new("test");
    let (server, seen) = naming_server(&root.leaf(&["api.example"]).issue());
    let with = |annotations: &str| {
        let metadata =
            format!("web, annotations: {{portcullis.dev/backend-protocol: HTTPS, {annotations}}}");
        route(&metadata, "backendRefs: [{name: main, port: 80}]")
    };
    let gateway = Setup::new()
        .trusting(&root.pem())
        .manifest(external("main", server.address(), CHECKED))
        .named("route.yaml", &with(""))
        .start();
    let until_checked_as = |names: &str| eventually(names, || seen.lock().unwrap().contains(names));
    until_checked_as("route.example route.example");

    gateway.write(
        "route.yaml",
        &with("portcullis.dev/upstream-vhost: app.internal"),
    );
    until_checked_as("app.internal app.internal");

    let snippet = "portcullis.dev/configuration-snippet: 'proxy_set_header Host app.internal:81;'";
    gateway.write("route.yaml", &with(snippet));
    until_checked_as("app.internal app.internal:81");

    let policy = |name: &str| {
        let spec = format!(
            "targetRefs: [{{group: '', kind: Service, name: main}}], \
             validation: {{hostname: {name}, wellKnownCACertificates: System}}"
        );
        object("BackendTLSPolicy", "main", &spec)
    };
    gateway.write("policy.yaml", &policy("api.example"));
    until_checked_as("api.example app.internal:81");

    gateway.write("policy.yaml", &policy("wrong.example"));
    until_unhealthy(&gateway, 1.0);
}

#[test]
fn an_https_standby_is_verified_for_its_own_name() {
    let root = Authority::new("test");
    let (standby, _) = naming_server(&root.leaf(&["standby.localhost"]).issue());
    let (port, dead) = (standby.address().port(), refusing_address());
    let site = |host: &str, standby: &str| {
        format!(
            "  {host}.example: {{to: 'https://main.localhost:{}', target-ca: ca.pem, ssl-redirect: false, \
             default-backend: 'https://{standby}.localhost:{port}'}}\n",
            dead.port()
        )
    };
    let policy = |name: &str| {
        let spec = format!(
            "targetRefs: [{{group: '', kind: Service, name: {name}}}], \
             validation: {{hostname: {name}.localhost, wellKnownCACertificates: System}}"
        );
        object("BackendTLSPolicy", name, &spec)
    };
    let sites = format!(
        "kind: Sites\nsites:\n{}{}",
        site("site", "standby"),
        site("wrong", "other")
    );
    let gateway = Setup::new()
        .trusting(&root.pem())
        .named("ca.pem", &root.pem())
        .named("sites.yaml", &sites)
        .manifest(external("main", dead, "") + &policy("main"))
        .manifest(external("standby", standby.address(), ""))
        .manifest(route(
            "web, annotations: {portcullis.dev/default-backend: standby}",
            "backendRefs: [{name: main, port: 80}]",
        ))
        .start();

    // The first request finds the target down, and the second knows it.
    for _ in 0..2 {
        assert_eq!(
            served_by(&gateway, "site"),
            "standby.localhost site.example"
        );
        assert_eq!(gateway.client().get("wrong.example", "/").status, 502);
    }

    assert_eq!(gateway.client().get("route.example", "/").status, 502);
    gateway.until_applied(|| gateway.write("policy.yaml", &policy("standby")));
    assert_eq!(
        served_by(&gateway, "route"),
        "standby.localhost route.example"
    );
}

#[test]
fn a_failed_check_survives_the_addition_of_a_server() {
    let [broken, second, third] = ["broken", "second", "third"].map(Server::start);
    broken.fail(true);
    let site = |servers: &[&Server]| {
        let ports: Vec<_> = servers
            .iter()
            .map(|server| server.address().port())
            .collect();
        format!(
            "kind: Sites\nsites:\n  site.example: {{to: {ports:?}, ssl-redirect: false, \
             health-check-path: /up, health-check-interval: 1}}\n"
        )
    };
    let gateway = Setup::new().named("sites.yaml", &site(&[&broken])).start();
    until_unhealthy(&gateway, 1.0);

    for servers in [&[&broken, &second][..], &[&third, &broken, &second]] {
        gateway.until_applied(|| gateway.write("sites.yaml", &site(servers)));
        for _ in 0..6 {
            assert_ne!(served_by(&gateway, "site"), "broken");
        }
    }

    broken.fail(false);
    eventually("its return", || served_by(&gateway, "site") == "broken");
}

#[test]
fn a_rewrite_does_not_fail_over_to_a_path_that_is_guarded_at_the_standby() {
    let standby = Server::start("standby");
    let public = Ingress::new("public", "a.example")
        .path("ImplementationSpecific", "/public/(.*)", "main")
        .annotation("use-regex", "true")
        .annotation("rewrite-target", "/$1")
        .annotation("default-backend", "standby");
    let admin = Ingress::new("admin", "a.example")
        .path("Prefix", "/admin", "standby")
        .annotation("allowlist-source-range", "192.0.2.0/24");
    let gateway = Setup::new()
        .manifest(external("main", refusing_address(), ""))
        .manifest(external("standby", standby.address(), ""))
        .ingress(&public)
        .ingress(&admin)
        .start();

    let status = |path| gateway.client().get("a.example", path).status;
    assert_eq!(status("/public/admin"), 502);
    assert_eq!(status("/public/news"), 200);
    assert_eq!(standby.backend.lines(), ["GET /news"]);
}

#[test]
fn each_dead_port_of_a_service_is_a_problem_of_its_own() {
    let mut setup = Setup::new().manifest(
        "{apiVersion: v1, kind: Service, metadata: {name: machine}, \
         spec: {type: ExternalName, externalName: localhost}}",
    );
    for host in ["a", "b"] {
        let port = format!("{{number: {}}}", refusing_address().port());
        let ingress = Ingress::new(host, &format!("{host}.example"));
        setup = setup.ingress(&ingress.path_to("Prefix", "/", "machine", &port));
    }
    let gateway = setup.start();
    for host in ["a.example", "b.example"] {
        assert_eq!(gateway.client().get(host, "/").status, 502);
    }
    eventually("two problems", || {
        let problems = gateway.admin("/api/v1/problems");
        problems.matches("accepts no connections").count() == 2
    });
}

#[test]
fn a_dropped_request_sends_no_write_to_the_standby() {
    let standby = Server::start("standby");
    let main = Backend::on_request(|request, wire| {
        if request.target != "/.env" {
            _ = wire.send("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\nmain");
        }
        After::Close
    });
    let gateway = Setup::new()
        .manifest(external("main", main.address(), ""))
        .manifest(external("standby", standby.address(), ""))
        .ingress(&with_standby("a"))
        .start();

    assert_eq!(gateway.client().get("a.example", "/.env").text(), "standby");
    let order = "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(gateway.client().ask(order).text(), "main");
}

#[test]
fn a_slow_request_stays_with_the_endpoint_of_its_session() {
    let servers = [(); 2].map(|()| {
        Backend::on_request(|request, wire| {
            if request.target != "/report" {
                _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
            }
            After::KeepAlive
        })
    });
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .annotation("affinity", "cookie")
        .annotation("proxy-read-timeout", "1");
    let gateway = Setup::new()
        .service("web", &servers.each_ref().map(Backend::address))
        .ingress(&ingress)
        .start();

    let first = gateway.client().get("a.example", "/");
    let cookie = first
        .field("set-cookie")
        .unwrap()
        .split(';')
        .next()
        .unwrap();
    let report = format!("GET /report HTTP/1.1\r\nHost: a.example\r\nCookie: {cookie}\r\n\r\n");
    assert_eq!(gateway.client().ask(report).status, 504);

    let mut counts = servers.each_ref().map(|server| server.requests().len());
    counts.sort_unstable();
    assert_eq!(counts, [0, 2]);
}

#[test]
fn misspelled_check_does_not_close_a_site() {
    let main = Server::start("main");
    let site = format!(
        "kind: Sites\nsites:\n  site.example: {{to: {}, ssl-redirect: false, health-check-pth: /up}}\n",
        main.address().port()
    );
    let gateway = Setup::new().named("sites.yaml", &site).start();
    assert_eq!(served_by(&gateway, "site"), "main");
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert!(
        diagnostics.contains("did you mean health-check-path"),
        "{diagnostics}"
    );
}
