use portcullis_net::testing::eventually_async;
use portcullis_snapshot::backends::affinity::{Affinity, AffinityMode, SessionCookie};

use super::super::retries::MAX_TRIES;
use super::*;
use crate::pipeline::prepare::affinity::AffinitySession;

#[tokio::test(flavor = "local")]
async fn reuses_a_connection_before_the_body_is_read() {
    let (address, connections) =
        replying(&b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"[..]).await;
    let (upstream, cluster) = (upstream(), cluster(&[address]));
    let first = get(&upstream, &cluster).await.unwrap();
    assert_eq!(upstream.idle(), 1, "before the body is read");
    let second = get(&upstream, &cluster).await.unwrap();
    assert_eq!(collect(first).await.unwrap().0, "ok");
    assert_eq!(collect(second).await.unwrap().0, "ok");
    assert_eq!(connections.get(), 1);
}

/// Starts a backend that responds to the first request of a connection, and closes it after the
/// second one.
async fn closes_on_second() -> (SocketAddr, Rc<Cell<usize>>) {
    let heads = Rc::new(Cell::new(0));
    let seen = heads.clone();
    let address = backend(move |_, mut stream| {
        let seen = seen.clone();
        async move {
            read_head(&mut stream).await;
            seen.set(seen.get() + 1);
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                .await
                .unwrap();
            if read_head(&mut stream).await.is_some() {
                seen.set(seen.get() + 1);
            }
        }
    });
    (address.await, heads)
}

#[tokio::test(flavor = "local")]
async fn retries_stale_connections_for_idempotent_methods() {
    for (method, outcome, heads_seen) in [
        (Method::GET, None, 3),
        (Method::PUT, None, 3),
        (Method::POST, Some(FailureReason::Closed), 2),
    ] {
        let (address, heads) = closes_on_second().await;
        let (upstream, cluster) = (upstream(), cluster(&[address]));
        get(&upstream, &cluster).await.unwrap();
        let policy = policy(BackendProtocol::Http1);
        let answer = upstream
            .forward_plainly(&cluster, &policy, request(method.clone(), ""))
            .await;
        assert_eq!(answer.err().map(|error| error.reason), outcome, "{method}");
        assert_eq!(heads.get(), heads_seen, "{method}");
    }
}

/// A stale connection must not move a session to another endpoint.
#[tokio::test(flavor = "local")]
async fn a_session_retries_its_endpoint_on_a_new_connection() {
    let (one, two) = (closes_on_second().await, closes_on_second().await);
    let (upstream, cluster) = (upstream(), cluster(&[one.0, two.0]));
    let cookie = SessionCookie::default();
    let affinity = Affinity {
        mode: AffinityMode::Balanced,
        change_on_failure: true,
        cookie,
        ..Affinity::default()
    };
    let policy = policy(BackendProtocol::Http1);
    let retries = RetryLimits {
        tries: 3,
        non_idempotent: false,
        ..RetryLimits::default()
    };
    let fields = Fields::from_iter([(
        header::COOKIE,
        http::HeaderValue::from_static("INGRESSCOOKIE=00000000000000070000000a"),
    )]);
    for expected in [1, 3] {
        let session = AffinitySession::new(&fields, &affinity, false, false);
        let backend = SelectedBackend {
            cluster: &cluster,
            policy: &policy,
            preference: Some(&session),
            stats: None,
            notes: None,
        };
        let (admit, client_fields) = (
            |_: &Endpoint| Ok(MeshTransport::default()),
            ClientFields::default(),
        );
        let mut get = request(Method::GET, "");
        upstream
            .forward(
                backend,
                &retries,
                &admit,
                &client_fields,
                None,
                get.parts_and_body().0,
                &Replay::<Upload>::default(),
                None,
            )
            .await
            .unwrap();
        let mut seen = [one.1.get(), two.1.get()];
        seen.sort_unstable();
        assert_eq!(seen, [0, expected]);
        assert_eq!(session.field_value(&cluster, &affinity, "/"), None);
    }
}

#[tokio::test(flavor = "local")]
async fn detects_closed_connections_before_sending() {
    let closed = Rc::new(tokio::sync::Notify::new());
    let close = closed.clone();
    let address = backend(move |_, mut stream| {
        let close = close.clone();
        async move {
            read_head(&mut stream).await;
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                .await
                .unwrap();
            drop(stream);
            close.notify_one();
        }
    });
    let (upstream, cluster) = (upstream(), cluster(&[address.await]));
    for _ in 0..5 {
        let post = request(Method::POST, "once only");
        upstream
            .forward_plainly(&cluster, &policy(BackendProtocol::Http1), post)
            .await
            .unwrap();
        closed.notified().await;
    }
    upstream.sweep();
    assert_eq!(upstream.idle(), 0);
}

#[tokio::test(flavor = "local")]
async fn discards_connections_with_unexpected_data() {
    let poison = Rc::new(tokio::sync::Notify::new());
    let go = poison.clone();
    let address = backend(move |number, mut stream| {
        let go = go.clone();
        async move {
            read_head(&mut stream).await;
            let good = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
            stream.write_all(good.as_bytes()).await.unwrap();
            if number == 1 {
                go.notified().await;
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\npoison")
                    .await
                    .unwrap();
            }
            read_head(&mut stream).await;
        }
    });
    let (upstream, cluster) = (upstream(), cluster(&[address.await]));
    assert_eq!(
        collect(get(&upstream, &cluster).await.unwrap())
            .await
            .unwrap()
            .0,
        "1"
    );
    assert_eq!(upstream.idle(), 1);
    poison.notify_one();
    // The runtime needs time to notice the data, because a GET does not ask the kernel.
    settle().await;
    assert_eq!(
        collect(get(&upstream, &cluster).await.unwrap())
            .await
            .unwrap()
            .0,
        "2"
    );
}

#[tokio::test(flavor = "local")]
async fn skips_endpoints_that_refuse_connections() {
    let (address, _) = replying(&b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"[..]).await;
    let (upstream, cluster) = (upstream(), cluster(&[refusing(), address, refusing()]));
    for _ in 0..6 {
        let post = request(Method::POST, "body");
        upstream
            .forward_plainly(&cluster, &policy(BackendProtocol::Http1), post)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "local")]
async fn reports_unavailable_backends() {
    let error = get(&upstream(), &cluster(&[refusing(), refusing()]))
        .await
        .err()
        .unwrap();
    assert_eq!(
        (error.reason.status(), error.to_string()),
        (StatusCode::BAD_GATEWAY, "upstream_connect_refused".into())
    );
    let empty = Cluster::new(
        cluster(&[]).key,
        [],
        Some("the Service has no ready endpoint"),
    );
    let error = get(&upstream(), &empty).await.err().unwrap();
    assert_eq!(error.reason.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(
        error.to_string(),
        "upstream_no_endpoint: the Service has no ready endpoint"
    );
}

#[tokio::test(flavor = "local")]
async fn retries_the_next_endpoint_after_a_reset() {
    let dying = backend(|_, stream| async move { drop(stream) }).await;
    let (address, _) = replying(&b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"[..]).await;
    let (upstream, cluster) = (upstream(), cluster(&[dying, address]));
    for _ in 0..4 {
        get(&upstream, &cluster).await.unwrap();
    }
}

#[tokio::test(flavor = "local")]
async fn applies_the_read_timeout() {
    for (response, at_head) in [
        ("", true),
        ("HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nok", false),
    ] {
        let (address, _) = replying(response).await;
        let deadlines = Deadlines::new();
        let upstream = Upstream::new(
            PoolLimits::default(),
            ClientTls::unverified(),
            deadlines.clone(),
        );
        keep_advancing(deadlines);
        let (cluster, policy) = (cluster(&[address]), impatient(BackendProtocol::Http1));
        let error = match upstream
            .forward_plainly(&cluster, &policy, request(Method::GET, ""))
            .await
        {
            Err(error) => error,
            Ok(response) => match collect(response).await {
                Err(error) if !at_head => error,
                other => panic!("{other:?}"),
            },
        };
        assert_eq!(
            (error.reason, error.reason.status()),
            (FailureReason::ReadTimeout, StatusCode::GATEWAY_TIMEOUT)
        );
    }
}

#[tokio::test(flavor = "local")]
async fn applies_pool_limits() {
    let (address, _) = replying(&b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nabc"[..]).await;
    let limits = PoolLimits {
        max_idle: 2,
        ..PoolLimits::default()
    };
    let deadlines = Deadlines::new();
    let upstream = Upstream::new(limits, ClientTls::unverified(), deadlines.clone());
    let cluster = cluster(&[address]);
    futures_util::future::join_all((0..5).map(|_| get(&upstream, &cluster))).await;
    assert_eq!(
        upstream.idle(),
        3,
        "one for the endpoint, and two spare ones"
    );
    upstream.sweep();
    // First the buffers are released, then the connections.
    deadlines.advance(100);
    upstream.sweep();
    assert_eq!(upstream.idle(), 3);
    // Another endpoint needs the room.
    let busy = super::cluster(&[replying(&b"HTTP/1.1 204 No Content\r\n\r\n"[..]).await.0]);
    futures_util::future::join_all((0..5).map(|_| get(&upstream, &busy))).await;
    upstream.sweep();
    assert_eq!(upstream.idle(), 2);
    assert_eq!(
        collect(get(&upstream, &cluster).await.unwrap())
            .await
            .unwrap()
            .0,
        "abc"
    );
    deadlines.advance(620);
    upstream.sweep();
    assert_eq!(upstream.idle(), 0);
}

#[tokio::test(flavor = "local")]
async fn applies_new_limits_to_idle_connections() {
    let answer = &b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nabc"[..];
    let (first, second) = (replying(answer).await.0, replying(answer).await.0);
    let deadlines = Deadlines::new();
    let upstream = Upstream::new(
        PoolLimits::default(),
        ClientTls::unverified(),
        deadlines.clone(),
    );
    let clusters = [cluster(&[first]), cluster(&[second])];
    let ask = async || {
        let five = clusters
            .iter()
            .flat_map(|cluster| (0..5).map(|_| get(&upstream, cluster)));
        futures_util::future::join_all(five).await;
    };
    ask().await;
    assert_eq!(upstream.idle(), 10);
    for (max_idle, expected) in [(5, 7), (0, 0)] {
        upstream.set_limits(PoolLimits {
            max_idle,
            ..PoolLimits::default()
        });
        upstream.sweep();
        assert_eq!(upstream.idle(), expected);
        ask().await;
        assert_eq!(upstream.idle(), expected);
    }
    let idle_timeout = Duration::from_secs(5);
    upstream.set_limits(PoolLimits {
        idle_timeout,
        ..PoolLimits::default()
    });
    ask().await;
    deadlines.advance(60);
    upstream.sweep();
    assert_eq!(upstream.idle(), 0);
}

/// Starts backends that read a request and close the connection. Returns the number of requests
/// they received.
async fn closing(number: usize) -> (Cluster, Rc<Cell<usize>>) {
    let seen = Rc::new(Cell::new(0));
    let mut addresses = Vec::new();
    for _ in 0..number {
        let seen = seen.clone();
        let close = move |_, mut stream| {
            let seen = seen.clone();
            async move {
                read_head(&mut stream).await;
                seen.set(seen.get() + 1);
            }
        };
        addresses.push(backend(close).await);
    }
    (cluster(&addresses), seen)
}

#[tokio::test(flavor = "local")]
async fn applies_the_retry_limit() {
    for (endpoints, tries, attempts) in [
        (4, 1, 1),
        (4, 2, 2),
        (4, 3, 3),
        (4, 0, 4),
        (1, 0, 2),
        (20, 0, MAX_TRIES),
        (20, u32::MAX, MAX_TRIES),
    ] {
        let (cluster, seen) = closing(endpoints).await;
        let (retries, policy) = (
            RetryLimits {
                tries,
                non_idempotent: false,
                ..RetryLimits::default()
            },
            policy(BackendProtocol::Http1),
        );
        let answer = upstream()
            .forward_within(retries, &cluster, &policy, request(Method::GET, ""))
            .await;
        assert_eq!(
            answer.err().map(|error| error.reason),
            Some(FailureReason::Closed)
        );
        assert_eq!(
            seen.get(),
            attempts,
            "{tries} tries at {endpoints} endpoints"
        );
    }
}

#[tokio::test(flavor = "local")]
async fn retries_a_post_only_if_configured() {
    for (non_idempotent, attempts) in [(false, 1), (true, 3)] {
        let (cluster, seen) = closing(3).await;
        let (retries, policy) = (
            RetryLimits {
                tries: 3,
                non_idempotent,
                ..RetryLimits::default()
            },
            policy(BackendProtocol::Http1),
        );
        let post = request(Method::POST, "order");
        let answer = upstream()
            .forward_within(retries, &cluster, &policy, post)
            .await;
        assert_eq!(
            answer.err().map(|error| error.reason),
            Some(FailureReason::Closed)
        );
        assert_eq!(seen.get(), attempts);
    }
}

#[tokio::test(flavor = "local")]
async fn resolves_names() {
    let (address, _) = replying(&b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"[..]).await;
    let named = |host: &str| {
        let endpoint = Endpoint::Name {
            host: host.into(),
            port: address.port(),
        };
        Cluster::new(cluster(&[]).key, [Arc::new(endpoint)], None)
    };
    get(&upstream(), &named("127.0.0.1")).await.unwrap();
    let error = get(&upstream(), &named("no-such-name.invalid"))
        .await
        .err()
        .unwrap();
    assert_eq!(error.reason, FailureReason::NameNotFound);
}

/// Advances the clock by two minutes whenever the tasks have had time to send their data.
fn keep_advancing(deadlines: Deadlines) {
    spawn_local(async move {
        loop {
            settle().await;
            deadlines.advance(1200);
        }
    });
}

/// These timeouts also follow the clock of the kernel, which a test cannot advance.
fn impatient(protocol: BackendProtocol) -> RoutePolicy {
    let timeout = Duration::from_secs(1);
    RoutePolicy {
        send_timeout: timeout,
        read_timeout: timeout,
        ..policy(protocol)
    }
}

/// Returns the error of `request` when its time is up.
async fn after_timeout(
    address: SocketAddr,
    protocol: BackendProtocol,
    request: Request<Upload>,
) -> Option<FailureReason> {
    let deadlines = Deadlines::new();
    let upstream = Upstream::new(
        PoolLimits::default(),
        ClientTls::unverified(),
        deadlines.clone(),
    );
    keep_advancing(deadlines);
    let answer = upstream
        .forward_plainly(&cluster(&[address]), &impatient(protocol), request)
        .await;
    answer.err().map(|error| error.reason)
}

#[tokio::test(flavor = "local")]
async fn applies_the_send_timeout() {
    let address = backend(|_, stream| async move {
        std::future::pending::<()>().await;
        drop(stream);
    });
    let big = request(Method::PUT, vec![0; 64 << 20]);
    let reason = after_timeout(address.await, BackendProtocol::Http1, big).await;
    assert_eq!(reason, Some(FailureReason::SendTimeout));
}

#[tokio::test(flavor = "local")]
async fn applies_the_connect_timeout_to_handshakes() {
    for protocol in [BackendProtocol::Https, BackendProtocol::Grpcs] {
        let (address, _) = replying("").await;
        let reason = after_timeout(address, protocol, request(Method::GET, "")).await;
        assert_eq!(reason, Some(FailureReason::ConnectTimeout));
    }
}

#[tokio::test(flavor = "local")]
async fn dropping_a_response_closes_its_connection() {
    let (address, connections) =
        replying(&b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf"[..]).await;
    let (upstream, cluster) = (upstream(), cluster(&[address]));
    for expected in 1..=3 {
        drop(get(&upstream, &cluster).await.unwrap());
        assert_eq!((upstream.idle(), connections.get()), (0, expected));
    }
}

#[tokio::test(flavor = "local")]
async fn does_not_forward_connect() {
    let (address, connections) = replying("").await;
    for protocol in [BackendProtocol::Http1, BackendProtocol::H2c] {
        let tunnel = http::Request::builder()
            .method(Method::CONNECT)
            .uri("inside:22")
            .body(Upload::default())
            .unwrap();
        let answer = upstream()
            .forward_plainly(&cluster(&[address]), &policy(protocol), tunnel.into())
            .await;
        assert_eq!(
            answer.err().map(|error| error.reason.status()),
            Some(StatusCode::METHOD_NOT_ALLOWED)
        );
    }
    assert_eq!(connections.get(), 0);
}

/// A backend of two endpoints, whose first refuses connections. In the newest snapshot, a third
/// has replaced the second. Also returns how many connections the second and the third get.
async fn with_replaced_endpoint() -> (Upstream, Cluster, [Rc<Cell<usize>>; 2]) {
    let response = &b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"[..];
    let (removed, to_removed) = replying(response).await;
    let (added, to_added) = replying(response).await;
    let failing = refusing();

    let newest = Arc::new(cluster(&[added, failing]));
    let upstream = upstream().following(move |_| Some(newest.clone()));
    let configured = cluster(&[failing, removed]);
    // The first endpoint is next in the round robin.
    while configured.pick() != Some(1) {}
    (upstream, configured, [to_removed, to_added])
}

#[tokio::test(flavor = "local")]
async fn a_retry_skips_an_endpoint_that_was_removed_meanwhile() {
    let (upstream, configured, [to_removed, to_added]) = with_replaced_endpoint().await;
    get(&upstream, &configured).await.unwrap();
    assert_eq!((to_removed.get(), to_added.get()), (0, 1));
}

#[tokio::test(flavor = "local")]
async fn relayed_connection_skips_a_removed_endpoint() {
    let (upstream, configured, [to_removed, to_added]) = with_replaced_endpoint().await;
    let retries = RetryLimits {
        tries: 2,
        ..RetryLimits::default()
    };
    let admit = |_: &Endpoint| Ok(MeshTransport::default());
    let timeout = Duration::from_secs(60);
    let opening = upstream.open_stream(
        &configured,
        PoolProtocol::Opaque,
        None,
        timeout,
        retries,
        &admit,
    );
    let _stream = opening.await.unwrap();

    eventually_async("a connection", async || {
        to_removed.get() + to_added.get() > 0
    })
    .await;
    assert_eq!((to_removed.get(), to_added.get()), (0, 1));
}
