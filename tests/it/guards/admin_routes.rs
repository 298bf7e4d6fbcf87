//! Routes that proxy to the gateway's own admin port.

use portcullis_testing::client::Client;
use portcullis_testing::{eventually, ports};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};

const STATUS: &str = "/api/v1/status";

/// Starts a gateway that routes requests for all hosts to the `admin` Service.
fn start(setup: Setup, annotations: &[(&str, &str)]) -> Gateway {
    let ingress = Ingress::hostless("admin").path("Prefix", "/", "admin");
    let ingress = annotations
        .iter()
        .fold(ingress, |it, (name, value)| it.annotation(name, value));
    let gateway = setup
        .setting("admin-hosts: admin.example")
        .ingress(&ingress)
        .start();
    gateway.write("admin.yaml", &service("admin", &[gateway.admin]));
    eventually("the route", || {
        gateway.client().get("admin.example", STATUS).status == 200
    });
    gateway
}

#[test]
fn proxied_requests_need_a_name_in_admin_hosts() {
    let gateway = start(Setup::new(), &[]);
    for host in ["localhost", "127.0.0.1"] {
        assert_eq!(gateway.client().get(host, STATUS).status, 403, "{host}");
        assert_eq!(
            Client::plain(gateway.admin).get(host, STATUS).status,
            200,
            "{host}"
        );
    }
    let with = |field: &str| format!("GET {STATUS} HTTP/1.1\r\nHost: localhost\r\n{field}\r\n\r\n");
    let direct = |field| Client::plain(gateway.admin).ask(with(field)).status;
    assert_eq!(
        direct("X-Forwarded-Scheme: http"),
        403,
        "through another replica"
    );
    assert_eq!(
        direct("X-Forwarded-For: 192.0.2.1"),
        200,
        "through the API server"
    );
}

#[test]
fn a_route_cannot_hide_that_it_proxies() {
    let snippet = "proxy_set_header X-Forwarded-Scheme ''; proxy_set_header X-Scheme '';";
    let [port] = ports::free();
    let relay = format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: tcp}}, data: {{'{port}': 'default/admin:80'}}}}"
    );
    let setup = Setup::new()
        .setting("tcp-services-configmap: default/tcp")
        .manifest(relay);
    let gateway = start(setup, &[("configuration-snippet", snippet)]);
    assert_eq!(gateway.client().get("localhost", STATUS).status, 403);
    let relayed = || Client::plain(([127, 0, 0, 1], port).into());
    assert_eq!(relayed().get("localhost", STATUS).status, 403);
    let mut nameless = relayed();
    nameless.send(format!("GET {STATUS} HTTP/1.0\r\n\r\n"));
    assert!(nameless.wire.take_all().starts_with(b"HTTP/1.0 403"));
    assert_eq!(relayed().get("admin.example", STATUS).status, 200);
}
