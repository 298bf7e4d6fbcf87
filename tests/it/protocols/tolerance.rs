//! `tolerant-http`: messages and paths that are not quite valid, but have one meaning.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::frames::{self, END_STREAM};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::migration::nginx_class::NGINX;

const A: &str = "a.example";
const ON: &str = "tolerant-http: on";
/// Settings, and whether they are tolerant.
const CLASSES: [(&[&str], bool); 4] = [
    (&[], false),
    (&[ON], true),
    (&[NGINX], true),
    (&[NGINX, "tolerant-http: off"], false),
];

#[test]
fn sloppy_requests_pass_or_get_the_name_of_the_setting() {
    for (settings, is_tolerant) in CLASSES {
        let backend = Backend::echo();
        let gateway = Gateway::with(&backend, settings);
        let ask = |line| {
            gateway.client().ask(format!(
                "GET / HTTP/1.1\r\nHost: {A}\r\n{line}\r\nB: 1\r\n\r\n"
            ))
        };
        for response in ["nosniff", "X-Debug[0]: 1"]
            .map(ask)
            .into_iter()
            .chain([gateway.client().get(A, "/a/.%5Cb")])
        {
            assert_eq!(
                response.status,
                if is_tolerant { 200 } else { 400 },
                "{settings:?}"
            );
            assert_eq!(response.text().contains("tolerant-http"), !is_tolerant);
        }
        for line in [
            "Content-Length : 5",
            "Transfer-Encoding\u{b}: chunked",
            " folded",
            "A: 1\rContent-Length: 5",
        ] {
            let response = ask(line);
            assert!(
                response.status == 400 && !response.text().contains("tolerant-http"),
                "{line:?}"
            );
        }
        let mut client = gateway.frames();
        let padded = [
            (("user-agent", "Shop/2.1 "), is_tolerant),
            (("content-length", "0 "), false),
        ];
        for (stream, (field, passes)) in [1, 3].into_iter().zip(padded) {
            client.headers(
                stream,
                &[&frames::get(A, "/")[..], &[field]].concat(),
                END_STREAM,
            );
            assert_eq!(
                client.find(|it| it.status().is_some()).unwrap().status(),
                Some(if passes { 200 } else { 400 })
            );
        }
        let agents = backend
            .requests()
            .last()
            .map(|last| last.field("user-agent") == Some("Shop/2.1"));
        assert_eq!(agents, is_tolerant.then_some(true));
    }
}

#[test]
fn sloppy_responses_pass_or_get_the_name_of_the_setting() {
    let backend = Backend::secured(
        &Authority::new("test").leaf(&[A]).issue(),
        |request, wire| {
            let head = match &*request.target {
                "/line" => "200 OK\r\nnosniff\r\nX-Debug[0]: 1\r\nContent-Length: 4",
                "/phrase" => "400 This version exists\r\nContent-Length: 4",
                "/ambiguous" => "200 OK\r\nContent-Length : 2\r\nContent-Length: 4",
                "/twice" => "200 OK\r\nHTTP/1.0 200 OK\r\nContent-Length: 4",
                "/short" => "200 OK\r\nContent-Length: 5",
                _ => "200 OK",
            };
            let trailer = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npage\r\n0\r\nX[0]: a\r\n\r\n";
            let whole = format!("HTTP/1.0 {head}\r\n\r\npage");
            wire.send(if request.target == "/trailer" {
                trailer
            } else {
                &whole
            })
            .unwrap();
            // The connection closes without `close_notify`.
            wire.tcp().shutdown(std::net::Shutdown::Write).unwrap();
            After::Close
        },
    );
    for (settings, is_tolerant) in CLASSES {
        let gateway = Gateway::in_front_of(
            backend.address(),
            &[("backend-protocol", "HTTPS")],
            settings,
        );
        let raw = |path| {
            let mut client = gateway.client();
            client.send(format!(
                "GET {path} HTTP/1.1\r\nHost: {A}\r\nConnection: close\r\n\r\n"
            ));
            String::from_utf8(client.wire.take_all()).unwrap()
        };
        let line = raw("/line");
        assert!(
            line.contains(if is_tolerant {
                "\r\n\r\npage"
            } else {
                "tolerant-http"
            }) && !line.contains("ebug"),
            "{line}"
        );
        assert_eq!(
            raw("/phrase").starts_with("HTTP/1.1 400 This version exists\r\n"),
            is_tolerant
        );
        assert!(raw("/twice").contains(if is_tolerant {
            "\r\n\r\npage"
        } else {
            "tolerant-http"
        }));
        assert_eq!(raw("/open").ends_with("page\r\n0\r\n\r\n"), is_tolerant);
        assert_eq!(raw("/trailer").ends_with("page\r\n0\r\n\r\n"), is_tolerant);
        eventually("the setting in the log", || {
            is_tolerant || gateway.log().contains("no close_notify (tolerant-http")
        });
        assert!(raw("/ambiguous").starts_with("HTTP/1.1 502"));
        let broken = gateway.metric("portcullis_responses_broken_total");
        raw("/short");
        eventually("a broken response", || {
            gateway.metric("portcullis_responses_broken_total") > broken
        });
    }
}

#[test]
fn path_is_forwarded_as_sent_only_with_one_plain_route() {
    let backend = Backend::echo();
    let root =
        |name: &str| Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
    let others = [
        ("two", root("two").path("Prefix", "/api", "web")),
        (
            "part",
            Ingress::new("part", "part.example").path("Prefix", "/bucket", "web"),
        ),
        (
            "guarded",
            root("guarded").annotation("whitelist-source-range", "127.0.0.1"),
        ),
        (
            "rewriting",
            root("rewriting").annotation("rewrite-target", "/bucket/a"),
        ),
        (
            "scripted",
            root("scripted").annotation("server-snippet", "location /admin { deny all; }"),
        ),
    ];
    let setup = Setup::new()
        .setting(ON)
        .setting("allow-snippet-annotations: true")
        .service("web", &[backend.address()]);
    let gateway = others
        .iter()
        .fold(setup.ingress(&root("a")), |setup, (_, it)| {
            setup.ingress(it)
        })
        .start();
    for path in [
        "/bucket/./a",
        "//a",
        "/bucket/.%5Ca",
        "/bucket/a\\b",
        "/bucket/x/../a?b=/../..",
    ] {
        assert_eq!(gateway.client().get(A, path).text(), format!("GET {path}"));
    }
    assert_eq!(gateway.client().get(A, "/bucket/../../a").text(), "GET /a");
    for path in ["/..%2Fa", "/bucket/..\\..\\a", "/;x/..;/a", "/a%00"] {
        assert_eq!(gateway.client().get(A, path).status, 400, "{path}");
    }
    for host in others.map(|(name, _)| format!("{name}.example")) {
        assert_eq!(
            gateway.client().get(&host, "/bucket/./a").text(),
            "GET /bucket/a",
            "{host}"
        );
        assert_eq!(
            gateway.client().get(&host, "/bucket/.%5Ca").status,
            400,
            "{host}"
        );
    }
}

#[test]
fn a_length_of_zero_is_kept_for_any_method() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    for (field, expected) in [("Content-Length: 0\r\n", Some("0")), ("", None)] {
        gateway
            .client()
            .ask(format!("DELETE / HTTP/1.1\r\nHost: {A}\r\n{field}\r\n"));
        assert_eq!(
            backend.requests().last().unwrap().field("content-length"),
            expected
        );
    }
}
