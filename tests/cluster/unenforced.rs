//! Other implementations' policies in a cluster: how they are found and reported, and how their
//! targets fail closed.

use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::backend::Backend;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::gateway_api::{apply_crds, object};
use super::rights::{apply_edited_rbac, kubeconfig};

const ENVOY: &str = "gateway.envoyproxy.io";
const ISTIO: &str = "security.istio.io";
const UNKNOWN: &str = "policies.example.com";

/// Returns a control plane in which each host `NAME.example` has a Gateway and an HTTPRoute called
/// `NAME`.
fn plane_with(names: &[&str]) -> (ControlPlane, Backend) {
    let plane = ControlPlane::start_private();
    apply_crds(&plane, &["gatewayclasses", "gateways", "httproutes"]);
    plane.namespace("shop");
    let backend = Backend::start("web");
    plane.apply(&backend.manifest("shop", "web"));

    let class = "controllerName: portcullis.dev/gateway-controller";
    plane.apply(&object("GatewayClass", "portcullis", class));
    for name in names {
        let metadata = format!("{name}, namespace: shop");
        let listener =
            format!("{{name: http, protocol: HTTP, port: 80, hostname: {name}.example}}");
        let gateway = format!("gatewayClassName: portcullis, listeners: [{listener}]");
        let route = format!(
            "parentRefs: [{{name: {name}}}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]"
        );
        plane.apply(&object("Gateway", &metadata, &gateway));
        plane.apply(&object("HTTPRoute", &metadata, &route));
    }
    (plane, backend)
}

fn plural(kind: &str) -> String {
    kind.to_lowercase().replace("policy", "policies")
}

fn version(group: &str) -> &'static str {
    if group == ENVOY { "v1alpha1" } else { "v1" }
}

/// Creates a policy CRD. Only a kind that the gateway does not know needs the label.
fn define(plane: &ControlPlane, group: &str, kind: &str) {
    let name = format!("{}.{group}", plural(kind));
    let labels =
        (group == UNKNOWN).then(|| json!({ "gateway.networking.k8s.io/policy": "Direct" }));
    let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let served = json!({
        "name": version(group), "served": true, "storage": true, "schema": { "openAPIV3Schema": schema },
    });
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": name, "labels": labels },
        "spec": {
            "group": group, "scope": "Namespaced", "versions": [served],
            "names": { "kind": kind, "plural": plural(kind) },
        },
    });
    plane.kubectl_apply(&definition.to_string()).unwrap();
    plane.expect_kind(&name, version(group));
}

/// Attaches a policy to `target`. All policies have the same name.
fn attach(plane: &ControlPlane, (group, kind): (&str, &str), target: [&str; 2], mut spec: Value) {
    let [target_kind, name] = target;
    spec["targetRefs"] =
        json!([{ "group": "gateway.networking.k8s.io", "kind": target_kind, "name": name }]);
    let policy = json!({
        "apiVersion": format!("{group}/{}", version(group)), "kind": kind, "spec": spec,
        "metadata": { "name": "staff", "namespace": "shop" },
    });
    plane.kubectl_apply(&policy.to_string()).unwrap();
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn targets_fail_closed_from_the_start_and_during_outages() {
    let (mut plane, _backend) = plane_with(&["wiki", "billing", "blog", "tuned"]);
    for (kind, target, spec) in [
        (
            (ENVOY, "SecurityPolicy"),
            ["HTTPRoute", "wiki"],
            json!({ "oidc": {} }),
        ),
        (
            (ISTIO, "AuthorizationPolicy"),
            ["Gateway", "billing"],
            json!({}),
        ),
        (
            (UNKNOWN, "LoginPolicy"),
            ["HTTPRoute", "blog"],
            json!({ "realm": "a" }),
        ),
        (
            (ENVOY, "BackendTrafficPolicy"),
            ["HTTPRoute", "tuned"],
            json!({ "retry": {} }),
        ),
    ] {
        define(&plane, kind.0, kind.1);
        attach(&plane, kind, target, spec);
    }

    let state = tempfile::tempdir_in(plane.path()).unwrap();
    let state = format!("--state-dir={}", state.path().display());
    let config = plane.kubeconfig();
    let strict = [("PORTCULLIS_STRICT_GUARDS", "true")];
    let start = || Gateway::start_with_variables(&config, &strict, &[&state]);
    let statuses = |gateway: &Gateway| {
        ["wiki", "billing", "blog", "tuned"]
            .map(|name| gateway.http(&format!("{name}.example")).unwrap().status)
    };

    let mut gateway = start();
    assert_eq!(statuses(&gateway), [503, 503, 503, 200]);
    plane.expect_event("shop", "httproute", "wiki", "UnenforcedPolicy");
    assert_eq!(gateway.reasons("shop", "staff"), ["UnenforcedPolicy"]);

    plane.kubectl(&["delete", "-n=shop", "securitypolicies", "staff"]);
    gateway.expect_http("wiki.example", 200);
    gateway.end();

    plane.kill_api_server();
    assert_eq!(statuses(&start()), [200, 503, 503, 200]);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn later_kinds_are_found_and_a_missing_permission_is_reported() {
    let (plane, _backend) = plane_with(&["wiki"]);
    apply_edited_rbac(&plane, "shop", |_| {});
    let start = || {
        let lenient = [("PORTCULLIS_STRICT_GUARDS", "false")];
        Gateway::start_with_variables(&kubeconfig(&plane, "shop"), &lenient, &[])
    };
    let unwatched = |gateway: &Gateway| -> String {
        let all = gateway.general_diagnostics().into_iter();
        all.filter(|(_, reason, _)| reason == "NotWatched")
            .map(|(.., message)| message)
            .collect()
    };

    let gateway = start();
    assert_eq!(unwatched(&gateway), "");
    define(&plane, ENVOY, "SecurityPolicy");
    define(&plane, UNKNOWN, "LoginPolicy");
    attach(
        &plane,
        (ENVOY, "SecurityPolicy"),
        ["HTTPRoute", "wiki"],
        json!({}),
    );

    eventually("the policy is not reported", || {
        let metrics = gateway.admin("/metrics").unwrap().body;
        metrics.contains("portcullis_unenforced_guards{reason=\"UnenforcedPolicy\"} 1")
    });
    gateway.expect_http("wiki.example", 200);
    eventually("the permission is not reported", || {
        unwatched(&gateway).contains("loginpolicies.policies.example.com")
    });
    drop(gateway);

    apply_edited_rbac(&plane, "shop", |rules| {
        rules.retain(|rule| {
            rule["apiGroups"][0] != ENVOY && rule["apiGroups"][0] != "apiextensions.k8s.io"
        });
    });
    let unwatched = unwatched(&start());
    assert!(unwatched.contains("securitypolicies"), "{unwatched}");
    assert!(
        unwatched.contains("customresourcedefinitions"),
        "{unwatched}"
    );
    assert!(!unwatched.contains("kuadrant"), "{unwatched}");
}
