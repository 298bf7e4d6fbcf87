//! A GRPCRoute in namespace `a` and an HTTPRoute in namespace `b` for the same host.

use portcullis_snapshot::routing::gateways::SiteKey;
use serde_json::{Value, json};

use super::gateway_owners::{gateway, route, with, world};
use super::*;

const HOST: &str = "www.shop.test";

fn grpc(year: u8, matched: Value) -> Value {
    with(
        with(route("a", year, "a", "/"), "kind", json!("GRPCRoute")),
        "spec/rules/0/matches/0",
        matched,
    )
}

/// Returns the namespaces of the routes for a gRPC call, a gRPC-Web call and a page.
fn routed(world: &World, path: &str) -> [String; 3] {
    let listener = world
        .compiled
        .snapshot
        .listener(SiteKey::Http, Some(HOST))
        .unwrap();
    [
        "application/grpc+proto",
        "application/grpc-web",
        "text/html",
    ]
    .map(|content_type| {
        let request = http::Request::builder()
            .header("content-type", content_type)
            .body(())
            .unwrap();
        let route = listener
            .find(Some(HOST), path, &request.into())
            .unwrap()
            .route
            .unwrap();
        route.owner.namespace.to_string()
    })
}

#[test]
fn an_older_grpc_route_leaves_other_requests_to_an_http_route() {
    let any_service = json!({ "method": { "type": "RegularExpression", "service": ".*" } });
    for matched in [json!({}), any_service] {
        for (year, hostnames) in [
            (2, json!([HOST])),
            (4, json!([HOST])),
            (2, json!(["*.shop.test"])),
            (2, json!([])),
        ] {
            let pages = with(route("b", 3, "a", "/"), "spec/hostnames", hostnames.clone());
            let world = world([gateway("a", 1, None), grpc(year, matched.clone()), pages]);
            // A guest gets no calls on the owner's paths.
            let expected = if year == 4 { "b" } else { "a" };
            assert_eq!(
                routed(&world, "/x/y"),
                [expected, expected, "b"],
                "{matched} {year} {hostnames}"
            );
        }
    }
}

#[test]
fn an_http_route_for_a_service_gets_its_calls() {
    let world = world([
        gateway("a", 1, None),
        grpc(3, json!({})),
        route("b", 2, "a", "/x"),
    ]);
    assert_eq!(routed(&world, "/x/y"), ["b"; 3]);
}

#[test]
fn a_preflight_request_goes_where_its_call_will_go() {
    let world = world([
        gateway("a", 1, None),
        grpc(2, json!({})),
        route("b", 3, "a", "/"),
    ]);
    let snapshot = &world.compiled.snapshot;
    let listener = snapshot.listener(SiteKey::Http, Some(HOST)).unwrap();
    for (requested, namespace) in [("content-type, x-grpc-web", "a"), ("content-type", "b")] {
        let request = http::Request::options("/x/y")
            .header("access-control-request-headers", requested)
            .body(())
            .unwrap();
        let found = listener.find(Some(HOST), "/x/y", &request.into()).unwrap();
        assert_eq!(&*found.route.unwrap().owner.namespace, namespace);
    }
}

#[test]
fn a_grpc_route_keeps_the_requests_that_no_http_route_matches() {
    let wider = with(
        with(
            grpc(3, json!({ "method": { "service": "x" } })),
            "spec/hostnames",
            json!([]),
        ),
        "metadata/namespace",
        json!("c"),
    );
    let world = world([
        gateway("a", 1, None),
        grpc(2, json!({})),
        route("b", 3, "a", "/pages"),
        wider,
    ]);
    assert_eq!(routed(&world, "/x/y"), ["a"; 3]);
}

#[test]
fn content_type_cannot_bypass_grpc_route_or_its_guards() {
    let allowlist = json!({ "portcullis.dev/allowlist-source-range": "192.0.2.0/24" });
    let by_method = with(
        grpc(2, json!({ "method": { "method": "y" } })),
        "metadata/annotations",
        allowlist,
    );
    for calls in [grpc(2, json!({ "method": { "service": "x" } })), by_method] {
        let world = world([gateway("a", 1, None), calls, route("b", 3, "a", "/")]);
        assert_eq!(routed(&world, "/x/y"), ["a"; 3]);
        assert_eq!(routed(&world, "/"), ["b"; 3]);
    }
}

#[test]
fn a_guest_gets_no_request_of_a_grpc_route_with_a_login() {
    let login = json!({ "portcullis.dev/auth-url": "https://login.test/" });
    let calls = with(grpc(2, json!({})), "metadata/annotations", login);
    let world = world([gateway("a", 1, None), calls, route("b", 3, "a", "/")]);
    assert_eq!(routed(&world, "/x/y"), ["a"; 3]);
}
