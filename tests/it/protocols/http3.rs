//! Requests over HTTP/3, and how clients discover it.

pub mod client;
mod compression;
mod conformance;
mod limits;
mod packets;
mod priorities;
mod rules;

use std::net::{SocketAddr, UdpSocket};

use futures_util::future::join_all;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::grpc::Grpc;
use portcullis_testing::{eventually, eventually_async};

use self::client::{DATA, Http3, NO_ERROR, REQUEST_REJECTED, RESERVED};
use self::client::{block, frame, head, parse, receive, reset, soon};
use crate::fixtures::gateway::{Gateway, Setup};

const HOST: &str = "a.example";

fn start(backend: &Backend, settings: &[&str]) -> Gateway {
    Gateway::with(backend, &[&["use-http3: true"], settings].concat())
}

async fn connect(gateway: &Gateway) -> Http3 {
    Http3::connect(gateway.https, HOST).await
}

#[tokio::test]
async fn forwards_and_logs_requests() {
    let backend = Backend::echo();
    let gateway = start(&backend, &["via: edge"]);
    let client = connect(&gateway).await;
    let response = client
        .ask(&head(
            "GET",
            HOST,
            "/a?b",
            &[("cookie", "a=1"), ("cookie", "b=2")],
        ))
        .await
        .unwrap();
    assert_eq!((response.status, response.text()), (200, "GET /a?b".into()));
    let request = backend.only_request();
    let fields =
        ["host", "cookie", "x-forwarded-proto", "via"].map(|name| request.field(name).unwrap());
    assert_eq!(fields, [HOST, "a=1; b=2", "https", "3 edge"]);

    let response = client.ask(&head("HEAD", HOST, "/", &[])).await.unwrap();
    assert_eq!(
        (response.field("content-length"), response.body.len()),
        (Some("6"), 0)
    );
    eventually_async("the access log", async || {
        gateway.log().contains("HTTP/3.0")
    })
    .await;
    assert_eq!(
        gateway.metric("portcullis_tls_handshakes_total{result=\"full\"}"),
        1.0
    );
}

#[tokio::test]
async fn transfers_large_bodies_across_a_key_update() {
    let backend = Backend::echo();
    let gateway = start(&backend, &["proxy-body-size: 0"]);
    let client = connect(&gateway).await;
    let echo = async |size: u32| {
        let body: Vec<u8> = (0..size).map(|index| (index % 251) as u8).collect();
        let response = client
            .ask(&[head("POST", HOST, "/", &[]), frame(DATA, &body)].concat())
            .await;
        assert!(response.unwrap().body == body, "{size} bytes");
    };
    join_all([1, 4096, 4097, 16_384, 700_000, 700_001, 700_002].map(&echo)).await;
    client.quic.force_key_update();
    echo(5_000_000).await;
}

#[tokio::test]
async fn forwards_trailers_and_skips_unknown_frames() {
    let answer =
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 2\r\n\r\n";
    let backend = Backend::answering(answer, After::KeepAlive);
    let gateway = start(&backend, &[]);
    let parts = [
        vec![],
        head("POST", HOST, "/", &[]),
        frame(DATA, b"a"),
        block(&[("x-sum", "1")]),
        vec![],
    ];
    let response = connect(&gateway)
        .await
        .ask(&parts.join(&frame(RESERVED, b"grease")[..]))
        .await
        .unwrap();
    assert_eq!(
        (response.text(), response.trailers.get("x-sum")),
        ("ok".into(), Some("2"))
    );
    let request = backend.only_request();
    assert_eq!(
        (&request.body[..], request.trailers.get("x-sum")),
        (&b"a"[..], Some("1"))
    );
}

#[tokio::test]
async fn a_get_that_ends_in_a_later_packet_has_no_body() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let client = connect(&gateway).await;
    let (request, response) = client.begin(&head("GET", HOST, "/", &[])).await;
    // The gateway has read the head when it answers a later request.
    assert_eq!(
        client
            .ask(&head("TRACE", HOST, "/", &[]))
            .await
            .unwrap()
            .status,
        405
    );
    drop(request);
    assert_eq!(receive(response).await.unwrap().status, 200);
    assert_eq!(backend.only_request().field("transfer-encoding"), None);
    let with_body = [head("GET", HOST, "/", &[]), frame(DATA, b"query")].concat();
    assert_eq!(client.ask(&with_body).await.unwrap().text(), "query");
}

#[tokio::test]
async fn sends_100_continue_or_stops_the_upload() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let client = connect(&gateway).await;
    let upload = |length| {
        head(
            "POST",
            HOST,
            "/",
            &[("expect", "100-continue"), ("content-length", length)],
        )
    };
    let (mut request, mut response) = client.begin(&upload("2")).await;
    assert_eq!(
        parse(
            &soon(response.read_chunk(100, true))
                .await
                .unwrap()
                .unwrap()
                .bytes
        )
        .status,
        100
    );
    request.write_all(&frame(DATA, b"hi")).await.unwrap();
    drop(request);
    assert_eq!(receive(response).await.unwrap().text(), "hi");

    let (request, response) = client.begin(&upload("9000000")).await;
    assert_eq!(receive(response).await.unwrap().status, 413);
    assert_eq!(soon(request.stopped()).await, Ok(Some(NO_ERROR.into())));
}

#[tokio::test]
async fn an_incomplete_response_is_reset() {
    let backend = Backend::answering(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n",
        After::Close,
    );
    let gateway = start(&backend, &[]);
    assert_eq!(
        connect(&gateway)
            .await
            .ask(&head("GET", HOST, "/", &[]))
            .await
            .unwrap_err(),
        reset(0x102)
    );
}

#[tokio::test]
async fn cancelling_or_closing_ends_the_request_at_the_backend() {
    let backend = Backend::on_request(|_, _| After::KeepAlive);
    let gateway = start(&backend, &[]);
    let client = connect(&gateway).await;
    let (_, first) = client.begin(&head("GET", HOST, "/", &[])).await;
    let (_, _second) = client.begin(&head("GET", HOST, "/", &[])).await;
    eventually_async("both arrive", async || backend.lines().len() == 2).await;
    drop(first);
    eventually_async("one is cancelled", async || backend.open_connections() == 1).await;
    drop(client);
    eventually_async("the other is cancelled", async || {
        backend.open_connections() == 0
    })
    .await;
}

#[tokio::test]
async fn a_drain_finishes_open_requests_and_rejects_later_ones() {
    let backend = Backend::echo();
    let mut gateway = start(&backend, &[]);
    let mut client = connect(&gateway).await;
    let (request, response) = client
        .begin(&[head("POST", HOST, "/", &[]), frame(DATA, b"open")].concat())
        .await;
    eventually_async("it arrives", async || backend.requests().len() == 1).await;
    gateway.terminate();
    assert_eq!(
        (client.goaway(0).await, client.goaway(1).await),
        ((1 << 62) - 4, 4)
    );
    assert_eq!(
        client.ask(&head("GET", HOST, "/", &[])).await.unwrap_err(),
        reset(REQUEST_REJECTED)
    );
    assert!(
        Http3::handshake(gateway.https, HOST, client::config(None))
            .await
            .is_err()
    );
    drop(request);
    assert_eq!(receive(response).await.unwrap().text(), "open");
    assert_eq!(client.closed().await, NO_ERROR);
    assert!(gateway.wait().success());
}

#[tokio::test]
async fn the_shutdown_timeout_closes_connections() {
    let backend = Backend::on_request(|_, _| After::KeepAlive);
    let gateway = start(&backend, &["worker-shutdown-timeout: 1s"]);
    let client = connect(&gateway).await;
    let (_, _response) = client.begin(&head("GET", HOST, "/", &[])).await;
    eventually_async("it arrives", async || backend.requests().len() == 1).await;
    gateway.terminate();
    assert_eq!(client.closed().await, NO_ERROR);
}

fn alt_svc(gateway: &Gateway, host: &str) -> Vec<String> {
    gateway
        .tls_client(HOST)
        .get(host, "/")
        .fields
        .all("alt-svc")
        .map(str::to_owned)
        .collect()
}

#[test]
fn alt_svc_has_the_port_that_the_client_used() {
    let backend = Backend::answering(
        "HTTP/1.1 204 OK\r\nAlt-Svc: h3=\":1\"\r\n\r\n",
        After::KeepAlive,
    );
    let gateway = start(&backend, &[]);
    assert_eq!(alt_svc(&gateway, HOST), ["h3=\":443\"; ma=3600"]);
    assert_eq!(
        alt_svc(&gateway, "a.example:8443"),
        ["h3=\":8443\"; ma=3600"]
    );
    assert!(alt_svc(&gateway, "misdirected.example").is_empty());
    assert_eq!(
        gateway.client().get("plain.example", "/").field("alt-svc"),
        None
    );
    gateway.set("http3-advertised-port: 4433");
    eventually("the configured port", || {
        alt_svc(&gateway, "a.example:8443") == ["h3=\":4433\"; ma=3600"]
    });
    gateway.set("http3-advertised-time: 0");
    eventually("the withdrawal", || alt_svc(&gateway, HOST) == ["clear"]);
}

#[tokio::test]
async fn is_off_by_default_and_while_the_port_is_in_use() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let occupant = UdpSocket::bind(gateway.https).expect("the gateway has no UDP socket");
    assert!(alt_svc(&gateway, HOST).is_empty());
    gateway.set("use-http3: true");
    eventually("the diagnostic", || {
        gateway.log().contains("HTTP/3 is off on UDP address")
    });
    eventually("the old generation exits", || {
        gateway.log().contains("drained")
    });
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("Http3Unavailable")
    );
    assert!(alt_svc(&gateway, HOST).is_empty());
    drop(occupant);
    gateway.restart();
    assert_eq!(connect(&gateway).await.get(HOST, "/").await.status, 200);
}

#[test]
fn requires_tls_1_3() {
    let mut gateway = Setup::new()
        .setting("use-http3: true")
        .setting("ssl-protocols: TLSv1.2")
        .spawn();
    assert!(!gateway.wait().success());
    assert!(gateway.log().contains("use-http3") && gateway.log().contains("must be false"));
}

#[test]
fn is_off_with_the_proxy_protocol() {
    let gateway = start(&Backend::echo(), &["use-proxy-protocol: true"]);
    UdpSocket::bind(gateway.https).expect("the gateway has no UDP socket");
    assert!(gateway.admin("/api/v1/diagnostics").contains("use-http3"));
    assert!(!gateway.admin("/api/v1/ports").contains("HTTP/3"));
}

#[tokio::test]
async fn streams_in_both_directions_with_an_http2_backend() {
    let gateway = Gateway::in_front_of(
        Grpc::plain().address(),
        &[("backend-protocol", "GRPC")],
        &["use-http3: true"],
    );
    let client = connect(&gateway).await;
    let fields = [("content-type", "application/grpc"), ("te", "trailers")];
    let (mut request, mut response) = client
        .begin(&head("POST", HOST, "/Test/Chat", &fields))
        .await;
    let mut received = Vec::new();
    for message in [b"one", b"two"] {
        request.write_all(&frame(DATA, message)).await.unwrap();
        while !received.ends_with(message) {
            received.extend(
                soon(response.read_chunk(1000, true))
                    .await
                    .unwrap()
                    .unwrap()
                    .bytes,
            );
        }
    }
    drop(request);
    received.extend(soon(response.read_to_end(1000)).await.unwrap());
    assert_eq!(parse(&received).trailers.get("grpc-status"), Some("0"));
}

/// Relays the datagrams of one client, except the first and every twentieth in each direction.
async fn lossy_path_to(server: SocketAddr) -> SocketAddr {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let (client, mut counts, mut datagram) =
            (socket.peek_sender().await.unwrap(), [0, 0], [0; 2048]);
        while let Ok((length, sender)) = socket.recv_from(&mut datagram).await {
            let direction = usize::from(sender == server);
            counts[direction] += 1;
            if counts[direction] % 20 != 1 {
                socket
                    .send_to(&datagram[..length], [server, client][direction])
                    .await
                    .unwrap();
            }
        }
    });
    address
}

#[tokio::test]
async fn recovers_from_packet_loss() {
    let backend = Backend::echo();
    let gateway = start(&backend, &[]);
    let client = Http3::connect(lossy_path_to(gateway.https).await, HOST).await;
    for size in (1..40).chain([200_000]) {
        let body: Vec<u8> = (0..size).map(|index| (index % 251) as u8).collect();
        let response = client
            .ask(&[head("POST", HOST, "/", &[]), frame(DATA, &body)].concat())
            .await;
        assert!(response.unwrap().body == body, "{size} bytes");
    }
    assert!(client.quic.stats().path.lost_packets > 0);
}
