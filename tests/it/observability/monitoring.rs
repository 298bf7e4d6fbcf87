//! Checks that alerts and the dashboard use existing metrics and labels.

mod delivery;
mod outages;
mod prometheus;
mod scaling;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use portcullis_base::clock::Timestamp;
use portcullis_certs::lifetime::warning_period;
use portcullis_testing::eventually;
use serde_json::Value;

use crate::fixtures::site::{Plan, ingress};

/// Labels that Prometheus adds, or that all ingress-nginx metrics have.
const ADDED: &[&str] = &[
    "pod",
    "job",
    "instance",
    "le",
    "exported_namespace",
    "controller_class",
];

/// Returns the type and labels of all metrics in docs/metrics.md.
fn metrics() -> BTreeMap<String, (String, BTreeSet<String>)> {
    let text = fs::read_to_string("docs/metrics.md").unwrap();
    let entry = |entry: &str| {
        let (name, rest) = entry.split_once("\n\n").unwrap();
        let labels = rest.split_once("Labels:").map_or("", |(_, labels)| labels);
        let labels = labels
            .split('`')
            .skip(1)
            .step_by(2)
            .map(str::to_owned)
            .collect();
        (
            name.to_owned(),
            (rest.split_once('.').unwrap().0.to_lowercase(), labels),
        )
    };
    text.split_once("## All metrics")
        .unwrap()
        .1
        .split("\n### ")
        .skip(1)
        .map(entry)
        .collect()
}

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Returns errors in the metrics of a query.
fn faults(query: &str) -> Vec<String> {
    let metrics = metrics();
    let mut faults = Vec::new();
    let mut known: BTreeSet<&str> = ADDED.iter().copied().collect();
    let mut found = 0;
    let starts = query.char_indices().filter(|(at, character)| {
        is_word(*character)
            && !query[..*at].ends_with(|before: char| is_word(before) || before == '$')
    });
    for (at, _) in starts {
        let rest = &query[at..];
        let name = &rest[..rest.find(|c| !is_word(c)).unwrap_or(rest.len())];
        if !["portcullis_", "nginx_ingress_", "process_"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
        {
            continue;
        }
        found += 1;
        let histogram = ["_bucket", "_sum", "_count"]
            .iter()
            .find_map(|end| name.strip_suffix(end));
        let metric = match (
            metrics.get(name),
            histogram.and_then(|name| metrics.get(name)),
        ) {
            (Some((kind, labels)), _) if kind != "histogram" => labels,
            (None, Some((kind, labels))) if kind == "histogram" => labels,
            _ => {
                faults.push(format!("there is no series {name}"));
                continue;
            }
        };
        known.extend(metric.iter().map(String::as_str));
        let selector = rest[name.len()..]
            .strip_prefix('{')
            .and_then(|rest| rest.split_once('}'));
        for matcher in selector.iter().flat_map(|(inside, _)| inside.split(',')) {
            let label = matcher.split(['=', '!']).next().unwrap().trim();
            if !metric.contains(label) && !ADDED.contains(&label) {
                faults.push(format!("{name} has no label {label}"));
            }
        }
    }
    for by in query.split(" by (").skip(1) {
        for label in by.split(')').next().unwrap().split(',').map(str::trim) {
            if !known.contains(label) {
                faults.push(format!("nothing here has a label {label}"));
            }
        }
    }
    if found == 0 {
        faults.push("no metric of ours".into());
    }
    faults
}

#[test]
fn detects_invalid_queries() {
    assert_eq!(
        faults("portcullis_watch_up{source=\"secrets\"} == 0"),
        [""; 0]
    );
    for (query, fault) in [
        (
            "portcullis_watch_down == 0",
            "no series portcullis_watch_down",
        ),
        ("portcullis_watch_up{kind=\"secrets\"}", "no label kind"),
        ("sum by (secret) (portcullis_watch_up)", "label secret"),
        (
            "rate(nginx_ingress_controller_request_duration_seconds[5m])",
            "no series",
        ),
        ("portcullis_watch_up_bucket", "no series"),
        ("up == 0", "no metric"),
    ] {
        assert!(
            faults(query).iter().any(|it| it.contains(fault)),
            "{query}: {:?}",
            faults(query)
        );
    }
}

#[test]
fn alerts_use_existing_metrics() {
    let text = fs::read_to_string("config/kubernetes/optional/prometheus-rule.yaml").unwrap();
    let rule: Value = serde_saphyr::from_str(&text).unwrap();
    let rules = rule["spec"]["groups"][0]["rules"].as_array().unwrap();
    for alert in rules {
        let query = alert["expr"].as_str().unwrap();
        assert_eq!(faults(query), [""; 0], "{query}");
        assert!(
            alert["annotations"]["summary"].is_string() && alert["labels"]["severity"].is_string()
        );
    }
    let alerts: Vec<_> = rules
        .iter()
        .map(|rule| rule["alert"].as_str().unwrap())
        .collect();
    let expires = rules
        .iter()
        .find(|rule| rule["alert"] == "PortcullisCertificateExpires")
        .unwrap();
    let (share, days) = (
        3600 / warning_period(Timestamp::EPOCH, Timestamp::from_unix(3600)),
        warning_period(Timestamp::EPOCH, Timestamp::MAX) / 86_400,
    );
    let threshold =
        format!("clamp_max(portcullis_certificate_lifetime_seconds / {share}, {days} * 86400)");
    assert!(
        expires["expr"].as_str().unwrap().contains(&threshold),
        "the threshold of the gateway is {threshold}"
    );
    for alert in [
        "PortcullisCertificateRevoked",
        "PortcullisWatchDown",
        "PortcullisSettingsRejected",
    ] {
        assert!(alerts.contains(&alert), "{alert}");
    }
}

fn dashboard() -> Value {
    let text = fs::read_to_string("config/kubernetes/optional/grafana-dashboard.json").unwrap();
    serde_json::from_str(&text).unwrap()
}

#[test]
fn the_dashboard_uses_existing_metrics() {
    let dashboard = dashboard();
    let panels = dashboard["panels"].as_array().unwrap();
    assert!(panels.len() > 10);
    let targets = panels
        .iter()
        .flat_map(|panel| panel["targets"].as_array().unwrap());
    let variables = dashboard["templating"]["list"].as_array().unwrap().iter();
    let variables = variables
        .filter(|variable| variable["type"] == "query")
        .map(|variable| &variable["query"]);
    for query in targets.map(|target| &target["expr"]).chain(variables) {
        let query = query.as_str().unwrap().replace("$ns_label", "namespace");
        assert_eq!(faults(&query), [""; 0], "{query}");
    }
}

#[test]
fn request_metrics_have_a_pod_label() {
    let plan = Plan::new().file("a.yaml", ingress("a", "a.test", &[]));
    let site = plan
        .variable("POD_NAME", "edge-0")
        .variable("POD_NAMESPACE", "ingress")
        .start();
    assert_eq!(site.get("a.test", "/").0, 200);
    let is_counted = |line: &&str| line.starts_with("nginx_ingress_controller_requests{");
    let requests = || {
        site.admin("/metrics")
            .lines()
            .find(is_counted)
            .map(str::to_owned)
    };
    eventually("the request is counted", || requests().is_some());
    let requests = requests().unwrap();
    for label in [
        "controller_namespace=\"ingress\"",
        "controller_pod=\"edge-0\"",
    ] {
        assert!(requests.contains(label), "{requests}");
    }
}
