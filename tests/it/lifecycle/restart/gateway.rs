//! A gateway on free loopback ports, with a site that has one backend.

use std::cell::Cell;
use std::fs;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustix::process::{Pid, Signal, kill_process};
use rustls_pki_types::CertificateDer;
use serde_json::Value;

use crate::fixtures::launcher::{self, Folder, Launcher, PROGRAM};

pub const HOST: &str = "app.example.com";

pub struct Gateway {
    running: launcher::Gateway,
    pub root: CertificateDer<'static>,
    /// The newest generation that was seen to serve alone.
    newest: Cell<u64>,
}

pub struct Plan {
    pub launcher: Launcher,
    root: CertificateDer<'static>,
    program: PathBuf,
}

impl Plan {
    pub fn new(backend: SocketAddr) -> Self {
        let folder = Folder::new("workers: 2\naccess-log: false");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        )
        .unwrap();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let leaf = CertificateParams::new(vec![HOST.to_owned()])
            .unwrap()
            .signed_by(&key, &authority)
            .unwrap();
        folder.write("manifests/app.crt", &leaf.pem());
        folder.write("manifests/app.key", &key.serialize_pem());
        write_site(&folder, backend, "first");
        Self {
            launcher: Launcher::new(folder),
            root: authority.der().clone(),
            program: PROGRAM.into(),
        }
    }

    pub fn with(self, key: &str, value: &str) -> Self {
        self.launcher.folder.set(&format!("{key}: {value}"));
        self
    }

    /// Runs a copy of the executable that can be replaced.
    pub fn with_program(self) -> Self {
        self.with_copy_of(PROGRAM)
    }

    pub fn with_copy_of(mut self, program: &str) -> Self {
        self.program = self.launcher.folder.path("portcullis");
        copy_program(program, &self.program);
        self
    }

    /// Returns the command, for tests that start it differently.
    pub fn command(&self) -> Command {
        self.launcher.command(Command::new(&self.program))
    }

    pub fn start(self) -> Gateway {
        let command = self.command();
        self.start_as(command)
    }

    pub fn start_as(self, command: Command) -> Gateway {
        Gateway {
            running: self.launcher.spawn(command).ready(),
            root: self.root,
            newest: Cell::new(0),
        }
    }
}

impl Gateway {
    pub fn write_site(&self, backend: SocketAddr, mark: &str) {
        write_site(&self.folder, backend, mark);
    }

    /// Returns the number of the only generation.
    pub fn serving(&self) -> u64 {
        self.serving_from(0).0
    }

    /// Returns the process ID of the only generation.
    pub fn serving_pid(&self) -> u32 {
        self.serving_from(0).1
    }

    /// Waits until a generation after `before` has replaced it.
    pub fn until_after(&self, before: u64) -> u64 {
        self.serving_from(before + 1).0
    }

    /// Waits for a serving generation numbered `first` or later. This ignores the outdated status
    /// from a replaced generation, which accepts connections until it starts to drain.
    fn serving_from(&self, first: u64) -> (u64, u32) {
        let first = first.max(self.newest.get());
        let alone = |status: &Value| matches!(in_state(status, "serving")[..], [(only, _)] if only >= first);
        let status = self.until(&format!("generation {first} or a later one serves"), alone);
        let serving = in_state(&status, "serving")[0];
        self.newest.set(serving.0);
        serving
    }

    /// Replaces the executable.
    pub fn replace_program(&self, with: &str) {
        let staged = self.folder.path("portcullis.new");
        copy_program(with, &staged);
        fs::rename(staged, self.folder.path("portcullis")).unwrap();
    }

    /// Sends SIGTERM and returns the exit code.
    pub fn stop(mut self) -> Option<i32> {
        self.process.stop(Signal::TERM).code()
    }
}

impl Deref for Gateway {
    type Target = launcher::Gateway;

    fn deref(&self) -> &Self::Target {
        &self.running
    }
}

impl DerefMut for Gateway {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.running
    }
}

/// Returns the number and process ID of each generation in this state.
pub fn in_state(status: &Value, state: &str) -> Vec<(u64, u32)> {
    let generations = status["generations"].as_array().into_iter().flatten();
    let of_state = generations.filter(|generation| generation["state"] == state);
    let number = |value: &Value| value.as_u64().unwrap();
    of_state
        .map(|g| {
            (
                number(&g["generation"]),
                u32::try_from(number(&g["pid"])).unwrap(),
            )
        })
        .collect()
}

pub fn process(pid: u32) -> Pid {
    Pid::from_raw(i32::try_from(pid).unwrap()).unwrap()
}

pub fn kill(pid: u32, signal: Signal) {
    kill_process(process(pid), signal).unwrap();
}

/// Copies the program in another process. A child that another test is starting would inherit this
/// process's descriptor, and a file that is open for writing cannot be executed (`ETXTBSY`).
fn copy_program(from: &str, to: &Path) {
    assert!(
        Command::new("cp")
            .arg(from)
            .arg(to)
            .status()
            .unwrap()
            .success()
    );
}

fn write_site(folder: &Folder, backend: SocketAddr, mark: &str) {
    let site = format!(
        "apiVersion: v1
kind: Service
metadata: {{name: app, namespace: default}}
spec: {{ports: [{{name: http, port: 80}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: app, namespace: default, labels: {{kubernetes.io/service-name: app}}}}
addressType: IPv4
ports: [{{name: http, port: {}}}]
endpoints: [{{addresses: [{}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: app, namespace: default}}
spec:
  rules:
  - host: {HOST}
    http:
      paths:
      - {{path: /, pathType: Prefix, backend: {{service: {{name: app, port: {{number: 80}}}}}}}}
      - {{path: /{mark}, pathType: Exact, backend: {{service: {{name: app, port: {{number: 80}}}}}}}}
",
        backend.port(),
        backend.ip()
    );
    folder.write("manifests/site.yaml", &site);
}
