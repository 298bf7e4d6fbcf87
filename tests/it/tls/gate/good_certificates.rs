//! A certificate that clients accept is served, whatever lies beside it.

use portcullis_base::clock::now;
use portcullis_base::pem;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;

use super::sites::{Pki, ingress, leaf_of, setup, through_interruptions, verified};
use super::verification::secret;
use super::{DAY, messages};
use crate::fixtures::gateway::Gateway;

const HOST: &str = "shop.example";

fn serves(gateway: &Gateway, pair: &PemPair) -> bool {
    *gateway.tls_client(HOST).wire.certificate() == *leaf_of(pair)
}

fn file(pair: &PemPair) -> String {
    pair.certificates_pem() + &pair.key_pem
}

#[test]
fn a_leftover_ca_crt_holds_only_a_chain_without_its_root() {
    let (old, new) = (Pki::new(), Pki::new());
    let with_old_ca = |pair: &PemPair| secret("tls", pair, Some(&old.root.pem()));
    let first = old.first.leaf(&[HOST]).issue();
    let gateway = setup("")
        .manifest(ingress(HOST, Some("tls")))
        .named("tls.yaml", &with_old_ca(&first))
        .start();

    let mut moved = new.first.leaf(&[HOST]).issue();
    moved.chain_pem = new.first.pem();
    for held in [
        new.first.leaf(&[HOST]).self_signed(),
        moved.clone().without_chain(),
        moved.clone(),
    ] {
        gateway.until_applied(|| gateway.write("tls.yaml", &with_old_ca(&held)));
        assert!(serves(&gateway, &first));
    }

    moved.chain_pem += &new.root.pem();
    gateway.write("tls.yaml", &with_old_ca(&moved));
    eventually("the complete chain", || serves(&gateway, &moved));
}

#[test]
fn a_renewal_under_another_name_finds_the_key_of_its_predecessor() {
    let pki = Pki::new();
    let first = pki
        .first
        .leaf(&[HOST])
        .valid(now() - 80 * DAY, now() + 10 * DAY)
        .issue();
    let renewed = pki
        .first
        .leaf(&[HOST])
        .valid(now() - DAY, now() + 90 * DAY)
        .issue_for_key_of(&first);
    let gateway = setup("")
        .manifest(ingress(HOST, None))
        .named("shop.crt", &first.certificates_pem())
        .named("shop.key", &first.key_pem)
        .start();

    let key = rcgen::KeyPair::from_pem(&first.key_pem).unwrap();
    let mut placeholder = rcgen::CertificateParams::new([HOST.to_owned()]).unwrap();
    placeholder.not_before = time::OffsetDateTime::now_utc();
    gateway.write(
        "placeholder.crt",
        &placeholder.self_signed(&key).unwrap().pem(),
    );
    let gateway = gateway.stop_and_start();
    assert!(serves(&gateway, &first));

    gateway.write("shop-2027.crt", &renewed.certificates_pem());
    through_interruptions(gateway, |gateway, when| {
        eventually(when, || serves(gateway, &renewed))
    });
}

#[test]
fn a_file_with_a_name_and_an_address_serves_both() {
    let pair = Pki::new().first.leaf(&[HOST, "127.0.0.1"]).issue();
    let sites = |hosts: &str| format!("kind: Sites\nsites: {{{hosts}}}");
    let gateway = setup("")
        .named("sites.yaml", &sites("shop.example: 1"))
        .named("shop.pem", &file(&pair))
        .start();
    let serves_address = || *Client::tls(gateway.https, None).wire.certificate() == *leaf_of(&pair);
    assert!(serves(&gateway, &pair));
    assert!(
        !serves_address(),
        "an address without a site reveals no name"
    );

    gateway.write("sites.yaml", &sites("shop.example: 1, 127.0.0.1: 1"));
    eventually("the address", serves_address);
}

/// Replaces the signature algorithm, ECDSA with SHA-256, by that of a Merkle Tree Certificate.
fn with_merkle_proof(pair: PemPair) -> PemPair {
    let mut der = leaf_of(&pair);
    let found = memchr::memmem::find_iter(&der, b"\x2a\x86\x48\xce\x3d\x04\x03\x02");
    for at in found.collect::<Vec<_>>() {
        der[at..at + 8].copy_from_slice(b"\x2b\x06\x01\x05\x05\x07\x06\x43");
    }
    PemPair {
        leaf_pem: pem::encode("CERTIFICATE", &der),
        ..pair.without_chain()
    }
}

#[test]
fn a_key_type_never_outranks_trust() {
    let (public, company) = (Pki::new(), Authority::new("company"));
    let trusted = public
        .first
        .leaf(&[HOST])
        .algorithm(KeyPairAlgorithm::EcdsaP384)
        .issue();
    let preferred_key = |ca: &Authority| {
        ca.leaf(&[HOST])
            .algorithm(KeyPairAlgorithm::EcdsaP256)
            .issue()
    };
    let start = |twin: &PemPair| {
        let files = setup("")
            .named("trusted.pem", &file(&trusted))
            .named("twin.pem", &file(twin));
        files
            .manifest(ingress(HOST, None))
            .trusting(&public.root.pem())
            .start()
    };

    for twin in [
        preferred_key(&company),
        with_merkle_proof(preferred_key(&public.first)),
    ] {
        let gateway = start(&twin);
        assert!(verified(&gateway, &public.root.pem(), HOST) == Ok(leaf_of(&trusted)));
        let findings = [messages(&gateway, "warning"), messages(&gateway, "error")].concat();
        assert!(findings.concat().contains("twin.pem"), "{findings:?}");
    }

    let equally_trusted = preferred_key(&public.first);
    assert!(serves(&start(&equally_trusted), &equally_trusted));
}

#[test]
fn a_held_certificate_that_takes_over_at_expiry_is_a_problem() {
    let pki = Pki::new();
    let first = pki
        .first
        .leaf(&[HOST])
        .valid(now() - DAY, now() + 12)
        .issue();
    let placeholder = pki.first.leaf(&[HOST]).self_signed();
    let gateway = setup("")
        .manifest(ingress(HOST, Some("tls")))
        .named("tls.yaml", &secret("tls", &first, None))
        .start();

    gateway.write("tls.yaml", &secret("tls", &placeholder, None));
    eventually("the takeover", || serves(&gateway, &placeholder));
    eventually("the problem", || {
        gateway
            .api("problems")
            .to_string()
            .contains("SelfSignedCertificate")
    });
}
