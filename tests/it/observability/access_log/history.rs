//! The log explains a past request: each of its attempts, and why it has failed.

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::eventually;
use serde_json::{Value, json};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn answering(status: u16) -> Backend {
    let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
    Backend::answering(answer, After::KeepAlive)
}

fn line_with(gateway: &Gateway, parts: &[&str]) -> String {
    eventually("the log line", || {
        let log = gateway.log();
        let has_all = |line: &&str| parts.iter().all(|part| line.contains(part));
        log.lines().find(has_all).map(str::to_owned)
    })
}

#[test]
fn each_format_lists_the_attempts() {
    let (busy, good) = (answering(503), answering(200));
    let (first, second) = (busy.address(), good.address());
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .annotation("proxy-next-upstream", "error timeout http_503")
        .own_annotation(
            "configuration-snippet",
            "add_header X-Tried $upstream_status;",
        );
    let setup = Setup::new().setting("allow-snippet-annotations: true");
    let gateway = setup
        .service("web", &[first, second])
        .ingress(&ingress)
        .start();

    // Returns the line of a request that has gone to the busy endpoint first.
    let retried = |path: &str| {
        eventually("a retry", || {
            let response = gateway.client().get("a.example", path);
            response.field("x-tried") == Some("503, 200")
        });
        line_with(&gateway, &[path, &first.to_string()])
    };

    let text = retried("/text");
    assert!(
        text.contains(&format!(" upstream={second} retried={first}(503) ")),
        "{text}"
    );

    gateway.apply("log-format: json");
    let mut line: Value = serde_json::from_str(&retried("/json")).unwrap();
    assert!(line["retried"][0]["duration"].take().is_f64());
    let attempt = json!({"upstream": first, "status": 503, "reason": "", "duration": null});
    assert_eq!(line["retried"], json!([attempt]));

    gateway.apply(
        "log-format-upstream: '$uri|$upstream_addr|$upstream_status|$upstream_response_length'",
    );
    assert_eq!(
        retried("/custom"),
        format!("/custom|{first}, {second}|503, 200|0, 0")
    );
    assert_eq!(
        gateway.metric("portcullis_retries_total"),
        busy.requests().len() as f64
    );
}

#[test]
fn the_last_failure_is_the_result_and_no_retry() {
    let endpoints = [refusing_address(), refusing_address()];
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    let gateway = Setup::new()
        .service("web", &endpoints)
        .ingress(&ingress)
        .start();
    assert_eq!(gateway.client().get("a.example", "/down").status, 502);

    let line = line_with(&gateway, &["/down"]);
    let end = "(upstream_connect_refused) reason=upstream_connect_refused ";
    assert!(line.contains(end), "{line}");
    for endpoint in endpoints {
        assert_eq!(line.matches(&endpoint.to_string()).count(), 1, "{line}");
    }
    assert_eq!(gateway.metric("portcullis_retries_total"), 1.0);
}

#[test]
fn a_custom_format_never_loses_the_cause() {
    let closed = Ingress::new("closed", "closed.example")
        .path("Prefix", "/", "web")
        .annotation("allowlist-source-range", "192.0.2.0/24");
    let down = Ingress::new("down", "down.example").path("Prefix", "/", "web");
    let gateway = Setup::new()
        .setting("log-format-upstream: 'line $uri $status'")
        .service("web", &[refusing_address()])
        .ingress(&closed)
        .ingress(&down)
        .start();

    gateway.client().get("closed.example", "/a?secret=1");
    gateway.client().get("down.example", "/b");
    line_with(
        &gateway,
        &[
            "request refused",
            "\"/a\"",
            "source_denied",
            "default/closed",
        ],
    );
    line_with(
        &gateway,
        &["request failed", "\"/b\"", "upstream_connect_refused"],
    );
    assert!(!gateway.log().contains("secret=1"));

    // With the variable, a second line would only repeat it.
    gateway.apply("log-format-upstream: 'line $uri $portcullis_reason'");
    gateway.client().get("closed.example", "/with-variable");
    line_with(&gateway, &["line /with-variable source_denied"]);
    assert_eq!(gateway.log().matches("/with-variable").count(), 1);
}
