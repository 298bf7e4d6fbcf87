//! Tests of the text format, of the number of series, and that `docs/metrics.md` is up to date.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use portcullis_base::clock::Timestamp;
use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::mesh::policies::{PolicySet, STATIC_STRICT};
use portcullis_snapshot::mesh::workloads::DestinationWorkload;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_telemetry::handshake_failures::MAX_SERIES;
use portcullis_telemetry::policy_stats::DryRunResult;
use portcullis_telemetry::route_stats::Observation;
use proptest::prelude::*;

use super::exposition::Exposition;
use super::families::{FAMILIES, MetricType};
use crate::AdminState;
use crate::fixtures::{GatewayFixture, observe};

#[derive(Debug, PartialEq)]
struct Sample {
    name: String,
    labels: BTreeMap<String, String>,
    value: f64,
}

fn render(state: &AdminState, now: Timestamp) -> String {
    let (sender, pieces) = std::sync::mpsc::channel();
    let last = super::render(state, now, move |piece| sender.send(piece).is_ok());
    pieces.into_iter().chain([last]).collect()
}

/// Parses the text format as strictly as Prometheus: one HELP and TYPE for each family, directly
/// before its samples, and no duplicate series.
fn parse(text: &str) -> Vec<Sample> {
    let mut samples = Vec::new();
    let mut announced = HashSet::new();
    let mut family = (String::new(), String::new());
    let mut series = HashSet::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, help) = help.split_once(' ').unwrap();
            assert!(!help.is_empty());
            assert!(
                announced.insert(name.to_owned()),
                "{name} is announced twice"
            );
            let kind = lines
                .next()
                .unwrap()
                .strip_prefix(&format!("# TYPE {name} "))
                .unwrap();
            family = (name.to_owned(), kind.to_owned());
            continue;
        }
        let sample = parse_sample(line);
        let suffix = sample
            .name
            .strip_prefix(&family.0)
            .unwrap_or_else(|| panic!("{line} after {family:?}"));
        match family.1.as_str() {
            "histogram" => assert!(["_bucket", "_sum", "_count"].contains(&suffix), "{line}"),
            "gauge" | "counter" => assert_eq!(suffix, "", "{line}"),
            kind => panic!("{kind} is no type"),
        }
        let (key, _) = line.rsplit_once(' ').unwrap();
        assert!(series.insert(key.to_owned()), "{key} occurs twice");
        samples.push(sample);
    }
    samples
}

fn parse_sample(line: &str) -> Sample {
    let (series, value) = line.rsplit_once(' ').unwrap();
    let value = value.parse().unwrap();
    let Some((name, labels)) = series.split_once('{') else {
        return Sample {
            name: series.into(),
            labels: BTreeMap::new(),
            value,
        };
    };
    let mut rest = labels.strip_suffix('}').unwrap();
    let mut labels = BTreeMap::new();
    while !rest.is_empty() {
        let (label, quoted) = rest.split_once("=\"").unwrap();
        let mut text = String::new();
        let mut characters = quoted.char_indices();
        let end = loop {
            match characters.next().unwrap() {
                (at, '"') => break at,
                (_, '\\') => text.push(match characters.next().unwrap().1 {
                    'n' => '\n',
                    escaped @ ('\\' | '"') => escaped,
                    other => panic!("\\{other} is no escape"),
                }),
                (_, plain) => text.push(plain),
            }
        };
        assert!(
            labels.insert(label.to_owned(), text).is_none(),
            "{label} occurs twice: {line}"
        );
        rest = quoted[end + 1..].trim_start_matches(',');
    }
    Sample {
        name: name.into(),
        labels,
        value,
    }
}

fn scrape(gateway: GatewayFixture) -> Vec<Sample> {
    parse(&render(
        &gateway.state().0,
        Timestamp::from_unix(1_800_000_000),
    ))
}

fn value(samples: &[Sample], name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    let fits = |sample: &&Sample| {
        sample.name == name
            && labels
                .iter()
                .all(|(label, value)| sample.labels.get(*label).is_some_and(|v| v == value))
    };
    let mut found = samples.iter().filter(fits);
    let first = found.next()?;
    assert!(
        found.next().is_none(),
        "{name} {labels:?} is not one sample"
    );
    Some(first.value)
}

#[test]
fn metrics_of_routes_can_be_excluded() {
    let names = |gateway| {
        scrape(gateway)
            .into_iter()
            .map(|sample| sample.name)
            .collect::<HashSet<_>>()
    };
    let with_rare_events = || {
        let mut gateway = GatewayFixture::sample();
        let route = gateway.route("busy.example.com", "/", "shop/busy");
        route.observe_abandoned();
        route.observe_limited();
        gateway
    };

    let mut gateway = with_rare_events();
    Arc::make_mut(&mut gateway.snapshot.settings).exclude_socket_metrics = vec![
        "nginx_ingress_controller_requests".into(),
        "request_size".into(),
        "portcullis_requests_abandoned_total".into(),
        "portcullis_requests_limited_total".into(),
    ];
    let missing = [
        "nginx_ingress_controller_requests",
        "nginx_ingress_controller_request_size_bucket",
        "nginx_ingress_controller_request_size_sum",
        "nginx_ingress_controller_request_size_count",
        "portcullis_requests_abandoned_total",
        "portcullis_requests_limited_total",
    ];
    assert_eq!(
        &names(with_rare_events()) - &names(gateway),
        missing.map(String::from).into()
    );
}

#[test]
fn metrics_of_ingress_nginx_are_available() {
    let mut gateway = GatewayFixture::sample();
    gateway.view.pod = Some(ObjectName::new("ingress", "portcullis-0"));
    gateway.view.leader = Some(true);
    let samples = scrape(gateway);
    let requests = "nginx_ingress_controller_requests";
    let labels = [
        ("status", "200"),
        ("method", "GET"),
        ("path", "/"),
        ("namespace", "shop"),
        ("ingress", "web"),
        ("service", "web-service"),
        ("canary", ""),
        ("host", "shop.example.com"),
        ("controller_class", "portcullis.dev/ingress-controller"),
        ("controller_namespace", "ingress"),
        ("controller_pod", "portcullis-0"),
    ];
    assert_eq!(value(&samples, requests, &labels), Some(1.0));
    assert_eq!(
        value(
            &samples,
            requests,
            &[("host", "_unknown"), ("status", "404")]
        ),
        Some(1.0)
    );
    let shop = [("host", "shop.example.com")];
    let duration = "nginx_ingress_controller_request_duration_seconds";
    assert_eq!(
        value(&samples, &format!("{duration}_count"), &shop),
        Some(2.0)
    );
    assert_eq!(
        value(&samples, &format!("{duration}_sum"), &shop),
        Some(0.06)
    );
    for (bound, count) in [("0.025", 0.0), ("0.05", 2.0), ("+Inf", 2.0)] {
        let bucket = [("host", "shop.example.com"), ("le", bound)];
        assert_eq!(
            value(&samples, &format!("{duration}_bucket"), &bucket),
            Some(count),
            "{bound}"
        );
    }
    let size = [("host", "shop.example.com"), ("le", "1000")];
    assert_eq!(
        value(
            &samples,
            "nginx_ingress_controller_request_size_bucket",
            &size
        ),
        Some(2.0)
    );
    assert_eq!(
        value(
            &samples,
            "nginx_ingress_controller_response_size_bucket",
            &size
        ),
        Some(0.0)
    );

    let certificate = [
        ("host", "*.shop.example.com"),
        ("namespace", "shop"),
        ("secret_name", "tls"),
    ];
    let expires = value(
        &samples,
        "nginx_ingress_controller_ssl_expire_time_seconds",
        &certificate,
    )
    .unwrap();
    assert!(expires > 1_700_000_000.0);
    let info = [
        ("host", "blog.example.com"),
        ("issuer_common_name", "Example \"Issuing\" CA"),
        ("public_key_algorithm", "RSA"),
    ];
    assert_eq!(
        value(
            &samples,
            "nginx_ingress_controller_ssl_certificate_info",
            &info
        ),
        Some(1.0)
    );
    let default = [("host", "_"), ("secret_name", "")];
    assert!(
        value(
            &samples,
            "nginx_ingress_controller_ssl_expire_time_seconds",
            &default
        )
        .is_some()
    );

    let orphan = [
        ("namespace", "blog"),
        ("ingress", "gone"),
        ("type", "no-endpoint"),
    ];
    assert_eq!(
        value(&samples, "nginx_ingress_controller_orphan_ingress", &orphan),
        Some(1.0)
    );
    for (name, expected) in [
        (
            "nginx_ingress_controller_config_last_reload_successful",
            1.0,
        ),
        ("nginx_ingress_controller_leader_election_status", 1.0),
        ("nginx_ingress_controller_nginx_process_connections", 1.0),
        ("nginx_ingress_controller_build_info", 1.0),
        ("portcullis_generation", 7.0),
        ("portcullis_restart_pending", 1.0),
        ("portcullis_ready", 1.0),
    ] {
        assert_eq!(value(&samples, name, &[]), Some(expected), "{name}");
    }
    for (class, expected) in [("dynamic", 5.0), ("restart", 1.0), ("rejected", 2.0)] {
        let changes = value(
            &samples,
            "portcullis_config_changes_total",
            &[("class", class)],
        );
        assert_eq!(changes, Some(expected), "{class}");
    }
    let diagnostic = [("severity", "error"), ("reason", "SecretNotFound")];
    assert_eq!(
        value(&samples, "portcullis_diagnostics", &diagnostic),
        Some(1.0)
    );
    let failure = [("reason", "not_tls")];
    assert_eq!(
        value(
            &samples,
            "portcullis_tls_handshake_failures_total",
            &failure
        ),
        Some(1.0)
    );
}

#[test]
fn rejected_settings_set_the_reload_metric() {
    let mut gateway = GatewayFixture::sample();
    gateway.view.settings.error = Some("settings.yaml:2: unknown setting".into());
    let samples = scrape(gateway);
    assert_eq!(
        value(
            &samples,
            "nginx_ingress_controller_config_last_reload_successful",
            &[]
        ),
        Some(0.0)
    );
}

#[test]
fn routes_that_share_their_labels_are_one_series() {
    let mut gateway = GatewayFixture::new(Settings::default());
    let endpoints = [Endpoint::Address(([192, 0, 2, 1], 80).into())];
    for kind in [PathMatch::Exact, PathMatch::Prefix] {
        let stats = gateway.add_route("a.example.com", (kind, "/x"), "a/web", &endpoints);
        observe(&stats, &Method::GET, 200);
    }
    let samples = scrape(gateway);
    let labels = [("host", "a.example.com"), ("path", "/x")];
    assert_eq!(
        value(&samples, "nginx_ingress_controller_requests", &labels),
        Some(2.0)
    );
    assert_eq!(
        value(
            &samples,
            "nginx_ingress_controller_request_size_count",
            &labels
        ),
        Some(2.0)
    );
}

#[test]
fn routes_without_requests_have_no_series() {
    let mut gateway = GatewayFixture::new(Settings::default());
    gateway.route("a.example.com", "/", "a/web");
    let samples = scrape(gateway);
    assert!(
        samples
            .iter()
            .all(|sample| !sample.labels.contains_key("path"))
    );
}

/// Requests for unknown hosts count as host `_unknown`, method `OTHER` and a status class.
#[test]
fn clients_cannot_create_unlimited_series() {
    let gateway = GatewayFixture::new(Settings::default());
    for number in 0..200_000_u32 {
        let method = Method::from_bytes(format!("M{number}").as_bytes()).unwrap();
        let status = StatusCode::from_u16(u16::try_from(200 + number % 400).unwrap()).unwrap();
        let worker = &gateway.workers[number as usize % 2];
        let duration = Duration::from_micros(u64::from(number));
        worker.unrouted.observe(&Observation {
            is_tls: true,
            method: &method,
            status,
            duration,
            upstream: None,
            received: 0,
            sent: 0,
        });
        worker.handshakes_failed.count(
            HandshakeCause::ALL[number as usize % HandshakeCause::ALL.len()],
            None,
        );
    }
    let samples = scrape(gateway);
    assert!(samples.len() < 300, "{} series", samples.len());
    let unknown = samples
        .iter()
        .filter(|sample| sample.name == "nginx_ingress_controller_requests");
    assert_eq!(unknown.map(|sample| sample.value).sum::<f64>(), 200_000.0);
    let methods: HashSet<_> = samples
        .iter()
        .filter_map(|sample| sample.labels.get("method"))
        .collect();
    assert_eq!(methods, HashSet::from([&"OTHER".to_owned()]));
}

fn with_hosts(hosts: usize) -> AdminState {
    let mut gateway = GatewayFixture::new(Settings::default());
    (0..hosts).for_each(|number| drop(gateway.route(&format!("h{number}.example"), "/", "a/web")));
    gateway.state().0
}

/// Records a failed handshake for each of `hosts`, spread over the workers.
fn fail(state: &AdminState, hosts: std::ops::Range<usize>, cause: HandshakeCause) {
    for (number, worker) in hosts.zip(state.workers.iter().cycle()) {
        worker.handshakes_failed.count(
            cause,
            HostPattern::parse(&format!("h{number}.example"))
                .ok()
                .as_ref(),
        );
    }
}

fn failures_by_host(state: &AdminState, now: Timestamp) -> BTreeMap<String, f64> {
    let mut hosts = BTreeMap::new();
    for sample in parse(&render(state, now)) {
        if sample.name == "portcullis_tls_handshake_failures_total" && sample.value > 0.0 {
            *hosts.entry(sample.labels["host"].clone()).or_default() += sample.value;
        }
    }
    hosts
}

#[test]
fn failed_handshakes_of_hundreds_of_hosts_keep_their_host() {
    let state = with_hosts(300);
    HandshakeCause::ALL
        .iter()
        .rev()
        .take(6)
        .for_each(|cause| fail(&state, 0..300, *cause));
    assert_eq!(
        failures_by_host(&state, Timestamp::EPOCH)
            .into_values()
            .collect::<Vec<_>>(),
        [6.0; 300]
    );
}

#[test]
fn excess_handshake_failures_fold_until_series_idle() {
    let state = with_hosts(MAX_SERIES + 100);
    fail(&state, 0..MAX_SERIES + 99, HandshakeCause::Alpn);
    let first = failures_by_host(&state, Timestamp::EPOCH);
    assert_eq!((first.len(), first["_other"]), (MAX_SERIES + 1, 99.0));
    fail(&state, 0..MAX_SERIES + 99, HandshakeCause::Alpn);
    let doubled = first
        .into_iter()
        .map(|(host, count)| (host, 2.0 * count))
        .collect();
    assert_eq!(failures_by_host(&state, Timestamp::from_unix(60)), doubled);

    fail(
        &state,
        MAX_SERIES + 99..MAX_SERIES + 100,
        HandshakeCause::Alpn,
    );
    let expected = [
        ("_other".into(), 198.0),
        (format!("h{}.example", MAX_SERIES + 99), 1.0),
    ];
    assert_eq!(
        failures_by_host(&state, Timestamp::from_unix(60 + 3600)),
        expected.into()
    );
}

#[test]
fn failed_handshakes_of_deleted_hosts_have_no_series() {
    let state = with_hosts(1);
    fail(&state, 0..2, HandshakeCause::Alpn);
    assert_eq!(
        failures_by_host(&state, Timestamp::EPOCH),
        [("h0.example".into(), 1.0)].into()
    );
}

#[test]
fn failed_handshakes_keep_their_reasons() {
    let expected = [
        "closed",
        "crowded_out",
        "failed",
        "no_trust",
        "not_tls",
        "timeout",
        "unrecognized_name",
    ];
    let samples = scrape(GatewayFixture::new(Settings::default()));
    for reason in expected {
        assert_eq!(
            value(
                &samples,
                "portcullis_tls_handshake_failures_total",
                &[("reason", reason)]
            ),
            Some(0.0)
        );
    }
    let reasons: HashSet<_> = HandshakeCause::ALL
        .iter()
        .map(|cause| cause.reason())
        .collect();
    assert_eq!(reasons, expected.into());
}

#[test]
fn each_active_route_adds_equally_many_series() {
    let count = |hosts: usize| {
        let mut gateway = GatewayFixture::new(Settings::default());
        for number in 0..hosts {
            let stats = gateway.route(&format!("h{number}.example.com"), "/", "a/web");
            observe(&stats, &Method::GET, 200);
        }
        let text = render(&gateway.state().0, Timestamp::EPOCH);
        text.lines()
            .filter(|line| line.contains("path=\"/\""))
            .count()
    };
    assert_eq!(count(1_000), 1_000 * count(1));
}

#[test]
fn missing_policies_and_dry_runs_are_counted() {
    let mut gateway = GatewayFixture::new(Settings::default());
    let key = ObjectName::new("istio-system", STATIC_STRICT);
    let policies = Arc::new(PolicySet::default().workload("shop", &[key]));
    let workload = DestinationWorkload {
        pod: None,
        principal: None,
        host_network: false,
        hbone: false,
        policies,
    };
    gateway
        .snapshot
        .workloads
        .by_address
        .insert([10, 0, 0, 1].into(), [workload].into());
    let tried = DryRunResult {
        policy: ObjectName::new("shop", "tried"),
        action: "DENY",
        matches: true,
    };
    for worker in &gateway.workers {
        worker
            .policies
            .add_dry_run([(tried.clone(), 3)].into_iter());
    }
    gateway.workers[1].tunnels.denied.add_one();
    let samples = scrape(gateway);
    assert_eq!(
        value(&samples, "portcullis_policy_dangling_keys", &[]),
        Some(1.0)
    );
    let labels = [("policy", "tried"), ("action", "DENY"), ("matched", "true")];
    assert_eq!(
        value(&samples, "portcullis_policy_dry_run_total", &labels),
        Some(6.0)
    );
    assert_eq!(
        value(
            &samples,
            "portcullis_hbone_tunnels_total",
            &[("result", "denied")]
        ),
        Some(1.0)
    );
}

#[test]
fn the_metrics_of_a_registry_are_appended() {
    let mut registry = prometheus_client::registry::Registry::default();
    let counter: prometheus_client::metrics::counter::Counter = Default::default();
    counter.inc();
    registry.register("portcullis_ca_signed", "Certificates signed", counter);
    let (mut state, _view) = GatewayFixture::sample().state();
    state.registry = Some(Arc::new(registry));
    let samples = parse(&render(&state, Timestamp::EPOCH));
    assert_eq!(
        value(&samples, "portcullis_ca_signed_total", &[]),
        Some(1.0)
    );
}

#[test]
fn family_names_follow_prometheus_conventions() {
    let mut names = HashSet::new();
    for family in FAMILIES {
        let name = family.name;
        assert!(names.insert(name), "{name} is there twice");
        assert!(
            ["nginx_ingress_controller_", "portcullis_", "process_"]
                .iter()
                .any(|p| name.starts_with(p))
        );
        assert!(
            !family.help.contains(['\\', '\n']) && family.help.ends_with('.'),
            "{name}"
        );
        // ingress-nginx does not follow the convention, and its names are kept.
        let is_counter =
            family.kind == MetricType::Counter && !name.starts_with("nginx_ingress_controller_");
        assert_eq!(
            name.ends_with("_total"),
            is_counter
                || name.starts_with("nginx_ingress_controller_nginx_process_")
                    && name.ends_with("_total"),
            "{name}"
        );
    }
}

proptest! {
    #[test]
    fn any_label_value_can_be_parsed(value in any::<String>()) {
        let mut out = Exposition::new(&[("controller_pod", &value)], |_| false);
        out.family(&super::families::CONNECTIONS).add(&[&value], 1);
        // Prometheus ends lines only at line feeds, but `str::lines` also strips a carriage return
        // before them.
        let text = out.into_text();
        let sample = parse_sample(text.split('\n').nth(2).unwrap());
        prop_assert_eq!(&sample.labels["state"], &value);
        prop_assert_eq!(&sample.labels["controller_pod"], &value);
    }
}

const INTRODUCTION: &str = "\
# Metrics

<!-- Generated from crates/admin/src/metrics/families.rs: cargo xtask generate pages -->

The admin port serves metrics at `/metrics`, in the Prometheus text format.

- Metrics that also exist in ingress-nginx keep their names (`nginx_ingress_controller_…`) and labels, so your
  dashboards and alerts keep working. They also carry `controller_class` and, in a pod, `controller_namespace` and
  `controller_pod`.
- `service` is the Service that handled the request. `canary` is `namespace-service-port` for a canary, and otherwise
  empty.
- When a backend fails, `status` is its 5xx even if an error page responds with a lower status, so that
  [canary releases](progressive-delivery.md) see the failure.
- `host` is the host in the Ingress, `_` for rules without a host, or `_unknown` for requests to any other host. `path`
  is the path in the Ingress.
- The number of series depends only on your configuration, not on clients. Unusual methods count as `OTHER`. Once a
  route has seen 24 combinations of method and status, new ones count as `OTHER` with a status class (`4xx`).
- A route's series appear with its first request and last until the route is deleted. If you have thousands of routes,
  omit the histograms with [`exclude-socket-metrics`](settings.md#exclude-socket-metrics).
- Request histograms have no `status` or `method` label. `nginx_ingress_controller_requests` has both.
- If you enable the workload CA, you also get its metrics, under the same names as in Istio's CA.

There is no equivalent for ingress-nginx's `reading`, `writing`, `waiting` and `handled` connection states.

## As in ingress-nginx

With `ingress-nginx-behavior` or [`nginx-metrics: on`](settings.md#nginx-metrics), request metrics differ from
the descriptions on this page:

- For a canary, `service` is the main Ingress's Service.
- All histograms except `connect_duration_seconds` have `status` and `method` labels, with at most 29 combinations per
  route. You can [configure their buckets](settings.md#time-buckets).
- `response_duration_seconds` runs until the end of the body, and sizes include the headers.
- Requests for unknown hosts aren't counted.

## Failed TLS handshakes

```text
portcullis_tls_handshake_failures_total{reason=\"failed\",cause=\"alert_unknown_ca\",host=\"shop.example.com\"} 12
```

`host` is the Ingress or route host that matches the server name, such as `*.example.com`. It's `_unknown` if nothing
matches or the name wasn't read. The `alert_…` causes are only what the client claims, since any client can send any
alert. See [Troubleshooting](troubleshooting.md#tls-handshakes-fail) for the fixes.
";

fn handshake_causes() -> String {
    let mut text = format!(
        "At most {MAX_SERIES} series are labeled with a host, and any further failures count as `_other`. At that \
         limit, series that haven't seen a failure for an hour are removed. A deleted host's series are \
         removed too.\n\n\
         | `cause` | `reason` | meaning |\n|---|---|---|\n"
    );
    for cause in HandshakeCause::ALL {
        writeln!(
            text,
            "| `{}` | `{}` | {} |",
            cause.name(),
            cause.reason(),
            cause.description()
        )
        .unwrap();
    }
    text
}

/// Metrics that the sources for OCSP and revocation register themselves.
const SOURCE_METRICS: &str = "
### portcullis_ocsp_fetches_total

Counter. Requests for OCSP responses by result. Labels: `result`.

### portcullis_ocsp_fetch_duration_seconds

Histogram. Time to fetch an OCSP response, including name resolution.

### portcullis_revocation_fetches_total

Counter. Requests for CRLs (source crl) and renewal information (ari) by result. Labels: `source`, `result`.
";

/// Renders the documentation. Each family has a heading, because one long section would match
/// almost every search.
fn markdown() -> String {
    let mut page = format!("{INTRODUCTION}\n{}\n## All metrics\n", handshake_causes());
    for family in FAMILIES {
        writeln!(page, "\n### {}\n", family.name).unwrap();
        write!(page, "{:?}. {}", family.kind, family.help).unwrap();
        if !family.labels.is_empty() {
            write!(page, " Labels: `{}`.", family.labels.join("`, `")).unwrap();
        }
        page.push('\n');
    }
    portcullis_base::text::wrap_markdown(&(page + SOURCE_METRICS))
}

#[test]
fn the_documentation_lists_all_families() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/metrics.md");
    if std::env::var_os("PORTCULLIS_UPDATE_DOCS").is_some() {
        std::fs::write(&file, markdown()).unwrap();
    }
    let written = std::fs::read_to_string(file).unwrap_or_default();
    assert!(written == markdown(), "run cargo xtask generate pages");
}
