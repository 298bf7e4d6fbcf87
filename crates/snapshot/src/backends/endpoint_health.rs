//! Health of endpoints, shared by all workers and health checks.
//!
//! After a failed connection, an endpoint is skipped for [`FIRST_PAUSE`], then twice as long each
//! time, up to [`MAX_PAUSE`]. After each pause, a single request tries it, unless probes show that
//! it would fail. After a failed health check, it is skipped until a check succeeds. An endpoint
//! that is [ejected](super::endpoint_ejection) is unhealthy too. If all endpoints are unhealthy,
//! none is skipped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use http::StatusCode;
use http::uri::PathAndQuery;
use portcullis_base::backoff::Backoff;
use portcullis_base::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::abandoned_requests::AbandonedRequests;
use super::connect_history::ConnectHistory;
use super::endpoint_ejection::{Ejection, SavedEjection};
use super::endpoint_load::EndpointLoad;
pub use super::moment::Moment;
use super::relay_outcomes::RelayOutcomes;
use super::slow_start::SlowStart;

pub const FIRST_PAUSE: Duration = Duration::from_secs(10);
pub const MAX_PAUSE: Duration = Duration::from_secs(80);
/// How long after the end of its pause a connection failure still counts as confirmed.
const CONFIRMED_FOR: Duration = Duration::from_secs(180);

/// Everything that the workers have learned about one endpoint. It is lock-free.
#[derive(Debug, Default)]
pub struct EndpointHealth {
    /// A packed [`HealthState`]. It is 0 while connections and health checks succeed.
    state: AtomicU64,
    /// When the endpoint became unhealthy, in seconds since the Unix epoch.
    since: AtomicI64,
    /// When a connection or request last failed, in the same unit.
    last_failed: AtomicI64,
    /// The last health check that has failed.
    pub failed_check: ArcSwapOption<FailedCheck>,
    pub ejection: Ejection,
    pub start: SlowStart,
    pub abandoned_requests: AbandonedRequests,
    pub connects: ConnectHistory,
    pub relayed: RelayOutcomes,
    pub load: Arc<EndpointLoad>,
    /// The last request with `Expect` had to send its body without `100 Continue`, and none arrived
    /// later.
    pub ignores_expect: AtomicBool,
    /// Why a folder cannot be served, worded to follow its path.
    pub folder_fault: ArcSwapOption<String>,
    /// A new connection has closed without a response, and none has stayed open since.
    pub drops_connections: AtomicBool,
}

/// Active health checks of a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    pub path: PathAndQuery,
    pub interval: Duration,
    /// The Service's port expects TLS. This counts only if no route decides it.
    pub tls: bool,
}

impl HealthCheck {
    pub fn of_folder() -> Self {
        Self {
            path: PathAndQuery::from_static("/"),
            interval: Duration::from_secs(2),
            tls: false,
        }
    }
}

/// What a health check that has failed was sent with, and its response.
#[derive(Debug)]
pub struct FailedCheck {
    pub host: String,
    pub tls: bool,
    pub status: Option<StatusCode>,
}

/// Why and since when an endpoint is unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndpointFailure {
    pub kind: FailureKind,
    pub since: Timestamp,
}

/// The cause of an endpoint's unhealthy state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    Connect,
    Check,
    Ejected,
}

impl FailureKind {
    /// Returns the value used in JSON fields and metric labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Check => "health_check",
            Self::Ejected => "ejected",
        }
    }
}

/// An unhealthy state, exported for the next generation. That may be another version, so never
/// change the meaning of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedHealth {
    check_failed: bool,
    /// Consecutive failed connections.
    failures: u8,
    /// Milliseconds until the next attempt.
    pause: u64,
    since: Timestamp,
    #[serde(default)]
    last_failed: Option<Timestamp>,
    /// The bits of the [`ConnectHistory`].
    #[serde(default)]
    connects: u8,
    /// Clients have given up on it. Like the next flag, this is reported, but affects no request.
    #[serde(default)]
    hangs: bool,
    #[serde(default)]
    drops_relayed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ejection: Option<SavedEjection>,
}

/// Permission to connect to an endpoint. A failure counts only if the health state is still the one
/// in which the permission was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectPermit(Option<u64>);

impl ConnectPermit {
    pub const HEALTHY: Self = Self(Some(HealthState::HEALTHY));
    /// The endpoint is tried during its pause because all endpoints are unhealthy. A failure
    /// does not extend the pause.
    pub const WITHOUT_CHOICE: Self = Self(None);
}

/// An unhealthy state, packed into 64 bits: a flag, 7 bits for `failures` and 56 for `retry_at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HealthState {
    check_failed: bool,
    /// Consecutive failed connections, at most [`HealthState::MAX_FAILURES`].
    failures: u8,
    retry_at: Moment,
}

impl HealthState {
    const HEALTHY: u64 = 0;
    const CHECK: u64 = 1 << 63;
    const TIME_BITS: u32 = 56;
    const MAX_FAILURES: u8 = 16;

    fn unpack(bits: u64) -> Self {
        let failures = ((bits & !Self::CHECK) >> Self::TIME_BITS) as u8;
        let retry_at = Moment(bits & ((1 << Self::TIME_BITS) - 1));
        Self {
            check_failed: bits & Self::CHECK != 0,
            failures,
            retry_at,
        }
    }

    /// Never returns [`HEALTHY`](Self::HEALTHY) for an unhealthy state.
    fn pack(self) -> u64 {
        let time = self.retry_at.0.min((1 << Self::TIME_BITS) - 1);
        let check = if self.check_failed { Self::CHECK } else { 0 };
        match self.failures {
            0 => check,
            failures => check | u64::from(failures) << Self::TIME_BITS | time,
        }
    }

    fn is_due(self, now: Moment) -> bool {
        !self.check_failed && self.retry_at <= now
    }
}

fn pause(failures: u8) -> Duration {
    Backoff::new(FIRST_PAUSE, MAX_PAUSE).delay(failures.saturating_sub(1).into())
}

impl EndpointHealth {
    pub(crate) fn starting_slowly() -> Self {
        Self {
            start: SlowStart::pending(),
            ..Self::default()
        }
    }

    /// Returns whether connections and health checks succeed. A reachable endpoint can still be
    /// ejected.
    pub fn is_reachable(&self) -> bool {
        self.state.load(Ordering::Relaxed) == HealthState::HEALTHY
    }

    pub fn is_healthy(&self) -> bool {
        self.is_reachable() && !self.ejection.is_ejected()
    }

    /// Returns whether the endpoint is healthy, not a suspect and not in slow start, so that it
    /// takes every request it is selected for.
    #[inline]
    pub fn is_ordinary(&self) -> bool {
        self.state.load(Ordering::Relaxed) == HealthState::HEALTHY
            && self.ejection.is_trusted()
            && self.start.has_ended()
    }

    /// Returns whether the endpoint is healthy or due for a retry.
    pub fn is_usable(&self, now: Moment) -> bool {
        HealthState::unpack(self.state.load(Ordering::Relaxed)).is_due(now)
            && self.ejection.is_usable(now)
    }

    /// Returns permission to connect. An unreachable endpoint grants it once after each pause, so
    /// the caller must then use the endpoint.
    pub fn claim(&self, now: Moment) -> Option<ConnectPermit> {
        let bits = self.state.load(Ordering::Relaxed);
        if bits == HealthState::HEALTHY {
            return Some(ConnectPermit::HEALTHY);
        }

        let state = HealthState::unpack(bits);
        if !state.is_due(now) {
            return None;
        }

        // Other requests skip the endpoint until the outcome is known, or for this long if none is
        // reported.
        let claimed = HealthState {
            retry_at: now.after(FIRST_PAUSE),
            ..state
        }
        .pack();
        self.replace(bits, claimed)
            .then_some(ConnectPermit(Some(claimed)))
    }

    /// Records a successful connection or response. Returns whether the endpoint was unhealthy.
    pub fn connected(&self) -> bool {
        let bits = self.state.load(Ordering::Relaxed);
        // A successful connection does not clear a failed health check.
        let failed_to_connect =
            bits != HealthState::HEALTHY && !HealthState::unpack(bits).check_failed;
        let has_recovered = failed_to_connect && self.replace(bits, HealthState::HEALTHY);
        if has_recovered {
            self.start.restart();
        }
        has_recovered
    }

    /// Records a failed connection. Of several concurrent failures, only the first counts. Returns
    /// whether the endpoint was healthy.
    pub fn connect_failed(&self, trial: ConnectPermit, now: Moment, at: Timestamp) -> bool {
        self.set_last_failed(at);
        let ConnectPermit(Some(before)) = trial else {
            return false;
        };

        let state = HealthState::unpack(before);
        let failures = (state.failures + 1).min(HealthState::MAX_FAILURES);
        let after = HealthState {
            failures,
            retry_at: now.after(pause(failures)),
            ..state
        }
        .pack();

        let is_new = self.replace(before, after) && before == HealthState::HEALTHY;
        if is_new {
            self.since.store(at.unix(), Ordering::Relaxed);
        }
        is_new
    }

    /// Postpones the next trial request, because a probe has shown that it would fail.
    pub fn postpone_trial(&self, now: Moment) {
        let bits = self.state.load(Ordering::Relaxed);
        let mut state = HealthState::unpack(bits);
        state.retry_at = state.retry_at.max(now.after(FIRST_PAUSE));
        self.replace(bits, state.pack());
    }

    /// Records a failed health check. Returns whether the endpoint was healthy.
    pub fn check_failed(&self, at: Timestamp) -> bool {
        let bits = self.state.fetch_or(HealthState::CHECK, Ordering::Relaxed);
        if bits == HealthState::HEALTHY {
            self.since.store(at.unix(), Ordering::Relaxed);
        }
        bits == HealthState::HEALTHY
    }

    /// Records a passed health check, and is also called when health checks are disabled. Returns
    /// whether the endpoint was unhealthy.
    pub fn check_passed(&self) -> bool {
        let has_recovered = !self.is_healthy()
            && self.state.swap(HealthState::HEALTHY, Ordering::Relaxed) != HealthState::HEALTHY;
        if has_recovered {
            self.start.restart();
        }
        has_recovered
    }

    /// Returns whether the failure is known to persist. Without health checks, only failures that
    /// clients or probes have met recently count.
    pub fn is_failure_confirmed(&self, now: Moment) -> bool {
        let state = HealthState::unpack(self.state.load(Ordering::Relaxed));
        state.check_failed || state.failures > 0 && now <= state.retry_at.after(CONFIRMED_FOR)
    }

    pub fn set_last_failed(&self, at: Timestamp) {
        self.last_failed.store(at.unix(), Ordering::Relaxed);
    }

    pub fn last_failed(&self) -> Timestamp {
        Timestamp::from_unix(self.last_failed.load(Ordering::Relaxed))
    }

    pub fn failure(&self) -> Option<EndpointFailure> {
        let bits = self.state.load(Ordering::Relaxed);
        if bits == HealthState::HEALTHY {
            return Some(EndpointFailure {
                kind: FailureKind::Ejected,
                since: self.ejection.since()?,
            });
        }

        let kind = if bits & HealthState::CHECK == 0 {
            FailureKind::Connect
        } else {
            FailureKind::Check
        };
        Some(EndpointFailure {
            kind,
            since: Timestamp::from_unix(self.since.load(Ordering::Relaxed)),
        })
    }

    /// Exports the state for the next generation, or returns `None` if the endpoint works.
    pub fn save_state(&self, now: Moment) -> Option<SavedHealth> {
        let bits = self.state.load(Ordering::Relaxed);
        let HealthState {
            check_failed,
            failures,
            retry_at,
        } = HealthState::unpack(bits);
        let pause = retry_at.0.saturating_sub(now.0);
        let since = Timestamp::from_unix(self.since.load(Ordering::Relaxed));
        let ejection = self.ejection.save_state(now);
        let hangs = self.abandoned_requests.is_suspicious();
        let drops_relayed = self.relayed.drops_all(now);
        (!self.is_healthy() || hangs || drops_relayed).then_some(SavedHealth {
            check_failed,
            failures,
            pause,
            since,
            last_failed: Some(self.last_failed()),
            connects: self.connects.save_state(),
            hangs,
            drops_relayed,
            ejection,
        })
    }

    /// Restores the state that the previous generation exported `age` ago, except an ejection. A
    /// failed health check is dropped unless `is_checked`, because no later check could clear it.
    pub fn restore_state(&self, known: SavedHealth, age: Duration, is_checked: bool, now: Moment) {
        let pause = Duration::from_millis(known.pause)
            .min(MAX_PAUSE)
            .saturating_sub(age);
        let state = HealthState {
            check_failed: known.check_failed && is_checked,
            failures: known.failures.min(HealthState::MAX_FAILURES),
            retry_at: now.after(pause),
        };
        self.since.store(known.since.unix(), Ordering::Relaxed);
        self.set_last_failed(known.last_failed.unwrap_or(known.since));
        self.connects.restore_state(known.connects);
        self.state.store(state.pack(), Ordering::Relaxed);
        // The failures may be those of a port forwarder.
        self.drops_connections
            .store(known.failures > 0, Ordering::Relaxed);
        if known.hangs {
            self.abandoned_requests.restore_suspicion();
        }
        if known.drops_relayed {
            self.relayed.restore_drops(now);
        }
    }

    fn replace(&self, before: u64, after: u64) -> bool {
        self.state
            .compare_exchange(before, after, Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Moment {
        Moment(seconds * 1000)
    }

    #[test]
    fn an_endpoint_that_fails_again_is_skipped_for_longer() {
        let health = EndpointHealth::default();
        assert!(health.is_healthy() && health.failure().is_none());
        assert!(health.connect_failed(
            ConnectPermit::HEALTHY,
            seconds(100),
            Timestamp::from_unix(7)
        ));
        assert_eq!(
            health.failure(),
            Some(EndpointFailure {
                kind: FailureKind::Connect,
                since: Timestamp::from_unix(7)
            })
        );
        let mut now = 100;
        for pause in [10, 20, 40, 80, 80, 80] {
            assert_eq!(health.claim(seconds(now + pause - 1)), None, "{pause}");
            now += pause;
            assert!(health.is_usable(seconds(now)));
            let trial = health.claim(seconds(now)).unwrap();
            assert_eq!(health.claim(seconds(now)), None, "one request at a time");
            assert!(
                !health.connect_failed(trial, seconds(now), Timestamp::from_unix(8)),
                "no state change"
            );
        }
        assert_eq!(health.failure().unwrap().since, Timestamp::from_unix(7));
        assert!(health.connected() && health.is_healthy() && !health.connected());
    }

    #[test]
    fn requests_that_fail_together_count_once() {
        let health = EndpointHealth::default();
        assert!(health.connect_failed(ConnectPermit::HEALTHY, seconds(1), Timestamp::EPOCH));
        assert!(!health.connect_failed(ConnectPermit::HEALTHY, seconds(2), Timestamp::EPOCH));
        assert!(!health.connect_failed(
            ConnectPermit::WITHOUT_CHOICE,
            seconds(10),
            Timestamp::EPOCH
        ));
        assert!(health.is_usable(seconds(11)));
    }

    #[test]
    fn a_failed_probe_postpones_the_trial() {
        let health = EndpointHealth::default();
        health.postpone_trial(seconds(0));
        assert!(health.is_healthy());
        health.connect_failed(ConnectPermit::HEALTHY, seconds(0), Timestamp::EPOCH);
        health.postpone_trial(seconds(8));
        assert!(!health.is_usable(seconds(17)) && health.is_usable(seconds(18)));
    }

    #[test]
    fn a_trial_without_an_outcome_is_followed_by_another() {
        let health = EndpointHealth::default();
        health.connect_failed(ConnectPermit::HEALTHY, seconds(0), Timestamp::EPOCH);
        assert!(health.claim(seconds(10)).is_some());
        assert_eq!(health.claim(seconds(19)), None);
        assert!(health.claim(seconds(20)).is_some());
    }

    #[test]
    fn the_next_generation_inherits_unhealthy_states() {
        let (before, minute) = (EndpointHealth::default(), Duration::from_secs(60));
        assert_eq!(before.save_state(seconds(0)), None);
        before.connect_failed(ConnectPermit::HEALTHY, seconds(0), Timestamp::from_unix(7));
        let trial = before.claim(seconds(10)).unwrap();
        before.connect_failed(trial, seconds(10), Timestamp::from_unix(8));
        let known = before.save_state(seconds(12)).unwrap();

        let after = EndpointHealth::default();
        after.restore_state(known, Duration::from_secs(3), false, seconds(100));
        assert_eq!(
            after.failure(),
            Some(EndpointFailure {
                kind: FailureKind::Connect,
                since: Timestamp::from_unix(7)
            })
        );
        assert!(!after.is_usable(seconds(114)) && after.is_usable(seconds(115)));
        let trial = after.claim(seconds(115)).unwrap();
        after.connect_failed(trial, seconds(115), Timestamp::from_unix(9));
        assert!(!after.is_usable(seconds(154)), "the third failure in a row");
        after.restore_state(known, minute, false, seconds(200));
        assert!(after.is_usable(seconds(200)) && !after.is_healthy());

        before.check_failed(Timestamp::from_unix(9));
        let known = before.save_state(seconds(12)).unwrap();
        after.restore_state(known, minute, true, seconds(200));
        assert!(!after.is_usable(seconds(1_000_000)));
        after.restore_state(known, minute, false, seconds(200));
        assert!(after.is_usable(seconds(200)), "no check could ever pass");
    }

    #[test]
    fn only_a_passed_check_clears_a_failed_check() {
        let health = EndpointHealth::default();
        assert!(
            health.check_failed(Timestamp::from_unix(5))
                && !health.check_failed(Timestamp::from_unix(6))
        );
        assert!(!health.connected() && !health.is_usable(seconds(1_000_000)));
        assert_eq!(
            health.failure(),
            Some(EndpointFailure {
                kind: FailureKind::Check,
                since: Timestamp::from_unix(5)
            })
        );
        assert!(health.check_passed() && health.is_healthy() && !health.check_passed());
        // A passed health check also clears failed connections.
        health.connect_failed(ConnectPermit::HEALTHY, seconds(0), Timestamp::EPOCH);
        assert!(health.check_passed() && health.is_healthy());
    }
}
