//! Request bodies that are read before a backend gets them, with a `Content-Length`
//! (`proxy-request-buffering`).

use std::fs;
use std::os::unix::fs::MetadataExt;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::http2::post;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::migration::nginx_class::NGINX;

const A: &str = "a.example";
const ON: (&str, &str) = ("proxy-request-buffering", "on");
const UNLIMITED: (&str, &str) = ("proxy-body-size", "0");
const KIB: usize = 1024;

fn accepting() -> Backend {
    Backend::answering("HTTP/1.1 204 No Content\r\n\r\n", After::KeepAlive)
}

pub fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8).collect()
}

/// Sends a request without its last chunk.
fn begin(gateway: &Gateway, host: &str, fields: &str, body: &[u8]) -> Client {
    let mut client = gateway.client();
    client.send(format!(
        "PUT / HTTP/1.1\r\nHost: {host}\r\nTransfer-Encoding: chunked\r\n{fields}\r\n"
    ));
    for chunk in body.chunks(10_000) {
        client.send([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
    }
    client
}

fn begin_with_length(gateway: &Gateway, length: usize, fields: &str) -> Client {
    let mut client = gateway.client();
    client.send(format!(
        "PUT / HTTP/1.1\r\nHost: {A}\r\nContent-Length: {length}\r\n{fields}\r\n"
    ));
    client
}

fn upload(gateway: &Gateway, host: &str, body: &[u8]) -> u16 {
    begin(gateway, host, "", body).ask("0\r\n\r\n").status
}

/// Returns the total size of the gateway's open, unlinked files in `folder`.
pub fn spooled(gateway: &Gateway, folder: &tempfile::TempDir) -> u64 {
    let open = fs::read_dir(format!(
        "/proc/{}/fd",
        gateway.processes()[1].as_raw_nonzero()
    ))
    .unwrap();
    let open = open.flatten().map(|entry| entry.path());
    let spooled = open.filter(|path| fs::read_link(path).is_ok_and(|it| it.starts_with(folder)));
    spooled
        .filter_map(|path| fs::metadata(path).ok())
        .map(|it| it.blocks() * 512)
        .sum()
}

#[tokio::test]
async fn backends_get_the_length_and_the_bytes() {
    let backend = accepting();
    let gateway = Gateway::in_front_of(backend.address(), &[ON], &[]);
    for length in [0, 3, 64 * KIB, 64 * KIB + 1, 1024 * KIB] {
        let body = pattern(length);
        assert_eq!(upload(&gateway, A, &body), 204);
        assert_eq!(
            gateway
                .http2(A)
                .await
                .ask(post(A, "/"), body.clone(), None)
                .await
                .unwrap()
                .status,
            204
        );
        for request in backend.requests().iter().rev().take(2) {
            assert_eq!(request.field("content-length"), Some(&*length.to_string()));
            assert!(
                request.field("transfer-encoding").is_none() && request.body == body,
                "{length}"
            );
        }
    }
    let mut client = begin(&gateway, A, "Expect: 100-continue\r\n", b"");
    assert_eq!(client.response().status, 100);
    assert_eq!(
        client.ask("1\r\na\r\n0\r\nX-Trailer: 1\r\n\r\n").status,
        204
    );
    let request = backend.requests().pop().unwrap();
    assert_eq!((request.field("expect"), &*request.body), (None, &b"a"[..]));
}

#[test]
fn a_slow_upload_with_a_length_occupies_no_backend() {
    let (backend, body) = (accepting(), pattern(500 * KIB));
    let gateway = Gateway::in_front_of(backend.address(), &[ON], &[]);
    let mut client = begin_with_length(&gateway, body.len(), "Expect: 100-continue\r\n");
    assert_eq!(client.response().status, 100);
    client.send(&body[..400 * KIB]);
    assert_eq!(
        (
            gateway.client().get(A, "/").status,
            backend.requests().len()
        ),
        (204, 1)
    );
    assert_eq!(client.ask(&body[400 * KIB..]).status, 204);
    assert!(backend.requests()[1].body == body && backend.connections() == 1);
}

#[test]
fn without_a_folder_a_body_with_a_length_is_streamed() {
    let (backend, body) = (accepting(), pattern(900 * KIB));
    let gateway = Gateway::in_front_of(backend.address(), &[ON], &["request-buffer-dir: missing"]);
    assert_eq!(
        begin_with_length(&gateway, body.len(), "")
            .ask(&body)
            .status,
        204
    );
    assert!(backend.only_request().body == body);
}

#[test]
fn the_default_depends_on_the_controller_class() {
    let backend = accepting();
    let off = ("proxy-request-buffering", "off");
    let cases: [(&[_], &[_], bool); 5] = [
        (&[], &[], false),
        (&[], &["proxy-request-buffering: on"], true),
        (&[], &[NGINX], true),
        (&[off], &[NGINX], false),
        (&[], &[NGINX, "proxy-request-buffering: \"off\""], false),
    ];
    for (annotations, settings, is_buffered) in cases {
        assert_eq!(
            upload(
                &Gateway::in_front_of(backend.address(), annotations, settings),
                A,
                b"abc"
            ),
            204
        );
        let request = backend.requests().pop().unwrap();
        assert_eq!(
            request.field("content-length"),
            is_buffered.then_some("3"),
            "{annotations:?} {settings:?}"
        );
    }
}

#[test]
fn grpc_calls_and_upgrades_are_streamed() {
    let backend = Backend::on_head(|_, wire| {
        wire.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            .unwrap();
        wire.take_all();
        After::Close
    });
    let gateway = Gateway::in_front_of(backend.address(), &[ON], &[]);
    for fields in [
        "Content-Type: application/grpc\r\n",
        "Connection: upgrade\r\nUpgrade: tcp\r\n",
    ] {
        assert_eq!(
            begin(&gateway, A, fields, b"abc").response().status,
            200,
            "{fields}"
        );
    }
}

#[test]
fn a_backend_gets_nothing_of_a_request_that_fails() {
    let backend = accepting();
    let annotations = [ON, ("proxy-body-size", "100k")];
    let gateway = Gateway::in_front_of(
        backend.address(),
        &annotations,
        &["request-buffer-dir: missing"],
    );
    assert_eq!(begin(&gateway, A, "", b"abc").ask("x\r\n").status, 400);
    assert_eq!(upload(&gateway, A, &pattern(70 * KIB)), 503);
    eventually("the log", || {
        ["reason=request_buffer_unusable", "set request-buffer-dir"]
            .iter()
            .all(|it| gateway.log().contains(it))
    });
    assert!(
        gateway
            .admin("/api/v1/problems")
            .contains("request-buffer-dir is writable")
    );

    let gateway = Gateway::in_front_of(backend.address(), &annotations, &[]);
    assert_eq!(upload(&gateway, A, &pattern(100 * KIB + 1)), 413);
    let gateway = Gateway::in_front_of(backend.address(), &[ON], &["client-body-timeout: 1s"]);
    assert_eq!(begin(&gateway, A, "", b"abc").response().status, 408);
    let gateway = Gateway::in_front_of(
        backend.address(),
        &[ON, ("whitelist-source-range", "192.0.2.1")],
        &[],
    );
    assert_eq!(
        begin(&gateway, A, "", b"abc").response().status,
        403,
        "before the body has ended"
    );
    assert_eq!(backend.connections(), 0);
}

#[test]
fn the_sum_on_disk_is_bounded_and_namespaces_leave_room() {
    let (backend, folder) = (accepting(), tempfile::tempdir().unwrap());
    let site = |host| {
        let ingress = Ingress::new("web", host).path("Prefix", "/", "web");
        let ingress = [ON, UNLIMITED]
            .iter()
            .fold(ingress, |it, (name, value)| it.annotation(name, value));
        service("web", &[backend.address()]) + &ingress.yaml()
    };
    let gateway = Setup::new()
        .workers(2)
        .setting("request-buffer-limit: 2000k")
        .setting(&format!("request-buffer-dir: {}", folder.path().display()))
        .manifest(site(A))
        .manifest(site("b.example").replace("namespace: default", "namespace: other"))
        .start();
    let large = pattern(5000 * KIB);
    assert_eq!(upload(&gateway, A, &large), 204);
    let request = backend.only_request();
    assert!(
        request.field("transfer-encoding").is_some() && request.body == large,
        "it has outgrown the buffer"
    );
    eventually("the file is closed", || spooled(&gateway, &folder) == 0);

    let mut stalled = begin(&gateway, A, "", &pattern(1590 * KIB));
    eventually("the upload is on disk", || {
        spooled(&gateway, &folder) >= (1590 - 64) * KIB as u64
    });
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
    let last = begin(&gateway, A, "", &pattern(100 * KIB));
    eventually("the share is used up", || {
        spooled(&gateway, &folder) >= 1600 * KIB as u64
    });
    assert_eq!(upload(&gateway, A, &pattern(120 * KIB)), 503);
    assert_eq!(
        begin_with_length(&gateway, 300 * KIB, "")
            .ask(pattern(300 * KIB))
            .status,
        204
    );
    assert_eq!(upload(&gateway, A, &pattern(64 * KIB)), 204);
    assert_eq!(upload(&gateway, "b.example", &pattern(200 * KIB)), 204);
    assert_eq!(gateway.metric("portcullis_load_shed_total"), 1.0);

    drop(last);
    assert_eq!(stalled.ask("0\r\n\r\n").status, 204);
    eventually("the files are closed", || spooled(&gateway, &folder) == 0);
    assert_eq!(upload(&gateway, A, &pattern(1600 * KIB)), 204);
}
