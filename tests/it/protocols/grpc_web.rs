//! gRPC-Web clients call gRPC backends. `e2e/grpcweb` has the conformance suite and browsers.

use bytes::Bytes;
use data_encoding::BASE64;
use h2::server::Builder;
use http::{Request, Response};
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::grpc::{Grpc, message_of};
use portcullis_testing::http2::receive_body;
use portcullis_testing::message;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::upstream::http2_backends;

const GRPC: (&str, &str) = ("backend-protocol", "GRPC");
const BINARY: &str = "application/grpc-web+proto";
const TEXT: &str = "application/grpc-web-text";
const OK: &[u8] = b"\x80\0\0\0\x10grpc-status: 0\r\n";

fn call_with(
    gateway: &Gateway,
    method: &str,
    content_type: &str,
    fields: &str,
    body: &[u8],
) -> message::Response {
    let head = format!(
        "POST /a.B/{method} HTTP/1.1\r\nHost: a.example\r\nContent-Type: {content_type}\r\n\
         Content-Length: {}\r\n{fields}\r\n",
        body.len()
    );
    gateway.client().ask([head.as_bytes(), body].concat())
}

fn call(gateway: &Gateway, method: &str, content_type: &str, body: &[u8]) -> message::Response {
    call_with(gateway, method, content_type, "", body)
}

fn request(method: &str, content_type: &str) -> Request<()> {
    Request::post(format!("https://a.example/a.B/{method}"))
        .header("content-type", content_type)
        .body(())
        .unwrap()
}

#[track_caller]
fn assert_error(response: &message::Response, status: &str, message: &str) {
    assert_eq!(response.status, 200);
    assert_eq!(response.field("grpc-status"), Some(status));
    let text = response.field("grpc-message").unwrap();
    assert!(text.contains(message), "{text}");
}

#[test]
fn binary_and_text_calls_reach_the_backend_as_grpc() {
    let backend = Grpc::plain();
    let gateway = Gateway::in_front_of(backend.address(), &[GRPC], &[]);
    let message = message_of(b"hello");
    let expected = [&message[..], OK].concat();

    let binary = call(&gateway, "Echo", BINARY, &message);
    assert_eq!(binary.field("content-type"), Some(BINARY));
    assert_eq!(binary.body, expected);
    assert!(binary.trailers.0.is_empty());

    let text = call(&gateway, "Echo", TEXT, BASE64.encode(&message).as_bytes());
    assert_eq!(text.field("content-type"), Some(TEXT));
    assert_eq!(BASE64.decode(&text.body).unwrap(), expected);

    let accept = format!("Accept: {TEXT}\r\n");
    let mixed = call_with(&gateway, "Echo", BINARY, &accept, &message);
    assert_eq!(BASE64.decode(&mixed.body).unwrap(), expected);

    let requests = backend.requests();
    let types: Vec<_> = requests.iter().map(|it| it.field("content-type")).collect();
    assert_eq!(types, [Some("application/grpc"); 3]);
    for request in &requests {
        assert_eq!(request.field("te"), Some("trailers"));
        assert_eq!(request.body, message);
    }

    assert_error(&call(&gateway, "Fail", BINARY, &message), "5", "no such");
}

#[test]
fn sites_and_grpc_routes_translate_too() {
    let backend = Grpc::plain();
    let address = backend.address();
    let routes = format!(
        "kind: Sites\nsites:\n  site.localhost: {{to: '{address}', backend-protocol: GRPC}}\n\
         ---\napiVersion: gateway.networking.k8s.io/v1\nkind: GatewayClass\nmetadata: {{name: own}}\n\
         spec: {{controllerName: portcullis.dev/gateway-controller}}\n\
         ---\napiVersion: gateway.networking.k8s.io/v1\nkind: Gateway\nmetadata: {{name: edge}}\n\
         spec: {{gatewayClassName: own, listeners: [{{name: http, protocol: HTTP, port: 80}}]}}\n\
         ---\napiVersion: gateway.networking.k8s.io/v1\nkind: GRPCRoute\nmetadata: {{name: calls}}\n\
         spec: {{parentRefs: [{{name: edge}}], hostnames: [route.example], \
         rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}\n"
    );
    let gateway = Setup::new()
        .service("web", &[address])
        .manifest(routes)
        .start();
    for (host, mut client) in [
        ("site.localhost", gateway.tls_client("site.localhost")),
        ("route.example", gateway.client()),
    ] {
        let response = client.ask(format!(
            "POST /a.B/Echo HTTP/1.1\r\nHost: {host}\r\nContent-Type: {BINARY}\r\n\
             Content-Length: 5\r\n\r\n\0\0\0\0\0"
        ));
        assert_eq!(response.body, [&[0; 5], OK].concat(), "{host}");
    }
}

#[tokio::test]
async fn each_message_of_a_stream_arrives_before_the_next_is_sent() {
    let backend = Grpc::plain();
    let annotations = [GRPC, ("proxy-buffering", "on")];
    let compression = ["use-gzip: true", "gzip-types: '*'"];
    let gateway = Gateway::in_front_of(backend.address(), &annotations, &compression);
    let mut client = gateway.http2("a.example").await;

    let mut head = request("Chat", TEXT);
    let gzip = "gzip".parse().unwrap();
    head.headers_mut().insert("accept-encoding", gzip);
    let (response, mut messages) = client.begin(head, false).await.unwrap();
    let mut body = response.await.unwrap().into_body();
    for content in ["one", "three"] {
        let text = Bytes::from(BASE64.encode(&message_of(content.as_bytes())));
        messages.send_data(text.clone(), false).unwrap();
        assert_eq!(body.data().await.unwrap().unwrap(), text);
    }

    messages.send_data(Bytes::new(), true).unwrap();
    let (rest, trailers) = receive_body(&mut body).await.unwrap();
    assert_eq!(BASE64.decode(&rest).unwrap(), OK);
    assert!(trailers.is_empty());
}

#[test]
fn malformed_and_oversized_bodies_get_an_error_that_names_the_cause() {
    let backend = Grpc::plain();
    let annotations = [GRPC, ("proxy-body-size", "1k")];
    let gateway = Gateway::in_front_of(backend.address(), &annotations, &[]);
    let fits = message_of(&[b'a'; 1019]);
    assert!(call(&gateway, "Echo", BINARY, &fits).body.ends_with(OK));

    for (content_type, body, status, message) in [
        (TEXT, &b"AAAA!AA="[..], "13", "not base64"),
        (BINARY, b"\0\0\0\0\x09short", "13", "ends within a message"),
        (BINARY, b"{\"a\": 1}", "13", "unknown flags"),
        (BINARY, b"\0\x7f\0\0\0", "8", "proxy-body-size"),
        (BINARY, &message_of(&[b'a'; 1020]), "8", "too large"),
    ] {
        assert_error(&call(&gateway, "Echo", content_type, body), status, message);
    }
    let complete = backend.requests().into_iter().filter(|it| it.complete);
    assert_eq!(complete.count(), 1);
}

#[test]
fn a_stream_that_times_out_ends_with_a_status() {
    let (backend, _) = http2_backends::backend(&Builder::new(), |_, mut respond| async move {
        let head = Response::builder().header("content-type", "application/grpc");
        let mut stream = respond
            .send_response(head.body(()).unwrap(), false)
            .unwrap();
        stream.send_data(message_of(b"first"), false).unwrap();
        std::future::pending::<()>().await;
    });
    let gateway = Gateway::in_front_of(backend, &[GRPC, ("proxy-read-timeout", "1")], &[]);
    let response = call(&gateway, "Watch", BINARY, &message_of(b""));
    assert!(response.complete);
    assert!(response.body.starts_with(&message_of(b"first")));
    let body = String::from_utf8_lossy(&response.body);
    assert!(
        body.contains("grpc-status: 4\r\ngrpc-message: upstream_timeout"),
        "{body}"
    );
}

#[test]
fn a_browser_on_another_origin_can_read_a_refusal() {
    let annotations = [
        GRPC,
        ("enable-cors", "true"),
        ("allowlist-source-range", "192.0.2.0/24"),
    ];
    let gateway = Gateway::in_front_of(Grpc::plain().address(), &annotations, &[]);
    let preflight = |requested: &str| {
        let response = gateway.client().ask(format!(
            "OPTIONS /a.B/Echo HTTP/1.1\r\nHost: a.example\r\nOrigin: https://b.example\r\n\
             Access-Control-Request-Method: POST\r\nAccess-Control-Request-Headers: {requested}\r\n\r\n"
        ));
        let allowed = response.fields.all("access-control-allow-headers");
        allowed.collect::<Vec<_>>().join(",")
    };
    assert!(preflight("content-type,x-grpc-web").contains("X-Grpc-Web,X-User-Agent,Grpc-Timeout"));
    assert!(!preflight("content-type").contains("Grpc"));

    let origin = "Origin: https://b.example\r\n";
    let response = call_with(&gateway, "Echo", BINARY, origin, &message_of(b""));
    assert_error(&response, "7", "access denied");
    let exposed = response.field("access-control-expose-headers").unwrap();
    assert!(exposed.contains("Grpc-Status,Grpc-Message"), "{exposed}");
}

#[test]
fn a_fixed_error_response_becomes_a_status() {
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .own_annotation("fixed-response-status", "503");
    let gateway = Setup::new().service("web", &[]).ingress(&ingress).start();
    let response = call(&gateway, "Echo", BINARY, &message_of(b""));
    assert_error(&response, "14", "fixed_response");
}

#[test]
fn a_backend_that_speaks_grpc_web_keeps_working() {
    // Over HTTP/1.1, nothing is translated.
    let text = BASE64.encode(&[&message_of(b"own")[..], OK].concat());
    let answer = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: {TEXT}\r\nContent-Length: {}\r\n\r\n{text}",
        text.len()
    );
    let backend = Backend::answering(answer, After::KeepAlive);
    let gateway = Gateway::before(&backend);
    assert_eq!(call(&gateway, "Echo", TEXT, b"AAAAAAA=").text(), text);
    let request = backend.only_request();
    assert_eq!(request.field("content-type"), Some(TEXT));
    assert_eq!(request.body, b"AAAAAAA=");

    // Over HTTP/2, the response gets no second status.
    let (backend, _) = http2_backends::backend(&Builder::new(), |_, mut respond| async move {
        let head = Response::builder().header("content-type", BINARY);
        let mut stream = respond
            .send_response(head.body(()).unwrap(), false)
            .unwrap();
        stream.send_data(OK.into(), true).unwrap();
    });
    let gateway = Gateway::in_front_of(backend, &[GRPC], &[]);
    assert_eq!(call(&gateway, "Echo", BINARY, &[0; 5]).body, OK);
    assert_eq!(
        call(&gateway, "Echo", TEXT, b"AAAAAAA=").text(),
        BASE64.encode(OK)
    );
    assert_eq!(gateway.metric("portcullis_grpc_calls_total"), 0.0);
}
