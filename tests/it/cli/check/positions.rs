//! Lines, columns and excerpts. In the inputs, `▶` marks where a problem is expected.

use std::fs::{self, File};
use std::process::Output;

use serde_json::Value;

use crate::fixtures::launcher::portcullis;

const INGRESS: &str = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: a}\n";
const BACKEND: &str = "defaultBackend: {service: {name: gone, port: {number: 80}}}";

/// Runs `check` in a folder with one file, which is also its standard input.
fn run(name: &str, content: &[u8], arguments: &[&str]) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(name);
    fs::write(&file, content).unwrap();
    portcullis()
        .arg("check")
        .args(arguments)
        .current_dir(&folder)
        .stdin(File::open(file).unwrap())
        .output()
        .unwrap()
}

/// Asserts that the problems with `reason` are exactly at the marks. Returns the text output.
#[track_caller]
fn assert_located_in(name: &str, arguments: &[&str], reason: &str, marked: &str) -> String {
    let expected: Vec<_> = marked
        .match_indices('▶')
        .map(|(offset, _)| {
            let before = marked[..offset].replace('▶', "");
            let column = before.rsplit('\n').next().unwrap().chars().count() + 1;
            format!("{}:{column}", before.split('\n').count())
        })
        .collect();

    let content = marked.replace('▶', "");
    let output = run(
        name,
        content.as_bytes(),
        &[arguments, &["--output", "json"]].concat(),
    );
    let json: Value = serde_json::from_slice(&output.stdout).unwrap();
    let found: Vec<_> = json["diagnostics"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|found| found["reason"] == reason)
        .map(|found| format!("{}:{}", found["line"], found["column"]))
        .collect();
    assert_eq!(found, expected, "{marked}\n{json:#}");

    let text = String::from_utf8(run(name, content.as_bytes(), arguments).stdout).unwrap();
    for position in expected {
        assert!(text.contains(&format!("{name}:{position}\n")), "{text}");
    }
    text
}

#[track_caller]
fn assert_located(reason: &str, marked: &str) -> String {
    assert_located_in("a.yaml", &["."], reason, marked)
}

#[test]
fn problems_point_at_their_source() {
    let marked_backend = BACKEND.replace("service", "▶service");
    let valid = format!("{INGRESS}spec: {{{BACKEND}}}\n");
    let missing = format!("{INGRESS}spec: {{{marked_backend}}}\n");
    let typo = format!("{INGRESS}spec: {{▶typo: 1, {BACKEND}}}\n");
    for (reason, marked) in [
        ("ServiceNotFound", format!("{missing}---\n{valid}")),
        ("ServiceNotFound", format!("{INGRESS}---\n{missing}")),
        ("ServiceNotFound", format!("x: [\n---\n---\n{missing}")),
        ("UnknownField", format!("{typo}---\n{typo}")),
        ("Duplicate", format!("{valid}---\n{}", valid.replace("kind", "▶kind").replace("80", "81"))),
        ("InvalidName", "apiVersion: v1\nkind: ServiceList\nitems:\n- metadata: {name: a}\n- metadata: {▶name: A}".into()),
        ("InvalidPort", "apiVersion: v1\nkind: Endpoints\nmetadata: {name: a}\nsubsets:\n- ports: [{▶port: 0}]".into()),
    ] {
        let text = assert_located(reason, &marked);
        assert!(text.contains(" ^^^"), "{text}");
    }
}

#[test]
fn routes_of_the_gateway_api_are_located() {
    let marked = "\
apiVersion: gateway.networking.k8s.io/v1
kind: List
items:
- kind: GatewayClass
  metadata: {name: a}
  spec: {controllerName: portcullis.dev/gateway-controller}
- kind: Gateway
  metadata: {name: a}
  spec: {gatewayClassName: a, listeners: [{name: http, protocol: HTTP, port: 80}]}
- kind: HTTPRoute
  metadata: {name: a}
  spec:
    parentRefs: [{name: a}, ▶{name: a, sectionName: gone}]
";
    assert_located("NoMatchingParent", marked);
}

#[test]
fn possible_secrets_get_a_position_but_no_excerpt() {
    let list = "apiVersion: v1\nkind: List\nitems:";
    let secret = "kind: Secret, metadata: {name: a}";
    let service = r#"{"apiVersion":"v1","kind":"Service","metadata":{▶"name":"A"}}"#;
    for (reason, marked) in [
        (
            "InvalidBase64",
            format!("{{apiVersion: v1, {secret}, data: {{▶tls.key: hunter2!}}}}"),
        ),
        (
            "UnknownKind",
            "{apiVersion: v1, ▶kind: Secrt, a: hunter2}".into(),
        ),
        ("NotAnObject", "▶hunter2".into()),
        ("InvalidYaml", "---\na: 1\n---\né: ▶*hunter2".into()),
        ("InvalidJson", "{}\n{\"é\": ▶hunter2}".into()),
        (
            "InvalidName",
            format!(r#"{service}{{"a":"hunter2","kind":"Secret"}}"#),
        ),
        ("InvalidName", format!(r#"{service}{{"a":"hunter2"#)),
        (
            "InvalidName",
            format!("{list} [{service}, {{a: hunter2, {secret}}}]"),
        ),
        (
            "InvalidName",
            format!("{list}\n- {service}\n- {{{secret}, stringData: {{a: *a}}}}")
                .replace("\"A\"", "\"A\", uid: &a hunter2"),
        ),
        (
            "InvalidName",
            service.replace("\"A\"", "\"A\", a: {last-applied-configuration: hunter2}"),
        ),
        (
            "UnknownField",
            format!("{INGRESS}spec:\n  ▶stringData: {{a: hunter2}}"),
        ),
        (
            "UnknownField",
            format!("{INGRESS}spec: {{▶url: 'https://a:hunter2@a.test'}}"),
        ),
    ] {
        let text = assert_located(reason, &marked);
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn a_secret_hides_only_its_own_lines() {
    let secret = "- kind: Secret\n  metadata: {name: a}\n  stringData:\n    a: |\n      hunter2\n";
    let marked = format!(
        "apiVersion: v1\nkind: List\nitems:\n{secret}- {{kind: Service, metadata: {{▶name: A}}}}\n{secret}"
    );
    assert!(assert_located("InvalidName", &marked).contains("9 | - {kind: Service"));
}

#[test]
fn settings_and_pem_files_get_a_position_but_no_excerpt() {
    let marked = "kind: ConfigMap\ndata: {workers: '1', ▶no-such-setting: hunter2}\n";
    let text = assert_located_in(
        "config",
        &[".", "--settings", "config"],
        "UnknownSetting",
        marked,
    );
    assert!(!text.contains(" | "), "{text}");

    let pair = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    let key = pair.signing_key.serialize_pem();
    let invalid = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let marked = format!("{}{key}▶{invalid}", pair.cert.pem());
    let text = assert_located_in("a.pem", &["."], "CertificateInvalid", &marked);
    assert!(!text.contains(" | "), "{text}");
}

#[test]
fn encodings_and_standard_input_keep_the_position() {
    let text = format!("{INGRESS}spec:\n  typo: é\n");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    for content in [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into_bytes(),
        text.replace('\n', "\r").into_bytes(),
    ] {
        for (path, name) in [("a.yaml", "a.yaml"), ("-", "standard input")] {
            let output = String::from_utf8(run("a.yaml", &content, &[path]).stdout).unwrap();
            let expected = format!("{name}:5:3\n    5 |   typo: é\n      |   ^^^^^^^\n");
            assert!(output.contains(&expected), "{output}");
        }
    }
}

#[test]
fn strict_fails_on_warnings_but_not_on_infos() {
    let code = |text: &str, flags: &[&str]| {
        let arguments = [&[".", "--allow-missing", "services"], flags].concat();
        run("a.yaml", text.as_bytes(), &arguments).status.code()
    };
    let info = format!("{INGRESS}spec: {{{BACKEND}}}\n");
    let warning = format!("{info}---\n{{apiVersion: traefik.io/v1, kind: IngressRoute}}");
    assert_eq!(code(&info, &["--strict"]), Some(0));
    assert_eq!(code(&warning, &[]), Some(0));
    assert_eq!(code(&warning, &["--strict"]), Some(1));
    assert_eq!(code(&warning, &["--strict", "--output", "json"]), Some(1));
}
