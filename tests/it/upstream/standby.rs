//! Health checks of servers outside a cluster, and who gets their requests while they are down.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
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
fn refused_connections_start_the_standby_unless_the_route_handles_them() {
    let standby = Server::start("standby");
    let gateway = Setup::new()
        .manifest(external("main", refusing_address(), ""))
        .manifest(external("standby", standby.address(), ""))
        .ingress(&with_standby("plain"))
        .ingress(&with_standby("waiting").own_annotation("wait-for-backend", "1"))
        .ingress(&with_standby("pages").annotation("custom-http-errors", "404"))
        .start();

    eventually("the standby", || served_by(&gateway, "plain") == "standby");
    for host in ["waiting.example", "pages.example"] {
        assert_eq!(gateway.client().get(host, "/").status, 502, "{host}");
    }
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

#[test]
fn checks_name_the_server_in_host_and_sni() {
    let pair = Authority::new("test").leaf(&["localhost"]).issue();
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let record = seen.clone();
    let server = Backend::secured(&pair, move |request, wire| {
        let host = request.field("host").unwrap_or_default().to_owned();
        record
            .lock()
            .unwrap()
            .insert((wire.sni().unwrap_or_default(), host));
        let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        After::Close
    });
    let port = server.address().port();
    let gateway = Setup::new()
        .manifest(external("main", server.address(), CHECKED))
        .manifest(route(
            "web, annotations: {portcullis.dev/backend-protocol: HTTPS}",
            "backendRefs: [{name: main, port: 80}]",
        ))
        .start();
    let until_checked_as = |name: &str| {
        let expected = (name.to_owned(), format!("{name}:{port}"));
        eventually(name, || seen.lock().unwrap().contains(&expected));
    };
    until_checked_as("localhost");

    let policy = "targetRefs: [{group: '', kind: Service, name: main}], \
                  validation: {hostname: api.example, wellKnownCACertificates: System}";
    gateway.write("policy.yaml", &object("BackendTLSPolicy", "main", policy));
    until_checked_as("api.example");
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
