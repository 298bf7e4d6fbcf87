//! `/api/v1/verdicts`: the state of each host, the worst first.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Severity;
use portcullis_base::names::HostPattern;
use portcullis_certs::lifetime::expires_soon;
use portcullis_certs::map::ServedCertificate;
use portcullis_snapshot::routing::gateways::SiteKey;
use serde::{Deserialize, Serialize};

use super::access::RouteAccess;
use super::certificates::served_to_hosts;
use super::charts::rounded;
use super::endpoint_counts::{EndpointCounter, EndpointCounts};
use super::ports::{self, PortJson};
use super::query::{ApiRejection, Query, SearchTerm};
use crate::monitor::MonitorResults;
use crate::monitor::checks::certificates::TlsState;
use crate::monitor::configuration::Configuration;
use crate::monitor::health_report::{HealthReport, HostVerdict};
use crate::monitor::history::TrafficHistory;
use crate::monitor::hosts::describe_backend;
use crate::monitor::problem::{ServingProblem, ServingState};
use crate::monitor::relays::RelayedPort;
use crate::monitor::series::{Minute, TrafficSeries};
use crate::rfc3339::Rfc3339Time;
use crate::{AdminState, to_json};

/// One row of the list of hosts: the worst problem, the traffic and the certificate's expiry.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VerdictJson {
    pub host: String,
    pub state: ServingState,
    pub tls: TlsState,
    pub symptom: String,
    pub cause: Option<String>,
    pub message: Option<String>,
    pub since: Option<Rfc3339Time>,
    /// The number of further hosts with the same cause, which get no row.
    pub more: usize,
    pub endpoints: EndpointCounts,
    pub rate: f64,
    pub error_rate: f64,
    /// The part of `error_rate` in which clients gave up on the backend.
    pub abandoned_rate: f64,
    pub latency_ms: Option<f64>,
    /// The attempts and the errors of each minute.
    pub minutes: Vec<[u64; 2]>,
    pub expires: Option<Rfc3339Time>,
    pub soon: bool,
    pub access: Option<String>,
    /// `None` stands for routes without access rules.
    pub access_variants: BTreeSet<Option<String>>,
    pub configuration_errors: usize,
}

impl VerdictJson {
    /// Summarizes a host by its worst problem and its traffic of the last minute.
    pub fn new(verdict: &HostVerdict, observed: &MonitorResults) -> Self {
        Self::in_list(verdict, observed, &mut EndpointCounter::default())
    }

    /// Like `new`, but reuses the endpoint counts of other rows in the list.
    fn in_list(
        verdict: &HostVerdict,
        MonitorResults { survey, history }: &MonitorResults,
        endpoints: &mut EndpointCounter,
    ) -> Self {
        // Problems are sorted worst first.
        let problem = verdict.problems.first();
        let series = history.of(&verdict.host.pattern);
        let minute = series.map(TrafficSeries::last_minute).unwrap_or_default();
        let pair = verdict
            .certificate
            .as_ref()
            .map(|certificate| &certificate.pair);
        let access_variants = RouteAccess::host_summaries(&verdict.host);
        let diagnostics = verdict.other_diagnostics(&survey.configuration);

        Self {
            host: verdict.host.pattern.to_string(),
            state: verdict.state(),
            tls: verdict.tls,
            symptom: problem
                .map_or(verdict.tls.symptom(), |problem| problem.symptom)
                .into(),
            cause: problem.map(|problem| problem.cause()),
            message: problem.map(|problem| problem.message.clone()),
            since: problem.map(|problem| Rfc3339Time(problem.since)),
            // The caller sets this when it groups hosts with the same cause.
            more: 0,
            endpoints: endpoints.count_host(&verdict.host, &survey.configuration),
            rate: rounded(history.per_second(minute.requests)),
            error_rate: rounded(minute.errors() as f64 / minute.attempts().max(1) as f64),
            abandoned_rate: rounded(minute.abandoned as f64 / minute.attempts().max(1) as f64),
            latency_ms: series.and_then(TrafficSeries::latency).map(rounded),
            minutes: series
                .into_iter()
                .flat_map(TrafficSeries::minutes)
                .map(|minute| [minute.attempts(), minute.errors()])
                .collect(),
            expires: pair.map(|pair| Rfc3339Time(pair.accepted_until)),
            soon: pair.is_some_and(|pair| expires_soon(pair, survey.at)),
            // Each variant summarizes the access rules of some of the host's routes, so several
            // mean that the routes differ.
            access: match access_variants.len() {
                0 | 1 => access_variants.first().cloned().flatten(),
                _ => Some("differs by route".into()),
            },
            access_variants,
            configuration_errors: diagnostics
                .filter(|diagnostic| diagnostic.severity == Severity::Error)
                .count(),
        }
    }
}

/// The number of hosts in each state.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostCounts {
    pub fails: usize,
    pub degraded: usize,
    pub works: usize,
}

impl HostCounts {
    pub fn of<'a>(verdicts: impl IntoIterator<Item = &'a HostVerdict>) -> Self {
        let mut counts = Self::default();
        for verdict in verdicts {
            match verdict.state() {
                ServingState::Fails => counts.fails += 1,
                ServingState::Degraded => counts.degraded += 1,
                ServingState::Works => counts.works += 1,
            }
        }
        counts
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VerdictsResponse {
    pub counts: HostCounts,
    pub rows: usize,
    /// The host that serves the name in `q`.
    pub named: Option<String>,
    pub hosts: Vec<VerdictJson>,
    pub services: Vec<PortJson>,
    pub more_services: usize,
}

/// Returns one page of the hosts that match the filters, and the relayed ports that match them.
pub fn verdicts(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    let flag = |name| {
        query
            .parse(name, "true or false")
            .map(Option::unwrap_or_default)
    };
    let search = query.search();
    let cause = query.get("cause");
    let only_broken = flag("broken")?;
    let groups = flag("group")?;
    let observed = state.monitor.observe(now);
    let configuration = &observed.survey.configuration;

    let mut found: Vec<_> = observed.survey.verdicts.iter().collect();
    let named = query
        .get("q")
        .and_then(|name| serving_host(&observed.survey, name));
    found.retain(|verdict| {
        named == Some(&verdict.host.pattern) || matches(verdict, &search, configuration)
    });
    let certified = certified_hosts(&observed.survey, query);
    if let Some(hosts) = &certified {
        found.retain(|verdict| hosts.contains(&verdict.host.pattern));
    }
    found.retain(|verdict| has_cause(&verdict.problems, cause));
    if only_broken {
        found.retain(|verdict| verdict.state() != ServingState::Works);
    }
    let counts = HostCounts::of(found.iter().copied());

    sort(
        &mut found,
        query.get("sort").unwrap_or("worst"),
        &observed.history,
    )?;
    // Each row is a host with the number of further hosts that it stands for.
    let rows = if groups {
        by_cause(found)
    } else {
        found.into_iter().map(|verdict| (verdict, 0)).collect()
    };
    let page = rows.iter().skip(query.offset()?).take(query.limit()?);
    let mut endpoints = EndpointCounter::default();
    let hosts = page.map(|&(verdict, more)| VerdictJson {
        more,
        ..VerdictJson::in_list(verdict, &observed, &mut endpoints)
    });

    let is_listed = |relay: &RelayedPort| {
        certified.is_none()
            && (!only_broken || relay.state() != ServingState::Works)
            && has_cause(&relay.problems, cause)
    };
    let (services, more_services) = ports::services(&observed.survey, query, is_listed)?;
    Ok(to_json(&VerdictsResponse {
        counts,
        rows: rows.len(),
        named: named.map(ToString::to_string),
        hosts: hosts.collect(),
        services,
        more_services,
    }))
}

/// Returns the host that is `name`, or else a wildcard host that serves it on some port.
fn serving_host<'a>(survey: &'a HealthReport, name: &str) -> Option<&'a HostPattern> {
    let name = HostPattern::parse(name).ok()?;
    if let Some(verdict) = survey.find(&name) {
        return Some(&verdict.host.pattern);
    }

    let snapshot = &survey.configuration.snapshot;
    let name = name.to_string();
    let sites = snapshot.gateways.0.keys().copied();
    sites
        .chain([SiteKey::Https, SiteKey::Http])
        .filter_map(|site| snapshot.host_pattern(site, Some(&name)))
        .find(|host| matches!(host, HostPattern::Wildcard(_)))
}

/// Returns the hosts of the certificate in the `secret` and `serial` parameters, if there are any.
fn certified_hosts(survey: &HealthReport, query: &Query) -> Option<BTreeSet<HostPattern>> {
    let wanted = query.get("secret")?;
    let serial = query.get("serial");
    let rows = served_to_hosts(survey).into_iter().filter(|row| {
        let ServedCertificate { secret, pair, .. } = &*row.certificate;
        secret
            .as_ref()
            .is_some_and(|secret| secret.to_string() == wanted)
            && serial.is_none_or(|serial| *pair.serial == *serial)
    });
    Some(rows.flat_map(|row| row.hosts).collect())
}

fn has_cause(problems: &[Arc<ServingProblem>], wanted: Option<&str>) -> bool {
    wanted.is_none_or(|cause| problems.iter().any(|problem| problem.cause() == cause))
}

/// Applies the `sort` parameter to verdicts that are already sorted by host.
fn sort(
    found: &mut [&HostVerdict],
    order: &str,
    history: &TrafficHistory,
) -> Result<(), ApiRejection> {
    let minute = |verdict: &HostVerdict| {
        history
            .of(&verdict.host.pattern)
            .map(TrafficSeries::last_minute)
            .unwrap_or_default()
    };

    // The rate is in parts per million, so that it can be an integer sort key.
    let error_rate = |minute: Minute| minute.errors() * 1_000_000 / minute.attempts().max(1);

    match order {
        "worst" => found.sort_by_key(|verdict| urgency(verdict)),
        "requests" => found.sort_by_cached_key(|verdict| Reverse(minute(verdict).requests)),
        "errors" => found.sort_by_cached_key(|verdict| Reverse(error_rate(minute(verdict)))),
        "host" => {}
        other => {
            return Err(ApiRejection::invalid(
                "sort",
                other,
                "worst, host, requests or errors",
            ));
        }
    }
    Ok(())
}
/// Returns a sort key that puts the worst first, and then the newest.
pub fn urgency(verdict: &HostVerdict) -> (ServingState, Reverse<Option<Timestamp>>) {
    (
        verdict.state(),
        Reverse(verdict.problems.first().map(|problem| problem.since)),
    )
}

/// Returns the first host for each cause, with the number of other hosts that share it.
fn by_cause(verdicts: Vec<&HostVerdict>) -> Vec<(&HostVerdict, usize)> {
    let mut rows = Vec::<(_, usize)>::new();
    let mut positions = HashMap::new();
    for verdict in verdicts {
        let cause = verdict.problems.first().map(|problem| problem.group());
        let position = cause.map(|cause| *positions.entry(cause).or_insert(rows.len()));
        match position.and_then(|position| rows.get_mut(position)) {
            Some((_, more)) => *more += 1,
            None => rows.push((verdict, 0)),
        }
    }
    rows
}

fn matches(verdict: &HostVerdict, search: &SearchTerm, configuration: &Configuration) -> bool {
    search.finds(&verdict.host.pattern)
        || verdict
            .problems
            .iter()
            .any(|problem| search.finds(&problem.message))
        || verdict
            .objects(configuration)
            .iter()
            .any(|object| search.finds(object))
        || verdict.host.backends().iter().any(|key| {
            let is_site = key.service.site().is_some();
            is_site && search.finds(describe_backend(key, &configuration.snapshot.clusters))
        })
}
