//! `portcullis migrate`, and the compatibility of the Ingresses in `tests/ingress-nginx`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use serde_json::{Value, json};

use crate::fixtures::gateway::Gateway;
use crate::fixtures::golden::assert_golden;
use crate::fixtures::launcher::portcullis;

mod owners;
mod requests;
mod same_address;
mod side_by_side;
mod text_report;
mod verdicts;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ingress-nginx");

const FOR_INGRESS_NGINX: [&str; 4] = [
    "--ingress-class",
    "nginx",
    "--controller-class",
    "k8s.io/ingress-nginx",
];

/// Returns the documents in one of the collection's files.
fn documents(file: &str) -> Vec<Value> {
    let text = fs::read_to_string(format!("{FOLDER}/{file}")).unwrap();
    text.split("\n---\n")
        .skip(1)
        .map(|document| serde_saphyr::from_str(document).unwrap())
        .collect()
}

/// Returns the Service that a URL names, with its namespace and port.
fn service_in_url(url: &str) -> Option<(String, String, u16)> {
    let url: http::Uri = url.parse().ok()?;
    let usual = if url.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    let port = url.port_u16().unwrap_or(usual);
    match url.host()?.split('.').collect::<Vec<_>>()[..] {
        [name, namespace, "svc", ..] => Some((name.to_owned(), namespace.to_owned(), port)),
        _ => None,
    }
}

/// Returns an Ingress in its own namespace, with the objects that it refers to. `known` has other
/// Ingresses' Services.
fn with_named_objects(
    mut ingress: Value,
    authority: &Authority,
    known: &mut BTreeSet<(String, String)>,
) -> Value {
    let namespace = ingress["metadata"]["name"].clone();
    ingress["metadata"]["namespace"] = namespace.clone();
    let fields =
        &ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/auth-proxy-set-headers"];
    let fields = fields
        .as_str()
        .and_then(|name| name.rsplit('/').next())
        .map(str::to_owned);
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut services = BTreeMap::<String, Vec<Value>>::new();
    for path in list(&ingress["spec"]["rules"])
        .iter()
        .flat_map(|rule| list(&rule["http"]["paths"]))
    {
        let service = &path["backend"]["service"];
        let number = service["port"]["number"].as_u64().unwrap_or(443);
        let name = service["port"]["name"]
            .as_str()
            .map_or(format!("port-{number}"), str::to_owned);
        let port = json!({"name": name, "port": number});
        let ports = services
            .entry(service["name"].as_str().unwrap().to_owned())
            .or_default();
        if !ports.contains(&port) {
            ports.push(port);
        }
    }
    let mut objects = Vec::new();
    let login = &ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/auth-url"];
    let login = login
        .as_str()
        .and_then(service_in_url)
        .map(|(name, namespace, port)| {
            (
                name,
                json!(namespace),
                vec![json!({"name": "http", "port": port})],
            )
        });
    let default_backend =
        &ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/default-backend"];
    let default_backend = default_backend.as_str().map(|name| {
        (
            name.to_owned(),
            namespace.clone(),
            vec![json!({"name": "http", "port": 80})],
        )
    });
    let services = services
        .into_iter()
        .map(|(name, ports)| (name, namespace.clone(), ports));
    for (name, namespace, ports) in services.chain(login).chain(default_backend) {
        if !known.insert((name.clone(), namespace.to_string())) {
            continue;
        }
        objects.push(json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": namespace},
            "spec": {"ports": ports},
        }));
        let labels = json!({"kubernetes.io/service-name": name});
        objects.push(json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": name, "namespace": namespace, "labels": labels},
            "addressType": "IPv4", "ports": ports, "endpoints": [{"addresses": ["10.0.0.1"]}],
        }));
    }
    if let Some(name) = fields {
        ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/auth-proxy-set-headers"] =
            json!(name);
        objects.push(json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace},
            "data": {"X-Purpose": "check"},
        }));
    }
    let mut secret = |name: &Value, data: Value| {
        let metadata = json!({"name": name, "namespace": namespace});
        objects.push(
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data}),
        );
    };
    for entry in list(&ingress["spec"]["tls"]) {
        let hosts = list(&entry["hosts"]);
        let hosts: Vec<_> = hosts.iter().map(|host| host.as_str().unwrap()).collect();
        let pair = authority.leaf(&hosts).issue();
        secret(
            &entry["secretName"],
            json!({"tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem}),
        );
    }
    let users = &ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/auth-secret"];
    if !users.is_null() {
        secret(
            users,
            json!({"auth": "operator:{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI="}),
        );
    }
    objects.push(ingress);
    json!({"apiVersion": "v1", "kind": "List", "items": objects})
}

/// Returns the differences from ingress-nginx that `portcullis check` reports for each Ingress.
/// Both ignore unknown annotations.
fn differences(ingresses: &[Value]) -> BTreeMap<String, Vec<String>> {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new("collection");
    let mut known = BTreeSet::new();
    for (number, ingress) in ingresses.iter().enumerate() {
        let objects = with_named_objects(ingress.clone(), &authority, &mut known);
        fs::write(
            folder.path().join(format!("{number}.json")),
            objects.to_string(),
        )
        .unwrap();
    }
    let settings = tempfile::NamedTempFile::new().unwrap();
    fs::write(&settings, "enable-ssl-passthrough: true").unwrap();
    let mut check = portcullis();
    check
        .arg("check")
        .arg(folder.path())
        .args(FOR_INGRESS_NGINX)
        .args(["--output", "json"]);
    check.arg("--settings").arg(settings.path());
    let found: Value = serde_json::from_slice(&check.output().unwrap().stdout).unwrap();
    let mut differences = BTreeMap::<_, Vec<_>>::new();
    for found in found["diagnostics"].as_array().unwrap() {
        let text = |key: &str| found[key].as_str().unwrap();
        let (severity, reason, field) = (text("severity"), text("reason"), text("field"));
        let annotation = field.strip_prefix("metadata.annotations[\"nginx.ingress.kubernetes.io/");
        if (severity != "error" && annotation.is_none()) || reason == "UnknownAnnotation" {
            continue;
        }
        let name = found["object"]["name"].as_str().unwrap().to_owned();
        let field = annotation.map_or(field, |name| name.trim_end_matches("\"]"));
        differences
            .entry(name)
            .or_default()
            .push(format!("{field}: {reason} ({severity})"));
    }
    differences
}

#[test]
fn ingresses_that_work_unedited() {
    for collection in ["ingresses", "demanding-ingresses"] {
        let ingresses = documents(&format!("{collection}.yaml"));
        let differences = differences(&ingresses);
        let working = ingresses.len() - differences.len();
        let mut found = format!(
            "{working} of {} Ingresses work unedited. The others:\n",
            ingresses.len()
        );
        for (name, lines) in &differences {
            writeln!(found, "\n{name}").unwrap();
            lines
                .iter()
                .for_each(|line| writeln!(found, "- {line}").unwrap());
        }
        assert_golden(format!("{FOLDER}/{collection}.txt"), &found);
    }
}

/// Checks the report for `tests/golden/migrate`, which has an Ingress for each known difference.
#[test]
fn reports_are_as_expected() {
    let case = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/migrate");
    for (format, file) in [
        ("text", "expected.txt"),
        ("markdown", "expected.md"),
        ("json", "expected.json"),
    ] {
        let mut migrate = portcullis();
        let output = migrate
            .current_dir(&case)
            .args(["migrate", "manifests", "--output", format])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_golden(case.join(file), &String::from_utf8(output.stdout).unwrap());
    }
}

/// An empty file would be reported as cut off.
const NO_OBJECTS: &str = "# no objects\n";

/// Returns the exit code, the settings in the report, and the values file.
fn migrate_installation(manifests: &str, values: &str) -> (Option<i32>, Vec<String>, Value) {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("objects.yaml"), manifests).unwrap();
    fs::write(folder.path().join("old.yaml"), values).unwrap();
    let mut migrate = portcullis();
    migrate.args([
        "migrate",
        "objects.yaml",
        "--values=old.yaml",
        "--write-values=new.yaml",
        "--output=json",
    ]);
    let output = migrate.current_dir(&folder).output().unwrap();
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let written = fs::read_to_string(folder.path().join("new.yaml")).unwrap();
    assert!(!format!("{report}{written}").contains("not-for-reports"));
    let fields = report["settings"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["field"].as_str().unwrap().into());
    (
        output.status.code(),
        fields.collect(),
        serde_saphyr::from_str(&written).unwrap(),
    )
}

#[test]
fn reads_flags_and_config_maps_of_the_deployment() {
    let (code, settings, values) =
        migrate_installation(include_str!("../../ingress-nginx/installation.yaml"), "");
    assert_eq!(code, Some(1));
    assert_eq!(
        settings,
        [
            "--sort-backends",
            "ssl-early-data",
            "ssl-session-ticket-key",
            "--maxmind-license-key"
        ]
    );
    assert_eq!(values["tcp"], json!({"5432": "edge/database:5432"}));
    assert_eq!(values["controller"]["ingressClass"], "public");
    assert_eq!(values["controller"]["config"]["proxy-body-size"], "8m");
    assert_eq!(
        values["controller"]["extraArgs"],
        json!({"enable-ssl-passthrough": "true", "enable-topology-aware-routing": "true", "update-status": "false"})
    );
}

#[test]
fn line_ends_do_not_change_the_report() {
    let manifests = include_str!("../../ingress-nginx/installation.yaml");
    for end in ["\r\n", "\r"] {
        assert_eq!(
            migrate_installation(&manifests.replace('\n', end), ""),
            migrate_installation(manifests, "")
        );
    }
}

/// The export that should have written the file may have failed.
#[test]
fn an_empty_file_fails() {
    assert_eq!(migrate_installation("", "{}").0, Some(1));
}

#[test]
fn reads_chart_values() {
    let old = "controller: { extraModules: [a], keda: { enabled: true }, image: { tag: v1 }, resources: { limits: { cpu: 1.5 } } }";
    let (code, settings, values) = migrate_installation(NO_OBJECTS, old);
    assert_eq!(
        (code, settings),
        (
            Some(0),
            vec!["controller.extraModules".into(), "controller.image".into()]
        )
    );
    assert_eq!(values["controller"]["resources"]["limits"]["cpu"], 1.5);
    assert_eq!(values["controller"]["image"], Value::Null);

    let (code, settings, _) = migrate_installation(
        "",
        "controller: { config: { modsecurity-snippet: SecRule } }",
    );
    assert_eq!(
        (code, settings),
        (Some(1), vec!["modsecurity-snippet".into()])
    );
}

/// Runs `portcullis migrate compare` with these requests on its standard input.
fn compare(gateways: [String; 2], more: &[&str], requests: &str) -> (Option<i32>, String) {
    let [old, new] = gateways;
    let mut compare = portcullis();
    compare
        .args([
            "migrate", "compare", "--old", &old, "--new", &new, "--rate", "1000",
        ])
        .args(more)
        .arg("-");
    let mut compare = compare
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    compare
        .stdin
        .take()
        .unwrap()
        .write_all(requests.as_bytes())
        .unwrap();
    let output = compare.wait_with_output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

/// Returns a stand-in gateway whose response depends on the path. The body of `/time` never
/// repeats.
fn gateway(moved: &'static str) -> Backend {
    let served = AtomicUsize::new(0);
    Backend::on_request(move |request, wire| {
        let number = served.fetch_add(1, Ordering::Relaxed);
        let response = match &*request.target {
            "/moved" => moved.to_owned(),
            "/time" => format!("HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\n{number:08}"),
            _ => "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok".into(),
        };
        let _ = wire.send(&response);
        After::KeepAlive
    })
}

#[test]
fn gateways_are_compared_by_safe_requests() {
    let old =
        gateway("HTTP/1.1 301 Moved Permanently\r\nLocation: /new/\r\nContent-Length: 0\r\n\r\n");
    let new =
        gateway("HTTP/1.1 308 Permanent Redirect\r\nLocation: /new\r\nContent-Length: 0\r\n\r\n");
    let urls = || [&old, &new].map(|gateway| format!("http://{}", gateway.address()));
    let requests = "http://a.test/moved\n/same\n/same\n10.0.0.1 - - \"GET /time HTTP/1.1\" 200\nPOST /order\n?\n";
    let (status, text) = compare(urls(), &["--host", "b.test"], requests);
    let expected = "\
REQUEST           DIFFERS IN  OLD    NEW
GET a.test/moved  location    /new/  /new
                  status      301    308

3 requests compared, 1 differs
1 line skipped: the method is not GET or HEAD
1 line skipped: no valid request
";
    assert_eq!((status, &*text), (Some(1), expected));
    for gateway in [&old, &new] {
        let mut received = gateway.requests();
        received.dedup_by_key(|request| request.target.clone());
        let received: Vec<_> = received
            .iter()
            .map(|it| (&*it.method, &*it.target, it.field("host").unwrap()))
            .collect();
        assert_eq!(
            received,
            [
                ("GET", "/moved", "a.test"),
                ("GET", "/same", "b.test"),
                ("GET", "/time", "b.test")
            ]
        );
    }

    let (status, text) = compare(urls(), &["--limit", "1"], "/same\n/other\n");
    let expected = "1 request compared, 0 differ\n1 request omitted because of --limit or --time\n";
    assert_eq!((status, &*text), (Some(0), expected));
}

#[test]
fn gateways_behind_a_load_balancer_get_a_proxy_header() {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, &["use-proxy-protocol: true"]);
    let urls = || [(); 2].map(|()| format!("http://{}", gateway.http));
    assert_eq!(compare(urls(), &["--proxy-protocol"], "/\n").0, Some(0));
    assert_eq!(compare(urls(), &[], "/\n").0, Some(1));
}

#[test]
fn certificates_are_verified_for_the_requested_host() {
    let authority = Authority::new("compare");
    let gateway = || Backend::secured_echo(&authority.leaf(&["a.test"]).issue());
    let (old, new) = (gateway(), gateway());
    let urls = || [&old, &new].map(|gateway| format!("https://{}", gateway.address()));
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), authority.pem()).unwrap();
    let trusted = ["--cacert", file.path().to_str().unwrap()];
    assert_eq!(compare(urls(), &trusted, "https://a.test/").0, Some(0));
    let (status, text) = compare(urls(), &trusted, "https://b.test/");
    assert!(
        status == Some(1) && text.contains("the certificate does not match the host name"),
        "{text}"
    );
}

#[test]
fn a_misspelled_restriction_in_the_values_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let values = "controller: {config: {whitelist-source-ranges: 10.0.0.0/8, hstss: 'true'}}";
    fs::write(folder.path().join("values.yaml"), values).unwrap();
    let objects = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}";
    fs::write(folder.path().join("objects.yaml"), objects).unwrap();

    let output = portcullis()
        .args(["migrate", "objects.yaml", "--values=values.yaml"])
        .current_dir(folder.path())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(
        report.contains("did you mean whitelist-source-range?") && !report.contains("hstss"),
        "{output:?}"
    );
}
