//! Snippets that choose the backend. `tests/oracle` compares their paths and headers with nginx's.

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use super::{answer, ingress, serve};
use crate::fixtures::manifests::{Ingress, service};

const OPEN: &str = "location /open/ { proxy_pass http://other.default.svc; }";

#[test]
fn the_name_of_the_upstream_selects_a_service() {
    let (web, other) = (Backend::echo(), Backend::echo());
    let select = "set $proxy_upstream_name default-other-80;";
    let route =
        format!("if ($arg_other) {{ {select} }} proxy_set_header X-To $proxy_upstream_name;");
    let server = format!("location /own {{ {select} proxy_pass http://upstream_balancer; }}");
    let gateway = serve(
        &web,
        ingress("a", "configuration-snippet", &route).annotation("server-snippet", &server),
    )
    .service("other", &[other.address()])
    .start();
    for path in ["/", "/?other=1", "/own"] {
        assert_eq!(answer(&gateway, "a.example", path, "").0, 200, "{path}");
    }
    assert_eq!(web.only_request().field("x-to"), Some("default-web-80"));
    assert_eq!(
        other
            .requests()
            .iter()
            .map(|it| &*it.target)
            .collect::<Vec<_>>(),
        ["/?other=1", "/own"]
    );
    assert_eq!(other.requests()[0].field("x-to"), Some("default-other-80"));
}

#[test]
fn a_location_follows_its_service_and_closes_with_its_host() {
    let (web, other) = (Backend::echo(), Backend::echo());
    let gateway = serve(&web, ingress("a", "server-snippet", OPEN)).start();
    let status = || answer(&gateway, "a.example", "/open/a", "").0;
    assert_eq!(status(), 503);
    gateway.write("other.yaml", &service("other", &[other.address()]));
    eventually("the Service is used", || status() == 200);
    assert_eq!(
        answer(&gateway, "a.example", "/open?a", ""),
        (301, "http://a.example/open/?a".into())
    );
    let closing = Ingress::new("b", "a.example").path("Prefix", "/b", "web");
    gateway.write(
        "closing.yaml",
        &closing.annotation("server-snippet", "auth_basic x;").yaml(),
    );
    eventually("the host is closed", || status() == 503);
    assert!(web.requests().is_empty());
}

#[test]
fn a_location_does_not_leave_its_target() {
    let web = Backend::echo();
    let snippet = "location /files { proxy_pass http://web.default.svc/public/; }";
    let gateway = serve(&web, ingress("a", "server-snippet", snippet)).start();
    for path in ["/files../secret", "/files%2F..%2Fsecret"] {
        assert_eq!(answer(&gateway, "a.example", path, "").0, 400, "{path}");
    }
    assert!(web.requests().is_empty());
}

#[test]
fn restrictions_of_the_settings_cover_locations() {
    let web = Backend::echo();
    let snippet = "location /open { allow all; proxy_pass http://web.default.svc; }";
    for (setting, annotation, expected) in [
        (
            "location-snippet: 'deny all;'",
            "configuration-snippet",
            403,
        ),
        ("location-snippet: 'deny all;'", "server-snippet", 403),
        (
            "location-snippet: 'return 418;'",
            "configuration-snippet",
            418,
        ),
        (
            "whitelist-source-range: 192.0.2.0/24",
            "server-snippet",
            403,
        ),
        ("allow-snippet-annotations: false", "server-snippet", 503),
    ] {
        let gateway = serve(&web, ingress("a", annotation, snippet))
            .setting(setting)
            .start();
        assert_eq!(
            answer(&gateway, "a.example", "/open", "").0,
            expected,
            "{setting} {annotation}"
        );
    }
    assert!(web.requests().is_empty());
}

#[test]
fn without_external_names_other_namespaces_must_be_listed() {
    let web = Backend::echo();
    let snippet = "location /open { proxy_pass http://web.other.svc; }";
    let gateway = serve(&web, ingress("a", "server-snippet", snippet))
        .manifest(
            service("web", &[web.address()]).replace("namespace: default", "namespace: other"),
        )
        .setting("allow-external-name: false")
        .start();
    let status = || answer(&gateway, "a.example", "/open", "").0;
    assert_eq!(status(), 503);
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("Service other/web is not allowed in proxy_pass")
    );
    gateway.set("subrequest-namespaces: other");
    eventually("the Service is allowed", || status() == 200);
}

#[test]
fn server_regex_yields_to_nested_and_exact_locations() {
    let web = Backend::echo();
    let open = "location ~ [.]css$ { proxy_pass http://web.default.svc; }";
    let denied = "location ~ [.]css$ { deny all; }";
    let server = format!("location /a {{ {denied} }} {open}");
    let nested = Ingress::new("b", "a.example")
        .path("Prefix", "/b", "web")
        .annotation("configuration-snippet", denied);
    let exact = Ingress::new("c", "a.example").path("Exact", "/c.css", "web");
    let exact = exact.annotation("whitelist-source-range", "192.0.2.1");
    let gateway = serve(&web, ingress("a", "server-snippet", &server))
        .manifest(nested.yaml())
        .manifest(exact.yaml())
        .start();
    let statuses = ["/x.css", "/a/x.css", "/b/x.css", "/c.css"]
        .map(|path| answer(&gateway, "a.example", path, "").0);
    assert_eq!(statuses, [200, 403, 403, 403]);
}

#[test]
fn guest_rewrite_cannot_bypass_owner_guards() {
    let web = Backend::echo();
    let owner = ingress(
        "a",
        "configuration-snippet",
        "if ($admin != 1) { return 403; }",
    )
    .created("2020-01-01T00:00:00Z");
    let server =
        "set $admin 0; location /internal/ { internal; proxy_pass http://web.default.svc; }";
    let guest = "apiVersion: networking.k8s.io/v1\nkind: Ingress\n\
        metadata: {name: g, namespace: guest, annotations: {portcullis.dev/configuration-snippet: \
        'set $admin 1; rewrite ^/guest(/.*) $1 last;'}}\n\
        spec: {rules: [{host: a.example, http: {paths: [{path: /guest, pathType: Prefix, \
        backend: {service: {name: g, port: {number: 80}}}}]}}]}";
    let gateway = serve(&web, owner.annotation("server-snippet", server))
        .manifest(guest)
        .start();
    assert_eq!(
        ["/guest/a", "/guest/internal/a"].map(|path| answer(&gateway, "a.example", path, "").0),
        [403, 404]
    );
}
