//! `explain` agrees with curl, or says what it did not check.

use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::curl;
use serde_json::{Value, json};

use super::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::guards::tokens::Issuer;
use crate::observability::verdicts::site;
use crate::properties::client::{PASSWORD, USERS};
use crate::properties::objects::{Namespace, yaml};

const KEY: &str = "0123456789-of-ann";
const UNCHECKED: &str = "credentials were not checked";
const NO_RESPONSE: u64 = 0;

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
  annotations: {portcullis.dev/api-key-secret: keys, portcullis.dev/apply-to-routes: 'true'}
spec:
  gatewayClassName: portcullis
  listeners: [{name: http, protocol: HTTP, port: 80, hostname: edge.test.example}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: route}
spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}]}]}
";

/// A URL, its headers, the status that curl gets, and words of the explanation. In the URL, `HOST`
/// stands for the domain and the gateway's HTTP port.
type Case<'a> = (&'a str, &'a [&'a str], u64, &'a str);

/// Gives the same arguments to curl and to `explain`, and reports all cases in which they disagree.
fn compare(gateway: &Gateway, cases: &[Case<'_>]) {
    let mut disagreements = Vec::new();
    for (url, headers, status, words) in cases {
        let url = url.replace("HOST", &format!("test.example:{}", gateway.http.port()));
        let mut arguments = vec![url.as_str()];
        for header in *headers {
            arguments.extend(["-H", header]);
        }
        assert_eq!(status_of_curl(&arguments), *status, "{arguments:?}");

        let command = [
            &["explain", "--output=json", "--client=127.0.0.1"],
            &*arguments,
        ]
        .concat();
        let (_, output, error) = run_against(gateway, &command);
        let explained = serde_json::from_str(&output).unwrap_or(Value::Null);
        if !agrees(&explained, *status, words) {
            disagreements.push(format!("{arguments:?} gets {status}: {explained} {error}"));
        }
    }
    assert!(disagreements.is_empty(), "{}", disagreements.join("\n\n"));
}

fn status_of_curl(arguments: &[&str]) -> u64 {
    let output = curl::command()
        .args([
            "--silent",
            "--output",
            "/dev/null",
            "--write-out",
            "%{http_code}",
        ])
        .args(["--connect-to", "::127.0.0.1:"])
        .args(arguments)
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap().parse().unwrap()
}

fn agrees(explained: &Value, status: u64, words: &str) -> bool {
    if !explained.to_string().contains(words) {
        return false;
    }

    let predicted = explained["status"].as_u64();
    match explained["state"].as_str() {
        // A wrong credential may get another status, but an accepted one gets the predicted one.
        Some("unchecked") => {
            words == UNCHECKED && (status == 401 || predicted.unwrap_or(200) == status)
        }
        Some("fails") => predicted.unwrap_or(NO_RESPONSE) == status,
        _ => words != UNCHECKED && predicted.unwrap_or(200) == status,
    }
}

#[test]
fn credentials_are_reported_as_unchecked() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let namespace = Namespace {
        name: "default".into(),
        year: 2025,
    };
    let secrets = [
        namespace.secret("keys", json!({"ann": KEY})),
        namespace.secret("users", json!({"auth": USERS})),
    ];
    let with_password = |name| {
        site(name, "web")
            .annotation("auth-type", "basic")
            .annotation("auth-secret", "users")
    };
    let with_token = site("token", "web")
        .own_annotation("jwt-issuer", &issuer.url)
        .own_annotation("jwt-audiences", "shop")
        .own_annotation("jwt-source", "cookie token");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(yaml(&secrets))
        .manifest(GUARDED_GATEWAY)
        .ingress(&site("open", "web"))
        .ingress(&with_password("login"))
        .ingress(&with_password("fixed").own_annotation("fixed-response-status", "204"))
        .ingress(&site("key", "web").own_annotation("api-key-secret", "keys"))
        .ingress(&site("asked", "web").annotation("auth-url", "http://web.default.svc/"))
        .ingress(&with_token)
        .start();

    let key = format!("X-API-Key: {KEY}");
    let password = format!("Authorization: {PASSWORD}");
    let token = format!("Cookie: token={}", issuer.token(json!({})));
    compare(
        &gateway,
        &[
            (
                "http://ann:wrong@open.HOST/",
                &[],
                200,
                "forwards the request",
            ),
            ("http://login.HOST/", &[], 401, "password are required"),
            ("http://ann:secret@login.HOST/", &[], 200, UNCHECKED),
            ("http://ann:s%65cret@login.HOST", &[], 200, UNCHECKED),
            ("http://ann:wrong@login.HOST/", &[], 401, UNCHECKED),
            ("http://ann:wrong@login.HOST/", &[&password], 200, UNCHECKED),
            ("http://ann:secret@fixed.HOST/", &[], 204, UNCHECKED),
            ("http://ann:wrong@fixed.HOST/", &[], 401, UNCHECKED),
            ("http://key.HOST/", &[], 401, "An API key"),
            ("http://key.HOST/", &[&key], 200, UNCHECKED),
            ("http://key.HOST/", &["X-API-Key: wrong"], 401, UNCHECKED),
            ("http://edge.HOST/", &[&key], 200, UNCHECKED),
            ("http://edge.HOST/", &["X-API-Key: wrong"], 401, UNCHECKED),
            ("http://token.HOST/", &[&token], 200, UNCHECKED),
            (
                "http://token.HOST/",
                &["Cookie: token=wrong"],
                401,
                UNCHECKED,
            ),
            (
                "http://asked.HOST/",
                &["Cookie: session=any"],
                200,
                UNCHECKED,
            ),
        ],
    );
}

#[test]
fn credentials_reach_no_error_and_no_log() {
    let gateway = Gateway::before(&Backend::echo());
    for arguments in [
        &["explain", "--output=json", "http://ann:hunter2@a.example/"][..],
        &["explain", "ftp://ann:hunter2@a.example/"],
        &["explain", "http://ann:hunter2/x@a.example/"],
        &["explain", "a.example", "-H", "X-API-Key hunter2"],
    ] {
        let (_, output, error) = run_against(&gateway, arguments);
        assert!(
            !format!("{output}{error}").contains("hunter2"),
            "{output}{error}"
        );
    }
    assert!(!gateway.full_log().contains("hunter2"));
}

#[test]
fn a_denial_names_the_list_and_the_forwarded_address() {
    let backend = Backend::echo();
    let start = |setting| {
        let office = "127.0.0.1, 10.0.0.0/8";
        Setup::new()
            .setting("use-forwarded-headers: true\nblock-cidrs: 198.51.100.0/24")
            .setting(setting)
            .service("web", &[backend.address()])
            .ingress(&site("allow", "web").annotation("allowlist-source-range", office))
            .ingress(&site("deny", "web").annotation("denylist-source-range", "192.0.2.0/24"))
            .ingress(&site("script", "web").annotation("configuration-snippet", "deny 192.0.2.7;"))
            .start()
    };

    let denied = &["X-Forwarded-For: 192.0.2.7"];
    let cases: [Case<'_>; 5] = [
        (
            "http://allow.HOST/",
            &["X-Forwarded-For: 10.1.2.3"],
            200,
            "10.1.2.3 (forwarded by 127.0.0.1) is allowed",
        ),
        (
            "http://allow.HOST/",
            denied,
            403,
            "allowlist-source-range denies 192.0.2.7 (forwarded by 127.0.0.1)",
        ),
        (
            "http://deny.HOST/",
            denied,
            403,
            "denylist-source-range denies 192.0.2.7 (forwarded",
        ),
        (
            "http://script.HOST/",
            denied,
            403,
            "A snippet denies 192.0.2.7 (forwarded",
        ),
        (
            "http://deny.HOST/",
            &["X-Forwarded-For: 198.51.100.1"],
            403,
            "block-cidrs setting denies 198.51.100.1 (forwarded",
        ),
    ];
    compare(&start("proxy-real-ip-cidr: 127.0.0.1"), &cases);

    // Without a trusted proxy, both the peer and the forwarded addresses must be allowed.
    let untrusted = start("proxy-real-ip-cidr: ''");
    compare(&untrusted, &cases);
    compare(
        &untrusted,
        &[(
            "http://allow.HOST/",
            &["X-Forwarded-For: unknown"],
            403,
            "denies an invalid address",
        )],
    );
}

#[test]
fn a_relayed_connection_names_the_list_of_its_gateway() {
    let backend = Backend::echo();
    let manifest = GUARDED_GATEWAY
        .replace("api-key-secret: keys", "allowlist-source-range: 10.0.0.0/8")
        .replace("HTTP, port: 80", "TLS, tls: {mode: Passthrough}, port: 443")
        .replace("HTTPRoute", "TLSRoute")
        .replace("rules:", "hostnames: [edge.test.example], rules:");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(manifest)
        .start();

    let url = format!("https://edge.test.example:{}/", gateway.https.port());
    let words = "allowlist-source-range denies 127.0.0.1";
    compare(&gateway, &[(&url, &[], NO_RESPONSE, words)]);
}

#[test]
fn urls_and_ports_are_read_as_curl_reads_them() {
    let backend = Backend::echo();
    let office = site("office", "web").annotation("allowlist-source-range", "10.0.0.0/8");
    let admin = Ingress::new("admin", "shop.test.example")
        .path("Prefix", "/admin", "web")
        .annotation("allowlist-source-range", "10.0.0.0/8");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&site("shop", "web"))
        .ingress(&admin)
        .ingress(&office)
        .start();

    let closed = refusing_address().port();
    let closed_http = format!("http://shop.test.example:{closed}/");
    let closed_https = format!("https://shop.test.example:{closed}");
    compare(
        &gateway,
        &[
            ("http://shop.HOST", &[], 200, "rule for shop.test.example/"),
            (
                "HTTP://SHOP.HOST/#top",
                &[],
                200,
                "rule for shop.test.example/",
            ),
            (
                "http://office.HOST?email=a@shop.test.example",
                &[],
                403,
                "rule for office.test.example/",
            ),
            (
                "http://shop.HOST/a/../admin",
                &[],
                403,
                "rule for shop.test.example/admin",
            ),
            (
                "http://shop.HOST/admin/../a",
                &[],
                200,
                "forwards the request",
            ),
            ("http://shop.HOST/admin\\..\\a", &[], 400, "400 Bad Request"),
            (
                &closed_http,
                &[],
                NO_RESPONSE,
                "Nothing listens for HTTP on port",
            ),
            (
                &closed_https,
                &[],
                NO_RESPONSE,
                "Nothing listens for HTTPS on port",
            ),
        ],
    );

    // Only a load balancer could connect port 80 to this gateway.
    let (_, output, _) = run_against(&gateway, &["explain", "http://shop.test.example/"]);
    let note = format!("gateway's port {} was not checked", gateway.http.port());
    assert!(output.contains(&note), "{output}");
}
