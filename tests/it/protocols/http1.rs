//! HTTP/1.1 clients.

use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::message::Request;
use portcullis_testing::wire::Wire;
use portcullis_testing::{TEST_TIMEOUT, eventually};

use crate::fixtures::gateway::Gateway;

fn answering(answer: &str) -> Backend {
    Backend::answering(answer, After::KeepAlive)
}

#[test]
fn reuses_connections() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    for n in 0..10 {
        assert_eq!(
            client.get("a.example", &format!("/{n}")).text(),
            format!("GET /{n}")
        );
    }
    assert_eq!(backend.connections(), 1);
}

#[test]
fn http_1_0() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire
            .send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n");
        After::KeepAlive
    });
    let gateway = Gateway::before(&backend);
    // HTTP/1.0 has no chunked encoding: the body ends with the connection.
    let mut client = gateway.client();
    let response =
        client.ask("GET / HTTP/1.0\r\nHost: a.example\r\nConnection: keep-alive\r\n\r\n");
    assert_eq!(
        (
            response.text().as_str(),
            response.field("transfer-encoding")
        ),
        ("hello", None)
    );
    assert_eq!(response.field("connection"), Some("close"));

    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    let response =
        client.ask("GET /a HTTP/1.0\r\nHost: a.example\r\nConnection: keep-alive\r\n\r\n");
    assert_eq!(response.field("connection"), Some("keep-alive"));
    let response = client.ask("GET /b HTTP/1.0\r\nHost: a.example\r\n\r\n");
    assert_eq!(
        (response.text().as_str(), response.field("connection")),
        ("GET /b", Some("close"))
    );
    client.assert_closed();
    assert_eq!(
        backend.requests()[0].version,
        "HTTP/1.1",
        "the gateway sends its own HTTP version"
    );
    // Without Host, only rules without a host match.
    assert_eq!(gateway.client().ask("GET / HTTP/1.0\r\n\r\n").status, 404);
}

#[test]
fn forwards_responses_without_a_body() {
    let backend = Backend::on_request(|request, wire| {
        let answer = match request.target.as_str() {
            "/204" => "HTTP/1.1 204 No Content\r\n\r\n",
            "/304" => "HTTP/1.1 304 Not Modified\r\nETag: \"x\"\r\nContent-Length: 1000\r\n\r\n",
            "/205" => "HTTP/1.1 205 Reset Content\r\nContent-Length: 0\r\n\r\n",
            _ => "HTTP/1.1 200 OK\r\nContent-Length: 1000\r\nX-Backend: here\r\n\r\n",
        };
        let _ = wire.send(answer);
        After::KeepAlive
    });
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    let head = client.ask("HEAD /head HTTP/1.1\r\nHost: a.example\r\n\r\n");
    assert_eq!(
        (
            head.status,
            head.field("content-length"),
            head.field("x-backend")
        ),
        (200, Some("1000"), Some("here"))
    );
    let empty = client.get("a.example", "/204");
    assert_eq!(
        (
            empty.status,
            empty.field("content-length"),
            empty.field("transfer-encoding")
        ),
        (204, None, None)
    );
    assert_eq!(client.get("a.example", "/304").field("etag"), Some("\"x\""));
    assert_eq!(client.get("a.example", "/205").status, 205);
    // All requests use one connection, so that leftover data would be detected.
    assert_eq!(
        client
            .ask("HEAD /head HTTP/1.1\r\nHost: a.example\r\n\r\n")
            .status,
        200
    );
    assert_eq!(backend.connections(), 1);
}

#[test]
fn forwards_safe_trailers() {
    let backend = answering(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum\r\n\r\n5\r\nhello\r\n0\r\nX-Sum: 2\r\n\
         Content-Length: 7\r\nTransfer-Encoding: chunked\r\nSet-Cookie: a=b\r\n\r\n",
    );
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    let request = "POST / HTTP/1.1\r\nHost: a.example\r\nTE: trailers\r\nConnection: TE\r\nTransfer-Encoding: chunked\r\n\r\n\
                   3\r\nabc\r\n0\r\nX-Sum: 1\r\nContent-Length: 9\r\nHost: b.example\r\nTransfer-Encoding: chunked\r\n\
                   Authorization: x\r\nX-Real-IP: 10.0.0.1\r\nX-Forwarded-For: 10.0.0.1\r\nX.Real.IP: 10.0.0.1\r\n\
                   X-Scheme: https\r\nX-Original-Forwarded-For: 10.0.0.1\r\n\r\n";
    let response = client.ask(request);
    assert_eq!(
        (response.text().as_str(), response.trailers.get("x-sum")),
        ("hello", Some("2"))
    );
    for name in ["content-length", "transfer-encoding", "set-cookie"] {
        assert_eq!(response.trailers.get(name), None, "{name}");
    }
    let seen = backend.only_request();
    assert_eq!(
        (&*seen.body, seen.trailers.get("x-sum")),
        (&b"abc"[..], Some("1"))
    );
    assert_eq!(seen.trailers.0.len(), 1, "{:?}", seen.trailers);
    assert_eq!(seen.field("te"), Some("trailers"));
    assert_eq!(seen.field("x-real-ip"), Some("127.0.0.1"));
    // `TE: trailers` alone is sufficient.
    let request = "GET / HTTP/1.1\r\nHost: a.example\r\nTE: deflate\r\nTE: trailers, x\r\nConnection: TE\r\n\r\n";
    assert_eq!(client.ask(request).trailers.get("x-sum"), Some("2"));
    let response = client.get("a.example", "/");
    assert_eq!(
        (response.text().as_str(), response.trailers.0.len()),
        ("hello", 0)
    );
}

#[test]
fn removes_trailers_that_connection_names() {
    let rest = "Connection: x-hop, te\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nX-Hop: 1\r\nX-Sum: 2\r\n\r\n";
    let backend = answering(&format!("HTTP/1.1 200 OK\r\n{rest}"));
    let gateway = Gateway::before(&backend);
    let response = gateway.client().ask(format!(
        "POST / HTTP/1.1\r\nHost: a.example\r\nTE: trailers\r\n{rest}"
    ));
    for trailers in [&backend.only_request().trailers, &response.trailers] {
        assert_eq!(
            (trailers.get("x-hop"), trailers.get("x-sum")),
            (None, Some("2"))
        );
    }
}

#[test]
fn responds_with_100_continue() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    client.send(
        "POST / HTTP/1.1\r\nHost: a.example\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n",
    );
    assert_eq!(client.response().status, 100);
    client.send("hello");
    assert_eq!(client.response().text(), "hello");
    // After a final response, the client does not send the body, and the connection closes.
    client
        .send("POST / HTTP/1.1\r\nHost: nobody.example\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n");
    let response = client.response();
    assert_eq!(
        (response.status, response.field("connection")),
        (404, Some("close"))
    );
    client.assert_closed();
}

#[test]
fn forwards_early_responses() {
    let backend = Backend::on_head(|_, wire| {
        let _ = wire.send("HTTP/1.1 401 Unauthorized\r\nContent-Length: 2\r\n\r\nno");
        After::Close
    });
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    client.send("POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 500000\r\n\r\nsome");
    let response = client.response();
    assert_eq!((response.status, response.text().as_str()), (401, "no"));
}

#[test]
fn handles_interim_responses() {
    let backend = answering(
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n\
         HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
    );
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    for _ in 0..3 {
        let responses: Vec<_> = std::iter::once(client.get("a.example", "/")).collect();
        let last = responses.last().unwrap();
        assert_eq!((last.status, last.text().as_str()), (200, "ok"));
    }
}

/// Upgrades the connection and echoes all data in upper case.
fn shout(request: &mut Request, wire: &mut Wire) -> After {
    assert_eq!(request.field("upgrade"), Some("websocket"));
    let _ = wire.send(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: x\r\n\r\nWELCOME ",
    );
    loop {
        let piece = std::mem::take(&mut wire.input).to_ascii_uppercase();
        if !piece.is_empty() {
            let _ = wire.send(piece);
        }
        if wire.fill().unwrap_or(0) == 0 {
            break;
        }
    }
    let _ = wire.send("GOODBYE");
    After::Close
}

const WEBSOCKET: &str = "GET /chat HTTP/1.1\r\nHost: a.example\r\nConnection: keep-alive, Upgrade\r\n\
                         Upgrade: websocket\r\nSec-WebSocket-Key: x\r\nSec-WebSocket-Version: 13\r\n\r\n";

#[test]
fn forwards_websockets_over_tls() {
    let backend = Backend::on_request(shout);
    let gateway = Gateway::before(&backend);
    let mut client = gateway.tls_client("a.example");
    let response = client.ask(WEBSOCKET);
    assert_eq!(
        (response.status, response.field("upgrade")),
        (101, Some("websocket"))
    );
    assert_eq!(response.field("sec-websocket-accept"), Some("x"));
    assert_eq!(
        response
            .field("connection")
            .map(str::to_ascii_lowercase)
            .as_deref(),
        Some("upgrade")
    );
    assert_eq!(client.wire.take(8), b"WELCOME ");
    client.send("hello");
    assert_eq!(client.wire.take(5), b"HELLO");
    let large = vec![b'x'; 3_000_000];
    let mut sender = client;
    let back = thread::scope(|scope| {
        // This is larger than all buffers.
        let mut tcp = sender.wire.tcp().try_clone().unwrap();
        let _ = tcp.flush();
        scope.spawn(|| {
            for piece in large.chunks(50_000) {
                sender.send(piece);
                assert_eq!(sender.wire.take(piece.len()).len(), piece.len());
            }
        });
        large.len()
    });
    assert_eq!(back, large.len());
    sender.wire.finish();
    assert_eq!(sender.wire.take_all(), b"GOODBYE");
}

/// Data sent before the 101 belongs to the new protocol.
#[test]
fn forwards_data_sent_with_an_upgrade() {
    let backend = Backend::on_request(shout);
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    client.send(format!("{WEBSOCKET}early"));
    assert_eq!(client.response().status, 101);
    assert_eq!(client.wire.take(13), b"WELCOME EARLY");
}

#[test]
fn closes_idle_tunnels() {
    let backend = Backend::on_request(shout);
    let gateway = Gateway::in_front_of(backend.address(), &[("proxy-read-timeout", "1")], &[]);
    let _client = eventually("an upgrade within the timeout", || {
        let mut client = gateway.client();
        (client.ask(WEBSOCKET).status == 101).then_some(client)
    });
    eventually("the end of the tunnel", || backend.open_connections() == 0);
}

#[test]
fn handles_rejected_and_unsolicited_upgrades() {
    let refused = answering("HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno");
    let gateway = Gateway::before(&refused);
    let mut client = gateway.client();
    assert_eq!(client.ask(WEBSOCKET).text(), "no");
    assert_eq!(
        client.ask(WEBSOCKET).text(),
        "no",
        "the connection stays open"
    );

    let unasked =
        answering("HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: Upgrade\r\n\r\n");
    let gateway = Gateway::before(&unasked);
    let response = gateway.client().get("a.example", "/");
    assert_eq!(response.status, 502);
    assert!(
        response.text().contains("unexpected 101"),
        "{}",
        response.text()
    );
}

/// Waits until a transfer has started, and `sent` stays the same while the worker answers other
/// requests.
fn until_stalled(gateway: &Gateway, sent: &AtomicUsize) -> usize {
    eventually("the transfer stalls", || {
        let (before, mut other) = (sent.load(Ordering::Relaxed), gateway.client());
        (0..30).for_each(|_| assert_eq!(other.get("unknown.example", "/").status, 404));
        (before > 0 && sent.load(Ordering::Relaxed) == before).then_some(before)
    })
}

#[test]
fn uploads_have_backpressure() {
    let (taken, head_arrived) = mpsc::channel::<()>();
    let (go_on, gate) = mpsc::channel::<()>();
    let gate = std::sync::Mutex::new(gate);
    let backend = Backend::on_head(move |request, wire| {
        let _ = taken.send(());
        let _ = gate.lock().unwrap().recv();
        request.read_body(wire);
        let length = request.body.len();
        request.body.clear();
        let _ = wire.send(format!(
            "HTTP/1.1 200 OK\r\nX-Length: {length}\r\nContent-Length: 0\r\n\r\n"
        ));
        After::KeepAlive
    });
    let gateway = Gateway::in_front_of(backend.address(), &[("proxy-body-size", "0")], &[]);
    let before = gateway.resident();
    const SIZE: usize = 64 * 1024 * 1024;
    let mut client = gateway.client();
    client
        .send("POST / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n");
    head_arrived
        .recv_timeout(TEST_TIMEOUT)
        .expect("the head goes ahead of the body");
    let piece = vec![b'x'; 64 * 1024];
    let mut sender = client.wire.tcp().try_clone().unwrap();
    let sent = Arc::new(AtomicUsize::new(0));
    let count = sent.clone();
    let upload = thread::spawn(move || {
        for _ in 0..SIZE / piece.len() {
            write!(sender, "{:x}\r\n", piece.len()).unwrap();
            sender.write_all(&piece).unwrap();
            count.fetch_add(piece.len(), Ordering::Relaxed);
            sender.write_all(b"\r\n").unwrap();
        }
        sender.write_all(b"0\r\n\r\n").unwrap();
    });
    assert!(
        until_stalled(&gateway, &sent) < SIZE,
        "64 MiB are held back while the backend reads nothing"
    );
    let held = gateway.resident().saturating_sub(before);
    assert!(held < 8 * 1024, "{held} KiB more than before");
    go_on.send(()).unwrap();
    assert_eq!(
        client.response().field("x-length"),
        Some(&*(SIZE + 1).to_string())
    );
    upload.join().unwrap();
    let held = gateway.resident().saturating_sub(before);
    assert!(held < 8 * 1024, "{held} KiB more than before");
}

#[test]
fn uploads_continue_while_the_response_is_not_read() {
    // This is larger than all socket buffers.
    const SIZE: usize = 48 * 1024 * 1024;
    let backend = Backend::on_head(|request, wire| {
        let mut out = wire.tcp().try_clone().unwrap();
        let response = thread::spawn(move || {
            let piece = vec![b'x'; 64 * 1024];
            write!(out, "HTTP/1.1 200 OK\r\nContent-Length: {SIZE}\r\n\r\n").unwrap();
            (0..SIZE / piece.len()).for_each(|_| out.write_all(&piece).unwrap());
        });
        request.read_body(wire);
        assert_eq!(request.body.len(), SIZE);
        request.body.clear();
        response.join().unwrap();
        After::KeepAlive
    });
    let gateway = Gateway::in_front_of(backend.address(), &[("proxy-body-size", "0")], &[]);
    let mut client = gateway.client();
    client.send(format!(
        "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: {SIZE}\r\n\r\n"
    ));
    client.send(vec![b'y'; SIZE]);
    assert_eq!(client.response().body.len(), SIZE);
}

#[test]
fn downloads_have_backpressure() {
    const SIZE: usize = 64 * 1024 * 1024;
    let sent = Arc::new(AtomicUsize::new(0));
    let count = sent.clone();
    let backend = Backend::on_request(move |_, wire| {
        let piece = vec![b'x'; 64 * 1024];
        let _ = wire.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {SIZE}\r\n\r\n"));
        for _ in 0..SIZE / piece.len() {
            let _ = wire.send(&piece);
            count.fetch_add(piece.len(), Ordering::Relaxed);
        }
        After::KeepAlive
    });
    let gateway = Gateway::before(&backend);
    let before = gateway.resident();
    let mut client = gateway.tls_client("a.example");
    client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
    assert!(
        until_stalled(&gateway, &sent) < SIZE,
        "64 MiB are held back"
    );
    let held = gateway.resident().saturating_sub(before);
    assert!(held < 8 * 1024, "{held} KiB more than before");
    assert_eq!(client.response().body.len(), SIZE);
}

#[test]
fn cancels_requests_of_closed_connections() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire.fill();
        After::Close
    });
    let gateway = Gateway::before(&backend);
    for mut client in [gateway.client(), gateway.tls_client("a.example")] {
        client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
        eventually("the request", || backend.open_connections() == 1);
        drop(client);
        eventually("the end of the request", || backend.open_connections() == 0);
    }
}

#[test]
fn detects_closed_connections_during_a_response() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire
            .send("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n");
        let _ = wire.send("5\r\nhello\r\n");
        let _ = wire.fill();
        After::Close
    });
    let gateway = Gateway::with(&backend, &["log-format: json"]);
    for mut client in [gateway.client(), gateway.tls_client("a.example")] {
        client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
        while !client.wire.input.ends_with(b"hello\r\n") {
            assert!(client.wire.fill().unwrap() > 0);
        }
        drop(client);
        eventually("the end of the request", || backend.open_connections() == 0);
    }
    eventually("both in the log", || {
        gateway.log().matches(r#""reason":"client_closed""#).count() == 2
    });
    assert_eq!(gateway.metric("portcullis_responses_broken_total"), 2.0);
}

/// An incomplete body that ends with the connection must be distinguishable.
#[test]
fn incomplete_responses_reset_http_1_0_connections() {
    let backend = Backend::answering(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
        After::Close,
    );
    let gateway = Gateway::with(&backend, &["log-format: json"]);
    let mut client = gateway.client();
    client.send("GET / HTTP/1.0\r\nHost: a.example\r\n\r\n");
    let mut tcp = client.wire.tcp();
    let end = std::io::Read::read_to_end(&mut tcp, &mut Vec::new());
    assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    let reason = r#""reason":"upstream_body_truncated""#;
    eventually("the reason in the log", || gateway.log().contains(reason));
    assert_eq!(gateway.metric("portcullis_responses_broken_total"), 1.0);
    // Complete responses are not counted.
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["log-format: json"]);
    for request in [
        "GET / HTTP/1.1",
        "HEAD / HTTP/1.1",
        "HEAD /nowhere HTTP/1.1",
        "POST / HTTP/1.0",
    ] {
        let host = if request.contains("nowhere") {
            "nobody.example"
        } else {
            "a.example"
        };
        gateway
            .client()
            .ask(format!("{request}\r\nHost: {host}\r\n\r\n"));
    }
    eventually("all in the log", || {
        gateway.log().matches(r#""path":"/"#).count() >= 4
    });
    assert_eq!(
        gateway.metric("portcullis_responses_broken_total"),
        0.0,
        "{}",
        gateway.log()
    );
}

#[test]
fn logs_and_counts_malformed_requests() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["log-format: json"]);
    for (request, status, reason) in [
        (
            "GET / HTTP/1.1\r\nHost : a.example\r\n\r\n",
            400,
            "malformed_head",
        ),
        ("GET / HTTP/1.1\r\n\r\n", 400, "bad_host"),
        (
            "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: -1\r\n\r\n",
            400,
            "bad_framing",
        ),
        (
            "GET / HTTP/1.1\r\nHost: a.example\r\nExpect: x\r\n\r\n",
            417,
            "bad_expectation",
        ),
        (
            "GET / HTTP/3.0\r\nHost: a.example\r\n\r\n",
            505,
            "bad_version",
        ),
        (
            &format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(40_000)),
            414,
            "target_too_long",
        ),
        (
            &format!("GET / HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(70_000)),
            431,
            "head_too_large",
        ),
        (
            &format!("GET / HTTP/1.1\r\n{}\r\n", "X: 1\r\n".repeat(101)),
            431,
            "too_many_fields",
        ),
    ] {
        assert_eq!(gateway.client().ask(request).status, status, "{reason}");
        let line = format!(r#""status":{status},"#);
        let reason = format!(r#""reason":"{reason}""#);
        let is_logged = || {
            gateway
                .log()
                .lines()
                .any(|logged| logged.contains(&line) && logged.contains(&reason))
        };
        eventually(&reason, is_logged);
    }
    assert_eq!(gateway.metric("portcullis_responses_broken_total"), 0.0);
    let metrics = gateway.admin("/metrics");
    let counted = metrics.lines().find(|line| {
        let is_refusal = line.contains(r#"status="400""#) && line.contains(r#"method="OTHER""#);
        line.starts_with("nginx_ingress_controller_requests{") && is_refusal
    });
    let counted = counted.unwrap_or_else(|| panic!("{metrics}"));
    assert!(
        counted.contains(r#"host="_unknown""#) && counted.ends_with(" 3"),
        "{counted}"
    );
}

#[test]
fn rejects_large_bodies() {
    let backend = Backend::echo();
    let gateway = Gateway::in_front_of(backend.address(), &[("proxy-body-size", "10k")], &[]);
    let body = "x".repeat(10 * 1024);
    let mut client = gateway.client();
    let post = |body: &str| {
        format!(
            "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    assert_eq!(client.ask(post(&body)).status, 200);
    // With Content-Length, the request is rejected before the body is read.
    let large = "x".repeat(3_000_000);
    let response = client.ask(post(&large));
    assert_eq!(
        (response.status, response.field("connection")),
        (413, Some("close"))
    );
    // A chunked body is aborted at the limit.
    let mut client = gateway.client();
    client.send("POST / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n");
    client.send(format!("{:x}\r\n{body}\r\n", body.len()));
    client.send("1\r\nx\r\n0\r\n\r\n");
    assert_eq!(client.response().status, 413);
    assert_eq!(
        backend.lines(),
        ["POST /"],
        "only the body within the limit is complete"
    );
}

#[test]
fn counts_all_request_bodies() {
    let backend = Backend::echo();
    for limit in ["10k", "0"] {
        let gateway = Gateway::in_front_of(backend.address(), &[("proxy-body-size", limit)], &[]);
        let mut client = gateway.client();
        let head = "POST / HTTP/1.1\r\nHost: a.example\r\n";
        assert_eq!(
            client
                .ask(format!("{head}Content-Length: 3\r\n\r\nabc"))
                .status,
            200
        );
        let chunks = "4\r\ndefg\r\n3\r\nhij\r\n0\r\n\r\n";
        assert_eq!(
            client
                .ask(format!("{head}Transfer-Encoding: chunked\r\n\r\n{chunks}"))
                .status,
            200
        );
        let counted = || gateway.metric("nginx_ingress_controller_request_size_sum");
        eventually("the bytes of both", || counted() == 10.0);
    }
}

#[test]
fn error_responses_keep_the_connection_open() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    assert_eq!(client.get("nobody.example", "/").status, 404);
    assert_eq!(client.get("a.example", "/").status, 200);
    let body = "x".repeat(2000);
    let post =
        format!("POST / HTTP/1.1\r\nHost: nobody.example\r\nContent-Length: 2000\r\n\r\n{body}");
    assert_eq!(client.ask(post).status, 404);
    assert_eq!(client.get("a.example", "/").status, 200);
}
