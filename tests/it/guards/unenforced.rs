//! `check` and `migrate` report configuration that looks like a restriction, but that nothing enforces.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;
use crate::properties::objects::{Namespace, yaml};

const INGRESS: &str =
    "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web, annotations: {OF_INGRESS}},
  spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web, annotations: {OF_SERVICE}},
  spec: {type: ExternalName, externalName: web.example}}";

const GATEWAY: &str = "{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: c},
  spec: {controllerName: portcullis.dev/gateway-controller}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: edge, annotations: {OF_GATEWAY}},
  spec: {gatewayClassName: c, listeners: [{name: http, protocol: HTTP, port: 80}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: panel, annotations: {OF_ROUTE}},
  spec: {parentRefs: [{name: edge}], hostnames: [a.example], rules: [{backendRefs: [{name: web, port: 80}]}]}}";

/// Returns the messages that both commands print for the manifests, with `annotation` at `place`.
fn warnings(place: &str, annotation: &str, more: &str) -> Vec<String> {
    let mut manifests = [INGRESS, GATEWAY, more]
        .join("\n---\n")
        .replace(place, annotation);
    for other in ["OF_INGRESS", "OF_SERVICE", "OF_GATEWAY", "OF_ROUTE"] {
        manifests = manifests.replace(other, "");
    }
    let manifests = manifests.replace(
        "spec: {defaultBackend",
        "spec: {ingressClassName: nginx, defaultBackend",
    );
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("objects.yaml"), manifests).unwrap();
    let run = |arguments: &[&str]| {
        let mut command = portcullis();
        let output = command
            .args(arguments)
            .arg("--ingress-class=nginx")
            .arg(folder.path())
            .output()
            .unwrap();
        assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let [checked, migrated] =
        [("check", "diagnostics"), ("migrate", "unenforced")].map(|(command, list)| {
            let report: Value = serde_json::from_str(&run(&[command, "--output=json"])).unwrap();
            let all = report[list]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|it| it["severity"] != "info");
            let messages = all.map(|it| it["message"].as_str().unwrap());
            // With the ingress-nginx class, which `migrate` assumes, fewer of them close a route.
            messages
                .map(|it| it.replace(" Requests get 503 until this is corrected.", ""))
                .collect::<Vec<_>>()
        });
    assert_eq!(checked, migrated);
    assert_eq!(
        run(&["migrate"]).contains("NOT ENFORCED"),
        !checked.is_empty()
    );
    checked
}

#[test]
fn warns_of_access_annotations_that_are_not_read() {
    for (place, key, advice) in [
        (
            "OF_INGRESS",
            "whitelist-source-range",
            "to nginx.ingress.kubernetes.io/whitelist-source-range",
        ),
        (
            "OF_INGRESS",
            "nginx.ingress.k8s.io/auth-url",
            "to nginx.ingress.kubernetes.io/auth-url",
        ),
        (
            "OF_ROUTE",
            "denylist-source-range",
            "to portcullis.dev/denylist-source-range",
        ),
        (
            "OF_SERVICE",
            "portcullis.dev/whitelist-source-range",
            "instead of the Service",
        ),
        (
            "OF_GATEWAY",
            "portcullis.dev/auth-secret",
            "instead of the Gateway",
        ),
    ] {
        let found = warnings(place, &format!("{key}: 192.0.2.0/24"), "");
        assert!(
            found.len() == 1 && found[0].contains(advice),
            "{key}: {found:?}"
        );
    }
    assert_eq!(
        warnings(
            "OF_INGRESS",
            "portcullis.dev/whitelist-source-range: 192.0.2.0/24",
            ""
        ),
        [""; 0]
    );
}

#[test]
fn warns_of_policies_of_other_implementations() {
    let found = |kind: &str, spec: &str| {
        let policy = format!(
            "{{apiVersion: a.example/v1, kind: {kind}, metadata: {{name: staff}}, spec: {{{spec}}}}}"
        );
        warnings("OF_ROUTE", "", &policy)
    };
    for (kind, spec, target) in [
        (
            "SecurityPolicy",
            "targetRefs: [{kind: HTTPRoute, name: panel}]",
            "HTTPRoute panel",
        ),
        (
            "AuthorizationPolicy",
            "targetRef: {kind: Gateway, name: edge}",
            "Gateway edge",
        ),
        (
            "SecurityPolicy",
            "targetSelectors: [{kind: HTTPRoute, matchLabels: {a: b}}]",
            "HTTPRoute",
        ),
        (
            "RequestAuthentication",
            "targetRefs: [{kind: Gateway, name: edge}]",
            "Gateway edge",
        ),
        (
            "GCPBackendPolicy",
            "targetRef: {kind: Service, name: web}",
            "Service web",
        ),
    ] {
        let [message] = &found(kind, spec)[..] else {
            panic!("{kind}")
        };
        assert!(
            message.contains(&format!("{kind} default/staff")) && message.contains(target),
            "{message}"
        );
    }
    let tokens =
        "{apiVersion: security.istio.io/v1, kind: RequestAuthentication, metadata: {name: staff},
        spec: {targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]}}";
    assert!(
        warnings("OF_ROUTE", "", tokens)
            .concat()
            .contains("Gateway default/edge is not a waypoint")
    );
    assert_eq!(
        found(
            "VerticalPodAutoscaler",
            "targetRef: {kind: Deployment, name: web}"
        ),
        [""; 0]
    );
    assert_eq!(
        found("DNSPolicy", "targetRef: {kind: Gateway, name: edge}"),
        [""; 0]
    );
}

#[test]
fn warns_of_a_guard_on_a_service_that_only_a_setting_uses() {
    let manifests =
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: dns}, data: {'5353': 'default/dns:53'}}
---
{apiVersion: v1, kind: Service, metadata: {name: dns, annotations: {portcullis.dev/limit-rps: '1'}},
  spec: {ports: [{name: tcp, port: 53}, {name: udp, port: 53, protocol: UDP}]}}";
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("objects.yaml"), manifests).unwrap();

    for setting in [
        "tcp-services-configmap",
        "udp-services-configmap",
        "default-backend-service",
    ] {
        fs::write(
            folder.path().join("settings.yaml"),
            format!("{setting}: default/dns"),
        )
        .unwrap();
        let output = portcullis()
            .args([
                "check",
                "--output=json",
                "--settings=settings.yaml",
                "objects.yaml",
            ])
            .current_dir(&folder)
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(
            text.matches("instead of the Service").count(),
            1,
            "{setting}: {output:?}"
        );
    }
}

#[test]
fn strict_guards_serve_ingress_repeating_service_allowlist() {
    let backend = Backend::echo();
    let shop = Namespace {
        name: "shop".into(),
        year: 2020,
    };
    let mut service = shop.service("web", &[backend.address()]);
    service[1]["metadata"]["annotations"] =
        json!({"nginx.ingress.kubernetes.io/whitelist-source-range": "127.0.0.0/8"});
    let ingress = |allowed: &str| {
        let mut ingress = shop.route("web", None, Some("a.example"));
        ingress.path("Prefix", "/", "web");
        ingress.annotate("allowlist-source-range", allowed);
        yaml([&ingress.object()])
    };

    let setup = Setup::new().setting("strict-guards: true");
    let setup = setup.manifest(yaml(&service));
    let gateway = setup.named("web.yaml", &ingress("127.0.0.0/8")).start();
    let status = || gateway.client().get("a.example", "/").status;
    assert_eq!(status(), 200);

    gateway.write("web.yaml", &ingress("0.0.0.0/0"));
    eventually("the wider list to close the route", || status() == 503);
    gateway.write("web.yaml", &ingress("127.0.0.0/8"));
    eventually("the same list to open it", || status() == 200);
}
