//! Unhealthy endpoints, and reuse of idle connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::unreachable::Unreachable;
use serde_json::{Value, json};

use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};

fn unhealthy(gateway: &Gateway) -> Value {
    let hosts = gateway.api("hosts");
    hosts["hosts"][0]["routes"][0]["unhealthy"].clone()
}

#[test]
fn an_unreachable_endpoint_is_skipped_by_all_workers() {
    let (lost, backend) = (Unreachable::new(), Backend::echo());
    let gateway = Setup::new()
        .workers(2)
        .service("web", &[lost.address(), backend.address()])
        .ingress(
            &Ingress::new("a", "a.example")
                .path("Prefix", "/", "web")
                .annotation("proxy-connect-timeout", "1"),
        )
        .start();
    assert_eq!(unhealthy(&gateway), json!([]));
    // Connections are distributed to all workers.
    for n in 0..20 {
        assert_eq!(
            gateway.client().get("a.example", &format!("/{n}")).text(),
            format!("GET /{n}")
        );
    }
    assert_eq!(gateway.metric("portcullis_endpoint_failures_total"), 1.0);
    assert_eq!(gateway.metric("portcullis_endpoint_unhealthy"), 1.0);
    let reported = unhealthy(&gateway);
    assert_eq!(reported[0]["endpoint"], lost.address().to_string());
    assert_eq!(
        (&reported[0]["reason"], reported.as_array().unwrap().len()),
        (&json!("connect"), 1)
    );
    let status = gateway.api("status");
    assert_eq!(
        (&status["endpoints"], &status["endpoints_unhealthy"]),
        (&json!(2), &json!(1))
    );
    eventually("the log line", || {
        gateway.log().contains("endpoint is unreachable")
    });
    assert_eq!(gateway.log().matches("endpoint is unreachable").count(), 1);
}

#[test]
fn unhealthy_endpoints_survive_a_restart() {
    let (lost, backend) = (Unreachable::new(), Backend::echo());
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    let gateway = Setup::new()
        .service("web", &[lost.address(), backend.address()])
        .ingress(&ingress.annotation("proxy-connect-timeout", "1"))
        .start();
    gateway.client().get("a.example", "/");
    gateway.client().get("a.example", "/");
    assert_eq!(gateway.metric("portcullis_endpoint_failures_total"), 1.0);
    gateway.restart();
    let reported = unhealthy(&gateway);
    assert_eq!(reported[0]["endpoint"], lost.address().to_string());
    for _ in 0..4 {
        assert_eq!(gateway.client().get("a.example", "/").status, 200);
    }
    assert_eq!(
        gateway.metric("portcullis_endpoint_failures_total"),
        0.0,
        "it was not tried again"
    );
}

#[test]
fn an_endpoint_that_accepts_and_fails_is_ejected() {
    let unavailable = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n";
    let (broken, good) = (
        Backend::answering(unavailable, After::KeepAlive),
        Backend::echo(),
    );
    let gateway = Setup::new()
        .workers(2)
        .service("web", &[broken.address(), good.address()])
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .start();
    eventually("the ejection", || {
        (0..20).for_each(|_| drop(gateway.client().get("a.example", "/")));
        unhealthy(&gateway)[0]["reason"] == "ejected"
    });
    assert_eq!(gateway.metric("portcullis_endpoint_unhealthy"), 1.0);
    let message = format!(
        "Endpoint {} of Service default/web is ejected",
        broken.address()
    );
    eventually("the problem", || {
        run_against(&gateway, &["problems"]).1.contains(&message)
    });
    assert!(
        run_against(&gateway, &["explain", "http://a.example/"])
            .1
            .contains(&message)
    );
    assert!(
        gateway
            .admin("/api/v1/host?name=a.example")
            .contains(r#""state":"ejected""#)
    );
    gateway.restart();
    assert_eq!(
        unhealthy(&gateway)[0]["endpoint"],
        broken.address().to_string()
    );
    // One round can contain a probe.
    assert!((0..2).any(|_| (0..4).all(|_| gateway.client().get("a.example", "/").status == 200)));
}

#[test]
fn skips_endpoints_until_the_health_check_succeeds() {
    let (good, broken) = (Backend::echo(), Arc::new(AtomicBool::new(true)));
    let fails = broken.clone();
    let checked = Backend::on_request(move |request, wire| {
        let status = if request.target == "/healthz" && fails.load(Ordering::Relaxed) {
            "503 Service Unavailable"
        } else {
            "200 OK"
        };
        let _ = wire.send(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n"));
        After::KeepAlive
    });
    let annotations = "annotations: {portcullis.dev/health-check-path: /healthz, portcullis.dev/health-check-interval: \"1\"}";
    let web = service("web", &[checked.address(), good.address()]);
    let web = web.replacen(
        "namespace: default}",
        &format!("namespace: default, {annotations}}}"),
        1,
    );
    let gateway = Setup::new()
        .manifest(web)
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .start();
    eventually("a failed check", || {
        gateway.metric("portcullis_endpoint_unhealthy") == 1.0
    });
    let reported = unhealthy(&gateway);
    assert_eq!(reported[0]["endpoint"], checked.address().to_string());
    assert_eq!(reported[0]["reason"], "health_check");
    let request_count = || {
        checked
            .lines()
            .iter()
            .filter(|line| *line != "GET /healthz")
            .count()
    };
    let before = request_count();
    let mut client = gateway.client();
    for _ in 0..10 {
        assert_eq!(client.get("a.example", "/x").text(), "GET /x");
    }
    assert_eq!(request_count(), before, "the endpoint is skipped");
    broken.store(false, Ordering::Relaxed);
    eventually("a successful check", || {
        gateway.metric("portcullis_endpoint_unhealthy") == 0.0
    });
    for _ in 0..10 {
        assert_eq!(client.get("a.example", "/x").status, 200);
    }
    assert_eq!(request_count(), before + 5);
    eventually("the log line", || {
        gateway.log().contains("endpoint is healthy again")
    });
}

#[test]
fn respects_the_keep_alive_timeout_of_backends() {
    let answer = |field: &str| format!("HTTP/1.1 200 OK\r\n{field}Content-Length: 0\r\n\r\n");
    for (field, connections) in [
        ("Keep-Alive: timeout=60\r\n", 1),
        ("Keep-Alive: timeout=0\r\n", 3),
    ] {
        let backend = Backend::answering(answer(field), After::KeepAlive);
        let gateway = Gateway::before(&backend);
        let mut client = gateway.client();
        for _ in 0..3 {
            let post = "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 1\r\n\r\nx";
            assert_eq!(client.ask(post).status, 200);
        }
        assert_eq!(backend.connections(), connections, "{field:?}");
    }
}

#[test]
fn hanging_endpoint_is_reported_until_it_responds() {
    let backend = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let gateway = Setup::new()
        .setting("tls-handshake-timeout: 2500ms")
        .service("web", &[backend.local_addr().unwrap()]);
    let gateway = gateway
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .start();
    let ask = || {
        let mut client = gateway.client();
        client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
        (client, backend.accept().unwrap().0)
    };
    let is_reported = || {
        gateway
            .admin("/api/v1/explain?url=http://a.example/")
            .contains("does not respond")
    };
    let (clients, _accepted): (Vec<_>, Vec<_>) = (0..5).map(|_| ask()).unzip();
    // The clients must wait for 2 s by the worker's clock, which also times this handshake.
    Client::plain(gateway.https).assert_closed();
    assert!(!is_reported());
    drop(clients);
    eventually("the report", is_reported);

    let (mut client, mut accepted) = ask();
    std::io::Write::write_all(&mut accepted, b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
    assert_eq!(client.response().status, 204);
    assert!(!is_reported());
}
