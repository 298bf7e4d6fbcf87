//! Kustomization, optional manifests and Helm chart with a real API server.

use std::fs;
use std::path::Path;
use std::process::Command;

use portcullis_testing::{eventually, ports};
use serde_json::Value;

use super::certificates::Authority;
use super::chart::{deployed, helm, rendered};
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::{expect_denied, kubeconfig_of};
use super::secrets::{create_secret, ingress};
use super::status::expect_addresses;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const NAMESPACE: &str = include_str!("../../config/kubernetes/namespace.yaml");
/// The name of the Secret with the session ticket keys, and of its CronJob.
const TICKETS: &str = "portcullis-session-tickets";

/// Returns a CRD without validation for a Prometheus Operator kind.
fn operator_kind(kind: &str) -> String {
    let plural = format!("{}s", kind.to_lowercase());
    format!(
        r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{ name: {plural}.monitoring.coreos.com }}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {{ kind: {kind}, plural: {plural}, singular: {singular}, listKind: {kind}List }}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {{ openAPIV3Schema: {{ type: object, x-kubernetes-preserve-unknown-fields: true }} }}
"#,
        singular = kind.to_lowercase(),
    )
}

/// Returns a control plane that is only for dry runs, which require the `portcullis` namespace and
/// all kinds.
pub fn shared_plane() -> &'static ControlPlane {
    let plane = ControlPlane::shared();
    plane.apply(NAMESPACE);
    for kind in ["ServiceMonitor", "PrometheusRule"] {
        plane.apply(&operator_kind(kind));
        plane.expect_kind(
            &format!("{}s.monitoring.coreos.com", kind.to_lowercase()),
            "v1",
        );
    }
    plane
}

/// Returns a control plane for a real installation.
fn private_plane() -> ControlPlane {
    let plane = ControlPlane::start_private();
    plane.apply(NAMESPACE);
    plane
}

/// Returns the resulting objects. Unknown fields are errors.
fn dry_run(plane: &ControlPlane, manifest: &str) -> Vec<Value> {
    let arguments = [
        "apply",
        "--dry-run=server",
        "--validate=strict",
        "-o",
        "json",
        "-f",
        "-",
    ];
    let text = plane
        .try_kubectl(&arguments, manifest)
        .unwrap_or_else(|error| panic!("{error}\n{manifest}"));
    let objects: Value = serde_json::from_str(&text).unwrap();
    match objects["items"].as_array() {
        Some(items) => items.clone(),
        None => vec![objects],
    }
}

fn of_kind<'a>(objects: &'a [Value], kind: &str) -> Vec<&'a Value> {
    objects
        .iter()
        .filter(|object| object["kind"] == kind)
        .collect()
}

fn named<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = of_kind(objects, kind)
        .into_iter()
        .find(|object| object["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}"))
}

/// Checks that the pods meet the strictest Pod Security Standard.
pub fn expect_restricted(plane: &ControlPlane, template: &Value) {
    let pod = serde_json::json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "namespace": "portcullis", "name": "of-template", "labels": template["metadata"]["labels"] },
        "spec": template["spec"],
    });
    plane
        .dry_run(&pod.to_string())
        .unwrap_or_else(|error| panic!("{error}\n{pod}"));
    // Make sure that the check can fail.
    let mut root = pod;
    root["spec"]["containers"][0]["securityContext"]["capabilities"]["drop"] =
        serde_json::json!([]);
    let refused = plane.dry_run(&root.to_string()).unwrap_err();
    assert!(refused.contains("PodSecurity"), "{refused}");
}

/// Expands an argument or variable as the kubelet would for a pod in the `portcullis` namespace.
pub fn expanded(text: &str) -> String {
    text.replace("$(POD_NAMESPACE)", "portcullis")
}

fn arguments(workload: &Value) -> Vec<&str> {
    let arguments = workload["spec"]["template"]["spec"]["containers"][0]["args"]
        .as_array()
        .unwrap();
    let mut arguments = arguments.iter().map(|argument| argument.as_str().unwrap());
    assert_eq!(arguments.next(), Some("serve"));
    arguments.collect()
}

/// Runs a gateway with a workload's arguments and ServiceAccount, and checks that it becomes ready.
/// `unwatched` lists the kinds that it may not read.
fn run_as_shipped(
    plane: &ControlPlane,
    workload: &Value,
    ports: [u16; 3],
    unwatched: &[&str],
) -> Gateway {
    let state = tempfile::tempdir().unwrap();
    // Adjust the arguments for this machine.
    let replace = |argument: &str| match argument.split_once('=') {
        Some((key @ "--state-dir", _)) => format!("{key}={}", state.path().display()),
        Some((key @ "--admin-bind-address", _)) => format!("{key}=127.0.0.1"),
        _ => expanded(argument),
    };
    let mut all: Vec<_> = arguments(workload).into_iter().map(replace).collect();
    for (key, port) in ["--http-port", "--https-port", "--admin-port"]
        .into_iter()
        .zip(ports)
    {
        if !all.iter().any(|argument| argument.starts_with(key)) {
            all.push(format!("{key}={port}"));
        }
    }
    all.push("--workers=1".into());
    let all: Vec<_> = all.iter().map(String::as_str).collect();
    let kubeconfig = kubeconfig_of(plane, "portcullis", "portcullis");
    let gateway = Gateway::start_with_exact_arguments(&kubeconfig, &all, ports);
    gateway.wait_until_ready();
    let diagnostics = gateway.admin_json("/api/v1/diagnostics");
    for diagnostic in diagnostics["diagnostics"].as_array().unwrap() {
        let message = diagnostic["message"].as_str().unwrap();
        let expected = unwatched.iter().any(|kind| message.contains(kind));
        assert!(
            diagnostic["reason"] != "NotWatched" || expected,
            "{diagnostics}"
        );
    }
    gateway
}

/// Waits until the gateway has loaded `count` session ticket keys, one after the other. Returns the
/// keys.
fn expect_ticket_keys(plane: &ControlPlane, gateway: &Gateway, count: usize) -> Value {
    eventually("the keys are not used", || {
        gateway
            .log()
            .matches("using the session ticket keys")
            .count()
            >= count
    });
    eventually("the Secret has a problem", || {
        gateway.reasons("portcullis", TICKETS).is_empty()
    });

    let keys = plane.get("portcullis", "secret", TICKETS).unwrap()["data"].take();
    assert_eq!(keys.as_object().unwrap().len(), count);
    keys
}

/// Runs the CronJob's command with its ServiceAccount.
fn rotate_as_shipped(plane: &ControlPlane, job: &Value) {
    let pod = &job["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    let account = pod["serviceAccountName"].as_str().unwrap();
    let arguments = pod["containers"][0]["args"].as_array().unwrap().iter();
    let output = Command::new(env!("CARGO_BIN_EXE_portcullis"))
        .args(arguments.map(|argument| expanded(argument.as_str().unwrap())))
        .arg(format!(
            "--kubeconfig={}",
            kubeconfig_of(plane, "portcullis", account).display()
        ))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_kustomization_is_accepted_and_its_arguments_run() {
    let plane = private_plane();
    let rendered = plane.kubectl(&["kustomize", &format!("{ROOT}/config/kubernetes")]);
    let objects = dry_run(&plane, &rendered);
    for kind in [
        "ServiceAccount",
        "ClusterRole",
        "ClusterRoleBinding",
        "Role",
        "RoleBinding",
        "IngressClass",
        "ConfigMap",
        "Deployment",
        "Service",
        "PodDisruptionBudget",
        "Namespace",
    ] {
        assert_eq!(of_kind(&objects, kind).len(), 1, "{kind}");
    }
    let deployment = named(&objects, "Deployment", "portcullis");
    expect_restricted(&plane, &deployment["spec"]["template"]);
    let selector = &deployment["spec"]["selector"]["matchLabels"];
    for (kind, path) in [
        ("Service", "/spec/selector"),
        ("PodDisruptionBudget", "/spec/selector/matchLabels"),
    ] {
        assert_eq!(
            named(&objects, kind, "portcullis").pointer(path),
            Some(selector),
            "{kind}"
        );
    }

    plane.kubectl(&["apply", "-k", &format!("{ROOT}/config/kubernetes")]);
    let gateway = run_as_shipped(&plane, deployment, ports::free(), &[]);

    // Shared session tickets need only the optional file and its two settings.
    let optional = include_str!("../../config/kubernetes/optional/session-tickets.yaml");
    plane.kubectl_apply(optional).unwrap();
    let settings = serde_json::json!({"data": {
        "ssl-session-ticket-secret": format!("portcullis/{TICKETS}"),
        "create-session-ticket-secret": "true",
    }});
    plane.patch(
        "portcullis",
        "configmap",
        "portcullis",
        &settings.to_string(),
    );
    expect_ticket_keys(&plane, &gateway, 1);
    rotate_as_shipped(
        &plane,
        named(&dry_run(&plane, optional), "CronJob", TICKETS),
    );
    expect_ticket_keys(&plane, &gateway, 2);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_optional_manifests_are_accepted() {
    let plane = shared_plane();
    let folder = Path::new(ROOT).join("config/kubernetes/optional");
    let mut seen = Vec::new();
    for file in fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if file
            .extension()
            .is_some_and(|extension| extension == "yaml")
        {
            let objects = dry_run(plane, &fs::read_to_string(&file).unwrap());
            for job in of_kind(&objects, "CronJob") {
                expect_restricted(plane, &job["spec"]["jobTemplate"]["spec"]["template"]);
            }
            seen.extend(
                objects
                    .iter()
                    .map(|object| object["kind"].as_str().unwrap().to_owned()),
            );
        }
    }
    for kind in [
        "HorizontalPodAutoscaler",
        "CronJob",
        "NetworkPolicy",
        "ServiceMonitor",
        "PrometheusRule",
    ] {
        assert!(seen.iter().any(|it| it == kind), "{kind} of {seen:?}");
    }
}

/// Values files for ingress-nginx, with checks of the result.
const VALUES: &[&str] = &[
    "{}",
    "controller: { kind: DaemonSet, hostPort: { enabled: true }, service: { type: ClusterIP } }",
    "controller: { hostNetwork: true, containerPort: { http: 80, https: 443 }, publishService: { enabled: false } }",
    "controller: { scope: { enabled: true, namespace: portcullis } }",
    "controller: { ingressClassResource: { name: nginx, controllerValue: k8s.io/ingress-nginx, default: true } }",
    r#"
controller:
  replicaCount: 3
  image: { registry: registry.example.com, tag: custom, digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef" }
  config: { hsts-max-age: 63072000, ssl-protocols: TLSv1.3, use-forwarded-headers: "true" }
  extraArgs: { default-ssl-certificate: portcullis/default, workers: 2 }
  extraEnvs: [{ name: PORTCULLIS_LOG_LEVEL, value: debug }]
  podAnnotations: { example.com/a: b }
  tolerations: [{ key: edge, operator: Exists }]
  affinity: { nodeAffinity: {} }
  minAvailable: 1
  resources: { limits: { memory: 1Gi } }
  updateStrategy: { rollingUpdate: { maxUnavailable: 1 } }
  sessionTickets: { enabled: true }
  networkPolicy: { enabled: true }
  autoscaling: { enabled: true, targetMemoryUtilizationPercentage: 80 }
  service: { annotations: { example.com/lb: nlb }, loadBalancerSourceRanges: [192.0.2.0/24], loadBalancerClass: example.com/lb }
  metrics: { enabled: true, serviceMonitor: { enabled: true, additionalLabels: { release: prometheus } }, prometheusRule: { enabled: true } }
imagePullSecrets: [{ name: registry }]
"#,
    "controller: { service: { type: NodePort, nodePorts: { http: 30080, https: 30443 } } }",
    "controller: { admissionWebhooks: { enabled: true, failurePolicy: Fail }, networkPolicy: { enabled: true } }",
    "{ rbac: { create: false }, serviceAccount: { create: false, name: other } }",
];

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn the_chart_is_accepted_with_the_values_of_ingress_nginx() {
    let (helm, plane) = (helm(), shared_plane());
    for values in VALUES {
        let objects = dry_run(plane, &rendered(&helm, values));
        let kind = if values.contains("DaemonSet") {
            "DaemonSet"
        } else {
            "Deployment"
        };
        let pods = &named(&objects, kind, "portcullis")["spec"]["template"];
        // Host ports violate the strictest standard.
        if !values.contains("host") {
            expect_restricted(plane, pods);
        }
    }
    let all = dry_run(plane, &rendered(&helm, VALUES[5]));
    for kind in [
        "HorizontalPodAutoscaler",
        "NetworkPolicy",
        "ServiceMonitor",
        "CronJob",
    ] {
        assert_eq!(of_kind(&all, kind).len(), 1, "{kind}");
    }
    for job in of_kind(&all, "CronJob") {
        expect_restricted(plane, &job["spec"]["jobTemplate"]["spec"]["template"]);
    }
    let with_ca = rendered(&helm, "ca: { enabled: true, namespace: default }");
    expect_restricted(
        plane,
        &of_kind(&dry_run(plane, &with_ca), "Job")[0]["spec"]["template"],
    );
    let data = &named(&all, "ConfigMap", "portcullis")["data"];
    assert_eq!(data["hsts-max-age"], "63072000");
    assert_eq!(
        data["ssl-session-ticket-secret"],
        "portcullis/portcullis-session-tickets"
    );
    let rules = &named(&all, "PrometheusRule", "portcullis")["spec"]["groups"][0]["rules"];
    assert!(rules.as_array().unwrap().len() > 5, "{rules}");
    let low = dry_run(plane, &rendered(&helm, VALUES[2]));
    let container =
        &named(&low, "Deployment", "portcullis")["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(
        container["securityContext"]["capabilities"]["add"],
        serde_json::json!(["NET_BIND_SERVICE"])
    );
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn upgrade_warns_of_merged_ports_and_named_flag_fixes_them() {
    let (helm, plane) = (helm(), private_plane());
    let warned = |flag, values| {
        let output = deployed(&helm, &plane.kubeconfig(), flag, values);
        let (_, warning) = output.split_once("WARNING").unwrap_or_default();
        warning
            .lines()
            .filter_map(|line| line.strip_prefix("- "))
            .collect::<Vec<_>>()
            .join("; ")
    };
    let served = || {
        plane.fields(
            "portcullis",
            "service",
            "portcullis",
            "spec/ports/port=443/protocol",
        )
    };
    let (client_side, server_side) = ("--server-side=false", "--server-side=true");
    let http3 = "controller: {config: {use-http3: true}}";
    assert_eq!(warned(client_side, "{}"), "");
    assert_eq!(
        warned(client_side, http3),
        "Service ports: 443; Container ports: 8443"
    );
    assert_eq!(served(), "UDP");
    warned(server_side, http3);
    assert_eq!(served(), "TCP UDP");
    assert_eq!(warned(server_side, http3), "");

    let dns = "{tcp: {5353: default/dns:53}, udp: {5353: default/dns:53}}";
    assert_eq!(
        warned(server_side, dns),
        "Service ports: 443; Container ports: 8443"
    );
    assert_eq!(served(), "TCP");
    let without_udp = "tcp: {5353: default/dns:53}";
    assert_eq!(
        warned(server_side, without_udp),
        "Service ports: 5353; Container ports: 5353"
    );
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn the_chart_and_the_kustomization_agree() {
    let (helm, plane) = (helm(), shared_plane());
    let chart = dry_run(plane, &rendered(&helm, "{}"));
    let base = dry_run(
        plane,
        &plane.kubectl(&["kustomize", &format!("{ROOT}/config/kubernetes")]),
    );
    for kind in ["ClusterRole", "Role"] {
        let [ours, theirs] =
            [&base, &chart].map(|objects| &named(objects, kind, "portcullis")["rules"]);
        assert!(ours.as_array().is_some_and(|rules| !rules.is_empty()));
        assert_eq!(ours, theirs, "{kind}");
    }
    let same = [
        "/spec/template/spec/containers/0/securityContext",
        "/spec/template/spec/containers/0/lifecycle",
        "/spec/template/spec/terminationGracePeriodSeconds",
        "/spec/template/spec/securityContext",
        "/spec/template/spec/containers/0/resources",
        "/spec/template/spec/volumes",
        "/spec/strategy",
        "/spec/replicas",
    ];
    let [ours, theirs] = [&base, &chart].map(|objects| named(objects, "Deployment", "portcullis"));
    for path in same {
        assert!(ours.pointer(path).is_some(), "{path}");
        assert_eq!(ours.pointer(path), theirs.pointer(path), "{path}");
    }
    let ports =
        |objects: &[Value]| named(objects, "Service", "portcullis")["spec"]["ports"].clone();
    let plain = |mut ports: Value| {
        // Node ports are random.
        ports
            .as_array_mut()
            .unwrap()
            .iter_mut()
            .for_each(|port| drop(port["nodePort"].take()));
        ports
    };
    assert_eq!(plain(ports(&base)), plain(ports(&chart)));
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn gateway_runs_with_chart_arguments_and_permissions() {
    let (helm, plane) = (helm(), private_plane());
    plane.namespace("only");
    let everywhere = ("{ enabled: false }", &[][..]);
    let one_namespace = (
        "{ enabled: true, namespace: only }",
        &["ingressclasses", "namespaces"][..],
    );
    for (scope, unwatched) in [everywhere, one_namespace] {
        let ports @ [http, https, admin] = ports::free();
        let values = format!(
            "controller: {{ containerPort: {{ http: {http}, https: {https} }}, metrics: {{ port: {admin} }}, \
             ingressClassResource: {{ name: nginx, controllerValue: k8s.io/ingress-nginx }}, scope: {scope}, \
             sessionTickets: {{ enabled: true }} }}"
        );
        let manifest = rendered(&helm, &values);
        plane.kubectl_apply(&manifest).unwrap();
        let objects = dry_run(&plane, &manifest);
        let deployment = named(&objects, "Deployment", "portcullis");
        let arguments = arguments(deployment);
        assert!(
            arguments.contains(&"--ingress-class=nginx"),
            "{arguments:?}"
        );
        if !unwatched.is_empty() {
            plane.delete("", "clusterrolebinding", "portcullis");
            expect_denied(
                &plane,
                "portcullis",
                serde_json::json!({ "verb": "list", "resource": "secrets" }),
            );
        }
        let mut gateway = run_as_shipped(&plane, deployment, ports, unwatched);
        expect_ticket_keys(&plane, &gateway, 1);
        rotate_as_shipped(&plane, named(&objects, "CronJob", TICKETS));
        let keys = expect_ticket_keys(&plane, &gateway, 2);

        // Neither the next sync nor the gateway can change the keys.
        plane.kubectl_apply(&manifest).unwrap();
        assert_eq!(expect_ticket_keys(&plane, &gateway, 2), keys);
        for verb in ["update", "patch", "delete"] {
            let request = serde_json::json!({
                "verb": verb, "resource": "secrets", "namespace": "portcullis", "name": TICKETS,
            });
            expect_denied(&plane, "portcullis", request);
        }

        // The next gateway must get the Lease, and create the Secret with its own permissions.
        gateway.end();
        plane.delete("portcullis", "secret", TICKETS);
    }
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn webhook_and_status_work_in_a_single_namespace() {
    let (helm, plane) = (helm(), private_plane());
    plane.namespace("only");
    plane.namespace("edge");
    plane.apply(
        "apiVersion: v1\nkind: Service\nmetadata: { namespace: edge, name: balancer }\n\
         spec: { type: LoadBalancer, ports: [{ port: 443 }] }\n",
    );
    let balancer = r#"{"status":{"loadBalancer":{"ingress":[{"ip":"203.0.113.30"}]}}}"#;
    plane.patch_status("edge", "service", "balancer", balancer);
    plane.apply(&ingress("only", "web", "only.example.com", "tls"));
    let [http, https, admin, webhook] = ports::free();
    let values = format!(
        "controller: {{ containerPort: {{ http: {http}, https: {https} }}, metrics: {{ port: {admin} }}, \
         scope: {{ enabled: true, namespace: only }}, publishService: {{ pathOverride: edge/balancer }}, \
         admissionWebhooks: {{ enabled: true, port: {webhook} }} }}"
    );
    let manifest = rendered(&helm, &values);
    plane.kubectl_apply(&manifest).unwrap();
    let deployment = dry_run(&plane, &manifest);
    let deployment = named(&deployment, "Deployment", "portcullis");
    let unwatched = ["ingressclasses", "namespaces"];
    let _gateway = run_as_shipped(&plane, deployment, [http, https, admin], &unwatched);
    eventually("no caBundle", || {
        !plane
            .fields(
                "",
                "validatingwebhookconfiguration",
                "portcullis",
                "webhooks/*/clientConfig/caBundle",
            )
            .is_empty()
    });
    expect_addresses(&plane, "only", "web", "203.0.113.30");
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn a_single_namespace_can_use_the_objects_that_settings_name() {
    let (helm, plane) = (helm(), private_plane());
    plane.namespace("only");
    plane.namespace("shared");
    let pair = Authority::new().issue("default.example.com");
    create_secret(&plane, "shared", "wildcard", &pair);
    plane.apply("{apiVersion: v1, kind: ConfigMap, metadata: {namespace: shared, name: headers}}");
    let ports @ [http, https, admin] = ports::free();
    let values = format!(
        "{{ ingressNginxDefaults: true, controller: {{ containerPort: {{ http: {http}, https: {https} }}, \
         metrics: {{ port: {admin} }}, scope: {{ enabled: true, namespace: only }}, \
         extraArgs: {{ default-ssl-certificate: shared/wildcard }}, config: {{ add-headers: shared/headers }} }} }}"
    );
    let manifest = rendered(&helm, &values);
    plane.kubectl_apply(&manifest).unwrap();
    let objects = dry_run(&plane, &manifest);
    let gateway = run_as_shipped(
        &plane,
        named(&objects, "Deployment", "portcullis"),
        ports,
        &["namespaces"],
    );
    assert_eq!(gateway.reasons("shared", "wildcard"), [""; 0]);
    let other = serde_json::json!({ "verb": "list", "resource": "secrets", "namespace": "shared", "name": "other" });
    expect_denied(&plane, "portcullis", other);
}
