//! Replicas that share their ACME state in a Secret.

use std::fs;

use portcullis::testing::pebble::{Pebble, served};
use serde_json::json;

use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::{RBAC, kubeconfig};
use super::secrets::ingress;
use super::{eventually, required};

#[test]
#[ignore = "requires a control plane and Pebble: cargo xtask test cluster"]
fn replicas_order_once_with_the_provided_permissions() {
    let mut pebble = Pebble::new(required::tool_folder("pebble"));
    let plane = ControlPlane::start();
    plane.namespace("portcullis");
    plane.apply(RBAC);
    let (settings, kubeconfig) = (plane.path().join("acme.yaml"), kubeconfig(&plane, "portcullis"));
    fs::write(&settings, pebble.settings()).unwrap();
    let arguments = ["--acme-secret=portcullis/portcullis-acme", "--settings", settings.to_str().unwrap()];
    let replicas = [(); 2].map(|()| Gateway::start(&kubeconfig, &arguments));
    pebble.start(replicas[0].http_address(), replicas[0].https_address(), json!({}));
    eventually("the missing permission is not reported", || {
        let problems = format!("{:?}", replicas[0].general_diagnostics());
        if problems.contains("cannot read Secret portcullis/portcullis-acme") {
            Ok(())
        } else {
            Err(problems)
        }
    });

    plane.apply(include_str!("../../config/kubernetes/optional/acme.yaml"));
    plane.apply(&ingress("portcullis", "shop", "shop.example", "null"));
    let [first, second] = replicas.each_ref().map(|replica| {
        eventually("a certificate", || {
            served(replica.https_address(), "shop.example").ok_or_else(|| replica.log())
        })
    });
    assert_eq!(first, second);
    let late = Gateway::start(&kubeconfig, &arguments);
    assert_eq!(served(late.https_address(), "shop.example"), Some(first));
    assert_eq!(pebble.issued(), 1);
}
