//! The retry policy: whether a request is sent again after an attempt, and when.

use std::fmt;
use std::time::Duration;

use http::{Method, StatusCode};
use portcullis_settings::Settings;
use portcullis_settings::choices::NextUpstream;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::backends::retries::{AttemptRules, RetryRules};

use super::choice::{AttemptHistory, NextEndpoint};
use super::error::{FailureReason, RequestPhase, RetrySafety, UpstreamError};
use crate::exchange::attempts::AttemptNotes;

/// Upper bound for `proxy-next-upstream-tries`.
pub const MAX_TRIES: usize = 16;
/// The most retries after graceful GOAWAYs. A burst needs several if each connection accepts only a
/// few requests.
const MAX_HANDOVERS: u32 = 32;

/// The retry policy of a request: the `proxy-next-upstream*` options, and the rule of an HTTPRoute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryLimits<'a> {
    /// The maximum number of attempts, not counting the retries from `rule`. 0 means one per
    /// endpoint.
    pub tries: u32,
    /// Also retries methods that are not idempotent.
    pub non_idempotent: bool,
    /// Connection errors are not retried.
    pub ends_with_errors: bool,
    /// A timeout after connecting is retried.
    pub repeats_timeouts: bool,
    /// `tries` apply only to requests that no backend has processed.
    pub only_unprocessed: bool,
    /// Statuses that are retried: a bit for each of [`STATUSES`].
    pub statuses: u8,
    /// None of the `tries` starts after this time. Zero means no limit.
    pub timeout: Duration,
    /// The HTTPRoute's `retry` and `timeouts`. Each of its retries gets its own `tries`.
    pub rule: Option<&'a AttemptRules>,
}

/// The result of an attempt that may lead to another one.
#[derive(Clone, Copy, Debug)]
pub enum AttemptFailure<'a> {
    /// A status that the policy [lists](RetryLimits::lists).
    Status(StatusCode),
    Error(&'a UpstreamError),
}

impl AttemptFailure<'_> {
    /// Notes the failure for the access log. A graceful handover to a new connection is none.
    #[cold]
    pub fn add_to(self, notes: &AttemptNotes, endpoint: &Endpoint) {
        if !matches!(self, Self::Error(error) if error.retry == RetrySafety::Safe) {
            notes.deliveries.update(|count| count.saturating_add(1));
        }
        match self {
            Self::Status(status) => notes.add_failure(endpoint, status, ""),
            Self::Error(error) if error.is_handover() => {}
            Self::Error(error) => notes.add_failure(endpoint, error.status(), error.name()),
        }
    }

    /// Returns where the next attempt may go.
    fn next_endpoint(self) -> NextEndpoint {
        match self {
            Self::Status(_) => NextEndpoint::Other,
            Self::Error(error) if error.is_stale => NextEndpoint::Same,
            Self::Error(error) if is_timeout(error) => NextEndpoint::Other,
            Self::Error(error) => match error.reason.phase() {
                RequestPhase::Connect | RequestPhase::Tls => NextEndpoint::Other,
                RequestPhase::Send | RequestPhase::Response => NextEndpoint::Any,
            },
        }
    }
}

impl fmt::Display for AttemptFailure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => status.fmt(f),
            Self::Error(error) => error.fmt(f),
        }
    }
}

/// Statuses that can lead to another attempt.
const STATUSES: [(NextUpstream, u16); 7] = [
    (NextUpstream::Forbidden, 403),
    (NextUpstream::NotFound, 404),
    (NextUpstream::TooManyRequests, 429),
    (NextUpstream::InternalError, 500),
    (NextUpstream::BadGateway, 502),
    (NextUpstream::Unavailable, 503),
    (NextUpstream::GatewayTimeout, 504),
];

impl<'a> RetryLimits<'a> {
    pub fn new(settings: &Settings) -> Self {
        let retries = Self {
            tries: settings.proxy_next_upstream_tries,
            non_idempotent: settings.retry_non_idempotent,
            timeout: settings.proxy_next_upstream_timeout,
            ..Self::default()
        };
        retries.with_causes(&settings.proxy_next_upstream)
    }

    /// Applies the overrides of a route.
    #[must_use]
    pub fn with(self, rules: &'a RetryRules) -> Self {
        let tries = rules.tries.unwrap_or(self.tries);
        let rule = rules.attempts.as_deref();
        let retries = Self {
            tries,
            timeout: rules.timeout.unwrap_or(self.timeout),
            rule,
            ..self
        };
        if rule.is_some_and(|rule| rule.retries > 0) {
            // The HTTPRoute rule retries the other cases. Applying both limits would multiply them.
            return retries.for_unprocessed();
        }
        rules
            .causes
            .as_ref()
            .map_or(retries, |causes| retries.with_causes(causes))
    }

    /// Limits `tries` to requests that no backend has processed.
    #[must_use]
    pub fn for_unprocessed(self) -> Self {
        Self {
            only_unprocessed: true,
            statuses: 0,
            ..self
        }
    }

    /// Applies the causes that `proxy-next-upstream` lists.
    fn with_causes(self, causes: &[NextUpstream]) -> Self {
        let has = |cause| causes.contains(&cause);
        let bits = STATUSES
            .iter()
            .enumerate()
            .filter(|(_, (cause, _))| has(*cause))
            .map(|(at, _)| 1 << at);
        Self {
            tries: if has(NextUpstream::Off) {
                1
            } else {
                self.tries
            },
            non_idempotent: self.non_idempotent || has(NextUpstream::NonIdempotent),
            ends_with_errors: !has(NextUpstream::Error) && !has(NextUpstream::Timeout),
            repeats_timeouts: has(NextUpstream::Timeout),
            statuses: bits.sum(),
            ..self
        }
    }

    /// Whether a response with this status is a failure.
    #[inline]
    pub fn lists(&self, status: StatusCode) -> bool {
        let at = || {
            STATUSES
                .iter()
                .position(|(_, known)| *known == status.as_u16())
        };
        match self.rule {
            Some(rule) if rule.retries > 0 => rule.statuses.contains(&status),
            _ => self.statuses != 0 && at().is_some_and(|at| self.statuses & 1 << at != 0),
        }
    }

    /// Returns the delay before the next attempt, or `None` if `failure` is final. `elapsed` is the
    /// time since the first attempt started.
    #[cold]
    pub fn plan(
        &self,
        failure: AttemptFailure<'_>,
        method: &Method,
        cluster: &Cluster,
        tried: &mut AttemptHistory,
        elapsed: Duration,
    ) -> Option<Duration> {
        // If the server was not reached, its address in the other IP family still counts as
        // untried.
        tried.has_connected = !matches!(failure, AttemptFailure::Error(error) if error.reason.phase() == RequestPhase::Connect);

        // The backend has not processed a request that its graceful GOAWAY excludes (RFC 9113,
        // section 8.7). Such a handover is no failure, so it uses up none of the tries. Its own
        // limit stops a backend that always answers this way.
        if let AttemptFailure::Error(error) = failure
            && error.is_handover()
            && tried.handovers < MAX_HANDOVERS
        {
            // A GOAWAY that accepted earlier requests shows a limit per connection, so later
            // attempts use connections with fewer earlier streams.
            tried.too_late += u32::from(error.came_too_late());
            tried.tries = tried.tries.saturating_sub(1);
            tried.handovers += 1;
            tried.next = NextEndpoint::Same;
            return Some(Duration::ZERO);
        }

        // Retries under `proxy-next-upstream` have no delay.
        let next = failure.next_endpoint();
        let has_endpoint = match failure {
            // The response is more useful than an error from an endpoint that is known to be
            // unreachable.
            AttemptFailure::Status(_) => tried.has_usable_untried(cluster),
            // A failure to connect requires another endpoint. After a later error, the same one may
            // be tried again.
            AttemptFailure::Error(_) => next != NextEndpoint::Other || tried.has_untried(cluster),
        };

        let deliveries_left = self.deliveries_left(cluster, tried);
        if deliveries_left == 0 {
            return None;
        }

        // Another attempt at a server that has just dropped the request would waste its last
        // delivery, which is more likely to succeed after a wait, or at a standby.
        let saves_delivery = tried.has_later_chance
            && deliveries_left == 1
            && matches!(failure, AttemptFailure::Error(error) if error.has_dropped_request())
            && !tried.has_usable_untried(cluster);

        // A timeout of zero means no limit. `covers` checks that repeating is safe: the backend has
        // not processed the request, or its method may be repeated.
        let is_in_time = self.timeout.is_zero() || elapsed < self.timeout;
        if self.covers(failure, method)
            && tried.tries < self.limit(cluster)
            && has_endpoint
            && is_in_time
            && !saves_delivery
        {
            tried.next = next;
            return Some(Duration::ZERO);
        }

        // The ordinary tries do not allow another attempt, so only an HTTPRoute retry rule can. Its
        // retries follow a backoff, and each gets new tries.
        let rule = self.rule?;
        if tried.rule_retries >= rule.retries || !rule_covers(failure, method) {
            return None;
        }
        tried.tries = 0;
        tried.rule_retries += 1;
        // After the backoff, the same endpoint may succeed.
        tried.next = if next == NextEndpoint::Other {
            NextEndpoint::Any
        } else {
            next
        };
        // Jitter keeps requests that failed together from being retried together.
        Some(rule.backoff.mul_f32(1.0 + fastrand::f32() / 2.0))
    }

    /// Prepares the last attempt's error for `wait-for-backend` and the standby. An idempotent
    /// request that got no response may use the deliveries that it has left.
    #[cold]
    pub fn conclude(
        &self,
        error: UpstreamError,
        method: &Method,
        cluster: &Cluster,
        tried: &AttemptHistory,
    ) -> UpstreamError {
        let is_covered = self.rule.is_some_and(|rule| rule.retries > 0)
            || self.covers(AttemptFailure::Error(&error), method);
        if error.retry == RetrySafety::IfIdempotent
            && method.is_idempotent()
            && is_covered
            && self.deliveries_left(cluster, tried) > 0
        {
            return error.retry(RetrySafety::Allowed);
        }
        error
    }

    /// Returns how many more times a server may receive the request.
    fn deliveries_left(&self, cluster: &Cluster, tried: &AttemptHistory) -> usize {
        let allowed = match self.rule {
            Some(rule) if rule.retries > 0 => (rule.retries as usize).saturating_add(1),
            _ => self.limit(cluster),
        };
        allowed.saturating_sub(tried.deliveries.into())
    }

    /// Returns the maximum number of attempts. With `tries` of 0, even a single endpoint gets a
    /// second attempt, because the first connection can be stale.
    pub fn limit(&self, cluster: &Cluster) -> usize {
        match self.tries {
            0 => cluster.endpoints.len().clamp(2, MAX_TRIES),
            tries => usize::try_from(tries).map_or(MAX_TRIES, |tries| tries.min(MAX_TRIES)),
        }
    }

    /// Whether `tries` apply to the failure.
    fn covers(&self, failure: AttemptFailure<'_>, method: &Method) -> bool {
        let may_repeat = !self.only_unprocessed && (self.non_idempotent || method.is_idempotent());
        match failure {
            AttemptFailure::Status(_) => may_repeat,
            AttemptFailure::Error(_) if self.ends_with_errors => false,
            AttemptFailure::Error(error) if is_timeout(error) && !self.repeats_timeouts => false,
            AttemptFailure::Error(error) => match error.retry {
                RetrySafety::Safe | RetrySafety::Allowed => true,
                RetrySafety::IfIdempotent => may_repeat,
                RetrySafety::Never => false,
            },
        }
    }
}

/// Whether the server has accepted the connection, and then stalled.
fn is_timeout(error: &UpstreamError) -> bool {
    matches!(
        error.reason,
        FailureReason::SendTimeout | FailureReason::ReadTimeout
    )
}

/// Whether an HTTPRoute rule retries the failure. A listed status is retried for all methods. An
/// error is not, because the backend may have processed the request.
fn rule_covers(failure: AttemptFailure<'_>, method: &Method) -> bool {
    match failure {
        AttemptFailure::Status(_) => true,
        AttemptFailure::Error(error) => {
            error.status().is_server_error()
                && (error.retry == RetrySafety::Safe || method.is_idempotent())
        }
    }
}
