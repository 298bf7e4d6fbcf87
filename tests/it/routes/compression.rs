//! Response compression (`use-gzip`, `enable-brotli`, `enable-zstd`).

use std::io::{Read, Write};

use flate2::read::GzDecoder;
use http::HeaderValue;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::http2::get;

use crate::fixtures::gateway::Gateway;

const ALL: [&str; 3] = ["use-gzip: true", "enable-brotli: true", "enable-zstd: true"];

fn page() -> String {
    "<p>The same line again and again.</p>\n".repeat(5_000)
}

fn decoded(coding: &str, body: &[u8]) -> String {
    let mut text = String::new();
    match coding {
        "gzip" => GzDecoder::new(body).read_to_string(&mut text),
        "br" => brotli::Decompressor::new(body, 4096).read_to_string(&mut text),
        "zstd" => zstd::Decoder::new(body).unwrap().read_to_string(&mut text),
        other => panic!("unknown coding {other}"),
    }
    .unwrap();
    text
}

fn request(accepted: &str) -> String {
    format!("GET / HTTP/1.1\r\nHost: a.example\r\nAccept-Encoding: {accepted}\r\n\r\n")
}

#[test]
fn selects_an_accepted_encoding() {
    let page = page();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nETag: \"1\"\r\n";
    let answer = format!("{head}Content-Length: {}\r\n\r\n{page}", page.len());
    let backend = Backend::answering(answer, After::KeepAlive);
    let gateway = Gateway::with(&backend, &ALL);
    let mut client = gateway.client();
    for (accepted, expected) in [
        ("gzip, deflate, br, zstd", "zstd"),
        ("gzip, br", "br"),
        ("gzip", "gzip"),
        ("zstd;q=0.1, gzip;q=0.9, br;q=0", "gzip"),
    ] {
        let response = client.ask(request(accepted));
        assert_eq!(
            response.field("content-encoding"),
            Some(expected),
            "{accepted}"
        );
        assert_eq!(response.field("vary"), Some("Accept-Encoding"));
        assert_eq!(response.field("etag"), Some("W/\"1\""));
        assert!(response.complete && response.body.len() < page.len() / 10);
        assert_eq!(decoded(expected, &response.body), page);
    }
    let response = client.ask(request("identity"));
    assert_eq!(
        (response.field("content-encoding"), response.text()),
        (None, page.clone())
    );
    assert_eq!(response.field("vary"), Some("Accept-Encoding"));
}

#[tokio::test]
async fn compresses_over_http2() {
    let page = page();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nTransfer-Encoding: chunked\r\n\r\n";
    let answer = format!("{head}{:x}\r\n{page}\r\n0\r\nX-Sum: 1\r\n\r\n", page.len());
    let backend = Backend::answering(answer, After::KeepAlive);
    let gateway = Gateway::with(&backend, &ALL);
    let mut request = get("a.example", "/");
    request
        .headers_mut()
        .insert("accept-encoding", HeaderValue::from_static("gzip"));
    let mut client = gateway.http2("a.example").await;
    let response = client.ask(request, "", None).await.unwrap();
    assert_eq!(response.field("content-encoding"), Some("gzip"));
    assert_eq!(decoded("gzip", &response.body), page);
    assert_eq!(response.trailers.get("x-sum"), Some("1"));
}

#[test]
fn nothing_is_compressed_by_default_or_twice() {
    let html = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n";
    let body = "a".repeat(1_000);
    let plain = format!("{html}Content-Length: 1000\r\n\r\n{body}");
    let encoded = format!("{html}Content-Encoding: br\r\nContent-Length: 1000\r\n\r\n{body}");
    let image = plain.replace("text/html", "image/png");
    for (answer, settings) in [(plain, &[][..]), (encoded, &ALL[..]), (image, &ALL[..])] {
        let backend = Backend::answering(answer, After::KeepAlive);
        let response = Gateway::with(&backend, settings)
            .client()
            .ask(request("gzip, br"));
        assert_eq!(
            (response.field("content-length"), response.text()),
            (Some("1000"), body.clone())
        );
    }
}

#[test]
fn server_sent_events_are_flushed() {
    let backend = Backend::on_request(|_, wire| {
        let head = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n";
        if wire.send(format!("{head}d\r\ndata: first\n\n\r\n")).is_ok() {
            // The stream remains open until the client disconnects.
            let _ = wire.fill();
        }
        After::Close
    });
    let gateway = Gateway::with(
        &backend,
        &["use-gzip: true", "gzip-types: [text/event-stream]"],
    );
    let mut client = std::net::TcpStream::connect(gateway.http).unwrap();
    client.write_all(request("gzip").as_bytes()).unwrap();
    let mut received = Vec::new();
    let mut read = || {
        let mut piece = [0; 4096];
        let length = client.read(&mut piece).unwrap();
        received.extend_from_slice(&piece[..length]);
        assert_ne!(length, 0, "the connection ended");
        received.clone()
    };
    // A flush ends the data with an empty block.
    while !read().ends_with(b"\x00\x00\xff\xff\r\n") {}
}
