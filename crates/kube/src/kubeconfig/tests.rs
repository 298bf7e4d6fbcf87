//! Runs the kubeconfigs of `tests/cases.yaml`, with this client and with kubectl.

mod certificates;
mod server;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use data_encoding::{BASE64, BASE64_MIME};
use serde::Deserialize;
use tempfile::TempDir;

use self::server::Server;
use super::KubeconfigLocation;
use crate::user::load_config;
use crate::{Api, ApiError, Overrides};

const SECRET: &str = "hunter2";
const CRATE: &str = env!("CARGO_MANIFEST_DIR");

/// One test case. The header of `cases.yaml` describes the fields.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    presents: Option<String>,
    server: Option<String>,
    cluster: Option<String>,
    user: Option<String>,
    files: BTreeMap<String, String>,
    list: Option<String>,
    flags: BTreeMap<String, String>,
    kubectl: String,
    ours: Option<String>,
    error: String,
}

fn cases() -> BTreeMap<String, Case> {
    let text = fs::read_to_string(format!("{CRATE}/src/kubeconfig/tests/cases.yaml")).unwrap();
    serde_saphyr::from_str(&text).unwrap()
}

/// A folder with a kubeconfig and all certificates, and the server that it names.
struct KubeconfigFixture {
    folder: TempDir,
    server: Server,
    paths: Vec<PathBuf>,
    flags: BTreeMap<String, String>,
}

impl KubeconfigFixture {
    fn new(case: &Case) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let server = Server::start(case.presents.as_deref().unwrap_or("server"));
        let expand =
            |text: &str| expand(text, case, &server).replace("$FOLDER", root.to_str().unwrap());

        fs::create_dir(root.join("sub")).unwrap();
        std::os::unix::fs::symlink("/bin/sh", root.join("sub/sh")).unwrap();
        for (name, pem) in certificates::FILES.iter() {
            fs::write(root.join(name), pem).unwrap();
        }
        fs::write(root.join("config"), expand("$CLUSTERS\n$USERS\n$CONTEXTS")).unwrap();
        for (name, text) in &case.files {
            fs::write(root.join(name), expand(text)).unwrap();
        }

        let list = case.list.as_deref().unwrap_or("config");
        let paths = list.split(':').map(|name| root.join(name)).collect();
        let flags = case
            .flags
            .iter()
            .map(|(name, value)| (name.clone(), expand(value)))
            .collect();
        Self {
            folder,
            server,
            paths,
            flags,
        }
    }

    fn with_user(user: &str) -> Self {
        Self::new(&Case {
            user: Some(user.into()),
            ..Case::default()
        })
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).unwrap();
    }

    fn connect(&self) -> Result<Api, ApiError> {
        let flag = |name: &str| self.flags.get(name).cloned();
        let overrides = Overrides {
            context: flag("context"),
            cluster: flag("cluster"),
            user: flag("user"),
            server: flag("server").map(|url| url.parse().unwrap()),
            token: flag("token"),
            certificate_authority: flag("certificate-authority").map(PathBuf::from),
            skips_verification: flag("insecure-skip-tls-verify").is_some(),
            ..Overrides::default()
        };
        Api::new(load_config(
            &KubeconfigLocation::List(self.paths.clone()),
            &overrides,
        )?)
    }
}

fn expand(text: &str, case: &Case, server: &Server) -> String {
    let url = case.server.as_deref().unwrap_or("https://$ADDRESS");
    let cluster = case
        .cluster
        .as_deref()
        .unwrap_or("certificate-authority: ca.crt");
    let user = case.user.as_deref().unwrap_or("token: hunter2");
    let mut text = text
        .replace(
            "$CLUSTERS",
            &format!("clusters:\n- {{name: c, cluster: {{server: '{url}', {cluster}}}}}"),
        )
        .replace(
            "$USERS",
            &format!("users:\n- {{name: u, user: {{{user}}}}}"),
        )
        .replace(
            "$CONTEXTS",
            "current-context: x\ncontexts:\n- {name: x, context: {cluster: c, user: u}}",
        )
        .replace(
            "$PLUGIN",
            "exec: {$VERSION, command: cat, args: ['$FOLDER/output']}",
        )
        .replace("$CREDENTIAL", r#""kind": "ExecCredential", $VERSION"#)
        .replace(
            "$VERSION",
            r#""apiVersion": "client.authentication.k8s.io/v1beta1""#,
        )
        .replace("$ADDRESS", &server.address.to_string());

    for (name, pem) in certificates::FILES.iter() {
        if text.contains(&format!("({name})")) {
            let wrapped = BASE64_MIME.encode(pem.as_bytes());
            let folded = wrapped.replace("\r\n", "\\\n      ");
            text = text
                .replace(&format!("$PEM({name})"), pem)
                .replace(&format!("$JSON({name})"), &format!("{pem:?}"))
                .replace(&format!("$BASE64({name})"), &BASE64.encode(pem.as_bytes()))
                .replace(&format!("$FOLDED({name})"), &format!("\"{folded}\""))
                .replace(&format!("$WRAPPED({name})"), &format!("{wrapped:?}"));
        }
    }
    text
}

#[tokio::test]
async fn cases_match_expectations_and_leak_no_secret() {
    let mut failures = Vec::new();
    for (name, case) in cases() {
        let scene = KubeconfigFixture::new(&case);
        let result = async { scene.connect()?.get("/version").await }.await;
        let error = result
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default();

        let verdict = scene.server.take_verdict();
        let expected = case.ours.unwrap_or(case.kubectl);
        if verdict != expected || !error.contains(&case.error) || error.contains(SECRET) {
            failures.push(format!("{name}: {verdict}: {error}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "requires kubectl"]
fn kubectl_confirms_expected_results() {
    let target = env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into());
    let kubectl = Path::new(CRATE)
        .join("../..")
        .join(target)
        .join("controlplane/bin/kubectl");
    assert!(
        kubectl.exists(),
        "no kubectl: run `cargo xtask build controlplane`"
    );

    let mut failures = Vec::new();
    for (name, case) in cases() {
        let scene = KubeconfigFixture::new(&case);
        let output = Command::new(&kubectl)
            .args(["get", "--raw", "/version"])
            .args(
                scene
                    .flags
                    .iter()
                    .map(|(name, value)| format!("--{name}={value}")),
            )
            .env_clear()
            .env("PATH", env::var_os("PATH").unwrap())
            .env("HOME", scene.folder.path())
            .env("KUBECONFIG", env::join_paths(&scene.paths).unwrap())
            // Without a server, kubectl would try port 8080.
            .env(
                "KUBERNETES_MASTER",
                format!("https://{}", scene.server.address),
            )
            .output()
            .unwrap();

        let verdict = scene.server.take_verdict();
        if verdict != case.kubectl {
            let error = String::from_utf8_lossy(&output.stderr);
            failures.push(format!("{name}: {verdict}: {}", error.trim()));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test]
async fn plugin_reruns_only_when_certificate_expires() {
    let scene = KubeconfigFixture::with_user("$PLUGIN");
    let issue = |name: &str, year: u32| {
        let status = serde_json::json!({
            "clientCertificateData": certificates::FILES[&format!("{name}.crt")],
            "clientKeyData": certificates::FILES[&format!("{name}.key")],
            "expirationTimestamp": format!("{year}-01-01T00:00:00Z"),
        });
        scene.write("output", &format!(r#"{{"status": {status}}}"#));
    };
    issue("client", 2000);
    let api = scene.connect().unwrap();

    for name in ["v1", "rsa"] {
        issue(name, 3000);
        api.get("/version").await.unwrap();
        assert_eq!(scene.server.take_verdict(), "CN=v1");
    }
}

#[tokio::test]
async fn a_failed_refresh_reveals_no_secret() {
    let exec =
        "exec: {command: sh, args: ['$FOLDER/login', hunter2], env: [{name: A, value: hunter2}]}";
    let provider = "auth-provider: {name: gcp, config: {cmd-path: sh, \
                    cmd-args: '$FOLDER/login hunter2', token-key: status.token, \
                    expiry-key: status.expirationTimestamp}}";
    let login =
        r#"echo '{"status": {"token": "hunter2", "expirationTimestamp": "2000-01-01T00:00:00Z"}}'"#;

    for user in [exec, provider] {
        let scene = KubeconfigFixture::with_user(user);
        scene.write("login", login);
        let api = scene.connect().unwrap();

        scene.write("login", "echo hunter2; exit 3");
        let plain = api.get("/version").await.unwrap_err();
        let typed = api.client().apiserver_version().await.unwrap_err();
        for text in [format!("{plain} {plain:?}"), format!("{typed} {typed:?}")] {
            assert!(text.contains("failed (exit status: 3)"), "{text}");
            assert!(!text.contains(SECRET), "{text}");
        }

        scene.write("login", login);
        api.get("/version").await.unwrap();
    }
}

#[tokio::test]
async fn a_changed_ca_file_applies_unless_it_is_unusable() {
    let scene = KubeconfigFixture::new(&Case::default());
    scene.write("ca.crt", &certificates::FILES["self-signed.crt"]);
    let api = scene.connect().unwrap();
    api.get("/version").await.unwrap_err();

    for text in [&certificates::FILES["ca.crt"], ""] {
        scene.write("ca.crt", text);
        api.get("/version").await.unwrap();
    }
}

#[test]
fn contents_in_place_of_a_path_are_not_quoted() {
    let location = KubeconfigLocation::File("users: [{user: {token: hunter2}}]".into());
    let error = location.read().err().unwrap().to_string();
    assert!(!error.contains(SECRET), "{error}");
}

#[test]
fn truncated_utf_16_is_an_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, b"\xff\xfe{\0}").unwrap();
    let location = KubeconfigLocation::File(file.path().into());
    let error = location.read().err().unwrap().to_string();
    assert!(error.contains("save the file as UTF-8"), "{error}");
}
