//! No renewal takes a site down: every certificate source with every bad replacement, while the
//! gateway runs, after a restart, after a crash, and after a stop and start. A verifying client
//! checks the result.

mod advice;
mod backends;
mod bad_night;
mod chains;
mod consent;
mod damage;
mod good_certificates;
mod histories;
mod issuers;
mod lost_successes;
mod moves;
mod new_replicas;
mod repairs;
pub mod sites;
mod undo;
mod verification;
mod withdrawals;

use std::fs;
use std::os::unix::fs::PermissionsExt;

use portcullis_base::clock::now;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use crate::fixtures::gateway::Gateway;
use sites::{Pki, SOURCES, Source, leaf_of, through_interruptions, verified};

const DAY: i64 = 24 * 3600;
const NOT_KEPT: &str = "portcullis_certificate_not_kept";
const REJECTED: &str = "portcullis_certificate_rejected";
const HELD: &str = "state/held-certificates.json";

/// Gives each source a good certificate, and then the result of `renewal` for its host.
fn renewed(
    pki: &Pki,
    settings: &str,
    renewal: impl Fn(&str) -> PemPair,
) -> (Gateway, [PemPair; 5], [PemPair; 5]) {
    let old = SOURCES.map(|source| pki.first.leaf(&[&source.host()]).issue());
    let gateway = sites::start(&old, settings);
    let new = SOURCES.map(|source| renewal(&source.host()));
    SOURCES
        .iter()
        .zip(&new)
        .for_each(|(source, pair)| source.write(&gateway.folder, pair));
    (gateway, old, new)
}

#[track_caller]
fn assert_serves(gateway: &Gateway, pki: &Pki, pairs: &[PemPair; 5], when: &str) {
    for (source, pair) in SOURCES.iter().zip(pairs) {
        assert!(
            verified(gateway, &pki.root.pem(), &source.host()) == Ok(leaf_of(pair)),
            "{source:?} {when}"
        );
    }
}

fn until_served(gateway: &Gateway, root: &Authority, pairs: &[PemPair; 5]) {
    for (source, pair) in SOURCES.iter().zip(pairs) {
        eventually(&format!("{source:?} is renewed"), || {
            let leaf = verified(gateway, &root.pem(), &source.host())?;
            (leaf == leaf_of(pair))
                .then_some(())
                .ok_or_else(|| "another certificate".to_owned())
        });
    }
}

fn has_keys(gateway: &Gateway) -> bool {
    fs::read_to_string(gateway.path(HELD)).is_ok_and(|text| text.contains("PRIVATE KEY"))
}

fn until_held(gateway: &Gateway, reason: &str) {
    eventually(reason, || {
        let text = gateway.admin("/metrics");
        let held: Vec<_> = text
            .lines()
            .filter(|it| it.starts_with("portcullis_certificate_held{"))
            .collect();
        // The folder keeps the last good version of an invalid certificate file.
        let is_expected = |it: &&&str| {
            it.contains(reason) || reason == "KeyMismatch" && it.contains("Unreadable")
        };
        let is_done = held.iter().filter(is_expected).count() == SOURCES.len();
        is_done
            .then_some(())
            .ok_or_else(|| format!("{held:#?}\n{:#}", gateway.api("diagnostics")))
    });
}

/// Waits until `metric` has series with `label` for exactly `count` Secrets.
#[track_caller]
fn until_series(gateway: &Gateway, metric: &str, label: &str, count: usize) {
    eventually(metric, || {
        let text = gateway.admin("/metrics");
        let all: Vec<_> = text
            .lines()
            .filter(|line| line.starts_with(&format!("{metric}{{")))
            .collect();
        let is_done = all.len() == count && all.iter().all(|line| line.contains(label));
        is_done
            .then_some(())
            .ok_or_else(|| format!("{all:#?}\n{:#}", gateway.api("problems")))
    });
}

/// Returns the messages of the diagnostics with this severity.
fn messages(gateway: &Gateway, severity: &str) -> Vec<String> {
    let answer = gateway.api("diagnostics");
    let all = answer["diagnostics"].as_array().unwrap().iter();
    all.filter(|diagnostic| diagnostic["severity"] == severity)
        .map(|diagnostic| diagnostic["message"].as_str().unwrap().to_owned())
        .collect()
}

fn assert_held(pki: &Pki, settings: &str, reason: &str, renewal: impl Fn(&str) -> PemPair) {
    let (gateway, old, _) = renewed(pki, settings, renewal);
    let gateway = through_interruptions(gateway, |gateway, when| {
        until_held(gateway, reason);
        assert_serves(gateway, pki, &old, when);
        until_series(gateway, NOT_KEPT, "", 0);
        let problems = gateway.api("problems").to_string();
        assert!(
            SOURCES
                .iter()
                .all(|source| problems.contains(&source.host())),
            "{when}: {problems}"
        );
    });
    assert_eq!(
        fs::metadata(gateway.path(HELD))
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o600
    );

    let good = SOURCES.map(|source| pki.second.leaf(&[&source.host()]).issue());
    SOURCES
        .iter()
        .zip(&good)
        .for_each(|(source, pair)| source.write(&gateway.folder, pair));
    until_served(&gateway, &pki.root, &good);
    eventually("the keys are deleted", || !has_keys(&gateway));
    eventually("no problem is left", || {
        gateway
            .reasons()
            .is_empty()
            .then_some(())
            .ok_or(format!("{:?}", gateway.reasons()))
    });
}

macro_rules! held {
    ($($name:ident: $settings:literal, $reason:literal, |$pki:ident, $host:ident| $renewal:expr;)+) => {$(
        #[test]
        fn $name() {
            let $pki = &Pki::new();
            assert_held($pki, $settings, $reason, |host| {
                let $host = &[host];
                $renewal
            });
        }
    )+};
}

held! {
    an_expired_renewal_is_held: "", "CandidateExpired", |pki, host| pki.first.leaf(host).valid(now() - 9 * DAY, now() - DAY).issue();
    an_older_certificate_on_its_last_day_is_held: "", "CertificateExpiring", |pki, host| {
        pki.first.leaf(host).valid(now() - 89 * DAY, now() + DAY / 2).issue()
    };
    an_early_renewal_is_held: "", "CandidateNotYetValid", |pki, host| pki.first.leaf(host).valid(now() + DAY, now() + 9 * DAY).issue();
    an_expired_intermediate_is_held: "", "CandidateExpired", |pki, host| {
        pki.root.intermediate_valid("old", now() - 9 * DAY, now() - DAY).leaf(host).issue()
    };
    another_name_is_held: "", "HostMismatch", |pki, _host| pki.first.leaf(&["other.example"]).issue();
    another_key_is_held: "", "KeyMismatch", |pki, host| {
        PemPair { key_pem: pki.first.leaf(host).issue().key_pem, ..pki.first.leaf(host).issue() }
    };
    a_client_certificate_is_held: "", "ServerAuthUsageMissing", |pki, host| pki.first.leaf(host).only_for_clients().issue();
    a_precertificate_is_held: "", "Precertificate", |pki, host| pki.first.leaf(host).precertificate().issue();
    a_staging_certificate_is_held: "", "StagingCertificate", |_pki, host| {
        Authority::new("(STAGING) root").intermediate("(STAGING) issuing").leaf(host).issue()
    };
    a_temporary_certificate_is_held: "", "TemporaryCertificate", |_pki, host| Authority::new("cert-manager.local").leaf(host).issue();
    a_public_certificate_without_its_chain_is_held: "", "IntermediateMissing", |pki, host| {
        pki.second.leaf(host).logged().issue().without_chain()
    };
    a_leaf_with_last_years_bundle_is_held: "", "IntermediateMissing", |pki, host| {
        PemPair { chain_pem: pki.first.pem() + &pki.root.pem(), ..pki.second.leaf(host).issue() }
    };
    a_lone_leaf_from_a_new_intermediate_is_held: "", "IntermediateMissing", |pki, host| {
        pki.second.leaf(host).issue().without_chain()
    };
    strictly_another_root_is_held: "strict-renewals: true", "RootChanged", |_pki, host| Authority::new("other").intermediate("new").leaf(host).issue();
    a_self_signed_certificate_is_held: "", "SelfSignedCertificate", |pki, host| {
        pki.first.leaf(host).self_signed()
    };
    strictly_another_key_type_is_held: "strict-renewals: true", "KeyTypeLost", |pki, host| {
        pki.first.leaf(host).algorithm(KeyPairAlgorithm::Ed25519).issue()
    };
}

fn crl_server(issuer: &Authority, serials: &[u64]) -> (Backend, String) {
    let list = issuer.revocation_list(serials);
    let server = Backend::answering(
        format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{list}",
            list.len()
        ),
        After::Close,
    );
    let url = format!("http://{}/1.crl", server.address());
    (server, url)
}

#[test]
fn a_revoked_renewal_is_held() {
    let pki = Pki::new();
    let (_server, url) = crl_server(&pki.first, &[7]);
    let renewal = |host: &str| pki.first.leaf(&[host]).serial(7).crl_urls(&[&url]).issue();
    assert_held(
        &pki,
        "ocsp-allowed-cidrs: [127.0.0.0/8]",
        "CandidateRevoked",
        renewal,
    );
}

#[test]
fn a_file_that_is_cut_off_keeps_its_certificate() {
    let pki = Pki::new();
    let old = SOURCES.map(|source| pki.first.leaf(&[&source.host()]).issue());
    let gateway = sites::start(&old, "secret-grace-period: 0s");
    for source in SOURCES {
        let (name, text) = source.file(&old[0]);
        gateway.write(&name, &(text[..40].to_owned() + "\n{"));
    }
    let gateway = through_interruptions(gateway, |gateway, when| {
        until_held(gateway, "Unreadable");
        assert_serves(gateway, &pki, &old, when);
    });
    SOURCES
        .iter()
        .zip(&old)
        .for_each(|(source, pair)| source.write(&gateway.folder, pair));
    eventually("the keys are deleted", || !has_keys(&gateway));
}

/// No invalid manifest is around here, which could contain any Secret.
#[test]
fn a_single_file_that_is_no_longer_recognized_keeps_its_certificate() {
    let pki = Pki::new();
    let old = SOURCES.map(|source| pki.first.leaf(&[&source.host()]).issue());
    let pair = &old[3];
    for damaged in ["", "junk", &pair.certificates_pem()] {
        let gateway = sites::start(&old, "secret-grace-period: 0s");
        gateway.write("file.pem", damaged);
        let gateway = through_interruptions(gateway, |gateway, when| {
            eventually(when, || has_keys(gateway));
            assert_serves(gateway, &pki, &old, when);
        });

        Source::File.write(&gateway.folder, pair);
        eventually("the key is deleted", || !has_keys(&gateway));
    }
}

#[test]
fn new_private_ca_is_served_with_a_warning_until_accepted() {
    let (pki, other) = (Pki::new(), Authority::new("other"));
    let (gateway, _, new) = renewed(&pki, "", |host| {
        other.intermediate("new").leaf(&[host]).serial(0xab).issue()
    });
    let warnings = |gateway: &Gateway| {
        gateway
            .reasons()
            .iter()
            .filter(|it| *it == "RootChanged")
            .count()
    };
    let gateway = through_interruptions(gateway, |gateway, when| {
        until_served(gateway, &other, &new);
        eventually(when, || warnings(gateway) == SOURCES.len());
    });
    assert!(has_keys(&gateway), "an undo needs the previous keys");
    gateway.apply("accept-certificates: [\"00:AB\"]");
    eventually("the warnings end", || warnings(&gateway) == 0);
    eventually("the keys are deleted", || !has_keys(&gateway));
}

#[test]
fn returning_to_the_previous_ca_is_not_a_root_change() {
    let (pki, other) = (Pki::new(), Authority::new("other"));
    let (gateway, old, new) = renewed(&pki, "", |host| {
        other.intermediate("new").leaf(&[host]).issue()
    });
    until_served(&gateway, &other, &new);
    SOURCES
        .iter()
        .zip(&old)
        .for_each(|(source, pair)| source.write(&gateway.folder, pair));
    until_served(&gateway, &pki.root, &old);
    eventually("no warning", || gateway.reasons().is_empty());
}

#[test]
fn the_operator_ends_a_hold_with_an_annotation_or_a_setting() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let (gateway, old, new) = renewed(&pki, "", |host| staging.leaf(&[host]).serial(0x1f).issue());
    until_held(&gateway, "StagingCertificate");
    assert!(
        gateway
            .api("diagnostics")
            .to_string()
            .contains(r#"portcullis.dev/accept-certificate: \"1f\""#)
    );
    let accepted = "namespace: default, annotations: {portcullis.dev/accept-certificate: 1f}";
    gateway.write(
        "ingress.yaml",
        &crate::fixtures::manifests::secret("ingress", &new[0])
            .replace("namespace: default", accepted),
    );
    eventually("the annotation", || {
        verified(&gateway, &staging.pem(), &Source::Ingress.host()).is_ok()
    });
    assert!(verified(&gateway, &pki.root.pem(), &Source::Listener.host()) == Ok(leaf_of(&old[1])));
    gateway.apply("accept-certificates: [1f]");
    until_served(&gateway, &staging, &new);
    eventually("no problem", || gateway.reasons().is_empty());
}

#[test]
fn keep_objects_false_writes_no_key_and_ends_holds_with_a_stop() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let (gateway, old, new) = renewed(&pki, "keep-objects: false", |host| {
        staging.leaf(&[host]).issue()
    });
    until_held(&gateway, "StagingCertificate");
    gateway.restart();
    assert_serves(&gateway, &pki, &old, "after a restart");
    assert!(!gateway.path(HELD).exists());
    until_series(&gateway, NOT_KEPT, "held", SOURCES.len());
    until_served(&gateway.stop_and_start(), &staging, &new);
}
