//! HTTPRoute rules, beyond what the conformance suite tests.

use std::collections::HashMap;
use std::sync::Mutex;

use super::*;

fn post(gateway: &Gateway, path: &str, body: &str) -> u16 {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: a.example\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    gateway.client().ask(head + body).status
}

/// Returns a backend that fails the first COUNT requests for each path `/HOW/COUNT/…`. HOW is a
/// status, `close` or `hang`.
fn failing() -> Backend {
    let seen = Mutex::new(HashMap::new());
    Backend::on_request(move |request, wire| {
        let number = *seen
            .lock()
            .unwrap()
            .entry(request.target.clone())
            .and_modify(|it| *it += 1)
            .or_insert(1);
        let status = match request.target.split('/').collect::<Vec<_>>()[..] {
            [_, how, count, ..] if number <= count.parse::<u32>().unwrap() => how,
            _ => "200",
        };
        match status {
            "close" => {}
            "hang" => _ = wire.take_all(),
            _ => {
                _ = wire.send(format!(
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
                ))
            }
        }
        After::Close
    })
}

fn attempts(backend: &Backend, path: &str) -> Vec<Vec<u8>> {
    backend
        .requests()
        .into_iter()
        .filter(|it| it.target == path)
        .map(|it| it.body)
        .collect()
}

#[test]
fn listed_statuses_and_connection_errors_are_retried() {
    let web = failing();
    let rule = format!("{{retry: {{codes: [507], attempts: 2}}, {TO_WEB}}}");
    let gateway = setup(&web).manifest(http_route("web", &rule)).start();
    for (path, status) in [
        ("/507/2", 200),
        ("/507/3", 507),
        ("/503/1", 503),
        ("/close/2", 200),
        ("/close/3", 502),
    ] {
        assert_eq!(
            gateway.client().get("a.example", path).status,
            status,
            "{path}"
        );
    }
    assert_eq!(
        post(&gateway, "/close/1/post", "order"),
        502,
        "the backend may have processed it"
    );

    let largest = "x".repeat(64 << 10);
    assert_eq!(post(&gateway, "/507/2/largest", &largest), 200);
    eventually("three equal bodies", || {
        attempts(&web, "/507/2/largest") == [largest.as_bytes(); 3]
    });
    assert_eq!(post(&gateway, "/507/1/larger", &(largest + "x")), 507);
}

#[test]
fn a_chunked_body_is_retried() {
    let web = failing();
    let gateway = setup(&web)
        .manifest(http_route(
            "web",
            &format!("{{retry: {{codes: [503]}}, {TO_WEB}}}"),
        ))
        .start();
    let request = "POST /503/1 HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n";
    assert_eq!(gateway.client().ask(request).status, 200);
    assert_eq!(attempts(&web, "/503/1"), [b"ab"; 2]);
}

#[test]
fn retry_picks_another_endpoint_despite_concurrent_requests() {
    let stalled = Backend::answering(
        "HTTP/1.1 503 X\r\nContent-Length: 9\r\n\r\n",
        After::KeepAlive,
    );
    let working = backend("working");
    let rule = "{retry: {codes: [503], backoff: 10ms}, backendRefs: [{name: both, port: 80}]}";
    let both = [stalled.address(), working.address()];
    let gateway = setup(&working)
        .service("both", &both)
        .manifest(http_route("web", rule))
        .start();
    std::thread::scope(|scope| {
        for mut client in [(); 5].map(|()| gateway.client()) {
            scope.spawn(move || {
                (0..10).for_each(|_| assert_eq!(client.get("a.example", "/").status, 200))
            });
        }
    });
    assert!(!stalled.requests().is_empty());
}

#[test]
fn a_retry_prefers_the_same_endpoint_to_an_unreachable_one() {
    let web = failing();
    let rule = "{retry: {codes: [503], backoff: 1ms}, backendRefs: [{name: both, port: 80}]}";
    let both = [
        portcullis_testing::backend::refusing_address(),
        web.address(),
    ];
    let gateway = setup(&web)
        .service("both", &both)
        .manifest(http_route("web", rule))
        .start();
    for number in 0..4 {
        assert_eq!(post(&gateway, &format!("/503/1/{number}"), "order"), 200);
    }
}

#[test]
fn the_number_of_retries_is_limited() {
    let web = failing();
    let rule = format!("{{retry: {{codes: [500], attempts: 1000, backoff: 1ms}}, {TO_WEB}}}");
    let gateway = setup(&web).manifest(http_route("web", &rule)).start();
    assert_eq!(gateway.client().get("a.example", "/500/15").status, 200);
    assert_eq!(gateway.client().get("a.example", "/500/16").status, 500);
}

#[test]
fn backend_timeout_is_per_attempt_and_request_timeout_total() {
    let web = failing();
    let rules = format!(
        "{{matches: [{{path: {{value: /hang}}}}], timeouts: {{backendRequest: 500ms}}, retry: {{attempts: 9}}, {TO_WEB}}},
         {{timeouts: {{request: 500ms}}, retry: {{codes: [500], backoff: 1h}}, {TO_WEB}}}"
    );
    let gateway = setup(&web).manifest(http_route("web", &rules)).start();
    assert_eq!(gateway.client().get("a.example", "/hang/1").status, 200);
    assert_eq!(gateway.client().get("a.example", "/500/1").status, 504);
}

#[test]
fn timeouts_cover_the_body_except_of_streams_and_upgrades() {
    // Each response goes on for as long as it is read, without a pause that would time out.
    let web = Backend::on_request(|request, wire| {
        let head = match request.target.rsplit('/').next() {
            Some("upgrade") => "101 X\r\nConnection: Upgrade\r\nUpgrade: websocket",
            Some("events") => "200 OK\r\nContent-Type: text/event-stream",
            _ => "200 OK\r\nContent-Length: 1000000",
        };
        let _ = wire.send(format!("HTTP/1.1 {head}\r\n\r\n"));
        while wire.send("~").is_ok() {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        After::Close
    });
    let rules = format!(
        "{{matches: [{{path: {{value: /attempt}}}}], timeouts: {{backendRequest: 2s}}, {TO_WEB}}},
         {{timeouts: {{request: 2s}}, {TO_WEB}}}"
    );
    let gateway = setup(&web).manifest(http_route("web", &rules)).start();
    let start = |path: &str, fields: &str| {
        let mut client = gateway.client();
        client.send(format!(
            "GET {path} HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n"
        ));
        client
    };

    let events = start("/events", "");
    let upgraded = start("/upgrade", "Connection: Upgrade\r\nUpgrade: websocket\r\n");
    for mut download in [start("/file", ""), start("/attempt/file", "")] {
        eventually("the response to be cut off", || {
            !download.wire.fill().is_ok_and(|length| length > 0)
        });
        assert!(download.wire.take_all().starts_with(b"HTTP/1.1 200"));
    }

    // The backend needs at least 4 seconds for these bytes.
    for mut stream in [events, upgraded] {
        let mut count = 0;
        while count < 200 {
            count += usize::from(stream.wire.take(1) == b"~");
        }
    }
}

#[test]
fn mirrors_get_the_rewritten_request_with_its_body() {
    let [web, first, second, never] = ["web", "first", "second", "never"].map(backend);
    let mirror = |(name, percent)| {
        format!(
            "{{type: RequestMirror, requestMirror: {{backendRef: {{name: {name}, port: 80}}, percent: {percent}}}}}"
        )
    };
    let mirrors = [
        ("never", 0),
        ("missing", 100),
        ("first", 100),
        ("second", 100),
    ]
    .map(mirror)
    .join(", ");
    let rewrite =
        "{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /new}}}";
    let gateway = setup(&web)
        .service("first", &[first.address()])
        .service("second", &[second.address()])
        .service("never", &[never.address()])
        .manifest(http_route(
            "web",
            &format!("{{filters: [{rewrite}, {mirrors}], {TO_WEB}}}"),
        ))
        .start();
    assert_eq!(post(&gateway, "/old?a", "order"), 200);
    for server in [&web, &first, &second] {
        eventually("the request arrives", || {
            attempts(server, "/new?a") == [b"order"]
        });
    }
    assert_eq!(never.connections(), 0);
    assert_eq!(
        diagnostics(&gateway, "web"),
        ["BackendNotFound: Service default/missing does not exist."]
    );
}

#[test]
fn regexes_match_whole_paths_and_bad_rules_close_only_theirs() {
    let (web, items) = (backend("web"), backend("items"));
    let rules = format!(
        "{{matches: [{{path: {{type: RegularExpression, value: '/item|/items/[0-9]+'}}}}], backendRefs: [{{name: items, port: 80}}]}},
         {{matches: [{{path: {{type: RegularExpression, value: '/admin/(?!x)'}}}}], {TO_WEB}}},
         {{matches: [{{path: {{value: /filtered}}}}], filters: [{{type: ExtensionRef, extensionRef: {{}}}}], {TO_WEB}}},
         {{matches: [{{path: {{type: Exact, value: /items/0}}}}, {{path: {{value: /}}}}], {TO_WEB}}}"
    );
    let gateway = setup(&web)
        .service("items", &[items.address()])
        .manifest(http_route("web", &rules))
        .start();
    for (expected, paths) in [
        ("200 items", &["/item", "/items/12?a", "/items/%31"][..]),
        (
            "200 web",
            &["/", "/items/0", "/items/12/a", "/Items/12", "/a/item"],
        ),
        ("500", &["/admin/a", "/filtered/a"]),
    ] {
        for path in paths {
            let response = get(&mut gateway.client(), "a.example", path);
            assert!(response.starts_with(expected), "{path}: {response}");
        }
    }
    assert_eq!(diagnostics(&gateway, "web").len(), 2);
}

#[test]
fn more_specific_route_hostname_takes_precedence() {
    let (web, exact) = (backend("web"), backend("exact"));
    let specific = "hostnames: [a.example], parentRefs: [{name: edge}],
                    rules: [{matches: [{path: {value: /a}}], backendRefs: [{name: exact, port: 80}]}]";
    let gateway = setup(&web)
        .named(
            "gateway.yaml",
            &edge("listeners: [{name: http, protocol: HTTP, port: 80, hostname: a.example}]"),
        )
        .service("exact", &[exact.address()])
        .manifest(http_route(
            "any",
            &format!("{{matches: [{{path: {{value: /a/b}}}}, {{}}], {TO_WEB}}}"),
        ))
        .manifest(object("HTTPRoute", "specific", specific))
        .start();
    assert_eq!(get(&mut gateway.client(), "a.example", "/a/b"), "200 exact");
    assert_eq!(get(&mut gateway.client(), "a.example", "/b"), "200 web");
}
