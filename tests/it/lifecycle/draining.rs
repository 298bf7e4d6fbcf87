//! Graceful shutdown with SIGTERM.

use std::net::TcpStream;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::frames::{
    self, DATA, END_STREAM, Frame, FrameClient, HEADERS, WINDOW_UPDATE,
};
use portcullis_testing::http2::{get, receive};
use portcullis_testing::{TEST_TIMEOUT, eventually, eventually_async};

use crate::fixtures::gateway::Gateway;

/// Returns a backend that responds once for each message.
fn gated() -> (Backend, mpsc::Sender<()>) {
    let (open, gate) = mpsc::channel();
    let gate = Mutex::new(gate);
    let backend = Backend::on_request(move |_, wire| {
        let _ = gate.lock().unwrap().recv();
        let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone");
        After::KeepAlive
    });
    (backend, open)
}

/// Returns the last stream ID of a GOAWAY.
fn last_stream(goaway: &Frame) -> u32 {
    u32::from_be_bytes(goaway.payload[..4].try_into().unwrap())
}

#[test]
fn finishes_in_flight_requests() {
    let (backend, open) = gated();
    let mut gateway = Gateway::before(&backend);
    let mut busy = gateway.client();
    let mut idle = gateway.client();
    open.send(()).unwrap();
    idle.get("a.example", "/");
    busy.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
    eventually("the request", || backend.requests().len() == 2);
    gateway.terminate();
    idle.assert_closed();
    eventually("no new connections", || {
        TcpStream::connect(gateway.http).is_err()
    });
    open.send(()).unwrap();
    let response = busy.response();
    assert_eq!(
        (response.text().as_str(), response.field("connection")),
        ("done", Some("close"))
    );
    busy.assert_closed();
    assert_eq!(gateway.wait().code(), Some(0));
}

#[test]
fn restart_keeps_idle_connections_longer_than_shutdown() {
    let backend = Backend::echo();
    // A shutdown keeps them for 2 s, a restart for 6 s. An attempt that oversleeps both is
    // repeated.
    eventually("a response after 3 s", || {
        let gateway = Gateway::before(&backend);
        let (mut used, mut unused) = (gateway.client(), gateway.client());
        for client in [&mut used, &mut unused] {
            client.get("a.example", "/");
        }
        gateway.hang_up();
        eventually("the drain", || {
            gateway.log().contains("draining connections")
        });
        thread::sleep(Duration::from_secs(3));
        used.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
        assert_eq!(used.next_response()?.field("connection"), Some("close"));
        unused.assert_closed();
        Some(())
    });
}

#[tokio::test]
async fn sends_goaway_and_finishes_streams() {
    let (backend, open) = gated();
    let mut gateway = Gateway::before(&backend);
    let mut client = gateway.http2("a.example").await;
    let mut answers = Vec::new();
    for n in 0..10 {
        answers.push(
            client
                .begin(get("a.example", &format!("/{n}")), true)
                .await
                .unwrap()
                .0,
        );
    }
    eventually_async("the requests", async || backend.requests().len() == 10).await;
    gateway.terminate();
    for _ in 0..10 {
        open.send(()).unwrap();
    }
    for answer in answers {
        assert_eq!(receive(answer).await.unwrap().text(), "done");
    }
    client.driver.await.unwrap().unwrap();
    assert_eq!(gateway.wait().code(), Some(0));
}

#[test]
fn sends_goaway_twice() {
    let (backend, open) = gated();
    let mut gateway = Gateway::before(&backend);
    let mut client = gateway.frames();
    client.get(1, "a.example", "/");
    eventually("the request", || backend.requests().len() == 1);
    gateway.terminate();
    let first = client.find(|frame| frame.kind == frames::GOAWAY).unwrap();
    assert_eq!(
        (last_stream(&first), first.error_code()),
        (0x7fff_ffff, frames::NO_ERROR)
    );
    // Requests sent before the first GOAWAY arrived are still served.
    client.get(3, "a.example", "/late");
    open.send(()).unwrap();
    open.send(()).unwrap();
    let rest: Vec<_> = std::iter::from_fn(|| client.read()).collect();
    for stream in [1, 3] {
        assert!(
            rest.iter()
                .any(|frame| frame.kind == HEADERS && frame.stream == stream),
            "{rest:?}"
        );
    }
    let second = rest
        .iter()
        .find(|frame| frame.kind == frames::GOAWAY)
        .unwrap();
    assert_eq!(
        (last_stream(second), second.error_code()),
        (3, frames::NO_ERROR)
    );
    assert_eq!(gateway.wait().code(), Some(0));
}

/// Unread data from the client must not reset a closed connection and discard the response.
#[test]
fn slow_clients_get_complete_responses() {
    const LENGTH: usize = 400_000;
    let (open, gate) = mpsc::channel();
    let gate = Mutex::new(gate);
    let backend = Backend::on_request(move |_, wire| {
        let _: Result<(), _> = gate.lock().unwrap().recv();
        let _ = wire.send(format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {LENGTH}\r\n\r\n"
        ));
        let _ = wire.send([b'x'; LENGTH]);
        After::KeepAlive
    });
    let mut gateway = Gateway::before(&backend);
    let mut http2 = FrameClient::connect(gateway.https, "a.example", &[(4, 1 << 20)]);
    http2.send(WINDOW_UPDATE, 0, 0, (1u32 << 20).to_be_bytes());
    http2.get(1, "a.example", "/http2");
    let mut http1 = gateway.client();
    http1.send("GET /http1 HTTP/1.1\r\nHost: a.example\r\n\r\n");
    eventually("the requests", || backend.requests().len() == 2);
    gateway.terminate();
    http2
        .find(|frame| frame.kind == frames::GOAWAY && last_stream(frame) == 1)
        .unwrap();
    open.send(()).unwrap();
    open.send(()).unwrap();
    http2.find(|frame| frame.kind == frames::HEADERS).unwrap();
    http1.wire.fill().unwrap();
    for _ in 0..10 {
        assert!(http2.send(WINDOW_UPDATE, 0, 0, 1u32.to_be_bytes()));
        http1.send("GET /next HTTP/1.1\r\nHost: a.example\r\n\r\n");
        thread::sleep(Duration::from_millis(10));
    }
    let frames: Vec<_> = std::iter::from_fn(|| http2.read())
        .filter(|frame| frame.kind == DATA)
        .collect();
    assert_eq!(
        frames
            .iter()
            .map(|frame| frame.payload.len())
            .sum::<usize>(),
        LENGTH
    );
    assert_eq!(frames.last().unwrap().flags, END_STREAM);
    let response = http1.response();
    assert_eq!((response.complete, response.body.len()), (true, LENGTH));
    drop((http1, http2));
    assert_eq!(gateway.wait().code(), Some(0));
}

/// The client never answers the PING after the GOAWAY.
#[test]
fn a_client_that_does_not_read_cannot_block_the_shutdown() {
    let backend = Backend::echo();
    let mut gateway = Gateway::with(&backend, &["keep-alive: 1s", "worker-shutdown-timeout: 1h"]);
    let mut client = gateway.frames();
    client.get(1, "a.example", "/");
    eventually("the request", || backend.requests().len() == 1);
    gateway.terminate();
    assert_eq!(gateway.wait().code(), Some(0));
}

#[test]
fn the_timeout_resets_a_response_without_a_length() {
    let backend = Backend::on_request(|_, wire| {
        let _ = wire.send("HTTP/1.1 200 OK\r\n\r\nstart");
        wire.take_all();
        After::Close
    });
    let mut gateway = Gateway::with(&backend, &["worker-shutdown-timeout: 500ms"]);
    let mut client = gateway.client();
    client.send("GET / HTTP/1.0\r\nHost: a.example\r\n\r\n");
    client.wire.fill().unwrap();
    gateway.terminate();
    assert_eq!(gateway.wait().code(), Some(0));
    let end = std::io::copy(&mut client.wire.tcp(), &mut std::io::sink());
    assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

#[test]
fn a_second_signal_or_the_timeout_ends_draining() {
    let (backend, _open) = gated();
    let mut gateway = Gateway::with(&backend, &["worker-shutdown-timeout: 500ms"]);
    let mut busy = gateway.client();
    busy.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
    eventually("the request", || backend.requests().len() == 1);
    gateway.terminate();
    assert_eq!(
        gateway.wait().code(),
        Some(0),
        "ends at the deadline although a request is open"
    );
    assert!(
        gateway.log().contains("GET http://a.example/ HTTP/1.1"),
        "an aborted request is logged"
    );
}

#[test]
fn cut_off_upgrade_does_not_look_complete_to_the_backend() {
    let (ended, ends) = mpsc::channel();
    let backend = Backend::on_request(move |_, wire| {
        wire.send(
            "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
        )
        .unwrap();
        let end = std::io::copy(&mut wire.tcp(), &mut std::io::sink());
        ended.send(end.map_err(|error| error.kind())).unwrap();
        After::Close
    });
    let mut gateway = Gateway::with(&backend, &["worker-shutdown-timeout: 500ms"]);
    let mut client = gateway.client();
    client.send(
        "GET / HTTP/1.1\r\nHost: a.example\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
    );
    client.wire.fill().unwrap();

    gateway.terminate();
    assert_eq!(gateway.wait().code(), Some(0));
    let end = ends.recv_timeout(TEST_TIMEOUT).unwrap();
    assert_eq!(end, Err(std::io::ErrorKind::ConnectionReset));
}
