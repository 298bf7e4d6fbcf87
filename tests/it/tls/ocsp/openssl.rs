//! OpenSSL as the responder, with direct and delegated signers, and as the client.

use portcullis_certs::ocsp::testing::{Ca, Issued};
use portcullis_testing::openssl::Responder;

use super::site::Plan;

/// Checks the staple with TLS 1.2 and 1.3, and that it is only sent if requested.
fn shows_good(ca: &Ca, responder: &Responder) {
    let leaf: Issued = ca
        .leaf()
        .serial(&Responder::SERIAL)
        .names(&["a.example"])
        .urls(&[responder.url()])
        .issue();
    let plan = Plan::new(&[]);
    plan.serve("a.example", &leaf, ca);
    let site = plan.start();
    site.until_state("a.example", "good");
    for version in ["-tls1_2", "-tls1_3"] {
        let shown = site.s_client("a.example", &[version, "-status"]);
        assert!(
            shown.contains("OCSP Response Status: successful"),
            "{version}: {shown}"
        );
        assert!(shown.contains("Cert Status: good"), "{version}: {shown}");
        assert!(
            shown.contains("Serial Number: 112233"),
            "{version}: {shown}"
        );
        // openssl would reject an unrequested extension.
        let shown = site.s_client("a.example", &[version]);
        assert!(
            shown.contains("SSL handshake has read"),
            "{version}: {shown}"
        );
        assert!(!shown.contains("OCSP"), "{version}: {shown}");
        assert!(
            shown.contains("Cipher is ") && !shown.contains("Cipher is (NONE)"),
            "{version}: {shown}"
        );
    }
}

#[test]
fn a_direct_signer() {
    let ca = Ca::new("issuer");
    let responder = Responder::start(&ca.der, &ca.der, &ca.key.serialize_pem());
    shows_good(&ca, &responder);
}

#[test]
fn a_delegated_signer() {
    let ca = Ca::new("issuer");
    let delegate = ca.delegate("responder").issue();
    let responder = Responder::start(&ca.der, &delegate.der, &delegate.key.serialize_pem());
    shows_good(&ca, &responder);
}
