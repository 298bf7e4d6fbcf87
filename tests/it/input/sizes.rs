//! Commands with inputs whose lists multiply.

use std::fs;
use std::process::Output;

use portcullis_testing::backend::Backend;
use serde_json::{Value, json};

use super::invalid_edits::failed_start;
use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, service};

/// Runs the program in a folder in which `new` has the manifest and `old` is empty.
fn run(manifest: &str, arguments: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    ["old", "new"]
        .iter()
        .for_each(|name| fs::create_dir(folder.path().join(name)).unwrap());
    fs::write(folder.path().join("new/manifest.yaml"), manifest).unwrap();
    let mut command = portcullis();
    command
        .current_dir(folder.path())
        .args(arguments.split(' '))
        .output()
        .unwrap()
}

fn ingress(annotations: &Value, rules: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: web}}\nspec: {{ports: [{{port: 80}}]}}\n---\n\
         apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: web, annotations: {annotations}}}\n\
         spec:\n  rules:\n{rules}"
    )
}

/// Returns rules for `hosts` hosts, which all share their paths through one YAML anchor.
fn rules(hosts: usize) -> String {
    let path = "{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}";
    let uses: String = (1..hosts)
        .map(|number| format!("  - {{host: h{number}.test, http: *http}}\n"))
        .collect();
    format!("  - {{host: h0.test, http: &http {{paths: [{path}]}}}}\n{uses}")
}

#[test]
fn all_commands_accept_many_uses_of_an_anchor() {
    let manifest = ingress(&json!({}), &rules(500));
    for command in [
        "check new",
        "migrate new",
        "migrate new --to gateway-api",
        "diff old new",
        "policy compile -f new",
    ] {
        let output = run(&manifest, command);
        assert!(output.status.success(), "{command}: {output:?}");
    }
}

#[test]
fn the_namespaces_of_one_file_share_a_budget() {
    let path = |number| json!({ "path": format!("/{number}/[a-z]{{9300}}"), "pathType": "ImplementationSpecific", "backend": { "service": { "name": "web", "port": { "number": 80 } } } });
    let document = |namespace: &&str| {
        let rule = json!({ "host": format!("{namespace}.test"), "http": { "paths": Vec::from_iter((0..80).map(path)) } });
        let metadata = json!({ "name": "web", "namespace": namespace });
        json!({ "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": { "rules": [rule] } }).to_string()
    };
    let refusals = |namespaces: &[&str]| {
        let output = run(
            &Vec::from_iter(namespaces.iter().map(document)).join("\n---\n"),
            "check new --output json",
        );
        String::from_utf8_lossy(&output.stdout)
            .matches("its file exceeds")
            .count()
    };
    assert_eq!(
        [refusals(&["a", "b"]), refusals(&["a", "b", "c", "d"])],
        [0, 2]
    );
}

#[test]
fn migrate_counts_the_requests_that_it_does_not_list() {
    let invalid = [
        "affinity-mode",
        "proxy-http-version",
        "service-upstream",
        "ssl-redirect",
        "load-balance",
    ];
    let annotations = invalid
        .iter()
        .map(|name| (format!("nginx.ingress.kubernetes.io/{name}"), "x"))
        .collect();
    for (hosts, listed, more) in [(100, 100, Value::Null), (2100, 2000, json!(100))] {
        let output = run(
            &ingress(&annotations, &rules(hosts)),
            "migrate new --output json",
        );
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let difference = &report["ingresses"][0]["differences"][0];
        assert_eq!(
            (
                difference["requests"].as_array().unwrap().len(),
                &difference["more_requests"]
            ),
            (listed, &more)
        );
    }
}

#[test]
fn migrate_limits_repeating_long_annotations_per_path() {
    let annotations = json!({ "nginx.ingress.kubernetes.io/whitelist-source-range": "192.0.2.1,".repeat(10_000) });
    let convert = |hosts| {
        run(
            &ingress(&annotations, &rules(hosts)),
            "migrate new --to gateway-api",
        )
    };
    assert!(convert(5).status.success());
    let refused = convert(200);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("more than 16 MiB of annotations"));
}

/// Returns the statuses of `/`, `/admin` and `/admin/public` alongside an Ingress for `/admin` that
/// continues with `rules`.
fn statuses_beside(rules: &str) -> [u16; 3] {
    let backend = Backend::echo();
    let open = Ingress::new("open", "a.test")
        .path("Prefix", "/", "web")
        .path("Prefix", "/admin/public", "web");
    let open = open.created("2020-01-01T00:00:00Z").yaml();
    let path =
        "{path: /admin, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}";
    let secured = format!(
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: secured, annotations: \
         {{portcullis.dev/whitelist-source-range: 192.0.2.1}}}}\nspec:\n  rules:\n  - {{host: a.test, http: {{paths: [{path}]}}}}\n{rules}"
    );
    let manifests = [service("web", &[backend.address()]), open, secured];
    let gateway = Setup::new()
        .manifest(manifests.join("\n---\n"))
        .setting("allow-snippet-annotations: false")
        .start();
    ["/", "/admin", "/admin/public"].map(|path| gateway.client().get("a.test", path).status)
}

#[test]
fn an_ingress_that_is_too_large_to_be_read_opens_no_path() {
    assert_eq!(statuses_beside(""), [200, 403, 200]);
    assert_eq!(statuses_beside(&"  - {}\n".repeat(100_000)), [503; 3]);
}

#[test]
fn aliases_that_multiply_refuse_the_folder() {
    let bomb = format!("a: &a [{}]\nb: [{}]", "1,".repeat(1000), "*a,".repeat(300));
    let log = failed_start(&ingress(&json!({}), &(rules(1) + &bomb)));
    assert!(log.contains("TooComplex"), "{log}");
}

#[test]
fn the_entries_and_parents_of_a_route_are_limited() {
    let is_refused = |parents: usize, rules: usize| {
        let spec = json!({ "parentRefs": vec![json!({ "name": "edge" }); parents], "rules": vec![json!({}); rules] });
        let route = json!({ "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": { "name": "web" }, "spec": spec });
        String::from_utf8_lossy(&run(&route.to_string(), "check new --output json").stdout)
            .contains("OverBudget")
    };
    assert_eq!(
        [
            is_refused(32, 1000),
            is_refused(257, 1),
            is_refused(1, 100_000)
        ],
        [false, true, true]
    );
}

#[test]
fn the_entries_of_a_gateway_are_limited() {
    let is_refused = |listeners: Vec<Value>| {
        let gateway = json!({
            "apiVersion": "gateway.networking.k8s.io/v1",
            "kind": "Gateway",
            "metadata": { "name": "edge" },
            "spec": { "gatewayClassName": "portcullis", "listeners": listeners },
        });
        let output = run(&gateway.to_string(), "check new --output json");
        String::from_utf8_lossy(&output.stdout).contains("entries in its lists")
    };
    let listener = |number| json!({ "name": format!("l{number}"), "port": 80, "protocol": "HTTP" });

    assert!(!is_refused((0..1000).map(listener).collect()));
    assert!(is_refused(vec![json!({}); 100_001]));
}

#[test]
fn each_host_of_a_large_refused_ingress_gets_503() {
    let backend = Backend::echo();
    let wider = Ingress::new("wider", "*.test")
        .path("Prefix", "/", "web")
        .yaml();
    let refused = ingress(&json!({}), &(rules(100) + &"  - {}\n".repeat(100_000)));
    let refused = refused.split_once("---\n").unwrap().1.to_owned();
    let gateway = Setup::new()
        .manifest([service("web", &[backend.address()]), wider, refused].join("\n---\n"))
        .start();
    assert_eq!(
        ["h0.test", "h99.test", "h100.test"].map(|host| gateway.client().get(host, "/").status),
        [503, 503, 200]
    );
}

#[test]
fn too_complex_route_closes_its_hostnames_in_its_namespace() {
    let object = |kind: &str, namespace: &str, name: &str, spec: &str| {
        format!(
            "apiVersion: gateway.networking.k8s.io/v1\nkind: {kind}\nspec: {{{spec}}}\n\
             metadata: {{name: {name}, namespace: {namespace}}}\n"
        )
    };
    let route = |namespace, name, hostname: &str, path: &str| {
        let rule = format!(
            "{{matches: [{{path: {{value: {path}}}}}], filters: [{{type: RequestRedirect, requestRedirect: {{scheme: https}}}}]}}"
        );
        let spec = format!(
            "parentRefs: [{{name: edge, namespace: admin}}], hostnames: ['{hostname}'], rules: [{rule}]"
        );
        object("HTTPRoute", namespace, name, &spec)
    };
    let listener =
        "{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}";
    let many_rules = format!("rules: [{}", "{},".repeat(100_000));
    let manifests = [
        object(
            "GatewayClass",
            "''",
            "web",
            "controllerName: portcullis.dev/gateway-controller",
        ),
        object(
            "Gateway",
            "admin",
            "edge",
            &format!("gatewayClassName: web, listeners: [{listener}]"),
        ),
        route("shop", "wider", "*.test", "/"),
        route("shop", "public", "a.test", "/admin/public"),
        route("shop", "secured", "a.test", "/admin").replace("rules: [", &many_rules),
        route("team", "guest", "a.test", "/team"),
    ];
    let gateway = Setup::new().manifest(manifests.join("\n---\n")).start();
    let requests = [
        ("a.test", "/admin"),
        ("a.test", "/admin/public"),
        ("a.test", "/team"),
        ("b.test", "/admin"),
    ];
    assert_eq!(
        requests.map(|(host, path)| gateway.client().get(host, path).status),
        [503, 503, 302, 302]
    );
}
