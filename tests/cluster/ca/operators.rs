//! Commands run by an operator who has permissions in the storage namespace only.

use std::fs;
use std::path::{Path, PathBuf};

use portcullis_testing::eventually;

use super::{Authority, ControlPlane, command, json, kubeconfig_of};

/// Returns the kubeconfig of a new account that may change Secrets, and has `verbs` for ConfigMaps.
fn operator(plane: &ControlPlane, name: &str, verbs: &str) -> PathBuf {
    plane.apply(&format!(
        "
apiVersion: v1
kind: ServiceAccount
metadata: {{ name: {name}, namespace: istio-system }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ name: {name}, namespace: istio-system }}
rules:
- {{ apiGroups: [''], resources: [secrets], verbs: [get, list, patch] }}
- {{ apiGroups: [''], resources: [configmaps], verbs: [{verbs}] }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ name: {name}, namespace: istio-system }}
roleRef: {{ apiGroup: rbac.authorization.k8s.io, kind: Role, name: {name} }}
subjects: [{{ kind: ServiceAccount, name: {name}, namespace: istio-system }}]
"
    ));
    let kubeconfig = kubeconfig_of(plane, "istio-system", name);
    eventually("the permissions", || {
        command(&kubeconfig, &["show"])
            .output()
            .unwrap()
            .status
            .success()
    });
    kubeconfig
}

#[track_caller]
fn assert_fails_with(kubeconfig: &Path, arguments: &[&str], expected: &str) {
    let output = command(kubeconfig, arguments).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}");
    assert!(error.contains(expected), "{arguments:?}: {error}");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn forbidden_command_says_whether_it_made_its_change() {
    let plane = ControlPlane::start_private();
    plane.namespace("istio-system");
    let as_admin =
        |arguments: &[&str]| json(&command(&plane.kubeconfig(), arguments).output().unwrap());
    let data = |kind, name| plane.get("istio-system", kind, name).unwrap()["data"].clone();

    let partner = plane.path().join("partner.pem");
    fs::write(&partner, Authority::new().pem()).unwrap();
    let add = ["trust", partner.to_str().unwrap()];
    let remove = ["trust", "--remove", partner.to_str().unwrap()];
    as_admin(&["init"]);
    let own_root = data("configmap", "istio-ca-root-cert");
    as_admin(&add);
    let secret = data("secret", "istio-ca-secret");

    let without_list = operator(&plane, "without-list", "create");
    for arguments in [&add[..], &remove, &["rotate"], &["rotate-key"]] {
        assert_fails_with(&without_list, arguments, "the change was not made");
    }
    let reader = operator(&plane, "reader", "list");
    assert_fails_with(&reader, &remove, "the change was not made");
    assert_eq!(data("secret", "istio-ca-secret"), secret);

    let writer = operator(&plane, "writer", "list, patch");
    assert_fails_with(&writer, &remove, "has the change");
    assert_ne!(data("configmap", "istio-ca-root-cert"), own_root);

    // This follows the advice in the message.
    let _service = super::Service::start(&plane, &plane.kubeconfig(), &[]);
    eventually("the partner is gone", || {
        data("configmap", "istio-ca-root-cert") == own_root
    });
}
