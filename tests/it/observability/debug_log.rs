//! `log-level: debug` explains handshakes, requests and relayed connections.

use std::net::SocketAddr;

use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::client::Client;
use portcullis_testing::{eventually, ports};
use serde_json::{Value, json};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::fixtures::site::{ingress, pair};
use crate::protocols::http3::client::Http3;

const USERS: &str = "{apiVersion: v1, kind: Secret, metadata: {name: users}, \
                     stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}";

const GUARDED_GATEWAY: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portcullis}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: edge
  annotations: {portcullis.dev/apply-to-routes: 'true', portcullis.dev/auth-secret: users}
spec:
  gatewayClassName: portcullis
  listeners: [{name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: edge}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: edge}]
  hostnames: [shop.example]
  rules:
  - matches: [{path: {value: /cart}, headers: [{name: x-key, value: confidential}]}]
    backendRefs: [{name: web, port: 80}]
";

fn setup(backend: &Backend) -> Setup {
    Setup::new()
        .setting("log-level: debug\nlog-format: json\naccess-log: false")
        .service("web", &[backend.address()])
        .manifest(USERS)
}

/// Returns an Ingress for the host `NAME.example`.
fn site(name: &str) -> Ingress {
    Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web")
}

fn peer(client: &Client) -> String {
    client.wire.tcp().local_addr().unwrap().to_string()
}

/// Returns the log lines with a `peer` and all of `fields`. A field that is `null` must be absent.
fn lines(gateway: &Gateway, fields: &Value) -> Vec<Value> {
    let fields = fields.as_object().unwrap();
    let log = gateway.full_log();
    log.lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|line| line["peer"].is_string())
        .filter(|line| fields.iter().all(|(name, value)| line[name] == *value))
        .collect()
}

#[track_caller]
fn logged(gateway: &Gateway, fields: &Value) -> Value {
    eventually(&format!("{fields} in the log"), || {
        lines(gateway, fields).pop()
    })
}

#[tokio::test]
async fn peer_field_links_certificate_route_and_response() {
    let backend = Backend::echo();
    let gateway = setup(&backend)
        .setting("use-http3: true")
        .secret("a-tls", &pair(0x11, &["a.example"]))
        .ingress(&site("a").tls("a-tls").annotation("upstream-vhost", "inner"))
        .start();
    gateway.tls_client("a.example").get("a.example", "/page");
    let mut http2 = gateway.http2("a.example").await;
    http2.get("a.example", "/page").await.unwrap();
    let http3 = Http3::connect(gateway.https, "a.example").await;
    http3.get("a.example", "/page").await;

    for protocol in ["HTTP/1.1", "HTTP/2.0", "HTTP/3.0"] {
        let request = json!({
            "protocol": protocol, "host": "a.example", "path": "/page",
            "object": "Ingress default/a", "rule": "a.example/", "backend": "default/web:80",
        });
        let peer = &logged(&gateway, &request)["peer"];
        logged(
            &gateway,
            &json!({"peer": peer, "certificate": "default/a-tls", "serial": "11"}),
        );
        logged(
            &gateway,
            &json!({"peer": peer, "endpoint": backend.address(), "status": 200}),
        );
    }
}

#[test]
fn a_handshake_names_its_certificate_or_its_failure() {
    let backend = Backend::echo();
    let files = pair(0x12, &["*.files.example"]);
    let gateway = setup(&backend)
        .setting("local-ca: true\nstate-dir: state")
        .named("files.crt", &files.certificates_pem())
        .named("files.key", &files.key_pem)
        .manifest(ingress(
            "app",
            "app.localhost",
            &["{hosts: [app.localhost]}"],
        ))
        .start();
    eventually("the issued certificate", || {
        gateway
            .admin("/api/v1/certificates")
            .contains("issued:app.localhost")
    });

    for (sni, certificate, matched) in [
        ("app.localhost", "issued:app.localhost", "exact"),
        ("a.files.example", "default/files", "wildcard"),
        ("unknown.example", "generated", "default"),
    ] {
        gateway.tls_client(sni).get(sni, "/");
        let line = logged(
            &gateway,
            &json!({"sni": sni, "certificate": certificate, "matched": matched}),
        );
        assert!(
            !line.to_string().to_lowercase().contains("secret"),
            "{line}"
        );
    }

    gateway.apply("ssl-reject-handshake: true");
    for (sni, alpn, cause) in [
        ("b.files.example", "imap", "alpn"),
        ("rejected.example", "h2", "unrecognized_name"),
    ] {
        assert!(Client::try_tls(gateway.https, Some(sni), &[alpn]).is_err());
        let hello = logged(&gateway, &json!({"sni": sni}));
        logged(&gateway, &json!({"peer": hello["peer"], "cause": cause}));
    }
}

#[test]
fn a_refusal_names_the_annotation() {
    let backend = Backend::echo();
    let auth_url = format!("http://{}/", refusing_address());
    let guards = [
        ("allowlist-source-range", "192.0.2.0/24", "source_denied"),
        ("denylist-source-range", "127.0.0.0/8", "source_denied"),
        ("auth-secret", "users", "unauthorized"),
        ("auth-url", &auth_url, "auth_unavailable"),
        ("limit-rpm", "1", "rate_limited"),
        ("proxy-body-size", "1", "body_too_large"),
    ];
    let mut setup = setup(&backend);
    for (name, value, _) in guards {
        setup = setup.ingress(&site(name).own_annotation(name, value));
    }
    let gateway = setup.start();

    for (name, _, reason) in guards {
        let request =
            format!("PUT / HTTP/1.1\r\nHost: {name}.example\r\nContent-Length: 2\r\n\r\nab");
        // A rate limit allows a burst first.
        eventually(reason, || gateway.client().ask(&request).status != 200);
        let object = format!("Ingress default/{name}");
        logged(
            &gateway,
            &json!({"object": object, "reason": reason, "guard": name}),
        );
    }
}

#[test]
fn other_failures_have_their_cause() {
    let backend = Backend::echo();
    let gateway = setup(&backend)
        .service("down", &[refusing_address()])
        .ingress(&Ingress::new("down", "down.example").path("Prefix", "/", "down"))
        .ingress(&site("closed").annotation("allowlist-source-range", "typo"))
        .start();
    let expect = |host, mut fields: Value| {
        let mut client = gateway.client();
        fields["peer"] = peer(&client).into();
        fields["status"] = client.get(host, "/").status.into();
        logged(&gateway, &fields);
    };

    expect(
        "unknown.example",
        json!({"reason": "no_route", "object": null, "guard": null}),
    );
    expect(
        "down.example",
        json!({"reason": "upstream_connect_refused"}),
    );
    expect(
        "closed.example",
        json!({"guard": "allowlist-source-range of Ingress default/closed"}),
    );
    expect("a.example\r\ninvalid line", json!({"host": null}));
    gateway.apply("block-cidrs: [127.0.0.0/8]");
    expect("down.example", json!({"guard": "block-cidrs"}));
}

#[test]
fn gateway_requests_log_listener_guard_and_rule() {
    let backend = Backend::echo();
    let gateway = setup(&backend)
        .secret("edge", &pair(0x13, &["shop.example"]))
        .manifest(GUARDED_GATEWAY)
        .start();
    let mut client = gateway.tls_client("shop.example");
    client.get("shop.example", "/cart");
    client.ask(
        "GET /cart HTTP/1.1\r\nHost: shop.example\r\nX-Key: confidential\r\n\
         Authorization: Basic YW5uOnNlY3JldA==\r\n\r\n",
    );

    for fields in [
        json!({"certificate": "default/edge", "matched": "exact"}),
        json!({"status": 401, "guard": "auth-secret of Gateway default/edge"}),
        json!({
            "object": "HTTPRoute default/shop", "rule": "shop.example/cart, header x-key",
            "backend": "default/web:80",
        }),
    ] {
        assert_eq!(
            logged(&gateway, &fields)["listener"],
            "Gateway default/edge/https"
        );
    }
}

#[test]
fn relayed_connections_have_their_backend_or_guard() {
    let backend = Backend::secured_echo(&pair(0x14, &["passed.example"]));
    let [port] = ports::free();
    let passed = |name| site(name).annotation("ssl-passthrough", "true");
    let gateway = setup(&backend)
        .setting("enable-ssl-passthrough: true\ntcp-services-configmap: default/tcp")
        .manifest(format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: tcp}}, \
             data: {{'{port}': 'default/web:80'}}}}"
        ))
        .ingress(&passed("passed"))
        .ingress(&passed("denied").annotation("denylist-source-range", "127.0.0.0/8"))
        .start();

    let client = gateway.tls_client("passed.example");
    logged(
        &gateway,
        &json!({"peer": peer(&client), "sni": "passed.example"}),
    );
    logged(
        &gateway,
        &json!({"peer": peer(&client), "object": "Ingress default/passed"}),
    );

    assert!(Client::try_tls(gateway.https, Some("denied.example"), &[]).is_err());
    logged(
        &gateway,
        &json!({"object": "Ingress default/denied", "guard": "denylist-source-range"}),
    );

    let service = SocketAddr::new(gateway.http.ip(), port);
    let client = eventually("the port", || Client::try_tls(service, None, &[]).ok());
    logged(
        &gateway,
        &json!({"peer": peer(&client), "endpoint": backend.address()}),
    );
}

#[test]
fn text_lines_omit_credentials_and_escape_the_path() {
    let backend = Backend::echo();
    let gateway = setup(&backend)
        .setting("log-format: text")
        .ingress(&site("open"))
        .ingress(&site("guarded").own_annotation("auth-secret", "users"))
        .start();
    for host in [
        "open.example",
        "guarded.example",
        "ann:confidential@open.example",
    ] {
        for target in ["/a?token=confidential", "/a;jsessionid=confidential"] {
            gateway.client().ask(format!(
                "GET {target} HTTP/1.1\r\nHost: {host}\r\nCookie: id=confidential\r\n\
                 Authorization: Bearer confidential\r\n\r\n"
            ));
        }
    }
    gateway.client().get("open.example", "/\"last\u{202e}");

    eventually("the last request", || {
        gateway.full_log().contains(r#"path="/\"last"#)
    });
    let log = gateway.full_log();
    assert_eq!(log.matches("DEBUG request ").count(), 7);
    assert!(!log.contains("confidential") && !log.contains('\u{202e}'));
}

#[test]
fn debug_level_logs_every_real_request_and_no_others() {
    const REQUESTS: usize = 200;
    let backend = Backend::echo();
    let gateway = setup(&backend)
        .setting("log-level: info\nenable-ssl-passthrough: true")
        .ingress(&site("a"))
        .ingress(&site("passed").annotation("ssl-passthrough", "true"))
        .start();
    let mut client = gateway.tls_client("a.example");
    client.get("a.example", "/");
    gateway.client().get("unknown.example", "/");

    gateway.apply("log-level: debug");
    for name in ["a", "passed", "unknown"] {
        gateway.api(&format!("explain?url=https://{name}.example/"));
    }
    for _ in 0..REQUESTS {
        client.get("a.example", "/");
    }

    // Lines are written in order, so all others precede this one.
    gateway.client().get("unknown.example", "/last");
    logged(&gateway, &json!({"path": "/last"}));
    assert_eq!(lines(&gateway, &json!({})).len(), 2 * REQUESTS + 1);
}
