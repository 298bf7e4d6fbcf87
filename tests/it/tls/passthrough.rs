//! TLS passthrough (`ssl-passthrough`).

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::{TEST_TIMEOUT, eventually};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::{Ingress, service};

fn setup(endpoints: &[SocketAddr], annotations: &[(&str, &str)]) -> Setup {
    let mut ingress = Ingress::new("a", "a.example").path("Prefix", "/", "secure");
    for (name, value) in [("ssl-passthrough", "true")].iter().chain(annotations) {
        ingress = ingress.annotation(name, value);
    }
    Setup::new()
        .service("secure", endpoints)
        .ingress(&ingress)
        .setting("enable-ssl-passthrough: true")
}

/// Returns a ClientHello in a single record.
fn client_hello(sni: &str) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, sni) = (listener.local_addr().unwrap(), sni.to_owned());
    // The handshake fails when the connection closes.
    thread::spawn(move || Client::try_tls(address, Some(&sni), &["http/1.1"]).map(drop));
    let (mut stream, _) = listener.accept().unwrap();
    let mut record = vec![0; 5];
    stream.read_exact(&mut record).unwrap();
    record.resize(
        5 + usize::from(u16::from_be_bytes([record[3], record[4]])),
        0,
    );
    stream.read_exact(&mut record[5..]).unwrap();
    record
}

/// Adds a padding extension (RFC 7685) of `length` bytes to the ClientHello.
fn padded(record: &[u8], length: u16) -> Vec<u8> {
    let mut message = record[5..].to_vec();
    let word = |message: &[u8], at: usize| u16::from_be_bytes([message[at], message[at + 1]]);
    // Skips type, length, version, random, session ID, cipher suites and compression methods.
    let ciphers = 4 + 2 + 32 + 1 + usize::from(message[38]);
    let compression = ciphers + 2 + usize::from(word(&message, ciphers));
    let extensions = compression + 1 + usize::from(message[compression]);
    let total = word(&message, extensions) + 4 + length;
    message[extensions..extensions + 2].copy_from_slice(&total.to_be_bytes());
    // The padding goes first, because a pre-shared key must be the last extension.
    let padding = [&[0, 21], &length.to_be_bytes()[..], &vec![0; length.into()]].concat();
    message.splice(extensions + 2..extensions + 2, padding);
    let length = (message.len() - 4) as u32;
    message[1..4].copy_from_slice(&length.to_be_bytes()[1..]);
    message
}

/// Splits a handshake message into records of `length` bytes.
fn records(message: &[u8], length: usize) -> Vec<u8> {
    let record = |part: &[u8]| [&[22, 3, 1], &(part.len() as u16).to_be_bytes()[..], part].concat();
    message.chunks(length).flat_map(record).collect()
}

#[test]
fn passes_through_only_the_configured_host() {
    let authority = Authority::new("test");
    let pair = authority.leaf(&["a.example"]).issue();
    let (secure, plain) = (Backend::secured_echo(&pair), Backend::echo());
    let gateway = setup(&[secure.address()], &[])
        .service("plain", &[plain.address()])
        .secret("tls", &authority.leaf(&["a.example", "b.example"]).issue())
        .ingress(
            &Ingress::new("b", "b.example")
                .path("Prefix", "/", "plain")
                .tls("tls"),
        )
        .start();
    let mut client = gateway.tls_client("a.example");
    let expected = CertificateDer::from_pem_slice(pair.leaf_pem.as_bytes()).unwrap();
    assert_eq!(client.wire.certificate(), expected);
    assert_eq!(client.get("a.example", "/x").text(), "GET /x");
    assert_eq!(secure.lines(), ["GET /x"]);
    assert_eq!(gateway.metric("portcullis_relayed_connections"), 1.0);

    let mut other = gateway.tls_client("b.example");
    assert_eq!(other.get("b.example", "/").text(), "GET /");
    // The certificate covers the host, but only the backend can decrypt its requests.
    assert_eq!(other.get("a.example", "/x").status, 421);
    assert_eq!(plain.lines(), ["GET /"]);

    drop(client);
    let line = || {
        gateway
            .log()
            .lines()
            .find(|line| line.contains("CONNECT"))
            .map(str::to_owned)
    };
    eventually("a line about the connection", || line().is_some());
    let line = line().unwrap();
    assert!(
        line.contains("\"CONNECT tls://a.example TLS\" 200 "),
        "{line}"
    );
    assert!(
        line.contains(&format!("ingress=default/a upstream={}", secure.address())),
        "{line}"
    );
}

#[test]
fn accepts_a_fragmented_client_hello() {
    let backend = TcpBackend::echo();
    let gateway = setup(&[backend.address], &[]).start();
    let hello = client_hello("a.example");
    let message = padded(&hello, 17 * 1024);
    for (bytes, segment) in [
        (hello.clone(), 1),
        (records(&hello[5..], 100), 70),
        (records(&message, 1024), 1500),
        (records(&message, 16 * 1024), 9000),
    ] {
        let mut client = TcpStream::connect(gateway.https).unwrap();
        client.set_nodelay(true).unwrap();
        client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        for part in bytes.chunks(segment) {
            client.write_all(part).unwrap();
        }
        let mut echoed = vec![0; bytes.len()];
        client.read_exact(&mut echoed).unwrap();
        assert!(echoed == bytes, "segments of {segment} bytes");
        // Half-closed connections remain open.
        client.write_all(b"more").unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).unwrap();
        assert_eq!(rest, b"morebye");
    }
}

#[test]
fn exact_hosts_take_precedence_over_wildcards() {
    let authority = Authority::new("test");
    let secure = Backend::secured_echo(&authority.leaf(&["*.a.example"]).issue());
    let plain = Backend::answering(
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nno",
        After::KeepAlive,
    );
    let wildcard = Ingress::new("wildcard", "*.a.example").path("Prefix", "/", "secure");
    let gateway = Setup::new()
        .service("secure", &[secure.address()])
        .service("plain", &[plain.address()])
        .ingress(&wildcard.annotation("ssl-passthrough", "true"))
        .ingress(&Ingress::new("exact", "x.a.example").path("Prefix", "/", "plain"))
        .setting("enable-ssl-passthrough: true")
        .start();
    for (host, expected) in [
        ("y.a.example", "GET /"),
        ("x.a.example", "no"),
        ("Z.a.example", "GET /"),
    ] {
        assert_eq!(
            gateway.tls_client(host).get(host, "/").text(),
            expected,
            "{host}"
        );
    }
}

#[test]
fn passthrough_requires_the_flag() {
    let authority = Authority::new("test");
    let secure = Backend::secured_echo(&authority.leaf(&["a.example"]).issue());
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "secure");
    let ingress = ingress
        .annotation("ssl-passthrough", "true")
        .annotation("backend-protocol", "HTTPS");
    let gateway = Setup::new()
        .service("secure", &[secure.address()])
        .ingress(&ingress)
        .start();
    let certificate = || gateway.tls_client("a.example").wire.certificate().to_vec();
    let is_generated = || certificate().windows(4).any(|word| word == b"Fake");
    assert!(is_generated());
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").text(),
        "GET /"
    );
    let found = gateway.admin("/api/v1/diagnostics");
    assert!(
        found.contains("PassthroughDisabled") && found.contains("--enable-ssl-passthrough"),
        "{found}"
    );

    gateway.set("enable-ssl-passthrough: true");
    eventually("the certificate of the backend", || !is_generated());
    assert!(!gateway.admin("/api/v1/diagnostics").contains("Passthrough"));
}

#[test]
fn access_restrictions_apply_or_close_the_host() {
    let secure = Backend::secured_echo(&Authority::new("test").leaf(&["a.example"]).issue());
    for (annotation, value, reason, diagnostic) in [
        (
            "whitelist-source-range",
            "192.0.2.0/24",
            "source_denied",
            "",
        ),
        ("limit-connections", "1", "connections_limited", ""),
        (
            "auth-url",
            "http://192.0.2.1/",
            "unsupported_protection",
            "PassthroughRefused",
        ),
        (
            "server-snippet",
            "deny all;",
            "unsupported_protection",
            "PassthroughRefused",
        ),
    ] {
        let gateway = setup(&[secure.address()], &[(annotation, value)]).start();
        let connect = || Client::try_tls(gateway.https, Some("a.example"), &["http/1.1"]);
        // `limit-connections` allows the first connection.
        let first = connect();
        assert_eq!(first.is_ok(), annotation == "limit-connections");
        assert!(connect().is_err(), "{annotation}");
        eventually("the reason in the log", || {
            gateway.log().contains(&format!("reason={reason}"))
        });
        assert!(
            gateway.admin("/api/v1/diagnostics").contains(diagnostic),
            "{annotation}"
        );
        assert_eq!(secure.requests().len(), 0);
    }
}

#[test]
fn can_send_the_proxy_protocol() {
    let backend = TcpBackend::echo();
    let hello = client_hello("a.example");
    let sent = b"PROXY TCP4 192.0.2.7 198.51.100.2 4096 443\r\n";
    let binary = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\xc6\x33\x64\x02\x10\0\x01\xbb";
    for (version, expected) in [("v1", &sent[..]), ("v2", &binary[..])] {
        let gateway = setup(&[backend.address], &[("proxy-protocol", version)])
            .setting("use-proxy-protocol: true")
            .start();
        let mut client = TcpStream::connect(gateway.https).unwrap();
        client.write_all(&[&sent[..], &hello].concat()).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let mut echoed = Vec::new();
        client.read_to_end(&mut echoed).unwrap();
        assert!(
            echoed == [expected, &hello, b"bye"].concat(),
            "{version}: {echoed:?}"
        );
    }
}

#[test]
fn skips_unreachable_endpoints() {
    let backend = TcpBackend::echo();
    let refusing = refusing_address();
    let gateway = setup(&[refusing, backend.address], &[]).start();
    let hello = client_hello("a.example");
    let answer = || {
        let mut client = TcpStream::connect(gateway.https).unwrap();
        client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        client.write_all(&hello).unwrap();
        let mut first = [0; 1];
        // A closed connection may be reset.
        client.read(&mut first).unwrap_or(0)
    };
    for _ in 0..6 {
        assert_eq!(answer(), 1);
    }
    assert_eq!(gateway.metric("portcullis_endpoint_failures_total"), 1.0);
    gateway.write("1.yaml", &service("secure", &[]));
    eventually("the end of its endpoints", || answer() == 0);
    eventually("its reason in the log", || {
        gateway.log().contains("503 0 ") && gateway.log().contains("upstream_no_endpoint")
    });
}

#[test]
fn connections_survive_a_restart_until_idle() {
    let backend = TcpBackend::echo();
    let gateway = setup(&[backend.address], &[]).start();
    let hello = client_hello("a.example");
    let mut client = TcpStream::connect(gateway.https).unwrap();
    client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    client.write_all(&hello).unwrap();
    client.read_exact(&mut vec![0; hello.len()]).unwrap();
    thread::scope(|scope| {
        let restart = scope.spawn(|| gateway.restart());
        eventually("the drain", || {
            gateway.log().contains("draining connections")
        });
        client.write_all(b"still").unwrap();
        let mut answer = [0; 5];
        client.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"still");
        drop(client);
        restart.join().unwrap();
    });
    gateway.apply("proxy-stream-timeout: 1s");
    let mut silent = Client::plain(gateway.https);
    silent.send(&hello);
    // The connection is reset, so that it does not appear to end normally.
    let end = silent.wire.tcp().read_to_end(&mut Vec::new());
    assert_eq!(end.unwrap_err().kind(), ErrorKind::ConnectionReset);
    eventually("its reason in the log", || {
        gateway.log().contains("reason=idle")
    });
}

#[test]
fn passthrough_host_needs_no_local_ca_certificate() {
    let ingress = Ingress::new("a", "a.test")
        .path("Prefix", "/", "web")
        .annotation("ssl-passthrough", "true")
        .yaml();
    for is_enabled in [true, false] {
        let settings = format!("local-ca: true\nenable-ssl-passthrough: {is_enabled}\n");
        let output = crate::tls::certificate_files::check(
            &[("a.yaml", &ingress), ("settings.yaml", &settings)],
            &["a.yaml", "--settings", "settings.yaml"],
        );
        assert_eq!(output.contains("TlsNotRequested"), !is_enabled, "{output}");
    }
}
