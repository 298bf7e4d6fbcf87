//! Requests that an endpoint left unanswered until their clients gave up. A client chooses when it
//! disconnects, so these are reported but never eject an endpoint.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A client that disconnects earlier than this says nothing about the endpoint.
pub const MIN_WAIT: Duration = Duration::from_secs(2);
/// How many abandoned requests, without a response in between, cause a report.
const REPORT_THRESHOLD: u32 = 5;

/// Counts the requests that were abandoned since an endpoint's last response.
#[derive(Debug, Default)]
pub struct AbandonedRequests(AtomicU32);

impl AbandonedRequests {
    pub fn abandoned(&self) {
        _ = self.0.try_update(Relaxed, Relaxed, |count| {
            (count < REPORT_THRESHOLD).then_some(count + 1)
        });
    }

    #[inline]
    pub fn answered(&self) {
        if self.0.load(Relaxed) != 0 {
            self.0.store(0, Relaxed);
        }
    }

    pub(super) fn restore_suspicion(&self) {
        self.0.store(REPORT_THRESHOLD, Relaxed);
    }

    pub fn is_suspicious(&self) -> bool {
        self.0.load(Relaxed) == REPORT_THRESHOLD
    }
}
