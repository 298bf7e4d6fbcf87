//! The case of header names over HTTP/1 (`preserve-header-case`).

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::http2::get;
use portcullis_testing::message::Fields;

use crate::fixtures::gateway::Gateway;

#[track_caller]
fn assert_has(fields: &Fields, names: &[&str]) {
    for name in names {
        assert!(
            fields.0.iter().any(|(known, _)| known == name),
            "no {name} in {fields:?}"
        );
    }
}

#[tokio::test]
async fn names_keep_their_case_with_the_setting() {
    let response =
        "HTTP/1.1 200 OK\r\nX-DEVICE-token: 1\r\nx-small: 2\r\nContent-Length: 0\r\n\r\n";
    let request = "GET / HTTP/1.1\r\nHost: a.example\r\nSOAPAction: read\r\nsec-ch-ua: x\r\n\r\n";
    let backend = Backend::answering(response, After::KeepAlive);
    let gateway = Gateway::with(&backend, &["preserve-header-case: true"]);
    assert_has(
        &gateway.client().ask(request).fields,
        &["X-DEVICE-token", "x-small", "Content-Length", "Date"],
    );
    assert_has(
        &backend.only_request().fields,
        &[
            "Host",
            "SOAPAction",
            "sec-ch-ua",
            "X-Forwarded-For",
            "X-Real-IP",
        ],
    );
    assert_has(
        &gateway.client().get("unknown.example", "/").fields,
        &["Content-Type"],
    );

    let over_http2 = gateway
        .http2("a.example")
        .await
        .ask(get("a.example", "/"), "", None)
        .await
        .unwrap();
    assert_has(&over_http2.fields, &["x-device-token"]);
    assert_has(&backend.requests()[1].fields, &["Host", "X-Request-ID"]);

    assert_has(
        &Gateway::before(&backend).client().ask(request).fields,
        &["x-device-token", "date"],
    );
    assert_has(&backend.requests()[2].fields, &["host", "soapaction"]);
}
