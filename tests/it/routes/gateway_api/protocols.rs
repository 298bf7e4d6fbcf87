//! The certificate that a client can use, and the protocol that a backend expects.

use portcullis_certs::keys::KeyPairAlgorithm;

use super::*;
use crate::fixtures::manifests::service;
use crate::fixtures::site::{Hello, Plan};

#[test]
fn client_gets_the_first_listener_certificate_it_supports() {
    const ECDSA: u16 = 0x0403;
    const RSA: u16 = 0x0804;
    let authority = Authority::new("test");
    let leaf = |name, serial, algorithm| {
        authority
            .leaf(&[name])
            .serial(serial)
            .algorithm(algorithm)
            .issue()
    };
    let references = "[{name: ec}, {name: other-ec}, {name: other-rsa}, {name: rsa}]";
    let listener = format!(
        "{{name: https, protocol: HTTPS, port: 443, tls: {{certificateRefs: {references}}}}}"
    );
    let site = Plan::new()
        .file("edge.yaml", edge(&format!("listeners: [{listener}]")))
        .secret("ec", &leaf("a.test", 1, KeyPairAlgorithm::EcdsaP256))
        .secret("other-ec", &leaf("b.test", 2, KeyPairAlgorithm::EcdsaP256))
        .secret("other-rsa", &leaf("b.test", 3, KeyPairAlgorithm::Rsa))
        .secret("rsa", &leaf("a.test", 4, KeyPairAlgorithm::Rsa))
        .start();
    for (name, serials) in [
        ("a.test", [1, 4]),
        ("b.test", [2, 3]),
        ("unknown.test", [1, 4]),
    ] {
        let served = |schemes: &[u16]| {
            site.hello(Hello::new().name(name).schemes(schemes))
                .serial()
        };
        assert_eq!(
            [served(&[RSA, ECDSA]), served(&[RSA])],
            serials.map(Some),
            "{name}"
        );
    }
}

#[test]
fn a_port_with_an_app_protocol_over_tls_gets_no_plain_text() {
    let (plain, secured) = (
        backend("plain"),
        Backend::secured_echo(&Authority::new("test").leaf(&["web.example"]).issue()),
    );
    let cases = [
        ("kubernetes.io/wss", &secured, "", 200),
        ("HTTPS", &secured, "", 200),
        ("kubernetes.io/ws", &plain, "", 200),
        (
            "https",
            &plain,
            "portcullis.dev/backend-protocol: HTTP",
            200,
        ),
        (
            "https",
            &secured,
            "portcullis.dev/proxy-ssl-name: web.example",
            500,
        ),
    ];
    let objects = cases.iter().enumerate().map(|(at, (protocol, backend, annotations, _))| {
        let service = service(&format!("s{at}"), &[backend.address()]);
        let rule =
            format!("{{matches: [{{path: {{value: /{at}}}}}], backendRefs: [{{name: s{at}, port: 80}}]}}");
        format!("---\n{}", service.replacen("port: 80", &format!("port: 80, appProtocol: {protocol}"), 1))
            + &http_route(&format!("r{at}, annotations: {{{annotations}}}"), &rule)
    });
    let gateway = setup(&plain).manifest(String::from_iter(objects)).start();
    for (at, (protocol, .., status)) in cases.iter().enumerate() {
        assert_eq!(
            gateway.client().get("a.example", &format!("/{at}")).status,
            *status,
            "{at}: {protocol}"
        );
    }
    assert!(
        diagnostics(&gateway, "r4")
            .concat()
            .starts_with("UnsupportedProtocol")
    );
}
