//! Wrong command lines from newcomers, and from users of other proxies.

use std::fs;
use std::process::Stdio;

use portcullis_testing::ports;

use crate::fixtures::launcher::portcullis;

/// Arguments, and part of the expected advice. No command gets as far as serving or connecting.
const MISTAKES: &[(&str, &str)] = &[
    (
        "reverse-proxy --from a.localhost --to :3000",
        "portcullis proxy app.localhost 3000",
    ),
    ("run", "portcullis serve DIR"),
    ("file-server", "no file server"),
    ("validate", "portcullis check DIR"),
    ("reload", "portcullis restart"),
    ("stop", "Ctrl-C"),
    ("untrust", "trust --remove"),
    ("version", "--version"),
    ("apply -f site", "use kubectl"),
    ("get ingress", "portcullis hosts"),
    ("logs", "standard output"),
    ("site", "portcullis serve site"),
    ("app.yaml", "portcullis serve app.yaml"),
    ("app.localhost 3000", "portcullis proxy app.localhost 3000"),
    ("3000", "portcullis proxy app.localhost 3000"),
    ("Caddyfile", "not the configuration of another proxy"),
    ("serv", "'serve'"),
    ("-t", "portcullis check DIR"),
    ("-s reload", "portcullis restart"),
    ("-c nginx.conf", "--settings FILE"),
    ("--providers.docker=true", "come from manifests"),
    (
        "--entrypoints.web.address=:80",
        "--http-port and --https-port",
    ),
    ("--local-ca serve site", "flags follow their command"),
    ("serve site --port 80", "--http-port and --https-port"),
    ("serve site --https-port :443", "only the port number"),
    ("serve site --bind-address 127.0.0.1:80", "only the address"),
    (
        "serve site --admin-bind-address localhost",
        "127.0.0.1 or ::1",
    ),
    ("serve site --tls-cert a.crt", "NAME.crt and NAME.key"),
    (
        "serve site --proxy-body-size 8m",
        "PORTCULLIS_PROXY_BODY_SIZE",
    ),
    ("serve site -d", "foreground"),
    ("serve site --local-cas", "'--local-ca'"),
    ("check", "portcullis check ."),
    (
        "check site --local-ca",
        "local-ca is a setting of the gateway",
    ),
    ("check -f site", "without a flag"),
    ("check site -o json", "--output json"),
    (
        "check site --watch",
        "is a flag of portcullis hosts, problems",
    ),
    ("check Caddyfile", "not the configuration of another proxy"),
    ("check docker-compose.yml", "Compose files"),
    ("check https://app.localhost", "portcullis explain URL"),
    ("proxy", "portcullis proxy app.localhost 3000"),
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
    ("proxy a.test ./site", "no file server"),
    ("proxy a.test site", "no file server"),
    ("proxy myapp 3000", "such as app.localhost"),
    ("proxy --from a.test --to 3000", "without flags"),
    ("proxy a.test -p 3000", "follows the host"),
    ("proxy a.test 3000 --local-ca", "leave it out"),
    (
        "proxy a.test 3000 --email a@example.com",
        "--acme-email you@example.com",
    ),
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
    ("check settings.yaml", "--settings FILE"),
    ("check sit", "sit does not exist"),
    ("diff site", "name two folders"),
    ("demo 3000", "its own backends"),
    ("completions", "name your shell"),
    ("problems site", "portcullis check DIR"),
    ("restart -n shop", "kubectl exec"),
    ("status --admin-port 1", "--admin ADDRESS"),
    ("explain", "portcullis explain https://"),
    ("explain POST https://a.test", "with -X"),
    ("trust a.test", "covers all its hosts"),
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

#[test]
fn serve_explains_words_that_are_not_paths() {
    for (words, advice) in [
        ("app.localhost 3000", "portcullis proxy HOST PORT"),
        ("8080", "use --http-port"),
    ] {
        let [http, https, admin] = ports::free();
        let ports = format!("--http-port={http} --https-port={https} --admin-port={admin}");
        let printed = failure(&format!("serve {words} --bind-address=localhost {ports}"));
        assert!(printed.contains(advice), "{printed}");
    }
}
