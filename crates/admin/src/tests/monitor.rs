//! Responses that depend on time, with a clock that the tests control.

use std::sync::Arc;

use http::Method;
use portcullis_base::clock::Timestamp;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_certs::map::Stapling;
use portcullis_certs::ocsp::{OcspReport, OcspState};
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_telemetry::route_stats::RouteStats;
use serde_json::{Value, json};

use crate::AdminState;
use crate::Rfc3339Time;
use crate::api::query::Query;
use crate::fixtures::{GatewayFixture, now, observe};
use crate::monitor::affected::Affected;
use crate::monitor::configuration::Configuration;
use crate::server::API;

pub fn get(state: &AdminState, resource: &str, now: Timestamp) -> Value {
    let (_, render) = API
        .iter()
        .find(|(path, _)| path.ends_with(resource))
        .unwrap();
    serde_json::from_str(&render(state, &Query::new("name=a.example&url=a.example"), now).unwrap())
        .unwrap()
}

pub fn gateway() -> (GatewayFixture, Arc<RouteStats>) {
    let mut gateway = GatewayFixture::new(Settings {
        source: SourceKind::Kubernetes,
        ..Settings::default()
    });
    gateway.certificate("shop/tls", &["a.example"], KeyPairAlgorithm::EcdsaP256);
    let stats = gateway.route("a.example", "/", "shop/web");
    (gateway, stats)
}

#[test]
fn charts_hold_15_minutes_and_idle_hosts_have_none() {
    let (gateway, stats) = gateway();
    let ((state, _view), start) = (gateway.state(), now());
    (0..30).for_each(|_| observe(&stats, &Method::GET, 200));
    state.monitor.sample(start);
    (0..15).for_each(|_| observe(&stats, &Method::POST, 404));
    (0..15).for_each(|_| observe(&state.workers[0].unrouted, &Method::GET, 404));
    state.monitor.sample(start + 15);

    let (host, all) = (
        get(&state, "host", start + 16),
        get(&state, "overview", start + 16),
    );
    assert_eq!(
        json!([host["traffic"]["s2"], host["traffic"]["s4"], host["rate"]]),
        json!([[2.0, 0.0], [0.0, 1.0], 1.5])
    );
    assert_eq!(all["traffic"]["s4"], json!([0.0, 2.0]));
    assert!(
        (25.0..50.0).contains(&host["traffic"]["p50"][0].as_f64().unwrap()),
        "requests take 30 ms"
    );

    (2..=60).for_each(|step| state.monitor.sample(start + step * 15));
    assert_eq!(get(&state, "host", start + 901)["traffic"]["s4"][0], 1.0);
    state.monitor.sample(start + 915);
    assert_eq!(get(&state, "host", start + 916)["minutes"], json!([]));
}

#[test]
fn frequent_server_errors_change_the_state_for_a_minute() {
    for (good, bad, expected) in [
        (0, 9, "works"),
        (960, 40, "works"),
        (190, 10, "degraded"),
        (1, 19, "fails"),
    ] {
        let (gateway, stats) = gateway();
        let ((state, _view), start) = (gateway.state(), now());
        (0..good).for_each(|_| observe(&stats, &Method::GET, 200));
        (0..bad).for_each(|_| observe(&stats, &Method::GET, 500));
        state.monitor.sample(start);
        assert_eq!(
            get(&state, "host", start + 1)["state"],
            expected,
            "{good} {bad}"
        );
        (1..=4).for_each(|step| state.monitor.sample(start + step * 15));
        assert_eq!(get(&state, "host", start + 61)["state"], "works");
    }
}

#[test]
fn a_revoked_certificate_fails() {
    let (mut gateway, _) = gateway();
    let pair = gateway.pairs[0].parse();
    let status = Arc::new(OcspReport {
        state: OcspState::Revoked,
        ..OcspReport::pending(pair.fingerprint)
    });
    gateway.snapshot.certificates.staples.insert(
        pair.digest,
        Arc::new(Stapling {
            status,
            stapled: None,
        }),
    );
    let (state, _view) = gateway.state();
    let host = get(&state, "host", now());
    assert_eq!(
        json!([host["state"], host["tls"]]),
        json!(["fails", "revoked"])
    );
    let repair = host["problems"][0]["repair"]["code"].as_str().unwrap();
    assert!(
        repair.starts_with("kubectl -n shop create secret tls tls "),
        "{repair}"
    );
    assert_eq!(
        get(&state, "expiry", now())["certificates"][0]["state"],
        "revoked"
    );
}

#[test]
fn the_summary_names_the_cause_of_blocked_changes() {
    let mut gateway = GatewayFixture::sample();
    gateway.view.sources[0].stale_since = Some(Rfc3339Time(Timestamp::EPOCH));
    gateway.view.settings.error = Some("invalid".into());
    let overview = get(&gateway.state().0, "overview", now());
    let clauses: Vec<_> = overview["sentence"]
        .as_array()
        .unwrap()
        .iter()
        .map(|clause| &clause["text"])
        .collect();
    assert_eq!(
        clauses,
        [
            "gone.example.com fails",
            "changes of directory do not arrive",
            "the new settings were rejected",
            "http-port requires a restart",
            "the configuration has 1 error",
        ]
    );
}

#[test]
fn the_summary_counts_several_failing_sources() {
    let mut gateway = GatewayFixture::sample();
    let mut source = gateway.view.sources[0].clone();
    source.last_error = Some("refused".into());
    gateway.view.sources = vec![source; 3];
    assert_eq!(
        get(&gateway.state().0, "overview", now())["sentence"][1]["text"],
        "changes of 3 resources do not arrive"
    );
}

#[test]
fn a_gateway_that_is_not_ready_does_not_look_healthy() {
    let (mut gateway, _) = gateway();
    gateway.view.ready = false;
    let (state, _view) = gateway.state();
    state.monitor.configure(
        Configuration::at_startup(state.shared.load()),
        Affected::All,
    );
    assert_eq!(
        get(&state, "overview", now())["sentence"][0]["state"],
        "fails"
    );
    assert!(get(&state, "problems", now())["not_ready_because"].is_string());
}

#[test]
fn all_paths_and_fields_are_documented() {
    fn fields(value: &Value) -> Vec<String> {
        match value {
            Value::Object(entries) => entries
                .values()
                .flat_map(fields)
                .chain(entries.keys().cloned())
                .collect(),
            Value::Array(items) => items.iter().flat_map(fields).collect(),
            _ => Vec::new(),
        }
    }
    let manual = include_str!("../../../../docs/admin-api.md");
    let mut gateway = GatewayFixture::sample();
    gateway.route("a.example", "/", "shop/web");
    let (state, _view) = gateway.state();
    for (path, _) in API {
        assert!(manual.contains(&format!("`{path}`")), "{path}");
        let mut missing = fields(&get(&state, path, now()));
        missing.retain(|field| {
            !manual.contains(&format!("`{field}`")) && !manual.contains(&format!("\"{field}\""))
        });
        assert!(missing.is_empty(), "{path}: {missing:?}");
    }
}
