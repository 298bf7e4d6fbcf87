//! `X-Accel-Redirect`, and the other `X-Accel-*` fields.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::http2::post;
use portcullis_testing::message::Response;

use super::{A, NGINX, OWN, PASSWORD, USERS, answering, with_login, with_password};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// A site whose backend for `/` redirects to the path in `X-To`. `/files` has another Ingress.
struct Site {
    app: Backend,
    files: Backend,
}

impl Site {
    fn new() -> Self {
        let app = Backend::on_request(|request, wire| {
            let target = request.field("x-to").unwrap_or_default();
            let response = format!(
                "HTTP/1.1 201 X\r\nX-Accel-Redirect: {target}\r\nX-Accel-Buffering: no\r\nSet-Cookie: a=1\r\n\
                 Content-Disposition: attachment\r\nContent-Type: text/app\r\nX-App: 1\r\nContent-Length: 0\r\n\r\n"
            );
            wire.send(response)
                .map_or(After::Close, |()| After::KeepAlive)
        });
        let fields = "Content-Type: text/file\r\nSet-Cookie: b=2\r\nX-Accel-Expires: 1\r\n";
        Self {
            app,
            files: answering(200, fields, "file"),
        }
    }

    fn setup(
        &self,
        app: impl FnOnce(Ingress) -> Ingress,
        files: impl FnOnce(Ingress) -> Ingress,
    ) -> Setup {
        Setup::new()
            .service("app", &[self.app.address()])
            .service("files", &[self.files.address()])
            .manifest(USERS)
            .ingress(&app(Ingress::new("app", A).path("Prefix", "/", "app")))
            .ingress(&files(
                Ingress::new("files", A).path("Prefix", "/files", "files"),
            ))
    }
}

fn download(gateway: &Gateway, target: &str, fields: &str) -> Response {
    gateway.client().ask(format!(
        "GET /download?a HTTP/1.1\r\nHost: {A}\r\nX-To: {target}\r\n{fields}\r\n"
    ))
}

fn has_accel_field(response: &Response) -> bool {
    response
        .fields
        .0
        .iter()
        .any(|(name, _)| name.starts_with("x-accel"))
}

#[tokio::test]
async fn another_path_of_the_host_responds() {
    let site = Site::new();
    let setup = site.setup(
        |it| it.tls("tls").annotation("ssl-redirect", "false"),
        |it| it.annotation("ssl-redirect", "false"),
    );
    let gateway = setup
        .secret("tls", &Authority::new("test").leaf(&[A]).issue())
        .setting(NGINX)
        .start();
    let mut upload = post(A, "/download");
    upload
        .headers_mut()
        .insert("x-to", "/files/a b?c".parse().unwrap());
    let over_http2 = gateway
        .http2(A)
        .await
        .ask(upload, "body", None)
        .await
        .unwrap();
    for response in [over_http2, download(&gateway, "/files/a b?c", "")] {
        assert_eq!((response.status, response.text().as_str()), (200, "file"));
        assert_eq!(
            response.fields.all("set-cookie").collect::<Vec<_>>(),
            ["a=1", "b=2"]
        );
        assert_eq!(
            response.fields.all("content-type").collect::<Vec<_>>(),
            ["text/file"]
        );
        assert_eq!(
            (
                response.field("content-disposition"),
                response.field("x-app")
            ),
            (Some("attachment"), None)
        );
        assert!(!has_accel_field(&response), "{response:?}");
    }
    for (first, second) in site.app.requests().iter().zip(site.files.requests()) {
        assert_eq!(
            (&*second.method, &*second.target, &*second.body),
            ("GET", "/files/a%20b?c", &[][..])
        );
        for name in [
            "host",
            "x-to",
            "x-request-id",
            "x-forwarded-host",
            "x-original-forwarded-host",
            "x-forwarded-proto",
        ] {
            assert_eq!(first.field(name), second.field(name), "{name}");
        }
    }
    eventually("the log", || {
        gateway.log().matches("reason=accel_redirect").count() == 2
    });

    for (target, status) in [
        ("", 201),
        ("/loop", 500),
        ("/files/../x", 404),
        ("http://b.example/files", 404),
    ] {
        let response = download(&gateway, target, "");
        assert_eq!(
            (response.status, has_accel_field(&response)),
            (status, false),
            "{target}"
        );
    }
    assert_eq!(
        site.app
            .requests()
            .iter()
            .filter(|it| it.target == "/loop")
            .count(),
        10
    );
    assert_eq!(site.files.requests().len(), 2);
}

#[test]
fn an_internal_location_serves_only_redirects() {
    let site = Site::new();
    let snippet =
        "location /hidden/ { internal; proxy_pass http://files.default.svc.cluster.local/; }";
    let gateway = site
        .setup(|it| it.annotation("server-snippet", snippet), |it| it)
        .setting(NGINX)
        .start();
    assert_eq!(gateway.client().get(A, "/hidden/a").status, 404);
    assert_eq!(download(&gateway, "/hidden/a", "").text(), "file");
    assert_eq!(site.files.only_request().target, "/a");
}

#[test]
fn snippets_ignore_the_redirect_and_pass_fields_on() {
    const IGNORE: &str = "proxy_ignore_headers X-Accel-Redirect;";
    let site = Site::new();
    let in_location =
        format!("location /download {{ {IGNORE} proxy_pass http://app.default.svc; }}");
    for (of_server, of_route, status, fields) in [
        ("", IGNORE, 201, &[][..]),
        ("", &in_location, 201, &[]),
        (IGNORE, "proxy_ignore_headers X-Accel-Expires;", 201, &[]),
        (
            IGNORE,
            "proxy_pass_header X-Accel-Redirect;",
            201,
            &["x-accel-redirect"],
        ),
        (
            "proxy_pass_header X-Accel-Buffering;",
            IGNORE,
            201,
            &["x-accel-buffering"],
        ),
        (
            "proxy_pass_header X-Accel-Expires;",
            "proxy_pass_header X-Accel-Redirect;",
            200,
            &["x-accel-expires"],
        ),
    ] {
        let app = |it: Ingress| {
            it.annotation("server-snippet", of_server)
                .annotation("configuration-snippet", of_route)
        };
        let response = download(
            &site.setup(app, |it| it).setting(NGINX).start(),
            "/files/a",
            "",
        );
        let names = response.fields.0.iter().map(|(name, _)| name.as_str());
        let names: Vec<_> = names.filter(|name| name.starts_with("x-accel")).collect();
        assert_eq!(
            (response.status, &names[..]),
            (status, fields),
            "{of_server} {of_route}"
        );
    }
    assert_eq!(site.files.requests().len(), 1);
}

#[test]
fn other_classes_forward_the_fields() {
    let site = Site::new();
    let response = download(
        &site.setup(|it| it, |it| it).setting(OWN).start(),
        "/files/a",
        "",
    );
    assert_eq!(
        (response.status, response.field("x-accel-redirect")),
        (201, Some("/files/a"))
    );
}

#[test]
fn target_access_rules_read_the_client_request() {
    let site = Site::new();
    let forging = format!(
        "more_set_input_headers '{}'; proxy_set_header X-Key secret;",
        PASSWORD.trim()
    );
    let login = answering(200, "X-User: ann\r\n", "");
    let app = |it| with_login(it, &login).annotation("configuration-snippet", &forging);
    let gateway = site.setup(app, with_password).setting(NGINX).start();

    let denied = download(&gateway, "/files/a", "");
    assert_eq!(
        (denied.status, denied.field("content-disposition")),
        (401, None)
    );
    assert_eq!(download(&gateway, "/files/a", PASSWORD).text(), "file");
    let request = site.files.only_request();
    assert_eq!(
        [request.field("x-key"), request.field("x-user")],
        [None, None]
    );
}

#[test]
fn the_target_sees_the_address_that_a_trusted_proxy_reports() {
    let (site, login) = (Site::new(), answering(200, "", ""));
    let files = |it| with_login(it, &login).annotation("whitelist-source-range", "192.0.2.0/24");
    let setup = site.setup(|it| it, files).setting(NGINX);
    let gateway = setup
        .setting("use-forwarded-headers: true")
        .setting("proxy-real-ip-cidr: 127.0.0.0/8")
        .start();
    for (client, status) in [("192.0.2.1", 200), ("198.51.100.1", 403)] {
        assert_eq!(
            download(
                &gateway,
                "/files/a",
                &format!("X-Forwarded-For: {client}\r\n")
            )
            .status,
            status
        );
    }
    assert_eq!(
        site.files.only_request().field("x-real-ip"),
        Some("192.0.2.1")
    );
    assert_eq!(
        login.only_request().field("x-original-url"),
        Some("http://a.example/files/a")
    );
}

#[test]
fn the_limits_of_an_ingress_count_a_request_once() {
    let site = Site::new();
    let app = |it: Ingress| {
        let limited = it
            .annotation("limit-connections", "1")
            .annotation("limit-rpm", "1");
        limited
            .annotation("limit-burst-multiplier", "1")
            .path("Prefix", "/own", "files")
    };
    let gateway = site.setup(app, |it| it).setting(NGINX).start();
    let mut connection = gateway.client();
    for _ in 0..2 {
        let request = format!("GET / HTTP/1.1\r\nHost: {A}\r\nX-To: /own/a\r\n\r\n");
        assert_eq!(connection.ask(request).text(), "file");
    }
}

#[test]
fn an_authentication_service_that_redirects_admits_no_one() {
    let site = Site::new();
    let files = |it: Ingress| it.annotation("auth-url", "http://$host/check");
    let gateway = site.setup(|it| it, files).setting(NGINX).start();
    let request = format!("GET /files/a HTTP/1.1\r\nHost: {A}\r\nX-To: /deny\r\n\r\n");
    assert_eq!(gateway.client().ask(request).status, 500);
    assert!(site.files.requests().is_empty());
}
