//! `sub_filter` and `gzip`.

use std::io::Read;
use std::sync::{Mutex, mpsc};

use portcullis_testing::backend::{After, Backend};

use super::{ingress, serve};

fn page(fields: &str, body: &str) -> Backend {
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n{fields}Content-Length: {}",
        body.len()
    );
    Backend::answering(format!("{head}\r\n\r\n{body}"), After::KeepAlive)
}

#[test]
fn text_is_replaced_while_the_body_arrives() {
    let (proceed, waiting) = mpsc::channel();
    let waiting = Mutex::new(waiting);
    let backend = Backend::on_request(move |_, wire| {
        wire.send(
            "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 17\r\n\r\nfirst </he",
        )
        .unwrap();
        waiting.lock().unwrap().recv().unwrap();
        wire.send("ad> end").unwrap();
        After::KeepAlive
    });
    let gateway = serve(
        &backend,
        ingress("a", "configuration-snippet", "sub_filter </head> [$host];"),
    )
    .start();
    let mut client = gateway.client();
    client.send("GET / HTTP/1.0\r\nHost: a.example\r\n\r\n");
    let mut received = Vec::new();
    while !received.ends_with(b"\r\n\r\nfirst ") {
        let next = client.wire.take(1);
        assert!(!next.is_empty(), "{}", String::from_utf8_lossy(&received));
        received.extend(next);
    }
    proceed.send(()).unwrap();
    assert_eq!(client.wire.take_all(), b"[a.example] end");
}

#[test]
fn a_compressed_body_is_not_changed() {
    let backend = page("Content-Encoding: br\r\n", "one");
    let gateway = serve(
        &backend,
        ingress("a", "configuration-snippet", "sub_filter one two;"),
    )
    .start();
    let response = gateway.client().get("a.example", "/");
    assert_eq!(
        (response.field("content-length"), &*response.text()),
        (Some("3"), "one")
    );
}

#[test]
fn a_snippet_compresses_the_replaced_text() {
    let backend = page("", &"one ".repeat(100_000));
    let snippet = "gzip on; sub_filter one three; sub_filter_once off;";
    let gateway = serve(&backend, ingress("a", "server-snippet", snippet)).start();
    let response = gateway
        .client()
        .ask("GET / HTTP/1.1\r\nHost: a.example\r\nAccept-Encoding: gzip\r\n\r\n");
    let mut text = String::new();
    flate2::read::GzDecoder::new(&response.body[..])
        .read_to_string(&mut text)
        .unwrap();
    assert!(text == "three ".repeat(100_000));
}
