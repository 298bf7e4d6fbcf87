//! Renewals by ACME and by the local CA, for an Ingress and for a listener.

use std::fs;

use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use super::sites::{edge, ingress, listener, setup, through_interruptions, verified};
use crate::fixtures::gateway::Gateway;
use crate::tls::acme::scripted_ca::ScriptedCa;

const HOSTS: [&str; 2] = ["ingress.example", "listener.example"];

fn start(settings: &str) -> Gateway {
    setup(settings)
        .manifest(ingress(HOSTS[0], None) + &edge(&[listener(HOSTS[1], None)]))
        .start()
}

fn assert_held(gateway: Gateway, root: &str, old: &[Vec<u8>; 2], reason: &str) {
    through_interruptions(gateway, |gateway, when| {
        eventually(when, || {
            let text = gateway.admin("/metrics");
            let held = text
                .lines()
                .filter(|it| it.starts_with("portcullis_certificate_held{") && it.contains(reason));
            (held.count() == HOSTS.len())
                .then_some(())
                .ok_or_else(|| format!("{:?}", gateway.reasons()))
        });
        assert!(
            HOSTS.map(|host| verified(gateway, root, host).unwrap()) == *old,
            "{when}"
        );
    });
}

#[test]
fn bad_renewals_by_acme_are_held() {
    for (settings, issuer, reason) in [
        ("", "(STAGING) root", "StagingCertificate"),
        ("strict-renewals: true", "other", "RootChanged"),
    ] {
        let ca = ScriptedCa::start();
        let gateway = start(&format!("{}\n{settings}", ca.settings()));
        let old = HOSTS.map(|host| eventually(host, || verified(&gateway, &ca.root_pem(), host)));
        ca.state.lock().unwrap().issuer = Authority::new(issuer).intermediate("issuing");
        // The CA requests a renewal at each start.
        gateway.restart();
        assert_held(gateway, &ca.root_pem(), &old, reason);
    }
}

#[test]
fn strict_mode_holds_a_new_local_ca() {
    let gateway = start("local-ca: true\nstrict-renewals: true");
    let root = fs::read_to_string(gateway.path("state/local-ca/ca.crt")).unwrap();
    let old = HOSTS.map(|host| verified(&gateway, &root, host).unwrap());
    let other = start("local-ca: true");
    fs::rename(
        other.path("state/local-ca/ca.pem"),
        gateway.path("state/local-ca/ca.pem"),
    )
    .unwrap();
    assert_held(gateway, &root, &old, "RootChanged");
}

#[test]
fn log_names_the_new_local_ca_root_and_not_its_key() {
    let gateway = start("local-ca: true");
    let log = eventually("the line about the CA", || {
        Some(gateway.log()).filter(|log| log.contains("created a local CA"))
    });
    assert!(log.contains("local-ca/ca.crt"), "{log}");
    assert!(!log.contains("local-ca/ca.pem"), "{log}");
}
