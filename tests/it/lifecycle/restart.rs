//! Restarts, crashes and signals under load, without losing requests.

mod backend;
mod gateway;
mod http3;
mod load;
mod previous_release;
mod supervisor;

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use portcullis_settings::ChangeClass;
use portcullis_settings::schema::FIELDS;
use portcullis_testing::process::{freeze, has_exited, own_memory};
use portcullis_testing::{TEST_TIMEOUT, eventually, open_files, ports};
use rustix::process::{Signal, kill_process};
use serde_json::Value;

use crate::fixtures::launcher::{PROGRAM, portcullis};
use crate::fixtures::manifests;
use gateway::{Gateway, Plan, in_state, kill, process};
use load::{Clients, Load, during};

/// Each client opens a new connection as soon as it has the response.
const SOME_OF_ALL: Load = Load {
    new_connections: 16,
    keep_alive: 4,
    http2: 2,
    downloads: 4,
    websockets: 6,
};

#[test]
fn ten_restarts_under_load_lose_nothing() {
    let gateway = Plan::new(backend::start()).with_program().start();
    let (address, root) = (gateway.https, gateway.root.clone());
    let (tally, gateway) = during(address, &root, SOME_OF_ALL, move || {
        let mut serving = gateway.serving();
        for workers in ["3", "1", "4", "2"] {
            gateway.set(&format!("workers: {workers}"));
            serving = gateway.until_after(serving);
        }
        // This adds an address and a port, and removes them again.
        gateway.set("bind-address: [127.0.0.1, 127.0.0.2]");
        serving = gateway.until_after(serving);
        let [port] = ports::free();
        gateway.set(&format!("mesh-port: {port}"));
        serving = gateway.until_after(serving);
        TcpStream::connect(("127.0.0.1", port)).expect("the port that was added");
        gateway
            .folder
            .edit_settings(&["mesh-port"], "bind-address: 127.0.0.1");
        serving = gateway.until_after(serving);
        for _ in 0..3 {
            gateway.replace_program(PROGRAM);
            gateway.hang_up();
            serving = gateway.until_after(serving);
        }
        gateway
    });
    tally.assert_nothing_lost();
    assert!(
        tally.requests.get() > 100 && tally.handshakes.get() > 50,
        "{tally:?}"
    );
    assert!(
        tally.downloads.get() >= 4 && tally.echoes.get() > 50,
        "{tally:?}"
    );
    let status = gateway.until("the old ones have drained", |status| {
        status["generations"]
            .as_array()
            .is_some_and(|generations| generations.len() == 1)
    });
    assert_eq!(
        (&status["last_restart_error"], gateway.serving()),
        (&Value::Null, 11)
    );
    let (_, pid) = in_state(&status, "serving")[0];
    let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap();
    assert_eq!(
        program,
        gateway.path("portcullis"),
        "not the program that was replaced"
    );
    assert_eq!(gateway.stop(), Some(0));
}

#[test]
fn a_generation_that_hangs_does_not_block_a_restart() {
    let gateway = Plan::new(backend::start()).start();
    let before = gateway.serving();
    let pid = gateway.serving_pid();
    freeze(process(pid));
    gateway.hang_up();
    assert_eq!(gateway.until_after(before), before + 1);
    kill(pid, Signal::KILL);
}

#[test]
fn dynamic_changes_close_no_connections() {
    assert_dynamic_changes_keep(Load {
        downloads: 10,
        websockets: 40,
        ..Load::default()
    });
}

#[test]
#[ignore = "requires 8,192 open files: cargo xtask test it"]
fn dynamic_changes_close_none_of_250_connections() {
    open_files::require(8192);
    assert_dynamic_changes_keep(Load {
        downloads: 50,
        websockets: 200,
        ..Load::default()
    });
}

fn assert_dynamic_changes_keep(load: Load) {
    let backend = backend::start();
    let gateway = Plan::new(backend).start();
    let (address, root, before) = (gateway.https, gateway.root.clone(), gateway.serving());
    let pid = gateway.serving_pid();
    let (tally, gateway) = during(address, &root, load, move || {
        let mut memory = 0;
        for first in (0..1000).step_by(5) {
            let write = |change| gateway.write_site(backend, &format!("change-{change}"));
            gateway.until_applied(|| (first..first + 5).for_each(write));
            // All buffers are allocated by now.
            if first == 300 {
                memory = own_memory(process(pid));
            }
        }
        let grown = own_memory(process(pid)).saturating_sub(memory);
        assert!(grown < 8 * 1024, "{grown} KiB more after 700 changes");
        gateway
    });
    tally.assert_nothing_lost();
    assert_eq!(
        tally.handshakes.get() - tally.downloads.get(),
        load.websockets as u64,
        "every WebSocket is the first of its client"
    );
    let status = gateway.status().unwrap();
    assert_eq!(in_state(&status, "serving"), [(before, pid)]);
    assert!(status["generation"].as_u64().unwrap() > 20, "{status}");
}

/// Runs clients that must not notice any change.
fn unnoticed(gateway: Gateway, what: impl FnOnce(&Gateway) + Send + 'static) -> Gateway {
    let load = Load {
        new_connections: 2,
        keep_alive: 2,
        http2: 1,
        downloads: 0,
        websockets: 2,
    };
    let (address, root) = (gateway.https, gateway.root.clone());
    let (tally, gateway) = during(address, &root, load, move || {
        what(&gateway);
        gateway
    });
    tally.assert_nothing_lost();
    gateway
}

fn restart_error(status: &Value) -> &str {
    status["last_restart_error"].as_str().unwrap_or_default()
}

#[test]
fn reports_why_a_generation_failed() {
    let gateway = Plan::new(backend::start()).start();
    let before = gateway.serving();
    let gateway = unnoticed(gateway, move |gateway| {
        gateway.set("workers: many");
        let status = gateway.until("the edit is refused", |status| {
            status["settings"]["error"].is_string()
        });
        assert!(
            status["settings"]["error"]
                .as_str()
                .unwrap()
                .contains("workers"),
            "{status}"
        );

        // Another process uses the port on another address of this machine.
        let taken = TcpListener::bind(("127.0.0.9", gateway.https.port())).unwrap();
        gateway.set("workers: 2\nbind-address: [127.0.0.1, 127.0.0.9]");
        let status = gateway.until("the port is in use", |status| {
            restart_error(status).contains("cannot listen")
        });
        assert!(restart_error(&status).contains("127.0.0.9"), "{status}");
        assert_eq!(status["pending_restart"][0]["key"], "bind-address");

        gateway.set("bind-address: 127.0.0.1");
        gateway.until("the edit is reverted", |status| {
            status["last_restart_error"].is_null()
        });
        // The port is released only now, because the supervisor retries the restart.
        drop(taken);

        gateway.apply("restart-timeout: 2s");
        // This API server accepts connections but never responds.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let kubeconfig = gateway.path("kubeconfig");
        fs::write(
            &kubeconfig,
            manifests::kubeconfig(silent.local_addr().unwrap()),
        )
        .unwrap();
        gateway.set(&format!(
            "source: kubernetes\nkubeconfig: {}",
            kubeconfig.display()
        ));
        let status = gateway.until("the restart is abandoned", |status| {
            !restart_error(status).is_empty() && in_state(status, "starting").is_empty()
        });
        assert!(!restart_error(&status).is_empty());
        gateway.folder.edit_settings(&["kubeconfig", "source"], "");
        gateway.until("the edit is reverted", |status| {
            status["last_restart_error"].is_null()
        });
    });
    assert_eq!(gateway.serving(), before, "it was never replaced");
}

#[test]
fn a_broken_executable_is_not_used() {
    let gateway = Plan::new(backend::start()).with_program().start();
    let before = gateway.serving();
    let gateway = unnoticed(gateway, move |gateway| {
        gateway.replace_program("/bin/false");
        gateway.hang_up();
        let status = gateway.until("it has failed", |status| !restart_error(status).is_empty());
        assert!(
            restart_error(&status).contains("exited with code"),
            "{status}"
        );
        fs::write(gateway.path("portcullis"), "no program").unwrap();
        gateway.hang_up();
        gateway.until("it cannot run", |status| {
            restart_error(status).contains("cannot start")
        });
    });
    assert_eq!(gateway.serving(), before);

    // A crashed generation is replaced by the running version, not by the file on disk.
    let pid = gateway.serving_pid();
    kill(pid, Signal::KILL);
    assert!(gateway.until_after(before) > before);
    gateway.replace_program(PROGRAM);
    let admin = gateway.admin.to_string();
    let restart = portcullis().args(["restart", "--admin", &admin]).output();
    let restart = restart.unwrap();
    let printed = String::from_utf8(restart.stdout).unwrap();
    assert!(
        restart.status.success() && printed.ends_with(" is serving.\n"),
        "{printed}{:?}",
        restart.stderr
    );
}

#[test]
fn replaces_killed_generations() {
    let gateway = Plan::new(backend::start()).start();
    let mut serving = gateway.serving();
    for _ in 0..4 {
        let pid = gateway.serving_pid();
        kill(pid, Signal::KILL);
        // The kernel queues the connection for the next generation.
        answered(&gateway);
        serving = gateway.until_after(serving);
    }
    let status = gateway.until("the crash is repaired", |status| {
        restart_error(status).is_empty() && status["last_crash"]["at"].is_string()
    });
    assert!(
        status["last_crash"]["reason"]
            .as_str()
            .unwrap()
            .contains("killed by signal 9"),
        "{status}"
    );
}

#[test]
fn large_settings_survive_a_crash() {
    let gateway = Plan::new(backend::start()).start();
    let networks: Vec<_> = (0..8000)
        .map(|n| format!("10.{}.{}.0/24", n / 256, n % 256))
        .collect();
    gateway.set(&format!("proxy-real-ip-cidr: [{}]", networks.join(", ")));
    let taken = |status: &Value| status["changes"]["dynamic"].as_u64() > Some(0);
    gateway.until("the setting is taken over", taken);
    let serving = gateway.serving();
    kill(gateway.serving_pid(), Signal::KILL);
    let after = gateway.until_after(serving);
    assert!(after > serving);
    assert_eq!(gateway.stop(), Some(0));
}

#[test]
fn kill_during_a_handover_leaves_a_serving_gateway() {
    let gateway = Plan::new(backend::start()).start();
    for (round, workers) in (0..12u64).zip(["3", "2"].into_iter().cycle()) {
        let status = gateway.until("a generation serves", |status| {
            !in_state(status, "serving").is_empty()
        });
        let (serving, old) = in_state(&status, "serving")[0];
        gateway.set(&format!("workers: {workers}"));
        // The delays cover the whole handover. At first the new generation is killed, then the old
        // one.
        sleep(Duration::from_millis(150 + 40 * (round / 2)));
        let status = gateway.until("a generation serves", |status| {
            status["generations"].is_array()
        });
        let new = in_state(&status, "starting")
            .into_iter()
            .chain(in_state(&status, "serving"))
            .max();
        let hit = if round % 2 == 0 {
            new.map_or(old, |(_, pid)| pid)
        } else {
            old
        };
        // The old generation may have exited.
        let _ = kill_process(process(hit), Signal::KILL);
        answered(&gateway);
        gateway.hang_up();
        gateway.until_after(serving);
    }
    assert_eq!(gateway.stop(), Some(0));
}

/// Opens a new connection and expects a response.
fn answered(gateway: &Gateway) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let clients = Clients::new(gateway.https, &gateway.root);
    // A connection accepted by the killed process is lost, but none is refused.
    eventually("a response", || {
        let outcome = runtime
            .block_on(clients.resumes())
            .map_err(|error| format!("{error:#}"));
        outcome.inspect_err(|error| assert!(!error.contains("refused"), "{error}"))
    });
}

#[test]
fn a_generation_exits_without_its_supervisor() {
    let mut gateway = Plan::new(backend::start()).start();
    let pid = gateway.serving_pid();
    gateway.process.stop(Signal::KILL);
    eventually("the exit of the generation", || has_exited(process(pid)));
    for address in [gateway.http, gateway.https, gateway.admin] {
        TcpListener::bind(address).unwrap();
    }
}

#[test]
fn sigterm_drains_connections() {
    for signal in [Signal::TERM, Signal::INT, Signal::QUIT] {
        let gateway = Plan::new(backend::start()).start();
        let (address, root) = (gateway.https, gateway.root.clone());
        let load = Load {
            downloads: 5,
            keep_alive: 2,
            ..Load::default()
        };
        let (tally, code) = during(address, &root, load, move || {
            let mut gateway = gateway;
            gateway.process.stop(signal).code()
        });
        assert_eq!(code, Some(0));
        let refused = |loss: &String| loss.contains("connect");
        let losses = tally.losses.borrow();
        assert!(losses.iter().all(refused), "{losses:#?}");
        assert!(tally.downloads.get() >= 5, "{tally:?}");
        assert!(TcpStream::connect(address).is_err());
    }
}

#[test]
fn tls_sessions_survive_a_restart() {
    let gateway = Plan::new(backend::start()).start();
    let serving = gateway.serving();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let clients = Clients::new(gateway.https, &gateway.root);
    assert!(!runtime.block_on(clients.resumes()).unwrap());
    assert!(runtime.block_on(clients.resumes()).unwrap());
    gateway.hang_up();
    gateway.until_after(serving);
    assert!(
        runtime.block_on(clients.resumes()).unwrap(),
        "the next generation has other ticket keys"
    );
    kill(gateway.serving_pid(), Signal::KILL);
    gateway.until_after(serving + 1);
    assert!(
        runtime.block_on(clients.resumes()).unwrap(),
        "sessions are lost in a crash"
    );
}

/// As process 1 of a container, the supervisor inherits orphaned processes.
#[test]
fn reaps_orphaned_processes() {
    let plan = Plan::new(backend::start());
    let orphan = plan.launcher.folder.path("orphan");
    let mut shell = Command::new("sh");
    shell
        .args([
            "-c",
            "exec 3<&0; cat <&3 & echo $! > \"$0\"; exec \"$@\" 3<&-",
        ])
        .arg(&orphan)
        .arg(PROGRAM);
    let mut command = plan.launcher.command(shell);
    command.stdin(Stdio::piped());
    let gateway = plan.start_as(command);
    let pid = fs::read_to_string(&orphan).unwrap().trim().parse().unwrap();
    kill(pid, Signal::KILL);
    eventually("the zombie is reaped", || {
        fs::read_to_string(format!("/proc/{pid}/stat")).map_or(Ok(()), Err)
    });
    assert_eq!(
        gateway.serving(),
        1,
        "the orphan is not treated as a generation"
    );
    assert_eq!(gateway.stop(), Some(0));
}

#[test]
fn counts_changes_across_generations() {
    let backend = backend::start();
    let gateway = Plan::new(backend).start();
    let serving = gateway.serving();
    let changes = |status: &Value| {
        (
            status["changes"]["dynamic"].as_u64(),
            status["changes"]["restart"].as_u64(),
        )
    };
    assert_eq!(changes(&gateway.status().unwrap()), (Some(0), Some(0)));
    gateway.set("hsts: false");
    gateway.until("a dynamic setting is counted", |status| {
        changes(status) == (Some(1), Some(0))
    });
    gateway.write_site(backend, "another");
    gateway.until("a changed Ingress is counted", |status| {
        changes(status) == (Some(2), Some(0))
    });
    gateway.set("workers: 3");
    gateway.until_after(serving);
    gateway.until("the next generation continues the count", |status| {
        changes(status) == (Some(2), Some(1))
    });
}

/// `portcullis diff` and the gateway must classify each setting in the same way.
#[test]
fn settings_apply_according_to_their_class() {
    let gateway = Plan::new(backend::start())
        .with("restart", "manual")
        .start();
    // These are set by flags or environment variables, which take precedence over the file.
    let fixed = ["manifests", "http-port", "https-port", "admin-port"];
    // The examples for `share-ports` and `use-http3` exclude each other, as do the ones for
    // `secret-access` and `ca`.
    let left_out = ["restart", "share-ports", "secret-access"];
    let fields = || {
        FIELDS
            .iter()
            .filter(|field| !fixed.contains(&field.key) && !left_out.contains(&field.key))
    };
    // The values are quoted YAML strings.
    gateway.set(
        &fields()
            .map(|field| format!("{}: {:?}\n", field.key, field.example))
            .collect::<String>(),
    );
    let mut expected: Vec<_> = fields()
        .filter(|f| f.class != ChangeClass::Dynamic)
        .map(|f| f.key)
        .collect();
    let pending = |status: &Value| -> Vec<String> {
        let pending = status["pending_restart"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        pending
            .iter()
            .map(|change| change["key"].as_str().unwrap().to_owned())
            .collect()
    };
    let status = gateway.until("all are pending", |status| {
        pending(status).len() >= expected.len()
    });
    expected.sort_unstable();
    let mut found = pending(&status);
    found.sort_unstable();
    assert_eq!(found, expected);
    assert_eq!(
        (&status["settings"]["error"], gateway.serving()),
        (&Value::Null, 1),
        "{}",
        gateway.log()
    );
}

#[test]
fn supports_systemd_notification_and_sockets() {
    let plan = Plan::new(backend::start());
    let notify = plan.launcher.folder.path("notify");
    let systemd = UnixDatagram::bind(&notify).unwrap();
    systemd.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let hear = || {
        let mut buffer = [0; 200];
        let length = systemd.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    };
    // The socket has no SO_REUSEPORT, like socket units by default.
    let socket = TcpListener::bind(plan.launcher.ports[1]).unwrap();
    let mut shell = Command::new("sh");
    let script = "exec 3<&0 </dev/null; export LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES=https-port; exec \"$@\"";
    shell.args(["-c", script, "sh"]).arg(PROGRAM);
    let mut command = plan.launcher.command(shell);
    command.env("NOTIFY_SOCKET", &notify);
    command.stdin(Stdio::from(std::os::fd::OwnedFd::from(socket)));

    let mut gateway = plan.start_as(command);
    assert_eq!(hear(), "READY=1\n");
    answered(&gateway);
    let serving = gateway.serving();
    gateway.hang_up();
    gateway.until_after(serving);
    let reloading = hear();
    assert!(
        reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="),
        "{reloading}"
    );
    assert_eq!(hear(), "READY=1\n");
    gateway.terminate();
    assert_eq!(hear(), "STOPPING=1\n");
    assert_eq!(gateway.wait().code(), Some(0));
}
