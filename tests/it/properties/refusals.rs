//! While a folder is refused, a renewed certificate, a removed user and a moved endpoint take
//! effect, and other edits wait. With nothing stored, a refused folder does not start.
//!
//! [`super::slips`] and [`super::damage`] show that a refused edit changes no response.

use std::fs;
use std::os::unix::fs::symlink;

use portcullis_sources::SourceHealth;
use portcullis_sources::directory::DirectorySource;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::client::{PASSWORD, USERS};
use super::servers::Servers;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::{Folder, Launcher, portcullis};
use crate::fixtures::manifests::{Ingress, secret, service};

/// Another user than the one with [`PASSWORD`].
const OTHER_USER: &str = "bob:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

const GUARD: &str = "kind: Sites
sites:
  site.test/admin: {to: \"127.0.0.1:9\", configuration-snippet: \"deny all;\"}
";

/// Returns whether a folder with these manifests is refused.
pub fn is_refused(manifests: &[String]) -> bool {
    let folder = tempfile::tempdir().unwrap();
    for (number, text) in manifests.iter().enumerate() {
        fs::write(folder.path().join(format!("{number}.yaml")), text).unwrap();
    }
    let source = DirectorySource {
        roots: vec![folder.path().to_owned()],
        pem_namespace: "default".into(),
        ca_reads_accounts: false,
    };
    let Some(SourceHealth::Refused(refusal)) = source.read().health else {
        return false;
    };
    assert!(!refusal.errors.is_empty(), "no error in {manifests:?}");
    true
}

/// Returns what can become of a whole file. `text` must contain a quoted value.
pub fn broken_files(text: &str) -> [(&'static str, String); 9] {
    let in_first_quote = text.find('"').unwrap() + 2;
    [
        ("an empty file", String::new()),
        ("a file that is cut short", text[..in_first_quote].into()),
        ("a zeroed file", "\0".repeat(text.len())),
        ("git-crypt", "\0GITCRYPT\0\u{1}\u{7f}\u{12}".into()),
        (
            "a vault",
            "$ANSIBLE_VAULT;1.1;AES256\n623133653966\n".into(),
        ),
        (
            "a pointer",
            "version https://git-lfs.github.com/spec/v1\nsize 412\n".into(),
        ),
        (
            "an API error",
            r#"{"kind":"Status","apiVersion":"v1","code":404}"#.into(),
        ),
        ("a failed download", "404: Not Found\n".into()),
        (
            "a conflict",
            format!("<<<<<<< HEAD\n{text}=======\n>>>>>>> main\n"),
        ),
    ]
}

enum Damage {
    Text(String),
    Link(&'static str),
    Folder,
}

/// Returns each way to break [`GUARD`].
fn damages() -> impl Iterator<Item = (&'static str, Damage)> {
    let broken = broken_files(GUARD).map(|(kind, text)| (kind, Damage::Text(text)));
    broken.into_iter().chain([
        // Permissions do not stop root, but a link to itself does.
        ("an unreadable file", Damage::Link("guard.yaml")),
        ("a broken link", Damage::Link("../moved.yaml")),
        ("a missing mount", Damage::Folder),
    ])
}

impl Damage {
    fn apply(&self, folder: &Folder) {
        let file = folder.path("manifests/guard.yaml");
        match self {
            Self::Text(text) => folder.write("manifests/guard.yaml", text),
            Self::Link(target) => {
                symlink(target, folder.path("link")).unwrap();
                fs::rename(folder.path("link"), file).unwrap();
            }
            Self::Folder => {
                fs::create_dir(folder.path("mount")).unwrap();
                renameat_with(CWD, folder.path("mount"), CWD, file, RenameFlags::EXCHANGE).unwrap();
            }
        }
    }
}

#[test]
fn a_refused_folder_does_not_start_with_nothing_stored() {
    for (kind, damage) in damages() {
        let launcher = Launcher::new(Folder::new(""));
        let open = "kind: Sites\nsites:\n  site.test: 9\n";
        launcher.folder.write("manifests/open.yaml", open);
        launcher.folder.write("manifests/guard.yaml", GUARD);
        damage.apply(&launcher.folder);

        let command = launcher.command(portcullis());
        let mut gateway = launcher.spawn(command);
        assert!(!gateway.wait().success(), "{kind}");
        assert!(gateway.log().contains("guard.yaml"), "{kind}");
    }
}

#[test]
fn data_flows_while_a_folder_is_refused() {
    let servers = Servers::start(&["old", "new"]);
    let authority = Authority::new("test");
    let users = |lines: &str| {
        format!(
            "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: users}}\nstringData: {{auth: \"{lines}\"}}\n"
        )
    };
    let ingress = |name: &str| {
        let host = format!("{name}.test");
        Ingress::new(name, &host).path("Prefix", "/", "web")
    };
    let routes = [
        ingress("open").yaml(),
        ingress("tls").tls("tls").yaml(),
        ingress("login")
            .annotation("auth-type", "basic")
            .annotation("auth-secret", "users")
            .yaml(),
        format!(
            "---\nkind: Sites\nsites:\n  site.test: {{to: {}, ssl-redirect: false, \
             auth-secret: team.htpasswd}}\n",
            servers.address("old").port()
        ),
    ];

    for (kind, damage) in damages() {
        let first = authority.leaf(&["tls.test"]).issue();
        let gateway = Setup::new()
            .manifest(routes.concat())
            .named("guard.yaml", GUARD)
            .named("tls.yaml", &secret("tls", &first))
            .named("users.yaml", &users(USERS))
            .named("team.htpasswd", USERS)
            .named("web.yaml", &service("web", &[servers.address("old")]))
            .start();
        let certificate = || gateway.tls_client("tls.test").wire.certificate();
        let first = certificate();
        let logins =
            |gateway: &Gateway| ["login.test", "site.test"].map(|it| log_in(gateway, it, "/"));
        assert_eq!(logins(&gateway), [200, 200], "{kind}");

        damage.apply(&gateway.folder);
        eventually(kind, || gateway.reasons().contains(&"FolderRefused".into()));
        gateway.write("later.yaml", &ingress("later").yaml());
        gateway.write(
            "tls.yaml",
            &secret("tls", &authority.leaf(&["tls.test"]).issue()),
        );
        gateway.write("users.yaml", &users(OTHER_USER));
        gateway.write("team.htpasswd", OTHER_USER);
        gateway.write("web.yaml", &service("web", &[servers.address("new")]));
        eventually(kind, || {
            let response = gateway.client().get("open.test", "/");
            response.field("x-server") == Some("new")
                && certificate() != first
                && logins(&gateway) == [401, 401]
        });

        let gateway = gateway.stop_and_start();
        let response = gateway.client().get("open.test", "/");
        assert_eq!(response.field("x-server"), Some("new"), "{kind}");
        assert_eq!(logins(&gateway), [401, 401], "{kind}");
        assert_eq!(log_in(&gateway, "site.test", "/admin"), 403, "{kind}");
        assert_eq!(
            gateway.client().get("later.test", "/").status,
            404,
            "{kind}"
        );

        if matches!(damage, Damage::Folder) {
            fs::remove_dir(gateway.path("manifests/guard.yaml")).unwrap();
        }
        gateway.write("guard.yaml", GUARD);
        eventually(kind, || {
            gateway.client().get("later.test", "/").status == 200
        });
    }
}

#[test]
fn a_restart_keeps_the_certificates_and_passwords_of_a_missing_folder() {
    let servers = Servers::start(&["app"]);
    let port = servers.address("app").port();
    let pair = Authority::new("test").leaf(&["site.test"]).issue();
    let sites = format!(
        "kind: Sites\nsites:\n  site.test: {{to: {port}, ssl-redirect: false, auth-secret: team.htpasswd}}\n"
    );
    let gateway = Setup::new()
        .manifest(sites)
        .named("team.htpasswd", USERS)
        .named("site.crt", &pair.certificates_pem())
        .named("site.key", &pair.key_pem)
        .start();
    let certificate = || gateway.tls_client("site.test").wire.certificate();
    let before = certificate();

    fs::rename(gateway.path("manifests"), gateway.path("moved")).unwrap();
    eventually("the refusal", || {
        gateway.reasons().contains(&"FolderRefused".into())
    });
    for _ in 0..2 {
        gateway.restart();
        assert_eq!(certificate(), before);
        assert_eq!(log_in(&gateway, "site.test", "/"), 200);
    }
}

#[test]
fn an_empty_item_does_not_remove_an_inherited_allowlist() {
    let sites = |list: &str| {
        [format!(
            "kind: Sites\nsites:\n  a.test: {{to: 9, allowlist-source-range: 10.0.0.0/8}}\n  \
             a.test/admin: {{allowlist-source-range: {list}}}\n"
        )]
    };
    assert!(is_refused(&sites(r#"[""]"#)));
    assert!(!is_refused(&sites(r#"["10.1.0.0/16"]"#)));
}

fn log_in(gateway: &Gateway, host: &str, path: &str) -> u16 {
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nAuthorization: {PASSWORD}\r\n\r\n");
    gateway.client().ask(request).status
}
