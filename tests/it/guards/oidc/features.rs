//! A login combined with other features. `properties::access` combines it with more of them at
//! random.

use portcullis_testing::eventually;
use serde_json::json;

use super::{HOST, Site, ann, namespace, visit};
use crate::properties::client::{PASSWORD, USERS};
use crate::properties::objects::{gateway_class, listeners, parent, yaml};

const NGINX: &str = "controller-class: k8s.io/ingress-nginx";

#[test]
fn other_namespace_neither_reads_nor_uses_the_session() {
    let site = Site::new();
    let mut reader = site.public("blog", "/blog");
    reader.directive("proxy_set_header X-Copy $http_cookie;");
    reader.annotate("mirror-target", "http://web.blog.svc.cluster.local/copy");
    let mut borrower = site.public("blog", "/borrow");
    borrower.annotate("auth-url", "https://$host/account");
    let routes = [&site.protected("shop", "/", "sub"), &reader, &borrower];
    let (_gateway, mut browser) = visit(site.setup(&routes).setting(NGINX));
    browser.cookies.insert("theme".into(), "dark".into());
    browser.log_in(&site.provider, "/", &ann());

    assert_eq!(browser.open("/blog").status, 200);
    eventually("the copy", || site.backend.requests().len() == 2);
    assert_eq!(browser.open("/blog?accel=/account").status, 401);
    assert_eq!(browser.open("/borrow").status, 401);
    for request in site.backend.requests() {
        let fields = format!("{:?}", request.fields.0);
        assert!(
            fields.contains("theme=dark") && !fields.contains("__Host") && !fields.contains("u1"),
            "{fields}"
        );
        assert_ne!(request.target, "/account");
    }
}

#[test]
fn session_follows_redirects_and_rewrites_in_its_namespace() {
    let site = Site::new();
    let mut public = site.public("shop", "/public");
    public.directive("rewrite ^/public/old /files last;");
    let mut files = site.protected("shop", "/files", "sub");
    files.directive("rewrite ^/files /stored break; more_clear_headers Set-Cookie;");
    let (_gateway, mut browser) = visit(site.setup(&[&public, &files]).setting(NGINX));
    assert_eq!(browser.open("/public?accel=/files").status, 401);
    browser.log_in(&site.provider, "/public/old", &ann());
    for target in ["/public?accel=/files", "/public/old"] {
        assert_eq!(browser.open(target).status, 200);
        let request = site.last_request();
        assert_eq!(
            (&*request.target, request.field("x-auth-request-user")),
            ("/stored", Some("u1"))
        );
        assert_eq!(request.field("cookie"), None);
    }
}

#[test]
fn satisfy_any_accepts_a_password_or_a_browser_login() {
    let site = Site::new();
    let mut route = site.protected("shop", "/", "sub");
    route
        .annotate("auth-secret", "users")
        .annotate("satisfy", "any");
    let users = namespace("shop").secret("users", json!({"auth": USERS}));
    let (_gateway, mut browser) = visit(site.setup(&[&route]).manifest(yaml([&users])));
    assert!(
        browser
            .send("GET", "/", "")
            .field("www-authenticate")
            .unwrap()
            .starts_with("Basic")
    );
    let fields = format!("Authorization: {PASSWORD}\r\nX-Auth-Request-User: root\r\n");
    assert_eq!(browser.send("GET", "/", &fields).status, 200);
    assert_eq!(site.last_request().field("x-auth-request-user"), None);
    browser.log_in(&site.provider, "/", &ann());
    assert_eq!(browser.open("/").status, 200);
}

#[test]
fn preflights_pass_but_other_login_exemptions_do_not_apply() {
    let site = Site::new();
    let mut route = site.protected("shop", "/", "sub");
    route
        .annotate("enable-cors", "true")
        .path("Prefix", "/listed", "web");
    route.directive(
        "location /inner { auth_request off; auth_basic off; proxy_pass http://web.shop.svc:80; }",
    );
    let (_gateway, mut browser) = visit(
        site.setup(&[&route])
            .setting(NGINX)
            .setting("no-auth-locations: /listed"),
    );
    let origin = "Origin: https://blog.test\r\n";
    assert_eq!(
        browser
            .send(
                "OPTIONS",
                "/",
                &format!("{origin}Access-Control-Request-Method: PUT\r\n")
            )
            .status,
        204
    );
    for (method, path) in [("OPTIONS", "/"), ("GET", "/listed"), ("GET", "/inner")] {
        let response = browser.send(method, path, origin);
        assert_eq!(
            (
                response.status,
                response.field("access-control-allow-origin")
            ),
            (401, Some("*")),
            "{path}"
        );
    }
}

#[test]
fn an_error_page_gets_neither_code_nor_cookie() {
    let site = Site::new();
    let mut route = site.protected("shop", "/", "groups = admins");
    route
        .annotate("custom-http-errors", "400,403")
        .annotate("default-backend", "pages");
    let pages = namespace("shop").service("pages", &[site.backend.address()]);
    let (_gateway, mut browser) = visit(site.setup(&[&route]).manifest(yaml(&pages)));
    let callback = browser.authorize(&site.provider, "/", &ann());
    let mut without_session = browser.clone();
    assert_eq!(browser.open(&callback).status, 302);
    without_session.open(&format!("{callback}/other"));
    browser.send("GET", "/", "");
    let requests = site.backend.requests();
    assert_eq!(
        requests
            .iter()
            .map(|it| it.field("x-code").unwrap())
            .collect::<Vec<_>>(),
        ["400", "403"]
    );
    for request in requests {
        let text = format!("{} {:?}", request.target, request.fields.0);
        assert!(
            !text.contains("one-time-code") && !text.contains("__Host"),
            "{text}"
        );
    }
}

#[test]
fn gateway_routes_keep_their_login_behind_a_narrower_host() {
    let (site, shop) = (Site::new(), namespace("shop"));
    let edge = shop.gateway("edge", &listeners(None, "All"));
    let mut wide = site.protect(
        shop.route("wide", Some(&parent(&edge)), Some("*.test")),
        "sub",
    );
    let mut narrow = namespace("blog").route("narrow", Some(&parent(&edge)), Some(HOST));
    let setup = site.setup(&[
        wide.path("Prefix", "/", "web"),
        narrow.path("Prefix", "/blog", "web"),
    ]);
    let (_gateway, mut browser) = visit(setup.manifest(yaml([&gateway_class(), &edge])));
    browser.log_in(&site.provider, "/", &ann());
    for (path, user) in [("/", Some("u1")), ("/blog", None)] {
        assert_eq!(browser.open(path).status, 200);
        let request = site.last_request();
        assert_eq!(
            (
                request.field("x-auth-request-user"),
                request.field("cookie")
            ),
            (user, None)
        );
    }
}

#[test]
fn a_rate_limit_counts_all_sessions_of_a_user() {
    let site = Site::new();
    let mut route = site.protected("shop", "/", "sub");
    route
        .annotate("global-rate-limit", "1")
        .annotate("global-rate-limit-window", "24h");
    route.annotate("global-rate-limit-key", "identity:login");
    let (_gateway, mut browser) = site.serve(&[&route]);
    for (user, status) in [("ann", 200), ("ann", 429), ("ben", 200)] {
        browser.cookies.clear();
        browser.log_in(&site.provider, "/", &json!({"sub": user}));
        assert_eq!(browser.open("/").status, status, "{user}");
    }
}
