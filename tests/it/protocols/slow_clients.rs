//! Clients that read slowly, with real kernel queues: they lose nothing, and the log has what they
//! got.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::thread::{self, sleep};
use std::time::Duration;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::client::Client;
use portcullis_testing::frames::{
    DATA, END_STREAM, FrameClient, GOAWAY, HEADERS, RST_STREAM, StreamOutcome, WINDOW_UPDATE, get,
};
use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually, ports};
use serde_json::Value;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::protocols::http3::client::{Http3, head, parse};

const HOST: &str = "a.example";
const PIECE: usize = 16 * 1024;

/// Returns a backend that answers `/N` with N bytes.
pub fn sized() -> Backend {
    Backend::on_request(|request, wire| {
        let length: usize = request.target[1..].parse().unwrap();
        let mut pieces = (0..length)
            .step_by(PIECE)
            .map(|at| &[b'x'; PIECE][..PIECE.min(length - at)]);
        let head = wire.send(format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n"
        ));
        head.and_then(|()| pieces.try_for_each(|piece| wire.send(piece)))
            .map_or(After::Close, |()| After::KeepAlive)
    })
}

fn pause(length: usize, rate: usize) -> Duration {
    Duration::from_secs_f64(length as f64 / rate as f64)
}

/// Keeps the client's kernel from buffering the whole response.
fn limit_receive_buffer(wire: &Wire) {
    socket2::SockRef::from(wire.tcp())
        .set_recv_buffer_size(64 * 1024)
        .unwrap();
}

fn request_http1(address: SocketAddr, length: usize) -> Wire {
    let mut wire = Wire::client(TcpStream::connect(address).unwrap(), Some(HOST), &[]).unwrap();
    limit_receive_buffer(&wire);
    wire.send(format!("GET /{length} HTTP/1.1\r\nHost: {HOST}\r\n\r\n"))
        .unwrap();
    wire
}

fn request_http2(address: SocketAddr, length: usize) -> FrameClient {
    let mut client = FrameClient::connect(address, HOST, &[(4, 1 << 30)]);
    limit_receive_buffer(&client.wire);
    client.send(WINDOW_UPDATE, 0, 0, (1u32 << 30).to_be_bytes());
    client.get(1, HOST, &format!("/{length}"));
    client
}

/// The readers return the length of the body that they got at `rate` bytes per second.
fn read_http1(address: SocketAddr, length: usize, rate: usize) -> usize {
    let (mut wire, mut received) = (request_http1(address, length), 0);
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(wire.take(1)[0]);
    }
    while let piece @ 1.. = wire.take(PIECE.min(length - received)).len() {
        received += piece;
        sleep(pause(piece, rate));
    }
    received
}

fn read_http2(address: SocketAddr, length: usize, rate: usize) -> usize {
    finish_http2(&mut request_http2(address, length), rate)
}

/// Reads the rest of the response, and returns flow-control credit for each frame. Like most
/// clients, it fails if it cannot send the credit.
fn finish_http2(client: &mut FrameClient, rate: usize) -> usize {
    let mut received = 0;
    while let Some(frame) = client.find(|frame| matches!(frame.kind, DATA | RST_STREAM)) {
        received += frame.payload.len();
        let credit = (frame.payload.len() as u32).to_be_bytes();
        if frame.kind == RST_STREAM
            || frame.flags & END_STREAM != 0
            || !client.send(WINDOW_UPDATE, 0, 0, credit)
        {
            break;
        }
        sleep(pause(frame.payload.len(), rate));
    }
    received
}

fn read_http3(address: SocketAddr, length: usize, rate: usize) -> usize {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(async {
            let client = Http3::connect(address, HOST).await;
            let (request, mut response) = client
                .begin(&head("GET", HOST, &format!("/{length}"), &[]))
                .await;
            drop(request);
            let (mut received, mut buffer) = (Vec::new(), [0; PIECE]);
            while let Some(piece) = response.read(&mut buffer).await.unwrap() {
                // Most clients discard what they have not read when the connection closes.
                assert_eq!(client.quic.close_reason(), None);
                received.extend_from_slice(&buffer[..piece]);
                tokio::time::sleep(pause(piece, rate)).await;
            }
            parse(&received).body.len()
        })
}

#[test]
fn ten_restarts_lose_no_byte_in_any_version() {
    let backend = sized();
    let gateway = Gateway::with(&backend, &["use-http3: true"]);
    let (address, mut readers) = (gateway.https, Vec::new());
    let speeds = [
        (50_000, 700_000),
        (500_000, 2_000_000),
        (50_000_000, 5_000_000),
    ];
    for (rate, length) in speeds.into_iter().cycle().take(10) {
        for read in [read_http1, read_http2, read_http3] {
            readers.push((length, thread::spawn(move || read(address, length, rate))));
        }
        eventually("the requests", || backend.requests().len() == readers.len());
        gateway.hand_over();
    }
    for (number, (length, reader)) in readers.into_iter().enumerate() {
        assert_eq!(reader.join().unwrap(), length, "reader {number}");
    }
    assert!(
        !gateway.log().contains("client_closed"),
        "{}",
        gateway.log()
    );
}

/// The rest of the response is in the client's kernel, and the client cannot send credit to a
/// closed socket.
#[test]
fn drain_waits_for_a_client_that_is_still_reading() {
    let backend = sized();
    let mut gateway = Gateway::before(&backend);
    let mut client = request_http2(gateway.https, 3_000_000);
    let mut received = client
        .find(|frame| frame.kind == DATA)
        .unwrap()
        .payload
        .len();
    gateway.terminate();
    let mut has_goaway = false;
    while received < 2_950_000 {
        let frame = client.read().unwrap();
        has_goaway |= frame.kind == GOAWAY;
        received += if frame.kind == DATA {
            frame.payload.len()
        } else {
            0
        };
        sleep(Duration::from_millis(if has_goaway { 0 } else { 100 }));
    }
    // This is longer than the 5 s for which a closing connection lingers.
    sleep(Duration::from_secs(7));
    assert!(client.send(WINDOW_UPDATE, 0, 0, 1u32.to_be_bytes()));
    assert_eq!(received + finish_http2(&mut client, 1_000_000), 3_000_000);
    drop(client);
    assert_eq!(gateway.wait().code(), Some(0));
}

/// Node discards what its application has not read when the connection closes.
#[test]
fn a_draining_connection_leaves_the_first_fin_to_its_client() {
    let backend = sized();
    let gateway = Gateway::before(&backend);
    let mut client = request_http2(gateway.https, 3_000_000);
    assert_eq!(finish_http2(&mut client, usize::MAX), 3_000_000);
    gateway.terminate();
    client
        .find(|frame| frame.kind == GOAWAY && frame.payload[..4] == 1u32.to_be_bytes())
        .unwrap();
    client
        .wire
        .tcp()
        .set_read_timeout(Some(Duration::from_secs(1)))
        .unwrap();
    assert_eq!(
        client.wire.fill().unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
}

#[test]
fn client_that_stops_reading_does_not_block_a_drain() {
    let backend = sized();
    let settings = [
        "client-body-timeout: 1s",
        "keep-alive: 1h",
        "worker-shutdown-timeout: 1h",
    ];
    let mut gateway = Gateway::with(&backend, &settings);
    let _clients = (
        request_http1(gateway.https, 8_000_000),
        request_http2(gateway.https, 8_000_000),
    );
    eventually("the requests", || backend.requests().len() == 2);
    gateway.terminate();
    assert_eq!(gateway.wait().code(), Some(0));
}

#[test]
fn idle_close_delivers_pipelined_responses_first() {
    let backend = sized();
    let gateway = Gateway::with(&backend, &["keep-alive: 1s"]);
    let mut client = Client {
        wire: request_http1(gateway.https, 1_000_000),
    };
    for _ in 0..2 {
        client.send("GET /1 HTTP/1.1\r\nHost: a.example\r\n\r\n");
        // This is longer than `keep-alive`, and the 2 s for which a closing connection lingers.
        sleep(Duration::from_secs(4));
    }
    let lengths = [(); 2].map(|()| client.response().body.len());
    assert_eq!(lengths, [1_000_000, 1]);
}

#[test]
fn a_backend_that_reads_steadily_does_not_time_out() {
    const LENGTH: usize = 4_000_000;
    let backend = Backend::on_head(|_, wire| {
        limit_receive_buffer(wire);
        for _ in 0..LENGTH / 10_000 {
            sleep(pause(wire.take(10_000).len(), 400_000));
        }
        let _ = wire.send("HTTP/1.1 204 No Content\r\n\r\n");
        After::Close
    });
    let annotations = [
        ("proxy-send-timeout", "2"),
        ("proxy-read-timeout", "2"),
        ("proxy-body-size", "0"),
    ];
    let gateway = Gateway::in_front_of(backend.address(), &annotations, &[]);
    let mut client = gateway.client();
    client.send(format!(
        "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: {LENGTH}\r\n\r\n"
    ));
    assert_eq!(client.ask(vec![0; LENGTH]).status, 204);
}

/// The kernel has room for more data only after a third of its megabytes have been read.
#[test]
fn steady_readers_do_not_time_out() {
    let backend = sized();
    let gateway = Gateway::with(&backend, &["client-body-timeout: 2s"]);
    let address = gateway.https;
    let readers = [read_http1, read_http2]
        .map(|read| thread::spawn(move || read(address, 5_000_000, 500_000)));
    assert_eq!(readers.map(|reader| reader.join().unwrap()), [5_000_000; 2]);
}

/// The upload's credit takes longer than the timeout to get past the queued part of the download.
#[test]
fn upload_survives_credit_queued_behind_a_download() {
    let backend = sized();
    let gateway = Gateway::with(&backend, &["client-body-timeout: 3s"]);
    let mut client = request_http2(gateway.https, 100_000_000);
    (0..100).for_each(|_| _ = client.read());
    let mut fields = get(HOST, "/1");
    fields[0].1 = "POST";
    client.headers(3, &fields, 0);
    (0..3).for_each(|_| _ = client.send(DATA, 0, 3, [0; PIECE]));
    while let Some(frame) = client.read()
        && (frame.stream, frame.kind) != (3, WINDOW_UPDATE)
    {
        client.send(WINDOW_UPDATE, 0, 0, (PIECE as u32).to_be_bytes());
        sleep(pause(frame.payload.len(), 30_000));
    }
    client.send(DATA, END_STREAM, 3, "end");
    assert_eq!(client.outcome(3), StreamOutcome::Status(200));
}

#[test]
fn a_small_response_waits_for_at_most_256_kib_of_a_download() {
    let backend = sized();
    let gateway = Gateway::before(&backend);
    let mut client = request_http2(gateway.https, 100_000_000);
    for (stream, priority) in [(3, None), (5, Some("u=0")), (7, Some("u=7"))] {
        (0..100).for_each(|_| _ = client.read());
        client.headers(
            stream,
            &[
                &get(HOST, "/100")[..],
                priority.map(|it| ("priority", it)).as_slice(),
            ]
            .concat(),
            END_STREAM,
        );
        // Nothing is read meanwhile, so that the result does not depend on the backend's speed.
        eventually("the small response", || {
            gateway.log().matches("/100 ").count() == stream as usize / 2
        });
        let frames = std::iter::from_fn(|| client.read());
        let before = frames.take_while(|frame| (frame.stream, frame.kind) != (stream, DATA));
        let before: usize = before.map(|frame| frame.payload.len()).sum();
        assert!(before <= 256 * 1024, "{before} bytes before {priority:?}");
    }
}

/// Returns the bytes and the reason of the first `count` requests in the access log.
fn logged(gateway: &Gateway, count: usize) -> Vec<(u64, String)> {
    let lines = || {
        let lines: Vec<Value> = gateway
            .log()
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect();
        let entry = |line: &Value| {
            Some((
                line["bytes"].as_u64()?,
                line["reason"].as_str().unwrap_or("").to_owned(),
            ))
        };
        lines
            .iter()
            .filter(|line| line["host"] == HOST)
            .filter_map(entry)
            .collect::<Vec<_>>()
    };
    eventually("the access log", || lines().len() >= count);
    lines()
}

/// Responses of this length fit into the queues of HTTP/1.1 and, in part, of HTTP/2, but not into
/// the client's buffer.
const QUEUED: [usize; 2] = [1_000_000, 190_000];

#[test]
fn the_log_has_the_bytes_that_left_the_gateway() {
    let backend = sized();
    for (setting, reason) in [
        ("client-body-timeout: 1h", "client_closed"),
        ("client-body-timeout: 1s", "client_closed"),
        ("worker-shutdown-timeout: 1s", "shutdown_timeout"),
    ] {
        let gateway = Gateway::with(&backend, &["log-format: json", setting]);
        let (mut http1, mut http2) = (
            request_http1(gateway.https, QUEUED[0]),
            request_http2(gateway.https, QUEUED[1]),
        );
        http1.fill().unwrap();
        http2.find(|frame| frame.kind == HEADERS).unwrap();
        match setting {
            "client-body-timeout: 1h" => drop((http1, http2)),
            "worker-shutdown-timeout: 1s" => gateway.terminate(),
            _ => {}
        }
        for entry in logged(&gateway, 2) {
            assert!(
                entry.0 < 170_000 && entry.1 == reason,
                "{setting}: {entry:?}"
            );
        }
    }
}

#[test]
fn relayed_connection_logs_the_bytes_that_left_the_gateway() {
    let backend = sized();
    for (setting, reason) in [
        ("proxy-stream-timeout: 2s", "idle"),
        ("worker-shutdown-timeout: 1s", "shutdown_timeout"),
    ] {
        let [port] = ports::free();
        let services = format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: tcp, namespace: default}}, data: {{'{port}': 'default/web:80'}}}}"
        );
        let setup = Setup::new()
            .service("web", &[backend.address()])
            .manifest(services)
            .setting(setting);
        let gateway = setup
            .setting("tcp-services-configmap: default/tcp")
            .setting("log-format: json")
            .start();
        eventually("the port", || {
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        let mut wire = Wire::plain(TcpStream::connect(("127.0.0.1", port)).unwrap());
        limit_receive_buffer(&wire);
        wire.send("GET /2000000 HTTP/1.1\r\n\r\n").unwrap();
        assert_eq!(wire.take(100_000).len(), 100_000);
        if reason == "shutdown_timeout" {
            gateway.terminate();
        }
        let line = || {
            gateway
                .log()
                .lines()
                .find(|line| line.contains(&format!(r#""reason":"{reason}""#)))
                .map(str::to_owned)
        };
        let line = eventually("the access log", line);
        let bytes = serde_json::from_str::<Value>(&line).unwrap()["bytes"]
            .as_u64()
            .unwrap();
        assert!((100_000..400_000).contains(&bytes), "{reason}: {bytes}");
    }
}

#[test]
fn the_log_has_the_whole_length_of_responses_that_arrive() {
    let backend = sized();
    let gateway = Gateway::with(&backend, &["log-format: json", "use-http3: true"]);
    for read in [read_http1, read_http2, read_http3] {
        for length in [100, 20_000, 190_000, 1_000_000] {
            assert_eq!(read(gateway.https, length, 5_000_000), length);
        }
    }
    let mut logged = logged(&gateway, 12);
    logged.sort();
    logged.dedup();
    assert_eq!(
        logged,
        [100, 20_000, 190_000, 1_000_000].map(|length| (length, String::new()))
    );
}

/// The client waits for `100 Continue`, which waits for the login service.
#[test]
fn the_timeout_of_a_body_starts_when_the_gateway_reads_it() {
    let backend = Backend::echo();
    let login = Backend::on_request(|_, wire| {
        sleep(Duration::from_secs(3));
        let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        After::KeepAlive
    });
    let url = format!("http://{}/", login.address());
    let gateway = Gateway::in_front_of(
        backend.address(),
        &[("auth-url", &url)],
        &["client-body-timeout: 2s"],
    );
    let (mut http1, mut http2) = (gateway.client(), gateway.frames());
    http1.send(
        "POST / HTTP/1.1\r\nHost: a.example\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n",
    );
    let mut fields = [&get(HOST, "/")[..], &[("expect", "100-continue")]].concat();
    fields[0].1 = "POST";
    http2.headers(1, &fields, 0);
    let mut status = |body: bool| {
        if body {
            http1.send("ok");
            http2.send(DATA, END_STREAM, 1, "ok");
        }
        (
            http1.response().status,
            http2.find(|frame| frame.kind == HEADERS).unwrap().status(),
        )
    };
    assert_eq!(
        [status(false), status(true)],
        [(100, Some(100)), (200, Some(200))]
    );
}
