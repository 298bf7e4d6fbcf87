//! The last good versions that 0.6 has stored, one for each manifest.

use std::fs;

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_testing::backend::Backend;

use super::site::MANIFESTS;
use super::{spawn, stop};
use crate::fixtures::launcher::Folder;
use crate::fixtures::manifests::service;

const SHOP: &str = r#"{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"shop"},"spec":{"rules":[{"host":"shop.example","http":{"paths":[{"path":"/","pathType":"Prefix","backend":{"service":{"name":"web","port":{"number":80}}}}]}}]}}"#;

fn short_digest(text: &str) -> String {
    let digest = digest(&SHA256, text.as_bytes());
    let start = digest.as_ref().first_chunk().unwrap();
    format!("{:032x}", u128::from_be_bytes(*start))
}

/// Returns a folder in which 0.6 has stored [`SHOP`], and whose file now has the text `edited`.
fn left_by_0_6(web: &Backend, edited: &str) -> Folder {
    let folder = Folder::new("workers: 1\nstate-dir: state");
    folder.write("manifests/web.yaml", &service("web", &[web.address()]));
    folder.write("manifests/shop.yaml", edited);

    let path = folder.path("manifests/shop.yaml").display().to_string();
    let objects = format!("\n---\n{SHOP}\n---\n");
    let entry = format!("{path:?}\n# checksum {}{objects}", short_digest(&objects));
    let name = format!("{}-{}", short_digest(&path), short_digest(SHOP));
    let store = folder.path("state").join(MANIFESTS);
    fs::create_dir_all(&store).unwrap();
    fs::write(store.join(name), entry).unwrap();
    folder
}

#[test]
fn they_become_the_accepted_configuration() {
    let web = Backend::echo();
    let mut folder = left_by_0_6(&web, &format!("{SHOP}]"));
    for _ in 0..2 {
        let gateway = spawn(folder).ready();
        assert_eq!(gateway.client().get("shop.example", "/").status, 200);
        assert!(gateway.reasons().contains(&"FolderRefused".into()));
        folder = stop(gateway);
    }
}

#[test]
fn the_start_fails_if_a_broken_file_has_none_or_adds_a_guard() {
    let web = Backend::echo();
    let with_new_file = left_by_0_6(&web, SHOP);
    with_new_file.write("manifests/new.yaml", "kind: [");
    let guard = r#""shop","annotations":{"portcullis.dev/allowlist-source-range":"192.0.2.0/24""#;
    let with_guard = left_by_0_6(&web, &SHOP.replace(r#""shop""#, guard));

    for folder in [with_new_file, with_guard] {
        let mut gateway = spawn(folder);
        assert_eq!(gateway.wait().code(), Some(1));
        assert!(gateway.log().contains("no accepted version is stored"));
    }
}
