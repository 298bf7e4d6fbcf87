//! Connections close after their request limit or lifetime, and requests follow names and endpoints
//! that move.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use h2::server::Builder;
use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;
use portcullis_testing::frames::GOAWAY;
use portcullis_testing::tcp::TcpBackend;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::fixtures::network::Network;
use crate::migration::nginx_class::NGINX;
use crate::upstream::http2_backends;

const A: &str = "a.example";

#[test]
fn client_connection_closes_cleanly_after_its_last_request() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["keep-alive-requests: 3"]);
    let mut client = gateway.client();
    let closes = [(); 3].map(|()| client.get(A, "/").field("connection") == Some("close"));
    assert_eq!(closes, [false, false, true]);
    client.assert_closed();

    let mut client = gateway.frames();
    for stream in [1, 3] {
        client.get(stream, A, "/");
        let frame = client
            .find(|frame| frame.status().is_some() || frame.kind == GOAWAY)
            .unwrap();
        assert_eq!(frame.status(), Some(200));
    }
    client.get(5, A, "/");
    let (mut status, mut is_ending) = (None, false);
    while status.is_none() || !is_ending {
        let frame = client.read().unwrap();
        (status, is_ending) = (status.or(frame.status()), is_ending || frame.kind == GOAWAY);
    }
    assert_eq!(status, Some(200));
}

#[test]
fn only_the_nginx_class_limits_requests_by_default() {
    let backend = Backend::echo();
    for (settings, expected) in [(&[][..], None), (&[NGINX], Some(1000))] {
        let gateway = Gateway::with(&backend, settings);
        let mut client = gateway.client();
        assert_eq!(
            (1..=1010).find(|_| client.get(A, "/").field("connection").is_some()),
            expected
        );
    }
}

#[test]
fn connections_to_backends_are_replaced() {
    for (setting, is_counted) in [
        ("upstream-keepalive-requests: 4", true),
        ("upstream-keepalive-time: 1s", false),
    ] {
        let http1 = Backend::echo();
        let (http2, connections) =
            http2_backends::backend(&Builder::new(), |_, mut respond| async move {
                http2_backends::answer(&mut respond, "ok");
            });
        let counts: [(_, _, &dyn Fn() -> usize); 2] = [
            (http1.address(), "HTTP", &|| http1.connections()),
            (http2, "GRPC", &|| connections.load(Ordering::Relaxed)),
        ];
        for (address, protocol, count) in counts {
            let gateway =
                Gateway::in_front_of(address, &[("backend-protocol", protocol)], &[setting]);
            let (mut client, mut requests) = (gateway.client(), 0);
            eventually("a third connection", || {
                assert_eq!(client.get(A, "/").status, 200);
                requests += 1;
                count() == 3
            });
            assert!(!is_counted || requests == 9, "{protocol}: {requests}");
        }
    }
}

/// Starts a server that answers each request with `name`, or never answers if there is none.
/// Returns the number of requests.
fn server(address: &str, name: Option<&'static str>) -> Arc<AtomicUsize> {
    let requests = Arc::<AtomicUsize>::default();
    let counted = requests.clone();
    TcpBackend::serve(
        TcpListener::bind(address).unwrap(),
        move |mut connection| {
            while connection
                .read(&mut [0; 4096])
                .is_ok_and(|length| length > 0)
            {
                counted.fetch_add(1, Ordering::Relaxed);
                if let Some(name) = name {
                    let _ = write!(
                        connection,
                        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}",
                        name.len()
                    );
                }
            }
        },
    );
    requests
}

/// Serves `store.corp` on port 53 with a TTL of one second. Without addresses, it fails.
fn dns_server(addresses: Arc<Mutex<Vec<Ipv4Addr>>>) {
    let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((_, peer)) = socket.recv_from(&mut query) {
            let question = &query[12..17 + query[12..].iter().position(|byte| *byte == 0).unwrap()];
            let (exists, mut found) = (
                question.starts_with(b"\x05store\x04corp\0"),
                addresses.lock().unwrap().clone(),
            );
            let code = if found.is_empty() {
                2
            } else {
                3 * u8::from(!exists)
            };
            found.retain(|_| exists && question.ends_with(&[0, 1, 0, 1]));
            let mut response = [
                &query[..2],
                &[0x81, 0x80 | code, 0, 1, 0, found.len() as u8, 0, 0, 0, 0],
                question,
            ]
            .concat();
            found.iter().for_each(|it| {
                response.extend(
                    [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4]
                        .iter()
                        .chain(&it.octets()),
                )
            });
            socket.send_to(&response, peer).unwrap();
        }
    });
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn backends_login_services_and_mirrors_follow_their_names() {
    Network::new(&["gateway"]).on("gateway", || {
        let [old, new, other] = [1, 2, 3].map(|number| Ipv4Addr::new(127, 0, 0, number));
        let addresses = Arc::new(Mutex::new(vec![old]));
        dns_server(addresses.clone());
        let subrequests = [(old, "old"), (new, "new"), (other, "other")].map(|(address, name)| {
            [80, 81, 82].map(|port| server(&format!("{address}:{port}"), Some(name)))
        });
        let ingress = Ingress::new("a", A)
            .path("Prefix", "/", "store")
            .annotation("auth-url", "http://store.corp:81/")
            .annotation("mirror-target", "http://store.corp:82/");
        // The first server is down.
        let gateway = Setup::new()
            .resolver("nameserver 127.0.0.9\nnameserver 127.0.0.1\nsearch lab corp\n")
            .manifest("apiVersion: v1\nkind: Service\nmetadata: {name: store}\nspec: {type: ExternalName, externalName: store}")
            .ingress(&ingress)
            .start();
        let mut client = gateway.client();
        assert_eq!(client.get(A, "/").text(), "old");

        *addresses.lock().unwrap() = vec![new, other];
        eventually("all kinds of requests at both new addresses", || {
            assert_eq!(client.get(A, "/").status, 200);
            subrequests[1..].iter().flatten().all(|requests| requests.load(Ordering::Relaxed) > 0)
        });
        addresses.lock().unwrap().clear();
        eventually("a failed lookup", || {
            assert!(matches!(&*client.get(A, "/").text(), "new" | "other"));
            gateway.api("problems").to_string().contains("Its last addresses stay in use")
        });
        assert!(matches!(&*client.get(A, "/").text(), "new" | "other"));
        gateway.restart();
        assert!(matches!(&*gateway.client().get(A, "/").text(), "new" | "other"));
    });
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn request_leaves_removed_endpoint_only_if_host_is_down() {
    let network = Network::new(&["gateway", "lost", "draining", "new"]);
    let lost = network.on("lost", || server("10.77.0.2:80", None));
    let draining = network.on("draining", || server("10.77.0.3:80", None));
    let new = network.on("new", || server("10.77.0.4:80", Some("new")));
    let services = |first: u8, second: u8| {
        let at = |number| [SocketAddr::from(([10, 77, 0, number], 80))];
        service("lost", &at(first)) + &service("draining", &at(second))
    };
    network.on("gateway", || {
        let ingress = Ingress::new("a", A).path("Prefix", "/lost", "lost").path(
            "Prefix",
            "/draining",
            "draining",
        );
        let gateway = Setup::new()
            .named("services.yaml", &services(2, 3))
            .ingress(&ingress)
            .start();
        let [_waiting, _post, mut get] = ["GET /draining", "POST /lost", "GET /lost"].map(|line| {
            let mut client = gateway.client();
            client.send(format!("{line} HTTP/1.1\r\nHost: {A}\r\n\r\n"));
            client
        });
        eventually("the requests", || {
            lost.load(Ordering::Relaxed) == 2 && draining.load(Ordering::Relaxed) == 1
        });
        network.unplug("lost");
        gateway.write("services.yaml", &services(4, 4));
        assert_eq!(get.response().text(), "new");
        assert_eq!(new.load(Ordering::Relaxed), 1);
    });
}

#[test]
#[ignore = "requires root and iproute2, and waits a minute for a PING: cargo xtask test it"]
fn an_unanswered_ping_ends_a_call_only_if_the_host_is_gone() {
    let network = Network::new(&["gateway", "lost", "busy"]);
    // This backend sends its SETTINGS, and then only reads.
    let frozen = |address: &str| {
        let received = Arc::<AtomicUsize>::default();
        let counted = received.clone();
        TcpBackend::serve(
            TcpListener::bind(address).unwrap(),
            move |mut connection| {
                connection.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).unwrap();
                let mut data = [0; 4096];
                while let Ok(length @ 1..) = connection.read(&mut data) {
                    counted.fetch_add(
                        usize::from(data[..length].ends_with(b"call")),
                        Ordering::Relaxed,
                    );
                }
            },
        );
        received
    };
    let calls = [
        network.on("lost", || frozen("10.77.0.2:80")),
        network.on("busy", || frozen("10.77.0.3:80")),
    ];
    network.on("gateway", || {
        let ingress = Ingress::new("a", A)
            .path("Prefix", "/lost", "lost")
            .path("Prefix", "/busy", "busy");
        let ingress = ingress
            .annotation("backend-protocol", "GRPC")
            .annotation("proxy-read-timeout", "3600");
        let at = |number| [SocketAddr::from(([10, 77, 0, number], 80))];
        let gateway = Setup::new()
            .service("lost", &at(2))
            .service("busy", &at(3))
            .ingress(&ingress)
            .start();
        let [busy, lost] = ["/busy", "/lost"].map(|path| {
            let mut client = gateway.client();
            client.send(format!(
                "POST {path} HTTP/1.1\r\nHost: {A}\r\nContent-Length: 4\r\n\r\ncall"
            ));
            client
        });
        eventually("the calls", || {
            calls.iter().all(|calls| calls.load(Ordering::Relaxed) == 1)
        });
        network.unplug("lost");
        let mut status = [0; 12];
        lost.wire
            .tcp()
            .set_read_timeout(Some(Duration::from_secs(300)))
            .unwrap();
        lost.wire.tcp().read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 502");
        busy.wire.tcp().set_nonblocking(true).unwrap();
        assert_eq!(
            busy.wire.tcp().read(&mut status).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
    });
}
