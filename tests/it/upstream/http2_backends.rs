//! HTTP/2 backends that respond early, stop reading or read slowly. One request must not affect
//! others.

mod tolerance;

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use http::{Request, Response};
use portcullis_testing::backend::Backend;
use portcullis_testing::grpc::{Grpc, message_of};
use portcullis_testing::http2::{Http2, post, receive};
use portcullis_testing::{TEST_TIMEOUT, eventually, eventually_async, open_files};
use tokio::sync::Notify;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const GRPC: (&str, &str) = ("backend-protocol", "GRPC");

/// Starts a backend with prior knowledge that handles each stream with `answer`. Also returns the
/// number of connections.
pub fn backend<F: Future<Output = ()> + Send + 'static>(
    settings: &Builder,
    answer: impl Fn(Request<RecvStream>, SendResponse<Bytes>) -> F + Clone + Send + 'static,
) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = open_files::listen_during_test();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let connections = Arc::new(AtomicUsize::new(0));
    let (count, settings) = (connections.clone(), settings.clone());
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((tcp, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                let (settings, answer) = (settings.clone(), answer.clone());
                tokio::spawn(async move {
                    let mut connection = settings.handshake(tcp).await.unwrap();
                    while let Some(Ok((request, respond))) = connection.accept().await {
                        tokio::spawn(answer(request, respond));
                    }
                });
            }
        });
    });
    (address, connections)
}

pub fn answer(respond: &mut SendResponse<Bytes>, text: &'static str) {
    let mut stream = respond.send_response(Response::new(()), false).unwrap();
    stream.send_data(text.into(), true).unwrap();
}

#[test]
fn an_early_response_does_not_affect_the_next_request() {
    let received = Arc::new(Mutex::new(Vec::new()));
    let go = Arc::new(Notify::new());
    let (log, begin) = (received.clone(), go.clone());
    // The backend responds when its window is full, and continues reading much later.
    let (early, _) = backend(&Builder::new(), move |request, mut respond| {
        let (log, begin) = (log.clone(), begin.clone());
        async move {
            let (mut body, mut taken) = (request.into_body(), 0);
            while taken < 65_535 {
                taken += body.data().await.unwrap().unwrap().len();
            }
            answer(&mut respond, "early");
            begin.notified().await;
            let _ = body.flow_control().release_capacity(taken);
            while let Some(Ok(data)) = body.data().await {
                log.lock().unwrap().extend_from_slice(&data);
            }
            log.lock().unwrap().push(b'.');
        }
    });
    let echo = Backend::echo();
    let gateway = Setup::new()
        .service("early", &[early])
        .service("echo", &[echo.address()])
        .ingress(
            &Ingress::new("early", "early.example")
                .path("Prefix", "/", "early")
                .annotation(GRPC.0, GRPC.1),
        )
        .ingress(&Ingress::new("echo", "echo.example").path("Prefix", "/", "echo"))
        .start();
    let mut client = gateway.client();
    client.send("POST / HTTP/1.1\r\nHost: early.example\r\nContent-Length: 204000\r\n\r\n");
    client.send([b'1'; 200_000]);
    assert_eq!(client.response().text(), "early");
    client.send([b'1'; 4000]);
    client.send("POST / HTTP/1.1\r\nHost: echo.example\r\nContent-Length: 20\r\n\r\nsecret-of-");
    eventually("the second request", || echo.requests().len() == 1);
    go.notify_one();
    eventually("the end of the first", || {
        received.lock().unwrap().ends_with(b".")
    });
    client.send("request-2!");
    assert_eq!(client.response().text(), "secret-of-request-2!");
    assert!(!received.lock().unwrap().contains(&b's'));
}

#[test]
fn stalled_uploads_reset_their_streams() {
    let resets = Arc::new(AtomicUsize::new(0));
    let count = resets.clone();
    let settings = Builder::new()
        .max_concurrent_streams(3)
        .initial_connection_window_size(1 << 20)
        .clone();
    let (address, connections) = backend(&settings, move |request, mut respond| {
        let count = count.clone();
        async move {
            if request.method() == http::Method::GET {
                return answer(&mut respond, "ok");
            }
            let mut stream = respond.send_response(Response::new(()), false).unwrap();
            stream.send_data("part".into(), false).unwrap();
            let ended = poll_fn(|cx| stream.poll_reset(cx)).await;
            count.fetch_add(
                usize::from(ended.is_ok_and(|reason| reason == h2::Reason::CANCEL)),
                Ordering::Relaxed,
            );
            drop(request);
        }
    });
    let gateway = Gateway::in_front_of(address, &[GRPC, ("proxy-send-timeout", "2")], &[]);
    assert_eq!(gateway.client().get("a.example", "/").text(), "ok");
    for round in 1..=2 {
        let uploads = [(); 3].map(|()| {
            let mut client = gateway.client();
            client.send("POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 1000000\r\n\r\n");
            client.send([b'x'; 200_000]);
            client
        });
        for mut client in uploads {
            let response = client.response();
            assert_eq!(
                (response.status, response.complete, response.text().as_str()),
                (200, false, "part")
            );
        }
        eventually("the end of the streams", || {
            resets.load(Ordering::Relaxed) == 3 * round
        });
        assert_eq!(gateway.client().get("a.example", "/").text(), "ok");
    }
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn forwards_resets_to_the_backend() {
    let ended = Arc::new(Notify::new());
    let end = ended.clone();
    let (address, _) = backend(&Builder::new(), move |request, mut respond| {
        let end = end.clone();
        async move {
            let mut stream = respond.send_response(Response::new(()), false).unwrap();
            if poll_fn(|cx| stream.poll_reset(cx))
                .await
                .is_ok_and(|reason| reason == h2::Reason::CANCEL)
            {
                end.notify_one();
            }
            drop(request);
        }
    });
    let gateway = Gateway::in_front_of(address, &[GRPC], &[]);
    let mut client = gateway.http2("a.example").await;
    let (response, mut stream) = client.begin(post("a.example", "/"), false).await.unwrap();
    // This is more than the backend's window.
    stream.send_data(vec![b'x'; 200_000].into(), false).unwrap();
    let response = response.await.unwrap();
    stream.send_reset(h2::Reason::CANCEL);
    drop(response);
    tokio::time::timeout(TEST_TIMEOUT, ended.notified())
        .await
        .unwrap();
}

#[tokio::test]
async fn slow_clients_do_not_block_others() {
    let backend = Grpc::plain();
    let gateway = Gateway::in_front_of(backend.address(), &[GRPC], &[]);
    let many = || post("a.example", "/echo.Echo/Many");
    let mut slow = Http2::with_window(gateway.https, "a.example", 1024).await;
    let mut unread = Vec::new();
    for _ in 0..20 {
        let (response, mut stream) = slow.begin(many(), false).await.unwrap();
        stream.send_data(message_of(b"20000"), true).unwrap();
        unread.push(response);
    }
    eventually_async("all of them at the backend", async || {
        backend.requests().len() == 20
    })
    .await;
    let mut client = gateway.http2("a.example").await;
    let answer = client.ask(many(), message_of(b"1000"), None).await.unwrap();
    assert!(answer.body.ends_with(b"message 999"));
    let answer = receive(unread.swap_remove(0)).await.unwrap();
    assert!(answer.body.ends_with(b"message 19999"));
}

#[test]
fn opens_more_connections_at_the_stream_limit() {
    let (address, connections) = backend(
        Builder::new().max_concurrent_streams(1),
        |request, mut respond| async move {
            match request.uri().path() {
                "/hang" => std::future::pending().await,
                _ => answer(&mut respond, "ok"),
            }
        },
    );
    let gateway = Gateway::in_front_of(address, &[GRPC], &[]);
    assert_eq!(gateway.client().get("a.example", "/").text(), "ok");
    let mut hanging = gateway.client();
    hanging.send("GET /hang HTTP/1.1\r\nHost: a.example\r\n\r\n");
    eventually("an answer beside it", || {
        assert_eq!(gateway.client().get("a.example", "/").text(), "ok");
        connections.load(Ordering::Relaxed) == 2
    });
}

/// Many servers end responses with an empty DATA frame.
#[tokio::test]
async fn accepts_an_empty_last_frame() {
    let (address, _) = backend(&Builder::new(), |request, mut respond| async move {
        let mut stream = respond.send_response(Response::new(()), false).unwrap();
        if request.uri().path() == "/some" {
            stream.send_data("some".into(), false).unwrap();
        }
        stream.send_data(Bytes::new(), true).unwrap();
    });
    let gateway = Gateway::in_front_of(address, &[GRPC], &[]);
    let mut client = gateway.http2("a.example").await;
    for (path, body) in [("/none", ""), ("/some", "some")] {
        assert_eq!(
            client.get("a.example", path).await.unwrap().body,
            body.as_bytes(),
            "{path}"
        );
        assert_eq!(
            gateway.client().get("a.example", path).text(),
            body,
            "{path}"
        );
    }
}
