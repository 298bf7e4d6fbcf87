//! The waypoint: which Services use it, and the protocols in its tunnels.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};

use http::Request;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use portcullis_testing::grpc::Grpc;
use portcullis_testing::http2::Http2;
use portcullis_testing::recording::Recording;
use portcullis_testing::tcp::{self, TcpBackend};
use tokio::net::TcpStream;

use super::services::{API, Services};
use super::setup::WEB;
use crate::protocols::websockets::client::{Connection, Ended};
use crate::protocols::websockets::server::Server;

pub const LABEL: &str = "istio.io/use-waypoint: waypoint";
pub const SERVICE: &str = "{group: '', kind: Service, name: api}";

pub const WAYPOINT: &str = "---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portcullis-waypoint}
spec: {controllerName: portcullis.dev/waypoint-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: waypoint, namespace: default, labels: {istio.io/waypoint-for: service}}
spec:
  gatewayClassName: portcullis-waypoint
  listeners: [{name: mesh, port: 15008, protocol: HBONE}]
";

pub fn targeted(target: &str, action: &str, rule: &str) -> String {
    format!(
        "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n\
         metadata: {{name: {}, namespace: default}}\n\
         spec: {{targetRefs: [{target}], action: {action}, rules: [{{{rule}}}]}}\n",
        action.to_lowercase()
    )
}

pub fn deny_admin() -> String {
    targeted(SERVICE, "DENY", "to: [{operation: {paths: ['/admin*']}}]")
}

#[test]
fn recorded_tunnels_of_ztunnel_reach_a_service_and_a_pod() {
    let backend = Backend::answering(
        "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok\n",
        After::KeepAlive,
    );
    let it = Services::before(backend.address(), &[]);
    let read_items = targeted(
        SERVICE,
        "ALLOW",
        "to: [{operation: {methods: [GET], paths: ['/items/*']}}]",
    );
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &read_items]);
    let pod = backend.address().to_string();
    let recording = Recording::load(
        "ztunnel-hbone",
        &[("10.96.0.80:80", API), ("10.77.0.12:8080", &pod)],
    );
    let tunnels = recording.replay(it.mesh.hbone, Some(&it.web)).unwrap();
    let statuses: Vec<_> = tunnels
        .iter()
        .map(|it| String::from_utf8_lossy(&it.received[..12]))
        .collect();
    assert_eq!(statuses, ["HTTP/1.1 200", "HTTP/1.1 403", "HTTP/1.1 200"]);

    // The recording's `baggage` and `forwarded` headers name another client.
    let requests = backend.requests();
    let [to_service, to_pod] = requests.as_slice() else {
        panic!("{requests:?}")
    };
    assert!(
        to_service
            .field("x-forwarded-client-cert")
            .unwrap()
            .ends_with(WEB)
    );
    assert_eq!(to_service.field("x-forwarded-for"), Some("127.0.0.1"));
    assert_eq!(to_pod.field("x-forwarded-for"), None);
}

#[test]
fn a_tunnel_carries_requests() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &deny_admin()]);
    let mut client = it.client(Some(&it.web));

    let forged = "X-Forwarded-Client-Cert: URI=spiffe://cluster.local/ns/a/sa/admin";
    assert_eq!(
        client
            .ask(format!(
                "GET /a?b HTTP/1.1\r\nHost: api\r\n{forged}\r\n\r\n"
            ))
            .text(),
        "GET /a?b"
    );
    let seen = backend.only_request();
    assert_eq!(seen.field("host"), Some("api"));
    assert!(
        seen.fields
            .all("x-forwarded-client-cert")
            .all(|value| value.ends_with(WEB)),
        "{seen:?}"
    );
    assert_eq!(client.get("api", "/admin").status, 403);
    client.ask("GET /a HTTP/1.1\r\nHost: api\r\nConnection: upgrade\r\nUpgrade: TLS/1.0\r\n\r\n");
    let offer = backend.requests().pop().unwrap();
    assert_eq!(
        (&*offer.target, offer.field("upgrade")),
        ("/a", None),
        "policies cannot see into TLS"
    );
    // Neither Ingress hosts nor their limits apply.
    assert_eq!(client.get("marker-0.example", "/").status, 200);
    let body = "x".repeat(3 << 20);
    let head = format!(
        "POST / HTTP/1.1\r\nHost: api\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    assert_eq!(client.ask(head + &body).body.len(), body.len());
    client.assert_closed();
    drop(client);
    eventually("the end of the tunnel", || {
        it.mesh.gateway.metric("portcullis_hbone_tunnels") == 0.0
    });
    let is_denial = |line: &str| {
        ["/admin", "403", "ns/shop/sa/web"]
            .iter()
            .all(|part| line.contains(part))
    };
    eventually("the access log", || {
        it.mesh.gateway.log().lines().any(is_denial)
    });
}

#[test]
fn http2_is_served_if_declared_or_detected() {
    let backend = Grpc::plain();
    let it = Services::before(backend.address(), &[]);
    for protocol in ["grpc", "http", "unknown"] {
        it.apply(&[WAYPOINT, &it.api(LABEL, protocol), &deny_admin()]);
        let tunnel = it.open(Some(&it.web), API);
        it.runtime.block_on(async {
            let tcp = TcpStream::connect(tunnel.into_port().await).await.unwrap();
            let (mut sender, connection) = h2::client::handshake(tcp).await.unwrap();
            tokio::spawn(connection);
            for (path, status) in [("/admin.Users/Delete", 403), ("/shop.Cart/Get", 200)] {
                let request = Request::post(format!("http://api{path}")).body(()).unwrap();
                let (response, _) = sender.send_request(request, true).unwrap();
                assert_eq!(
                    response.await.unwrap().status(),
                    status,
                    "{protocol} {path}"
                );
            }
        });
    }
    assert_eq!(backend.requests().len(), 3);
}

#[test]
fn upgraded_connection_is_relayed_until_a_policy_denies_it() {
    const SWITCH: &[u8] =
        b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let backend = TcpBackend::serve(
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap(),
        |mut connection| {
            BufReader::new(&connection)
                .lines()
                .find(|line| line.as_ref().unwrap().is_empty());
            connection.write_all(SWITCH).unwrap();
            tcp::echo(connection);
        },
    );
    let it = Services::before(backend.address, &[]);
    it.apply(&[WAYPOINT, &it.api(LABEL, "http")]);
    let [mut kept, mut closed] = ["/chat", "/admin"].map(|path| {
        let mut tunnel = it.open(Some(&it.web), API);
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: api\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
        );
        it.runtime.block_on(async {
            tunnel.send(request.as_bytes()).await;
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.extend(tunnel.receive(1).await.unwrap());
            }
            tunnel.echo("hello").await.unwrap();
        });
        tunnel
    });
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &deny_admin()]);
    it.runtime.block_on(async {
        assert!(closed.rest().await.unwrap_or_default().is_empty());
        kept.echo("still open").await.unwrap();
        kept.finish();
        assert_eq!(kept.rest().await.unwrap(), b"bye");
    });
}

#[test]
fn http2_websocket_is_relayed_until_a_policy_denies_it() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let it = Services::before(listener.local_addr().unwrap(), &[]);
    let only_get = targeted(SERVICE, "ALLOW", "to: [{operation: {methods: [GET]}}]");
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &only_get]);
    let tunnel = it.open(Some(&it.web), API);
    let (_client, mut kept, mut closed) = it.runtime.block_on(async {
        let server = Server::on(listener);
        let tcp = TcpStream::connect(tunnel.into_port().await).await.unwrap();
        let (sender, connection) = h2::client::handshake(tcp).await.unwrap();
        let mut client = Connection::Http2(Http2 {
            sender,
            driver: tokio::spawn(connection),
        });
        let (kept, closed) = (
            client.open(&server, "/chat").await,
            client.open(&server, "/admin").await,
        );
        (client, kept, closed)
    });
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &only_get, &deny_admin()]);
    it.runtime.block_on(async {
        assert_eq!(closed.client.rest().await, Err(Ended::Cancelled));
        assert_eq!(closed.backend.rest().await.unwrap(), b"");
        kept.exchange().await;
    });
}

#[test]
fn other_protocols_cannot_bypass_rules_for_http() {
    let backend = TcpBackend::echo();
    let it = Services::before(backend.address, &[]);
    let is_relayed = |text: &str| {
        let mut tunnel = it.open(Some(&it.web), API);
        tunnel.status == 200 && it.runtime.block_on(tunnel.echo(text)).is_ok()
    };
    let allow = |rule| targeted(SERVICE, "ALLOW", rule);
    let cases = [
        (String::new(), true),
        (
            allow("from: [{source: {namespaces: [shop]}}], to: [{operation: {ports: ['80']}}]"),
            true,
        ),
        (allow("from: [{source: {namespaces: [batch]}}]"), false),
        (allow("to: [{operation: {notMethods: [POST]}}]"), false),
        (deny_admin(), false),
        (
            targeted(
                SERVICE,
                "DENY",
                "to: [{operation: {methods: [POST], ports: ['81']}}]",
            ),
            true,
        ),
    ];
    for protocol in ["tcp", "unknown"] {
        for (policy, expected) in &cases {
            it.apply(&[WAYPOINT, &it.api(LABEL, protocol), policy]);
            assert_eq!(
                is_relayed("\x16\x03\x01 no HTTP"),
                *expected,
                "{protocol} {policy}"
            );
        }
    }
}

#[test]
fn a_server_may_speak_first_on_a_port_without_a_protocol() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let backend = TcpBackend::serve(listener, |mut connection| {
        connection.write_all(b"220 ready").unwrap()
    });
    let it = Services::before(backend.address, &[]);
    it.apply(&[WAYPOINT, &it.api(LABEL, "unknown")]);
    assert_eq!(
        it.runtime
            .block_on(it.open(Some(&it.web), API).receive(9))
            .unwrap(),
        b"220 ready"
    );
}

#[test]
fn labels_and_listener_select_the_waypoint_services() {
    const UNCHECKED: u16 = 200;
    const ENFORCED: u16 = 403;
    const NO_TUNNEL: u16 = 401;
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let elsewhere = WAYPOINT.replace("namespace: default", "namespace: infra");
    let allowing = |from| {
        elsewhere.replace(
            "HBONE",
            &format!("HBONE, allowedRoutes: {{namespaces: {from}}}"),
        )
    };
    let selecting = allowing("{from: Selector, selector: {matchLabels: {team: a}}}");
    let in_infra = &*format!("{LABEL}, istio.io/use-waypoint-namespace: infra");
    let cases = [
        (WAYPOINT, "", "", UNCHECKED, ""),
        (WAYPOINT, LABEL, "", ENFORCED, ""),
        (
            WAYPOINT,
            LABEL,
            "istio.io/use-waypoint: none",
            UNCHECKED,
            "",
        ),
        (
            WAYPOINT,
            LABEL,
            "istio.io/use-waypoint: envoy",
            NO_TUNNEL,
            "",
        ),
        (WAYPOINT, "", LABEL, ENFORCED, ""),
        ("", "", LABEL, NO_TUNNEL, ""),
        (
            &WAYPOINT.replace("portcullis.dev", "istio.io"),
            "",
            LABEL,
            NO_TUNNEL,
            "",
        ),
        (
            &WAYPOINT.replace("for: service", "for: all"),
            "",
            LABEL,
            NO_TUNNEL,
            "only waypoints for Services",
        ),
        (
            &WAYPOINT.replace("15008", "15009"),
            "",
            LABEL,
            NO_TUNNEL,
            "protocol HBONE and port 15008",
        ),
        (&elsewhere, "", in_infra, NO_TUNNEL, "WaypointNotAllowed"),
        (&allowing("{from: All}"), "", in_infra, ENFORCED, ""),
        (
            &selecting,
            "team: b",
            in_infra,
            NO_TUNNEL,
            "WaypointNotAllowed",
        ),
        (&selecting, "team: a", in_infra, ENFORCED, ""),
    ];
    for (waypoint, of_namespace, of_service, expected, diagnostic) in cases {
        let namespace = format!(
            "---\napiVersion: v1\nkind: Namespace\nmetadata: {{name: default, labels: {{{of_namespace}}}}}\n"
        );
        it.apply(&[
            waypoint,
            &namespace,
            &it.api(of_service, "unknown"),
            &deny_admin(),
        ]);
        let status = match it.open(Some(&it.web), API).status {
            200 => it.client(Some(&it.web)).get("api", "/admin").status,
            refused => refused,
        };
        assert_eq!(
            status, expected,
            "{waypoint}namespace: {of_namespace}\nService: {of_service}"
        );
        eventually(diagnostic, || {
            it.mesh
                .gateway
                .admin("/api/v1/diagnostics")
                .contains(diagnostic)
        });
    }
}
