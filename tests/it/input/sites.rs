//! Site files, with the example from the manual.

use std::fs;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;

use super::invalid_edits::is_refused;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;

/// The password file for `ann:secret`.
const USERS: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n";
const PASSWORD: &str = "Authorization: Basic YW5uOnNlY3JldA==\r\n";

struct Apps([Backend; 2]);

impl Apps {
    fn start() -> Self {
        Self(["web", "api"].map(|name| {
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{name}");
            Backend::answering(response, After::KeepAlive)
        }))
    }

    /// Replaces `WEB` and `API` with ports.
    fn file(&self, entries: &str) -> String {
        let [web, api] = self
            .0
            .each_ref()
            .map(|app| app.address().port().to_string());
        let entries = entries.replace("WEB", &web).replace("API", &api);
        format!("kind: Sites\nsites:\n{entries}\n")
    }

    fn serve(&self, entries: &str) -> Gateway {
        Setup::new()
            .setting("state-dir: state")
            .named("sites.yaml", &self.file(entries))
            .named("users.htpasswd", USERS)
            .start()
    }
}

/// Returns the name of the app that responds, or else the status.
fn answer(gateway: &Gateway, location: &str, fields: &str) -> String {
    let (host, path) = location.split_at(location.find('/').unwrap());
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n");
    let response = gateway.tls_client(host).ask(request);
    match response.status {
        200 => response.text(),
        status => status.to_string(),
    }
}

fn messages(gateway: &Gateway) -> String {
    let diagnostics = gateway.api("diagnostics");
    let all = diagnostics["diagnostics"].as_array().unwrap().iter();
    all.map(|found| format!("{} {}\n", found["field"], found["message"]))
        .collect()
}

const EXAMPLE: &str = "  a.test: { to: WEB, from-to-www-redirect: true }
  a.test/api: API
  a.test/admin: { auth-secret: users.htpasswd }
  b.test: [127.0.0.1:WEB, 127.0.0.1:API]";

#[test]
fn the_example_is_served_with_certificates_of_the_local_ca() {
    let apps = Apps::start();
    let gateway = Setup::new()
        .setting("state-dir: state\nlocal-ca: true")
        .named("sites.yaml", &apps.file(EXAMPLE))
        .named("users.htpasswd", USERS)
        .start();
    eventually("each name has a certificate", || {
        let certificates = gateway.api("certificates").to_string();
        ["issued:a.test", "issued:www.a.test", "issued:b.test"]
            .iter()
            .all(|name| certificates.contains(name))
    });
    assert_eq!(gateway.reasons(), [""; 0]);

    assert_eq!(gateway.client().get("a.test", "/").status, 308);
    assert_eq!(answer(&gateway, "a.test/", ""), "web");
    assert_eq!(answer(&gateway, "a.test/api/users", ""), "api");
    assert_eq!(answer(&gateway, "a.test/admin", ""), "401");
    assert_eq!(answer(&gateway, "a.test/admin", PASSWORD), "web");
    assert_eq!(answer(&gateway, "www.a.test/", ""), "308");
    for app in ["web", "api"] {
        eventually("both targets get requests", || {
            answer(&gateway, "b.test/", "") == app
        });
    }
}

#[test]
fn a_password_file_is_reloaded_and_its_absence_closes() {
    let apps = Apps::start();
    let gateway = apps.serve("  a.test: {to: WEB, auth-secret: users.htpasswd}\n  a.test/api: API");
    assert_eq!(answer(&gateway, "a.test/api", ""), "401");
    assert_eq!(answer(&gateway, "a.test/api", PASSWORD), "api");

    gateway.write("users.htpasswd", "");
    eventually("the last user is removed", || {
        answer(&gateway, "a.test/api", PASSWORD) == "503"
    });

    fs::remove_file(gateway.path("manifests/users.htpasswd")).unwrap();
    eventually("the file is named", || {
        messages(&gateway).contains("\"auth-secret\" \"line 3: file users.htpasswd does not exist")
    });

    let moved = "  # A comment.\n  a.test: {to: WEB, auth-secret: users.htpasswd}";
    gateway.write("sites.yaml", &apps.file(moved));
    eventually("the message follows its line", || {
        messages(&gateway).contains("line 4: file users.htpasswd")
    });
}

#[test]
fn bad_entry_opens_nothing_and_leaves_the_others_up() {
    const GOOD: &str = "  a.test: WEB
  a.test/admin:
    auth-secret: users.htpasswd
  a.test/admin/api: API
  b.test: API";
    let slips = [
        ("auth-secret", "auth-secrt"),
        (" users.htpasswd", ""),
        ("    auth-secret", "  auth-secret"),
        ("    auth-secret", "auth-secret"),
        ("    auth-secret", "\tauth-secret"),
        ("auth-secret: ", "auth-secret:"),
        ("users.htpasswd", "\"users.htpasswd"),
        ("  a.test/admin:", "a.test/admin:"),
        ("  a.test/admin:", "  - a.test/admin:"),
        ("a.test/admin:", "/admin:"),
        ("a.test/admin:", "a.test\\admin:"),
        ("a.test/admin:", "a.test/admin, a.test/b:"),
        (
            ":\n    auth-secret: users.htpasswd",
            ": {auth-secret:users.htpasswd}",
        ),
        (
            ":\n    auth-secret: users.htpasswd",
            ":{auth-secret: users.htpasswd}",
        ),
        (
            ":\n    auth-secret: users.htpasswd",
            " {auth-secret: users.htpasswd}",
        ),
        ("WEB\n  a.test/admin:\n", "\n    to: WEB\n    /admin:\n  "),
        ("a.test/admin:", "a.test/admin"),
        ("a.test/admin:", "a.test:443/admin:"),
        ("a.test/admin:", "a.test/admin/*:"),
        ("a.test/admin:", "a..test/admin:"),
        ("  b.test", "  a.test/admin: WEB\n  b.test"),
    ];

    let apps = Apps::start();
    let check = |gateway: &Gateway, slip: &str| {
        assert_ne!(answer(gateway, "a.test/admin", ""), "web", "{slip}");
        assert_ne!(answer(gateway, "a.test/admin/api", ""), "api", "{slip}");
        assert_eq!(answer(gateway, "a.test/", ""), "web", "{slip}");
        assert_eq!(answer(gateway, "b.test/", ""), "api", "{slip}");
    };
    let gateway = apps.serve(GOOD);
    for (correct, wrong) in slips {
        let slip = GOOD.replace(correct, wrong);
        gateway.write("sites.yaml", &apps.file(&slip));
        eventually(&slip, || messages(&gateway).contains("line "));
        check(&gateway, &slip);

        gateway.write("sites.yaml", &apps.file(GOOD));
        eventually("the file is valid", || {
            !messages(&gateway).contains("line ")
        });
    }
}

#[test]
fn a_path_keeps_the_guards_of_its_host() {
    let apps = Apps::start();
    let gateway = apps.serve(
        r#"  password.test: {to: WEB, auth-secret: users.htpasswd}
  snippet.test: {to: WEB, configuration-snippet: "allow 192.0.2.0/24; deny all;"}
  snippet.test/api: {configuration-snippet: 'more_set_headers "Cache-Control: no-store";'}
  method.test: {to: WEB, configuration-snippet: "limit_except POST { deny all; }"}
  method.test/api: {configuration-snippet: "add_header A b;"}
  key.test: {to: WEB, configuration-snippet: "if ($http_key != right) { return 403; }"}
  key.test/api: {configuration-snippet: "add_header A b;"}
  key.test/public: {configuration-snippet: "allow all;"}
  any.test: {to: WEB, auth-secret: users.htpasswd, allowlist-source-range: 127.0.0.0/8, satisfy: any}
  any.test/api: API
  any.test/metrics: {allowlist-source-range: 192.0.2.9}
  any.test/admin: {auth-secret: users.htpasswd}
  fixed.test: WEB
  fixed.test/internal: {fixed-response-status: 403}
  fixed.test/internal/api: API"#,
    );
    gateway.write("second.yaml", &apps.file("  password.test/api: API"));
    eventually("the second file is served", || {
        answer(&gateway, "password.test/api", PASSWORD) == "api"
    });

    for (location, fields, expected) in [
        ("password.test/api", "", "401"),
        ("snippet.test/api", "", "403"),
        ("method.test/api", "", "403"),
        ("key.test/api", "", "403"),
        ("key.test/api", "Key: right\r\n", "web"),
        ("key.test/public", "", "web"),
        ("any.test/api", "", "api"),
        ("any.test/metrics", PASSWORD, "403"),
        ("any.test/admin", "", "401"),
        ("any.test/admin", PASSWORD, "web"),
        ("fixed.test/", "", "web"),
        ("fixed.test/internal/api", "", "403"),
    ] {
        assert_eq!(answer(&gateway, location, fields), expected, "{location}");
    }
}

#[test]
fn one_empty_value_exempts_a_path_from_a_guard() {
    let guards = [
        ("auth-secret", "users.htpasswd, auth-realm: Staff"),
        ("jwt-issuer", "https://localhost:API, jwt-audiences: api"),
        (
            "oidc-issuer",
            "https://localhost:API, oidc-secret: login, oidc-allow: sub",
        ),
        ("api-key-secret", "keys, api-key-header: X-Key"),
        (
            "auth-url",
            "http://localhost:API/, auth-signin: https://login.test/",
        ),
    ];
    let entries = guards.map(|(name, value)| {
        format!(
            "  {name}.test: {{to: WEB, {name}: {value}}}\n  {name}.test/hooks: {{{name}: \"\"}}\n"
        )
    });
    let denies = "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n";
    let mut apps = Apps::start();
    apps.0[1] = Backend::answering(denies, After::Close);

    let gateway = apps.serve(&entries.concat());
    for (name, _) in guards {
        assert_ne!(
            answer(&gateway, &format!("{name}.test/"), ""),
            "web",
            "{name}"
        );
        assert_eq!(
            answer(&gateway, &format!("{name}.test/hooks"), ""),
            "web",
            "{name}"
        );
    }
    assert!(!gateway.reasons().contains(&"IncompleteAnnotation".into()));
}

#[test]
fn an_unknown_option_closes_its_entry_unless_it_is_a_harmless_slip() {
    let apps = Apps::start();
    let gateway = apps.serve("  a.test: WEB\n  b.test: API");
    for (option, value, meant, expected) in [
        ("basic_auth", "users.htpasswd", "auth-secret", "503"),
        ("proxy-body-sise", "5m", "proxy-body-size", "web"),
        ("password", "users.htpasswd", "auth-secret", "503"),
        ("allow", "192.0.2.0/24", "allowlist-source-range", "503"),
    ] {
        let entries = format!("  a.test: {{to: WEB, {option}: {value}}}\n  b.test: API");
        gateway.write("sites.yaml", &apps.file(&entries));
        eventually(option, || {
            let messages = messages(&gateway);
            let is_named = messages.contains(&format!("\"{option}\"")) && messages.contains(meant);
            is_named.then_some(()).ok_or(messages)
        });
        assert_eq!(answer(&gateway, "a.test/", ""), expected, "{option}");
        assert_eq!(answer(&gateway, "b.test/", ""), "api", "{option}");
        assert!(!is_refused(&gateway), "{option}");
    }
}

#[test]
fn a_removed_entry_is_gone() {
    const REMAINING: &str = "  a.test: {to: WEB, auth-secret: users.htpasswd}
  b.test: {to: WEB, websocket: true}";
    let apps = Apps::start();
    let gateway = apps.serve(&format!("{REMAINING}\n  a.test/api: {{auth-secret: ''}}"));
    assert_eq!(answer(&gateway, "a.test/api", ""), "web");

    gateway.write("sites.yaml", &apps.file(REMAINING));
    eventually("the exemption ends", || {
        answer(&gateway, "a.test/api", "") == "401"
    });
    gateway.write("sites.yaml", &apps.file("  # a.test: WEB"));
    eventually("the last entry is gone", || {
        answer(&gateway, "a.test/", "") == "404"
    });
}

#[test]
fn strip_prefix_changes_nothing_else() {
    let apps = Apps([Backend::echo(), Backend::echo()]);
    let gateway = apps.serve("  a.test/wiki: {to: WEB, strip-prefix: true}");
    for rest in [
        "/files/a%2Fb?to=a%2Fb&c",
        "/a%3Bb%2Bc",
        "/fetch/https://cdn.test/a",
        "/",
    ] {
        let received = answer(&gateway, &format!("a.test/wiki{rest}"), "");
        assert_eq!(received, format!("GET {rest}"));
    }
    assert_eq!(answer(&gateway, "a.test/wiki?page=1", ""), "GET /?page=1");
}

#[test]
fn sites_with_aliases_stay_up_while_another_has_invalid_yaml() {
    const SHARED: &str = "  a.test: &open {to: WEB}
  a.test/admin: &private {auth-secret: users.htpasswd}
  b.test: *open
  b.test/admin: {<<: *private, to: API}";

    let apps = Apps::start();
    let gateway = apps.serve(SHARED);
    let damaged = format!("{SHARED}\n  c.test: {{to: WEB");
    gateway.write("sites.yaml", &apps.file(&damaged));
    eventually("the mistake is reported", || {
        messages(&gateway).contains("line 7")
    });

    let assert_up = |gateway: &Gateway| {
        assert_eq!(answer(gateway, "b.test/", ""), "web");
        assert_eq!(answer(gateway, "b.test/admin", ""), "401");
        assert_eq!(answer(gateway, "b.test/admin", PASSWORD), "api");
    };
    assert_up(&gateway);
    assert_up(&gateway.stop_and_start());
}

#[test]
fn stripped_prefix_cannot_bypass_a_password() {
    let apps = Apps::start();
    let gateway = apps.serve(
        "  a.test: WEB
  a.test/admin: {auth-secret: users.htpasswd}
  a.test/pub: {strip-prefix: true}",
    );
    assert_eq!(answer(&gateway, "a.test/pub/news", ""), "web");
    assert_eq!(answer(&gateway, "a.test/pub/admin", ""), "400");
}

#[test]
fn the_expanded_manifests_serve_the_same() {
    let apps = Apps::start();
    let gateway = apps.serve(EXAMPLE);
    let file = gateway.path("manifests/sites.yaml");
    let output = portcullis().arg("expand").arg(&file).output().unwrap();
    let manifests = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && !manifests.contains("site:"));

    let expanded = Setup::new()
        .manifest(manifests)
        .named("users.htpasswd", USERS)
        .start();
    for location in ["a.test/", "a.test/api", "a.test/admin", "www.a.test/"] {
        for fields in ["", PASSWORD] {
            let expected = answer(&gateway, location, fields);
            assert_eq!(answer(&expanded, location, fields), expected, "{location}");
        }
    }
}

#[test]
fn saved_files_for_one_host_share_a_folder() {
    let apps = Apps::start();
    let gateway = Setup::new().start();
    for (location, app, name) in [("a.test", 0, "web"), ("a.test/api", 1, "api")] {
        let port = apps.0[app].address().port().to_string();
        let file = gateway.path(&format!("manifests/{name}.yaml"));
        let mut command = portcullis();
        command.args(["proxy", location, &port, "--save"]).arg(file);
        assert!(command.output().unwrap().status.success());
    }
    eventually("both files are served", || {
        answer(&gateway, "a.test/", "") == "web" && answer(&gateway, "a.test/api", "") == "api"
    });
}

#[test]
fn diff_and_problems_name_each_site_by_its_key() {
    let apps = Apps::start();
    let gateway = apps.serve("  a.test: WEB\n  b.test: WEB\n  c.test: WEB\n  d.test: WEB");
    let edited = apps.file(
        "  a.test: WEB
  b.test: API
  c.test: {to: WEB, proxy-bodysize: 1m}
  d.test: {to: WEB, auth-secret: user.htpasswd}",
    );
    let draft = gateway.path("draft.yaml");
    fs::write(&draft, &edited).unwrap();

    let mut diff = portcullis();
    diff.arg("diff")
        .arg(gateway.path("manifests/sites.yaml"))
        .arg(draft);
    let diff = String::from_utf8(diff.output().unwrap().stdout).unwrap();
    for (site, outcome) in [("b", "applied"), ("c", "applied"), ("d", "closes")] {
        let start = format!("site {site}.test");
        let row = diff.lines().find(|line| line.starts_with(&start));
        assert!(row.is_some_and(|row| row.contains(outcome)), "{diff}");
    }
    assert!(!diff.contains("a.test"), "{diff}");

    gateway.write("sites.yaml", &edited);
    eventually("the missing file is the cause", || {
        let problems = gateway.api("problems").to_string();
        problems.contains("Line 6: file user.htpasswd does not exist")
    });
    assert_eq!(answer(&gateway, "c.test/", ""), "web");
}

#[test]
fn commands_name_no_generated_object() {
    let gateway = Apps::start().serve("  a.test: {to: 'https://localhost:WEB', target-ca: ca.pem}");
    let messages = messages(&gateway);
    assert!(
        messages.contains("CA file ca.pem does not exist: save"),
        "{messages}"
    );
    assert!(!messages.contains("Secret"), "{messages}");

    let mut migrate = portcullis();
    migrate.args([
        "migrate",
        "--to",
        "gateway-api",
        "--ingress-class",
        "portcullis",
    ]);
    let output = migrate.arg(gateway.path("manifests")).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(error.contains("site a.test is no Ingress"), "{error}");
    assert!(output.stdout.is_empty());
}
