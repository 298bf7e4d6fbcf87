//! TLS handshakes: versions, cipher suites, groups, ALPN, session resumption and malformed clients.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_tls::client::{Alpn, ClientTls};

use crate::fixtures::site::{Answer, Hello, Plan, Site, bound, ingress, pair, record};

fn plan() -> Plan {
    Plan::new()
        .file("a.yaml", bound("a", "a.test"))
        .secret("a", &pair(1, &["a.test"]))
}

/// Returns a fatal alert with this description (RFC 8446, section 6.2).
const fn fatal(description: u8) -> Answer {
    Answer::Alert(2, description)
}

const NO_APPLICATION_PROTOCOL: Answer = fatal(120);
const UNRECOGNIZED_NAME: Answer = fatal(112);

#[test]
fn can_reject_unknown_and_missing_names() {
    let site = plan()
        .setting("ssl-reject-handshake: true")
        .file("b.yaml", bound("b", "b.test"))
        .start();
    assert_eq!(site.served("a.test"), Some(1));
    assert_eq!(
        site.served("b.test"),
        None,
        "a host with a missing Secret is still known"
    );
    assert_eq!(
        site.hello(Hello::new().name("unknown.test")),
        UNRECOGNIZED_NAME
    );
    assert_eq!(site.hello(Hello::new()), UNRECOGNIZED_NAME);
    for arguments in [&["-servername", "unknown.test"][..], &["-noservername"]] {
        let refused = site.openssl(arguments);
        assert!(!refused.done);
        refused.assert_prints("unrecognized name");
    }
    site.set("ssl-reject-handshake: false");
    eventually("the default certificate", || {
        matches!(
            site.hello(Hello::new().name("unknown.test")),
            Answer::Certificate(_)
        )
    });
}

#[test]
fn tls_versions_are_dynamic() {
    let site = plan().start();
    let speaks = |version: &str| site.openssl(&["-servername", "a.test", version]).done;
    assert!(speaks("-tls1_2") && speaks("-tls1_3"));
    let old = site.openssl(&[
        "-servername",
        "a.test",
        "-tls1_1",
        "-cipher",
        "ALL:@SECLEVEL=0",
    ]);
    assert!(!old.done);
    old.assert_prints("alert");

    site.set("ssl-protocols: TLSv1.3");
    eventually("TLS 1.3 alone", || !speaks("-tls1_2"));
    assert!(speaks("-tls1_3"));
    site.set("ssl-protocols: TLSv1.2");
    eventually("TLS 1.2 alone", || !speaks("-tls1_3"));
    assert!(speaks("-tls1_2"));

    // An invalid value keeps the last good one.
    site.set("ssl-protocols: TLSv1.1");
    eventually("the refusal", || site.log().contains("last good"));
    assert!(speaks("-tls1_2"));
}

#[test]
fn cipher_suites_and_groups_are_dynamic() {
    let site = plan().start();
    let says = |arguments: &[&str], words: &str| {
        let arguments = [&["-servername", "a.test"], arguments].concat();
        let handshake = site.openssl(&arguments);
        handshake.done && handshake.text.contains(words)
    };
    assert!(says(
        &["-tls1_2"],
        "Cipher is ECDHE-ECDSA-AES128-GCM-SHA256"
    ));
    assert!(says(&["-tls1_3"], "Cipher is TLS_AES_128_GCM_SHA256"));
    assert!(says(&["-groups", "P-384"], " Temp Key: ECDH, secp384r1"));
    assert!(says(&["-groups", "P-256"], " Temp Key: ECDH, prime256v1"));
    assert!(says(&["-groups", "X25519"], " Temp Key: X25519"));

    site.set("ssl-ciphers: ECDHE-ECDSA-CHACHA20-POLY1305");
    eventually("one suite", || {
        says(&["-tls1_2"], "Cipher is ECDHE-ECDSA-CHACHA20-POLY1305")
    });
    assert!(!says(
        &["-tls1_2", "-cipher", "ECDHE-ECDSA-AES128-GCM-SHA256"],
        ""
    ));
    site.set("ssl-ecdh-curve: secp384r1");
    eventually("one group", || !says(&["-groups", "X25519"], ""));
    assert!(says(
        &["-groups", "X25519:P-384"],
        " Temp Key: ECDH, secp384r1"
    ));
}

#[tokio::test]
async fn the_post_quantum_group_is_on_by_default() {
    let site = plan().start();
    let group = || async {
        let tcp = tokio::net::TcpStream::connect(site.https).await.unwrap();
        let stream = ClientTls::unverified()
            .connect(tcp, "a.test", site.https.ip(), Alpn::Http1)
            .await
            .unwrap();
        format!(
            "{:?}",
            stream
                .get_ref()
                .1
                .negotiated_key_exchange_group()
                .unwrap()
                .name()
        )
    };
    assert_eq!(group().await, "X25519MLKEM768");
    site.apply("ssl-ecdh-curve: X25519");
    assert_eq!(group().await, "X25519");
}

#[test]
fn rejects_unknown_alpn_protocols() {
    let site = plan().start();
    for (offered, agreed) in [
        ("h2", Some("h2")),
        ("http/1.1", Some("http/1.1")),
        ("h2,http/1.1", Some("h2")),
        ("http/1.1,h2", Some("h2")),
        ("foo,http/1.1", Some("http/1.1")),
        ("foo", None),
        ("http/1.0", Some("http/1.0")),
        ("http/1.0,http/1.1", Some("http/1.1")),
    ] {
        let handshake = site.openssl(&["-servername", "a.test", "-alpn", offered]);
        match agreed {
            Some(agreed) => handshake.assert_prints(&format!("ALPN protocol: {agreed}\n")),
            None => handshake.assert_prints("alert no application protocol"),
        }
        assert_eq!(handshake.done, agreed.is_some(), "{offered}");
    }
    site.openssl(&["-servername", "a.test"])
        .assert_prints("No ALPN negotiated");
    // No TLS-ALPN-01 challenge (RFC 8737) is pending.
    site.openssl(&["-servername", "a.test", "-alpn", "acme-tls/1"])
        .assert_prints("alert no application protocol");
    assert_eq!(NO_APPLICATION_PROTOCOL, Answer::Alert(2, 120));
}

#[test]
fn all_workers_resume_sessions_for_the_same_name() {
    let site = plan()
        .setting("ssl-session-timeout: 1h")
        .file("b.yaml", bound("b", "b.test"))
        .secret("b", &pair(2, &["b.test"]))
        .start();
    for version in ["-tls1_2", "-tls1_3"] {
        let session = site.path(&format!("session{version}"));
        let session = session.to_str().unwrap();
        let first = get_over(
            &site,
            &["-servername", "a.test", version, "-sess_out", session],
        );
        assert!(first.contains("New, TLS"), "{first}");
        // With two workers, it is unlikely that all 16 connections go to the same one.
        for _ in 0..16 {
            let again = get_over(
                &site,
                &["-servername", "a.test", version, "-sess_in", session],
            );
            assert!(again.contains("Reused, TLS"), "{version}: {again}");
        }
        let other = get_over(
            &site,
            &["-servername", "b.test", version, "-sess_in", session],
        );
        assert!(other.contains("New, TLS"), "{version}: {other}");
    }
    site.set("ssl-session-tickets: false");
    let session = site.path("session-tls1_2");
    eventually("no more tickets", || {
        let again = get_over(
            &site,
            &[
                "-servername",
                "a.test",
                "-tls1_2",
                "-sess_in",
                session.to_str().unwrap(),
            ],
        );
        again.contains("New, TLS")
    });
}

/// Sends a GET and keeps reading after the response, because TLS 1.3 tickets arrive after the
/// handshake.
fn get_over(site: &Site, arguments: &[&str]) -> String {
    use std::process::{Command, Stdio};
    let mut process = Command::new("openssl")
        .args(["s_client", "-connect", &site.https.to_string(), "-ign_eof"])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let request = b"GET / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n";
    process.stdin.take().unwrap().write_all(request).unwrap();
    String::from_utf8_lossy(&process.wait_with_output().unwrap().stdout).into_owned()
}

#[test]
fn accepts_fragmented_client_hellos() {
    let site = plan()
        .file("b.yaml", bound("b", "b.test"))
        .secret("b", &pair(2, &["b.test"]))
        .start();
    let hello = Hello::new().name("b.test").message();
    // Each segment has one byte.
    let bytes: Vec<_> = record(&hello).into_iter().map(|byte| vec![byte]).collect();
    assert_eq!(
        site.send_records(&bytes, Duration::from_micros(200))
            .serial(),
        Some(2)
    );
    // Small records work with any fragmentation.
    for size in [1, 7, 100] {
        let records: Vec<_> = hello.chunks(size).map(record).collect();
        assert_eq!(
            site.send_records(&[records.concat()], Duration::ZERO)
                .serial(),
            Some(2),
            "{size}"
        );
        assert_eq!(
            site.send_records(&records, Duration::from_micros(200))
                .serial(),
            Some(2),
            "{size}"
        );
    }
    let records: Vec<_> = hello.chunks(50).map(record).collect();
    let cut: Vec<_> = records.concat().chunks(33).map(<[u8]>::to_vec).collect();
    assert_eq!(
        site.send_records(&cut, Duration::from_millis(2)).serial(),
        Some(2)
    );
    // These are the size with post-quantum key shares, and sizes up to the maximum.
    for padding in [2_000, 15_000, 65_000] {
        let large = Hello::new().name("b.test").padding(padding).message();
        let records: Vec<_> = large.chunks(8_000).map(record).collect();
        assert_eq!(
            site.send_records(&records, Duration::ZERO).serial(),
            Some(2),
            "{padding}"
        );
    }
}

#[test]
fn rejects_invalid_client_hellos() {
    let site = plan().start();
    let refused = |answer: Answer| assert!(!matches!(answer, Answer::Certificate(_)), "{answer:?}");
    // This message announces a length of 16 MiB.
    let mut endless = vec![1, 0xff, 0xff, 0xff];
    endless.extend([0; 60_000]);
    let records: Vec<_> = endless.chunks(16_000).map(record).collect();
    refused(site.send_records(&records, Duration::ZERO));
    refused(site.send_records(
        &[b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n".to_vec()],
        Duration::ZERO,
    ));
    refused(site.send_records(&[record(&[2, 0, 0, 0])], Duration::ZERO));
    refused(site.send_records(&[vec![22, 3, 1, 0xff, 0xff, 0]], Duration::ZERO));
    refused(site.send_records(&[record(&[])], Duration::ZERO));
    assert_eq!(site.served("a.test"), Some(1), "the gateway still serves");
}

#[test]
fn a_longer_handshake_timeout_replaces_the_default() {
    let site = plan().setting("tls-handshake-timeout: 10m").start();
    let mut client = Client::plain(site.https);
    std::thread::sleep(Duration::from_secs(12));
    client.send(record(&Hello::new().name("a.test").message()));
    assert_eq!(client.wire.take(1), [22], "a handshake record");
}

#[test]
fn handshakes_have_a_timeout() {
    let site = plan().setting("tls-handshake-timeout: 500ms").start();
    let hello = record(&Hello::new().name("a.test").message());
    // This reads until the gateway closes the connection.
    let is_answered = |sent: &[u8]| {
        let mut client = Client::plain(site.https);
        client.send(sent);
        !client.wire.take_all().is_empty()
    };
    for sent in [0, 1, 5, hello.len() - 1] {
        assert!(
            !is_answered(&hello[..sent]),
            "only a whole hello gets an answer"
        );
    }
    eventually("an answer within the timeout", || is_answered(&hello));
    // Sending single bytes does not extend the timeout.
    let mut tcp = TcpStream::connect(site.https).unwrap();
    let mut long = record(&Hello::new().name("a.test").padding(15_000).message()).into_iter();
    eventually("the connection closes", || {
        tcp.write_all(&[long.next().unwrap()]).is_err()
    });
    site.apply("tls-handshake-timeout: 10m");
    assert_eq!(site.served("a.test"), Some(1));
}

#[test]
fn tls_1_2_cipher_suites_select_the_certificate() {
    let authority = Authority::new("test");
    let secret = |algorithm| authority.leaf(&["dual.test"]).algorithm(algorithm).issue();
    let site = Plan::new()
        .secret("rsa", &secret(KeyPairAlgorithm::Rsa))
        .secret("ecdsa", &secret(KeyPairAlgorithm::EcdsaP256))
        .file(
            "dual.yaml",
            ingress(
                "dual",
                "dual.test",
                &[
                    "{hosts: [dual.test], secretName: rsa}",
                    "{hosts: [dual.test], secretName: ecdsa}",
                ],
            ),
        )
        .start();
    let signs = |arguments: &[&str], with: &str| {
        let handshake = site.openssl(&[&["-servername", "dual.test"], arguments].concat());
        assert!(handshake.done, "{arguments:?}: {}", handshake.text);

        // Newer releases of OpenSSL print `rsa_pss_rsae_sha256` for `RSA-PSS`.
        let text = handshake.text.to_uppercase().replace('_', "-");
        assert!(
            text.contains(&format!("PEER SIGNATURE TYPE: {with}")),
            "{text}"
        );
    };
    // Clients support both signature types regardless of the cipher suites.
    let rsa = ["-cipher", "ECDHE-RSA-AES128-GCM-SHA256"];
    let ecdsa = ["-cipher", "ECDHE-ECDSA-AES128-GCM-SHA256"];
    signs(&["-tls1_2", rsa[0], rsa[1]], "RSA-PSS");
    signs(&["-tls1_2", ecdsa[0], ecdsa[1]], "ECDSA");
    signs(
        &[
            "-tls1_2",
            "-cipher",
            "ECDHE-RSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES128-GCM-SHA256",
        ],
        "ECDSA",
    );
    signs(&["-tls1_2", "-groups", "P-384"], "RSA-PSS");
    signs(&["-tls1_3", "-groups", "P-384"], "ECDSA");
    signs(&rsa, "ECDSA");
    site.set("ssl-protocols: TLSv1.2");
    eventually("TLS 1.2 alone", || {
        !site.openssl(&["-servername", "dual.test", "-tls1_3"]).done
    });
    signs(&rsa, "RSA-PSS");
}

#[test]
fn wider_certificate_serves_clients_lacking_the_key_type() {
    let authority = Authority::new("test");
    let leaf = |serial, name, algorithm| {
        authority
            .leaf(&[name])
            .serial(serial)
            .algorithm(algorithm)
            .issue()
    };
    let mut plan = Plan::new()
        .setting("default-ssl-certificate: default/default")
        .secret("default", &leaf(1, "*.default.test", KeyPairAlgorithm::Rsa));
    for (serial, host, algorithm) in [
        (2, "*.wild.test", KeyPairAlgorithm::Rsa),
        (3, "a.wild.test", KeyPairAlgorithm::EcdsaP256),
        (4, "a.default.test", KeyPairAlgorithm::EcdsaP256),
        (5, "alone.test", KeyPairAlgorithm::EcdsaP256),
        (6, "b.wild.test", KeyPairAlgorithm::MlDsa65),
    ] {
        let pem = leaf(serial, host, algorithm);
        plan = plan.file(
            &format!("{serial}.pem"),
            pem.certificates_pem() + &pem.key_pem,
        );
    }
    let site = plan.start();
    let served = |host, schemes| {
        let handshake = site.openssl(&["-servername", host, "-sigalgs", schemes]);
        if handshake.done {
            handshake.serial()
        } else {
            None
        }
    };
    assert_eq!(
        served("a.wild.test", "RSA-PSS+SHA256:ECDSA+SHA256"),
        Some(3)
    );
    let hosts = ["a.wild.test", "a.default.test", "alone.test", "b.wild.test"];
    assert_eq!(
        hosts.map(|host| served(host, "RSA-PSS+SHA256")),
        [Some(2), Some(1), None, Some(2)]
    );
}

#[test]
fn supports_all_key_types() {
    let kinds = [
        ("rsa", KeyPairAlgorithm::Rsa),
        ("p256", KeyPairAlgorithm::EcdsaP256),
        ("p384", KeyPairAlgorithm::EcdsaP384),
        ("p521", KeyPairAlgorithm::EcdsaP521),
        ("ed25519", KeyPairAlgorithm::Ed25519),
    ];
    let authority = Authority::new("test");
    let mut plan = Plan::new();
    for (name, algorithm) in kinds {
        let host = format!("{name}.test");
        plan = plan.secret(name, &authority.leaf(&[&host]).algorithm(algorithm).issue());
        plan = plan.file(&format!("{name}-ingress.yaml"), bound(name, &host));
    }
    let site = plan.start();
    let root = site.path("ca.crt");
    std::fs::write(&root, authority.pem()).unwrap();
    for (name, _) in kinds {
        let host = format!("{name}.test");
        for version in ["-tls1_2", "-tls1_3"] {
            let trusted = [
                "-CAfile",
                root.to_str().unwrap(),
                "-verify_return_error",
                "-verify_hostname",
                &host,
            ];
            let arguments = [&["-servername", &host, version][..], &trusted].concat();
            let handshake = site.openssl(&arguments);
            assert!(handshake.done, "{name} {version}: {}", handshake.text);
            handshake.assert_prints("Verify return code: 0 (ok)");
        }
    }
}

#[test]
fn a_host_can_have_its_own_cipher_suites() {
    let [aes128, aes256, chacha] = [
        "AES128-GCM-SHA256",
        "AES256-GCM-SHA384",
        "CHACHA20-POLY1305",
    ]
    .map(|it| format!("ECDHE-ECDSA-{it}"));
    let host = |name: &str, annotation: &str| {
        let annotations =
            format!("default, annotations: {{nginx.ingress.kubernetes.io/{annotation}}}}}");
        bound(name, &format!("{name}.test")).replace("default}", &annotations)
    };
    let site = plan()
        .file(
            "b.yaml",
            host("b", &format!("ssl-ciphers: '{aes256}:!aNULL'")),
        )
        .secret("b", &pair(2, &["b.test"]))
        .file("c.yaml", host("c", "ssl-prefer-server-ciphers: 'false'"))
        .secret("c", &pair(3, &["c.test"]))
        .start();
    let offer =
        |host, suites: &str| site.openssl(&["-servername", host, "-tls1_2", "-cipher", suites]);
    for (host, selected) in [
        ("a.test", &aes128),
        ("b.test", &aes256),
        ("c.test", &chacha),
    ] {
        offer(host, &format!("{chacha}:{aes256}:{aes128}"))
            .assert_prints(&format!("Cipher is {selected}"));
    }
    assert!(!offer("b.test", &aes128).done);
    assert!(site.openssl(&["-servername", "b.test", "-tls1_3"]).done);
}
