//! The admin port and the commands show everything that is served: ports, listeners, weights,
//! access rules and limits.

use std::io::Read;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::{TEST_TIMEOUT, eventually, ports};
use serde_json::{Value, json};

use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::observability::verdicts::site;

fn object(kind: &str, metadata: &str, spec: &str) -> String {
    let version = "gateway.networking.k8s.io/v1";
    format!(
        "---\n{{apiVersion: {version}, kind: {kind}, metadata: {{name: {metadata}}}, spec: {{{spec}}}}}\n"
    )
}

fn edge(listeners: &str) -> String {
    object(
        "GatewayClass",
        "portcullis",
        "controllerName: portcullis.dev/gateway-controller",
    ) + &object(
        "Gateway",
        "edge",
        &format!("gatewayClassName: portcullis, listeners: [{listeners}]"),
    )
}

fn route(kind: &str, metadata: &str, host: Option<&str>, backends: &str) -> String {
    let hosts = host
        .map(|host| format!("hostnames: [{host}], "))
        .unwrap_or_default();
    object(
        kind,
        metadata,
        &format!("parentRefs: [{{name: edge}}], {hosts}rules: [{{backendRefs: [{backends}]}}]"),
    )
}

fn config_map(name: &str, entries: &[(SocketAddr, &str)]) -> String {
    let entries = entries.iter().map(|(at, service)| {
        (
            at.port().to_string(),
            json!(format!("default/{service}:80")),
        )
    });
    let data = Value::Object(entries.collect());
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": data })
        .to_string()
}

fn udp_service(name: &str, endpoint: SocketAddr) -> String {
    service(name, &[endpoint])
        .replace("TCP", "UDP")
        .replace("targetPort: web", "protocol: UDP")
}

/// Returns the only row that the search finds.
fn port(gateway: &Gateway, search: &str) -> Value {
    let found = gateway.api(&format!("ports?q={search}"));
    assert_eq!(found["rows"], 1, "{found:#}");
    found["ports"][0].clone()
}

#[test]
fn the_ports_of_hosts_list_the_default_backend() {
    let web = Backend::echo();
    let gateway = Setup::new()
        .setting("default-backend-service: default/sorry")
        .service("sorry", &[web.address()])
        .start();
    let found = gateway.api("ports?q=default/sorry");
    assert_eq!(found["rows"], 2, "{found:#}");
    for setting in ["http-port", "https-port"] {
        assert_eq!(
            port(&gateway, setting)["backends"][0]["addresses"][0]["address"],
            web.address().to_string()
        );
    }
    assert_eq!(port(&gateway, "admin-port")["backends"], json!([]));
}

#[test]
fn an_endpoint_that_drops_connections_still_fails_after_a_restart() {
    let [database] = ports::free_addresses();
    let forwarder = TcpListener::bind("127.0.0.1:0").unwrap();
    let gateway = Setup::new()
        .setting("tcp-services-configmap: default/tcp")
        .service("database", &[forwarder.local_addr().unwrap()])
        .named("tcp.yaml", &config_map("tcp", &[(database, "database")]))
        .start();
    let is_reported = || {
        let problems = gateway.api("problems").to_string();
        problems.contains("closes connections without responding. Last failure: 2")
    };

    eventually("the failure", || {
        let mut connection = TcpStream::connect(database).unwrap();
        connection.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        drop(forwarder.accept().unwrap());
        _ = connection.read(&mut [0]);
        is_reported()
    });

    gateway.restart();
    assert!(is_reported());
}

#[test]
fn a_tcp_service_is_listed_and_fails_with_its_endpoint() {
    let [database, typo] = ports::free_addresses();
    let gateway = Setup::new()
        .setting("tcp-services-configmap: default/tcp")
        .service("database", &[refusing_address()])
        .named(
            "tcp.yaml",
            &config_map("tcp", &[(database, "database"), (typo, "tpyo")]),
        )
        .start();
    let mut connection = TcpStream::connect(database).unwrap();
    connection.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    assert_eq!(connection.read(&mut [0]).unwrap_or(0), 0);
    eventually("the failure", || {
        port(&gateway, "default/database")["state"] == "fails"
    });
    assert_eq!(
        port(&gateway, "default/database")["backends"][0]["addresses"][0]["state"],
        "unreachable"
    );
    assert_eq!(
        gateway.api("overview")["sentence"][0]["text"],
        "2 ports fail"
    );

    let (code, problems, _) = run_against(&gateway, &["problems"]);
    assert_eq!(
        (code, problems.matches("does not exist").count()),
        (1, 1),
        "{problems}"
    );
    for words in [
        "accepts no connections",
        "Closed connection since",
        &format!("TCP port {}", database.port()),
        "nc -vz",
    ] {
        assert!(problems.contains(words), "{words}: {problems}");
    }
    for command in ["hosts", "status"] {
        let (_, table, _) = run_against(&gateway, &[command]);
        assert!(
            table.contains("ConfigMap default/tcp  default/database:80 (0/1)"),
            "{table}"
        );
    }
    let page = gateway.api("ports?limit=2&offset=1");
    assert_eq!(
        json!([
            page["rows"],
            page["ports"][0]["state"],
            page["ports"][1]["state"]
        ]),
        json!([5, "fails", "works"])
    );
    assert_eq!(gateway.api("verdicts?limit=1")["more_services"], 1);

    let backend = TcpBackend::echo();
    gateway.write(
        "tcp.yaml",
        &format!(
            "{}\n{}",
            config_map("tcp", &[(database, "new")]),
            service("new", &[backend.address])
        ),
    );
    eventually("the repair", || {
        run_against(&gateway, &["problems"]).1 == "No problems.\n"
    });
    assert!(
        gateway
            .api("changes?kind=state")
            .to_string()
            .contains("Port works again")
    );
}

#[test]
fn a_udp_service_fails_while_its_endpoint_refuses_datagrams() {
    let [public, endpoint] = ports::free_addresses();
    let gateway = Setup::new()
        .setting("udp-services-configmap: default/udp")
        .manifest(udp_service("dns", endpoint))
        .named("udp.yaml", &config_map("udp", &[(public, "dns")]))
        .start();
    // Each session has one datagram, as from a DNS client.
    let send = || {
        UdpSocket::bind("127.0.0.1:0")
            .unwrap()
            .send_to(b"?", public)
            .unwrap()
    };
    eventually("the failure", || {
        send() > 0 && port(&gateway, "default/dns")["state"] == "fails"
    });
    let (code, problems, _) = run_against(&gateway, &["problems"]);
    assert!(
        code == 1 && problems.contains("refuses datagrams") && problems.contains("Lost datagrams"),
        "{problems}"
    );

    gateway.hand_over();
    assert_eq!(port(&gateway, "default/dns")["state"], "fails");

    let backend = UdpSocket::bind(endpoint).unwrap();
    backend
        .set_read_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    eventually("the recovery", || {
        send();
        if let Ok((_, session)) = backend.recv_from(&mut [0]) {
            backend.send_to(b"!", session).unwrap();
        }
        port(&gateway, "default/dns")["state"] == "works"
    });

    drop(backend);
    eventually("the second failure", || {
        send() > 0 && port(&gateway, "default/dns")["state"] == "fails"
    });
    let (_silent, client) = (
        UdpSocket::bind(endpoint).unwrap(),
        UdpSocket::bind("127.0.0.1:0").unwrap(),
    );
    eventually("the recovery without replies", || {
        client.send_to(b"?", public).is_ok() && port(&gateway, "default/dns")["state"] == "works"
    });
}

#[test]
fn listeners_are_listed_with_their_routes() {
    let [local] = ports::free_addresses();
    let listeners = "{name: http, protocol: HTTP, port: 80}, {name: tcp, protocol: TCP, port: 53}, \
        {name: udp, protocol: UDP, port: 53}, \
        {name: tls, protocol: TLS, port: 443, hostname: vault.example, tls: {mode: Passthrough}}";
    let weighted = "{name: old, port: 80, weight: 3}, {name: empty, port: 80, weight: 1}";
    let listed = "db, annotations: {portcullis.dev/allowlist-source-range: 10.0.0.0/8}";
    let gateway = Setup::new()
        .setting(&format!(
            "gateway-ports: '53:{0}, 53:{0}/udp'",
            local.port()
        ))
        .service("old", &[refusing_address()])
        .service("empty", &[])
        .manifest(edge(listeners) + &udp_service("dns", refusing_address()))
        .manifest(route("TCPRoute", listed, None, weighted))
        .manifest(route("UDPRoute", "dns", None, "{name: dns, port: 80}"))
        .manifest(route(
            "TLSRoute",
            "vault",
            Some("vault.example"),
            "{name: empty, port: 80}",
        ))
        .start();
    let fields = |name: &str, keys: &[&str]| {
        let row = port(&gateway, &format!("edge/{name}"));
        Value::from_iter(
            keys.iter()
                .map(|key| row.pointer(key).cloned().unwrap_or_default()),
        )
    };
    assert_eq!(
        fields("http", &["/port", "/protocol", "/hosts"]),
        json!([gateway.http.port(), "HTTP", 0])
    );
    assert_eq!(
        fields("tls", &["/protocol", "/hostname", "/hosts"]),
        json!(["TLS passthrough", "vault.example", 1])
    );
    assert_eq!(
        fields(
            "tcp",
            &[
                "/state",
                "/object",
                "/backends/0/weight",
                "/backends/1/total_weight",
                "/access_rules/0/text"
            ]
        ),
        json!([
            "degraded",
            "TCPRoute default/db",
            3,
            4,
            "The address must be in 10.0.0.0/8."
        ])
    );
    assert_eq!(
        fields("udp", &["/port", "/state", "/backends/0/endpoints/ready"]),
        json!([local.port(), "works", 1])
    );
    let vault = gateway.api("host?name=vault.example");
    assert_eq!(
        json!([
            vault["symptom"],
            vault["listeners"],
            vault["routes"][0]["relayed"]
        ]),
        json!(["Closed connection", ["Gateway default/edge/tls"], true])
    );
}

#[test]
fn weights_of_backends_and_canaries_are_shown() {
    let blog = |old: u8| {
        let backends =
            format!("{{name: old, port: 80, weight: {old}}}, {{name: new, port: 80, weight: 1}}");
        route("HTTPRoute", "blog", Some("blog.example"), &backends)
    };
    let canary = Ingress::new("canary", "shop.test.example")
        .path("Prefix", "/", "new")
        .annotation("canary", "true");
    let canary = canary
        .annotation("canary-by-header", "X-Beta")
        .annotation("canary-by-header-value", "s3cret");
    let gateway = Setup::new()
        .service("old", &[refusing_address()])
        .service("new", &[refusing_address()])
        .manifest(edge("{name: http, protocol: HTTP, port: 80}"))
        .named("blog.yaml", &blog(99))
        .ingress(&site("shop", "old"))
        .ingress(&canary.annotation("canary-weight", "20"))
        .start();
    let (_, table, _) = run_against(&gateway, &["hosts", "--routes"]);
    for words in [
        "old:80  99%",
        "new:80  1%",
        "old:80  80%",
        "new:80  20%, canary, by header x-beta",
    ] {
        assert!(table.contains(words), "{words}: {table}");
    }
    assert_eq!(
        run_against(&gateway, &["hosts", "--routes", "blog"])
            .1
            .lines()
            .count(),
        3
    );
    assert!(
        !gateway
            .api("host?name=shop.test.example")
            .to_string()
            .contains("s3cret")
    );
    let (_, steps, _) = run_against(&gateway, &["explain", "http://blog.example"]);
    assert!(
        steps.contains("It sends 99% to default/old:80, 1% to default/new:80."),
        "{steps}"
    );
    assert!(
        steps.contains("Whether that responds was not tested."),
        "{steps}"
    );

    gateway.write("blog.yaml", &blog(1));
    eventually("the change", || {
        gateway
            .api("changes?kind=route")
            .to_string()
            .contains("gets 50%, was 99%")
    });
}

#[test]
fn access_rules_are_shown_without_their_secrets() {
    const SECRETS: [&str; 4] = [
        "W6ph5Mm5Pz8GgiULbPgzG37mj9g",
        "0123456789abcdef0123456789abcdef",
        "t0ken",
        "ann:",
    ];
    let [hash, key, query, user] = SECRETS;
    let secret = |name: &str, data: Value| {
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data })
            .to_string()
    };
    let (authority, server) = (Authority::new("clients"), refusing_address());
    let password = |name| {
        site(name, "web")
            .annotation("auth-type", "basic")
            .annotation("auth-secret", "users")
    };
    let office = |name| password(name).annotation("allowlist-source-range", "10.0.0.0/8");
    let token = site("token", "web").own_annotation("jwt-issuer", &format!("https://{server}"));
    let gateway = Setup::new()
        .service("web", &[server])
        .secret("tls", &authority.leaf(&["*.test.example"]).issue())
        .manifest(secret(
            "users",
            json!({ "auth": format!("{user}{{SHA}}{hash}=") }),
        ))
        .manifest(secret("keys", json!({ "robot": key })))
        .manifest(secret("ca", json!({ "ca.crt": authority.pem() })))
        .ingress(&site("open", "web"))
        .ingress(&office("both"))
        .ingress(
            &office("either")
                .annotation("satisfy", "any")
                .annotation("auth-tls-secret", "default/ca")
                .tls("tls"),
        )
        .ingress(
            &password("denied")
                .annotation("satisfy", "any")
                .annotation("denylist-source-range", "10.0.0.0/8"),
        )
        .ingress(&site("keys", "web").own_annotation("api-key-secret", "keys"))
        .ingress(&token.own_annotation("jwt-audiences", "shop"))
        .ingress(
            &site("external", "web")
                .annotation("auth-url", &format!("http://{server}/check?key={query}")),
        )
        .ingress(&office("moved").annotation("temporal-redirect", "https://new.example/"))
        .ingress(&password("mixed"))
        .ingress(&Ingress::new("public", "mixed.test.example").path("Prefix", "/public", "web"))
        .start();
    for (name, summary, words) in [
        ("open", None, r#""access_rules":[]"#),
        ("moved", None, r#""status":302"#),
        (
            "both",
            Some("address and password"),
            "The address must be in 10.0.0.0/8.",
        ),
        (
            "either",
            Some("client certificate and (address or password)"),
            r#""required":false"#,
        ),
        ("denied", Some("password"), "user name and password"),
        (
            "keys",
            Some("API key"),
            "of Secret default/keys is required in x-api-key",
        ),
        ("token", Some("token"), "for the audience shop"),
        (
            "external",
            Some("external authentication"),
            &server.to_string(),
        ),
        ("mixed", Some("differs by route"), "user name and password"),
    ] {
        let host = gateway.api(&format!("host?name={name}.test.example"));
        let text = host.to_string();
        assert_eq!(host["access"].as_str(), summary, "{host:#}");
        assert!(
            text.contains(words) && SECRETS.iter().all(|secret| !text.contains(secret)),
            "{host:#}"
        );
    }
    assert!(
        run_against(&gateway, &["hosts", "--all", "both"])
            .1
            .contains("address and password")
    );
    assert!(
        run_against(&gateway, &["hosts", "--routes", "moved"])
            .1
            .contains("responds with 302")
    );
}

#[test]
fn an_exceeded_limit_names_its_setting() {
    let (backend, silent) = (
        Backend::echo(),
        std::net::TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let gateway = Setup::new()
        .setting("client-max-header-bytes: 8k\nclient-max-header-count: 20")
        .service("web", &[backend.address()])
        .service("silent", &[silent.local_addr().unwrap()])
        .ingress(&site("small", "web").annotation("proxy-body-size", "10"))
        .ingress(&site("slow", "silent").annotation("proxy-read-timeout", "1"))
        .start();
    let body = "0123456789a";
    for (name, rest, status, setting) in [
        (
            "small",
            format!("Content-Length: 11\r\n\r\n{body}"),
            413,
            "proxy-body-size",
        ),
        (
            "small",
            format!("Transfer-Encoding: chunked\r\n\r\nb\r\n{body}\r\n0\r\n\r\n"),
            413,
            "proxy-body-size",
        ),
        (
            "small",
            format!("X: {}\r\n\r\n", "x".repeat(9000)),
            431,
            "client-max-header-bytes",
        ),
        (
            "small",
            "X: x\r\n".repeat(30) + "\r\n",
            431,
            "client-max-header-count",
        ),
        ("slow", "\r\n".into(), 504, "proxy-read-timeout"),
    ] {
        let response = gateway.client().ask(format!(
            "POST / HTTP/1.1\r\nHost: {name}.test.example\r\n{rest}"
        ));
        assert!(
            response.status == status && response.text().contains(setting),
            "{setting}: {}",
            response.text()
        );
    }
    eventually("both lines", || {
        gateway.log().matches("reason=body_too_large").count() == 2
    });
    eventually("both warnings", || {
        let (code, problems, _) = run_against(&gateway, &["problems"]);
        let words = [
            "small.test.example got 413",
            "proxy-body-size",
            "slow.test.example got 504",
            "proxy-read-timeout",
        ];
        code == 0 && words.iter().all(|words| problems.contains(words))
    });
    let explained = |length: u8| {
        gateway.api(&format!(
            "explain?url=http://small.test.example&method=POST&header=Content-Length:{length}"
        ))
    };
    assert_eq!(
        json!([explained(10)["status"], explained(11)["status"]]),
        json!([null, 413])
    );
    assert!(
        explained(10)
            .to_string()
            .contains("A body above 10 bytes gets 413 (proxy-body-size).")
    );
}

#[test]
fn one_response_in_another_protocol_is_reported() {
    let backend = Backend::answering("SSH-2.0-server\r\n\r\n", After::Close);
    let gateway = Gateway::before(&backend);
    assert_eq!(
        gateway
            .client()
            .ask("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n")
            .status,
        502
    );
    eventually("the warning", || {
        let (_, problems, _) = run_against(&gateway, &["problems"]);
        problems.contains("a.example got 502") && problems.contains("BackendProtocol")
    });
}
