//! The recipe in `docs/dns-providers.md`, with the real Lexicon and Knot as the provider.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::knot::{Knot, SECRET};
use portcullis_testing::process::Process;
use serde_json::json;

use super::{certificate, pebble, setup};
use crate::fixtures::network::Network;
use crate::repository::manual::markdown::code_blocks;
use crate::required;

const PAGE: &str = include_str!("../../../../docs/dns-providers.md");
const AUTHORIZATION: &str = "Bearer confidential";

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Runs `test` with the hook. Lexicon only uses port 53, so each test has its own network.
fn with_hook(variables: &[(&str, &str)], test: impl FnOnce(&Path, &Knot) + Send) {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    fs::write(folder.join("dns-hook.token"), format!("{AUTHORIZATION}\n")).unwrap();

    fs::write(folder.join("resolv.conf"), "nameserver 127.0.0.1\n").unwrap();

    let mut command = Command::new("unshare");
    command
        .args([
            "--mount",
            "sh",
            "-c",
            r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#,
        ])
        .arg(folder.join("resolv.conf"))
        .arg(required::tool_folder("lexicon").join("bin/python"))
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/config/dns-hook/hook.py"
        ))
        .env("HOOK_AUTHORIZATION_FILE", folder.join("dns-hook.token"))
        .env("TLDEXTRACT_CACHE_PATH", folder.join("suffixes"))
        .envs(variables.iter().copied())
        .stderr(File::create(folder.join("log")).unwrap());

    Network::new(&["home"]).on("home", || {
        let knotd = required::program("knotd", "knot");
        let knot = Knot::start_at(&knotd, loopback(53), "_acme-challenge.home TXT kept");
        let _hook = Process::spawn(&mut command).logging_to(&folder.join("log"));
        eventually("the hook", || TcpStream::connect(loopback(8053)).is_ok());
        test(folder, &knot);
    });
}

/// Returns the page's code block that starts with `start`, adapted to Knot's zone.
fn example(start: &str) -> String {
    let mut blocks = code_blocks(PAGE).into_iter();
    let (_, text) = blocks.find(|(_, text)| text.starts_with(start)).unwrap();
    text.trim_end().replace("example.com", "example")
}

#[test]
#[ignore = "requires root, Pebble, Knot and Lexicon: cargo xtask test it"]
fn the_recipe_gets_a_wildcard_and_leaves_no_record() {
    let key = format!("hmac-sha256:portcullis:{SECRET}");
    let variables = [
        ("HOOK_PROVIDER", "ddns"),
        ("HOOK_ZONES", "example"),
        ("LEXICON_DDNS_AUTH_TOKEN", &key),
        ("LEXICON_DDNS_DDNS_SERVER", "127.0.0.1"),
    ];

    with_hook(&variables, |folder, knot| {
        let mut pebble = pebble();
        pebble.start_with_dns(knot.address);

        let providers = example("- domains").replace("/etc/portcullis", folder.to_str().unwrap());
        let gateway = setup(&pebble)
            .named("dns.txt", &format!("{providers}\n  resolvers: [127.0.0.1]"))
            .setting("acme-dns: manifests/dns.txt")
            .named("photos.yaml", &example("kind: Sites"))
            .start();

        // The order has several steps that each start Python.
        for action in ["/present", "/cleanup"] {
            eventually(action, || {
                fs::read_to_string(folder.join("log"))
                    .unwrap()
                    .contains(action)
            });
        }
        assert_eq!(
            certificate(&gateway, "photos.home.example"),
            certificate(&gateway, "other.home.example")
        );
        eventually("the deletion of the value", || {
            let zone = knot.zone();
            zone.contains("Zone dump") && zone.contains("kept") && zone.matches("TXT").count() == 1
        });
    });
}

#[test]
#[ignore = "requires root, Knot and Lexicon: cargo xtask test it"]
fn the_hook_refuses_other_changes_and_logs_no_credentials() {
    // Lexicon quotes an unknown provider in its error, just as it could quote a URL with a token.
    let variables = [
        ("HOOK_PROVIDER", "confidential"),
        ("HOOK_ZONES", "other.example, a.example."),
        ("LEXICON_DDNS_AUTH_TOKEN", "confidential"),
    ];

    with_hook(&variables, |folder, _| {
        let digest = "-".repeat(43);
        let long_name = "a.".repeat(2100) + "example.";
        for (authorization, name, value, status) in [
            ("Bearer wrong", "_acme-challenge.a.example.", &*digest, 401),
            (AUTHORIZATION, "_acme-challenge.aa.example.", &digest, 403),
            (AUTHORIZATION, "a.example.", "v=spf1 +all", 400),
            (AUTHORIZATION, &long_name, &digest, 400),
            (AUTHORIZATION, "_acme-challenge.a.example.", &digest, 502),
        ] {
            let body = json!({ "fqdn": name, "value": value }).to_string();
            let response = Client::plain(loopback(8053)).ask(format!(
                "POST /present HTTP/1.1\r\nAuthorization: {authorization}\r\n\
                 Content-Length: {}\r\n\r\n{body}",
                body.len()
            ));
            assert_eq!(response.status, status, "{body}");
        }

        let log = fs::read_to_string(folder.join("log")).unwrap();
        assert!(
            log.contains("$LEXICON_") && !log.contains("confidential"),
            "{log}"
        );
    });
}
