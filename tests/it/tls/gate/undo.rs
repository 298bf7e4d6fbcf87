//! An operator undoes a renewal that the gate could not fault, with every source of certificates.

use std::fs;

use portcullis_base::clock::now;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::sites::{self, Pki, SOURCES, Source, ingress, leaf_of, through_interruptions, verified};
use super::{DAY, assert_serves, has_keys, messages, until_held, until_served};
use crate::cli::explain::run_against;
use crate::fixtures::gateway::Gateway;
use crate::fixtures::manifests::secret;

const HOST: &str = "ingress.example";
const REJECT: &str = "portcullis.dev/reject-certificate";

/// Gives each source a certificate from `ca`, and waits until the gateway has read them.
pub fn renew(gateway: &Gateway, ca: &Authority, serial: u64) -> [PemPair; 5] {
    let pairs = SOURCES.map(|source| ca.leaf(&[&source.host()]).serial(serial).issue());
    for (source, pair) in SOURCES.iter().zip(&pairs) {
        gateway.until_applied(|| source.write(&gateway.folder, pair));
    }
    pairs
}

/// Returns a gateway that has moved from `old` to serial 0xb of `new`, and the first certificates.
fn rotated(old: &Pki, new: &Pki) -> (Gateway, [PemPair; 5]) {
    let first = SOURCES.map(|source| old.first.leaf(&[&source.host()]).serial(0xa).issue());
    let gateway = sites::start(&first, "");
    until_served(&gateway, &new.root, &renew(&gateway, &new.first, 0xb));
    (gateway, first)
}

/// Writes the Secret of [`HOST`], with `annotation` in its metadata.
fn write(gateway: &Gateway, pair: &PemPair, annotation: &str) {
    let metadata = format!("namespace: default, annotations: {{{annotation}}}");
    let manifest = secret("ingress", pair).replace("namespace: default", &metadata);
    gateway.until_applied(|| gateway.write("ingress.yaml", &manifest));
}

fn start(pair: &PemPair, settings: &str) -> Gateway {
    let setup = sites::setup(settings).manifest(ingress(HOST, Some("ingress")));
    setup
        .named("ingress.yaml", &secret("ingress", pair))
        .start()
}

#[track_caller]
fn until_serves(gateway: &Gateway, pki: &Pki, pair: &PemPair, what: &str) {
    eventually(what, || {
        verified(gateway, &pki.root.pem(), HOST) == Ok(leaf_of(pair))
    });
}

#[track_caller]
fn until_reported_as_gone(gateway: &Gateway) {
    eventually("the reason", || {
        let errors = messages(gateway, "error").concat();
        errors.contains("is still served: this replica has no previous one")
    });
}

/// Fails handshakes as a client that trusts `pki`, until `problems` prints `advice`.
fn until_advised(gateway: &Gateway, pki: &Pki, source: Source, advice: &str) {
    eventually(advice, || {
        assert!(verified(gateway, &pki.root.pem(), &source.host()).is_err());
        let (_, text, _) = run_against(gateway, &["problems"]);
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        text.contains(advice).then_some(()).ok_or(text)
    });
}

#[test]
fn the_setting_brings_back_each_predecessor_and_holds_it() {
    let (old, new) = (Pki::new(), Pki::new());
    let (gateway, first) = rotated(&old, &new);
    gateway.restart();

    gateway.apply("reject-certificates: [0b]");
    let gateway = through_interruptions(gateway, |gateway, when| {
        until_held(gateway, "RenewalRejected");
        assert_serves(gateway, &old, &first, when);
    });

    gateway.apply("reject-certificates: []");
    for source in SOURCES {
        eventually("the renewal returns", || {
            verified(&gateway, &new.root.pem(), &source.host())
        });
    }
    gateway.apply("accept-certificates: [0b]");
    eventually("the keys are deleted", || !has_keys(&gateway));
}

#[test]
fn renewals_from_the_rejected_root_stay_held_and_others_end_the_hold() {
    let (old, new, third) = (Pki::new(), Pki::new(), Pki::new());
    for next in [&old, &third] {
        let (gateway, first) = rotated(&old, &new);
        gateway.apply("reject-certificates: [0b]");
        until_held(&gateway, "RenewalRejected");

        let gateway = gateway.stop_and_start();
        renew(&gateway, &new.second, 0xc);
        let gateway = through_interruptions(gateway, |gateway, when| {
            until_held(gateway, "RenewalRejected");
            assert_serves(gateway, &old, &first, when);
        });

        until_served(&gateway, &next.root, &renew(&gateway, &next.second, 0xd));
        let is_new_root = std::ptr::eq(next, &third);
        eventually("only a warning keeps the keys", || {
            has_keys(&gateway) == is_new_root
        });

        // The rejected root is forgotten with the hold, although the setting stands.
        until_served(&gateway, &new.root, &renew(&gateway, &new.first, 0xe));
    }
}

#[test]
fn a_rejection_reaches_back_past_further_renewals() {
    let (old, new) = (Pki::new(), Pki::new());
    let (gateway, first) = rotated(&old, &new);
    until_served(&gateway, &new.root, &renew(&gateway, &new.first, 0xc));

    gateway.apply("reject-certificates: [0b]");
    until_served(&gateway, &old.root, &first);
}

#[test]
fn rejecting_one_renewal_of_the_same_ca_holds_no_other() {
    let pki = Pki::new();
    let [first, second, third] =
        [1, 2, 3].map(|serial| pki.first.leaf(&[HOST]).serial(serial).issue());
    let gateway = start(&first, "");
    write(&gateway, &second, "");
    until_serves(&gateway, &pki, &second, "the renewal");

    write(&gateway, &second, &format!("{REJECT}: '02'"));
    until_serves(&gateway, &pki, &first, "the undo");
    for edited in ["02 1f", "02,oops", "O2"] {
        write(&gateway, &second, &format!("{REJECT}: '{edited}'"));
        let served = verified(&gateway, &pki.root.pem(), HOST);
        assert!(served == Ok(leaf_of(&first)), "{edited}");
    }

    write(&gateway, &third, &format!("{REJECT}: '02'"));
    until_serves(&gateway, &pki, &third, "the next renewal");
    eventually("only the leftover annotation", || {
        gateway.reasons() == ["RejectionUnmatched"]
    });
}

#[test]
fn a_rejection_is_the_consent_to_leave_a_public_ca() {
    let (company, public) = (Pki::new(), Pki::new());
    let own = company.first.leaf(&[HOST]).issue();
    let gateway = sites::setup("")
        .manifest(ingress(HOST, Some("ingress")))
        .named("ingress.yaml", &secret("ingress", &own))
        .trusting(&public.root.pem())
        .start();
    let mistake = public.first.leaf(&[HOST]).serial(0xb).issue();
    write(&gateway, &mistake, "");
    until_serves(&gateway, &public, &mistake, "the public certificate");

    write(&gateway, &mistake, &format!("{REJECT}: b"));
    until_serves(&gateway, &company, &own, "the undo");
}

#[test]
fn a_forgotten_predecessor_never_returns() {
    let (old, new) = (Pki::new(), Pki::new());
    let first = old.first.leaf(&[HOST]).issue();
    let second = new.first.leaf(&[HOST]).serial(0xb).issue();
    let delete = |gateway: &Gateway| {
        let file = gateway.path("manifests/ingress.yaml");
        gateway.until_applied(|| fs::remove_file(&file).unwrap());
    };

    for (cause, settings) in [
        ("deleted before", "secret-grace-period: 0s"),
        ("deleted after", "secret-grace-period: 0s"),
        ("accepted", ""),
        ("stopped", "keep-objects: false"),
    ] {
        let mut gateway = start(&first, settings);
        if cause == "deleted before" {
            delete(&gateway);
        }
        write(&gateway, &second, "");
        until_serves(&gateway, &new, &second, cause);
        match cause {
            "deleted after" => delete(&gateway),
            "accepted" => write(&gateway, &second, "portcullis.dev/accept-certificate: b"),
            "stopped" => gateway = gateway.stop_and_start(),
            _ => {}
        }
        eventually(cause, || !has_keys(&gateway));

        write(&gateway, &second, &format!("{REJECT}: b"));
        until_reported_as_gone(&gateway);
        until_serves(&gateway, &new, &second, cause);
    }
}

#[test]
fn a_rejection_takes_the_digits_that_certs_shows_and_is_reported_if_it_matches_nothing() {
    let (old, new) = (Pki::new(), Pki::new());
    let first = old.first.leaf(&[HOST]).issue();
    let second = new
        .first
        .leaf(&[HOST])
        .serial(0x1234_5678_9abc_def0)
        .issue();
    let gateway = start(&first, "");
    let is_reported = || gateway.reasons().contains(&"RejectionUnmatched".into());

    write(&gateway, &second, &format!("{REJECT}: '1234'"));
    eventually("the annotation is reported", is_reported);
    write(&gateway, &second, "");
    eventually("the report ends", || !is_reported());
    gateway.apply("reject-certificates: [ff]");
    eventually("the setting is reported", is_reported);
    until_serves(&gateway, &new, &second, "no undo");

    gateway.apply("reject-certificates: [123456789abc]");
    until_serves(&gateway, &old, &first, "the undo");
    eventually("the report ends", || !is_reported());
}

#[test]
fn a_predecessor_that_was_revoked_after_its_replacement_never_returns() {
    let (old, new) = (Pki::new(), Pki::new());
    let list = |serials: &[u64]| {
        let list = old.first.revocation_list(serials);
        format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{list}",
            list.len()
        )
    };
    let server = Backend::answering(list(&[0xa]), After::Close);
    let url = format!("http://{}/1.crl", server.address());
    let first = old
        .first
        .leaf(&[HOST])
        .serial(0xa)
        .crl_urls(&[&url])
        .issue();
    let second = new.first.leaf(&[HOST]).serial(0xb).issue();

    // The gateway learns of the revocation only after the renewal.
    let gateway = start(
        &first,
        "ocsp-allowed-cidrs: [127.0.0.0/8]\nenable-crl-checks: false",
    );
    write(&gateway, &second, "");
    until_serves(&gateway, &new, &second, "the renewal");
    gateway.apply("enable-crl-checks: true");

    write(&gateway, &second, &format!("{REJECT}: b"));
    eventually("the revocation", || {
        let served = verified(&gateway, &new.root.pem(), HOST);
        assert!(served == Ok(leaf_of(&second)), "the revoked key is back");
        messages(&gateway, "error")
            .concat()
            .contains("has no previous one")
    });
}

#[test]
fn without_a_predecessor_a_valid_wildcard_stands_in() {
    let (old, new) = (Pki::new(), Pki::new());
    let wildcard = old
        .first
        .leaf(&["*.shop.example"])
        .valid(now() - DAY, now() + 90 * DAY);
    let own = new.first.leaf(&["a.shop.example"]).serial(0xb).issue();
    let gateway = sites::setup("default-ssl-certificate: default/wide")
        .manifest(ingress("a.shop.example", Some("own")))
        .secret("wide", &wildcard.issue())
        .secret("own", &own)
        .start();

    gateway.apply("reject-certificates: [0b]");
    eventually("the wildcard", || {
        verified(&gateway, &old.root.pem(), "a.shop.example")
    });
    eventually("the reason", || gateway.reasons() == ["RenewalRejected"]);
}

#[test]
fn problems_says_how_to_undo_or_that_it_is_too_late() {
    let (old, new) = (Pki::new(), Pki::new());
    let first = SOURCES.map(|source| old.first.leaf(&[&source.host()]).serial(0xa).issue());
    let gateway = sites::start(&first, "");
    assert_serves(&gateway, &old, &first, "before the renewal");
    run_against(&gateway, &["problems"]);
    renew(&gateway, &new.first, 0xb);
    until_advised(
        &gateway,
        &old,
        Source::Ingress,
        &format!("{REJECT}: \"0b\""),
    );
    until_advised(&gateway, &old, Source::File, "reject-certificates: \"0b\"");

    gateway.apply("accept-certificates: [0b]");
    until_advised(
        &gateway,
        &old,
        Source::Ingress,
        "no longer has the previous certificate",
    );
}

#[test]
fn the_advice_undoes_all_bad_renewals_at_once() {
    let (old, new, third) = (Pki::new(), Pki::new(), Pki::new());
    for next in [&new, &third] {
        let first = SOURCES.map(|source| old.first.leaf(&[&source.host()]).serial(0xa).issue());
        let gateway = sites::start(&first, "");
        assert_serves(&gateway, &old, &first, "before the renewal");
        run_against(&gateway, &["problems"]);

        // Clients of the file see both renewals, and those of the Ingress only the second.
        renew(&gateway, &new.first, 0xb);
        for _ in 0..10 {
            until_advised(&gateway, &old, Source::File, "reject-certificates: \"0b\"");
        }
        renew(&gateway, &next.second, 0xc);
        let setting = "reject-certificates: \"0b,0c\"";
        until_advised(&gateway, &old, Source::File, setting);
        let annotation = format!("{REJECT}: \"0b,0c\"");
        until_advised(&gateway, &old, Source::Ingress, &annotation);

        gateway.apply(setting);
        until_served(&gateway, &old.root, &first);
    }
}

#[test]
fn the_advice_keeps_a_renewal_that_clients_have_accepted() {
    let (old, new) = (Pki::new(), Pki::new());
    let (gateway, _) = rotated(&old, &new);
    for _ in 0..10 {
        assert!(verified(&gateway, &new.root.pem(), HOST).is_ok());
    }
    run_against(&gateway, &["problems"]);

    renew(&gateway, &new.first, 0xc);
    until_advised(
        &gateway,
        &old,
        Source::Ingress,
        &format!("{REJECT}: \"0c\""),
    );
}
