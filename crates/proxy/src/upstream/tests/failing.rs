//! Unreachable and failing endpoints.

use std::future::pending;

use portcullis_net::testing::TEST_TIMEOUT;
use portcullis_net::testing::unreachable::Unreachable;
use portcullis_snapshot::backends::affinity::{Affinity, AffinityMode, SessionCookie};
use portcullis_snapshot::backends::clusters::balancing::Balancing;
use portcullis_snapshot::backends::endpoint_health::FailureKind;

use super::*;
use crate::pipeline::prepare::affinity::AffinitySession;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// Advances the clock for the health of endpoints, which all workers share.
async fn pass(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

/// Starts a backend on an address that refused connections before.
fn listen_at(address: SocketAddr) -> Rc<Cell<usize>> {
    let listener = std::net::TcpListener::bind(address).unwrap();
    listener.set_nonblocking(true).unwrap();
    let listener = TcpListener::from_std(listener).unwrap();
    let requests = Rc::new(Cell::new(0));
    let count = requests.clone();
    spawn_local(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let count = count.clone();
            spawn_local(async move {
                while read_head(&mut stream).await.is_some() {
                    count.set(count.get() + 1);
                    stream.write_all(OK).await.unwrap();
                }
            });
        }
    });
    requests
}

fn failing(cluster: &Cluster) -> Vec<(String, FailureKind)> {
    cluster
        .failing()
        .map(|(endpoint, failure)| (endpoint.to_string(), failure.kind))
        .collect()
}

#[tokio::test(flavor = "local")]
async fn skips_an_endpoint_after_a_connect_timeout() {
    let lost = Unreachable::new();
    let (address, _) = replying(OK).await;
    let deadlines = Deadlines::new();
    let upstream = Upstream::new(
        PoolLimits::default(),
        ClientTls::unverified(),
        deadlines.clone(),
    );
    let cluster = cluster(&[lost.address(), address]);
    let waited = async {
        settle().await;
        deadlines.advance(60);
    };
    let (answer, ()) = tokio::join!(get(&upstream, &cluster), waited);
    assert_eq!(
        answer.unwrap().status(),
        StatusCode::OK,
        "from the other endpoint"
    );
    assert_eq!(
        failing(&cluster),
        [(lost.address().to_string(), FailureKind::Connect)]
    );
    assert_eq!(cluster.failures.get(), 1);
    // The clock of the worker is stopped, so a request to the unreachable endpoint would never
    // finish.
    for _ in 0..10 {
        let answer = tokio::time::timeout(TEST_TIMEOUT, get(&upstream, &cluster)).await;
        assert_eq!(
            answer.expect("the endpoint is skipped").unwrap().status(),
            StatusCode::OK
        );
    }
}

#[tokio::test(flavor = "local")]
async fn skips_a_silent_http2_endpoint() {
    let silent = backend(|_, stream| async move {
        pending::<()>().await;
        drop(stream);
    });
    let silent = silent.await;
    let deadlines = Deadlines::new();
    let upstream = Upstream::new(
        PoolLimits::default(),
        ClientTls::unverified(),
        deadlines.clone(),
    );
    let (cluster, policy) = (cluster(&[silent]), policy(BackendProtocol::H2c));
    let waited = async {
        settle().await;
        deadlines.advance(60);
    };
    let ask = upstream.forward_plainly(&cluster, &policy, request(Method::GET, ""));
    let (answer, ()) = tokio::join!(ask, waited);
    assert_eq!(
        answer.err().map(|error| error.reason),
        Some(FailureReason::ConnectTimeout)
    );
    assert_eq!(
        failing(&cluster),
        [(silent.to_string(), FailureKind::Connect)]
    );
}

/// The client timeout can be shorter than the connect timeout.
#[tokio::test(flavor = "local")]
async fn a_client_timeout_marks_the_endpoint_as_unreachable() {
    let lost = Unreachable::new();
    for (ticks, found) in [(5, false), (11, true)] {
        let deadlines = Deadlines::new();
        let upstream = Upstream::new(
            PoolLimits::default(),
            ClientTls::unverified(),
            deadlines.clone(),
        );
        let cluster = cluster(&[lost.address()]);
        let leave = async {
            settle().await;
            deadlines.advance(ticks);
        };
        tokio::select! {
            _ = get(&upstream, &cluster) => panic!("no response expected"),
            () = leave => {}
        }
        assert_eq!(!failing(&cluster).is_empty(), found, "{ticks}");
    }
}

/// The caller of `forward` enforces `timeouts.request` by dropping the attempt, just as when a
/// client disconnects.
#[tokio::test(flavor = "local")]
async fn request_timeout_counts_as_failure_unlike_cancellation() {
    let (silent, (other, _)) = (Unreachable::new(), replying(OK).await);
    let rule = AttemptRules {
        request_timeout: Some(Duration::from_secs(1)),
        ..AttemptRules::default()
    };
    for (ticks, counts) in [(9, false), (11, true)] {
        let deadlines = Deadlines::new();
        let upstream = Upstream::new(
            PoolLimits::default(),
            ClientTls::unverified(),
            deadlines.clone(),
        );
        let balancing = Balancing {
            ejects: true,
            ..Balancing::default()
        };
        let cluster = cluster(&[silent.address(), other]).with_balancing(balancing);
        let (retries, policy) = (
            RetryLimits {
                rule: Some(&rule),
                ..RetryLimits::default()
            },
            policy(BackendProtocol::Http1),
        );
        tokio::select! {
            biased;
            _ = upstream.forward_within(retries, &cluster, &policy, request(Method::GET, "")) => panic!("a response"),
            _ = async { deadlines.advance(ticks) } => {}
        }
        assert_eq!(
            !cluster.health(0).unwrap().ejection.is_clear(),
            counts,
            "{ticks}"
        );
    }
}

#[tokio::test(flavor = "local")]
async fn retries_an_endpoint_after_a_pause() {
    let down = refusing();
    let (address, _) = replying(OK).await;
    let (upstream, cluster) = (upstream(), cluster(&[down, address]));
    for _ in 0..4 {
        get(&upstream, &cluster).await.unwrap();
    }
    assert_eq!(failing(&cluster).len(), 1);
    let requests = listen_at(down);
    for _ in 0..4 {
        get(&upstream, &cluster).await.unwrap();
    }
    assert_eq!(requests.get(), 0, "still skipped");
    pass(Duration::from_secs(10)).await;
    for _ in 0..4 {
        get(&upstream, &cluster).await.unwrap();
    }
    assert_eq!((requests.get(), failing(&cluster)), (2, vec![]));
}

#[tokio::test(flavor = "local")]
async fn tries_all_endpoints_if_all_are_unreachable() {
    let (one, two) = (refusing(), refusing());
    let (upstream, cluster) = (upstream(), cluster(&[one, two]));
    for _ in 0..4 {
        assert!(get(&upstream, &cluster).await.is_err());
    }
    assert_eq!((failing(&cluster).len(), cluster.failures.get()), (2, 2));
    let requests = listen_at(two);
    for expected in 1..=4 {
        get(&upstream, &cluster).await.unwrap();
        assert_eq!(requests.get(), expected);
    }
    assert_eq!(failing(&cluster), [(one.to_string(), FailureKind::Connect)]);
}

#[tokio::test(flavor = "local")]
async fn a_session_returns_to_its_endpoint() {
    let (one, two) = (refusing(), refusing());
    let (upstream, cluster, policy) = (
        upstream(),
        cluster(&[one, two]),
        policy(BackendProtocol::Http1),
    );
    let affinity = Affinity {
        mode: AffinityMode::Balanced,
        change_on_failure: false,
        cookie: SessionCookie::default(),
        ..Affinity::default()
    };
    let token = "INGRESSCOOKIE=00000000000000070000000a";
    let fields = Fields::from_iter([(header::COOKIE, token.parse::<http::HeaderValue>().unwrap())]);
    let home = cluster.first_for(7, |_| true).unwrap();
    let (home, other) = if home == 0 { (one, two) } else { (two, one) };
    let at_other = listen_at(other);
    let ask = async || {
        let session = AffinitySession::new(&fields, &affinity, false, false);
        let backend = SelectedBackend {
            cluster: &cluster,
            policy: &policy,
            preference: Some(&session),
            stats: None,
            notes: None,
        };
        let retries = RetryLimits {
            tries: 2,
            non_idempotent: false,
            ..RetryLimits::default()
        };
        let (admit, client_fields) = (
            |_: &Endpoint| Ok(MeshTransport::default()),
            ClientFields::default(),
        );
        upstream
            .forward(
                backend,
                &retries,
                &admit,
                &client_fields,
                None,
                request(Method::GET, "").parts_and_body().0,
                &Replay::<Upload>::default(),
                None,
            )
            .await
            .unwrap();
        assert_eq!(
            session.field_value(&cluster, &affinity, "/"),
            None,
            "the client keeps its cookie"
        );
    };
    ask().await;
    let at_home = listen_at(home);
    ask().await;
    assert_eq!((at_home.get(), at_other.get()), (0, 2));
    pass(Duration::from_secs(10)).await;
    ask().await;
    ask().await;
    assert_eq!((at_home.get(), at_other.get()), (2, 2));
}
