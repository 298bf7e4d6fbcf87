//! Ports with no load balancer in front, and the port for a load balancer that terminates TLS.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::{Mutex, mpsc};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::client::Client;
use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually, ports};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::{Folder, Launcher, portcullis};
use crate::fixtures::manifests::{Ingress, service};
use crate::fixtures::network::Network;

const A: &str = "a.example";

fn connect(address: SocketAddr) -> Client {
    Client {
        wire: Wire::plain(TcpStream::connect(address).unwrap()),
    }
}

/// Returns a backend that answers `/long` when it gets a message, and other paths immediately.
fn gated() -> (Backend, mpsc::Sender<()>) {
    let (open, gate) = mpsc::channel();
    let gate = Mutex::new(gate);
    let backend = Backend::on_request(move |request, wire| {
        if request.target == "/long" {
            let _ = gate.lock().unwrap().recv();
        }
        let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone");
        After::KeepAlive
    });
    (backend, open)
}

fn start_long_request(gateway: &Gateway, backend: &Backend) -> Client {
    let mut client = gateway.client();
    client.send(format!("GET /long HTTP/1.1\r\nHost: {A}\r\n\r\n"));
    eventually("the request", || backend.requests().len() == 1);
    client
}

#[test]
fn stopping_gateway_serves_and_updates_until_requests_end() {
    let (backend, open) = gated();
    let mut gateway = Gateway::with(&backend, &["accept-while-draining: true", "workers: 2"]);
    let mut long = start_long_request(&gateway, &backend);
    gateway.terminate();
    let status = gateway.until("the drain", |status| status["draining"] == true);
    // Without the long request, the ports would close after 3.5 s.
    eventually("requests for a while", || {
        assert_eq!(gateway.client().get(A, "/").status, 200);
        gateway.api("status")["uptime_seconds"].as_u64()
            > status["uptime_seconds"].as_u64().map(|it| it + 5)
    });
    gateway.write(
        "b.yaml",
        &Ingress::new("b", "b.example")
            .path("Prefix", "/", "web")
            .yaml(),
    );
    eventually("the new host", || {
        gateway.client().get("b.example", "/").status == 200
    });

    open.send(()).unwrap();
    assert_eq!(long.response().text(), "done");
    assert_eq!(gateway.wait().code(), Some(0));
}

#[test]
fn the_timeout_also_ends_a_gateway_that_still_accepts() {
    let (backend, _closed) = gated();
    let mut gateway = Gateway::with(
        &backend,
        &["accept-while-draining: true", "worker-shutdown-timeout: 4s"],
    );
    let _long = start_long_request(&gateway, &backend);
    gateway.terminate();
    assert_eq!(gateway.wait().code(), Some(0));
    assert!(gateway.log().contains("reason=shutdown_timeout"));
}

#[test]
fn two_gateways_share_ports_only_if_they_are_set_to() {
    let (backend, ports) = (Backend::echo(), ports::free_addresses());
    let start = |pod: &str, settings: &str| {
        let launcher = Launcher {
            ports,
            ..Launcher::new(Folder::new(settings))
        };
        let ingress = Ingress::new("a", A).path("Prefix", "/", "web").yaml();
        launcher.folder.write(
            "manifests/a.yaml",
            &(service("web", &[backend.address()]) + &ingress),
        );
        let mut command = launcher.command(portcullis());
        command
            .args(["--bind-address", "127.0.0.1"])
            .envs([("POD_NAME", pod), ("POD_NAMESPACE", "edge")]);
        launcher.spawn(command)
    };
    let is_ready = |pod: &str| {
        let mut probe: Command = portcullis();
        probe
            .args(["status", "--ready"])
            .env("PORTCULLIS_ADMIN_PORT", ports[2].port().to_string());
        probe
            .envs([("POD_NAME", pod), ("POD_NAMESPACE", "edge")])
            .output()
            .unwrap()
            .status
            .success()
    };
    let mut old = start("old", "share-ports: true");
    eventually("the old pod", || is_ready("old"));
    assert!(!is_ready("new"));
    assert_eq!(start("other", "workers: 1").wait().code(), Some(1));

    let new = start("new", "share-ports: true");
    eventually("the new pod", || is_ready("new"));
    old.terminate();
    assert_eq!(old.wait().code(), Some(0));
    assert_eq!(new.client().get(A, "/").status, 200);
    assert!(!is_ready("old"));
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn other_machines_get_only_probes_and_metrics() {
    let network = Network::new(&["gateway", "other"]);
    let setup = Setup::new()
        .setting("admin-bind-address: '::'")
        .setting("admin-local-only: true");
    let gateway = network.on("gateway", || setup.start());
    let address = SocketAddr::from(([10, 77, 0, 1], gateway.admin.port()));
    let statuses = |machine| {
        let paths = ["/healthz", "/readyz", "/metrics", "/", "/api/v1/hosts"];
        network.on(machine, || {
            paths.map(|path| connect(address).get("localhost", path).status)
        })
    };
    assert_eq!(
        [statuses("gateway"), statuses("other")],
        [[200; 5], [200, 200, 200, 403, 403]]
    );
    network.on("gateway", || gateway.apply("admin-hosts: admin.example"));
    assert_eq!(statuses("other"), [200; 5]);
}

#[test]
fn the_redirect_port_reaches_no_backend() {
    let (backend, [address]) = (Backend::echo(), ports::free_addresses());
    let port = address.port();
    let snippet = format!(
        "http-snippet: 'server {{ listen {port}; return 301 https://$host$request_uri; }}'"
    );
    for (setting, status) in [(format!("redirect-port: {port}"), 308), (snippet, 301)] {
        let mut gateway = Gateway::with(&backend, &[&setting]);
        for host in [A, "unknown.example"] {
            let request =
                format!("GET /a?b HTTP/1.1\r\nHost: {host}:80\r\nX-Forwarded-Proto: https\r\n\r\n");
            let response = connect(address).ask(request);
            let location = format!("https://{host}/a?b");
            assert_eq!(
                (response.status, response.field("location")),
                (status, Some(&*location))
            );
        }
        assert!(!gateway.reasons().contains(&"UnsupportedSetting".to_owned()));
        let explained = gateway
            .api(&format!("explain?url=http://{A}:{port}/"))
            .to_string();
        assert!(
            explained.contains(&status.to_string()) && explained.contains("https://"),
            "{explained}"
        );
        gateway.terminate();
        gateway.wait();
    }
    assert!(backend.requests().is_empty());
}
