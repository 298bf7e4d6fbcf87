//! Error pages: `custom-http-errors` and the default backend.

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Returns a backend that responds with the status in the path, and a body that must not reach the
/// client.
fn failing() -> Backend {
    Backend::on_request(|request, wire| {
        let status = request
            .target
            .trim_start_matches('/')
            .split('?')
            .next()
            .unwrap_or_default();
        let fields = "X-Debug: trace\r\nWWW-Authenticate: Basic\r\nContent-Length: 6\r\n";
        let body = if request.method == "HEAD" {
            ""
        } else {
            "secret"
        };
        let _ = wire.send(format!("HTTP/1.1 {status} Status\r\n{fields}\r\n{body}"));
        After::KeepAlive
    })
}

/// Returns a backend that responds with the status in `X-Code`, or 404.
fn pages() -> Backend {
    Backend::on_request(|request, wire| {
        let status = request.field("x-code").unwrap_or("404").to_owned();
        let body = if request.method == "HEAD" {
            ""
        } else {
            "sorry"
        };
        let head =
            format!("HTTP/1.1 {status} Sorry\r\nX-Page: {status}\r\nContent-Length: 5\r\n\r\n");
        let _ = wire.send(head + body);
        After::KeepAlive
    })
}

fn ingress(name: &str, annotations: &[(&str, &str)]) -> Ingress {
    let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
    annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    })
}

fn get(gateway: &Gateway, host: &str, target: &str) -> (u16, String) {
    let response = gateway.client().get(host, target);
    (response.status, response.text())
}

fn page(status: u16) -> (u16, String) {
    (status, "sorry".into())
}

#[test]
fn the_default_backend_replaces_error_responses() {
    let (backend, pages) = (failing(), pages());
    let annotations = [
        ("custom-http-errors", "404, 401,503"),
        ("default-backend", "pages"),
    ];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("pages", &[pages.address()])
        .ingress(&ingress("a", &annotations))
        .start();
    let mut client = gateway.client();
    let mut ask = |request: &str| -> Response { client.ask(request) };
    let sent = "POST /404?a=b HTTP/1.1\r\nHost: a.example\r\nAccept: application/json\r\nX-Request-ID: one\r\n\
                X-Code: 200\r\nX-Service-Name: forged\r\nContent-Type: text/plain\r\nContent-Length: 2\r\n\r\nhi";
    let response = ask(sent);
    assert_eq!((response.status, response.text().as_str()), (404, "sorry"));
    assert_eq!(
        (response.field("x-page"), response.field("x-debug")),
        (Some("404"), None)
    );
    let subrequest = pages.only_request();
    assert_eq!(
        (
            &*subrequest.method,
            &*subrequest.target,
            subrequest.body.len()
        ),
        ("POST", "/?a=b", 0)
    );
    for (name, value) in [
        ("x-code", "404"),
        ("x-format", "application/json"),
        ("x-original-uri", "/404?a=b"),
        ("x-namespace", "default"),
        ("x-ingress-name", "a"),
        ("x-service-name", "web"),
        ("x-service-port", "80"),
        ("x-request-id", "one"),
        ("x-forwarded-for", "127.0.0.1"),
        ("host", "a.example"),
    ] {
        assert_eq!(subrequest.field(name), Some(value), "{name}");
    }
    assert_eq!(subrequest.field("content-type"), None);

    let head = ask("HEAD /503 HTTP/1.1\r\nHost: a.example\r\n\r\n");
    assert_eq!((head.status, head.field("x-page")), (503, Some("503")));
    let unauthorized = ask("GET /401 HTTP/1.1\r\nHost: a.example\r\n\r\n");
    assert_eq!(
        (
            unauthorized.field("x-page"),
            unauthorized.field("www-authenticate")
        ),
        (Some("401"), Some("Basic"))
    );
    let other = ask("GET /500 HTTP/1.1\r\nHost: a.example\r\n\r\n");
    assert_eq!((other.status, other.text().as_str()), (500, "secret"));
    assert_eq!(
        (backend.connections(), pages.connections()),
        (1, 1),
        "connections are reused"
    );
}

#[test]
fn the_default_backend_replaces_errors_of_the_gateway() {
    let (backend, pages) = (failing(), pages());
    let errors = ("custom-http-errors", "403,404,413,502");
    let own = [
        errors,
        ("default-backend", "pages"),
        ("disable-proxy-intercept-errors", "true"),
    ];
    let denied = [
        errors,
        ("default-backend", "pages"),
        ("denylist-source-range", "127.0.0.1"),
    ];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("down", &[refusing_address()])
        .service("pages", &[pages.address()])
        .ingress(&ingress("a", &own).path("Prefix", "/down", "down"))
        .ingress(&ingress("b", &denied))
        .start();
    assert_eq!(get(&gateway, "a.example", "/down"), page(502));
    assert_eq!(
        get(&gateway, "a.example", "/404"),
        (404, "secret".into()),
        "the response of the backend stays"
    );
    assert_eq!(get(&gateway, "b.example", "/200"), page(403));
    let large = "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 99999999\r\n\r\n";
    let refused = gateway.client().ask(large);
    assert_eq!((refused.status, refused.text().as_str()), (413, "sorry"));
    let grpc = "POST /down HTTP/1.1\r\nHost: a.example\r\nContent-Type: application/grpc\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(gateway.client().ask(grpc).field("grpc-status"), Some("14"));
}

#[test]
fn responds_itself_without_a_default_backend() {
    let backend = failing();
    let protected = [
        ("custom-http-errors", "403"),
        ("default-backend", "web"),
        ("denylist-source-range", "127.0.0.1"),
    ];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("down", &[refusing_address()])
        .ingress(&ingress("a", &[("custom-http-errors", "404")]))
        .ingress(&ingress(
            "b",
            &[("custom-http-errors", "404"), ("default-backend", "down")],
        ))
        .ingress(&ingress(
            "c",
            &[
                ("custom-http-errors", "503"),
                ("denylist-source-range", "nowhere"),
            ],
        ))
        .ingress(&ingress("d", &protected))
        .start();
    for host in ["a.example", "b.example"] {
        let (status, text) = get(&gateway, host, "/404");
        assert_eq!(
            (status, &*text),
            (404, "404 Not Found: the backend responded with an error\n"),
            "{host}"
        );
    }
    let (status, text) = get(&gateway, "c.example", "/");
    assert!(
        status == 503 && text.contains("denylist-source-range"),
        "{text}"
    );
    assert_eq!(get(&gateway, "d.example", "/").0, 403);
    assert!(
        !backend.lines().contains(&"GET /".to_owned()),
        "denied requests do not reach the backend"
    );
}

#[test]
fn guarded_backend_renders_no_page_for_a_denied_client() {
    let (app, api, pages) = (Backend::echo(), failing(), pages());
    let office = ("allowlist-source-range", "192.0.2.0/24");
    let closed = ("allowlist-source-range", "nowhere");
    let errors = ("custom-http-errors", "403,404,503");
    let by_app = [errors, ("default-backend", "web")];
    let of_api = |name: &str, host: &str, annotations: &[(&str, &str)]| {
        let ingress = Ingress::new(name, host).path("Prefix", "/404", "api");
        annotations.iter().fold(ingress, |ingress, (name, value)| {
            ingress.annotation(name, value)
        })
    };
    let two_hosts = ingress("hosts", &[&by_app[..], &[office]].concat()).yaml()
        + "  - {host: other.example, http: {paths: [{pathType: Prefix, path: /, \
           backend: {service: {name: api, port: {number: 80}}}}]}}\n";
    let gateway = Setup::new()
        .service("web", &[app.address()])
        .service("api", &[api.address()])
        .service("pages", &[pages.address()])
        .ingress(
            &ingress("paths", &[&by_app[..], &[office]].concat()).path("Prefix", "/404", "api"),
        )
        .ingress(&ingress("closed", &[&by_app[..], &[closed]].concat()))
        .manifest(two_hosts)
        .ingress(&ingress("sibling", &[office]))
        .ingress(&of_api("sibling-api", "sibling.example", &by_app))
        .ingress(&ingress("snippet", &[("server-snippet", "deny all;")]))
        .ingress(&of_api("snippet-api", "snippet.example", &by_app))
        .ingress(&ingress(
            "apart",
            &[errors, ("default-backend", "pages"), closed],
        ))
        .ingress(&ingress(
            "public",
            &[(
                "configuration-snippet",
                "deny 192.0.2.1; if ($arg_a) { return 403; }",
            )],
        ))
        .ingress(&of_api(
            "public-api",
            "public.example",
            &[&by_app[..], &[office]].concat(),
        ))
        .start();
    for (name, status) in [
        ("paths", 403),
        ("closed", 503),
        ("other", 403),
        ("sibling", 404),
        ("snippet", 403),
    ] {
        assert_eq!(
            get(&gateway, &format!("{name}.example"), "/404").0,
            status,
            "{name}"
        );
    }
    assert_eq!(app.connections(), 0);
    assert_eq!(get(&gateway, "apart.example", "/"), page(503));
    assert_eq!(
        get(&gateway, "public.example", "/404"),
        (200, "GET /".into())
    );
}

#[test]
fn discards_large_error_responses() {
    let endless = Backend::on_request(|request, wire| {
        let _ =
            wire.send("HTTP/1.1 500 Error\r\nTransfer-Encoding: chunked\r\n\r\n6\r\nsecret\r\n");
        if request.target == "/large" {
            let chunk = format!("10000\r\n{}\r\n", "x".repeat(0x10000));
            while wire.send(&chunk).is_ok() {}
        } else {
            let _ = wire.fill();
        }
        After::Close
    });
    let pages = pages();
    let annotations = [("custom-http-errors", "500"), ("default-backend", "pages")];
    let gateway = Setup::new()
        .service("web", &[endless.address()])
        .service("pages", &[pages.address()])
        .ingress(&ingress("a", &annotations))
        .start();
    assert_eq!(get(&gateway, "a.example", "/large"), page(500));
    assert_eq!(get(&gateway, "a.example", "/endless"), page(500));
}

#[test]
fn the_default_backend_can_be_a_setting() {
    let (backend, pages) = (failing(), pages());
    let other = Backend::echo();
    let gateway = Setup::new()
        .setting("default-backend-service: default/pages")
        .setting("custom-http-errors: \"404,503\"")
        .service("web", &[backend.address()])
        .service("pages", &[pages.address()])
        .service("other", &[other.address()])
        .ingress(&ingress("a", &[("default-backend", "other")]))
        .ingress(&Ingress::new("b", "b.example").path("Prefix", "/b", "web"))
        .ingress(&ingress(
            "c",
            &[("custom-http-errors", "500"), ("default-backend", "other")],
        ))
        .start();
    assert_eq!(get(&gateway, "a.example", "/404"), page(404));
    assert_eq!(get(&gateway, "a.example", "/500"), (500, "secret".into()));
    assert_eq!(
        get(&gateway, "c.example", "/404"),
        (404, "secret".into()),
        "the annotation overrides the setting"
    );
    assert_eq!(get(&gateway, "c.example", "/500"), (200, "GET /".into()));
    pages
        .requests()
        .iter()
        .for_each(|request| assert_eq!(request.target, "/"));
    for (host, path) in [("unknown.example", "/x"), ("b.example", "/x")] {
        assert_eq!(get(&gateway, host, path), page(404));
        assert!(
            pages.lines().contains(&"GET /x".to_owned()),
            "it gets the request itself"
        );
    }
}

#[test]
fn guarded_app_renders_no_page_for_an_open_route() {
    let (app, api) = (Backend::echo(), failing());
    let open = Ingress::new("api", "a.example")
        .path("Prefix", "/404", "api")
        .annotation("custom-http-errors", "404")
        .annotation("default-backend", "web");
    let gateway = Setup::new()
        .service("web", &[app.address()])
        .service("api", &[api.address()])
        .ingress(&ingress("a", &[("auth-url", "http://api.default.svc/401")]))
        .ingress(&open)
        .start();

    assert_eq!(get(&gateway, "a.example", "/").0, 401);
    assert_eq!(get(&gateway, "a.example", "/404").0, 404);
    assert_eq!(app.connections(), 0);
}
