//! Causes are listed before symptoms. Also covers backends that respond late or never.

use std::time::Duration;

use http::{Method, StatusCode};
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Repair;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_telemetry::host_events::HostErrorEvent;
use portcullis_telemetry::reasons::{HostErrorCause, Reason as Refusal};
use portcullis_telemetry::route_stats::{Observation, RouteStats};
use serde_json::Value;

use super::monitor::{gateway, get};
use crate::fixtures::{now, observe};
use crate::monitor::affected::Affected;
use crate::monitor::configuration::Configuration;
use crate::view::SourceStatus;
use crate::{AdminState, Rfc3339Time};

fn reasons(state: &AdminState, now: Timestamp) -> Vec<Value> {
    let answer = get(state, "problems", now);
    let problems = answer["problems"].as_array().unwrap();
    problems
        .iter()
        .map(|problem| problem["reason"].clone())
        .collect()
}

/// Records `count` one-minute streams whose response head arrives after `milliseconds`.
fn respond(stats: &RouteStats, count: usize, status: StatusCode, milliseconds: u64) {
    for _ in 0..count {
        stats.observe(&Observation {
            is_tls: true,
            method: &Method::GET,
            status,
            duration: Duration::from_secs(60),
            upstream: Some(Duration::from_millis(milliseconds)),
            received: 0,
            sent: 0,
        });
    }
}

#[test]
fn lost_watch_precedes_only_problems_it_explains() {
    for (watch, delay, expected) in [
        ("endpointslices", 45, &["NotWatched", "NoEndpoints"][..]),
        ("endpointslices of shop", 1, &["NotWatched", "NoEndpoints"]),
        ("endpointslices of other", 1, &["NoEndpoints"]),
        ("endpointslices", 600, &["NoEndpoints"]),
        ("secrets", 1, &["NoEndpoints"]),
    ] {
        let (mut gateway, _) = gateway();
        gateway.certificate("shop/b", &["b.example"], KeyPairAlgorithm::EcdsaP256);
        gateway.orphan("b.example", "/", "shop/gone");
        let (state, _view) = gateway.state();
        let start = now();
        assert_eq!(reasons(&state, start), ["NoEndpoints"]);

        let mut configuration = Configuration::at_startup(state.shared.load());
        configuration.sources.push(SourceStatus {
            name: watch.into(),
            synced: true,
            absent: false,
            since: Rfc3339Time(start + delay),
            last_error: Some("timed out".into()),
            stale_since: None,
            refused: None,
        });
        state.monitor.configure(configuration, Affected::All);
        assert_eq!(reasons(&state, start + delay), expected, "{watch} {delay}");
    }
}

#[test]
fn an_unreadable_folder_precedes_a_missing_object() {
    let (mut gateway, _) = gateway();
    gateway.certificate("shop/b", &["b.example"], KeyPairAlgorithm::EcdsaP256);
    gateway.orphan("b.example", "/", "shop/gone");
    let unreadable = Diagnostic {
        file: Some(std::sync::Arc::new("site/backends".into())),
        ..Diagnostic::general(Severity::Error, "", Reason::Unreadable, "denied".to_owned())
    };
    gateway.view.diagnostics = [unreadable].into_iter().collect();
    let (state, _view) = gateway.state();
    assert_eq!(reasons(&state, now()), ["Unreadable", "NoEndpoints"]);
}

#[test]
fn memory_limit_errors_are_not_blamed_on_the_backend() {
    let (gateway, stats) = gateway();
    let (state, _view) = gateway.state();
    let start = now();
    let status = StatusCode::SERVICE_UNAVAILABLE;
    respond(&stats, 20, status, 0);
    let host = HostPattern::parse("a.example").unwrap();
    let error = HostErrorEvent::new(HostErrorCause::Refusal(Refusal::MemoryLimit), Some(status));
    state
        .monitor
        .observe(start)
        .history
        .errors
        .add([((host, error), 20)], start);
    state.monitor.sample(start);
    assert_eq!(reasons(&state, start + 1), ["MemoryLimit"]);
}

#[test]
fn abandoned_requests_are_errors_for_a_minute() {
    for (good, abandoned, expected) in [(85, 15, "works"), (50, 50, "degraded"), (0, 100, "fails")]
    {
        let (gateway, stats) = gateway();
        let (state, _view) = gateway.state();
        let start = now();
        respond(&stats, good, StatusCode::OK, 20);
        for _ in 0..abandoned {
            stats.observe_abandoned();
            observe(&stats, &Method::GET, 504);
        }
        state.monitor.sample(start);
        let host = get(&state, "host", start + 1);
        assert_eq!(host["state"], expected);
        assert_eq!(host["abandoned_rate"], f64::from(abandoned) / 100.0);
        assert_eq!(host["error_rate"], host["abandoned_rate"]);

        (1..=4).for_each(|step| state.monitor.sample(start + step * 15));
        assert_eq!(get(&state, "host", start + 61)["state"], "works");
    }
}

#[test]
fn streams_and_long_polls_are_not_a_slowdown() {
    for (before, after, is_slow) in [
        ([20, 20], [3000, 3000], true),
        ([30, 30], [12_000, 12_000], true),
        ([20, 20], [20, 20], false),
        ([20, 20], [25_000, 20], false),
        ([20, 25_000], [25_000, 25_000], false),
        ([3000, 3000], [3000, 3000], false),
    ] {
        let (gateway, stats) = gateway();
        let (state, _view) = gateway.state();
        let start = now();
        for step in 0..12 {
            let [most, some] = if step < 8 { before } else { after };
            respond(&stats, 4, StatusCode::OK, most);
            respond(&stats, 1, StatusCode::OK, some);
            state.monitor.sample(start + step * 15);
        }
        let expected = Vec::from_iter(is_slow.then_some("ResponsesSlow"));
        assert_eq!(
            reasons(&state, start + 170),
            expected,
            "{before:?} {after:?}"
        );
    }
}

#[test]
fn only_long_polls_make_a_long_wait_normal() {
    for (slow, status, is_usual) in [
        (10, StatusCode::OK, true),
        (1, StatusCode::OK, false),
        (50, StatusCode::GATEWAY_TIMEOUT, false),
    ] {
        let stats = RouteStats::default();
        respond(&stats, 100, StatusCode::OK, 20);
        respond(&stats, slow, status, 25_000);
        assert_eq!(stats.is_usual_wait(Duration::from_secs(15)), is_usual);
    }
}

#[test]
fn watches_with_the_same_error_are_listed_once() {
    let (mut gateway, _) = gateway();
    let watches = [
        "pods: timed out",
        "secrets: forbidden",
        "services: timed out",
    ];
    let warnings = watches.map(|watch| {
        let (_, error) = watch.split_once(": ").unwrap();
        let message = format!("Cannot watch {watch}.");
        Diagnostic::general(Severity::Warning, "", Reason::NotWatched, message)
            .with_repair(Repair::RestoreWatch(error.into()))
    });
    gateway.view.diagnostics = warnings.into_iter().collect();
    let (state, _view) = gateway.state();

    let listed = &get(&state, "problems", now())["diagnostics"];
    assert_eq!(listed.as_array().unwrap().len(), 2);
    assert!(
        listed
            .to_string()
            .contains("timed out. The same applies to 1 more resource.")
    );
}

#[test]
fn late_errors_are_backdated_unless_they_have_ended() {
    for has_ended in [false, true] {
        // For 90 s, the errors are attributed to the missing endpoints.
        let (mut broken, _) = gateway();
        broken.orphan("a.example", "/api", "shop/gone");
        let (state, _view) = broken.state();
        let start = now();
        assert_eq!(reasons(&state, start), ["NoEndpoints"]);

        let (repaired, stats) = gateway();
        let configuration = Configuration::at_startup(repaired.snapshot.into());
        state.monitor.configure(configuration, Affected::All);
        for step in 1..=5 {
            respond(&stats, 50, StatusCode::OK, 20);
            if step == 4 || step == 5 && !has_ended {
                respond(&stats, 50, StatusCode::BAD_GATEWAY, 20);
            }
            state.monitor.sample(start + 10 + step * 15);
        }

        let since = &get(&state, "problems", start + 95)["problems"][0]["since"];
        let expected = (!has_ended).then_some(Rfc3339Time(start + 70));
        assert_eq!(*since, serde_json::json!(expected));
    }
}

#[test]
fn removed_backend_errors_are_not_blamed_on_another() {
    let (release, stats) = gateway();
    let (state, _view) = release.state();
    let start = now();
    respond(&stats, 50, StatusCode::BAD_GATEWAY, 20);
    state.monitor.sample(start);
    assert_eq!(reasons(&state, start + 1), ["ServerErrors"]);

    let (rolled_back, _) = gateway();
    let configuration = Configuration::at_startup(rolled_back.snapshot.into());
    state.monitor.configure(configuration, Affected::All);
    assert_eq!(reasons(&state, start + 2), [""; 0]);
}
