//! `portcullis diff`.

use std::fs;
use std::path::Path;
use std::process::Output;

use portcullis_testing::certificates::Authority;
use tempfile::TempDir;

use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{self, Ingress};

struct Versions(TempDir);

impl Versions {
    fn new() -> Self {
        let versions = Self(tempfile::tempdir().unwrap());
        for version in ["old", "new"] {
            fs::create_dir(versions.0.path().join(version)).unwrap();
        }
        versions
    }

    fn old(self, name: &str, content: &str) -> Self {
        self.write("old", name, content)
    }

    fn new_version(self, name: &str, content: &str) -> Self {
        self.write("new", name, content)
    }

    fn both(self, name: &str, content: &str) -> Self {
        self.old(name, content).new_version(name, content)
    }

    fn write(self, version: &str, name: &str, content: &str) -> Self {
        let file = self.0.path().join(version).join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, content).unwrap();
        self
    }

    fn diff(&self, old: &str, new: &str, more: &[&str]) -> Answer {
        let command = portcullis()
            .current_dir(self.0.path())
            .args(["diff", old, new])
            .args(more)
            .output();
        Answer(command.unwrap())
    }

    fn diff_folders(&self) -> Answer {
        self.diff("old", "new", &[])
    }

    /// Returns a line for each change, such as `Ingress shop: closes shop.example/`.
    fn outcomes(&self) -> Vec<String> {
        self.diff("old", "new", &["--output=json"]).outcomes()
    }

    fn diff_settings(&self, more: &[&str]) -> Answer {
        self.diff("old/settings.yaml", "new/settings.yaml", more)
    }
}

struct Answer(Output);

impl Answer {
    fn code(&self) -> Option<i32> {
        self.0.status.code()
    }

    fn out(&self) -> &str {
        std::str::from_utf8(&self.0.stdout).unwrap()
    }

    fn error(&self) -> &str {
        std::str::from_utf8(&self.0.stderr).unwrap()
    }

    fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.0.stdout).unwrap()
    }

    fn outcomes(&self) -> Vec<String> {
        let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
        let mut outcomes = Vec::new();
        for row in self.json()["changes"].as_array().unwrap() {
            let mut line = match row.get("object") {
                Some(object) => format!("{} {}", text(&object["kind"]), text(&object["name"])),
                None => text(&row["pem_file"]),
            };
            line += &format!(": {}", text(&row["outcome"]));
            for closed in row["closes"].as_array().into_iter().flatten() {
                line += &format!(" {}{}", text(&closed["host"]), text(&closed["path"]));
            }
            outcomes.push(line);
        }
        outcomes
    }
}

#[test]
fn a_settings_file_equals_its_config_map() {
    let manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: { name: settings }\ndata:\n  http-port: \"80\"\n";
    let answer = Versions::new()
        .old("settings.yaml", "http-port: 80\n")
        .new_version("settings.yaml", manifest)
        .diff_settings(&[]);
    assert_eq!(
        (answer.code(), answer.out()),
        (Some(0), "No differences.\n"),
        "{}",
        answer.error()
    );
}

#[test]
fn settings_that_do_not_differ() {
    let answer = Versions::new()
        .old("settings.yaml", "http-port: 80")
        .new_version(
            "settings.yaml",
            "# a comment\nhttp-port: \"80\"\nhsts: true",
        )
        .diff_settings(&[]);
    assert_eq!(
        (answer.code(), answer.out(), answer.error()),
        (Some(0), "No differences.\n", "")
    );
}

#[test]
fn settings_with_changes_of_both_classes() {
    let versions = Versions::new()
        .old(
            "settings.yaml",
            "http-port: 80\nssl-protocols: [TLSv1.2, TLSv1.3]\nstate-dir: /state",
        )
        .new_version(
            "settings.yaml",
            "log-level: debug\nssl-protocols: TLSv1.3\nkeep-alive: 500ms",
        );
    let answer = versions.diff_settings(&[]);
    assert_eq!(answer.code(), Some(3), "{}", answer.error());
    insta::assert_snapshot!(answer.out(), @r"
    WHAT           CHANGE                       CLASS    EFFECT
    http-port      80 -> 8080                   restart  needs a new generation: listeners are opened before workers start
    state-dir      /state -> (none)             restart  needs a new generation: the state directory is read only at startup
    log-level      info -> debug                dynamic  applied in place
    ssl-protocols  TLSv1.2, TLSv1.3 -> TLSv1.3  dynamic  applied in place
    keep-alive     75s -> 500ms                 dynamic  applied in place

    3 dynamic, 2 restart-requiring
    ");

    let answer = versions.diff_settings(&["--output", "json"]);
    assert_eq!(answer.code(), Some(3));
    insta::assert_yaml_snapshot!("settings", answer.json());
}

#[test]
fn settings_with_dynamic_changes_only() {
    let answer = Versions::new()
        .old("settings.yaml", "")
        .new_version("settings.yaml", "enable-ocsp: false")
        .diff_settings(&["--output=json"]);
    assert_eq!(answer.code(), Some(0));
    assert_eq!(answer.json()["dynamic"], 1);
    assert_eq!(answer.json()["changes"][0]["key"], "enable-ocsp");
}

#[test]
fn bad_settings_are_an_error_with_file_and_line() {
    let answer = Versions::new()
        .old("settings.yaml", "")
        .new_version("settings.yaml", "\nhttp-prot: 80\nworkers: -1")
        .diff_settings(&[]);
    assert_eq!((answer.code(), answer.out()), (Some(1), ""));
    insta::assert_snapshot!(answer.error(), @r#"
    error: new/settings.yaml:2: http-prot: unknown setting, did you mean http-port?
    new/settings.yaml:3: workers: "-1" is not a whole number, 0 or more
    "#);
}

#[test]
fn ignores_environment_variables() {
    let versions = Versions::new()
        .old("settings.yaml", "http-port: 80")
        .new_version("settings.yaml", "http-port: 81");
    let status = portcullis()
        .current_dir(versions.0.path())
        .env("PORTCULLIS_HTTP_PORT", "82")
        .args(["diff", "old/settings.yaml", "new/settings.yaml"])
        .output()
        .unwrap()
        .status;
    assert_eq!(status.code(), Some(3));
}

#[test]
fn wrong_usage() {
    let versions = Versions::new();
    assert_eq!(
        versions.diff("old", "new", &["--output", "xml"]).code(),
        Some(2)
    );
    let missing = versions.diff("old", "nowhere", &[]);
    assert_eq!(missing.code(), Some(1));
    assert!(
        missing.error().starts_with("error: cannot read nowhere: "),
        "{}",
        missing.error()
    );
    let unlike = versions
        .new_version("settings.yaml", "")
        .diff("old", "new/settings.yaml", &[]);
    assert_eq!(unlike.code(), Some(1));
    assert!(
        unlike
            .error()
            .contains("cannot compare a folder with a file"),
        "{}",
        unlike.error()
    );
}

const INGRESS: &str = "\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: shop}
spec:
  rules:
  - host: shop.example.com
";

fn secret(certificate: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: tls}}\ndata: {{tls.crt: {certificate}, tls.key: azN5}}\n"
    )
}

#[test]
fn folders_of_manifests() {
    let versions = Versions::new()
        .old("web/ingress.yaml", INGRESS)
        .new_version(
            "web.yaml",
            &format!(
                "{}---\napiVersion: v1\nkind: Namespace\nmetadata: {{name: shop}}\n",
                INGRESS.replace("shop.ex", "www.ex")
            ),
        )
        .old("tls.yaml", &secret("b2xk"))
        .new_version("tls.yaml", &secret("bmV3"))
        .old(
            "gone.json",
            r#"{"apiVersion": "v1", "kind": "List", "items": [{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "gone"}}]}"#,
        )
        .old("pair/ca.crt", &Authority::new("old").pem())
        .new_version("pair/ca.crt", &Authority::new("new").pem())
        .both("settings.yaml", "workers: 2")
        .new_version(".hidden.yaml", "no: object")
        .new_version("README.md", "no manifest");
    let answer = versions.diff_folders();
    assert_eq!(answer.code(), Some(0), "{}", answer.error());
    insta::assert_snapshot!(answer.out(), @r#"
    WHAT                  CHANGE              CLASS    EFFECT
    Ingress shop/web      spec.rules[0].host  dynamic  applied in place
    Namespace shop        added               dynamic  applied in place
    Secret default/tls    data["tls.crt"]     dynamic  applied in place
    Service default/gone  removed             dynamic  applied in place
    PEM file pair/ca.crt  changed             dynamic  applied in place

    5 dynamic, 0 restart-requiring

    New problems:
      new/web.yaml: Ingress shop/web: spec.rules[0].http.paths: The rule has no paths and the Ingress no default backend, so it matches no request. Add a path or spec.defaultBackend. (EmptyRule)
    "#);

    let json = versions.diff("old", "new", &["--output", "json"]);
    insta::assert_yaml_snapshot!("folders", json.json());
}

#[test]
fn never_prints_secret_values() {
    let versions = Versions::new()
        .old("tls.yaml", &secret("b2xkLXNlY3JldA=="))
        .new_version("tls.yaml", &secret("bmV3LXNlY3JldA=="));
    for more in [&[][..], &["--output=json"]] {
        let answer = versions.diff("old", "new", more);
        assert_eq!(answer.code(), Some(0));
        assert!(answer.out().contains("tls.crt"), "{}", answer.out());
        for value in ["b2xkLXNlY3JldA", "bmV3LXNlY3JldA", "azN5", "k3y"] {
            assert!(!answer.out().contains(value), "{}", answer.out());
        }
    }
}

#[test]
fn never_quotes_invalid_secrets() {
    let answer = Versions::new()
        .new_version(
            "tls.yaml",
            "kind: Secret\ndata: {tls.key: k3y-bytes\nmore: [",
        )
        .diff_folders();
    assert_eq!(answer.code(), Some(1));
    assert!(!answer.out().contains("k3y-bytes"), "{}", answer.out());
    assert!(
        answer.error().contains("new/tls.yaml:"),
        "{}",
        answer.error()
    );
    assert!(!answer.error().contains("k3y-bytes"), "{}", answer.error());
}

#[test]
fn names_invalid_documents() {
    let nameless = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nspec: {}";
    let answer = Versions::new()
        .new_version("odd.yaml", nameless)
        .diff_folders();
    assert_eq!(answer.code(), Some(1));
    for expected in ["refused as a whole", "new/odd.yaml: ", "metadata"] {
        assert!(answer.out().contains(expected), "{}", answer.out());
    }
}

#[test]
fn documents_of_other_kinds_need_no_name() {
    let component = "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\n";
    let answer = running_shop()
        .new_version("shop.yaml", &shop().yaml())
        .new_version("component.yaml", component)
        .diff_folders();
    assert_eq!(
        (answer.code(), answer.out(), answer.error()),
        (Some(0), "No differences.\n", "")
    );
}

#[test]
fn compares_compiled_policies() {
    let answer = Versions::new()
        .old("a.yaml", "name: callers\nnamespace: shop\naction: DENY\n")
        .new_version(
            "a.yaml",
            "name: callers\nnamespace: shop\n---\nname: more\nkind: Authorization\n",
        )
        .diff("old", "new", &["--output=json"]);
    assert_eq!(answer.code(), Some(0), "{}", answer.error());
    let changes = answer.json()["changes"].clone();
    let summary = |row: &serde_json::Value| format!("{} {}", row["object"]["name"], row["change"]);
    let summary: Vec<_> = changes.as_array().unwrap().iter().map(summary).collect();
    assert_eq!(
        summary,
        [r#""more" "added""#, r#""callers" "changed""#],
        "{changes}"
    );
}

#[test]
fn ignores_fields_of_the_api_server() {
    let exported = format!("{INGRESS}status: {{loadBalancer: {{}}}}\n").replace(
        "namespace: shop",
        "namespace: shop, uid: 1, resourceVersion: \"7\", generation: 3",
    );
    let answer = Versions::new()
        .old("a.yaml", INGRESS)
        .new_version("a.yaml", &exported)
        .diff_folders();
    assert_eq!(
        (answer.code(), answer.out()),
        (Some(0), "No differences.\n")
    );
}

#[test]
fn includes_the_config_map_of_the_settings() {
    let config_map = |value: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: settings, namespace: ingress}}\ndata: {{use-proxy-protocol: \"{value}\"}}\n"
        )
    };
    let answer = Versions::new()
        .both("settings.yaml", "configmap: ingress/settings")
        .old("config.yaml", &config_map("false"))
        .new_version("config.yaml", &config_map("true"))
        .diff_folders();
    assert_eq!(answer.code(), Some(3), "{}", answer.error());
    assert!(
        answer.out().contains("use-proxy-protocol"),
        "{}",
        answer.out()
    );
}

/// The files are symlinks into a hidden folder.
#[test]
fn reads_mounted_config_maps() {
    let versions = Versions::new().both("..1/web.yaml", INGRESS);
    for version in ["old", "new"] {
        let folder = versions.0.path().join(version);
        std::os::unix::fs::symlink("..1", folder.join("..data")).unwrap();
        std::os::unix::fs::symlink(Path::new("..data/web.yaml"), folder.join("web.yaml")).unwrap();
    }
    let versions = versions.new_version("..1/web.yaml", &INGRESS.replace("shop.ex", "www.ex"));
    let answer = versions.diff_folders();
    assert_eq!(answer.code(), Some(0));
    assert!(
        answer
            .out()
            .contains("Ingress shop/web  spec.rules[0].host  dynamic"),
        "{}",
        answer.out()
    );
}

#[test]
fn a_loop_of_links_is_read_once() {
    let versions = Versions::new();
    let before = versions.diff_folders();
    std::os::unix::fs::symlink(".", versions.0.path().join("new/again")).unwrap();
    let answer = versions.diff_folders();
    assert_eq!((answer.code(), answer.out()), (Some(0), before.out()));
}

#[test]
fn shows_the_certificates_that_the_gate_would_hold() {
    let (ca, staging) = (Authority::new("root"), Authority::new("(STAGING) root"));
    let site = |name: &str| {
        Ingress::new(name, &format!("{name}.example"))
            .path("Prefix", "/", "web")
            .tls(name)
            .yaml()
    };
    let tls = |name: &str, ca: &Authority| {
        manifests::secret(name, &ca.leaf(&[&format!("{name}.example")]).issue())
    };
    let versions = Versions::new()
        .both("sites.yaml", &(site("good") + &site("bad")))
        .old("tls.yaml", &(tls("good", &ca) + &tls("bad", &ca)))
        .new_version("tls.yaml", &(tls("good", &ca) + &tls("bad", &staging)));
    let answer = versions.diff_folders();
    let text = String::from_utf8_lossy(&answer.0.stdout);
    let (_, gate) = text
        .split_once("Certificates after the change:")
        .unwrap_or_else(|| panic!("{text}"));
    assert!(
        gate.contains("Secret default/bad is from a staging CA"),
        "{text}"
    );
    let names_of = |secret: &str| {
        let mut lines = gate.lines().map(str::trim);
        let line = lines.find(|line| line.starts_with(&format!("Secret default/{secret}, serial")));
        line.and_then(|line| Some(line.split_once(": serves ")?.1))
    };
    assert_eq!(names_of("good"), Some("good.example"), "{text}");
    assert_eq!(names_of("bad"), Some("no name"), "{text}");
    assert_eq!(
        versions.outcomes(),
        ["Secret bad: refused", "Secret good: applied"]
    );
    assert_eq!(answer.code(), Some(0));
}

#[test]
fn a_held_successor_of_a_deleted_secret_serves_no_name() {
    let site = |secret, ca: &str| {
        let ingress = Ingress::new("shop", "shop.example").path("Prefix", "/", "web");
        let pair = Authority::new(ca).leaf(&["shop.example"]).issue();
        ingress.tls(secret).yaml() + &manifests::secret(secret, &pair)
    };
    let answer = Versions::new()
        .old("site.yaml", &site("first", "root"))
        .new_version("site.yaml", &site("second", "(STAGING) root"))
        .diff_folders();

    let text = String::from_utf8_lossy(&answer.0.stdout);
    assert!(text.contains(": serves no name"), "{text}");
    assert!(!text.contains(": serves shop.example"), "{text}");
}

#[test]
fn unchanged_certificate_files_have_no_new_problems() {
    let authority = Authority::new("root");
    let pair = authority.leaf(&["other.example"]).issue();
    let site = manifests::Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("shop")
        .annotation("auth-tls-secret", "clients.crt");
    let versions = || {
        Versions::new()
            .both("a.yaml", &site.yaml())
            .both("shop.pem", &(pair.certificates_pem() + &pair.key_pem))
    };
    let output = |versions: Versions| {
        String::from_utf8_lossy(&versions.diff_folders().0.stdout).into_owned()
    };

    let same = output(versions().both("clients.crt", &authority.pem()));
    assert!(!same.contains("Certificates after the change"), "{same}");
    let lost = output(versions().old("clients.crt", &authority.pem()));
    assert!(
        lost.contains("CA file clients.crt does not exist") && !lost.contains("shop.pem"),
        "{lost}"
    );
}

fn shop() -> Ingress {
    Ingress::new("shop", "shop.example").path("Prefix", "/", "web")
}

/// Returns two versions that both have the backend of [`shop`]. Only the old one has that Ingress.
fn running_shop() -> Versions {
    let backend = manifests::service("web", &[([127, 0, 0, 1], 3000).into()]);
    Versions::new()
        .both("web.yaml", &backend)
        .old("shop.yaml", &shop().yaml())
}

fn with_invalid_path_type(ingress: &Ingress) -> String {
    ingress.yaml().replace("Prefix", "Prefx")
}

#[test]
fn an_invalid_edit_is_refused() {
    let versions = running_shop().new_version("shop.yaml", &with_invalid_path_type(&shop()));
    assert_eq!(versions.outcomes(), ["Ingress shop: refused"]);

    let answer = versions.diff_folders();
    assert_eq!(answer.code(), Some(1));
    for expected in [
        "refused: the last good version stays",
        "new/shop.yaml: Ingress",
    ] {
        assert!(answer.out().contains(expected), "{}", answer.out());
    }
}

#[test]
fn an_invalid_edit_that_adds_a_guard_is_refused() {
    let guarded = shop().annotation("whitelist-source-range", "10.0.0.0/8");
    let versions = running_shop().new_version("shop.yaml", &with_invalid_path_type(&guarded));
    assert_eq!(versions.outcomes(), ["Ingress shop: refused"]);
    insta::assert_snapshot!("refused_edit", versions.diff_folders().out());
}

#[test]
fn an_edit_that_closes_a_route_fails() {
    let guarded = shop().annotation("whitelist-source-range", "10.0.0.0/88");
    let versions = running_shop().new_version("shop.yaml", &guarded.yaml());
    assert_eq!(versions.outcomes(), ["Ingress shop: closes shop.example/"]);

    let answer = versions.diff_folders();
    assert_eq!(answer.code(), Some(1));
    insta::assert_snapshot!("closing_edit", answer.out());
}

#[test]
fn a_path_opens_by_a_new_rule_or_by_the_loss_of_its_deny_line() {
    let site = |options: &str, more: &str| {
        format!("kind: Sites\nsites:\n  shop.example: {{to: 3000, {options}}}\n  {more}\n")
    };
    let list = "allowlist-source-range: 10.0.0.0/8";
    let snippet = |lines| site(&format!("configuration-snippet: '{lines}'"), "");
    let exempt = site(list, "shop.example/api: {allowlist-source-range: ''}");

    for (old, new, opened) in [
        (site(list, ""), exempt, Some("/api")),
        (site(list, ""), site(list, "shop.example/api: 3001"), None),
        (snippet("deny all;"), snippet("allow all;"), Some("/")),
    ] {
        let versions = Versions::new()
            .old("a.yaml", &old)
            .new_version("a.yaml", &new);
        let report = versions.diff("old", "new", &["--output=json"]).json();
        assert_eq!(report["opened"][0]["path"].as_str(), opened, "{report}");
    }
}

#[test]
fn deleting_a_certificate_fails_only_while_a_host_uses_it() {
    let pair = Authority::new("root").leaf(&["shop.example"]).issue();
    let site = "kind: Sites\nsites: {shop.example: 3000}\n";
    let with_files = || {
        running_shop()
            .old("shop.yaml", site)
            .old("shop.crt", &pair.certificates_pem())
            .old("shop.key", &pair.key_pem)
    };
    let with_secret = running_shop()
        .both("shop.yaml", &shop().tls("tls").yaml())
        .old("tls.yaml", &manifests::secret("tls", &pair));

    for versions in [with_files().new_version("shop.yaml", site), with_secret] {
        let answer = versions.diff_folders();
        assert_eq!(answer.code(), Some(1), "{}", answer.out());
        assert!(
            answer.out().contains("grace period:\n  shop.example\n"),
            "{}",
            answer.out()
        );
    }
    assert_eq!(with_files().diff_folders().code(), Some(0));
}

#[test]
fn the_repair_of_a_refused_folder_succeeds() {
    let answer = running_shop()
        .old("shop.yaml", "kind: [")
        .new_version("shop.yaml", &shop().yaml())
        .diff_folders();
    assert_eq!(answer.code(), Some(0), "{}", answer.out());
    assert_eq!(
        answer.error(),
        "warning: not compared: old/shop.yaml:1: not valid YAML\n"
    );
}

#[test]
fn emptied_and_unparsable_files_keep_their_objects() {
    for content in ["", "kind: ["] {
        let versions = running_shop().new_version("shop.yaml", content);
        assert_eq!(versions.outcomes(), ["Ingress shop: refused"]);
        assert_eq!(versions.diff_folders().code(), Some(1));
    }
}

#[test]
fn a_deleted_file_removes_its_routes() {
    let versions = running_shop();
    assert_eq!(versions.outcomes(), ["Ingress shop: applied"]);
    let answer = versions.diff_folders();
    let expected = "No longer routed:\n  shop.example/ (Ingress default/shop)";
    assert!(answer.out().contains(expected), "{}", answer.out());
}

#[test]
fn a_renamed_file_changes_nothing() {
    for name in ["a.yaml", "z.yaml"] {
        let versions = running_shop().new_version(name, &shop().yaml());
        assert_eq!(versions.diff_folders().out(), "No differences.\n");
    }
}

#[test]
fn a_second_definition_is_refused() {
    let versions = running_shop()
        .new_version("shop.yaml", &shop().yaml())
        .new_version(
            "test.yaml",
            &shop().yaml().replace("shop.example", "test.example"),
        );
    assert_eq!(versions.outcomes(), ["Ingress shop: refused"]);
}

#[test]
fn a_deleted_password_file_closes_the_routes_that_need_it() {
    let guarded = shop()
        .annotation("auth-type", "basic")
        .annotation("auth-secret", "users");
    let users = "apiVersion: v1\nkind: Secret\nmetadata: {name: users}\n\
                 stringData: {auth: 'ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g='}\n";
    let versions = running_shop()
        .both("shop.yaml", &guarded.yaml())
        .old("users.yaml", users);
    assert_eq!(versions.outcomes(), ["Secret users: closes shop.example/"]);
}

#[test]
fn other_kinds_are_ignored() {
    let deployment = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n";
    let versions = Versions::new().new_version("web.yaml", deployment);
    assert_eq!(versions.outcomes(), ["Deployment web: ignored"]);
}

#[test]
fn certificate_files_that_are_held_or_invalid_are_refused() {
    let issue = |ca: &str| Authority::new(ca).leaf(&["shop.example"]).issue();
    let running = issue("root");
    let staging = issue("(STAGING) root");
    let site = || {
        running_shop()
            .both("shop.yaml", &shop().tls("shop").yaml())
            .both("shop.crt", &running.certificates_pem())
            .both("shop.key", &running.key_pem)
    };

    let other_key = site().new_version("shop.key", &staging.key_pem);
    assert_eq!(other_key.outcomes(), ["shop.key: refused"]);
    let held = other_key.new_version("shop.crt", &staging.certificates_pem());
    assert_eq!(held.outcomes(), ["shop.crt: refused", "shop.key: refused"]);
}

#[test]
fn two_manifests_are_versions_of_one_file() {
    let answer = Versions::new()
        .old("site.yaml.orig", &shop().yaml())
        .new_version("draft.yaml", &with_invalid_path_type(&shop()))
        .diff("old/site.yaml.orig", "new/draft.yaml", &["--output=json"]);
    assert_eq!(answer.outcomes(), ["Ingress shop: refused"]);
    assert_eq!(answer.json()["problems"][0]["file"], "new/draft.yaml");
}

#[test]
fn the_address_of_a_pod_is_compared() {
    let pod = |address: &str| {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: a}}, status: {{podIP: {address}}}}}"
        )
    };
    let versions = Versions::new()
        .old("pod.yaml", &pod("192.0.2.1"))
        .new_version("pod.yaml", &pod("192.0.2.2"));
    assert_eq!(versions.outcomes(), ["Pod a: applied"]);
}

#[test]
fn a_copy_with_a_further_guard_is_refused() {
    let guarded = shop().annotation("whitelist-source-range", "10.0.0.0/8");
    let versions = running_shop()
        .new_version("shop.yaml", &shop().yaml())
        .new_version("copy.yaml", &guarded.yaml());
    assert_eq!(versions.outcomes(), ["Ingress shop: refused"]);
    assert_eq!(versions.diff_folders().code(), Some(1));
}

#[test]
fn a_misspelled_kind_keeps_its_object() {
    let service =
        "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {ports: [{port: 80}]}}";
    let versions = Versions::new()
        .old("a.yaml", service)
        .new_version("a.yaml", &service.replace("Service", "service"));
    assert_eq!(
        versions.outcomes(),
        ["Service a: refused", "service a: refused"]
    );
}

#[test]
fn an_emptied_settings_file_is_refused() {
    let edited_to = |content| {
        Versions::new()
            .old("settings.yaml", "log-level: debug")
            .new_version("settings.yaml", content)
    };

    let emptied = edited_to("");
    for answer in [emptied.diff_settings(&[]), emptied.diff_folders()] {
        assert_eq!(answer.code(), Some(1));
        let expected = "error: new/settings.yaml: the file is empty";
        assert!(answer.error().starts_with(expected), "{}", answer.error());
    }
    assert_eq!(edited_to("{}").diff_settings(&[]).code(), Some(0));
}
