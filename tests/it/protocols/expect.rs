//! Interim responses: `Expect: 100-continue` and 103 Early Hints.

use std::future::poll_fn;

use h2::server::Builder;
use http::{Request, Response};
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::http2::receive;

use crate::fixtures::gateway::Gateway;
use crate::protocols::http3::client::{DATA, Http3, frame, head, parse, soon};
use crate::upstream::http2_backends;

/// Returns a backend that rejects each request without reading the body.
fn refusing() -> Backend {
    Backend::on_head(|_, wire| {
        let _ = wire.send("HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n");
        After::Close
    })
}

#[test]
fn forwards_an_error_instead_of_100_continue() {
    let backend = refusing();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    client.send(
        "POST / HTTP/1.1\r\nHost: a.example\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n",
    );
    assert_eq!(client.response().status, 401);
    client.assert_closed();
    assert_eq!(
        backend.requests()[0].fields.get("expect"),
        Some("100-continue")
    );
}

#[tokio::test]
async fn forwards_an_error_instead_of_100_continue_over_http_2() {
    let backend = refusing();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.http2("a.example").await;
    let request = Request::post("https://a.example/").header("expect", "100-continue");
    let request = request.header("content-length", "5").body(()).unwrap();
    let (response, _upload) = client.begin(request, false).await.unwrap();
    assert_eq!(receive(response).await.unwrap().status, 401);
    assert_eq!(
        backend.requests()[0].fields.get("expect"),
        Some("100-continue")
    );
}

#[test]
fn forwards_100_continue_of_the_backend() {
    let backend = Backend::on_head(|request, wire| {
        let _ = wire.send("HTTP/1.1 100 Continue\r\n\r\n");
        request.read_body(wire);
        let _ = wire.send(format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n",
            request.body.len()
        ));
        let _ = wire.send(&request.body);
        After::KeepAlive
    });
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    for _ in 0..2 {
        client
            .send("POST / HTTP/1.1\r\nHost: a.example\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n");
        assert_eq!(client.response().status, 100);
        client.send("hello");
        assert_eq!(client.response().text(), "hello");
    }
    assert_eq!(backend.connections(), 1);
    assert!(
        backend
            .requests()
            .iter()
            .all(|request| request.fields.get("expect") == Some("100-continue"))
    );
}

/// The backends send the head of their 200 first, then read the body and return its length.
#[tokio::test]
async fn an_upload_reaches_a_backend_that_responds_first() {
    const LENGTH: &str = "200000";
    let http1 = |interim: &'static str| {
        Backend::on_head(move |request, wire| {
            let _ = wire.send(format!(
                "{interim}HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n"
            ));
            request.read_body(wire);
            let _ = wire.send(format!("{:06}", request.body.len()));
            After::KeepAlive
        })
    };
    let (silent, continuing) = (http1(""), http1("HTTP/1.1 100 Continue\r\n\r\n"));
    let (http2, _) = http2_backends::backend(&Builder::new(), |request, mut respond| async move {
        let mut answer = respond.send_response(Response::new(()), false).unwrap();
        let (mut body, mut length) = (request.into_body(), 0);
        while let Some(Ok(data)) = body.data().await {
            body.flow_control().release_capacity(data.len()).unwrap();
            length += data.len();
        }
        answer.send_data(length.to_string().into(), true).unwrap();
    });
    let body = vec![b'x'; LENGTH.parse().unwrap()];
    for (address, protocol) in [
        (silent.address(), "HTTP"),
        (continuing.address(), "HTTP"),
        (http2, "GRPC"),
    ] {
        let gateway = Gateway::in_front_of(
            address,
            &[("backend-protocol", protocol)],
            &["use-http3: true"],
        );
        let mut client = gateway.client();
        client.send(format!(
            "POST / HTTP/1.1\r\nHost: a.example\r\nExpect: 100-continue\r\nContent-Length: {LENGTH}\r\n\r\n"
        ));
        assert_eq!(client.response().status, 100, "{protocol}");
        client.send(&body);
        assert_eq!(client.response().text(), LENGTH, "{protocol}");

        let mut client = gateway.http2("a.example").await;
        let request = Request::post("https://a.example/")
            .header("expect", "100-continue")
            .body(())
            .unwrap();
        let (mut response, mut upload) = client.begin(request, false).await.unwrap();
        let interim = soon(poll_fn(|cx| response.poll_informational(cx))).await;
        assert_eq!(
            interim.expect("an interim response").unwrap().status(),
            100,
            "{protocol}"
        );
        upload.send_data(body.clone().into(), true).unwrap();
        assert_eq!(
            soon(receive(response)).await.unwrap().text(),
            LENGTH,
            "{protocol}"
        );

        let client = Http3::connect(gateway.https, "a.example").await;
        let (mut upload, mut response) = client
            .begin(&head(
                "POST",
                "a.example",
                "/",
                &[("expect", "100-continue")],
            ))
            .await;
        let mut received = Vec::new();
        while parse(&received).status == 0 {
            received.extend(
                soon(response.read_chunk(1, true))
                    .await
                    .unwrap()
                    .unwrap()
                    .bytes,
            );
        }
        assert_eq!(parse(&received).status, 100, "{protocol}");
        soon(upload.write_all(&frame(DATA, &body))).await.unwrap();
        drop(upload);
        assert_eq!(
            parse(&soon(response.read_to_end(1000)).await.unwrap()).text(),
            LENGTH,
            "{protocol}"
        );
    }
}

#[test]
fn a_backend_that_ignores_the_expectation_gets_the_body() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.client();
    for _ in 0..2 {
        client.send("PUT / HTTP/1.1\r\nHost: a.example\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n");
        assert_eq!(client.response().status, 100);
        assert_eq!(client.ask("hello").text(), "hello");
    }
}

/// Python's and Java's clients behave this way.
#[test]
fn client_reading_after_its_upload_gets_the_early_response() {
    let (backend, body) = (refusing(), vec![0; 48 << 20]);
    for (limit, status) in [("0", 401), ("1m", 413)] {
        let gateway = Gateway::in_front_of(backend.address(), &[("proxy-body-size", limit)], &[]);
        for mut client in [gateway.client(), gateway.tls_client("a.example")] {
            let expect = "Expect: 100-continue\r\n";
            client.send(format!(
                "PUT / HTTP/1.1\r\nHost: a.example\r\n{expect}Content-Length: {}\r\n\r\n",
                body.len()
            ));
            client.wire.send(&body).unwrap();
            assert_eq!(client.responses().last().unwrap().status, status);
        }
    }
}

#[test]
fn an_error_with_a_slow_body_avoids_the_upload() {
    let head = "HTTP/1.1 413 Content Too Large\r\nContent-Length: 3\r\n\r\n";
    let http1 = Backend::on_head(move |_, wire| {
        let _ = wire.send(head);
        wire.take_all();
        After::Close
    });
    let (http2, _) = http2_backends::backend(&Builder::new(), |_request, mut respond| async move {
        let _answer =
            respond.send_response(Response::builder().status(413).body(()).unwrap(), false);
        std::future::pending().await
    });
    for (address, protocol) in [(http1.address(), "HTTP"), (http2, "GRPC")] {
        let gateway = Gateway::in_front_of(address, &[("backend-protocol", protocol)], &[]);
        let mut client = gateway.client();
        client
            .send("POST / HTTP/1.1\r\nHost: a.example\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n");
        assert_eq!(client.wire.take(12), b"HTTP/1.1 413", "{protocol}");
    }
}

#[tokio::test]
async fn forwards_early_hints_to_http_2_clients() {
    let backend = Backend::on_head(|_, wire| {
        let _ = wire.send("HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n");
        let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
        After::KeepAlive
    });
    let gateway = Gateway::before(&backend);
    let mut client = gateway.http2("a.example").await;
    let request = Request::get("https://a.example/").body(()).unwrap();
    let (mut response, _) = client.begin(request, true).await.unwrap();
    let hints = poll_fn(|cx| response.poll_informational(cx))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        (hints.status().as_u16(), &hints.headers()["link"]),
        (103, &"</a.css>; rel=preload".parse().unwrap())
    );
    assert_eq!(receive(response).await.unwrap().text(), "ok");

    // Python's http.client treats 103 as the final response.
    let response = gateway.client().get("a.example", "/");
    assert_eq!((response.status, response.text().as_str()), (200, "ok"));
}
