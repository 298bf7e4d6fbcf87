//! `portcullis demo`.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use portcullis_testing::backend::refusing_address;
use portcullis_testing::process::Process;
use rustix::process::Signal;

use crate::fixtures::launcher::portcullis;
use crate::repository::manual::markdown::{Page, code_blocks};

/// Starts a demo, and returns it with the lines that it prints.
fn start(state_dir: &Path, more: &[&str]) -> (Process, impl Iterator<Item = String> + use<>) {
    let mut command = portcullis();
    command
        .args(["demo", "--rotate-every", "1"])
        .args(more)
        .env("PORTCULLIS_STATE_DIR", state_dir)
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let mut demo = Process::spawn_with_log(&mut command).stopped_by(Signal::INT);
    let lines = BufReader::new(demo.child.stdout.take().unwrap()).lines();
    (demo, lines.map(Result::unwrap))
}

/// Replaces each number with `#`.
fn without_figures(text: &str) -> String {
    let mut masked = text.replace(|letter: char| letter.is_ascii_digit(), "#");
    while masked.contains("##") {
        masked = masked.replace("##", "#");
    }
    masked
}

#[test]
fn shows_what_the_readme_says_on_one_screen() {
    let state_dir = tempfile::tempdir().unwrap();
    let (mut demo, lines) = start(state_dir.path(), &["--duration", "600"]);
    let mut printed = Vec::new();
    for line in lines {
        // This is the last bad renewal.
        if line.contains("a client certificate") {
            demo.signal(Signal::INT);
        }
        printed.push(line);
    }
    let text = printed.join("\n");
    assert!(demo.wait().success(), "{text}");

    // The command and the next prompt take a line each.
    assert!(printed.len() <= 22, "{text}");
    assert!(printed.iter().all(|line| line.len() <= 80), "{text}");
    assert!(!text.contains('\x1b'), "no escapes without a terminal");
    assert!(!text.contains("commands.sh"), "{text}");
    assert!(text.ends_with("10 checks, 0 failed"), "{text}");

    let readme = Page::read("README.md");
    let blocks = code_blocks(&readme.text);
    let (_, excerpt) = blocks.iter().find(|block| block.0 == "text").unwrap();
    assert!(
        without_figures(&text).contains(without_figures(excerpt).trim_end()),
        "README.md shows other output than\n{text}"
    );
}

#[test]
fn offered_commands_work_during_rotations() {
    let state_dir = tempfile::tempdir().unwrap();
    let (mut demo, mut lines) = start(state_dir.path(), &[]);
    let offer = lines.find(|line| line.contains("Try these")).unwrap();
    let (_, file) = offer.split_once("cat ").unwrap();
    let file = Path::new(file.trim_matches('\''));
    let script = fs::read_to_string(file).unwrap();
    let commands: Vec<_> = script
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    assert!(commands.len() >= 8, "{script}");

    lines.find(|line| line.contains("served after")).unwrap();
    let mut answers = String::new();
    for command in &commands {
        let output = Command::new("bash")
            .args(["-o", "pipefail", "-c", command])
            .output()
            .expect("bash");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && !text.is_empty(),
            "{command}\n{output:?}"
        );
        answers += &text;
    }
    for expected in [
        "served by  web-",
        "request    POST /form",
        "some text",
        "location: https://shop.demo.test/hello",
        "DNS:shop.demo.test",
        "rsaEncryption",
        "id-ecPublicKey",
    ] {
        assert!(
            answers.contains(expected),
            "{expected} is not in\n{answers}"
        );
    }

    let hosts = portcullis()
        .arg("hosts")
        .env("PORTCULLIS_STATE_DIR", state_dir.path())
        .env(
            "PORTCULLIS_ADMIN_PORT",
            refusing_address().port().to_string(),
        )
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&hosts.stdout).contains("shop.demo.test"),
        "{hosts:?}"
    );
    assert!(
        String::from_utf8_lossy(&hosts.stderr).contains("showing portcullis demo"),
        "{hosts:?}"
    );

    // This is like Ctrl-C, but only for this process.
    demo.signal(Signal::INT);
    let rest: Vec<_> = lines.collect();
    assert!(demo.wait().success(), "{rest:#?}");
    let folder = file.parent().unwrap();
    assert!(!folder.exists(), "{} is left behind", folder.display());
}

#[test]
fn reports_a_port_in_use() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let mut demo = portcullis()
        .args(["demo", "--duration", "1", "--https-port", &port])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut error = String::new();
    demo.stderr
        .take()
        .unwrap()
        .read_to_string(&mut error)
        .unwrap();
    assert_eq!(demo.wait().unwrap().code(), Some(1));
    assert!(
        error.contains(&format!("127.0.0.1:{port}")) && error.contains("https-port"),
        "{error}"
    );
    assert!(
        error.contains("choose another port with --https-port"),
        "{error}"
    );
}

#[test]
fn the_mesh_demo_passes_its_steps_and_leaves_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    let output = portcullis()
        .args(["demo", "mesh"])
        .current_dir(folder.path())
        .env("TMPDIR", folder.path())
        // Settings for a real CA or gateway must not affect the demo's.
        .env("PORTCULLIS_STATE_DIR", folder.path().join("real"))
        .env("PORTCULLIS_MESH_TRUST_DOMAIN", "example.com")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);

    let checks: Vec<Vec<&str>> = text
        .lines()
        .filter_map(|line| line.strip_prefix("   ok "))
        .map(|line| line.split_whitespace().collect())
        .collect();
    let starting_with = |words: &str| {
        let words: Vec<_> = words.split(' ').collect();
        let found = checks.iter().filter(|check| check.starts_with(&words));
        found.map(|check| &check[words.len()..]).collect::<Vec<_>>()
    };
    let statuses = |call: &str| {
        starting_with(call)
            .iter()
            .map(|rest| rest[0])
            .collect::<Vec<_>>()
    };
    assert_eq!(statuses("mTLS to the app port"), ["200", "200"], "{text}");
    assert_eq!(statuses("plaintext to the app port"), ["200", "403", "403"]);
    assert_eq!(statuses("plaintext to the metrics port"), ["403", "200"]);

    // A phase lists the trusted roots, the signing root, and the numbers of calls and failures.
    let old = starting_with("frontend spiffe://cluster.local/ns/shop/sa/frontend root")[0][0];
    let phases = ["1 trust", "2 sign", "3 drop"].map(|phase| starting_with(phase)[0]);
    let [
        [_, _, first, _, "0"],
        [_, _, second, _, "0"],
        [only, third, _, "0"],
    ] = phases
    else {
        panic!("{text}");
    };
    assert!(*first == old && *second != old, "{text}");
    assert_eq!([only, third], [second, second], "{text}");
    assert_eq!(statuses("new key"), ["200"]);
    assert_eq!(starting_with("old key").len(), 1);
}
