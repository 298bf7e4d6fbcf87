//! A Redis server on loopback.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use portcullis_testing::process::{Process, freeze};
use portcullis_testing::{eventually, ports};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::required;

pub struct Redis {
    pub address: SocketAddr,
    process: Process,
    folder: TempDir,
}

impl Redis {
    pub fn start() -> Self {
        Self::with("port PORT", &[])
    }

    /// Starts a server. `settings` can refer to `files` and to `PORT`.
    pub fn with(settings: &str, files: &[(&str, &str)]) -> Self {
        let ([address], folder) = (ports::free_addresses(), tempfile::tempdir().unwrap());
        let settings = settings.replace("PORT", &address.port().to_string());
        let settings = format!("bind 127.0.0.1\nsave ''\n{settings}\n");
        for (name, content) in files
            .iter()
            .copied()
            .chain([("redis.conf", settings.as_str())])
        {
            fs::write(folder.path().join(name), content).unwrap();
        }
        Self {
            address,
            process: spawn(&folder, address),
            folder,
        }
    }

    /// Suspends the server. The kernel still accepts connections.
    pub fn freeze(&self) {
        freeze(self.process.pid());
    }

    pub fn stop(&mut self) {
        self.process.stop(Signal::KILL);
    }

    /// Starts the server again, without its data.
    pub fn start_again(&mut self) {
        self.process = spawn(&self.folder, self.address);
    }

    /// Runs a script, and returns its result.
    pub fn eval(&self, script: &str) -> String {
        self.call(&["EVAL", script, "0"])
    }

    pub fn call(&self, command: &[&str]) -> String {
        let mut client = Command::new(required::program("redis-cli", "redis-tools"));
        let output = client
            .args(["-p", &self.address.port().to_string()])
            .args(command)
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}

fn spawn(folder: &TempDir, address: SocketAddr) -> Process {
    let mut server = Command::new(required::program("redis-server", "redis-server"));
    let is_sentinel = fs::read_to_string(folder.path().join("redis.conf"))
        .unwrap()
        .contains("sentinel monitor");
    let process = Process::spawn_with_log(
        server
            .args(["redis.conf", "--logfile", "/dev/stderr"])
            .args(is_sentinel.then_some("--sentinel"))
            .current_dir(folder)
            .stdout(Stdio::null()),
    );
    eventually("the port of Redis", || TcpStream::connect(address).is_ok());
    process
}
