//! Requests for `auth-url` and `mirror-target` whose URL names one of the gateway's hosts.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::Value;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::tls::client_certificates::setup::{A, B, Edge, client, web};

const OWN_HOST: &str = "https://$host/oauth2/auth";
const SESSION: &str = "Cookie: session=good\r\n";
/// The password of `ann` is `secret`.
pub const USERS: &str = "---\napiVersion: v1\nkind: Secret\nmetadata: {name: users, namespace: default}\n\
                         stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}\n";
pub const PASSWORD: &str = "Authorization: Basic YW5uOnNlY3JldA==\r\n";

/// Returns a login service that decides at `/oauth2/auth` and, like a portal, has a page for every
/// other path.
pub fn login() -> Backend {
    Backend::on_request(|request, wire| {
        let is_check = request.target.starts_with("/oauth2/auth");
        let answer = match request.field("cookie") {
            Some("session=good") => "200 OK\r\nX-User: ann\r\nX-Group: a\r\nX-Group: b",
            _ if is_check => {
                "401 Unauthorized\r\nWWW-Authenticate: Bearer\r\nWWW-Authenticate: DPoP"
            }
            _ => "200 OK",
        };
        let _ = wire.send(format!("HTTP/1.1 {answer}\r\nContent-Length: 0\r\n\r\n"));
        After::KeepAlive
    })
}

/// A namespace with the Services `web` and `login`. Objects in namespaces that sort later are
/// older.
struct Tenant {
    namespace: &'static str,
    web: Backend,
    login: Backend,
}

impl Tenant {
    fn new(namespace: &'static str) -> Self {
        Self {
            namespace,
            web: Backend::echo(),
            login: login(),
        }
    }

    fn own(&self, yaml: &str) -> String {
        yaml.replace(
            "namespace: default",
            &format!("namespace: {}", self.namespace),
        )
    }

    /// Returns an Ingress for a host with a path, such as `a.test/app`.
    fn rule(&self, url: &str, backend: &str, annotations: &[(&str, &str)]) -> String {
        let (host, path) = url.split_at(url.find('/').unwrap());
        let name = format!("{}-{backend}", url.replace(['/', '.', '*'], "x"));
        let ingress = if host.is_empty() {
            Ingress::hostless(&name)
        } else {
            Ingress::new(&name, host)
        };
        let year = 2200 - u32::from(self.namespace.as_bytes()[0]);
        let ingress = ingress
            .path("Prefix", path, backend)
            .created(&format!("{year}-01-01T00:00:00Z"));
        self.own(
            &annotations
                .iter()
                .fold(ingress, |it, (name, value)| it.annotation(name, value))
                .yaml(),
        )
    }

    fn protected(&self, url: &str, auth_url: &str) -> String {
        self.rule(url, "web", &[("auth-url", auth_url)])
    }

    fn requests(&self) -> usize {
        self.web.requests().len() + self.login.requests().len()
    }
}

fn setup(tenants: &[&Tenant], rules: &[String]) -> Setup {
    let services = tenants.iter().map(|it| {
        it.own(
            &(service("web", &[it.web.address()])
                + &service("login", &[it.login.address()])
                + USERS),
        )
    });
    Setup::new()
        .manifest(services.collect::<String>() + &service("empty", &[]))
        .manifest(rules.concat())
}

fn status(gateway: &Gateway, url: &str, fields: &str) -> u16 {
    let (host, path) = url.split_at(url.find('/').unwrap());
    gateway
        .client()
        .ask(format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n"
        ))
        .status
}

/// Returns the statuses for a stranger and for a user.
fn statuses(gateway: &Gateway, url: &str) -> [u16; 2] {
    ["", SESSION].map(|fields| status(gateway, url, fields))
}

/// Returns the severity, reason and message of the diagnostics about subrequests.
fn diagnostics(gateway: &Gateway) -> String {
    let answer = gateway.api("diagnostics");
    let line = |it: &Value| {
        ["severity", "reason", "message"]
            .map(|key| it[key].as_str().unwrap())
            .join(" ")
    };
    answer["diagnostics"]
        .as_array()
        .unwrap()
        .iter()
        .map(line)
        .filter(|it| it.contains("Subrequest"))
        .collect()
}

#[test]
fn application_is_not_its_own_login_service() {
    let shop = Tenant::new("shop");
    let rules = [
        shop.protected("a.test/", OWN_HOST),
        shop.protected("b.test/app", OWN_HOST),
    ];
    let gateway = setup(&[&shop], &rules)
        .setting("default-backend-service: shop/web")
        .start();
    let before = shop.requests();
    assert_eq!(
        [
            statuses(&gateway, "a.test/"),
            statuses(&gateway, "b.test/app")
        ],
        [[500; 2]; 2]
    );
    assert_eq!(shop.requests(), before);
    let found = diagnostics(&gateway);
    assert!(
        found.contains("error SubrequestLoop") && found.contains("error SubrequestWithoutRoute"),
        "{found}"
    );
    assert!(
        gateway
            .admin("/api/v1/explain?url=http://a.test/")
            .contains("a route without authentication")
    );

    let logins = ["a.test/oauth2", "b.test/oauth2"].map(|url| shop.rule(url, "login", &[]));
    gateway.write("login.yaml", &logins.concat());
    eventually("the diagnostics are removed", || {
        diagnostics(&gateway).is_empty()
    });
    assert_eq!(
        [
            statuses(&gateway, "a.test/"),
            statuses(&gateway, "b.test/app")
        ],
        [[401, 200]; 2]
    );
}

#[test]
fn the_rules_of_the_target_apply() {
    let shop = Tenant::new("shop");
    let targets = [
        (
            "rewritten",
            &[("rewrite-target", "/oauth2/auth")][..],
            [401, 200],
        ),
        (
            "password",
            &[("auth-type", "basic"), ("auth-secret", "users")],
            [401, 401],
        ),
        (
            "listed",
            &[("whitelist-source-range", "192.0.2.0/24")],
            [403, 403],
        ),
        (
            "chained",
            &[("auth-url", "http://rewritten.test/")],
            [401, 200],
        ),
        (
            "snippet",
            &[("configuration-snippet", "return 403;")],
            [403, 403],
        ),
        (
            "closed",
            &[("configuration-snippet", "auth_jwt on;")],
            [500, 500],
        ),
        (
            "moved",
            &[("permanent-redirect", "https://elsewhere.test/")],
            [301, 301],
        ),
    ];
    let rules = targets.map(|(name, annotations, _)| {
        shop.rule(&format!("{name}.test/"), "login", annotations)
            + &shop.protected(
                &format!("to-{name}.test/"),
                &format!("http://{name}.test/check"),
            )
    });
    let gateway = setup(&[&shop], &rules).start();
    for (name, _, expected) in targets {
        assert_eq!(
            statuses(&gateway, &format!("to-{name}.test/")),
            expected,
            "{name}"
        );
    }
    assert_eq!(status(&gateway, "to-password.test/", PASSWORD), 200);
}

#[test]
fn redirects_to_https_and_rate_limits_do_not_apply() {
    let shop = Tenant::new("shop");
    let limited = [
        ("force-ssl-redirect", "true"),
        ("limit-rpm", "1"),
        ("limit-burst-multiplier", "1"),
    ];
    let rules = [
        shop.rule("id.test/", "login", &limited),
        shop.protected("a.test/", "http://id.test/oauth2/auth"),
    ];
    let gateway = setup(&[&shop], &rules).start();
    (0..5).for_each(|_| assert_eq!(statuses(&gateway, "a.test/"), [401, 200]));
}

/// Each of these answers a visitor with 2xx, although the login service did not.
#[test]
fn no_stand_in_for_the_login_service_admits_a_stranger() {
    let shop = Tenant::new("default");
    let preflight =
        "Origin: https://a.test\r\nAccess-Control-Request-Method: GET\r\nMax-Forwards: 0\r\n";
    let rules = [
        shop.rule(
            "page.test/",
            "login",
            &[("custom-http-errors", "401"), ("default-backend", "web")],
        ),
        shop.rule("down.test/", "empty", &[("default-backend", "web")]),
        shop.rule("cors.test/", "login", &[("enable-cors", "true")]),
        shop.protected("a.test/", "http://page.test/oauth2/auth"),
        shop.protected("b.test/", "http://down.test/oauth2/auth"),
        shop.rule(
            "c.test/",
            "web",
            &[
                ("auth-url", "http://cors.test/oauth2/auth"),
                ("auth-method", "OPTIONS"),
            ],
        ),
    ];
    let gateway = setup(&[&shop], &rules).start();
    assert_eq!(
        ["page.test/oauth2/auth", "down.test/"].map(|url| status(&gateway, url, "")),
        [200, 200]
    );
    assert_eq!(
        ["a.test/", "b.test/", "c.test/"].map(|url| status(&gateway, url, preflight)),
        [401, 500, 401]
    );
}

#[test]
fn a_client_cannot_choose_the_login_service() {
    let shop = Tenant::new("shop");
    let external = format!(
        "http://localhost:{}/oauth2/auth",
        shop.login.address().port()
    );
    let rules = [
        shop.rule("public.test/", "web", &[]),
        shop.protected("a.test/", OWN_HOST),
        shop.rule("a.test/oauth2", "login", &[]),
        shop.rule("/", "web", &[]),
        shop.protected("/admin", &external),
    ];
    let setup = setup(&[&shop], &rules).setting("use-forwarded-headers: true");
    let gateway = setup.setting("proxy-real-ip-cidr: 127.0.0.0/8").start();
    assert_eq!(
        status(&gateway, "a.test/", "X-Forwarded-Host: public.test\r\n"),
        401
    );
    let host = external.split('/').nth(2).unwrap();
    assert_eq!(statuses(&gateway, &format!("{host}/admin")), [401, 200]);
}

#[test]
fn foreign_route_does_not_become_the_login_service() {
    let (shop, blog) = (Tenant::new("shop"), Tenant::new("blog"));
    let rules = [
        shop.protected("a.test/", OWN_HOST),
        shop.rule("a.test/oauth2", "login", &[]),
        blog.rule("a.test/oauth2/auth", "web", &[]),
        shop.protected("b.test/", "http://sso.test/oauth2/auth"),
        blog.rule("sso.test/", "web", &[]),
    ];
    let gateway = setup(&[&shop, &blog], &rules).start();
    assert_eq!(statuses(&gateway, "a.test/"), [401, 200]);
    // The name has no record.
    assert_eq!(statuses(&gateway, "b.test/"), [500, 500]);
    assert_eq!(blog.requests(), 0);
    let found = diagnostics(&gateway);
    for part in [
        "warning SubrequestRouteIgnored",
        "warning SubrequestToOther",
        "add blog to the subrequest-",
    ] {
        assert!(found.contains(part), "{found}");
    }
}

#[test]
fn foreign_narrower_host_does_not_become_the_login_service() {
    let (shop, blog) = (Tenant::new("shop"), Tenant::new("blog"));
    let rules = [
        shop.rule("*.id.test/oauth2", "login", &[]),
        shop.protected("a.test/", "http://a.id.test/oauth2/auth"),
        blog.rule("a.id.test/", "web", &[]),
        // Here the older route is an application, and the newer one may be the intended target.
        shop.rule("*.apps.test/", "web", &[]),
        shop.protected("b.test/", "http://sso.apps.test/oauth2/auth"),
        blog.rule("sso.apps.test/", "login", &[]),
    ];
    let gateway = setup(&[&shop, &blog], &rules).start();
    assert_eq!(
        [statuses(&gateway, "a.test/"), statuses(&gateway, "b.test/")],
        [[401, 200], [500, 500]]
    );
    assert_eq!(blog.requests(), 0);
}

#[test]
fn ordinary_use_causes_no_diagnostic_and_meets_no_limit() {
    let shop = Tenant::new("shop");
    let annotations = [("auth-url", OWN_HOST), ("from-to-www-redirect", "true")];
    let rules = [
        shop.rule("a.test/", "web", &annotations),
        shop.rule("a.test/oauth2", "login", &[]),
    ];
    let gateway = setup(&[&shop], &rules).start();
    let most: String = (0..98).map(|number| format!("X-{number}: a\r\n")).collect();
    assert_eq!(status(&gateway, "a.test/", &(most + SESSION)), 200);
    assert_eq!(diagnostics(&gateway), "");
}

#[test]
fn a_shared_login_service_is_older_or_named_in_the_settings() {
    let (shop, auth) = (Tenant::new("shop"), Tenant::new("auth"));
    let rules = [
        auth.rule("sso.test/", "login", &[]),
        shop.protected("a.test/", "https://sso.test/oauth2/auth"),
        shop.protected("b.test/", OWN_HOST),
        auth.rule("b.test/oauth2", "login", &[]),
        // The older route for `/` matches the URL too, and would admit every client.
        shop.rule("c.test/", "web", &[]),
        shop.protected("c.test/admin", OWN_HOST),
        auth.rule("c.test/oauth2", "login", &[]),
    ];
    let gateway = setup(&[&shop, &auth], &rules).start();
    let all = || ["a.test/", "b.test/", "c.test/admin"].map(|url| statuses(&gateway, url));
    assert_eq!(all(), [[500, 500], [401, 200], [500, 500]]);
    assert!(diagnostics(&gateway).contains("error SubrequestRouteIgnored"));
    gateway.set("subrequest-namespaces: auth");
    eventually("the setting applies", || diagnostics(&gateway).is_empty());
    assert_eq!(all(), [[401, 200]; 3]);
}

#[test]
fn name_resolving_to_the_gateway_has_only_client_access() {
    let (vault, blog) = (Tenant::new("vault"), Tenant::new("blog"));
    let rules = [vault.rule(
        "localhost/",
        "web",
        &[("whitelist-source-range", "127.0.0.0/8, 192.0.2.1")],
    )];
    let setup = setup(&[&vault, &blog], &rules).setting("use-forwarded-headers: true");
    let gateway = setup.setting("proxy-real-ip-cidr: 127.0.0.0/8").start();
    let url = format!("http://localhost:{}/x", gateway.http.port());
    let forged = "proxy_set_header X-Forwarded-For 192.0.2.1; proxy_set_header X-Forwarded-Host forged.test;";
    gateway.write(
        "blog.yaml",
        &blog.rule(
            "blog.test/",
            "web",
            &[("auth-url", &url), ("auth-snippet", forged)],
        ),
    );
    let from = |address: &str| {
        status(
            &gateway,
            "blog.test/",
            &format!("X-Forwarded-For: {address}\r\n"),
        )
    };
    eventually("the route exists", || from("203.0.113.9") != 404);
    assert_eq!((from("203.0.113.9"), from("192.0.2.1")), (403, 200));
    assert_eq!(
        vault.web.only_request().field("x-forwarded-host"),
        url.split('/').nth(2)
    );
}

#[test]
fn a_published_address_leads_to_the_routes() {
    let (sso, shop) = (Tenant::new("sso"), Tenant::new("shop"));
    let rules = [
        sso.rule("localhost/", "login", &[]),
        shop.protected("a.test/", "http://localhost/oauth2/auth"),
    ];
    let balancer = "---\n{apiVersion: v1, kind: Service, metadata: {name: edge, namespace: sso}, spec: {ports: []}, \
                    status: {loadBalancer: {ingress: [{ip: 127.0.0.1}]}}}\n";
    let gateway = setup(&[&sso, &shop], &rules)
        .manifest(balancer)
        .setting("publish-service: sso/edge")
        .start();
    assert_eq!(statuses(&gateway, "a.test/"), [401, 200]);
}

#[test]
fn mirror_obeys_target_access_rules_and_never_loops() {
    let shop = Tenant::new("shop");
    let rules = [
        shop.rule(
            "vault.test/",
            "login",
            &[("auth-type", "basic"), ("auth-secret", "users")],
        ),
        shop.rule(
            "a.test/",
            "web",
            &[("mirror-target", "http://vault.test$request_uri")],
        ),
        shop.rule("b.test/", "web", &[("mirror-target", "http://$host/copy")]),
    ];
    let gateway = setup(&[&shop], &rules).start();
    let post = |host: &str, path: &str, fields: &str| {
        let request =
            format!("POST {path} HTTP/1.1\r\nHost: {host}\r\n{fields}Content-Length: 2\r\n\r\nhi");
        assert_eq!(gateway.client().ask(request).text(), "hi");
    };
    post("b.test", "/once", "");
    post("a.test", "/stranger", "");
    post("a.test", "/user", PASSWORD);
    eventually("the copy arrives", || !shop.login.requests().is_empty());
    let copy = shop.login.only_request();
    assert_eq!((&*copy.target, &*copy.body), ("/user", &b"hi"[..]));
    assert_eq!(
        shop.web.lines(),
        ["POST /once", "POST /stranger", "POST /user"]
    );
    assert!(diagnostics(&gateway).contains("SubrequestLoop"));
}

#[test]
fn a_location_of_the_host_can_decide() {
    let shop = Tenant::new("shop");
    let snippet =
        "location = /oauth2/auth { if ($cookie_session = good) { return 200; } return 401; }";
    let rule = shop.rule(
        "a.test/",
        "web",
        &[("auth-url", OWN_HOST), ("server-snippet", snippet)],
    );
    let gateway = setup(&[&shop], &[rule]).start();
    assert_eq!(statuses(&gateway, "a.test/"), [401, 200]);
    assert_eq!(diagnostics(&gateway), "");
}

#[test]
fn chains_of_subrequests_are_limited() {
    let shop = Tenant::new("shop");
    let link = |from: usize, to: usize| {
        shop.protected(&format!("{from}.a.test/"), &format!("http://{to}.a.test/"))
    };
    let mut rules: Vec<_> = (1..=5).map(|number| link(number, number - 1)).collect();
    rules.extend([shop.rule("0.a.test/", "login", &[]), link(8, 9), link(9, 8)]);
    let gateway = setup(&[&shop], &rules).start();
    assert_eq!(
        [4, 5, 8].map(|number| status(&gateway, &format!("{number}.a.test/"), "")),
        [200, 500, 500]
    );
    assert_eq!(
        diagnostics(&gateway)
            .matches("error SubrequestLoop")
            .count(),
        3
    );
}

#[test]
fn client_certificate_counts_only_on_the_receiving_host() {
    let (backend, authority) = (Backend::echo(), Authority::new("clients"));
    let asks = |name: &str, url: &str| {
        web(name, A)
            .path("Prefix", &format!("/{name}"), "web")
            .annotation("auth-url", url)
    };
    let edge = Edge::before(&backend)
        .authorities(&authority.pem())
        .host(A, &[("secret", "ca")])
        .host(B, &[("secret", "ca")])
        .ingress(asks("own", "https://$host/check"))
        .ingress(asks("other", &format!("https://{B}/check")))
        .start();
    let mut client = edge.connect_as(A, &client(&authority, "ann"));
    assert_eq!(
        [client.get(A, "/own").status, client.get(A, "/other").status],
        [200, 500]
    );
    assert_eq!(backend.lines(), ["GET /check", "GET /own"]);
    assert_eq!(
        backend.requests()[0].field("ssl-client-subject-dn"),
        Some("CN=ann")
    );
}

#[test]
fn a_backend_that_terminates_tls_is_a_target() {
    let shop = Tenant::new("default");
    let secured = Backend::secured_echo(&Authority::new("root").leaf(&["id.test"]).issue());
    let passed = |host: &str, list| {
        shop.rule(
            host,
            "secured",
            &[
                ("ssl-passthrough", "true"),
                ("whitelist-source-range", list),
            ],
        )
    };
    let rules = [
        passed("id.test/", "127.0.0.0/8"),
        passed("office.test/", "192.0.2.0/24"),
        shop.protected("a.test/", "https://id.test/check"),
        shop.protected("b.test/", "https://office.test/check"),
    ];
    let setup = setup(&[&shop], &rules).service("secured", &[secured.address()]);
    let gateway = setup.setting("enable-ssl-passthrough: true").start();
    assert_eq!(
        [
            status(&gateway, "a.test/", ""),
            status(&gateway, "b.test/", "")
        ],
        [200, 500]
    );
    assert_eq!(secured.lines(), ["GET /check"]);
}

#[test]
fn the_service_of_the_global_url_needs_no_route() {
    let shop = Tenant::new("shop");
    let setup = setup(&[&shop], &[shop.rule("a.test/", "web", &[])]);
    let gateway = setup
        .setting("global-auth-url: http://login.shop.svc.cluster.local/oauth2/auth")
        .start();
    assert_eq!(statuses(&gateway, "a.test/"), [401, 200]);
}

#[test]
fn the_decision_does_not_wait_for_the_body_of_the_response() {
    let stalled = Backend::answering(
        "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\npart",
        After::KeepAlive,
    );
    let shop = Tenant::new("shop");
    let annotations = [
        ("auth-url", &*format!("http://{}/", stalled.address())),
        ("proxy-read-timeout", "3600"),
    ];
    let gateway = setup(&[&shop], &[shop.rule("a.test/", "web", &annotations)]).start();
    assert_eq!(status(&gateway, "a.test/", ""), 200);
    eventually("the connection closes", || stalled.open_connections() == 0);
}
