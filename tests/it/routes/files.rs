//! A site that serves the files of a folder.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use portcullis_testing::eventually;
use portcullis_testing::message::Response;
use rustix::fs::{CWD, Mode, mkfifoat};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;

const DIGITS: &str = "0123456789";
const MODIFIED: &str = "Sun, 13 Sep 2020 12:26:40 GMT";

pub fn put(file: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, content).unwrap();
}

/// Starts a gateway with `sites`, and with `files` in `public`, beside its manifests.
pub fn serving(sites: &str, files: &[(&str, &str)]) -> Gateway {
    let gateway = Setup::new().setting("ssl-redirect: false").start();
    for (name, content) in files {
        put(&gateway.path("public").join(name), content);
    }
    gateway.write("users.htpasswd", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n");
    gateway.write(
        "sites.yaml",
        &format!("kind: Sites\nsites:\n{sites}\n  last.test: {{fixed-response-status: 204}}\n"),
    );
    eventually("the sites", || {
        gateway.client().get("last.test", "/").status == 204
    });
    gateway
}

fn ask(gateway: &Gateway, line: &str, fields: &str) -> Response {
    gateway
        .client()
        .ask(format!("{line} HTTP/1.1\r\nHost: a.test\r\n{fields}\r\n"))
}

#[track_caller]
fn assert_answers(gateway: &Gateway, table: &[(&str, u16, &str)]) {
    for (path, status, text) in table {
        let response = gateway.client().get("a.test", path);
        let shown = response
            .field("location")
            .map_or_else(|| response.text().to_string(), Into::into);
        assert_eq!(response.status, *status, "{path}: {shown}");
        assert!(shown.starts_with(text), "{path}: {shown}");
    }
}

#[test]
fn it_serves_files_and_indexes_but_nothing_hidden_or_special() {
    let files = [
        ("index.html", "home"),
        ("docs/index.html", "docs"),
        ("bare/a b ü.txt", "spaced"),
        (".env", "secret"),
        (".git/config", "secret"),
        (".well-known/security.txt", "contact"),
        ("../outside.txt", "secret"),
    ];
    let gateway = serving("  a.test: {files: ../public}", &files);
    let public = gateway.path("public");
    symlink("docs/index.html", public.join("inside")).unwrap();
    symlink(public.join("docs"), public.join("absolute")).unwrap();
    symlink("../outside.txt", public.join("outside")).unwrap();
    symlink(".env", public.join("env")).unwrap();
    symlink("loop", public.join("loop")).unwrap();
    mkfifoat(CWD, public.join("pipe"), Mode::RUSR).unwrap();

    assert_answers(
        &gateway,
        &[
            ("/", 200, "home"),
            ("/docs/", 200, "docs"),
            ("/docs?a=b", 301, "/docs/?a=b"),
            ("//docs", 301, "/docs/"),
            ("/bare/a%20b%20%C3%BC.txt", 200, "spaced"),
            ("/.well-known/security.txt", 200, "contact"),
            ("/inside", 200, "docs"),
            ("/absolute/", 200, "docs"),
        ],
    );
    for path in [
        "/bare/",
        "/bare",
        "/index.html/",
        "/.env",
        "/%2eenv",
        "/.git/config",
        "/outside",
        "/env",
        "/loop",
        "/pipe",
    ] {
        assert_answers(&gateway, &[(path, 404, "404")]);
    }

    let post = ask(&gateway, "POST /", "Content-Length: 0\r\n");
    assert_eq!((post.status, post.field("allow")), (405, Some("GET, HEAD")));
    let head = ask(&gateway, "HEAD /", "");
    assert_eq!(
        (head.status, head.field("content-length")),
        (200, Some("4"))
    );
}

#[test]
fn a_fallback_replaces_missing_files_and_a_prefix_can_be_stripped() {
    let sites = "  a.test: {files: ../public, fallback: /index.html}\n  \
                   a.test/assets: {fallback: ''}\n  \
                   a.test/manual: {files: ../public/docs, strip-prefix: true}";
    let gateway = serving(
        sites,
        &[
            ("index.html", "app"),
            ("assets/a.js", "script"),
            ("docs/index.html", "docs"),
        ],
    );
    assert_answers(
        &gateway,
        &[
            ("/orders/7", 200, "app"),
            ("/assets/a.js", 200, "script"),
            ("/assets/b.js", 404, "404"),
            ("/manual", 301, "/manual/"),
            ("/manual/", 200, "docs"),
            ("/manual/other", 404, "404"),
            ("/search/.net", 200, "app"),
            ("/search/a%2Fb", 200, "app"),
        ],
    );
}

#[test]
fn a_missing_file_gets_the_error_page_and_is_not_cacheable() {
    let sites = "  a.test: {files: ../public, response-headers: {Cache-Control: immutable}}";
    let gateway = serving(sites, &[("404.html", "lost"), ("a.js", "")]);
    let missing = ask(
        &gateway,
        "GET /b.js",
        "Range: bytes=0-1\r\nIf-None-Match: *\r\n",
    );
    assert_eq!((missing.status, &*missing.text()), (404, "lost"));
    assert_eq!(missing.field("cache-control"), None);
    assert_eq!(
        ask(&gateway, "GET /a.js", "").field("cache-control"),
        Some("immutable")
    );
}

#[test]
fn media_types_follow_the_extension() {
    let types = [
        ("a.html", "text/html; charset=utf-8"),
        ("a.css", "text/css; charset=utf-8"),
        ("a.js", "text/javascript; charset=utf-8"),
        ("a.mjs", "application/javascript"),
        ("a.json", "application/json"),
        ("a.webmanifest", "application/manifest+json"),
        ("a.wasm", "application/wasm"),
        ("a.svg", "image/svg+xml"),
        ("a.JPG", "image/jpeg"),
        ("a.avif", "image/avif"),
        ("a.woff2", "font/woff2"),
        ("a.mp4", "video/mp4"),
        ("a", "application/octet-stream"),
    ];
    let gateway = serving("  a.test: {files: ../public}", &types);
    for (name, expected) in types {
        let response = gateway.client().get("a.test", &format!("/{name}"));
        assert_eq!(response.field("content-type"), Some(expected), "{name}");
    }
}

#[test]
fn ranges_and_conditions_follow_rfc_9110() {
    let gateway = serving(
        "  a.test: {files: ../public}",
        &[("a.txt", DIGITS), ("empty", "")],
    );
    let file = File::open(gateway.path("public/a.txt")).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(1_600_000_000))
        .unwrap();
    let whole = ask(&gateway, "GET /a.txt", "");
    assert_eq!(whole.field("last-modified"), Some(MODIFIED));
    let tag = whole.field("etag").unwrap();

    for (fields, status, body) in [
        ("Range: bytes=2-4", 206, "234"),
        ("Range: bytes=7-", 206, "789"),
        ("Range: bytes=-2", 206, "89"),
        ("Range: bytes=8-99", 206, "89"),
        ("Range: bytes=10-", 416, ""),
        ("Range: bytes=0-9,0-9", 200, DIGITS),
        ("Range: lines=1-2", 200, DIGITS),
        (&format!("Range: bytes=2-4\r\nIf-Range: {tag}"), 206, "234"),
        (
            &format!("Range: bytes=2-4\r\nIf-Range: {MODIFIED}"),
            206,
            "234",
        ),
        (
            &format!("Range: bytes=2-4\r\nIf-Range: W/{tag}"),
            200,
            DIGITS,
        ),
        ("Range: bytes=2-4\r\nIf-Range: \"old\"", 200, DIGITS),
        (&format!("If-None-Match: \"old\", W/{tag}"), 304, ""),
        (&format!("If-Modified-Since: {MODIFIED}"), 304, ""),
        (
            &format!("If-None-Match: \"old\"\r\nIf-Modified-Since: {MODIFIED}"),
            200,
            DIGITS,
        ),
        (
            "If-Modified-Since: Mon, 14 Sep 2020 00:00:00 GMT",
            200,
            DIGITS,
        ),
        (&format!("If-Match: {tag}"), 200, DIGITS),
        ("If-Match: \"old\"", 412, ""),
        (
            "If-Unmodified-Since: Sat, 12 Sep 2020 00:00:00 GMT",
            412,
            "",
        ),
    ] {
        let response = ask(&gateway, "GET /a.txt", &format!("{fields}\r\n"));
        assert_eq!(
            (response.status, &*response.text()),
            (status, body),
            "{fields}"
        );
    }

    let range = |text| ask(&gateway, "GET /a.txt", &format!("Range: bytes={text}\r\n"));
    assert_eq!(range("2-4").field("content-range"), Some("bytes 2-4/10"));
    assert_eq!(range("10-").field("content-range"), Some("bytes */10"));
    let two = range("0-1,8-");
    let boundary = two
        .field("content-type")
        .unwrap()
        .strip_prefix("multipart/byteranges; boundary=")
        .unwrap();
    assert!(
        two.text()
            .contains("Content-Range: bytes 0-1/10\r\n\r\n01\r\n")
    );
    assert!(
        two.text()
            .ends_with(&format!("8-9/10\r\n\r\n89\r\n--{boundary}--\r\n"))
    );
    assert_eq!(
        ask(&gateway, "GET /empty", "Range: bytes=0-\r\n").status,
        200
    );
}

#[test]
fn a_twin_goes_only_to_clients_that_accept_it() {
    let files = [
        ("a.css", "plain"),
        ("a.css.gz", "gzip"),
        ("a.css.br", "br"),
        ("lone.css.gz", "gzip"),
    ];
    let gateway = serving("  a.test: {files: ../public}", &files);
    let mut tags = std::collections::BTreeSet::new();
    for (accepted, coding) in [
        ("identity", None),
        ("gzip, deflate, br, zstd", Some("br")),
        ("br;q=0, gzip", Some("gzip")),
        ("zstd", None),
    ] {
        let response = ask(
            &gateway,
            "GET /a.css",
            &format!("Accept-Encoding: {accepted}\r\n"),
        );
        assert_eq!(response.field("content-encoding"), coding);
        assert_eq!(response.text(), coding.unwrap_or("plain"));
        assert_eq!(
            response.field("content-type"),
            Some("text/css; charset=utf-8")
        );
        assert_eq!(response.field("vary"), Some("Accept-Encoding"));
        tags.insert(response.field("etag").unwrap().to_owned());
    }
    assert_eq!(tags.len(), 3);
    assert_eq!(
        ask(&gateway, "GET /lone.css", "Accept-Encoding: gzip\r\n").status,
        404
    );
}

#[test]
fn a_file_meets_the_guards_of_its_own_path() {
    let sites = "  a.test: {files: ../public}\n  \
                   a.test/app: {fallback: /staff/page.html}\n  \
                   a.test/staff: {auth-secret: users.htpasswd}\n  \
                   a.test/docs/index.html: {auth-secret: users.htpasswd}\n  \
                   a.test/plan.txt: {auth-secret: users.htpasswd}";
    let files = [
        "staff/page.html",
        "docs/index.html",
        "plan.txt",
        "plan.txt.gz",
    ]
    .map(|name| (name, "secret"));
    let gateway = serving(sites, &files);
    symlink("staff", gateway.path("public/link")).unwrap();

    for path in [
        "/staff/page.html",
        "/docs/",
        "/app/x",
        "/link/page.html",
        "/plan.txt.gz",
    ] {
        let line = format!("GET {path}");
        assert_eq!(ask(&gateway, &line, "").status, 401, "{path}");
        assert_eq!(
            ask(&gateway, &line, "Authorization: Basic YW5uOnNlY3JldA==\r\n").text(),
            "secret",
            "{path}"
        );
    }
}

#[test]
fn a_swapped_link_applies_at_once_and_never_exposes_the_gateway() {
    let gateway = serving(
        "  a.test: {files: ../current}",
        &[("1/index.html", "one"), ("2/index.html", "two")],
    );
    let deploy = |target: &str| {
        symlink(target, gateway.path("next")).unwrap();
        fs::rename(gateway.path("next"), gateway.path("current")).unwrap();
    };
    let has_problem = |words: &str| gateway.api("problems").to_string().contains(words);

    assert_answers(&gateway, &[("/", 503, "503")]);
    eventually("the problem", || has_problem("current does not exist"));

    deploy("public/1");
    assert_answers(&gateway, &[("/", 200, "one")]);
    deploy("public/2");
    assert_answers(&gateway, &[("/", 200, "two")]);
    eventually("no problem", || !has_problem("FolderUnusable"));

    deploy("manifests");
    assert_answers(&gateway, &[("/users.htpasswd", 503, "503")]);
    deploy(".");
    assert_answers(&gateway, &[("/manifests/users.htpasswd", 503, "503")]);
    eventually("the problem", || has_problem("files: ../public"));

    let check = portcullis()
        .arg("check")
        .arg(gateway.path("manifests"))
        .output()
        .unwrap();
    let report = String::from_utf8(check.stdout).unwrap();
    assert!(
        report.contains("FolderUnusable") && report.contains("line 3"),
        "{report}"
    );
    assert_eq!(check.status.code(), Some(1));
}

#[test]
fn memory_does_not_grow_with_a_file() {
    let gateway = serving("  a.test: {files: ../public}", &[("film", "")]);
    let file = File::options()
        .write(true)
        .open(gateway.path("public/film"))
        .unwrap();
    file.set_len(256 << 20).unwrap();

    let before = gateway.resident();
    let mut paused = gateway.client();
    paused.send("GET /film HTTP/1.1\r\nHost: a.test\r\n\r\n");
    assert_eq!(
        gateway.client().get("a.test", "/film").body.len(),
        256 << 20
    );
    assert!(gateway.resident() < before + (32 << 20));

    // The client can tell that it has not received everything.
    file.set_len(1).unwrap();
    assert!(!paused.response().complete);
}
