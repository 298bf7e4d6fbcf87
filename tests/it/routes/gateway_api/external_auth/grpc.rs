//! The `GRPC` protocol. Messages are written by field number, without the gateway's types.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use portcullis_testing::grpc::message_of;

use super::*;

/// Encodes a field whose length is below 128.
fn field(number: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    [
        &[number << 3 | 2, content.as_ref().len().try_into().unwrap()],
        content.as_ref(),
    ]
    .concat()
}

fn pair(key: &str, value: &str) -> Vec<u8> {
    [field(1, key), field(2, value)].concat()
}

fn has(message: &[u8], part: &[u8]) -> bool {
    message.windows(part.len()).any(|window| window == part)
}

/// Returns the response and the `grpc-status`.
fn decide(check: &[u8]) -> (Vec<u8>, &'static str) {
    let header = |number, key, value| field(number, field(1, pair(key, value)));
    let has_token = |token| {
        has(
            check,
            &field(3, pair("authorization", &format!("Bearer {token}"))),
        )
    };
    let ok = [
        header(2, "x-user", "ann"),
        field(5, "authorization"),
        header(6, "x-quota", "9"),
    ]
    .concat();
    let redirect = [
        field(1, [0x08, 0xae, 0x02]),
        header(2, "location", "/login"),
        field(3, "page"),
    ]
    .concat();
    if has_token("ann") || has_token("broken") {
        (
            [field(1, ""), field(3, ok)].concat(),
            if has_token("ann") { "0" } else { "13" },
        )
    } else {
        ([field(1, [0x08, 16]), field(2, redirect)].concat(), "0")
    }
}

#[test]
fn the_service_gets_the_attributes_and_changes_the_header() {
    let (web, checks) = (Backend::echo(), Arc::new(Mutex::new(Vec::new())));
    let log = checks.clone();
    let (login, _) = crate::upstream::http2_backends::backend(
        &h2::server::Builder::new(),
        move |request, mut respond| {
            let log = log.clone();
            async move {
                assert_eq!(
                    request.uri().path(),
                    "/envoy.service.auth.v3.Authorization/Check"
                );
                let (mut body, mut check) = (request.into_body(), Vec::new());
                while let Some(data) = body.data().await {
                    check.extend::<Bytes>(data.unwrap());
                }
                let (message, status) = decide(&check);
                log.lock().unwrap().push(check);
                let mut stream = respond
                    .send_response(http::Response::new(()), false)
                    .unwrap();
                stream.send_data(message_of(&message), false).unwrap();
                let trailers = HeaderMap::from_iter([(
                    "grpc-status".parse().unwrap(),
                    status.parse().unwrap(),
                )]);
                stream.send_trailers(trailers).unwrap();
            }
        },
    );
    let rules = [
        rule(
            "/",
            &filter(
                "login",
                "protocol: GRPC, grpc: {}, forwardBody: {maxSize: 9}",
            ),
        ),
        rule(
            "/few",
            &filter(
                "login",
                "protocol: GRPC, grpc: {allowedHeaders: [Authorization]}",
            ),
        ),
    ];
    let gateway = setup(&web)
        .service("login", &[login])
        .manifest(http_route("web", &rules.join(",")))
        .start();
    let last_check = || checks.lock().unwrap().pop().unwrap();

    let denied = ask(&gateway, "/", "bob", "");
    assert_eq!(
        (denied.status, denied.field("location"), &*denied.text()),
        (302, Some("/login"), "page")
    );
    let denied = ask(&gateway, "/", "bob", "Content-Type: application/grpc\r\n");
    assert_eq!(denied.field("grpc-status"), Some("16"));
    assert_eq!(ask(&gateway, "/", "broken", "").status, 500);
    assert_eq!(web.connections(), 0);

    let allowed = ask(
        &gateway,
        "/a?b",
        "ann",
        "X-User: root\r\nContent-Length: 5\r\n\r\nhel",
    );
    assert_eq!(
        (&*allowed.text(), allowed.field("x-quota")),
        ("hel\r\n", Some("9"))
    );
    let (check, forwarded) = (last_check(), last(&web));
    assert_eq!(
        (
            forwarded.fields.all("x-user").collect(),
            forwarded.field("authorization")
        ),
        (vec!["ann"], None)
    );
    let attributes = [
        (2, "GET"),
        (4, "/a?b"),
        (5, "a.example"),
        (6, "http"),
        (11, "hel\r\n"),
        (2, "127.0.0.1"),
    ];
    assert!(
        attributes
            .iter()
            .all(|(number, value)| has(&check, &field(*number, value))),
        "{check:?}"
    );
    assert!(has(&check, &pair("x-user", "root")));

    assert_eq!(ask(&gateway, "/few", "ann", "Cookie: a=b\r\n").status, 200);
    assert!(!has(&last_check(), b"cookie"));
}
