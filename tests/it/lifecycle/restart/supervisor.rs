//! The supervisor as a long-lived service: its own upgrade, stray signals, its limits and what it
//! reports to systemd.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;

use portcullis_testing::{TEST_TIMEOUT, eventually, ports};
use rustix::process::Signal;
use tokio::runtime::{Builder, Runtime};

use super::gateway::{Gateway, HOST, Plan, kill};
use super::load::{Clients, Load, during};
use super::{answered, backend};
use crate::fixtures::launcher::PROGRAM;
use crate::protocols::http3::client::Http3;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Starts the program from a shell that runs `preparation` first.
fn command_after(preparation: &str, plan: &Plan) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{preparation}; exec \"$@\""), "sh", PROGRAM]);
    plan.launcher.command(shell)
}

fn runs_the_program_on_disk(gateway: &Gateway) -> bool {
    let supervisor = &gateway.api("status")["supervisor"];
    let program = fs::read_link(format!("/proc/{supervisor}/exe")).unwrap();
    // The name of a replaced file ends with " (deleted)".
    program.ends_with("portcullis")
}

fn upgrade(gateway: &Gateway) {
    switch_to(gateway, PROGRAM);
}

/// Restarts gracefully with `program`, and waits until the supervisor runs it too.
pub fn switch_to(gateway: &Gateway, program: &str) {
    gateway.replace_program(program);
    assert!(!runs_the_program_on_disk(gateway));

    gateway.hang_up();
    eventually("the supervisor runs the new program", || {
        runs_the_program_on_disk(gateway)
    });
}

pub fn status_over_http3(gateway: &Gateway) -> u16 {
    runtime().block_on(async {
        Http3::connect(gateway.https, HOST)
            .await
            .get(HOST, "/")
            .await
            .status
    })
}

#[test]
fn upgrades_replace_the_supervisor_and_lose_no_request() {
    let gateway = Plan::new(backend::start()).with_program().start();

    // A WebSocket would keep the old generation, for which the supervisor waits.
    let load = Load {
        new_connections: 2,
        keep_alive: 2,
        http2: 1,
        ..Load::default()
    };
    let root = gateway.root.clone();

    let (tally, gateway) = during(gateway.https, &root, load, move || {
        upgrade(&gateway);
        upgrade(&gateway);
        gateway
    });

    tally.assert_nothing_lost();
    assert_eq!(gateway.serving(), 3);
    assert_eq!(gateway.stop(), Some(0));
}

#[test]
fn upgraded_supervisor_restores_state_after_a_crash() {
    // Their sockets do not fit into one message.
    let plan = Plan::new(backend::start())
        .with("workers", "40")
        .with("use-http3", "true");
    let gateway = plan.with_program().start();
    let runtime = runtime();
    let clients = Clients::new(gateway.https, &gateway.root);
    assert!(!runtime.block_on(clients.resumes()).unwrap());

    upgrade(&gateway);
    eventually("it has resumed", || {
        gateway
            .log()
            .contains("the supervisor runs the new program")
    });
    gateway.set("workers: many");
    gateway.until("the file is rejected", |status| {
        status["changes"]["rejected"] == 1
    });
    kill(gateway.serving_pid(), Signal::KILL);

    assert_eq!(gateway.until_after(2), 3);
    assert!(
        runtime.block_on(clients.resumes()).unwrap(),
        "the ticket keys are lost"
    );
    assert_eq!(status_over_http3(&gateway), 200);
}

#[test]
fn upgraded_supervisor_releases_an_unused_port() {
    let [redirects] = ports::free_addresses();
    let plan = Plan::new(backend::start()).with("redirect-port", &redirects.port().to_string());
    let gateway = plan.with_program().start();

    upgrade(&gateway);
    assert!(TcpListener::bind(redirects).is_err());

    gateway.folder.edit_settings(&["redirect-port"], "");
    eventually("the port is free", || TcpListener::bind(redirects).is_ok());
}

#[test]
fn nginx_script_signals_stop_no_process() {
    let gateway = Plan::new(backend::start()).start();
    let generation = gateway.serving_pid();

    for signal in [Signal::USR1, Signal::USR2] {
        kill(generation, signal);
        gateway.process.signal(signal);
    }
    eventually("both are handled", || {
        gateway.log().matches("are ignored").count() == 2
    });

    answered(&gateway);
    assert_eq!(gateway.serving_pid(), generation);
}

#[test]
fn a_low_soft_limit_of_files_does_not_limit_the_sockets() {
    let plan = Plan::new(backend::start())
        .with("workers", "16")
        .with("use-http3", "true");
    let command = command_after("ulimit -S -n 64", &plan);
    let gateway = plan.start_as(command);

    gateway.hang_up();
    gateway.until_after(1);

    assert_eq!(status_over_http3(&gateway), 200);
}

#[test]
fn systemd_datagram_socket_is_reported_but_not_fatal() {
    let plan = Plan::new(backend::start());
    let mut command = command_after(
        "exec 3<&0 </dev/null; export LISTEN_PID=$$ LISTEN_FDS=1",
        &plan,
    );
    command.stdin(OwnedFd::from(UdpSocket::bind("127.0.0.1:0").unwrap()));

    let gateway = plan.start_as(command);

    answered(&gateway);
    eventually("the warning", || {
        gateway.log().contains("remove ListenDatagram=")
    });
}

#[test]
fn systemd_reload_ends_even_if_the_new_program_fails() {
    let plan = Plan::new(backend::start()).with_program();
    // Some container managers pass an abstract socket.
    let name = plan.launcher.folder.path("notify").display().to_string();
    let address = SocketAddr::from_abstract_name(&name).unwrap();
    let systemd = UnixDatagram::bind_addr(&address).unwrap();
    systemd.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let next_state = || {
        let mut buffer = [0; 200];
        let length = systemd.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length])
            .lines()
            .next()
            .unwrap()
            .to_owned()
    };
    let mut command = plan.command();
    command.env("NOTIFY_SOCKET", format!("@{name}"));
    let gateway = plan.start_as(command);
    assert_eq!(next_state(), "READY=1");

    // The first one exits at once, and the second is not a program.
    for broken in ["/bin/false", "Cargo.toml"] {
        gateway.replace_program(broken);
        gateway.hang_up();
        assert_eq!(
            [next_state(), next_state()],
            ["RELOADING=1", "READY=1"],
            "{broken}"
        );
    }
}
