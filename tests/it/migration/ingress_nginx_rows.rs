//! Rows of `e2e/COVERAGE.md` about authentication, snippets, error pages and default backends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const SESSION: &str = "Cookie: session=good\r\n";
/// The user `ann` has the password `secret`.
const USERS: &str = "---\n{apiVersion: v1, kind: Secret, metadata: {name: users}, \
                     stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}\n";
const PASSWORD: [(&str, &str); 2] = [("auth-type", "basic"), ("auth-secret", "users")];

/// Returns a backend that responds with the status in the path, or 200.
fn application() -> Backend {
    Backend::on_request(|request, wire| {
        let status = request
            .target
            .rsplit('/')
            .next()
            .and_then(|it| it.parse::<u16>().ok())
            .unwrap_or(200);
        let _ = wire.send(format!(
            "HTTP/1.1 {status} Status\r\nContent-Length: 3\r\n\r\napp"
        ));
        After::KeepAlive
    })
}

/// Returns a login service that allows [`SESSION`], and renews it.
fn login() -> Backend {
    Backend::on_request(|request, wire| {
        let is_known = request.field("cookie") == Some("session=good");
        let head = if is_known {
            "200 OK\r\nSet-Cookie: session=new"
        } else {
            "401 Unauthorized"
        };
        let _ = wire.send(format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n"));
        After::KeepAlive
    })
}

fn url(login: &Backend) -> String {
    format!("http://{}/check", login.address())
}

fn annotated(ingress: Ingress, annotations: &[(&str, &str)]) -> Ingress {
    annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    })
}

fn ingress(name: &str, annotations: &[(&str, &str)]) -> Ingress {
    annotated(
        Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web"),
        annotations,
    )
}

fn setup(application: &Backend) -> Setup {
    Setup::new().service("web", &[application.address()])
}

/// Serves `a.example` with `/` and `/other`, and `b.example`. The options are annotations, or
/// settings for all routes.
fn with_login(application: &Backend, options: &[(&str, &str)], is_global: bool) -> Gateway {
    let (annotations, settings) = if is_global {
        (&[][..], options)
    } else {
        (options, &[][..])
    };
    let setting = |setup: Setup, (name, value): &(&str, &str)| {
        setup.setting(&format!("global-{name}: '{value}'"))
    };
    let setup = settings.iter().fold(setup(application), setting).workers(1);
    setup
        .ingress(&ingress("a", annotations).path("Prefix", "/other", "web"))
        .ingress(&ingress("b", annotations))
        .start()
}

fn ask(gateway: &Gateway, host: &str, target: &str, fields: &str) -> Response {
    gateway.client().ask(format!(
        "GET {target} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n"
    ))
}

#[test]
fn password_challenge_has_cors_headers() {
    let application = application();
    let ingress = ingress("a", &PASSWORD).annotation("enable-cors", "true");
    let gateway = setup(&application)
        .manifest(USERS)
        .ingress(&ingress)
        .start();
    let response = ask(&gateway, "a.example", "/", "Origin: https://b.example\r\n");
    assert_eq!(
        (
            response.status,
            response.field("access-control-allow-origin")
        ),
        (401, Some("*"))
    );
}

#[test]
fn satisfy_any_accepts_a_password_or_the_service() {
    let (application, login) = (application(), login());
    let ingress = ingress("a", &PASSWORD)
        .annotation("auth-url", &url(&login))
        .annotation("satisfy", "any");
    let gateway = setup(&application)
        .manifest(USERS)
        .ingress(&ingress)
        .start();
    let statuses = ["", SESSION, "Authorization: Basic YW5uOnNlY3JldA==\r\n"]
        .map(|fields| ask(&gateway, "a.example", "/", fields).status);
    assert_eq!(statuses, [401, 200, 200]);
}

#[test]
fn login_options_apply_as_annotations_and_as_settings() {
    for is_global in [false, true] {
        let (application, login) = (application(), login());
        let options = [
            ("auth-url", &*url(&login)),
            ("auth-method", "POST"),
            ("auth-request-redirect", "/back"),
            ("auth-snippet", "proxy_set_header X-Tenant blue;"),
            ("auth-signin", "https://login.example/"),
            ("auth-signin-redirect-param", "next"),
        ];
        let response = ask(
            &with_login(&application, &options, is_global),
            "a.example",
            "/",
            "",
        );
        let location = "https://login.example/?next=http://a.example%2F";
        assert_eq!(
            (response.status, response.field("location")),
            (302, Some(location)),
            "{is_global}"
        );
        let asked = login.only_request();
        assert_eq!(
            (
                &*asked.method,
                asked.field("x-auth-request-redirect"),
                asked.field("x-tenant")
            ),
            ("POST", Some("/back"), Some("blue"))
        );
    }
}

#[test]
fn the_login_cookie_follows_an_error_only_on_request() {
    let (application, login, cookie) = (application(), login(), Some("session=new"));
    for (is_global, always) in [
        (false, "false"),
        (false, "true"),
        (true, "false"),
        (true, "true"),
    ] {
        let options = [
            ("auth-url", &*url(&login)),
            ("auth-always-set-cookie", always),
        ];
        let gateway = with_login(&application, &options, is_global);
        assert_eq!(
            ask(&gateway, "a.example", "/200", SESSION).field("set-cookie"),
            cookie
        );
        let error = ask(&gateway, "a.example", "/503", SESSION);
        assert_eq!(
            (error.status, error.field("set-cookie")),
            (503, cookie.filter(|_| always == "true"))
        );
    }
}

#[test]
fn a_cached_login_outlasts_the_service_only_on_its_route() {
    for is_global in [false, true] {
        let (application, is_down) = (application(), Arc::new(AtomicBool::new(false)));
        let seen = is_down.clone();
        let login = Backend::on_request(move |_, wire| {
            let status = if seen.load(Ordering::SeqCst) {
                503
            } else {
                200
            };
            let _ = wire.send(format!(
                "HTTP/1.1 {status} Status\r\nContent-Length: 0\r\n\r\n"
            ));
            After::KeepAlive
        });
        let options = [
            ("auth-url", &*url(&login)),
            ("auth-cache-key", "$cookie_session"),
        ];
        let gateway = with_login(&application, &options, is_global);
        let status = |(host, path)| ask(&gateway, host, path, SESSION).status;
        assert_eq!(status(("a.example", "/")), 200);
        is_down.store(true, Ordering::SeqCst);
        assert_eq!(
            [
                ("a.example", "/"),
                ("a.example", "/other"),
                ("b.example", "/")
            ]
            .map(status),
            [200, 500, 500]
        );
    }
}

#[test]
fn an_invalid_login_closes_only_its_own_routes() {
    let application = application();
    let gateway = setup(&application)
        .ingress(&ingress("a", &[("auth-url", "login..example")]))
        .start();
    gateway.write(
        "b.yaml",
        &ingress("b", &[("auth-snippet", "proxy_set_header X-Tenant blue;")]).yaml(),
    );
    eventually("the new Ingress is served", || {
        ask(&gateway, "b.example", "/", "").status == 200
    });
    assert_eq!(ask(&gateway, "a.example", "/", "").status, 503);
    assert_eq!(application.only_request().field("x-tenant"), None);
}

#[test]
fn global_snippet_applies_while_annotations_are_forbidden() {
    let application = application();
    let gateway = setup(&application)
        .setting("allow-snippet-annotations: false")
        .setting("server-snippet: 'more_set_headers \"X-Edge: 1\";'")
        .ingress(&ingress("a", &[]))
        .ingress(&ingress(
            "b",
            &[("server-snippet", "more_set_headers 'X-Own: 1';")],
        ))
        .start();
    for (host, status) in [("a.example", 200), ("b.example", 503)] {
        let response = ask(&gateway, host, "/", "");
        assert_eq!(
            (
                response.status,
                response.field("x-edge"),
                response.field("x-own")
            ),
            (status, Some("1"), None)
        );
    }
}

#[test]
fn error_statuses_are_dynamic_and_belong_to_their_ingress() {
    let (application, pages) = (application(), Backend::echo());
    let with = |name: &str, statuses| {
        let ingress = Ingress::new(name, "a.example").path("Prefix", &format!("/{name}"), "web");
        annotated(
            ingress,
            &[
                ("custom-http-errors", statuses),
                ("default-backend", "pages"),
            ],
        )
        .yaml()
    };
    let setup = setup(&application).service("pages", &[pages.address()]);
    let gateway = setup
        .named("first.yaml", &with("a", "404"))
        .manifest(with("b", "500"))
        .start();
    let replaced = || {
        ["/a/404", "/a/500", "/b/404", "/b/500"]
            .map(|it| ask(&gateway, "a.example", it, "").text() != "app")
    };
    assert_eq!(replaced(), [true, false, false, true]);
    gateway.write("first.yaml", &with("a", "500"));
    eventually("the new statuses apply", || {
        replaced() == [false, true, false, true]
    });
}

#[test]
fn service_without_endpoints_uses_the_default_backend() {
    let pages = Backend::echo();
    let setup = Setup::new()
        .service("web", &[])
        .service("pages", &[pages.address()]);
    let gateway = setup
        .ingress(&ingress("a", &[("default-backend", "pages")]))
        .start();
    assert_eq!(ask(&gateway, "a.example", "/cart", "").text(), "GET /cart");
}

#[test]
fn unmatched_requests_get_404_and_are_logged() {
    let gateway = Setup::new().setting("access-log: true").start();
    for mut client in [gateway.client(), gateway.tls_client("a.example")] {
        for line in ["GET /", "GET /unmatched", "POST /unmatched"] {
            let request =
                format!("{line} HTTP/1.1\r\nHost: a.example\r\nContent-Length: 0\r\n\r\n");
            assert_eq!(client.ask(request).status, 404, "{line}");
        }
    }
    eventually("the requests are logged", || {
        gateway.log().matches("/unmatched").count() == 4
    });
}

#[test]
fn annotations_apply_to_the_default_backend_of_an_ingress() {
    let application = application();
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/a", "web")
        .default_backend("web");
    let gateway = setup(&application)
        .ingress(&ingress.annotation("upstream-vhost", "inner.example"))
        .start();
    assert_eq!(ask(&gateway, "a.example", "/other", "").status, 200);
    assert_eq!(
        application.only_request().field("host"),
        Some("inner.example")
    );
}
