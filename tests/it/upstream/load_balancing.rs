//! `load-balance`, and retries with `proxy-next-upstream`.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::{TEST_TIMEOUT, eventually};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn answering(status: &str) -> Backend {
    Backend::answering(
        format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n"),
        After::KeepAlive,
    )
}

fn slow(pause: Duration) -> Backend {
    Backend::on_request(move |_, wire| {
        thread::sleep(pause);
        let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        After::KeepAlive
    })
}

fn gateway(backends: &[&Backend], annotations: &[(&str, &str)]) -> Gateway {
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    let ingress = annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    });
    let addresses: Vec<_> = backends.iter().map(|backend| backend.address()).collect();
    // Ejection would send some requests past a failing endpoint, at random.
    Setup::new()
        .setting("eject-endpoints: false")
        .service("web", &addresses)
        .ingress(&ingress)
        .start()
}

#[test]
fn the_endpoint_that_responds_faster_gets_more_requests() {
    // The delay is longer than a busy machine can add to the fast endpoint.
    let (slow, fast) = (slow(Duration::from_secs(2)), answering("200 OK"));
    let gateway = gateway(&[&slow, &fast], &[("load-balance", "ewma")]);
    let mut client = gateway.client();
    (0..20).for_each(|_| assert_eq!(client.get("a.example", "/").status, 200));
    // Each endpoint gets a request before its response time is known.
    assert!(slow.requests().len() <= 3, "{}", slow.requests().len());
}

#[test]
fn the_endpoint_with_fewer_open_requests_is_chosen() {
    let (arrived, arrivals) = mpsc::channel();
    // Responses to `/open` never end.
    let backends = [0, 1].map(|number| {
        let arrived = arrived.clone();
        Backend::on_request(move |request, wire| {
            let length = u8::from(request.target == "/open");
            arrived.send(number).unwrap();
            let _ = wire.send(format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n"
            ));
            After::KeepAlive
        })
    });
    let gateway = gateway(&backends.each_ref(), &[("load-balance", "least_conn")]);
    let (mut waiting, mut client) = (gateway.client(), gateway.client());
    waiting.send("GET /open HTTP/1.1\r\nHost: a.example\r\n\r\n");
    let busy = arrivals.recv_timeout(TEST_TIMEOUT).unwrap();
    (0..10).for_each(|_| assert_eq!(client.get("a.example", "/").status, 200));
    assert_eq!(arrivals.try_iter().collect::<Vec<_>>(), [1 - busy; 10]);
}

#[test]
fn a_hash_can_select_a_subset_of_the_endpoints() {
    let backends = [(); 5].map(|()| answering("200 OK"));
    let annotations = [
        ("upstream-hash-by", "$request_uri"),
        ("upstream-hash-by-subset", "true"),
        ("upstream-hash-by-subset-size", "2"),
    ];
    let gateway = gateway(&backends.each_ref(), &annotations);
    let mut client = gateway.client();
    let used = || {
        backends
            .iter()
            .filter(|backend| backend.connections() > 0)
            .count()
    };
    (0..50).for_each(|_| assert_eq!(client.get("a.example", "/").status, 200));
    assert_eq!(used(), 2);
    (0..150).for_each(|key| assert_eq!(client.get("a.example", &format!("/{key}")).status, 200));
    assert_eq!(used(), 5);
}

#[test]
fn configured_statuses_are_retried_at_another_endpoint() {
    let (failing, working) = (answering("503 Service Unavailable"), answering("200 OK"));
    let causes = ("proxy-next-upstream", "error timeout http_503");
    let statuses = |annotations: &[(&str, &str)], method: &str| {
        let gateway = gateway(&[&failing, &working], annotations);
        let ask = |_| {
            gateway
                .client()
                .ask(format!("{method} / HTTP/1.1\r\nHost: a.example\r\n\r\n"))
                .status
        };
        (0..6).map(ask).filter(|status| *status == 503).count()
    };
    assert_eq!(statuses(&[causes], "GET"), 0);
    assert_eq!(
        statuses(&[causes, ("proxy-next-upstream-tries", "1")], "GET"),
        3
    );
    assert_eq!(statuses(&[causes], "POST"), 3);
    assert_eq!(
        statuses(
            &[("proxy-next-upstream", "http_503 non_idempotent")],
            "POST"
        ),
        0
    );
    assert_eq!(statuses(&[], "GET"), 3);
}

#[test]
fn connections_are_reused_beyond_the_pool_limit() {
    let backends = [(); 20].map(|()| answering("200 OK"));
    let gateway = Setup::new()
        .service("web", &backends.each_ref().map(Backend::address))
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .setting("upstream-keepalive-connections: 2")
        .start();
    let mut client = gateway.client();
    (0..100).for_each(|_| assert_eq!(client.get("a.example", "/").status, 200));
    assert_eq!(backends.each_ref().map(Backend::connections), [1; 20]);
}

fn sixteen_workers(backends: &[Backend]) -> Gateway {
    let addresses: Vec<_> = backends.iter().map(Backend::address).collect();
    Setup::new()
        .workers(16)
        .service("web", &addresses)
        .ingress(&Ingress::new("a", "a.example").path("Prefix", "/", "web"))
        .start()
}

#[test]
fn many_workers_open_few_backend_connections_at_a_low_rate() {
    let backends = [(); 100].map(|()| answering("200 OK"));
    let gateway = sixteen_workers(&backends);
    for _ in 0..600 {
        assert_eq!(gateway.client().get("a.example", "/").status, 200);
    }

    // One worker would open 100 connections, and a plain round robin in each worker 600.
    let connections: usize = backends.iter().map(Backend::connections).sum();
    assert!(connections <= 150, "{connections}");
    let used = backends
        .iter()
        .filter(|backend| backend.connections() > 0)
        .count();
    assert!(used >= 50, "{used}");
}

#[test]
fn overlapping_requests_of_one_worker_go_to_different_endpoints() {
    let backends = [(); 20].map(|()| {
        Backend::on_request(|request, wire| {
            if request.target != "/open" {
                let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
            }
            After::KeepAlive
        })
    });
    let gateway = sixteen_workers(&backends);
    for _ in 0..50 {
        assert_eq!(gateway.client().get("a.example", "/").status, 200);
    }

    let mut client = gateway.frames();
    for request in 0..20 {
        assert!(client.get(2 * request + 1, "a.example", "/open"));
    }
    let has_one = |backend: &Backend| {
        backend
            .requests()
            .iter()
            .any(|request| request.target == "/open")
    };
    // The first request overlaps no other, so it can still make the worker repeat four endpoints.
    eventually("the requests are spread", || {
        backends.iter().filter(|backend| has_one(backend)).count() >= 19
    });
}
