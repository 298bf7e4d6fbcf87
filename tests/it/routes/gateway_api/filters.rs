//! Filters on rules and their backends: each value is applied or reported.

use std::collections::BTreeSet;

use portcullis_testing::message::Response;

use super::*;

/// Returns a rule for the prefix `path`, with additional fields.
fn rule(path: &str, fields: &str) -> String {
    format!("{{matches: [{{path: {{value: {path}}}}}], {fields}}}")
}

fn filtered(path: &str, filters: &str) -> String {
    rule(path, &format!("filters: [{filters}], {TO_WEB}"))
}

/// Returns a backendRef for Service `web`.
fn web_with(filters: &str) -> String {
    format!("{{name: web, port: 80, filters: [{filters}]}}")
}

fn redirect(fields: &str) -> String {
    format!("{{type: RequestRedirect, requestRedirect: {{{fields}}}}}")
}

fn request_headers(fields: &str) -> String {
    format!("{{type: RequestHeaderModifier, requestHeaderModifier: {{{fields}}}}}")
}

fn response_headers(fields: &str) -> String {
    format!("{{type: ResponseHeaderModifier, responseHeaderModifier: {{{fields}}}}}")
}

fn cors(origin: &str) -> String {
    format!("{{type: CORS, cors: {{allowOrigins: ['{origin}']}}}}")
}

fn prefix(replacement: &str) -> String {
    format!("path: {{type: ReplacePrefixMatch, replacePrefixMatch: '{replacement}'}}")
}

fn rewrite(fields: &str) -> String {
    format!("{{type: URLRewrite, urlRewrite: {{{fields}}}}}")
}

fn ask(gateway: &Gateway, start: &str, fields: &str) -> Response {
    gateway.client().ask(format!(
        "{start} HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n"
    ))
}

#[test]
fn a_backend_redirects_its_share() {
    let web = backend("web");
    let moved = web_with(
        &[
            redirect("hostname: new.example"),
            response_headers("set: [{name: x-to, value: new}]"),
        ]
        .join(","),
    );
    let rules = [
        rule("/all", &format!("backendRefs: [{moved}]")),
        rule(
            "/half",
            &format!("backendRefs: [{moved}, {}]", web_with("")),
        ),
    ];
    let gateway = setup(&web)
        .manifest(http_route("web", &rules.join(",")))
        .start();
    assert_eq!(
        ask(&gateway, "GET /all?a", "").field("location"),
        Some("http://new.example/all?a")
    );
    let mut seen = BTreeSet::new();
    eventually("both shares", || {
        let response = ask(&gateway, "GET /half", "");
        let fields = ["location", "x-to"]
            .map(|name| response.field(name).unwrap_or("-"))
            .join(" ");
        seen.insert(format!("{} {fields}", response.status));
        seen.len() > 1
    });
    assert_eq!(
        Vec::from_iter(seen),
        ["200 - -", "302 http://new.example/half new"]
    );
    assert_eq!(diagnostics(&gateway, "web"), [""; 0]);
}

#[test]
fn backend_cors_filter_covers_preflights_and_refusals() {
    let (web, origin) = (backend("web"), "Origin: https://app.example\r\n");
    let backends = [
        web_with(&cors("https://app.example")),
        web_with(&cors("https://*")),
    ]
    .join(",");
    let metadata =
        "web, annotations: {portcullis.dev/auth-type: basic, portcullis.dev/auth-secret: users}";
    let gateway = setup(&web)
        .manifest(USERS)
        .manifest(http_route(
            metadata,
            &format!("{{backendRefs: [{backends}]}}"),
        ))
        .start();
    for (start, fields, status) in [
        ("OPTIONS /", "Access-Control-Request-Method: PUT\r\n", 204),
        ("GET /", "", 401),
        ("GET /", CREDENTIALS, 200),
    ] {
        for _ in 0..8 {
            let response = ask(&gateway, start, &format!("{origin}{fields}"));
            let allowed = response.field("access-control-allow-origin");
            assert_eq!(
                (response.status, allowed),
                (status, Some("https://app.example"))
            );
        }
    }
    for other in ["http://app.example", "https://app.example:8443"] {
        let response = ask(&gateway, "GET /", &format!("Origin: {other}\r\n"));
        assert_eq!(
            response.field("access-control-allow-origin"),
            None,
            "{other}"
        );
    }
}

#[test]
fn a_prefix_is_replaced_and_the_rest_stays_as_sent() {
    let web = Backend::echo();
    let rules = [
        filtered("/img", &rewrite(&prefix("/"))),
        filtered("/a/b", &rewrite(&prefix("/v//%7e/"))),
        rule("/old", &format!("filters: [{}]", redirect(&prefix("/new")))),
    ];
    let gateway = setup(&web)
        .manifest(http_route("web", &rules.join(",")))
        .start();
    for (sent, forwarded) in [
        (
            "/img/plain/https://cdn.example/a.png?x=//",
            "/plain/https://cdn.example/a.png?x=//",
        ),
        ("/%69mg/a//b%7e%2f", "/a//b%7e%2f"),
        ("/img//other.example/", "/other.example/"),
        ("/img/x/../a//b", "/a/b"),
        ("/x/../img/a", "/a"),
        ("/img", "/"),
        ("/a//b//c", "/v//%7e//c"),
    ] {
        assert_eq!(
            gateway.client().get("a.example", sent).status,
            200,
            "{sent}"
        );
        assert_eq!(web.requests().last().unwrap().target, forwarded, "{sent}");
    }
    assert_eq!(
        ask(&gateway, "GET /old/a//%7e", "").field("location"),
        Some("http://a.example/new/a//%7e")
    );
}

#[test]
fn a_redirect_keeps_the_scheme_that_a_trusted_proxy_reports() {
    let web = backend("web");
    let rules = [
        ("/keep", ""),
        ("/port", "port: 443"),
        ("/http", "scheme: http"),
    ]
    .map(|(path, fields)| rule(path, &format!("filters: [{}]", redirect(fields))));
    let gateway = setup(&web)
        .setting("use-forwarded-headers: true")
        .setting("proxy-real-ip-cidr: 127.0.0.0/8")
        .manifest(http_route("web", &rules.join(",")))
        .start();
    let https = "X-Forwarded-Proto: https\r\n";
    for (path, fields, location) in [
        ("/keep", "", "http://a.example/keep"),
        ("/keep", https, "https://a.example/keep"),
        (
            "/keep",
            &format!("{https}X-Forwarded-Host: a.example:8443\r\n"),
            "https://a.example:8443/keep",
        ),
        (
            "/keep",
            "X-Forwarded-Host: a.example:8080\r\n",
            "http://a.example/keep",
        ),
        ("/port", "", "http://a.example:443/port"),
        ("/port", https, "https://a.example/port"),
        ("/http", https, "http://a.example/http"),
    ] {
        assert_eq!(
            ask(&gateway, &format!("GET {path}"), fields).field("location"),
            Some(location),
            "{fields}"
        );
    }
    let response = gateway.tls_client("a.example").get("a.example", "/keep");
    assert_eq!(response.field("location"), Some("https://a.example/keep"));
}

#[test]
fn header_filters_apply_in_order_and_to_gateway_headers() {
    let web = Backend::echo();
    let of_rule = request_headers(
        "set: [{name: x-city, value: Zürich}],
         add: [{name: x-a, value: rule}, {name: x-b, value: rule}, {name: x-forwarded-for, value: 192.0.2.1}]",
    );
    let of_backend = web_with(&request_headers(
        "set: [{name: x-a, value: backend}], remove: [x-b]",
    ));
    let rule = format!("{{filters: [{of_rule}], backendRefs: [{of_backend}]}}");
    let gateway = setup(&web).manifest(http_route("web", &rule)).start();
    assert_eq!(ask(&gateway, "GET /", "").status, 200);
    let request = web.requests().pop().unwrap();
    assert_eq!(
        ["x-city", "x-a", "x-b", "x-forwarded-for"].map(|name| request
            .fields
            .all(name)
            .collect::<Vec<_>>()
            .join("|")),
        ["Zürich", "backend", "", "127.0.0.1, 192.0.2.1"]
    );
}

#[test]
fn values_that_cannot_be_applied_are_reported() {
    let mirror = "{type: RequestMirror, requestMirror: {backendRef: {name: web, port: 80}, percent: 0, \
                  fraction: {numerator: 1}}}";
    let extension =
        "{type: ExtensionRef, extensionRef: {group: traefik.io, kind: Middleware, name: login}}";
    let cases = [
        (
            request_headers("set: [{name: Connection, value: close}]"),
            200,
            "cannot be set",
        ),
        (
            response_headers("add: [{name: Content-Length, value: '1'}]"),
            200,
            "cannot be set",
        ),
        (
            request_headers("add: [{name: Host, value: b.example}]"),
            200,
            "use URLRewrite",
        ),
        (
            request_headers("set: [{name: a, value: ' '}]"),
            200,
            "empty value",
        ),
        (
            response_headers("set: [{name: a, value: b}], remove: [A]"),
            200,
            "several entries",
        ),
        ([cors("*"), cors("*")].join(","), 200, "is repeated"),
        (
            "{type: CORS, cors: {allowCredentials: true, exposeHeaders: ['*']}}".into(),
            200,
            "list the headers",
        ),
        (mirror.into(), 200, "no effect with percent"),
        (
            [redirect(""), rewrite("hostname: b.example")].join(","),
            302,
            "no effect with RequestRedirect",
        ),
        (redirect("scheme: ftp"), 500, "is not http or https"),
        (redirect("port: 70000"), 500, "allowed range"),
        (
            rewrite("path: {replaceFullPath: /a}"),
            500,
            "needs the type",
        ),
        (
            rewrite("path: {type: ReplaceFullPath, replacePrefixMatch: /a}"),
            500,
            "needs the type",
        ),
        (
            "{type: URLRewrite, requestHeaderModifier: {remove: [a]}}".into(),
            500,
            "requires a filter of type",
        ),
        (extension.into(), 500, "Middleware/login"),
    ];
    let web = backend("web");
    let routes = cases.iter().enumerate().map(|(at, (filters, ..))| {
        let of_backend = rule(
            &format!("/backend{at}"),
            &format!("backendRefs: [{}]", web_with(filters)),
        );
        http_route(
            &format!("rule{at}"),
            &filtered(&format!("/rule{at}"), filters),
        ) + &http_route(&format!("backend{at}"), &of_backend)
    });
    let pattern = format!(
        "{{matches: [{{path: {{type: RegularExpression, value: '/pattern.*'}}}}], filters: [{}], {TO_WEB}}}",
        rewrite(&prefix("/"))
    );
    let gateway = setup(&web)
        .manifest(String::from_iter(routes) + &http_route("pattern", &pattern))
        .start();
    let check = |name: &str, status, text| {
        assert_eq!(
            ask(&gateway, &format!("GET /{name}"), "").status,
            status,
            "{name}"
        );
        let found = diagnostics(&gateway, name);
        assert!(
            matches!(&found[..], [only] if only.contains(text)),
            "{name}: {found:?}"
        );
    };
    for (at, (_, status, text)) in cases.iter().enumerate() {
        check(&format!("rule{at}"), *status, *text);
        check(&format!("backend{at}"), *status, *text);
    }
    check("pattern", 500, "needs a PathPrefix match");
}
