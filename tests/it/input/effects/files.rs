//! The effects of mistakes that a row cannot make.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::Value;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};

fn site(backend: &Backend) -> String {
    service("web", &[backend.address()])
        + &Ingress::new("shop", "shop.example")
            .path("Prefix", "/", "web")
            .yaml()
}

fn status(gateway: &Gateway) -> u16 {
    gateway.client().get("shop.example", "/").status
}

fn effect_of(gateway: &Gateway, reason: &str) -> Value {
    eventually(reason, || {
        let all = gateway.api("diagnostics");
        let found = all["diagnostics"]
            .as_array()?
            .iter()
            .find(|found| found["reason"] == reason)?;
        Some(found["effect"].clone())
    })
}

#[test]
fn binary_file_keeps_its_objects_until_it_is_deleted() {
    let backend = Backend::echo();
    let gateway = Setup::new().named("shop.yaml", &site(&backend)).start();
    let file = gateway.path("manifests/shop.yaml");
    let next = gateway.path("next");

    fs::write(
        &next,
        [site(&backend).as_bytes(), b"note: caf\xe9\n"].concat(),
    )
    .unwrap();
    fs::rename(&next, &file).unwrap();
    assert_eq!(effect_of(&gateway, "NotUtf8"), "refused");
    assert_eq!(status(&gateway), 200);

    mkfifoat(CWD, &next, Mode::RUSR).unwrap();
    fs::rename(&next, &file).unwrap();
    assert_eq!(effect_of(&gateway, "NotAFile"), "refused");
    assert_eq!(status(&gateway), 200);

    fs::remove_file(&file).unwrap();
    assert_eq!(effect_of(&gateway, "NoManifests"), Value::Null);
    eventually("the removal", || status(&gateway) == 404);
}

#[test]
fn named_file_without_a_manifest_extension_is_ignored() {
    let backend = Backend::echo();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.txt");
    fs::write(&file, site(&backend)).unwrap();
    let gateway = Setup::new().manifests_at(file).start();
    assert_eq!(effect_of(&gateway, "NotAManifest"), "ignored");
    assert_eq!(status(&gateway), 404);
}

#[test]
fn tls_settings_without_a_common_cipher_keep_the_previous_ones() {
    let backend = Backend::echo();
    let gateway = Setup::new().manifest(site(&backend)).start();
    assert_eq!(gateway.reasons(), [""; 0]);
    gateway.set("ssl-protocols: TLSv1.2\nssl-ciphers: TLS_AES_128_GCM_SHA256");
    eventually("the refusal", || !gateway.reasons().is_empty());
    assert_eq!(
        gateway
            .tls_client("shop.example")
            .get("shop.example", "/")
            .status,
        200
    );
}
