//! The access log: lost lines, and content that no line may have.

mod fields;
mod history;

use std::fs::File;
use std::io::{BufRead, BufReader, PipeWriter, Read, Write, pipe};
use std::net::TcpStream;
use std::ops::Range;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::{eventually, ports};
use serde_json::json;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::guards::tokens::Issuer;

const DROPPED: &str = "portcullis_access_log_dropped_lines_total";

fn writing_to(out: impl Into<Stdio>) -> Gateway {
    Setup::new().standard_output(out.into()).start()
}

#[test]
fn lines_that_cannot_be_written_are_counted() {
    let full = File::options().write(true).open("/dev/full").unwrap();
    let (_, closed) = pipe().unwrap();
    for (out, error) in [
        (Stdio::from(full), "No space left"),
        (closed.into(), "Broken pipe"),
    ] {
        let gateway = writing_to(out);
        for count in 1..=3 {
            assert_eq!(gateway.client().get("a.example", "/lost").status, 404);
            eventually("the count", || gateway.metric(DROPPED) == f64::from(count));
        }
        eventually("the warning", || gateway.log().contains(error));
        assert_eq!(
            gateway.log().matches("cannot write the access log").count(),
            1
        );
    }
}

#[test]
fn a_slow_reader_gets_each_line_that_is_not_counted() {
    let (reader, writer) = pipe().unwrap();
    let gateway = writing_to(writer);
    let long = "a".repeat(7000);
    let request = format!("GET /{long} HTTP/1.1\r\nHost: a.example\r\nUser-Agent: {long}\r\n\r\n");
    let mut sent = 0;
    while gateway.metric(DROPPED) == 0.0 {
        assert!(sent < 5000, "the queue has no limit");
        let mut client = gateway.client();
        (0..100).for_each(|_| assert_eq!(client.ask(&request).status, 404));
        sent += 100;
    }
    let (read, end) = (Arc::new(AtomicUsize::new(0)), format!(" \"{long}\""));
    let whole = read.clone();
    thread::spawn(move || {
        let lines = BufReader::new(reader).lines().map_while(Result::ok);
        lines
            .filter(|line| line.ends_with(&end))
            .for_each(|_| _ = whole.fetch_add(1, Ordering::Relaxed));
    });
    eventually("all lines", || {
        read.load(Ordering::Relaxed) + gateway.metric(DROPPED) as usize == sent
    });
}

/// Sends numbered requests, whose log lines take several times a pipe's capacity.
fn send_numbered(gateway: &Gateway, numbers: Range<usize>) {
    let padding = "a".repeat(700);
    for number in numbers {
        assert_eq!(
            gateway
                .client()
                .get("a.example", &format!("/{padding}/{number}"))
                .status,
            404
        );
    }
}

fn numbers_in(log: &str) -> Vec<usize> {
    let number = |line: &str| {
        let line: serde_json::Value = serde_json::from_str(line).expect("a whole line");
        line["path"]
            .as_str()
            .unwrap()
            .rsplit('/')
            .next()
            .unwrap()
            .parse()
            .unwrap()
    };
    let mut numbers: Vec<_> = log.lines().map(number).collect();
    numbers.sort_unstable();
    numbers
}

fn writing_json_to(out: PipeWriter) -> Gateway {
    Setup::new()
        .setting("log-format: json")
        .standard_output(out.into())
        .start()
}

#[test]
fn generations_that_share_a_slow_pipe_write_whole_lines() {
    let (mut reader, writer) = pipe().unwrap();
    let mut gateway = writing_json_to(writer);
    let slow = thread::spawn(move || {
        let mut log = Vec::new();
        while (&mut reader).take(3000).read_to_end(&mut log).unwrap() > 0 {
            thread::sleep(Duration::from_millis(10));
        }
        String::from_utf8(log).unwrap()
    });
    send_numbered(&gateway, 0..600);
    gateway.hand_over();
    send_numbered(&gateway, 600..900);
    gateway.terminate();
    assert!(gateway.wait().success());
    let (numbers, warnings) = (numbers_in(&slow.join().unwrap()), gateway.log());
    assert!(
        numbers.into_iter().eq(0..900) || warnings.contains("are dropped"),
        "{warnings}"
    );
}

#[test]
fn lines_left_at_exit_are_dropped_whole_and_reported() {
    let (mut reader, writer) = pipe().unwrap();
    let mut gateway = writing_json_to(writer);
    send_numbered(&gateway, 0..300);
    gateway.terminate();
    assert!(gateway.wait().success());
    let mut log = String::new();
    reader.read_to_string(&mut log).unwrap();
    let lost = 300 - numbers_in(&log).len();
    let warning =
        format!("the access log are dropped: check what receives it\",\"lines\":{lost}}}");
    eventually(&warning, || gateway.log().contains(&warning));
}

#[test]
fn variables_have_normalized_path_and_backend_length() {
    let backend = Backend::on_request(|_, wire| {
        let head = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 5000";
        let _ = wire.send(format!("{head}\r\n\r\n{}", "a".repeat(5000)));
        After::Close
    });
    let format =
        "log-format-upstream: '<$uri $request_uri $upstream_response_length $body_bytes_sent>'";
    for (snippet, coding) in [
        ("", "gzip"),
        ("sub_filter a bb;", "identity"),
        ("sub_filter a bb;", "gzip"),
    ] {
        let settings = [format, "use-gzip: true", "allow-snippet-annotations: true"];
        let gateway = Gateway::in_front_of(
            backend.address(),
            &[("configuration-snippet", snippet)],
            &settings,
        );
        let request = format!(
            "GET /x/..//%61dmin?a HTTP/1.1\r\nHost: a.example\r\nAccept-Encoding: {coding}\r\n\r\n"
        );
        let sent = gateway.client().ask(request).body.len();
        assert_ne!(sent, 5000);
        let line = format!("</admin /x/..//%61dmin?a 5000 {sent}>");
        eventually(&line, || gateway.log().contains(&line));
    }
}

#[test]
fn a_relayed_connection_that_is_reset_has_its_backend() {
    let (backend, [port]) = (TcpBackend::echo(), ports::free_addresses());
    let services = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "tcp"},
        "data": {port.port().to_string(): "default/tcp:80"}});
    let gateway = Setup::new()
        .setting("log-format-upstream: '<$upstream_status $upstream_response_length>'")
        .setting("tcp-services-configmap: default/tcp")
        .manifest(services.to_string())
        .service("tcp", &[backend.address])
        .start();
    let mut stream = TcpStream::connect(port).unwrap();
    stream.write_all(b"hello").unwrap();
    // Closing with unread data resets the connection.
    stream.read_exact(&mut [0]).unwrap();
    drop(stream);
    eventually("the line", || gateway.log().contains("<200 5>"));
}

#[test]
fn control_characters_are_escaped_in_each_format() {
    let custom = "log-format-upstream: '$request $http_user_agent $cookie_a $arg_a $remote_user'";
    let (backend, text) = (Backend::echo(), "a\u{9b}\u{202e}\u{2066}z");
    for settings in [
        &["log-format: text"][..],
        &["log-format: json"],
        &[custom],
        &[custom, "log-format-escape-json: true"],
        &[custom, "log-format-escape-none: true"],
    ] {
        let gateway = Gateway::with(&backend, settings);
        let user = data_encoding::BASE64.encode(format!("\x1b\x7f\n{text}:").as_bytes());
        let fields =
            format!("User-Agent: {text}\tlast\r\nCookie: a={text}\r\nAuthorization: Basic {user}");
        gateway.client().ask(format!(
            "GET /{text}?a={text} HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n\r\n"
        ));
        gateway.client().ask(format!(
            "GET /end HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n\r\n"
        ));
        eventually("the lines", || {
            gateway
                .log()
                .lines()
                .any(|it| it.contains("/end") && it.contains("last"))
        });
        let log = gateway.log();
        assert!(
            log.chars().all(|it| matches!(it, ' '..='~' | '\n')),
            "{settings:?}: {log:?}"
        );
    }
}

#[test]
fn variables_have_no_credentials() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let site =
        |name: &str| Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
    let with_token = |name: &str, source: &str| {
        let ingress = site(name).own_annotation("jwt-issuer", &issuer.url);
        ingress
            .own_annotation("jwt-audiences", "shop")
            .own_annotation("jwt-source", source)
    };
    let format = "<$uri $status $http_user_agent $cookie_lang> $http_authorization $HTTP_Authorization \
                  $http_proxy_authorization $http_x_token $HTTP_X_TOKEN $http_cookie $Http_Cookie $cookie_token \
                  $COOKIE_TOKEN ${cookie___Host-portcullis-session} $arg_access_token $ARGS $escaped_request_uri";
    let gateway = Setup::new()
        .setting(&format!("log-format-upstream: '{format}'"))
        .service("web", &[backend.address()])
        .ingress(&site("open"))
        .ingress(&with_token("cookie", "cookie token"))
        .ingress(&with_token("header", "header X-Token"))
        .start();
    let token = issuer.token(json!({}));
    let (cookie, header) = (
        format!("Cookie: lang=en; token={token}"),
        format!("X-Token: {token}"),
    );
    for (host, request, fields, expected) in [
        (
            "open",
            "GET /a",
            format!("Authorization: Bearer {token}\r\nProxy-Authorization: {token}"),
            "200 ua -",
        ),
        (
            "open",
            "GET /b",
            format!("Cookie: lang=en; __Host-portcullis-session={token}"),
            "200 ua en",
        ),
        ("cookie", "GET /c", cookie.clone(), "200 ua -"),
        (
            "cookie",
            "GET /d",
            format!("Cookie: __Host-portcullis-session=1\r\n{cookie}"),
            "200 ua -",
        ),
        ("cookie", "GET /e", format!("{cookie}x"), "401 ua -"),
        (
            "header",
            "GET /f",
            format!("{header}\r\nCookie: lang=en"),
            "200 ua en",
        ),
        (
            "header",
            &format!("GET /g?access_token={token}"),
            "X-Token: 1".into(),
            "401 ua -",
        ),
        // This request is rejected before routing.
        ("cookie", "GET /h%00", cookie, "400 ua -"),
        ("header", "TRACE /i", header, "405 ua -"),
        (
            "header",
            &format!("TRACE /j?access_token={token}"),
            "X-Token: 1".into(),
            "405 ua -",
        ),
    ] {
        let head = format!("{request} HTTP/1.1\r\nHost: {host}.example\r\nUser-Agent: ua");
        gateway.client().ask(format!("{head}\r\n{fields}\r\n\r\n"));
        let line = format!("<{} {expected}>", request.split([' ', '?']).nth(1).unwrap());
        eventually(&line, || gateway.log().contains(&line));
        assert!(!gateway.log().contains(&token[..20]), "{line}");
    }
}

#[test]
fn a_variable_has_all_lines_of_its_field() {
    let backend = Backend::echo();
    let gateway = Gateway::with(
        &backend,
        &["log-format-upstream: '<$http_x_a|$http_cookie>'"],
    );
    let fields =
        "X-A: 1\r\nCookie: a=1\r\nX-A: 2\r\nCookie: __Host-portcullis-session=1\r\nCookie: b=2";
    gateway.client().ask(format!(
        "GET / HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n\r\n"
    ));
    eventually("the line", || gateway.log().contains("<1, 2|a=1; b=2>"));
}
