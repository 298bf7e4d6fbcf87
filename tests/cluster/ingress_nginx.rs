//! Migration from ingress-nginx: replacing the image in its Deployment, and
//! `portcullis migrate --cluster`.

use std::fs;
use std::path::Path;
use std::process::Command;

use portcullis_testing::{eventually, ports};
use serde_json::{Value, json};

use super::backend::Backend;
use super::certificates::Authority;
use super::chart::{helm, rendered};
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::secrets::{create_secret, ingress};

/// Returns the webhook from ingress-nginx's Helm chart, for one namespace. `bundle` is the root
/// that its Job created.
fn webhook(port: u16, bundle: &str) -> String {
    use base64::Engine;
    let bundle = base64::engine::general_purpose::STANDARD.encode(bundle);
    format!(
        r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {{ name: ingress-nginx-admission }}
webhooks:
- name: validate.nginx.ingress.kubernetes.io
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Fail
  namespaceSelector: {{ matchLabels: {{ kubernetes.io/metadata.name: ingress-nginx }} }}
  rules:
  - {{ apiGroups: [networking.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [ingresses] }}
  clientConfig: {{ url: "https://127.0.0.1:{port}/networking/v1/ingresses", caBundle: {bundle} }}
"#
    )
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn starts_with_the_arguments_of_ingress_nginx() {
    let plane = ControlPlane::shared();
    let authority = Authority::new();
    let pair = authority.issue("stock.example.com");
    plane.namespace("ingress-nginx");
    plane.apply(&Backend::start("ingress-nginx").manifest("ingress-nginx", "web"));
    create_secret(plane, "ingress-nginx", "tls", &pair);
    plane.apply(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: { namespace: ingress-nginx, name: ingress-nginx-controller }\n\
         data: { http-redirect-code: '301', client-max-body-size: 8m }\n",
    );
    let files = authority.issue("127.0.0.1").write(plane.path(), "webhook");
    let [certificate, key] = files.map(|argument| argument.split_once('=').unwrap().1.to_owned());
    let [http, https, admin, port] = ports::free();
    let web = ingress("ingress-nginx", "web", "stock.example.com", "tls");
    let web = web.replace("ingressClassName: portcullis", "ingressClassName: nginx");
    plane.apply(&webhook(port, &authority.pem()));
    eventually("the API server does not call the webhook", || {
        plane.dry_run(&web).is_err()
    });
    let gateway = Gateway::start_as_controller(
        &plane.kubeconfig(),
        &[
            "--publish-service=ingress-nginx/ingress-nginx-controller",
            "--election-id=ingress-nginx-leader",
            "--controller-class=k8s.io/ingress-nginx",
            "--ingress-class=nginx",
            "--configmap=ingress-nginx/ingress-nginx-controller",
            &format!("--validating-webhook=127.0.0.1:{port}"),
            &format!("--validating-webhook-certificate={certificate}"),
            &format!("--validating-webhook-key={key}"),
            // These are adjusted to run alongside other tests.
            "--watch-namespace=ingress-nginx",
            &format!("--http-port={http}"),
            &format!("--https-port={https}"),
            &format!("--healthz-port={admin}"),
            "--healthz-host=127.0.0.1",
        ],
        [http, https, admin],
    );
    gateway.wait_until_ready();
    eventually("the webhook does not answer", || plane.dry_run(&web));
    plane.apply(&web);
    gateway.expect_https(&authority, "stock.example.com", &pair.certificate);
    gateway.expect_http("stock.example.com", 301);
    let taken = web
        .replace("name: web,", "name: young,")
        .replace("name: web }", "name: young }");
    let refused = plane.kubectl_apply(&taken).unwrap_err();
    assert!(
        refused.contains("belongs to the older Ingress ingress-nginx/web"),
        "{refused}"
    );
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn migrate_reads_a_cluster_and_writes_values_that_install() {
    let (plane, helm) = (ControlPlane::start_private(), helm());
    plane.namespace("edge");
    plane.apply(include_str!("../ingress-nginx/installation.yaml"));
    let old = "controller: { addHeaders: { X-Frame-Options: DENY } }\n\
               defaultBackend: { enabled: true, image: { image: pages }, extraConfigMaps: [{ name: a, data: { b: c } }] }";
    fs::write(plane.path().join("old.yaml"), old).unwrap();
    let mut migrate = Command::new(env!("CARGO_BIN_EXE_portcullis"));
    migrate.args([
        "migrate",
        "--cluster",
        "--values=old.yaml",
        "--write-values=new.yaml",
    ]);
    let output = migrate
        .arg("--kubeconfig")
        .arg(plane.kubeconfig())
        .current_dir(plane.path())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for expected in [
        "edge/forum",
        "1 refused",
        "ssl-early-data",
        "--sort-backends",
    ] {
        assert!(report.contains(expected), "{output:?}");
    }

    plane.namespace("portcullis");
    plane.apply(&rendered(
        &helm,
        &fs::read_to_string(plane.path().join("new.yaml")).unwrap(),
    ));
    let get = |object: &str, path: &str| {
        plane.kubectl(&[
            "-n=portcullis",
            "get",
            object,
            &format!("-o=jsonpath={path}"),
        ])
    };
    assert_eq!(
        get(
            "configmap/portcullis",
            "{.data.proxy-body-size} {.data.add-headers} {.data.default-backend-service}"
        ),
        "8m portcullis/portcullis-add-headers portcullis/portcullis-default-backend"
    );
    assert_eq!(
        get(
            "configmap/portcullis-add-headers",
            "{.data.X-Frame-Options}"
        ),
        "DENY"
    );
    assert_eq!(
        get("deployment/portcullis-default-backend", "{..image}"),
        "pages:latest"
    );
    assert!(get("deployment/portcullis", "{..args}").contains("--ingress-class=public"));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn migrate_fails_for_a_missing_permission_or_secret() {
    let plane = ControlPlane::start_private();
    plane.namespace("shop");
    plane.apply(&Backend::start("shop").manifest("shop", "web"));
    let web = ingress("shop", "web", "shop.example.com", "tls");
    plane.apply(&web.replace("ingressClassName: portcullis", "ingressClassName: nginx"));

    let admin = plane.kubeconfig();
    let mut config: Value = serde_saphyr::from_str(&fs::read_to_string(&admin).unwrap()).unwrap();
    plane.account("shop", "reader");
    config["users"][0]["user"] = json!({"token": plane.token("shop", "reader")});
    let reader = plane.path().join("reader.yaml");
    fs::write(&reader, config.to_string()).unwrap();

    let grant = |kinds: &str| {
        plane.kubectl(&[
            "create",
            "clusterrole",
            kinds,
            "--verb=list,watch",
            "--resource",
            kinds,
        ]);
        plane.kubectl(&[
            "create",
            "clusterrolebinding",
            kinds,
            "--serviceaccount=shop:reader",
            "--clusterrole",
            kinds,
        ]);
    };
    let expect = |kubeconfig: &Path, code, message: &str| {
        eventually(message, || {
            let output = Command::new(env!("CARGO_BIN_EXE_portcullis"))
                .args(["migrate", "--cluster", "--to=gateway-api", "--kubeconfig"])
                .arg(kubeconfig)
                .output()
                .unwrap();
            let errors = String::from_utf8(output.stderr).unwrap();
            if output.status.code() == Some(code) && errors.contains(message) {
                Ok(())
            } else {
                Err(errors)
            }
        });
    };

    grant("deployments,daemonsets,ingresses,services,endpointslices");
    expect(&reader, 1, "cannot list ingressclasses");
    grant("ingressclasses");
    // The error that follows exhausted retries would lack this advice.
    expect(&reader, 1, "(HTTP 403): grant this permission");

    expect(&admin, 1, "would lose HTTPS: create Secret shop/tls");
    let pair = Authority::new().issue("shop.example.com");
    create_secret(&plane, "shop", "tls", &pair);
    expect(&admin, 0, "");
}
