//! Requests that are sent again: with their body, without delay, and to another endpoint.

use std::collections::HashSet;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::thread;

use bytes::Bytes;
use h2::server::Builder;
use http::{HeaderMap, Response};
use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::frames::{self, FrameClient};
use portcullis_testing::http2::{post, receive};
use portcullis_testing::message::Request;
use portcullis_testing::wire::Wire;
use portcullis_testing::{TEST_TIMEOUT, eventually};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::protocols::http3::client::{DATA, Http3, block, frame, head, soon};
use crate::upstream::http2_backends::{answer, backend};

const GRPC: (&str, &str) = ("backend-protocol", "GRPC");
const ON_503: (&str, &str) = ("proxy-next-upstream", "error timeout http_503");
const MAX_KEPT: usize = 64 << 10;
const UNAVAILABLE: &str = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n";

fn gateway(addresses: &[SocketAddr], annotations: &[(&str, &str)]) -> Gateway {
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    let ingress = annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    });
    // Ejection would send some requests past a failing endpoint, at random.
    Setup::new()
        .setting("eject-endpoints: false")
        .service("web", addresses)
        .ingress(&ingress)
        .start()
}

/// Returns text in which missing, repeated or reordered parts can be detected.
fn text(length: usize) -> String {
    (0..)
        .flat_map(|number: u32| format!("{number} ").into_bytes())
        .take(length)
        .map(char::from)
        .collect()
}

fn with_body(method: &str, path: &str, body: &str) -> String {
    format!(
        "{method} {path} HTTP/1.1\r\nHost: a.example\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Starts a backend that refuses the first request for each path after its body, or for `/stream`
/// after its first data. Otherwise it echoes the body as it arrives, followed by the `x-sum`
/// trailer.
fn refusing_once() -> SocketAddr {
    let seen = Arc::new(Mutex::new(HashSet::new()));
    let (address, _) = backend(&Builder::new(), move |request, mut respond| {
        if request.headers().contains_key("expect") {
            respond
                .send_informational(Response::builder().status(100).body(()).unwrap())
                .unwrap();
        }
        let (path, mut body) = (request.uri().path().to_owned(), request.into_body());
        let is_first = seen.lock().unwrap().insert(path.clone());
        async move {
            let mut echo =
                (!is_first).then(|| respond.send_response(Response::new(()), false).unwrap());
            while let Some(Ok(data)) = body.data().await {
                body.flow_control().release_capacity(data.len()).unwrap();
                match &mut echo {
                    Some(echo) => echo.send_data(data, false).unwrap(),
                    None if path == "/stream" => break,
                    None => {}
                }
            }
            let Some(mut echo) = echo else {
                return respond.send_reset(h2::Reason::REFUSED_STREAM);
            };
            let trailers = body.trailers().await.unwrap().unwrap_or_default();
            let sum = trailers
                .get("x-sum")
                .map(|sum| Bytes::copy_from_slice(sum.as_bytes()));
            echo.send_data(sum.unwrap_or_default(), true).unwrap();
        }
    });
    address
}

#[tokio::test]
async fn a_refused_request_is_sent_again_with_a_body_of_up_to_64_kib() {
    let gateway = Gateway::in_front_of(refusing_once(), &[GRPC], &["use-http3: true"]);
    // The piece that was read last does not count, because it may not have been sent.
    for length in [1, 20_000, MAX_KEPT, 8 * MAX_KEPT] {
        let (body, path) = (text(length), |client| format!("/{client}/{length}"));
        let (first, rest) = body.split_at(1);
        let chunks = [first, rest].into_iter().filter(|it| !it.is_empty());
        let chunks: String = chunks
            .map(|it| format!("{:x}\r\n{it}\r\n", it.len()))
            .collect();
        let chunked = format!(
            "POST {} HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum\r\n\r\n{chunks}0\r\nX-Sum: sum\r\n\r\n",
            path("chunked")
        );
        let trailers = HeaderMap::from_iter([("x-sum".parse().unwrap(), "sum".parse().unwrap())]);
        let mut request = post("a.example", &path("h2"));
        request
            .headers_mut()
            .insert("trailer", "x-sum".parse().unwrap());
        let http3 = [
            head("POST", "a.example", &path("h3"), &[("trailer", "x-sum")]),
            frame(DATA, body.as_bytes()),
            block(&[("x-sum", "sum")]),
        ];
        let mut http2 = gateway.http2("a.example").await;
        let responses = [
            (
                "length",
                gateway
                    .client()
                    .ask(with_body("POST", &path("length"), &body)),
                "",
            ),
            ("chunked", gateway.client().ask(chunked), "sum"),
            (
                "h2",
                http2
                    .ask(request, body.clone(), Some(trailers))
                    .await
                    .unwrap(),
                "sum",
            ),
            (
                "h3",
                Http3::connect(gateway.https, "a.example")
                    .await
                    .ask(&http3.concat())
                    .await
                    .unwrap(),
                "sum",
            ),
        ];
        for (client, response, sum) in responses {
            assert_eq!(
                response.status,
                if length > MAX_KEPT { 502 } else { 200 },
                "{client} {length}"
            );
            assert!(
                length > MAX_KEPT || response.text() == body.clone() + sum,
                "{client} {length}"
            );
        }
    }
}

#[tokio::test]
async fn a_100_continue_does_not_prevent_a_retry() {
    let is_first = AtomicBool::new(true);
    let closing_once = Backend::on_head(move |_, wire| {
        wire.send("HTTP/1.1 100 Continue\r\n\r\n").unwrap();
        let body = String::from_utf8(wire.take(4)).unwrap();
        if !is_first.swap(false, Ordering::Relaxed) {
            wire.send(format!(
                "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n{body}"
            ))
            .unwrap();
        }
        After::Close
    });
    for gateway in [
        gateway(&[closing_once.address()], &[]),
        gateway(&[refusing_once()], &[GRPC]),
    ] {
        let mut client = gateway.client();
        let interim = client
            .ask("PUT / HTTP/1.1\r\nHost: a.example\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n");
        let response = client.ask("body");
        assert_eq!(
            (interim.status, response.status, response.text()),
            (100, 200, "body".into())
        );
    }
}

/// Starts a backend that answers each connection's first request with a graceful GOAWAY, and with
/// 200 if `accepted` is 1. Also returns the number of connections.
fn ending_after(accepted: u32, burst_sent: Arc<OnceLock<()>>) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, connections) = (
        listener.local_addr().unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let count = connections.clone();
    thread::spawn(move || {
        for tcp in listener.incoming() {
            count.fetch_add(1, Ordering::Relaxed);
            let mut peer = FrameClient {
                wire: Wire::plain(tcp.unwrap()),
                polite: true,
            };
            let burst_sent = burst_sent.clone();
            thread::spawn(move || {
                peer.wire.take(frames::PREFACE.len());
                peer.send(frames::SETTINGS, 0, 0, []);
                peer.find(|frame| frame.kind == frames::HEADERS);
                burst_sent.wait();
                // The other requests of the burst arrive meanwhile.
                (0..3).for_each(|_| peer.ping());
                peer.send(
                    frames::GOAWAY,
                    0,
                    0,
                    [accepted.to_be_bytes(), [0; 4]].concat(),
                );
                if accepted > 0 {
                    peer.headers(1, &[(":status", "200")], frames::END_STREAM);
                }
                peer.wire.take_all();
            });
        }
    });
    (address, connections)
}

#[tokio::test]
async fn graceful_goaways_cost_no_attempt_but_are_limited() {
    const BURST: usize = 20;
    for (accepted, status) in [(1, 200), (0, 502)] {
        let burst_sent = Arc::new(OnceLock::new());
        let (address, connections) = ending_after(accepted, burst_sent.clone());
        let gateway = gateway(&[address], &[GRPC, ("proxy-next-upstream", "off")]);
        let mut client = gateway.http2("a.example").await;
        let mut responses = Vec::new();
        for _ in 0..if accepted > 0 { BURST } else { 3 * BURST } {
            let mut request = post("a.example", "/");
            request.headers_mut().insert("content-length", 4.into());
            let (response, mut upload) = client.begin(request, false).await.unwrap();
            upload.send_data("body".into(), true).unwrap();
            responses.push(response);
        }
        // The gateway has read the burst when it answers a later request.
        let mut trace = post("a.example", "/");
        *trace.method_mut() = http::Method::TRACE;
        let (response, _) = client.begin(trace, true).await.unwrap();
        assert_eq!(receive(response).await.unwrap().status, 405);
        burst_sent.set(()).unwrap();
        for response in responses {
            assert_eq!(receive(response).await.unwrap().status, status);
        }
        // Without a limit, each request would be retried until it is the first on a connection.
        assert!(connections.load(Ordering::Relaxed) < 3 * BURST);
    }
}

#[test]
fn request_with_very_long_headers_gets_its_own_connection() {
    for (limit, longest) in [(100_000, 16_384), (8192, 6500)] {
        let (address, connections) = backend(
            Builder::new().max_header_list_size(limit),
            |_, mut respond| async move { answer(&mut respond, "ok") },
        );
        let gateway = gateway(&[address], &[GRPC]);
        let mut client = gateway.client();
        let mut connections_after = |length| {
            client.ask(format!(
                "GET / HTTP/1.1\r\nHost: a.example\r\nX-Long: {}\r\n\r\n",
                "~".repeat(length)
            ));
            connections.load(Ordering::Relaxed)
        };
        assert_eq!(
            [longest + 700, 1, longest, longest + 700].map(&mut connections_after),
            [1, 2, 2, 3],
            "{limit}"
        );
    }
}

#[tokio::test]
async fn a_refused_stream_continues_with_the_rest_of_its_body() {
    let gateway = Gateway::in_front_of(refusing_once(), &[GRPC], &[]);
    let mut client = gateway.http2("a.example").await;
    let (mut response, mut upload) = client
        .begin(post("a.example", "/stream"), false)
        .await
        .unwrap();
    upload.send_data("first".into(), false).unwrap();
    let mut echo = soon(&mut response).await.unwrap().into_body();
    assert_eq!(soon(echo.data()).await.unwrap().unwrap(), "first");
    let (rest, mut received) = (text(3 * MAX_KEPT), Vec::new());
    upload.send_data(rest.clone().into(), true).unwrap();
    while let Some(data) = soon(echo.data()).await.transpose().unwrap() {
        echo.flow_control().release_capacity(data.len()).unwrap();
        received.extend(data);
    }
    assert!(received == rest.as_bytes());
}

#[tokio::test]
async fn a_mirror_gets_one_copy_of_a_request_that_is_sent_twice() {
    let mirror = Backend::echo();
    let target = format!("http://{}/copy", mirror.address());
    let gateway = Gateway::in_front_of(refusing_once(), &[GRPC, ("mirror-target", &target)], &[]);
    let mut client = gateway.http2("a.example").await;
    let (response, mut upload) = client.begin(post("a.example", "/"), false).await.unwrap();
    upload.send_data("order".into(), true).unwrap();
    assert_eq!(receive(response).await.unwrap().text(), "order");
    assert_eq!(mirror.only_request().body, b"order");
}

#[test]
fn body_is_resent_only_if_method_or_route_allows_it() {
    let unavailable = Backend::answering(UNAVAILABLE, After::KeepAlive);
    let (closing, echo) = (Backend::on_request(|_, _| After::Close), Backend::echo());
    for (failing, status) in [
        (unavailable.address(), 503),
        (closing.address(), 502),
        (refusing_address(), 200),
    ] {
        for (causes, of_post) in [
            ("error http_503", status),
            ("error http_503 non_idempotent", 200),
        ] {
            for (method, length, worst) in [
                ("PUT", MAX_KEPT, 200),
                ("PUT", MAX_KEPT + 1, status),
                ("POST", 10, of_post),
            ] {
                let gateway = gateway(
                    &[failing, echo.address()],
                    &[("proxy-next-upstream", causes)],
                );
                // Round robin starts at least one of them at the failing endpoint.
                let body = text(length);
                let responses =
                    [(); 2].map(|()| gateway.client().ask(with_body(method, "/", &body)));
                let found = responses.iter().map(|it| it.status).max();
                assert_eq!(found, Some(worst), "{status} {causes} {method} {length}");
                assert!(
                    responses
                        .iter()
                        .all(|it| it.status != 200 || it.text() == body)
                );
            }
        }
    }
}

#[test]
fn a_put_is_sent_again_after_a_stale_connection() {
    let is_stale = AtomicBool::new(true);
    let backend = Backend::on_request(move |request, wire| {
        if request.method == "PUT" && is_stale.swap(false, Ordering::Relaxed) {
            return After::Close;
        }
        let _ = wire.send("HTTP/1.1 204 No Content\r\n\r\n");
        After::KeepAlive
    });
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    assert_eq!(client.get("a.example", "/").status, 204);
    assert_eq!(client.ask(with_body("PUT", "/", "item")).status, 204);
    let bodies: Vec<_> = backend
        .requests()
        .into_iter()
        .map(|request| request.body)
        .collect();
    assert_eq!(bodies, [&b""[..], b"item", b"item"]);
}

/// The read timeout is longer than a test waits.
#[test]
fn a_retry_does_not_wait_for_the_body_of_the_failed_response() {
    let stalled = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 100\r\n\r\nbusy";
    let (stalled, echo) = (
        Backend::answering(stalled, After::KeepAlive),
        Backend::echo(),
    );
    let gateway = gateway(
        &[stalled.address(), echo.address()],
        &[ON_503, ("proxy-read-timeout", "3600")],
    );
    (0..2).for_each(|_| assert_eq!(gateway.client().get("a.example", "/").status, 200));
    assert!(!stalled.requests().is_empty());
    eventually("the end of the stalled connections", || {
        stalled.open_connections() == 0
    });
}

#[test]
fn failed_response_connection_is_reused_after_its_body() {
    let (go, wait) = mpsc::channel();
    let wait = Mutex::new(wait);
    let late = Backend::on_request(move |_, wire| {
        let _ = wire.send("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 4\r\n\r\n");
        let _ = wait.lock().unwrap().recv_timeout(TEST_TIMEOUT);
        let _ = wire.send("busy");
        After::KeepAlive
    });
    let (echo, mut released) = (Backend::echo(), 0);
    let gateway = gateway(&[late.address(), echo.address()], &[ON_503]);
    eventually("a second request on one connection", || {
        assert_eq!(gateway.client().get("a.example", "/").status, 200);
        while released < late.requests().len() {
            go.send(()).unwrap();
            released += 1;
        }
        late.connections() < released
    });
}

#[test]
fn a_retry_goes_to_an_endpoint_that_has_not_failed() {
    for balancing in [
        ("load-balance", "round_robin"),
        ("load-balance", "least_conn"),
        ("load-balance", "ewma"),
        ("upstream-hash-by", "$request_uri"),
        ("affinity", "cookie"),
    ] {
        let (closing, echo) = (Backend::on_request(|_, _| After::Close), Backend::echo());
        let unavailable = Backend::answering(UNAVAILABLE, After::KeepAlive);
        let gateway = gateway(
            &[&closing, &unavailable, &echo].map(Backend::address),
            &[ON_503, balancing],
        );
        // Three attempts are sufficient only if none is repeated.
        for number in 0..30 {
            assert_eq!(
                gateway
                    .client()
                    .get("a.example", &format!("/{number}"))
                    .status,
                200,
                "{balancing:?}"
            );
        }
        assert!(
            closing.requests().len() + unavailable.requests().len() > 0,
            "{balancing:?}"
        );
    }
}

#[test]
fn a_buffered_body_is_sent_again_at_any_size_and_mirrored_once() {
    // The first attempt of each request is read only in part, the second one completely.
    let (attempts, mirror) = (Arc::new(AtomicUsize::new(0)), Backend::echo());
    let handler = move |request: &mut Request, wire: &mut Wire| {
        let attempt = attempts.fetch_add(1, Ordering::Relaxed) % 3;
        if attempt == 0 {
            return After::Close;
        }
        let body = wire.take(request.field("content-length").unwrap().parse().unwrap());
        let head = format!(
            "HTTP/1.1 {} \r\nContent-Length: {}\r\n\r\n",
            [0, 503, 200][attempt],
            body.len()
        );
        wire.send([head.as_bytes(), &body].concat()).unwrap();
        After::KeepAlive
    };
    let backends = [(); 3].map(|()| Backend::on_head(handler.clone()));
    let target = format!("http://{}/", mirror.address());
    let annotations = [
        ON_503,
        ("proxy-request-buffering", "on"),
        ("proxy-body-size", "0"),
        ("mirror-target", &target),
    ];
    let gateway = gateway(&backends.each_ref().map(Backend::address), &annotations);
    for length in [10, MAX_KEPT + 1, 500_000, 12 << 20] {
        let (body, copies) = (text(length), mirror.requests().len());
        let response = gateway.client().ask(with_body("PUT", "/", &body));
        assert!(
            response.status == 200 && response.text() == body,
            "{length}: {}",
            response.status
        );
        eventually("the copy", || {
            mirror
                .requests()
                .get(copies)
                .is_some_and(|it| it.body == body.as_bytes())
        });
    }
}
