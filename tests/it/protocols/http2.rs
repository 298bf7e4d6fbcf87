//! HTTP/2 clients.

use std::io::Write as _;
use std::net::TcpStream;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request};
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::frames::{
    self, ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, Frame, FrameClient,
};
use portcullis_testing::frames::{HEADERS, PING, RST_STREAM, StreamOutcome, WINDOW_UPDATE};
use portcullis_testing::http2::{Http2, get, post, receive};
use portcullis_testing::wire::Wire;
use portcullis_testing::{TEST_TIMEOUT, eventually, eventually_async};

use crate::fixtures::gateway::Gateway;

#[tokio::test]
async fn forwards_bodies_and_trailers() {
    let backend = Backend::on_request(|request, wire| {
        let body = String::from_utf8_lossy(&request.body).into_owned();
        let answer = format!(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: X-Hop\r\nX-Hop: 1\r\nKeep-Alive: timeout=5\r\n\r\n\
             {:x}\r\n{body}\r\n0\r\nX-Sum: 2\r\n\r\n",
            body.len()
        );
        let _ = wire.send(answer);
        After::KeepAlive
    });
    let gateway = Gateway::before(&backend);
    let mut client = gateway.http2("a.example").await;
    let mut trailers = HeaderMap::new();
    trailers.insert("x-sum", HeaderValue::from_static("1"));
    trailers.insert("content-length", HeaderValue::from_static("7"));
    trailers.insert("x-real-ip", HeaderValue::from_static("10.0.0.1"));
    let response = client
        .ask(post("a.example", "/a?b=c"), "hello", Some(trailers))
        .await
        .unwrap();
    assert_eq!((response.status, response.text().as_str()), (200, "hello"));
    assert_eq!(response.trailers.get("x-sum"), Some("2"));
    for name in ["connection", "x-hop", "keep-alive", "transfer-encoding"] {
        assert_eq!(response.field(name), None, "{name}");
    }
    let seen = backend.only_request();
    assert_eq!(
        (seen.method.as_str(), seen.target.as_str(), &*seen.body),
        ("POST", "/a?b=c", &b"hello"[..])
    );
    assert_eq!(seen.field("host"), Some("a.example"));
    assert_eq!(seen.trailers.get("x-sum"), Some("1"));
    assert_eq!(seen.trailers.0.len(), 1, "{:?}", seen.trailers);
    assert_eq!(seen.field("x-forwarded-proto"), Some("https"));
}

#[tokio::test]
async fn supports_many_concurrent_streams() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.http2("a.example").await;
    let mut answers = Vec::new();
    for n in 0..100 {
        answers.push(
            client
                .begin(get("a.example", &format!("/{n}")), true)
                .await
                .unwrap()
                .0,
        );
    }
    for (n, answer) in answers.into_iter().enumerate() {
        assert_eq!(receive(answer).await.unwrap().text(), format!("GET /{n}"));
    }
}

#[tokio::test]
async fn forwards_large_bodies() {
    let backend = Backend::echo();
    let gateway = Gateway::in_front_of(backend.address(), &[("proxy-body-size", "0")], &[]);
    let mut client = gateway.http2("a.example").await;
    let body = Bytes::from(vec![b'x'; 8 * 1024 * 1024]);
    let response = client
        .ask(post("a.example", "/"), body.clone(), None)
        .await
        .unwrap();
    assert_eq!(response.body.len(), body.len());
}

#[tokio::test]
async fn joins_cookie_headers() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.http2("a.example").await;
    let request = Request::get("https://a.example/")
        .header("cookie", "a=1")
        .header("cookie", "b=2");
    client
        .ask(request.body(()).unwrap(), "", None)
        .await
        .unwrap();
    let seen = backend.only_request();
    assert_eq!(seen.fields.all("cookie").collect::<Vec<_>>(), ["a=1; b=2"]);
}

#[test]
fn rejects_malformed_requests() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let plain = frames::get("a.example", "/");
    let with = |name: &'static str, value: &'static str| [&plain[..], &[(name, value)]].concat();
    let replaced = |name: &str, value: &'static str| -> Vec<(&'static str, &'static str)> {
        plain
            .iter()
            .map(|(known, old)| {
                if *known == name {
                    (*known, value)
                } else {
                    (*known, *old)
                }
            })
            .collect()
    };
    let without = |name: &str| {
        plain
            .iter()
            .filter(|(known, _)| *known != name)
            .copied()
            .collect::<Vec<_>>()
    };
    let mut late = without(":path");
    late.extend([("accept", "*/*"), (":path", "/")]);
    for fields in [
        with("transfer-encoding", "chunked"),
        with("connection", "close"),
        with("connection", "x-forwarded-for"),
        with("keep-alive", "timeout=5"),
        with("proxy-connection", "close"),
        with("upgrade", "websocket"),
        with("te", "gzip"),
        with("x", "a\r\nb: c"),
        with("x", "a\nb"),
        with("x", "a\0b"),
        with("x", " a"),
        with("x", "a\t"),
        with("x:y", "z"),
        with("x y", "z"),
        with("X-Upper", "z"),
        with("", "z"),
        with(":path", "/other"),
        with(":unknown", "x"),
        with(":protocol", "websocket"),
        with("host", "b.example"),
        with("content-length", "5"),
        replaced(":path", ""),
        replaced(":path", "/x HTTP/1.1\r\nFoo: y"),
        replaced(":path", "x"),
        replaced(":path", "*"),
        replaced(":method", "GET / HTTP/1.1"),
        replaced(":method", ""),
        replaced(":authority", "a.example\r\nx: y"),
        replaced(":authority", "a.example/x"),
        replaced(":authority", "user@a.example"),
        replaced(":authority", ""),
        replaced(":scheme", "\r\n"),
        replaced(":scheme", ""),
        replaced(":scheme", "ftp"),
        without(":path"),
        without(":method"),
        without(":scheme"),
        without(":authority"),
        late,
    ] {
        let mut client = gateway.frames();
        client.headers(1, &fields, END_STREAM);
        let outcome = client.outcome(1);
        let refused = matches!(
            outcome,
            StreamOutcome::Status(400)
                | StreamOutcome::Reset(frames::PROTOCOL_ERROR)
                | StreamOutcome::GoAway(_)
                | StreamOutcome::Closed
        );
        assert!(refused, "{fields:?}: {outcome:?}");
    }
    assert!(backend.requests().is_empty(), "{:?}", backend.lines());
    // Older gRPC clients send `http` over TLS too.
    let mut client = gateway.frames();
    client.headers(1, &replaced(":scheme", "http"), END_STREAM);
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
}

#[test]
fn logs_each_malformed_request() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    let large = "x".repeat(70_000);
    let malformed = [
        ("connection", "close"),
        ("x", " a"),
        (":path", "/"),
        ("x", &large),
    ];
    for (field, stream) in malformed.into_iter().zip([1, 5, 9, 13]) {
        let fields = [&frames::get("a.example", "/")[..], &[field]].concat();
        let block = frames::block(&fields);
        let (first, rest) = block.split_at(block.len().min(16_000));
        client.send(
            HEADERS,
            END_STREAM | if rest.is_empty() { END_HEADERS } else { 0 },
            stream,
            first,
        );
        let mut pieces = rest.chunks(16_000).peekable();
        while let Some(piece) = pieces.next() {
            client.send(
                CONTINUATION,
                if pieces.peek().is_none() {
                    END_HEADERS
                } else {
                    0
                },
                stream,
                piece,
            );
        }
        client.outcome(stream);
        client.get(stream + 2, "a.example", "/");
        assert_eq!(
            client.outcome(stream + 2),
            StreamOutcome::Status(200),
            "{}",
            field.0
        );
    }
    let is_refusal = |line: &&str| {
        let reasons = ["reason=bad_header_block", "reason=head_too_large"];
        line.contains("\"- https://* HTTP/2.0\"")
            && reasons.iter().any(|reason| line.contains(reason))
    };
    eventually("a line for each", || {
        gateway.log().lines().filter(is_refusal).count() == malformed.len()
    });
    assert_eq!(backend.requests().len(), malformed.len());
}

#[test]
fn requires_settings_first() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let wire = Wire::client(
        TcpStream::connect(gateway.https).unwrap(),
        Some("a.example"),
        &["h2"],
    )
    .unwrap();
    let mut client = FrameClient { wire, polite: true };
    client
        .wire
        .send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .unwrap();
    client.get(1, "a.example", "/");
    assert_eq!(client.goaway(), Some(frames::PROTOCOL_ERROR));
    assert!(backend.requests().is_empty());
}

#[test]
fn rejects_malformed_trailers() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    for (name, value) in [
        (":path", "/admin"),
        ("connection", "close"),
        ("X-Sum", "1"),
        ("x-sum", " 1"),
    ] {
        let mut client = gateway.frames();
        let mut fields = frames::get("a.example", "/");
        fields[0] = (":method", "POST");
        client.headers(1, &fields, 0);
        client.send(DATA, 0, 1, "hello");
        client.headers(1, &[(name, value)], END_STREAM);
        assert_eq!(
            client.outcome(1),
            StreamOutcome::Reset(frames::PROTOCOL_ERROR),
            "{name}: {value}"
        );
    }
    // The body may have been forwarded already.
    assert!(
        backend.requests().iter().all(|request| !request.complete),
        "{:?}",
        backend.requests()
    );
}

/// Scripts send quotes and angle brackets unescaped. Fragments are not allowed.
#[test]
fn targets_are_forwarded_as_sent() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    for (stream, target) in [(1, "/a?b=\"c\"&d=<e>"), (3, "/`a`//b"), (5, "/?")] {
        client.get(stream, "a.example", target);
        assert_eq!(
            client.outcome(stream),
            StreamOutcome::Status(200),
            "{target}"
        );
        assert_eq!(backend.requests().last().unwrap().target, target);
    }
    for (stream, target) in [
        (7, "/a#b"),
        (9, "/a?b#"),
        (11, "https://a.example/"),
        (13, "/a b"),
    ] {
        client.get(stream, "a.example", target);
        assert_eq!(
            client.outcome(stream),
            StreamOutcome::Status(400),
            "{target}"
        );
    }
    assert_eq!(backend.requests().len(), 3);
}

#[test]
fn errors_contain_the_reason() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    let large = "x".repeat(70_000);
    let texts = [
        ("x", &*large, 431, "too large"),
        ("connection", "close", 400, "malformed"),
    ];
    for (stream, (name, value, status, text)) in [1, 3].into_iter().zip(texts) {
        let block = frames::block(&[&frames::get("a.example", "/")[..], &[(name, value)]].concat());
        let mut pieces = block.chunks(16_000).peekable();
        let mut kind = HEADERS;
        while let Some(piece) = pieces.next() {
            let last = if pieces.peek().is_none() {
                END_HEADERS
            } else {
                0
            };
            client.send(
                kind,
                last | if kind == HEADERS { END_STREAM } else { 0 },
                stream,
                piece,
            );
            kind = CONTINUATION;
        }
        assert_eq!(client.outcome(stream), StreamOutcome::Status(status));
        let body = client.find(|frame| frame.kind == DATA).unwrap();
        let body = String::from_utf8(body.payload).unwrap();
        assert!(body.contains(text), "{body}");
        // The log contains the reason even if the client ignores the response.
        assert_eq!(
            client.outcome(stream),
            StreamOutcome::Reset(frames::PROTOCOL_ERROR)
        );
    }
}

/// gRPC streams and uploads can have a DATA frame for each small part.
#[tokio::test]
async fn accepts_uploads_in_small_frames() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.http2("a.example").await;
    let (response, mut stream) = client.begin(post("a.example", "/"), false).await.unwrap();
    let piece = Bytes::from_static(b"fifteen bytes..");
    for _ in 0..60_000 {
        stream.send_data(piece.clone(), false).unwrap();
    }
    stream.send_data(Bytes::new(), true).unwrap();
    assert_eq!(receive(response).await.unwrap().body, piece.repeat(60_000));
}

#[test]
fn rejects_bodies_with_a_wrong_length() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    for (length, data) in [
        ("5", "hel"),
        ("5", "hello w"),
        ("0", "x"),
        ("5, 5", "hello"),
        ("+5", "hello"),
    ] {
        let mut client = gateway.frames();
        let mut fields = frames::get("a.example", "/").to_vec();
        fields[0] = (":method", "POST");
        fields.push(("content-length", length));
        client.headers(1, &fields, 0);
        client.send(DATA, END_STREAM, 1, data);
        let outcome = client.outcome(1);
        assert!(
            matches!(
                outcome,
                StreamOutcome::Status(400) | StreamOutcome::Reset(_) | StreamOutcome::GoAway(_)
            ),
            "{length} {data}: {outcome:?}"
        );
    }
    assert!(backend.lines().is_empty(), "{:?}", backend.requests());
}

#[test]
fn rejects_connect_and_trace_over_http_2() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    client.headers(
        1,
        &[(":method", "CONNECT"), (":authority", "a.example:443")],
        0,
    );
    assert_eq!(client.outcome(1), StreamOutcome::Status(405));
    let mut fields = frames::get("a.example", "/");
    fields[0] = (":method", "TRACE");
    client.headers(3, &fields, END_STREAM);
    assert_eq!(client.outcome(3), StreamOutcome::Status(405));
    assert!(backend.requests().is_empty());
}

#[test]
fn limits_header_count_and_size() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    let many: Vec<_> = (0..101).map(|n| (format!("x-{n}"), "y")).collect();
    let mut fields = frames::get("a.example", "/").to_vec();
    fields.extend(many.iter().map(|(name, value)| (name.as_str(), *value)));
    client.headers(1, &fields, END_STREAM);
    assert_eq!(client.outcome(1), StreamOutcome::Status(431));
    // Headers are accepted up to the size limit, regardless of the number of frames.
    for (stream, size, status) in [(5, 32, 200), (7, 60, 200), (9, 70, 431)] {
        let value = "x".repeat(size * 1024);
        let mut fields = frames::get("a.example", "/").to_vec();
        fields.push(("cookie", &value));
        let block = frames::block(&fields);
        let (first, rest) = block.split_at(16_000);
        client.send(HEADERS, END_STREAM, stream, first);
        let mut pieces = rest.chunks(16_000).peekable();
        while let Some(piece) = pieces.next() {
            client.send(
                CONTINUATION,
                if pieces.peek().is_none() {
                    END_HEADERS
                } else {
                    0
                },
                stream,
                piece,
            );
        }
        assert_eq!(
            client.outcome(stream),
            StreamOutcome::Status(status),
            "{size} KiB"
        );
    }
}

#[test]
fn clients_receive_responses_while_sending() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    let mut fields = frames::get("a.example", "/").to_vec();
    fields[0] = (":method", "POST");
    fields.push(("content-length", "2000000"));
    client.headers(1, &fields, 0);
    client.send(DATA, 0, 1, [b'x'; 16_000]);
    assert_eq!(client.outcome(1), StreamOutcome::Status(413));
    let is_end = |frame: &Frame| frame.stream == 1 && frame.flags & END_STREAM != 0;
    client.find(is_end).unwrap();
    // The client has time to read the response before the stream is closed.
    client.send(DATA, 0, 1, [b'x'; 16_000]);
    client.send(PING, 0, 0, [7; 8]);
    let next = client
        .find(|frame| matches!(frame.kind, PING | RST_STREAM))
        .unwrap();
    assert_eq!(next.kind, PING);
    assert_eq!(client.outcome(1), StreamOutcome::Reset(frames::NO_ERROR));
    client.get(3, "a.example", "/");
    assert_eq!(client.outcome(3), StreamOutcome::Status(200));
}

#[test]
fn supports_expect_100_continue() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    let mut fields = frames::get("a.example", "/").to_vec();
    fields[0] = (":method", "POST");
    fields.extend([("content-length", "5"), ("expect", "100-continue")]);
    client.headers(1, &fields, 0);
    assert_eq!(client.outcome(1), StreamOutcome::Status(100));
    client.send(DATA, END_STREAM, 1, "hello");
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
    assert_eq!(backend.only_request().body, b"hello");
    // An error is sent instead of 100 Continue.
    fields[2] = (":authority", "nobody.example");
    client.headers(3, &fields, 0);
    assert_eq!(client.outcome(3), StreamOutcome::Status(421));
    fields[2] = (":authority", "a.example");
    fields[5] = ("expect", "200-ok");
    client.headers(5, &fields, 0);
    assert_eq!(client.outcome(5), StreamOutcome::Status(417));
    assert_eq!(backend.requests().len(), 1);
}

#[tokio::test]
async fn uploads_continue_while_the_response_is_not_read() {
    // The response exceeds all socket buffers, the upload exceeds the stream window.
    const RESPONSE: usize = 32 * 1024 * 1024;
    const UPLOAD: usize = 4 * 1024 * 1024;
    let (done, mut taken) = tokio::sync::mpsc::unbounded_channel();
    let backend = Backend::on_head(move |request, wire| {
        let mut out = wire.tcp().try_clone().unwrap();
        let response = std::thread::spawn(move || {
            let _ = write!(out, "HTTP/1.1 200 OK\r\nContent-Length: {RESPONSE}\r\n\r\n");
            let _ = out.write_all(&vec![b'x'; RESPONSE]);
        });
        request.read_body(wire);
        let _ = done.send(request.body.len());
        response.join().unwrap();
        After::Close
    });
    let gateway = Gateway::in_front_of(backend.address(), &[("proxy-body-size", "0")], &[]);
    let mut client = gateway.http2("a.example").await;
    let (response, mut upload) = client.begin(post("a.example", "/"), false).await.unwrap();
    upload
        .send_data(Bytes::from(vec![b'y'; UPLOAD]), true)
        .unwrap();
    let response = response.await.unwrap();
    let length = tokio::time::timeout(TEST_TIMEOUT, taken.recv()).await;
    assert_eq!(
        length.expect("the whole upload while nothing of the response is read"),
        Some(UPLOAD)
    );
    assert_eq!(response.status(), 200);
}

#[test]
fn times_out_clients_without_a_window() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n");
        while wire.send(vec![b'x'; 100_000]).is_ok() {}
        After::Close
    });
    let gateway = Gateway::with(&backend, &["client-body-timeout: 500ms"]);
    let before = gateway.resident();
    let mut client = frames::FrameClient::connect(gateway.https, "a.example", &[(4, 0)]);
    for n in 0..20u32 {
        client.get(2 * n + 1, "a.example", "/");
    }
    eventually("the requests", || backend.requests().len() == 20);
    eventually("the streams to be reset", || {
        backend.open_connections() == 0
    });
    let grown = gateway.resident().saturating_sub(before);
    assert!(grown < 32 * 1024, "{grown} KiB more than before");
    // Reading one byte at a time is too slow as well.
    client.get(41, "a.example", "/");
    eventually("the request", || backend.requests().len() == 21);
    eventually("the stream to be reset", || {
        client.send(WINDOW_UPDATE, 0, 41, 1u32.to_be_bytes());
        backend.open_connections() == 0
    });
    // The timeout applies even to a small response.
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["client-body-timeout: 500ms"]);
    let mut client = frames::FrameClient::connect(gateway.https, "a.example", &[(4, 0)]);
    client.get(1, "a.example", "/");
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
    assert_eq!(client.outcome(1), StreamOutcome::Reset(frames::CANCEL));
}

#[test]
fn times_out_incomplete_bodies() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["client-body-timeout: 500ms"]);
    let mut client = gateway.frames();
    let mut fields = frames::get("a.example", "/").to_vec();
    fields[0] = (":method", "POST");
    client.headers(1, &fields, 0);
    client.send(DATA, 0, 1, "hello");
    assert_eq!(client.outcome(1), StreamOutcome::Status(408));
    eventually("the backend connection to close", || {
        backend.open_connections() == 0
    });
    let fields = [fields.as_slice(), &[("content-length", "0")]].concat();
    client.headers(3, &fields, 0);
    assert_eq!(client.outcome(3), StreamOutcome::Status(408));
    let is_one = |line: &&str| line.contains("\" 408 ") && line.contains("reason=client_body");
    eventually("a line in the log for both", || {
        gateway.log().lines().filter(is_one).count() == 2
    });
}

#[test]
fn refuses_excess_streams() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire.fill();
        After::Close
    });
    let gateway = Gateway::with(&backend, &["http2-max-concurrent-streams: 10"]);
    let mut client = gateway.frames();
    for n in 0..15u32 {
        client.get(2 * n + 1, "a.example", "/");
    }
    assert_eq!(
        client.outcome(21),
        StreamOutcome::Reset(frames::REFUSED_STREAM)
    );
    eventually("ten requests", || backend.requests().len() == 10);
    // Refused streams are not logged as malformed.
    drop(client);
    eventually("ten lines in the log", || {
        gateway.log().matches("HTTP/2.0\" 499 ").count() == 10
    });
    assert!(!gateway.log().contains("bad_header_block"));
    // These stream IDs are invalid.
    for streams in [[2, 4], [5, 3]] {
        let mut client = gateway.frames();
        for stream in streams {
            client.headers(stream, &frames::get("nobody.example", "/"), END_STREAM);
        }
        assert!(matches!(client.goaway(), Some(_) | None), "{streams:?}");
    }
}

#[test]
fn rejects_unsolicited_acknowledgements() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    client.send(PING, ACK, 0, [7; 8]);
    client.get(1, "a.example", "/");
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
}

#[tokio::test]
async fn cancels_requests_of_reset_streams() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire.fill();
        After::Close
    });
    let gateway = Gateway::before(&backend);
    let mut client: Http2 = gateway.http2("a.example").await;
    let (response, mut stream) = client.begin(post("a.example", "/"), false).await.unwrap();
    stream.send_data(Bytes::new(), true).unwrap();
    eventually_async("the request", async || backend.open_connections() == 1).await;
    stream.send_reset(h2::Reason::CANCEL);
    drop(response);
    eventually_async("the end of the request", async || {
        backend.open_connections() == 0
    })
    .await;
}
