//! Client identity: rules on subject alternative names, and what the backend learns about the
//! client.

use std::fs;
use std::process::Command;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};

use super::setup::{A, B, Edge, OPEN, client, web};

#[test]
fn one_alternative_name_of_a_valid_certificate_must_match() {
    let (root, other) = (Authority::new("root"), Authority::new("other"));
    let names = "DNS:*.clients.example, URI:spiffe://example/ns/shop/*, email:ops@example.com";
    let rule = |mode| {
        [
            ("secret", "ca"),
            ("match-san", names),
            ("verify-client", mode),
        ]
    };
    let backend = Backend::echo();
    let edge = Edge::before(&backend)
        .authorities(&root.pem())
        .host(A, &rule("on"))
        .host(B, &rule("optional_no_ca"))
        .host(
            OPEN,
            &[("secret", "ca"), ("match-san", "web.clients.example")],
        )
        .start();
    let status = |host, pair: &PemPair| edge.connect_as(host, pair).get(host, "/").status;

    let leaf = |names| {
        root.leaf(names)
            .common_name("web.clients.example")
            .for_clients()
    };
    let by_dns = leaf(&["a.example", "web.clients.example"]).issue();
    for (pair, expected) in [
        (&by_dns, 200),
        (
            &leaf(&[]).uri("spiffe://example/ns/shop/sa/web").issue(),
            200,
        ),
        (&leaf(&[]).email("ops@example.com").issue(), 200),
        (&leaf(&["clients.example"]).issue(), 403),
        (
            &leaf(&[]).uri("spiffe://example/ns/shops/sa/web").issue(),
            403,
        ),
        (&leaf(&[]).email("dev@example.com").issue(), 403),
        (&leaf(&[]).issue(), 403),
    ] {
        assert_eq!([status(A, pair), status(B, pair)], [expected; 2]);
    }

    let forged = other.leaf(&["web.clients.example"]).for_clients().issue();
    assert_eq!([status(A, &forged), status(B, &forged)], [400, 403]);
    assert_eq!(edge.gateway.tls_client(B).get(B, "/").status, 403);

    // The entry lacks its type.
    assert_eq!(status(OPEN, &by_dns), 403);
    assert!(edge.reasons().contains(&"InvalidAnnotation".into()));
}

/// Returns the first certificate in `pem` as a structured field byte sequence.
fn byte_sequence(pem: &str) -> String {
    let lines = pem
        .lines()
        .skip(1)
        .take_while(|line| !line.starts_with('-'));
    format!(":{}:", lines.collect::<String>())
}

#[test]
fn rfc_9440_headers_have_only_verified_certificates() {
    let (root, other) = (Authority::new("root"), Authority::new("other"));
    let issuing = root.intermediate("issuing");
    let response = "HTTP/1.1 200 OK\r\nVary: Accept, client-cert\r\nContent-Length: 0\r\n\r\n";
    let backend = Backend::answering(response, After::KeepAlive);
    let rule = |fields| {
        [
            ("secret", "ca"),
            ("verify-client", "optional_no_ca"),
            ("client-cert-headers", fields),
        ]
    };
    let edge = Edge::before(&backend)
        .authorities(&root.pem())
        .host(A, &rule("chain"))
        .host(B, &rule("certificate"))
        .host(OPEN, &[])
        .start();
    let forwarded = |host, pair: &PemPair| {
        let forged = "Client-Cert: :AA==:\r\nclient_cert: :AA==:\r\nClient-Cert-Chain: :AA==:";
        let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\n{forged}\r\n\r\n");
        let response = edge.connect_as(host, pair).ask(request);
        assert_eq!(response.field("vary") == Some("*"), host != OPEN);

        let request = backend.requests().pop().unwrap();
        assert_eq!(request.field("client_cert"), None);
        ["client-cert", "client-cert-chain"].map(|name| request.field(name).map(str::to_owned))
    };

    // The client adds a certificate that is not part of its chain.
    let mut valid = client(&issuing, "web");
    valid.chain_pem = other.pem() + &valid.chain_pem;
    let leaf = byte_sequence(&valid.leaf_pem);
    let chain = [issuing.pem(), root.pem()].map(|pem| byte_sequence(&pem));

    assert_eq!(
        forwarded(A, &valid),
        [Some(leaf.clone()), Some(chain.join(", "))]
    );
    assert_eq!(forwarded(B, &valid), [Some(leaf), None]);
    assert_eq!(forwarded(OPEN, &valid), [None, None]);
    assert_eq!(forwarded(A, &client(&other, "web")), [None, None]);
}

#[test]
fn certificate_variables_match_openssl_output() {
    let root = Authority::new("Zürich/CA");
    let pair = root
        .leaf(&[])
        .common_name("a+b, c")
        .serial(0x8001)
        .for_clients()
        .issue();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("client.pem");
    fs::write(&file, &pair.leaf_pem).unwrap();
    let openssl = |flags: &str| {
        let mut command = Command::new("openssl");
        command.args(["x509", "-noout", "-in"]).arg(&file);
        let output = command.args(flags.split(' ')).output().unwrap().stdout;
        let text = String::from_utf8(output).unwrap();
        text.trim_end().split_once('=').unwrap().1.to_owned()
    };
    let expected = [
        (
            "fingerprint",
            openssl("-fingerprint -sha1")
                .replace(':', "")
                .to_lowercase(),
        ),
        ("serial", openssl("-serial")),
        ("v_start", openssl("-startdate")),
        ("v_end", openssl("-enddate")),
        ("s_dn_legacy", openssl("-subject -nameopt compat")),
        ("i_dn_legacy", openssl("-issuer -nameopt compat")),
        ("cert", Vec::from_iter(pair.leaf_pem.lines()).join(" ")),
    ];

    let mut snippet = "if ($uri = /raw) { return 200 $ssl_client_raw_cert; }".to_owned();
    for (index, (name, _)) in expected.iter().enumerate() {
        snippet = format!("{snippet} proxy_set_header X-{index} $ssl_client_{name};");
    }
    let backend = Backend::echo();
    let ingress = web("a", A)
        .path("Prefix", "/", "web")
        .annotation("auth-tls-secret", "ca")
        .annotation("configuration-snippet", &snippet);
    let edge = Edge::before(&backend)
        .setting("allow-snippet-annotations: true")
        .authorities(&root.pem())
        .ingress(ingress)
        .start();

    let mut connection = edge.connect_as(A, &pair);
    assert_eq!(connection.get(A, "/raw").text(), pair.leaf_pem);
    assert_eq!(connection.get(A, "/").status, 200);
    let request = backend.requests().pop().unwrap();
    for (index, (name, value)) in expected.iter().enumerate() {
        assert_eq!(
            request.field(&format!("x-{index}")),
            Some(&**value),
            "{name}"
        );
    }
}
