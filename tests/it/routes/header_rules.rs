//! Header fields that routes set: `configuration-snippet` and `custom-headers`.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn ingress(name: &str, annotation: &str, value: &str) -> Ingress {
    let value = value.replace('"', "\\\"");
    Ingress::new(name, &format!("{name}.example"))
        .path("Prefix", "/", "web")
        .annotation(annotation, &value)
}

fn request(gateway: &Gateway, host: &str) -> Response {
    gateway.client().ask(format!(
        "GET /a?b=c HTTP/1.1\r\nHost: {host}\r\nX-Old: 1\r\n\r\n"
    ))
}

#[test]
fn a_snippet_can_set_header_fields() {
    let backend = Backend::answering(
        "HTTP/1.1 200 OK\r\nX-Frame-Options: ALLOWALL\r\nX-Debug-Time: 3\r\nX-Debug-Host: a\r\nContent-Length: 0\r\n\r\n",
        After::KeepAlive,
    );
    let snippet = "more_set_headers \"X-Frame-Options: DENY\"; more_clear_headers 'X-Debug-*'; \
                   add_header X-Asked $request_uri; proxy_set_header X-Tenant blue; proxy_set_header X-Old ''; \
                   proxy_set_header X-Forwarded-Proto https;";
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress("a", "configuration-snippet", snippet))
        .ingress(&ingress("b", "configuration-snippet", "auth_basic x;"))
        .ingress(&ingress(
            "c",
            "configuration-snippet",
            "return 301 https://new.example$request_uri;",
        ))
        .start();
    let response = request(&gateway, "a.example");
    assert_eq!(response.status, 200);
    for (name, value) in [
        ("x-frame-options", Some("DENY")),
        ("x-debug-time", None),
        ("x-debug-host", None),
        ("x-asked", Some("/a?b=c")),
    ] {
        assert_eq!(response.field(name), value, "{name}");
    }
    let seen = backend.only_request();
    assert_eq!(
        (seen.field("x-tenant"), seen.field("x-old")),
        (Some("blue"), None)
    );
    assert_eq!(seen.field("x-forwarded-proto"), Some("https"));

    assert_eq!(request(&gateway, "b.example").status, 503);
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("the directive \\\"auth_basic\\\" is not supported: use the options")
    );
    let moved = request(&gateway, "c.example");
    assert_eq!(
        (moved.status, moved.field("location")),
        (301, Some("https://new.example/a?b=c"))
    );
}

#[test]
fn fields_of_a_config_map_are_in_every_response() {
    let map = "kind: ConfigMap\napiVersion: v1\nmetadata: {name: fields, namespace: default}\ndata:\n  X-Content-Type-Options: nosniff\n";
    let gateway = Setup::new()
        .service("web", &[])
        .manifest(map)
        .ingress(&ingress("a", "custom-headers", "default/fields"))
        .ingress(&ingress("b", "custom-headers", "missing"))
        .start();
    let response = request(&gateway, "a.example");
    assert_eq!(
        (response.status, response.field("x-content-type-options")),
        (503, Some("nosniff"))
    );
    assert_eq!(
        request(&gateway, "b.example").field("x-content-type-options"),
        None
    );
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("ConfigMapNotFound")
    );
}

/// The settings name these headers for all routes.
#[test]
fn fields_for_all_routes_come_from_config_maps() {
    let backend = Backend::echo();
    let map = |name: &str, data: &str| {
        format!(
            "kind: ConfigMap\napiVersion: v1\nmetadata: {{name: {name}, namespace: ingress}}\ndata: {data}\n"
        )
    };
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(map("added", "{X-Frame-Options: DENY, X-Host: $host}"))
        .manifest(map("sent", "{X-Gateway: edge, X-Old: ''}"))
        .setting("add-headers: ingress/added")
        .setting("proxy-set-headers: ingress/sent")
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .ingress(&ingress(
            "b",
            "configuration-snippet",
            "more_set_headers 'X-Frame-Options: SAMEORIGIN';",
        ))
        .start();
    for (host, options) in [("a.example", "DENY"), ("b.example", "SAMEORIGIN")] {
        let response = request(&gateway, host);
        assert_eq!(response.field("x-frame-options"), Some(options));
        assert_eq!(response.field("x-host"), Some(host));
    }
    let seen = &backend.requests()[0];
    assert_eq!(
        (seen.field("x-gateway"), seen.field("x-old")),
        (Some("edge"), None)
    );
}
