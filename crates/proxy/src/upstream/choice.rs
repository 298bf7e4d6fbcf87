//! Selects endpoints and tracks which ones are unreachable or fail.
//!
//! All workers share the health of endpoints (`snapshot::backends::endpoint_health`). For a healthy
//! endpoint, checking it costs a few relaxed loads.

pub mod abandonment;
pub mod outcome;
mod selection;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use portcullis_base::clock;
use portcullis_net::deadlines::{Deadlines, Tick};
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::backends::endpoint_ejection::AttemptRole;
use portcullis_snapshot::backends::endpoint_health::{ConnectPermit, EndpointHealth, Moment};
use portcullis_telemetry::route_stats::RouteStats;

use super::error::{FailureReason, UpstreamError};

/// If a client disconnects after waiting this long for a connection, the endpoint counts as
/// unreachable. The kernel retransmits the first SYN after one second.
const SYN_RETRANSMIT: Duration = Duration::from_secs(1);

/// The most endpoints that one request passes over because they are in doubt.
const MAX_PASSED: usize = 16;

/// A request's preference among endpoints, such as session affinity.
pub trait Preference {
    /// Returns the position of the endpoint to try next. Endpoints that were `tried` are used only
    /// if there are no others.
    fn choose(&self, cluster: &Cluster, tried: &dyn Fn(usize) -> bool) -> Option<usize>;

    /// Whether the request depends on state in its endpoint.
    fn is_sticky(&self) -> bool {
        true
    }

    /// Whether earlier requests have determined the endpoint. This is false for the first request
    /// of a session.
    fn is_pinned(&self, _: &Cluster) -> bool {
        self.is_sticky()
    }
}

/// The endpoint of one attempt. Its outcome is reported through this value.
pub struct EndpointChoice<'a> {
    pub endpoint: &'a Arc<Endpoint>,
    cluster: &'a Cluster,
    /// The position of the endpoint in the cluster.
    at: usize,
    trial: ConnectPermit,
    role: AttemptRole,
    /// Records the time to connect.
    pub stats: Option<&'a RouteStats>,
}

/// A connection attempt. Dropping it after [`SYN_RETRANSMIT`] or the connect timeout counts as a
/// failure.
pub struct Dial<'a> {
    choice: &'a EndpointChoice<'a>,
    deadlines: &'a Deadlines,
    started: Tick,
    /// Ticks are too coarse for metrics.
    precise_start: Instant,
    failure_after: Duration,
    concluded: bool,
    /// The endpoint has accepted the connection, and TLS is next.
    pub awaits_tls: Cell<bool>,
}

/// Endpoints that were tried for a request.
#[derive(Default)]
pub struct AttemptHistory {
    /// The position of the last endpoint in the cluster.
    last: Option<usize>,
    /// The positions of the endpoints that were tried before `last`.
    earlier: Vec<usize>,
    pub next: NextEndpoint,
    /// Attempts since the last HTTPRoute retry.
    pub tries: usize,
    /// Attempts that a server may have received.
    pub deliveries: u8,
    /// After its retries, the request can still wait for its backend, or go to a standby.
    pub has_later_chance: bool,
    /// Retries made under the HTTPRoute's `retry` field.
    pub rule_retries: u32,
    /// Attempts that ended with a graceful GOAWAY. They do not count as `tries`.
    pub handovers: u32,
    /// How many of the `handovers` were on a connection whose earlier requests the backend had
    /// accepted.
    pub too_late: u32,
    /// The last attempt failed after it had reached its server.
    pub has_connected: bool,
    /// The endpoint of the last attempt was unhealthy when it was selected.
    was_unhealthy: bool,
    is_relayed: bool,
}

/// Where the last attempt allows the next one to go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NextEndpoint {
    /// Only the connection was stale, so a session keeps its endpoint. Other requests treat this
    /// like `Any`.
    Same,
    /// Any endpoint, even one that was tried if no other is healthy.
    Any,
    /// Only an endpoint that was not tried.
    #[default]
    Other,
}

impl<'a> EndpointChoice<'a> {
    pub fn dial(&'a self, deadlines: &'a Deadlines, timeout: Duration) -> Dial<'a> {
        let failure_after = timeout.min(SYN_RETRANSMIT);
        Dial {
            choice: self,
            deadlines,
            started: deadlines.now(),
            precise_start: Instant::now(),
            failure_after,
            concluded: false,
            awaits_tls: Cell::new(false),
        }
    }

    pub fn health(&self) -> Option<&'a EndpointHealth> {
        self.shared_health().map(Arc::as_ref)
    }

    pub fn shared_health(&self) -> Option<&'a Arc<EndpointHealth>> {
        self.cluster.health(self.at)
    }

    /// Whether the endpoint was unhealthy when it was selected.
    pub fn was_unhealthy(&self) -> bool {
        self.trial != ConnectPermit::HEALTHY
    }

    /// Records that the endpoint has responded. That counts as a successful connect, because the
    /// connection may be older than the last failure.
    #[inline]
    pub fn reached(&self) {
        if self.was_unhealthy() {
            self.connected();
        }
    }

    fn connected(&self) {
        let Some(health) = self.health() else { return };
        health.connects.connected();
        if health.connected() {
            tracing::info!(backend = %self.cluster.key, endpoint = %self.endpoint, "endpoint is reachable again");
        }
    }

    /// Records a failed attempt to connect.
    pub fn failed(&self, reason: FailureReason) {
        let Some(health) = self.health() else { return };
        match reason {
            FailureReason::ConnectRefused => health.connects.refused(),
            _ => health.connects.unanswered(),
        }

        if health.connect_failed(self.trial, Moment::now(), clock::now()) {
            self.cluster.failures.add_one();
            crate::health_checks::recovery::wake();
            let backend = &self.cluster.key;
            let endpoint = self.endpoint;
            let cause = explain(reason);
            let effect = self.effect_of_failure();
            let reason = reason.name();
            tracing::warn!(%backend, %endpoint, reason, "endpoint is unreachable: {cause}; {effect}");
        }
    }

    fn effect_of_failure(&self) -> &'static str {
        let cluster = self.cluster;
        let is_healthy = |at| cluster.health(at).is_some_and(|health| health.is_healthy());
        if cluster.endpoints.len() == 1 {
            "the backend has no other endpoint"
        } else if cluster.twin(self.at).is_some_and(is_healthy) {
            "its address of the other family is tried instead"
        } else if (0..cluster.endpoints.len()).any(is_healthy) {
            "it gets no requests while others are healthy"
        } else {
            "no other endpoint is healthy"
        }
    }
}

/// Returns the likely cause of a failed connection, and what to check.
fn explain(reason: FailureReason) -> &'static str {
    match reason {
        FailureReason::ConnectRefused => {
            "nothing listens on this port (check the port number, and that the server runs)"
        }
        FailureReason::ConnectTimeout => {
            "its host does not respond (check the node, firewalls and network policies)"
        }
        FailureReason::NameNotFound => "its name does not resolve (check the name and DNS)",
        _ => "the connection failed (check that its host is up and has a route)",
    }
}

impl Dial<'_> {
    /// Records the result of the attempt.
    pub fn conclude<T>(mut self, outcome: Result<T, UpstreamError>) -> Result<T, UpstreamError> {
        self.concluded = true;
        match &outcome {
            Ok(_) => self.choice.connected(),
            Err(error) if error.is_unreachable() => self.choice.failed(error.reason),
            // Other errors affect only this request, such as a certificate that does not match its
            // host.
            Err(_) => {}
        }
        outcome
    }
}

impl Drop for Dial<'_> {
    fn drop(&mut self) {
        if let Some(stats) = self.choice.stats {
            stats.observe_connect(self.precise_start.elapsed());
        }
        if !self.concluded && self.deadlines.now().since(self.started) >= self.failure_after {
            self.choice.failed(FailureReason::ConnectTimeout);
            if self.awaits_tls.get()
                && let Some(health) = self.choice.health()
            {
                health.connects.tls_unanswered();
            }
        }
    }
}

impl AttemptHistory {
    /// Creates the history for a connection that is relayed as raw bytes. It has no HTTP outcome,
    /// so it never serves as an ejection sample or probe.
    pub fn relayed() -> Self {
        Self {
            is_relayed: true,
            ..Self::default()
        }
    }

    /// Translates the recorded positions to a newer version of the cluster.
    pub fn move_positions(&mut self, from: &Cluster, to: &Cluster) {
        let moved = |at: usize| to.position(from.endpoints.get(at)?);
        self.last = self.last.and_then(moved);
        self.earlier = self.earlier.iter().copied().filter_map(moved).collect();
    }

    /// Makes all endpoints candidates again, and refunds the attempt that led to the wait. A
    /// delivery is never refunded.
    pub fn resume_after_wait(&mut self) {
        self.last = None;
        self.earlier.clear();
        self.tries = self.tries.saturating_sub(1);
    }

    pub fn has_untried(&self, cluster: &Cluster) -> bool {
        self.untried(cluster).next().is_some()
    }

    /// Whether an endpoint that was not tried is healthy or due for a retry.
    pub fn has_usable_untried(&self, cluster: &Cluster) -> bool {
        let now = Moment::now();
        self.untried(cluster).any(|at| {
            cluster
                .health(at)
                .is_some_and(|health| health.is_usable(now))
        })
    }

    /// Refunds the last attempt, if an endpoint that was not tried is healthy and not in doubt.
    pub fn pass_on(&mut self, cluster: &Cluster) -> bool {
        let has_better = self
            .untried(cluster)
            .filter_map(|at| cluster.health(at))
            .any(|health| health.is_healthy() && !health.abandoned_requests.is_in_doubt());
        if !has_better || self.earlier.len() >= MAX_PASSED {
            return false;
        }
        self.tries -= 1;
        self.next = NextEndpoint::Other;
        true
    }

    fn untried(&self, cluster: &Cluster) -> impl Iterator<Item = usize> {
        (0..cluster.endpoints.len()).filter(move |at| {
            // The other address of a server only helps if the server was not reached.
            if self.has_connected {
                !self.contains_server(cluster, *at)
            } else {
                !self.contains(*at)
            }
        })
    }

    fn contains_server(&self, cluster: &Cluster, at: usize) -> bool {
        self.contains(at) || cluster.twin(at).is_some_and(|twin| self.contains(twin))
    }

    fn contains(&self, at: usize) -> bool {
        self.last == Some(at) || self.earlier.contains(&at)
    }
}
