//! NetworkPolicies that treat the new pods differently from those of ingress-nginx.

use serde_json::{Value, json};

use super::{Cluster, metadata};

fn policy(namespace: &str, name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"namespace": namespace, "name": name}, "spec": spec,
    })
}

fn pods(key: &str, value: &str) -> Value {
    json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {key: value}}})
}

fn new_pods() -> Value {
    pods("app.kubernetes.io/name", "portcullis")
}

fn named(objects: &[Value]) -> Vec<String> {
    let mut cluster = Cluster::new();
    cluster.pod()["metadata"]["labels"]["tier"] = json!("front");
    cluster.others.extend_from_slice(objects);

    let migration = cluster.migrate(&[]);
    let policies = migration.report["network_policies"].as_array();
    assert_eq!(
        migration.code,
        Some(policies.is_some().into()),
        "{}",
        migration.errors
    );
    let names = policies
        .into_iter()
        .flatten()
        .map(|it| it["name"].as_str().unwrap().into());
    names.collect()
}

#[test]
fn a_rule_that_allows_only_the_old_pods_is_named() {
    let old = pods("app", "old");
    let by_expression =
        json!({"matchExpressions": [{"key": "app", "operator": "In", "values": ["old"]}]});
    let in_namespace = |labels| json!({"namespaceSelector": {"matchLabels": labels}, "podSelector": by_expression});
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "edge", "labels": {"zone": "dmz"}}});

    for (spec, is_named) in [
        (json!({"ingress": [{"from": [old]}]}), true),
        (json!({"egress": [{"to": [old]}]}), true),
        (
            json!({"ingress": [{"from": [in_namespace(json!({"zone": "dmz"}))]}]}),
            true,
        ),
        (
            json!({"ingress": [{"from": [old]}, {"from": [new_pods()], "ports": [{"port": 9}]}]}),
            true,
        ),
        (json!({"ingress": [{"from": [old, new_pods()]}]}), false),
        (json!({"ingress": [{"from": [old]}, {}]}), false),
        (
            json!({"ingress": [{"from": [pods("tier", "front")]}]}),
            false,
        ),
        (
            json!({"ingress": [{"from": [{"namespaceSelector": {}}]}]}),
            false,
        ),
        (
            json!({"ingress": [{"from": [in_namespace(json!({"zone": "lab"}))]}]}),
            false,
        ),
        (
            json!({"ingress": [{"from": [{"podSelector": by_expression}]}]}),
            false,
        ),
        (
            json!({"policyTypes": ["Ingress"], "egress": [{"to": [old]}]}),
            false,
        ),
    ] {
        let found = named(&[namespace.clone(), policy("shop", "rules", spec.clone())]);
        assert_eq!(found == ["rules"], is_named, "{spec}");
    }
}

#[test]
fn a_second_policy_can_allow_the_new_pods() {
    let web = json!({"matchLabels": {"app": "web"}});
    let first = json!({"podSelector": web, "ingress": [{"from": [pods("app", "old")]}]});
    for (namespace, selector, is_named) in [
        ("shop", web.clone(), false),
        ("shop", json!({}), false),
        ("shop", json!({"matchLabels": {"app": "database"}}), true),
        ("wiki", json!({}), true),
    ] {
        let second = json!({"podSelector": selector, "ingress": [{"from": [new_pods()]}]});
        let found = named(&[
            policy("shop", "first", first.clone()),
            policy(namespace, "second", second),
        ]);
        assert_eq!(found == ["first"], is_named, "{namespace} {selector}");
    }
}

#[test]
fn a_rule_that_excludes_only_the_old_pods_is_named() {
    for (key, value, is_named) in [("app", "old", true), ("tier", "front", false)] {
        let others =
            json!({"matchExpressions": [{"key": key, "operator": "NotIn", "values": [value]}]});
        let spec =
            json!({"ingress": [{"from": [{"namespaceSelector": {}, "podSelector": others}]}]});
        assert_eq!(
            named(&[policy("shop", "others", spec)]) == ["others"],
            is_named,
            "{key}"
        );
    }
}

#[test]
fn a_policy_for_the_old_pods_needs_a_copy() {
    let rules = |name: &str, peer: Value| {
        let from_office = json!([{"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]);
        policy(
            "edge",
            name,
            json!({"podSelector": peer["podSelector"], "ingress": from_office}),
        )
    };
    let office = rules("office", pods("app", "old"));
    assert_eq!(named(std::slice::from_ref(&office)), ["office"]);
    assert_eq!(named(&[office, rules("copy", new_pods())]), [""; 0]);
    assert_eq!(named(&[rules("both", pods("tier", "front"))]), [""; 0]);
}

#[test]
fn the_charts_own_policy_is_replaced_by_ours() {
    let mut cluster = Cluster::new();
    let spec = json!({"podSelector": {"matchLabels": {"app": "old"}}, "ingress": [{"ports": [{"port": 443}]}]});
    cluster.others.push_mut(policy("edge", "own", spec))["metadata"] = metadata("own");

    let migration = cluster.migrate(&[]);
    assert_eq!(migration.code, Some(0));
    assert_eq!(
        migration.values["controller"]["networkPolicy"]["enabled"],
        true
    );
}
