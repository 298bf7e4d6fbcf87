//! ACME and the local CA in a gateway whose clock jumps. The CA and the clients keep the true time.

use std::fs;

use portcullis_base::clock::now;
use portcullis_testing::certificates::Authority;
use portcullis_testing::{eventually, faketime};
use serde_json::json;
use tempfile::NamedTempFile;

use super::{add, certificate, ingress, pebble, reported, setup};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::tls::gate::sites::verified;

const DAY: i64 = 24 * 3600;
const YEAR: i64 = 365 * DAY;

/// A gateway's wall clock. Its monotonic clock is unaffected, as with NTP.
struct Clock(NamedTempFile);

impl Clock {
    fn ahead_by(seconds: i64) -> Self {
        let clock = Self(NamedTempFile::new().unwrap());
        clock.set(seconds);
        clock
    }

    fn set(&self, seconds_ahead: i64) {
        faketime::set(self.0.path(), seconds_ahead);
    }

    fn install(&self, mut setup: Setup) -> Setup {
        for (name, value) in faketime::variables(self.0.path()) {
            setup = setup.variable(name, &value);
        }
        setup
    }
}

#[test]
#[ignore = "requires Pebble and faketime: cargo xtask test it"]
fn clock_jump_orders_and_deletes_nothing() {
    let clock = Clock::ahead_by(0);
    let mut pebble = pebble();
    let wildcard = Authority::new("other")
        .leaf(&["*.shop.example"])
        .valid(now() - DAY, now() + DAY)
        .issue();
    let gateway = clock
        .install(setup(&pebble))
        .secret("wildcard", &wildcard)
        .ingress(
            &Ingress::new("wildcard", "*.shop.example")
                .path("Prefix", "/", "web")
                .tls("wildcard"),
        )
        .ingress(&ingress("covered.shop.example"))
        .start();
    pebble.start(gateway.http, gateway.https, json!({}));
    let hosts = ["a.example", "deleted.example"];
    let before = hosts.map(|host| {
        add(&gateway, host);
        certificate(&gateway, host)
    });
    fs::remove_file(gateway.path("manifests/deleted.example.yaml")).unwrap();
    let state = || fs::read(gateway.path("state/acme/state")).unwrap();
    let stored = state();

    // Pebble's own TLS certificate is still valid at that time.
    clock.set(85 * DAY);
    reported(&gateway, "a.example: none is due by the CA's clock");
    gateway.restart();
    reported(
        &gateway,
        "covered.shop.example: none is due by the CA's clock",
    );

    clock.set(11 * YEAR);
    reported(&gateway, "TLS failed: the certificate has expired");
    gateway.restart();

    clock.set(0);
    eventually("the end of the problems", || {
        !gateway
            .reasons()
            .contains(&"CertificateNotIssued".to_owned())
    });
    assert!(state() == stored);
    add(&gateway, "deleted.example");
    add(&gateway, "new.example");
    certificate(&gateway, "new.example");
    assert_eq!(hosts.map(|host| certificate(&gateway, host)), before);
    assert_eq!(pebble.issued(), 3);
}

#[test]
#[ignore = "requires faketime: cargo xtask test it"]
fn local_ca_created_with_wrong_clock_works_afterwards() {
    let started = [60 - now().unix(), -100 * DAY, DAY / 4, 11 * YEAR].map(|offset| {
        let clock = Clock::ahead_by(offset);
        let gateway = clock.install(local_ca()).start();
        if offset < -YEAR {
            reported(&gateway, "is not valid yet: check the clock");
        }
        let authority = fs::read(gateway.path("state/local-ca/ca.pem")).unwrap();
        clock.set(0);
        (clock, gateway, authority)
    });

    for (_, gateway, authority) in &started {
        until_verified(gateway, "a.test");
        assert!(fs::read(gateway.path("state/local-ca/ca.pem")).unwrap() == *authority);
    }
}

#[test]
#[ignore = "requires faketime: cargo xtask test it"]
fn clock_jump_replaces_only_misdated_local_certificates() {
    let started = [60 - now().unix(), 11 * YEAR].map(|offset| {
        let clock = Clock::ahead_by(0);
        let gateway = clock.install(local_ca()).start();
        let before = until_verified(&gateway, "a.test");
        clock.set(offset);
        (clock, gateway, before)
    });

    for (clock, gateway, _) in &started {
        reported(gateway, "check the clock first");
        gateway.until_applied(|| add(gateway, "b.test"));
        clock.set(0);
    }
    for (_, gateway, before) in &started {
        until_verified(gateway, "b.test");
        assert_eq!(until_verified(gateway, "a.test"), *before);
    }
}

fn local_ca() -> Setup {
    Setup::new()
        .setting("local-ca: true\nstate-dir: state")
        .ingress(&ingress("a.test"))
}

fn until_verified(gateway: &Gateway, host: &str) -> Vec<u8> {
    eventually(host, || {
        let root = fs::read_to_string(gateway.path("state/local-ca/ca.crt"));
        verified(gateway, &root.map_err(|error| error.to_string())?, host)
    })
}
