//! The nginx and Portcullis processes, each with its own services.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::{eventually, geoip, ports};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::case::{Case, DOMAIN, USERS};
use crate::certificates::CERTIFICATES;
use crate::services::Services;
use crate::{manifests, translate};

const PORTCULLIS: &str = env!("CARGO_BIN_EXE_portcullis");

#[derive(Clone, Copy)]
pub struct Ports {
    pub http: SocketAddr,
    pub https: SocketAddr,
}

pub struct Server {
    pub ports: Ports,
    pub services: Services,
    process: Child,
    folder: TempDir,
}

impl Server {
    pub fn nginx(installation: &Path, cases: &[Case]) -> Self {
        let [http, https] = ports::free_addresses();
        let (ports, services, site) = (Ports { http, https }, Services::start(cases), site());
        let modules = installation.join("usr/lib/nginx/modules");
        let modules = [
            "ndk_http",
            "ngx_http_set_misc",
            "ngx_http_headers_more_filter",
            "ngx_http_geoip2",
        ]
        .map(|name| format!("load_module {}/{name}_module.so;\n", modules.display()))
        .concat();
        // Only root can change the user, and the default user could not read the folder.
        let main = "daemon off; user root; pid pid; error_log stderr; events {}";
        let http_block = translate::configuration(cases, ports, &services);
        let folder = folder_with(&[
            (
                "nginx.conf",
                &format!("{modules}{main}\nhttp {{\n{http_block}}}\n"),
            ),
            ("site.crt", &site.leaf_pem),
            ("site.key", &site.key_pem),
            ("users", USERS),
            ("user-map", USERS),
            ("ca.crt", &CERTIFICATES.authority.pem()),
            (
                "client.pem",
                &(CERTIFICATES.ann.leaf_pem.clone() + &CERTIFICATES.ann.key_pem),
            ),
        ]);
        let mut command = Command::new(installation.join("nginx"));
        command
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(folder.path());
        Self::start(command, ports, services, folder, || {
            TcpStream::connect(http).is_ok()
        })
    }

    pub fn portcullis(cases: &[Case]) -> Self {
        let [http, https, admin] = ports::free_addresses();
        let services = Services::start(cases);
        let folder = folder_with(&[(
            "manifests/all.yaml",
            &manifests::all(cases, &services, &site()),
        )]);
        let program = std::env::var_os("ORACLE_PROGRAM").unwrap_or(PORTCULLIS.into());
        let mut command = Command::new(fs::canonicalize(program).unwrap());
        command.args(["serve", "--manifests", "manifests", "--state-dir", "state"]);
        // Each worker has its own cache for `auth-url`.
        command
            .args(["--bind-address", "127.0.0.1", "--workers", "1"])
            .env("PORTCULLIS_SSL_REDIRECT", "false");
        command.args(["--controller-class", manifests::CONTROLLER]);
        // ingress-nginx retries in its Lua balancer, which the test's nginx lacks.
        command.env("PORTCULLIS_PROXY_NEXT_UPSTREAM_TRIES", "1");
        command.env("PORTCULLIS_HTTP_SNIPPET", translate::DEFINITIONS);
        for (name, address) in [("http", http), ("https", https), ("admin", admin)] {
            command.arg(format!("--{name}-port={}", address.port()));
        }
        let is_ready = || {
            TcpStream::connect(admin).is_ok()
                && Client::plain(admin).get("localhost", "/readyz").status == 200
        };
        Self::start(command, Ports { http, https }, services, folder, is_ready)
    }

    fn start(
        mut command: Command,
        ports: Ports,
        services: Services,
        folder: TempDir,
        is_ready: impl Fn() -> bool,
    ) -> Self {
        let log = folder.path().join("log");
        let file = File::create(&log).unwrap();
        command
            .current_dir(folder.path())
            .stdout(file.try_clone().unwrap())
            .stderr(file);
        let mut server = Self {
            ports,
            services,
            process: command.spawn().unwrap(),
            folder,
        };
        eventually("the server is ready", || {
            assert!(
                server.has_not_exited(),
                "{command:?}: {}",
                fs::read_to_string(&log).unwrap()
            );
            is_ready()
        });
        server
    }

    fn has_not_exited(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    pub fn stop(&mut self, signal: Signal) {
        if self.has_not_exited() {
            kill_process(Pid::from_child(&self.process), signal).unwrap();
            self.process.wait().unwrap();
        }
    }

    /// Returns the differences that `migrate` reports for this server's manifests.
    pub fn migration_report(&self) -> Report {
        let mut migrate = Command::new(PORTCULLIS);
        migrate
            .current_dir(self.folder.path())
            .args(["migrate", "manifests", "--output", "json"]);
        let output = migrate.output().unwrap();
        Report(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}")))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop(Signal::INT);
    }
}

pub struct Report(Value);

impl Report {
    pub fn verdict(&self, case: &Case, index: usize) -> &str {
        let name = case.ingress_name(index);
        let mut ingresses = self.0["ingresses"].as_array().unwrap().iter();
        let found = ingresses.find(|ingress| ingress["name"] == name).unwrap();
        // This row is only about paths that start with `//`, and must not excuse other requests.
        let mut rows = found["differences"].as_array().unwrap().iter();
        if rows.all(|row| row["reason"] == "LeadingSlashes") {
            return "unchanged";
        }
        found["verdict"].as_str().unwrap()
    }

    /// Returns the reasons that are reported for all Ingresses, or for one in `case`.
    pub fn reasons(&self, case: &Case) -> BTreeSet<&str> {
        let names: Vec<_> = (0..case.ingresses.len())
            .map(|index| case.ingress_name(index))
            .collect();
        let ingresses = self.0["ingresses"].as_array().unwrap().iter();
        let own = ingresses.filter(|it| names.iter().any(|name| it["name"] == *name));
        let lists = own.map(|it| &it["differences"]).chain([&self.0["general"]]);
        lists
            .filter_map(Value::as_array)
            .flatten()
            .map(|it| it["reason"].as_str().unwrap())
            .collect()
    }
}

fn site() -> PemPair {
    Authority::new("Oracle")
        .leaf(&[&format!("*.{DOMAIN}")])
        .issue()
}

fn folder_with(files: &[(&str, &str)]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let record = json!({
        "city": {"names": {"en": "Zürich"}}, "location": {"latitude": 47.3769, "metro_code": 807},
        "subdivisions": [{"iso_code": "ZH"}], "is_anonymous": true,
    });
    let database = geoip::database(&[([192, 0, 2, 0].into(), 25, record)]);
    fs::write(folder.path().join("places.mmdb"), database).unwrap();
    for (name, content) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    folder
}
