//! Hung backends and stalled clients take only their share of open files and memory.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::frames::{self, DATA, END_STREAM, FrameClient};
use portcullis_testing::{eventually, open_files};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const STREAMS: u32 = 100;

/// Serves `a.example` with `annotations` from `backend`, and `healthy.example` from `healthy`.
fn setup(backend: SocketAddr, annotations: &[(&str, &str)], healthy: &Backend) -> Setup {
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("tls");
    let ingress = ingress
        .annotation("ssl-redirect", "false")
        .annotation("proxy-connect-timeout", "600");
    let ingress = annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    });
    Setup::new()
        .secret("tls", &Authority::new("test").leaf(&["a.example"]).issue())
        .service("web", &[backend])
        .service("healthy", &[healthy.address()])
        .ingress(&ingress)
        .ingress(&Ingress::new("healthy", "healthy.example").path("Prefix", "/", "healthy"))
}

fn hung() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

/// Returns a backend that sends an HTML page of `length` bytes that hardly compresses.
fn pages(length: usize) -> Backend {
    let mut state = 1_u32;
    let body = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    });
    let head =
        format!("HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: {length}\r\n\r\n");
    Backend::answering(
        head.bytes().chain(body.take(length)).collect::<Vec<_>>(),
        After::KeepAlive,
    )
}

/// Opens a connection with `STREAMS` requests that have these additional headers.
fn streams(gateway: &Gateway, fields: &[(&str, &str)], flags: u8) -> FrameClient {
    let mut client = gateway.frames();
    let fields = [&frames::get("a.example", "/"), fields].concat();
    for number in 0..STREAMS {
        client.headers(2 * number + 1, &fields, flags);
    }
    client
}

fn shed(gateway: &Gateway, action: &str) -> u64 {
    sample(
        gateway,
        &format!(r#"portcullis_load_shed_total{{action="{action}"}}"#),
    )
}

fn sample(gateway: &Gateway, series: &str) -> u64 {
    gateway
        .admin("/metrics")
        .lines()
        .find_map(|line| line.strip_prefix(series))
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

fn used_mib(gateway: &Gateway) -> u64 {
    gateway.metric("portcullis_memory_used_bytes") as u64 >> 20
}

fn assert_healthy(gateway: &Gateway) {
    assert_eq!(gateway.client().get("healthy.example", "/").status, 200);
    assert!(
        gateway
            .admin("/api/v1/status")
            .contains(r#""last_crash":null"#)
    );
    assert!(!gateway.log().contains("Too many open files"));
}

#[test]
fn a_hung_backend_leaves_open_files_for_others() {
    let (hung, healthy) = (hung(), Backend::echo());
    let gateway = setup(hung.local_addr().unwrap(), &[], &healthy)
        .open_files(512)
        .start();
    let mut clients: Vec<_> = (0..6).map(|_| streams(&gateway, &[], END_STREAM)).collect();
    let refusal = clients[5].find(|frame| frame.status().is_some()).unwrap();
    assert_eq!(refusal.status(), Some(503));
    assert_healthy(&gateway);
    eventually("the reasons in the log", || {
        let log = gateway.log();
        log.contains("backend_limit")
            && log.contains("too many requests in flight for this backend")
    });
    eventually("a row in problems", || {
        gateway
            .admin("/api/v1/problems")
            .contains("Check why default/web:80 is slow")
    });

    drop(clients);
    eventually("the requests to end", || {
        gateway.metric("portcullis_requests_in_flight") == 0.0
    });
    let (refused, _client) = (
        shed(&gateway, "backend_limit"),
        streams(&gateway, &[], END_STREAM),
    );
    eventually("new requests", || {
        gateway.metric("portcullis_requests_in_flight") == f64::from(STREAMS)
    });
    assert_eq!(shed(&gateway, "backend_limit"), refused);
}

#[test]
fn a_hung_login_service_leaves_connections_for_others() {
    let _files = open_files::reserve_hundreds();
    let (hung, healthy) = (hung(), Backend::echo());
    let url = format!("http://{}/", hung.local_addr().unwrap());
    let gateway = setup(healthy.address(), &[("auth-url", &url)], &healthy)
        .setting("max-connections: 100")
        .start();
    let mut clients: Vec<_> = (0..200).map(|_| gateway.client()).collect();
    clients
        .iter_mut()
        .for_each(|client| client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n"));
    eventually("refusals", || shed(&gateway, "backend_limit") > 0);
    assert_healthy(&gateway);
}

#[test]
fn idle_connections_leave_open_files_for_requests_and_probes() {
    let _files = open_files::reserve_hundreds();
    let healthy = Backend::echo();
    let gateway = setup(healthy.address(), &[], &healthy)
        .open_files(256)
        .start();
    let _idle: Vec<_> = (0..300)
        .map(|_| TcpStream::connect(gateway.http).unwrap())
        .collect();
    eventually("evictions", || {
        gateway.metric("portcullis_connections_evicted_total") > 100.0
    });
    assert_healthy(&gateway);
}

#[test]
fn connections_for_logins_leave_open_files_for_others() {
    let _files = open_files::reserve_hundreds();
    let (backend, healthy) = (Backend::echo(), Backend::echo());
    let gateway = setup(backend.address(), &[], &healthy)
        .open_files(256)
        .start();
    let log_in = |_| {
        let mut client = gateway.client();
        let request = "GET / HTTP/1.1\r\nHost: a.example\r\nAuthorization: NTLM AAAA\r\n\r\n";
        assert_eq!(client.ask(request).status, 200);
        client
    };
    let _clients: Vec<_> = (0..90).map(log_in).collect();
    eventually("idle connections to close", || {
        backend.open_connections() <= 16
    });
    assert_healthy(&gateway);
}

#[test]
fn uploads_that_stall_after_their_admission_are_shed() {
    let (hung, healthy) = (hung(), Backend::echo());
    let url = format!("http://{}/", hung.local_addr().unwrap());
    let gateway = setup(healthy.address(), &[("auth-url", &url)], &healthy)
        .setting("memory-limit: 80m")
        .start();
    let mut idle = gateway.client();
    assert_eq!(idle.get("healthy.example", "/").status, 200);
    let before = used_mib(&gateway);
    let mut clients: Vec<_> = (0..20).map(|_| streams(&gateway, &[], 0)).collect();
    for client in &mut clients {
        (0..4 * STREAMS).all(|number| client.send(DATA, 0, number / 4 * 2 + 1, [1; 16_000]));
    }
    eventually("a connection to be shed", || {
        shed(&gateway, "connection_closed") > 0
    });
    assert_healthy(&gateway);
    assert_eq!(
        idle.get("healthy.example", "/").status,
        200,
        "a connection that holds nothing stays"
    );
    eventually("the reasons in the log", || {
        let log = gateway.log();
        log.contains("memory_limit") && log.contains("memory is scarce")
    });
    eventually("a row in problems", || {
        gateway
            .admin("/api/v1/problems")
            .contains("Connections reset at the memory limit")
    });
    drop(clients);
    eventually("the memory to return", || used_mib(&gateway) < before + 24);
}

#[test]
#[ignore = "requires 8,192 open files: cargo xtask test it"]
fn socket_buffers_of_slow_readers_count() {
    open_files::require(8192);
    let (backend, healthy) = (pages(4 << 20), Backend::echo());
    let gateway = setup(backend.address(), &[], &healthy)
        .setting("memory-limit: 80m")
        .start();
    let request = |_| {
        let mut client = TcpStream::connect(gateway.http).unwrap();
        client
            .write_all(b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n")
            .unwrap();
        client
    };
    let _clients: Vec<_> = (0..400).map(request).collect();
    eventually("shedding", || {
        shed(&gateway, "connection_closed") + shed(&gateway, "request_refused") > 0
    });
    eventually("less memory than the limit", || used_mib(&gateway) < 80);
    assert!(sample(&gateway, r#"portcullis_memory_used_bytes{part="sockets"}"#) > 4 << 20);
    assert_healthy(&gateway);
}

#[test]
fn the_sockets_of_a_draining_generation_count() {
    let (backend, healthy) = (pages(4 << 20), Backend::echo());
    let gateway = setup(backend.address(), &[], &healthy)
        .setting("memory-limit: 8g")
        .start();
    let part = |part: &str| {
        sample(
            &gateway,
            &format!(r#"portcullis_memory_used_bytes{{part="{part}"}}"#),
        )
    };
    let mut clients: Vec<_> = (0..60).map(|_| gateway.client()).collect();
    clients
        .iter_mut()
        .for_each(|client| client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n"));
    eventually("full sockets", || part("sockets") > 100 << 20);
    gateway.hand_over();
    eventually("the new generation to count them", || {
        part("other_processes") > 100 << 20
    });
    drop(clients);
    eventually("the old generation to end", || {
        part("other_processes") < 50 << 20
    });
}

#[test]
fn no_process_gets_transparent_huge_pages() {
    let gateway = Setup::new().start();

    for process in gateway.processes() {
        let path = format!("/proc/{}/status", process.as_raw_nonzero());
        let status = fs::read_to_string(path).unwrap();
        assert!(status.contains("THP_enabled:\t0"), "{status}");
    }
}

#[test]
fn encoders_have_a_total_without_a_memory_limit() {
    let (backend, healthy) = (pages(300_000), Backend::echo());
    let gateway = setup(backend.address(), &[], &healthy)
        .setting("enable-brotli: true")
        .setting("brotli-level: 1")
        .start();
    let clients: Vec<_> = (0..2)
        .map(|_| streams(&gateway, &[("accept-encoding", "br")], END_STREAM))
        .collect();
    eventually("responses without compression", || {
        shed(&gateway, "compression_skipped") > 0
    });
    drop(clients);
    eventually("the requests to end", || {
        gateway.metric("portcullis_requests_in_flight") == 0.0
    });
    let response = gateway
        .client()
        .ask("GET / HTTP/1.1\r\nHost: a.example\r\nAccept-Encoding: br\r\n\r\n");
    assert_eq!(response.field("content-encoding"), Some("br"));
}

/// The traffic is long polls, and a page's assets for several browsers at once.
#[test]
#[ignore = "requires 8,192 open files: cargo xtask test it"]
fn busy_ordinary_traffic_sheds_nothing() {
    open_files::require(8192);
    let (backend, polled) = (pages(30_000), hung());
    let ingress = Ingress::new("polls", "a.example").path("Prefix", "/poll", "polls");
    let gateway = setup(backend.address(), &[], &backend)
        .service("polls", &[polled.local_addr().unwrap()])
        .ingress(&ingress.annotation("proxy-connect-timeout", "600"))
        .setting("memory-limit: 320m")
        .setting("use-gzip: true")
        .start();
    let poll = |_| {
        let mut client = gateway.frames();
        assert!((0..STREAMS).all(|number| client.get(2 * number + 1, "a.example", "/poll")));
        client
    };
    let _polls: Vec<_> = (0..10).map(poll).collect();
    std::thread::scope(|scope| {
        for _ in 0..60 {
            scope.spawn(|| {
                let mut client = gateway.tls_client("a.example");
                for _ in 0..5 {
                    let response = client
                        .ask("GET / HTTP/1.1\r\nHost: a.example\r\nAccept-Encoding: gzip\r\n\r\n");
                    assert_eq!(
                        (response.status, response.field("content-encoding")),
                        (200, Some("gzip"))
                    );
                }
            });
        }
    });
    assert_eq!(gateway.metric("portcullis_load_shed_total"), 0.0);
    assert!(!gateway.log().contains("memory is scarce"));
}

#[test]
fn a_configuration_that_fills_the_limit_costs_no_request() {
    let healthy = Backend::echo();
    let paths = (0..20_000).fold(Ingress::new("large", "large.example"), |ingress, number| {
        ingress.path("Prefix", &format!("/{number}"), "healthy")
    });
    let gateway = setup(healthy.address(), &[], &healthy)
        .ingress(&paths)
        .setting("memory-limit: 64m")
        .start();
    eventually("pressure", || gateway.log().contains("may be closed"));
    let mut clients: Vec<_> = (0..40).map(|_| gateway.client()).collect();
    for _ in 0..5 {
        clients
            .iter_mut()
            .for_each(|client| client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n"));
        assert!(
            clients
                .iter_mut()
                .all(|client| client.response().status == 200)
        );
    }
    assert_eq!(gateway.metric("portcullis_load_shed_total"), 0.0);
}
