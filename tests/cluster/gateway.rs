//! Runs the gateway, and a client for it.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;

use portcullis_testing::client::Client;
use portcullis_testing::{TEST_TIMEOUT, eventually, ports, process};
use rustix::process::{Pid, Signal, kill_process};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

use super::certificates::Authority;

pub struct Gateway {
    child: Child,
    http: u16,
    https: u16,
    admin: u16,
    log: PathBuf,
}

#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub body: String,
    /// The value of the `Location` header.
    pub location: Option<String>,
    /// The server's certificate.
    pub certificate: Option<CertificateDer<'static>>,
}

impl Gateway {
    /// Starts the gateway and waits until it is ready.
    pub fn start(kubeconfig: &Path, arguments: &[&str]) -> Self {
        let gateway = Self::start_only(kubeconfig, arguments);
        gateway.wait_until_ready();
        gateway
    }

    /// Starts a gateway that watches only `namespace` and has its Lease there.
    pub fn start_in(kubeconfig: &Path, namespace: &str, arguments: &[&str]) -> Self {
        let scope = format!("--watch-namespace={namespace}");
        Self::start_with_variables(
            kubeconfig,
            &[("POD_NAMESPACE", namespace)],
            &[&[&*scope], arguments].concat(),
        )
    }

    /// Like [`Self::start_in`], but in the working directory `folder` and without waiting.
    pub fn start_only_in(
        kubeconfig: &Path,
        namespace: &str,
        folder: &Path,
        arguments: &[&str],
    ) -> Self {
        let ports = ports::free();
        let https = format!("--https-port={}", ports[1]);
        let scope = format!("--watch-namespace={namespace}");
        let arguments = ours(ports, &[&[&*https, &*scope], arguments].concat());

        let mut command = Command::new(env!("CARGO_BIN_EXE_portcullis"));
        command.arg("serve").env("POD_NAMESPACE", namespace);
        command.current_dir(folder);
        Self::spawn(command, kubeconfig, &arguments, ports)
    }

    /// Starts the gateway without waiting.
    pub fn start_only(kubeconfig: &Path, arguments: &[&str]) -> Self {
        let ports = ports::free();
        let https = format!("--https-port={}", ports[1]);
        Self::start_on(kubeconfig, ports, &[&[&*https], arguments].concat())
    }

    /// Starts the gateway with a pod's environment variables.
    pub fn start_in_pod(kubeconfig: &Path, namespace: &str, pod: &str, arguments: &[&str]) -> Self {
        Self::start_with_variables(
            kubeconfig,
            &[("POD_NAMESPACE", namespace), ("POD_NAME", pod)],
            arguments,
        )
    }

    pub fn start_with_variables(
        kubeconfig: &Path,
        variables: &[(&str, &str)],
        arguments: &[&str],
    ) -> Self {
        let ports = ports::free();
        let https = format!("--https-port={}", ports[1]);
        let arguments = [&[&*https], arguments].concat();
        let gateway = Self::launch(
            "serve",
            kubeconfig,
            &ours(ports, &arguments),
            ports,
            variables,
        );
        gateway.wait_until_ready();
        gateway
    }

    /// Starts `program`, which may be another release, as a pod in `namespace`.
    pub fn start_program(
        program: &str,
        kubeconfig: &Path,
        namespace: &str,
        arguments: &[&str],
    ) -> Self {
        let ports = ports::free();
        let https = format!("--https-port={}", ports[1]);
        let mut command = Command::new(program);
        command.arg("serve").env("POD_NAMESPACE", namespace);
        let gateway = Self::spawn(
            command,
            kubeconfig,
            &ours(ports, &[&[&*https], arguments].concat()),
            ports,
        );
        gateway.wait_until_ready();
        gateway
    }

    /// Uses these ports for HTTP and the admin port. The settings contain the HTTPS port.
    pub fn start_on(kubeconfig: &Path, ports: [u16; 3], arguments: &[&str]) -> Self {
        Self::launch("serve", kubeconfig, &ours(ports, arguments), ports, &[])
    }

    /// Uses only these arguments and the kubeconfig. `ports` repeats the HTTP, HTTPS and admin
    /// ports from the arguments.
    pub fn start_with_exact_arguments(
        kubeconfig: &Path,
        arguments: &[&str],
        ports: [u16; 3],
    ) -> Self {
        let arguments: Vec<_> = arguments
            .iter()
            .map(|&argument| argument.to_owned())
            .collect();
        Self::launch("serve", kubeconfig, &arguments, ports, &[])
    }

    /// Starts the gateway with ingress-nginx's command and arguments.
    pub fn start_as_controller(kubeconfig: &Path, arguments: &[&str], ports: [u16; 3]) -> Self {
        let arguments: Vec<_> = arguments
            .iter()
            .map(|&argument| argument.to_owned())
            .collect();
        Self::launch(
            "/nginx-ingress-controller",
            kubeconfig,
            &arguments,
            ports,
            &[],
        )
    }

    /// Runs `command` with only these arguments and the kubeconfig, without waiting.
    pub fn launch(
        command: &str,
        kubeconfig: &Path,
        arguments: &[String],
        ports: [u16; 3],
        variables: &[(&str, &str)],
    ) -> Self {
        let mut program = Command::new(env!("CARGO_BIN_EXE_portcullis"));
        program.arg(command).envs(variables.iter().copied());
        Self::spawn(program, kubeconfig, arguments, ports)
    }

    fn spawn(
        mut command: Command,
        kubeconfig: &Path,
        arguments: &[String],
        [http, https, admin]: [u16; 3],
    ) -> Self {
        let log = kubeconfig.with_file_name(format!("gateway-{admin}.log"));
        let file = File::create(&log).unwrap();
        let child = command
            .arg(format!("--kubeconfig={}", kubeconfig.display()))
            .args(arguments)
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap();
        Self {
            child,
            http,
            https,
            admin,
            log,
        }
    }

    pub fn wait_until_ready(&self) {
        eventually("the gateway is not ready", || match self.admin("/readyz") {
            Ok(Answer { status: 200, .. }) => Ok(()),
            Ok(answer) => Err(answer.body),
            Err(error) => Err(format!(
                "{error}\n{}",
                fs::read_to_string(&self.log).unwrap_or_default()
            )),
        });
    }

    /// Waits until the readiness probe fails for this reason. It must not succeed before.
    #[track_caller]
    pub fn until_unready_because(&self, reason: &str) {
        eventually(reason, || {
            let answer = self.admin("/readyz")?;
            assert_ne!(answer.status, 200, "ready instead of: {reason}");
            answer
                .body
                .contains(reason)
                .then_some(())
                .ok_or(answer.body)
        });
    }

    /// Sends a GET over HTTPS with `host` as SNI and Host. Trusts only `authority`.
    pub fn https(&self, authority: &Authority, host: &str) -> Result<Answer, String> {
        self.https_trusting(authority.der(), host)
    }

    pub fn https_trusting(
        &self,
        root: CertificateDer<'static>,
        host: &str,
    ) -> Result<Answer, String> {
        let mut roots = RootCertStore::empty();
        roots.add(root).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
        let name = ServerName::try_from(host.to_owned()).unwrap();
        let connection = ClientConnection::new(Arc::new(config), name).unwrap();
        let mut stream = StreamOwned::new(connection, connect(self.https)?);
        let mut answer = exchange(&mut stream, host, "/")?;
        answer.certificate = stream
            .conn
            .peer_certificates()
            .and_then(|it| Some(it.first()?.clone().into_owned()));
        Ok(answer)
    }

    pub fn http(&self, host: &str) -> Result<Answer, String> {
        self.http_path(host, "/")
    }

    pub fn http_path(&self, host: &str, path: &str) -> Result<Answer, String> {
        exchange(&mut connect(self.http)?, host, path)
    }

    pub fn http_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.http).into()
    }

    pub fn https_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.https).into()
    }

    /// Returns the certificate for `sni` without verifying it.
    pub fn served(&self, sni: Option<&str>) -> CertificateDer<'static> {
        Client::tls(self.https_address(), sni).wire.certificate()
    }

    /// Returns the generation's process ID.
    pub fn generation_pid(&self) -> i32 {
        i32::try_from(self.admin_json("/api/v1/status")["pid"].as_i64().unwrap()).unwrap()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub fn admin(&self, path: &str) -> Result<Answer, String> {
        exchange(&mut connect(self.admin)?, "localhost", path)
    }

    pub fn admin_json(&self, path: &str) -> Value {
        // The admin port may be unavailable for a moment between two generations.
        let answer = eventually(path, || self.admin(path));
        serde_json::from_str(&answer.body).unwrap()
    }

    pub fn reasons(&self, namespace: &str, name: &str) -> Vec<String> {
        let answer = self.admin_json("/api/v1/diagnostics");
        let found = answer["diagnostics"].as_array().unwrap().iter();
        let found = found
            .filter(|it| it["object"]["namespace"] == namespace && it["object"]["name"] == name);
        found
            .map(|it| it["reason"].as_str().unwrap().to_owned())
            .collect()
    }

    pub fn general_diagnostics(&self) -> Vec<(String, String, String)> {
        let answer = self.admin_json("/api/v1/diagnostics");
        let found = answer["diagnostics"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["object"].is_null());
        let text = |it: &Value, key: &str| it[key].as_str().unwrap().to_owned();
        found
            .map(|it| {
                (
                    text(it, "severity"),
                    text(it, "reason"),
                    text(it, "message"),
                )
            })
            .collect()
    }

    /// Waits for this status over plain HTTP.
    #[track_caller]
    pub fn expect_http(&self, host: &str, status: u16) {
        eventually(&format!("{host} over HTTP"), || match self.http(host)? {
            answer if answer.status == status => Ok(()),
            answer => Err(format!("{} instead of {status}", answer.status)),
        });
    }

    /// Waits until `host` responds with 200 and this certificate.
    #[track_caller]
    pub fn expect_https(
        &self,
        authority: &Authority,
        host: &str,
        certificate: &CertificateDer<'_>,
    ) {
        eventually(&format!("{host} over HTTPS"), || {
            match self.https(authority, host)? {
                Answer {
                    status: 200,
                    certificate: Some(served),
                    ..
                } if served == *certificate => Ok(()),
                Answer { status: 200, .. } => Err("served with another certificate".into()),
                answer => Err(format!("answered with {}", answer.status)),
            }
        });
    }

    pub fn status(&self) -> Value {
        self.admin_json("/api/v1/status")
    }

    /// Waits until the gateway's status satisfies `is`.
    #[track_caller]
    pub fn until(&self, what: &str, is: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            match serde_json::from_str(&self.admin("/api/v1/status")?.body) {
                Ok(status) if is(&status) => Ok(status),
                Ok(status) => Err(status.to_string()),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    pub fn is_leader(&self) -> bool {
        self.status()["leader"] == true
    }

    /// Returns the serving generation's process ID and number.
    pub fn serving(&self) -> (i32, u64) {
        let status = self.until("one generation serves", |status| {
            let generations = status["generations"].as_array();
            generations.is_some_and(|all| all.len() == 1 && all[0]["state"] == "serving")
        });
        let serving = &status["generations"][0];
        (
            i32::try_from(serving["pid"].as_i64().unwrap()).unwrap(),
            serving["generation"].as_u64().unwrap(),
        )
    }

    /// Kills the serving generation.
    pub fn kill_worker(&self) {
        let (pid, _) = self.serving();
        kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }

    pub fn hang_up(&self) {
        kill_process(Pid::from_child(&self.child), Signal::HUP).unwrap();
    }

    /// Kills the supervisor.
    pub fn kill(&mut self) {
        let (pid, _) = self.serving();
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        // The generation exits on its own and releases the ports.
        wait_for_exit(Pid::from_raw(pid).unwrap());
    }

    /// Returns the HTTP, HTTPS and admin ports.
    pub fn ports(&self) -> [u16; 3] {
        [self.http, self.https, self.admin]
    }

    pub fn https_flag(&self) -> String {
        format!("--https-port={}", self.https)
    }

    /// Sets the HTTPS port for further requests.
    pub fn moved_to(&mut self, https: u16) {
        self.https = https;
    }

    pub fn terminate(&self) {
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
    }

    /// Kills all processes at once.
    pub fn crash(&mut self) {
        let generation = Pid::from_raw(self.generation_pid()).unwrap();
        let _ = self.child.kill();
        let _ = kill_process(generation, Signal::KILL);
        let _ = self.child.wait();
        wait_for_exit(generation);
    }

    /// Suspends or resumes the generation.
    pub fn freeze(&self, pids: &[i32], frozen: bool) {
        for pid in pids.iter().map(|pid| Pid::from_raw(*pid).unwrap()) {
            if frozen {
                process::freeze(pid)
            } else {
                kill_process(pid, Signal::CONT).unwrap()
            }
        }
    }

    pub fn workers(&self) -> Vec<i32> {
        // A generation becomes ready before it receives the supervisor's list of generations.
        let status = self.until("no generation is listed", |status| {
            status["generations"][0].is_object()
        });
        let generations = status["generations"].as_array().unwrap().iter();
        generations
            .map(|generation| generation["pid"].as_i64().unwrap().try_into().unwrap())
            .collect()
    }

    /// Stops the gateway gracefully.
    pub fn end(&mut self) {
        self.terminate();
        self.wait();
    }

    pub fn wait(&mut self) {
        eventually("the gateway does not exit", || {
            self.child.try_wait().unwrap()
        });
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!(
                "--- log of the gateway\n{}",
                fs::read_to_string(&self.log).unwrap_or_default()
            );
        }
    }
}

fn wait_for_exit(generation: Pid) {
    eventually("the generation outlives its supervisor", || {
        process::has_exited(generation)
    });
}

fn ours([http, _, admin]: [u16; 3], arguments: &[&str]) -> Vec<String> {
    let fixed = [
        "--source=kubernetes",
        "--workers=1",
        "--bind-address=127.0.0.1",
    ];
    let ports = [
        format!("--http-port={http}"),
        format!("--admin-port={admin}"),
    ];
    fixed
        .iter()
        .chain(arguments)
        .map(|&argument| argument.to_owned())
        .chain(ports)
        .collect()
}

fn connect(port: u16) -> Result<TcpStream, String> {
    let stream = TcpStream::connect(("127.0.0.1", port)).map_err(|error| error.to_string())?;
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    Ok(stream)
}

fn exchange(stream: &mut (impl Read + Write), host: &str, path: &str) -> Result<Answer, String> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream
        .write_all(request.as_bytes())
        .map_err(|error| error.to_string())?;
    let mut text = Vec::new();
    let read = stream.read_to_end(&mut text);
    let text = String::from_utf8_lossy(&text);
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return Err(read
            .err()
            .map_or_else(|| "no answer".into(), |error| error.to_string()));
    };
    let field = |line: &str| {
        line.split_once(':')
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
    };
    let mut fields = head.lines().filter_map(field);
    let location = fields
        .find(|(name, _)| name == "location")
        .map(|(_, value)| value);
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    let body = if head
        .to_ascii_lowercase()
        .contains("transfer-encoding: chunked")
    {
        unchunk(body)
    } else {
        body.to_owned()
    };
    Ok(Answer {
        status: status.ok_or("no status")?,
        body,
        location,
        certificate: None,
    })
}

fn unchunk(mut body: &str) -> String {
    let mut whole = String::new();
    while let Some((size, rest)) = body.split_once("\r\n") {
        let size = usize::from_str_radix(size, 16).unwrap_or(0);
        whole.push_str(rest.get(..size).unwrap_or_default());
        body = rest.get(size + 2..).unwrap_or_default();
    }
    whole
}
