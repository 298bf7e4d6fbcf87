//! HTTP/2 attacks, and normal clients with similar traffic.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc::{Receiver, channel};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::frames::{self, ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS};
use portcullis_testing::frames::{
    GOAWAY, PING, PRIORITY, RST_STREAM, SETTINGS, StreamOutcome, WINDOW_UPDATE,
};
use portcullis_testing::{TEST_TIMEOUT, eventually};

use crate::fixtures::gateway::Gateway;

/// Requests cancelled before they are read do not reach the backend.
#[test]
fn rapid_reset() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    for n in 0..50_000u32 {
        let stream = 2 * n + 1;
        client.get(stream, "a.example", "/");
        if !client.send(RST_STREAM, 0, stream, frames::CANCEL.to_be_bytes()) {
            break;
        }
    }
    assert!(matches!(
        client.goaway(),
        Some(frames::ENHANCE_YOUR_CALM) | None
    ));
    assert!(
        backend.requests().len() < 2_000,
        "{} requests got through",
        backend.requests().len()
    );
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").status,
        200
    );
}

/// Each request reaches the backend before it is cancelled, so the accept queue is not the limit.
#[test]
fn limits_cancelled_requests() {
    let backend = Backend::on_request(|request, wire| {
        if request.target == "/long" {
            let _ = wire.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nlong\r\n");
        }
        let _ = wire.fill();
        After::Close
    });
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    client.get(1, "a.example", "/long");
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
    let mut streams = (1..).map(|n| 2 * n + 1);
    for round in 1..=11 {
        let streams: Vec<_> = streams.by_ref().take(100).collect();
        for stream in &streams {
            assert!(client.get(*stream, "a.example", "/"));
        }
        eventually("the requests", || {
            backend.requests().len() == 100 * round + 1
        });
        for stream in &streams {
            client.send(RST_STREAM, 0, *stream, frames::CANCEL.to_be_bytes());
        }
        eventually("the requests to be cancelled", || {
            backend.open_connections() == 1
        });
    }
    // New requests are refused and can be repeated. The long response continues.
    let next = streams.next().unwrap();
    client.get(next, "a.example", "/");
    assert_eq!(
        client.outcome(next),
        StreamOutcome::Reset(frames::REFUSED_STREAM)
    );
    assert_eq!(backend.open_connections(), 1);
    for stream in streams.take(1100) {
        client.get(stream, "a.example", "/");
        client.send(RST_STREAM, 0, stream, frames::CANCEL.to_be_bytes());
    }
    assert_eq!(client.goaway(), Some(frames::ENHANCE_YOUR_CALM));
    eventually("the end of the long response", || {
        backend.open_connections() == 0
    });
    assert_eq!(backend.requests().len(), 1101);
    let is_long = |line: &&str| {
        line.contains("/long HTTP/2.0\" 200 ") && line.contains("reason=http2_resets")
    };
    eventually("its line in the log", || {
        gateway.log().lines().any(|line| is_long(&line))
    });
}

/// This client is like a map or a search field that cancels most requests during a download.
#[test]
fn accepts_clients_that_cancel_many_requests() {
    let (finish, finished) = std::sync::mpsc::channel::<()>();
    let finished = std::sync::Mutex::new(finished);
    let backend = Backend::on_request(move |request, wire| {
        match request.target.as_str() {
            "/video" => {
                let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nhalf");
                let _ = finished.lock().unwrap().recv();
                let _ = wire.send("half");
            }
            _ => _ = wire.fill(),
        }
        After::Close
    });
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    client.get(1, "a.example", "/video");
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
    for round in 0..40u32 {
        let streams = || (0..20).map(|n| 2 * (20 * round + n) + 3);
        for stream in streams() {
            assert!(client.get(stream, "a.example", "/tile"));
        }
        for stream in streams() {
            assert!(client.send(RST_STREAM, 0, stream, frames::CANCEL.to_be_bytes()));
        }
        // After the PING, all requests have been read.
        client.send(PING, 0, 0, [7; 8]);
        client
            .find(|frame| frame.kind == PING && frame.flags & ACK != 0)
            .expect("an open connection");
    }
    finish.send(()).unwrap();
    let end = client
        .find(|frame| frame.flags & END_STREAM != 0 && frame.kind == DATA)
        .unwrap();
    assert_eq!(end.stream, 1);
}

/// Resets caused by a client's invalid frames count like the client's own resets.
#[test]
fn made_you_reset() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire.fill();
        After::Close
    });
    let gateway = Gateway::before(&backend);
    let mischief: [(&str, u8, Vec<u8>); 3] = [
        ("a window update of 0", WINDOW_UPDATE, vec![0; 4]),
        (
            "a window that overflows",
            WINDOW_UPDATE,
            0x7fff_ffffu32.to_be_bytes().to_vec(),
        ),
        ("data after the end", DATA, b"x".to_vec()),
    ];
    for (what, kind, payload) in mischief {
        let mut client = gateway.frames();
        let mut sent = 0;
        for n in 0..5_000u32 {
            let stream = 2 * n + 1;
            sent += u32::from(client.get(stream, "a.example", "/"));
            if !client.send(kind, 0, stream, &payload) {
                break;
            }
        }
        let end = client.goaway();
        assert!(
            sent < 5_000 || end.is_some(),
            "{what}: {sent} went through, {end:?}"
        );
        eventually("the backend connection to close", || {
            backend.open_connections() == 0
        });
    }
}

#[test]
fn limits_continuation_frames() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let before = gateway.resident();
    for piece in [[0, 1, b'x', 1, b'y'].repeat(3000), Vec::new()] {
        let mut client = gateway.frames();
        client.send(
            HEADERS,
            END_STREAM,
            1,
            frames::block(&frames::get("a.example", "/")),
        );
        let mut closed = false;
        for _ in 0..50_000 {
            if !client.send(CONTINUATION, 0, 1, &piece) {
                closed = true;
                break;
            }
        }
        assert!(
            closed || client.goaway().is_some(),
            "{} bytes a frame",
            piece.len()
        );
    }
    let grown = gateway.resident().saturating_sub(before);
    assert!(grown < 16 * 1024, "{grown} KiB more than before");
}

#[test]
fn limits_hpack_expansion() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let before = gateway.resident();
    // The dynamic table gets one entry, and each reference to it takes one byte.
    let mut seed = frames::block(&frames::get("a.example", "/"));
    seed.push(0x40);
    frames::string(&mut seed, "x");
    frames::string(&mut seed, &"y".repeat(3900));
    let mentions = vec![0x80 | 62; 16_000];
    let mut client = gateway.frames();
    client.send(HEADERS, END_STREAM | END_HEADERS, 1, &seed);
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
    for n in 1..100u32 {
        let block = [
            frames::block(&frames::get("a.example", "/")),
            mentions.clone(),
        ]
        .concat();
        if !client.send(HEADERS, END_STREAM | END_HEADERS, 2 * n + 1, block) {
            break;
        }
    }
    let outcome = client.outcome(3);
    assert!(
        matches!(
            outcome,
            StreamOutcome::Status(431) | StreamOutcome::GoAway(_) | StreamOutcome::Closed
        ),
        "{outcome:?}"
    );
    let grown = gateway.resident().saturating_sub(before);
    assert!(grown < 32 * 1024, "{grown} KiB more than before");
    // These header blocks are malformed.
    for block in [
        vec![0x80],                                                 // index 0
        vec![0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f], // an index that overflows
        vec![0x3f, 0xff, 0xff, 0xff, 0x7f],                         // a table size beyond ours
        vec![0x00, 0x81, 0xff, 0x81, 0xff],                         // not Huffman
        vec![0xfe],                                                 // no such entry
    ] {
        let mut client = gateway.frames();
        client.send(HEADERS, END_STREAM | END_HEADERS, 1, &block);
        assert!(
            matches!(
                client.goaway(),
                Some(frames::COMPRESSION_ERROR | frames::PROTOCOL_ERROR) | None
            ),
            "{block:?}"
        );
    }
    assert_eq!(backend.requests().len(), 1);
}

/// These frames require a response or have no content. The client reads all responses, so that only
/// the gateway's limits can stop it.
#[test]
fn limits_floods_of_control_frames() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let before = gateway.resident();
    let mut open = frames::get("a.example", "/").to_vec();
    open[0] = (":method", "POST");
    let floods = [
        ("PING", frames::frame(PING, 0, 0, &[0; 8])),
        ("SETTINGS", frames::frame(SETTINGS, 0, 0, &[])),
        ("empty DATA", frames::frame(DATA, 0, 1, &[])),
        (
            "window updates",
            frames::frame(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1]),
        ),
    ];
    for (what, flood) in &floods {
        let mut client = gateway.frames();
        client.headers(1, &open, 0);
        let mut answers = client.wire.tcp().try_clone().unwrap();
        let answers = std::thread::spawn(move || std::io::copy(&mut answers, &mut std::io::sink()));
        let flood = flood.repeat(1000);
        let _ = (0..50).any(|_| client.wire.send(&flood).is_err());
        let end = answers.join().unwrap();
        let endless = end
            .as_ref()
            .is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
        assert!(!endless, "{what}: 50,000 frames were taken");
        let grown = gateway.resident().saturating_sub(before);
        assert!(grown < 24 * 1024, "{what}: {grown} KiB more than before");
    }
    // The reason is in the GOAWAY, the log and the metrics.
    for (what, flood) in &floods {
        let mut client = gateway.frames();
        client.headers(1, &open, 0);
        client.send(DATA, 0, 1, "x");
        eventually("the request", || backend.open_connections() == 1);
        let _ = client.wire.send(flood.repeat(1100));
        assert_eq!(client.goaway(), Some(frames::ENHANCE_YOUR_CALM), "{what}");
        eventually("the end of the request", || backend.open_connections() == 0);
    }
    let is_flood = |line: &&str| {
        line.contains("POST https://a.example/ ") && line.contains("reason=http2_flood")
    };
    eventually("a line for each request", || {
        gateway.log().lines().filter(is_flood).count() >= floods.len()
    });
    let closed = || gateway.metric("portcullis_http2_connections_closed_total");
    eventually("the connections being counted", || {
        closed() == 2.0 * floods.len() as f64
    });
    let mut client = gateway.frames();
    for _ in 0..500 {
        client.send(PRIORITY, 0, 1, [0, 0, 0, 0, 1]);
    }
    client.get(1, "a.example", "/");
    assert_eq!(client.outcome(1), StreamOutcome::Status(200));
}

/// The gateway combines small messages up to the stream window.
#[test]
fn buffers_small_frames_for_slow_backends() {
    const BODY: usize = 200_000;
    let (go, wait) = tokio::sync::oneshot::channel::<()>();
    let (address, received) = slow_http2_backend(wait);
    let gateway = Gateway::in_front_of(address, &[("backend-protocol", "GRPC")], &[]);
    let mut client = gateway.frames();
    let mut fields = frames::get("a.example", "/").to_vec();
    fields[0] = (":method", "POST");
    client.send(PING, 0, 0, [7; 8]);
    client
        .find(|frame| frame.kind == PING && frame.flags & ACK != 0)
        .unwrap();
    client.headers(1, &fields, 0);
    let message = frames::frame(DATA, 0, 1, b"x").repeat(1000);
    for sent in 0..BODY / 1000 {
        // The window grows when the gateway has reached the backend and starts to read.
        if sent == 65 {
            client
                .find(|frame| frame.kind == WINDOW_UPDATE && frame.stream == 1)
                .unwrap();
        }
        client.wire.send(&message).unwrap();
    }
    client.send(PING, 0, 0, [7; 8]);
    let answer =
        client.find(|frame| frame.kind == GOAWAY || frame.kind == PING && frame.flags & ACK != 0);
    assert_eq!(answer.map(|frame| frame.kind), Some(PING));
    go.send(()).unwrap();
    client.send(DATA, END_STREAM, 1, "");
    assert_eq!(received.recv_timeout(TEST_TIMEOUT), Ok(BODY));
}

#[test]
fn accepts_small_frames_after_the_response() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    let mut fields = frames::get("a.example", "/").to_vec();
    fields[0] = (":method", "POST");
    fields.push(("content-length", "2000000"));
    client.headers(1, &fields, 0);
    assert_eq!(client.outcome(1), StreamOutcome::Status(413));
    for _ in 0..30 {
        client
            .wire
            .send(frames::frame(DATA, 0, 1, b"x").repeat(1000))
            .unwrap();
    }
    client.get(3, "a.example", "/");
    assert_eq!(client.outcome(3), StreamOutcome::Status(200));
}

/// Starts an HTTP/2 backend that does not read beyond the stream window before `go`. Returns its
/// address and the final length of the request body.
fn slow_http2_backend(go: tokio::sync::oneshot::Receiver<()>) -> (SocketAddr, Receiver<usize>) {
    // This lifts the h2 crate's limit on small frames.
    const BUDGET: usize = 1 << 30;
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let (done, received) = channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            // Another test's client may still connect, because its server had this port before.
            let (mut connection, request, _respond) = loop {
                let (tcp, _) = listener.accept().unwrap();
                tcp.set_nonblocking(true).unwrap();
                let tcp = tokio::net::TcpStream::from_std(tcp).unwrap();
                let handshake = h2::server::Builder::new()
                    .data_frame_budget(BUDGET)
                    .handshake::<_, bytes::Bytes>(tcp);
                if let Ok(mut connection) = handshake.await
                    && let Some(Ok((request, respond))) = connection.accept().await
                {
                    break (connection, request, respond);
                }
            };
            tokio::spawn(async move { while connection.accept().await.is_some() {} });
            let _ = go.await;
            let (mut body, mut length) = (request.into_body(), 0);
            while let Some(data) = body.data().await {
                let data = data.unwrap();
                length += data.len();
                body.flow_control().release_capacity(data.len()).unwrap();
            }
            done.send(length).unwrap();
        });
    });
    (address, received)
}
