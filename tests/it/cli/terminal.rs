//! Tables on a pseudo-terminal, which `script` from util-linux provides.

use std::process::{Command, Stdio};

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::PROGRAM;
use crate::fixtures::manifests::Ingress;

const HOST: &str = "checkout.eu-central.shop.test.example";
const ISSUER: &str = "Example Issuing CA";

/// Starts a gateway with a working host that has a long name, and a host whose Service is missing.
fn start(backend: &Backend) -> Gateway {
    let checkout = Ingress::new("checkout", HOST).path("Prefix", "/", "web");
    let typo = Ingress::new("typo", "typo.test.example").path("Prefix", "/", "wbe");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .secret("tls", &Authority::new(ISSUER).leaf(&[HOST]).issue())
        .ingress(&checkout.tls("tls"))
        .ingress(&typo)
        .start();

    assert_eq!(gateway.tls_client(HOST).get(HOST, "/").status, 200);
    eventually("the handshake to be counted", || {
        piped(&gateway, "handshakes").contains("checkout")
    });
    gateway
}

fn piped(gateway: &Gateway, command: &str) -> String {
    let arguments: Vec<_> = command.split(' ').collect();
    let (code, output, errors) = run_against(gateway, &arguments);
    assert_ne!(code, 2, "{command}: {errors}");
    output
}

fn on_terminal(gateway: &Gateway, columns: usize, command: &str) -> String {
    let admin = gateway.admin;
    let line = format!("stty cols {columns} && \"$PROGRAM\" {command} --admin {admin}");
    let output = Command::new("script")
        .args(["--quiet", "--command", &line, "/dev/null"])
        .envs([
            ("PROGRAM", PROGRAM),
            ("SHELL", "/bin/sh"),
            ("NO_COLOR", "1"),
        ])
        .stdin(Stdio::null())
        .output()
        .expect("script is installed");
    String::from_utf8(output.stdout).unwrap().replace('\r', "")
}

fn widest_line(text: &str) -> usize {
    text.lines().map(|line| line.chars().count()).max().unwrap()
}

#[test]
#[ignore = "requires script: cargo xtask test it"]
fn tables_fit_the_terminal() {
    let backend = Backend::echo();
    let gateway = start(&backend);
    for columns in [80, 200] {
        for (command, expected) in [
            ("hosts", HOST),
            ("hosts --routes", HOST),
            ("certs", HOST),
            ("certs --ocsp", HOST),
            ("certs --revocation", HOST),
            ("certs --expiry", "default/tls"),
            (format!("certs {HOST}").as_str(), HOST),
            ("handshakes", HOST),
            (format!("explain {HOST}").as_str(), "WHAT HAPPENS"),
            ("changes", "CHANGE"),
            ("status", "PROTOCOL"),
        ] {
            let text = on_terminal(&gateway, columns, command);
            assert!(text.contains(expected), "{command}:\n{text}");
            assert!(widest_line(&text) <= columns, "{command}:\n{text}");
        }
    }
}

#[test]
#[ignore = "requires script: cargo xtask test it"]
fn the_note_appears_only_if_something_is_left_out() {
    let backend = Backend::echo();
    let gateway = start(&backend);
    for (command, detail) in [("hosts", "GAVE UP"), ("certs", ISSUER)] {
        let narrow = on_terminal(&gateway, 80, command);
        assert!(narrow.contains("Use -o wide"), "{narrow}");

        let roomy = on_terminal(&gateway, 200, command);
        let wide = on_terminal(&gateway, 80, &format!("{command} -o wide"));
        for text in [roomy, wide] {
            assert!(text.contains(detail) && !text.contains("-o wide"), "{text}");
        }
    }
}

#[test]
#[ignore = "requires script: cargo xtask test it"]
fn piped_tables_are_not_fitted() {
    let backend = Backend::echo();
    let gateway = start(&backend);

    let certificates = piped(&gateway, "certs");
    let titles = certificates.lines().next().unwrap().split_whitespace();
    assert_eq!(
        titles.collect::<Vec<_>>().join(" "),
        "NAMES SOURCE SERIAL ALGORITHM EXPIRES OCSP HOSTS"
    );
    assert!(widest_line(&certificates) > 80, "{certificates}");
    assert!(!certificates.contains("-o wide"), "{certificates}");

    // A terminal that does not report its size has 0 columns.
    let sizeless = on_terminal(&gateway, 0, "certs");
    assert_eq!(sizeless.lines().next(), certificates.lines().next());
}

#[test]
#[ignore = "requires script: cargo xtask test it"]
fn wide_is_accepted_wherever_there_is_a_table_format() {
    let backend = Backend::echo();
    let gateway = start(&backend);
    for command in ["problems", "changes", "handshakes", "status", "grants"] {
        piped(&gateway, &format!("{command} -o wide"));
    }
    assert!(piped(&gateway, "certs -o wide").contains(ISSUER));
    assert!(piped(&gateway, "certs --expires-within 3650d -o wide").contains(ISSUER));

    let as_json = ["certs", "--expires-within", "14d", "-o", "json"];
    assert_eq!(run_against(&gateway, &as_json).0, 2);
}
