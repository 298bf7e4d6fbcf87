//! The CA from the chart and from kustomize. The control plane runs no pods, so the tests start the
//! program with the arguments and the ServiceAccount of each Deployment.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use portcullis_testing::{eventually, ports};
use serde_json::Value;

use super::{ControlPlane, Gateway, Service, command, json};
use crate::chart::{helm, rendered};
use crate::control_plane::GOGC;
use crate::rights::kubeconfig_of;
use crate::shipping::expanded;

const CONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/config");

/// Returns a Deployment's container, and a kubeconfig for its ServiceAccount.
pub(super) fn deployment(plane: &ControlPlane, namespace: &str, name: &str) -> (Value, PathBuf) {
    let pod = plane.get(namespace, "deployment", name).unwrap()["spec"]["template"]["spec"].take();
    let kubeconfig = kubeconfig_of(
        plane,
        namespace,
        pod["serviceAccountName"].as_str().unwrap(),
    );
    (pod["containers"][0].clone(), kubeconfig)
}

pub(super) fn start_ca(plane: &ControlPlane) -> Service {
    let (container, kubeconfig) = deployment(plane, "istio-system", "portcullis-ca");
    let arguments = container["args"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_str);
    let mut program = Command::new(env!("CARGO_BIN_EXE_portcullis"));
    program.args(arguments).arg("--kubeconfig").arg(kubeconfig);
    Service::run(
        plane,
        program.args(["--grpc-address=127.0.0.1:0", "--monitoring-port=0"]),
    )
}

/// Starts a gateway on free ports, with the environment variables for the CA and the mesh. Also
/// returns the CA's address and the HBONE port.
pub(super) fn start_gateway(plane: &ControlPlane) -> (Gateway, String, u16) {
    start_gateway_with(plane, &[])
}

pub(super) fn start_gateway_with(
    plane: &ControlPlane,
    more: &[(&str, &str)],
) -> (Gateway, String, u16) {
    let (container, kubeconfig) = deployment(plane, "portcullis", "portcullis");
    let environment: Vec<Value> =
        serde_json::from_str(&expanded(&container["env"].to_string())).unwrap();
    let shipped = environment.iter();
    let mut variables: Vec<_> = shipped
        .filter_map(|it| it["name"].as_str().zip(it["value"].as_str()))
        .collect();
    let ports = ports::free();
    let [ca, mesh, hbone] = ports.map(|port| port.to_string());
    variables.extend([
        ("POD_NAMESPACE", "portcullis"),
        ("POD_NAME", "gateway-0"),
        ("PORTCULLIS_CA_BIND_ADDRESS", "127.0.0.1"),
        ("PORTCULLIS_CA_PORT", &ca),
        ("PORTCULLIS_MESH_PORT", &mesh),
        ("PORTCULLIS_HBONE_PORT", &hbone),
    ]);
    variables.extend(more);
    (
        Gateway::start_with_variables(&kubeconfig, &variables, &[]),
        format!("localhost:{ca}"),
        ports[2],
    )
}

/// Checks that a new account gets a Secret, and gets certificates under each server name that
/// agents verify.
pub(super) fn expect_certificates(plane: &ControlPlane, address: &str, account: &str) {
    plane.account("default", account);
    eventually("no Secret", || {
        plane.get("default", "secret", &format!("istio.{account}"))
    });
    let token = plane.path().join("token");
    fs::write(
        &token,
        plane.kubectl(&[
            "-n",
            "default",
            "create",
            "token",
            account,
            "--audience=istio-ca",
        ]),
    )
    .unwrap();
    for name in [
        "istio-citadel",
        "istio-ca.istio-system.svc",
        "istiod.istio-system.svc",
    ] {
        let csr = [
            "csr",
            "--address",
            address,
            "--server-name",
            name,
            "--token",
            token.to_str().unwrap(),
        ];
        let issued = json(&command(&plane.kubeconfig(), &csr).output().unwrap());
        assert_eq!(
            issued["certificate"]["uris"][0],
            format!("spiffe://cluster.local/ns/default/sa/{account}")
        );
    }
}

/// Checks the gateway's errors, which would include a missing identity or trust bundle.
fn expect_errors(gateway: &Gateway, expected: &[&str]) {
    eventually("other errors", || {
        let all = gateway.admin_json("/api/v1/diagnostics");
        let errors = all["diagnostics"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["severity"] == "error");
        errors
            .map(|it| &it["reason"])
            .eq(expected)
            .then_some(())
            .ok_or_else(|| all.to_string())
    });
}

fn expect_rollouts_without_refusals(objects: &[Value]) {
    let [deployment, budget] = ["Deployment", "PodDisruptionBudget"].map(|kind| {
        &objects
            .iter()
            .find(|it| it["kind"] == kind && it["metadata"]["name"] == "portcullis-ca")
            .unwrap()["spec"]
    });
    assert_eq!(deployment["strategy"]["rollingUpdate"]["maxUnavailable"], 0);
    assert_eq!(
        deployment["template"]["spec"]["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"],
        10
    );
    assert_eq!(budget["selector"], deployment["selector"]);
}

/// Stops the CA, so that the next one doesn't have to wait for the Lease.
pub(super) fn stop(plane: &ControlPlane, service: Service) {
    drop(service);
    plane.delete("istio-system", "lease", "portcullis-ca-leader");
}

pub(super) fn install_chart(helm: &Path, plane: &ControlPlane, values: &str) {
    let mut helm = Command::new(helm)
        .args([
            "upgrade",
            "--install",
            "portcullis",
            &format!("{CONFIG}/helm/portcullis"),
        ])
        .args(["-n", "portcullis", "--create-namespace", "--set", values])
        .env("KUBECONFIG", plane.kubeconfig())
        .env("HOME", plane.path())
        .envs([GOGC])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let job = || namespace_job(plane);
    eventually("Helm creates no Job", || {
        job().is_some() || helm.try_wait().unwrap().is_some()
    });
    if let Some(job) = job() {
        complete(plane, &job);
    }
    let output = helm.wait_with_output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Returns the release's only Job, whose name depends on the values.
fn namespace_job(plane: &ControlPlane) -> Option<Value> {
    let text = plane
        .get_raw("/apis/batch/v1/namespaces/portcullis/jobs")
        .ok()?;
    let jobs: Value = serde_json::from_str(&text).unwrap();
    jobs["items"].get(0).cloned()
}

/// Runs the namespace Job's pod, and reports its success to Helm.
fn complete(plane: &ControlPlane, job: &Value) {
    let pod = &job["spec"]["template"]["spec"];
    let kubeconfig = kubeconfig_of(
        plane,
        "portcullis",
        pod["serviceAccountName"].as_str().unwrap(),
    );
    let arguments = pod["containers"][0]["args"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_str);
    let mut program = Command::new(env!("CARGO_BIN_EXE_portcullis"));
    program.args(arguments).arg("--kubeconfig").arg(kubeconfig);
    // This retries as the Job would, because the API server applies a new binding with a delay.
    eventually("the Job fails", || {
        let output = program.output().unwrap();
        output
            .status
            .success()
            .then_some(())
            .ok_or_else(|| format!("{output:?}"))
    });
    let time = "2026-01-01T00:00:00Z";
    let conditions = ["SuccessCriteriaMet", "Complete"]
        .map(|it| serde_json::json!({"type": it, "status": "True"}));
    let status = serde_json::json!({
        "status": {"startTime": time, "completionTime": time, "succeeded": 1, "conditions": conditions},
    });
    plane.patch_status(
        "portcullis",
        "job",
        job["metadata"]["name"].as_str().unwrap(),
        &status.to_string(),
    );
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn the_chart_installs_a_working_ca() {
    let (helm, plane) = (helm(), ControlPlane::start_private());
    let install = |values| install_chart(&helm, &plane, values);
    install("ca.enabled=true,ca.services={istio-ca,istio-citadel}");
    assert!(plane.is_missing("", "clusterrolebinding", "portcullis-ca-namespace"));
    let ca = start_ca(&plane);
    expect_certificates(&plane, &ca.address, "first");
    let ports = [
        "-n",
        "istio-system",
        "get",
        "service",
        "istio-ca",
        "-o=jsonpath={.spec.ports[*].port}",
    ];
    assert_eq!(plane.kubectl(&ports), "8060 15012 15014");
    stop(&plane, ca);

    plane.namespace("forbidden");
    install(
        "ca.enabled=true,ca.listenedNamespaces={default,forbidden},ca.enableNamespacesByDefault=false",
    );
    plane.delete("forbidden", "rolebinding", "portcullis-ca-accounts");
    let everywhere = [
        "get",
        "secrets",
        "-A",
        "--as=system:serviceaccount:istio-system:portcullis-ca",
    ];
    assert!(
        plane
            .try_kubectl(&everywhere, "")
            .unwrap_err()
            .contains("Forbidden")
    );
    let ca = start_ca(&plane);
    expect_certificates(&plane, &ca.address, "listened");
    stop(&plane, ca);

    install(
        "ca.enabled=true,ca.mode=Gateway,mesh.enabled=true,controller.networkPolicy.enabled=true",
    );
    let (gateway, address, _) = start_gateway(&plane);
    expect_certificates(&plane, &address, "inside");
    expect_errors(&gateway, &[]);
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn for_ztunnel_only_the_gateway_and_labeled_namespaces_get_keys() {
    let (helm, plane) = (helm(), ControlPlane::start_private());
    let values = "mesh.ztunnel.enabled=true,mesh.edgeIdentity.enabled=true";
    install_chart(&helm, &plane, values);
    plane.account("default", "unused");
    let _ca = start_ca(&plane);
    for secret in ["istio.portcullis", "istio.portcullis-edge"] {
        eventually(secret, || plane.get("portcullis", "secret", secret));
    }

    // This Secret shows that the CA has finished the run that saw the unused account.
    plane.namespace("shop");
    plane.kubectl(&["label", "namespace", "shop", "ca.istio.io/override=true"]);
    plane.account("shop", "web");
    eventually("istio.web", || plane.get("shop", "secret", "istio.web"));
    assert!(plane.is_missing("default", "secret", "istio.unused"));
    assert!(plane.is_missing("istio-system", "secret", "istio.portcullis-ca"));
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn the_chart_has_alerts_and_a_network_policy_for_the_ca() {
    let helm = helm();
    let values = "{ ca: { enabled: true, bundleEndpoint: { enabled: true } }, controller: { networkPolicy: { enabled: true }, \
                  metrics: { enabled: true, serviceMonitor: { enabled: true }, prometheusRule: { enabled: true } } } }";
    let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered(&helm, values)).unwrap();
    let spec = |kind: &str| {
        &objects
            .iter()
            .find(|it| it["kind"] == kind && it["metadata"]["name"] == "portcullis-ca")
            .unwrap()["spec"]
    };
    expect_rollouts_without_refusals(&objects);
    assert_eq!(
        spec("PrometheusRule")["groups"][0]["rules"][0]["alert"],
        "PortcullisCaRootExpires"
    );
    assert_eq!(
        spec("NetworkPolicy")["podSelector"],
        spec("Deployment")["selector"]
    );
    assert_eq!(
        spec("NetworkPolicy")["ingress"][0]["ports"][1]["port"],
        "ca-bundle"
    );
    assert!(
        spec("Deployment")
            .to_string()
            .contains("--bundle-port=8061")
    );
    assert_eq!(
        spec("ServiceMonitor")["namespaceSelector"]["matchNames"][0],
        "istio-system"
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_components_install_working_cas_that_share_one_lease() {
    let plane = ControlPlane::start_private();
    let overlay = tempfile::tempdir().unwrap();
    symlink(CONFIG, overlay.path().join("config")).unwrap();
    let install = |components: &str| {
        let text = format!("resources: [config/kubernetes]\ncomponents: [{components}]\n");
        fs::write(overlay.path().join("kustomization.yaml"), text).unwrap();
        plane.kubectl(&["apply", "-k", overlay.path().to_str().unwrap()]);
    };
    plane.namespace("istio-system");
    install("config/components/ca");
    // `kubectl delete -k` deletes what these manifests contain.
    let manifests = plane.kubectl(&["kustomize", overlay.path().to_str().unwrap()]);
    let objects: Vec<Value> = serde_saphyr::from_multiple(&manifests).unwrap();
    assert!(
        !objects
            .iter()
            .any(|it| it["metadata"]["name"] == "istio-system")
    );
    expect_rollouts_without_refusals(&objects);
    let ca = start_ca(&plane);
    expect_certificates(&plane, &ca.address, "first");
    stop(&plane, ca);

    plane.delete("istio-system", "service", "istio-ca");
    install("config/components/ca-in-gateway, config/components/mesh");
    let (gateway, address, _) = start_gateway(&plane);
    expect_certificates(&plane, &address, "inside");
    expect_errors(&gateway, &[]);

    // Another installation, in the namespace `default`, would re-issue every Secret.
    let secret = || {
        plane.fields(
            "default",
            "secret",
            "istio.first",
            "metadata/resourceVersion",
        )
    };
    let before = secret();
    let other = Service::start(
        &plane,
        &plane.kubeconfig(),
        &["--trust-domain=other.example"],
    );
    expect_certificates(&plane, &address, "beside");
    let leases = [
        "get",
        "leases",
        "-A",
        "--field-selector=metadata.name=portcullis-ca-leader",
        "-o=jsonpath={.items[*].metadata.namespace}",
    ];
    assert_eq!(
        (&*plane.kubectl(&leases), secret()),
        ("istio-system", before)
    );
    drop(other);

    plane.delete("istio-system", "rolebinding", "portcullis-ca");
    expect_errors(&gateway, &["WorkloadCaLeaseUnavailable"]);
}
