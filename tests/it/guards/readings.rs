//! Paths that a backend can read in several ways. `properties::paths` combines them with the other
//! features.

mod applied;

use portcullis_testing::backend::{After, Backend};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::properties::objects::{Namespace, yaml};

const OFFICE: (&str, &str) = ("allowlist-source-range", "192.0.2.0/24");

fn route(name: &str, kind: &str, path: &str, annotations: &[(&str, &str)]) -> Ingress {
    let ingress = Ingress::new(name, "a.example").path(kind, path, "web");
    annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    })
}

/// Sets up `routes` alongside a public `/`.
fn site(web: &Backend, routes: &[Ingress]) -> Setup {
    let setup = Setup::new()
        .service("web", &[web.address()])
        .ingress(&route("site", "Prefix", "/", &[]));
    routes.iter().fold(setup, Setup::ingress)
}

#[track_caller]
fn assert_statuses(gateway: &Gateway, expected: &[(&str, u16)]) {
    let got = expected
        .iter()
        .map(|(path, _)| (*path, gateway.client().get("a.example", path).status));
    assert_eq!(Vec::from_iter(got), expected);
}

#[test]
fn reading_may_match_a_limit_but_not_a_fixed_response() {
    let web = Backend::echo();
    let routes = [
        route("login", "Exact", "/api/login", &[("limit-rpm", "100")]),
        route(
            "moved",
            "Prefix",
            "/api/old",
            &[("temporal-redirect", "https://b.example/")],
        ),
        route("root", "Prefix", "/app", &[("app-root", "/app")]),
    ];
    let gateway = site(&web, &routes).start();
    assert_statuses(
        &gateway,
        &[
            ("/api/login", 200),
            ("/api%2Flogin", 200),
            ("/api/login;x", 200),
            ("/api;x/old", 400),
            ("/api/old/a%2Fb", 302),
            ("/api/other;x", 200),
            ("/;jsessionid=1", 200),
        ],
    );
}

#[test]
fn a_host_without_guards_forwards_every_reading() {
    let web = Backend::echo();
    let gateway = site(&web, &[route("admin", "Prefix", "/admin", &[])]).start();
    assert_statuses(
        &gateway,
        &[
            ("/admin%2Fa", 200),
            ("/admin;x", 200),
            ("/a/..%3B/admin", 200),
        ],
    );
}

#[test]
fn the_same_guard_on_both_routes_is_enough() {
    let web = Backend::echo();
    let local = ("allowlist-source-range", "127.0.0.1");
    let routes = [
        route("api", "Prefix", "/api", &[local]),
        route(
            "slow",
            "Prefix",
            "/api/slow",
            &[local, ("proxy-read-timeout", "600")],
        ),
        route("admin", "Prefix", "/api/admin", &[OFFICE]),
    ];
    let gateway = site(&web, &routes).start();
    assert_statuses(
        &gateway,
        &[
            ("/api/slow%2Fa", 200),
            ("/api/admin%2Fa", 403),
            ("/api/a/..%3B/b", 400),
        ],
    );
}

#[test]
fn a_guard_covers_case_and_trailing_slash() {
    let web = Backend::echo();
    let variants = ("guard-path-variants", "true");
    let routes = [
        route("admin", "Prefix", "/Admin", &[OFFICE, variants]),
        route("login", "Exact", "/Admin/Login", &[]),
        route("metrics", "Exact", "/metrics", &[OFFICE, variants]),
        route("plain", "Exact", "/plain", &[OFFICE]),
        route(
            "typo",
            "Exact",
            "/typo",
            &[OFFICE, ("guard-path-variants", "tru")],
        ),
    ];
    assert_statuses(
        &site(&web, &routes).start(),
        &[
            ("/Admin/a", 403),
            ("/admin/a", 403),
            ("/ADMIN;x", 403),
            ("/Admin/Login", 200),
            ("/Administration", 200),
            ("/Metrics/", 403),
            ("/metrics/", 403),
            ("/metrics/a", 200),
            ("/PLAIN/", 403),
            ("/TYPO", 403),
        ],
    );
}

#[test]
fn only_the_author_may_rewrite_to_a_protected_path() {
    let (web, api) = (Backend::echo(), Backend::echo());
    let rewriting = |name, path, target| {
        route(
            name,
            "ImplementationSpecific",
            path,
            &[("rewrite-target", target)],
        )
    };
    let of_api =
        Ingress::new("api", "a.example").path("ImplementationSpecific", "/api/(.*)", "api");
    let routes = [
        route("admin", "Prefix", "/admin", &[OFFICE]),
        rewriting("language", "/en/(.*)", "/$1"),
        rewriting("health", "/health", "/admin/health"),
        rewriting("assets", "/assets/(.*)", "/admin/assets/$1"),
        rewriting("door", "/door/(.*)", "/$1").annotation("allowlist-source-range", "127.0.0.1"),
        of_api.annotation("rewrite-target", "/$1"),
    ];
    assert_statuses(
        &site(&web, &routes).service("api", &[api.address()]).start(),
        &[
            ("/en/news", 200),
            ("/en/admin", 400),
            ("/health", 200),
            ("/assets/a.css", 200),
            ("/door/admin", 200),
            ("/api/admin", 200),
        ],
    );
}

#[test]
fn rewrite_cannot_bypass_stricter_guard() {
    let web = Backend::echo();
    let local = ("allowlist-source-range", "127.0.0.1");
    let routes = [
        route("site", "Prefix", "/", &[local]),
        route("admin", "Prefix", "/admin", &[OFFICE]),
        route(
            "language",
            "ImplementationSpecific",
            "/en/(.*)",
            &[local, ("rewrite-target", "/$1")],
        ),
    ];
    let gateway = routes
        .iter()
        .fold(
            Setup::new().service("web", &[web.address()]),
            Setup::ingress,
        )
        .start();
    assert_statuses(&gateway, &[("/en/news", 200), ("/en/admin", 400)]);
}

#[test]
fn rewrite_bypasses_no_block_or_rule_stricter_than_global() {
    let web = Backend::echo();
    let language = |name, path, service| {
        let ingress = Ingress::new(name, "a.example").path("ImplementationSpecific", path, service);
        ingress.annotation("rewrite-target", "/$1")
    };
    let routes = [
        route("admin", "Prefix", "/admin", &[OFFICE]),
        route(
            "moved",
            "Prefix",
            "/moved",
            &[("temporal-redirect", "https://b.example/")],
        ),
        route(
            "script",
            "Prefix",
            "/app",
            &[("server-snippet", "location /old { return 302 /; }")],
        ),
        Ingress::new("dummy", "a.example")
            .path("Prefix", "/hidden", "empty")
            .annotation(OFFICE.0, OFFICE.1),
        Ingress::new("alone", "b.example")
            .path("Prefix", "/moved", "web")
            .annotation("temporal-redirect", "https://c.example/"),
        Ingress::new("other", "b.example")
            .path("ImplementationSpecific", "/en/(.*)", "web")
            .annotation("rewrite-target", "/$1"),
        language("en", "/en/(.*)", "web"),
        language("de", "/de/(.*)", "empty").annotation("default-backend", "web"),
    ];
    let setup = site(&web, &routes)
        .service("empty", &[])
        .setting("whitelist-source-range: 127.0.0.0/8");
    let gateway = setup.start();
    let statuses =
        ["/en/a", "/en/moved"].map(|path| gateway.client().get("b.example", path).status);
    assert_eq!(statuses, [200, 400], "only the redirect names the Service");
    assert_statuses(
        &gateway,
        &[
            ("/en/a", 200),
            ("/de/a", 200),
            ("/en/hidden", 400),
            ("/en/admin", 400),
            ("/de/admin", 400),
            ("/en/moved", 400),
            ("/en/old", 400),
        ],
    );
}

#[test]
fn canonical_redirect_is_not_a_guard() {
    let web = Backend::echo();
    let redirects = "if ($uri = /) { return 302 /app; } rewrite ^(/.+)/$ $1 permanent;";
    let routes = [
        route("app", "Prefix", "/app", &[("server-snippet", redirects)]),
        route("admin", "Exact", "/admin", &[OFFICE]),
    ];
    assert_statuses(
        &site(&web, &routes).start(),
        &[
            ("/login/;jsessionid=1", 200),
            ("/;jsessionid=1", 200),
            ("/admin/;jsessionid=1", 403),
            // As in nginx, the pattern itself sees these slashes.
            ("/api/queues/%2F", 301),
            ("/admin%2F", 301),
        ],
    );
}

#[test]
fn an_internal_redirect_may_name_a_file_with_escapes() {
    let files = Backend::echo();
    let head =
        "HTTP/1.1 200 OK\r\nX-Accel-Redirect: /files/a%2Cb;c.pdf\r\nContent-Length: 0\r\n\r\n";
    let web = Backend::answering(head, After::KeepAlive);
    let internal = "location /files/ { internal; proxy_pass http://files.default.svc:80; }";
    let gateway = site(
        &web,
        &[route(
            "app",
            "Prefix",
            "/app",
            &[("server-snippet", internal)],
        )],
    )
    .service("files", &[files.address()])
    .setting("controller-class: k8s.io/ingress-nginx")
    .start();
    assert_eq!(
        gateway.client().get("a.example", "/download").text(),
        "GET /files/a%2Cb;c.pdf"
    );
    assert_statuses(&gateway, &[("/files/a", 404), ("/;x/files/a", 400)]);
}

#[test]
fn an_exemption_from_the_redirect_lifts_no_snippet() {
    let web = Backend::echo();
    let denied = ("configuration-snippet", "deny all;");
    let routes = [
        route("own", "Prefix", "/own", &[denied]),
        route(
            "host",
            "Prefix",
            "/host",
            &[("server-snippet", "if ($uri ~ host) { return 403; }")],
        ),
        route(
            "solver",
            "Exact",
            "/.well-known/acme-challenge/host",
            &[denied],
        ),
        route(
            "wide",
            "ImplementationSpecific",
            "/.well-known/acme-challenge/a|/wide",
            &[denied, ("use-regex", "true")],
        ),
    ];
    let gateway = site(&web, &routes)
        .setting("no-tls-redirect-locations: /")
        .start();
    assert_statuses(
        &gateway,
        &[
            ("/own", 403),
            ("/host", 403),
            ("/wide", 403),
            ("/.well-known/acme-challenge/host", 200),
        ],
    );
}

#[test]
fn owner_guards_check_the_path_a_guest_rewrites_to() {
    let web = Backend::echo();
    let login = Backend::on_request(|request, wire| {
        let is_public = !request
            .field("x-original-url")
            .unwrap()
            .contains("example/admin");
        let status = if is_public && !request.target.starts_with("/check/report") {
            200
        } else {
            401
        };
        _ = wire.send(format!("HTTP/1.1 {status} \r\nContent-Length: 0\r\n\r\n"));
        After::Close
    });
    let [shop, guest] = [("default", 2024), ("guest", 2025)].map(|(name, year)| Namespace {
        name: name.into(),
        year,
    });
    let mut site = shop.route("site", None, Some("a.example"));
    site.path("Prefix", "/", "web").annotate(
        "auth-url",
        "http://login.default.svc.cluster.local/check$request_uri",
    );
    site.directive("if ($request_uri ~ ^/private) { return 403; }");
    let mut blog = guest.route("blog", None, Some("a.example"));
    blog.path("Prefix", "/blog", "web")
        .directive("rewrite ^/blog(/.*) $1 last;");
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .service("login", &[login.address()])
        .manifest(yaml(&[site.object(), blog.object()]))
        .start();
    assert_statuses(
        &gateway,
        &[
            ("/blog/news", 200),
            ("/blog/admin", 401),
            ("/blog/report", 401),
            ("/blog/private", 403),
        ],
    );
}
