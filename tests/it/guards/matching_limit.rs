//! The work that one request can cause in matching, snippets and variables.

use portcullis_testing::backend::{After, Backend};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// A pattern that keeps thousands of states active on `a` and `b`, in combinations that never
/// repeat.
const COSTLY: &str = ".*a.{2000}[!?]";

fn long_text() -> String {
    let mut random = fastrand::Rng::with_seed(1);
    (0..8000)
        .map(|_| if random.bool() { 'a' } else { 'b' })
        .collect()
}

fn web(host: &str) -> Ingress {
    Ingress::new(host, host).path("Prefix", "/", "web")
}

/// Sends a request with `text` as the path, the query and the `X-Text` header.
fn ask(gateway: &Gateway, host: &str, text: &str) -> (u16, bool) {
    let request =
        format!("GET /{text}?a={text} HTTP/1.1\r\nHost: {host}\r\nX-Text: {text}\r\n\r\n");
    let response = gateway.client().ask(request);
    (response.status, response.text().contains("work limit"))
}

#[test]
fn a_request_beyond_the_limit_is_refused_and_nothing_is_sent() {
    let (backend, login) = (Backend::echo(), Backend::echo());
    let login_url = format!("http://{}/", login.address());
    let (route, server) = ("configuration-snippet", "server-snippet");
    let copies = "$http_x_text".repeat(300);
    let cases = [
        (
            route,
            format!("if ($http_x_text ~ '{COSTLY}') {{ return 403; }}"),
        ),
        (route, format!("if ($args !~ '{COSTLY}') {{ set $a 1; }}")),
        (route, format!("rewrite '{COSTLY}' /a;")),
        (
            route,
            format!("set $a $http_x_text; {}", "set $a $a$a;".repeat(10)),
        ),
        (route, "if ($arg_b) { return 403; }".repeat(1000)),
        (route, format!("more_set_input_headers 'X-A: {copies}';")),
        (route, format!("proxy_set_header X-A {copies};")),
        (route, format!("add_header X-A {copies};")),
        (server, format!("location ~ '{COSTLY}' {{ deny all; }}")),
        ("rewrite-target", format!("https://a.test/{copies}")),
        ("upstream-hash-by", copies.clone()),
        ("auth-snippet", format!("proxy_set_header X-A {copies};")),
        ("auth-cache-key", copies.clone()),
    ];
    let mut setup = Setup::new().service("web", &[backend.address()]);
    for (number, (name, value)) in cases.iter().enumerate() {
        let mut ingress = web(&format!("{number}.test")).annotation(name, value);
        if name.starts_with("auth-") {
            ingress = ingress.annotation("auth-url", &login_url);
        }
        setup = setup.ingress(&ingress);
    }
    let path = web("path.test").path("ImplementationSpecific", "/.*a.{2000}[!?]", "web");
    let canary = Ingress::new("canary", "canary.test")
        .path("Prefix", "/", "next")
        .annotation("canary", "true")
        .annotation("canary-by-header", "X-Text")
        .annotation("canary-by-header-pattern", COSTLY);
    let gateway = setup
        .service("next", &[backend.address()])
        .ingress(&path.annotation("use-regex", "true"))
        .ingress(&web("canary.test"))
        .ingress(&canary)
        .start();

    let numbered = (0..cases.len()).map(|number| format!("{number}.test"));
    let hosts: Vec<_> = numbered
        .chain(["path.test".into(), "canary.test".into()])
        .collect();
    for host in &hosts {
        assert_eq!(ask(&gateway, host, &long_text()), (503, true), "{host}");
    }
    assert_eq!((backend.requests().len(), login.requests().len()), (0, 0));
    for host in &hosts {
        assert!(
            matches!(ask(&gateway, host, "ab"), (200 | 302, false)),
            "{host}"
        );
    }
}

#[test]
fn replacements_in_a_response_share_the_limit() {
    let response = format!(
        "HTTP/1.1 302 Found\r\nLocation: /{}\r\nContent-Length: 0\r\n\r\n",
        long_text()
    );
    let backend = Backend::answering(response, After::KeepAlive);
    let replacing = |host, from| {
        web(host)
            .annotation("proxy-redirect-from", &format!("~{from}"))
            .annotation("proxy-redirect-to", "/$1")
    };
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&replacing("costly.test", COSTLY))
        .ingress(&replacing("usual.test", "^/(.*)"))
        .start();
    assert_eq!(ask(&gateway, "costly.test", ""), (503, true));
    assert_eq!(ask(&gateway, "usual.test", ""), (302, false));
}

#[test]
fn the_longest_request_passes_a_busy_configuration() {
    let backend = Backend::echo();
    let crawlers: Vec<_> = (0..100).map(|number| format!("crawler{number}")).collect();
    let mut snippet = format!(
        "if ($http_user_agent ~* '({})') {{ return 403; }}",
        crawlers.join("|")
    );
    for number in 0..100 {
        snippet +=
            &format!("rewrite ^/old{number}/(.*)$ /new/$1 permanent; add_header X-{number} $host;");
    }
    snippet += "proxy_set_header X-Original $request_uri; proxy_set_header X-Session $cookie_id;";
    let ingress = (0..1000)
        .fold(web("a.test"), |web, number| {
            web.path(
                "ImplementationSpecific",
                &format!("/svc{number}(/|$)(.*)"),
                "web",
            )
        })
        .annotation("rewrite-target", "/$2")
        .annotation("configuration-snippet", &snippet);
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress)
        .start();
    let (path, cookie) = (long_text().repeat(4), long_text());
    let request = format!(
        "GET /svc7/{path} HTTP/1.1\r\nHost: a.test\r\nUser-Agent: Mozilla/5.0 (X11; Linux)\r\nCookie: id={cookie}\r\n\r\n"
    );
    let response = gateway.client().ask(request);
    assert_eq!(
        (response.status, response.text()),
        (200, format!("GET /{path}"))
    );
}
