//! Open WebSockets: data, the ways to close, limits and timeouts.

use std::io::ErrorKind;
use std::time::Duration;

use portcullis_testing::eventually_async;
use portcullis_testing::frames::{
    CANCEL, DATA, END_HEADERS, END_STREAM, RST_STREAM, StreamOutcome, frame,
};
use tokio::time::sleep;

use super::client::{Ended, Socket};
use super::server::Server;
use super::{HOST, in_both_versions};
use crate::fixtures::gateway::Gateway;

#[tokio::test]
async fn each_direction_closes_separately() {
    in_both_versions(&[], &[], async |mut connection, server, _| {
        let Socket {
            mut client,
            mut backend,
        } = connection.open(server, "/").await;
        client.send("last").await;
        client.finish();
        assert_eq!(backend.rest().await.unwrap(), b"last");
        backend.send("after the end").await;
        backend.finish().await;
        assert_eq!(client.rest().await.unwrap(), b"after the end");

        let Socket {
            mut client,
            mut backend,
        } = connection.open(server, "/").await;
        backend.send("last").await;
        backend.finish().await;
        assert_eq!(client.rest().await.unwrap(), b"last");
        // Dropping a stream sends STOP_SENDING.
        drop(connection.open(server, "/").await);
        connection.trace().await;
        client.send("after ").await;
        assert_eq!(backend.receive(6).await, b"after ");
        client.send("the end").await;
        client.finish();
        assert_eq!(backend.rest().await.unwrap(), b"the end");
    })
    .await;
}

#[tokio::test]
async fn resets_reach_the_other_side() {
    in_both_versions(&[], &[], async |mut connection, server, _| {
        let mut other = connection.open(server, "/").await;
        let Socket {
            mut client,
            mut backend,
        } = connection.open(server, "/").await;
        client.reset();
        assert_eq!(backend.rest().await, Err(ErrorKind::ConnectionReset));

        let Socket {
            mut client,
            backend,
        } = connection.open(server, "/").await;
        backend.tcp.set_zero_linger().unwrap();
        drop(backend);
        assert_eq!(client.rest().await, Err(Ended::Cancelled));

        other.exchange().await;
    })
    .await;
}

#[tokio::test]
async fn an_http2_reset_does_not_overtake_data() {
    let server = Server::start();
    let gateway = Gateway::in_front_of(server.address(), &[], &[]);
    let mut frames = gateway.frames();
    let request = [
        (":method", "CONNECT"),
        (":protocol", "websocket"),
        (":scheme", "https"),
        (":authority", HOST),
        (":path", "/"),
    ];
    for (stream, flags, end) in [
        (1, END_STREAM, Ok(vec![])),
        (3, 0, Err(ErrorKind::ConnectionReset)),
    ] {
        frames.headers(stream, &request, END_HEADERS);
        let mut backend = server.accept().await;
        backend.switch("").await;
        assert_eq!(frames.outcome(stream), StreamOutcome::Status(200));
        let reset = frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes());
        frames
            .wire
            .send([frame(DATA, flags, stream, b"bye"), reset].concat())
            .unwrap();
        assert_eq!(backend.receive(3).await, b"bye");
        assert_eq!(backend.rest().await, end);
    }
}

#[tokio::test]
async fn a_slow_reader_holds_back_only_its_stream() {
    // This is larger than the windows and kernel buffers together, and than `proxy-body-size`.
    let data: Vec<u8> = (0..12_000_000u32)
        .map(|index| (index % 251) as u8)
        .collect();
    in_both_versions(&[], &[], async |mut connection, server, _| {
        let Socket {
            mut client,
            mut backend,
        } = connection.open(server, "/").await;
        let mut other = connection.open(server, "/").await;
        let mut use_other = async || {
            for _ in 0..10 {
                sleep(Duration::from_millis(50)).await;
                other.exchange().await;
            }
        };
        let ((), received) = tokio::join!(client.send(&data), async {
            use_other().await;
            backend.receive(data.len()).await
        });
        assert!(received == data);
        let ((), received) = tokio::join!(backend.send(&data), async {
            use_other().await;
            client.receive(data.len()).await
        });
        assert!(received == data);
    })
    .await;
}

#[tokio::test]
async fn timeouts_of_bodies_and_idle_connections_do_not_apply() {
    in_both_versions(
        &[],
        &["client-body-timeout: 1", "keep-alive: 1"],
        async |mut connection, server, _| {
            let mut socket = connection.open(server, "/").await;
            sleep(Duration::from_millis(2500)).await;
            socket.exchange().await;
            assert_eq!(connection.trace().await, 405);
        },
    )
    .await;
}

#[tokio::test]
async fn an_idle_socket_closes_after_the_read_timeout() {
    in_both_versions(
        &[("proxy-read-timeout", "2")],
        &[],
        async |mut connection, server, _| {
            let Socket {
                mut client,
                mut backend,
            } = connection.open(server, "/").await;
            assert_eq!(client.rest().await, Err(Ended::Cancelled));
            assert_eq!(backend.rest().await.unwrap(), b"");
        },
    )
    .await;
}

#[tokio::test]
async fn a_socket_counts_for_limit_connections_until_it_closes() {
    in_both_versions(
        &[("limit-connections", "1")],
        &[],
        async |mut connection, server, _| {
            let Socket {
                mut client,
                mut backend,
            } = connection.open(server, "/").await;
            assert_eq!(connection.request("/", &[]).await.status().await, 503);
            client.reset();
            assert!(backend.rest().await.is_err());
            connection.open(server, "/").await.exchange().await;
        },
    )
    .await;
}

#[tokio::test]
async fn goaway_is_sent_when_sockets_hold_half_the_streams() {
    let settings = [
        "http2-max-concurrent-streams: 4",
        "http3-max-concurrent-streams: 4",
    ];
    in_both_versions(&[], &settings, async |mut connection, server, _| {
        for _ in 0..3 {
            let Socket {
                mut client,
                mut backend,
            } = connection.open(server, "/").await;
            client.reset();
            assert!(backend.rest().await.is_err());
        }
        let first = connection.open(server, "/").await;
        assert_eq!(connection.trace().await, 405);
        let second = connection.open(server, "/").await;
        connection.wait_for_goaway().await;
        for mut socket in [first, second] {
            socket.exchange().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_drain_waits_for_open_sockets() {
    in_both_versions(&[], &[], async |mut connection, server, gateway| {
        let mut socket = connection.open(server, "/").await;
        gateway.terminate();
        connection.wait_for_goaway().await;
        socket.exchange().await;
        socket.client.finish();
        socket.backend.finish().await;
        assert_eq!(socket.client.rest().await.unwrap(), b"");
        assert_eq!(socket.backend.rest().await.unwrap(), b"");
        drop((socket, connection));
        // The runtime must run to close the connection.
        eventually_async("the exit", async || !gateway.process.is_running()).await;
        assert!(gateway.wait().success());
    })
    .await;
}
