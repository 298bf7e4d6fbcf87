//! A replica never serves while it cannot read its restrictions.

use std::process::Command;

use portcullis_testing::{eventually, ports};
use serde_json::json;

use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::policies::apply_crds;
use super::rights::{apply_edited_rbac, kubeconfig};

/// The file that marks a folder of the on-disk cache as complete.
const LABEL: &str = ".label";

const OBJECTS: &str = "---
{apiVersion: v1, kind: ConfigMap, metadata: {namespace: edge, name: settings},
  data: {block-cidrs: 127.0.0.0/8, proxy-set-headers: edge/sent, add-headers: edge/added,
    mesh-trust-bundle: edge/roots}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {namespace: edge, name: sent}, data: {X-User: ''}}
";

/// Lets the gateway read only these ConfigMaps.
fn permit(plane: &ControlPlane, names: &[&str]) {
    apply_edited_rbac(plane, "edge", |rules| {
        for resources in rules
            .iter_mut()
            .filter_map(|rule| rule["resources"].as_array_mut())
        {
            resources.retain(|resource| resource != "configmaps");
        }
        rules.retain(|rule| rule["resources"] != json!([]));
        let verbs = ["list", "watch"];
        rules.push(
            json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": names, "verbs": verbs}),
        );
    });
}

/// Waits until the gateway reports the error for `name`, and has given up on `optional`, an
/// unreadable object that restricts nothing. The gateway must then be alive and serve nothing.
fn expect_waiting(gateway: &Gateway, name: &str, optional: Option<&str>) {
    eventually("the cause is not reported", || {
        match gateway.admin("/readyz")? {
            answer
                if answer.body.contains(&format!("{name} ("))
                    && optional.is_none_or(|it| !answer.body.contains(it)) =>
            {
                Ok(())
            }
            answer => Err(answer.body),
        }
    });
    assert_eq!(
        ["/readyz", "/healthz"].map(|path| gateway.admin(path).unwrap().status),
        [503, 200]
    );
    let diagnostics = gateway.general_diagnostics();
    assert!(
        diagnostics
            .iter()
            .any(|(_, reason, text)| reason == "NotWatched" && text.contains(name))
    );
    assert!(gateway.http("a.example").is_err(), "the HTTP port is open");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_replica_waits_for_each_config_map_that_restricts() {
    let plane = ControlPlane::shared();
    apply_crds(plane);
    plane.namespace("edge");
    plane.apply(OBJECTS);
    permit(plane, &["none"]);
    let [mesh] = ports::free();
    let mesh = format!("--mesh-port={mesh}");
    let flags = [
        "--watch-namespace=edge",
        "--configmap=edge/settings",
        "--tcp-services-configmap=edge/tcp",
        &mesh,
    ];
    let gateway = Gateway::start_only(&kubeconfig(plane, "edge"), &flags);
    expect_waiting(&gateway, "configmaps/edge/settings", None);
    assert_eq!(gateway.status()["ready"], false);
    assert_eq!(gateway.admin("/metrics").unwrap().status, 200);

    permit(plane, &["settings"]);
    for name in ["sent", "added", "istio-ca-crl"] {
        expect_waiting(
            &gateway,
            &format!("configmaps/edge/{name}"),
            Some("edge/tcp"),
        );
    }
    permit(plane, &["settings", "sent", "added", "istio-ca-crl"]);
    gateway.wait_until_ready();
    assert_eq!(gateway.http("a.example").unwrap().status, 403);
    assert_eq!(gateway.serving().1, 1, "it has started with its settings");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn cache_distinguishes_missing_from_unread_config_map() {
    let mut plane = ControlPlane::start_private();
    plane.namespace("edge");
    plane.apply(OBJECTS);
    permit(&plane, &["missing", "tcp"]);
    let config = kubeconfig(&plane, "edge");
    let state = tempfile::tempdir_in(plane.path()).unwrap();
    let start = |name: &str| {
        let flags = [
            format!("--state-dir={}", state.path().display()),
            format!("--configmap=edge/{name}"),
        ];
        Gateway::start_only(
            &config,
            &[&flags[0], &flags[1], "--tcp-services-configmap=edge/tcp"],
        )
    };
    let mut gateway = start("missing");
    gateway.wait_until_ready();
    let cached = [
        "configmaps.read/edge/missing",
        "configmaps.named",
        "ingresses",
        "services",
        "endpointslices",
        "secrets",
    ];
    eventually("nothing is cached", || {
        let has_label = |folder: &&str| {
            state
                .path()
                .join("objects")
                .join(folder)
                .join(LABEL)
                .exists()
        };
        cached
            .iter()
            .find(|folder| !has_label(folder))
            .map_or(Ok(()), |folder| Err((*folder).into()))
    });
    gateway.kill();
    plane.kill_api_server();
    let mut gateway = start("missing");
    gateway.wait_until_ready();
    gateway.kill();
    expect_waiting(&start("settings"), "configmaps/edge/settings", None);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn migrate_warns_of_a_policy_of_another_implementation() {
    let plane = ControlPlane::start_private();
    plane.apply(
        "---\n{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
          metadata: {name: securitypolicies.gateway.envoyproxy.io},
          spec: {group: gateway.envoyproxy.io, scope: Namespaced, names: {kind: SecurityPolicy, plural: securitypolicies},
            versions: [{name: v1alpha1, served: true, storage: true,
              schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}",
    );
    let policy = "---\n{apiVersion: gateway.envoyproxy.io/v1alpha1, kind: SecurityPolicy, \
                  metadata: {namespace: default, name: staff}, spec: {targetRefs: [{kind: HTTPRoute, name: panel}]}}";
    plane.expect_kind("securitypolicies.gateway.envoyproxy.io", "v1alpha1");
    plane.apply(policy);
    let mut migrate = Command::new(env!("CARGO_BIN_EXE_portcullis"));
    let output = migrate
        .args(["migrate", "--cluster", "--kubeconfig"])
        .arg(plane.kubeconfig())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(
        report.contains("NOT ENFORCED") && report.contains("default/staff"),
        "{output:?}"
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn check_lists_what_an_upgrade_closes_with_the_settings_of_the_cluster() {
    let plane = ControlPlane::start_private();
    plane.apply(
        "---\n{apiVersion: v1, kind: ConfigMap, metadata: {namespace: default, name: strict}}
---\n{apiVersion: v1, kind: ConfigMap, metadata: {namespace: default, name: lenient}, data: {strict-guards: 'false'}}
---\n{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: portcullis},
  spec: {controller: portcullis.dev/ingress-controller}}
---\n{apiVersion: networking.k8s.io/v1, kind: Ingress,
  metadata: {namespace: default, name: web, annotations: {portcullis.dev/auth-secret: ''}},
  spec: {ingressClassName: portcullis, rules: [{host: a.example, http: {paths: [
    {path: /admin, pathType: Prefix, backend: {service: {name: kubernetes, port: {number: 443}}}}]}}]}}",
    );
    let check = |config_map: &str| {
        let output = Command::new(env!("CARGO_BIN_EXE_portcullis"))
            .args(["check", "--upgrade", "--cluster", config_map])
            .env("KUBECONFIG", plane.kubeconfig())
            .output()
            .unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };

    let closed = "a.example/admin: closed until you correct EmptyAnnotation";
    for (config_map, expected, is_closed) in [
        ("default/strict", "EmptyAnnotation", true),
        ("default/lenient", "EmptyAnnotation", false),
        ("default/missing", "does not exist", false),
    ] {
        let report = check(config_map);
        assert!(report.contains(expected), "{report}");
        assert_eq!(report.contains(closed), is_closed, "{report}");
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn check_takes_the_flags_and_variables_of_the_workload_that_uses_the_config_map() {
    let plane = ControlPlane::start_private();
    plane.apply(
        "---\n{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: edge},
  spec: {controller: example.com/edge}}
---\n{apiVersion: networking.k8s.io/v1, kind: Ingress,
  metadata: {namespace: default, name: web, annotations: {portcullis.dev/auth-secret: ''}},
  spec: {ingressClassName: edge, rules: [{host: a.example, http: {paths: [
    {path: /admin, pathType: Prefix, backend: {service: {name: kubernetes, port: {number: 443}}}}]}}]}}",
    );
    let class = "--controller-class=example.com/edge";
    let from_field =
        |name, path| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let from_secret = json!({"secretKeyRef": {"name": "a", "key": "b"}});
    let cases = [
        (
            "flags",
            "Deployment",
            json!({"args": ["serve", "--configmap=$(NS)/flags", class], "env": [from_field("NS", "metadata.namespace")]}),
            None,
        ),
        (
            "variables",
            "DaemonSet",
            json!({"command": ["portcullis", "serve"], "env": [
                {"name": "PORTCULLIS_CONFIGMAP", "value": "default/variables"},
                {"name": "PORTCULLIS_CONTROLLER_CLASS", "value": "example.com/edge"}]}),
            None,
        ),
        (
            "partly",
            "Deployment",
            json!({"args": ["/nginx-ingress-controller", "--configmap", "default/partly", class,
                    "--admin-bind-address=$(IP)", "--settings=/pod/settings.yaml"],
                "env": [from_field("IP", "status.podIP"), {"name": "PORTCULLIS_HSTS", "valueFrom": from_secret}],
                "envFrom": [{"secretRef": {"name": "a"}}]}),
            Some(
                "checking without PORTCULLIS_HSTS, envFrom, --admin-bind-address=$(IP), /pod/settings.yaml",
            ),
        ),
        (
            "files",
            "Deployment",
            json!({"args": ["serve", "--configmap=default/files", class, "--mesh-port=15443"],
                "env": [{"name": "PORTCULLIS_MESH_TRUST_BUNDLE", "value": "/pod/mesh"}]}),
            Some("checking without /pod/mesh"),
        ),
        (
            "invalid",
            "Deployment",
            json!({"args": ["serve", "--configmap=default/invalid", class, "--no-such-flag"]}),
            Some("--no-such-flag"),
        ),
        (
            "unused",
            "Deployment",
            json!({"args": ["serve", "--publish-service=default/unused", class]}),
            Some("no Deployment or DaemonSet"),
        ),
    ];
    for (name, kind, container, _) in &cases {
        let mut container = container.clone();
        container["name"] = "gateway".into();
        container["image"] = "portcullis".into();
        let metadata = json!({"namespace": "default", "name": name});
        let pod =
            json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}});
        let workload = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata,
            "spec": {"selector": {"matchLabels": {"app": name}}, "template": pod}});
        let config_map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        plane.apply(&format!("---\n{workload}\n---\n{config_map}"));
    }

    for (name, _, _, warning) in cases {
        let output = Command::new(env!("CARGO_BIN_EXE_portcullis"))
            .args(["check", "--upgrade", &format!("--cluster=default/{name}")])
            .env("KUBECONFIG", plane.kubeconfig())
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        let warnings = String::from_utf8_lossy(&output.stderr);

        assert!(!report.contains("/pod/"), "{name}: {report}");
        let is_read = !["invalid", "unused"].contains(&name);
        let is_listed = report.contains("a.example/admin: closed");
        assert_eq!(is_listed, is_read, "{name}: {output:?}");
        let is_assumed = warnings.contains("assuming that the ConfigMap has all settings");
        assert_eq!(is_assumed, !is_read, "{name}: {warnings}");
        match warning {
            Some(text) => assert!(warnings.contains(text), "{name}: {warnings}"),
            None => assert_eq!(warnings, "", "{name}"),
        }
    }
}
