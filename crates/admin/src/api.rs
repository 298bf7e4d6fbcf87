//! JSON responses of the admin port. Scripts, `portcullis certs`, `portcullis status` and the
//! status page read them: fields are added, but never renamed or removed.

mod access;
pub mod certificates;
pub mod changes;
mod charts;
mod endpoint_counts;
pub mod expiry;
pub mod explain;
pub mod handshakes;
pub mod host;
pub mod issuance;
pub mod overview;
pub mod policies;
pub mod ports;
pub mod problems;
pub mod query;
pub mod renewal;
pub mod routes;
pub mod verdicts;

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::ChangeCounts;
use portcullis_telemetry::generations::{Crash, GenerationStatus};
use portcullis_telemetry::version;
use portcullis_telemetry::worker_stats::WorkerStats;
use serde::Serialize;

use self::certificates::{CertificateJson, served, served_to_hosts};
use self::expiry::{OtherJson, others};
use self::policies::{PoliciesResponse, Summary};
use super::rfc3339::Rfc3339Time;
use super::view::{PendingRestart, SettingsStatus, SourceStatus};
use super::{AdminState, to_json};
use crate::monitor::hosts::{BackendShare, served_hosts};

/// Renders `/api/v1/certificates`. With `secret` (namespace/name), lists only that Secret's
/// certificates.
pub fn certificates(state: &AdminState, secret: Option<&str>, now: Timestamp) -> String {
    #[derive(Serialize)]
    struct DiagnosticsResponse<'a> {
        certificates: Vec<CertificateJson<'a>>,
        others: Vec<OtherJson<'a>>,
    }

    let snapshot = state.shared.load();
    let mut all = served_to_hosts(&state.monitor.observe(now).survey);
    if let Some(wanted) = secret {
        all.retain(|served| {
            served
                .certificate
                .secret
                .as_ref()
                .is_some_and(|secret| secret.to_string() == wanted)
        });
    }

    let view = state.view();
    let certificates = all
        .iter()
        .map(|served| CertificateJson::new(served, &snapshot, &view))
        .collect();
    to_json(&DiagnosticsResponse {
        certificates,
        others: others(&snapshot),
    })
}

/// Renders `/api/v1/policies`.
pub fn policies(state: &AdminState) -> String {
    to_json(&PoliciesResponse::of(state))
}

/// Renders `/api/v1/grants`.
pub fn grants(state: &AdminState) -> String {
    #[derive(Serialize)]
    struct DiagnosticsResponse<'a> {
        account: Option<&'a ObjectName>,
        missing: Vec<&'a ObjectName>,
        referenced: Vec<&'a ObjectName>,
    }
    let view = state.view();
    to_json(&DiagnosticsResponse {
        account: view.grants.account.as_ref(),
        missing: view.grants.missing().collect(),
        referenced: view.grants.referenced.iter().collect(),
    })
}

/// Renders `/api/v1/diagnostics`.
pub fn diagnostics(state: &AdminState) -> String {
    #[derive(Serialize)]
    struct DiagnosticsResponse<'a> {
        diagnostics: Vec<&'a Diagnostic>,
    }
    to_json(&DiagnosticsResponse {
        diagnostics: state.view().diagnostics.iter().collect(),
    })
}

#[derive(Serialize)]
struct StatusJson<'a> {
    version: &'static str,
    commit: Option<&'static str>,
    pid: u32,
    #[serde(rename = "generation")]
    revision: u64,
    ready: bool,
    not_ready_because: Option<String>,
    draining: bool,
    leader: Option<bool>,
    started: Rfc3339Time,
    uptime_seconds: i64,
    pending_restart: &'a [PendingRestart],
    changes: ChangeCounts,
    last_restart_error: Option<&'a str>,
    last_crash: Option<CrashJson<'a>>,
    supervisor: u32,
    generations: &'a [GenerationStatus],
    settings: &'a SettingsStatus,
    sources: &'a [SourceStatus],
    hosts: usize,
    routes: usize,
    certificates: usize,
    clusters: usize,
    endpoints: usize,
    endpoints_unhealthy: usize,
    requests: u64,
    diagnostics: SeverityCounts,
    policies: Summary,
    workers: Vec<WorkerJson>,
}

#[derive(Serialize)]
struct CrashJson<'a> {
    reason: &'a str,
    at: Rfc3339Time,
}

#[derive(Serialize)]
struct SeverityCounts {
    error: usize,
    warning: usize,
    info: usize,
}

/// Renders `/api/v1/status`.
pub fn status(state: &AdminState, now: Timestamp) -> String {
    let snapshot = state.shared.load();
    let view = state.view();
    let hosts = served_hosts(&snapshot);
    let routes = hosts.iter().flat_map(|host| &host.routes);
    let clusters = || snapshot.clusters.0.values();
    let not_ready_because = view.unready();
    let count = |severity| {
        view.diagnostics
            .iter()
            .filter(|found| found.severity == severity)
            .count()
    };

    to_json(&StatusJson {
        version: version::NUMBER,
        commit: version::commit(),
        pid: std::process::id(),
        revision: snapshot.revision,
        ready: not_ready_because.is_none(),
        not_ready_because,
        draining: view.draining,
        leader: view.leader,
        started: Rfc3339Time(view.started),
        uptime_seconds: (now - view.started).max(0),
        pending_restart: &view.pending_restart,
        changes: view.changes,
        last_restart_error: view.last_restart_error.as_deref(),
        last_crash: view
            .last_crash
            .as_ref()
            .map(|Crash { reason, at }| CrashJson {
                reason,
                at: Rfc3339Time(*at),
            }),
        supervisor: view.supervisor,
        generations: &view.generations,
        settings: &view.settings,
        sources: &view.sources,
        hosts: hosts.len(),
        // A rule with several backends counts once: by its main backend rather than a canary, or by
        // the first of its weighted ones.
        routes: routes
            .filter(|route| matches!(route.share, BackendShare::Main | BackendShare::Weighted(0)))
            .count(),
        certificates: served(&snapshot).len(),
        clusters: snapshot.clusters.0.len(),
        endpoints: clusters()
            .map(|cluster| cluster.live().endpoints.len())
            .sum(),
        endpoints_unhealthy: clusters()
            .map(|cluster| cluster.live().failing().count())
            .sum(),
        requests: state
            .workers
            .iter()
            .map(|worker| worker.requests.get())
            .sum(),
        diagnostics: SeverityCounts {
            error: count(Severity::Error),
            warning: count(Severity::Warning),
            info: count(Severity::Info),
        },
        policies: Summary::of(state),
        workers: state
            .workers
            .iter()
            .enumerate()
            .map(WorkerJson::new)
            .collect(),
    })
}

#[derive(Serialize)]
struct WorkerJson {
    worker: usize,
    /// Workers are threads of one process.
    pid: u32,
    connections: u64,
    accepted: u64,
    requests: u64,
    requests_in_flight: u64,
    handshakes_full: u64,
    handshakes_resumed: u64,
    handshakes_failed: u64,
    handshakes_in_flight: u64,
    upstream_idle: u64,
}

impl WorkerJson {
    fn new((worker, stats): (usize, &Arc<WorkerStats>)) -> Self {
        Self {
            worker,
            pid: std::process::id(),
            connections: stats.connections.get(),
            accepted: stats.accepted.get(),
            requests: stats.requests.get(),
            requests_in_flight: stats.requests_in_flight.get(),
            handshakes_full: stats.handshakes_full.get(),
            handshakes_resumed: stats.handshakes_resumed.get(),
            handshakes_failed: stats.handshakes_failed.iter().map(|(_, count)| count).sum(),
            handshakes_in_flight: stats.handshakes.get(),
            upstream_idle: stats.upstream_idle.get(),
        }
    }
}
