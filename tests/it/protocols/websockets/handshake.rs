//! The handshake's translation between HTTP versions, and its failures.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_testing::backend::Backend;
use portcullis_testing::eventually_async;
use portcullis_testing::frames::{END_HEADERS, PROTOCOL_ERROR, RST_STREAM, StreamOutcome};
use portcullis_testing::grpc::Grpc;

use super::client::{Connection, Ended, Socket, Version};
use super::server::{Accepted, SWITCHING};
use super::{HOST, in_both_versions};
use crate::fixtures::gateway::Gateway;
use crate::protocols::http3::client::{self as http3, Http3};

async fn wait_for_log(gateway: &Gateway, parts: &[&str]) {
    let is_logged = async || {
        gateway
            .log()
            .lines()
            .any(|line| parts.iter().all(|part| line.contains(part)))
    };
    eventually_async(&format!("a log line with {parts:?}"), is_logged).await;
}

#[tokio::test]
async fn the_backend_gets_the_handshake_of_http1() {
    let snippet = "if ($http_upgrade != \"websocket\") { return 426; }\n\
                   proxy_set_header Upgrade $http_upgrade;\n\
                   proxy_set_header Connection \"upgrade\";\n\
                   proxy_set_header X-Seen \"$request_method $http_connection\";\n\
                   add_header X-Added yes always;";
    let snippet = snippet.replace('"', "\\\"");
    let annotations = [("affinity", "cookie"), ("configuration-snippet", &snippet)];
    in_both_versions(
        &annotations,
        &["allow-snippet-annotations: true"],
        async |mut connection, server, gateway| {
            assert!(connection.allows_websockets().await);
            let fields = [
                ("sec-websocket-key", "chosen"),
                ("sec-websocket-protocol", "a, b"),
                ("sec-websocket-extensions", "permessage-deflate"),
                ("content-length", "0"),
                ("cookie", "a=1"),
                ("cookie", "b=2"),
            ];
            let mut client = connection
                .connect("WebSocket", HOST, "/socket.io/?EIO=4", &fields)
                .await;
            let mut backend = server.accept().await;
            assert_eq!(backend.line, "GET /socket.io/?EIO=4 HTTP/1.1");
            for (name, value) in [
                ("host", HOST),
                ("upgrade", "websocket"),
                ("connection", "upgrade"),
                ("sec-websocket-version", "13"),
                ("cookie", "a=1; b=2"),
                ("x-seen", "GET Upgrade"),
                fields[1],
                fields[2],
            ] {
                assert_eq!(
                    backend.fields.all(name).collect::<Vec<_>>(),
                    [value],
                    "{name}"
                );
            }
            let key = backend.fields.all("sec-websocket-key").collect::<String>();
            assert_eq!(BASE64_STANDARD.decode(&key).unwrap().len(), 16);

            backend
                .send("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n")
                .await;
            backend
                .switch(
                    "Sec-WebSocket-Protocol: b\r\nSec-WebSocket-Extensions: permessage-deflate\r\n",
                )
                .await;
            let head = client.head().await.unwrap();
            assert_eq!(head.status, 200);
            let passed = [
                "sec-websocket-protocol",
                "sec-websocket-extensions",
                "x-added",
            ]
            .map(|name| head.field(name));
            assert_eq!(passed, ["b", "permessage-deflate", "yes"].map(Some));
            assert!(
                head.field("set-cookie")
                    .unwrap()
                    .starts_with("INGRESSCOOKIE=")
            );
            for name in [
                "upgrade",
                "connection",
                "sec-websocket-accept",
                "content-length",
            ] {
                assert_eq!(head.field(name), None, "{name}");
            }
            Socket { client, backend }.exchange().await;

            let version = if matches!(connection, Connection::Http2(_)) {
                "HTTP/2.0"
            } else {
                "HTTP/3.0"
            };
            wait_for_log(gateway, &["GET", "/socket.io/", version, "101"]).await;
            let second = connection.open(server, "/").await;
            assert_ne!(second.backend.fields.get("sec-websocket-key"), Some(&*key));
        },
    )
    .await;
}

#[tokio::test]
async fn only_a_correct_101_opens_and_releases_early_data() {
    const EARLY: &str = "GET /admin HTTP/1.1\r\nHost: a.example\r\n\r\n";
    in_both_versions(&[], &[], async |mut connection, server, gateway| {
        let closing = |status| {
            format!("HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: 2\r\n\r\nno")
        };
        for (answer, status) in [
            (closing(200), 502),
            (closing(299), 502),
            (format!("{SWITCHING}\r\n"), 502),
            (
                format!("{SWITCHING}Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"),
                502,
            ),
            (closing(302), 302),
            (closing(403), 403),
            (closing(426), 426),
        ] {
            let mut client = connection.request("/", &[]).await;
            client.send(EARLY).await;
            let mut backend = server.accept().await;
            // The gateway has the early data once it answers a later request.
            connection.trace().await;
            backend.send(&answer).await;
            assert_eq!(client.status().await, status, "{answer}");
            assert_eq!(
                client.rest().await.unwrap() == b"no",
                status != 502,
                "{answer}"
            );
            assert_eq!(backend.rest().await.unwrap(), b"", "{answer}");
        }
        wait_for_log(gateway, &["502", "websocket_not_accepted"]).await;

        let mut client = connection.request("/", &[]).await;
        client.send(EARLY).await;
        client.finish();
        let mut backend = server.accept().await;
        backend.switch("").await;
        assert_eq!(client.status().await, 200);
        assert_eq!(backend.rest().await.unwrap(), EARLY.as_bytes());
    })
    .await;
}

#[tokio::test]
async fn no_response_of_the_gateway_looks_like_an_open_socket() {
    let snippet = "if ($uri = /ok) { return 200; }\nreturn 403;";
    let annotations = [("configuration-snippet", snippet)];
    in_both_versions(
        &annotations,
        &["allow-snippet-annotations: true"],
        async |mut connection, _, _| {
            assert_eq!(connection.request("/ok", &[]).await.status().await, 502);
            assert_eq!(
                connection
                    .request("/", &[("content-type", "application/grpc")])
                    .await
                    .status()
                    .await,
                403
            );
        },
    )
    .await;
}

#[tokio::test]
async fn an_http2_backend_gets_an_ordinary_request() {
    let backend = Grpc::plain();
    let gateway = Gateway::in_front_of(backend.address(), &[("backend-protocol", "GRPC")], &[]);
    let mut connection = Connection::new(&gateway, Version::Http2).await;
    assert_eq!(connection.request("/", &[]).await.status().await, 502);
    wait_for_log(&gateway, &["websocket_not_accepted"]).await;
    assert_eq!(backend.requests().len(), 1);
}

#[tokio::test]
async fn other_protocols_are_not_implemented() {
    in_both_versions(&[], &[], async |mut connection, server, _| {
        for protocol in [
            "webtransport",
            "connect-udp",
            "h2c",
            "websocket, h2c",
            "websocket/13",
        ] {
            let mut client = connection.connect(protocol, HOST, "/", &[]).await;
            assert_eq!(client.status().await, 501, "{protocol}");
            assert!(
                client
                    .rest()
                    .await
                    .unwrap()
                    .starts_with(b"501 Not Implemented")
            );
        }
        assert_eq!(
            connection.open(server, "/first").await.backend.line,
            "GET /first HTTP/1.1"
        );
    })
    .await;
}

#[tokio::test]
async fn malformed_requests_are_rejected() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["use-http3: true"]);
    let [method, protocol, scheme, authority, path] = [
        (":method", "CONNECT"),
        (":protocol", "websocket"),
        (":scheme", "https"),
        (":authority", HOST),
        (":path", "/"),
    ];
    let client = Http3::connect(gateway.https, HOST).await;
    for fields in [
        &[(":method", "GET"), protocol, scheme, authority, path][..],
        &[method, protocol, authority, path],
        &[method, protocol, scheme, authority],
        &[method, protocol, authority],
        &[method, scheme, authority, path],
        &[method, protocol, protocol, scheme, authority, path],
        &[method, (":protocol", ""), scheme, authority, path],
        &[method, scheme, authority, path, ("x", "y"), protocol],
        &[
            method,
            protocol,
            scheme,
            authority,
            path,
            ("upgrade", "h2c"),
        ],
        &[
            method,
            protocol,
            scheme,
            authority,
            path,
            ("content-length", "5"),
        ],
    ] {
        let mut frames = gateway.frames();
        frames.headers(1, fields, END_HEADERS);
        assert_eq!(frames.outcome(1), StreamOutcome::Status(400), "{fields:?}");
        assert_eq!(
            frames
                .find(|frame| frame.kind == RST_STREAM)
                .unwrap()
                .error_code(),
            PROTOCOL_ERROR
        );
        let error = client.ask(&http3::block(fields)).await.unwrap_err();
        assert_eq!(error, http3::reset(http3::MESSAGE_ERROR), "{fields:?}");
    }
    assert_eq!(backend.connections(), 0);
}

#[tokio::test]
async fn the_setting_applies_to_new_connections() {
    in_both_versions(&[], &[], async |mut connection, server, gateway| {
        assert!(connection.allows_websockets().await);
        gateway.apply("use-extended-connect: false");
        let version = if matches!(connection, Connection::Http2(_)) {
            Version::Http2
        } else {
            Version::Http3
        };
        let mut new = Connection::new(gateway, version).await;
        assert!(!new.allows_websockets().await);
        let _rejected = new.request("/", &[]).await;
        wait_for_log(gateway, &["400", "bad_header_block"]).await;
        connection.open(server, "/").await.exchange().await;
    })
    .await;
}

#[tokio::test]
async fn a_misdirected_handshake_is_refused_after_goaway() {
    in_both_versions(&[], &[], async |mut connection, server, gateway| {
        let mut open = connection.open(server, "/").await;
        let mut misdirected = connection.connect("websocket", "b.example", "/", &[]).await;
        assert_eq!(misdirected.head().await.unwrap_err(), Ended::Refused);
        connection.wait_for_goaway().await;
        wait_for_log(gateway, &["b.example", "421", "reason=misdirected"]).await;
        open.exchange().await;
    })
    .await;
}

#[tokio::test]
async fn the_steps_of_an_ntlm_login_use_one_backend_connection() {
    in_both_versions(&[], &[], async |mut connection, server, _| {
        let mut client = connection
            .request("/", &[("authorization", "NTLM one")])
            .await;
        let mut backend = server.accept().await;
        backend
            .send("HTTP/1.1 401 \r\nWWW-Authenticate: NTLM two\r\nContent-Length: 0\r\n\r\n")
            .await;
        assert_eq!(
            client.head().await.unwrap().field("www-authenticate"),
            Some("NTLM two")
        );

        let mut client = connection
            .request("/", &[("authorization", "NTLM three")])
            .await;
        let mut backend = Accepted::read(backend.tcp).await;
        assert_eq!(backend.fields.get("authorization"), Some("NTLM three"));
        backend.switch("").await;
        assert_eq!(client.status().await, 200);
        Socket { client, backend }.exchange().await;
    })
    .await;
}
