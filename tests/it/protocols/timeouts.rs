//! Timeouts for slow clients and backends.

use std::io::Read;
use std::thread;
use std::time::Duration;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::client::Client;
use portcullis_testing::frames::WINDOW_UPDATE;
use portcullis_testing::frames::{
    self, DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, StreamOutcome,
};
use portcullis_testing::{eventually, open_files};

use crate::fixtures::gateway::Gateway;

#[test]
fn times_out_slow_headers() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["client-header-timeout: 500ms"]);
    for mut client in [gateway.client(), gateway.tls_client("a.example")] {
        client.send("GET / HTTP/1.1\r\nHost: a.exa");
        client.assert_closed();
    }
    // Sending single bytes does not extend the timeout.
    let mut client = gateway.client();
    let mut writer = client.wire.tcp().try_clone().unwrap();
    let drip = thread::spawn(move || {
        use std::io::Write;
        for byte in b"GET / HTTP/1.1\r\nX: "
            .iter()
            .chain(std::iter::repeat_n(&b'x', 1000))
        {
            if writer.write_all(&[*byte]).is_err() {
                return true;
            }
            thread::sleep(Duration::from_millis(50));
        }
        false
    });
    client.assert_closed();
    assert!(drip.join().unwrap(), "cut off before it was through");
    gateway.client().assert_closed();
}

#[test]
fn times_out_incomplete_handshakes() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["tls-handshake-timeout: 500ms"]);
    let mut silent = Client::plain(gateway.https);
    silent.assert_closed();
    let mut half = Client::plain(gateway.https);
    half.send(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03");
    assert!(half.wire.take_all().len() < 100);
    gateway.apply("tls-handshake-timeout: 10m");
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").status,
        200
    );
}

#[test]
fn an_idle_worker_sleeps() {
    let backend = Backend::echo();
    let settings = ["keep-alive: 500ms", "upstream-keepalive-timeout: 1s"];
    let gateway = Gateway::with(&backend, &settings);
    let mut client = gateway.tls_client("a.example");
    assert_eq!(client.get("a.example", "/").status, 200);
    client.assert_closed();
    gateway.apply("client-header-timeout: 500ms");
    let woken_within_three_seconds = || {
        let before = gateway.worker_sleeps();
        thread::sleep(Duration::from_secs(3));
        gateway.worker_sleeps() - before
    };
    // The connection to the backend is closed after a while. A regular timer would wake the worker
    // 30 times.
    eventually("an idle worker", || woken_within_three_seconds() < 5);
    // The stopped clock does not affect the timeout for headers.
    let mut silent = gateway.client();
    silent.assert_closed();
    gateway.apply("client-header-timeout: 10m");
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").status,
        200
    );
}

#[test]
fn closes_idle_connections() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["keep-alive: 500ms"]);
    for mut client in [gateway.client(), gateway.tls_client("a.example")] {
        assert_eq!(client.get("a.example", "/").status, 200);
        client.assert_closed();
    }
    let gateway = Gateway::with(&backend, &["keep-alive: 0s"]);
    let mut client = gateway.client();
    assert_eq!(
        client.get("a.example", "/").field("connection"),
        Some("close")
    );
    client.assert_closed();
}

#[test]
fn times_out_incomplete_bodies() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["client-body-timeout: 500ms"]);
    let mut client = gateway.client();
    client.send("POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 10\r\n\r\nhello");
    let response = client.response();
    assert_eq!(
        (response.status, response.field("connection")),
        (408, Some("close"))
    );
    client.assert_closed();
    eventually("the backend connection to close", || {
        backend.open_connections() == 0
    });
}

/// The client keeps its request open while it reads the response, as a watch does.
#[test]
fn allows_open_request_bodies_during_a_response() {
    let backend = Backend::on_head(|_, wire| {
        let mut out = wire.tcp().try_clone().unwrap();
        thread::spawn(move || {
            use std::io::Write;
            let _ = out.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
            for _ in 0..30 {
                let _ = out.write_all(b"4\r\ntick\r\n");
                thread::sleep(Duration::from_millis(150));
            }
            let _ = out.write_all(b"0\r\n\r\n");
        });
        while wire.fill().is_ok_and(|read| read > 0) {}
        After::Close
    });
    let settings = ["client-body-timeout: 2s"];
    let gateway =
        Gateway::in_front_of(backend.address(), &[("proxy-read-timeout", "2")], &settings);

    let mut client = gateway.client();
    client
        .send("POST / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n");
    let response = client.response();
    assert_eq!(
        (response.complete, response.body.len()),
        (true, 120),
        "over HTTP/1"
    );
    drop(client);

    let mut client = gateway.frames();
    let mut fields = frames::get("a.example", "/");
    fields[0] = (":method", "POST");
    client.headers(1, &fields, 0);
    client.send(DATA, 0, 1, "x");
    let mut taken = 0;
    loop {
        let frame = client.find(|frame| frame.stream == 1 && frame.kind != WINDOW_UPDATE);
        let frame = frame.expect("the end of the response");
        assert!(matches!(frame.kind, HEADERS | DATA), "{frame:?}");
        taken += if frame.kind == DATA {
            frame.payload.len()
        } else {
            0
        };
        if frame.flags & END_STREAM != 0 {
            break;
        }
    }
    assert_eq!(taken, 120, "over HTTP/2");
}

/// Other requests on the connection wait for the header block.
#[test]
fn times_out_slow_http_2_headers() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["client-header-timeout: 2s"]);
    let block = frames::block(&frames::get("a.example", "/"));
    // The client sends data continuously, without an end.
    let mut client = gateway.frames();
    let whole = frames::frame(
        HEADERS,
        END_HEADERS,
        1,
        &[&block[..], &[0x82; 1000]].concat(),
    );
    let (first, rest) = whole.split_at(block.len());
    client.wire.send(first).unwrap();
    let closed = rest.iter().take(400).any(|byte| {
        thread::sleep(Duration::from_millis(50));
        client.wire.send([*byte]).is_err()
    });
    assert!(closed, "inside a frame");
    // The client sends a complete frame that does not end the header block.
    let mut client = gateway.frames();
    client.get(1, "a.example", "/");
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
    client.send(HEADERS, 0, 3, block);
    while client.wire.fill().expect("the end, not silence") > 0 {}
}

#[test]
fn times_out_clients_that_do_not_read() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n");
        while wire.send(vec![b'x'; 100_000]).is_ok() {}
        After::Close
    });
    let gateway = Gateway::with(&backend, &["client-body-timeout: 500ms"]);
    let mut client = gateway.client();
    client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
    eventually("the request", || backend.requests().len() == 1);
    eventually("the end of the response", || {
        backend.open_connections() == 0
    });
    assert!(!client.response().complete);
}

#[test]
fn times_out_silent_backends() {
    let backend = Backend::on_request(|request, wire| {
        if request.target == "/half" {
            let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello");
        }
        let _ = wire.fill();
        After::Close
    });
    let gateway = Gateway::in_front_of(backend.address(), &[("proxy-read-timeout", "1")], &[]);
    let mut client = gateway.client();
    let response = client.get("a.example", "/");
    assert_eq!(response.status, 504);
    assert!(
        response.text().contains("upstream_timeout"),
        "{}",
        response.text()
    );
    // After the response headers, the gateway can only abort the response.
    let response = eventually("headers within the timeout", || {
        Some(client.get("a.example", "/half")).filter(|response| response.status != 504)
    });
    assert_eq!(
        (response.status, response.complete, &*response.body),
        (200, false, &b"hello"[..])
    );
    let mut grpc = gateway.client();
    let response = grpc.ask(
        "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Type: application/grpc\r\nContent-Length: 0\r\n\r\n",
    );
    assert_eq!(
        (response.status, response.field("grpc-status")),
        (200, Some("4"))
    );
}

#[test]
fn slow_clients_do_not_affect_others() {
    let _files = open_files::reserve_hundreds();
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let slow: Vec<Client> = (0..200)
        .map(|n| {
            let mut client = if n % 2 == 0 {
                gateway.client()
            } else {
                Client::plain(gateway.https)
            };
            client.send("GET / HT");
            client
        })
        .collect();
    for _ in 0..20 {
        assert_eq!(
            gateway.tls_client("a.example").get("a.example", "/").status,
            200
        );
    }
    drop(slow);
}

/// Advances the worker's clock, which has a resolution of 0.1 s and stands still while the worker
/// does not run.
fn pass_ticks(client: &mut frames::FrameClient) {
    for _ in 0..5 {
        thread::sleep(Duration::from_millis(100));
        client.ping();
    }
}

#[test]
fn a_full_worker_closes_idle_connections() {
    let backend = Backend::echo();
    let gateway = Gateway::with(
        &backend,
        &[
            "max-connections: 6",
            "client-header-timeout: 10m",
            "tls-handshake-timeout: 10m",
        ],
    );
    let open = || gateway.metric("portcullis_worker_connections");
    eventually("no connections", || open() == 0.0);
    let mut half_a_head = gateway.client();
    half_a_head.send("GET / HT");
    let mut handshake = Client::plain(gateway.https);
    let mut http1 = [gateway.client(), gateway.tls_client("a.example")];
    for client in &mut http1 {
        assert_eq!(client.get("a.example", "/").status, 200);
    }
    let mut http2 = gateway.frames();
    http2.get(1, "a.example", "/");
    assert_eq!(http2.outcome(1), StreamOutcome::Status(200));
    let mut silent = gateway.frames();
    eventually("a full worker", || open() == 6.0);
    pass_ticks(&mut http2);
    let mut new: Vec<_> = (0..6).map(|_| gateway.client()).collect();
    for client in &mut new {
        assert_eq!(client.get("a.example", "/").status, 200);
    }
    half_a_head.assert_closed();
    handshake.assert_closed();
    http1.iter_mut().for_each(Client::assert_closed);
    for client in [&mut http2, &mut silent] {
        let goaway = client.find(|frame| frame.kind == GOAWAY).expect("a GOAWAY");
        assert_eq!(goaway.error_code(), frames::NO_ERROR);
    }
    assert_eq!(gateway.metric("portcullis_connections_evicted_total"), 6.0);
    assert!(
        new.iter_mut()
            .all(|client| client.get("a.example", "/").status == 200)
    );
}

#[test]
fn closes_idle_connections_without_free_file_descriptors() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut idle = Vec::new();
    eventually("no free file descriptor", || {
        // The idle connection to the backend remains open.
        for mut client in [(); 20].map(|()| gateway.client()) {
            assert_eq!(client.get("a.example", "/").status, 200);
            idle.push(client);
        }
        gateway.forbid_new_files()
    });
    assert_eq!(gateway.client().get("a.example", "/").status, 200);
    eventually("a failed accept in the log", || {
        gateway.log().contains("cannot accept connections")
    });
}

#[test]
fn a_full_worker_keeps_active_connections() {
    let backend = Backend::on_request(|request, wire| {
        let upgrade = request.field("upgrade").is_some();
        let _ = wire.send(if upgrade {
            "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nhalf"
        } else {
            "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nhalf"
        });
        if request.target != "/at-once" {
            let _ = std::net::TcpStream::connect(request.field("x-wait").unwrap())
                .unwrap()
                .read(&mut [0]);
        }
        let _ = wire.send("half");
        After::Close
    });
    let gateway = Gateway::with(&backend, &["max-connections: 3"]);
    eventually("no connections", || {
        gateway.metric("portcullis_worker_connections") == 0.0
    });
    let gate = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let wait = gate.local_addr().unwrap().to_string();
    let mut download = gateway.client();
    download.send(format!(
        "GET / HTTP/1.1\r\nHost: a.example\r\nX-Wait: {wait}\r\n\r\n"
    ));
    let mut tunnel = gateway.client();
    tunnel.send(format!(
        "GET / HTTP/1.1\r\nHost: a.example\r\nX-Wait: {wait}\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
    ));
    let mut http2 = gateway.frames();
    http2.headers(
        1,
        &[&frames::get("a.example", "/")[..], &[("x-wait", &wait)]].concat(),
        END_STREAM,
    );
    let waiting: Vec<_> = (0..3).map(|_| gate.accept().unwrap()).collect();
    let mut new = gateway.client();
    new.send("GET /at-once HTTP/1.1\r\nHost: a.example\r\n\r\n");
    pass_ticks(&mut http2);
    assert_eq!(gateway.metric("portcullis_connections_evicted_total"), 0.0);
    drop(waiting);
    assert_eq!(download.response().text(), "halfhalf");
    let head = tunnel.wire.take_all();
    assert!(
        head.ends_with(b"\r\n\r\nhalfhalf"),
        "{}",
        String::from_utf8_lossy(&head)
    );
    let last = http2.find(|frame| frame.kind == DATA && frame.flags & END_STREAM != 0);
    assert!(last.is_some(), "over HTTP/2");
    assert_eq!(new.response().text(), "halfhalf");
}
