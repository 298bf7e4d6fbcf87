//! Connections to the admin ports and the CSR service across a restart and a shutdown. The webhook
//! requires a cluster.

use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use portcullis_testing::client::Client;
use portcullis_testing::frames::{FrameClient, GOAWAY, HEADERS, PREFACE, SETTINGS};
use portcullis_testing::process::Process;
use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually, ports};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;

/// Returns clients that are newly connected, idle after a response, or in the middle of a request
/// head, each with the rest of `request`.
fn probes(address: SocketAddr, request: &str) -> [(Client, &str); 4] {
    [(false, 0), (false, 10), (true, 0), (true, 10)].map(|(is_reused, sent)| {
        let mut client = Client::plain(address);
        if is_reused {
            assert_eq!(client.ask(request).status, 200);
        }
        client.send(&request[..sent]);
        (client, &request[sent..])
    })
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")
}

#[test]
fn probes_succeed_across_a_restart_despite_silent_clients() {
    let gateway = Setup::new().start();
    let mut silent = Client::plain(gateway.admin);
    let requests = ["/healthz", "/readyz"].map(get);
    let probes = requests
        .each_ref()
        .map(|request| probes(gateway.admin, request));
    gateway.hang_up();
    // A generation logs the drain before its admin port starts draining, and reports its
    // connections after that.
    eventually("the drain", || {
        gateway.api("status")["generations"][0]["connections"].is_number()
    });
    for (mut client, rest) in probes.into_iter().flatten() {
        let response = client.ask(rest);
        assert_eq!(
            (response.status, response.fields.get("connection")),
            (200, Some("close"))
        );
    }
    silent.assert_closed();
    eventually("the exit of the old generation", || {
        gateway.log().contains("drained")
    });
}

#[test]
fn probes_are_answered_after_sigterm() {
    let mut gateway = Setup::new().start();
    let request = get("/readyz");
    let probes = probes(gateway.admin, &request);
    gateway.terminate();
    eventually("the drain", || TcpStream::connect(gateway.admin).is_err());
    for (mut client, rest) in probes {
        let response = client.ask(rest);
        assert_eq!(
            (response.status, response.text().as_str()),
            (503, "draining\n")
        );
    }
    assert!(gateway.wait().success());
}

/// Clients of the CSR service: one before its handshake, and one that is idle after a call.
struct Callers {
    before_handshake: TcpStream,
    idle: FrameClient,
}

impl Callers {
    fn connect(address: SocketAddr) -> Self {
        let before_handshake = TcpStream::connect(address).unwrap();
        let mut idle = FrameClient::connect(address, "localhost", &[]);
        idle.get(1, "localhost", "/none");
        assert!(idle.find(|frame| frame.kind == HEADERS).is_some());
        Self {
            before_handshake,
            idle,
        }
    }

    fn assert_answered(self) {
        let wire = Wire::client(self.before_handshake, Some("localhost"), &["h2"]).unwrap();
        let mut late = FrameClient { wire, polite: true };
        late.wire.send(PREFACE).unwrap();
        late.send(SETTINGS, 0, 0, []);
        late.find(|frame| frame.kind == SETTINGS).unwrap();
        for (mut client, stream) in [(self.idle, 3), (late, 1)] {
            client.get(stream, "localhost", "/none");
            let kinds: Vec<_> = std::iter::from_fn(|| client.read())
                .map(|frame| frame.kind)
                .collect();
            assert!(
                kinds.contains(&HEADERS) && kinds.contains(&GOAWAY),
                "{kinds:?}"
            );
        }
    }
}

fn ca(state: &TempDir) -> Command {
    let mut command = portcullis();
    command
        .args(["ca", "--state-dir"])
        .arg(state.path())
        .stdout(Stdio::null());
    command
}

#[test]
fn gateway_ca_answers_calls_during_a_drain() {
    for signal in [Gateway::hang_up, Gateway::terminate] {
        let (state, [address]) = (TempDir::new().unwrap(), ports::free_addresses());
        assert!(ca(&state).arg("init").status().unwrap().success());
        let setup = Setup::new()
            .setting("ca: true")
            .setting(&format!("ca-port: {}", address.port()));
        let gateway = setup
            .setting(&format!("state-dir: {}", state.path().display()))
            .start();
        let callers = Callers::connect(address);
        signal(&gateway);
        eventually("the drain", || {
            gateway.log().contains("draining connections")
        });
        callers.assert_answered();
    }
}

#[test]
fn ca_serve_answers_on_both_ports_after_sigterm() {
    let (state, [grpc, admin]) = (TempDir::new().unwrap(), ports::free_addresses());
    assert!(ca(&state).arg("init").status().unwrap().success());
    let arguments = [
        "serve".into(),
        format!("--grpc-address={grpc}"),
        format!("--admin-address={admin}"),
    ];
    let mut service = Process::spawn_with_log(ca(&state).args(arguments));
    eventually("the admin port", || TcpStream::connect(admin).is_ok());
    let request = get("/healthz");
    let (callers, probes) = (Callers::connect(grpc), probes(admin, &request));
    service.signal(Signal::TERM);
    eventually("the drain", || TcpStream::connect(admin).is_err());
    for (mut client, rest) in probes {
        assert_eq!(client.ask(rest).status, 200);
    }
    callers.assert_answered();
    assert!(service.wait().success());
}
