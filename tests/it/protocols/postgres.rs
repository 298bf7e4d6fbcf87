//! Clients that start with PostgreSQL's `SSLRequest`. `e2e/apps` has the tests with psql.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::wire::{Wire, server_config};
use portcullis_testing::{TEST_TIMEOUT, eventually};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";
const GSSENC_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x30";
const CANCEL_REQUEST: &[u8] = b"\0\0\0\x10\x04\xd2\x16\x2e\0\0\0\x01\0\0\0\x02";
const STARTUP: &[u8] = b"\0\0\0\x10\0\x03\0\0user\0a\0\0";

const HOST: &str = "db.example";

/// Sets up a TLS listener in `mode` with a route for [`HOST`], and the HTTP host `web.example`.
fn setup(mode: &str, annotations: &str, backend: &TcpBackend) -> Setup {
    let references = match mode {
        "Terminate" => ", certificateRefs: [{name: tls}]",
        _ => "",
    };
    let api = "apiVersion: gateway.networking.k8s.io/v1";
    let objects = format!(
        "{{{api}, kind: GatewayClass, metadata: {{name: portcullis}}, \
           spec: {{controllerName: portcullis.dev/gateway-controller}}}}\n---\n\
         {{{api}, kind: Gateway, metadata: {{name: db}}, spec: {{gatewayClassName: portcullis, \
           listeners: [{{name: tls, protocol: TLS, port: 443, hostname: {HOST}, \
           tls: {{mode: {mode}{references}}}}}]}}}}\n---\n\
         {{{api}, kind: TLSRoute, metadata: {{name: db, annotations: {{{annotations}}}}}, \
           spec: {{parentRefs: [{{name: db}}], hostnames: [{HOST}], \
           rules: [{{backendRefs: [{{name: db, port: 80}}]}}]}}}}\n"
    );
    let pair = Authority::new("test").leaf(&[HOST, "web.example"]).issue();
    Setup::new()
        .secret("tls", &pair)
        .service("db", &[backend.address])
        .ingress(
            &Ingress::new("web", "web.example")
                .path("Prefix", "/", "db")
                .tls("tls"),
        )
        .manifest(objects)
}

/// Starts a server that answers an `SSLRequest` with `answer`, and after `S` echoes a startup
/// message over TLS. It reports what it receives before its answer, and after a refusal.
fn server(answer: &'static [u8]) -> (TcpBackend, Receiver<Vec<u8>>) {
    let config = server_config(&Authority::new("backend").leaf(&[HOST]).issue(), &[]);
    let (report, reported) = mpsc::channel();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let backend = TcpBackend::serve(listener, move |mut tcp| {
        let mut received = Vec::new();
        while !received.ends_with(SSL_REQUEST) {
            received.push(next_byte(&mut tcp).unwrap());
        }
        report.send(received).unwrap();
        tcp.write_all(answer).unwrap();

        if answer == b"S" {
            let mut wire = Wire::server(tcp, config.clone()).unwrap();
            let startup = wire.take(STARTUP.len());
            wire.send(startup).unwrap();
        } else {
            report.send(read_rest(tcp)).unwrap();
        }
    });
    (backend, reported)
}

fn next_byte(tcp: &mut TcpStream) -> Option<u8> {
    let mut byte = [0];
    tcp.read_exact(&mut byte).ok().map(|()| byte[0])
}

/// Returns everything that the peer sends until it closes the connection.
fn read_rest(tcp: TcpStream) -> Vec<u8> {
    Wire::plain(tcp).take_all()
}

fn connect(gateway: &Gateway, first: &[u8]) -> TcpStream {
    let mut tcp = TcpStream::connect(gateway.https).unwrap();
    tcp.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    tcp.set_nodelay(true).unwrap();
    tcp.write_all(first).unwrap();
    tcp
}

/// Continues after an `SSLRequest`. Returns whether a startup message for `name` is echoed.
fn is_relayed(mut tcp: TcpStream, name: Option<&str>) -> bool {
    assert_eq!(next_byte(&mut tcp), Some(b'S'));
    let Ok(mut wire) = Wire::client(tcp, name, &[]) else {
        return false;
    };
    wire.send(STARTUP).unwrap();
    assert_eq!(wire.take(STARTUP.len()), STARTUP);
    true
}

#[test]
fn terminating_listener_accepts_only_its_routes() {
    let backend = TcpBackend::echo();
    let gateway = setup("Terminate", "", &backend).start();
    assert!(is_relayed(connect(&gateway, SSL_REQUEST), Some(HOST)));

    let mut tcp = connect(&gateway, GSSENC_REQUEST);
    assert_eq!(next_byte(&mut tcp), Some(b'N'));
    for byte in SSL_REQUEST {
        tcp.write_all(&[*byte]).unwrap();
    }
    assert!(is_relayed(tcp, Some(HOST)));

    for name in [Some("web.example"), Some("unknown.example"), None] {
        assert!(
            !is_relayed(connect(&gateway, SSL_REQUEST), name),
            "{name:?}"
        );
    }
    assert_eq!(backend.accepted(), 2);
}

#[test]
fn nothing_unencrypted_reaches_a_backend() {
    let backend = TcpBackend::echo();
    let gateway = setup("Terminate", "", &backend).start();

    for first in [
        &[SSL_REQUEST, STARTUP].concat(),
        &[GSSENC_REQUEST, SSL_REQUEST].concat(),
        CANCEL_REQUEST,
    ] {
        assert_eq!(read_rest(connect(&gateway, first)), b"", "{first:?}");
    }

    let mut tcp = connect(&gateway, GSSENC_REQUEST);
    assert_eq!(next_byte(&mut tcp), Some(b'N'));
    tcp.write_all(GSSENC_REQUEST).unwrap();
    assert_eq!(read_rest(tcp), b"");

    let error = read_rest(connect(&gateway, STARTUP));
    assert!(String::from_utf8_lossy(&error).contains("sslmode=require"));
    assert_eq!(backend.accepted(), 0);
}

#[test]
fn the_handshake_timeout_covers_the_request() {
    let backend = TcpBackend::echo();
    let gateway = setup("Terminate", "", &backend)
        .setting("tls-handshake-timeout: 1s")
        .start();

    let clients = [&SSL_REQUEST[..4], GSSENC_REQUEST, SSL_REQUEST].map(|it| connect(&gateway, it));
    assert_eq!(clients.map(read_rest), [&b""[..], b"N", b"S"]);
}

#[test]
fn a_port_without_tls_routes_answers_with_an_alert() {
    const ALERT: u8 = 21;
    let gateway = Gateway::before(&Backend::echo());
    assert_eq!(next_byte(&mut connect(&gateway, SSL_REQUEST)), Some(ALERT));
}

#[test]
fn passthrough_repeats_the_request_after_the_proxy_header() {
    const HEADER: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 5432\r\n";
    let (backend, received) = server(b"S");
    let gateway = setup("Passthrough", "portcullis.dev/proxy-protocol: v1", &backend)
        .setting("use-proxy-protocol: true")
        .start();

    let first = [HEADER, SSL_REQUEST].concat();
    assert!(is_relayed(connect(&gateway, &first), Some(HOST)));
    assert_eq!(received.recv().unwrap(), first);
}

#[test]
fn an_ingress_with_passthrough_accepts_the_request() {
    let (backend, received) = server(b"S");
    let ingress = Ingress::new("db", HOST)
        .path("Prefix", "/", "db")
        .annotation("ssl-passthrough", "true");
    let gateway = Setup::new()
        .setting("enable-ssl-passthrough: true")
        .service("db", &[backend.address])
        .ingress(&ingress)
        .start();

    assert!(is_relayed(connect(&gateway, SSL_REQUEST), Some(HOST)));
    assert_eq!(received.recv().unwrap(), SSL_REQUEST);
}

#[test]
fn a_backend_that_does_not_accept_gets_nothing_more() {
    for (answer, reason) in [
        (&b"N"[..], "upstream_tls_failed"),
        (b"Sx", "upstream_tls_failed"),
        (b"", "upstream_connect_timeout"),
    ] {
        let (backend, received) = server(answer);
        let timeout = match answer {
            b"" => "portcullis.dev/proxy-connect-timeout: '1'",
            _ => "",
        };
        let gateway = setup("Passthrough", timeout, &backend).start();

        assert!(!is_relayed(connect(&gateway, SSL_REQUEST), Some(HOST)));
        assert_eq!(received.recv().unwrap(), SSL_REQUEST);
        assert_eq!(received.recv().unwrap(), b"");
        eventually("the reason", || gateway.log().contains(reason));
    }
}
