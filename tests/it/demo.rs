//! `portcullis demo`.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

use portcullis::testing::backend::refusing_address;
use portcullis::testing::process::Process;
use rustix::process::Signal;

use crate::launcher::portcullis;

#[test]
fn printed_commands_work_during_rotations() {
    let state_dir = tempfile::tempdir().unwrap();
    let mut command = portcullis();
    command.args(["demo", "--rotate-every", "1", "--duration", "600"]);
    command
        .env("PORTCULLIS_STATE_DIR", state_dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let mut demo = Process::spawn_with_log(&mut command).stopped_by(Signal::INT);
    let mut lines = BufReader::new(demo.child.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let printed: Vec<_> = lines
        .by_ref()
        .take_while(|line| !line.starts_with("Replacing"))
        .collect();
    let commands: Vec<_> = printed
        .iter()
        .map(|line| line.trim())
        .filter(|line| line.starts_with("curl ") || line.starts_with("openssl "))
        .collect();
    assert!(commands.len() >= 8, "{printed:#?}");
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

    // Each rotation is printed with a new serial number.
    let serial = |line: &String| {
        let after = line
            .split_once(" -> ")
            .unwrap_or_else(|| panic!("{line}"))
            .1;
        u64::from_str_radix(after.split(' ').next().unwrap(), 16).unwrap()
    };
    let progress = lines.by_ref().filter(|line| !line.is_empty()).take(12);
    let (rotation_lines, accidents): (Vec<_>, Vec<_>) =
        progress.partition(|line| line.contains("serial "));
    let reasons = [
        "CandidateExpired",
        "StagingCertificate",
        "HostMismatch",
        "KeyMismatch",
        "CandidateNotYetValid",
        "ServerAuthUsageMissing",
    ];
    let outcomes: Vec<_> = accidents
        .iter()
        .map(|line| line.split_once(": ").unwrap().1)
        .collect();
    assert_eq!(outcomes, reasons.map(|reason| format!("held ({reason})")));
    let serials: Vec<_> = rotation_lines.iter().map(serial).collect();
    assert!(
        serials.windows(2).all(|pair| pair[0] < pair[1]),
        "{rotation_lines:#?}"
    );

    // Like Ctrl-C, but only for this process.
    demo.signal(Signal::INT);
    let rest: Vec<_> = lines.collect();
    assert!(demo.wait().success(), "{rest:#?}");
    let summary = rest.join("\n");
    assert!(
        summary.contains("Done in") && summary.contains(", 0 failed;"),
        "{summary}"
    );
    assert!(summary.contains("connections  0 lost"), "{summary}");
    assert!(!summary.contains('\x1b'), "no colors without a terminal");
    let folder = printed
        .iter()
        .find_map(|line| line.trim().strip_prefix("Log"))
        .unwrap()
        .trim();
    let folder = std::path::Path::new(folder).parent().unwrap();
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
        // Settings for a real CA or gateway must not reach those of the demo.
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

    // A phase has the trusted roots, the signing one, and the numbers of calls and failures.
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
