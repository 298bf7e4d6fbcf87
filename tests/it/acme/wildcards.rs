//! Wildcards that are in `spec.tls`, while the rules name hosts below them.

use portcullis::testing::eventually;
use portcullis::testing::pebble::served;
use serde_json::json;

use super::answers::until_answer;
use super::names::{knot, with_dns};
use super::{certificate, pebble, setup};
use crate::gateway::Setup;

/// An Ingress with rules for `hosts`, and an alias for the first of them.
fn site(namespace: &str, tls: &[&str], hosts: &[&str]) -> String {
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let http = json!({ "paths": [{ "path": "/", "pathType": "Prefix", "backend": backend }] });
    let rules: Vec<_> = hosts
        .iter()
        .map(|host| json!({ "host": host, "http": http }))
        .collect();
    let alias = format!("alias-{}", hosts[0]);
    let annotations = json!({ "nginx.ingress.kubernetes.io/server-alias": alias });
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": { "name": "site", "namespace": namespace, "annotations": annotations },
        "spec": { "tls": [{ "hosts": tls }], "rules": rules },
    });
    format!("---\n{ingress}\n")
}

#[test]
#[ignore = "requires Pebble and Knot: cargo xtask test it"]
fn a_wildcard_is_ordered_once_and_only_for_a_namespace_that_may() {
    let mut pebble = pebble();
    let knot = knot("");
    let server =
        json!({ "server": knot.address, "key-name": "portcullis", "key-file": knot.key_file() });
    let providers = json!([{ "domains": ["example"], "namespaces": ["home"], "rfc2136": server }]);
    let tenants = setup(&pebble)
        .manifest(site("first", &["*.a.example"], &["first.a.example"]))
        .manifest(site("second", &["*.a.example"], &["second.a.example"]));
    let gateway = with_dns(tenants, &knot, providers);
    pebble.start_with_dns(knot.address);
    for host in ["first.a.example", "second.a.example"] {
        until_answer(&gateway, host, "impossible", "to its domain in acme-dns");
        let verdict = gateway.api(&format!("host?name={host}"))["problems"].to_string();
        assert!(
            verdict.contains("acme-dns") && !verdict.contains("Wait"),
            "{verdict}"
        );
    }

    let tls = ["a.example", "*.a.example", "listed.a.example"];
    let hosts = ["photos.a.example", "listed.a.example", "a.example"];
    gateway.write("home.yaml", &site("home", &tls, &hosts));
    certificate(&gateway, "a.example");
    let wildcard = Some(certificate(&gateway, "photos.a.example"));
    for label in ["alias-photos", "listed", "first", "second"] {
        assert_eq!(
            served(gateway.https, &format!("{label}.a.example")),
            wildcard
        );
    }
    assert_eq!(pebble.log().matches("Added order").count(), 2);
}

#[test]
fn the_local_ca_issues_a_wildcard_while_an_ingress_lists_it() {
    let gateway = Setup::new()
        .setting("local-ca: true\nstate-dir: state\nsecret-grace-period: 0")
        .named(
            "home.yaml",
            &site("home", &["*.a.test"], &["photos.a.test"]),
        )
        .start();
    until_answer(
        &gateway,
        "alias-photos.a.test",
        "issued",
        "issued:*.a.test covers it",
    );
    assert!(!gateway.reasons().contains(&"HostMismatch".to_owned()));

    std::fs::remove_file(gateway.path("manifests/home.yaml")).unwrap();
    eventually("the removal", || {
        !gateway.admin("/api/v1/certificates").contains("issued:")
    });
}
