//! A gateway without a previous certificate serves the one it finds, and reports a bad one as
//! prominently as a gateway that holds it.

use portcullis_base::clock::now;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::sites::{self, Pki, SOURCES, edge, listener, setup, verified};
use super::{DAY, REJECTED, messages, renewed, until_held, until_series};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, secret};

/// A function that issues a certificate for some hosts.
type Renewal<'a> = &'a dyn Fn(&[&str]) -> PemPair;

fn start(pair: impl Fn(&[&str]) -> PemPair) -> Gateway {
    sites::start(&SOURCES.map(|source| pair(&[&source.host()])), "")
}

fn command(gateway: &Gateway, arguments: &[&str]) -> (Option<i32>, String) {
    let admin = gateway.admin.to_string();
    let output = portcullis()
        .args(arguments)
        .args(["--admin", &admin])
        .output()
        .unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn universally_rejected_certificate_has_error_and_metric() {
    let pki = Pki::new();
    let staging = Authority::new("(STAGING) root");
    let temporary = Authority::new("cert-manager.local");
    let cases: [(&str, Renewal<'_>); 6] = [
        ("StagingCertificate", &|host| staging.leaf(host).issue()),
        ("TemporaryCertificate", &|host| temporary.leaf(host).issue()),
        ("Precertificate", &|host| {
            pki.first.leaf(host).precertificate().issue()
        }),
        ("ServerAuthUsageMissing", &|host| {
            pki.first.leaf(host).only_for_clients().issue()
        }),
        ("IntermediateMissing", &|host| {
            pki.first.leaf(host).logged().issue().without_chain()
        }),
        ("CertificateExpired", &|host| {
            pki.first
                .leaf(host)
                .valid(now() - 9 * DAY, now() - DAY)
                .issue()
        }),
    ];

    for (reason, pair) in cases {
        let gateway = start(pair);
        until_series(&gateway, REJECTED, reason, SOURCES.len());
        assert_eq!(messages(&gateway, "error").len(), SOURCES.len(), "{reason}");
        for source in SOURCES {
            let url = format!("https://{}/", source.host());
            let (code, text) = command(&gateway, &["explain", &url]);
            assert_eq!(code, Some(1), "{reason}: {text}");
        }
    }
}

#[test]
fn a_secret_without_a_usable_certificate_has_the_same_metric() {
    let pki = Pki::new();
    let gateway = start(|host| PemPair {
        key_pem: pki.first.leaf(host).issue().key_pem,
        ..pki.first.leaf(host).issue()
    });

    // Nothing refers to the file, so only its own error names it.
    eventually("the series", || {
        let text = gateway.admin("/metrics");
        ["ingress", "listener", "listenerset", "default"]
            .iter()
            .all(|name| {
                let label = format!("secret_name=\"{name}\"");
                text.lines()
                    .any(|line| line.starts_with(REJECTED) && line.contains(&label))
            })
    });
}

#[test]
fn private_self_signed_and_accepted_are_not_errors() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let accepted = start(|host| staging.leaf(host).serial(0x1f).issue());
    until_series(&accepted, REJECTED, "", SOURCES.len());
    accepted.apply("accept-certificates: [1f]");

    let private = start(|host| pki.first.leaf(host).issue());
    let self_signed = start(|host| pki.first.leaf(host).self_signed());
    for gateway in [accepted, private, self_signed] {
        eventually("no problem", || {
            command(&gateway, &["problems", "--strict"]).0 == Some(0)
        });
        until_series(&gateway, REJECTED, "", 0);
    }
}

#[test]
fn certs_shows_each_hold_and_whether_it_is_stored() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    for (settings, outlook) in [("", "keeps it"), ("keep-objects: false", "would differ")] {
        let (gateway, ..) = renewed(&pki, settings, |host| staging.leaf(&[host]).issue());
        until_held(&gateway, "StagingCertificate");
        eventually(outlook, || {
            let (_, text) = command(&gateway, &["certs"]);
            let holds = text.lines().filter(|line| {
                line.contains("renewal held (StagingCertificate)") && line.ends_with(outlook)
            });
            (holds.count() == SOURCES.len())
                .then_some(())
                .ok_or(text.clone())
        });
    }
}

#[test]
fn strict_problems_fails_for_a_degraded_host() {
    let (pki, other) = (Pki::new(), Authority::new("other"));
    let (gateway, ..) = renewed(&pki, "", |host| other.leaf(&[host]).issue());
    eventually("a degraded host", || {
        command(&gateway, &["problems", "--strict"]).0 == Some(1)
    });
    assert_eq!(command(&gateway, &["problems"]).0, Some(0));
}

#[test]
fn rejected_certificate_yields_to_any_covering_one() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let host = "a.shop.example";
    let bad = secret("bad", &staging.leaf(&[host]).serial(0x1f).issue());
    let good = secret(
        "good",
        &pki.first
            .leaf(&[host, "*.shop.example"])
            .algorithm(KeyPairAlgorithm::Rsa)
            .issue(),
    );
    let site = |name| Ingress::new(name, host).path("Prefix", "/", "web");
    let with_bad = site("own").tls("bad").yaml();
    let both_keys = with_bad.replace(
        "tls: [",
        &format!("tls: [{{hosts: [{host}], secretName: good}}, "),
    );
    assert_ne!(both_keys, with_bad);

    for (case, settings, routes) in [
        ("another key type", "", both_keys),
        (
            "a younger Ingress",
            "",
            with_bad.clone() + &site("younger").tls("good").yaml(),
        ),
        (
            "a wildcard",
            "",
            with_bad.clone()
                + &Ingress::new("wild", "*.shop.example")
                    .path("Prefix", "/", "web")
                    .tls("good")
                    .yaml(),
        ),
        (
            "the default",
            "default-ssl-certificate: default/good",
            with_bad.clone(),
        ),
        (
            "a listener",
            "",
            edge(&[listener(host, Some("bad}, {name: good"))]),
        ),
    ] {
        let gateway = setup(settings)
            .manifest(bad.clone() + &good + &routes)
            .start();
        assert_eq!(
            verified(&gateway, &pki.root.pem(), host).map(drop),
            Ok(()),
            "{case}"
        );
        assert!(
            gateway.reasons().contains(&"StagingCertificate".into()),
            "{case}"
        );

        gateway.apply("accept-certificates: [1f]");
        eventually(case, || verified(&gateway, &staging.pem(), host));
    }
}
