//! Both tools change the weights of one rule, and add rules for the clients that they select.

use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::{Analysis, HOST, Shop, documented_query};
use crate::fixtures::gateway::Setup;

const GROUP_B: &str = "X-Group: b\r\n";

fn object(kind: &str, metadata: &Value, spec: &Value) -> String {
    format!(
        "---\napiVersion: gateway.networking.k8s.io/v1\nkind: {kind}\nmetadata: {metadata}\nspec: {spec}\n"
    )
}

fn start() -> Shop {
    let class = json!({"controllerName": "portcullis.dev/gateway-controller"});
    let listener = json!({"name": "http", "protocol": "HTTP", "port": 80, "hostname": HOST});
    let gateway = json!({"gatewayClassName": "edge", "listeners": [listener]});
    let name = json!({"name": "edge"});
    let web = json!({"backendRefs": [backend("web", 1)]});
    let setup = Setup::new()
        .manifest(object("GatewayClass", &name, &class))
        .manifest(object("Gateway", &name, &gateway))
        .manifest(route_with(&json!({"name": "web"}), &[web]));
    Shop::start(setup)
}

fn route_with(metadata: &Value, rules: &[Value]) -> String {
    let spec = json!({"parentRefs": [{"name": "edge"}], "hostnames": [HOST], "rules": rules});
    object("HTTPRoute", metadata, &spec)
}

fn route(rules: &[Value]) -> String {
    route_with(&json!({"name": "api"}), rules)
}

fn backend(name: &str, weight: u32) -> Value {
    json!({"group": "", "kind": "Service", "name": name, "port": 80, "weight": weight})
}

fn rule(backends: &[Value]) -> Value {
    json!({"matches": [{"path": {"type": "PathPrefix", "value": "/api"}}], "backendRefs": backends})
}

fn weighted(canary: u32) -> Value {
    rule(&[backend("api", 100 - canary), backend("api-canary", canary)])
}

fn for_group_b(mut rule: Value) -> Value {
    rule["matches"][0]["headers"] = json!([{"type": "Exact", "name": "x-group", "value": "b"}]);
    rule
}

fn for_session(mut rule: Value) -> Value {
    rule["matches"][0]["headers"] =
        json!([{"type": "RegularExpression", "name": "Cookie", "value": ".*release.*abc.*"}]);
    rule
}

fn set_cookie(value: &str) -> Value {
    let modifier = json!({"add": [{"name": "Set-Cookie", "value": value}]});
    json!([{"type": "ResponseHeaderModifier", "responseHeaderModifier": modifier}])
}

/// Waits until the metrics have this number of requests for the canary with this status.
#[track_caller]
fn assert_counted(shop: &Shop, status: u16, expected: u32) {
    let parts = [
        "_controller_requests{",
        r#"service="api-canary""#,
        &format!(r#"status="{status}""#),
    ];
    eventually("the count", || {
        let metrics = shop.gateway.admin("/metrics");
        let line = metrics
            .lines()
            .find(|line| parts.iter().all(|part| line.contains(part)));
        line.is_some_and(|line| line.ends_with(&format!(" {expected}")))
    });
}

#[test]
#[ignore = "requires Prometheus: cargo xtask test it"]
fn argo_rollouts_aborts_and_promotes() {
    let shop = start();
    let analysis = Analysis::of(&shop);
    let success = documented_query("args.service");
    shop.apply(&route(&[weighted(0)]), "old", "old");
    shop.assert_rests_at("old");

    let header_route = for_group_b(rule(&[backend("api-canary", 1)]));
    shop.apply(&route(&[weighted(0), header_route]), "old", "broken");
    assert_eq!(shop.versions(""), ["old"]);
    assert_eq!(analysis.percent(&success, GROUP_B), "0%");
    shop.apply(&route(&[weighted(50)]), "old", "broken");
    assert_eq!(analysis.percent(&success, ""), "0%");
    assert_eq!(
        analysis.percent(&success.replace("api-canary", "api"), ""),
        "100%"
    );
    shop.apply(&route(&[weighted(0)]), "old", "none");
    shop.assert_rests_at("old");

    shop.apply(&route(&[weighted(50)]), "old", "new");
    assert_eq!(analysis.percent(&success, ""), "100%");
    shop.apply(&route(&[weighted(100)]), "none", "new");
    shop.assert_rests_at("new");
    shop.apply(&route(&[weighted(0)]), "new", "new");
    shop.assert_rests_at("new");
}

#[test]
#[ignore = "requires Prometheus: cargo xtask test it"]
fn flagger_rolls_back_sessions_and_ab_test_then_promotes() {
    const SESSION: &str = "Cookie: a=b; release=abc\r\n";
    let shop = start();
    let analysis = Analysis::of(&shop);
    let success = documented_query("{{ target }}");
    shop.apply(&route(&[weighted(0)]), "old", "none");
    shop.assert_rests_at("old");

    let mut starts_sessions = weighted(50);
    starts_sessions["backendRefs"][1]["filters"] = set_cookie("release=abc; Max-Age=60");
    shop.apply(
        &route(&[for_session(weighted(100)), starts_sessions]),
        "old",
        "broken",
    );
    for response in shop.ask("/api", "", 50) {
        assert_eq!(
            response.field("set-cookie").is_some(),
            response.status == 500
        );
    }
    assert_eq!(shop.versions(SESSION), ["broken"]);
    assert_eq!(analysis.percent(&success, SESSION), "0%");

    let mut ends_sessions = for_session(weighted(0));
    ends_sessions["filters"] = set_cookie("release=abc; Max-Age=-1");
    shop.apply(&route(&[ends_sessions, weighted(0)]), "old", "none");
    assert_eq!(shop.versions(SESSION), ["old"]);
    shop.assert_rests_at("old");

    let ab_test = |weight| route(&[for_group_b(weighted(weight)), rule(&[backend("api", 100)])]);
    shop.apply(&ab_test(100), "old", "broken");
    assert_eq!(shop.versions(""), ["old"]);
    assert_eq!(analysis.percent(&success, GROUP_B), "0%");
    shop.apply(&ab_test(0), "old", "none");
    shop.assert_rests_at("old");

    shop.apply(&route(&[weighted(50)]), "old", "new");
    assert_eq!(analysis.percent(&success, ""), "100%");
    shop.apply(&route(&[weighted(0)]), "new", "none");
    shop.assert_rests_at("new");
}

#[test]
fn a_mirrored_release_gets_copies_that_are_not_counted() {
    let shop = start();
    let mut mirrored = weighted(0);
    let mirror = json!({"backendRef": {"name": "api-canary", "port": 80}});
    mirrored["filters"] = json!([{"type": "RequestMirror", "requestMirror": mirror}]);
    shop.apply(&route(&[mirrored]), "old", "broken");
    shop.assert_rests_at("old");

    let (_, broken) = shop
        .pods
        .iter()
        .find(|(name, _)| *name == "broken")
        .unwrap();
    eventually("a copy", || !broken.requests().is_empty());
    let metrics = shop.gateway.admin("/metrics");
    let mut counts = metrics
        .lines()
        .filter(|line| line.contains("_controller_requests{"));
    assert!(!counts.any(|line| line.contains("api-canary")));
}

#[test]
fn the_count_of_a_service_continues_when_rules_come_and_go() {
    let shop = start();
    let header_route = for_group_b(rule(&[backend("api-canary", 1)]));
    for (rules, total) in [
        (vec![weighted(100)], 10),
        (vec![header_route.clone(), weighted(50)], 20),
        (vec![weighted(0), header_route], 30),
        (vec![weighted(100)], 40),
    ] {
        shop.apply(&route(&rules), "old", "broken");
        shop.ask("/api", GROUP_B, 10);
        assert_counted(&shop, 500, total);
    }
}

#[test]
fn empty_weighted_backend_fails_despite_a_default_backend() {
    let shop = start();
    shop.apply(&route(&[weighted(100)]), "old", "none");
    assert_eq!(shop.ask("/api", "", 1)[0].status, 503);
    assert_eq!(shop.problems(), ["NoEndpoints"]);

    let metadata =
        json!({"name": "api", "annotations": {"portcullis.dev/default-backend": "sorry"}});
    shop.apply(&route_with(&metadata, &[weighted(100)]), "old", "none");
    assert_eq!(shop.ask("/api", "", 1)[0].text(), "sorry");
    assert_counted(&shop, 503, 2);
}
