//! nginx behavior that applies only with `ingress-nginx-behavior`.

mod accel;
mod authors;
mod dashboards;
mod proxies;
mod responses;
mod server_names;
mod sessions;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;

pub const NGINX: &str = "controller-class: k8s.io/ingress-nginx";
const OWN: &str = "controller-class: portcullis.dev/ingress-controller";
const A: &str = "a.example";
/// `ann` with the password `secret`.
pub const USERS: &str = "---\napiVersion: v1\nkind: Secret\nmetadata: {name: users, namespace: default}\n\
                         stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}\n";
pub const PASSWORD: &str = "Authorization: Basic YW5uOnNlY3JldA==\r\n";

fn answering(status: u16, fields: &str, body: &str) -> Backend {
    let response = format!(
        "HTTP/1.1 {status} X\r\n{fields}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    Backend::answering(response, After::KeepAlive)
}

fn with_password(ingress: Ingress) -> Ingress {
    ingress
        .annotation("auth-type", "basic")
        .annotation("auth-secret", "users")
}

fn with_login(ingress: Ingress, service: &Backend) -> Ingress {
    let url = format!("http://{}/check", service.address());
    ingress
        .annotation("auth-url", &url)
        .annotation("auth-response-headers", "X-User")
}

#[test]
fn challenge_paths_need_no_login() {
    const TOKEN: &str = "/.well-known/acme-challenge/token";
    let (web, login) = (Backend::echo(), answering(401, "", ""));
    let site = |host| {
        Ingress::new(host, host)
            .path("Prefix", "/", "web")
            .path("Exact", TOKEN, "web")
    };
    for (class, expected) in [(NGINX, [200, 200, 403, 401]), (OWN, [401, 401, 403, 401])] {
        let gateway = Setup::new()
            .setting(class)
            .service("web", &[web.address()])
            .manifest(USERS)
            .ingress(&with_password(site("password")))
            .ingress(&with_login(site("login"), &login))
            .ingress(
                &with_password(site("list")).annotation("whitelist-source-range", "192.0.2.0/24"),
            )
            .ingress(&with_password(
                Ingress::new("root", "root").path("Prefix", "/", "web"),
            ))
            .start();
        let status = |host| {
            gateway
                .client()
                .ask(format!(
                    "GET {TOKEN} HTTP/1.1\r\nHost: {host}\r\nX-User: ann\r\n\r\n"
                ))
                .status
        };
        assert_eq!(
            ["password", "login", "list", "root"].map(status),
            expected,
            "{class}"
        );
        for host in ["password", "login"] {
            for path in ["/", &format!("{TOKEN}/../../..")] {
                assert_eq!(
                    gateway.client().get(host, path).status,
                    401,
                    "{class} {host} {path}"
                );
            }
        }
    }
    let users = web
        .requests()
        .iter()
        .map(|it| it.field("x-user").is_some())
        .collect::<Vec<_>>();
    assert_eq!(users, [true, false], "a client cannot forge the identity");
}

#[test]
fn annotations_cover_the_paths_without_a_rule() {
    let (web, pages) = (Backend::echo(), answering(200, "", "page"));
    let app = |host| {
        Ingress::new(host, host)
            .path("Prefix", "/app", "web")
            .created("2020-01-01T00:00:00Z")
    };
    let younger = |host: &str| {
        let ingress =
            Ingress::new(&format!("{host}-younger"), host).path("Prefix", "/younger", "web");
        ingress
            .annotation("permanent-redirect", "/elsewhere")
            .created("2021-01-01T00:00:00Z")
    };
    let hosts = ["snippet", "pages", "password", "moved", "plain"];
    for (class, expected) in [(NGINX, [302, 200, 401, 301, 404]), (OWN, [404; 5])] {
        let gateway = Setup::new()
            .setting(class)
            .service("web", &[web.address()])
            .service("pages", &[pages.address()])
            .manifest(USERS)
            .ingress(
                &app("snippet").annotation("configuration-snippet", "rewrite ^/$ /app/ redirect;"),
            )
            .ingress(
                &app("pages")
                    .annotation("custom-http-errors", "404")
                    .annotation("default-backend", "pages"),
            )
            .ingress(&with_password(app("password")))
            .ingress(&app("moved").annotation("permanent-redirect", "https://new.example"))
            .ingress(&app("plain"))
            .ingress(&younger("plain"))
            .start();
        assert_eq!(
            hosts.map(|host| gateway.client().get(host, "/").status),
            expected,
            "{class}"
        );
        let counted = || gateway.metric("nginx_ingress_controller_requests");
        eventually("all requests are counted", || counted() == 5.0);
    }
    assert!(web.requests().is_empty());
}

#[test]
fn the_default_backend_is_behind_the_annotations_of_the_host() {
    let (web, default) = (Backend::echo(), answering(200, "", "default"));
    let ingress = with_password(Ingress::new("a", A).path("Prefix", "/app", "web"));
    let gateway = Setup::new()
        .setting(NGINX)
        .setting("default-backend-service: default/rest")
        .service("web", &[web.address()])
        .service("rest", &[default.address()])
        .manifest(USERS)
        .ingress(&ingress.annotation("backend-protocol", "HTTPS"))
        .start();
    assert_eq!(gateway.client().get(A, "/other").status, 401);
    let response = gateway.client().ask(format!(
        "GET /other HTTP/1.1\r\nHost: {A}\r\n{PASSWORD}\r\n"
    ));
    assert_eq!(response.text(), "default");
    assert_eq!(
        gateway.client().get("unknown.example", "/").text(),
        "default"
    );
}

#[test]
fn requests_not_passed_through_reach_the_backend_with_tls() {
    let (secure, plain) = (
        Backend::secured_echo(&Authority::new("test").leaf(&[A]).issue()),
        Backend::echo(),
    );
    let passed = |host, service| {
        Ingress::new(host, host)
            .path("Prefix", "/", service)
            .annotation("ssl-passthrough", "true")
    };
    let start = |class, is_enabled: bool| {
        Setup::new()
            .setting(class)
            .setting(&format!("enable-ssl-passthrough: {is_enabled}"))
            .service("secure", &[secure.address()])
            .service("plain", &[plain.address()])
            .ingress(&passed(A, "secure").path("Prefix", "/plain", "plain"))
            .ingress(&Ingress::new("second", A).path("Prefix", "/second", "secure"))
            .ingress(&passed("verified", "secure").annotation("proxy-ssl-verify", "on"))
            .ingress(&passed("stated", "plain").annotation("backend-protocol", "HTTP"))
            .ingress(&passed("unstated", "plain"))
            .start()
    };
    for is_enabled in [false, true] {
        let gateway = start(NGINX, is_enabled);
        for path in ["/", "/second", "/plain"] {
            assert_eq!(
                gateway.client().get(A, path).status,
                200,
                "{is_enabled} {path}"
            );
        }
        assert_eq!(gateway.client().get("verified", "/").status, 502);
        if !is_enabled {
            assert_eq!(gateway.tls_client(A).get(A, "/").status, 200);
            assert_eq!(gateway.client().get("stated", "/").status, 200);
        }
    }
    assert_eq!(start(OWN, false).client().get("unstated", "/").status, 200);
}

#[test]
fn satisfy_all_in_a_snippet_overrides_the_annotation() {
    let web = Backend::echo();
    let ingress = with_password(Ingress::new("a", A).path("Prefix", "/", "web"))
        .annotation("allowlist-source-range", "127.0.0.1")
        .annotation("satisfy", "any")
        .annotation("configuration-snippet", "satisfy all;");
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .manifest(USERS)
        .ingress(&ingress)
        .start();
    assert_eq!(gateway.client().get(A, "/").status, 401);
}

#[test]
fn requests_only_nginx_forwards_have_their_own_reason() {
    let web = Backend::echo();
    let gateway = Setup::new()
        .setting(NGINX)
        .service("web", &[web.address()])
        .manifest(USERS)
        .ingress(&Ingress::new("a", A).path("Prefix", "/", "web"))
        .ingress(&with_password(
            Ingress::new("admin", A).path("Prefix", "/admin", "console"),
        ))
        .start();
    let targets = [
        ("/a\\b", "backslash"),
        ("/a/..;/b", "'..'"),
        ("/admin%2Fb", "%2F"),
        ("/a#b", "fragment"),
    ];
    for (target, cause) in targets {
        let response = gateway.client().get(A, target);
        assert!(
            response.status == 400 && response.text().contains(cause),
            "{response:?}"
        );
    }
    eventually("the reasons", || {
        gateway.log().matches("reason=ambiguous_path").count() == targets.len()
    });
    assert!(web.requests().is_empty());
}
