//! Takeover from the recorded state of Citadel 1.3.6.

use std::os::unix::fs::symlink;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_ca::certificate::ParsedCertificate;
use serde_json::Value;

use super::citadel_state::CitadelState;
use super::{Cluster, ControlPlane, RBAC, Service, json, kubeconfig};

/// The flags from the Istio 1.3 Helm chart with SDS.
const FLAGS: &str = "--sds-enabled=true --append-dns-names=true --grpc-port=8060 --citadel-storage-namespace=istio-system \
    --custom-dns-names=istio-pilot-service-account.istio-system:istio-pilot.istio-system \
    --monitoring-port=15014 --self-signed-ca=true --workload-cert-ttl=2160h";

fn leaf(secret: &Value) -> ParsedCertificate {
    let chain = BASE64_STANDARD
        .decode(secret["data"]["cert-chain.pem"].as_str().unwrap())
        .unwrap();
    ParsedCertificate::first_from_pem(&chain).unwrap()
}

/// Returns the versions of all Secrets outside the `default` namespace, and the root in Citadel's
/// ConfigMap.
fn versions(plane: &ControlPlane) -> [String; 2] {
    [
        (
            "secrets",
            "metadata.namespace!=default",
            ".metadata.resourceVersion",
        ),
        (
            "configmaps",
            "metadata.name=istio-security",
            ".data.caTLSRootCert",
        ),
    ]
    .map(|(kind, fields, value)| {
        let columns = format!("-o=custom-columns=NAME:.metadata.name,VALUE:{value}");
        plane.kubectl(&["get", kind, "-A", "--field-selector", fields, &columns])
    })
    .map(|table| {
        table
            .lines()
            .filter(|row| {
                !row.starts_with("istio.portcullis-ca ")
                    && !row.starts_with("portcullis-ca-signer ")
            })
            .collect()
    })
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_takeover_changes_no_valid_secret() {
    let plane = ControlPlane::start_private();
    let state = CitadelState::load();
    let root = plane.path().join("root.pem");
    std::fs::write(&root, state.root_pem).unwrap();
    plane.kubectl_with(&["create", "-f", "-"], &state.objects);
    plane.apply(RBAC);
    let before = versions(&plane);

    let (program, kubeconfig) = (plane.path().join("istio_ca"), kubeconfig(&plane));
    symlink(env!("CARGO_BIN_EXE_portcullis"), &program).unwrap();
    let mut citadel = Command::new(program);
    citadel
        .args(FLAGS.split_whitespace())
        .arg("--kube-config")
        .arg(&kubeconfig);
    let service = Service::run(
        &plane,
        citadel.args(["--grpc-address=127.0.0.1:0", "--monitoring-port=0"]),
    );
    let mut cluster = Cluster {
        plane,
        kubeconfig,
        address: service.address.clone(),
        service,
    };
    // The second Secret comes from a later reconciliation, so the first one is complete.
    for account in ["first", "second"] {
        cluster.plane.account("default", account);
        cluster.expect("default", "secret", &format!("istio.{account}"), |_| true);
    }
    assert_eq!(versions(&cluster.plane), before);

    let recreated = |name| {
        let before = cluster.plane.get("istio-system", "secret", name).unwrap();
        cluster.plane.delete("istio-system", "secret", name);
        (
            before,
            cluster.expect("istio-system", "secret", name, |_| true),
        )
    };
    let (deleted, restored) = recreated("istio-ca-secret");
    assert!((&deleted["type"], &deleted["data"]) == (&restored["type"], &restored["data"]));
    let (of_citadel, own) = recreated("istio.istio-sidecar-injector-service-account");
    assert_eq!(leaf(&own).dns_names, leaf(&of_citadel).dns_names);

    let without_key = r#"{"data": {"key.pem": ""}}"#;
    cluster
        .plane
        .patch("shop", "secret", "istio.db", without_key);
    let reissued = cluster.expect("shop", "secret", "istio.db", |secret| {
        secret["data"]["key.pem"] != ""
    });
    assert_eq!(leaf(&reissued).dns_names, ["db.shop"]);

    let token = cluster.token("shop", "web", &["--audience=istio-ca"]);
    let roots = format!("--roots={}", root.display());
    let as_agent = [
        &roots,
        "--server-name=istio-citadel.istio-system.svc.cluster.local",
    ];
    let issued = json(&cluster.csr(&token, &as_agent));
    assert_eq!(
        issued["certificate"]["uris"][0],
        "spiffe://cluster.local/ns/shop/sa/web"
    );
    cluster.plane.kill_api_server();
    let error = String::from_utf8(cluster.csr(&token, &as_agent).stderr).unwrap();
    assert!(
        error.contains("(Unavailable)"),
        "agents retry this code: {error}"
    );
}
