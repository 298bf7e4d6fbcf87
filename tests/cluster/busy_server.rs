//! All of a replica's API requests, against an API server that rejects many of them.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use portcullis_testing::process::Process;
use portcullis_testing::{eventually, ports};
use serde_json::json;

use super::backend::Backend;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::secrets::ingress;
use super::status::expect_addresses;

const REJECTION: &str = "HTTP/1.1 429 Too Many Requests\r\nretry-after: 1\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn starts_despite_throttling_and_then_sends_few_requests() {
    let plane = ControlPlane::shared();
    plane.namespace("busy");
    plane.apply(&Backend::start("busy").manifest("busy", "web"));
    plane.apply(&ingress("busy", "web", "busy.example.com", "tls"));
    // Listing these objects takes three pages.
    for number in 0..401 {
        plane.create(&json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": { "namespace": "busy", "name": format!("other-{number}") },
            "spec": { "clusterIP": "None" },
        }));
    }

    let front = ThrottlingProxy::start(plane, "busy", |number, _| number.is_multiple_of(3));
    let flags = ["--publish-status-address=203.0.113.9"];
    let gateway = Gateway::start_in(&front.kubeconfig, "busy", &flags);
    gateway.expect_http("busy.example.com", 308);
    expect_addresses(plane, "busy", "web", "203.0.113.9");

    front.stop_rejecting();
    front.requests_during_renewals(3);
    // The Lease is renewed every 2 s, so the budget is one request for each renewal.
    let requests = front.requests_during_renewals(18);
    assert!(requests.len() < 18, "{requests:#?}");
}

struct Log {
    /// Selects the requests that get 429, by their number and request line.
    rejects: fn(usize, &str) -> bool,
    request_lines: Vec<String>,
}

/// A proxy in front of `kubectl proxy`, where requests are not encrypted.
pub struct ThrottlingProxy {
    pub kubeconfig: PathBuf,
    log: Arc<Mutex<Log>>,
    _kubectl: Process,
}

impl ThrottlingProxy {
    pub fn start(plane: &ControlPlane, name: &str, rejects: fn(usize, &str) -> bool) -> Self {
        let [port] = ports::free();
        let kubectl = Process::spawn_with_log(
            Command::new(plane.path().join("bin/kubectl"))
                .args(["proxy", &format!("--port={port}"), "--kubeconfig"])
                .arg(plane.kubeconfig())
                .stdout(Stdio::null()),
        );
        let connect = move || TcpStream::connect(("127.0.0.1", port));
        eventually("kubectl proxy listens", || connect().is_ok());

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let config = json!({
            "current-context": "busy",
            "contexts": [{ "name": "busy", "context": { "cluster": "busy" } }],
            "clusters": [{ "name": "busy", "cluster": { "server": server } }],
        });
        let kubeconfig = plane.path().join(format!("{name}.kubeconfig"));
        fs::write(&kubeconfig, config.to_string()).unwrap();

        let log = Arc::new(Mutex::new(Log {
            rejects,
            request_lines: Vec::new(),
        }));
        let shared = log.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                let log = shared.clone();
                thread::spawn(move || relay(client?, connect()?, &log));
            }
        });
        Self {
            kubeconfig,
            log,
            _kubectl: kubectl,
        }
    }

    pub fn stop_rejecting(&self) {
        self.log.lock().unwrap().rejects = |_, _| false;
    }

    /// Returns the requests, other than for the Lease, that arrive during its next `count`
    /// renewals.
    fn requests_during_renewals(&self, count: usize) -> Vec<String> {
        let lines = || self.log.lock().unwrap().request_lines.clone();
        let is_renewal = |line: &&String| line.starts_with("PUT") && line.contains("/leases");

        self.log.lock().unwrap().request_lines.clear();
        for renewals in 1..=count {
            eventually("the next renewal", || {
                lines().iter().filter(is_renewal).count() >= renewals
            });
        }

        let mut others = lines();
        others.retain(|line| !line.contains("/leases"));
        others
    }
}

fn relay(mut client: TcpStream, mut server: TcpStream, log: &Mutex<Log>) -> io::Result<()> {
    let mut responses = server.try_clone()?;
    let mut back = client.try_clone()?;
    thread::spawn(move || io::copy(&mut responses, &mut back));

    let mut buffer = [0; 16 * 1024];
    while let read @ 1.. = client.read(&mut buffer)? {
        // The client sends one request at a time, so each head starts a read.
        let text = String::from_utf8_lossy(&buffer[..read]);
        if let Some((line, _)) = text.split_once(" HTTP/1.1\r\n") {
            let mut log = log.lock().unwrap();
            log.request_lines.push(line.to_owned());
            if (log.rejects)(log.request_lines.len(), line) {
                drop(log);
                client.write_all(REJECTION.as_bytes())?;
                io::copy(&mut client, &mut io::sink())?;
                break;
            }
        }
        server.write_all(&buffer[..read])?;
    }
    server.shutdown(Shutdown::Both)
}
