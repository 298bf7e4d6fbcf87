//! Account registration before the first order.

use std::fs;

use portcullis_testing::eventually;
use serde_json::json;

use super::scripted_ca::ScriptedCa;
use super::{add, reported};
use crate::fixtures::gateway::{Gateway, Setup};

fn has_warning(gateway: &Gateway) -> bool {
    gateway.reasons().contains(&"IssuerUnavailable".to_owned())
}

#[test]
fn replicas_without_a_host_register_one_account() {
    let ca = ScriptedCa::start();
    let state = tempfile::tempdir().unwrap();
    let start = |()| {
        Setup::new()
            .setting(&ca.settings())
            .setting(&format!("state-dir: {}", state.path().display()))
            .start()
    };

    // The CA answers only when all replicas run.
    let stalled = ca.state.lock().unwrap();
    let replicas = [(); 3].map(start);
    drop(stalled);
    eventually("the account", || ca.state.lock().unwrap().registrations > 0);

    for replica in &replicas {
        add(replica, "a.example");
        ca.wait_until_served(replica, "a.example", 0);
    }
    assert_eq!(ca.state.lock().unwrap().registrations, 1);
}

#[test]
fn refused_fallback_ca_binding_is_reported_until_accepted() {
    const KEY: &str = "c2hhcmVkLXdpdGgtdGhlLXRlc3Qtc2VydmVyLW9ubHk";
    let (first, fallback) = (ScriptedCa::start(), ScriptedCa::start());
    fallback.state.lock().unwrap().script = Box::new(|path, _, response| {
        if path == "/account" {
            let kind = "urn:ietf:params:acme:error:unauthorized";
            *response = (
                403,
                json!({ "type": kind, "detail": "bad MAC" }).to_string(),
            );
        }
    });

    let folder = tempfile::tempdir().unwrap();
    let path = |name| folder.path().join(name);
    let accounts = json!([{
        "fallback": true, "email": "it@example.com", "directory": fallback.directory(),
        "roots": path("roots"), "eab-key-id": "kid", "eab-key-file": path("key"),
    }]);
    fs::write(path("accounts"), accounts.to_string()).unwrap();
    fs::write(path("roots"), fallback.root_pem()).unwrap();
    fs::write(path("key"), KEY).unwrap();
    let gateway = Setup::new()
        .setting(&first.settings())
        .setting("state-dir: state")
        .setting(&format!("acme-accounts: {}", path("accounts").display()))
        .start();

    let directory = fallback.directory();
    reported(
        &gateway,
        &format!(
            "from {directory} as it@example.com: cannot register an account (check acme-eab-key-id"
        ),
    );
    eventually("the warning", || has_warning(&gateway));
    assert!(gateway.log().contains("bad MAC") && !gateway.log().contains(KEY));
    add(&gateway, "a.example");
    first.wait_until_served(&gateway, "a.example", 0);

    fallback.state.lock().unwrap().script = Box::new(|_, _, _| ());
    eventually("the end of the warning", || !has_warning(&gateway));
    let state = fs::read_to_string(gateway.path("state/acme/state")).unwrap();
    assert!(state.contains(&directory));
}
