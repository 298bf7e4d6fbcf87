//! kube-apiserver and etcd for tests.

// A benchmark includes this file by its path, which changes the default folder of submodules.
#[path = "control_plane/objects.rs"]
pub mod objects;

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::OnceLock;

use portcullis_testing::{eventually, ports, process};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use objects::Connection;

/// A script that runs a program and prints its process ID. It kills the program on a signal or when
/// its input closes, at the latest when the test process exits, and then removes the folder.
const WATCHDOG: &str = r#"
    "$1" </dev/null >"$2" 2>&1 & echo $!
    read -r word
    kill -KILL $! 2>/dev/null
    wait $! 2>/dev/null
    [ "$word" = stop ] || rm -rf "$3"
"#;

const KUBECONFIG: &str = "admin.kubeconfig";

/// An environment variable that lets Go programs trade memory for fewer garbage collections.
pub const GOGC: (&str, &str) = ("GOGC", "400");

/// The number of lines from each log to show after a failed start.
const LOG_LINES: usize = 30;

pub struct ControlPlane {
    dir: TempDir,
    pub api_port: u16,
    connection: Connection,
    etcd: Option<Daemon>,
    api_server: Option<Daemon>,
    controllers: Option<Daemon>,
}

impl ControlPlane {
    /// Returns the control plane that most tests share. Each test creates its own namespace,
    /// confines its gateways to it (`Gateway::start_in`), and gives its files and cluster-scoped
    /// objects unique names.
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<ControlPlane> = OnceLock::new();
        SHARED.get_or_init(Self::start_private)
    }

    /// Starts a control plane for the caller alone, which takes seconds of CPU time. Only for a
    /// test that
    ///
    /// - stops the API server or etcd,
    /// - installs the chart or the manifests under their own cluster-wide names,
    /// - removes CRDs, or adds some that every gateway watches, or
    /// - runs a program that must read or write all namespaces, such as the CA.
    pub fn start_private() -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let init = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/e2e/tools/controlplane/init.sh"
        );
        let ports @ [_, _, api_port] = ports::free();
        let output = Command::new(init)
            .arg(dir.path())
            .args(ports.map(|port| port.to_string()))
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        let connection = Connection::new(&dir.path().join(KUBECONFIG));
        let mut plane = Self {
            dir,
            api_port,
            connection,
            etcd: None,
            api_server: None,
            controllers: None,
        };
        plane.start_etcd();
        plane.start_api_server();
        plane
    }

    pub fn start_etcd(&mut self) {
        self.etcd = Some(Daemon::start(self.path(), "etcd"));
    }

    /// Starts the API server and waits until it is ready.
    pub fn start_api_server(&mut self) {
        self.api_server = Some(Daemon::start(self.path(), "kube-apiserver"));
        // The old connections are closed, and the CA may have changed.
        self.connection = Connection::new(&self.kubeconfig());
        self.wait_for("/readyz");
        for namespace in ["default", "kube-node-lease", "kube-public", "kube-system"] {
            self.wait_for(&format!("/api/v1/namespaces/{namespace}"));
        }
    }

    /// Starts the controllers that `init.sh` lists, such as the EndpointSlice controller.
    pub fn start_controllers(&mut self) {
        self.controllers = Some(Daemon::start(self.path(), "kube-controller-manager"));
    }

    /// Repeats a request until it succeeds. Fails with the logs, immediately if a process has
    /// exited.
    fn wait_for(&self, path: &str) {
        eventually(path, || {
            let has_exited = self
                .etcd
                .iter()
                .chain(&self.api_server)
                .any(Daemon::has_exited);
            assert!(!has_exited, "{path}: a process has exited\n{}", self.logs());
            self.get_raw(path)
                .map_err(|error| format!("{error}\n{}", self.logs()))
        });
    }

    fn logs(&self) -> String {
        let tail = |name| {
            let log = fs::read_to_string(self.path().join(name)).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            format!(
                "--- {name}\n{}\n",
                lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
            )
        };
        ["etcd.log", "kube-apiserver.log"].map(tail).concat()
    }

    pub fn kill_api_server(&mut self) {
        self.api_server = None;
    }

    pub fn kill_etcd(&mut self) {
        self.etcd = None;
    }

    /// Suspends or resumes the API server process.
    pub fn freeze_api_server(&self, frozen: bool) {
        let pid = self.api_server.as_ref().unwrap().pid;
        if frozen {
            process::freeze(pid)
        } else {
            kill_process(pid, Signal::CONT).unwrap()
        }
    }

    /// Returns the control plane's folder. Its `etcd` subfolder contains the data.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.path().join(KUBECONFIG)
    }

    /// Runs kubectl and returns its output.
    #[track_caller]
    pub fn kubectl(&self, arguments: &[&str]) -> String {
        self.try_kubectl(arguments, "")
            .unwrap_or_else(|error| panic!("kubectl {arguments:?}: {error}"))
    }

    /// Runs kubectl with standard input.
    #[track_caller]
    pub fn kubectl_with(&self, arguments: &[&str], input: &str) -> String {
        self.try_kubectl(arguments, input)
            .unwrap_or_else(|error| panic!("kubectl {arguments:?}: {error}"))
    }

    /// Runs kubectl, and returns its output or its error.
    pub fn try_kubectl(&self, arguments: &[&str], input: &str) -> Result<String, String> {
        let output = self.run_kubectl(arguments, input);
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }

    /// Runs `kubectl apply`. Returns the API server's warnings, or the error.
    pub fn kubectl_apply(&self, manifest: &str) -> Result<String, String> {
        self.kubectl_apply_with(&[], manifest)
    }

    pub fn kubectl_apply_with(&self, flags: &[&str], manifest: &str) -> Result<String, String> {
        let output = self.run_kubectl(&[&["apply", "-f", "-"], flags].concat(), manifest);
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() {
            Ok(messages)
        } else {
            Err(messages)
        }
    }

    fn run_kubectl(&self, arguments: &[&str], input: &str) -> Output {
        let mut child = Command::new(self.path().join("bin/kubectl"))
            .arg("--kubeconfig")
            .arg(self.kubeconfig())
            .args(arguments)
            .env("HOME", self.path())
            .envs([GOGC])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        child.wait_with_output().unwrap()
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        self.controllers = None;
        // An API server may never exit without etcd.
        self.api_server = None;
        self.etcd = None;
    }
}

/// A control plane process, which exits with the test process.
struct Daemon {
    watchdog: Child,
    pid: Pid,
}

impl Daemon {
    /// Runs the script `name`.sh in `dir`.
    fn start(dir: &Path, name: &str) -> Self {
        let script = dir.join(format!("{name}.sh"));
        let log = dir.join(format!("{name}.log"));
        // The script removes the folder if this process cannot.
        let remove = if name == "etcd" {
            dir.as_os_str()
        } else {
            OsStr::new("")
        };
        let mut watchdog = Command::new("sh")
            .args(["-c", WATCHDOG, "sh"])
            .args([script.as_os_str(), log.as_os_str(), remove])
            .envs([GOGC])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut pid = String::new();
        BufReader::new(watchdog.stdout.take().unwrap())
            .read_line(&mut pid)
            .unwrap();
        let pid = Pid::from_raw(pid.trim().parse().unwrap()).unwrap();
        Self { watchdog, pid }
    }

    /// Whether the process has exited. It stays a zombie until the watchdog stops, so sending a
    /// signal cannot detect this.
    fn has_exited(&self) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid.as_raw_nonzero()))
            .unwrap_or_default();
        stat.rsplit_once(") ")
            .is_none_or(|(_, state)| state.starts_with('Z'))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(mut input) = self.watchdog.stdin.take() {
            let _ = input.write_all(b"stop\n");
        }
        let _ = self.watchdog.wait();
    }
}
