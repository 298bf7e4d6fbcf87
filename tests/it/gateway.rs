//! Runs the gateway in a child process. Its log is printed if the test fails.

use std::fs::{self, File};
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use portcullis::testing::backend::Backend;
use portcullis::testing::certificates::{Authority, PemPair};
use portcullis::testing::client::Client;
use portcullis::testing::frames::Frames;
use portcullis::testing::http2::Http2;
use portcullis::testing::ports;
use portcullis::testing::process::{freeze, generation_of, own_memory};
use portcullis::testing::wire::Wire;
use portcullis::testing::{TEST_TIMEOUT, eventually};
use serde_json::Value;
use tempfile::TempDir;

use crate::manifests::{Ingress, secret, service};

/// Like [`eventually`], for a gateway that may be compiling a large manifest. That takes seconds of CPU time.
pub fn eventually_compiled(what: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < 6 * TEST_TIMEOUT, "timeout: {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

pub struct Setup {
    folder: TempDir,
    settings: String,
    files: usize,
    address: &'static str,
    manifests: PathBuf,
    open_files: Option<u64>,
    standard_output: Option<Stdio>,
}

impl Setup {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let manifests = folder.path().join("manifests");
        fs::create_dir(&manifests).unwrap();
        let settings = "workers: 1\nlog-level: debug\n".into();
        Self {
            folder,
            settings,
            files: 0,
            address: "127.0.0.1",
            manifests,
            open_files: None,
            standard_output: None,
        }
    }

    /// Value of `--manifests`. Default: `manifests` in the working directory.
    pub fn manifests_at(mut self, path: impl Into<PathBuf>) -> Self {
        self.manifests = path.into();
        self
    }

    /// Default: a loopback address.
    pub fn listening_at(mut self, address: &'static str) -> Self {
        self.address = address;
        self
    }

    pub fn setting(mut self, line: &str) -> Self {
        self.settings += &format!("{line}\n");
        self
    }

    pub fn open_files(mut self, limit: u64) -> Self {
        self.open_files = Some(limit);
        self
    }

    /// Default: the file of the log.
    pub fn standard_output(mut self, out: Stdio) -> Self {
        self.standard_output = Some(out);
        self
    }

    pub fn workers(mut self, number: usize) -> Self {
        self.settings = self.settings.replace("workers: 1\n", &format!("workers: {number}\n"));
        self
    }

    pub fn manifest(mut self, yaml: impl AsRef<str>) -> Self {
        self.files += 1;
        let file = self.folder.path().join(format!("manifests/{}.yaml", self.files));
        fs::write(file, yaml.as_ref()).unwrap();
        self
    }

    /// Adds a manifest with a name, so that it can be replaced.
    pub fn named(self, name: &str, yaml: &str) -> Self {
        fs::write(self.folder.path().join("manifests").join(name), yaml).unwrap();
        self
    }

    pub fn service(self, name: &str, endpoints: &[SocketAddr]) -> Self {
        self.manifest(service(name, endpoints))
    }

    pub fn ingress(self, ingress: &Ingress) -> Self {
        self.manifest(ingress.yaml())
    }

    pub fn secret(self, name: &str, pair: &PemPair) -> Self {
        self.manifest(secret(name, pair))
    }

    /// Starts the gateway and waits until it is ready.
    pub fn start(self) -> Gateway {
        let proxied = self.settings.contains("use-proxy-protocol: true");
        let mut gateway = self.spawn();
        gateway.wait_until_it_answers(proxied);
        gateway
    }

    pub fn spawn(self) -> Gateway {
        let settings = self.folder.path().join("settings.yaml");
        fs::write(&settings, &self.settings).unwrap();
        let ports = ports::free();
        let log = self.folder.path().join("log");
        let program = env!("CARGO_BIN_EXE_portcullis");
        let mut command = Command::new(if self.open_files.is_some() { "sh" } else { program });
        if let Some(limit) = self.open_files {
            command.args(["-c", &format!(r#"ulimit -n {limit} && exec "$0" "$@""#), program]);
        }
        // Append mode, so that the streams do not overwrite each other.
        let append = || File::options().create(true).append(true).open(&log).unwrap();
        let process = command
            .arg("serve")
            .arg("--settings")
            .arg(settings)
            .arg("--manifests")
            .arg(&self.manifests)
            .current_dir(self.folder.path())
            .args(["--bind-address", self.address, "--http-port", &ports[0].to_string()])
            .args(["--https-port", &ports[1].to_string(), "--admin-port", &ports[2].to_string()])
            .stdin(Stdio::null())
            .stdout(self.standard_output.unwrap_or_else(|| append().into()))
            .stderr(append())
            .spawn()
            .unwrap();
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let [http, https, admin] = ports.map(at);
        Gateway { process, http, https, admin, log, folder: self.folder }
    }
}

pub struct Gateway {
    process: Child,
    pub http: SocketAddr,
    pub https: SocketAddr,
    pub admin: SocketAddr,
    log: PathBuf,
    folder: TempDir,
}

impl Gateway {
    /// Forwards all requests for `a.example` to `backend`, over HTTP and HTTPS.
    pub fn before(backend: &Backend) -> Self {
        Self::with(backend, &[])
    }

    pub fn with(backend: &Backend, settings: &[&str]) -> Self {
        Self::in_front_of(backend.address(), &[], settings)
    }

    pub fn in_front_of(address: SocketAddr, annotations: &[(&str, &str)], settings: &[&str]) -> Self {
        let mut ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web").tls("a-tls");
        ingress = ingress.annotation("ssl-redirect", "false");
        for (name, value) in annotations {
            ingress = ingress.annotation(name, value);
        }
        let pair = Authority::new("test").leaf(&["a.example"]).issue();
        let setup = Setup::new().service("web", &[address]).secret("a-tls", &pair).ingress(&ingress);
        settings.iter().fold(setup, |setup, line| setup.setting(line)).start()
    }

    pub fn client(&self) -> Client {
        Client::plain(self.http)
    }

    pub fn tls_client(&self, sni: &str) -> Client {
        Client::tls(self.https, Some(sni))
    }

    /// Raw HTTP/2 frames.
    pub fn frames(&self) -> Frames {
        Frames::connect(self.https, "a.example", &[])
    }

    pub async fn http2(&self, sni: &str) -> Http2 {
        Http2::connect(self.https, sni).await
    }

    /// Atomically replaces or adds a manifest.
    pub fn write(&self, name: &str, yaml: &str) {
        let staged = self.folder.path().join(format!(".{name}"));
        fs::write(&staged, yaml).unwrap();
        fs::rename(staged, self.folder.path().join("manifests").join(name)).unwrap();
    }

    /// Atomically adds a line to the settings file.
    pub fn set(&self, line: &str) {
        let file = self.folder.path().join("settings.yaml");
        let staged = self.folder.path().join(".settings.yaml");
        fs::write(&staged, fs::read_to_string(&file).unwrap() + line + "\n").unwrap();
        fs::rename(staged, file).unwrap();
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn admin(&self, path: &str) -> String {
        Client::plain(self.admin).get("localhost", path).text()
    }

    pub fn terminate(&self) {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    }

    pub fn hang_up(&self) {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::HUP).unwrap();
    }

    /// Starts another generation and waits until it has replaced the old one.
    pub fn restart(&self) {
        self.hand_over();
        eventually("the old generation to end", || self.serving().is_some_and(|(_, all)| all == 1));
    }

    /// Starts another generation and waits until it serves. Older ones may still drain.
    pub fn hand_over(&self) {
        let mut before = None;
        eventually("a generation", || {
            before = self.serving().map(|(number, _)| number);
            before.is_some()
        });
        self.hang_up();
        eventually_compiled("another generation", || {
            self.serving().is_some_and(|(now, _)| Some(now) > before)
        });
    }

    /// Returns the number of the generation that serves, and how many there are.
    fn serving(&self) -> Option<(u64, usize)> {
        let mut client = Client { wire: Wire::plain(TcpStream::connect(self.admin).ok()?) };
        client.send("GET /api/v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n");
        let status: Value = serde_json::from_slice(&client.next_response()?.body).ok()?;
        let all = status["generations"].as_array()?;
        assert!(!all.is_empty() || status["ready"] != true, "{status}");
        let serving = all.iter().rfind(|generation| generation["state"] == "serving")?;
        Some((serving["generation"].as_u64()?, all.len()))
    }

    pub fn wait(&mut self) -> ExitStatus {
        let mut status = None;
        eventually("the end of the gateway", || {
            status = self.process.try_wait().unwrap();
            status.is_some()
        });
        status.unwrap()
    }

    /// Process IDs of the supervisor and its only generation.
    pub fn processes(&self) -> [rustix::process::Pid; 2] {
        [rustix::process::Pid::from_child(&self.process), generation_of(&self.process)]
    }

    /// The generation finds all that `action` sends at once.
    pub fn frozen(&self, action: impl FnOnce()) {
        let [_, generation] = self.processes();
        freeze(generation);
        action();
        rustix::process::kill_process(generation, rustix::process::Signal::CONT).unwrap();
    }

    /// Memory of the generation in KiB.
    pub fn resident(&self) -> u64 {
        own_memory(generation_of(&self.process))
    }

    /// Sets the limit of file descriptors to the open ones. Returns `false` while a lower number is free.
    pub fn forbid_new_files(&self) -> bool {
        use rustix::process::{Pid, Resource, Rlimit, prlimit};
        let supervisor = self.process.id();
        let children = fs::read_to_string(format!("/proc/{supervisor}/task/{supervisor}/children")).unwrap();
        let process: i32 = children.trim().parse().unwrap();
        let open = fs::read_dir(format!("/proc/{process}/fd")).unwrap();
        let open: Vec<u64> =
            open.map(|fd| fd.unwrap().file_name().to_string_lossy().parse().unwrap()).collect();
        let limit = open.len() as u64;
        if open.iter().any(|fd| *fd >= limit) {
            return false;
        }
        let limit = Rlimit { current: Some(limit), maximum: Some(limit) };
        prlimit(Pid::from_raw(process), Resource::Nofile, limit).unwrap();
        true
    }

    /// Number of times that the worker thread went to sleep.
    pub fn worker_sleeps(&self) -> u64 {
        let supervisor = self.process.id();
        let children = fs::read_to_string(format!("/proc/{supervisor}/task/{supervisor}/children")).unwrap();
        let threads = children
            .split_whitespace()
            .flat_map(|child| fs::read_dir(format!("/proc/{child}/task")).unwrap())
            .map(|thread| thread.unwrap().path());
        let read = |path: PathBuf| fs::read_to_string(path).unwrap();
        let workers: Vec<_> =
            threads.filter(|thread| read(thread.join("comm")).starts_with("worker-")).collect();
        let [worker] = &workers[..] else { panic!("{workers:?}") };
        let status = read(worker.join("status"));
        let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")).unwrap();
        line.trim().parse().unwrap()
    }

    /// Sum of a metric over all labels.
    pub fn metric(&self, name: &str) -> f64 {
        let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        let answer = Client::plain(self.admin).ask(request);
        let text = String::from_utf8(answer.body).unwrap();
        let samples = text
            .lines()
            .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])));
        samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }

    pub fn log(&self) -> String {
        let mut text = String::new();
        File::open(&self.log).unwrap().read_to_string(&mut text).unwrap();
        text
    }

    fn wait_until_it_answers(&mut self, proxied: bool) {
        eventually_compiled("the HTTP port", || {
            assert_eq!(self.process.try_wait().unwrap(), None, "the gateway ended");
            TcpStream::connect(self.http).is_ok()
        });
        // The port listens just before the workers start.
        let mut client = Client::plain(self.http);
        if proxied {
            client.send("PROXY UNKNOWN\r\n");
        }
        client.get("readiness.invalid", "/");
        // Returns once the probes report that too.
        self.admin("/api/v1/status");
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if thread::panicking() {
            eprintln!("--- log of the gateway ---\n{}", self.log());
        }
    }
}
