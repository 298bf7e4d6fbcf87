//! Annotations on a Gateway. `properties::access` combines its guards with all route features.

use super::*;
use crate::input::invalid_edits::is_refused;

const SWITCH: &str = "portcullis.dev/apply-to-routes: 'true'";
const PASSWORD: &str = "portcullis.dev/auth-secret: users";

/// Returns Gateway `edge`, which accepts routes and ListenerSets from all namespaces.
fn annotated(annotations: &str) -> String {
    let all = "{namespaces: {from: All}}";
    let spec = format!(
        "gatewayClassName: portcullis, allowedListeners: {all}, listeners: [
         {{name: http, protocol: HTTP, port: 80, allowedRoutes: {all}}},
         {{name: tls, protocol: TLS, port: 443, tls: {{mode: Passthrough}}}}]"
    );
    object(
        "GatewayClass",
        "portcullis",
        "controllerName: portcullis.dev/gateway-controller",
    ) + &object(
        "Gateway",
        &format!("edge, annotations: {{{annotations}}}"),
        &spec,
    )
}

fn route_with(name: &str, annotations: &str) -> String {
    let rule = format!("{{matches: [{{path: {{value: /{name}}}}}], {TO_WEB}}}");
    http_route(&format!("{name}, annotations: {{{annotations}}}"), &rule)
}

fn start(web: &Backend, annotations: &str, objects: &[String]) -> Gateway {
    let setup = Setup::new()
        .service("web", &[web.address()])
        .named("users.yaml", USERS);
    setup
        .named("gateway.yaml", &annotated(annotations))
        .manifest(objects.concat())
        .start()
}

fn status(gateway: &Gateway, host: &str, path: &str, fields: &str) -> u16 {
    gateway
        .client()
        .ask(format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n"
        ))
        .status
}

#[test]
fn guards_apply_with_the_switch_and_no_route_lifts_them() {
    let set = "parentRef: {name: edge, namespace: default},
               listeners: [{name: a, protocol: HTTP, port: 80, hostname: team.example}]";
    let of_team = "parentRefs: [{kind: ListenerSet, name: set}], rules: [{}]";
    let objects = [
        route_with("plain", ""),
        route_with(
            "any",
            "portcullis.dev/satisfy: any, portcullis.dev/allowlist-source-range: 0.0.0.0/0",
        ),
        route_with(
            "snippet",
            "portcullis.dev/configuration-snippet: 'return 200;'",
        ),
        route_with(
            "moved",
            "portcullis.dev/permanent-redirect: 'http://b.example/'",
        ),
        object("ListenerSet", "set, namespace: team", set),
        object(
            "HTTPRoute",
            "a, namespace: team, annotations: {portcullis.dev/fixed-response-status: '204'}",
            of_team,
        ),
    ];
    let web = backend("web");
    let gateway = start(&web, PASSWORD, &objects);
    let all = |fields| {
        let own = ["/plain", "/any", "/snippet", "/moved", "/none"]
            .map(|it| status(&gateway, "a.example", it, fields));
        (own, status(&gateway, "team.example", "/", fields))
    };
    let open = ([200, 200, 200, 301, 404], 204);
    assert_eq!(status(&gateway, "a.example", "/plain", CREDENTIALS), 503);
    assert!(diagnostics(&gateway, "edge")[0].contains("apply-to-routes"));

    gateway.write("gateway.yaml", &annotated(&format!("{SWITCH}, {PASSWORD}")));
    eventually("the guard", || all("") == ([401; 5], 401));
    assert_eq!(
        (all(CREDENTIALS), diagnostics(&gateway, "edge")),
        (open, vec![])
    );
    let steps = gateway.admin("/api/v1/explain?url=http://a.example/plain");
    assert!(
        steps.contains("password")
            && steps.contains("Gateway default/edge")
            && steps.contains("401"),
        "{steps}"
    );

    gateway.write("users.yaml", &USERS.replace("ann", "ben"));
    eventually("the new users", || all(CREDENTIALS) == ([401; 5], 401));
}

#[test]
fn a_mistake_closes_all_routes() {
    let web = backend("web");
    let gateway = start(&web, SWITCH, &[route_with("a", "")]);
    for (annotations, text) in [
        (
            format!("portcullis.dev/apply-to-routes: ture, {PASSWORD}"),
            "must be `true` or `false`",
        ),
        (
            format!("portcullis.dev/apply-to-route: 'true', {PASSWORD}"),
            "rename it to",
        ),
        (
            format!("{SWITCH}, portcullis.dev/auth-secret: none"),
            "default/none",
        ),
        (
            format!("{SWITCH}, portcullis.dev/auth-secret: team/users"),
            "another namespace",
        ),
        (
            format!("portculis.dev/apply-to-routes: 'true', {PASSWORD}"),
            "rename it to",
        ),
        (
            format!("{SWITCH}, portcullis.dev/oidc-isuer: x"),
            "rename it to portcullis.dev/oidc-issuer",
        ),
        (
            format!("{SWITCH}, portcullis.dev/server-snippet: 'deny all;'"),
            "cannot have server-snippet",
        ),
    ] {
        gateway.write("gateway.yaml", &annotated(&annotations));
        eventually(text, || {
            diagnostics(&gateway, "edge").concat().contains(text)
        });
        assert_eq!(
            status(&gateway, "a.example", "/a", CREDENTIALS),
            503,
            "{annotations}"
        );
    }
    gateway.write("gateway.yaml", &annotated(SWITCH));
    eventually("the open route", || {
        status(&gateway, "a.example", "/a", "") == 200
    });
    // A refused edit changes nothing, even if it adds a guard.
    gateway.write(
        "gateway.yaml",
        &annotated(&format!("{SWITCH}, {PASSWORD}")).replace("listeners: [", "listeners: [["),
    );
    eventually("the refusal", || is_refused(&gateway));
    assert_eq!(status(&gateway, "a.example", "/a", ""), 200);
}

#[test]
fn route_overrides_a_default_and_explain_shows_which() {
    let web = backend("web");
    let defaults = format!(
        "{SWITCH}, portcullis.dev/proxy-body-size: '4', portcullis.dev/enable-cors: 'true'"
    );
    let own = "portcullis.dev/proxy-body-size: '8', portcullis.dev/enable-cors: 'false'";
    let gateway = start(
        &web,
        &defaults,
        &[route_with("a", ""), route_with("b", own)],
    );
    for (path, expected, text) in [
        (
            "/a",
            (413, true),
            "proxy-body-size: 4 is a default of the Gateway",
        ),
        ("/b", (200, false), "The route overrides proxy-body-size: 4"),
    ] {
        let head =
            format!("POST {path} HTTP/1.1\r\nHost: a.example\r\nOrigin: https://b.example\r\n");
        let response = gateway
            .client()
            .ask(head + "Content-Length: 5\r\n\r\n12345");
        assert_eq!(
            (
                response.status,
                response.field("access-control-allow-origin").is_some()
            ),
            expected
        );
        let steps = gateway.admin(&format!("/api/v1/explain?url=http://a.example{path}"));
        assert!(steps.contains(text), "{steps}");
    }
}

#[test]
fn gateway_limit_spans_all_routes_alongside_their_own() {
    let web = backend("web");
    let limit = |number| {
        format!(
            "portcullis.dev/global-rate-limit: '{number}', portcullis.dev/global-rate-limit-window: 24h"
        )
    };
    let gateway = start(
        &web,
        &format!("{SWITCH}, {}", limit(3)),
        &[route_with("a", &limit(1)), route_with("b", "")],
    );
    assert_eq!(
        ["/a", "/a", "/b", "/b"].map(|path| status(&gateway, "a.example", path, "")),
        [200, 429, 200, 429]
    );
}

#[test]
fn l4_routes_apply_address_lists_and_close_on_other_guards() {
    let web = Backend::secured_echo(&Authority::new("test").leaf(&["a.example"]).issue());
    let spec =
        format!("parentRefs: [{{name: edge}}], hostnames: [a.example], rules: [{{{TO_WEB}}}]");
    let gateway = start(&web, SWITCH, &[object("TLSRoute", "a", &spec)]);
    let connects = || {
        Wire::client(
            TcpStream::connect(gateway.https).unwrap(),
            Some("a.example"),
            &[],
        )
        .is_ok()
    };
    let allow = |network| format!("portcullis.dev/allowlist-source-range: {network}");
    for (guard, is_open) in [
        (allow("10.0.0.0/8"), false),
        (allow("127.0.0.0/8"), true),
        (PASSWORD.into(), false),
    ] {
        gateway.write("gateway.yaml", &annotated(&format!("{SWITCH}, {guard}")));
        eventually(&guard, || connects() == is_open);
    }
    assert!(
        diagnostics(&gateway, "a")[0]
            .contains("auth-secret annotation on Gateway default/edge requires HTTP")
    );
    eventually("the repair", || {
        gateway
            .api("problems")
            .to_string()
            .contains("Remove auth-secret in Gateway default/edge")
    });
}
