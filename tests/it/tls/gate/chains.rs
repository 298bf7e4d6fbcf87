//! Automatic completion of certificate chains.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::sites::{self, Pki, SOURCES, ingress, leaf_of, setup, through_interruptions, verified};
use super::{
    NOT_KEPT, assert_serves, has_keys, messages, renewed, until_held, until_series, until_served,
};
use crate::fixtures::manifests::secret;

#[test]
fn completes_from_the_previous_chain() {
    let pki = Pki::new();
    let (gateway, _, new) = renewed(&pki, "", |host| {
        pki.first.leaf(&[host]).issue().without_chain()
    });
    until_served(&gateway, &pki.root, &new);
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert_serves(gateway, &pki, &new, when);
        assert_eq!(gateway.reasons(), ["ChainCompleted"; 5], "{when}");
        until_series(gateway, NOT_KEPT, "", 0);
    });
    assert!(!has_keys(&gateway));
}

#[test]
fn completes_from_ca_crt_and_same_namespace_secrets_only() {
    let pki = Pki::new();
    let site = |host: &str, pair: &PemPair| secret(host, pair) + &ingress(host, Some(host));
    let bare = |host| site(host, &pki.first.leaf(&[host]).issue().without_chain());
    let bundle = (pki.root.pem() + &pki.first.pem()).replace('\n', "\\n");
    let manifests = [
        bare("early.example"),
        bare("own.example").replacen(
            "stringData:\n",
            &format!("stringData:\n  ca.crt: \"{bundle}\"\n"),
            1,
        ),
        bare("foreign.example").replace("namespace: default", "namespace: other"),
    ];
    let gateway = setup("").manifest(manifests.concat()).start();
    let results = ["early.example", "own.example", "foreign.example"]
        .map(|it| verified(&gateway, &pki.root.pem(), it));
    assert!(
        matches!(&results, [Ok(_), Ok(_), Err(error)] if error.contains("UnknownIssuer")),
        "{results:?}"
    );
}

#[test]
fn completes_from_a_file_added_later_next_to_the_leaf() {
    for name in [
        "chain.pem",
        "ca.crt",
        "ca_bundle.crt",
        "shop.ca-bundle",
        "intermediate.cer",
    ] {
        let pki = Pki::new();
        let pair = pki.first.leaf(&["shop.example"]).issue();
        let gateway = setup("")
            .named("cert.pem", &pair.leaf_pem)
            .named("key.pem", &pair.key_pem)
            .start();
        assert!(verified(&gateway, &pki.root.pem(), "shop.example").is_err());
        gateway.write(name, &pair.chain_pem);
        eventually(name, || verified(&gateway, &pki.root.pem(), "shop.example"));
        assert_eq!(gateway.reasons(), [""; 0], "{name}");

        std::fs::remove_file(gateway.path(&format!("manifests/{name}"))).unwrap();
        eventually("the chain depends on memory", || {
            gateway.reasons() == ["ChainCompleted"]
        });
    }
}

#[test]
fn completes_from_the_issuer_url_only_if_allowed() {
    let pki = Pki::new();
    let der = pki.second.der();
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", der.len());
    let server = Backend::answering([head.as_bytes(), &der].concat(), After::Close);
    let url = format!("http://{}/second.der", server.address());
    let renewal = |host: &str| {
        pki.second
            .leaf(&[host])
            .logged()
            .issuer_url(&url)
            .issue()
            .without_chain()
    };
    let (allowed, enabled) = (
        "ocsp-allowed-cidrs: [127.0.0.0/8]",
        "enable-ssl-chain-completion: true",
    );

    let (gateway, ..) = renewed(&pki, allowed, renewal);
    until_held(&gateway, "IntermediateMissing");
    let (gateway, old, new) = renewed(&pki, enabled, renewal);
    until_held(&gateway, "IntermediateMissing");
    eventually("the refusal", || {
        gateway
            .log()
            .contains("the address of the server is not public")
    });
    assert!(verified(&gateway, &pki.root.pem(), "ingress.example") == Ok(leaf_of(&old[0])));
    assert_eq!(server.connections(), 0);

    gateway.apply(allowed);
    until_served(&gateway, &pki.root, &new);
    assert_eq!(server.lines(), ["GET /second.der"]);
}

#[test]
fn chain_known_only_in_memory_is_an_error() {
    let pki = Pki::new();
    let (gateway, _, new) = renewed(&pki, "keep-objects: false", |host| {
        pki.first.leaf(&[host]).issue().without_chain()
    });
    until_served(&gateway, &pki.root, &new);
    until_series(&gateway, NOT_KEPT, "completed", SOURCES.len());
    let errors = messages(&gateway, "error");
    assert_eq!(errors.len(), SOURCES.len(), "{errors:#?}");
    assert!(
        errors
            .iter()
            .all(|message| message.contains("keep-objects is false"))
    );

    // With one whole chain in the namespace, a new replica can complete all others.
    let whole = pki.first.leaf(&["other.example"]).issue();
    gateway.write("other.yaml", &secret("other", &whole));
    until_series(&gateway, NOT_KEPT, "", 0);
    eventually("no problem", || gateway.reasons().is_empty());
    assert_serves(
        &gateway.stop_and_start(),
        &pki,
        &new,
        "after a stop and start",
    );
}

#[test]
fn a_private_chain_ends_at_the_root_in_its_ca_crt() {
    let (old_root, new_root) = (Authority::new("old root"), Authority::new("new root"));
    let issuing = new_root.intermediate("issuing");
    let cross_signed = old_root.cross_sign(&new_root, "new root");
    let mut first = issuing.leaf(&["a.example"]).issue();
    first.chain_pem += &cross_signed;
    let gateway = setup("")
        .named("tls.yaml", &secret("tls", &first))
        .manifest(ingress("a.example", Some("tls")))
        .start();
    assert_eq!(
        verified(&gateway, &old_root.pem(), "a.example"),
        Ok(leaf_of(&first))
    );

    let second = issuing.leaf(&["a.example"]).issue();
    let ca = format!("stringData:\n  ca.crt: {:?}\n", new_root.pem());
    gateway.write(
        "tls.yaml",
        &secret("tls", &second).replacen("stringData:\n", &ca, 1),
    );
    eventually("the renewal", || {
        verified(&gateway, &new_root.pem(), "a.example") == Ok(leaf_of(&second))
    });
    assert!(verified(&gateway, &old_root.pem(), "a.example").is_err());
    assert_eq!(gateway.reasons(), [""; 0]);
}

#[test]
fn a_public_chain_without_its_second_intermediate_is_held() {
    let root = Authority::with_public_name();
    let pki = Pki {
        first: root.intermediate("R13"),
        second: root.intermediate("Root YR").intermediate("YR1"),
        root,
    };
    super::assert_held(&pki, "", "IntermediateMissing", |host| PemPair {
        chain_pem: pki.second.pem(),
        ..pki.second.leaf(&[host]).logged().issue()
    });
}

#[test]
fn unlisted_public_root_needs_acceptance_or_system_trust() {
    let (known, newer) = (Authority::with_public_name(), Authority::new("Root Z"));
    let issuing = newer.intermediate("Z1");
    let pairs = |issuer: &Authority, serial| {
        SOURCES.map(|source| {
            issuer
                .leaf(&[&source.host()])
                .logged()
                .serial(serial)
                .issue()
        })
    };
    let renew = |gateway: &crate::fixtures::gateway::Gateway, serial| {
        let new = pairs(&issuing, serial);
        for (source, pair) in SOURCES.iter().zip(&new) {
            source.write(&gateway.folder, pair);
        }
        new
    };
    let old = pairs(&known.intermediate("R13"), 1);

    let gateway = sites::start(&old, "");
    let first = renew(&gateway, 2);
    until_held(&gateway, "IntermediateMissing");
    gateway.apply("accept-certificates: [\"02\"]");
    until_served(&gateway, &newer, &first);
    until_served(&gateway, &newer, &renew(&gateway, 3));
    assert_eq!(messages(&gateway, "error"), [""; 0]);
    assert_eq!(gateway.reasons(), ["IntermediateMissing"; 5]);

    let roots = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&roots, newer.pem()).unwrap();
    let gateway = sites::with_all_sources(&old, "")
        .variable("SSL_CERT_FILE", roots.path().to_str().unwrap())
        .start();
    until_served(&gateway, &newer, &renew(&gateway, 4));
    assert_eq!(gateway.reasons(), [""; 0]);
}
