//! A renewal from a root that no client trusts, and an operator who tries everything else before
//! `portcullis certs undo`. The gateway has no `state-dir`, like the one in the README.

use std::fs;

use fastrand::Rng;
use portcullis_base::clock::now;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;

use super::histories::seeds;
use super::sites::{self, Pki, SOURCES, Source, ingress, leaf_of, through_interruptions, verified};
use super::undo::renew;
use super::{DAY, assert_serves, until_held, until_served};
use crate::cli::explain::run_against;
use crate::fixtures::gateway::Gateway;
use crate::tls::acme::scripted_ca::ScriptedCa;

#[derive(Clone, Copy, Debug)]
enum Reflex {
    Restart,
    Stop,
    Crash,
    /// Deletes the Secrets and the file, and creates them again.
    Recreate,
    /// Like `Recreate`, but the issuer answers the deletion with a new certificate.
    DeleteAndRenew,
    RecreateWhileStopped,
    RenewAgain,
    RenewFromThirdRoot,
}

const REFLEXES: [Reflex; 8] = [
    Reflex::Restart,
    Reflex::Stop,
    Reflex::Crash,
    Reflex::Recreate,
    Reflex::DeleteAndRenew,
    Reflex::RecreateWhileStopped,
    Reflex::RenewAgain,
    Reflex::RenewFromThirdRoot,
];

fn start(pki: &Pki) -> (Gateway, [PemPair; 5]) {
    let first = SOURCES.map(|source| pki.first.leaf(&[&source.host()]).serial(0xa).issue());
    let setup = sites::with_all_sources(&first, "").without_setting("state-dir");
    (setup.start(), first)
}

fn delete_all(gateway: &Gateway, pairs: &[PemPair; 5]) {
    for (source, pair) in SOURCES.iter().zip(pairs) {
        let (name, _) = source.file(pair);
        fs::remove_file(gateway.path(&format!("manifests/{name}"))).unwrap();
    }
}

fn write_all(gateway: &Gateway, pairs: &[PemPair; 5]) {
    for (source, pair) in SOURCES.iter().zip(pairs) {
        source.write(&gateway.folder, pair);
    }
}

/// Runs `portcullis certs VERB HOST`, which must succeed, and returns what it prints.
#[track_caller]
fn decide(gateway: &Gateway, verb: &str, host: &str) -> String {
    let (code, out, error) = run_against(gateway, &["certs", verb, host]);
    assert_eq!(code, 0, "certs {verb} {host}: {error}");
    out
}

#[track_caller]
fn assert_cannot_undo(gateway: &Gateway, host: &str, why: &str) {
    let (code, _, error) = run_against(gateway, &["certs", "undo", host]);
    assert!(code == 1 && error.contains(why), "{host}: {code} {error}");
}

fn survive(reflexes: &[Reflex]) {
    println!("{reflexes:?}");
    let (old, new, third) = (Pki::new(), Pki::new(), Pki::new());
    let (mut gateway, first) = start(&old);
    let mut current = renew(&gateway, &new.first, 0xb);
    until_served(&gateway, &new.root, &current);

    for (serial, reflex) in (0xc..).zip(reflexes) {
        match reflex {
            Reflex::Restart => gateway.restart(),
            Reflex::Stop => gateway = gateway.stop_and_start(),
            Reflex::Crash => gateway.crash(),
            Reflex::Recreate => {
                gateway.until_applied(|| delete_all(&gateway, &current));
                gateway.until_applied(|| write_all(&gateway, &current));
            }
            Reflex::DeleteAndRenew => {
                gateway.until_applied(|| delete_all(&gateway, &current));
                current = renew(&gateway, &new.first, serial);
            }
            Reflex::RecreateWhileStopped => {
                gateway = gateway.stop_and_start_after(|stopped| delete_all(stopped, &current));
                gateway.until_applied(|| write_all(&gateway, &current));
            }
            Reflex::RenewAgain => current = renew(&gateway, &new.second, serial),
            Reflex::RenewFromThirdRoot => current = renew(&gateway, &third.first, serial),
        }

        // A few clients accept anything, as a probe does.
        for (source, pair) in SOURCES.iter().zip(&current) {
            eventually("the latest renewal", || {
                let client = Client::try_tls(gateway.https, Some(&source.host()), &[]);
                client.is_ok_and(|client| *client.wire.certificate() == *leaf_of(pair))
            });
        }
    }

    for source in SOURCES {
        let printed = decide(&gateway, "undo", &source.host());
        assert!(
            printed.contains("gets serial 0a of"),
            "{source:?}: {printed}"
        );
    }
    assert_serves(&gateway, &old, &first, "right after the command");
    assert_serves(
        &gateway.stop_and_start(),
        &old,
        &first,
        "after another stop",
    );
}

#[test]
fn undo_survives_every_reflex_in_any_order() {
    for seed in seeds(2) {
        let mut reflexes = REFLEXES;
        Rng::with_seed(seed).shuffle(&mut reflexes);
        survive(&reflexes);
    }
}

#[test]
fn an_undo_can_be_repeated_and_taken_back() {
    let (old, new) = (Pki::new(), Pki::new());
    let (gateway, first) = start(&old);
    assert_cannot_undo(&gateway, "file.example", "has no previous certificate");
    assert_cannot_undo(&gateway, "typo.example", "no certificate for this name");

    let second = renew(&gateway, &new.first, 0xb);
    until_served(&gateway, &new.root, &second);
    for source in SOURCES.iter().chain(&SOURCES) {
        decide(&gateway, "undo", &source.host());
    }
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert_serves(gateway, &old, &first, when)
    });

    for source in SOURCES {
        assert!(decide(&gateway, "accept", &source.host()).contains("gets serial 0b of"));
    }
    assert_serves(&gateway, &new, &second, "after accept");
}

#[test]
fn accept_releases_a_hold_and_gives_up_the_way_back() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let (gateway, _) = start(&pki);
    let held = renew(&gateway, &staging, 0xb);
    until_held(&gateway, "StagingCertificate");
    assert_cannot_undo(&gateway, "file.example", "holds it already");
    assert!(
        run_against(&gateway, &["problems"])
            .1
            .contains("portcullis certs accept file.example")
    );

    for (source, pair) in SOURCES.iter().zip(&held) {
        decide(&gateway, "accept", &source.host());
        assert!(verified(&gateway, &staging.pem(), &source.host()) == Ok(leaf_of(pair)));
        assert_cannot_undo(&gateway, &source.host(), "has no previous certificate");
    }
    eventually("no problem", || gateway.reasons().is_empty());
}

#[test]
fn both_commands_cover_each_key_type_of_a_host() {
    const HOST: &str = "shop.example";
    let (old, new) = (Pki::new(), Pki::new());
    let write = |gateway: &Gateway, pki: &Pki, serial| {
        for algorithm in [KeyPairAlgorithm::EcdsaP256, KeyPairAlgorithm::Rsa] {
            let pair = pki
                .first
                .leaf(&[HOST])
                .algorithm(algorithm)
                .serial(serial)
                .issue();
            let file = format!("{algorithm:?}.pem");
            gateway
                .until_applied(|| gateway.write(&file, &(pair.certificates_pem() + &pair.key_pem)));
        }
    };
    let gateway = sites::setup("").manifest(ingress(HOST, None)).start();
    write(&gateway, &old, 0xa);
    write(&gateway, &new, 0xb);

    assert_eq!(
        decide(&gateway, "undo", HOST).matches("serial 0a").count(),
        2
    );
    assert_eq!(
        decide(&gateway, "accept", HOST)
            .matches("serial 0b")
            .count(),
        2
    );
    assert_cannot_undo(&gateway, HOST, "has no previous certificate");

    // The answer to a leaked key has no warning.
    write(&gateway, &new, 0xc);
    decide(&gateway, "accept", HOST);
    assert_cannot_undo(&gateway, HOST, "has no previous certificate");
}

#[test]
fn accept_does_not_release_what_no_client_takes() {
    let pki = Pki::new();
    let (gateway, first) = start(&pki);
    let expired = pki
        .first
        .leaf(&["ingress.example"])
        .valid(now() - 9 * DAY, now() - DAY);
    gateway.until_applied(|| Source::Ingress.write(&gateway.folder, &expired.issue()));

    let (code, _, error) = run_against(&gateway, &["certs", "accept", "ingress.example"]);
    assert!(code == 1 && error.contains("expired"), "{error}");
    assert_serves(&gateway, &pki, &first, "after the refusal");
}

#[test]
fn an_issued_certificate_is_undone_after_a_stop() {
    const HOST: &str = "ingress.example";
    let ca = ScriptedCa::start();
    let gateway = sites::setup(&ca.settings())
        .manifest(ingress(HOST, None))
        .start();
    let root = ca.root_pem();
    let first = eventually(HOST, || verified(&gateway, &root, HOST));

    // The CA requests one renewal. A second request would be the host's worst problem, and hide
    // the advice.
    ca.state.lock().unwrap().script = Box::new(|path, orders, (_, body)| {
        if path.starts_with("/ari") && orders >= 2 {
            *body = body.replace("2020", "2120");
        }
    });
    ca.state.lock().unwrap().issuer = Authority::new("other").intermediate("issuing");
    gateway.restart();
    eventually("the renewal", || verified(&gateway, &root, HOST).is_err());
    let gateway = gateway.stop_and_start();
    eventually("the advice", || {
        let (_, text, _) = run_against(&gateway, &["problems"]);
        text.contains("portcullis certs undo ingress.example")
            .then_some(())
            .ok_or(text)
    });

    decide(&gateway, "undo", HOST);
    through_interruptions(gateway, |gateway, when| {
        assert!(
            verified(gateway, &root, HOST).as_ref() == Ok(&first),
            "{when}"
        );
    });
}
