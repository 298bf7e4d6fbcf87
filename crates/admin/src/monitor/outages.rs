//! The hosts and ports that fail, as the series behind their alerts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::diagnostics::Reason;
use portcullis_telemetry::handshake_failures::FailedHost;

use super::problem::{Problem, State};
use super::relays::Transport;
use super::survey::Survey;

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
    pub(super) fn of(survey: &Survey) -> Self {
        let mut failing: Vec<_> = survey
            .verdicts
            .iter()
            .filter_map(|verdict| Some((&verdict.host.pattern, failure(&verdict.problems)?)))
            .collect();
        // Hosts that have been broken for months must not hide a new outage.
        failing.sort_by_key(|(_, problem)| Reverse(problem.since));

        let mut hosts = BTreeMap::new();
        for (position, (host, problem)) in failing.into_iter().enumerate() {
            let label = if position < MAX_NAMED_HOSTS {
                FailedHost::Configured(host.clone())
            } else {
                FailedHost::Other
            };
            *hosts.entry((label, problem.reason)).or_default() += 1;
        }

        let ports = survey.relays.iter().filter_map(|relay| {
            let reason = failure(&relay.problems)?.reason;
            Some((relay.port.number, relay.port.transport, reason))
        });
        Self {
            hosts,
            ports: ports.collect(),
        }
    }
}

fn failure(problems: &[Arc<Problem>]) -> Option<&Arc<Problem>> {
    problems
        .iter()
        .find(|problem| problem.state == State::Fails)
}
