//! Restarts and crashes with HTTP/3 clients.

use std::cell::Cell;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use portcullis_testing::backend::Backend;
use portcullis_testing::process::{has_exited, own_memory};
use portcullis_testing::{eventually_async, open_files};
use quinn::{ConnectionError, ReadError, TransportConfig};
use rustix::process::Signal;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use super::backend::{self, PIECE, PIECES};
use super::gateway::{Gateway, HOST, Plan, kill, process};
use crate::protocols::http3::client::{DATA, Http3, config, control, frame, head, receive};

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientBehavior {
    Reconnects,
    Stays,
    Moves,
    Downloads,
}

/// The state that the clients share with the test that disrupts them.
#[derive(Default)]
struct Load {
    stop: Cell<bool>,
    crashes_started: Cell<u32>,
    crashes_ended: Cell<u32>,
    crash_ended: Notify,
    connections: Cell<u32>,
    /// Requests that got a stateless reset, including downloads that had started.
    repeated: Cell<u32>,
}

impl Load {
    /// Resolves when more than `count` crashes have ended.
    async fn crash_after(&self, count: u32) {
        while self.crashes_ended.get() <= count {
            self.crash_ended.notified().await;
        }
    }
}

/// Sends requests continuously, even during crashes. Like a browser, the client pings while it
/// waits, and repeats a request after a stateless reset. Only a connection that is older than a
/// crash may fail.
async fn work(address: SocketAddr, habit: ClientBehavior, load: &Load) {
    let (path, length) = if habit == ClientBehavior::Downloads {
        ("/slow", PIECES * PIECE)
    } else {
        ("/", 2)
    };
    let mut transport = TransportConfig::default();
    transport.keep_alive_interval(Some(Duration::from_millis(200)));
    let transport = Arc::new(transport);
    let mut must_repeat = false;
    while must_repeat || !load.stop.get() {
        load.connections.update(|count| count + 1);
        let before = load.crashes_ended.get();
        let has_crashed = || load.crashes_started.get() > before;
        let mut config = config(None);
        config.transport_config(transport.clone());
        // A handshake has no stateless reset: it stalls if the process has acknowledged a part of
        // it and then dies.
        let handshake = tokio::select! {
            handshake = Http3::handshake(address, HOST, config) => handshake,
            () = load.crash_after(before) => continue,
        };
        let mut client = match handshake {
            Err(ConnectionError::Reset) if has_crashed() => continue,
            handshake => handshake.expect("a handshake"),
        };
        client.open_uni(&control(&[])).await;
        loop {
            let response = match client.ask(&head("GET", HOST, path, &[])).await {
                Err(ReadError::ConnectionLost(ConnectionError::Reset)) if has_crashed() => {
                    load.repeated.update(|count| count + 1);
                    must_repeat = true;
                    break;
                }
                response => response.unwrap(),
            };
            assert_eq!((response.status, response.body.len()), (200, length));
            must_repeat = false;
            tokio::time::sleep(Duration::from_millis(10)).await;
            let is_reset =
                has_crashed() && client.quic.close_reason() == Some(ConnectionError::Reset);
            let is_over = load.stop.get() || habit == ClientBehavior::Reconnects || is_reset;
            if is_over || client.goaway(0).now_or_never().is_some() {
                break;
            }
            if habit == ClientBehavior::Moves {
                client.move_to("127.0.0.1");
            }
        }
    }
}

/// Kills the generation. Returns before its replacement serves.
async fn crash(gateway: &Gateway) {
    let pid = gateway.serving_pid();
    kill(pid, Signal::KILL);
    eventually_async("it has exited", async || has_exited(process(pid))).await;
}

/// Changes a setting and waits for the next generation, while the clients of this thread continue.
async fn restart(gateway: Gateway, key: &'static str, value: &'static str) -> Gateway {
    let restarting = spawn_blocking(move || {
        let before = gateway.serving();
        gateway.set(&format!("{key}: {value}"));
        gateway.until_after(before);
        gateway
    });
    restarting.await.unwrap()
}

#[tokio::test]
async fn restarts_lose_nothing_and_crashes_allow_a_retry() {
    for retry in ["false", "true"] {
        let mut gateway = Plan::new(backend::start())
            .with("use-http3", "true")
            .with("quic-retry", retry)
            .start();
        let (address, load) = (gateway.https, Load::default());
        let habits = [
            ClientBehavior::Reconnects,
            ClientBehavior::Stays,
            ClientBehavior::Moves,
            ClientBehavior::Downloads,
        ]
        .repeat(3);
        let restarts = async {
            for workers in ["3", "1", "4", "2", "5", "1", "2", "3", "1", "2"] {
                let before = load.connections.get();
                eventually_async("new connections", async || {
                    load.connections.get() > before + 12
                })
                .await;
                gateway = restart(gateway, "workers", workers).await;
                if workers == "3" {
                    // Until then, all downloads may be in earlier generations.
                    let is_alone = async || {
                        gateway
                            .status()
                            .is_some_and(|status| status["generations"][1].is_null())
                    };
                    eventually_async("the earlier generations exit", is_alone).await;
                    load.crashes_started.update(|count| count + 1);
                    crash(&gateway).await;
                    load.crashes_ended.update(|count| count + 1);
                    load.crash_ended.notify_waiters();
                }
            }
            load.stop.set(true);
            gateway
        };
        let clients = join_all(habits.into_iter().map(|habit| work(address, habit, &load)));
        let (gateway, _) = tokio::join!(restarts, clients);
        assert!(load.connections.get() > 30);
        assert!(
            (1..=2 * 12).contains(&load.repeated.get()),
            "{:?}",
            load.repeated
        );
        assert_eq!(spawn_blocking(|| gateway.stop()).await.unwrap(), Some(0));
    }
}

#[tokio::test]
async fn crash_resets_only_its_connections_and_refuses_none() {
    let backend = Backend::echo();
    let gateway = Plan::new(backend.address())
        .with("use-http3", "true")
        .start();
    let draining = Http3::connect(gateway.https, HOST).await;
    let (mut upload, echo) = draining
        .begin(&[head("POST", HOST, "/", &[]), frame(DATA, b"a")].concat())
        .await;
    eventually_async("it arrives", async || backend.connections() == 1).await;
    let gateway = restart(gateway, "workers", "3").await;
    let served = async |_| {
        let client = Http3::connect(gateway.https, HOST).await;
        assert_eq!(client.get(HOST, "/").await.status, 200);
        client
    };
    let mut clients = join_all((0..10).map(&served)).await;
    for _ in 0..2 {
        crash(&gateway).await;
        for lost in std::mem::replace(&mut clients, join_all((0..10).map(&served)).await) {
            let error = match lost.quic.close_reason() {
                Some(reason) => ReadError::ConnectionLost(reason),
                None => lost.ask(&head("GET", HOST, "/", &[])).await.unwrap_err(),
            };
            assert_eq!(error, ReadError::ConnectionLost(ConnectionError::Reset));
        }
        draining.move_to("127.0.0.1");
        upload.write_all(&frame(DATA, b"b")).await.unwrap();
    }
    drop(upload);
    assert_eq!(receive(echo).await.unwrap().text(), "abb");
}

#[tokio::test]
async fn switching_off_finishes_downloads_and_closes_the_port() {
    let gateway = restart(Plan::new(backend::start()).start(), "use-http3", "true").await;
    let client = Http3::connect(gateway.https, HOST).await;
    let (download, gateway) = tokio::join!(
        client.get(HOST, "/slow"),
        restart(gateway, "use-http3", "false")
    );
    assert_eq!(download.body.len(), PIECES * PIECE);
    drop(client);
    eventually_async("the port is free", async || {
        UdpSocket::bind(gateway.https).is_ok()
    })
    .await;
}

#[tokio::test]
async fn an_idle_connection_takes_at_most_40_kib() {
    let _files = open_files::reserve_hundreds();
    let plan = Plan::new(backend::start())
        .with("use-http3", "true")
        .with("workers", "1");
    let gateway = plan.with("keep-alive", "10m").start();
    let pid = gateway.serving_pid();
    let mut clients = Vec::new();
    let mut memory_with = async |count| {
        while clients.len() < count {
            let client = Http3::connect(gateway.https, HOST).await;
            assert_eq!(client.get(HOST, "/").await.status, 200);
            clients.push(client);
        }
        own_memory(process(pid))
    };
    let (before, after) = (memory_with(50).await, memory_with(250).await);
    assert!(
        after - before <= 200 * 40,
        "{} KiB each",
        (after - before) / 200
    );
}
