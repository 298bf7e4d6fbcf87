//! What the attempts of a request leave for its record.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use http::StatusCode;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_telemetry::access_log::RetriedAttempt;

/// A request that waits for its backend can make hundreds of attempts. The log has the first ones.
const MAX_LOGGED: usize = 16;

/// Written by `upstream` while it tries endpoints.
pub struct AttemptNotes {
    /// Set if the request is dropped while its response is overdue.
    pub is_abandoned: Cell<bool>,
    /// A standby takes the request if its backend fails.
    pub has_standby: bool,
    /// The failed attempts that a server may have received, at the backend and at its standby.
    pub deliveries: Cell<u8>,
    sent: Instant,
    failures: RefCell<Option<Box<Failures>>>,
}

/// What a request has noted, if anything has failed.
#[derive(Default)]
pub(super) struct Failures {
    /// The last failure, until another attempt follows. Otherwise it is the request's result.
    last: Option<RetriedAttempt>,
    pub retried: Vec<RetriedAttempt>,
    pub retries: u64,
    /// Why the request waits for its backend, or else empty.
    pub wait: &'static str,
}

impl AttemptNotes {
    /// `sent` is the start of the first attempt.
    #[inline]
    pub fn new(sent: Instant) -> Self {
        Self {
            is_abandoned: Cell::new(false),
            has_standby: false,
            deliveries: Cell::new(0),
            sent,
            failures: RefCell::new(None),
        }
    }

    /// Returns the time since the first attempt started.
    pub fn elapsed(&self) -> Duration {
        self.sent.elapsed()
    }

    /// Notes a failed attempt. `reason` is empty if the endpoint has responded with `status`.
    #[cold]
    pub fn add_failure(&self, endpoint: &Endpoint, status: StatusCode, reason: &'static str) {
        let mut failures = self.failures.borrow_mut();
        let failures = failures.get_or_insert_default();
        let earlier = RetriedAttempt::total_duration(&failures.retried);
        failures.last = Some(RetriedAttempt {
            address: endpoint.addresses().next(),
            status,
            reason,
            duration: self.sent.elapsed().saturating_sub(earlier),
        });
    }

    /// Notes that another attempt follows the last failure.
    #[cold]
    pub fn add_retry(&self) {
        if let Some(failures) = &mut *self.failures.borrow_mut()
            && let Some(failed) = failures.last.take()
        {
            failures.retries += 1;
            if failures.retried.len() < MAX_LOGGED {
                failures.retried.push(failed);
            }
        }
    }

    /// Notes why the request waits for its backend, in case its client gives up. An empty reason
    /// ends the wait.
    #[cold]
    pub fn set_wait(&self, reason: &'static str) {
        self.failures.borrow_mut().get_or_insert_default().wait = reason;
    }

    #[inline]
    pub(super) fn take_failures(&mut self) -> Option<Box<Failures>> {
        self.failures.get_mut().take()
    }
}
