//! A gateway before its first snapshot: closed ports and port conflicts.

use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, OnceLock};

use portcullis_net::listen;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use tempfile::TempDir;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::kubeconfig;

/// An API server without objects, which responds only after it is opened.
struct ApiServer {
    _server: Backend,
    answers: Arc<OnceLock<()>>,
    folder: TempDir,
}

impl ApiServer {
    fn start() -> Self {
        let answers = Arc::new(OnceLock::new());
        let may_answer = answers.clone();
        let server = Backend::on_request(move |_, wire| {
            may_answer.wait();
            let list = r#"{"kind":"List","metadata":{"resourceVersion":"1"},"items":[]}"#;
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", list.len());
            match wire.send(head + list) {
                Ok(()) => After::KeepAlive,
                Err(_) => After::Close,
            }
        });
        let folder = tempfile::tempdir().unwrap();
        fs::write(
            folder.path().join("kubeconfig"),
            kubeconfig(server.address()),
        )
        .unwrap();
        Self {
            _server: server,
            answers,
            folder,
        }
    }

    fn answer(&self) {
        self.answers.set(()).unwrap();
    }

    fn gateway(&self) -> Gateway {
        let file = self.folder.path().join("kubeconfig");
        let setup = Setup::new().workers(2).setting("source: kubernetes");
        let gateway = setup
            .setting(&format!("kubeconfig: {}", file.display()))
            .spawn();
        eventually("the admin port", || {
            TcpStream::connect(gateway.admin).is_ok()
        });
        gateway
    }
}

fn refuses(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[test]
fn refuses_connections_before_the_first_snapshot() {
    let server = ApiServer::start();
    let gateway = server.gateway();
    eventually("the reason", || {
        gateway
            .admin("/readyz")
            .starts_with("waiting for the first list of ")
    });
    assert!(refuses(gateway.http) && refuses(gateway.https));
    server.answer();
    eventually("readiness", || gateway.admin("/readyz").trim() == "ready");
    assert_eq!(gateway.client().get("a.example", "/").status, 404);
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").status,
        404
    );
}

#[test]
fn detects_a_port_conflict_before_the_first_snapshot() {
    let server = ApiServer::start();
    let mut gateway = server.gateway();
    // This acts like another gateway that the same user runs with SO_REUSEPORT.
    let other = listen::bind(gateway.https, 1).unwrap();
    listen::listen_exclusively(&other[0]).unwrap();
    server.answer();
    assert_eq!(gateway.wait().code(), Some(1));
    let expected = format!(
        "cannot listen on {} (https-port): Address already in use",
        gateway.https
    );
    assert!(gateway.log().contains(&expected), "{}", gateway.log());
}
