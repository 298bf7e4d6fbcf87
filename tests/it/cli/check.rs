//! `portcullis check` with the folders in `tests/golden/check`. To update the expected output, run
//! `cargo xtask generate outputs`.

mod positions;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use portcullis_testing::certificates::Authority;

use crate::fixtures::golden::assert_golden;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/check")
}

fn check(folder: &Path, more: &[&str]) -> Output {
    let manifests = folder.join("manifests");
    portcullis()
        .arg("check")
        .arg(manifests)
        .args(more)
        .output()
        .unwrap()
}

#[test]
fn output_matches_the_golden_files() {
    let cases: Vec<_> = fs::read_dir(golden())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    assert!(cases.len() >= 3);
    for case in cases {
        for (file, arguments) in [
            ("expected.txt", &[][..]),
            ("expected.json", &["--output", "json"]),
        ] {
            let output = check(&case, arguments);
            let skips_all = case.ends_with("classes");
            assert_eq!(output.stderr.is_empty(), !skips_all, "{output:?}");
            // The repository's location varies.
            let folder = case.join("manifests").display().to_string();
            let found = String::from_utf8(output.stdout)
                .unwrap()
                .replace(&folder, "DIR");
            assert_golden(case.join(file), &found);
            let failed = found.contains("error  ") || found.contains("\"severity\": \"error\"");
            assert_eq!(
                output.status.code(),
                Some(i32::from(failed)),
                "{}",
                case.display()
            );
        }
    }
}

#[test]
fn classes_of_another_controller_are_served_on_request() {
    let case = golden().join("classes");
    let nginx = [
        "--ingress-class",
        "nginx",
        "--controller-class",
        "k8s.io/ingress-nginx",
        "--output",
        "json",
    ];
    let text = String::from_utf8(check(&case, &nginx).stdout).unwrap();
    assert!(!text.contains("OtherIngressClass"), "{text}");
    assert!(text.contains("ServiceNotFound"), "{text}");
}

#[test]
fn invalid_settings_are_an_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "no-such-setting: 1\n").unwrap();
    let output = check(
        &golden().join("classes"),
        &["--settings", file.path().to_str().unwrap()],
    );
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("no-such-setting"),
        "{output:?}"
    );
}

#[test]
fn a_trust_bundle_is_read_from_its_path() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("manifests")).unwrap();
    let roots = folder.path().join("root-cert.pem");
    let settings = folder.path().join("settings.yaml");
    let text = format!("mesh-port: 9443\nmesh-trust-bundle: {}\n", roots.display());
    fs::write(&settings, text).unwrap();
    let run = || check(folder.path(), &["--settings", settings.to_str().unwrap()]);

    assert_eq!(run().status.code(), Some(1), "the file is missing");
    fs::write(&roots, Authority::new("mesh").pem()).unwrap();
    let output = run();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

/// Returns the output of `check` for a folder with these files.
fn check_files(files: &[(&str, &[u8])]) -> String {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("manifests")).unwrap();
    for (name, content) in files {
        fs::write(folder.path().join("manifests").join(name), content).unwrap();
    }
    String::from_utf8(check(folder.path(), &[]).stdout).unwrap()
}

#[test]
fn a_manifest_that_is_still_encrypted_is_an_error() {
    let value = "ENC[AES256_GCM,data:AAAA,iv:AAAA,tag:AAAA,type:str]";
    let manifest = format!("apiVersion: {value}\nkind: {value}\nsops:\n  mac: {value}\n");
    let output = check_files(&[("web.yaml", manifest.as_bytes())]);
    assert!(output.contains("still encrypted"), "{output}");
    assert!(output.contains("1 error"), "{output}");
}

#[test]
fn leading_zeros_in_a_network_are_named() {
    for (network, is_named) in [("198.051.100.000/24", true), ("198.51.100.0/33", false)] {
        let ingress = Ingress::new("web", "a.example")
            .path("Prefix", "/", "web")
            .annotation("whitelist-source-range", &format!("10.0.0.0/8, {network}"));
        let policy = format!(
            "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {{name: web}}\n\
             spec: {{rules: [{{from: [{{source: {{ipBlocks: [{network}]}}}}]}}]}}\n"
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), format!("block-cidrs: {network}\n")).unwrap();
        let setting = check(
            &golden().join("classes"),
            &["--settings", file.path().to_str().unwrap()],
        );

        for output in [
            check_files(&[("web.yaml", ingress.yaml().as_bytes())]),
            check_files(&[("web.yaml", policy.as_bytes())]),
            String::from_utf8(setting.stderr).unwrap(),
        ] {
            assert!(output.contains(network), "{output}");
            assert_eq!(output.contains("leading zeros"), is_named, "{output}");
        }
    }
}

#[test]
fn a_ca_file_is_unused_only_without_a_reference() {
    let root = Authority::new("root").pem();
    let annotated = |name: &str| {
        let ingress = Ingress::new("web", "a.example").path("Prefix", "/", "web");
        let ingress = ingress.annotation("jwt-issuer", "https://login.example");
        ingress.own_annotation(name, "corp.crt").yaml()
    };
    let policy = "apiVersion: gateway.networking.k8s.io/v1\nkind: BackendTLSPolicy\nmetadata: {name: web}\nspec:\n  \
                  targetRefs: [{group: '', kind: Service, name: web}]\n  \
                  validation: {hostname: a.example, caCertificateRefs: [{group: '', kind: Secret, name: corp.crt}]}\n";

    for manifest in [
        annotated("auth-tls-secret"),
        annotated("proxy-ssl-secret"),
        annotated("jwt-ca-secret"),
        policy.to_owned(),
    ] {
        let text = check_files(&[
            ("web.yaml", manifest.as_bytes()),
            ("corp.crt", root.as_bytes()),
            ("spare.crt", root.as_bytes()),
        ]);
        let unused: Vec<_> = text
            .lines()
            .filter(|line| line.contains("UnusedFile"))
            .collect();
        assert!(
            unused.len() == 1 && unused[0].ends_with("spare.crt"),
            "{text}"
        );
    }
}

#[test]
fn the_advice_for_pkcs12_mentions_old_files() {
    let folder = tempfile::tempdir().unwrap();
    let pair = Authority::new("root").leaf(&["a.example"]).issue();
    let pem = folder.path().join("a.pem");
    fs::write(&pem, pair.certificates_pem() + &pair.key_pem).unwrap();
    let converted = std::process::Command::new("openssl")
        .args(["pkcs12", "-export", "-passout", "pass:secret", "-in"])
        .arg(pem)
        .output()
        .unwrap();

    let text = check_files(&[("a.pfx", &converted.stdout)]);
    assert!(text.contains("add `-legacy`"), "{text}");
}

const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: web}, \
                       spec: {type: ExternalName, externalName: web.test, ports: [{port: 80}]}}";

fn site_with(kind: &str, labels: &str, paths: &[&str]) -> Output {
    let backend = "backend: {service: {name: web, port: {number: 80}}}";
    let paths: Vec<_> = paths
        .iter()
        .map(|path| format!("{{{path}, {backend}}}"))
        .collect();
    let manifest = format!(
        "{SERVICE}\n---\napiVersion: networking.k8s.io/v1\nkind: {kind}\n\
         metadata: {{name: web, labels: {{{labels}}}}}\n\
         spec: {{rules: [{{host: a.example, http: {{paths: [{}]}}}}]}}\n",
        paths.join(", ")
    );

    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("manifests")).unwrap();
    fs::write(folder.path().join("manifests/site.yaml"), manifest).unwrap();
    check(folder.path(), &["--output", "json"])
}

#[test]
fn errors_only_an_api_server_rejects_are_warnings() {
    let output = site_with(
        "Ingress",
        "team: Web Team, tier: a b",
        &["path: /a", "path: /b"],
    );
    assert_eq!(output.status.code(), Some(0), "{output:?}");

    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let all = json["diagnostics"].as_array().unwrap().iter();
    let warnings = all.filter(|found| found["severity"] == "warning");
    assert_eq!(
        warnings.map(|found| &found["field"]).collect::<Vec<_>>(),
        [
            "metadata.labels.team",
            "metadata.labels.tier",
            "spec.rules[0].http.paths[0]",
            "spec.rules[0].http.paths[1]"
        ]
    );
}

#[test]
fn a_misspelled_kind_is_an_error() {
    for (kind, code) in [("Ingress", 0), ("ingress", 1), ("Ingresses", 1)] {
        let output = site_with(kind, "", &["path: /, pathType: Prefix"]);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}

#[test]
fn a_rule_without_backends_is_an_error() {
    let manifest = "\
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: own}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec: {gatewayClassName: own, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec: {parentRefs: [{name: edge}], hostnames: [a.example], rules: [{matches: [{path: {value: /a}}]}]}
";
    let text = check_files(&[("site.yaml", manifest.as_bytes())]);
    assert!(
        text.contains("the rule for a.example/a has no backend"),
        "{text}"
    );
    assert!(text.contains(" 1 error,"), "{text}");
}
