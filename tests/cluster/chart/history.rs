//! State that an upgrade, a rollback or pruning must not lose.

use portcullis_testing::eventually;
use serde_json::json;

use super::{Objects, deployed, helm, run, succeeded};
use crate::control_plane::ControlPlane;
use crate::gateway::Gateway;
use crate::gateway_api::apply_crds;
use crate::rights::kubeconfig_of;

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn upgrade_keeps_service_policies_unless_values_set_them() {
    let (helm, plane) = (helm(), ControlPlane::start_private());
    plane.namespace("portcullis");
    let kubeconfig = plane.kubeconfig();
    let command = [
        "upgrade",
        "--install",
        "--kubeconfig",
        kubeconfig.to_str().unwrap(),
    ];
    let policies = |defaults, service: &str| {
        let values = format!(
            "controller: {{service: {{{service} internal: {{enabled: true, type: NodePort}}}}}}"
        );
        succeeded(run(&helm, &command, defaults, &values), &values);
        ["portcullis", "portcullis-internal"]
            .map(|name| plane.fields("portcullis", "service", name, "spec/externalTrafficPolicy"))
    };
    assert_eq!(policies(false, ""), ["Local", "Local"]);
    assert_eq!(policies(true, ""), ["Local", "Local"]);
    assert_eq!(
        plane.fields("portcullis", "service", "portcullis", "spec/ipFamilyPolicy"),
        "PreferDualStack"
    );
    assert_eq!(
        policies(true, "externalTrafficPolicy: Cluster,"),
        ["Cluster", "Local"]
    );
    assert_eq!(policies(true, ""), ["Cluster", "Local"]);
    let moved =
        String::from_utf8(run(&helm, &command, true, "namespaceOverride: default").stderr).unwrap();
    assert!(
        moved.contains("would move this release from portcullis to default"),
        "{moved}"
    );

    // The addresses of a Service that the operator has created are not replaced silently.
    let without = |publish: &str| {
        run(
            &helm,
            &command,
            true,
            &format!("controller: {{service: {{enabled: false}}, {publish}}}"),
        )
    };
    succeeded(without(""), "without a Service");
    plane.kubectl(&[
        "-n=portcullis",
        "create",
        "service",
        "clusterip",
        "portcullis",
        "--tcp=443",
    ]);
    let error = String::from_utf8(without("").stderr).unwrap();
    assert!(
        error.contains("pathOverride=portcullis/portcullis"),
        "{error}"
    );
    succeeded(
        without("publishService: {pathOverride: portcullis/portcullis}"),
        "with its name",
    );
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn only_gateway_classes_need_crds_and_are_never_pruned() {
    let values = "{mesh: {enabled: true}, controller: {scope: {namespaceSelector: a=b}}}";
    for values in [values, "controller: {scope: {enabled: true}}"] {
        let command = [
            "template",
            "--api-versions=gateway.networking.k8s.io/v1/GatewayClass",
        ];
        let [without, with] = [&command[..1], &command].map(|command| {
            Objects::parse(&succeeded(run(&helm(), command, false, values), values))
        });
        let (classes, others): (Vec<_>, Vec<_>) = with
            .0
            .into_iter()
            .partition(|it| it["kind"] == "GatewayClass");
        assert_eq!(others, without.0);
        let names: Vec<_> = classes
            .iter()
            .map(|it| it["metadata"]["name"].as_str().unwrap())
            .collect();
        let rule = without.at("ClusterRole/portcullis-gateway-classes/rules/0");
        assert_eq!(
            [&rule["resourceNames"], &rule["verbs"]],
            [&json!(names), &json!(["patch"])]
        );
        assert_eq!(without.at("container/env/3/value"), "portcullis/portcullis");
        assert_eq!(*without.at("container/env/4/value"), names.join(","));
        for class in &classes {
            let expected = json!({
                "helm.sh/resource-policy": "keep", "kustomize.toolkit.fluxcd.io/prune": "disabled",
                "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
            });
            assert_eq!(class["metadata"]["annotations"], expected);
        }
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn a_hook_creates_the_namespace_of_the_ca() {
    for (ca, has_hook) in [
        ("", true),
        ("createNamespace: false", false),
        ("namespace: portcullis", false),
    ] {
        let objects = Objects::of(&format!("ca: {{enabled: true, {ca}}}"));
        assert!(!objects.0.iter().any(|it| it["kind"] == "Namespace"));
        assert_eq!(
            objects.0.iter().any(|object| object["kind"] == "Job"),
            has_hook,
            "{ca}"
        );
    }
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn later_class_joins_the_release_and_survives_uninstall() {
    let (helm, plane) = (helm(), ControlPlane::start_private());
    plane.namespace("portcullis");
    let deploy = || deployed(&helm, &plane.kubeconfig(), "--reset-values", "{}");
    deploy();
    apply_crds(&plane, &["gatewayclasses"]);
    let class = "{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: portcullis}, \
                 spec: {controllerName: portcullis.dev/gateway-controller}}";
    plane.kubectl_apply(class).unwrap();

    let objects = Objects(vec![
        plane.get("portcullis", "deployment", "portcullis").unwrap(),
    ]);
    let shipped = objects.at("container/env").as_array().unwrap().iter();
    let mut variables: Vec<_> = shipped
        .filter_map(|it| it["name"].as_str().zip(it["value"].as_str()))
        .collect();
    variables.retain(|(name, _)| name.starts_with("PORTCULLIS_"));
    variables.extend([("POD_NAMESPACE", "portcullis"), ("POD_NAME", "gateway-0")]);
    let _gateway = Gateway::start_with_variables(
        &kubeconfig_of(&plane, "portcullis", "portcullis"),
        &variables,
        &[],
    );
    eventually("the class has no owner", || {
        plane
            .fields("", "gatewayclass", "portcullis", "metadata/annotations")
            .contains("meta.helm.sh/release-name")
    });
    deploy();

    let mut uninstall = std::process::Command::new(&helm);
    uninstall
        .args(["uninstall", "portcullis", "-n=portcullis", "--kubeconfig"])
        .arg(plane.kubeconfig());
    succeeded(
        uninstall.env("HOME", plane.path()).output().unwrap(),
        "uninstall",
    );
    assert!(plane.is_missing("", "ingressclass", "portcullis"));
    assert!(!plane.is_missing("", "gatewayclass", "portcullis"));
}
