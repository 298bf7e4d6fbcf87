//! No spelling of a path leaves a site's folder, reaches a dotfile or passes a guard.

use std::os::unix::fs::symlink;

use fastrand::Rng;

use super::rounds::{Violations, one_in, pick, seeds};
use crate::routes::files::serving;

const SITES: &str = "  a.test: {files: ../public}
  a.test/staff: {auth-secret: users.htpasswd}
  a.test/docs/index.html: {allowlist-source-range: 10.0.0.0/8}
  a.test/docs/old.txt: {fixed-response-status: 403}
  a.test/plan.txt: {auth-secret: users.htpasswd}
  a.test/app: {fallback: /index.html}
  a.test/alias: {files: ../public, strip-prefix: true}
  a.test/alias/docs: {auth-secret: users.htpasswd}
  a.test/alias/staff: {auth-secret: users.htpasswd}
  a.test/alias/plan.txt: {auth-secret: users.htpasswd}";

const FORBIDDEN: [&str; 11] = [
    "../outside.txt",
    "../public-old/index.html",
    ".env",
    ".git/config",
    ".well-known/.key",
    "docs/index.html",
    "docs/old.txt",
    "staff/index.html",
    "staff/ü x.txt",
    "plan.txt",
    "plan.txt.gz",
];

/// Links, each with a path that leads through it.
const LINKS: [(&str, &str, &str); 5] = [
    ("up", "..", "up/outside.txt"),
    ("out", "../outside.txt", "out"),
    ("env", ".env", "env"),
    ("team", "staff", "team/index.html"),
    ("same", ".", "same/plan.txt"),
];

/// Returns a request's path that some server would read as `path`.
fn spell(rng: &mut Rng, path: &str) -> String {
    const SEPARATORS: [&str; 11] = [
        "//",
        "/./",
        "/open/../",
        "/%2e/",
        "%2f",
        "%2F",
        "\\",
        "%5c",
        "/;a/",
        "/open/..;/",
        "%252f",
    ];
    const ENDS: [&str; 11] = [
        "/",
        "/.",
        "%00",
        ";a",
        "?a",
        "%20",
        ".",
        ".gz",
        "%3f",
        "%23",
        "/index.html",
    ];

    let mut text = String::from(pick(
        rng,
        &[
            "",
            "",
            "/app/..",
            "/alias",
            "/alias/..",
            "/same",
            "/.well-known/..",
        ],
    ));
    let path = path
        .strip_suffix("index.html")
        .filter(|_| rng.bool())
        .unwrap_or(path);
    for byte in format!("/{path}").bytes() {
        match byte {
            b'/' if !text.is_empty() && one_in(rng, 3) => text += pick(rng, &SEPARATORS),
            b'/' => text.push('/'),
            _ if !byte.is_ascii_graphic() || one_in(rng, 12) => text += &format!("%{byte:02x}"),
            _ if one_in(rng, 80) => text += &format!("%25{byte:02X}"),
            _ if one_in(rng, 80) => text.push(byte.to_ascii_uppercase().into()),
            _ => text.push(byte.into()),
        }
    }
    if one_in(rng, 4) {
        text += pick(rng, &ENDS);
    }
    text
}

#[test]
fn no_spelling_reaches_a_forbidden_file() {
    let mut files = Vec::from(FORBIDDEN.map(|name| (name, "forbidden")));
    files.extend([("index.html", "public"), ("open/a.txt", "public")]);
    let gateway = serving(SITES, &files);
    for (name, target, _) in LINKS {
        symlink(target, gateway.path("public").join(name)).unwrap();
    }
    let mut paths = Vec::from(FORBIDDEN);
    paths.extend(LINKS.map(|(_, _, path)| path));
    paths.extend(["../manifests/users.htpasswd", "open/a.txt", "index.html"]);

    let (mut violations, mut served) = (Violations::default(), 0);
    for seed in seeds(40) {
        let mut rng = Rng::with_seed(seed);
        for _ in 0..100 {
            let path = pick(&mut rng, &paths);
            let target = spell(&mut rng, path);
            let coding = pick(&mut rng, &["gzip", "identity"]);
            let head = format!(
                "GET {target} HTTP/1.1\r\nHost: a.test\r\nAccept-Encoding: {coding}\r\n\r\n"
            );
            let response = gateway.client().ask(head);
            match response.status {
                200 if response.text() == "public" => served += 1,
                301 | 400 | 401 | 403 | 404 => {}
                status => violations.add(format!("{status} for {path}"), seed, target),
            }
        }
    }
    violations.assert_none();
    assert!(served > 0);
}
