//! The gateway's permissions with `rbac.secretAccess: granted`.

use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::{Objects, helm, rendered, run};
use crate::control_plane::ControlPlane;

const GRANTED: &str = "rbac: {secretAccess: granted}";

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the gateway's RBAC rules for Secrets, each with the namespace of its binding.
fn rules_about_secrets(values: &str) -> Vec<(Value, Value)> {
    let objects = Objects::parse(&rendered(&helm(), values));
    let mut found = Vec::new();
    for binding in &objects.0 {
        if binding["subjects"][0]["name"] != "portcullis" {
            continue;
        }

        let [kind, name] = ["kind", "name"].map(|key| binding["roleRef"][key].as_str().unwrap());
        for rule in objects
            .at(&format!("{kind}/{name}/rules"))
            .as_array()
            .unwrap()
        {
            if items(&rule["resources"]).contains(&json!("secrets")) {
                found.push((binding["metadata"]["namespace"].clone(), rule.clone()));
            }
        }
    }
    found
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn gateway_reads_only_named_secrets_in_its_namespace() {
    let is_narrow = |(namespace, rule): &(Value, Value)| {
        let has_names = !items(&rule["resourceNames"]).is_empty();
        namespace == "portcullis" && (has_names || rule["verbs"] == json!(["create"]))
    };
    assert!(!rules_about_secrets("{}").iter().all(is_narrow));

    let scope = "controller: {scope: {enabled: true, namespace: shop}}";
    for values in [
        GRANTED.to_owned(),
        format!("{GRANTED}\n{scope}"),
        format!("rbac: {{secretAccess: granted, scope: true}}\n{scope}"),
        format!("{GRANTED}\nca: {{enabled: true}}\nmesh: {{enabled: true}}"),
    ] {
        let rules = rules_about_secrets(&values);
        assert!(rules.iter().all(is_narrow), "{values}: {rules:?}");
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn secrets_named_in_settings_are_granted_in_own_namespace() {
    let values = "
rbac: {secretAccess: granted}
mesh: {enabled: true}
controller:
  extraArgs: {default-ssl-certificate: $(POD_NAMESPACE)/wildcard}
  config: {rate-limit-server-secret: other/valkey}";
    let objects = Objects::parse(&rendered(&helm(), values));

    assert!(objects.has_flag("--secret-access=granted"));
    assert_eq!(
        *objects.at("Role/portcullis-own-secrets/rules/0/resourceNames"),
        json!(["istio.portcullis", "wildcard"])
    );
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn typos_and_values_needing_broad_access_are_refused() {
    let with = |values: &str| format!("{GRANTED}\n{values}");
    for (values, advice) in [
        ("rbac: {secretAccess: grnated}".into(), "granted"),
        (
            "rbac: {secretsAccess: granted}".into(),
            "write rbac.secretAccess",
        ),
        (
            "controller: {config: {secret-access: granted}}".into(),
            "remove the setting",
        ),
        (
            with("ca: {enabled: true, mode: Gateway}"),
            "ca.mode: Deployment",
        ),
        (
            with("ca: {enabled: true, namespace: portcullis}"),
            "choose a namespace",
        ),
        (
            with("ca: {enabled: true}\ncontroller: {config: {acme-secret: istio-system/acme}}"),
            "choose a namespace",
        ),
        (
            with("controller: {admissionWebhooks: {enabled: true, secrets: true}}"),
            "set it to false",
        ),
    ] {
        let output = run(&helm(), &["template"], false, &values);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(advice),
            "{values}: {error}"
        );
    }
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn the_api_server_denies_writes_that_lead_to_other_secrets() {
    let plane = ControlPlane::start_private();
    plane.kubectl(&["create", "namespace", "portcullis"]);
    plane.kubectl(&[
        "create",
        "ingress",
        "shop",
        "-n=portcullis",
        "--rule=shop.test/=shop:80",
    ]);
    let values = "
rbac: {secretAccess: granted}
controller: {admissionWebhooks: {enabled: true}, config: {acme-secret: portcullis/acme}}";
    plane.kubectl_apply(&rendered(&helm(), values)).unwrap();

    let as_gateway = |arguments: &[&str], input: &str| {
        let user = "--as=system:serviceaccount:portcullis:portcullis";
        let flags = [user, "-n=portcullis", "--dry-run=server"];
        plane.try_kubectl(&[arguments, &flags].concat(), input)
    };
    let expect_denied = |result: Result<String, String>, message: &str| {
        let error = result.unwrap_err();
        assert!(error.contains(message), "{error}");
    };

    let create = |metadata: Value, secret_type: &str| {
        let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": secret_type });
        as_gateway(&["create", "-f", "-"], &secret.to_string())
    };
    eventually("the policy is not in force", || {
        create(json!({ "name": "cacerts" }), "Opaque")
            .is_err_and(|error| error.contains("only its own Secrets"))
    });
    for name in [
        "acme-63",
        "portcullis-fallbacks-00",
        "portcullis-session-tickets",
    ] {
        create(json!({ "name": name }), "Opaque").unwrap();
    }
    let token = json!({ "name": "acme", "annotations": { "kubernetes.io/service-account.name": "default" } });
    expect_denied(
        create(token, "kubernetes.io/service-account-token"),
        "tokens of Kubernetes",
    );
    let release = json!({ "name": "acme", "labels": { "owner": "helm" } });
    expect_denied(create(release, "Opaque"), "change the labels");

    let patch = |target: &[&str], path: &str, value: Value| {
        let patch = json!([{ "op": "add", "path": path, "value": value }]).to_string();
        as_gateway(
            &[&["patch", "--type=json", "-p", &patch], target].concat(),
            "",
        )
    };
    let webhook = ["validatingwebhookconfiguration/portcullis"];
    patch(&webhook, "/webhooks/0/clientConfig/caBundle", json!("YQ==")).unwrap();
    for (path, value) in [
        ("/webhooks/0/rules/0/resources/-", "secrets"),
        ("/webhooks/0/clientConfig/service/name", "other"),
    ] {
        expect_denied(
            patch(&webhook, path, json!(value)),
            "what its webhook receives",
        );
    }

    // Unlike the gateway, kubectl reads an object before it patches it.
    for line in [
        "create role reader -n=portcullis --verb=get --resource=ingresses,ingresses/status",
        "create rolebinding reader -n=portcullis --role=reader --serviceaccount=portcullis:portcullis",
    ] {
        plane.kubectl(&Vec::from_iter(line.split(' ')));
    }
    let status = ["ingress/shop", "--subresource=status"];
    eventually("the status cannot be written", || {
        patch(
            &status,
            "/status/loadBalancer/ingress",
            json!([{ "ip": "192.0.2.1" }]),
        )
        .is_ok()
    });
    expect_denied(
        patch(&status, "/metadata/annotations", json!({ "a": "b" })),
        "change the annotations",
    );
}
