//! The Helm chart without a cluster, with values files for ingress-nginx in `tests/ingress-nginx`.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use clap::Parser;
use portcullis_base::diagnostics::Severity;
use portcullis_settings::flags::ServeArgs;
use portcullis_settings::load::{ConfigMapSettings, LoadedSettings};
use portcullis_store::objects::ObjectName;
use serde_json::Value;

use super::control_plane::GOGC;
use portcullis_base::diagnostics::Reason;

mod bare_metal;
mod clouds;
mod effects;
mod gitops;
mod history;
mod lists;
mod pods;
mod releases;
mod secret_grants;
mod workloads;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

pub fn helm() -> PathBuf {
    crate::required::tool("helm")
}

/// Runs Helm with the chart and `values`. `defaults` adds ingress-nginx's default values.
fn run(helm: &Path, command: &[&str], defaults: bool, values: &str) -> Output {
    run_as("portcullis", helm, command, defaults, values)
}

fn run_as(release: &str, helm: &Path, command: &[&str], defaults: bool, values: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("values.yaml");
    fs::write(&file, values).unwrap();
    let chart = Path::new(ROOT).join("config/helm/portcullis");
    let mut helm = Command::new(helm);
    helm.args(command)
        .args([release, "-n", "portcullis"])
        .arg(&chart);
    if defaults {
        helm.arg("-f").arg(chart.join("ingress-nginx.yaml"));
    }
    // Helm stores caches and settings in the home directory.
    helm.arg("-f")
        .arg(file)
        .env("HOME", folder.path())
        .envs([GOGC])
        .output()
        .unwrap()
}

fn succeeded(output: Output, values: &str) -> String {
    assert!(
        output.status.success(),
        "{}\n{values}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

pub fn rendered(helm: &Path, values: &str) -> String {
    succeeded(run(helm, &["template"], false, values), values)
}

/// The objects rendered for an ingress-nginx values file.
struct Objects(Vec<Value>);

impl Objects {
    fn of(values: &str) -> Self {
        Self::parse(&succeeded(
            run(
                &helm(),
                &["template", "--kube-version=1.33.0"],
                true,
                values,
            ),
            values,
        ))
    }

    fn parse(manifests: &str) -> Self {
        Self(serde_saphyr::from_multiple(manifests).unwrap())
    }

    /// Returns the value at `KIND/NAME/POINTER`, or null. `pod` and `container` stand for the
    /// gateway's pod and container.
    fn at(&self, path: &str) -> &Value {
        let workload = ["DaemonSet", "Deployment"].map(|kind| format!("{kind}/portcullis"));
        let of_workload = |pointer: String| {
            let mut found = workload
                .iter()
                .map(|it| self.at(&format!("{it}/spec/template/spec{pointer}")));
            found.find(|it| !it.is_null()).unwrap_or(&Value::Null)
        };
        if let Some(pointer) = path.strip_prefix("pod") {
            return of_workload(pointer.into());
        } else if let Some(pointer) = path.strip_prefix("container") {
            return of_workload(format!("/containers/0{pointer}"));
        }
        let mut parts = path.splitn(3, '/');
        let (kind, name) = (parts.next().unwrap(), parts.next().unwrap());
        let pointer = parts.next().map(|it| format!("/{it}")).unwrap_or_default();
        let object = self
            .0
            .iter()
            .find(|it| it["kind"] == kind && it["metadata"]["name"] == name);
        object
            .and_then(|it| it.pointer(&pointer))
            .unwrap_or(&Value::Null)
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.at("container/args")
            .as_array()
            .unwrap()
            .contains(&flag.into())
    }
}

/// Installs or upgrades the release in a cluster, and returns the output with the notes.
pub fn deployed(helm: &Path, kubeconfig: &Path, flag: &str, values: &str) -> String {
    let command = [
        "upgrade",
        "--install",
        flag,
        "--kubeconfig",
        kubeconfig.to_str().unwrap(),
    ];
    succeeded(run(helm, &command, false, values), values)
}

/// Returns the notes after an installation.
fn notes(helm: &Path, defaults: bool, values: &str) -> Vec<String> {
    let text = succeeded(
        run(helm, &["install", "--dry-run=client"], defaults, values),
        values,
    );
    let (_, notes) = text.split_once("\nNOTES:\n").unwrap();
    notes
        .lines()
        .filter_map(|line| line.strip_prefix("- "))
        .map(str::to_owned)
        .collect()
}

/// Loads the settings from the flags and the ConfigMap in `manifests`.
fn load_settings(manifests: &str) -> LoadedSettings {
    #[derive(Parser)]
    struct Serve {
        #[command(flatten)]
        args: ServeArgs,
    }
    let objects: Vec<Value> = serde_saphyr::from_multiple(manifests).unwrap();
    let of_kind = |kinds: &[&str]| {
        objects
            .iter()
            .find(|object| kinds.iter().any(|kind| object["kind"] == *kind))
            .unwrap()
    };
    let container =
        &of_kind(&["Deployment", "DaemonSet"])["spec"]["template"]["spec"]["containers"][0];
    let arguments: Vec<String> = serde_json::from_value(container["args"].clone()).unwrap();
    let mut inputs = Serve::parse_from(arguments).args.inputs([]);
    let name = ObjectName::new("portcullis", "portcullis");
    let data = serde_json::from_value(of_kind(&["ConfigMap"])["data"].clone()).unwrap_or_default();
    inputs.config_map = Some(ConfigMapSettings { name, data });
    inputs.load().unwrap()
}

/// Returns a line for each value without an effect.
fn differences(helm: &Path, values: &str) -> Vec<String> {
    let output = run(helm, &["template"], true, values);
    if !output.status.success() {
        return vec![String::from_utf8(output.stderr).unwrap()];
    }
    let notes = notes(helm, true, values)
        .into_iter()
        .filter(|note| note.contains(" is not supported: "));
    let notices = load_settings(std::str::from_utf8(&output.stdout).unwrap())
        .notices
        .into_iter();
    let notices =
        notices.filter(|it| it.severity > Severity::Info && it.reason != Reason::UnknownSetting);
    notes
        .chain(notices.map(|notice| notice.to_string()))
        .collect()
}

/// `cargo xtask generate chart` rewrites the expected text.
#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn values_that_work_unedited() {
    let helm = helm();
    let folder = format!("{ROOT}/tests/ingress-nginx");
    let text = fs::read_to_string(format!("{folder}/chart-values.yaml")).unwrap();
    let files: Vec<_> = text.split("\n---\n").skip(1).collect();
    let mut working = 0;
    let mut others = String::new();
    for (number, values) in files.iter().enumerate() {
        let found = differences(&helm, values);
        if found.is_empty() {
            working += 1;
            continue;
        }
        writeln!(others, "\nfile {}", number + 1).unwrap();
        found
            .iter()
            .for_each(|difference| writeln!(others, "- {difference}").unwrap());
    }
    let found = format!(
        "{working} of {} values files work unedited. The others:\n{others}",
        files.len()
    );
    let file = format!("{folder}/chart-values.txt");
    if std::env::var_os("PORTCULLIS_UPDATE_GOLDEN").is_some() {
        fs::write(&file, &found).unwrap();
    }
    let expected = fs::read_to_string(&file).unwrap_or_default();
    assert!(
        found == expected,
        "{file}\n--- found\n{found}\n--- expected\n{expected}"
    );
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn notes_list_values_without_an_effect() {
    let helm = helm();
    for (values, expected) in [
        ("{}", &[][..]),
        ("contoller: {}", &["contoller is unknown and ignored"]),
        (
            "{ tcp: { 9000: default/db:9000 }, udp: { 53: a/dns:53 }, controller: { replicas: 3, sysctls: {} } }",
            &["controller.replicas is unknown and ignored"],
        ),
        (
            "{ defaultBackend: { enabled: false, port: 80 }, controller: { service: { internal: { enabled: true } } } }",
            &[
                "controller.service.internal.annotations is empty: add the annotation of your cloud for internal load balancers",
            ],
        ),
        (
            "controller: { resources: { limits: { memory: 1Gi } }, nodeSelector: { pool: edge }, \
             containerPort: { redirect: 2080 }, livenessProbe: { httpGet: { host: localhost } }, \
             autoscaling: { behavior: { scaleUp: {} } }, customTemplate: { configMapName: '' } }",
            &[],
        ),
        (
            "controller: { extraModules: [a] }",
            &["controller.extraModules is not supported: there are no modules of nginx"],
        ),
        (
            "controller: { allowSnippetAnnotations: true, image: { chroot: false }, podLabels: { a: b } }",
            &[],
        ),
    ] {
        assert_eq!(notes(&helm, false, values), expected, "{values}");
    }
    for (values, named) in [
        (
            "controller: { admissionWebhooks: { failurePolicy: Maybe } }",
            "failurePolicy",
        ),
        ("controller: { kind: StatefulSet }", "kind"),
    ] {
        let output = run(&helm, &["template"], false, values);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(named),
            "{values}: {error}"
        );
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn http3_adds_udp_ports() {
    let helm = helm();
    let with_udp = |values: &str| {
        let manifests = rendered(
            &helm,
            &format!("controller: {{networkPolicy: {{enabled: true}}, {values}}}"),
        );
        let objects: Vec<Value> = serde_saphyr::from_multiple(&manifests).unwrap();
        let found = objects
            .iter()
            .filter(|object| object.to_string().contains(r#""protocol":"UDP""#));
        found
            .map(|object| object["kind"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert!(with_udp("config: {use-http3: 'false'}").is_empty());
    assert_eq!(
        with_udp("config: {use-http3: true}"),
        ["NetworkPolicy", "Service", "Deployment"]
    );
    let without_service = "config: {use-http3: 'true'}, service: {enableHttp3: false}";
    assert_eq!(with_udp(without_service), ["NetworkPolicy", "Deployment"]);
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn kubectl_selects_the_gateway_before_extra_containers() {
    let helm = helm();
    let manifests = rendered(
        &helm,
        "controller: {extraContainers: [{name: sidecar, image: sidecar}]}",
    );
    let position = |name| manifests.find(&format!("name: {name}\n")).unwrap();
    assert!(position("controller") < position("sidecar"));
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn one_value_enables_everything_ztunnel_needs() {
    let helm = helm();
    let parts = [
        "- --xds",
        "--waypoint-service=",
        "PORTCULLIS_XDS_REPORT",
        "PORTCULLIS_HBONE_PORT",
        "name: policies.portcullis.dev",
        "--validating-webhook",
        "resources: [serviceentries, workloadentries]",
    ];
    for is_enabled in [true, false] {
        let manifests = rendered(
            &helm,
            &format!("{{mesh: {{ztunnel: {{enabled: {is_enabled}}}}}}}"),
        );
        assert_eq!(parts.map(|part| manifests.contains(part)), [is_enabled; 7]);
        assert!(!manifests.contains("ingresses.portcullis.dev"));
    }

    for ca in [
        "mode: Gateway",
        "listenedNamespaces: [shop]",
        "trustedNodeAccounts: []",
    ] {
        let values = format!("{{mesh: {{ztunnel: {{enabled: true}}}}, ca: {{{ca}}}}}");
        let output = run(&helm, &["template"], false, &values);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            error.contains("mesh.ztunnel.enabled requires"),
            "{ca}: {error}"
        );
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn the_gateway_mounts_a_pod_certificate_unless_it_is_the_signer() {
    let helm = helm();
    for (mode, certificate, expected) in [
        ("Deployment", "", true),
        ("Gateway", "", false),
        ("Deployment", "a/b", false),
    ] {
        let values = format!(
            "{{mesh: {{enabled: true, certificate: '{certificate}'}}, \
              ca: {{enabled: true, mode: {mode}, podCertificates: {{enabled: true}}}}}}"
        );
        let manifests = rendered(&helm, &values);
        let parts = [
            "credentialBundlePath: credentialbundle.pem",
            "mountPath: /var/run/portcullis/mesh",
            "HBONE_CERTIFICATE, value: \"/var/run/portcullis/mesh\"",
            "MESH_TRUST_BUNDLE, value: \"/var/run/portcullis/mesh\"",
        ];
        assert_eq!(
            parts.map(|part| manifests.contains(part)),
            [expected; 4],
            "{values}"
        );
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn edge_identity_is_its_own_account_or_a_given_secret() {
    let helm = helm();
    let render = |edge: &str| {
        let values = format!(
            "{{fullnameOverride: gate, namespaceOverride: ingress, rbac: {{secretAccess: granted}}, \
              mesh: {{enabled: true, edgeIdentity: {{{edge}}}}}}}"
        );
        rendered(&helm, &values)
    };
    assert!(!render("").contains("MESH_EDGE_CERTIFICATE"));

    let issued = render("enabled: true");
    assert!(issued.contains("MESH_EDGE_CERTIFICATE, value: \"ingress/istio.gate-edge\""));
    assert_eq!(issued.matches("name: gate-edge\n").count(), 1, "no binding");
    assert_eq!(
        issued.matches("istio.gate-edge").count(),
        2,
        "the setting and a Role"
    );

    let given = render("enabled: true, certificate: ingress/own");
    assert!(given.contains("MESH_EDGE_CERTIFICATE, value: \"ingress/own\""));
    assert!(!given.contains("gate-edge"));
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn notes_explain_why_the_gateway_has_no_pod_certificate() {
    let helm = helm();
    for (ca, expected) in [
        ("enabled: true", None),
        ("enabled: false", Some("ca.enabled")),
        (
            "enabled: true, enableNamespacesByDefault: false",
            Some("ca.enableNamespacesByDefault"),
        ),
    ] {
        let values = format!(
            "{{mesh: {{enabled: true}}, ca: {{{ca}, podCertificates: {{enabled: true}}}}}}"
        );
        let found = notes(&helm, true, &values);
        assert_eq!(
            found.first().and_then(|note| note.split(' ').next()),
            expected,
            "{found:?}"
        );
    }
}

/// `helm upgrade --reuse-values` renders the templates without the defaults that were added since
/// the installation.
#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn renders_without_newer_defaults() {
    let helm = helm();
    let values = "{ca: null, mesh: null, defaultBackend: null, tcp: {53: a/b:53}, \
                  controller: {keda: null, tcp: null, containerName: null, metrics: {enabled: true, portName: null}, \
                  admissionWebhooks: {enabled: true, service: null}, service: {targetPorts: null, external: null, internal: null}, gatewayClassResource: null, scope: {enabled: true}}}";
    assert!(rendered(&helm, values).contains("targetPort: https"));
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn a_bad_entry_of_certificate_folders_is_refused() {
    let values = |folders| format!("controller: {{config: {{certificate-folders: {folders:?}}}}}");
    rendered(&helm(), &values("/a/ = shop + blog, /ab=*\n/c=wiki\n"));

    for (folders, expected) in [
        ("/a=shop,wiki", r#"the entry "wiki""#),
        ("/a/b=shop,/a=*", "both /a/b/ and /a/"),
    ] {
        let output = run(&helm(), &["template"], false, &values(folders));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(expected), "{error}");
    }
}
