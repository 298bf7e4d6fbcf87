//! JSON responses of the admin port. Scripts and the status page read them: fields are added, but
//! never renamed or removed.
//!
//! The commands decode the public structs. They also ask gateways of other versions, so a missing
//! field gets its default.

mod access;
pub mod certificates;
pub mod changes;
mod charts;
pub mod endpoint_counts;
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
use portcullis_base::diagnostics::Severity;
use portcullis_base::diagnostics::json::DiagnosticJson;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::ChangeCounts;
use portcullis_telemetry::generations::{Crash, GenerationStatus};
use portcullis_telemetry::version;
use portcullis_telemetry::worker_stats::WorkerStats;
use serde::{Deserialize, Serialize};

use self::certificates::{CertificateJson, served, served_to_hosts};
use self::expiry::{OtherJson, others};
use self::policies::{PoliciesResponse, Summary};
use super::rfc3339::Rfc3339Time;
use super::view::{PendingRestart, SettingsStatus, SourceStatus};
use super::{AdminState, to_json};
use crate::monitor::hosts::{BackendShare, served_hosts};

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificatesResponse {
    pub certificates: Vec<CertificateJson>,
    pub others: Vec<OtherJson>,
}

/// Renders `/api/v1/certificates`. With `secret` (namespace/name), lists only that Secret's
/// certificates.
pub fn certificates(state: &AdminState, secret: Option<&str>, now: Timestamp) -> String {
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
    to_json(&CertificatesResponse {
        certificates,
        others: others(&snapshot),
    })
}

/// Renders `/api/v1/policies`.
pub fn policies(state: &AdminState) -> String {
    to_json(&PoliciesResponse::of(state))
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GrantsResponse {
    pub account: Option<NameJson>,
    pub missing: Vec<NameJson>,
    pub referenced: Vec<NameJson>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NameJson {
    pub namespace: String,
    pub name: String,
}

impl From<&ObjectName> for NameJson {
    fn from(object: &ObjectName) -> Self {
        Self {
            namespace: object.namespace.to_string(),
            name: object.name.to_string(),
        }
    }
}

/// Renders `/api/v1/grants`.
pub fn grants(state: &AdminState) -> String {
    let view = state.view();
    to_json(&GrantsResponse {
        account: view.grants.account.as_ref().map(Into::into),
        missing: view.grants.missing().map(Into::into).collect(),
        referenced: view.grants.referenced.iter().map(Into::into).collect(),
    })
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DiagnosticsResponse {
    pub diagnostics: Vec<DiagnosticJson>,
}

/// Renders `/api/v1/diagnostics`.
pub fn diagnostics(state: &AdminState) -> String {
    to_json(&DiagnosticsResponse {
        diagnostics: state.view().diagnostics.iter().map(Into::into).collect(),
    })
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StatusResponse {
    pub version: String,
    pub commit: Option<String>,
    pub pid: u32,
    #[serde(rename = "generation")]
    pub revision: u64,
    pub ready: bool,
    pub not_ready_because: Option<String>,
    pub draining: bool,
    pub leader: Option<bool>,
    pub started: Rfc3339Time,
    pub uptime_seconds: i64,
    pub pending_restart: Vec<PendingRestart>,
    pub changes: ChangeCounts,
    pub last_restart_error: Option<String>,
    pub last_crash: Option<CrashJson>,
    pub supervisor: u32,
    pub generations: Vec<GenerationStatus>,
    pub settings: SettingsStatus,
    pub sources: Vec<SourceStatus>,
    pub hosts: usize,
    pub routes: usize,
    pub certificates: usize,
    pub clusters: usize,
    pub endpoints: usize,
    pub endpoints_unhealthy: usize,
    pub requests: u64,
    pub diagnostics: SeverityCounts,
    pub policies: Summary,
    pub workers: Vec<WorkerJson>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CrashJson {
    pub reason: String,
    pub at: Rfc3339Time,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SeverityCounts {
    pub error: usize,
    pub warning: usize,
    pub info: usize,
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

    to_json(&StatusResponse {
        version: version::NUMBER.into(),
        commit: version::commit().map(Into::into),
        pid: std::process::id(),
        revision: snapshot.revision,
        ready: not_ready_because.is_none(),
        not_ready_because,
        draining: view.draining,
        leader: view.leader,
        started: Rfc3339Time(view.started),
        uptime_seconds: (now - view.started).max(0),
        pending_restart: view.pending_restart.clone(),
        changes: view.changes,
        last_restart_error: view.last_restart_error.clone(),
        last_crash: view
            .last_crash
            .as_ref()
            .map(|Crash { reason, at }| CrashJson {
                reason: reason.clone(),
                at: Rfc3339Time(*at),
            }),
        supervisor: view.supervisor,
        generations: view.generations.to_vec(),
        settings: view.settings.clone(),
        sources: view.sources.clone(),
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

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerJson {
    pub worker: usize,
    /// Workers are threads of one process.
    pub pid: u32,
    pub connections: u64,
    pub accepted: u64,
    pub requests: u64,
    pub requests_in_flight: u64,
    pub handshakes_full: u64,
    pub handshakes_resumed: u64,
    pub handshakes_failed: u64,
    pub handshakes_in_flight: u64,
    pub upstream_idle: u64,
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
