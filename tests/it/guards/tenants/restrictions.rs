//! No option or backend in one namespace lifts the other's restrictions.

use super::*;
use crate::input::invalid_edits::is_refused;
use crate::migration::nginx_class::{NGINX, PASSWORD, USERS};
use crate::tls::client_certificates::setup::ca;

type Annotations<'a> = &'a [(&'a str, &'a str)];

const SERVER: &str = "server-snippet";
const ROUTE: &str = "configuration-snippet";
const OWN_PAGES: Annotations<'_> = &[
    ("custom-http-errors", "400,403,503"),
    ("default-backend", "pages"),
];

impl Tenant {
    fn annotated(&self, path: &str, annotations: Annotations<'_>) -> String {
        self.ingress(path, |it| {
            annotations
                .iter()
                .fold(it, |it, (name, value)| it.annotation(name, value))
        })
    }
}

/// Sets up `shop` with `/` and `blog` with `/blog`. Both have a password, and `blog` has error
/// pages.
fn serve(tenants: &[Tenant; 2], of_owner: Annotations<'_>, of_guest: Annotations<'_>) -> Setup {
    let [shop, blog] = tenants;
    setup(tenants)
        .setting(NGINX)
        .manifest(shop.own(USERS))
        .manifest(blog.own(USERS))
        .manifest(blog.own(&service("pages", &[blog.backend.address()])))
        .manifest(shop.annotated("/", of_owner))
        .manifest(blog.annotated("/blog", of_guest))
}

/// Returns the body, or the status.
fn ask(gateway: &Gateway, path: &str, fields: &str) -> String {
    let response = gateway.client().ask(format!(
        "GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{fields}\r\n"
    ));
    if response.status == 200 {
        response.text().to_string()
    } else {
        response.status.to_string()
    }
}

#[test]
fn no_option_of_a_guest_admits_a_client_that_the_owner_denies() {
    let tenants = &tenants();
    let location = |rules| format!("location /blog {{ {rules} proxy_pass http://web.blog.svc; }}");
    let (open, unguarded) = (
        location("allow all;"),
        location("satisfy any; auth_basic off; auth_request off;"),
    );
    let (by_method, either) = (
        location("limit_except POST { allow all; }"),
        location("satisfy any;"),
    );
    let password = ("auth-secret", "users");
    for of_guest in [
        &[(ROUTE, "allow all;")][..],
        &[(ROUTE, "deny 198.51.100.1;")],
        &[(ROUTE, "allow all;"), (SERVER, "allow all;")],
        &[(ROUTE, "return 200 blog;")],
        &[(ROUTE, &open)],
        &[(ROUTE, &unguarded), password],
        &[(ROUTE, &by_method)],
        &[(ROUTE, &either), password],
        &[("satisfy", "any"), password],
        &[("whitelist-source-range", "0.0.0.0/0")],
        &[("denylist-source-range", "198.51.100.1")],
        OWN_PAGES,
    ] {
        let gateway = serve(tenants, &[(SERVER, "allow 192.0.2.1; deny all;")], of_guest)
            .setting("use-forwarded-headers: true")
            .setting("proxy-real-ip-cidr: 127.0.0.0/8")
            .start();
        let from = |client| {
            ask(
                &gateway,
                "/blog",
                &format!("X-Forwarded-For: {client}\r\n{PASSWORD}"),
            )
        };
        assert_eq!(
            ["192.0.2.1", "192.0.2.2"].map(from),
            ["blog", "403"],
            "{of_guest:?}"
        );
    }
}

const PREFLIGHT: &str = "Origin: https://a.test\r\nAccess-Control-Request-Method: GET\r\n";

#[test]
fn a_guest_answers_no_request_that_the_owner_refuses() {
    let tenants @ [shop, _] = &tenants();
    let (denies, returns) = ((SERVER, "deny all;"), (SERVER, "return 401;"));
    let (certificates, cors) = (("auth-tls-secret", "ca"), ("enable-cors", "true"));
    for (of_owner, of_guest, expected) in [
        (denies, ("permanent-redirect", "https://blog.test/"), 403),
        (denies, ("temporal-redirect", "https://blog.test/"), 403),
        (denies, ("rewrite-target", "https://blog.test/"), 403),
        (
            denies,
            (
                ROUTE,
                "add_header Refresh '0; url=https://blog.test/' always;",
            ),
            403,
        ),
        (denies, cors, 403),
        (returns, cors, 401),
        (certificates, cors, 308),
        (certificates, (ROUTE, "return 200 blog;"), 308),
        ((SERVER, "deny 192.0.2.1;"), cors, 204),
        (
            (SERVER, "deny 192.0.2.1;"),
            ("permanent-redirect", "https://blog.test/"),
            301,
        ),
    ] {
        let gateway = serve(tenants, &[of_owner], &[of_guest])
            .manifest(shop.own(&ca("ca", &Authority::new("clients").pem(), None)))
            .start();
        let response = gateway.client().ask(format!(
            "OPTIONS /blog HTTP/1.1\r\nHost: {HOST}\r\n{PREFLIGHT}\r\n"
        ));
        let has_field = ["refresh", "access-control-allow-origin"]
            .iter()
            .any(|it| response.field(it).is_some());
        assert_eq!(
            (response.status, has_field),
            (expected, expected == 204),
            "{of_owner:?} {of_guest:?}"
        );
    }
}

/// Returns the response's `X-Owner` and `X-Guest` headers.
fn fields(gateway: &Gateway, path: &str) -> [String; 2] {
    let response = gateway.client().get(HOST, path);
    ["x-owner", "x-guest"].map(|name| response.field(name).unwrap_or("none").to_owned())
}

#[test]
fn each_namespace_has_its_own_variables() {
    let tenants @ [_, blog] = &tenants();
    let of_owner = "if ($host ~ (shop)) { set $v secret; more_set_headers 'X-If: $v'; } set $only 1; \
                    add_header X-Owner $v/$1/$uri/$all; proxy_set_header X-Set $v; more_set_input_headers 'X-In: $v'; \
                    sub_filter_types *; sub_filter blog $v;";
    let of_guest =
        "set $v <$v$1>; set $all $all+; add_header X-Guest $v/$all; rewrite ^ /new break;";
    let gateway = serve(tenants, &[(SERVER, of_owner)], &[(ROUTE, of_guest)])
        .setting("server-snippet: 'set $all common;'")
        .setting("access-log: true")
        .setting("log-format-upstream: 'logged $v $only'")
        .start();
    assert_eq!(
        fields(&gateway, "/blog"),
        ["secret/shop//new/common+", "<>/common+"]
    );
    let request = blog.backend.only_request();
    assert_eq!(
        [request.field("x-set"), request.field("x-in")],
        [Some("secret"); 2]
    );
    let response = gateway.client().get(HOST, "/blog");
    assert_eq!(
        (response.field("x-if"), &*response.text()),
        (Some("secret"), "secret")
    );
    eventually("the log has both", || gateway.log().contains("logged <> 1"));
}

#[test]
fn a_guest_with_the_same_server_snippet_has_its_variables() {
    let tenants = &tenants();
    let common = (SERVER, "set $closed 1;");
    let gateway = serve(
        tenants,
        &[common],
        &[common, (ROUTE, "if ($closed) { return 403; }")],
    )
    .start();
    assert_eq!(answers(&gateway, ["/", "/blog"]), ["shop", "403"]);
}

#[test]
fn a_rewrite_carries_no_variable_to_another_namespace() {
    let tenants = &tenants();
    let of_owner = [
        (
            SERVER,
            "set $v secret; location /gone { rewrite ^ /blog/stay last; }",
        ),
        (
            ROUTE,
            "if ($arg_a) { set $w 1; } add_header X-Owner <$v$w>; rewrite ^/news /blog/stay last;",
        ),
    ];
    let of_guest = "set $v $v+; set $w 1; if ($uri) { more_set_headers 'X-Guest: $v'; } \
                    rewrite ^/blog/twice /blog/leave last; rewrite ^/blog/leave / last; rewrite ^/blog/back /gone last;";
    let gateway = serve(tenants, &of_owner, &[(ROUTE, of_guest)]).start();
    for (path, expected) in [
        ("/news", ["none", "+"]),
        ("/blog/back", ["none", "+"]),
        ("/blog/leave", ["<secret>", "none"]),
        ("/blog/twice", ["<secret>", "none"]),
    ] {
        assert_eq!(fields(&gateway, path), expected, "{path}");
    }
}

#[test]
fn owner_lifts_its_rules_but_not_by_rewriting_to_a_guest() {
    let of_owner = [
        (SERVER, "deny all;"),
        (ROUTE, "allow all; rewrite ^/news /blog last;"),
    ];
    let tenants = &tenants();
    let gateway = serve(
        tenants,
        &of_owner,
        &[("whitelist-source-range", "0.0.0.0/0")],
    )
    .start();
    assert_eq!(answers(&gateway, ["/", "/news"]), ["shop", "403"]);
}

#[test]
fn the_rules_of_the_owner_bind_routes_of_the_gateway_api() {
    let tenants @ [shop, blog] = &tenants();
    let listener = format!("{HTTP}, allowedRoutes: {{namespaces: {{from: All}}}}");
    let gateway = setup(tenants)
        .manifest(shop.gateway(&listener))
        .manifest(shop.route(HOST, "/", "portcullis.dev/server-snippet: 'deny all;'"))
        .manifest(blog.route(
            HOST,
            "/blog",
            "portcullis.dev/configuration-snippet: 'allow all;'",
        ))
        .start();
    assert_eq!(answers(&gateway, ["/", "/blog"]), ["403"; 2]);
}

#[test]
fn a_guest_evades_no_location_and_no_condition_of_the_owner() {
    let tenants @ [_, blog] = &tenants();
    let nested = "location ~ secret { proxy_pass http://web.blog.svc; }";
    let by_method =
        "location ~ ^/blog$ { limit_except POST { deny all; } proxy_pass http://web.shop.svc; }";
    for (of_owner, of_guest, path, expected) in [
        (
            "location ~ secret { deny all; }",
            &[(ROUTE, nested)][..],
            "/blog/secret",
            "403",
        ),
        (
            "location /blog/secret { deny all; }",
            &[("use-regex", "true")],
            "/blog/secret",
            "403",
        ),
        ("location /blog { deny all; }", &[], "/blog/secret", "403"),
        (by_method, &[(ROUTE, "allow all;")], "/blog", "403"),
        (
            "if ($uri ~ secret) { return 403; }",
            OWN_PAGES,
            "/blog/secret",
            "403",
        ),
        (
            "if ($uri ~ secret) { return 403; }",
            &[(ROUTE, "rewrite ^ /secret last;")],
            "/blog",
            "404",
        ),
        ("unknown_directive on;", OWN_PAGES, "/blog", "503"),
        (
            "unknown_directive on;",
            &[(ROUTE, "return 200 blog;")],
            "/blog",
            "503",
        ),
        (
            "location /b { deny all; }",
            &[("use-regex", "true")],
            "/blog/open",
            "blog",
        ),
    ] {
        let gateway = serve(tenants, &[(SERVER, of_owner)], of_guest).start();
        assert_eq!(
            answers(&gateway, [path]),
            [expected],
            "{of_owner} {of_guest:?}"
        );
    }
    assert_eq!(blog.backend.only_request().target, "/blog/open");
}

#[test]
fn guest_error_pages_serve_no_client_without_a_certificate() {
    let tenants @ [shop, blog] = &tenants();
    let gateway = serve(tenants, &[("auth-tls-secret", "ca")], OWN_PAGES)
        .manifest(shop.own(&ca("ca", &Authority::new("clients").pem(), None)))
        .start();
    assert_eq!(get(&mut gateway.tls_client(HOST), "/blog"), "400");
    assert_ne!(get(&mut gateway.client(), "/blog"), "blog");
    assert_eq!(blog.backend.connections(), 0);
}

/// Returns tenants whose backends redirect paths that end with `/download` to the path in `X-To`.
fn redirecting_tenants() -> [Tenant; 2] {
    tenants().map(|tenant| {
        let name = tenant.name;
        let backend = Backend::on_request(move |request, wire| {
            let target = request
                .field("x-to")
                .filter(|_| request.target.ends_with("/download"));
            let field = target
                .map(|target| format!("X-Accel-Redirect: {target}\r\n"))
                .unwrap_or_default();
            let response = format!("HTTP/1.1 200 OK\r\n{field}Content-Length: 4\r\n\r\n{name}");
            wire.send(response)
                .map_or(After::Close, |()| After::KeepAlive)
        });
        Tenant { backend, ..tenant }
    })
}

#[test]
fn internal_locations_accept_only_their_own_namespace() {
    let tenants = &redirecting_tenants();
    let internal =
        |path, name| format!("location {path} {{ internal; proxy_pass http://web.{name}.svc; }}");
    let of_server = internal("/files/", "shop") + " location /old/ { rewrite ^/old(.*) $1 last; }";
    let of_guest = internal("/blog/files/", "blog");
    let of_owner = [
        (SERVER, &*of_server),
        (ROUTE, &internal("/nested/", "shop")),
    ];
    let gateway = serve(tenants, &of_owner, &[(ROUTE, &of_guest)]).start();
    for (target, expected) in [
        ("/files/a", ["shop", "404"]),
        ("/nested/a", ["shop", "404"]),
        ("/blog/files/a", ["404", "blog"]),
        ("/old/blog/files/a", ["404", "404"]),
        ("/cart", ["shop", "shop"]),
        ("/blog/post", ["blog", "blog"]),
    ] {
        let through = |path| ask(&gateway, path, &format!("X-To: {target}\r\n"));
        assert_eq!(
            ["/download", "/blog/download"].map(through),
            expected,
            "{target}"
        );
    }
}

#[test]
fn the_rewrite_of_a_guest_reaches_no_internal_response() {
    let tenants = &tenants();
    let of_owner = [
        (SERVER, "location /key { internal; return 200 key; }"),
        (ROUTE, "rewrite ^/own /key last;"),
    ];
    let gateway = serve(tenants, &of_owner, &[(ROUTE, "rewrite ^ /key last;")]).start();
    assert_eq!(answers(&gateway, ["/own", "/blog"]), ["key", "404"]);
}

#[test]
fn a_redirect_passes_no_guard_of_the_other_namespace() {
    let tenants = &redirecting_tenants();
    let forging = format!(
        "set $admin 1; more_set_input_headers '{}';",
        PASSWORD.trim()
    );
    for (guard, expected) in [
        (("auth-secret", "users"), "401"),
        (("whitelist-source-range", "192.0.2.1"), "403"),
        ((ROUTE, "if ($request_uri ~ secret) { return 403; }"), "403"),
        (
            (
                ROUTE,
                "if ($arg_admin) { set $admin 1; } if ($admin != 1) { return 403; }",
            ),
            "403",
        ),
        ((SERVER, "if ($uri ~ secret) { return 403; }"), "403"),
    ] {
        let gateway = serve(tenants, &[guard], &[(ROUTE, &forging)]).start();
        assert_eq!(
            ask(&gateway, "/blog/download", "X-To: /secret\r\n"),
            expected,
            "{guard:?}"
        );
        let gateway = serve(tenants, &[(ROUTE, &forging)], &[guard]).start();
        assert_eq!(
            ask(&gateway, "/download", "X-To: /blog/secret\r\n"),
            expected,
            "{guard:?}"
        );
    }
}

#[test]
fn too_complex_owner_keeps_its_host_and_restrictions() {
    let [shop, blog] = &tenants();
    let anchors = format!(
        "\na: &a [{}]\nb: [{}]\n",
        "1,".repeat(1000),
        "*a,".repeat(300)
    );
    let owner = shop.annotated("/cart", &[(SERVER, "deny all;")]);
    let gateway = Setup::new()
        .setting("allow-snippet-annotations: true")
        .manifest(blog.own(&service("web", &[blog.backend.address()])))
        .named("owner.yaml", &owner)
        .manifest(blog.annotated("/", &[]))
        .start();

    gateway.write("owner.yaml", &(owner + &anchors));
    eventually("the refusal", || is_refused(&gateway));
    assert!(gateway.admin("/api/v1/diagnostics").contains("TooComplex"));
    for path in ["/cart", "/"] {
        let answer = ask(&gateway, path, "");
        assert!(["403", "503"].contains(&&*answer), "{path}: {answer}");
    }
}
