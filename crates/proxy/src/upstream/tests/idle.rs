//! Reuse of idle connections.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::mpsc;

use portcullis_tls::testing::server::{Server, server, shop};

use super::*;

#[tokio::test(flavor = "local")]
async fn respects_the_idle_timeout_of_the_backend() {
    for (fields, tenths, reused) in [
        ("HTTP/1.1 200 OK\r\nkeep-alive: timeout=5", 39, true),
        ("HTTP/1.1 200 OK\r\nkeep-alive: timeout=5", 41, false),
        (
            "HTTP/1.1 200 OK\r\nKeep-Alive: max=99 , Timeout = 5",
            41,
            false,
        ),
        ("HTTP/1.1 200 OK\r\nkeep-alive: timeout=5, max=0", 0, false),
        ("HTTP/1.1 200 OK\r\nkeep-alive: timeout=1", 4, true),
        ("HTTP/1.1 200 OK\r\nkeep-alive: timeout=1", 6, false),
        ("HTTP/1.1 200 OK\r\nkeep-alive: timeout=0", 0, false),
        // Longer than the idle timeout of the gateway.
        ("HTTP/1.1 200 OK\r\nkeep-alive: timeout=3600", 599, true),
        ("HTTP/1.1 200 OK\r\nkeep-alive: timeout=3600", 601, false),
        (
            "HTTP/1.1 200 OK\r\nkeep-alive: timeout=-1, , =, timeout",
            599,
            true,
        ),
        ("HTTP/1.1 200 OK", 599, true),
        (
            "HTTP/1.0 200 OK\r\nconnection: keep-alive\r\nkeep-alive: timeout=5",
            39,
            true,
        ),
        (
            "HTTP/1.0 200 OK\r\nconnection: keep-alive\r\nkeep-alive: timeout=5",
            41,
            false,
        ),
        ("HTTP/1.0 200 OK\r\nkeep-alive: timeout=5", 0, false),
    ] {
        let (address, connections) =
            replying(format!("{fields}\r\ncontent-length: 0\r\n\r\n")).await;
        let deadlines = Deadlines::new();
        let upstream = Upstream::new(
            PoolLimits::default(),
            ClientTls::unverified(),
            deadlines.clone(),
        );
        let cluster = cluster(&[address]);
        get(&upstream, &cluster).await.unwrap();
        deadlines.advance(tenths);
        get(&upstream, &cluster).await.unwrap();
        assert_eq!(
            connections.get(),
            if reused { 1 } else { 2 },
            "{fields}, after {tenths} ticks"
        );
    }
}

/// Backends such as gunicorn close idle connections after two seconds without announcing it.
#[tokio::test(flavor = "local")]
async fn a_post_avoids_connections_that_may_be_closing() {
    for (fields, tenths, reused) in [
        ("", 9, true),
        ("", 11, false),
        ("keep-alive: timeout=5\r\n", 39, true),
        ("keep-alive: timeout=5\r\n", 41, false),
    ] {
        let answer = format!("HTTP/1.1 200 OK\r\n{fields}content-length: 0\r\n\r\n");
        let (address, connections) = replying(answer).await;
        let deadlines = Deadlines::new();
        let upstream = Upstream::new(
            PoolLimits::default(),
            ClientTls::unverified(),
            deadlines.clone(),
        );
        let (cluster, policy) = (cluster(&[address]), policy(BackendProtocol::Http1));
        get(&upstream, &cluster).await.unwrap();
        deadlines.advance(tenths);
        upstream
            .forward_plainly(&cluster, &policy, request(Method::POST, ""))
            .await
            .unwrap();
        assert_eq!(
            connections.get(),
            if reused { 1 } else { 2 },
            "{fields}, after {tenths} ticks"
        );
    }
}

#[tokio::test(flavor = "local")]
async fn a_sweep_closes_connections_before_their_backend_does() {
    let (address, _) =
        replying("HTTP/1.1 200 OK\r\nkeep-alive: timeout=5\r\ncontent-length: 0\r\n\r\n").await;
    let deadlines = Deadlines::new();
    let upstream = Upstream::new(
        PoolLimits::default(),
        ClientTls::unverified(),
        deadlines.clone(),
    );
    get(&upstream, &cluster(&[address])).await.unwrap();
    for (tenths, idle) in [(39, 1), (2, 0)] {
        deadlines.advance(tenths);
        upstream.sweep();
        assert_eq!(upstream.idle(), idle);
    }
}

/// The backend closes the connection while the head waits for the body, so it has received nothing.
#[tokio::test(flavor = "local")]
async fn an_unsent_post_is_retried_on_another_connection() {
    let close = Rc::new(tokio::sync::Notify::new());
    let closing = close.clone();
    let requests = Rc::new(RefCell::new(Vec::new()));
    let seen = requests.clone();
    let address = backend(move |number, mut stream| {
        let (closing, seen) = (closing.clone(), seen.clone());
        async move {
            while let Some(head) = read_head(&mut stream).await {
                seen.borrow_mut()
                    .push((number, head.split(' ').next().unwrap().to_owned()));
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                    .await
                    .unwrap();
                if number == 1 {
                    closing.notified().await;
                    return;
                }
            }
        }
    })
    .await;
    let (upstream, cluster, policy) = (
        upstream(),
        cluster(&[address]),
        policy(BackendProtocol::Http1),
    );
    let (go, awaited) = oneshot::channel();
    get(&upstream, &cluster).await.unwrap();
    let mut post = request(Method::POST, "body");
    *post.body_mut() = Upload {
        awaited: Some(awaited),
        ..mem::take(post.body_mut())
    };
    let mut forward = pin!(upstream.forward_plainly(&cluster, &policy, post));
    assert!(poll_fn(|cx| Poll::Ready(forward.as_mut().poll(cx).is_pending())).await);
    close.notify_one();
    settle().await;
    go.send(()).unwrap();
    assert_eq!(forward.await.unwrap().status(), StatusCode::OK);
    assert_eq!(
        *requests.borrow(),
        [(1, "GET".to_owned()), (2, "POST".to_owned())]
    );
}

/// TLS ends with `close_notify`, which looks like data until it is decrypted.
#[tokio::test(flavor = "local")]
async fn a_post_detects_a_closed_tls_connection() {
    let (close, closing) = mpsc::channel::<()>();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build_local(Default::default());
        runtime.unwrap().block_on(async {
            let Server {
                address,
                mut accepted,
                ..
            } = server(shop(), &[]).await;
            sender.send(address).unwrap();
            while let Some(mut stream) = accepted.recv().await {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    assert!(stream.read_buf(&mut head).await.unwrap() > 0);
                }
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                    .await
                    .unwrap();
                stream.flush().await.unwrap();
                if closing.recv().is_err() {
                    return;
                }
                stream.shutdown().await.unwrap();
                sender.send(address).unwrap();
            }
        });
    });
    let address = receiver.recv().unwrap();
    let (upstream, cluster, policy) = (
        upstream(),
        cluster(&[address]),
        policy(BackendProtocol::Https),
    );
    for _ in 0..3 {
        let post = request(Method::POST, "");
        upstream
            .forward_plainly(&cluster, &policy, post)
            .await
            .unwrap();
        // Blocks this thread, so that its runtime cannot notice the close.
        close.send(()).unwrap();
        receiver.recv().unwrap();
    }
}
