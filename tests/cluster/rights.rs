//! The permissions in `config/kubernetes/rbac.yaml`, and subsets of them.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use super::backend::Backend;
use super::certificates::Authority;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::policies::apply_crds;
use super::secrets::{create_secret, ingress};
use super::status::expect_addresses;
use portcullis_testing::{eventually, ports};
use serde_json::{Value, json};

pub const RBAC: &str = include_str!("../../config/kubernetes/rbac.yaml");

/// Returns [`RBAC`] for the shared control plane: the ClusterRole and its binding are named after
/// `namespace`, which contains the other objects.
pub fn rbac_in(namespace: &str) -> String {
    RBAC.replace("namespace: portcullis", &format!("namespace: {namespace}"))
        .replace(
            "name: portcullis\nrules:",
            &format!("name: {namespace}\nrules:"),
        )
        .replace(
            "name: portcullis\nroleRef:",
            &format!("name: {namespace}\nroleRef:"),
        )
        .replace(
            "ClusterRole, name: portcullis",
            &format!("ClusterRole, name: {namespace}"),
        )
}

/// Applies [`rbac_in`] with other rules in the ClusterRole.
pub fn apply_edited_rbac(plane: &ControlPlane, namespace: &str, edit: impl Fn(&mut Vec<Value>)) {
    for mut object in serde_saphyr::from_multiple::<Value>(&rbac_in(namespace)).unwrap() {
        if object["kind"] == "ClusterRole" {
            edit(object["rules"].as_array_mut().unwrap());
        }
        plane.apply(&object.to_string());
    }
}

/// Waits until the API server denies a request by the `portcullis` ServiceAccount in `namespace`.
#[track_caller]
pub fn expect_denied(plane: &ControlPlane, namespace: &str, attributes: Value) {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
        "spec": { "user": format!("system:serviceaccount:{namespace}:portcullis"), "resourceAttributes": attributes },
    });
    eventually("the permission stays", || {
        plane.create(&review)["status"]["allowed"] == false
    });
}

/// Returns a kubeconfig for the `portcullis` ServiceAccount.
pub fn kubeconfig(plane: &ControlPlane, namespace: &str) -> PathBuf {
    kubeconfig_of(plane, namespace, "portcullis")
}

pub fn kubeconfig_of(plane: &ControlPlane, namespace: &str, account: &str) -> PathBuf {
    let token = plane.token(namespace, account);
    let admin = fs::read_to_string(plane.kubeconfig()).unwrap();
    let (head, _) = admin.split_once("users:").unwrap();
    let path = plane
        .path()
        .join(format!("{namespace}-{account}.kubeconfig"));
    let user = format!(
        "users: [{{ name: gateway, user: {{ token: {token} }} }}]\n\
         contexts: [{{ name: test, context: {{ cluster: test, user: gateway, namespace: {namespace} }} }}]\n\
         current-context: test\n",
    );
    fs::write(&path, head.to_owned() + &user).unwrap();
    path
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn reloads_credentials_from_disk() {
    let mut plane = ControlPlane::start_private();
    let authority = Authority::new();
    let pair = authority.issue_for(&["before.example.com", "after.example.com"]);
    plane.namespace("portcullis");
    plane.apply(RBAC);
    plane.namespace("renewed");
    plane.apply(&Backend::start("renewed").manifest("renewed", "web"));
    create_secret(&plane, "renewed", "tls", &pair);
    plane.apply(&ingress("renewed", "before", "before.example.com", "tls"));
    let gateway = Gateway::start(&kubeconfig(&plane, "portcullis"), &[]);
    gateway.expect_https(&authority, "before.example.com", &pair.certificate);

    // Deleting the ServiceAccount invalidates its tokens, but open watches end only when the API
    // server stops.
    plane.delete("portcullis", "serviceaccount", "portcullis");
    plane.apply(RBAC);
    plane.kill_api_server();
    plane.start_api_server();
    eventually("the old token is still accepted", || {
        match gateway.admin_json("/api/v1/status")["sources"] {
            ref sources if sources.to_string().contains("HTTP 401") => Ok(()),
            ref sources => Err(sources.to_string()),
        }
    });
    kubeconfig(&plane, "portcullis");
    plane.apply(&ingress("renewed", "after", "after.example.com", "tls"));
    gateway.expect_https(&authority, "after.example.com", &pair.certificate);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_provided_permissions_are_sufficient() {
    let plane = ControlPlane::start_private();
    let authority = Authority::new();
    let pair = authority.issue("rights.example.com");
    plane.namespace("portcullis");
    plane.apply(RBAC);
    plane.namespace("rights");
    plane.apply(&Backend::start("rights").manifest("rights", "web"));
    create_secret(&plane, "rights", "tls", &pair);
    plane.apply(&ingress("rights", "web", "rights.example.com", "tls"));
    plane.apply(&ingress(
        "rights",
        "missing",
        "missing.example.com",
        "nowhere",
    ));
    apply_crds(&plane);
    plane.apply(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n\
         metadata: { namespace: rights, name: anyone }\nspec: { rules: [{}] }\n",
    );
    let config = kubeconfig(&plane, "portcullis");
    let [mesh] = ports::free();
    let flags = [
        "--publish-status-address=203.0.113.7",
        &format!("--mesh-port={mesh}"),
    ];
    let gateway = Gateway::start(&config, &flags);
    gateway.expect_https(&authority, "rights.example.com", &pair.certificate);
    // The API server answers 429 while it initializes the storage of a new CRD.
    eventually("a kind is not watched", || {
        let diagnostics = gateway.admin_json("/api/v1/diagnostics").to_string();
        if diagnostics.contains("NotWatched") {
            Err(diagnostics)
        } else {
            Ok(())
        }
    });

    expect_addresses(&plane, "rights", "web", "203.0.113.7");
    plane.expect(
        "rights",
        "authorizationpolicy",
        "anyone",
        "status/conditions/*/reason",
        "Accepted",
    );
    plane.expect_event("rights", "ingress", "missing", "SecretNotFound");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn uses_permissions_granted_later() {
    let plane = ControlPlane::shared();
    plane.namespace("late");
    let written = ["ingresses/status", "authorizationpolicies/status", "events"];
    apply_edited_rbac(plane, "late", |rules| {
        rules.retain(|rule| {
            let resources = rule["resources"].as_array().unwrap();
            !resources
                .iter()
                .any(|resource| written.contains(&resource.as_str().unwrap()))
        });
    });
    apply_crds(plane);
    plane.apply(&ingress("late", "web", "late.example.com", "nowhere"));
    plane.apply(
        "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n\
         metadata: { namespace: late, name: anyone }\nspec: { rules: [{}] }\n",
    );
    let [mesh] = ports::free();
    let flags = [
        "--publish-status-address=203.0.113.7",
        &format!("--mesh-port={mesh}"),
    ];
    let gateway = Gateway::start_in(&kubeconfig(plane, "late"), "late", &flags);
    let missed = || {
        let diagnostics = gateway
            .general_diagnostics()
            .into_iter()
            .map(|(_, reason, _)| reason);
        diagnostics
            .filter(|reason| reason.ends_with("Forbidden"))
            .collect::<BTreeSet<_>>()
    };
    let all = ["ConditionsForbidden", "EventsForbidden", "StatusForbidden"].map(str::to_owned);
    eventually(
        "not all missing permissions are reported",
        || match missed() {
            reasons if reasons == BTreeSet::from(all.clone()) => Ok(()),
            reasons => Err(format!("{reasons:?}")),
        },
    );

    plane.apply(&rbac_in("late"));
    expect_addresses(plane, "late", "web", "203.0.113.7");
    plane.expect(
        "late",
        "authorizationpolicy",
        "anyone",
        "status/conditions/*/reason",
        "Accepted",
    );
    plane.expect_event("late", "ingress", "web", "SecretNotFound");
    eventually("a missing permission is still reported", || {
        match missed() {
            reasons if reasons.is_empty() => Ok(()),
            reasons => Err(format!("{reasons:?}")),
        }
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn reports_a_missing_permission_for_the_lease() {
    let plane = ControlPlane::shared();
    plane.namespace("lease");
    plane.apply(&rbac_in("lease"));
    let config = kubeconfig(plane, "lease");
    let gateway = Gateway::start_in(&config, "lease", &["--election-id=other-leader"]);
    eventually("the Lease problem is not reported", || {
        match gateway.admin_json("/api/v1/diagnostics").to_string() {
            text if text.contains("NoLease") && text.contains("other-leader") => Ok(()),
            text => Err(text),
        }
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn keeps_serving_after_losing_permissions() {
    let plane = ControlPlane::shared();
    let authority = Authority::new();
    let (pair, renewed) = (
        authority.issue("revoked.example.com"),
        authority.issue("revoked.example.com"),
    );
    plane.namespace("revoked");
    plane.apply(&rbac_in("revoked"));
    plane.apply(&Backend::start("revoked").manifest("revoked", "web"));
    create_secret(plane, "revoked", "tls", &pair);
    let old = ingress("revoked", "web", "revoked.example.com", "tls");
    let old = old.replace("ingressClassName: portcullis", "");
    let annotation = "name: web, annotations: { kubernetes.io/ingress.class: portcullis }";
    plane.apply(&old.replacen("name: web", annotation, 1));

    // Without access to IngressClasses, the annotation still works.
    plane.delete("", "clusterrolebinding", "revoked");
    expect_denied(
        plane,
        "revoked",
        json!({ "verb": "list", "resource": "secrets" }),
    );
    let role = [
        "--clusterrole=revoked",
        "--serviceaccount=revoked:portcullis",
    ];
    let bind = || {
        plane.kubectl(&[
            "-n",
            "revoked",
            "create",
            "rolebinding",
            "watches",
            role[0],
            role[1],
        ])
    };
    assert!(bind().contains("created"));
    let config = kubeconfig(plane, "revoked");
    let gateway = Gateway::start_in(&config, "revoked", &[]);
    gateway.expect_https(&authority, "revoked.example.com", &pair.certificate);
    let diagnostics = gateway.admin_json("/api/v1/diagnostics").to_string();
    assert!(
        diagnostics.contains("NotWatched") && diagnostics.contains("ingressclasses"),
        "{diagnostics}"
    );

    plane.delete("revoked", "rolebinding", "watches");
    expect_denied(
        plane,
        "revoked",
        json!({ "namespace": "revoked", "verb": "list", "resource": "secrets" }),
    );
    gateway.expect_https(&authority, "revoked.example.com", &pair.certificate);
    bind();
    plane.delete("revoked", "secret", "tls");
    create_secret(plane, "revoked", "tls", &renewed);
    gateway.expect_https(&authority, "revoked.example.com", &renewed.certificate);
}
