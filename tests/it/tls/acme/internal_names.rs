//! Names that no public CA may certify, with both ACME and the local CA.

use portcullis_testing::eventually;

use super::ingress;
use super::scripted_ca::ScriptedCa;
use crate::fixtures::gateway::{Gateway, Setup};

fn with_local_ca() -> Setup {
    Setup::new().setting("local-ca: true\nstate-dir: state")
}

fn is_local(gateway: &Gateway, host: &str) -> bool {
    let all = gateway.api("certificates")["certificates"].clone();
    let mut all = all.as_array().unwrap().iter();
    all.any(|it| it["hosts"][0] == host && it["issuer"].to_string().contains("Portcullis"))
}

#[test]
fn internal_names_use_the_local_ca_unless_an_account_lists_them() {
    let (ca, folder) = (ScriptedCa::start(), tempfile::tempdir().unwrap());
    let (accounts, roots) = (folder.path().join("accounts"), folder.path().join("roots"));
    let account = format!(
        "- {{domains: [corp.internal], email: a@example.com, directory: '{}', roots: {}}}",
        ca.directory(),
        roots.display()
    );
    std::fs::write(&accounts, account).unwrap();
    std::fs::write(&roots, ca.root_pem()).unwrap();

    let hosts = ["nas.internal", "nas.home.arpa", "nas.local", "*.a.internal"];
    let mut setup = with_local_ca().setting(&format!("acme-accounts: {}", accounts.display()));
    for host in hosts {
        setup = setup.ingress(&ingress(host));
    }
    let gateway = setup.ingress(&ingress("a.corp.internal")).start();

    ca.wait_until_served(&gateway, "a.corp.internal", 0);
    for host in hosts {
        assert!(is_local(&gateway, host), "{host}");
    }
    assert_eq!(ca.state.lock().unwrap().replaces.len(), 1);
}

#[test]
fn the_local_ca_stands_in_until_a_private_ca_certifies_the_name() {
    let ca = ScriptedCa::start();
    ca.state.lock().unwrap().errors = vec![("/new-order", 400, "rejectedIdentifier"); 20];
    let setup = with_local_ca().setting(&ca.settings());
    let gateway = setup.ingress(&ingress("nas.internal")).start();
    eventually("the local CA", || is_local(&gateway, "nas.internal"));
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert!(diagnostics.contains("uses the local CA"), "{diagnostics}");

    gateway.restart();
    assert!(is_local(&gateway, "nas.internal"));

    ca.state.lock().unwrap().errors.clear();
    let output = super::names::renew(&gateway, "nas.internal");
    assert!(output.status.success(), "{output:?}");
    ca.wait_until_served(&gateway, "nas.internal", 0);
    let gateway = gateway.stop_and_start();
    assert!(!is_local(&gateway, "nas.internal"));
}
