//! DENY policies hold for Ingresses and routes, also where ztunnel or a waypoint would not apply them.

use portcullis_testing::backend::Backend;
use serde_json::json;

use super::services::Services;
use super::setup::{Mesh, WEB, authorization, authorization_rule, pod};
use super::waypoint::{LABEL, SERVICE, WAYPOINT, deny_admin, targeted};
use crate::fixtures::manifests::Ingress;
use crate::guards::tokens::Issuer;

const ADMIN: &str = "to: [{operation: {paths: ['/admin*']}}]";
pub(super) const ENVOY: &str = "---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: envoy}
spec:
  gatewayClassName: istio-waypoint
  listeners: [{name: mesh, port: 15008, protocol: HBONE}]
";

fn status(mesh: &Mesh, host: &str, path: &str) -> u16 {
    mesh.plain().get(host, path).status
}

#[test]
fn http_attributes_count_without_a_waypoint() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    for (action, expected) in [
        ("DENY", [200, 403, 403]),
        ("CUSTOM, provider: {name: opa}", [200, 403, 403]),
        ("ALLOW", [403, 200, 403]),
    ] {
        mesh.enforce(&authorization_rule(action, ADMIN));
        let found = ["/", "/admin", "/Admin"].map(|path| status(&mesh, "a.example", path));
        assert_eq!(found, expected, "{action}");
    }
}

#[test]
fn a_sidecar_enforces_http_attributes_itself() {
    let backend = Backend::echo();
    let injected = "annotations: {sidecar.istio.io/status: '{}'}, labels:";
    let pod = pod("web", "127.0.0.1").replace("labels:", injected);
    let mesh = Mesh::before_pod(&pod, backend.address(), &[]);
    mesh.enforce(&authorization_rule("DENY", ADMIN));
    assert_eq!(status(&mesh, "a.example", "/admin"), 200);
}

#[test]
fn a_request_authentication_with_a_selector_supplies_the_claims() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let mesh = Mesh::before(backend.address(), &[]);
    let authentication = json!({
        "apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication",
        "metadata": {"name": "tokens"},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "jwtRules": [{"issuer": issuer.url, "jwks": issuer.key_set()}],
        },
    });
    let deny = authorization_rule("DENY", "from: [{source: {notRequestPrincipals: ['*']}}]");
    mesh.enforce(&format!("{deny}---\n{authentication}\n"));

    for (token, expected) in [(issuer.token(json!({})), 200), ("junk".into(), 403)] {
        let request =
            format!("GET / HTTP/1.1\r\nHost: a.example\r\nAuthorization: Bearer {token}\r\n\r\n");
        assert_eq!(mesh.plain().ask(request).status, expected);
    }
    assert_eq!(status(&mesh, "a.example", "/"), 403);
}

#[test]
fn a_misspelled_principal_denies() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    for (principal, expected) in [
        (WEB, [403, 200]),
        ("shop/web", [403, 403]),
        ("cluster.local/ns/shop/sa/other", [200, 200]),
    ] {
        it.mesh.enforce(&authorization("DENY", principal));
        let found = [&it.web, &it.job].map(|pair| it.mesh.as_(pair).get("a.example", "/").status);
        assert_eq!(found, expected, "{principal}");
    }
}

#[test]
fn a_label_selects_the_policies_of_a_service_that_apply_to_its_routes() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let ingress = Ingress::new("api", "api.example").path("Prefix", "/", "api");
    let only_web = "from: [{source: {principals: [cluster.local/ns/shop/sa/web]}}]";
    let policies = deny_admin() + &targeted(SERVICE, "ALLOW", only_web);

    for (waypoint, for_ingress, expected) in [
        (LABEL, "", [200, 403]),
        (LABEL, "true", [403, 403]),
        (LABEL, "false", [200, 200]),
        ("istio.io/use-waypoint: envoy", "", [200, 200]),
        ("istio.io/use-waypoint: envoy", "true", [403, 403]),
        ("istio.io/use-waypoint: waypont", "", [503, 503]),
        ("a: b", "", [503, 503]),
        ("a: b", "false", [200, 200]),
    ] {
        let labels = match for_ingress {
            "" => waypoint.to_owned(),
            value => format!("{waypoint}, istio.io/ingress-use-waypoint: '{value}'"),
        };
        it.apply(&[
            WAYPOINT,
            ENVOY,
            &it.api(&labels, "http"),
            &policies,
            &ingress.yaml(),
        ]);
        let found = ["/", "/admin"].map(|path| status(&it.mesh, "api.example", path));
        assert_eq!(found, expected, "{labels}");
    }
}
