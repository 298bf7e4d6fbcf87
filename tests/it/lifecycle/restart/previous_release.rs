//! A graceful upgrade from the previous release, and the rollback to it.

use std::fs;

use portcullis_base::pem;
use portcullis_testing::pebble::{Pebble, served};
use portcullis_testing::{eventually, ports};
use serde_json::json;

use super::backend;
use super::gateway::{Gateway, HOST, Plan};
use super::load::{Load, during};
use super::supervisor::{status_over_http3, switch_to};
use crate::fixtures::launcher::PROGRAM;
use crate::fixtures::manifests::Ingress;
use crate::required;
use crate::tls::gate::sites::verified;

const LOCAL_HOST: &str = "app.localhost";
const LOCAL_ROOT: &str = "state/local-ca/ca.crt";
const MESH_ROOT: &str = "state/secrets/istio-system/istio-ca-secret.json";
const WORKLOAD: &str = "state/secrets/shop/istio.web.json";
const ACCOUNT: &str =
    "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: web, namespace: shop}";

fn request_certificate(gateway: &Gateway, host: &str) {
    let ingress = Ingress::new(host, host).path("Prefix", "/tls", "app");
    gateway.write(&format!("{host}.yaml"), &ingress.tls("null").yaml());
}

fn order(gateway: &Gateway, host: &'static str) -> (&'static str, Vec<u8>) {
    request_certificate(gateway, host);
    (host, eventually(host, || served(gateway.https, host)))
}

fn stored(gateway: &Gateway, file: &str) -> String {
    eventually(file, || fs::read_to_string(gateway.path(file)).ok())
}

#[test]
#[ignore = "requires the previous release: cargo xtask test upgrade"]
fn an_upgrade_and_its_rollback_lose_no_request_and_no_certificate() {
    let earlier = required::previous_release();
    let mut pebble = Pebble::new(required::tool_folder("pebble"));
    let [ca_port] = ports::free();
    let plan = Plan::new(backend::start())
        .with("state-dir", "state")
        .with("local-ca", "true")
        .with("ca", "true")
        .with("ca-port", &ca_port.to_string())
        .with("use-http3", "true")
        .with("otel-sampler-ratio", "0.25");
    let folder = &plan.launcher.folder;
    folder.set(&pebble.settings());
    folder.write("manifests/account.yaml", ACCOUNT);
    for file in ["manifests/app.crt", "manifests/app.key"] {
        fs::remove_file(folder.path(file)).unwrap();
    }

    let gateway = plan.with_copy_of(&earlier).start();
    pebble.start(gateway.http, gateway.https, json!({}));
    request_certificate(&gateway, LOCAL_HOST);
    let mut issued = vec![order(&gateway, HOST)];
    let files = [LOCAL_ROOT, MESH_ROOT, WORKLOAD];
    let before = files.map(|file| stored(&gateway, file));

    let load = Load {
        new_connections: 2,
        keep_alive: 2,
        http2: 1,
        ..Load::default()
    };
    let root = pem::certificates(pebble.issuing_root().as_bytes()).unwrap();
    let (tally, gateway) = during(gateway.https, &root[0], load, move || {
        for (program, new_host) in [
            (PROGRAM, "upgraded.example"),
            (&earlier, "rolled-back.example"),
            (PROGRAM, "upgraded-again.example"),
        ] {
            switch_to(&gateway, program);

            for (host, certificate) in &issued {
                let now = served(gateway.https, host);
                assert_eq!(now.as_ref(), Some(certificate), "{host}");
            }
            verified(&gateway, &before[0], LOCAL_HOST).unwrap();
            assert_eq!(status_over_http3(&gateway), 200);

            issued.push(order(&gateway, new_host));
            assert!(files.map(|file| stored(&gateway, file)) == before);
        }
        gateway
    });

    println!("{tally:?}");
    tally.assert_nothing_lost();
    assert!(!gateway.log().contains("of the previous generation"));
    assert_eq!(pebble.issued(), 4);
    assert_eq!(pebble.log().matches("POST /sign-me-up").count(), 1);
    assert_eq!(gateway.stop(), Some(0));
}
