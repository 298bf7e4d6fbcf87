//! `/metrics` in the Prometheus text format.
//!
//! A scrape reads the snapshot, whose routes contain their counters, and takes no lock that a
//! request uses. Label values come from the configuration, never from clients, so clients cannot add
//! series.

mod certificate_risks;
mod certificates;
mod endpoints;
mod expiries;
mod exposition;
mod families;
mod process;
#[cfg(test)]
mod tests;
mod traffic;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::digest;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Effect, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_proxy::limit_sharing::{LimitServerHealth, SharingStatus};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::RouteAction;
use portcullis_store::objects::Kind;
use portcullis_telemetry::version;

use self::exposition::Exposition;
use self::families as family;
pub use self::process::process_metrics;
use super::api::policies::{count_rejected, dangling, decisions, dry_run_results};
use super::view::View;
use super::{AdminState, sum_by_key};
use crate::monitor::hosts::served_hosts;
use crate::monitor::outages::Outages;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Writes all metrics. Passes the text to `send` in chunks as long as it returns `true`, and
/// returns the last chunk.
pub fn render(
    state: &AdminState,
    now: Timestamp,
    send: impl FnMut(String) -> bool + 'static,
) -> String {
    let snapshot = state.shared.load();
    let view = state.view();
    let settings = &snapshot.settings;
    // Every series gets these labels, as in ingress-nginx.
    let mut constant = vec![("controller_class", settings.controller_class.as_str())];
    if let Some(pod) = &view.pod {
        constant.push(("controller_namespace", &pod.namespace));
        constant.push(("controller_pod", &pod.name));
    }
    let mut out = Exposition::new(&constant, send);

    traffic::write_requests(&mut out, &snapshot, &state.workers);
    traffic::write_in_flight(&mut out, &snapshot, &state.workers);
    workers::write(&mut out, &state.workers);
    workers::write_handshake_failures(&mut out, &state.monitor.handshake_failures(&snapshot, now));
    workers::write_negotiated(&mut out, &state.monitor.negotiated_total());
    if let Some(logs) = &state.access_logs {
        out.family(&family::ACCESS_LOG_DROPPED)
            .add(&[], logs.dropped());
    }

    // The status exists even if no server is configured, and then has nothing to report.
    if let Some(status) = &state.monitor.configuration().limit_sharing
        && settings.rate_limit_server.is_some()
    {
        write_shared_limits(&mut out, status);
    }

    write_policies(&mut out, &snapshot, state);
    certificates::write(&mut out, &snapshot, now);
    certificate_risks::write(&mut out, &view, &state.monitor);
    write_issuance(&mut out, state);
    write_configuration(&mut out, &snapshot, &view);
    write_sources(&mut out, &view);
    write_diagnostics(&mut out, &view);
    write_outages(&mut out, &state.monitor.outages());
    write_sizes(&mut out, &snapshot);
    let applied = traffic::add_up([&*state.applied].into_iter(), traffic::MICROSECONDS);
    out.family(&family::APPLY_DURATION)
        .distribution(&[], &applied);
    write_orphans(&mut out, &snapshot);
    endpoints::write_endpoints(&mut out, &snapshot);

    // Dashboards for ingress-nginx expect the process metrics under its names too.
    let families = if settings.has_nginx_metrics() {
        process::ProcessFamilies::WithNginx
    } else {
        process::ProcessFamilies::Standard
    };
    process::write_process(&mut out, view.started, families);

    let mut text = out.into_text();

    // Some components, such as the workload CA, keep their metrics in their own registry.
    if let Some(registry) = &state.registry {
        // Writing to a string cannot fail.
        let _ = prometheus_client::encoding::prometheus_text::encode(&mut text, registry);
    }
    text
}

fn write_issuance(out: &mut Exposition, state: &AdminState) {
    let issuance = state.monitor.configuration().issuance.clone();
    let counts = issuance
        .map(|issuance| issuance.counts())
        .unwrap_or_default();
    for (family, values) in [
        (&family::ISSUANCE_NAMES, counts.names),
        (&family::ACME_ORDERS, counts.orders),
        (&family::ACME_ASKS, counts.asks),
    ] {
        let mut family = out.family(family);
        for (label, value) in values {
            family.add(&[label], value);
        }
    }
}

fn write_shared_limits(out: &mut Exposition, status: &SharingStatus) {
    let is_up = *status.health.borrow() == LimitServerHealth::Up;
    out.family(&family::LIMIT_SERVER_UP)
        .add(&[], u8::from(is_up));
    let mut family = out.family(&family::SHARED_LIMIT_REQUESTS);
    for (result, counter) in [
        ("shared", &status.shared),
        ("failed", &status.failed),
        ("overflow", &status.overflow),
    ] {
        family.add(&[result], counter.get());
    }
}

fn write_policies(out: &mut Exposition, snapshot: &Snapshot, state: &AdminState) {
    let mut family = out.family(&family::POLICY_DECISIONS);
    for ((policy, reason), count) in decisions(&state.workers) {
        let (namespace, name) = name_labels(policy.as_ref());
        family.add(&[namespace, name, reason], count);
    }

    let mut family = out.family(&family::POLICY_DRY_RUN);
    for (tried, count) in dry_run_results(&state.workers) {
        let namespace = &*tried.policy.namespace;
        let name = &*tried.policy.name;
        let matched = if tried.matches { "true" } else { "false" };
        family.add(&[namespace, name, tried.action, matched], count);
    }

    out.family(&family::POLICY_DANGLING)
        .add(&[], dangling(&snapshot.workloads).count());
    out.family(&family::POLICY_REJECTED)
        .add(&[], count_rejected(state));
}

/// Returns the namespace and name labels, which are empty without an object.
fn name_labels(object: Option<&ObjectName>) -> (&str, &str) {
    object.map_or(("", ""), |object| (&object.namespace, &object.name))
}

/// Returns the host label. `_` stands for any host, as in ingress-nginx.
fn host_label(host: &HostPattern) -> String {
    match host {
        HostPattern::Any => "_".into(),
        host => host.to_string(),
    }
}

/// Writes the version, the readiness, and how configuration changes were applied.
fn write_configuration(out: &mut Exposition, snapshot: &Snapshot, view: &View) {
    out.family(&family::BUILD_INFO).add(
        &[
            version::NUMBER,
            version::commit().unwrap_or_default(),
            "portcullis",
        ],
        1,
    );
    out.family(&family::CONFIG_HASH)
        .add(&[], settings_hash(snapshot));

    // A reload has failed if the new settings were rejected, or if the restart that they require
    // failed.
    let successful = view.settings.error.is_none() && view.last_restart_error.is_none();
    out.family(&family::RELOAD_SUCCESSFUL)
        .add(&[], u8::from(successful));
    out.family(&family::RELOAD_TIME)
        .add(&[], view.settings.loaded.0);

    // There is only a leader election in a cluster.
    if let Some(leader) = view.leader {
        let name = view.pod.as_ref().map_or("", |pod| &pod.name);
        out.family(&family::LEADER).add(&[name], u8::from(leader));
    }
    out.family(&family::READY)
        .add(&[], u8::from(view.unready().is_none()));
    out.family(&family::REVISION).add(&[], snapshot.revision);

    let mut family = out.family(&family::CONFIG_CHANGES);
    family.add(&["dynamic"], view.changes.dynamic);
    family.add(&["restart"], view.changes.restart);
    family.add(&["rejected"], view.changes.rejected);
    // A restart is our equivalent of an nginx reload.
    if snapshot.settings.has_nginx_metrics() {
        out.family(&family::RELOADS).add(&[], view.changes.restart);
        out.family(&family::RELOAD_ERRORS)
            .add(&[], view.changes.rejected);
    }
    out.family(&family::RESTART_PENDING)
        .add(&[], view.pending_restart.len());
}

fn write_sources(out: &mut Exposition, view: &View) {
    let sources: BTreeMap<_, _> = view
        .sources
        .iter()
        .map(|source| (&source.name, source))
        .collect();

    let mut family = out.family(&family::SOURCE_SYNCED);
    for (name, source) in &sources {
        family.add(&[name], u8::from(source.synced));
    }
    let mut family = out.family(&family::SOURCE_STALE);
    for (name, source) in &sources {
        family.add(&[name], u8::from(source.stale_since.is_some()));
    }
    let mut family = out.family(&family::WATCH_UP);
    for (name, source) in &sources {
        let is_up = source.synced && (source.last_error.is_none() || source.refused.is_some());
        family.add(&[name], u8::from(is_up));
    }

    let mut family = out.family(&family::MANIFESTS_REFUSED);
    for source in sources.values() {
        if let Some(refused) = &source.refused {
            family.add(
                &[&refused.place()],
                source.since.0.unix().max(0).cast_unsigned(),
            );
        }
    }
}

/// Counts the diagnostics by severity and reason, and names each Secret that has an error.
fn write_diagnostics(out: &mut Exposition, view: &View) {
    let diagnostics = sum_by_key(
        view.diagnostics
            .iter()
            .map(|found| ((found.severity, found.reason), 1)),
    );
    let mut family = out.family(&family::DIAGNOSTICS);
    for ((severity, reason), count) in diagnostics {
        family.add(&[severity_name(severity), reason.as_str()], count);
    }

    let all = view.diagnostics.iter();

    // `Unguarded` means that something that was meant to restrict access is ignored.
    let unguarded = all.filter(|found| found.effect == Effect::Unguarded);
    let mut family = out.family(&family::UNENFORCED_GUARDS);
    for (reason, count) in sum_by_key(unguarded.map(|found| (found.reason, 1))) {
        family.add(&[reason.as_str()], count);
    }

    let errors = view
        .diagnostics
        .iter()
        .filter(|found| found.severity == Severity::Error);
    let secret_errors = errors.filter_map(|found| {
        let secret = found
            .object
            .as_ref()
            .filter(|object| object.kind == Kind::Secret)?;
        Some([&*secret.namespace, &*secret.name, found.reason.as_str()])
    });
    let secret_errors: BTreeSet<_> = secret_errors.collect();
    let mut family = out.family(&family::CERTIFICATE_ERRORS);
    for labels in &secret_errors {
        family.add(labels, 1);
    }
}

fn write_outages(out: &mut Exposition, outages: &Outages) {
    let mut family = out.family(&family::HOST_FAILING);
    for ((host, reason), count) in &outages.hosts {
        family.add(&[&host.to_string(), reason.as_str()], count);
    }

    let mut family = out.family(&family::PORT_FAILING);
    for (port, transport, reason) in &outages.ports {
        family.add(&[&port.to_string(), transport.name(), reason.as_str()], 1);
    }
}

fn write_sizes(out: &mut Exposition, snapshot: &Snapshot) {
    out.family(&family::HOSTS)
        .add(&[], served_hosts(snapshot).len());
    out.family(&family::CLUSTERS)
        .add(&[], snapshot.clusters.0.len());
    let endpoints: usize = snapshot
        .clusters
        .0
        .values()
        .map(|cluster| cluster.live().endpoints.len())
        .sum();
    out.family(&family::ENDPOINTS).add(&[], endpoints);
}

fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
        Severity::Info => "info",
    }
}

/// Hashes the settings to 6 bytes, which Prometheus's floating-point values represent exactly.
fn settings_hash(snapshot: &Snapshot) -> u64 {
    let settings = serde_json::to_vec(&*snapshot.settings).unwrap_or_default();
    let hash = digest::digest(&digest::SHA256, &settings);
    hash.as_ref()
        .iter()
        .take(6)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Writes the routes whose Service is missing or has no endpoint, which ingress-nginx calls
/// orphans.
fn write_orphans(out: &mut Exposition, snapshot: &Snapshot) {
    let routes = super::routes(snapshot);
    let orphans: BTreeSet<_> = routes
        .filter_map(|route| {
            let RouteAction::Forward(key) = &route.action else {
                return None;
            };
            let kind = match snapshot.clusters.get(key) {
                None => "no-service",
                Some(cluster) if cluster.endpoints.is_empty() => "no-endpoint",
                Some(_) => return None,
            };
            Some((&*route.owner.namespace, &*route.owner.name, kind))
        })
        .collect();

    let mut family = out.family(&family::ORPHAN_INGRESS);
    for (namespace, ingress, kind) in orphans {
        family.add(&[namespace, ingress, kind], 1);
    }
}
