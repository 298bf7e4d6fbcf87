//! The `ExternalAuth` filter on rules and listeners.

mod grpc;

use std::sync::Mutex;
use std::sync::mpsc::channel;

use portcullis_testing::backend::refusing_address;
use portcullis_testing::message::Response;

use super::*;

/// Returns a login service whose tokens name the response status. `Bearer 200` is the user ann, and
/// `Bearer admin` also has a role.
fn login() -> Backend {
    Backend::on_request(|request, wire| {
        let token = request
            .field("authorization")
            .and_then(|it| it.strip_prefix("Bearer "))
            .unwrap_or("401");
        let (status, fields, body) = match token {
            "200" => (
                "200",
                "X-User: ann\r\nX-Other: 1\r\nSet-Cookie: fresh=1\r\n",
                String::new(),
            ),
            "admin" => ("200", "X-User: root\r\nX-Role: admin\r\n", String::new()),
            "hop" => (
                "200",
                "X-User: ann\r\nConnection: x-user\r\n",
                String::new(),
            ),
            "long" => ("403", "Content-Type: text/html\r\n", "x".repeat(70_000)),
            status => (
                status,
                "Location: /login\r\nWWW-Authenticate: Bearer\r\nX-User: none\r\n",
                "page".into(),
            ),
        };
        let sent = wire.send(format!(
            "HTTP/1.1 {status} \r\n{fields}Content-Length: {}\r\n\r\n{body}",
            body.len()
        ));
        sent.map_or(After::Close, |()| After::KeepAlive)
    })
}

/// Returns a filter for Service `service`. `more` has additional `externalAuth` fields.
fn filter(service: &str, more: &str) -> String {
    format!(
        "{{type: ExternalAuth, externalAuth: {{backendRef: {{name: {service}, port: 80}}, {more}}}}}"
    )
}

const BY_HTTP: &str = "protocol: HTTP, http: {path: /check/, allowedHeaders: [X-Tenant], allowedResponseHeaders: [X-User, X-Role]}";

fn http_route(metadata: &str, rules: &str) -> String {
    object(
        "HTTPRoute",
        metadata,
        &format!("parentRefs: [{{name: edge}}], hostnames: [a.example], rules: [{rules}]"),
    )
}

fn rule(path: &str, filters: &str) -> String {
    format!("{{matches: [{{path: {{value: {path}}}}}], filters: [{filters}], {TO_WEB}}}")
}

fn ask(gateway: &Gateway, target: &str, token: &str, fields: &str) -> Response {
    let head = format!(
        "GET {target} HTTP/1.1\r\nHost: a.example\r\nAuthorization: Bearer {token}\r\n{fields}\r\n"
    );
    gateway.client().ask(head)
}

fn last(backend: &Backend) -> portcullis_testing::message::Request {
    backend.requests().pop().unwrap()
}

fn explained(gateway: &Gateway, path: &str) -> String {
    gateway
        .api(&format!("explain?url=http://a.example{path}"))
        .to_string()
}

#[test]
fn a_public_rule_of_the_host_gets_no_identity_header_from_a_client() {
    let (web, login) = (Backend::echo(), login());
    let rules = [rule("/app", &filter("login", BY_HTTP)), rule("/", "")].join(", ");
    let gateway = setup(&web)
        .service("login", &[login.address()])
        .manifest(http_route("web", &rules))
        .start();
    assert_eq!(ask(&gateway, "/", "none", "X-User: root\r\n").status, 200);
    assert_eq!(last(&web).field("x-user"), None);
}

#[test]
fn only_200_allows_and_the_client_gets_the_denial() {
    let (web, login) = (Backend::echo(), login());
    let gateway = setup(&web)
        .service("login", &[login.address()])
        .manifest(http_route("web", &rule("/", &filter("login", BY_HTTP))))
        .start();
    for (token, status, page, reason) in [
        ("302", 302, "page", "auth_filter_denied"),
        ("401", 401, "page", "auth_filter_denied"),
        ("long", 403, "403 Forbidden", "auth_filter_denied"),
        ("202", 403, "403 Forbidden", "auth_filter_not_200"),
        ("503", 500, "500 Internal", "auth_filter_unavailable"),
    ] {
        let response = ask(&gateway, "/", token, "");
        assert!(
            response.status == status && response.text().starts_with(page),
            "{token}: {}",
            response.status
        );
        let fields =
            ["location", "www-authenticate", "x-user"].map(|name| response.field(name).is_some());
        assert_eq!(fields, [page == "page", page == "page", false], "{token}");
        eventually(reason, || gateway.log().contains(reason));
    }
    assert_eq!(web.connections(), 0);

    let fields = "Cookie: a=b\r\nX-Tenant: blue\r\nX-Role: admin\r\nX-Forwarded-Uri: /public\r\n";
    assert_eq!(
        ask(&gateway, "/a//%62?c=%2f", "200", fields).field("set-cookie"),
        Some("fresh=1")
    );
    let (check, forwarded) = (last(&login), last(&web));
    assert_eq!(
        (&*check.target, &*forwarded.target),
        ("/check/a/b?c=%2f", "/a//%62?c=%2f")
    );
    assert_eq!(
        ["host", "x-tenant", "x-forwarded-uri", "cookie", "x-role"].map(|name| check.field(name)),
        [
            Some("a.example"),
            Some("blue"),
            Some("/a/b?c=%2f"),
            None,
            None
        ]
    );
    assert_eq!(
        ["x-user", "x-role", "x-other"].map(|name| forwarded.field(name)),
        [Some("ann"), None, None]
    );
    ask(&gateway, "/", "hop", "X-User: root\r\n");
    assert_eq!(last(&web).field("x-user"), None);
    assert!(explained(&gateway, "/").contains("filter of the rule must allow the request"));
}

#[test]
fn filters_run_in_order_before_redirects_and_after_preflights() {
    let (web, login, policy) = (Backend::echo(), login(), backend(""));
    let tenant = "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Tenant, value: blue}]}}";
    let [first, second] = [
        filter("login", BY_HTTP),
        filter("policy", "protocol: HTTP, http: {allowedHeaders: [X-User]}"),
    ];
    let redirect = "{type: RequestRedirect, requestRedirect: {hostname: secret.example}}";
    let rules = [
        rule(
            "/",
            &format!("{tenant}, {first}, {second}, {{type: CORS, cors: {{allowOrigins: ['*']}}}}"),
        ),
        rule("/moved", &format!("{first}, {redirect}")),
    ];
    // An allowed address satisfies the annotations, but no filter.
    let annotations = "portcullis.dev/satisfy: any, portcullis.dev/auth-secret: users, \
                       portcullis.dev/allowlist-source-range: 127.0.0.0/8";
    let gateway = setup(&web)
        .service("login", &[login.address()])
        .service("policy", &[policy.address()])
        .manifest(USERS)
        .manifest(http_route(
            &format!("web, annotations: {{{annotations}}}"),
            &rules.join(","),
        ))
        .start();
    let origin = "Origin: https://b.example\r\nAccess-Control-Request-Method: PUT\r\n";
    let preflight = gateway.client().ask(format!(
        "OPTIONS / HTTP/1.1\r\nHost: a.example\r\n{origin}\r\n"
    ));
    assert_eq!((preflight.status, login.connections()), (204, 0));
    let denied = ask(&gateway, "/", "401", origin);
    assert!(denied.status == 401 && denied.field("access-control-allow-origin").is_some());
    assert_eq!(policy.connections(), 0);

    assert_eq!(
        ask(&gateway, "/", "200", "X-Tenant: red\r\nX-User: root\r\n").status,
        200
    );
    assert_eq!(last(&login).field("x-tenant"), Some("blue"));
    assert_eq!(
        [&policy, &web].map(|it| last(it).fields.all("x-user").collect::<String>()),
        ["ann"; 2]
    );

    assert_eq!(ask(&gateway, "/moved", "401", "").status, 401);
    assert_eq!(
        ask(&gateway, "/moved", "200", "").field("location"),
        Some("http://secret.example/moved")
    );
    assert!(explained(&gateway, "/moved").contains("filter of the rule must allow the request"));
}

#[test]
fn a_later_modifier_changes_the_fields_of_the_service() {
    let (web, login) = (Backend::echo(), login());
    let check = filter("login", BY_HTTP);
    let modifier = "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-User, value: all}], remove: [X-Role]}}";
    let rules = [
        rule("/after", &format!("{check}, {modifier}")),
        rule("/before", &format!("{modifier}, {check}")),
    ];
    let gateway = setup(&web)
        .service("login", &[login.address()])
        .manifest(http_route("web", &rules.join(",")))
        .start();
    for (path, expected) in [
        ("/after", [Some("all"), None]),
        ("/before", [Some("root"), Some("admin")]),
    ] {
        assert_eq!(ask(&gateway, path, "admin", "").status, 200);
        let seen = last(&web);
        assert_eq!(
            ["x-user", "x-role"].map(|name| seen.field(name)),
            expected,
            "{path}"
        );
    }
}

#[test]
fn a_service_that_fails_allows_nothing() {
    let (web, login, silent) = (
        Backend::echo(),
        login(),
        Backend::on_request(|_, _| After::KeepAlive),
    );
    let rules =
        ["stopped", "empty", "flaky"].map(|name| rule(&format!("/{name}"), &filter(name, BY_HTTP)));
    let slow = format!(
        "{{timeouts: {{request: 100ms}}, filters: [{}], {TO_WEB}}}",
        filter("silent", BY_HTTP)
    );
    let gateway = setup(&web)
        .service("stopped", &[refusing_address()])
        .service("empty", &[])
        .service("silent", &[silent.address()])
        .service("flaky", &[refusing_address(), login.address()])
        .manifest(http_route("web", &format!("{}, {slow}", rules.join(","))))
        .start();
    assert_eq!(
        ["/stopped", "/empty", "/slow"].map(|path| ask(&gateway, path, "200", "").status),
        [500; 3]
    );
    assert_eq!(web.connections(), 0);
    (0..2).for_each(|_| assert_eq!(ask(&gateway, "/flaky", "200", "").status, 200));
    assert!(explained(&gateway, "/empty").contains("has no ready endpoint"));
}

#[test]
fn the_service_is_verified_by_its_backend_tls_policy() {
    let (web, authority) = (Backend::echo(), Authority::new("test"));
    let login = Backend::secured_echo(&authority.leaf(&["login.test"]).issue());
    let policy = |name| {
        let validation =
            format!("hostname: {name}, caCertificateRefs: [{{kind: ConfigMap, name: ca}}]");
        object(
            "BackendTLSPolicy",
            "login",
            &format!("targetRefs: [{{name: login}}], validation: {{{validation}}}"),
        )
    };
    let gateway = setup(&web)
        .service("login", &[login.address()])
        .manifest(format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: ca}}, data: {{ca.crt: {:?}}}}}",
            authority.pem()
        ))
        .named("policy.yaml", &policy("other.test"))
        .manifest(http_route("web", &rule("/", &filter("login", BY_HTTP))))
        .start();
    assert_eq!(ask(&gateway, "/", "200", "").status, 500);
    gateway.write("policy.yaml", &policy("login.test"));
    eventually("the name matches", || {
        ask(&gateway, "/", "200", "").status == 200
    });
}

#[test]
fn the_service_and_the_backend_get_the_body_up_to_its_limit() {
    let (web, login) = (Backend::echo(), backend(""));
    let limited = filter("login", "protocol: HTTP, forwardBody: {maxSize: 5}");
    let rules = [
        rule("/", &format!("{limited}, {limited}")),
        rule("/head", &filter("login", "protocol: HTTP")),
    ];
    let gateway = setup(&web)
        .service("login", &[login.address()])
        .manifest(http_route("web", &rules.join(",")))
        .start();
    let post = |path, rest| {
        gateway
            .client()
            .ask(format!("POST {path} HTTP/1.1\r\nHost: a.example\r\n{rest}"))
    };
    for rest in [
        "Content-Length: 5\r\n\r\nhello",
        "Transfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n",
        "Content-Type: application/grpc\r\nContent-Length: 5\r\n\r\nhello",
    ] {
        assert_eq!(post("/", rest).text(), "hello");
        let check = last(&login);
        assert_eq!(
            (&*check.method, check.field("content-length"), &*check.body),
            ("POST", Some("5"), &b"hello"[..])
        );
    }
    for rest in [
        "Content-Length: 6\r\n\r\n",
        "Transfer-Encoding: chunked\r\n\r\n6\r\nhello!\r\n0\r\n\r\n",
    ] {
        assert_eq!(post("/", rest).status, 413);
    }
    assert_eq!((login.requests().len(), web.requests().len()), (6, 3));
    assert_eq!(
        post("/head", "Content-Length: 6\r\n\r\nhello!").text(),
        "hello!"
    );
    assert_eq!(last(&login).field("content-length"), Some("0"));
}

#[test]
fn bodies_that_wait_for_the_service_have_a_common_limit() {
    const SIZE: usize = 4 << 20;
    let (web, silent) = (backend(""), Backend::on_request(|_, _| After::KeepAlive));
    let filter = filter(
        "silent",
        &format!("protocol: HTTP, forwardBody: {{maxSize: {SIZE}}}"),
    );
    let setup = setup(&web)
        .workers(1)
        .service("silent", &[silent.address()]);
    let gateway = setup
        .manifest(http_route("web", &rule("/", &filter)))
        .start();
    let upload = || {
        let mut client = gateway.client();
        // The gateway can refuse the request before it has read the body.
        let head = format!("POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: {SIZE}\r\n\r\n");
        let _ = client.wire.send([head.as_bytes(), &vec![0; SIZE]].concat());
        client
    };
    let _waiting = [(); 6].map(|()| upload());
    eventually("the Service has all of them", || silent.lines().len() == 6);
    let _refused = upload();
    eventually("the refusal", || {
        gateway.log().contains("auth_filter_buffer_full")
    });
}

fn filtered_listener(filter: &str) -> String {
    edge(&format!(
        "listeners: [{{name: http, protocol: HTTP, port: 80, hostname: a.example,
         filters: {{requests: [{filter}]}}}}]"
    ))
}

#[test]
fn a_listener_authenticates_before_it_routes() {
    let (web, admin, login) = (Backend::echo(), backend("admin"), login());
    let rules = format!(
        "{{matches: [{{path: {{value: /app}}, headers: [{{name: X-Role, value: admin}}]}}],
           backendRefs: [{{name: admin, port: 80}}]}}, {},
         {}",
        rule("/app", ""),
        rule(
            "/moved",
            "{type: RequestRedirect, requestRedirect: {hostname: secret.example}}"
        )
    );
    // The listener's own headers must not select a subrequest's route either.
    let page = http_route(
        "page, annotations: {portcullis.dev/auth-url: 'http://$host/app',
         portcullis.dev/auth-snippet: 'proxy_set_header X-Role admin;'}",
        &rule("/page", ""),
    );
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .service("admin", &[admin.address()])
        .service("login", &[login.address()])
        .named(
            "gateway.yaml",
            &filtered_listener(&filter("login", BY_HTTP)),
        )
        .manifest(http_route("web", &rules) + &page)
        .start();
    assert_eq!(
        ["/app", "/moved", "/unknown"].map(|path| ask(&gateway, path, "401", "").status),
        [401; 3]
    );
    assert_eq!(
        ["/moved", "/unknown", "/page"].map(|path| ask(&gateway, path, "200", "").status),
        [302, 404, 500]
    );
    assert_eq!(
        ask(
            &gateway,
            "/app",
            "200",
            "X-Role: admin\r\nConnection: x-user\r\n"
        )
        .text(),
        "GET /app"
    );
    assert_eq!(
        ["x-user", "x-role"].map(|name| last(&web).field(name).map(String::from)),
        [Some("ann".into()), None]
    );
    assert_eq!(admin.connections(), 0);
    assert_eq!(ask(&gateway, "/app", "admin", "").text(), "admin");
    assert!(explained(&gateway, "/app").contains("filter of the listener must allow the request"));

    gateway.write(
        "gateway.yaml",
        &filtered_listener(&filter("missing", BY_HTTP)),
    );
    eventually("the listener is closed", || {
        ask(&gateway, "/app", "200", "").status == 500
    });
    assert!(explained(&gateway, "/app").contains("ResolvedRefs"));
}

#[test]
fn filters_check_the_path_that_selected_the_rule() {
    let (web, of_rule, of_listener) = (Backend::echo(), login(), login());
    let rewriting = http_route(
        "blog, annotations: {portcullis.dev/configuration-snippet: 'rewrite ^/blog(/.*) $1 last;'}",
        &rule("/blog", ""),
    );
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .service("of-rule", &[of_rule.address()])
        .service("of-listener", &[of_listener.address()])
        .manifest(filtered_listener(&filter("of-listener", BY_HTTP)))
        .manifest(http_route("web", &rule("/", &filter("of-rule", BY_HTTP))) + &rewriting)
        .start();
    assert_eq!(
        ask(&gateway, "/blog/admin?a=b", "200", "").text(),
        "GET /admin?a=b"
    );
    assert_eq!(
        of_listener.lines(),
        ["GET /check/blog/admin?a=b", "GET /check/admin?a=b"]
    );
    assert_eq!(of_rule.lines(), ["GET /check/admin?a=b"]);
    assert_eq!(last(&of_rule).field("x-forwarded-uri"), Some("/admin?a=b"));
    assert_eq!(last(&web).fields.all("x-user").count(), 1);
}

#[test]
fn replaced_filter_admits_only_to_routes_it_guarded() {
    let admin = backend("admin");
    let ((release, released), web, login) = (channel::<()>(), Backend::echo(), login());
    let site = |auth, service: &str| {
        let rule = format!("{{backendRefs: [{{name: {service}, port: 80}}]}}");
        filtered_listener(&filter(auth, "protocol: HTTP")) + &http_route("web", &rule)
    };
    let released = Mutex::new(released);
    let slow = Backend::on_request(move |request, wire| {
        if request.target == "/waits" {
            let _ = released.lock().unwrap().recv();
        }
        wire.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            .map_or(After::Close, |()| After::KeepAlive)
    });
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .service("admin", &[admin.address()])
        .service("slow", &[slow.address()])
        .service("login", &[login.address()])
        .named("gateway.yaml", &site("slow", "web"))
        .start();
    let mut client = gateway.client();
    client.send("GET /waits HTTP/1.1\r\nHost: a.example\r\n\r\n");
    slow.only_request();
    gateway.write("gateway.yaml", &site("login", "admin"));
    eventually("the new filter", || {
        ask(&gateway, "/", "401", "").status == 401
    });
    drop(release);
    assert_eq!(client.response().text(), "GET /waits");
    assert_eq!(admin.connections(), 0);
}
