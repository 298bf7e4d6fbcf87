//! HTTP/3 limits, each with a client that exceeds it and one that stays below it.

use std::cell::Cell;
use std::io::{BufRead, BufReader, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, select_all};
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::{eventually_async, open_files};
use quinn::TransportConfig;

use super::client::*;
use super::packets::{INITIAL, ONE_RTT, Packets};
use super::{HOST, connect, start};
use crate::fixtures::gateway::Gateway;

fn endless() -> Backend {
    Backend::on_request(|_, wire| {
        let _ = wire.send("HTTP/1.1 200 OK\r\n\r\n");
        while wire.send([b'x'; 65_536]).is_ok() {}
        After::Close
    })
}

fn with_window(bytes: u32) -> quinn::ClientConfig {
    let mut transport = TransportConfig::default();
    transport.stream_receive_window(bytes.into());
    config(None).transport_config(Arc::new(transport)).clone()
}

#[tokio::test]
async fn header_blocks() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let client = connect(&gateway).await;
    for (request, status) in [
        (
            head("GET", HOST, "/", &[("cookie", &"a".repeat(60_000))]),
            200,
        ),
        (
            head("GET", HOST, "/", &[("cookie", &"a".repeat(70_000))]),
            431,
        ),
        (head("GET", HOST, "/", &[("a", "b"); 100]), 200),
        (head("GET", HOST, "/", &[("a", "b"); 101]), 431),
        // One block is only announced, and the other is small until it is decoded.
        ([integer(HEADERS), integer(1 << 40)].concat(), 431),
        (
            frame(HEADERS, &[&[0, 0], &[0xc0 | 58; 1000][..]].concat()),
            431,
        ),
    ] {
        assert_eq!(client.ask(&request).await.unwrap().status, status);
    }
}

#[tokio::test]
async fn incomplete_header_blocks() {
    let backend = Backend::echo();
    let gateway = start(&backend, &["client-header-timeout: 60s"]);
    let client = connect(&gateway).await;
    let ordinary = head("GET", HOST, "/", &[("cookie", &"a".repeat(12_000))]);
    for _ in 0..2 {
        let responses = join_all((0..128).map(|_| client.ask(&ordinary))).await;
        assert!(
            responses
                .into_iter()
                .all(|response| response.unwrap().status == 200)
        );
    }
    let large = head("GET", HOST, "/", &[("cookie", &"a".repeat(60_000))]);
    let (_open, responses): (Vec<_>, Vec<_>) =
        join_all((0..40).map(|_| client.begin(&large[..60_000])))
            .await
            .into_iter()
            .unzip();
    let (first, ..) = select_all(
        responses
            .into_iter()
            .map(|response| receive(response).boxed()),
    )
    .await;
    assert_eq!(first.unwrap_err(), reset(REQUEST_REJECTED));
}

#[tokio::test]
async fn concurrent_streams() {
    let backend = Backend::echo();
    let gateway = start(&backend, &["http3-max-concurrent-streams: 3"]);
    let (client, request) = (connect(&gateway).await, head("POST", HOST, "/", &[]));
    let open = join_all((0..3).map(|_| client.begin(&request))).await;
    assert!(client.quic.open_bi().now_or_never().is_none());
    drop(open);
    assert!(
        join_all((0..50).map(|_| client.get(HOST, "/")))
            .await
            .iter()
            .all(|it| it.status == 200)
    );
}

#[tokio::test]
async fn frames_and_streams_without_content() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let post = |body: Vec<u8>| [head("POST", HOST, "/", &[]), body].concat();
    for flood in [
        frame(DATA, b"").repeat(5000),
        frame(RESERVED, b"").repeat(5000),
        frame(RESERVED, &vec![0; 5 << 20]),
    ] {
        let client = connect(&gateway).await;
        let _open = client.begin(&post(flood)).await;
        assert_eq!(client.closed().await, EXCESSIVE_LOAD);
    }
    let stream = |kind, byte, count| [vec![kind], vec![byte; count]].concat();
    let frames = control(&frame(RESERVED, b"").repeat(5000));
    for flood in [
        frames,
        stream(2, 0x20, 5000),
        stream(3, 0x40, 5000),
        stream(0x21, 0, 5 << 20),
    ] {
        let mut client = Http3::handshake(gateway.https, HOST, config(None))
            .await
            .unwrap();
        client.open_uni(&flood).await;
        assert_eq!(client.closed().await, EXCESSIVE_LOAD);
    }
    let client = connect(&gateway).await;
    let greased = post(
        [frame(RESERVED, b"grease"), frame(DATA, b"")]
            .concat()
            .repeat(5),
    );
    assert!(
        join_all((0..300).map(|_| client.ask(&greased)))
            .await
            .iter()
            .all(Result::is_ok)
    );
    assert_eq!(
        client
            .ask(&post(frame(DATA, b"a").repeat(5000)))
            .await
            .unwrap()
            .body
            .len(),
        5000
    );
}

#[tokio::test]
async fn cancelled_and_malformed_requests() {
    let backend = Backend::echo();
    let gateway = start(&backend, &["access-log: false"]);
    for is_malformed in [false, true] {
        let client = connect(&gateway).await;
        let request = head(
            "GET",
            HOST,
            if is_malformed { "" } else { "/cancelled" },
            &[],
        );
        let waste = async |count| {
            let mut responses = Vec::new();
            for _ in 0..count {
                let Ok((mut stream, response)) = client.quic.open_bi().await else {
                    return;
                };
                let _ = stream.write_all(&request).await;
                responses.extend(is_malformed.then_some(response));
            }
        };
        waste(500).await;
        assert_eq!(client.get(HOST, "/").await.status, 200);
        waste(20_000).await;
        assert_eq!(client.closed().await, EXCESSIVE_LOAD);
    }
}

#[tokio::test]
async fn slow_heads_and_bodies() {
    let backend = Backend::echo();
    let gateway = start(
        &backend,
        &["client-header-timeout: 3s", "client-body-timeout: 1s"],
    );
    let (client, request) = (connect(&gateway).await, head("POST", HOST, "/", &[]));
    let ((_head, to_head), (_body, to_body)) = (
        client.begin(&request[..9]).await,
        client.begin(&request).await,
    );
    assert_eq!(receive(to_body).await.unwrap().status, 408);
    assert_eq!(receive(to_head).await.unwrap_err(), reset(REQUEST_REJECTED));
    assert_eq!(client.get(HOST, "/").await.status, 200);
}

#[tokio::test]
async fn slow_readers() {
    let backend = endless();
    let gateway = start(&backend, &["client-body-timeout: 1s"]);
    let client = Http3::with(gateway.https, HOST, with_window(16)).await;
    for method in ["GET", "HEAD"] {
        let (_, mut response) = client.begin(&head(method, HOST, "/", &[])).await;
        assert_eq!(
            soon(response.received_reset()).await,
            Ok(Some(REQUEST_CANCELLED.into()))
        );
    }
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    assert_eq!(
        Http3::with(gateway.https, HOST, with_window(16))
            .await
            .get(HOST, "/")
            .await
            .text(),
        "GET /"
    );
}

#[tokio::test]
async fn downloads_take_turns() {
    let backend = endless();
    let gateway = start(&backend, &[]);
    let (client, waiting) = (
        Http3::with(gateway.https, HOST, with_window(u32::MAX)).await,
        Cell::new(6),
    );
    let download = async |_| {
        let (_, mut response) = client.begin(&head("GET", HOST, "/", &[])).await;
        let mut buffer = vec![0; 1 << 20];
        response.read_exact(&mut buffer).await.unwrap();
        waiting.set(waiting.get() - 1);
        while waiting.get() > 0 {
            response.read(&mut buffer).await.unwrap();
        }
    };
    soon(join_all((0..6).map(&download))).await;
}

#[tokio::test]
async fn idle_connections_close_and_those_with_requests_get_pings() {
    let backend = Backend::echo();
    let gateway = start(&backend, &["keep-alive: 1s", "client-header-timeout: 3s"]);
    let busy = connect(&gateway).await;
    let (request, response) = busy.begin(&head("POST", HOST, "/", &[])).await;
    let mut idle = connect(&gateway).await;
    idle.goaway(0).await;
    let pings = busy.quic.stats().frame_rx.ping;
    assert_eq!(idle.closed().await, NO_ERROR);
    eventually_async("a PING", async || busy.quic.stats().frame_rx.ping > pings).await;
    drop(request);
    assert_eq!(receive(response).await.unwrap().status, 200);
}

#[tokio::test]
async fn full_worker_evicts_only_for_a_validated_address() {
    let backend = Backend::echo();
    let gateway = start(&backend, &["max-connections: 2"]);
    let busy = connect(&gateway).await;
    let (request, response) = busy.begin(&head("POST", HOST, "/", &[])).await;
    eventually_async("it arrives", async || backend.connections() == 1).await;
    let idle = connect(&gateway).await;
    assert!(Packets::hello(gateway.https).gets_retry());
    assert_eq!(idle.get(HOST, "/").await.status, 200);
    assert_eq!(connect(&gateway).await.get(HOST, "/").await.status, 200);
    assert_eq!(idle.closed().await, NO_ERROR);
    assert_eq!(gateway.metric("portcullis_connections_evicted_total"), 1.0);
    drop(request);
    assert_eq!(receive(response).await.unwrap().status, 200);
}

#[tokio::test]
async fn many_handshakes_or_the_setting_cause_retries() {
    let backend = Backend::echo();
    for (setting, accepted) in [("max-handshakes: 8", 4), ("quic-retry: true", 0)] {
        let gateway = start(&backend, &[setting, "tls-handshake-timeout: 60s"]);
        let clients: Vec<_> = (0..20).map(|_| Packets::hello(gateway.https)).collect();
        assert_eq!(
            clients.iter().filter(|client| !client.gets_retry()).count(),
            accepted
        );
        assert_eq!(connect(&gateway).await.get(HOST, "/").await.status, 200);
    }
}

#[test]
fn handshake_burst_does_not_delay_an_open_connection() {
    let gateway = start(&Backend::echo(), &[]);
    let mut open = Packets::ready_for(gateway.https, ONE_RTT);
    let wave: Vec<_> = (0..48).map(|_| open.sibling()).collect();
    gateway.frozen(|| {
        wave.into_iter()
            .for_each(|client| _ = client.with_message_sent(INITIAL));
        // The response to an unknown frame is easy to find.
        open.send(ONE_RTT, 0, &[0x3f]);
    });
    assert!(open.closed().is_some());
    assert!(
        open.server_ids.len() < 24,
        "{} handshakes came first",
        open.server_ids.len()
    );
}

#[tokio::test]
async fn burst_of_clients_is_served() {
    let _files = open_files::reserve_hundreds();
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let statuses =
        join_all((0..150).map(|_| async { connect(&gateway).await.get(HOST, "/").await.status }));
    assert_eq!(statuses.await, [200; 150]);
}

#[tokio::test]
async fn stalled_handshake_times_out_within_amplification_limit() {
    let backend = Backend::echo();
    let gateway = start(&backend, &["tls-handshake-timeout: 4s"]);
    let client = Packets::hello(gateway.https);
    let timeouts = r#"portcullis_tls_handshake_failures_total{reason="timeout",cause="timeout",host="a.example"}"#;
    eventually_async("the timeout", async || gateway.metric(timeouts) == 1.0).await;
    // The datagram that reaches the limit is sent completely.
    assert!((1..=3 * client.sent + 1200).contains(&client.queued_bytes()));
}

#[tokio::test]
async fn unread_fragmented_upload_is_bounded_and_arrives_whole() {
    const LENGTH: usize = 16 << 20;
    let body: Vec<u8> = (0..LENGTH).map(|at| (at % 251) as u8).collect();

    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let gateway = Gateway::in_front_of(
        listener.local_addr().unwrap(),
        &[("proxy-body-size", "0")],
        &["use-http3: true"],
    );
    let client = connect(&gateway).await;
    let fields = [("content-length", &*LENGTH.to_string())];
    let start = [
        head("POST", HOST, "/", &fields),
        integer(DATA),
        integer(LENGTH as u64),
    ];
    let (mut request, response) = client.begin(&start.concat()).await;

    // The pause lets each piece leave in its own packet. The backend reads nothing yet.
    let mut sent = 0;
    for size in [1100, 150, 150].into_iter().cycle() {
        let piece = body.get(sent..sent + size).expect("the credit ends");
        let write = tokio::time::timeout(Duration::from_secs(1), request.write(piece));
        let Ok(written) = write.await else { break };
        sent += written.unwrap();
        std::thread::sleep(Duration::from_micros(200));
        tokio::task::yield_now().await;
    }

    let backend = std::thread::spawn(move || {
        let mut connection = BufReader::new(listener.accept().unwrap().0);
        while connection.skip_until(b'\n').unwrap() > 2 {}
        let mut received = vec![0; LENGTH];
        connection.read_exact(&mut received).unwrap();
        connection
            .get_mut()
            .write_all(b"HTTP/1.1 204 OK\r\n\r\n")
            .unwrap();
        received
    });
    soon(request.write_all(&body[sent..])).await.unwrap();
    drop(request);
    assert_eq!(receive(response).await.unwrap().status, 204);
    assert!(backend.join().unwrap() == body);
}
