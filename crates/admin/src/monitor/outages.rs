//! The failing hosts and ports, as the metric series behind their alerts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::backends::endpoint_health::Moment;
use portcullis_telemetry::handshake_failures::FailedHost;

use super::health_report::{HealthReport, HostVerdict};
use super::history::TrafficHistory;
use super::problem::{ServingProblem, ServingState};
use super::relays::PortTransport;
use super::series::TrafficSeries;

/// The maximum number of hosts with their own series. One fault can break all hosts, and each
/// series becomes an alert.
pub(super) const MAX_NAMED_HOSTS: usize = 200;

/// Every host and port in the state [`ServingState::Fails`], with the reason of its first problem.
#[derive(Clone, Default)]
pub struct Outages {
    /// The number of hosts, which exceeds 1 only for [`FailedHost::Other`].
    pub hosts: BTreeMap<(FailedHost, Reason), usize>,
    pub ports: BTreeSet<(u16, PortTransport, Reason)>,
}

impl Outages {
    /// Collects the failing hosts and ports, including the ones that an error keeps out of the
    /// snapshot.
    pub(super) fn of(survey: &HealthReport, history: &TrafficHistory, now: Moment) -> Self {
        let clusters = &survey.configuration.snapshot.clusters;
        let mut failing = Vec::new();
        for HostVerdict { host, problems, .. } in &survey.verdicts {
            // An unhealthy endpoint only counts while recent traffic or checks confirm it, or an
            // idle host's alert would never end.
            let is_confirmed = || {
                let mut backends = host
                    .backends()
                    .into_iter()
                    .filter_map(|key| clusters.get(key));
                let minute = history
                    .of(&host.pattern)
                    .map(TrafficSeries::last_minute)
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

        let mut hosts = BTreeMap::new();
        for (position, (host, problem)) in failing.into_iter().enumerate() {
            // Each host is a metric label, so the hosts beyond the limit share one.
            let label = if position < MAX_NAMED_HOSTS {
                FailedHost::Configured(host.clone())
            } else {
                FailedHost::Other
            };
            *hosts.entry((label, problem.reason)).or_default() += 1;
        }

        let detached_routes = detached_routes(survey);
        let ports = survey.relays.iter().filter_map(|relay| {
            let is_confirmed = || {
                let mut backends = relay
                    .backends
                    .iter()
                    .filter_map(|backend| backend.cluster.as_ref());
                backends.any(|cluster| still_fails(cluster, now))
            };
            let reason = match failure(&relay.problems, is_confirmed) {
                Some(problem) => problem.reason,
                // A listener without a route has no owner. It is merely unused, and only fails if a
                // route for its transport could not attach.
                None if relay.owner.is_none() => *detached_routes.get(&relay.port.transport)?,
                None => return None,
            };
            Some((relay.port.number, relay.port.transport, reason))
        });
        Self {
            hosts,
            ports: ports.chain(unopened_ports(survey)).collect(),
        }
    }
}

/// Returns the first problem that counts as a failure. An endpoint stays unhealthy until a client
/// reaches it, so an idle host's alert would never end. That problem therefore counts only while it
/// `is_confirmed`.
fn failure(
    problems: &[Arc<ServingProblem>],
    is_confirmed: impl Fn() -> bool,
) -> Option<&Arc<ServingProblem>> {
    problems.iter().find(|problem| {
        problem.state == ServingState::Fails
            && (problem.reason != Reason::EndpointUnhealthy || is_confirmed())
    })
}

fn still_fails(cluster: &Cluster, now: Moment) -> bool {
    let cluster = cluster.live();
    (0..cluster.endpoints.len())
        .filter_map(|at| cluster.health(at))
        .any(|health| health.is_failure_confirmed(now) || health.relayed.drops_all(now))
}

/// Returns the ports that have no verdict, because an error keeps their listener out of the
/// snapshot.
fn unopened_ports(survey: &HealthReport) -> impl Iterator<Item = (u16, PortTransport, Reason)> {
    let all = survey.configuration.diagnostics.iter();
    let errors = all.take_while(|found| found.severity == Severity::Error);
    errors
        .filter_map(|found| {
            let listener = survey.configuration.inventory.listener_of(found)?;
            let transport = [PortTransport::Tcp, PortTransport::Udp]
                .into_iter()
                .find(|transport| transport.name() == listener.protocol)?;
            let mut open = survey.relays.iter().map(|relay| relay.port);
            let is_open =
                open.any(|port| port.number == listener.port && port.transport == transport);
            (!is_open).then_some((listener.port, transport, found.reason))
        })
        .take(MAX_NAMED_HOSTS)
}

/// Returns why routes have failed to attach, by transport. A listener without a route is merely
/// unused unless that has happened, and a misspelled reference does not say which listener it
/// meant.
fn detached_routes(survey: &HealthReport) -> BTreeMap<PortTransport, Reason> {
    let mut routes = BTreeMap::new();
    for found in survey.configuration.detachments() {
        let transport = match found.object.as_ref().map(|object| object.kind) {
            Some(Kind::TcpRoute) => PortTransport::Tcp,
            Some(Kind::UdpRoute) => PortTransport::Udp,
            _ => continue,
        };
        routes.entry(transport).or_insert(found.reason);
    }
    routes
}
