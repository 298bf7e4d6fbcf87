//! What a site file expresses without nginx's syntax: headers, all other hosts, and long pauses.

use std::fs::File;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;

use super::files::serving;
use crate::tls::certificate_files::check;

#[test]
fn headers_add_to_the_inherited_ones() {
    let backend = Backend::answering(
        "HTTP/1.1 200 OK\r\nX-Powered-By: PHP\r\nX-A: app\r\nContent-Length: 0\r\n\r\n",
        After::KeepAlive,
    );
    let sites = format!(
        r#"  a.test:
    to: '{}'
    request-headers: {{X-Site: $host, X-Tier: host, X-Debug: ""}}
    response-headers: {{X-A: host, X-Powered-By: "", Content-Security-Policy: "default-src 'self'; img-src *"}}
  a.test/api:
    request-headers: {{x-tier: path}}
    response-headers: {{X-B: 'say "hi" \n'}}
    configuration-snippet: 'add_header X-C snippet;'"#,
        backend.address()
    );
    let gateway = serving(&sites, &[]);
    let response = gateway
        .client()
        .ask("GET /api HTTP/1.1\r\nHost: a.test\r\nX-Debug: 1\r\nX-Tier: forged\r\n\r\n");

    let request = backend.only_request();
    assert_eq!(request.fields.all("x-tier").collect::<Vec<_>>(), ["path"]);
    assert_eq!(
        ["x-site", "x-debug"].map(|name| request.field(name)),
        [Some("a.test"), None]
    );
    assert_eq!(
        [
            "x-a",
            "x-b",
            "x-c",
            "x-powered-by",
            "content-security-policy"
        ]
        .map(|name| response.field(name)),
        [
            Some("host"),
            Some(r#"say "hi" \n"#),
            Some("snippet"),
            None,
            Some("default-src 'self'; img-src *")
        ]
    );
}

#[test]
fn a_header_that_cannot_be_set_is_named_without_its_value() {
    for headers in [
        "{X-Key: hunter$2x$none}",
        "{X Key: hunter}",
        "{X-Key: }",
        "[X-Key]",
    ] {
        let sites =
            format!("kind: Sites\nsites:\n  a.test:\n    to: 1\n    request-headers: {headers}\n");
        let output = check(&[("sites.yaml", &sites)], &["."]);
        assert!(
            output.contains("request-headers") && output.contains("line 5"),
            "{output}"
        );
        assert!(!output.contains("hunter"), "{output}");
    }
}

#[test]
fn a_star_serves_all_other_hosts() {
    let sites = "  '*': {fixed-response-body: other}\n  '*/ping': {fixed-response-body: pong}\n  a.test/app: {fixed-response-body: app}";
    let gateway = serving(sites, &[]);
    let text = |host, path| gateway.client().get(host, path).text().to_string();
    assert_eq!(
        [
            text("b.test", "/"),
            text("192.0.2.1", "/ping"),
            text("a.test", "/app")
        ],
        ["other", "pong", "app"]
    );
    assert_eq!(
        gateway.tls_client("b.test").get("b.test", "/").text(),
        "other"
    );
    assert_eq!(gateway.client().get("a.test", "/").status, 404);
}

#[test]
fn a_paused_download_outlasts_the_timeout_for_clients() {
    let gateway = serving(
        "  a.test: {files: ../public}\n  b.test: {files: ../public, send-timeout: 1}",
        &[],
    );
    std::fs::create_dir(gateway.path("public")).unwrap();
    File::create(gateway.path("public/film"))
        .unwrap()
        .set_len(64 << 20)
        .unwrap();
    gateway.apply("client-body-timeout: 1s");
    let start = |host| {
        let mut client = gateway.client();
        client.send(format!("GET /film HTTP/1.1\r\nHost: {host}\r\n\r\n"));
        client
    };

    // The second request starts later, so its end shows that the first is past the timeout too.
    let mut paused = start("a.test");
    let in_flight = || gateway.metric("portcullis_requests_in_flight");
    eventually("the request", || in_flight() == 1.0);
    let mut cut = start("b.test");
    eventually("the cut", || {
        gateway.full_log().contains(r#"host="b.test""#) && in_flight() <= 1.0
    });

    assert!(!cut.response().complete);
    assert!(paused.response().complete);
}
