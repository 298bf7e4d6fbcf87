//! The hosts and ports that fail, as the series behind their alerts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::backends::endpoint_health::Moment;
use portcullis_telemetry::handshake_failures::FailedHost;

use super::history::History;
use super::problem::{Problem, State};
use super::relays::Transport;
use super::series::Series;
use super::survey::{HostVerdict, Survey};

/// One fault can break all hosts, and each series becomes an alert.
pub(super) const MAX_NAMED_HOSTS: usize = 200;

/// Everything in the state [`State::Fails`], with the reason of its first problem.
#[derive(Clone, Default)]
pub struct Outages {
    /// The number of hosts, which exceeds 1 only for [`FailedHost::Other`].
    pub hosts: BTreeMap<(FailedHost, Reason), usize>,
    pub ports: BTreeSet<(u16, Transport, Reason)>,
}

impl Outages {
    pub(super) fn of(survey: &Survey, history: &History, now: Moment) -> Self {
        let clusters = &survey.configuration.snapshot.clusters;
        let mut failing = Vec::new();
        for HostVerdict { host, problems, .. } in &survey.verdicts {
            let is_confirmed = || {
                let mut backends = host
                    .backends()
                    .into_iter()
                    .filter_map(|key| clusters.get(key));
                let minute = history
                    .of(&host.pattern)
                    .map(Series::last_minute)
                    .unwrap_or_default();
                minute.server_errors + minute.abandoned > 0
                    || backends.any(|cluster| still_fails(cluster, now))
            };
            if let Some(problem) = failure(problems, is_confirmed) {
                failing.push((&host.pattern, problem));
            }
        }
        // Hosts that have been broken for months must not hide a new outage.
        failing.sort_by_key(|(_, problem)| Reverse(problem.since));
        let failing = failing
            .into_iter()
            .map(|(host, problem)| (host, problem.reason))
            .chain(detached_hosts(survey));

        let mut hosts = BTreeMap::new();
        for (position, (host, reason)) in failing.enumerate() {
            let label = if position < MAX_NAMED_HOSTS {
                FailedHost::Configured(host.clone())
            } else {
                FailedHost::Other
            };
            *hosts.entry((label, reason)).or_default() += 1;
        }

        let ports = survey.relays.iter().filter_map(|relay| {
            let is_confirmed = || {
                let mut backends = relay
                    .backends
                    .iter()
                    .filter_map(|backend| backend.cluster.as_ref());
                backends.any(|cluster| still_fails(cluster, now))
            };
            let reason = failure(&relay.problems, is_confirmed)?.reason;
            Some((relay.port.number, relay.port.transport, reason))
        });
        Self {
            hosts,
            ports: ports.collect(),
        }
    }
}

/// An endpoint stays unhealthy until a client reaches it, so the alert of an idle host would never
/// end. That problem therefore counts only while it `is_confirmed`.
fn failure(problems: &[Arc<Problem>], is_confirmed: impl Fn() -> bool) -> Option<&Arc<Problem>> {
    problems.iter().find(|problem| {
        problem.state == State::Fails
            && (problem.reason != Reason::EndpointUnhealthy || is_confirmed())
    })
}

fn still_fails(cluster: &Cluster, now: Moment) -> bool {
    let cluster = cluster.live();
    (0..cluster.endpoints.len())
        .filter_map(|at| cluster.health(at))
        .any(|health| health.is_failure_confirmed(now))
}

/// Hosts without a verdict, because their only object has no class or parent that serves it.
fn detached_hosts(survey: &Survey) -> BTreeMap<&HostPattern, Reason> {
    let mut hosts = BTreeMap::new();
    let all = survey.configuration.diagnostics.iter();
    for found in all.take_while(|found| found.severity > Severity::Info) {
        let is_attachment =
            found.field == "spec.ingressClassName" || found.field.starts_with("spec.parentRefs");
        if !is_attachment || found.effect != Effect::Ignored {
            continue;
        }
        for host in found
            .hosts
            .iter()
            .filter(|host| survey.find(host).is_none())
        {
            hosts.entry(host).or_insert(found.reason);
        }
    }
    hosts
}
