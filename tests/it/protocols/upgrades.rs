//! Upgrades must not open a tunnel for further HTTP requests.

use portcullis_testing::backend::{After, Backend};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Returns a backend that switches to the protocol in `X-Choice`, or else to any that is offered.
fn switching() -> Backend {
    Backend::on_request(|request, wire| {
        let _ = wire.send(match request.field("x-choice").or(request.field("upgrade")) {
            Some(protocol) => {
                format!(
                    "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: {protocol}\r\n\r\n"
                )
            }
            None => "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".into(),
        });
        After::Close
    })
}

fn status(gateway: &Gateway, fields: &str) -> u16 {
    let request =
        format!("GET / HTTP/1.1\r\nHost: a.example\r\nConnection: Upgrade\r\n{fields}\r\n\r\n");
    gateway.client().ask(request).status
}

#[test]
fn forwards_no_upgrade_that_carries_http() {
    let backend = switching();
    let gateway = Gateway::before(&backend);
    for offer in [
        "TLS/1.0",
        "tls/1.2, HTTP/1.1",
        "H2C",
        "h2",
        "HTTP/2.0",
        "websocket, TLS/1.3",
        "websocket\r\nUpgrade: h2c",
    ] {
        assert_eq!(
            status(&gateway, &format!("Upgrade: {offer}")),
            200,
            "{offer}"
        );
    }
    for offer in ["websocket", "SPDY/3.1"] {
        assert_eq!(
            status(&gateway, &format!("Upgrade: {offer}")),
            101,
            "{offer}"
        );
    }
}

#[test]
fn the_backend_must_choose_an_offered_protocol() {
    let backend = switching();
    let gateway = Gateway::before(&backend);
    for (choice, expected) in [
        ("TLS/1.0, HTTP/1.1", 502),
        ("h2c", 502),
        ("tcp", 502),
        ("", 502),
        ("WebSocket", 101),
    ] {
        assert_eq!(
            status(
                &gateway,
                &format!("Upgrade: websocket\r\nX-Choice: {choice}")
            ),
            expected,
            "{choice}"
        );
    }
}

#[test]
fn header_rules_cannot_offer_http_either() {
    let backend = switching();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .manifest("{apiVersion: v1, kind: ConfigMap, metadata: {name: fields, namespace: default}, data: {Upgrade: $http_upgrade}}")
        .setting("proxy-set-headers: default/fields")
        .start();
    assert_eq!(status(&gateway, "Upgrade: TLS/1.0"), 200);
    assert_eq!(status(&gateway, "Upgrade: websocket"), 101);
}
