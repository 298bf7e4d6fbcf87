//! Requests that an endpoint has left unanswered since its last response. A client chooses when it
//! disconnects, so those that it abandons are reported but never eject an endpoint.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::moment::Moment;

/// A client that disconnects earlier than this says nothing about the endpoint.
pub const MIN_WAIT: Duration = Duration::from_secs(2);
/// How many abandoned requests, without a response in between, cause a report.
const REPORT_THRESHOLD: u64 = 5;
/// How long a lost request casts doubt on an endpoint that sends no response afterwards.
const DOUBT: Duration = Duration::from_secs(10);
const COUNT_BITS: u32 = 3;
const COUNT: u64 = (1 << COUNT_BITS) - 1;

/// The number of abandoned requests, and above it the [`Moment`] at which the doubt ends. They share
/// a word, so that a response checks both with one load.
#[derive(Debug, Default)]
pub struct AbandonedRequests(AtomicU64);

impl AbandonedRequests {
    pub fn abandoned(&self) {
        _ = self.0.try_update(Relaxed, Relaxed, |bits| {
            (bits & COUNT < REPORT_THRESHOLD).then_some(bits + 1)
        });
    }

    /// Records that the endpoint has dropped a request, or let it time out.
    pub fn lost(&self, now: Moment) {
        let end = now.after(DOUBT).millis() << COUNT_BITS;
        self.0.update(Relaxed, Relaxed, |bits| end | bits & COUNT);
    }

    #[inline]
    pub fn answered(&self) {
        if self.0.load(Relaxed) != 0 {
            self.0.store(0, Relaxed);
        }
    }

    /// Whether the endpoint has just lost a request, and has not responded since.
    #[inline]
    pub fn is_in_doubt(&self) -> bool {
        let end = self.0.load(Relaxed) >> COUNT_BITS;
        end != 0 && Moment::now().millis() < end
    }

    pub(super) fn restore_suspicion(&self) {
        self.0.store(REPORT_THRESHOLD, Relaxed);
    }

    pub fn is_suspicious(&self) -> bool {
        self.0.load(Relaxed) & COUNT == REPORT_THRESHOLD
    }
}
