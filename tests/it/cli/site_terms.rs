//! With only a site file, the commands and the error pages speak of what its author wrote.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use portcullis_store::annotations::rows;
use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::Value;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::routes::files::put;
use crate::slips::edits::{Mistake, Slip};
use crate::slips::{self, Line};

/// The words of the generated objects. Reasons such as `InvalidAnnotation` are documented names.
const GENERATED: [&str; 9] = [
    "Ingress ",
    "Ingress.",
    "Ingresses",
    " annotation",
    "backend.service",
    "portcullis.dev/",
    "parentRefs",
    "spec.",
    "site:",
];

/// These may only appear for the few options that name an object from a manifest.
const OF_OBJECTS: [&str; 4] = [" Secret", " Service", "namespace", "default/"];

fn foreign_term(text: &str) -> Option<&'static str> {
    let text = text.replace("503 Service Unavailable", "");
    GENERATED
        .into_iter()
        .chain(OF_OBJECTS)
        .find(|term| text.contains(term))
}

#[track_caller]
fn assert_no_generated_terms(text: &str) {
    for line in text.lines() {
        assert_eq!(foreign_term(line), None, "{line}");
    }
}

fn serving(sites: &str) -> Gateway {
    let setup = Setup::new().setting("local-ca: true");
    setup
        .named("sites.yaml", &format!("kind: Sites\nsites:\n{sites}"))
        .start()
}

fn run(admin: SocketAddr, arguments: &[&str]) -> String {
    let mut command = portcullis();
    command
        .args(arguments)
        .args(["--admin", &admin.to_string()]);
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[test]
fn no_mistake_in_an_option_is_reported_in_other_terms() {
    let names = rows().map(|row| row.name);
    let names = names.chain(["alowlist-source-range", "proxy-read-timout", "keep-alive"]);
    // A mistake in this one is about the shape of the file, which then has no sites to report on.
    let names: Vec<_> = names.filter(|name| *name != "strip-prefix").collect();

    let mut sites = String::new();
    for (number, name) in names.iter().enumerate() {
        for (kind, value) in [
            ("bad", "'<$a b>'"),
            ("empty", "''"),
            ("on", "'true'"),
            ("named", "other"),
        ] {
            sites += &format!("  {kind}{number}.localhost: {{to: 1, {name}: {value}}}\n");
        }
    }
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(
        folder.path().join("sites.yaml"),
        format!("kind: Sites\nsites:\n{sites}"),
    )
    .unwrap();

    let output = portcullis()
        .args(["check", "--output", "json"])
        .arg(folder.path())
        .output();
    let report: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    let diagnostics = report["diagnostics"].as_array().unwrap();
    assert!(diagnostics.len() > names.len(), "{report}");
    let messages = diagnostics
        .iter()
        .map(|found| found["message"].as_str().unwrap());
    let generated = |message: &&str| GENERATED.iter().any(|term| message.contains(term));
    assert_eq!(messages.filter(generated).collect::<Vec<_>>(), [""; 0]);
}

const CORRECT: &str = "\
kind: Sites
sites:
  shop.localhost:
    to: 3000
    default-backend: 3001
    health-check-path: /healthz
    auth-secret: users.htpasswd
    allowlist-source-range: [10.0.0.0/8]
    proxy-body-size: 50m
    request-headers:
      X-Site: shop
  shop.localhost/docs:
    files: ../public
    fallback: /index.html
    strip-prefix: true
    response-headers:
      Cache-Control: no-store
  wiki.localhost:
    to: https://192.0.2.1:5001
    target-ca: root.pem
    target-name: wiki.example
    auth-url: http://127.0.0.1:4180/check
    auth-response-headers: X-User
    limit-rps: 10
  api.localhost:
    to: unix:/run/api.sock
    auth-tls-secret: root.pem
    backend-protocol: GRPC
  old.localhost:
    permanent-redirect: https://shop.localhost/
  gone.localhost:
    fixed-response-status: 410
  short.localhost: 4000
";

#[test]
fn each_slip_is_reported_with_its_line_and_in_the_terms_of_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let sites = folder.path().join("sites");
    put(&folder.path().join("public/index.html"), "");
    put(
        &sites.join("users.htpasswd"),
        "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n",
    );
    put(&sites.join("root.pem"), Authority::new("root").pem());
    let findings = |text: &str| {
        put(&sites.join("sites.yaml"), text);
        let mut check = portcullis();
        check
            .args(["check", "--local-ca", "--output", "json"])
            .arg(&sites);
        let report: Value = serde_json::from_slice(&check.output().unwrap().stdout).unwrap();
        report["diagnostics"].as_array().unwrap().clone()
    };
    let of_correct = findings(CORRECT);
    assert!(
        of_correct.iter().all(|it| it["severity"] != "error"),
        "{of_correct:#?}"
    );

    let lines = CORRECT
        .lines()
        .zip(1..)
        .map(|(line, number)| Line::parse(number, line));
    let setup = slips::Setup {
        lines: lines.collect(),
        ..Default::default()
    };
    let (mut wrong, mut reported) = (BTreeMap::new(), 0);
    for index in 0..setup.lines.len() {
        for slip in Mistake::ALL
            .into_iter()
            .filter_map(|it| Slip::new(&setup, index, it))
        {
            for found in findings(&slip.manifest) {
                let message = found["message"].as_str().unwrap();
                let text = format!("{} {message}", found["field"].as_str().unwrap_or_default());
                let is_about_sites = !found["file"]
                    .as_str()
                    .is_some_and(|it| it.ends_with(".pem"));
                if foreign_term(&text).is_some() || is_about_sites && !found["line"].is_number() {
                    wrong.insert(text, slip.varied_line.clone());
                }
                reported += 1;
            }
        }
    }
    assert!(reported > setup.lines.len());
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn commands_and_error_pages_name_sites_and_targets() {
    let (backend, down) = (Backend::echo(), refusing_address());
    let (target, port) = (backend.address(), backend.address().port());
    let gateway = serving(&format!(
        "  nas.localhost: '{target}'\n  \
           wiki.localhost/w: {{to: {port}, strip-prefix: true}}\n  \
           spare.localhost: {{to: '{down}', default-backend: '{target}', wait-for-backend: 0}}\n  \
           typo.localhost: {{to: {port}, alowlist-source-range: 10.0.0.0/8}}\n  \
           staff.localhost: {{to: {port}, auth-type: basic, auth-secret: none.htpasswd}}\n"
    ));
    let get = |host| gateway.tls_client(host).get(host, "/");
    assert_eq!(
        get("typo.localhost").text(),
        "503 Service Unavailable: the route is closed: its site has an unknown option\n"
    );
    assert!(
        get("staff.localhost")
            .text()
            .contains("the auth-secret option of its site")
    );
    eventually("the standby", || get("spare.localhost").status == 200);

    let routes = run(gateway.admin, &["hosts", "--routes"]);
    let row = |host| {
        let line = routes.lines().find(|line| line.starts_with(host)).unwrap();
        line.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        row("nas."),
        format!("nas.localhost / {target} site nas.localhost")
    );
    assert_eq!(
        row("wiki."),
        format!("wiki.localhost /w localhost:{port} site wiki.localhost/w")
    );

    let standby = run(gateway.admin, &["explain", "spare.localhost"]);
    assert!(
        standby.contains(&format!("The target is {target}.")),
        "{standby}"
    );
    let unknown = run(gateway.admin, &["explain", "other.localhost"]);
    assert!(
        unknown.contains("No site has the host other.localhost"),
        "{unknown}"
    );
    for text in [routes, standby, unknown, run(gateway.admin, &["problems"])] {
        assert_no_generated_terms(&text);
    }
}

#[test]
fn explain_agrees_with_a_client_and_names_the_networks() {
    let backend = Backend::echo();
    let port = backend.address().port();
    let gateway = serving(&format!(
        "  lan.localhost: {{to: {port}, allowlist-source-range: '10.0.0.0/8, 127.0.0.0/8'}}\n  \
           office.localhost: {{to: {port}, allowlist-source-range: 10.0.0.0/8}}\n  \
           public.localhost: {{to: {port}, denylist-source-range: '10.0.0.0/8, 127.0.0.0/24'}}\n  \
           docs.localhost: {port}\n  \
           docs.localhost/admin: {{allowlist-source-range: 10.1.0.0/16}}\n"
    ));

    for (host, path, status, text) in [
        (
            "lan",
            "/",
            200,
            "127.0.0.1 is allowed. The address must be in 10.0.0.0/8, 127.0.0.0/8.",
        ),
        (
            "office",
            "/",
            403,
            "allowlist-source-range denies 127.0.0.1: it allows only 10.0.0.0/8.",
        ),
        (
            "public",
            "/",
            403,
            "denylist-source-range denies 127.0.0.1, which is in 127.0.0.0/24.",
        ),
        (
            "docs",
            "/ADMIN",
            403,
            "it allows only 10.1.0.0/16. (site docs.localhost/admin)",
        ),
    ] {
        let host = format!("{host}.localhost");
        assert_eq!(gateway.tls_client(&host).get(&host, path).status, status);

        let steps = run(gateway.admin, &["explain", &format!("{host}{path}")]);
        assert!(steps.contains(text), "{steps}");
        assert_eq!(steps.contains("403 Forbidden"), status == 403, "{steps}");
        assert!(
            steps.contains("This assumes GET from 127.0.0.1."),
            "{steps}"
        );
    }

    let remote = run(
        gateway.admin,
        &["explain", "office.localhost", "--client", "10.0.0.7"],
    );
    assert!(remote.contains("10.0.0.7 is allowed"), "{remote}");

    // A proxy in front can have any client.
    gateway.apply("use-forwarded-headers: true");
    assert_eq!(
        gateway.api("explain?url=lan.localhost")["client"],
        "192.0.2.1"
    );
}

#[test]
fn changes_searches_and_fixes_name_targets_and_files() {
    let (first, second) = (Backend::echo(), Backend::echo());
    let (first, second) = (first.address(), second.address());
    let sites = |target| {
        format!(
            "  app.localhost: '{target}'\n  \
               nas.localhost: {{to: 'https://127.0.0.1:1', target-ca: none.pem}}\n"
        )
    };
    let gateway = serving(&sites(first));

    let found = gateway.api(&format!("verdicts?q={first}"));
    assert_eq!(found["hosts"][0]["host"], "app.localhost");
    let page = gateway
        .tls_client("nas.localhost")
        .get("nas.localhost", "/");
    assert!(page.text().contains("a TLS option for its site's target"));
    let problems = run(gateway.admin, &["problems"]);
    assert!(problems.contains("Provide none.pem,"), "{problems}");

    gateway.write(
        "sites.yaml",
        &format!("kind: Sites\nsites:\n{}", sites(second)),
    );
    let change = format!("/ to {second}, was {first}");
    eventually(&change, || {
        run(gateway.admin, &["changes"]).contains(&change)
    });
}

#[test]
fn explain_takes_a_host_header_and_credentials_like_curl() {
    let backend = Backend::echo();
    let port = backend.address().port();
    let gateway = serving(&format!(
        "  app.localhost: {port}\n  staff.localhost: {{to: {port}, auth-secret: staff.htpasswd}}\n"
    ));
    gateway.write("staff.htpasswd", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n");
    let status = |query: &str| gateway.api(&format!("explain?url={query}"))["status"].clone();

    eventually("the password", || status("staff.localhost") == 401);
    assert_eq!(status("ann:secret@staff.localhost"), Value::Null);
    assert_eq!(
        status("app.localhost&header=Host:app.localhost"),
        Value::Null
    );
    assert_eq!(status("http://127.0.0.1&header=Host:app.localhost"), 308);
}
