//! Causes before symptoms, and backends that respond late or never.

use std::time::Duration;

use http::{Method, StatusCode};
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::Algorithm;
use portcullis_telemetry::host_events::HostError;
use portcullis_telemetry::reasons::{Cause, Reason as Refusal};
use portcullis_telemetry::route_stats::{Observation, RouteStats};
use serde_json::Value;

use super::monitor::{gateway, get};
use crate::fixtures::{now, observe};
use crate::monitor::affected::Affected;
use crate::monitor::configuration::Configuration;
use crate::view::SourceStatus;
use crate::{AdminState, Time};

fn reasons(state: &AdminState, now: Timestamp) -> Vec<Value> {
    let answer = get(state, "problems", now);
    let problems = answer["problems"].as_array().unwrap();
    problems
        .iter()
        .map(|problem| problem["reason"].clone())
        .collect()
}

/// Counts streams of a minute, whose head arrives after `milliseconds`.
fn respond(stats: &RouteStats, count: usize, status: StatusCode, milliseconds: u64) {
    for _ in 0..count {
        stats.observe(&Observation {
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
fn a_lost_watch_precedes_only_the_problems_that_it_can_explain() {
    for (watch, delay, expected) in [
        ("endpointslices", 45, &["NotWatched", "NoEndpoints"][..]),
        ("endpointslices of shop", 1, &["NotWatched", "NoEndpoints"]),
        ("endpointslices of other", 1, &["NoEndpoints"]),
        ("endpointslices", 600, &["NoEndpoints"]),
        ("secrets", 1, &["NoEndpoints"]),
    ] {
        let (mut gateway, _) = gateway();
        gateway.certificate("shop/b", &["b.example"], Algorithm::EcdsaP256);
        gateway.orphan("b.example", "/", "shop/gone");
        let (state, _view) = gateway.state();
        let start = now();
        assert_eq!(reasons(&state, start), ["NoEndpoints"]);

        let mut configuration = Configuration::at_startup(state.shared.load());
        configuration.sources.push(SourceStatus {
            name: watch.into(),
            synced: true,
            absent: false,
            since: Time(start + delay),
            last_error: Some("timed out".into()),
            stale_since: None,
        });
        state.monitor.configure(configuration, Affected::All);
        assert_eq!(reasons(&state, start + delay), expected, "{watch} {delay}");
    }
}

#[test]
fn an_unreadable_folder_precedes_a_missing_object() {
    let (mut gateway, _) = gateway();
    gateway.certificate("shop/b", &["b.example"], Algorithm::EcdsaP256);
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
fn refusals_at_the_memory_limit_are_not_blamed_on_the_backend() {
    let (gateway, stats) = gateway();
    let (state, _view) = gateway.state();
    let start = now();
    let status = StatusCode::SERVICE_UNAVAILABLE;
    respond(&stats, 20, status, 0);
    let host = HostPattern::parse("a.example").unwrap();
    let error = HostError::new(Cause::Refusal(Refusal::MemoryLimit), Some(status));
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
            observe(&stats, &Method::GET, 499);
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
fn a_slowdown_is_a_problem_but_streams_and_long_polls_are_none() {
    for (before, after, is_slow) in [
        (20, 3000, true),
        (20, 20, false),
        (20, 25_000, false),
        (3000, 3000, false),
    ] {
        let (gateway, stats) = gateway();
        let (state, _view) = gateway.state();
        let start = now();
        for step in 0..12 {
            respond(
                &stats,
                5,
                StatusCode::OK,
                if step < 8 { before } else { after },
            );
            state.monitor.sample(start + step * 15);
        }
        let expected = Vec::from_iter(is_slow.then_some("ResponsesSlow"));
        assert_eq!(reasons(&state, start + 170), expected, "{before} {after}");
    }
}

#[test]
fn long_polls_make_a_long_wait_usual_but_timeouts_and_outliers_do_not() {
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
