//! Requests that an endpoint left unanswered until their clients gave up. A client chooses when it
//! leaves, so they are reported, but eject no endpoint.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A client that leaves earlier says nothing about the endpoint.
pub const MIN_WAIT: Duration = Duration::from_secs(2);
/// Abandoned requests, without a response in between, that are worth a report.
const REPORT_THRESHOLD: u32 = 5;

/// Counts the requests that were abandoned since the last response of an endpoint.
#[derive(Debug, Default)]
pub struct AbandonedRequests(AtomicU32);

impl AbandonedRequests {
    pub fn abandoned(&self) {
        _ = self.0.fetch_update(Relaxed, Relaxed, |count| {
            (count < REPORT_THRESHOLD).then_some(count + 1)
        });
    }

    #[inline]
    pub fn answered(&self) {
        if self.0.load(Relaxed) != 0 {
            self.0.store(0, Relaxed);
        }
    }

    pub fn is_suspicious(&self) -> bool {
        self.0.load(Relaxed) == REPORT_THRESHOLD
    }
}
