//! Wrong command lines from newcomers.

use std::fs;
use std::process::Stdio;

use crate::fixtures::launcher::portcullis;

/// Arguments, and part of the expected advice. No command gets as far as serving or connecting.
const MISTAKES: &[(&str, &str)] = &[
    ("serv", "'serve'"),
    ("serve site --local-cas", "'--local-ca'"),
    ("proxy", "Usage: portcullis proxy"),
    (
        "proxy 3000",
        "the host name is missing: write portcullis proxy app.localhost 3000",
    ),
    (
        "proxy localhost:3000",
        "write portcullis proxy app.localhost localhost:3000",
    ),
    ("proxy 3000 a.test", "write portcullis proxy a.test 3000"),
    (
        "proxy http://localhost:3000 a.test",
        "write portcullis proxy a.test http://localhost:3000",
    ),
    ("proxy a.test:3000", "write portcullis proxy a.test 3000"),
    ("proxy a.test to 3000", "write portcullis proxy a.test 3000"),
    ("proxy 8443:3000", "app.localhost 3000 --https-port 8443"),
    ("proxy http://a.test 3000", "without http://"),
    (
        "proxy a.test/api/* 3000",
        "a plain prefix such as a.test/api",
    ),
    ("proxy a.test 3000 --strip-prefix", "no host has a path"),
    ("proxy a.test localhost", "the port is missing"),
    ("proxy a.test ./missing", "is not a folder"),
    ("proxy myapp 3000", "such as app.localhost"),
    (
        "proxy a.test b.test 3000",
        "write portcullis proxy a.test 3000 b.test 3000",
    ),
    ("proxy a.test,b.test 3000", "repeat that for each host"),
    ("proxy bücher.test 3000", "Punycode"),
    (
        "proxy a.test 3000 --acme-email you --save a.yaml",
        "you@example.com",
    ),
    ("proxy a.test 3000 -https-port 1", "write --https-port"),
    ("check site -output=json", "write --output"),
];

/// Returns the standard error of a command that must fail.
fn failure(line: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("site")).unwrap();
    let mut command = portcullis();
    command
        .env_clear()
        .env("HOME", folder.path())
        .current_dir(&folder)
        .stdin(Stdio::null());
    let output = command.args(line.split(' ')).output().unwrap();
    assert!(
        matches!(output.status.code(), Some(1 | 2)),
        "{line}: {output:?}"
    );
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn each_mistake_gets_its_next_step() {
    let unexplained = MISTAKES.iter().filter_map(|(line, advice)| {
        let printed = failure(line);
        (!printed.contains(advice)).then(|| format!("{line}:\n{printed}"))
    });
    let unexplained: String = unexplained.collect();
    assert!(unexplained.is_empty(), "{unexplained}");
}
