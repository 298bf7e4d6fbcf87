//! A guard covers its path, whichever rule forwards the request to its Service. What an author
//! plainly left public stays open.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use serde_json::{Value, json};

use super::defaults::listed;
use super::tokens::Issuer;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::properties::client::{PASSWORD, USERS};
use crate::properties::objects::{gateway_class, listeners, yaml};

const HOST: &str = "a.example";
const KEY: &str = "0123456789-key-of-ann";
const AUTH_URL: &str = "http://guard.default.svc.cluster.local/";
/// On a host with a pattern, the longest path text wins. This one outranks the guarded paths.
const API: &str = "/api(/v1|/v2)?(/|$)(.*)";
const OFFICE: (&str, &str) = ("allowlist-source-range", "10.0.0.0/8");

struct Services {
    web: Backend,
    other: Backend,
}

impl Services {
    fn start() -> Self {
        Self {
            web: Backend::echo(),
            other: Backend::echo(),
        }
    }

    /// The Service `guard` has no endpoints, so an `auth-url` that names it refuses everyone.
    fn setup(&self) -> Setup {
        let secret = |name, data| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
        Setup::new()
            .service("web", &[self.web.address()])
            .service("other", &[self.other.address()])
            .service("guard", &[])
            .secret("tls", &Authority::new("ca").leaf(&[HOST]).issue())
            .manifest(yaml(&[
                secret("users", json!({"auth": USERS})),
                secret("keys", json!({"ann": KEY})),
            ]))
    }
}

fn rule(name: &str, path: &str) -> Ingress {
    Ingress::new(name, HOST).path("Prefix", path, "web")
}

fn pattern(name: &str, path: &str, service: &str) -> Ingress {
    Ingress::new(name, HOST)
        .path("ImplementationSpecific", path, service)
        .own_annotation("use-regex", "true")
}

fn with_password(ingress: Ingress) -> Ingress {
    ingress.own_annotation("auth-secret", "users")
}

fn forwarding(location: &str) -> String {
    format!("location {location} {{ proxy_pass http://web.default.svc:80; }}")
}

fn request(path: &str, fields: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{fields}\r\n")
}

fn status(gateway: &Gateway, path: &str) -> u16 {
    gateway.client().ask(request(path, "")).status
}

fn secure_status(gateway: &Gateway, path: &str) -> u16 {
    gateway.tls_client(HOST).ask(request(path, "")).status
}

fn explained(gateway: &Gateway, path: &str) -> Value {
    gateway.api(&format!("explain?url=http://{HOST}{path}"))["status"].clone()
}

fn password() -> String {
    format!("Authorization: {PASSWORD}\r\n")
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn edge(name: &str, listeners: &[Value]) -> Value {
    let spec = json!({"gatewayClassName": "portcullis", "listeners": listeners});
    object("Gateway", name, spec)
}

/// Returns a route on one listener, which `parent` names as `GATEWAY/LISTENER`.
fn route(name: &str, parent: &str, path: &str, service: &str) -> Value {
    let (gateway, listener) = parent.split_once('/').unwrap();
    let kind = if path.contains('*') {
        "RegularExpression"
    } else {
        "PathPrefix"
    };
    let rule = json!({
        "matches": [{"path": {"type": kind, "value": path}}],
        "backendRefs": [{"name": service, "port": 80}],
    });
    let parent = json!({"name": gateway, "sectionName": listener});
    let spec = json!({"parentRefs": [parent], "hostnames": [HOST], "rules": [rule]});
    object("HTTPRoute", name, spec)
}

fn guarded(mut route: Value) -> Value {
    route["metadata"]["annotations"] = json!({"portcullis.dev/auth-secret": "users"});
    route
}

#[test]
fn each_guard_covers_its_path_against_a_shorter_pattern() {
    let (services, issuer) = (Services::start(), Issuer::start());
    let guarded = |name: &str, (key, value): (&str, &str)| {
        rule(name, &format!("/api/{name}")).own_annotation(key, value)
    };
    let snippet = |name, text| guarded(name, ("configuration-snippet", text));
    let token = guarded("token", ("jwt-issuer", &issuer.url));
    let api = pattern("api", API, "web").own_annotation("rewrite-target", "/v1/$3");
    let gateway = services
        .setup()
        .ingress(&api)
        .ingress(&guarded("password", ("auth-secret", "users")))
        .ingress(&guarded("key", ("api-key-secret", "keys")))
        .ingress(&token.own_annotation("jwt-audiences", "shop"))
        .ingress(&guarded("list", OFFICE))
        .ingress(&guarded("service", ("auth-url", AUTH_URL)))
        .ingress(&guarded("fixed", ("fixed-response-status", "410")))
        .ingress(&guarded("typo", ("allowlist-source-range", "office")))
        .ingress(&snippet("lines", "allow 10.0.0.0/8; deny all;"))
        .ingress(&snippet("method", "limit_except POST { deny all; }"))
        .ingress(&snippet(
            "condition",
            "if ($http_x_staff != 1) { return 403; }",
        ))
        .start();

    for (name, expected) in [
        ("password", 401),
        ("key", 401),
        ("token", 401),
        ("list", 403),
        ("fixed", 410),
        ("typo", 503),
        ("lines", 403),
        ("method", 403),
        ("condition", 403),
    ] {
        let path = format!("/api/{name}/users");
        assert_eq!(status(&gateway, &path), expected, "{name}");
        assert_eq!(explained(&gateway, &path), expected, "{name}");
    }
    assert!(status(&gateway, "/api/service/users") >= 500);
    assert_eq!(services.web.lines(), [""; 0]);

    // The pattern still forwards the requests, with its own rewrite.
    let token = format!("Authorization: Bearer {}\r\n", issuer.token(json!({})));
    for (name, fields) in [
        ("password", password()),
        ("key", format!("X-API-Key: {KEY}\r\n")),
        ("token", token),
        ("condition", "X-Staff: 1\r\n".into()),
        ("public", String::new()),
    ] {
        let response = gateway
            .client()
            .ask(request(&format!("/api/{name}/a"), &fields));
        assert_eq!(response.status, 200, "{name}");
        assert_eq!(
            services.web.lines().pop().unwrap(),
            format!("GET /v1/{name}/a")
        );
    }
}

#[test]
fn no_spelling_gets_past_a_covering_guard() {
    let services = Services::start();
    let gateway = services
        .setup()
        .ingress(&pattern("api", API, "web"))
        .ingress(&with_password(rule("admin", "/api/admin")))
        .start();

    for path in [
        "/api/admin",
        "/api/Admin/users",
        "/api/%61dmin/",
        "/api//admin",
        "/api/x/../admin",
        "/api/admin;a/users",
        "/api/x/..;/admin",
        "/api/admin%2Fusers",
    ] {
        assert!(matches!(status(&gateway, path), 400 | 401), "{path}");
    }
    assert_eq!(services.web.lines(), [""; 0]);
    for path in ["/api/items", "/api/items;a/1", "/api/a%2Fb"] {
        assert_eq!(status(&gateway, path), 200, "{path}");
    }
}

#[test]
fn the_guards_of_both_rules_must_pass() {
    let services = Services::start();
    let key = |ingress: Ingress| ingress.own_annotation("api-key-secret", "keys");
    let gateway = services
        .setup()
        .ingress(&key(pattern("api", API, "web")))
        .ingress(&with_password(rule("admin", "/api/admin")))
        .ingress(&with_password(key(rule("both", "/api/both"))))
        .start();

    let key = format!("X-API-Key: {KEY}\r\n");
    for path in ["/api/admin", "/api/both"] {
        let statuses = [key.clone(), password(), password() + &key]
            .map(|fields| gateway.client().ask(request(path, &fields)).status);
        assert_eq!(statuses, [401, 401, 200], "{path}");
    }
}

#[test]
fn a_covered_path_has_its_own_password_and_the_body_limit_of_the_pattern() {
    let services = Services::start();
    let staff = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "staff"},
        "stringData": {"auth": USERS.replace("ann", "bob")},
    });
    let api = pattern("api", API, "web").own_annotation("auth-secret", "staff");
    let admin = with_password(rule("admin", "/api/admin"));
    let gateway = services
        .setup()
        .manifest(yaml(&[staff]))
        .ingress(&api)
        .ingress(&admin.own_annotation("proxy-body-size", "1"))
        .start();

    let fields = password() + "Content-Length: 2\r\n";
    let statuses = ["/api/admin", "/api/items"]
        .map(|path| gateway.client().ask(request(path, &fields) + "hi").status);
    assert_eq!(statuses, [200, 401]);
    assert_eq!(status(&gateway, "/api/admin"), 401);
}

#[test]
fn a_pattern_that_spells_out_more_or_takes_only_preflights_stays_open() {
    let services = Services::start();
    let mut preflights = route("preflights", "edge/http", "/.*", "web");
    preflights["spec"]["rules"][0]["matches"][0]["method"] = json!("OPTIONS");
    let mut rest = route("rest", "edge/http", "/(api|v2)/.*", "web");
    rest["spec"]["rules"][0]["matches"][0]["method"] = json!("GET");
    let gateway = services
        .setup()
        .manifest(yaml(&[
            gateway_class(),
            edge("edge", &listeners(None, "Same")),
            guarded(route("api", "edge/http", "/api", "web")),
            route("hooks", "edge/http", "/(api|v2)/hooks/.*", "web"),
            rest,
            preflights,
        ]))
        .start();

    assert_eq!(status(&gateway, "/api/hooks/a"), 200);
    assert_eq!(status(&gateway, "/api/items"), 401);
    let preflight = request("/api", "").replace("GET", "OPTIONS");
    assert_eq!(gateway.client().ask(preflight).status, 200);
}

#[test]
fn a_guarded_path_with_a_final_star_covers_its_prefix() {
    let services = Services::start();
    let gateway = services
        .setup()
        .ingress(&rule("all", "/"))
        .ingress(&with_password(rule("admin", "/admin/*")))
        .ingress(&rule("help", "/admin/help"))
        .start();

    let paths = [
        "/admin",
        "/admin/users",
        "/Admin/",
        "/admin/help",
        "/administrator",
    ];
    assert_eq!(
        paths.map(|it| status(&gateway, it)),
        [401, 401, 401, 200, 200]
    );
    let admitted = gateway.client().ask(request("/admin/users", &password()));
    assert_eq!(admitted.status, 200);
}

#[test]
fn a_guard_covers_the_location_of_another_object() {
    let services = Services::start();
    let snippet = forwarding("~ [.]php$") + &forwarding("/admin/status");
    let gateway = services
        .setup()
        .ingress(&rule("all", "/").annotation("server-snippet", &snippet))
        .ingress(&with_password(rule("admin", "/admin")))
        .start();

    let paths = ["/admin/setup.php", "/index.php", "/admin/status"];
    assert_eq!(paths.map(|it| status(&gateway, it)), [401, 200, 200]);
    let admitted = gateway.client().ask(request(paths[0], &password()));
    assert_eq!(admitted.status, 200);
}

#[test]
fn a_location_asks_for_no_password_over_plain_http() {
    let services = Services::start();
    let own = with_password(rule("own", "/own")).tls("tls");
    let snippet = forwarding("/own/inner") + &forwarding("~ [.]php$");
    let gateway = services
        .setup()
        .ingress(&own.own_annotation("server-snippet", &snippet))
        .ingress(&with_password(rule("admin", "/admin")).tls("tls"))
        .start();

    for path in ["/own/inner", "/admin/setup.php"] {
        assert_eq!(status(&gateway, path), 308, "{path}");
        assert_eq!(secure_status(&gateway, path), 401, "{path}");
    }
}

#[test]
fn the_http_listener_redirects_what_only_the_https_listener_guards() {
    let services = Services::start();
    let gateway = services
        .setup()
        .manifest(yaml(&[
            gateway_class(),
            edge("edge", &listeners(None, "Same")),
            route("all", "edge/http", "/", "web"),
            route("help", "edge/http", "/admin/help", "web"),
            route("equal", "edge/http", "/equal", "web"),
            route("other", "edge/http", "/other", "other"),
            guarded(route("admin", "edge/https", "/admin", "web")),
            guarded(route("equal-tls", "edge/https", "/equal", "web")),
            guarded(route("below-other", "edge/https", "/other/admin", "web")),
        ]))
        .start();

    for path in ["/admin", "/admin/users", "/Admin", "/admin;a/users"] {
        assert_eq!(status(&gateway, path), 308, "{path}");
    }
    assert_eq!(
        gateway.client().ask(request("/admin", &password())).status,
        308
    );
    assert_eq!(explained(&gateway, "/admin"), 308);
    assert_eq!(secure_status(&gateway, "/admin"), 401);
    assert_eq!(services.web.lines(), [""; 0]);

    for path in ["/", "/admin/help", "/equal", "/other/admin"] {
        assert_eq!(status(&gateway, path), 200, "{path}");
    }
}

#[test]
fn the_rules_of_another_gateway_stay_open() {
    let services = Services::start();
    let [http, https] = listeners(None, "Same").try_into().unwrap();
    let gateway = services
        .setup()
        .manifest(yaml(&[
            gateway_class(),
            edge("plain", &[http]),
            edge("secure", &[https]),
            route("admin", "plain/http", "/admin", "web"),
            guarded(route("admin-tls", "secure/https", "/admin", "web")),
        ]))
        .start();
    assert_eq!(status(&gateway, "/admin"), 200);
    assert_eq!(secure_status(&gateway, "/admin"), 401);
}

#[test]
fn a_more_specific_public_rule_stays_open() {
    let services = Services::start();
    let of_ingresses = services
        .setup()
        .ingress(&with_password(rule("all", "/")))
        .ingress(&pattern("styles", "/.*[.]css", "web"))
        .ingress(&pattern("docs", "/docs/.*", "web"));
    let of_routes = services.setup().manifest(yaml(&[
        gateway_class(),
        edge("edge", &listeners(None, "Same")),
        guarded(route("all", "edge/http", "/", "web")),
        route("styles", "edge/http", "/.*[.]css", "web"),
        route("docs", "edge/http", "/docs/.*", "web"),
    ]));

    for gateway in [of_ingresses.start(), of_routes.start()] {
        let paths = ["/page", "/a/site.css", "/docs/a"];
        assert_eq!(paths.map(|it| status(&gateway, it)), [401, 200, 200]);
    }
}

#[test]
fn a_pattern_for_another_service_stays_open() {
    let services = Services::start();
    let gateway = services
        .setup()
        .ingress(&pattern("images", "/.*[.]png", "other"))
        .ingress(&with_password(rule("admin", "/admin")))
        .start();
    assert_eq!(status(&gateway, "/admin/logo.png"), 200);
    assert_eq!(services.other.lines(), ["GET /admin/logo.png"]);
}

#[test]
fn a_rewrite_can_publish_part_of_a_guarded_service() {
    let services = Services::start();
    let assets = pattern("assets", "/assets/(.*)", "web");
    let gateway = services
        .setup()
        .ingress(&with_password(rule("all", "/")))
        .ingress(&assets.own_annotation("rewrite-target", "/static/$1"))
        .start();
    assert_eq!(status(&gateway, "/static/a.js"), 401);
    assert_eq!(status(&gateway, "/assets/a.js"), 200);
    assert_eq!(services.web.lines(), ["GET /static/a.js"]);
}

#[test]
fn with_the_prefix_of_ingress_nginx_a_location_stays_open_beside_its_own_guards() {
    let services = Services::start();
    for (key, value) in [("auth-secret", "users"), ("auth-url", AUTH_URL), OFFICE] {
        let mut ingress = rule("admin", "/admin")
            .annotation(key, value)
            .annotation("server-snippet", &forwarding("~ [.]ico$"));
        if key == "auth-secret" {
            ingress = ingress.annotation("auth-type", "basic");
        }
        let gateway = services.setup().ingress(&ingress).start();
        assert_eq!(status(&gateway, "/admin/a.ico"), 200, "{key}");
        assert!(status(&gateway, "/admin/a") >= 401, "{key}");
    }
}

#[test]
fn check_lists_the_guards_that_an_upgrade_extends() {
    let folder = tempfile::tempdir().unwrap();
    let manifests = [
        pattern("api", API, "web").yaml(),
        rule("admin", "/api/admin")
            .own_annotation(OFFICE.0, OFFICE.1)
            .yaml(),
        service("web", &[]),
    ];
    std::fs::write(folder.path().join("all.yaml"), manifests.join("\n---\n")).unwrap();

    let messages = listed(folder.path(), &["--upgrade"]).concat();
    assert!(messages.contains("also cover the requests"), "{messages}");
}
