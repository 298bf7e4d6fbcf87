//! Generations that die while they apply an object, and probes while the control loop is busy.

use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicU64;

use portcullis_base::crash_marks;
use portcullis_base::crash_marks::{CrashRecord, RefusedVersion, WORDS};
use portcullis_sources::directory::DirectorySource;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;
use portcullis_testing::process::{freeze, has_exited};
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::input::invalid_edits::is_refused;

const REFUSED: &str = "RefusedAfterCrash";

/// Returns a valid Ingress that takes more memory than [`limit_memory`] leaves.
fn large() -> String {
    let path =
        |ingress: Ingress, number| ingress.path("Prefix", &format!("/large/{number}"), "web");
    (0..10_000)
        .fold(Ingress::new("large", "a.example"), path)
        .yaml()
}

fn site(backend: &Backend) -> String {
    let root = Ingress::new("root", "a.example")
        .path("Prefix", "/", "web")
        .created("2020-01-01T00:00:00Z");
    format!(
        "{}\n---\n{}",
        service("web", &[backend.address()]),
        root.yaml()
    )
}

fn status_field(process: Pid, name: &str) -> String {
    let status = fs::read_to_string(format!(
        "/proc/{0}/task/{0}/status",
        process.as_raw_nonzero()
    ))
    .unwrap();
    status
        .lines()
        .find_map(|line| line.strip_prefix(name)?.split_whitespace().next())
        .unwrap()
        .to_owned()
}

/// Makes the generation abort when it needs another 6 MiB.
fn limit_memory(generation: Pid) {
    let limit =
        Some((status_field(generation, "VmData:").parse::<u64>().unwrap() << 10) + (6 << 20));
    prlimit(
        Some(generation),
        Resource::Data,
        Rlimit {
            current: limit,
            maximum: limit,
        },
    )
    .unwrap();
}

fn statuses<const N: usize>(gateway: &Gateway, paths: [&str; N]) -> [u16; N] {
    paths.map(|path| gateway.client().get("a.example", path).status)
}

fn start_with_state(folder: &Path) -> Gateway {
    let state_dir = format!("state-dir: {}", folder.join("state").display());
    Setup::new()
        .manifests_at(folder.join("manifests"))
        .setting(&state_dir)
        .start()
}

fn folder_with(manifests: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("manifests")).unwrap();
    fs::write(folder.path().join("manifests/site.yaml"), manifests).unwrap();
    folder
}

#[test]
fn the_next_generation_refuses_the_object_until_it_changes() {
    let backend = Backend::echo();
    let gateway = Setup::new().manifest(site(&backend)).start();
    limit_memory(gateway.processes()[1]);
    gateway.write("large.yaml", &large());
    eventually("the refusal in the log", || gateway.log().contains(REFUSED));
    // The crash came before the text was an object, so the file counts as unreadable.
    let assert_refused = || {
        eventually("the refusal", || is_refused(&gateway));
        assert!(!gateway.admin("/api/v1/hosts").contains("/large"));
        assert_eq!(statuses(&gateway, ["/", "/large/1"]), [200, 200]);
    };
    assert_refused();
    eventually("the problem", || {
        gateway.admin("/api/v1/problems").contains(REFUSED)
    });
    gateway.restart();
    assert_refused();

    gateway.write(
        "large.yaml",
        &Ingress::new("large", "a.example")
            .path("Prefix", "/large", "web")
            .annotation("allowlist-source-range", "192.0.2.0/24")
            .yaml(),
    );
    eventually("the new version", || {
        statuses(&gateway, ["/large/1"]) == [403]
    });
    eventually("the end of the problem", || {
        !gateway.admin("/api/v1/diagnostics").contains(REFUSED)
    });
    assert_eq!(gateway.log().matches("a generation crashed").count(), 1);
}

#[test]
fn a_recent_crash_is_a_problem() {
    let gateway = Gateway::before(&Backend::echo());
    assert!(
        !gateway
            .admin("/api/v1/problems")
            .contains("GenerationCrashed")
    );
    kill_process(gateway.processes()[1], Signal::KILL).unwrap();
    eventually("the crash", || {
        gateway.log().contains("a generation crashed")
    });
    eventually("the problem", || {
        let problems = gateway.admin("/api/v1/problems");
        problems.contains("GenerationCrashed") && problems.contains("killed by signal 9")
    });
}

#[test]
fn crash_mark_survives_the_supervisor_in_state_directory() {
    let backend = Backend::echo();
    let folder = folder_with(&site(&backend));
    let (staged, manifest) = (
        folder.path().join("staged"),
        folder.path().join("manifests/large.yaml"),
    );

    // Without a supervisor, nothing shows how the generation ended, so only a repetition counts.
    for _ in 0..2 {
        _ = fs::remove_file(&manifest);
        let gateway = start_with_state(folder.path());
        let [supervisor, generation] = gateway.processes();
        freeze(supervisor);
        limit_memory(generation);
        fs::write(&staged, large()).unwrap();
        fs::rename(&staged, &manifest).unwrap();
        eventually("the crash", || has_exited(generation));
    }

    let gateway = start_with_state(folder.path());
    eventually("the refusal in the log", || gateway.log().contains(REFUSED));
    assert_eq!(statuses(&gateway, ["/"]), [200]);
    assert_eq!(
        fs::read_dir(folder.path().join("state/crash-marks"))
            .unwrap()
            .count(),
        1
    );
}

#[test]
fn a_kill_of_an_idle_generation_refuses_nothing() {
    let backend = Backend::echo();
    let gateway = Setup::new().manifest(site(&backend)).start();
    kill_process(gateway.processes()[1], Signal::KILL).unwrap();
    eventually("the crash", || {
        gateway.log().contains("a generation crashed")
    });
    assert_eq!(statuses(&gateway, ["/"]), [200]);
    assert!(!gateway.admin("/api/v1/diagnostics").contains(REFUSED));
}

#[test]
fn a_generation_that_loses_its_supervisor_frees_the_admin_port_while_it_drains() {
    let backend = Backend::echo();
    let mut gateway = Setup::new().manifest(site(&backend)).start();
    let [supervisor, generation] = gateway.processes();
    let mut client = gateway.client();
    client.send("POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 1\r\n\r\n");
    eventually("the request", || {
        gateway.metric("portcullis_requests_in_flight") == 1.0
    });

    gateway.terminate();
    eventually("the drain", || {
        gateway.log().contains("draining connections")
    });
    kill_process(supervisor, Signal::KILL).unwrap();
    gateway.wait();
    eventually("the port", || {
        std::net::TcpStream::connect(gateway.admin).is_err()
    });

    assert!(!has_exited(generation));
    client.send("a");
    assert_eq!(client.response().status, 200);
}

/// Writes the file that a process would leave after refusing these Ingresses.
fn leave_refusals(folder: &Path, names: &[&str]) {
    static MARKS: [AtomicU64; WORDS] = [const { AtomicU64::new(0) }; WORDS];
    crash_marks::install(&MARKS, Vec::new());
    DirectorySource {
        roots: vec![folder.join("manifests")],
        pem_namespace: "default".into(),
        ca_reads_accounts: false,
    }
    .read();
    let admitted = |name: &&str| {
        crash_marks::admitted(Kind::Ingress, &ObjectName::new("default", *name)).unwrap()
    };
    let refusals: Vec<_> = names
        .iter()
        .map(|name| RefusedVersion {
            version: admitted(name).version,
            retry_at: None,
        })
        .collect();
    let words = [const { AtomicU64::new(0) }; WORDS];
    CrashRecord::new(&words).reset(&refusals);
    fs::create_dir_all(folder.join("state/crash-marks")).unwrap();
    fs::write(
        folder.join("state/crash-marks/left"),
        words.map(|it| it.into_inner().to_ne_bytes()).as_flattened(),
    )
    .unwrap();
}

#[test]
fn shorter_path_does_not_serve_a_refused_ingress() {
    let backend = Backend::echo();
    let literal = Ingress::new("refused-literal", "a.example").path("Prefix", "/admin", "web");
    let pattern = Ingress::new("refused-pattern", "a.example")
        .path("ImplementationSpecific", "/v[0-9]+/keys", "web")
        .annotation("use-regex", "true");
    let folder = folder_with(&[site(&backend), literal.yaml(), pattern.yaml()].join("\n---\n"));
    let paths = ["/", "/admin/users", "/v2/keys"];
    assert_eq!(statuses(&start_with_state(folder.path()), paths), [200; 3]);
    leave_refusals(folder.path(), &["refused-literal", "refused-pattern"]);
    assert_eq!(
        statuses(&start_with_state(folder.path()), paths),
        [200, 503, 503]
    );
}

#[test]
fn probes_and_metrics_do_not_use_the_thread_that_compiles() {
    const ROUNDS: u64 = 300;
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    eventually("readiness", || gateway.admin("/readyz").trim() == "ready");
    let wakeups = || {
        status_field(gateway.processes()[1], "voluntary_ctxt_switches:")
            .parse::<u64>()
            .unwrap()
    };
    let before = wakeups();
    for _ in 0..ROUNDS {
        assert_eq!(
            [gateway.admin("/healthz"), gateway.admin("/readyz")],
            ["ok\n", "ready\n"]
        );
        assert!(gateway.admin("/metrics").contains("portcullis_"));
    }
    let woken = wakeups() - before;
    assert!(woken < ROUNDS / 2, "the control loop woke {woken} times");
}
