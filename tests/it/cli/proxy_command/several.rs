//! Several `proxy` commands of one user.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};

use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::client::Client;
use portcullis_testing::{eventually, ports};
use rustix::process::Signal;

use super::{Home, Running, curl};

impl Home {
    fn add(&self, to: &Running, host: &str, backend: &Backend) -> Running {
        let process = self.spawn(&format!("proxy {host} {}", backend.address()), host);
        let added = Running {
            process,
            https: to.https,
        };
        eventually(host, || self.serves(to, host));
        added
    }

    fn serves(&self, proxy: &Running, host: &str) -> bool {
        curl(&self.root(), host, proxy.https) == "200"
    }
}

#[test]
fn added_site_is_served_until_its_command_ends() {
    let (home, first, second) = (Home::new(), Backend::echo(), Backend::echo());
    let proxy = home.start(&format!("proxy app.test {}", first.address()));
    for (signal, code) in [
        (Signal::INT, Some(0)),
        (Signal::KILL, None),
        (Signal::TERM, Some(0)),
    ] {
        let mut added = home.add(&proxy, "other.test", &second);
        let has_printed = |text: &str| {
            fs::read_to_string(home.path("other.test"))
                .unwrap()
                .contains(text)
        };
        assert!(has_printed(&format!("https://other.test:{}", proxy.https)));
        assert_eq!(added.process.stop(signal).code(), code);
        eventually("the removal", || !home.serves(&proxy, "other.test"));
    }
    assert!(first.requests().is_empty() && home.serves(&proxy, "app.test"));
    let log = fs::read_to_string(home.path("log")).unwrap();
    assert_eq!(log.matches(" serving ").count(), 1, "no restart: {log}");
}

#[test]
fn added_sites_keep_their_ports_when_first_command_ends() {
    for signal in [Signal::INT, Signal::KILL] {
        let (home, backend) = (Home::new(), Backend::echo());
        let mut proxy = home.start(&format!("proxy app.test {}", backend.address()));
        let added = ["b.test", "c.test"].map(|host| home.add(&proxy, host, &backend));
        proxy.process.stop(signal);
        eventually("the successor", || {
            !home.serves(&proxy, "app.test")
                && home.serves(&proxy, "b.test")
                && home.serves(&proxy, "c.test")
        });
        drop(added);
    }
}

#[test]
fn added_site_survives_the_first_command_draining() {
    let (home, backend) = (Home::new(), Backend::echo());
    let [http, https, admin] = ports::free_with_spares();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let start = |host: &str, target: SocketAddr| {
        let line = format!(
            "proxy {host} {target} --http-port={http} --https-port={https} --admin-port={admin}"
        );
        Running {
            process: home.spawn(&line, host),
            https,
        }
    };
    let first = start("app.test", silent.local_addr().unwrap());
    eventually("the HTTPS port", || {
        TcpStream::connect(("127.0.0.1", https)).is_ok()
    });
    let second = start("other.test", backend.address());
    eventually("the second site", || home.serves(&second, "other.test"));
    let mut client = Client::tls(([127, 0, 0, 1], https).into(), Some("app.test"));
    client.send("GET / HTTP/1.1\r\nHost: app.test\r\n\r\n");
    let (mut open, _) = silent.accept().unwrap();
    first.process.signal(Signal::TERM);
    eventually("the successor", || {
        fs::read_to_string(home.path("other.test"))
            .unwrap()
            .contains(" serving ")
            && home.serves(&second, "other.test")
    });
    open.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
    assert_eq!(client.response().status, 204);
}

#[test]
fn a_site_cannot_replace_another_or_lead_to_the_gateway() {
    let (home, backend) = (Home::new(), Backend::echo());
    let proxy = home.start(&format!("proxy app.test {}", backend.address()));
    for (line, reason) in [
        (
            format!("proxy APP.test {}", refusing_address()),
            "it already serves app.test",
        ),
        (
            format!("proxy other.test {}", proxy.https),
            "the gateway itself",
        ),
    ] {
        let output = home.run(&line, "");
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
    assert!(home.serves(&proxy, "app.test"));
}

#[test]
fn other_options_get_a_gateway_of_their_own() {
    let (home, backend) = (Home::new(), Backend::echo());
    let first = home.start(&format!("proxy app.test {}", backend.address()));
    for (flags, reason) in [
        ("", "other ports"),
        (
            " --bind-address=127.0.0.1,127.0.0.2",
            "another --bind-address",
        ),
    ] {
        let second = home.start(&format!("proxy other.test {}{flags}", backend.address()));
        assert!(home.serves(&second, "other.test") && !home.serves(&first, "other.test"));
        assert!(
            fs::read_to_string(home.path("log"))
                .unwrap()
                .contains(reason),
            "{reason}"
        );
    }
}

#[test]
fn commands_find_the_proxy_unless_an_address_is_given() {
    let (home, backend, nobody) = (Home::new(), Backend::echo(), refusing_address());
    let problems = |line: &str| {
        let output = home
            .command(line)
            .env("PORTCULLIS_ADMIN_PORT", nobody.port().to_string())
            .output()
            .unwrap();
        String::from_utf8([output.stderr, output.stdout].concat()).unwrap()
    };
    assert!(problems("problems").contains("Start a gateway with portcullis serve"));
    let _proxy = home.start(&format!("proxy app.test {}", backend.address()));
    eventually("the report", || {
        problems("problems").ends_with("No problems.\n")
    });
    assert!(problems("problems").starts_with("info: showing portcullis proxy"));
    assert!(problems(&format!("problems --admin {nobody}")).contains("cannot connect"));
}
