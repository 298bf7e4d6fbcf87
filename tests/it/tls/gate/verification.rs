//! A renewal is served if and only if OpenSSL verifies it with its predecessor's root.

use std::fs;
use std::process::Command;

use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use rcgen::{CertificateParams, KeyPair, KeyUsagePurpose};
use serde_json::json;
use time::{Duration, OffsetDateTime};

use super::damage::{self, Ca, Edit, Position};
use super::sites::{
    Pki, SOURCES, edge, ingress, leaf_of, listener, setup, through_interruptions, with_all_sources,
};
use super::{assert_serves, until_held, until_served};
use crate::fixtures::gateway::Gateway;

/// How the gateway can know the root.
#[derive(Clone, Copy, PartialEq)]
enum Root {
    OfMachine,
    InCaCrt,
    Unknown,
}

pub(super) fn secret(name: &str, pair: &PemPair, ca: Option<&str>) -> String {
    let mut data = json!({"tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem});
    if let Some(ca) = ca {
        data["ca.crt"] = ca.into();
    }
    format!("---\napiVersion: v1\nkind: Secret\nmetadata: {{name: {name}}}\nstringData: {data}\n")
}

fn openssl_verifies(root: &Ca, pair: &PemPair) -> bool {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("root"), root.pem()).unwrap();
    fs::write(folder.path().join("chain"), pair.certificates_pem()).unwrap();
    let arguments = "verify -purpose sslserver -trusted root -untrusted chain chain";
    Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(&folder)
        .output()
        .unwrap()
        .status
        .success()
}

fn serves(gateway: &Gateway, host: &str, pair: &PemPair) -> bool {
    gateway.tls_client(host).wire.certificate().to_vec() == leaf_of(pair)
}

fn assert_agrees_with_openssl(knowledge: Root) {
    let root = damage::root("root");
    let ca = (knowledge == Root::InCaCrt).then(|| root.pem());
    // Without the root, these look like a move to another CA.
    let needs_root = |edit: &_| {
        matches!(
            edit,
            (Edit::LeftOut, _) | (Edit::BadSignature, Position::Upper)
        )
    };
    let edits = damage::all_edits().filter(|edit| knowledge != Root::Unknown || !needs_root(edit));

    let [mut first, mut renewals, mut ingresses] = [const { String::new() }; 3];
    let mut listeners = Vec::new();
    let mut expected = Vec::new();
    let mut harmless = 0;
    for (number, edit) in edits.enumerate() {
        let domain = format!("case{number}.example");
        let [old, new] =
            [None, Some(edit)].map(|edit| damage::chain(&root, &format!("*.{domain}"), edit));
        first += &secret(&domain, &old, ca.as_deref());
        renewals += &secret(&domain, &new, ca.as_deref());
        ingresses += &ingress(&format!("ingress.{domain}"), Some(&domain));
        listeners.push(listener(&format!("listener.{domain}"), Some(&domain)));

        let is_harmless = openssl_verifies(&root, &new);
        harmless += usize::from(is_harmless);
        expected.push((edit, domain, if is_harmless { new } else { old }));
    }
    assert!((1..expected.len()).contains(&harmless));

    let mut setup = setup("")
        .manifest(ingresses + &edge(&listeners))
        .named("secrets.yaml", &first);
    if knowledge == Root::OfMachine {
        setup = setup.trusting(&root.pem());
    }
    let gateway = setup.start();
    gateway.write("secrets.yaml", &renewals);
    eventually("the renewals", || !gateway.reasons().is_empty());

    let assert_all = |gateway: &Gateway| {
        for (edit, domain, pair) in &expected {
            for object in ["ingress", "listener"] {
                assert!(
                    serves(gateway, &format!("{object}.{domain}"), pair),
                    "{edit:?} on the {object}"
                );
            }
        }
    };
    assert_all(&gateway);
    assert_all(&gateway.stop_and_start());
}

#[test]
fn renewals_are_verified_against_public_roots() {
    assert_agrees_with_openssl(Root::OfMachine);
}

#[test]
fn renewals_are_verified_against_their_ca_crt() {
    assert_agrees_with_openssl(Root::InCaCrt);
}

#[test]
fn renewals_are_verified_without_a_known_root() {
    assert_agrees_with_openssl(Root::Unknown);
}

/// RFC 8446, section 4.4.2.2 requires a key that may sign, and GnuTLS enforces that.
#[test]
fn a_key_that_may_not_sign_is_held() {
    let (root, host) = (damage::root("root"), "shop.example");
    let usages = [
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyAgreement,
    ];
    let [old, new] = usages.map(|usage| {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.key_usages = vec![usage];
        PemPair {
            leaf_pem: params.signed_by(&key, &root).unwrap().pem(),
            chain_pem: String::new(),
            key_pem: key.serialize_pem(),
        }
    });
    let gateway = setup("")
        .manifest(ingress(host, Some("tls")))
        .named("tls.yaml", &secret("tls", &old, None))
        .start();

    gateway.until_applied(|| gateway.write("tls.yaml", &secret("tls", &new, None)));
    assert!(serves(&gateway, host, &old));
    assert_eq!(gateway.reasons(), ["InvalidChain"]);
}

#[test]
fn losing_public_trust_is_held_until_the_operator_allows_it() {
    let (public, chart) = (Pki::new(), Authority::new("chart"));
    let old = SOURCES.map(|source| public.first.leaf(&[&source.host()]).issue());
    let mut gateway = with_all_sources(&old, "")
        .trusting(&public.root.pem())
        .start();

    for consent in ["accept-certificates: ['07']", "keep-public-trust: false"] {
        let made_up = SOURCES.map(|source| chart.leaf(&[&source.host()]).serial(7).issue());
        for (source, pair) in SOURCES.iter().zip(&made_up) {
            source.write(&gateway.folder, pair);
        }
        gateway = through_interruptions(gateway, |gateway, when| {
            until_held(gateway, "PublicTrustLost");
            assert_serves(gateway, &public, &old, when);
        });

        gateway.apply(consent);
        until_served(&gateway, &chart, &made_up);

        for (source, pair) in SOURCES.iter().zip(&old) {
            source.write(&gateway.folder, pair);
        }
        until_served(&gateway, &public.root, &old);
        gateway.apply("accept-certificates: []\nkeep-public-trust: true");
    }
}

#[test]
fn intended_changes_are_not_held() {
    const HOST: &str = "shop.example";
    let [first, second, clients, public, cdn] = [
        "first",
        "second",
        "clients",
        "public",
        "CloudFlare Origin SSL Certificate Authority",
    ]
    .map(Authority::new);
    let by = |ca: &Authority| ca.leaf(&[HOST]).issue();
    let self_signed = |serial| first.leaf(&[HOST]).serial(serial).self_signed();
    let original = by(&first);
    let gateway = setup("accept-certificates: ['07']")
        .trusting(&public.pem())
        .manifest(ingress(HOST, Some("tls")))
        .named("tls.yaml", &secret("tls", &original, Some(&first.pem())))
        .start();

    // A tool can write the chain first, and `ca.crt` later.
    let stepwise = by(&second);
    gateway.write("tls.yaml", &secret("tls", &stepwise, Some(&first.pem())));
    eventually("the first step", || gateway.reasons() == ["InvalidChain"]);

    for (change, pair, ca) in [
        ("the second step", stepwise, Some(&second)),
        ("a rollback", original, Some(&first)),
        ("a new key", by(&first), Some(&first)),
        ("a ca.crt for clients", by(&first), Some(&clients)),
        ("another private CA", by(&second), Some(&clients)),
        ("an accepted self-signed certificate", self_signed(7), None),
        ("another one", self_signed(8), None),
        ("a public CA", by(&public), None),
        (
            "another key type",
            public
                .leaf(&[HOST])
                .algorithm(KeyPairAlgorithm::Ed25519)
                .issue(),
            None,
        ),
        ("a CDN", by(&cdn), None),
    ] {
        gateway.write(
            "tls.yaml",
            &secret("tls", &pair, ca.map(Authority::pem).as_deref()),
        );
        eventually(change, || serves(&gateway, HOST, &pair));
    }
    eventually("no warning for the CDN", || gateway.reasons().is_empty());
}

#[test]
fn an_expired_cross_signature_of_a_known_root_is_ignored() {
    const HOST: &str = "shop.example";
    let (root, older) = (damage::root("root"), damage::root("older root"));
    let mut cross = damage::ca_params("root");
    cross.not_after = OffsetDateTime::now_utc() - Duration::DAY;
    let cross = cross.signed_by(root.key(), &older).unwrap();

    let [old, mut new] = [(); 2].map(|()| damage::chain(&root, HOST, None));
    new.chain_pem += &(cross.pem() + &older.pem());
    assert!(openssl_verifies(&root, &new));

    for knowledge in [Root::OfMachine, Root::InCaCrt] {
        let ca = (knowledge == Root::InCaCrt).then(|| root.pem());
        let mut setup = setup("")
            .manifest(ingress(HOST, Some("tls")))
            .named("tls.yaml", &secret("tls", &old, ca.as_deref()));
        if knowledge == Root::OfMachine {
            setup = setup.trusting(&root.pem());
        }

        let gateway = setup.start();
        gateway.write("tls.yaml", &secret("tls", &new, ca.as_deref()));
        eventually("the renewal", || serves(&gateway, HOST, &new));
    }
}

#[test]
fn root_expiring_before_its_leaf_is_reported_until_renewed() {
    const METRIC: &str = "portcullis_certificate_intermediate_expire_time_seconds{";
    let root = damage::root("root");
    let mut ending = damage::ca_params("root");
    ending.not_after = OffsetDateTime::now_utc() + Duration::DAY;
    let ending = ending.self_signed(root.key()).unwrap().pem();
    let pair = damage::chain(&root, "shop.example", None);
    let with_root = PemPair {
        chain_pem: pair.chain_pem.clone() + &ending,
        ..pair.clone()
    };
    let gateway = setup("")
        .manifest(ingress("shop.example", Some("tls")))
        .start();

    for manifest in [
        secret("tls", &pair, Some(&ending)),
        secret("tls", &with_root, None),
    ] {
        gateway.write("tls.yaml", &manifest);
        eventually("the warning", || {
            gateway.reasons() == ["RootExpiring"] && gateway.admin("/metrics").contains(METRIC)
        });
        gateway.write("tls.yaml", &secret("tls", &pair, Some(&root.pem())));
        eventually("its end", || {
            gateway.reasons().is_empty() && !gateway.admin("/metrics").contains(METRIC)
        });
    }
}
