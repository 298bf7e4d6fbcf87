//! `explain` predicts what real requests get, and has no effect on them.

mod curl;

use std::collections::BTreeSet;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::grpc::Grpc;
use serde_json::{Value, json};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;
use crate::guards::oidc::provider::Provider;
use crate::guards::tokens::Issuer;
use crate::observability::verdicts::{GATEWAY_API, site};
use crate::properties::client::{PASSWORD, USERS};
use crate::properties::objects::{Namespace, yaml};

/// Returns the exit code, standard output and standard error.
pub fn run_against(gateway: &Gateway, arguments: &[&str]) -> (i32, String, String) {
    let mut command = portcullis();
    let output = command
        .args(arguments)
        .args(["--admin", &gateway.admin.to_string()])
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[test]
fn predicts_the_status_of_real_requests() {
    let backend = Backend::echo();
    let annotated = |name, key, value| site(name, "web").annotation(key, value);
    let users = "{apiVersion: v1, kind: Secret, metadata: {name: users}, \
        stringData: {auth: 'user:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g='}}";
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("empty", &[])
        .service("stopped", &[refusing_address()])
        .secret(
            "tls",
            &Authority::new("test").leaf(&["*.test.example"]).issue(),
        )
        .manifest(GATEWAY_API)
        .manifest(users)
        .ingress(&site("secure", "web").tls("tls"))
        .ingress(&site("empty", "empty"))
        .ingress(&site("stopped", "stopped"))
        .ingress(&Ingress::new("paths", "paths.test.example").path("Exact", "/cart", "web"))
        .ingress(&annotated("office", "allowlist-source-range", "10.0.0.0/8"))
        .ingress(&annotated("closed", "allowlist-source-range", "office"))
        .ingress(&annotated(
            "moved",
            "permanent-redirect",
            "https://secure.test.example/",
        ))
        .ingress(&annotated("rewritten", "rewrite-target", "/new"))
        .ingress(&annotated("partners", "auth-tls-secret", "default/missing").tls("tls"))
        .ingress(&annotated("login", "auth-type", "basic").annotation("auth-secret", "users"))
        .start();
    for (scheme, name, path, status, words) in [
        (
            "https",
            "secure",
            "/",
            200,
            "The certificate is valid until",
        ),
        (
            "http",
            "secure",
            "/a",
            308,
            "to https://secure.test.example/a",
        ),
        ("https", "paths", "/a/../cart", 200, "Fake certificate"),
        (
            "http",
            "paths",
            "/cart/",
            404,
            "Rules of paths.test.example: /cart (Exact)",
        ),
        (
            "http",
            "unknown",
            "/",
            404,
            "No Ingress or route has the host",
        ),
        (
            "http",
            "empty",
            "/",
            503,
            "Give Service default/empty a ready endpoint",
        ),
        ("http", "stopped", "/", 502, "accepts no connections"),
        (
            "http",
            "office",
            "/",
            403,
            "denies 127.0.0.1: it allows only 10.0.0.0/8",
        ),
        (
            "http",
            "closed",
            "/",
            503,
            "Correct or remove allowlist-source-range",
        ),
        ("http", "moved", "/", 301, "The route redirects"),
        ("http", "rewritten", "/old", 200, "The backend gets /new"),
        (
            "https",
            "partners",
            "/",
            403,
            "Secret default/missing does not exist",
        ),
        ("http", "login", "/", 401, "password are required"),
        ("http", "route", "/", 200, "HTTPRoute default/route"),
        ("https", "route", "/", 200, "HTTPRoute default/route"),
        (
            "https",
            "broken",
            "/",
            500,
            "Service default/missing does not exist",
        ),
    ] {
        let host = format!("{name}.test.example");
        let mut client = if scheme == "https" {
            gateway.tls_client(&host)
        } else {
            gateway.client()
        };
        assert_eq!(client.get(&host, path).status, status, "{host}");
        let explained = gateway.api(&format!(
            "explain?client=127.0.0.1&url={scheme}://{host}{path}"
        ));
        assert_eq!(
            explained["status"],
            json!(Some(status).filter(|status| *status != 200)),
            "{explained:#}"
        );
        assert!(explained.to_string().contains(words), "{explained:#}");
    }

    let (code, table, _) = run_against(
        &gateway,
        &[
            "explain",
            "route.test.example",
            "-X",
            "PUT",
            "-H",
            "X-Key: k3y",
        ],
    );
    assert!(
        code == 0 && table.contains("(Prefix, method PUT, header x-key) matches"),
        "{table}"
    );
    assert!(
        !gateway
            .api("host?name=route.test.example")
            .to_string()
            .contains("k3y")
    );
    let office = [
        "explain",
        "http://office.test.example",
        "--output=json",
        "--client=10.1.2.3",
    ];
    assert_eq!(run_against(&gateway, &office[..3]).0, 1);
    assert_eq!(
        serde_json::from_str::<Value>(&run_against(&gateway, &office).1).unwrap()["state"],
        "works"
    );
    let (code, _, error) = run_against(&gateway, &["explain", "ftp://office.test.example"]);
    assert!(
        code == 2 && error.contains("expected a URL such as"),
        "{error}"
    );
}

#[test]
fn predicts_the_status_for_every_pair_of_access_rules() {
    type Annotations<'a> = &'a [(&'static str, &'a str)];
    const KEY: &str = "0123456789-of-ann";
    let (backend, issuer, provider) = (Backend::echo(), Issuer::start(), Provider::start());
    let login = provider.issuer();
    // The service allows all requests, because `explain` cannot know its decision.
    let rules: [(Annotations, Option<String>); 7] = [
        (&[("allowlist-source-range", "127.0.0.1")], None),
        (&[("allowlist-source-range", "192.0.2.0/24")], None),
        (
            &[("api-key-secret", "keys")],
            Some(format!("X-API-Key: {KEY}")),
        ),
        (
            &[
                ("jwt-issuer", &issuer.url),
                ("jwt-audiences", "shop"),
                ("jwt-source", "header X-Token"),
            ],
            Some(format!("X-Token: {}", issuer.token(json!({})))),
        ),
        (
            &[("auth-type", "basic"), ("auth-secret", "users")],
            Some(format!("Authorization: {PASSWORD}")),
        ),
        (
            &[("auth-url", "http://web.default.svc.cluster.local/")],
            None,
        ),
        (
            &[
                ("oidc-issuer", &login),
                ("oidc-secret", "login"),
                ("oidc-allow", "sub"),
            ],
            Some("Accept: text/html".into()),
        ),
    ];
    let namespace = Namespace {
        name: "default".into(),
        year: 2025,
    };
    let mut objects = vec![
        namespace.secret("keys", json!({"ann": KEY})),
        namespace.secret("users", json!({"auth": USERS})),
        namespace.secret("login", Provider::secret("shop")),
    ];
    let mut hosts = Vec::new();
    for (first, second) in
        (0..rules.len()).flat_map(|first| (first..rules.len()).map(move |it| (first, it)))
    {
        for (satisfy, is_fixed) in [("all", false), ("any", false), ("any", true)] {
            let host = format!("{first}-{second}-{satisfy}-{is_fixed}.test.example");
            let mut route = namespace.route(&host, None, Some(&host));
            for (name, value) in [rules[first].0, rules[second].0].concat() {
                route.annotate(name, value);
            }
            if is_fixed {
                route.annotate("fixed-response-status", "204");
            }
            objects.push(
                route
                    .annotate("satisfy", satisfy)
                    .path("Prefix", "/", "web")
                    .object(),
            );
            hosts.push((host, [&rules[first].1, &rules[second].1]));
        }
    }
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(yaml(&objects))
        .start();

    let mut seen = BTreeSet::new();
    for (host, [first, second]) in hosts {
        let both = first
            .iter()
            .chain(second.iter().filter(|_| first != second));
        let choices = BTreeSet::from([
            vec![],
            Vec::from_iter(first),
            Vec::from_iter(second),
            both.collect(),
        ]);
        for (fields, scheme) in choices
            .iter()
            .flat_map(|fields| [(fields, "http"), (fields, "https")])
        {
            let lines: String = fields.iter().map(|field| format!("{field}\r\n")).collect();
            let mut client = if scheme == "https" {
                gateway.tls_client(&host)
            } else {
                gateway.client()
            };
            let status = client
                .ask(format!("GET / HTTP/1.1\r\nHost: {host}\r\n{lines}\r\n"))
                .status;
            let encoded = |field: &&String| {
                format!("&header={}", utf8_percent_encode(field, NON_ALPHANUMERIC))
            };
            let query: String = fields.iter().map(encoded).collect();
            let explained = gateway.api(&format!(
                "explain?client=127.0.0.1&url={scheme}://{host}/{query}"
            ));
            assert_eq!(
                explained["status"].as_u64().unwrap_or(200),
                u64::from(status),
                "{fields:?} {explained:#}"
            );
            seen.insert(status);
        }
    }
    assert_eq!(Vec::from_iter(seen), [200, 204, 302, 401, 403]);
}

#[test]
fn opens_no_connection_and_uses_up_no_limit() {
    let backend = Backend::echo();
    let collector = Grpc::plain();
    let mut gateway = Setup::new()
        .setting("enable-opentelemetry: true\notlp-collector-host: 127.0.0.1")
        .setting(&format!(
            "otlp-collector-port: {}",
            collector.address().port()
        ))
        .setting("enable-ssl-passthrough: true")
        .service("web", &[backend.address()])
        .ingress(&site("limited", "web").annotation("limit-rpm", "1"))
        .ingress(&site("passed", "web").annotation("ssl-passthrough", "true"))
        .start();
    for url in [
        "http://limited.test.example/explained",
        "https://passed.test.example/",
    ]
    .repeat(10)
    {
        let explained = gateway.api(&format!("explain?client=127.0.0.1&url={url}"));
        assert_eq!(explained["state"], "works", "{explained:#}");
    }
    assert_eq!(backend.connections(), 0);
    assert_eq!(gateway.api("hosts")["hosts"][0]["routes"][0]["requests"], 0);
    assert_eq!(
        gateway.client().get("limited.test.example", "/sent").status,
        200
    );
    gateway.terminate();
    gateway.wait();
    let spans = collector
        .requests()
        .iter()
        .map(|call| String::from_utf8_lossy(&call.body))
        .collect();
    for output in [gateway.log(), spans] {
        assert!(
            output.contains("/sent") && !output.contains("/explained"),
            "{output}"
        );
    }
}

#[test]
fn names_the_right_url_for_the_port_of_the_other_scheme() {
    let gateway = Gateway::before(&Backend::echo());
    let (http, https) = (gateway.http.port(), gateway.https.port());
    for (url, status) in [
        (format!("https://a.example:{http}"), None),
        (format!("http://a.example:{https}"), Some(400)),
    ] {
        let explained = gateway.api(&format!("explain?url={url}"));
        assert_eq!(
            (explained["state"].as_str(), explained["status"].as_u64()),
            (Some("fails"), status)
        );
        assert!(
            explained
                .to_string()
                .contains(&format!("Use https://a.example:{https}/.")),
            "{explained}"
        );
    }
}

#[test]
fn shows_a_failure_that_only_traffic_reveals() {
    let backend = Backend::echo();
    let stopped = format!("http://{}/", refusing_address());
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&site("guarded", "web").annotation("auth-url", &stopped))
        .ingress(&site("open", "web"))
        .start();
    let explain = |name| {
        run_against(
            &gateway,
            &["explain", &format!("http://{name}.test.example/")],
        )
    };

    eventually("the failure", || {
        assert!(gateway.client().get("guarded.test.example", "/").status >= 500);
        let (code, text, _) = explain("guarded");
        (code == 1).then_some(()).ok_or(text)
    });
    assert_eq!(explain("open").0, 0);
}

#[test]
fn frontend_validation_covers_only_the_tls_handshake() {
    let backend = Backend::echo();
    let authority = Authority::new("test");
    let validation = "validation: {caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}";
    let listeners = format!("  tls: {{frontend: {{default: {{{validation}}}}}}}\n  listeners:");
    let on_both = GATEWAY_API.replace("  listeners:", &listeners);
    let start = |manifest: &str| {
        let ca = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "ca" },
            "data": { "ca.crt": authority.pem() },
        });
        Setup::new()
            .service("web", &[backend.address()])
            .secret("tls", &authority.leaf(&["*.test.example"]).issue())
            .manifest(ca.to_string())
            .manifest(manifest)
            .start()
    };
    let shows_certificate_rule = |gateway: &Gateway| {
        let host = gateway.api("host?name=route.test.example");
        host.to_string().contains("client certificate")
    };

    let gateway = start(&on_both);
    let (code, out, _) = run_against(&gateway, &["explain", "https://route.test.example/"]);
    assert_eq!(code, 0, "{out}");
    assert!(out.contains("handshake fails without a client"), "{out}");
    assert!(!out.contains("400"), "{out}");
    assert_eq!(gateway.client().get("route.test.example", "/").status, 200);
    assert!(!shows_certificate_rule(&gateway));

    let only_https = on_both.replace("[{name: edge}]", "[{name: edge, sectionName: https}]");
    assert!(shows_certificate_rule(&start(&only_https)));
}
