//! The directory source: relative paths, missing and replaced folders.
//!
//! Changes must be detected by file system events, because polling takes longer than the tests'
//! timeout.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn setup(backend: &Backend) -> Setup {
    Setup::new().service("web", &[backend.address()])
}

fn route(host: &str) -> String {
    Ingress::new("a", host).path("Prefix", "/", "web").yaml()
}

fn is_served(gateway: &Gateway, host: &str) -> bool {
    gateway.client().get(host, "/").status == 200
}

#[test]
fn watches_relative_paths() {
    let backend = Backend::echo();
    let gateway = setup(&backend).manifests_at("./manifests").start();
    gateway.write("a.yaml", &route("a.example"));
    eventually("the new route", || is_served(&gateway, "a.example"));
}

#[test]
fn a_missing_first_folder_is_an_error() {
    let mut gateway = Setup::new().manifests_at("manifets").spawn();
    assert_eq!(gateway.wait().code(), Some(1));
    assert!(
        gateway.log().contains("manifets does not exist"),
        "{}",
        gateway.log()
    );
}

#[test]
fn waits_for_further_missing_folders() {
    let (backend, first) = (Backend::echo(), tempfile::tempdir().unwrap());
    let folders = format!("{},later", first.path().display());
    let gateway = setup(&backend)
        .manifest(route("a.example"))
        .manifests_at(folders)
        .start();
    let last_error = || {
        let status = gateway.api("status");
        status["sources"][0]["last_error"]
            .as_str()
            .map(str::to_owned)
    };
    let warnings = || {
        let log = gateway.log();
        log.lines()
            .filter(|line| line.contains("WARN") && line.contains("/later"))
            .count()
    };
    assert_eq!(gateway.admin("/readyz").trim(), "ready");
    let error = last_error().unwrap();
    assert!(
        error.starts_with(gateway.path("later").to_str().unwrap()),
        "{error}"
    );
    fs::rename(gateway.path("manifests"), gateway.path("later")).unwrap();
    eventually("the routes", || is_served(&gateway, "a.example"));
    eventually("the end of the error", || last_error().is_none());
    assert_eq!(warnings(), 1, "{}", gateway.log());
}

#[test]
fn a_replaced_folder_keeps_its_routes() {
    let backend = Backend::echo();
    let gateway = setup(&backend).manifest(route("a.example")).start();
    fs::rename(gateway.path("manifests"), gateway.path("old")).unwrap();
    eventually("the diagnostic", || {
        gateway.admin("/api/v1/diagnostics").contains("Unreadable")
    });
    assert!(is_served(&gateway, "a.example"));
    fs::rename(gateway.path("old"), gateway.path("manifests")).unwrap();
    gateway.write(
        "b.yaml",
        &Ingress::new("b", "b.example")
            .path("Prefix", "/", "web")
            .yaml(),
    );
    eventually("the new route", || is_served(&gateway, "b.example"));
    assert!(is_served(&gateway, "a.example"));
    eventually("the end of the diagnostic", || {
        !gateway.admin("/api/v1/diagnostics").contains("Unreadable")
    });
}

/// An invalid manifest and a restart must not cause an outage.
#[test]
fn the_last_good_manifest_survives_a_restart() {
    let backend = Backend::echo();
    let gateway = setup(&backend).manifest(route("a.example")).start();
    gateway.write(
        "b.yaml",
        &Ingress::new("b", "b.example")
            .path("Prefix", "/", "web")
            .yaml(),
    );
    eventually("the second route", || is_served(&gateway, "b.example"));
    gateway.write(
        "b.yaml",
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: b\n",
    );
    eventually("the diagnostic", || {
        gateway.admin("/api/v1/diagnostics").contains("b.yaml")
    });
    for _ in 0..2 {
        gateway.restart();
        assert!(is_served(&gateway, "a.example") && is_served(&gateway, "b.example"));
    }
    gateway.write(
        "b.yaml",
        &Ingress::new("b", "c.example")
            .path("Prefix", "/", "web")
            .yaml(),
    );
    eventually("the repaired file", || is_served(&gateway, "c.example"));
    assert!(!is_served(&gateway, "b.example"));
    fs::remove_file(gateway.path("manifests/b.yaml")).unwrap();
    eventually("the end of the route", || !is_served(&gateway, "c.example"));
}
