//! The alerts and the dashboard with Prometheus itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::process::Process;
use portcullis_testing::{eventually, ports};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{dashboard, faults};
use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, secret};
use crate::required::program;

const RULE_FILES: [&str; 2] = ["prometheus-rule.yaml", "ca-prometheus-rule.yaml"];

/// The panels that are empty for the demo, each with the reason.
const WITHOUT_DATA: [(&str, &str); 4] = [
    ("gRPC calls by status", "the demo makes no calls"),
    ("Retries by Ingress", "no attempt of the demo fails"),
    ("Problems by reason", "the demo has no problems"),
    ("Policy decisions", "the demo has no mesh policies"),
];

/// Writes the rule files, without constant descriptions, and returns the names of their alerts.
fn write_rules(folder: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for file in RULE_FILES {
        let text = fs::read_to_string(format!("config/kubernetes/optional/{file}")).unwrap();
        let mut spec = serde_saphyr::from_str::<Value>(&text).unwrap()["spec"].take();
        for group in spec["groups"].as_array_mut().unwrap() {
            for rule in group["rules"].as_array_mut().unwrap() {
                names.insert(rule["alert"].as_str().unwrap().to_owned());
                let annotations = rule["annotations"].as_object_mut().unwrap();
                annotations.retain(|name, text| {
                    name == "summary" || text.as_str().unwrap().contains("{{")
                });
            }
        }
        fs::write(folder.join(file), spec.to_string()).unwrap();
    }
    names
}

#[test]
#[ignore = "requires Prometheus: cargo xtask test it"]
fn each_alert_fires_only_on_its_fault() {
    let (folder, text) = (TempDir::new().unwrap(), include_str!("alerts.yaml"));
    let alerts = write_rules(folder.path());
    fs::write(folder.path().join("alerts.yaml"), text).unwrap();
    let mut promtool = Command::new(program("promtool", "prometheus"));
    let output = promtool
        .args(["test", "rules", "alerts.yaml"])
        .current_dir(&folder)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );

    let file: Value = serde_saphyr::from_str(text).unwrap();
    let all = |list| {
        file["tests"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(move |it| it[list].as_array())
            .flatten()
    };
    let fired = all("alert_rule_test").filter(|it| it["exp_alerts"][0].is_object());
    assert_eq!(
        fired
            .map(|it| it["alertname"].as_str().unwrap().to_owned())
            .collect::<BTreeSet<_>>(),
        alerts
    );
    // The CA's tests check the names of its series.
    let series = all("input_series").map(|it| it["series"].as_str().unwrap());
    for series in
        series.filter(|it| !it.starts_with("citadel_") && !it.starts_with("portcullis_ca_"))
    {
        assert_eq!(faults(series), [""; 0]);
    }
}

/// Returns the demo and its admin port, once its clients send requests.
fn demo(folder: &Path) -> (Process, SocketAddr) {
    let ([admin], output) = (ports::free_addresses(), folder.join("demo.log"));
    let mut command = portcullis();
    // Each of its first rotations is followed by a bad renewal, which is a problem.
    command.args([
        "demo",
        "--duration",
        "300",
        "--rotate-every",
        "600",
        "--admin-port",
        &admin.port().to_string(),
    ]);
    let demo = Process::spawn(
        command
            .stdin(Stdio::null())
            .stdout(File::create(&output).unwrap()),
    )
    .stopped_by(Signal::TERM);
    eventually("the demo", || {
        fs::read_to_string(&output)
            .unwrap()
            .contains("is replaced with")
    });
    (demo, admin)
}

/// Returns the labels that a ServiceMonitor gives its targets.
pub(super) fn service_monitor_labels() -> Value {
    json!({"namespace": "edge", "pod": "edge-0", "service": "edge-metrics"})
}

pub(super) struct Prometheus {
    _process: Process,
    address: SocketAddr,
}

impl Prometheus {
    /// Scrapes `target` as the jobs `plain` and `operator`. The latter has a ServiceMonitor's
    /// labels.
    fn start(folder: &Path, target: SocketAddr) -> Self {
        Self::scraping_every("2s", folder, target)
    }

    pub fn scraping_every(interval: &str, folder: &Path, target: SocketAddr) -> Self {
        let jobs = [("plain", json!({})), ("operator", service_monitor_labels())];
        Self::scraping(interval, folder, target, &jobs)
    }

    /// Scrapes `target` once for each of `jobs`, which are names with target labels.
    pub fn scraping(
        interval: &str,
        folder: &Path,
        target: SocketAddr,
        jobs: &[(&str, Value)],
    ) -> Self {
        let [address] = ports::free_addresses();
        let job = |name: &str, target, labels: &Value| json!({"job_name": name, "static_configs": [{"targets": [target], "labels": labels}]});
        let mut jobs: Vec<_> = jobs
            .iter()
            .map(|(name, labels)| job(name, target, labels))
            .collect();
        // This job also has the `process_*` metrics.
        jobs.push(job("other", address, &json!({})));

        let global = json!({"scrape_interval": interval, "evaluation_interval": "1s"});
        let settings = json!({"global": global, "scrape_configs": jobs, "rule_files": RULE_FILES});
        fs::write(folder.join("prometheus.yaml"), settings.to_string()).unwrap();
        let mut command = Command::new(program("prometheus", "prometheus"));
        command
            .args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data"])
            .current_dir(folder);
        command
            .arg(format!("--web.listen-address={address}"))
            .stderr(Stdio::piped());
        let mut process = Process::spawn(&mut command);
        let mut lines = BufReader::new(process.child.stderr.take().unwrap())
            .lines()
            .map_while(Result::ok);
        assert!(
            lines
                .by_ref()
                .inspect(|line| eprintln!("{line}"))
                .any(|line| line.contains("ready to receive"))
        );
        std::thread::spawn(move || lines.count());
        eventually("the port of Prometheus", || {
            TcpStream::connect(address).is_ok()
        });
        Self {
            _process: process,
            address,
        }
    }

    fn api(&self, path: &str, parameter: &str) -> Value {
        let target = format!(
            "/api/v1/{path}{}",
            utf8_percent_encode(parameter, NON_ALPHANUMERIC)
        );
        let mut reply: Value =
            serde_json::from_slice(&Client::plain(self.address).get("localhost", &target).body)
                .unwrap();
        assert_eq!(reply["status"], "success", "{parameter}: {reply}");
        reply["data"].take()
    }

    /// Returns the value of the first series, if it is a number.
    pub fn number(&self, query: &str) -> Option<f64> {
        let data = self.api("query?query=", query);
        let value: f64 = data["result"][0]["value"][1].as_str()?.parse().unwrap();
        value.is_finite().then_some(value)
    }

    /// Returns the labels of each series that has a number.
    fn query(&self, query: &str) -> Vec<Value> {
        let data = self.api("query?query=", query);
        let series = data["result"].as_array().unwrap().iter();
        series
            .filter(|it| it["value"][1] != "NaN")
            .map(|it| it["metric"].clone())
            .collect()
    }

    /// Returns a Grafana variable's options. For `query_result`, the result is the `name` label.
    fn options(&self, query: &str) -> BTreeSet<String> {
        let (query, label) = match query.strip_suffix(')').unwrap().split_once('(').unwrap() {
            ("label_values", arguments) => arguments.rsplit_once(", ").unwrap(),
            ("query_result", query) => (query, "name"),
            _ => panic!("{query}"),
        };
        self.query(query)
            .iter()
            .filter_map(|it| Some(it[label].as_str()?.to_owned()))
            .collect()
    }
}

fn filled(text: &Value, variables: &BTreeMap<&str, String>) -> String {
    let text = text.as_str().unwrap().to_owned();
    variables.iter().fold(text, |text, (name, value)| {
        text.replace(&format!("${name}"), value)
    })
}

#[test]
#[ignore = "requires Prometheus: cargo xtask test it"]
fn the_dashboard_shows_the_demo_and_no_alert_is_raised() {
    let (folder, dashboard) = (TempDir::new().unwrap(), dashboard());
    let alerts = write_rules(folder.path());
    let (_demo, admin) = demo(folder.path());
    let prometheus = Prometheus::start(folder.path(), admin);
    eventually("two samples of each job", || {
        prometheus
            .query("sum by (job) (rate(nginx_ingress_controller_requests[1m])) > 0")
            .len()
            == 2
            && prometheus.query("process_cpu_seconds_total").len() == 3
    });

    for (job, namespace_label) in [("plain", "namespace"), ("operator", "exported_namespace")] {
        let mut variables = BTreeMap::new();
        for variable in dashboard["templating"]["list"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["type"] == "query")
        {
            let name = variable["name"].as_str().unwrap();
            let options =
                Vec::from_iter(prometheus.options(&filled(&variable["query"], &variables)));
            let all = variable["allValue"]
                .as_str()
                .map_or(options.join("|"), str::to_owned);
            match name {
                "job" => assert_eq!(all, "operator|plain", "All must not select other programs"),
                "ns_label" => assert_eq!(options, [namespace_label]),
                _ => assert!(options.iter().any(|it| it != "edge"), "{name}: {options:?}"),
            }
            // The first option shows that a selection matches.
            variables.insert(
                name,
                if name == "job" {
                    job.into()
                } else if name == "namespace" {
                    options[0].clone()
                } else {
                    all
                },
            );
        }
        for panel in dashboard["panels"].as_array().unwrap() {
            let reason = WITHOUT_DATA
                .iter()
                .find(|(title, _)| panel["title"] == *title);
            for target in panel["targets"].as_array().unwrap() {
                let query = filled(&target["expr"], &variables);
                let series = prometheus.query(&query);
                assert_eq!(
                    series.is_empty(),
                    reason.is_some(),
                    "{}: {query}: {reason:?}",
                    panel["title"]
                );
                assert!(query.contains(&format!("job=~\"{job}\"")), "{query}");
                let legend = filled(&target["legendFormat"], &variables);
                let mut labels = legend
                    .split("{{")
                    .skip(1)
                    .map(|it| it.split_once("}}").unwrap().0);
                let is_named =
                    |label: &str| label == "pod" || series.iter().any(|it| it[label].is_string());
                assert!(
                    series.is_empty() || labels.all(is_named),
                    "{legend}: {series:?}"
                );
            }
        }
    }

    let rules = prometheus.api("rules", "");
    let rules = rules["groups"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|group| group["rules"].as_array().unwrap());
    let quiet = rules.filter(|rule| rule["health"] == "ok" && rule["state"] == "inactive");
    assert_eq!(
        quiet
            .map(|rule| rule["name"].as_str().unwrap().to_owned())
            .collect::<BTreeSet<_>>(),
        alerts
    );
}

#[test]
#[ignore = "requires Prometheus: cargo xtask test it"]
fn bad_certificate_raises_an_alert_whether_held_or_served() {
    let folder = TempDir::new().unwrap();
    write_rules(folder.path());
    let (issuer, staging) = (
        Authority::new("root").intermediate("issuing"),
        Authority::new("(STAGING) root"),
    );
    let site = |name: &str, pair: &PemPair| {
        let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
        secret(name, pair) + &ingress.tls(name).yaml()
    };
    let good = |name| issuer.leaf(&[&format!("{name}.example")]).issue();
    let bad = |name| staging.leaf(&[&format!("{name}.example")]).issue();

    let gateway = Setup::new()
        .setting("keep-objects: false")
        .named(
            "sites.yaml",
            &["held", "completed", "private"]
                .map(|name| site(name, &good(name)))
                .concat(),
        )
        .manifest(site("served", &bad("served")))
        .start();
    let other = Authority::new("other").intermediate("other issuing");
    let other = other.leaf(&["private.example"]).issue();
    let renewals = [
        site("held", &bad("held")),
        site("completed", &good("completed").without_chain()),
        site("private", &other),
    ];
    gateway.write("sites.yaml", &renewals.concat());

    let prometheus = Prometheus::start(folder.path(), gateway.admin);
    eventually("the alerts", || {
        let all = prometheus.query(r#"ALERTS{severity="critical",secret_name!=""}"#);
        let text = |alert: &Value| {
            format!("{} {}", alert["secret_name"], alert["alertname"]).replace('"', "")
        };
        let raised: BTreeSet<_> = all.iter().map(text).collect();
        let expected = [
            "completed PortcullisCertificateNotKept",
            "held PortcullisCertificateHeld",
            "held PortcullisCertificateNotKept",
            "served PortcullisCertificateRejected",
        ];
        raised
            .iter()
            .eq(expected)
            .then_some(())
            .ok_or(format!("{raised:?}"))
    });
}
