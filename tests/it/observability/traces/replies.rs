//! The gateway's handling of a collector's reply.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use data_encoding::BASE64_NOPAD;
use http::{HeaderMap, Response};
use portcullis_testing::grpc::{message_of, send};
use portcullis_testing::http2::receive_body;
use portcullis_testing::{eventually, open_files};

use super::exporting_to;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const EXPORTED: &str = "portcullis_spans_exported_total";
const DROPPED: &str = "portcullis_spans_dropped_total";

#[derive(Clone)]
enum Reply {
    /// The HTTP status and the fields of a response without a body.
    Head(u16, Vec<(&'static str, String)>),
    /// A message with the status OK.
    Message(Vec<u8>),
}

fn status(code: u8, more: &[(&'static str, &str)]) -> Reply {
    let more = more
        .iter()
        .map(|(name, value)| (*name, (*value).to_owned()));
    Reply::Head(
        200,
        more.chain([("grpc-status", code.to_string())]).collect(),
    )
}

/// Encodes a length-delimited Protocol Buffers field of less than 128 bytes.
fn field(tag: u8, value: &[u8]) -> Vec<u8> {
    [&[tag << 3 | 2, value.len() as u8], value].concat()
}

fn with_retry_info(code: u8, seconds: u8) -> Reply {
    let any = [
        field(1, b"type.googleapis.com/google.rpc.RetryInfo"),
        field(2, &field(1, &[8, seconds])),
    ];
    status(
        code,
        &[(
            "grpc-status-details-bin",
            &BASE64_NOPAD.encode(&field(3, &any.concat())),
        )],
    )
}

fn partial_success(rejected: u8, message: &str) -> Reply {
    Reply::Message(field(
        1,
        &[&[8, rejected][..], &field(2, message.as_bytes())].concat(),
    ))
}

/// Starts a collector that sends `first` as its first reply, and accepts all later calls. Returns
/// the number of calls.
fn collector(first: Reply) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, calls) = (
        open_files::listen_during_test(),
        Arc::new(AtomicUsize::new(0)),
    );
    let result = (listener.local_addr().unwrap(), calls.clone());
    listener.set_nonblocking(true).unwrap();
    let serve = async move {
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        while let Ok((tcp, _)) = listener.accept().await {
            let (first, calls) = (first.clone(), calls.clone());
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(tcp).await.unwrap();
                while let Some(Ok((request, respond))) = connection.accept().await {
                    let is_first = calls.fetch_add(1, Ordering::Relaxed) == 0;
                    let reply = if is_first {
                        first.clone()
                    } else {
                        Reply::Message(Vec::new())
                    };
                    tokio::spawn(answer(request.into_body(), respond, reply));
                }
            });
        }
    };
    thread::spawn(|| {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(serve)
    });
    result
}

async fn answer(
    mut body: h2::RecvStream,
    mut respond: h2::server::SendResponse<bytes::Bytes>,
    reply: Reply,
) -> Result<(), h2::Error> {
    receive_body(&mut body).await?;
    let head = Response::builder().header("content-type", "application/grpc");
    match reply {
        Reply::Head(status, fields) => {
            let head = fields
                .into_iter()
                .fold(head.status(status), |head, (name, it)| {
                    head.header(name, it)
                });
            respond
                .send_response(head.body(()).unwrap(), true)
                .map(drop)
        }
        Reply::Message(message) => {
            let mut stream = respond.send_response(head.body(()).unwrap(), false)?;
            send(&mut stream, message_of(&message)).await?;
            stream.send_trailers(HeaderMap::from_iter([(
                "grpc-status".parse().unwrap(),
                0.into(),
            )]))
        }
    }
}

/// Returns a gateway that has one batch of two spans.
fn exporting(collector: SocketAddr) -> Gateway {
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    let gateway = Setup::new()
        .ingress(&ingress.annotation("enable-opentelemetry", "true"))
        .setting("otel-schedule-delay-millis: 3600000\notel-max-export-batch-size: 2")
        .setting(&exporting_to(collector))
        .start();
    (0..2).for_each(|_| assert_eq!(gateway.client().get("a.example", "/").status, 503));
    gateway
}

#[test]
fn spans_are_sent_again_or_counted_as_the_reply_says() {
    for (reply, calls, exported, logged) in [
        (partial_success(1, "too old"), 1, 1.0, "too old"),
        (partial_success(0, "deprecated"), 1, 2.0, "deprecated"),
        (
            status(3, &[("grpc-message", "no%20tenant")]),
            1,
            0.0,
            "InvalidArgument: no tenant",
        ),
        (status(8, &[]), 1, 0.0, "ResourceExhausted"),
        (Reply::Head(404, Vec::new()), 1, 0.0, "404"),
        (Reply::Message(vec![0; 70_000]), 1, 0.0, "the reply exceeds"),
        (with_retry_info(8, 1), 2, 2.0, ""),
        (status(14, &[]), 2, 2.0, ""),
        (Reply::Head(503, Vec::new()), 2, 2.0, ""),
    ] {
        let (address, received) = collector(reply);
        let gateway = exporting(address);
        eventually("the end of the export", || {
            gateway.metric(EXPORTED) + gateway.metric(DROPPED) == 2.0
        });
        assert_eq!(
            (received.load(Ordering::Relaxed), gateway.metric(EXPORTED)),
            (calls, exported),
            "{logged}"
        );
        eventually(logged, || {
            gateway
                .log()
                .lines()
                .any(|it| it.contains("spans") && it.contains(logged))
                || calls == 2
        });
    }
}

#[test]
fn collector_retry_delay_also_applies_at_shutdown() {
    let retry_after = Reply::Head(429, vec![("retry-after", "120".into())]);
    for (reply, calls) in [
        (with_retry_info(14, 120), 1),
        (retry_after, 1),
        (status(14, &[]), 2),
    ] {
        let (address, received) = collector(reply);
        let mut gateway = exporting(address);
        gateway.terminate();
        gateway.wait();
        assert_eq!(received.load(Ordering::Relaxed), calls);
    }
}

#[test]
fn another_collector_is_called_at_once() {
    let (throttling, other) = (
        collector(with_retry_info(14, 120)).0,
        collector(Reply::Message(Vec::new())).0,
    );
    let gateway = exporting(throttling);
    eventually("the warning", || {
        gateway.log().contains("cannot export spans")
    });
    gateway.set(&exporting_to(other));
    eventually("the export", || gateway.metric(EXPORTED) == 2.0);
}
