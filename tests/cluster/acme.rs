//! Replicas that share their ACME state in Secrets.

use std::fs;

use portcullis_testing::backend::refusing_address;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::pebble::{Pebble, served};
use serde_json::{Map, json};

use super::balancer::Balancer;
use super::chart::{helm, rendered};
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::required;
use super::rights::{kubeconfig, rbac_in};
use super::secrets::ingress;

const ROLE: &str = include_str!("../../config/kubernetes/optional/acme.yaml");

pub fn role_in(namespace: &str) -> String {
    ROLE.replace("namespace: portcullis", &format!("namespace: {namespace}"))
}

#[test]
#[ignore = "requires a control plane and Pebble: cargo xtask test cluster"]
fn replicas_order_once_with_the_provided_permissions() {
    let mut pebble = Pebble::new(required::tool_folder("pebble"));
    let plane = ControlPlane::shared();
    plane.namespace("acme");
    plane.apply(&rbac_in("acme"));
    let (settings, kubeconfig) = (plane.path().join("acme.yaml"), kubeconfig(plane, "acme"));
    fs::write(&settings, pebble.settings()).unwrap();
    let arguments = [
        "--acme-secret=acme/portcullis-acme",
        "--settings",
        settings.to_str().unwrap(),
    ];
    let replicas = [(); 2].map(|()| Gateway::start_in(&kubeconfig, "acme", &arguments));
    pebble.start(
        replicas[0].http_address(),
        replicas[0].https_address(),
        json!({}),
    );
    eventually("the missing permission is not reported", || {
        let problems = format!("{:?}", replicas[0].general_diagnostics());
        if problems.contains("cannot read Secret acme/portcullis-acme") {
            Ok(())
        } else {
            Err(problems)
        }
    });

    plane.apply(&role_in("acme"));
    plane.apply(&ingress("acme", "shop", "shop.example", "null"));
    let [first, second] = replicas.each_ref().map(|replica| {
        eventually("a certificate", || {
            served(replica.https_address(), "shop.example").ok_or_else(|| replica.log())
        })
    });
    assert_eq!(first, second);
    let late = Gateway::start_in(&kubeconfig, "acme", &arguments);
    assert_eq!(served(late.https_address(), "shop.example"), Some(first));
    assert_eq!(pebble.issued(), 1);
}

#[test]
#[ignore = "requires the previous release: cargo xtask test upgrade"]
fn a_rollout_from_the_previous_release_and_back_orders_nothing_again() {
    let mut pebble = Pebble::new(required::tool_folder("pebble"));
    let plane = ControlPlane::shared();
    plane.namespace("rollout");
    plane.apply(&rbac_in("rollout"));
    plane.apply(&role_in("rollout"));
    let settings = plane.path().join("rollout.yaml");
    fs::write(&settings, pebble.settings() + "\nacme-challenges: http-01").unwrap();
    let kubeconfig = kubeconfig(plane, "rollout");
    let arguments = [
        "--watch-namespace=rollout",
        "--acme-secret=rollout/portcullis-acme",
        "--settings",
        settings.to_str().unwrap(),
    ];
    let program = required::previous_release();
    let earlier = || Gateway::start_program(&program, &kubeconfig, "rollout", &arguments);
    let current =
        || Gateway::start_with_variables(&kubeconfig, &[("POD_NAMESPACE", "rollout")], &arguments);

    let mut replicas = [earlier(), earlier()];
    let service = Balancer::start(&[replicas[0].http_address()]);
    pebble.start(service.address(), refusing_address(), json!({}));

    // Each step replaces one replica and adds a host.
    let steps: [&dyn Fn() -> Gateway; 5] = [&earlier, &current, &current, &earlier, &earlier];
    let mut issued = Vec::<(String, Vec<u8>)>::new();
    for (step, start) in steps.into_iter().enumerate() {
        let new = start();
        for (host, certificate) in &issued {
            let first = served(new.https_address(), host);
            assert_eq!(first.as_ref(), Some(certificate), "{host} in step {step}");
        }
        std::mem::replace(&mut replicas[step % 2], new).end();
        service.set(&replicas.each_ref().map(Gateway::http_address));

        let name = format!("step-{step}");
        let host = format!("{name}.example");
        plane.apply(&ingress("rollout", &name, &host, "null"));
        let [first, second] = replicas.each_ref().map(|replica| {
            eventually(&host, || {
                served(replica.https_address(), &host).ok_or_else(|| replica.log())
            })
        });
        assert_eq!(first, second);
        issued.push((host, first));
    }

    for (host, certificate) in &issued {
        for replica in &replicas {
            let last = served(replica.https_address(), host);
            assert_eq!(last.as_ref(), Some(certificate), "{host}");
        }
    }
    assert_eq!(pebble.issued(), issued.len());
    assert_eq!(pebble.log().matches("POST /sign-me-up").count(), 1);
}

#[test]
#[ignore = "requires a control plane and Pebble: cargo xtask test cluster"]
fn full_secret_evicts_deleted_hosts_without_shard_access() {
    let mut pebble = Pebble::new(required::tool_folder("pebble"));
    let plane = ControlPlane::shared();
    plane.namespace("shards");
    plane.apply(&rbac_in("shards"));
    plane.apply(&role_in("shards").replace("portcullis-acme-", "other-"));
    // Each entry takes about 6 KiB, so that the gateways have fewer keys to load.
    let pair = Authority::new("ca")
        .leaf(&["*.deleted.test"; 240])
        .issue()
        .parse();
    let certificate = json!({ "pem": pair.to_pem(), "directory": pebble.directory(), "not_after": pair.not_after });
    let host = json!({ "revision": 2, "certificate": certificate });
    let count = 960 * 1024 / (host.to_string().len() + 20);
    let hosts: Map<_, _> = (0..count)
        .map(|number| (format!("{number:04}.deleted.test"), host.clone()))
        .collect();
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "namespace": "shards", "name": "portcullis-acme" },
        "stringData": { "state.json": json!({ "hosts": hosts }).to_string() },
    });
    plane.create(&secret);

    let (settings, kubeconfig) = (
        plane.path().join("shards.yaml"),
        kubeconfig(plane, "shards"),
    );
    fs::write(&settings, pebble.settings()).unwrap();
    let arguments = [
        "--acme-secret=shards/portcullis-acme",
        "--settings",
        settings.to_str().unwrap(),
    ];
    let issue = |pebble: &mut Pebble, name: &str| {
        let (gateway, host) = (
            Gateway::start_in(&kubeconfig, "shards", &arguments),
            format!("{name}.example"),
        );
        pebble.stop();
        pebble.start(gateway.http_address(), gateway.https_address(), json!({}));
        plane.apply(&ingress("shards", name, &host, "null"));
        eventually("a certificate", || {
            served(gateway.https_address(), &host).ok_or_else(|| gateway.log())
        })
    };
    let has_shard = || {
        plane
            .fields("shards", "secret", "", "items/*/metadata/name")
            .contains("-acme-")
    };
    let first = issue(&mut pebble, "first");
    assert!(!has_shard());
    plane.apply(&role_in("shards"));
    let second = issue(&mut pebble, "second");
    assert!(has_shard());
    let late = Gateway::start_in(&kubeconfig, "shards", &arguments);
    let served = ["first.example", "second.example"].map(|host| served(late.https_address(), host));
    assert_eq!(served, [Some(first), Some(second)]);
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn the_chart_names_the_same_secrets_as_the_role() {
    let names = |manifests: &str| -> Vec<serde_json::Value> {
        let objects: Vec<serde_json::Value> = serde_saphyr::from_multiple(manifests).unwrap();
        let is_acme = |name: &&serde_json::Value| name.as_str().unwrap().contains("acme");
        let rules = objects
            .iter()
            .filter_map(|object| object["rules"].as_array())
            .flatten();
        rules
            .filter_map(|rule| rule["resourceNames"].as_array())
            .flatten()
            .filter(is_acme)
            .cloned()
            .collect()
    };
    let values =
        "controller: { config: { acme-secret: '{{ .Release.Namespace }}/portcullis-acme' } }";
    assert_eq!(
        (names(&rendered(&helm(), values)), names(ROLE).len()),
        (names(ROLE), 65)
    );
    assert!(names(&rendered(&helm(), "{}")).is_empty());
}
