//! TCP services (`tcp-services-configmap`).

use std::fmt::Write as _;
use std::io::{ErrorKind, Read, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;

use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::{TEST_TIMEOUT, eventually, ports};
use serde_json::Value;

use crate::fixtures::gateway::{Gateway, Setup};

const FILE: &str = "tcp.yaml";

fn config_map(lines: &[(&str, &str)]) -> String {
    let mut yaml =
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: tcp, namespace: default}\ndata:\n"
            .to_owned();
    for (port, service) in lines {
        writeln!(yaml, "  \"{port}\": \"{service}\"").unwrap();
    }
    yaml
}

fn setup(backend: &TcpBackend, lines: &[(&str, &str)]) -> Setup {
    let setup = Setup::new()
        .service("db", &[backend.address])
        .named(FILE, &config_map(lines));
    setup.setting("tcp-services-configmap: default/tcp")
}

fn connect(port: &str) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(SocketAddr::from((
        Ipv4Addr::LOCALHOST,
        port.parse().unwrap(),
    )))?;
    stream.set_read_timeout(Some(TEST_TIMEOUT))?;
    Ok(stream)
}

fn answer(mut stream: TcpStream, sent: &[u8]) -> Vec<u8> {
    stream.write_all(sent).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    answer
}

/// Returns the reason and field of each diagnostic about the ConfigMap.
fn diagnostics(gateway: &Gateway) -> Vec<(String, String)> {
    let found = gateway.api("diagnostics");
    let found = found["diagnostics"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["object"]["kind"] == "ConfigMap");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut found: Vec<_> = found
        .map(|it| (text(&it["reason"]), text(&it["field"])))
        .collect();
    found.sort();
    found
}

#[test]
fn ports_follow_the_config_map() {
    let backend = TcpBackend::echo();
    let [first, second, missing] = ports::free::<3>().map(|port| port.to_string());
    let lines = [
        (&*first, "default/db:http"),
        ("ssh", "default/db:80"),
        (&*missing, "default/no:80"),
    ];
    let gateway = setup(&backend, &lines).start();
    assert_eq!(answer(connect(&first).unwrap(), b"one "), b"one bye");
    assert_eq!(answer(connect(&missing).unwrap(), b""), b"");
    let expected = [("InvalidService", "ssh"), ("ServiceNotFound", &missing)];
    let expected = expected.map(|(reason, port)| (reason.to_owned(), format!("data[\"{port}\"]")));
    assert_eq!(diagnostics(&gateway), expected);

    let mut open = connect(&first).unwrap();
    open.write_all(b"still ").unwrap();
    open.read_exact(&mut [0; 6]).unwrap();
    gateway.write(FILE, &config_map(&[(&second, "default/db:80")]));
    eventually("the other port", || connect(&second).is_ok());
    eventually("the end of the first", || connect(&first).is_err());
    assert_eq!(answer(open, b"there"), b"therebye");
    assert_eq!(answer(connect(&second).unwrap(), b"two "), b"two bye");
    assert_eq!(diagnostics(&gateway), []);
    let line = format!("\"CONNECT tcp://:{second} TCP\" 200 7 ");
    eventually("a line about the connection", || {
        gateway.log().contains(&line)
    });
}

#[test]
fn supports_the_proxy_protocol() {
    let backend = TcpBackend::echo();
    let [reads, sends, both] = ports::free::<3>().map(|port| port.to_string());
    let lines = [
        (&*reads, "default/db:80:PROXY"),
        (&*sends, "default/db:80::PROXY"),
        (&*both, "default/db:80:PROXY:PROXY"),
    ];
    let gateway = setup(&backend, &lines).start();
    let header = "PROXY TCP4 192.0.2.7 198.51.100.2 4096 5432\r\n";
    let ask = |port: &str, text: &str| {
        let stream = connect(port).unwrap();
        let own = stream.local_addr().unwrap().port();
        (
            String::from_utf8(answer(stream, text.as_bytes())).unwrap(),
            own,
        )
    };
    assert_eq!(ask(&reads, &format!("{header}a")).0, "abye");
    assert_eq!(ask(&both, &format!("{header}a")).0, format!("{header}abye"));
    let (answer, own) = ask(&sends, "a");
    assert_eq!(
        answer,
        format!("PROXY TCP4 127.0.0.1 127.0.0.1 {own} {sends}\r\nabye")
    );
    eventually("the client's address in the log", || {
        gateway
            .log()
            .contains(&format!("192.0.2.7 \"CONNECT tcp://:{reads} "))
    });
}

#[test]
fn an_unavailable_port_does_not_affect_others() {
    let backend = TcpBackend::echo();
    let [free] = ports::free::<1>().map(|port| port.to_string());
    let other = TcpListener::bind(ports::free_addresses::<1>()[0]).unwrap();
    let taken = other.local_addr().unwrap().port().to_string();
    let gateway = setup(
        &backend,
        &[(&taken, "default/db:80"), (&free, "default/db:80")],
    )
    .start();
    assert_eq!(answer(connect(&free).unwrap(), b""), b"bye");
    let http = gateway.http.port().to_string();
    gateway.write(
        FILE,
        &config_map(&[(&taken, "default/db:80"), (&http, "default/db:80")]),
    );
    let found = |reason: &str, port: &str| {
        diagnostics(&gateway).contains(&(reason.to_owned(), format!("data[\"{port}\"]")))
    };
    eventually("the conflict", || found("PortConflict", &http));
    assert!(found("PortUnavailable", &taken));
    assert_eq!(gateway.client().get("a.example", "/").status, 404);
    drop(other);
    eventually("another try", || {
        connect(&taken).is_ok_and(|stream| answer(stream, b"") == b"bye")
    });
    eventually("the end of the diagnostic", || {
        !found("PortUnavailable", &taken)
    });
}

#[test]
fn cut_off_stream_does_not_look_complete_to_either_side() {
    let (accepted, connections) = mpsc::channel();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let backend = TcpBackend::serve(listener, move |stream| accepted.send(stream).unwrap());
    let [port] = ports::free::<1>().map(|port| port.to_string());
    let mut gateway = setup(&backend, &[(&port, "default/db:80")])
        .setting("worker-shutdown-timeout: 500ms")
        .start();

    let mut client = connect(&port).unwrap();
    client.write_all(b"start").unwrap();
    // A health check connects too, but sends nothing.
    let mut server = loop {
        let mut stream: TcpStream = connections.recv_timeout(TEST_TIMEOUT).unwrap();
        if stream.read_exact(&mut [0; 5]).is_ok() {
            break stream;
        }
    };

    gateway.terminate();
    assert_eq!(gateway.wait().code(), Some(0));
    for side in [&mut client, &mut server] {
        let end = side.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(end, Err(ErrorKind::ConnectionReset));
    }
}

#[test]
fn connections_survive_a_restart() {
    let backend = TcpBackend::echo();
    let [port] = ports::free::<1>().map(|port| port.to_string());
    let gateway = setup(&backend, &[(&port, "default/db:80")]).start();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut count = 0;
            while !is_over.load(Ordering::Relaxed) {
                assert_eq!(answer(connect(&port).unwrap(), b"a"), b"abye");
                count += 1;
            }
            count
        });
        gateway.restart();
        gateway.restart();
        is_over.store(true, Ordering::Relaxed);
        assert!(load.join().unwrap() > 0);
    });
}

#[test]
fn the_allowlist_of_the_settings_applies_except_with_the_nginx_class() {
    let backend = TcpBackend::echo();
    for (settings, is_served) in [
        ("whitelist-source-range: 127.0.0.1", true),
        ("whitelist-source-range: 10.0.0.0/8", false),
        ("denylist-source-range: 127.0.0.1", false),
        (
            "whitelist-source-range: 10.0.0.0/8\ncontroller-class: k8s.io/ingress-nginx",
            true,
        ),
    ] {
        let [address] = ports::free_addresses();
        let port = address.port().to_string();
        let _gateway = setup(&backend, &[(&port, "default/db:80")])
            .setting(settings)
            .start();

        let mut stream = eventually("the port", || connect(&port).ok());
        let echoed = stream
            .write_all(b"x")
            .and_then(|()| stream.read_exact(&mut [0]));
        assert_eq!(echoed.is_ok(), is_served, "{settings}");
    }
}
