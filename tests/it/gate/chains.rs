//! Chains complete themselves.

use portcullis::testing::backend::{After, Backend};
use portcullis::testing::certificates::PemPair;
use portcullis::testing::eventually;

use super::sites::{Pki, ingress, leaf_of, setup, through_interruptions, verified};
use super::{assert_serves, has_keys, renewed, until_held, until_served};
use crate::manifests::secret;

#[test]
fn from_the_previous_chain() {
    let pki = Pki::new();
    let (gateway, _, new) = renewed(&pki, "", |host| {
        pki.first.leaf(&[host]).issue().without_chain()
    });
    until_served(&gateway, &pki.root, &new);
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert_serves(gateway, &pki, &new, when);
        assert_eq!(gateway.reasons(), [""; 0], "{when}");
    });
    assert!(!has_keys(&gateway));
}

#[test]
fn from_ca_crt_and_other_secrets_of_the_same_namespace_only() {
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
fn from_a_file_beside_the_leaf_that_comes_later() {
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
    }
}

#[test]
fn from_the_url_of_the_issuer_if_the_flag_and_the_address_rules_allow_it() {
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
