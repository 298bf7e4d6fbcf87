//! Canary releases.

use http::Request;
use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, endpoint_slice, service};

/// Returns a backend that responds with its name.
fn named(name: &str) -> Backend {
    Backend::answering(
        format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}",
            name.len()
        ),
        After::KeepAlive,
    )
}

fn main_ingress(annotations: &[(&str, &str)]) -> Ingress {
    let plain = Ingress::new("main", "a.example")
        .path("Prefix", "/", "main")
        .tls("a-tls");
    annotations.iter().fold(
        plain.annotation("ssl-redirect", "false"),
        |it, (name, value)| it.annotation(name, value),
    )
}

fn canary(annotations: &[(&str, &str)]) -> Ingress {
    let plain = Ingress::new("canary", "a.example")
        .path("Prefix", "/", "new")
        .annotation("canary", "true");
    annotations
        .iter()
        .fold(plain, |it, (name, value)| it.annotation(name, value))
}

/// Creates the Ingresses `main` in file 2 and `canary` in file 3. The canary's endpoints are in
/// file 5.
fn start(main: &Ingress, canary: &Ingress) -> (Gateway, [Backend; 2]) {
    let backends = ["main", "new"].map(named);
    let pair = Authority::new("test").leaf(&["a.example"]).issue();
    let setup = Setup::new()
        .secret("a-tls", &pair)
        .ingress(main)
        .ingress(canary);
    let setup = setup
        .service("main", &[backends[0].address()])
        .service("new", &[backends[1].address()]);
    (setup.start(), backends)
}

fn ask(gateway: &Gateway, fields: &str) -> Response {
    gateway
        .client()
        .ask(format!("GET / HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n"))
}

/// Returns how many of 100 requests the canary receives.
fn share(gateway: &Gateway) -> usize {
    let mut client = gateway.client();
    (0..100)
        .filter(|_| client.get("a.example", "/").text() == "new")
        .count()
}

#[test]
fn selects_by_header_then_cookie_then_weight() {
    let rules = [
        ("canary-by-header", "X-Canary"),
        ("canary-by-cookie", "canary"),
        ("canary-weight", "100"),
    ];
    let (gateway, _backends) = start(&main_ingress(&[]), &canary(&rules));
    for (fields, expected) in [
        ("X-Canary: always\r\nCookie: canary=never\r\n", "new"),
        ("x-canary: never\r\nCookie: canary=always\r\n", "main"),
        ("X-Canary: perhaps\r\nCookie: canary=never\r\n", "main"),
        ("X-Canary: perhaps\r\nCookie: a=b; canary=always\r\n", "new"),
        ("Cookie: canary=perhaps\r\n", "new"),
        ("", "new"),
    ] {
        assert_eq!(ask(&gateway, fields).text(), expected, "{fields}");
    }
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").text(),
        "new"
    );
}

#[tokio::test]
async fn selects_over_http_2() {
    let rules = [
        ("canary-by-header", "X-Canary"),
        ("canary-by-cookie", "canary"),
    ];
    let (gateway, _backends) = start(&main_ingress(&[]), &canary(&rules));
    let mut client = gateway.http2("a.example").await;
    for (name, value, expected) in [
        ("x-canary", "always", "new"),
        ("x-canary", "never", "main"),
        ("cookie", "canary=always", "new"),
        ("cookie", "canary=never", "main"),
        ("x-other", "always", "main"),
    ] {
        let request = Request::get("https://a.example/")
            .header("cookie", "x=y")
            .header(name, value);
        let answer = client
            .ask(request.body(()).unwrap(), "", None)
            .await
            .unwrap();
        assert_eq!(answer.text(), expected, "{name}: {value}");
    }
}

#[test]
fn matches_header_values_and_patterns() {
    let by = ("canary-by-header", "X-Canary");
    let pattern = ("canary-by-header-pattern", "^beta-[0-9]+$");
    let (gateway, _backends) = start(&main_ingress(&[]), &canary(&[by, pattern]));
    let check = |cases: &[(&str, &str)]| {
        for (value, expected) in cases {
            assert_eq!(
                ask(&gateway, &format!("X-Canary: {value}\r\n")).text(),
                *expected,
                "{value}"
            );
        }
    };
    let long = format!("beta-{}", "1".repeat(8000));
    check(&[
        ("beta-12", "new"),
        ("beta-", "main"),
        ("always", "main"),
        ("\u{ff}", "main"),
        (&long, "new"),
    ]);
    gateway.write(
        "3.yaml",
        &canary(&[by, ("canary-by-header-value", "gamma")]).yaml(),
    );
    eventually("the new rule", || {
        ask(&gateway, "X-Canary: gamma\r\n").text() == "new"
    });
    check(&[("beta-12", "main"), ("Gamma", "main"), ("gamma", "new")]);
}

#[test]
fn weights_are_dynamic_and_need_endpoints() {
    let (gateway, backends) = start(&main_ingress(&[]), &canary(&[("canary-weight", "0")]));
    assert_eq!(share(&gateway), 0);
    gateway.write(
        "3.yaml",
        &canary(&[("canary-weight", "500"), ("canary-weight-total", "1000")]).yaml(),
    );
    eventually("half of the requests", || {
        (20..80).contains(&share(&gateway))
    });
    gateway.write("3.yaml", &canary(&[("canary-weight", "100")]).yaml());
    eventually("all requests", || share(&gateway) == 100);
    gateway.write(
        "5.yaml",
        &(service("new", &[]) + &endpoint_slice("new", 0, backends[1].address(), "{ready: false}")),
    );
    eventually("no requests", || share(&gateway) == 0);
    gateway.write("5.yaml", &service("new", &[backends[1].address()]));
    eventually("all requests again", || share(&gateway) == 100);
    gateway.write(
        "3.yaml",
        &Ingress::new("canary", "b.example")
            .path("Prefix", "/", "new")
            .yaml(),
    );
    eventually("no canary", || share(&gateway) == 0);
}

#[test]
fn an_unreachable_canary_gets_no_requests() {
    let (gateway, _backends) = start(&main_ingress(&[]), &canary(&[("canary-weight", "100")]));
    assert_eq!(share(&gateway), 100);
    gateway.write("5.yaml", &service("new", &[refusing_address()]));
    eventually("a request that fails", || {
        gateway.client().get("a.example", "/").status == 502
    });
    for _ in 0..10 {
        assert_eq!(ask(&gateway, "").text(), "main");
    }
}

#[test]
fn a_canary_requires_a_main_ingress() {
    let first = canary(&[("canary-weight", "0")]).created("2020-01-01T00:00:00Z");
    let second = canary(&[("canary-weight", "100")]).created("2021-01-01T00:00:00Z");
    let second = second.path("Prefix", "/only", "new");
    let (gateway, _backends) = start(&main_ingress(&[]), &first);
    let later = second.yaml().replace("name: canary", "name: later");
    gateway.write("later.yaml", &later);
    eventually("a diagnostic", || {
        gateway
            .admin("/api/v1/diagnostics")
            .contains("CanaryConflict")
    });
    assert_eq!(share(&gateway), 0);
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("CanaryWithoutMain")
    );
    assert_eq!(gateway.client().get("a.example", "/only").text(), "main");
}

#[test]
fn sessions_stay_at_canary_or_main() {
    let affinity = [("affinity", "cookie")];
    let rules = [("canary-weight", "50"), ("canary-by-header", "X-Canary")];
    let (gateway, _backends) = start(&main_ingress(&affinity), &canary(&rules));
    let begin = |fields: &str| {
        let response = ask(&gateway, fields);
        let cookie = response
            .field("set-cookie")
            .unwrap()
            .split(';')
            .next()
            .unwrap()
            .to_owned();
        (format!("Cookie: {cookie}\r\n"), response.text())
    };
    let mut seen = Vec::new();
    for _ in 0..40 {
        let (cookie, name) = begin("");
        for field in ["", "X-Canary: always\r\n", "X-Canary: never\r\n"] {
            let again = ask(&gateway, &format!("{cookie}{field}"));
            assert_eq!(
                (again.text(), again.field("set-cookie")),
                (name.clone(), None)
            );
        }
        seen.push(name);
    }
    assert!(
        seen.contains(&"main".into()) && seen.contains(&"new".into()),
        "{seen:?}"
    );
    let (of_canary, name) = begin("X-Canary: always\r\n");
    assert_eq!(name, "new");
    // With `legacy`, each request is assigned again, and the canary has no affinity.
    let legacy = canary(&rules).annotation("affinity-canary-behavior", "legacy");
    gateway.write("3.yaml", &legacy.yaml());
    eventually("the rules to decide", || {
        ask(&gateway, &format!("{of_canary}X-Canary: never\r\n")).text() == "main"
    });
    let response = ask(&gateway, "X-Canary: always\r\n");
    assert_eq!(
        (response.text(), response.field("set-cookie")),
        ("new".into(), None)
    );
}

/// The canary has the main Ingress's access control, and ignores its own annotations.
#[test]
fn a_canary_has_the_protections_of_the_main_ingress() {
    let redirected = Ingress::new("main", "a.example")
        .path("Prefix", "/", "main")
        .tls("a-tls");
    let rules = [
        ("canary-weight", "100"),
        ("ssl-redirect", "false"),
        ("proxy-body-size", "1k"),
    ];
    let (gateway, _backends) = start(&redirected, &canary(&rules));
    assert_eq!(ask(&gateway, "").status, 308);
    let mut client = gateway.tls_client("a.example");
    assert_eq!(client.get("a.example", "/").text(), "new");
    let body = "x".repeat(2000);
    let post = format!("POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 2000\r\n\r\n{body}");
    assert_eq!(client.ask(post).status, 200);
}

#[test]
fn canaries_have_their_own_metrics() {
    let (gateway, _backends) = start(
        &main_ingress(&[]),
        &canary(&[("canary-by-header", "X-Canary")]),
    );
    for fields in ["", "X-Canary: always\r\n", "X-Canary: always\r\n"] {
        ask(&gateway, fields);
    }
    let count = |canary: &str, service: &str| {
        let text = gateway.admin("/metrics");
        let labels = format!("ingress=\"main\",service=\"{service}\",canary=\"{canary}\"");
        let line = text.lines().find(|line| {
            line.starts_with("nginx_ingress_controller_requests{") && line.contains(&labels)
        });
        line.map(|line| line.rsplit(' ').next().unwrap().to_owned())
    };
    eventually("the counts", || {
        count("default-new-80", "new").as_deref() == Some("2")
    });
    assert_eq!(count("", "main").as_deref(), Some("1"));
    let hosts = gateway.admin("/api/v1/hosts");
    assert!(hosts.contains("\"canary\":true"), "{hosts}");
}

#[test]
fn canary_tls_versions_are_reported_unless_main_has_them() {
    let versions = [("ssl-protocols", "TLSv1.3")];
    for (of_main, is_reported) in [(&[][..], true), (&versions[..], false)] {
        let (gateway, _backends) = start(&main_ingress(of_main), &canary(&versions));
        let reasons = gateway.reasons();
        assert_eq!(reasons.contains(&"MisplacedAnnotation".into()), is_reported);
    }
}
