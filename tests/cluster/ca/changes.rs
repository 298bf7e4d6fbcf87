//! Which changes in the cluster the CA reacts to.

use portcullis_ca::store::CaStore;
use portcullis_ca::store::kubernetes::{KubernetesStore, WatchOptions};
use portcullis_testing::eventually;

use super::{cluster, command, json};

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn deleted_account_cannot_renew_with_its_certificate() {
    let cluster = cluster();
    cluster.plane.namespace("leavers");
    cluster.plane.account("leavers", "web");
    let token = cluster.token("leavers", "web", &["--audience=istio-ca"]);
    let folder = cluster.plane.path().join("leaver");
    json(&cluster.csr(&token, &["--out", folder.to_str().unwrap()]));

    let renew = || {
        command(&cluster.kubeconfig, &["csr", "--address", &cluster.address])
            .arg("--client-cert")
            .arg(folder.join("cert-chain.pem"))
            .arg("--client-key")
            .arg(folder.join("key.pem"))
            .output()
            .unwrap()
    };
    eventually("the renewal is refused", || renew().status.success());

    cluster.plane.delete("leavers", "serviceaccount", "web");
    eventually("a certificate outlives its account", || {
        String::from_utf8_lossy(&renew().stderr).contains("request authenticate failure")
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_new_pod_causes_no_reconciliation() {
    let plane = &cluster().plane;
    plane.namespace("churn");
    plane.account("churn", "web");
    let needs = WatchOptions {
        storage_namespace: "churn".to_owned(),
        namespaces: vec!["churn".to_owned()],
        accounts: false,
        hosts: false,
        pods: true,
    };

    portcullis_certs::crypto::install_provider();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let store = runtime.block_on(async {
        let api = portcullis_kube::connect(Some(&plane.kubeconfig())).await;
        KubernetesStore::follow(api.unwrap(), &needs)
    });
    let mut pod_changes = store.pod_changes().unwrap();

    // The initial lists of the other kinds change the token too, so this can take several pods.
    eventually("each pod changes the token", || {
        let before = runtime.block_on(store.change_token());
        let name = format!("pod-{}", fastrand::u32(..));
        plane.apply(&format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{ namespace: churn, name: {name} }}\n\
             spec: {{ serviceAccountName: web, nodeName: n9, containers: [{{ name: c, image: i }}] }}\n"
        ));

        let is_known = || {
            let pods = store.pods().unwrap_or_default();
            pods.iter().any(|pod| *pod.metadata.name.name == *name)
        };
        while !is_known() {
            runtime.block_on(pod_changes.changed()).unwrap();
        }
        runtime.block_on(store.change_token()) == before
    });
}
