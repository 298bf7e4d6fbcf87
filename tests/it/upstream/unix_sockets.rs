//! Backends on Unix sockets.

use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::net::UnixListener;
use std::thread;

use http::Request;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::grpc::{Grpc, message_of};
use tempfile::TempDir;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

struct Socket(TempDir);

impl Socket {
    fn missing() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Relays its connections to a test backend.
    fn listen(&self, backend: SocketAddr) {
        let listener = UnixListener::bind(self.0.path().join("app.sock")).unwrap();
        thread::spawn(move || {
            for mut unix in listener.incoming().flatten() {
                let Ok(mut tcp) = TcpStream::connect(backend) else {
                    return;
                };
                let (mut from_unix, mut to_tcp) =
                    (unix.try_clone().unwrap(), tcp.try_clone().unwrap());
                thread::spawn(move || {
                    copy(&mut from_unix, &mut to_tcp).and(to_tcp.shutdown(Shutdown::Write))
                });
                thread::spawn(move || {
                    copy(&mut tcp, &mut unix).and(unix.shutdown(Shutdown::Write))
                });
            }
        });
    }

    fn before(backend: SocketAddr) -> Self {
        let socket = Self::missing();
        socket.listen(backend);
        socket
    }

    fn name(&self) -> String {
        format!("unix:{}/app.sock", self.0.path().display())
    }

    /// Starts a gateway. `annotations` are set on the Service.
    fn gateway(&self, protocol: &str, annotations: &str) -> Gateway {
        let service = format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: web, annotations: {{{annotations}}}}}, \
             spec: {{type: ExternalName, externalName: '{}'}}}}",
            self.name()
        );
        let ingress = Ingress::new("a", "a.example")
            .path("Prefix", "/", "web")
            .tls("a-tls");
        let ingress = ingress
            .annotation("ssl-redirect", "false")
            .annotation("backend-protocol", protocol);
        let pair = Authority::new("test").leaf(&["a.example"]).issue();
        Setup::new()
            .manifest(service)
            .secret("a-tls", &pair)
            .ingress(&ingress)
            .start()
    }
}

#[test]
fn forwards_http_on_one_connection_and_names_the_path() {
    let backend = Backend::echo();
    let socket = Socket::before(backend.address());
    let gateway = socket.gateway("HTTP", "");
    let body = "a".repeat(900_000);
    let upload = format!(
        "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    assert_eq!(gateway.client().get("a.example", "/").status, 200);
    assert_eq!(gateway.client().ask(upload).status, 200);
    assert_eq!(
        (backend.connections(), backend.requests()[1].body.len()),
        (1, body.len())
    );
    let is_logged = |line: &str| line.contains("POST") && line.contains(&socket.name());
    eventually("the access log", || gateway.log().lines().any(is_logged));
    let explained = gateway.admin("/api/v1/explain?url=http://a.example/");
    assert!(explained.contains(&socket.name()), "{explained}");
}

#[tokio::test]
async fn forwards_grpc() {
    let backend = Grpc::plain();
    let socket = Socket::before(backend.address());
    let gateway = socket.gateway("GRPC", "");
    let request = Request::post("https://a.example/echo.Echo/Unary")
        .header("content-type", "application/grpc");
    let mut client = gateway.http2("a.example").await;
    let answer = client
        .ask(request.body(()).unwrap(), message_of(b"hello"), None)
        .await
        .unwrap();
    assert_eq!(answer.trailers.get("grpc-status"), Some("0"));
    assert_eq!(answer.body, message_of(b"hello").to_vec());
}

#[test]
fn relays_a_websocket() {
    let backend = Backend::on_request(|_, wire| {
        wire.send(
            "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
        )
        .unwrap();
        let received = wire.take(4);
        wire.send(received.to_ascii_uppercase()).unwrap();
        After::Close
    });
    let socket = Socket::before(backend.address());
    let gateway = socket.gateway("HTTP", "");
    let mut client = gateway.client();
    let response = client.ask(
        "GET / HTTP/1.1\r\nHost: a.example\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    );
    assert_eq!(response.status, 101);
    client.send("ping");
    assert_eq!(client.wire.take(4), b"PING");
    client.assert_closed();
}

#[test]
fn missing_socket_is_reported_until_it_exists() {
    let (backend, socket) = (Backend::echo(), Socket::missing());
    let checks =
        "portcullis.dev/health-check-path: /healthz, portcullis.dev/health-check-interval: '1'";
    let gateway = socket.gateway("HTTP", checks);
    let response = gateway.client().get("a.example", "/");
    assert_eq!(response.status, 502);
    assert!(
        !response.text().contains("app.sock"),
        "clients do not learn the path"
    );
    eventually("the problem", || {
        gateway.admin("/api/v1/problems").contains(&socket.name())
    });
    socket.listen(backend.address());
    eventually("a check", || {
        backend.lines().iter().any(|line| line.contains("/healthz"))
    });
    eventually("a response", || {
        gateway.client().get("a.example", "/").status == 200
    });
}

#[test]
fn tls_is_refused_instead_of_being_omitted() {
    let backend = Backend::echo();
    let socket = Socket::before(backend.address());
    let gateway = socket.gateway("HTTPS", "");
    assert_eq!(gateway.client().get("a.example", "/").status, 502);
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains(&format!("TLS to {}", socket.name()))
    );
    assert_eq!(backend.connections(), 0);
}

#[test]
fn a_socket_needs_no_port_as_the_default_backend() {
    let backend = Backend::echo();
    let socket = Socket::before(backend.address());
    let gateway = socket.gateway("HTTP", "");
    let ingress = Ingress::new("b", "b.example")
        .path("Prefix", "/", "missing")
        .annotation("default-backend", "web");
    gateway.write("b.yaml", &ingress.yaml());
    eventually("the default backend", || {
        gateway
            .client()
            .ask("GET / HTTP/1.1\r\nHost: b.example\r\n\r\n")
            .status
            == 200
    });
}
