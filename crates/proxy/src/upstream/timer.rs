//! Timeouts of an exchange with a backend, for HTTP/1 and HTTP/2.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use portcullis_net::deadlines::{Deadline, Tick};

use super::error::{FailureReason, UpstreamError};

/// Interim responses that a backend may send immediately. One more is allowed per second, for backends that report
/// progress.
const INTERIM_AT_ONCE: u64 = 16;
/// Time to wait for `100 Continue`, which some backends do not support. The same as in curl and Go.
pub const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeouts of a route.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    pub send: Duration,
    pub read: Duration,
}

/// Determines which timeout applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// For request data. The client timeouts apply.
    Client,
    Send,
    Read,
}

/// Measures the time since the last progress.
pub struct ExchangeTimer {
    deadline: Deadline,
    started_at: Tick,
    wait: Wait,
    timeouts: Timeouts,
    /// Data was received or sent since the last check.
    pub moved: bool,
}

impl ExchangeTimer {
    pub fn new(deadline: Deadline, timeouts: Timeouts) -> Self {
        Self { started_at: deadline.now(), deadline, wait: Wait::Client, timeouts, moved: true }
    }

    /// Fails if the backend has sent too many interim responses.
    pub fn check_interim(&self, count: u32) -> Result<(), UpstreamError> {
        let seconds = self.deadline.now().since(self.started_at).as_secs();
        if u64::from(count) > INTERIM_AT_ONCE + seconds {
            return Err(FailureReason::InvalidResponse("too many interim responses").into());
        }
        Ok(())
    }

    /// Ready after the timeout. `time_left` then returns the part of it that was spent waiting in a queue.
    pub fn poll(
        &mut self,
        wait: Wait,
        time_left: impl Fn(Duration) -> Duration,
        cx: &mut Context<'_>,
    ) -> Poll<UpstreamError> {
        let (limit, reason) = match wait {
            Wait::Client => {
                self.wait = wait;
                return Poll::Pending;
            }
            Wait::Send => (self.timeouts.send, FailureReason::SendTimeout),
            Wait::Read => (self.timeouts.read, FailureReason::ReadTimeout),
        };
        if self.moved || self.wait != wait {
            self.moved = false;
            self.wait = wait;
            self.deadline.reset(limit);
        }
        loop {
            ready!(self.deadline.poll_passed(cx));
            match time_left(limit) {
                Duration::ZERO => return Poll::Ready(reason.into()),
                left => self.deadline.reset(left),
            }
        }
    }
}
