//! Gateway API matches and conditions that the conformance suite does not cover.

use portcullis_base::message::Request;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::RouteAction;
use portcullis_store::objects::{Diagnostics, Element, Kind, Object, ObjectName};
use serde::Deserialize;
use serde_json::{Value, json};

use super::World;
use crate::routing::gateways::assessments::GatewayCondition;

/// All objects are called `web`.
pub fn object(kind: Kind, spec: Value) -> Object {
    decoded(
        kind,
        &json!({ "metadata": { "name": "web" }, "spec": spec }),
    )
}

pub(super) fn decoded(kind: Kind, document: &Value) -> Object {
    let element = Element::deserialize(document).unwrap();
    match Object::decode(
        kind.api_versions()[0],
        kind.as_str(),
        &element,
        &mut Diagnostics::new(),
    )
    .sound()
    {
        Some(object) => object,
        _ => panic!("invalid {kind}: {document}"),
    }
}

pub fn class(parameters: &Value) -> Object {
    let controller = Settings::default().gateway_controller;
    object(
        Kind::GatewayClass,
        json!({ "controllerName": controller, "parametersRef": parameters }),
    )
}

fn gateway(parameters: &Value) -> Object {
    let spec = json!({
        "gatewayClassName": "web",
        "listeners": [{ "name": "http", "protocol": "HTTP", "port": 80 }],
        "infrastructure": { "parametersRef": parameters },
    });
    object(Kind::Gateway, spec)
}

/// The route has one rule for each match.
pub(super) fn with_route(kind: Kind, matches: &[&Value]) -> World {
    World::new([
        class(&Value::Null),
        gateway(&Value::Null),
        object(Kind::Service, json!({ "ports": [{ "port": 80 }] })),
        route(kind, matches),
    ])
}

pub(super) fn route(kind: Kind, matches: &[&Value]) -> Object {
    let rule =
        |matched| json!({ "matches": [matched], "backendRefs": [{ "name": "web", "port": 80 }] });
    let rules: Value = matches.iter().map(rule).collect();
    object(
        kind,
        json!({ "parentRefs": [{ "name": "web" }], "rules": rules }),
    )
}

pub(super) fn status(world: &World, path: &str) -> u16 {
    let listener = world.compiled.snapshot.listener(SiteKey::Http, None);
    let route = listener.and_then(|it| it.find(None, path, &Request::new(()))?.route);
    match route.map(|route| &route.action) {
        Some(RouteAction::Forward(_)) => 200,
        Some(RouteAction::Fail) => 500,
        Some(RouteAction::Refuse(_)) => 503,
        None => 404,
        Some(other) => panic!("{path}: {other:?}"),
    }
}

fn of_route(world: &World, kind: Kind) -> &[GatewayCondition] {
    &world.compiled.gateway_assessments().routes[&(kind, ObjectName::new("default", "web"))].parents
        [0]
    .conditions
}

fn find(conditions: &[GatewayCondition], name: &str) -> Option<(bool, &'static str)> {
    conditions
        .iter()
        .find(|it| it.name == name)
        .map(|it| (it.holds, it.reason_name()))
}

fn method_pattern(service: Option<&str>, method: Option<&str>) -> Value {
    json!({ "method": { "type": "RegularExpression", "service": service, "method": method } })
}

#[test]
fn grpc_expressions_match_the_whole_service_and_method() {
    for (service, method, matching, others) in [
        (
            Some(r"a\.v\d"),
            Some("Get|List"),
            "/a.v1/List",
            ["/a.v12/Get", "/a.v1/GetAll", "/a.v1/get"],
        ),
        (Some("a|b"), None, "/b/Get", ["/ab/Get", "/a", "/a/Get/x"]),
        (
            None,
            Some("^Get.*$"),
            "/a/GetAll",
            ["/a/ForGet", "/Get", "/a/b/Get"],
        ),
    ] {
        let world = with_route(Kind::GrpcRoute, &[&method_pattern(service, method)]);
        assert_eq!(status(&world, matching), 200, "{matching}");
        assert_eq!(
            others.map(|path| status(&world, path)),
            [404; 3],
            "{others:?}"
        );
    }
}

#[test]
fn an_invalid_grpc_expression_closes_its_rule() {
    // The second one would be valid inside a group.
    for method in ["Get(", "Get)|(.*"] {
        let world = with_route(Kind::GrpcRoute, &[&method_pattern(Some("a"), Some(method))]);
        assert_eq!(status(&world, "/a/Get"), 500, "{method}");
        assert_eq!(
            find(of_route(&world, Kind::GrpcRoute), "Accepted"),
            Some((false, "UnsupportedValue"))
        );
    }
}

#[test]
fn a_header_expression_cannot_escape_its_anchors() {
    for (value, expected) in [("a|b", 404), ("", 404), ("a)|(b", 500)] {
        let matched =
            json!({ "headers": [{ "type": "RegularExpression", "name": "x", "value": value }] });
        assert_eq!(
            status(&with_route(Kind::HttpRoute, &[&matched]), "/"),
            expected,
            "{value}"
        );
    }
}

#[test]
fn only_route_with_valid_and_invalid_rules_is_partially_invalid() {
    let valid = json!({ "path": { "value": "/" } });
    let invalid = json!({ "path": { "type": "Glob", "value": "/admin" } });
    let world = with_route(Kind::HttpRoute, &[&valid, &invalid]);
    let conditions = of_route(&world, Kind::HttpRoute);
    assert_eq!(find(conditions, "Accepted"), Some((true, "Accepted")));
    assert_eq!(
        find(conditions, "PartiallyInvalid"),
        Some((true, "UnsupportedValue"))
    );
    assert!(
        conditions
            .last()
            .unwrap()
            .message
            .starts_with("Dropped Rule 1: ")
    );
    assert_eq!([status(&world, "/"), status(&world, "/admin")], [200, 500]);
    for only in [valid, invalid] {
        let world = with_route(Kind::HttpRoute, &[&only]);
        assert_eq!(
            find(of_route(&world, Kind::HttpRoute), "PartiallyInvalid"),
            None,
            "{only}"
        );
    }
}

#[test]
fn parameters_are_invalid_until_they_are_removed() {
    let (some, none) = (
        json!({ "group": "", "kind": "ConfigMap", "name": "tuning" }),
        Value::Null,
    );
    let (accepted, invalid) = (Some((true, "Accepted")), Some((false, "InvalidParameters")));
    let mut world = with_route(Kind::HttpRoute, &[&json!({})]);
    for (objects, expected) in [
        ([class(&some), gateway(&none)], (invalid, invalid, 404)),
        ([class(&none), gateway(&some)], (accepted, invalid, 404)),
        ([class(&none), gateway(&none)], (accepted, accepted, 200)),
    ] {
        world.apply(objects);
        let assessments = world.compiled.gateway_assessments();
        let class = find(
            &assessments.classes[&ObjectName::new("", "web")].conditions,
            "Accepted",
        );
        let gateway = find(
            &assessments.gateways[&ObjectName::new("default", "web")].conditions,
            "Accepted",
        );
        assert_eq!((class, gateway, status(&world, "/")), expected);
    }
}

#[test]
fn closed_route_condition_names_object_to_fix() {
    let annotated = |kind: Kind, spec: Value, annotations: Value| {
        decoded(
            kind,
            &json!({ "metadata": { "name": "web", "annotations": annotations }, "spec": spec }),
        )
    };
    let gateway = |key: &str, value: &str| {
        let spec = json!({ "gatewayClassName": "web", "listeners": [{ "name": "http", "protocol": "HTTP", "port": 80 }] });
        annotated(
            Kind::Gateway,
            spec,
            json!({ "portcullis.dev/apply-to-routes": "true", key: value }),
        )
    };
    let closed_by = |world: &World| {
        let condition = of_route(world, Kind::HttpRoute)
            .iter()
            .find(|it| it.name == "portcullis.dev/Closed");
        assert_eq!(condition.is_some(), status(world, "/") == 503);
        condition.map(|it| it.message.split(' ').next().unwrap().to_owned())
    };
    let mut world = with_route(Kind::HttpRoute, &[&json!({})]);
    for (key, value, expected) in [
        (
            "portcullis.dev/allowlist-source-range",
            "x",
            Some("Gateway"),
        ),
        ("portcullis.dev/allowlist-source-range", "10.0.0.0/8", None),
        (
            "portcullis.dev/allowlist-source-rnage",
            "10.0.0.0/8",
            Some("Gateway"),
        ),
        (
            "nginx.ingress.kubernetes.io/auth-url",
            "http://auth.example/",
            Some("Gateway"),
        ),
        (
            "example.com/auth-url",
            "http://auth.example/",
            Some("Gateway"),
        ),
        ("example.com/owner", "shop", None),
    ] {
        world.apply([gateway(key, value)]);
        assert_eq!(closed_by(&world).as_deref(), expected, "{key}");
    }
    let spec = json!({ "parentRefs": [{ "name": "web" }], "rules": [{}] });
    world.apply([annotated(
        Kind::HttpRoute,
        spec,
        json!({ "portcullis.dev/auth-secret": "absent" }),
    )]);
    assert_eq!(closed_by(&world).as_deref(), Some("HTTPRoute"));
}
