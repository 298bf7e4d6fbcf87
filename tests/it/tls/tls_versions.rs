//! TLS versions and cipher suites by host, as OpenSSL sees them.

mod connections;
mod listeners;

use std::io::Write;
use std::process::{Command, Stdio};

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::input::invalid_edits::is_refused;

const AES128: &str = "TLS_AES_128_GCM_SHA256";
const AES256: &str = "TLS_AES_256_GCM_SHA384";
const CHACHA: &str = "TLS_CHACHA20_POLY1305_SHA256";
const OLD_AES128: &str = "ECDHE-ECDSA-AES128-GCM-SHA256";
const OLD_AES256: &str = "ECDHE-ECDSA-AES256-GCM-SHA384";
/// The cipher suites. Each probe has one client for each.
const SUITES: [&str; 5] = [AES128, AES256, CHACHA, OLD_AES128, OLD_AES256];

/// The stand-in for a status if the client got no response.
const REFUSED: u16 = 0;

/// Sets up the `default` namespace with the Service `web`, and a certificate for all hosts below
/// `test`.
fn setup(web: &Backend, authority: &Authority) -> Setup {
    let pair = authority.leaf(&["*.site.test"]).issue();
    Setup::new()
        .setting("default-ssl-certificate: default/tls")
        .service("web", &[web.address()])
        .secret("tls", &pair)
}

/// Returns annotations with the Portcullis prefix.
fn annotations(entries: &[(&str, &str)]) -> Value {
    let entries = entries
        .iter()
        .map(|(name, value)| (format!("portcullis.dev/{name}"), json!(value)));
    Value::Object(entries.collect())
}

/// Returns an Ingress for a path on `LABEL.site.test`. Among objects in files, the name that sorts
/// first is the oldest.
fn ingress(name: &str, label: &str, path: &str, options: &[(&str, &str)]) -> String {
    let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let path = json!({"path": path, "pathType": "Prefix", "backend": backend});
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name, "namespace": namespace, "annotations": annotations(options)},
        "spec": {"rules": [{"host": format!("{label}.site.test"), "http": {"paths": [path]}}]},
    });
    format!("---\n{ingress}\n")
}

fn host(label: &str, options: &[(&str, &str)]) -> String {
    ingress(label, label, "/", options)
}

/// Requests `LABEL/PATH` with `openssl s_client`, and returns its output.
fn s_client(gateway: &Gateway, sni: Option<&str>, target: &str, arguments: &[&str]) -> String {
    let mut command = Command::new("openssl");
    command
        .args([
            "s_client",
            "-ign_eof",
            "-connect",
            &gateway.https.to_string(),
        ])
        // Reading the system's roots takes longer than the handshake.
        .args(["-no-CAfile", "-no-CApath", "-no-CAstore"])
        .args(arguments);
    match sni {
        Some(label) => command.args(["-servername", &format!("{label}.site.test")]),
        None => command.arg("-noservername"),
    };
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();

    let (label, path) = target.split_once('/').unwrap_or((target, ""));
    let request =
        format!("GET /{path} HTTP/1.1\r\nHost: {label}.site.test\r\nConnection: close\r\n\r\n");
    // OpenSSL has exited if the handshake has failed.
    let _ = child.stdin.take().unwrap().write_all(request.as_bytes());
    String::from_utf8_lossy(&child.wait_with_output().unwrap().stdout).into_owned()
}

fn status_in(output: &str) -> u16 {
    let response = output.split_once("HTTP/1.1 ");
    response.map_or(REFUSED, |(_, rest)| rest[..3].parse().unwrap())
}

/// Returns the arguments for a client with only this suite.
fn only(suite: &str) -> [&str; 3] {
    if suite.starts_with("TLS_") {
        ["-tls1_3", "-ciphersuites", suite]
    } else {
        ["-tls1_2", "-cipher", suite]
    }
}

/// Returns the status for each of [`SUITES`], on connections for the server name `sni`.
fn probe_through(gateway: &Gateway, sni: Option<&str>, target: &str) -> [u16; 5] {
    SUITES.map(|suite| status_in(&s_client(gateway, sni, target, &only(suite))))
}

fn probe(gateway: &Gateway, target: &str) -> [u16; 5] {
    probe_through(gateway, target.split('/').next(), target)
}

/// Returns 200 for the `allowed` suites, and `status` for the others.
fn served(allowed: &[&str], status: u16) -> [u16; 5] {
    SUITES.map(|suite| {
        if allowed.contains(&suite) {
            200
        } else {
            status
        }
    })
}

const TLS13: &[&str] = &[AES128, AES256, CHACHA];
const TLS12: &[&str] = &[OLD_AES128, OLD_AES256];

/// Returns the field and message of the diagnostics about an object.
fn problems(gateway: &Gateway, name: &str) -> String {
    let report = gateway.api("diagnostics");
    let all = report["diagnostics"].as_array().unwrap().iter();
    all.filter(|found| found["object"]["name"] == name)
        .map(|found| format!("{} {}\n", found["field"], found["message"]))
        .collect()
}

#[test]
fn a_host_has_the_versions_and_suites_that_it_states() {
    let both = format!("{AES256}:{OLD_AES256}:!CHACHA20");
    let excluding = format!("HIGH:!{CHACHA}");
    let snippet = format!("ssl_conf_command Ciphersuites {AES256}:{CHACHA};");
    let cases: [(&str, &str, &[&str]); 10] = [
        ("ssl-protocols", "TLSv1.3", TLS13),
        ("ssl-protocols", "TLSv1.2", TLS12),
        ("ssl-ciphers", &both, &[AES256, OLD_AES256]),
        ("ssl-ciphers", CHACHA, &[CHACHA]),
        (
            "ssl-ciphers",
            OLD_AES256,
            &[AES128, AES256, CHACHA, OLD_AES256],
        ),
        (
            "ssl-ciphers",
            &excluding,
            &[AES128, AES256, OLD_AES128, OLD_AES256],
        ),
        ("server-snippet", "ssl_protocols TLSv1.3;", TLS13),
        ("server-snippet", &snippet, &SUITES[1..]),
        (
            "server-snippet",
            "ssl_conf_command Options KTLS;",
            &SUITES[..],
        ),
        ("ssl-ciphers", "DEFAULT@SECLEVEL=0", &SUITES[..]),
    ];
    let web = Backend::echo();
    let mut setup = setup(&web, &Authority::new("test")).manifest(host("plain", &[]));
    for (index, (name, value, _)) in cases.iter().enumerate() {
        setup = setup.manifest(host(&format!("h{index}"), &[(name, value)]));
    }
    let gateway = setup.start();

    assert_eq!(probe(&gateway, "plain"), [200; 5]);
    for (index, (_, value, allowed)) in cases.iter().enumerate() {
        let label = format!("h{index}");
        assert_eq!(probe(&gateway, &label), served(allowed, REFUSED), "{value}");
        assert_eq!(problems(&gateway, &label), "", "{value}");
    }

    let (_, explained, _) = run_against(&gateway, &["explain", "https://h3.site.test/"]);
    let expected = format!("Clients need TLSv1.3 with {CHACHA}.");
    assert!(explained.contains(&expected), "{explained}");
}

#[test]
fn the_settings_choose_tls_13_suites_and_no_host_adds_one() {
    let web = Backend::echo();
    let gateway = setup(&web, &Authority::new("test"))
        .manifest(host("plain", &[]))
        .manifest(host("old", &[("ssl-ciphers", OLD_AES128)]))
        .manifest(host("wide", &[("ssl-ciphers", &SUITES.join(":"))]))
        .manifest(host("both", &[("ssl-protocols", "TLSv1.2 TLSv1.3")]))
        .start();

    gateway.apply(&format!("ssl-ciphers: {AES256}:{OLD_AES256}"));
    assert_eq!(
        probe(&gateway, "plain"),
        served(&[AES256, OLD_AES256], REFUSED)
    );
    assert_eq!(
        probe(&gateway, "old"),
        served(&[AES256, OLD_AES128], REFUSED)
    );
    let with_tls12 = |suite| served(&[suite, OLD_AES128, OLD_AES256], REFUSED);
    assert_eq!(probe(&gateway, "wide"), with_tls12(AES256));

    let directive = format!("ssl_conf_command Ciphersuites {CHACHA};");
    gateway.apply(&format!("ssl-ciphers: HIGH\nhttp-snippet: '{directive}'"));
    assert_eq!(probe(&gateway, "wide"), with_tls12(CHACHA));

    gateway.apply(&format!(
        "http-snippet: ''\nserver-snippet: '{directive}'\nssl-protocols: TLSv1.3"
    ));
    assert_eq!(probe(&gateway, "both"), served(&[CHACHA], REFUSED));
    assert!(problems(&gateway, "both").contains("does not offer TLSv1.2"));
}

#[test]
fn an_invalid_value_never_allows_more() {
    let misspelled = format!("TLS_AES_256_GCM_SHA38:{OLD_AES256}");
    let cases: [(&str, &str, [u16; 5]); 5] = [
        ("ssl-protocols", "TLS1.3", served(TLS13, REFUSED)),
        ("ssl-ciphers", &misspelled, served(&[AES256], REFUSED)),
        (
            "ssl-ciphers",
            "HIGH:!TLS_CHACHA20",
            served(&[AES256], REFUSED),
        ),
        ("server-snippet", "ssl_protocols TLS1.3;", [503; 5]),
        (
            "server-snippet",
            "ssl_conf_command Ciphersuites AES256;",
            [503; 5],
        ),
    ];
    let web = Backend::echo();
    let mut setup = setup(&web, &Authority::new("test")).manifest(host("plain", &[]));
    for (index, (name, value, _)) in cases.iter().enumerate() {
        setup = setup.manifest(host(&format!("h{index}"), &[(name, value)]));
    }
    let gateway = setup.start();

    for (index, (name, value, expected)) in cases.iter().enumerate() {
        let label = format!("h{index}");
        assert_eq!(probe(&gateway, &label), *expected, "{value}");
        let reported = problems(&gateway, &label);
        assert!(reported.contains(&format!("{name} must be")), "{reported}");
    }

    let before = probe(&gateway, "plain");
    gateway.set("http-snippet: 'ssl_conf_command Ciphersuites AES256;'");
    gateway.until("the directive is rejected", |status| {
        status["settings"]["error"].is_string()
    });
    assert_eq!(probe(&gateway, "plain"), before);
}

#[test]
fn manifest_mistake_enables_no_old_version() {
    let strict = [("ssl-protocols", "TLSv1.3")];
    let web = Backend::echo();
    let gateway = setup(&web, &Authority::new("test"))
        .manifest(host("key", &[]) + &ingress("k2", "key", "/x", &[("ssl-protocol", "TLSv1.3")]))
        .named("type.yaml", &host("type", &strict))
        .named("field.yaml", &host("field", &strict))
        .start();

    for (label, correct, mistake, reason) in [
        ("type", "\"TLSv1.3\"", "1.3", "WrongType"),
        ("field", "annotations", "anotations", "UnknownField"),
    ] {
        let edited = host(label, &strict).replace(correct, mistake);
        gateway.write(&format!("{label}.yaml"), &edited);
        eventually(reason, || {
            is_refused(&gateway) && gateway.reasons().contains(&reason.into())
        });
    }

    for label in ["key", "type", "field"] {
        let [.., old_aes128, old_aes256] = probe(&gateway, label);
        assert!(old_aes128 != 200 && old_aes256 != 200, "{label}");
    }
}

#[test]
fn a_host_allows_what_all_objects_of_its_owner_allow() {
    let strict = [("ssl-protocols", "TLSv1.3")];
    let lax = [("ssl-protocols", "TLSv1.2 TLSv1.3")];
    let lists = [format!("{AES128}:{AES256}"), format!("{CHACHA}:{AES256}")];
    let web = Backend::echo();
    let gateway = setup(&web, &Authority::new("test"))
        .manifest(ingress("a1", "a", "/", &strict) + &ingress("a2", "a", "/x", &lax))
        .manifest(ingress("b1", "b", "/", &lax) + &ingress("b2", "b", "/x", &strict))
        .manifest(ingress("c1", "c", "/", &[("ssl-ciphers", &lists[0])]))
        .manifest(ingress("c2", "c", "/x", &[("ssl-ciphers", &lists[1])]))
        .manifest(ingress("d1", "d", "/", &strict))
        .manifest(ingress("d2", "d", "/x", &[("ssl-protocols", "TLSv1.2")]))
        .manifest(host("e", &[strict[0], ("server-alias", "alias.site.test")]))
        .manifest(ingress("wildcard", "*", "/", &strict))
        .start();

    for target in ["a/x", "b/", "alias", "unnamed"] {
        assert_eq!(probe(&gateway, target), served(TLS13, REFUSED), "{target}");
    }
    assert_eq!(probe(&gateway, "c"), served(&[AES256], REFUSED));
    assert!(problems(&gateway, "a2").contains("does not offer TLSv1.2"));

    assert_eq!(probe(&gateway, "d"), [503; 5]);
    assert!(problems(&gateway, "d2").contains("No TLS version and cipher suite is left"));
}

#[test]
fn guest_neither_weakens_a_host_nor_locks_its_owner_out() {
    let web = Backend::echo();
    let service = crate::fixtures::manifests::service("web", &[web.address()]);
    let strict = [("ssl-protocols", "TLSv1.3")];
    let gateway = setup(&web, &Authority::new("test"))
        .manifest(service.replace("namespace: default", "namespace: guest"))
        .manifest(host("strict", &strict))
        .manifest(ingress(
            "guest/lax",
            "strict",
            "/guest",
            &[("ssl-protocols", "TLSv1.2 TLSv1.3")],
        ))
        .manifest(host("lax", &[("ssl-ciphers", "HIGH")]))
        .manifest(ingress("guest/strict", "lax", "/guest", &strict))
        .manifest(host("other", &[]))
        .manifest(ingress(
            "guest/suite",
            "other",
            "/guest",
            &[("ssl-ciphers", AES256)],
        ))
        .start();

    assert_eq!(probe(&gateway, "strict/guest"), served(TLS13, REFUSED));
    assert_eq!(probe(&gateway, "lax"), [200; 5]);
    assert_eq!(probe(&gateway, "lax/guest"), served(TLS13, 503));

    // The handshake prefers AES-128, so `explain` must show the refusal that browsers get.
    for (url, status) in [
        ("lax.site.test/guest", false),
        ("other.site.test/guest", true),
    ] {
        let (_, explained, _) = run_against(&gateway, &["explain", &format!("https://{url}")]);
        assert_eq!(explained.contains("503"), status, "{explained}");
    }
}

#[test]
fn versions_on_a_host_with_passthrough_get_a_warning() {
    let options = [("ssl-passthrough", "true"), ("ssl-protocols", "TLSv1.3")];
    let gateway = setup(&Backend::echo(), &Authority::new("test"))
        .setting("enable-ssl-passthrough: true")
        .manifest(host("a", &options))
        .start();
    assert!(problems(&gateway, "a").contains("set the versions in the backend"));
}
