//! User-supplied text in command output and in the log.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use portcullis_base::text::is_unprintable;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use serde_json::{Value, json};

use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;

const RAW: &str = "x\x1b[2J\x7f\u{9b}\u{202e}\r\nFORGED";

#[track_caller]
fn assert_escaped(what: &str, text: &str) {
    assert!(
        text.contains("FORGED"),
        "{what} does not print the text: {text}"
    );
    assert!(
        !text.contains(|char| char != '\n' && is_unprintable(char)),
        "{what}: {text:?}"
    );
    let is_forged = |line: &str| line.starts_with("FORGED") || line.contains(": FORGED");
    assert!(!text.lines().any(is_forged), "{what}: {text:?}");
}

/// Runs `line` with [`RAW`] in place of `@`, and returns standard output.
#[track_caller]
fn run(folder: &Path, line: &str) -> String {
    let mut command = portcullis();
    command
        .env_clear()
        .env("HOME", folder)
        .current_dir(folder)
        .stdin(Stdio::null());
    let output = command
        .args(line.split(' ').map(|word| word.replace('@', RAW)))
        .output()
        .unwrap();
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_escaped(line, &format!("{stdout}{stderr}"));
    stdout
}

/// Returns [`RAW`] as a YAML scalar.
fn quoted() -> String {
    portcullis_base::text::printable_json(&json!(RAW).to_string())
}

#[test]
fn arguments_and_file_names_are_escaped() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(
        folder.path().join("settings"),
        format!("{}: 1\nother: 2\n", quoted()),
    )
    .unwrap();
    let mut init = portcullis();
    assert!(
        init.env_clear()
            .args(["ca", "init"])
            .current_dir(&folder)
            .output()
            .unwrap()
            .status
            .success()
    );
    for line in [
        "@",
        "check . --@",
        "check . --output @",
        "check @",
        "check @ --output json",
        "check . --settings @",
        "check . --settings settings",
        "diff @ .",
        "diff settings settings",
        "migrate @",
        "migrate @ --output markdown",
        "migrate @ --to gateway-api",
        "policy compile -f @",
        "ca verify @",
        "ca verify @ --output json",
        "ca issue --spiffe spiffe://cluster.local/ns/a/sa/b --out @.pair",
        "certs renew @",
        "proxy @ 3000",
        "proxy a.test 3000 --save @.yaml",
        "trust --store @",
        "serve --http-port @",
        "serve --settings settings",
        "serve --settings @",
    ] {
        run(folder.path(), line);
    }
}

#[test]
fn manifests_and_certificates_are_escaped() {
    let (folder, raw) = (tempfile::tempdir().unwrap(), quoted());
    let write = |name: &str, text: String| fs::write(folder.path().join(name), text).unwrap();
    ["old", "new"]
        .iter()
        .for_each(|name| fs::create_dir(folder.path().join(name)).unwrap());
    write(
        "new/a.yaml",
        format!(
            "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: {raw}}}\nspec: {{}}\n"
        ),
    );
    write(
        "policy.yaml",
        format!(
            "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {{name: a, namespace: a}}\n\
             spec: {{rules: [{{from: [{{source: {{namespaces: [{raw}]}}}}]}}]}}\n"
        ),
    );
    let mut parameters = rcgen::CertificateParams::default();
    parameters
        .distinguished_name
        .push(rcgen::DnType::CommonName, RAW);
    write(
        "a.pem",
        parameters
            .self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem(),
    );
    for line in [
        "check new",
        "diff old new",
        "migrate new",
        "policy compile -f policy.yaml",
        "policy explain -f policy.yaml --workload a/b",
        "ca verify a.pem --roots a.pem",
    ] {
        run(folder.path(), line);
    }
    let json: Value =
        serde_json::from_str(&run(folder.path(), "diff old new --output json")).unwrap();
    assert!(
        json.to_string().contains(&json!(RAW).to_string()),
        "JSON keeps the value: {json}"
    );
}

#[test]
fn responses_of_servers_are_escaped() {
    let hosts = json!({"hosts": [{"host": RAW}]});
    let unready = json!({"not_ready_because": RAW});
    let folder = tempfile::tempdir().unwrap();
    for (command, body) in [
        ("problems", &unready),
        ("problems --output json", &unready),
        ("status", &unready),
        ("hosts", &hosts),
        ("handshakes", &hosts),
        ("handshakes a", &hosts),
        ("certs", &json!({"certificates": [{"names": [RAW]}]})),
        (
            "explain a.test",
            &json!({"steps": [{"stage": "Route", "state": "works", "text": RAW}]}),
        ),
        // The error of the decoder quotes this.
        ("hosts", &json!({"hosts": [{"state": RAW}]})),
    ] {
        let body = body.to_string();
        for status in [200, 500] {
            let head = format!(
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n",
                body.len()
            );
            let server = Backend::answering(head + &body, After::Close);
            run(
                folder.path(),
                &format!("{command} --admin {}", server.address()),
            );
        }
    }
}

#[test]
fn the_log_of_the_gateway_is_escaped() {
    for format in ["text", "json"] {
        let setup = Setup::new().setting(&format!("log-format: {format}"));
        let gateway = setup.start();
        gateway.write(&format!("{RAW}.yaml"), "x: [");
        eventually("the problem", || gateway.log().contains("FORGED"));
        assert_escaped(format, &gateway.log());

        let setup = Setup::new().setting(&format!("log-format: {format}"));
        let mut refused = setup.named(&format!("{RAW}.yaml"), "x: [").spawn();
        assert_eq!(refused.wait().code(), Some(1));
        assert_escaped(format, &refused.log());
    }
}
