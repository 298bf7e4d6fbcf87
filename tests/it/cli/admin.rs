//! `portcullis certs` and `portcullis status` with a running admin port.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::Output;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use portcullis_admin::monitor::Monitor;
use portcullis_admin::monitor::configuration::Configuration;
use portcullis_admin::view::{PendingRestart, View};
use portcullis_admin::{AdminState, serve};
use portcullis_base::clock::now;
use portcullis_compile::Compiled;
use portcullis_settings::Settings;
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_telemetry::histogram::{APPLY_BOUNDS, Histogram};
use portcullis_tls::tickets::Tickets;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::fixtures::launcher::portcullis;

/// Serves the admin port in a separate thread.
fn start() -> SocketAddr {
    let settings = Arc::new(Settings::default());
    let tickets = Tickets::new(Duration::from_secs(60)).unwrap();
    let snapshot = Compiled::empty(&settings, &tickets, now())
        .unwrap()
        .snapshot;
    let pending = vec![PendingRestart {
        key: "http-port".into(),
        reason: "listeners are opened before workers start".into(),
    }];
    let view = View {
        ready: true,
        pending_restart: pending,
        ..View::default()
    };

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (_sender, view) = watch::channel(Arc::new(view));
        let shared = SharedSnapshot::new(Arc::new(snapshot));
        let workers = vec![Arc::default()];
        let applied = Arc::new(Histogram::new(&APPLY_BOUNDS));
        let monitor = Monitor::new(Configuration::at_startup(shared.load()), workers.clone());
        let state = Arc::new(AdminState {
            shared,
            workers,
            access_logs: None,
            applied,
            registry: None,
            monitor,
            view,
        });
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let (_stop, stopped) = tokio::sync::watch::channel(false);
        runtime.block_on(async { serve(vec![listener], state, stopped).unwrap().await });
    });
    address
}

fn output_of(arguments: &[&str]) -> Output {
    portcullis().args(arguments).output().unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

fn answer(arguments: &[&str]) -> String {
    let output = output_of(arguments);
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).to_owned()
}

#[test]
fn prints_certificates_as_table_and_json() {
    let admin = start().to_string();
    let table = answer(&["certs", "--admin", &admin]);
    let rows: Vec<_> = table.lines().collect();
    assert_eq!(rows.len(), 2, "{table}");
    assert!(rows[0].starts_with("NAMES"), "{table}");
    assert!(rows[1].starts_with("ingress.local  (generated)"), "{table}");
    assert!(
        rows[1].contains("(364d)  no_responder  (all other names)"),
        "{table}"
    );
    assert!(!table.contains('\x1b'), "no colors without a terminal");

    let json: Value =
        serde_json::from_str(&answer(&["certs", "--admin", &admin, "--output=json"])).unwrap();
    assert_eq!(json["certificates"][0]["names"], json!(["ingress.local"]));
}

#[test]
fn prints_the_status_as_table_and_json() {
    let port = start().port();
    // A host name is resolved before it is used in the Host header.
    let table = answer(&["status", "--admin", &format!("http://localhost:{port}/")]);
    assert!(table.contains("ready         yes\n"), "{table}");
    assert!(
        table.contains("http-port        listeners are opened before workers start\n"),
        "{table}"
    );

    let json = answer(&[
        "status",
        "--admin",
        &format!("127.0.0.1:{port}"),
        "--output",
        "json",
    ]);
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(
        (&json["ready"], &json["generation"]),
        (&json!(true), &json!(0))
    );
}

#[test]
fn explains_a_refused_connection() {
    let [address] = portcullis_testing::ports::free_addresses().map(|address| address.to_string());
    for command in ["certs", "status"] {
        let output = output_of(&[command, "--admin", &address]);
        assert_eq!((output.status.code(), text(&output.stdout)), (Some(1), ""));
        let error = text(&output.stderr);
        assert!(
            error.contains(&format!("cannot connect to the admin port at {address}: ")),
            "{error}"
        );
        assert!(
            error.contains("Start a gateway with portcullis serve, proxy or demo"),
            "{error}"
        );
    }
}

#[test]
fn explains_an_unexpected_response() {
    for reply in [
        "HTTP/1.1 404 Not Found\r\nContent-Length: 5\r\n\r\nn\x1b[2J",
        "SSH-2.0-x\r\n",
        "",
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let _ = stream.read(&mut [0; 1024]);
            let _ = stream.write_all(reply.as_bytes());
        });
        let output = output_of(&["status", "--admin", &address]);
        assert_eq!(output.status.code(), Some(1));
        let error = text(&output.stderr);
        assert!(error.contains("unexpected response from"), "{error}");
        assert!(!error.contains('\x1b'), "{error:?}");
    }
}
