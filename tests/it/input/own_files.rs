//! A folder reads the gateway's files, all of them, and no others.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::tls::certificate_files::check;

const SITE: &str = "kind: Sites\nsites:\n  a.test: {fixed-response-body: open}\n";
const GUARD: &str = "kind: Sites\nsites:\n  a.test/admin: {fixed-response-status: 403}\n";

fn serving(files: &[(&str, &str)]) -> Gateway {
    let setup = Setup::new().setting("ssl-redirect: false");
    files
        .iter()
        .fold(setup, |setup, (name, text)| setup.named(name, text))
        .start()
}

fn status(gateway: &Gateway, path: &str) -> u16 {
    gateway.client().get("a.test", path).status
}

#[test]
fn files_of_other_programs_are_skipped_with_a_warning() {
    for (name, text) in [
        (
            "compose.yaml",
            "services:\n  web:\n    image: shop\n    ports: ['80:80']\n",
        ),
        ("renovate.json", r#"{"automerge": true}"#),
        ("playbook.yml", "- hosts: all\n  tasks:\n  - name: copy\n"),
        (
            "dns.yaml",
            "- domains: [example.com]\n  namespaces: [default]\n",
        ),
    ] {
        let output = check(&[("sites.yaml", SITE), (name, text)], &[".", "--local-ca"]);
        assert!(
            output.contains("NotAManifest") && output.contains(" 0 errors"),
            "{output}"
        );
    }
}

#[test]
fn what_may_be_a_damaged_manifest_refuses_the_folder() {
    for text in [
        "knd: Sites\nsites:\n  a.test/admin: {to: 1}\n",
        "a.test/admin:\n  auth-secret: users.htpasswd\n",
        "knd: Sites\nsits:\n  a.test/admin:\n    auth-secret: users.htpasswd\n",
        "metadata:\n  name: a\n",
        "a.test: 3000\n",
        "a.test:\n  to: 3000\n",
        "404: Not Found\n",
    ] {
        let output = check(&[("sites.yaml", SITE), ("b.yaml", text)], &["."]);
        assert!(!output.contains(" 0 errors"), "{text}\n{output}");
    }

    let gateway = serving(&[("sites.yaml", SITE), ("guard.yaml", GUARD)]);
    gateway.write("guard.yaml", "services:\n  web: {image: shop}\n");
    eventually("the refusal", || {
        gateway.reasons().contains(&"FolderRefused".into())
    });
    assert_eq!(status(&gateway, "/admin"), 403);
}

#[test]
fn an_equal_copy_names_both_files() {
    let output = check(&[("sites.yaml", SITE), ("sites.old.yaml", SITE)], &["."]);
    assert!(output.contains("has the same definition"), "{output}");
    assert!(
        output.contains("sites.yaml") && output.contains("sites.old.yaml"),
        "{output}"
    );
}

#[test]
fn a_copied_password_file_keeps_no_removed_user_in() {
    const USERS: [&str; 2] = [
        "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n",
        "bob:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n",
    ];
    let site = SITE.replace("open", "open, auth-secret: users.htpasswd");
    let gateway = serving(&[("sites.yaml", &site), ("users.htpasswd", &USERS.concat())]);
    let of_ann = || {
        gateway
            .client()
            .ask("GET / HTTP/1.1\r\nHost: a.test\r\nAuthorization: Basic YW5uOnNlY3JldA==\r\n\r\n")
            .status
    };

    fs::create_dir(gateway.path("manifests/backup")).unwrap();
    gateway.write("backup/users.htpasswd", &USERS.concat());
    eventually("the warning", || {
        gateway.reasons().contains(&"Duplicate".into())
    });
    assert_eq!(of_ann(), 200);

    gateway.write("users.htpasswd", USERS[1]);
    eventually("the removal", || of_ann() == 401);
    gateway.restart();
    assert_ne!(of_ann(), 200);
}

#[test]
fn a_deleted_manifest_applies_when_the_folder_is_quiet() {
    let gateway = serving(&[("sites.yaml", SITE), ("guard.yaml", GUARD)]);
    fs::remove_file(gateway.path("manifests/guard.yaml")).unwrap();
    eventually("the deletion", || status(&gateway, "/admin") == 200);
}

#[test]
fn each_command_says_that_edits_are_waiting() {
    let gateway = serving(&[("sites.yaml", SITE)]);
    gateway.write("sites.yaml", &format!("{SITE} b.test: [\n"));
    eventually("the refusal", || {
        gateway.api("overview")["waiting_edits"].is_string()
    });

    for command in [
        "status",
        "problems",
        "hosts",
        "certs",
        "handshakes",
        "changes",
        "explain a.test",
        "restart",
    ] {
        let mut program = portcullis();
        program
            .args(command.split(' '))
            .args(["--admin", &gateway.admin.to_string()]);
        let output = program.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let words = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(
            words.contains("edits are waiting") && words.contains("sites.yaml"),
            "{command}: {text}"
        );
        if command == "restart" {
            assert_eq!(output.status.code(), Some(1));
        }
    }
    assert_eq!(status(&gateway, "/"), 200);
}

#[test]
fn a_challenge_path_with_its_own_target_inherits_no_guard() {
    let (app, certbot) = (Backend::echo(), Backend::echo());
    let sites = format!(
        "kind: Sites\nsites:\n  \
           a.test: {{to: '{}', allowlist-source-range: 10.0.0.0/8}}\n  \
           a.test/.well-known/acme-challenge: '{1}'\n  \
           a.test/.well-known/other: '{1}'\n  \
           b.test: {{to: '{0}', allowlist-source-range: 10.0.0.0/8}}\n  \
           b.test/.well-known/acme-challenge: {{proxy-body-size: 1m}}\n",
        app.address(),
        certbot.address()
    );
    let gateway = serving(&[("sites.yaml", &sites)]);
    assert_eq!(status(&gateway, "/.well-known/acme-challenge/a"), 200);
    assert_eq!(status(&gateway, "/.well-known/other"), 403);
    assert_eq!(
        gateway
            .client()
            .get("b.test", "/.well-known/acme-challenge/a")
            .status,
        403
    );
    assert_eq!(app.connections(), 0);
}
