//! CAs and revocation lists created with OpenSSL.

use std::process::Command;

use portcullis_base::clock::now;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::setup::{A, Edge, SERIAL, ca, client};

#[test]
fn supports_revocation_lists_without_extensions() {
    let (root, backend) = (Authority::new("root"), Backend::echo());
    let good = root
        .leaf(&[])
        .common_name("good")
        .serial(SERIAL + 1)
        .for_clients()
        .issue();
    let revoked = client(&root, "revoked");
    for version in [1, 2] {
        let lists = root.plain_revocation_list(&[SERIAL], version);
        let authorities = ca("ca", &root.pem(), Some(&lists));
        let edge = Edge::before(&backend)
            .manifest(authorities)
            .host(A, &[("secret", "ca")])
            .start();
        assert_eq!(
            edge.connect_as(A, &good).get(A, "/").status,
            200,
            "version {version}"
        );
        assert_eq!(
            edge.connect_as(A, &revoked).get(A, "/").status,
            400,
            "version {version}"
        );
        assert!(!edge.reasons().contains(&"InvalidClientCa".to_owned()));
    }
}

#[test]
fn a_list_among_the_certificates_revokes_only_what_it_names() {
    let (root, backend) = (Authority::new("root"), Backend::echo());
    let issuing = root.intermediate("issuing");
    let (partner, revoked) = (client(&issuing, "partner"), client(&root, "revoked"));
    let (certificates, list) = (root.pem() + &issuing.pem(), root.revocation_list(&[SERIAL]));

    // As in nginx, `ca.crl` makes each CA need a list.
    let in_bundle = ca("ca", &(list.clone() + &certificates), None);
    for (secret, expected) in [
        (in_bundle, 200),
        (ca("ca", &certificates, Some(&list)), 400),
    ] {
        let plan = Edge::before(&backend).manifest(secret);
        let edge = plan
            .host(A, &[("secret", "ca"), ("verify-depth", "2")])
            .start();
        assert_eq!(edge.connect_as(A, &partner).get(A, "/").status, expected);
        assert_eq!(edge.connect_as(A, &revoked).get(A, "/").status, 400);
    }
}

#[test]
fn an_expired_list_among_the_certificates_rejects_the_clients_of_its_ca() {
    let (root, other, backend) = (
        Authority::new("root"),
        Authority::new("other"),
        Backend::echo(),
    );
    let expired = root.revocation_list_valid(&[], now() - 7200, now() - 3600);
    let edge = Edge::before(&backend)
        .authorities(&(root.pem() + &other.pem() + &expired))
        .host(A, &[("secret", "ca")])
        .start();
    let status = |authority| {
        edge.connect_as(A, &client(authority, "partner"))
            .get(A, "/")
            .status
    };
    assert_eq!([status(&root), status(&other)], [400, 200]);
}

#[test]
fn supports_name_constraints_for_email_addresses() {
    let (root, backend) = (Authority::new("root"), Backend::echo());
    // This is the DER encoding of `permitted;email:corp.example`.
    let constraint = [
        &[0x30, 18, 0xa0, 16, 0x30, 14, 0x81, 12][..],
        b"corp.example",
    ]
    .concat();
    let staff = root.constrained("staff", constraint);
    let client = |address| staff.leaf(&[]).email(address).for_clients().issue();
    let (bob, eve) = (client("bob@corp.example"), client("eve@evil.example"));
    for authority in [&root, &staff] {
        let edge = Edge::before(&backend)
            .authorities(&authority.pem())
            .host(A, &[("secret", "ca")])
            .start();
        assert_eq!(edge.connect_as(A, &bob).get(A, "/").status, 200);
        assert_eq!(edge.connect_as(A, &eve).get(A, "/").status, 400);
    }
}

#[test]
fn revoked_intermediate_is_reported_and_its_clients_logged() {
    let (root, backend) = (Authority::new("root"), Backend::echo());
    let issuing = root.intermediate_with_serial("issuing", 0x2a);
    let lists = root.revocation_list(&[0x2a]) + &issuing.revocation_list(&[]);
    let authorities = ca("ca", &(issuing.pem() + &root.pem()), Some(&lists));
    let edge = Edge::before(&backend)
        .manifest(authorities)
        .host(A, &[("secret", "ca")])
        .start();
    assert_eq!(
        edge.connect_as(A, &client(&issuing, "ann"))
            .get(A, "/")
            .status,
        400
    );
    assert_eq!(edge.reasons(), ["CaUnusable"]);
    let expected = [
        "client certificate failed verification",
        &format!("host=\"{A}\" address=127.0.0.1"),
        "CN=ann",
        "CN=issuing",
        "(serial 2a) is revoked",
    ];
    eventually("the log", || {
        edge.gateway
            .log()
            .lines()
            .any(|line| expected.iter().all(|it| line.contains(it)))
    });
}

#[test]
fn accepts_a_client_with_rsa_pss_key_and_ca_extensions() {
    let (folder, backend) = (tempfile::tempdir().unwrap(), Backend::echo());
    let create = |name: &str, issuer: &str| {
        let all = format!(
            "req -x509 -newkey rsa-pss -nodes -subj /CN={name} -keyout {name}.key -out {name} {issuer}"
        );
        assert!(
            Command::new("openssl")
                .args(all.split_whitespace())
                .current_dir(&folder)
                .output()
                .unwrap()
                .status
                .success()
        );
        [name.to_owned(), format!("{name}.key")]
            .map(|file| std::fs::read_to_string(folder.path().join(file)).unwrap())
    };
    let [root, _] = create("root", "");
    let [leaf_pem, key_pem] = create(
        "ann",
        "-CA root -CAkey root.key -addext certificatePolicies=critical,2.999.1",
    );
    let pair = PemPair {
        leaf_pem,
        key_pem,
        ..client(&Authority::new("unused"), "").without_chain()
    };
    let edge = Edge::before(&backend)
        .authorities(&root)
        .host(A, &[("secret", "ca")])
        .start();
    // With TLS 1.2, rustls does not offer the schemes for such keys.
    assert_eq!(
        ["1.2", "1.3"].map(|version| edge.curl(A, version, "--http1.1", Some(&pair))),
        [400, 200]
    );
}
