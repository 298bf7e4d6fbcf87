//! Counts requests whose clients give up on an overdue response. See ADR 89.

use std::cell::Cell;
use std::time::{Duration, Instant};

use http::HeaderName;
use http::header::{ACCEPT, CONTENT_TYPE};
use portcullis_base::clock;
use portcullis_base::fields::Fields;
use portcullis_net::deadlines::{Deadlines, Tick};
use portcullis_snapshot::backends::abandoned_requests::MIN_WAIT;
use portcullis_telemetry::route_stats::RouteStats;

use super::EndpointChoice;

/// A client that disconnects sooner than this has cancelled its request, even if the backend hangs.
const SHORTEST_TIMEOUT: Duration = Duration::from_millis(400);
/// How long a route must answer almost nothing to count as stalled. A browser cancels many
/// requests, but all at once.
const STALL: Duration = Duration::from_secs(5);
/// The stall time for a route on which such waits are normal, as with long polls.
const SLOW_ROUTE_STALL: Duration = Duration::from_secs(30);

/// Counts an abandoned request against the endpoint if an attempt is dropped after a long wait.
pub struct AbandonmentGuard<'a, F: Fn() -> bool> {
    choice: &'a EndpointChoice<'a>,
    deadlines: &'a Deadlines,
    since: Tick,
    is_abandoned: Option<&'a Cell<bool>>,
    /// Whether the request itself explains why the attempt ends without a response.
    is_excused: F,
}

impl<'a, F: Fn() -> bool> AbandonmentGuard<'a, F> {
    #[inline]
    pub fn start(
        choice: &'a EndpointChoice<'a>,
        deadlines: &'a Deadlines,
        is_abandoned: Option<&'a Cell<bool>>,
        is_excused: F,
    ) -> Self {
        Self {
            choice,
            deadlines,
            since: deadlines.now(),
            is_abandoned,
            is_excused,
        }
    }

    /// Disarms the guard, because the attempt has an outcome.
    #[inline]
    pub fn end(self) {
        std::mem::forget(self);
    }
}

impl<F: Fn() -> bool> Drop for AbandonmentGuard<'_, F> {
    #[cold]
    fn drop(&mut self) {
        let wait = self.deadlines.now().since(self.since);
        if wait < SHORTEST_TIMEOUT || (self.is_excused)() {
            return;
        }

        if !is_overdue(self.choice.stats, wait, Instant::now()) {
            return;
        }

        if let Some(is_abandoned) = self.is_abandoned {
            is_abandoned.set(true);
        }
        if let Some(health) = self.choice.health() {
            health.abandoned_requests.abandoned();
            health.set_last_failed(clock::now());
        }
    }
}

/// Records that a client disconnected after `wait`, and returns whether the backend is to blame.
fn is_overdue(stats: Option<&RouteStats>, wait: Duration, now: Instant) -> bool {
    let Some(stats) = stats else {
        return wait >= MIN_WAIT;
    };

    let stalled_for = stats.observe_departure(now);
    if stats.is_usual_wait(wait) {
        return stalled_for >= SLOW_ROUTE_STALL;
    }
    wait >= MIN_WAIT || stalled_for >= STALL
}

/// Whether a request asks for server-sent events, or is a gRPC call without a deadline. Many
/// servers send the head of such a response only with its first message.
pub fn is_subscription(fields: &Fields) -> bool {
    let starts_with = |name: HeaderName, start: &[u8]| {
        fields
            .get(name)
            .is_some_and(|value| value.as_bytes().starts_with(start))
    };
    let has_deadline = fields.contains(HeaderName::from_static("grpc-timeout"));
    starts_with(ACCEPT, b"text/event-stream")
        || starts_with(CONTENT_TYPE, b"application/grpc") && !has_deadline
}

#[cfg(test)]
mod tests {
    use http::{Method, StatusCode};
    use portcullis_telemetry::route_stats::Observation;

    use super::*;

    fn respond(stats: &RouteStats, milliseconds: u64) {
        let duration = Duration::from_millis(milliseconds);
        stats.observe(&Observation {
            is_tls: true,
            method: &Method::GET,
            status: StatusCode::OK,
            duration,
            upstream: Some(duration),
            received: 0,
            sent: 0,
        });
    }

    #[test]
    fn any_wait_is_overdue_on_a_stalled_route() {
        // Times are in milliseconds.
        for (case, usual, wait, gap, departures_per_response, expected) in [
            ("slow, then hung", 3500, 4000, 1000, 1000, true),
            ("short timeouts", 30, 1500, 1000, 1000, true),
            ("a rare response", 30, 1500, 1000, 30, true),
            ("search as you type", 800, 500, 1000, 5, false),
            ("a closed page", 30, 1500, 0, 1000, false),
            ("rare visitors", 30, 1500, 90_000, 1000, false),
            ("long polls", 25_000, 5000, 1000, 3, false),
            ("between two long polls", 25_000, 5000, 200, 1000, false),
        ] {
            let stats = RouteStats::default();
            let wait = Duration::from_millis(wait);
            let mut now = Instant::now();
            for departure in 0..100 {
                if departure % departures_per_response == 0 {
                    respond(&stats, usual);
                }
                now += Duration::from_millis(gap);
                assert!(!is_overdue(Some(&stats), wait, now) || expected, "{case}");
            }
            assert_eq!(is_overdue(Some(&stats), wait, now), expected, "{case}");

            for _ in 0..10 {
                respond(&stats, usual);
            }
            assert!(!is_overdue(Some(&stats), wait, now), "{case}");
        }
    }
}
