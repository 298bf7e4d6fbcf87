//! Timeouts of an exchange with a backend, for HTTP/1 and HTTP/2.

use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use portcullis_net::deadlines::{Deadline, Deadlines, Tick};
use portcullis_snapshot::backends::endpoint_health::EndpointHealth;
use portcullis_snapshot::routing::hosts::RoutePolicy;

use super::error::{FailureReason, RetrySafety, UpstreamError};

/// How many interim responses a backend may send immediately. One more is allowed per second, for
/// backends that report progress.
const INTERIM_AT_ONCE: u64 = 16;
/// Time to wait for `100 Continue`, which some backends do not support.
const CONTINUE_TIMEOUT: Duration = Duration::from_millis(250);
/// How often a request without a response checks whether its endpoint is down.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How many consecutive checks must find the host silent before a request that cannot be repeated
/// fails.
const SILENT_CHECKS: u8 = 3;

/// Timeouts of a route.
#[derive(Clone, Copy, Debug)]
pub struct ExchangeTimeouts {
    pub send: Duration,
    pub read: Duration,
}

impl ExchangeTimeouts {
    #[inline]
    pub fn of(policy: &RoutePolicy) -> Self {
        Self {
            send: policy.send_timeout,
            read: policy.read_timeout,
        }
    }
}

/// How long an attempt waits for its response head.
pub struct ResponseWait<'a> {
    pub timeouts: ExchangeTimeouts,
    pub health: Option<&'a EndpointHealth>,
    /// Whether the request can be repeated, and its endpoint is unreachable or was removed from the
    /// backend.
    pub may_move: &'a dyn Fn() -> bool,
}

impl ResponseWait<'_> {
    /// Returns the deadline for `100 Continue`, or `None` if the endpoint sent none last time.
    pub fn expectation(&self, deadlines: &Deadlines) -> Option<Deadline> {
        let is_ignored = self
            .health
            .is_some_and(|health| health.ignores_expect.load(Ordering::Relaxed));
        (!is_ignored).then(|| deadlines.deadline(CONTINUE_TIMEOUT))
    }

    pub fn set_ignores_expect(&self, ignores: bool) {
        if let Some(health) = self.health {
            health.ignores_expect.store(ignores, Ordering::Relaxed);
        }
    }
}

/// The connection or stream of an exchange.
pub trait ExchangeTransport {
    /// Returns how much of an expired `timeout` is left, not counting the time that data waited in
    /// a queue.
    fn time_left(&self, timeout: Duration) -> Duration;

    /// Whether the host has stopped acknowledging TCP segments.
    fn is_silent(&self) -> bool;
}

/// Determines which timeout applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingFor {
    /// The exchange waits for request data, so the client's timeouts apply.
    Client,
    Send,
    Read,
}

/// Measures the time since the last progress.
pub struct ExchangeTimer {
    deadline: Deadline,
    started_at: Tick,
    wait: WaitingFor,
    /// The start and length of the wait, if `deadline` marks only the next endpoint check.
    checked: Option<(Tick, Duration)>,
    timeouts: ExchangeTimeouts,
    silent_checks: u8,
    /// Data was received or sent since the last check.
    pub moved: bool,
}

impl ExchangeTimer {
    #[inline]
    pub fn new(deadlines: &Deadlines, timeouts: ExchangeTimeouts) -> Self {
        let deadline = deadlines.deadline(CHECK_INTERVAL);
        Self {
            started_at: deadline.now(),
            deadline,
            wait: WaitingFor::Client,
            checked: None,
            timeouts,
            silent_checks: 0,
            moved: true,
        }
    }

    /// Fails if the backend has sent too many interim responses.
    pub fn check_interim(&self, count: u32) -> Result<(), UpstreamError> {
        let seconds = self.deadline.now().since(self.started_at).as_secs();
        if u64::from(count) > INTERIM_AT_ONCE + seconds {
            return Err(FailureReason::InvalidResponse("too many interim responses").into());
        }
        Ok(())
    }

    /// Returns an error after the timeout, or if the host is down. `response_wait` is set until the
    /// response head has arrived.
    pub fn poll(
        &mut self,
        wait: WaitingFor,
        awaited: &impl ExchangeTransport,
        response_wait: Option<&ResponseWait<'_>>,
        cx: &mut Context<'_>,
    ) -> Poll<UpstreamError> {
        let (limit, reason) = match wait {
            // While the exchange waits for request data, the client's timeouts apply instead.
            WaitingFor::Client => {
                self.wait = wait;
                return Poll::Pending;
            }
            WaitingFor::Send => (self.timeouts.send, FailureReason::SendTimeout),
            WaitingFor::Read => (self.timeouts.read, FailureReason::ReadTimeout),
        };

        // A timeout limits the time between two signs of progress, not the whole exchange.
        if self.moved || self.wait != wait {
            self.moved = false;
            self.silent_checks = 0;
            self.wait = wait;
            self.start(limit, response_wait.is_some());
        }

        loop {
            ready!(self.deadline.poll_passed(cx));

            // Until the head arrives, the wait is interrupted at intervals to check the endpoint,
            // so that a dead host fails the request before the full timeout. `retry` says whether
            // it may be sent again.
            if let Some(response_wait) = response_wait
                && let Some(retry) = self.check_host(response_wait, awaited)
            {
                let error = UpstreamError::new(FailureReason::Closed).retry(retry);
                return Poll::Ready(error.caused_by("the host of the endpoint does not respond"));
            }

            let left = match self.checked {
                // `checked` has the start and length of the wait, and is set if the deadline marked
                // only an endpoint check. The wait continues for the rest.
                Some((since, time)) => time.saturating_sub(self.deadline.now().since(since)),
                // The time has passed, but data may have been moving through a queue.
                None => match awaited.time_left(limit) {
                    Duration::ZERO if response_wait.is_some() => {
                        let error = UpstreamError::new(reason).retry(RetrySafety::IfIdempotent);
                        return Poll::Ready(error);
                    }
                    Duration::ZERO => return Poll::Ready(reason.into()),
                    left => left,
                },
            };
            self.start(left, response_wait.is_some());
        }
    }

    /// If the host is down, returns whether the request may be sent again. Failed connections alone
    /// do not prove that: a draining server refuses them, but its kernel still acknowledges
    /// packets.
    #[cold]
    fn check_host(
        &mut self,
        response_wait: &ResponseWait<'_>,
        awaited: &impl ExchangeTransport,
    ) -> Option<RetrySafety> {
        if (response_wait.may_move)() {
            return awaited.is_silent().then_some(RetrySafety::IfIdempotent);
        }

        // This request cannot move to another endpoint, so failing it takes several checks in a
        // row.
        let is_unreachable = response_wait
            .health
            .is_some_and(|health| !health.is_reachable());
        if is_unreachable && awaited.is_silent() {
            self.silent_checks = self.silent_checks.saturating_add(1);
        } else {
            self.silent_checks = 0;
        }
        (self.silent_checks >= SILENT_CHECKS).then_some(RetrySafety::Never)
    }

    /// Starts a wait. With `is_checked`, it is interrupted at intervals to check the endpoint.
    #[inline]
    fn start(&mut self, time: Duration, is_checked: bool) {
        let is_interrupted = is_checked && time > CHECK_INTERVAL;
        self.checked = is_interrupted.then(|| (self.deadline.now(), time));
        self.deadline
            .reset(if is_interrupted { CHECK_INTERVAL } else { time });
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use portcullis_base::clock;
    use portcullis_snapshot::backends::endpoint_health::{ConnectPermit, Moment};

    use super::*;

    const TIMEOUTS: ExchangeTimeouts = ExchangeTimeouts {
        send: Duration::MAX,
        read: Duration::from_secs(61),
    };

    struct Host {
        is_silent: bool,
    }

    impl ExchangeTransport for Host {
        fn time_left(&self, _: Duration) -> Duration {
            Duration::ZERO
        }

        fn is_silent(&self) -> bool {
            self.is_silent
        }
    }

    #[test]
    fn early_end_needs_a_silent_removed_or_unreachable_host() {
        for (may_move, is_unreachable, is_silent, expected) in [
            (true, false, true, (2, RetrySafety::IfIdempotent)),
            (true, true, false, (61, RetrySafety::IfIdempotent)),
            (false, false, true, (61, RetrySafety::IfIdempotent)),
            (false, true, true, (6, RetrySafety::Never)),
            (false, true, false, (61, RetrySafety::IfIdempotent)),
        ] {
            let health = EndpointHealth::default();
            if is_unreachable {
                health.connect_failed(ConnectPermit::HEALTHY, Moment::now(), clock::now());
            }
            let (deadlines, may_move) = (Deadlines::new(), &|| may_move);
            let response_wait = ResponseWait {
                timeouts: TIMEOUTS,
                health: Some(&health),
                may_move,
            };
            let (mut timer, cx) = (
                ExchangeTimer::new(&deadlines, TIMEOUTS),
                &mut Context::from_waker(Waker::noop()),
            );
            let ended = (0..1000).find_map(|tick| {
                match timer.poll(
                    WaitingFor::Read,
                    &Host { is_silent },
                    Some(&response_wait),
                    cx,
                ) {
                    Poll::Ready(error) => Some((tick / 10, error.retry)),
                    Poll::Pending => deadlines.advance(1).and(None),
                }
            });
            assert_eq!(ended, Some(expected));
        }
    }

    #[test]
    fn no_wait_for_an_endpoint_that_ignores_expect() {
        let (deadlines, health) = (Deadlines::new(), EndpointHealth::default());
        let response_wait = ResponseWait {
            timeouts: TIMEOUTS,
            health: Some(&health),
            may_move: &|| false,
        };
        for ignores in [false, true, false] {
            response_wait.set_ignores_expect(ignores);
            assert_eq!(response_wait.expectation(&deadlines).is_none(), ignores);
        }
    }
}
