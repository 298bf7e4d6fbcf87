//! Session affinity on rules with several backends.

use std::collections::BTreeMap;

use super::*;

const STICKY: &str =
    "web, annotations: {portcullis.dev/affinity: cookie, portcullis.dev/session-cookie-path: /}";

/// A client that keeps its cookie, like a browser.
#[derive(Default)]
struct Visitor(String);

impl Visitor {
    fn get(&mut self, client: &mut Client, path: &str) -> String {
        let response = client.ask(format!(
            "GET {path} HTTP/1.1\r\nHost: a.example\r\nCookie: a=b; {}\r\n\r\n",
            self.0
        ));
        if let Some(cookie) = response.field("set-cookie") {
            self.0 = cookie.split(';').next().unwrap().into();
        }
        response.text() + response.field("x-variant").unwrap_or_default()
    }
}

/// Returns one visitor for each of `count` different responses.
fn visitors(client: &mut Client, count: usize) -> BTreeMap<String, Visitor> {
    let mut all = BTreeMap::new();
    eventually("a session with each backend", || {
        let mut visitor = Visitor::default();
        all.insert(visitor.get(client, "/"), visitor);
        all.len() == count
    });
    all
}

fn weighted(old: u32, new: u32) -> String {
    let backends =
        format!("{{name: old, port: 80, weight: {old}}}, {{name: new, port: 80, weight: {new}}}");
    http_route(STICKY, &format!("{{backendRefs: [{backends}]}}"))
}

#[test]
fn a_session_keeps_its_backend_while_that_has_endpoints() {
    let (old, new) = (backend("old"), backend("new"));
    let gateway = setup(&old)
        .named(
            "old.yaml",
            &crate::fixtures::manifests::service("old", &[old.address()]),
        )
        .service("new", &[new.address()])
        .named("route.yaml", &weighted(1, 1))
        .start();
    let client = &mut gateway.client();
    let mut sessions = visitors(client, 2);
    let mut assert_unmoved = |client: &mut Client| {
        for (backend, visitor) in &mut sessions {
            (0..20).for_each(|_| assert_eq!(visitor.get(client, "/"), *backend));
        }
    };
    assert_unmoved(client);

    let marker = http_route("marker", "{matches: [{path: {value: /marker}}]}");
    gateway.write("route.yaml", &(weighted(0, 1) + &marker));
    eventually("the new weights", || {
        client.get("a.example", "/marker").status == 500
    });
    assert_unmoved(client);
    (0..20).for_each(|_| assert_eq!(Visitor::default().get(client, "/"), "new"));

    let visitor = sessions.get_mut("old").unwrap();
    gateway.write("old.yaml", &crate::fixtures::manifests::service("old", &[]));
    eventually("the session moves", || visitor.get(client, "/") == "new");
}

#[test]
fn sessions_survive_shared_services_and_shared_cookies() {
    let [web, one, two] = ["web", "one", "two"].map(backend);
    let variant = |name| {
        let header =
            format!("responseHeaderModifier: {{set: [{{name: x-variant, value: {name}}}]}}");
        format!("{{name: web, port: 80, filters: [{{type: ResponseHeaderModifier, {header}}}]}}")
    };
    let rules = format!(
        "{{backendRefs: [{}, {}]}},
         {{matches: [{{path: {{value: /api}}}}], backendRefs: [{{name: one, port: 80}}, {{name: two, port: 80, weight: 2}}]}}",
        variant("a"),
        variant("b")
    );
    let gateway = setup(&web)
        .service("one", &[one.address()])
        .service("two", &[two.address()])
        .manifest(http_route(STICKY, &rules))
        .start();
    let client = &mut gateway.client();
    for (page, mut visitor) in visitors(client, 2) {
        let api = visitor.get(client, "/api");
        for _ in 0..20 {
            assert_eq!(
                ["/", "/", "/api"].map(|path| visitor.get(client, path)),
                [&*page, &*page, &*api]
            );
        }
    }
}

#[test]
fn session_persistence_keeps_the_endpoint_by_cookie_or_header() {
    let [one, two] = ["one", "two"].map(backend);
    let rules = [
        ("generated", "type: Cookie, cookie: {}"),
        ("named", "absoluteTimeout: 1h, cookie: {name: cart, path: /named, lifetimeType: Permanent}"),
        ("earlier", "sessionName: old, absoluteTimeout: 1m, cookieConfig: {lifetimeType: Permanent}"),
        ("header", "type: Header, header: {name: X-Session}"),
        ("invalid", "cookie: {name: 'a b'}"),
    ]
    .map(|(path, sessions)| {
        let backends = "backendRefs: [{name: both, port: 80}]";
        format!("{{matches: [{{path: {{value: /{path}}}}}], sessionPersistence: {{{sessions}}}, {backends}}}")
    });
    let gateway = setup(&one)
        .service("both", &[one.address(), two.address()])
        .manifest(http_route("web", &rules.join(",")))
        .start();
    let client = &mut gateway.client();
    for (path, start, end) in [
        ("/generated", "session-", "; Path=/; HttpOnly"),
        ("/named", "cart=", "; Max-Age=3600; Path=/named; HttpOnly"),
        ("/earlier", "old=", "; Max-Age=60; Path=/; HttpOnly"),
        ("/header", "", ""),
    ] {
        let first = client.get("a.example", path);
        let (set, sent) = if path == "/header" {
            ("x-session", "x-session")
        } else {
            ("set-cookie", "cookie")
        };
        let value = first.field(set).unwrap();
        assert!(value.starts_with(start) && value.ends_with(end), "{value}");
        let token = value.split(';').next().unwrap();
        for _ in 0..10 {
            let next = client.ask(format!(
                "GET {path} HTTP/1.1\r\nHost: a.example\r\n{sent}: {token}\r\n\r\n"
            ));
            assert_eq!(
                (next.text(), next.field(set)),
                (first.text(), None),
                "{path}"
            );
        }
    }
    let without = client.get("a.example", "/invalid");
    assert_eq!((without.status, without.field("set-cookie")), (200, None));
    assert_eq!(
        diagnostics(&gateway, "web"),
        ["UnsupportedValue: the cookie name is invalid; the rule has no sessions"]
    );
}

#[test]
fn a_session_header_keeps_the_backends_own_session_id() {
    // Like an MCP server, each backend issues an ID and expects it back.
    let [one, two] = ["one.1", "two.2"].map(|id| {
        Backend::on_request(move |request, wire| {
            let (status, field) = match request.field("mcp-session-id") {
                Some(sent) if sent != id => (404, String::new()),
                Some(_) if request.target == "/quiet" => (200, String::new()),
                _ => (200, format!("Mcp-Session-Id: {id}\r\n")),
            };
            _ = wire.send(format!(
                "HTTP/1.1 {status} X\r\n{field}Content-Length: 0\r\n\r\n"
            ));
            After::KeepAlive
        })
    });
    let rule = "{backendRefs: [{name: both, port: 80}], \
                sessionPersistence: {type: Header, header: {name: Mcp-Session-Id}, absoluteTimeout: 1h}}";
    let gateway = setup(&one)
        .service("both", &[one.address(), two.address()])
        .manifest(http_route("web", rule))
        .start();

    let client = &mut gateway.client();
    for _ in 0..10 {
        let first = client.get("a.example", "/");
        let id = first.field("mcp-session-id").unwrap();
        assert!(id.ends_with(".one.1") || id.ends_with(".two.2"), "{id}");
        for (path, expected) in [("/", Some(id)), ("/quiet", None)] {
            let next = client.ask(format!(
                "GET {path} HTTP/1.1\r\nHost: a.example\r\nMcp-Session-Id: {id}\r\n\r\n"
            ));
            assert_eq!((next.status, next.field("mcp-session-id")), (200, expected));
        }
    }
}
