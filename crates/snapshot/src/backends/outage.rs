//! How long requests wait for a backend that is down (ADR 115).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::Mutex;

use super::moment::Moment;

/// With [`BackendWait::Auto`], an outage counts as a restart for this long.
const RESTART: Duration = Duration::from_secs(5);

const NEVER_WORKED: u64 = u64::MAX;
const WORKING: u64 = u64::MAX - 1;

/// The value of `wait-for-backend`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendWait {
    /// Each request waits up to this long. Zero turns waiting off.
    UpTo(Duration),
    /// Requests wait only at the start of an outage, and only if the backend has worked before.
    Auto,
}

impl BackendWait {
    pub fn is_enabled(self) -> bool {
        self != Self::UpTo(Duration::ZERO)
    }

    /// Returns how much longer a request may wait after finding its backend down, `elapsed` after
    /// its first attempt.
    pub fn remaining(self, elapsed: Duration, outage: &BackendOutage, now: Moment) -> Duration {
        match (self, outage.record(now)) {
            (Self::UpTo(limit), _) => limit.saturating_sub(elapsed),
            (Self::Auto, Some(age)) => RESTART.saturating_sub(age.max(elapsed)),
            (Self::Auto, None) => Duration::ZERO,
        }
    }
}

/// Backend state for requests that wait out an outage. It outlives the endpoints, because a restart
/// can replace all of them.
#[derive(Debug)]
pub struct BackendOutage {
    /// The [`Moment`] at which the outage was noticed, or else [`WORKING`] or
    /// [`NEVER_WORKED`].
    since: AtomicU64,
    /// Waiting requests from all workers take turns holding this lock. The value counts the
    /// requests that have left the queue.
    pub queue: Mutex<u64>,
}

impl Default for BackendOutage {
    fn default() -> Self {
        Self {
            since: AtomicU64::new(NEVER_WORKED),
            queue: Mutex::default(),
        }
    }
}

impl BackendOutage {
    /// Records that an endpoint has responded. A connection proves nothing, because a port
    /// forwarder accepts one for a server that is down.
    #[inline]
    pub fn end(&self) {
        // All workers read this cache line, so a healthy backend is written only once.
        if !self.is_over() {
            self.since.store(WORKING, Relaxed);
        }
    }

    /// Whether the backend has responded since a request last found it down.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.since.load(Relaxed) == WORKING
    }

    pub fn has_worked(&self) -> bool {
        self.since.load(Relaxed) != NEVER_WORKED
    }

    /// Records that the backend is down, and returns how long that has been known. Returns `None`
    /// if the backend has never worked.
    fn record(&self, now: Moment) -> Option<Duration> {
        let millis = now.millis();
        match self
            .since
            .compare_exchange(WORKING, millis, Relaxed, Relaxed)
        {
            Ok(_) => Some(Duration::ZERO),
            Err(NEVER_WORKED) => None,
            Err(since) => Some(Duration::from_millis(millis.saturating_sub(since))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds_left(wait: BackendWait, outage: &BackendOutage, elapsed: u64, now: u64) -> u64 {
        wait.remaining(Duration::from_secs(elapsed), outage, Moment(now * 1000))
            .as_secs()
    }

    #[test]
    fn explicit_wait_applies_to_each_request() {
        let wait = BackendWait::UpTo(Duration::from_secs(30));
        let outage = BackendOutage::default();
        assert_eq!(seconds_left(wait, &outage, 0, 0), 30);
        assert_eq!(seconds_left(wait, &outage, 29, 1000), 1);
        assert_eq!(seconds_left(wait, &outage, 31, 1002), 0);
    }

    #[test]
    fn auto_waits_at_outage_start_if_backend_has_worked() {
        let outage = BackendOutage::default();
        let left = |elapsed, now| seconds_left(BackendWait::Auto, &outage, elapsed, now);
        assert_eq!(left(0, 0), 0, "it has never worked");

        outage.end();
        assert_eq!([left(0, 100), left(0, 104), left(0, 105)], [5, 1, 0]);
        assert_eq!(left(0, 1000), 0, "it has been down for long");

        outage.end();
        assert_eq!(left(0, 2000), 5);
        outage.end();
        assert_eq!(left(4, 2004), 1, "a new outage extends no request's wait");
    }
}
