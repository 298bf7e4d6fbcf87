//! `server-snippet` and `configuration-snippet`: answers, rewrites and access rules.

mod bodies;
mod definitions;
mod geoip;
mod locations;
mod rewrites;
mod tls;
mod variables;

use portcullis_testing::backend::Backend;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn ingress(name: &str, annotation: &str, snippet: &str) -> Ingress {
    let snippet = snippet.replace('\\', "\\\\").replace('"', "\\\"");
    Ingress::new(name, &format!("{name}.example"))
        .path("Prefix", "/", "web")
        .annotation(annotation, &snippet)
}

fn serve(backend: &Backend, ingress: Ingress) -> Setup {
    Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress)
}

/// Returns the status, and the body or a redirect's location.
fn answer(gateway: &Gateway, host: &str, path: &str, fields: &str) -> (u16, String) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n");
    let response = gateway.client().ask(request);
    let location = response.field("location").map(str::to_owned);
    (
        response.status,
        location.unwrap_or_else(|| response.text().to_owned()),
    )
}

#[test]
fn the_snippet_of_a_server_answers_for_all_its_routes() {
    let backend = Backend::echo();
    let snippet = "location = /healthz { return 200 \"ok\"; } location ~* ^/actuator { deny all; return 403; } \
                   if ($http_user_agent ~* \"(scrapy|python-requests)\") { return 403; } \
                   add_header X-Content-Type-Options nosniff always; rewrite ^/old/(.*)$ /new/$1 last;";
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress("a", "server-snippet", snippet))
        .ingress(&Ingress::new("more", "a.example").path("Prefix", "/more", "web"))
        .start();
    let status = |path, fields| answer(&gateway, "a.example", path, fields).0;
    assert_eq!(
        answer(&gateway, "a.example", "/healthz", ""),
        (200, "ok".into())
    );
    assert_eq!(status("/Actuator/env", ""), 403);
    assert_eq!(status("/more", "User-Agent: Scrapy/2\r\n"), 403);
    assert_eq!((status("/more", ""), status("/old/a?b", "")), (200, 200));
    assert_eq!(backend.requests().last().unwrap().target, "/new/a?b");
    let response = gateway.client().get("a.example", "/");
    assert_eq!(response.field("x-content-type-options"), Some("nosniff"));
}

#[test]
fn server_variable_controls_a_route() {
    let backend = Backend::echo();
    let server = "set $closed 0; set $market eu; if ($http_x_preview != yes) { set $closed 1; } \
                  if ($http_cf_ipcountry = US) { set $market us; }";
    let route = "if ($closed) { return 503; } proxy_set_header X-Market $market;";
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress("a", "server-snippet", server).annotation("configuration-snippet", route))
        .start();
    assert_eq!(answer(&gateway, "a.example", "/", "").0, 503);
    assert_eq!(
        answer(
            &gateway,
            "a.example",
            "/",
            "X-Preview: yes\r\nCF-IPCountry: US\r\n"
        )
        .0,
        200
    );
    assert_eq!(backend.only_request().field("x-market"), Some("us"));
}

#[test]
fn snippets_of_routes_redirect_rewrite_and_deny() {
    let backend = Backend::echo();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress(
            "a",
            "configuration-snippet",
            "rewrite ^/archive/(.*)$ /posts/$1 permanent;",
        ))
        .ingress(&ingress(
            "b",
            "configuration-snippet",
            "rewrite ^/api/(.*)$ /$1 break;",
        ))
        .ingress(&ingress(
            "c",
            "configuration-snippet",
            "allow 192.0.2.0/24; deny all;",
        ))
        .ingress(&ingress(
            "d",
            "configuration-snippet",
            "if ($request_method = OPTIONS) { add_header X-A b; return 204; }",
        ))
        .start();
    assert_eq!(
        answer(&gateway, "a.example", "/archive/x?y", ""),
        (301, "http://a.example/posts/x?y".into())
    );
    assert_eq!(answer(&gateway, "a.example", "/posts", "").0, 200);
    assert_eq!(answer(&gateway, "b.example", "/api/x?y", "").0, 200);
    assert_eq!(backend.requests().last().unwrap().target, "/x?y");
    assert_eq!(answer(&gateway, "b.example", "/api/../../x", "").0, 200);
    assert_eq!(answer(&gateway, "c.example", "/", "").0, 403);
    let response = gateway
        .client()
        .ask("OPTIONS / HTTP/1.1\r\nHost: d.example\r\n\r\n");
    assert_eq!((response.status, response.field("x-a")), (204, Some("b")));
}

#[test]
fn the_settings_have_snippets_for_all_hosts_and_routes() {
    let backend = Backend::echo();
    let gateway = Gateway::with(
        &backend,
        &[
            "server-snippet: 'location /private { deny all; }'",
            "location-snippet: 'proxy_set_header X-Edge 1;'",
        ],
    );
    assert_eq!(answer(&gateway, "a.example", "/private/x", "").0, 403);
    assert_eq!(answer(&gateway, "a.example", "/", "").0, 200);
    assert_eq!(backend.only_request().field("x-edge"), Some("1"));
}

#[test]
fn limits_of_a_route_are_its_own() {
    let backend = Backend::echo();
    let gateway = serve(
        &backend,
        ingress(
            "a",
            "configuration-snippet",
            "client_max_body_size 2; charset utf-8;",
        ),
    )
    .ingress(&ingress(
        "b",
        "server-snippet",
        "client_max_body_size 2; server_tokens off;",
    ))
    .start();
    let status = |host| {
        gateway
            .client()
            .ask(format!(
                "POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: 3\r\n\r\nabc"
            ))
            .status
    };
    assert_eq!((status("a.example"), status("b.example")), (413, 200));
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("have no effect: charset.")
    );
}
