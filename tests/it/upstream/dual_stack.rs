//! Services whose pods have an address of each family.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, Sender, channel};

use portcullis_testing::backend::refusing_address;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, endpoint_slice, service};

/// A pod's behavior at one of its addresses.
#[derive(Clone, Copy)]
enum AddressBehavior {
    Answers(u16),
    Refuses,
    Unlisted,
}

const OK: AddressBehavior = AddressBehavior::Answers(200);

/// Reports `pod` for each request.
fn serve(address: SocketAddr, status: u16, pod: usize, served: Sender<usize>) {
    let listener = TcpListener::bind(address).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .find(String::is_empty);
            served.send(pod).unwrap();
            let head =
                format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(head.as_bytes()).unwrap();
        }
    });
}

/// Starts a gateway for `pods`, each given as its behavior at its IPv4 and IPv6 addresses.
fn start(
    pods: &[[AddressBehavior; 2]],
    annotation: &str,
    value: &str,
) -> (Gateway, Receiver<usize>) {
    let (sender, served) = channel();
    let mut manifest = service("web", &[]);
    for (pod, behaviors) in pods.iter().enumerate() {
        let ipv4 = refusing_address();
        let ipv6 = SocketAddr::from((Ipv6Addr::LOCALHOST, ipv4.port()));
        for (at, (family, address)) in [("IPv4", ipv4), ("IPv6", ipv6)].into_iter().enumerate() {
            match behaviors[at] {
                AddressBehavior::Answers(status) => serve(address, status, pod, sender.clone()),
                AddressBehavior::Refuses => {}
                AddressBehavior::Unlisted => continue,
            }
            let fields = format!("{{ready: true}}, targetRef: {{kind: Pod, name: web-{pod}}}");
            manifest +=
                &endpoint_slice("web", 2 * pod + at, address, &fields).replace("IPv4", family);
        }
    }

    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .annotation(annotation, value);
    (
        Setup::new().manifest(manifest).ingress(&ingress).start(),
        served,
    )
}

fn expect_status(gateway: &Gateway, requests: usize, status: u16) {
    for _ in 0..requests {
        assert_eq!(gateway.client().get("a.example", "/").status, status);
    }
}

#[test]
#[ignore = "requires IPv6: cargo xtask test it"]
fn a_pod_counts_once() {
    let pods = [
        [OK, OK],
        [OK, AddressBehavior::Unlisted],
        [AddressBehavior::Unlisted, OK],
    ];
    let (gateway, served) = start(&pods, "load-balance", "round_robin");
    expect_status(&gateway, 12, 200);
    assert_eq!(served.try_iter().filter(|pod| *pod == 0).count(), 4);
}

#[test]
#[ignore = "requires IPv6: cargo xtask test it"]
fn a_retry_never_returns_to_a_pod_that_has_answered() {
    let (gateway, served) = start(
        &[[AddressBehavior::Answers(503); 2]; 2],
        "proxy-next-upstream",
        "http_503",
    );
    for _ in 0..4 {
        expect_status(&gateway, 1, 503);
        let mut pods = Vec::from_iter(served.try_iter());
        pods.sort_unstable();
        assert_eq!(pods, [0, 1]);
    }
}

#[test]
#[ignore = "requires IPv6: cargo xtask test it"]
fn a_dead_pod_costs_one_attempt() {
    let (gateway, _served) = start(
        &[
            [AddressBehavior::Refuses; 2],
            [OK, AddressBehavior::Refuses],
        ],
        "proxy-next-upstream-tries",
        "2",
    );
    expect_status(&gateway, 8, 200);
}

#[test]
#[ignore = "requires IPv6: cargo xtask test it"]
fn an_unreachable_family_fails_no_request() {
    for (annotation, value) in [
        ("load-balance", "round_robin"),
        ("load-balance", "ewma"),
        ("affinity", "cookie"),
    ] {
        let (gateway, _served) = start(&[[AddressBehavior::Refuses, OK]; 5], annotation, value);
        expect_status(&gateway, 15, 200);
    }
}

#[test]
#[ignore = "requires IPv6: cargo xtask test it"]
fn the_log_names_the_cause_and_the_alternative() {
    for (ipv6, status, effect) in [
        (OK, 200, "its address of the other family"),
        (
            AddressBehavior::Unlisted,
            502,
            "the backend has no other endpoint",
        ),
    ] {
        let (gateway, _served) = start(
            &[[AddressBehavior::Refuses, ipv6]],
            "load-balance",
            "round_robin",
        );
        expect_status(&gateway, 1, status);
        eventually("the log line", || gateway.log().contains(effect));
        assert!(gateway.log().contains("nothing listens on this port"));
    }
}
