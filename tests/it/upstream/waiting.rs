//! Requests that wait for a backend that restarts.

use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::frames::FrameClient;
use portcullis_testing::grpc::{Grpc, message_of};
use portcullis_testing::http2::{post, receive};
use portcullis_testing::{eventually, open_files};
use serde_json::json;
use socket2::{SockAddr, Socket, Type};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::fixtures::network::Network;
use crate::properties::objects::{Namespace, backend_ref, gateway_class, listeners, yaml};

/// A wait that is longer than any test, so that it never ends by itself.
const LONG: (&str, &str) = ("wait-for-backend", "600");
const GRPC: (&str, &str) = ("backend-protocol", "GRPC");
const GET: &str = "GET / HTTP/1.1\r\nHost: a.example\r\n\r\n";
const ATTEMPTS: &str = "nginx_ingress_controller_connect_duration_seconds_count";
const STREAMS: u32 = 100;

/// One run of a server, which relays the connections at an address to a test backend. Dropping it
/// closes the listener and all connections, as a process exit does.
pub struct Server {
    listener: Arc<Socket>,
    accepting: Option<JoinHandle<()>>,
}

impl Server {
    pub fn start(address: impl Into<SockAddr>, backend: SocketAddr) -> Self {
        let address = address.into();
        let listener = Arc::new(Socket::new(address.domain(), Type::STREAM, None).unwrap());
        listener.set_reuse_address(true).unwrap();
        listener.bind(&address).unwrap();
        listener.listen(128).unwrap();

        let shared = listener.clone();
        let accepting = thread::spawn(move || {
            let mut open = Vec::new();
            while let Ok((front, _)) = shared.accept() {
                let front = Arc::new(front);
                let back = Arc::new(Socket::from(TcpStream::connect(backend).unwrap()));
                relay(front.clone(), back.clone());
                relay(back.clone(), front.clone());
                open.extend([front, back]);
            }
            for socket in open {
                let _ = socket.shutdown(Shutdown::Both);
            }
        });
        Self {
            listener,
            accepting: Some(accepting),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.listener.shutdown(Shutdown::Both).unwrap();
        self.accepting.take().unwrap().join().unwrap();
    }
}

fn relay(from: Arc<Socket>, to: Arc<Socket>) {
    let _ = to.set_tcp_nodelay(true);
    thread::spawn(move || copy(&mut &*from, &mut &*to).and(to.shutdown(Shutdown::Write)));
}

/// Serves `a.example` from the Service `web` in `web.yaml`, and `other.example` from `other`.
fn setup(web: &str, annotations: &[(&str, &str)], other: &Backend) -> Setup {
    let mut ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("tls")
        .annotation("ssl-redirect", "false");
    for (name, value) in annotations {
        ingress = ingress.own_annotation(name, value);
    }
    Setup::new()
        .secret("tls", &Authority::new("test").leaf(&["a.example"]).issue())
        .named("web.yaml", web)
        .ingress(&ingress)
        .service("other", &[other.address()])
        .ingress(&Ingress::new("other", "other.example").path("Prefix", "/", "other"))
}

fn gateway(endpoints: &[SocketAddr], annotations: &[(&str, &str)], other: &Backend) -> Gateway {
    setup(&service("web", endpoints), annotations, other).start()
}

fn external_name(target: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: web}}, \
         spec: {{type: ExternalName, externalName: '{target}'}}}}"
    )
}

fn upload(path: &str, body: &str) -> String {
    let length = body.len();
    format!("POST {path} HTTP/1.1\r\nHost: a.example\r\nContent-Length: {length}\r\n\r\n{body}")
}

#[track_caller]
fn until_in_flight(gateway: &Gateway, requests: u32) {
    eventually(&format!("{requests} requests in flight"), || {
        gateway.metric("portcullis_requests_in_flight") == f64::from(requests)
    });
}

/// Sends the gateway's only request, and returns once it is waiting.
#[track_caller]
fn waiting(gateway: &Gateway, request: &str) -> Client {
    until_in_flight(gateway, 0);
    let mut client = gateway.client();
    client.send(request);
    until_in_flight(gateway, 1);
    client
}

fn assert_other_host_works(gateway: &Gateway) {
    assert_eq!(gateway.client().get("other.example", "/").status, 200);
}

/// Opens an HTTP/2 connection with `STREAMS` requests.
fn streams(gateway: &Gateway) -> FrameClient {
    let mut client = gateway.frames();
    for number in 0..STREAMS {
        client.get(2 * number + 1, "a.example", "/");
    }
    client
}

/// Returns a backend that echoes bodies, and accepts upgrades.
fn app() -> Backend {
    Backend::on_request(|request, wire| {
        let (response, after) = if request.target == "/socket" {
            let head = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
            (head.to_owned(), After::Close)
        } else {
            let body = String::from_utf8_lossy(&request.body);
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}", body.len());
            (format!("{head}\r\n\r\n{body}"), After::KeepAlive)
        };
        wire.send(response).map_or(After::Close, |()| after)
    })
}

#[test]
fn twenty_restarts_under_mixed_load_fail_no_request() {
    let (app, grpc, other) = (app(), Grpc::plain(), Backend::echo());
    let (http_address, grpc_address) = (refusing_address(), refusing_address());
    let calls = Ingress::new("calls", "a.example")
        .path("Prefix", "/echo.Echo", "calls")
        .own_annotation(GRPC.0, GRPC.1);
    let gateway = setup(&service("web", &[http_address]), &[], &other)
        .setting("wait-for-backend: 10m\nlog-level: warn")
        .service("calls", &[grpc_address])
        .ingress(&calls)
        .workers(2)
        .start();
    let start = || {
        [
            Server::start(http_address, app.address()),
            Server::start(grpc_address, grpc.address()),
        ]
    };

    // The server finishes the requests that cannot be repeated before it exits. GETs just break.
    let unrepeatable = RwLock::new(());
    let get = |_| assert_eq!(gateway.client().ask(GET).status, 200);
    let send_body = |number: usize| {
        let _open = unrepeatable.read().unwrap();
        let body = "a".repeat(if number.is_multiple_of(2) {
            10
        } else {
            100_000
        });
        let response = gateway.client().ask(upload(&format!("/{number}"), &body));
        assert!(response.status == 200 && response.text() == body);
    };
    let upgrade = |_| {
        let _open = unrepeatable.read().unwrap();
        let request = "GET /socket HTTP/1.1\r\nHost: a.example\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
        assert_eq!(gateway.client().ask(request).status, 101);
    };
    let call = |number: usize| {
        let _open = unrepeatable.read().unwrap();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(async {
            let mut request = post("a.example", &format!("/echo.Echo/{number}"));
            let grpc_type = "application/grpc".parse().unwrap();
            request.headers_mut().insert("content-type", grpc_type);
            let mut client = gateway.http2("a.example").await;
            let response = client.ask(request, message_of(b"hi"), None).await.unwrap();
            assert_eq!(response.body, message_of(b"hi"));
        });
    };

    let clients: [&(dyn Fn(usize) + Sync); 4] = [&get, &send_body, &upgrade, &call];
    let finished = clients.map(|_| AtomicUsize::new(0));
    let counts = || {
        finished
            .each_ref()
            .map(|count| count.load(Ordering::SeqCst))
    };
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let mut servers = start();
        let mut threads = Vec::new();
        for (client, finished) in clients.into_iter().zip(&finished) {
            let is_over = &is_over;
            threads.push(scope.spawn(move || {
                while !is_over.load(Ordering::SeqCst) {
                    client(finished.load(Ordering::SeqCst));
                    finished.fetch_add(1, Ordering::SeqCst);
                }
            }));
        }
        let has_failed = || threads.iter().any(|thread| thread.is_finished());

        for _ in 0..20 {
            let exiting = unrepeatable.write().unwrap();
            drop(servers);
            // After this, the closed connections are no longer in transit.
            assert_other_host_works(&gateway);
            drop(exiting);

            eventually("a waiting request of each client", || {
                has_failed() || gateway.metric("portcullis_requests_in_flight") == 4.0
            });
            let before = counts();
            servers = start();
            eventually("responses for each client", || {
                has_failed() || counts().iter().zip(before).all(|(now, old)| *now > old + 1)
            });
        }

        is_over.store(true, Ordering::SeqCst);
        for thread in threads {
            thread.join().unwrap();
        }
    });

    let [_, uploads, upgrades, calls] = counts();
    let received = |start| {
        app.lines()
            .iter()
            .filter(|line| line.starts_with(start))
            .count()
    };
    assert_eq!(received("POST"), uploads);
    assert_eq!(received("GET /socket"), upgrades);
    assert_eq!(grpc.requests().len(), calls);
}

#[test]
fn a_request_gets_the_endpoint_of_a_later_snapshot() {
    let (app, other) = (app(), Backend::echo());
    let gateway = gateway(&[], &[LONG], &other);
    for before in [vec![], vec![refusing_address()]] {
        if !before.is_empty() {
            gateway.until_applied(|| gateway.write("web.yaml", &service("web", &before)));
        }
        let mut client = waiting(&gateway, &upload("/", "order"));
        gateway.write("web.yaml", &service("web", &[app.address()]));
        assert_eq!(client.response().text(), "order");
    }
    assert_eq!(app.lines(), ["POST /"; 2]);
}

#[tokio::test]
async fn a_call_on_a_grpc_route_waits_for_an_endpoint() {
    let grpc = Grpc::plain();
    let shop = Namespace {
        name: "default".into(),
        year: 2024,
    };
    let rules = json!([{"backendRefs": [backend_ref("web")]}]);
    let spec =
        json!({"parentRefs": [{"name": "edge"}], "hostnames": ["a.example"], "rules": rules});
    let mut route = shop.object("GRPCRoute", "calls", "spec", spec);
    route["metadata"]["annotations"] = json!({"portcullis.dev/wait-for-backend": LONG.1});
    let edge = shop.gateway("edge", &listeners(None, "Same"));
    let gateway = Setup::new()
        .secret("tls", &Authority::new("test").leaf(&["a.example"]).issue())
        .manifest(yaml(&[gateway_class(), edge, route]))
        .named("web.yaml", &service("web", &[]))
        .start();

    let mut client = gateway.http2("a.example").await;
    let request = post("a.example", "/a.A/B");
    let (response, mut body) = client.begin(request, false).await.unwrap();
    body.send_data(message_of(b"hi"), true).unwrap();
    // The response to this shows that the gateway has read the call.
    assert_eq!(client.get("other.example", "/").await.unwrap().status, 404);
    until_in_flight(&gateway, 1);

    gateway.write("web.yaml", &service("web", &[grpc.address()]));
    assert_eq!(receive(response).await.unwrap().body, message_of(b"hi"));
}

#[test]
fn request_waits_for_a_missing_or_stale_unix_socket() {
    let (app, other) = (app(), Backend::echo());
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.sock");
    let web = external_name(&format!("unix:{}", path.display()));
    let gateway = setup(&web, &[LONG], &other).start();
    for is_left_behind in [false, true] {
        let mut client = waiting(&gateway, &upload("/", "order"));
        assert_eq!(std::fs::remove_file(&path).is_ok(), is_left_behind);
        let _server = Server::start(SockAddr::unix(&path).unwrap(), app.address());
        assert_eq!(client.response().text(), "order");
    }
}

#[test]
fn request_waits_for_a_server_closing_in_the_handshake() {
    let pair = Authority::new("test").leaf(&["a.example"]).issue();
    let (app, other) = (Backend::secured_echo(&pair), Backend::echo());
    let exiting = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = exiting.local_addr().unwrap();
    let gateway = gateway(&[address], &[LONG, ("backend-protocol", "HTTPS")], &other);

    let mut client = waiting(&gateway, &upload("/", "order"));
    drop(exiting.accept().unwrap());
    let second = exiting.accept().unwrap();
    gateway.until_applied(|| gateway.write("web.yaml", &service("web", &[app.address()])));
    drop((second, exiting));
    assert_eq!(client.response().text(), "order");
}

/// As in Docker, the name does not resolve while the container restarts, and then has another
/// address.
#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn a_request_waits_for_a_name_that_returns() {
    Network::new(&["gateway"]).on("gateway", || {
        // This is the address's last byte, or 0 while the name does not exist.
        let host = Arc::new(AtomicU8::new(0));
        let (dns, current) = (UdpSocket::bind("127.0.0.1:53").unwrap(), host.clone());
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((_, peer)) = dns.recv_from(&mut query) {
                let name_end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap();
                let mut response = query[..name_end + 5].to_vec();
                let host = current.load(Ordering::SeqCst);
                let code = if host == 0 { 0x83 } else { 0x80 };
                response[2..12].copy_from_slice(&[0x81, code, 0, 1, 0, 0, 0, 0, 0, 0]);
                if host != 0 && query[name_end + 2] == 1 {
                    response[7] = 1;
                    response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 127, 0, 0, host]);
                }
                dns.send_to(&response, peer).unwrap();
            }
        });

        let (app, other) = (app(), Backend::echo());
        let gateway = setup(&external_name("app.test."), &[LONG], &other)
            .resolver("nameserver 127.0.0.1\n")
            .start();
        for next in [2, 3] {
            host.store(0, Ordering::SeqCst);
            let mut client = waiting(&gateway, &upload("/", "order"));
            let _server = Server::start(SocketAddr::from(([127, 0, 0, next], 80)), app.address());
            host.store(next, Ordering::SeqCst);
            assert_eq!(client.response().text(), "order");
        }

        // The missing name stays reported after a restart, without another request.
        host.store(0, Ordering::SeqCst);
        let no_wait = [("wait-for-backend", "0")];
        let gateway = setup(&external_name("app.test."), &no_wait, &other)
            .resolver("nameserver 127.0.0.1\n")
            .start();
        let mut client = gateway.client();
        client.send(upload("/", "order"));
        assert_eq!(client.response().status, 502);
        gateway.restart();
        let problems = gateway.api("problems").to_string();
        assert!(problems.contains("NameNotResolved"), "{problems}");
    });
}

#[test]
fn a_request_that_must_not_be_repeated_does_not_wait() {
    let crashing = Backend::answering("", After::Close);
    let usual = gateway(&[crashing.address()], &[LONG], &Backend::echo());
    assert_eq!(usual.client().ask(upload("/", "order")).status, 502);

    let annotations = [LONG, ("proxy-next-upstream", "off")];
    let without_retries = gateway(&[crashing.address()], &annotations, &Backend::echo());
    assert_eq!(without_retries.client().ask(GET).status, 502);
    assert_eq!(crashing.lines(), ["POST /", "GET /"]);
}

/// Returns a backend that acts like a port forwarder that reads each request first. It then closes
/// the connection unless the server `is_up`.
fn forwarder(is_up: &Arc<AtomicBool>) -> Backend {
    let is_up = is_up.clone();
    Backend::on_request(move |_, wire| {
        if is_up.load(Ordering::SeqCst) {
            _ = wire.send("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
        }
        After::Close
    })
}

#[test]
fn idempotent_requests_wait_behind_a_port_forwarder() {
    let is_up = Arc::default();
    let port = forwarder(&is_up);
    let gateway = gateway(&[port.address()], &[LONG], &Backend::echo());

    for request in [GET.to_owned(), upload("/", "order").replace("POST", "PUT")] {
        is_up.store(false, Ordering::SeqCst);
        let before = port.requests().len();
        let mut client = waiting(&gateway, &request);
        eventually("the retry", || port.requests().len() == before + 2);

        // A response to any request shows that the server is back.
        is_up.store(true, Ordering::SeqCst);
        eventually("the held request", || {
            gateway.client().ask(GET).status == 200
                && gateway.metric("portcullis_requests_in_flight") == 0.0
        });
        assert_eq!(client.response().status, 200);
    }
    let requests = port.requests();
    let uploads = requests.iter().filter(|request| request.body == b"order");
    assert_eq!(uploads.count(), 3);
}

/// The forwarder closes before the server's SETTINGS, so the call has not been sent.
#[tokio::test]
async fn a_grpc_call_waits_behind_a_port_forwarder() {
    let (grpc, other) = (Grpc::plain(), Backend::echo());
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let gateway = gateway(&[port.local_addr().unwrap()], &[LONG, GRPC], &other);
    let server = grpc.address();
    thread::spawn(move || {
        let front = port.incoming().nth(6).unwrap().unwrap();
        let [front, back] =
            [front, TcpStream::connect(server).unwrap()].map(|tcp| Arc::new(Socket::from(tcp)));
        relay(front.clone(), back.clone());
        relay(back, front);
    });

    let mut client = gateway.http2("a.example").await;
    let response = client
        .ask(post("a.example", "/a.A/B"), message_of(b"hi"), None)
        .await;
    assert_eq!(response.unwrap().body, message_of(b"hi"));
    assert_eq!(grpc.requests().len(), 1);
}

#[test]
fn a_site_behind_a_forwarder_waits_once_it_has_worked_even_after_a_restart() {
    let is_up = Arc::default();
    let port = forwarder(&is_up);
    let sites = format!(
        "kind: Sites\nsites:\n  a.example: {}\n",
        port.address().port()
    );
    let gateway = Setup::new()
        .setting("state-dir: state")
        .named("sites.yaml", &sites)
        .start();
    let ask = || gateway.tls_client("a.example").ask(GET).status;
    assert_eq!((ask(), port.requests().len()), (502, 2));

    is_up.store(true, Ordering::SeqCst);
    assert_eq!(ask(), 200);
    gateway.restart();

    is_up.store(false, Ordering::SeqCst);
    let mut client = gateway.tls_client("a.example");
    client.send(GET);
    eventually("the retry", || port.requests().len() >= 3 + 2);
    is_up.store(true, Ordering::SeqCst);
    assert_eq!(client.response().status, 200);
}

#[test]
fn a_draining_generation_gives_a_waiting_request_the_new_endpoint() {
    let (app, other) = (app(), Backend::echo());
    for drain in [Gateway::hand_over, Gateway::terminate] {
        let gateway = gateway(&[], &[LONG], &other);
        let mut client = waiting(&gateway, &upload("/", "order"));
        drain(&gateway);
        eventually("the drain", || {
            gateway.log().contains("draining connections")
        });

        gateway.write("web.yaml", &service("web", &[app.address()]));
        assert_eq!(client.response().text(), "order");
    }
    assert_eq!(app.lines(), ["POST /"; 2]);
}

#[test]
fn a_draining_generation_stores_nothing_and_opens_no_port() {
    let (app, other, tcp) = (app(), Backend::echo(), refusing_address());
    let mut gateway = setup(&service("web", &[]), &[LONG], &other)
        .setting("state-dir: state\ntcp-services-configmap: default/tcp")
        .start();
    let folder = gateway.path("state/last-good-manifests");
    let is_stored = |text: &str| {
        let folders = std::fs::read_dir(&folder).into_iter().flatten().flatten();
        let files = folders.flat_map(|entry| {
            std::fs::read_dir(entry.path())
                .into_iter()
                .flatten()
                .flatten()
        });
        let mut contents = files.filter_map(|file| std::fs::read(file.path()).ok());
        contents.any(|content| String::from_utf8_lossy(&content).contains(text))
    };
    eventually("the stored manifests", || is_stored("other.example"));

    let mut clients = [waiting(&gateway, GET), gateway.client()];
    clients[1].send("POST / HTTP/1.1\r\nHost: other.example\r\nContent-Length: 1\r\n\r\n");
    until_in_flight(&gateway, 2);
    gateway.terminate();
    eventually("the drain", || {
        gateway.log().contains("draining connections")
    });

    let ports = format!(
        "---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: tcp}}, data: {{'{}': 'default/web:80'}}}}\n",
        tcp.port()
    );
    gateway.write("web.yaml", &(service("web", &[app.address()]) + &ports));
    assert_eq!(clients[0].response().status, 200);
    assert!(TcpStream::connect(tcp).is_err());

    drop(clients);
    assert_eq!(gateway.wait().code(), Some(0));
    assert!(!is_stored("ConfigMap"));
}

#[test]
fn at_the_end_of_the_wait_the_client_gets_the_usual_error() {
    for (endpoints, status) in [(vec![], 503), (vec![refusing_address()], 502)] {
        let gateway = gateway(&endpoints, &[("wait-for-backend", "1")], &Backend::echo());
        assert_eq!(gateway.client().ask(GET).status, status);
    }
}

#[test]
fn annotation_disables_waiting_and_subrequests_never_wait() {
    let (dead, other) = (refusing_address(), Backend::echo());
    let guarded = Ingress::new("guarded", "guarded.example")
        .path("Prefix", "/", "other")
        .annotation("auth-url", &format!("http://{dead}/"));
    let gateway = setup(
        &service("web", &[dead]),
        &[("wait-for-backend", "0")],
        &other,
    )
    .setting("wait-for-backend: 10m")
    .ingress(&guarded)
    .start();
    assert_eq!(gateway.client().ask(GET).status, 502);
    assert_eq!(gateway.client().get("guarded.example", "/").status, 500);
}

#[test]
fn a_site_waits_only_for_a_target_that_has_just_worked() {
    let (app, address) = (app(), refusing_address());
    let sites = format!("kind: Sites\nsites:\n  a.example: {}\n", address.port());
    let gateway = Setup::new()
        .setting("state-dir: state")
        .named("sites.yaml", &sites)
        .start();
    let ask = || gateway.tls_client("a.example").ask(GET).status;
    let attempts = || gateway.metric(ATTEMPTS);
    let assert_fails_with_one_attempt = || {
        until_in_flight(&gateway, 0);
        let before = attempts();
        assert_eq!(ask(), 502);
        until_in_flight(&gateway, 0);
        // A lookup of `localhost` counts as an attempt too.
        assert!((1.0..=2.0).contains(&(attempts() - before)));
    };
    assert_fails_with_one_attempt();

    let server = Server::start(address, app.address());
    assert_eq!(ask(), 200);
    drop(server);
    until_in_flight(&gateway, 0);
    let mut client = gateway.tls_client("a.example");
    client.send(GET);
    until_in_flight(&gateway, 1);
    let server = Server::start(address, app.address());
    assert_eq!(client.response().status, 200);

    drop(server);
    assert_eq!(ask(), 502);
    assert_fails_with_one_attempt();
}

#[test]
fn client_disconnect_ends_its_wait() {
    let (app, other) = (app(), Backend::echo());
    let gateway = gateway(&[], &[LONG], &other);
    let head = "POST / HTTP/1.1\r\nHost: a.example\r\n";
    for request in [
        GET.to_owned(),
        upload("/", &"a".repeat(30_000)),
        format!("{head}Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n"),
        format!("{head}Content-Length: 1\r\nExpect: 100-continue\r\n\r\n"),
    ] {
        drop(waiting(&gateway, &request));
    }
    until_in_flight(&gateway, 0);

    let client = streams(&gateway);
    until_in_flight(&gateway, STREAMS);
    drop(client);

    let mut client = waiting(&gateway, GET);
    gateway.write("web.yaml", &service("web", &[app.address()]));
    assert_eq!(client.response().status, 200);
    assert_eq!(app.lines(), ["GET /"]);
}

#[test]
fn a_drain_serves_waiting_requests_until_its_timeout() {
    let (app, other, address) = (app(), Backend::echo(), refusing_address());
    let draining = |timeout: &str| {
        let gateway = setup(&service("web", &[address]), &[LONG], &other)
            .setting(&format!("worker-shutdown-timeout: {timeout}"))
            .start();
        let client = waiting(&gateway, GET);
        gateway.terminate();
        eventually("the drain", || TcpStream::connect(gateway.http).is_err());
        (gateway, client)
    };

    let (mut gateway, mut client) = draining("1s");
    assert!(client.next_response().is_none());
    assert_eq!(gateway.wait().code(), Some(0));

    let (mut gateway, mut client) = draining("10m");
    let _server = Server::start(address, app.address());
    assert_eq!(client.response().status, 200);
    drop(client);
    assert_eq!(gateway.wait().code(), Some(0));
}

#[test]
fn requests_beyond_the_backend_share_are_refused_at_once() {
    let other = Backend::echo();
    for endpoints in [vec![], vec![refusing_address()]] {
        let gateway = setup(&service("web", &endpoints), &[LONG], &other)
            .open_files(512)
            .start();
        let mut clients: Vec<_> = (0..6).map(|_| streams(&gateway)).collect();
        eventually("a refusal", || gateway.log().contains("backend_limit"));
        let refusal = clients[5].find(|frame| frame.status().is_some()).unwrap();
        assert_eq!(refusal.status(), Some(503));
        assert_other_host_works(&gateway);
    }
}

#[test]
#[ignore = "requires 16,384 open files: cargo xtask test it"]
fn many_waiting_requests_take_turns_and_spare_other_hosts() {
    open_files::require(16_384);
    let (grpc, other, address) = (Grpc::plain(), Backend::echo(), refusing_address());
    let gateway = setup(&service("web", &[address]), &[LONG, GRPC], &other)
        .setting("log-level: warn")
        .open_files(16_384)
        .start();

    let start = Instant::now();
    let mut clients: Vec<_> = (0..50).map(|_| streams(&gateway)).collect();
    until_in_flight(&gateway, 5000);
    let attempts = || gateway.metric(ATTEMPTS);
    eventually("attempts from the queue", || {
        assert_other_host_works(&gateway);
        attempts() > 5020.0 + other.requests().len() as f64
    });

    // Each request has made one attempt, and the queue 20 per second. A slow machine makes fewer.
    let of_queue = attempts() - 5000.0 - other.requests().len() as f64;
    assert!(
        of_queue <= 20.0 * start.elapsed().as_secs_f64(),
        "{of_queue}"
    );

    let _server = Server::start(address, grpc.address());
    for client in &mut clients {
        for _ in 0..STREAMS {
            let head = client.find(|frame| frame.status().is_some()).unwrap();
            assert_eq!(head.status(), Some(200));
        }
    }
    assert_eq!(grpc.requests().len(), 5000);
}
