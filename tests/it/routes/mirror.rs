//! Copies of requests for another server (`mirror-target`), and routes without an access log.

use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn gateway(backend: &Backend, annotations: &[(&str, &str)]) -> Gateway {
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    let ingress = annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    });
    Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress)
        .start()
}

const POST: &str = "POST /order?x=1 HTTP/1.1\r\nHost: a.example\r\nX-Tenant: blue\r\nContent-Length: 5\r\n\r\nhello";

#[test]
fn another_server_gets_a_copy_of_each_request() {
    let (backend, mirror) = (Backend::echo(), Backend::echo());
    let target = format!("http://{}/$request_uri", mirror.address());
    let gateway = gateway(
        &backend,
        &[("mirror-target", &target), ("mirror-host", "copy.example")],
    );
    assert_eq!(gateway.client().ask(POST).text(), "hello");
    eventually("the copy", || mirror.requests().len() == 1);
    let copy = mirror.only_request();
    assert_eq!(
        (copy.method.as_str(), copy.target.as_str(), &*copy.body),
        ("POST", "/order?x=1", &b"hello"[..])
    );
    assert_eq!(
        (copy.field("host"), copy.field("x-tenant")),
        (Some("copy.example"), Some("blue"))
    );

    // An unreachable mirror does not affect the request.
    let target = format!("http://{}$request_uri", refusing_address());
    let gateway = self::gateway(&backend, &[("mirror-target", &target)]);
    assert_eq!(gateway.client().ask(POST).text(), "hello");
}

#[test]
fn mirrored_request_can_omit_the_body() {
    let (backend, mirror) = (Backend::echo(), Backend::echo());
    let target = format!("http://{}/copy", mirror.address());
    let gateway = gateway(
        &backend,
        &[("mirror-target", &target), ("mirror-request-body", "off")],
    );
    assert_eq!(gateway.client().ask(POST).text(), "hello");
    eventually("the copy", || mirror.requests().len() == 1);
    assert_eq!(
        (mirror.lines(), mirror.only_request().body.len()),
        (vec!["POST /copy?x=1".to_owned()], 0)
    );
}

#[test]
fn a_route_can_be_left_out_of_the_access_log() {
    let backend = Backend::echo();
    let quiet = Ingress::new("b", "b.example")
        .path("Prefix", "/", "web")
        .annotation("enable-access-log", "false");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .ingress(&quiet)
        .start();
    gateway.client().get("b.example", "/quiet");
    gateway.client().get("a.example", "/logged");
    eventually("the other line", || gateway.log().contains("/logged"));
    assert!(!gateway.log().contains("/quiet"));
}
