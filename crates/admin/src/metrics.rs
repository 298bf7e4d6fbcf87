//! `/metrics` in the Prometheus text format.
//!
//! A scrape reads the snapshot, whose routes contain their counters, and takes no lock that a worker uses. Label
//! values come from the configuration, never from clients, so clients cannot add series.

mod endpoints;
mod expiries;
mod exposition;
mod families;
mod process;
#[cfg(test)]
mod tests;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::digest;
use portcullis_base::diagnostics::Severity;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Certificate, CertificateMap};
use portcullis_certs::revocation::Verdict;
use portcullis_proxy::limit_sharing::{Health, SharingStatus};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::RouteAction;
use portcullis_store::objects::Kind;
use portcullis_telemetry::version;
use x509_parser::prelude::{FromDer, X509Certificate};

use self::exposition::Exposition;
use self::families as family;
pub use self::process::process_metrics;
use super::certificates::{Ocsp, Served, algorithm_name, by_host, served};
use super::policies::{count_rejected, dangling, decisions, dry_run_results};
use super::view::{SourceStatus, View};
use super::{AdminState, sum_by_key};
use crate::monitor::hosts::served_hosts;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// A certificate that expires within this many seconds counts as `expiring`.
const EXPIRING: i64 = 14 * 24 * 3600;

/// Passes the text to `send` in pieces while that returns `true`, and returns the last one. `now` is in Unix seconds.
pub fn render(state: &AdminState, now: i64, send: impl FnMut(String) -> bool + 'static) -> String {
    let snapshot = state.shared.load();
    let view = state.view();
    let settings = &snapshot.settings;
    let mut constant = vec![("controller_class", settings.controller_class.as_str())];
    if let Some(pod) = &view.pod {
        constant.push(("controller_namespace", &pod.namespace));
        constant.push(("controller_pod", &pod.name));
    }
    let mut out = Exposition::new(&constant, send);
    traffic::requests(&mut out, &snapshot, &state.workers);
    traffic::workers(&mut out, &state.workers);
    traffic::handshake_failures(&mut out, &state.monitor.handshake_failures(&snapshot, now));
    if let Some(logs) = &state.access_logs {
        out.family(&family::ACCESS_LOG_DROPPED)
            .add(&[], logs.dropped());
    }
    if let Some(status) = state
        .monitor
        .configuration()
        .limit_sharing
        .as_ref()
        .filter(|_| settings.rate_limit_server.is_some())
    {
        shared_limits(&mut out, status);
    }
    policies(&mut out, &snapshot, state);
    certificates(&mut out, &snapshot, now);
    configuration(&mut out, &snapshot, &view);
    let applied = traffic::add_up([&*state.applied].into_iter(), traffic::MICROSECONDS);
    out.family(&family::APPLY_DURATION)
        .distribution(&[], &applied);
    orphans(&mut out, &snapshot);
    endpoints::endpoints(&mut out, &snapshot);
    process::process(&mut out, view.started, settings.has_nginx_metrics());

    let mut text = out.into_text();
    if let Some(registry) = &state.registry {
        // Writing to a string cannot fail.
        let _ = prometheus_client::encoding::prometheus_text::encode(&mut text, registry);
    }
    text
}

fn shared_limits(out: &mut Exposition, status: &SharingStatus) {
    let is_up = *status.health.borrow() == Health::Up;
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

fn policies(out: &mut Exposition, snapshot: &Snapshot, state: &AdminState) {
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

/// Namespace and name; empty without an object.
fn name_labels(object: Option<&ObjectName>) -> (&str, &str) {
    object.map_or(("", ""), |object| (&object.namespace, &object.name))
}

/// `_` stands for any host, as in ingress-nginx.
fn host_label(host: &HostPattern) -> String {
    match host {
        HostPattern::Any => "_".into(),
        host => host.to_string(),
    }
}

fn certificates(out: &mut Exposition, snapshot: &Snapshot, now: i64) {
    let class = snapshot.settings.controller_class.as_str();
    let all = served(snapshot);
    let rows: Vec<_> = all.iter().flat_map(|served| rows(served, class)).collect();

    let mut expire = out.family(&family::EXPIRE_TIME);
    for row in &rows {
        expire.add(&row.labels(), row.pair.not_after);
    }
    let mut intermediate = out.family(&family::INTERMEDIATE_EXPIRE_TIME);
    for row in rows
        .iter()
        .filter(|row| row.pair.accepted_until < row.pair.not_after)
    {
        intermediate.add(&row.labels(), row.pair.accepted_until);
    }
    let mut lifetime = out.family(&family::LIFETIME);
    for row in &rows {
        lifetime.add(
            &row.labels(),
            row.pair.not_after.saturating_sub(row.pair.not_before),
        );
    }
    let mut info = out.family(&family::CERTIFICATE_INFO);
    for row in &rows {
        let [namespace, class, host, secret, identifier] = row.labels();
        let Issuer {
            organization,
            common_name,
        } = &row.issuer;
        let serial = &row.pair.serial;
        let algorithm = algorithm_name(row.pair.algorithm);
        info.add(
            &[
                namespace,
                class,
                host,
                secret,
                identifier,
                organization,
                common_name,
                serial,
                algorithm,
            ],
            1,
        );
    }

    handshakes(out, &snapshot.certificates);

    let mut states =
        BTreeMap::from(["valid", "expiring", "expired", "not_yet_valid"].map(|state| (state, 0)));
    let mut staples: BTreeMap<_, u64> = BTreeMap::new();
    for Served { certificate, .. } in &all {
        *states
            .entry(validity(
                certificate.pair.accepted_from,
                certificate.pair.accepted_until,
                now,
            ))
            .or_default() += 1;
        *staples
            .entry(Ocsp::of(certificate, snapshot).state.as_str())
            .or_default() += 1;
    }
    let mut family = out.family(&family::CERTIFICATES);
    states
        .iter()
        .for_each(|(state, count)| family.add(&[state], count));
    let mut family = out.family(&family::OCSP);
    staples
        .iter()
        .for_each(|(state, count)| family.add(&[state], count));
    staple_times(out, &all, snapshot, now);
    verdicts(out, &all, &snapshot.certificates);
    expiries::write(out, &all, snapshot);
}

fn verdicts(out: &mut Exposition, all: &[Served], map: &CertificateMap) {
    let mut counts = BTreeMap::from(Verdict::ALL.map(|verdict| (verdict, 0)));
    let mut to_replace = BTreeSet::new();
    for Certificate { secret, pair, .. } in all.iter().map(|served| &*served.certificate) {
        let verdict = map.verdict(pair);
        *counts.entry(verdict).or_default() += 1;
        if let Some(secret) = secret.as_ref().filter(|_| verdict.needs_replacement()) {
            to_replace.insert([
                &*secret.namespace,
                &*secret.name,
                &*pair.serial,
                verdict.as_str(),
            ]);
        }
    }
    let mut family = out.family(&family::VERDICTS);
    counts
        .iter()
        .for_each(|(verdict, count)| family.add(&[verdict.as_str()], count));
    let mut family = out.family(&family::REPLACEMENT_NEEDED);
    to_replace.iter().for_each(|labels| family.add(labels, 1));
}

/// Counts by Secret and host, without those that are 0.
fn handshakes(out: &mut Exposition, map: &CertificateMap) {
    let all = by_host(map).chain([(HostPattern::Any, &map.default)]);
    let counts = sum_by_key(all.flat_map(|(host, of_host)| {
        let certificates = of_host.iter().map(|binding| &binding.certificate);
        certificates.map(move |it| ((it.secret.as_ref(), host.clone()), it.handshakes.get()))
    }));
    let mut family = out.family(&family::CERTIFICATE_HANDSHAKES);
    for ((secret, host), count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        let (namespace, name) = name_labels(secret);
        family.add(&[namespace, name, &host_label(&host)], count);
    }
}

/// Age and remaining lifetime of the stapled OCSP responses, in seconds.
fn staple_times(out: &mut Exposition, all: &[Served], snapshot: &Snapshot, now: i64) {
    let times: Vec<_> = all
        .iter()
        .filter_map(|Served { certificate, .. }| {
            let ocsp = Ocsp::of(certificate, snapshot);
            let (namespace, name) = name_labels(certificate.secret.as_ref());
            Some((
                [namespace, name, &certificate.pair.serial],
                now - ocsp.this_update?.0,
                ocsp.next_update?.0 - now,
            ))
        })
        .collect();
    let mut family = out.family(&family::STAPLE_AGE);
    times
        .iter()
        .for_each(|(labels, age, _)| family.add(labels, age));
    let mut family = out.family(&family::STAPLE_REMAINING);
    times
        .iter()
        .for_each(|(labels, _, remaining)| family.add(labels, remaining));
}

fn validity(not_before: i64, not_after: i64, now: i64) -> &'static str {
    if now < not_before {
        "not_yet_valid"
    } else if now > not_after {
        "expired"
    } else if now > not_after.saturating_sub(EXPIRING) {
        "expiring"
    } else {
        "valid"
    }
}

/// Labels of one certificate for one host.
struct Row<'a> {
    namespace: &'a str,
    class: &'a str,
    host: String,
    secret: &'a str,
    /// Issuer and serial number as in ingress-nginx, where the issuer is always empty.
    identifier: String,
    issuer: Issuer,
    pair: &'a KeyPair,
}

fn rows<'a>(served: &'a Served, class: &'a str) -> impl Iterator<Item = Row<'a>> {
    let Served {
        certificate,
        hosts,
        default,
        ..
    } = served;
    let pair = &certificate.pair;
    let (namespace, secret) = name_labels(certificate.secret.as_ref());
    let issuer = Issuer::of(pair.leaf());
    let mut hosts: BTreeSet<_> = hosts
        .iter()
        .map(host_label)
        .chain(default.then(|| "_".to_owned()))
        .collect();
    // The certificate of a listener without routes.
    if hosts.is_empty() {
        hosts.insert(String::new());
    }
    hosts.into_iter().map(move |host| Row {
        namespace,
        class,
        host,
        secret,
        identifier: format!("-{}", pair.serial),
        issuer: issuer.clone(),
        pair,
    })
}

impl Row<'_> {
    fn labels(&self) -> [&str; 5] {
        [
            self.namespace,
            self.class,
            &self.host,
            self.secret,
            &self.identifier,
        ]
    }
}

/// Empty fields if the certificate has none.
#[derive(Clone, Default)]
struct Issuer {
    organization: String,
    common_name: String,
}

impl Issuer {
    fn of(leaf: &[u8]) -> Self {
        let Ok((_, leaf)) = X509Certificate::from_der(leaf) else {
            return Self::default();
        };
        let text = |value: Option<&x509_parser::x509::AttributeTypeAndValue<'_>>| {
            value
                .and_then(|value| value.as_str().ok())
                .unwrap_or_default()
                .to_owned()
        };
        let issuer = leaf.issuer();
        Self {
            organization: text(issuer.iter_organization().next()),
            common_name: text(issuer.iter_common_name().next()),
        }
    }
}

fn configuration(out: &mut Exposition, snapshot: &Snapshot, view: &View) {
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
    let successful = view.settings.error.is_none() && view.last_restart_error.is_none();
    out.family(&family::RELOAD_SUCCESSFUL)
        .add(&[], u8::from(successful));
    out.family(&family::RELOAD_TIME)
        .add(&[], view.settings.loaded.0);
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
    if snapshot.settings.has_nginx_metrics() {
        out.family(&family::RELOADS).add(&[], view.changes.restart);
        out.family(&family::RELOAD_ERRORS)
            .add(&[], view.changes.rejected);
    }
    out.family(&family::RESTART_PENDING)
        .add(&[], view.pending_restart.len());
    let mut family = out.family(&family::SOURCE_SYNCED);
    let sources: BTreeMap<_, _> = view
        .sources
        .iter()
        .map(|source| (&source.name, source))
        .collect();
    sources
        .iter()
        .for_each(|(name, source)| family.add(&[name], u8::from(source.synced)));
    let mut family = out.family(&family::SOURCE_STALE);
    sources
        .iter()
        .for_each(|(name, source)| family.add(&[name], u8::from(source.stale_since.is_some())));
    let mut family = out.family(&family::WATCH_UP);
    let is_up = |source: &SourceStatus| source.synced && source.last_error.is_none();
    sources
        .iter()
        .for_each(|(name, source)| family.add(&[name], u8::from(is_up(source))));

    let diagnostics = sum_by_key(
        view.diagnostics
            .iter()
            .map(|found| ((found.severity, found.reason), 1)),
    );
    let mut family = out.family(&family::DIAGNOSTICS);
    for ((severity, reason), count) in diagnostics {
        family.add(&[severity_name(severity), reason.as_str()], count);
    }

    let errors = view
        .diagnostics
        .iter()
        .filter(|found| found.severity == Severity::Error);
    let of_secrets = errors.filter_map(|found| {
        let secret = found
            .object
            .as_ref()
            .filter(|object| object.kind == Kind::Secret)?;
        Some([&*secret.namespace, &*secret.name, found.reason.as_str()])
    });
    let of_secrets: BTreeSet<_> = of_secrets.collect();
    let mut family = out.family(&family::CERTIFICATE_ERRORS);
    of_secrets.iter().for_each(|labels| family.add(labels, 1));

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

/// 6 bytes of a hash, because the floating-point values of Prometheus represent them exactly.
fn settings_hash(snapshot: &Snapshot) -> u64 {
    let settings = serde_json::to_vec(&*snapshot.settings).unwrap_or_default();
    let hash = digest::digest(&digest::SHA256, &settings);
    hash.as_ref()
        .iter()
        .take(6)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn orphans(out: &mut Exposition, snapshot: &Snapshot) {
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
    orphans
        .into_iter()
        .for_each(|(namespace, ingress, kind)| family.add(&[namespace, ingress, kind], 1));
}
