//! Revoked certificates: their Events, and their holds.

#[path = "../it/tls/ocsp/responder.rs"]
#[allow(dead_code)]
mod responder;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_base::clock::now;
use portcullis_certs::ocsp::testing::{Ca, Issued};
use portcullis_testing::eventually;

use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::holds::{stored, until_fallbacks};
use super::secrets::ingress;
use responder::{Responder, ResponderMode};

fn pem(der: &[u8]) -> String {
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        BASE64_STANDARD.encode(der)
    )
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn revoked_certificates_cause_an_event() {
    let plane = ControlPlane::shared();
    plane.namespace("ocsp");
    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, ResponderMode::Revoked, Duration::ZERO);
    let leaf = ca
        .leaf()
        .names(&["revoked.example.com"])
        .urls(&[&responder.url])
        .issue();
    responder.knows(&leaf);
    let encode = |text: String| BASE64_STANDARD.encode(text);
    plane.apply(&format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{ namespace: ocsp, name: tls }}\ntype: kubernetes.io/tls\n\
         data: {{ tls.crt: {}, tls.key: {} }}\n",
        encode(pem(&leaf.der) + &pem(&ca.der)),
        encode(leaf.key.serialize_pem()),
    ));
    plane.apply(&ingress("ocsp", "web", "revoked.example.com", "tls"));
    let settings = plane.path().join("ocsp.yaml");
    std::fs::write(&settings, "ocsp-allowed-cidrs: [127.0.0.0/8]\n").unwrap();
    let gateway = Gateway::start_in(
        &plane.kubeconfig(),
        "ocsp",
        &[&format!("--settings={}", settings.display())],
    );
    eventually("the revocation is not reported", || {
        match gateway.reasons("ocsp", "tls") {
            reasons if reasons.iter().any(|reason| reason == "CertificateRevoked") => Ok(()),
            reasons => Err(format!("{reasons:?}")),
        }
    });
    let objects = "items/*/involvedObject/kind items/*/involvedObject/name";
    plane.expect(
        "ocsp",
        "event",
        "?fieldSelector=reason=CertificateRevoked",
        objects,
        "Secret tls",
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_revoked_mounted_certificate_is_reported() {
    let plane = ControlPlane::shared();
    let namespace = "ocsp-mounted";
    plane.namespace(namespace);
    plane.apply(&ingress(namespace, "web", "revoked.example.com", "null"));

    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, ResponderMode::Revoked, Duration::ZERO);
    let leaf = ca
        .leaf()
        .names(&["*.example.com"])
        .urls(&[&responder.url])
        .issue();
    responder.knows(&leaf);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("site.pem");
    let text = pem(&leaf.der) + &pem(&ca.der) + &leaf.key.serialize_pem();
    std::fs::write(&file, text).unwrap();

    let settings = plane.path().join("ocsp-mounted.yaml");
    let text = format!(
        "ocsp-allowed-cidrs: [127.0.0.0/8]\ncertificate-folders: {}=*\n",
        folder.path().display()
    );
    std::fs::write(&settings, text).unwrap();
    let flag = format!("--settings={}", settings.display());
    let gateway = Gateway::start_in(&plane.kubeconfig(), namespace, &[&flag]);
    eventually("the revocation is not reported", || {
        let reasons = gateway.reasons("", file.to_str().unwrap());
        reasons.contains(&"CertificateRevoked".into())
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_revoked_renewal_stays_held_while_the_responder_is_down() {
    const HOST: &str = "shop.example";
    let plane = ControlPlane::shared();
    let namespace = "ocsp-hold";
    plane.namespace(namespace);
    plane.apply(&ingress(namespace, "web", HOST, "tls"));

    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, ResponderMode::Revoked, Duration::ZERO);
    let good = ca.leaf().names(&[HOST]).urls(&[]).issue();
    let revoked = ca.leaf().names(&[HOST]).urls(&[&responder.url]).issue();
    responder.knows(&revoked);
    let renew = |leaf: &Issued| {
        let secret = serde_json::json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": { "namespace": namespace, "name": "tls" },
            "data": {
                "tls.crt": BASE64_STANDARD.encode(pem(&leaf.der) + &pem(&ca.der)),
                "tls.key": BASE64_STANDARD.encode(leaf.key.serialize_pem()),
            },
        });
        plane.apply(&secret.to_string());
    };
    let settings = plane.path().join("ocsp-hold.yaml");
    std::fs::write(&settings, "ocsp-allowed-cidrs: [127.0.0.0/8]\n").unwrap();
    let flags = ["--settings", settings.to_str().unwrap()];
    let replica = || Gateway::start_in(&plane.kubeconfig(), namespace, &flags);

    renew(&good);
    let mut first = replica();
    renew(&revoked);
    until_fallbacks(&first, 1, true);
    eventually("the revocation is stored", || {
        stored(plane, namespace).contains(r#""kind":"revoked""#)
    });
    responder.behave(ResponderMode::Down);
    first.crash();

    // By the second request, the replica has handled the first one's failure.
    let before = responder.connections();
    let second = replica();
    eventually("two requests", || responder.connections() >= before + 2);
    assert_eq!(second.served(Some(HOST)), good.der);
    let reasons = second.reasons(namespace, "web");
    assert!(reasons.contains(&"CandidateRevoked".into()), "{reasons:?}");
    until_fallbacks(&second, 1, true);
}
