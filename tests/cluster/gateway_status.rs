//! Status updates within the CRDs' limits and alongside other controllers, with the Helm chart's
//! permissions.

use portcullis_testing::eventually;
use serde_json::json;

use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::gateway_api::{HTTP_KINDS, object, private_plane};
use super::rights::kubeconfig;
use super::secrets::ingress;

const OF_GATEWAY: &str = "status/addresses/*/value";
const OF_INGRESS: &str = "status/loadBalancer/ingress/*/ip";

/// Makes the GatewayClass CRD look as it did before version 1.4.
fn remove_supported_features(plane: &ControlPlane) {
    let field = "schema/openAPIV3Schema/properties/status/properties/supportedFeatures";
    let patch = json!(
        [0, 1].map(|at| json!({ "op": "remove", "path": format!("/spec/versions/{at}/{field}") }))
    );
    plane.kubectl(&[
        "patch",
        "crd",
        "gatewayclasses.gateway.networking.k8s.io",
        "--type=json",
        "-p",
        &patch.to_string(),
    ]);
    eventually("the published schema", || {
        let text = plane.get_raw("/openapi/v3/apis/gateway.networking.k8s.io/v1")?;
        let is_old = text.contains("v1.GatewayClass\"") && !text.contains("\"supportedFeatures\":");
        is_old.then_some(()).ok_or_else(|| "not updated".to_owned())
    });
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn status_fits_the_crds_and_preserves_other_controllers() {
    let plane = private_plane(HTTP_KINDS, "");
    remove_supported_features(&plane);
    let edge = |name: &str, class: &str| {
        let listener =
            format!("{{name: http, protocol: HTTP, port: 80, hostname: {name}.example}}");
        object(
            "Gateway",
            name,
            &format!("gatewayClassName: {class}, listeners: [{listener}]"),
        )
    };
    let site = |name: &str, class: &str| {
        let manifest = ingress("default", name, &format!("{name}.example.com"), "tls");
        manifest.replace(
            "ingressClassName: portcullis",
            &format!("ingressClassName: {class}"),
        )
    };
    let route = |path| {
        let rules = format!("rules: [{{matches: [{{path: {{value: {path}}}}}]}}]");
        object(
            "HTTPRoute",
            "web",
            &format!("parentRefs: [{{name: stays}}], {rules}"),
        )
    };
    for (name, class) in [
        ("stays", "portcullis"),
        ("leaves", "portcullis"),
        ("foreign", "other"),
    ] {
        plane.apply(&edge(name, class));
        plane.apply(&site(name, class));
    }
    plane.apply(&route("/a"));
    // Another controller runs on the same nodes.
    let shared = json!({ "status": { "loadBalancer": { "ingress": [{ "ip": "203.0.113.10" }] } } })
        .to_string();
    plane.patch_status("default", "ingress", "foreign", &shared);

    let addresses: Vec<_> = (10..30).map(|last| format!("203.0.113.{last}")).collect();
    let published = format!("--publish-status-address={}", addresses.join(","));
    let gateway = Gateway::start(&kubeconfig(&plane, "portcullis"), &[&published]);
    plane.expect(
        "",
        "gatewayclass",
        "portcullis",
        "status/conditions/0/status",
        "True",
    );
    plane.expect(
        "default",
        "gateway",
        "leaves",
        OF_GATEWAY,
        &addresses[..16].join(" "),
    );
    plane.expect(
        "default",
        "ingress",
        "leaves",
        OF_INGRESS,
        &addresses.join(" "),
    );

    let conditions =
        "status/parents/0/conditions/*/type status/parents/0/conditions/*/observedGeneration";
    plane.expect(
        "default",
        "httproute",
        "web",
        conditions,
        "Accepted ResolvedRefs 1 1",
    );
    let mut status = plane.get("default", "httproute", "web").unwrap()["status"].take();
    status["parents"][0]["conditions"]
        .as_array_mut()
        .unwrap()
        .push(json!({
            "type": "example.com/Affected", "status": "True", "reason": "Policy", "message": "",
            "observedGeneration": 1, "lastTransitionTime": "2026-01-02T03:04:05Z",
        }));
    plane.patch_status(
        "default",
        "httproute",
        "web",
        &json!({ "status": status }).to_string(),
    );
    plane.apply(&route("/b"));
    plane.expect(
        "default",
        "httproute",
        "web",
        conditions,
        "Accepted ResolvedRefs example.com/Affected 2 2 1",
    );

    plane.apply(&edge("leaves", "other"));
    plane.apply(&site("leaves", "other"));
    plane.expect(
        "default",
        "gateway",
        "leaves",
        &format!("{OF_GATEWAY} status/conditions/*/reason"),
        "Pending Pending",
    );
    plane.expect("default", "ingress", "leaves", OF_INGRESS, "");
    plane.patch_status("default", "ingress", "leaves", &shared);
    // This forces a later reconciliation, which has seen that status.
    plane.apply(&site("late", "portcullis"));
    plane.expect(
        "default",
        "ingress",
        "late",
        OF_INGRESS,
        &addresses.join(" "),
    );
    plane.apply(&route("/c"));
    plane.expect(
        "default",
        "httproute",
        "web",
        conditions,
        "Accepted ResolvedRefs example.com/Affected 3 3 1",
    );
    for name in ["leaves", "foreign"] {
        assert_eq!(
            plane.fields("default", "ingress", name, OF_INGRESS),
            "203.0.113.10",
            "{name}"
        );
    }
    assert_eq!(
        plane.fields("default", "gateway", "stays", OF_GATEWAY),
        addresses[..16].join(" ")
    );
    let log = gateway.log();
    assert!(
        !log.contains("status not written") && !log.contains("status refused"),
        "{log}"
    );
}
