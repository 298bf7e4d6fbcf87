//! Wildcards that are in `spec.tls`, while the rules name hosts below them.

use portcullis_testing::eventually;
use portcullis_testing::pebble::served;
use serde_json::json;

use super::answers::until_answer;
use super::names::{knot, renew, with_dns};
use super::{certificate, pebble, replacement, setup};
use crate::fixtures::gateway::Setup;

/// Returns an Ingress with rules for `hosts`, and an alias for the first of them.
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
fn wildcard_is_ordered_once_for_permitted_namespaces() {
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

#[test]
#[ignore = "requires Pebble and Knot: cargo xtask test it"]
fn certs_renew_renews_the_wildcard_that_serves_a_host() {
    let mut pebble = pebble();
    let knot = knot("");
    let server =
        json!({ "server": knot.address, "key-name": "portcullis", "key-file": knot.key_file() });
    let providers = json!([{ "domains": ["example"], "namespaces": ["home"], "rfc2136": server }]);
    let hosts = ["moved.a.example", "new.a.example"];
    let home = setup(&pebble)
        .setting("secret-grace-period: 0")
        .named("home.yaml", &site("home", &hosts[..1], &hosts));
    let gateway = with_dns(home, &knot, providers);
    pebble.start_with_dns(knot.address);
    certificate(&gateway, hosts[0]);

    gateway.write("home.yaml", &site("home", &["*.a.example"], &hosts));
    for host in hosts {
        until_answer(&gateway, host, "issued", "issued:*.a.example covers it");
        let before = certificate(&gateway, host);
        let output = renew(&gateway, &format!("{host} --timeout 60"));
        assert!(
            output.stdout.starts_with(b"*.a.example has a new"),
            "{output:?}"
        );
        replacement(&gateway, host, &before);
    }
}

#[test]
fn listed_host_is_issued_while_a_wider_rule_serves_it() {
    let names = ["any.test", "two.a.test", "taken.test", "x.later.test"];
    let gateway = Setup::new()
        .setting("local-ca: true\nstate-dir: state\nsecret-grace-period: 0")
        .manifest(site(
            "wild",
            &["one.a.test", "stray.test"],
            &["taken.test", "*.a.test"],
        ))
        .manifest(site("all", &names, &["all.test", ""]))
        .start();
    for host in ["one.a.test", "any.test", "x.later.test"] {
        until_answer(&gateway, host, "issued", "covers it until");
    }

    let later = site("later", &["later.test"], &["later.test", "*.later.test"]);
    gateway.write("later.yaml", &later);
    for host in ["two.a.test", "taken.test", "stray.test", "x.later.test"] {
        until_answer(&gateway, host, "not_listed", "has a rule for it");
    }
}
