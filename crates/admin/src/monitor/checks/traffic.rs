//! Problems that only the traffic of the last minute shows: a backend that responds with errors, or
//! clients that do not trust the certificate.

use super::Checks;
use crate::monitor::history::History;
use crate::monitor::hosts::{ServedHost, ServedRoute};
use crate::monitor::problem::{Problem, State};
use crate::monitor::reasons::describe;
use portcullis_base::diagnostics::Reason;

/// Fewer errors in a minute say nothing about a host with little traffic.
const MIN_ERRORS: u64 = 10;
/// Percentages of requests with a 5xx response.
const DEGRADED: u64 = 5;
const FAILS: u64 = 90;
/// Percentage of handshakes. Any client can abort handshakes, so they never make a host fail.
const HANDSHAKES: u64 = 50;

fn percent(part: u64, all: u64) -> u64 {
    if part < MIN_ERRORS {
        0
    } else {
        part * 100 / all
    }
}

impl Checks<'_> {
    /// Reports a host if too many of its requests in the last minute got a 5xx response.
    pub fn check_server_errors(&self, host: &ServedHost, history: &History) -> Option<Problem> {
        let minute = history.of(&host.pattern)?.last_minute();
        let errors = percent(minute.server_errors, minute.requests);
        if errors < DEGRADED {
            return None;
        }

        // The problem names the route with the most 5xx responses, and the latest cause of one.
        let failures = |route: &&ServedRoute| {
            let by_class = route.counters().map(|counters| counters.by_class());
            by_class
                .map(|[.., server_errors]| server_errors)
                .sum::<u64>()
        };
        let route = host.routes.iter().max_by_key(failures)?;
        let known = history.errors.of(&host.pattern).iter();
        let known = known.filter(|entry| {
            entry
                .error
                .status
                .is_some_and(|status| status.is_server_error())
        });
        let why = known
            .max_by_key(|entry| (entry.last, entry.count))
            .map_or("", |entry| describe(entry.error.cause));

        Some(Problem {
            state: if errors >= FAILS {
                State::Fails
            } else {
                State::Degraded
            },
            reason: Reason::ServerErrors,
            symptom: "5xx responses",
            object: Some(route.owner()),
            message: format!("{errors}% of the requests of the last minute failed. {why}")
                .trim_end()
                .into(),
            repair: self
                .repairs
                .responses(&host.pattern, route.backend().map(|key| &key.service)),
            since: self.now,
        })
    }

    pub fn check_handshakes(&self, host: &ServedHost, history: &History) -> Option<Problem> {
        let minute = history.of(&host.pattern)?.last_minute();
        let handshakes = percent(
            minute.handshakes_failed,
            minute.handshakes + minute.handshakes_failed,
        );
        (handshakes >= HANDSHAKES).then(|| Problem {
            state: State::Degraded,
            reason: Reason::HandshakesFail,
            symptom: "Failed handshakes",
            object: host.routes.first().map(ServedRoute::owner),
            message: format!("{handshakes}% of the TLS handshakes of the last minute failed."),
            repair: self.repairs.handshakes(&host.pattern),
            since: self.now,
        })
    }
}
