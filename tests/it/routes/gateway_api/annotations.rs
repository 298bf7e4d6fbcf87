//! Annotations on routes. `migration` compares more of them with their Ingress counterparts.

use super::*;

#[test]
fn a_route_is_closed_until_its_secret_exists() {
    let web = backend("web");
    let metadata =
        "web, annotations: {portcullis.dev/auth-type: basic, portcullis.dev/auth-secret: users}";
    let gateway = setup(&web)
        .manifest(http_route(metadata, &format!("{{{TO_WEB}}}")))
        .start();
    let status = |fields| {
        gateway
            .client()
            .ask(format!("GET / HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n"))
            .status
    };
    assert_eq!(status(CREDENTIALS), 503);
    assert!(diagnostics(&gateway, "web")[0].starts_with("SecretNotFound"));
    gateway.write("users.yaml", USERS);
    eventually("the route opens", || {
        status(CREDENTIALS) == 200 && diagnostics(&gateway, "web").is_empty()
    });
    assert_eq!(status(""), 401);
}

#[test]
fn annotations_without_effect_name_an_alternative() {
    let web = backend("web");
    let metadata = "web, annotations: {portcullis.dev/canary: 'true', nginx.ingress.kubernetes.io/proxy-read-timeout: '1'}";
    let gateway = setup(&web)
        .manifest(http_route(metadata, &format!("{{{TO_WEB}}}")))
        .start();
    let message = |hint| {
        format!("UnsupportedAnnotation: The annotation has no effect on HTTPRoutes: {hint}.")
    };
    assert_eq!(
        diagnostics(&gateway, "web"),
        [
            "use the prefix portcullis.dev",
            "use weights and header matches"
        ]
        .map(message)
    );
    assert_eq!(get(&mut gateway.client(), "a.example", "/"), "200 web");
}

#[test]
fn global_authentication_applies_to_routes() {
    let web = backend("web");
    let auth = Backend::answering(
        "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n",
        After::KeepAlive,
    );
    let open = "open, annotations: {portcullis.dev/enable-global-auth: 'false'}";
    let gateway = setup(&web)
        .setting("global-auth-url: http://auth.example/check")
        .service("auth", &[auth.address()])
        .manifest(route(
            &open.replace("open", "auth"),
            "auth.example",
            "2026-01-01T00:00:00Z",
            "auth",
        ))
        .manifest(http_route("web", &format!("{{{TO_WEB}}}")))
        .manifest(http_route(
            open,
            &format!("{{matches: [{{path: {{value: /open}}}}], {TO_WEB}}}"),
        ))
        .start();
    assert_eq!(gateway.client().get("a.example", "/").status, 403);
    assert_eq!(gateway.client().get("a.example", "/open").status, 200);
}

#[test]
fn only_an_explicit_setting_buffers_route_requests() {
    for (setting, length) in [
        ("proxy-request-buffering: on", Some("1")),
        (crate::migration::nginx_class::NGINX, None),
    ] {
        let web = backend("web");
        let gateway = setup(&web)
            .setting(setting)
            .manifest(http_route("web", &format!("{{{TO_WEB}}}")))
            .start();
        let chunked = "PUT / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n";
        assert_eq!(gateway.client().ask(chunked).status, 200);
        assert_eq!(web.only_request().field("content-length"), length);
    }
}
