//! `portcullis proxy` and `portcullis trust`, with a temporary home directory and its trust stores.

mod pins;
mod several;
mod target_tls;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use portcullis_base::names::HostPattern;
use portcullis_base::outgoing::lookup::loopback_addresses;
use portcullis_issuers::local_ca::LocalCa;
use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::process::Process;
use portcullis_testing::{curl, eventually, ports};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

use crate::fixtures::launcher::portcullis;
use crate::guards::oidc::browser::Browser;
use crate::guards::oidc::provider::{CLIENT_ID, CLIENT_SECRET, Provider};

struct Home(TempDir);

struct Running {
    process: Process,
    https: u16,
}

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn root(&self) -> PathBuf {
        self.path(".local/share/portcullis/local-ca/ca.crt")
    }

    fn command(&self, line: &str) -> Command {
        let mut command = portcullis();
        command
            .env_clear()
            .env("HOME", self.0.path())
            .env("PATH", std::env::var_os("PATH").unwrap());
        command
            .args(line.split(' '))
            .current_dir(&self.0)
            .stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str, input: &str) -> Output {
        fs::write(self.path("input"), input).unwrap();
        self.command(line)
            .stdin(File::open(self.path("input")).unwrap())
            .output()
            .unwrap()
    }

    fn start(&self, line: &str) -> Running {
        // A successor takes the next admin port while this gateway drains.
        let [http, https, admin] = ports::free_with_spares();
        let line = format!("{line} --http-port={http} --https-port={https} --admin-port={admin}");
        let running = Running {
            process: self.spawn(&line, "log"),
            https,
        };
        eventually("the HTTPS port", || {
            TcpStream::connect(("127.0.0.1", https)).is_ok()
        });
        running
    }

    fn spawn(&self, line: &str, log: &str) -> Process {
        let path = self.path(log);
        let log = File::create(&path).unwrap();
        Process::spawn(
            self.command(line)
                .stdout(log.try_clone().unwrap())
                .stderr(log),
        )
        .logging_to(&path)
        .stopped_by(Signal::TERM)
    }
}

/// Returns the status of a request over a connection that is verified with `root`, or the error.
pub fn curl(root: &Path, host: &str, port: u16) -> String {
    let mut curl = curl::command();
    curl.args(["-sS", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"])
        .arg(root);
    curl.args([
        "--resolve",
        &format!("{host}:{port}:127.0.0.1"),
        &format!("https://{host}:{port}/"),
    ]);
    let output = curl.output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn certificates_verify_from_the_first_connection() {
    let (home, plain) = (Home::new(), Backend::echo());
    let secured = Backend::secured_echo(&Authority::new("backend").leaf(&["localhost"]).issue());
    let port = plain.address().port();
    let proxy = home.start(&format!(
        "proxy app.localhost {port} localhost :{port} *.api.test https://{}",
        secured.address()
    ));
    for host in ["app.localhost", "localhost", "v1.api.test"] {
        assert_eq!(curl(&home.root(), host, proxy.https), "200", "{host}");
    }
    assert_eq!((plain.requests().len(), secured.requests().len()), (2, 1));
    let log = fs::read_to_string(home.path("log")).unwrap();
    assert!(
        log.contains(&format!(
            "https://app.localhost:{}  ->  http://localhost:{port}",
            proxy.https
        )),
        "{log}"
    );
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
    drop(proxy);
    assert_eq!(
        fs::read_dir(home.path(".local/share/portcullis"))
            .unwrap()
            .count(),
        1,
        "only the CA stays"
    );
}

#[test]
fn paths_of_a_host_have_their_own_targets() {
    for (flag, expected) in [
        ("", ["/v1.0/users?page=2", "/v1.0"]),
        (" --strip-prefix", ["/users?page=2", "/"]),
    ] {
        let (home, web, api) = (Home::new(), Backend::echo(), Backend::echo());
        let proxy = home.start(&format!(
            "proxy app.test {} app.test/v1.0/ {}{flag}",
            web.address(),
            api.address()
        ));
        let mut client = Client::tls(([127, 0, 0, 1], proxy.https).into(), Some("app.test"));
        for target in [
            "/v1.0/users?page=2",
            "/v1.0",
            "/v1.01",
            "/v1-0/users",
            "/V1.0",
        ] {
            assert_eq!(
                client
                    .ask(format!("GET {target} HTTP/1.1\r\nHost: app.test\r\n\r\n"))
                    .status,
                200
            );
        }
        let targets = |backend: &Backend| {
            backend
                .requests()
                .into_iter()
                .map(|it| it.target)
                .collect::<Vec<_>>()
        };
        assert_eq!(targets(&api), expected);
        assert_eq!(targets(&web), ["/v1.01", "/v1-0/users", "/V1.0"]);
        let log = fs::read_to_string(home.path("log")).unwrap();
        assert!(
            log.contains(&format!("https://app.test:{}/v1.0  ->", proxy.https)),
            "{log}"
        );
        assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
    }
}

#[test]
fn read_timeout_is_a_year_unless_a_variable_limits_it() {
    let home = Home::new();
    let mut command = home.command("proxy app.test 3000 --save app.yaml");
    assert!(
        command
            .env("PORTCULLIS_PROXY_SEND_TIMEOUT", "5s")
            .output()
            .unwrap()
            .status
            .success()
    );
    let saved = fs::read_to_string(home.path("app.yaml")).unwrap();
    assert!(
        saved.contains(r#"proxy-read-timeout: "31536000""#)
            && !saved.contains("proxy-send-timeout"),
        "{saved}"
    );
}

#[test]
fn a_folder_gets_hints_about_what_has_no_effect() {
    let home = Home::new();
    assert!(
        home.run("proxy app.test 3000 --save site/app.yaml", "")
            .status
            .success()
    );
    let manifests = fs::read_to_string(home.path("site/app.yaml")).unwrap();
    let without_tls = manifests.replace("  tls:\n  - hosts:\n    - app.test\n", "");
    fs::write(home.path("site/app.yaml"), without_tls).unwrap();
    fs::write(home.path("site/settings.yaml"), "proxy-body-size: 8m\n").unwrap();
    let log_of = |line| {
        let _gateway = home.start(line);
        let log = || fs::read_to_string(home.path("log")).unwrap();
        eventually("the hint about spec.tls", || {
            log().contains("TlsNotRequested")
        });
        log()
    };
    let hint = "add --settings site/settings.yaml";
    assert!(log_of("serve site --local-ca").contains(hint));
    assert!(log_of("serve site/app.yaml site/settings.yaml --local-ca").contains(hint));
    assert!(!log_of("serve site --local-ca --settings site/settings.yaml").contains(hint));
}

#[test]
fn ctrl_c_does_not_wait_for_a_websocket() {
    let upgrade = "Upgrade: websocket\r\nConnection: Upgrade\r\n\r\n";
    let backend = Backend::answering(
        format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}"),
        After::KeepAlive,
    );
    let home = Home::new();
    let mut proxy = home.start(&format!("proxy app.test {}", backend.address()));
    let mut client = Client::tls(([127, 0, 0, 1], proxy.https).into(), Some("app.test"));
    assert_eq!(
        client
            .ask(format!("GET / HTTP/1.1\r\nHost: app.test\r\n{upgrade}"))
            .status,
        101
    );
    assert!(proxy.process.stop(Signal::INT).success());
    assert!(
        fs::read_to_string(home.path("log"))
            .unwrap()
            .contains("closing the remaining connections")
    );
}

#[test]
fn localhost_means_each_address_family() {
    for address in loopback_addresses() {
        // An ephemeral port could belong to another server in the other family.
        let [port] = ports::free();
        let server = TcpListener::bind((*address, port)).unwrap();
        std::thread::spawn(move || {
            for mut stream in server.incoming().flatten() {
                // Health checks send nothing.
                if BufReader::new(&stream)
                    .lines()
                    .map_while(Result::ok)
                    .any(|line| line.is_empty())
                {
                    stream
                        .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                        .unwrap();
                }
            }
        });
        let home = Home::new();
        let proxy = home.start(&format!("proxy app.test {port} --bind-address localhost"));
        eventually("the port", || {
            TcpStream::connect((*address, proxy.https)).is_ok()
        });
        let mut client = Client::tls((*address, proxy.https).into(), Some("app.test"));
        assert_eq!(client.get("app.test", "/").status, 204, "{address}");
    }
}

#[test]
fn certificates_of_the_local_ca_get_no_hsts() {
    let (home, backend) = (Home::new(), Backend::echo());
    let proxy = home.start(&format!("proxy app.internal {}", backend.address().port()));
    let mut client = Client::tls(([127, 0, 0, 1], proxy.https).into(), Some("app.internal"));
    let response = client.get("app.internal", "/");
    assert_eq!(
        (response.status, response.field("strict-transport-security")),
        (200, None)
    );
}

#[test]
fn saved_manifests_are_served_by_the_printed_command() {
    let (home, backend) = (Home::new(), Backend::echo());
    let save = format!("proxy app.test {} --save site/app.yaml", backend.address());
    let printed = String::from_utf8(home.run(&save, "").stdout).unwrap();
    let gateway = home.start(printed.trim().rsplit_once("portcullis ").unwrap().1);
    assert_eq!(curl(&home.root(), "app.test", gateway.https), "200");
    assert_eq!(
        home.run(&save, "").status.code(),
        Some(1),
        "an existing file is not overwritten"
    );
}

#[test]
fn a_public_address_is_ordered_from_the_ca() {
    let (home, ca) = (Home::new(), refusing_address());
    let acme = format!(
        "--acme-email a@example.com --acme-directory https://{ca}/ --bind-address 127.0.0.1"
    );
    let _proxy = home.start(&format!("proxy 192.0.2.7 3000 2001:db8::7 3000 {acme}"));
    for address in ["192.0.2.7", "[2001:db8::7]"] {
        let reason = format!("no new certificate for {address}: cannot register an account");
        eventually(&reason, || {
            fs::read_to_string(home.path("log"))
                .unwrap()
                .contains(&reason)
        });
    }
}

#[test]
fn default_ports_avoid_the_targets() {
    let printed = Home::new()
        .run("proxy app.test 8080 --save app.yaml", "")
        .stdout;
    assert!(
        String::from_utf8(printed)
            .unwrap()
            .contains("--http-port=8081")
    );
}

#[test]
fn wrong_usage_says_what_to_do() {
    for (arguments, advice) in [
        ("app.test", "write HOST TARGET"),
        ("3000 app.test", "expected a name"),
        ("app.test:443 3000", "--https-port"),
        ("app.test 3000 APP.test 4000", "two targets"),
        ("app.test 99999", "from 1 to 65535"),
        ("app.test 3000 --http-port 3000", "the gateway itself"),
        ("*.localhost 3000", "such as *.app.localhost"),
        ("shop.invalid 3000", "add --acme-email"),
    ] {
        let output = Home::new().run(&format!("proxy {arguments}"), "");
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(advice),
            "{output:?}"
        );
    }
}

#[test]
fn the_key_of_the_local_ca_is_useless_for_other_names() {
    let home = Home::new();
    let ca = LocalCa::open(home.0.path()).unwrap();
    for (host, expected) in [
        ("a.test", "OK"),
        ("a.invalid", "subtree violation"),
        ("192.0.2.1", "subtree violation"),
    ] {
        fs::write(
            home.path("leaf"),
            ca.issue(&HostPattern::parse(host).unwrap())
                .unwrap()
                .to_pem(),
        )
        .unwrap();
        let mut verify = Command::new("openssl");
        verify
            .args(["verify", "-x509_strict", "-CAfile"])
            .arg(&ca.root_file)
            .arg(home.path("leaf"));
        let output = format!("{:?}", verify.output().unwrap());
        assert!(output.contains(expected), "{host}: {output}");
    }
}

#[test]
fn trust_asks_before_it_changes_a_store() {
    let home = Home::new();
    fs::create_dir(home.path("anchors")).unwrap();
    let installed = || -> Vec<_> {
        fs::read_dir(home.path("anchors"))
            .unwrap()
            .map(|file| fs::read(file.unwrap().path()).unwrap())
            .collect()
    };
    for answer in ["", "\n", "no\n"] {
        assert_eq!(
            home.run("trust --store anchors", answer).status.code(),
            Some(1)
        );
        assert!(installed().is_empty());
    }
    assert!(home.run("trust --store anchors", "y\n").status.success());
    assert_eq!(installed(), [fs::read(home.root()).unwrap()]);
    assert!(
        home.run("trust --store anchors --remove --yes", "")
            .status
            .success()
    );
    assert!(installed().is_empty());
    assert_eq!(
        home.run("trust --store missing --store anchors --yes", "")
            .status
            .code(),
        Some(1)
    );
    assert_eq!(
        installed().len(),
        1,
        "a failing store does not stop the others"
    );
}

#[test]
#[ignore = "requires certutil: cargo xtask test it"]
fn trust_changes_the_databases_of_browsers() {
    let home = Home::new();
    let databases = [".pki/nssdb", ".mozilla/firefox/a b.default"].map(|name| home.path(name));
    let program = crate::required::program("certutil", "libnss3-tools");
    let certutil = |database: &Path, arguments: &[&str]| {
        Command::new(&program)
            .args(arguments)
            .arg("-d")
            .arg(database)
            .output()
            .unwrap()
    };
    for database in &databases {
        fs::create_dir_all(database).unwrap();
        assert!(
            certutil(database, &["-N", "--empty-password"])
                .status
                .success()
        );
    }
    for (flags, roots) in [
        ("--yes", 1),
        ("--yes", 1),
        ("--yes --remove", 0),
        ("--remove", 0),
    ] {
        let output = home.run(&format!("trust --only browsers {flags}"), "");
        assert!(output.status.success(), "{output:?}");
        for database in &databases {
            let list = String::from_utf8(certutil(database, &["-L"]).stdout).unwrap();
            assert_eq!(list.matches("C,,").count(), roots, "{flags}: {list}");
        }
    }
}

#[test]
fn completions_and_man_pages_cover_the_commands() {
    let home = Home::new();
    for shell in ["bash", "zsh", "fish"] {
        let script =
            String::from_utf8(home.run(&format!("completions {shell}"), "").stdout).unwrap();
        assert!(
            script.contains("acme-email") && script.contains("trust"),
            "{shell}"
        );
    }
    assert!(home.run("man pages", "").status.success());
    assert!(
        fs::read_to_string(home.path("pages/portcullis-proxy.1"))
            .unwrap()
            .contains(r"\-\-save")
    );
    assert!(
        home.path("pages/portcullis.1").exists()
            && !home.path("pages/portcullis-generation.1").exists()
    );
}

#[test]
fn a_site_is_put_behind_a_login() {
    let (home, backend, provider) = (Home::new(), Backend::echo(), Provider::start());
    fs::write(home.path("secret"), format!("{CLIENT_SECRET}\n")).unwrap();
    let line = format!(
        "proxy app.localhost {} --oidc-issuer={} --oidc-client-id={CLIENT_ID} --oidc-client-secret-file=secret",
        backend.address().port(),
        provider.issuer()
    );
    for (flags, message) in [
        ("", "--oidc-allow"),
        (" --oidc-allow=", "--oidc-allow must be"),
    ] {
        let output = home.run(&format!("{line}{flags} --save=site.yaml"), "");
        assert_eq!(output.status.code(), Some(2));
        assert!(
            String::from_utf8(output.stderr).unwrap().contains(message),
            "{flags}"
        );
    }
    let line = format!(r#"{line} --oidc-allow=groups="staff""#);
    assert!(
        home.run(&format!("{line} --save=site.yaml"), "")
            .status
            .success()
    );
    assert_eq!(
        fs::metadata(home.path("site.yaml")).unwrap().mode() & 0o777,
        0o600
    );

    let proxy = home.start(&line);
    let mut browser = Browser::new(([127, 0, 0, 1], proxy.https).into(), "app.localhost");
    browser.log_in(&provider, "/", &json!({"groups": ["staff"]}));
    assert_eq!(browser.open("/").status, 200);
    assert_eq!(
        backend.only_request().field("x-auth-request-user"),
        Some("u1")
    );
    let redirect_uri = format!("https://app.localhost:{}/.portcullis/callback", proxy.https);
    assert!(
        fs::read_to_string(home.path("log"))
            .unwrap()
            .contains(&redirect_uri)
    );
}
