//! External authentication: `auth-url` and related annotations.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Returns a service that allows the cookie `session=good`, denies `session=other`, and treats
/// other requests as unauthenticated.
fn service() -> Backend {
    Backend::on_request(|request, wire| {
        let cookie = request.field("cookie").unwrap_or_default().to_owned();
        let answer = match &*cookie {
            "session=good" => "202 Accepted\r\nX-User: ann\r\nSet-Cookie: session=longer",
            "session=other" => "403 Forbidden",
            "session=broken" => "404 Not Found",
            _ => "401 Unauthorized\r\nWWW-Authenticate: Bearer\r\nSet-Cookie: csrf=1",
        };
        let _ = wire.send(format!("HTTP/1.1 {answer}\r\nContent-Length: 2\r\n\r\nhi"));
        After::KeepAlive
    })
}

fn ingress(name: &str, annotations: &[(&str, &str)]) -> Ingress {
    let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
    annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    })
}

fn request(gateway: &Gateway, host: &str, target: &str, fields: &str) -> Response {
    gateway.client().ask(format!(
        "GET {target} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n"
    ))
}

#[test]
fn the_service_allows_requests_and_adds_headers() {
    let (backend, auth) = (Backend::echo(), service());
    let url = format!("http://{}/verify", auth.address());
    let annotations = [
        ("auth-url", &*url),
        ("auth-response-headers", "X-User, X-Email"),
    ];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress("a", &annotations))
        .start();
    let fields = "Cookie: session=good\r\nX-User: mallory\r\nX-Email: m@x.test\r\n";
    let allowed = request(&gateway, "a.example", "/cart?x=1", fields);
    assert_eq!(
        (allowed.status, allowed.field("set-cookie")),
        (200, Some("session=longer"))
    );
    let seen = backend.only_request();
    assert_eq!(
        (seen.field("x-user"), seen.field("x-email")),
        (Some("ann"), None)
    );

    let subrequest = auth.only_request();
    assert_eq!(
        (subrequest.method.as_str(), subrequest.target.as_str()),
        ("GET", "/verify")
    );
    for (name, value) in [
        ("host", auth.address().to_string()),
        ("x-original-url", "http://a.example/cart?x=1".into()),
        ("x-original-method", "GET".into()),
        ("x-auth-request-redirect", "/cart?x=1".into()),
        ("x-real-ip", "127.0.0.1".into()),
        ("x-forwarded-host", "a.example".into()),
        ("cookie", "session=good".into()),
    ] {
        assert_eq!(subrequest.field(name), Some(&*value), "{name}");
    }

    let unknown = request(&gateway, "a.example", "/", "");
    assert_eq!(
        (unknown.status, unknown.field("www-authenticate")),
        (401, Some("Bearer"))
    );
    assert_eq!(unknown.field("set-cookie"), None);
    assert_eq!(
        request(&gateway, "a.example", "/", "Cookie: session=other\r\n").status,
        403
    );
    assert_eq!(
        request(&gateway, "a.example", "/", "Cookie: session=broken\r\n").status,
        500
    );
    assert_eq!(
        backend.requests().len(),
        1,
        "nothing else reaches the backend"
    );
    assert_eq!(
        auth.connections(),
        1,
        "connections to the service are reused"
    );
}

#[test]
fn the_service_gets_no_request_body() {
    let (backend, auth) = (Backend::echo(), service());
    let url = format!("http://{}/", auth.address());
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress(
            "a",
            &[("auth-url", &url), ("auth-method", "HEAD")],
        ))
        .start();
    let post = "POST / HTTP/1.1\r\nHost: a.example\r\nCookie: session=good\r\nContent-Length: 5\r\n\r\nhello";
    assert_eq!(gateway.client().ask(post).text(), "hello");
    let subrequest = auth.only_request();
    assert_eq!(
        (
            subrequest.method.as_str(),
            subrequest.body.len(),
            subrequest.field("content-length")
        ),
        ("HEAD", 0, None)
    );
    assert_eq!(subrequest.field("x-original-method"), Some("POST"));
}

#[test]
fn redirects_to_the_sign_in_page() {
    let (backend, auth) = (Backend::echo(), service());
    let url = format!("http://{}/", auth.address());
    let sign_in =
        |page: &'static str| [("auth-url", url.clone()), ("auth-signin", page.to_owned())];
    let with = |name: &str, page| {
        sign_in(page)
            .iter()
            .fold(ingress(name, &[]), |ingress, (name, value)| {
                ingress.annotation(name, value)
            })
    };
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&with("a", "https://login.example/start"))
        .ingress(&with(
            "b",
            "https://$host/oauth2/start?rd=$escaped_request_uri",
        ))
        .ingress(&with("c", "/start?rd=$escaped_request_uri"))
        .start();
    let led = |host: &str| {
        let response = request(&gateway, host, "/a?b=c", "");
        assert_eq!(
            (response.status, response.field("set-cookie")),
            (302, Some("csrf=1"))
        );
        response.field("location").unwrap().to_owned()
    };
    assert_eq!(
        led("a.example"),
        "https://login.example/start?rd=http://a.example%2Fa%3Fb%3Dc"
    );
    assert_eq!(led("c.example"), "http://c.example/start?rd=%2Fa%3Fb%3Dc");
    assert_eq!(
        led("b.example"),
        "https://b.example/oauth2/start?rd=%2Fa%3Fb%3Dc"
    );
}

#[test]
fn connects_to_cluster_services_and_own_hosts_directly() {
    let (backend, auth) = (Backend::echo(), service());
    let port = 4180;
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("proxy", &[auth.address()])
        .ingress(&ingress(
            "own",
            &[("auth-url", "https://$host/oauth2/auth")],
        ))
        .ingress(&Ingress::new("oauth", "own.example").path("Prefix", "/oauth2", "proxy"))
        .ingress(&ingress(
            "named",
            &[("auth-url", "http://proxy.default.svc.cluster.local/auth")],
        ))
        .ingress(&ingress(
            "away",
            &[(
                "auth-url",
                &format!("http://proxy.other.svc.cluster.local:{port}/"),
            )],
        ))
        .start();
    let good = "Cookie: session=good\r\n";
    assert_eq!(request(&gateway, "own.example", "/", good).status, 200);
    assert_eq!(request(&gateway, "named.example", "/", good).status, 200);
    assert_eq!(auth.lines(), ["GET /oauth2/auth", "GET /auth"]);
    assert_eq!(request(&gateway, "own.example", "/", "").status, 401);
    assert_eq!(
        request(&gateway, "own.example", "/oauth2/start", "").status,
        401,
        "served, not authenticated"
    );
    // Neither the Service nor the DNS name exists.
    assert_eq!(request(&gateway, "away.example", "/", good).status, 500);
}

#[test]
fn caches_responses_by_key_and_status() {
    let (backend, auth) = (Backend::echo(), crate::guards::subrequests::login());
    let url = format!("http://{}/oauth2/auth", auth.address());
    let cached = [
        ("auth-url", &*url),
        ("auth-cache-key", "$cookie_session"),
        ("auth-cache-duration", "200 1h"),
    ];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress("a", &cached))
        .workers(1)
        .start();
    for _ in 0..3 {
        assert_eq!(
            request(&gateway, "a.example", "/", "Cookie: session=good\r\n").status,
            200
        );
    }
    assert_eq!(auth.requests().len(), 1);
    for _ in 0..2 {
        assert_eq!(
            request(&gateway, "a.example", "/", "Cookie: session=other\r\n").status,
            401
        );
    }
    assert_eq!(auth.requests().len(), 3, "this status is not cached");
}

#[test]
fn adds_headers_from_a_config_map() {
    let (backend, auth) = (Backend::echo(), service());
    let url = format!("http://{}/", auth.address());
    let map = "kind: ConfigMap\napiVersion: v1\nmetadata: {name: fields, namespace: default}\ndata:\n  X-Tenant: blue\n  X-Asked: $host$request_uri\n";
    let annotations = [
        ("auth-url", &*url),
        ("auth-proxy-set-headers", "default/fields"),
    ];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(map)
        .ingress(&ingress("a", &annotations))
        .ingress(&ingress(
            "b",
            &[("auth-url", &*url), ("auth-proxy-set-headers", "missing")],
        ))
        .start();
    assert_eq!(
        request(&gateway, "a.example", "/x", "Cookie: session=good\r\n").status,
        200
    );
    let subrequest = auth.only_request();
    assert_eq!(
        (subrequest.field("x-tenant"), subrequest.field("x-asked")),
        (Some("blue"), Some("a.example/x"))
    );
    assert_eq!(
        request(&gateway, "b.example", "/", "Cookie: session=good\r\n").status,
        503
    );
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("ConfigMapNotFound")
    );
}

#[test]
fn satisfy_any_accepts_an_allowed_address() {
    let (backend, auth) = (Backend::echo(), service());
    let url = format!("http://{}/", auth.address());
    let with = |name: &str, list| {
        let annotations = [
            ("auth-url", &*url),
            ("satisfy", "any"),
            ("whitelist-source-range", list),
        ];
        ingress(name, &annotations)
    };
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&with("a", "127.0.0.0/8"))
        .ingress(&with("b", "192.0.2.0/24"))
        .start();
    assert_eq!(request(&gateway, "a.example", "/", "").status, 200);
    assert_eq!(request(&gateway, "b.example", "/", "").status, 401);
    assert_eq!(
        request(&gateway, "b.example", "/", "Cookie: session=good\r\n").status,
        200
    );
}

#[test]
fn global_authentication_covers_the_default_backend() {
    let (backend, auth) = (Backend::echo(), service());
    for (like_nginx, of_unknown_host) in [(false, 401), (true, 200)] {
        let gateway = Setup::new()
            .service("web", &[backend.address()])
            .setting(&format!("ingress-nginx-behavior: {like_nginx}"))
            .setting(&format!("global-auth-url: http://{}/all", auth.address()))
            .setting("default-backend-service: default/web")
            .ingress(&Ingress::new("a", "a.example").path("Prefix", "/app", "web"))
            .start();

        let statuses = |fields| {
            ["a.example", "unknown.example"].map(|host| request(&gateway, host, "/", fields).status)
        };
        assert_eq!(statuses(""), [401, of_unknown_host]);
        assert_eq!(statuses("Cookie: session=good\r\n"), [200, 200]);
    }
}

#[test]
fn global_authentication_applies_unless_a_route_disables_it() {
    let (backend, auth) = (Backend::echo(), service());
    let snippet =
        "auth_request_set $user $upstream_http_x_user; proxy_set_header X-Remote-User $user;";
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .setting(&format!("global-auth-url: http://{}/all", auth.address()))
        .setting("global-auth-signin: https://login.example/")
        .setting("global-auth-response-headers: X-User")
        .setting("no-auth-locations: /public")
        .ingress(
            &ingress("a", &[("configuration-snippet", snippet)]).path("Prefix", "/public", "web"),
        )
        .ingress(&ingress("b", &[("enable-global-auth", "false")]))
        .start();
    let status = |host, target, fields| request(&gateway, host, target, fields).status;
    assert_eq!(status("a.example", "/", ""), 302);
    assert_eq!(
        (
            status("a.example", "/public/x", ""),
            status("b.example", "/", "")
        ),
        (200, 200)
    );
    assert_eq!(
        status(
            "a.example",
            "/",
            "Cookie: session=good\r\nX-Remote-User: mallory\r\n"
        ),
        200
    );
    let requests = backend.requests();
    let seen = requests.last().unwrap();
    assert_eq!(
        (seen.field("x-user"), seen.field("x-remote-user")),
        (Some("ann"), Some("ann"))
    );
    assert_eq!(auth.lines(), ["GET /all", "GET /all"]);
}

#[test]
fn a_redirect_of_the_service_reaches_the_visitor_except_as_ingress_nginx() {
    let backend = Backend::echo();
    for (is_nginx, status, location, uri, method) in [
        (
            false,
            303,
            Some("https://id.example/"),
            Some("/admin?a=b"),
            Some("DELETE"),
        ),
        (true, 500, None, None, None),
    ] {
        let answer = "HTTP/1.1 303 See Other\r\nLocation: https://id.example/\r\nSet-Cookie: csrf=1\r\nContent-Length: 0\r\n\r\n";
        let auth = Backend::answering(answer, After::KeepAlive);
        let gateway = Setup::new()
            .setting(&format!("ingress-nginx-behavior: {is_nginx}"))
            .service("web", &[backend.address()])
            .ingress(&ingress(
                "a",
                &[("auth-url", &format!("http://{}/", auth.address()))],
            ))
            .start();

        let head = "DELETE /public/../admin?a=b HTTP/1.1\r\nHost: a.example\r\nX-Forwarded-Uri: /public\r\n\r\n";
        let response = gateway.client().ask(head);
        assert_eq!(
            (response.status, response.field("location")),
            (status, location)
        );
        assert_eq!(response.field("set-cookie").is_some(), !is_nginx);
        let check = auth.only_request();
        assert_eq!(
            (
                check.field("x-forwarded-uri"),
                check.field("x-forwarded-method")
            ),
            (uri, method)
        );
    }
    assert_eq!(backend.connections(), 0);
}

#[test]
fn a_cached_decision_is_not_made_for_one_path() {
    let (backend, auth) = (Backend::echo(), service());
    let url = format!("http://{}/", auth.address());
    let annotations = [("auth-url", &*url), ("auth-cache-key", "$http_cookie")];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress("a", &annotations))
        .start();

    request(
        &gateway,
        "a.example",
        "/public",
        "Cookie: a=b\r\nX-Forwarded-Uri: /public\r\n",
    );
    assert_eq!(auth.only_request().field("x-forwarded-uri"), None);
}
