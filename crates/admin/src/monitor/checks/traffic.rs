//! Problems that only the last minute's traffic reveals: a backend that responds with errors, late
//! or never, or clients that do not trust the certificate.
//!
//! A scanner can add any number of failed handshakes, but it cannot take working clients away. So
//! failed handshakes make a host fail only if its working clients are gone.

use super::certificates::TlsState;
use super::{HostChecks, NO_RESPONSE};
use crate::monitor::history::TrafficHistory;
use crate::monitor::hosts::{ServedHost, ServedRoute};
use crate::monitor::problem::{ServingProblem, ServingState};
use crate::monitor::reasons::describe;
use crate::monitor::rotations::{Rotations, id};
use crate::monitor::series::LONGEST_MILLISECONDS;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Reason;
use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::HostPattern;
use portcullis_certs::map::ServedCertificate;
use portcullis_telemetry::reasons::{HostErrorCause, Reason as Refusal};
use portcullis_telemetry::route_stats::RouteCounters;

/// Fewer errors than this in a minute say nothing about a host with little traffic.
const MIN_ERRORS: u64 = 10;
/// This many are enough to degrade a host, if they are the gateway's own and no request succeeds.
const MIN_OWN_ERRORS: u64 = 3;
/// The percentages of 5xx responses at which a host is degraded, and at which it fails.
const DEGRADED_PERCENT: u64 = 5;
const FAILING_PERCENT: u64 = 90;
/// The percentage of abandoned requests at which a host is degraded. Some users leave a slow page
/// even if the backend is healthy.
const ABANDONED_PERCENT: u64 = 20;
/// Percentage of failed handshakes at which a host with working clients is degraded.
const FAILED_HANDSHAKE_PERCENT: u64 = 50;

fn percent(part: u64, all: u64) -> u64 {
    if part < MIN_ERRORS {
        0
    } else {
        part * 100 / all
    }
}

fn route_with_most(host: &ServedHost, count: fn(&RouteCounters) -> u64) -> Option<&ServedRoute> {
    host.routes
        .iter()
        .max_by_key(|route| route.counters().map(count).sum::<u64>())
}

/// Whether most of the `recent` failures came from a backend that the host no longer has, as after
/// a rollback. A backend's counters are removed with it.
fn is_from_removed_backend(
    host: &ServedHost,
    count: fn(&RouteCounters) -> u64,
    recent: u64,
) -> bool {
    host.counters().into_iter().map(count).sum::<u64>() < recent / 2
}

/// Whether the handshakes that are counted for `host` can be attributed to its own clients.
fn is_judged_by_handshakes(host: &ServedHost, tls: TlsState, history: &TrafficHistory) -> bool {
    // Browsers try HTTPS even on a host that is meant for plain HTTP.
    if tls == TlsState::Plain && !host.has_tls() {
        return false;
    }

    // Rules without a host get all unknown server names, so they only fail if no handshake on the
    // gateway succeeds.
    host.pattern != HostPattern::Any || history.gateway.handshake_failure_streak().is_some()
}

/// Returns the most frequent cause among the ClientHellos that the gateway refused, if those make
/// up most recent failures.
fn main_refusal(
    host: &HostPattern,
    history: &TrafficHistory,
    now: Timestamp,
) -> Option<HandshakeCause> {
    let mut refusals = Vec::new();
    let mut other_failures = 0;
    for entry in history.errors.of(host) {
        match entry.error.cause {
            HostErrorCause::Handshake(cause) if cause.is_refused_offer() => {
                refusals.push((entry.recent(now), cause));
            }
            HostErrorCause::Handshake(_) => other_failures += entry.recent(now),
            _ => {}
        }
    }

    let refused: u64 = refusals.iter().map(|(count, _)| count).sum();
    if refused <= other_failures {
        return None;
    }
    refusals.into_iter().max().map(|(_, cause)| cause)
}

impl HostChecks<'_> {
    /// Reports a host if too many of its requests in the last minute got a 5xx response.
    pub fn check_server_errors(
        &self,
        host: &ServedHost,
        history: &TrafficHistory,
    ) -> Option<ServingProblem> {
        let series = history.of(&host.pattern)?;
        let minute = series.last_minute();
        let errors = (minute.server_errors * 100).checked_div(minute.requests)?;

        // After a rollback, the last minute still has the errors of a backend that the host no
        // longer uses.
        if errors < DEGRADED_PERCENT
            || is_from_removed_backend(host, RouteCounters::server_errors, minute.server_errors)
        {
            return None;
        }

        // The problem names the route with the most 5xx responses, and the latest cause. Responses
        // from rate limits are intended, so they are no cause.
        let route = route_with_most(host, RouteCounters::server_errors)?;
        let known = history.errors.of(&host.pattern).iter();
        let known = known.filter(|entry| {
            entry
                .error
                .status
                .is_some_and(|status| status.is_server_error())
                && !entry.error.is_limited()
        });
        let cause = known
            .max_by_key(|entry| (entry.last, entry.count))
            .map(|entry| entry.error.cause);
        let why = cause.map_or("", describe);

        // Redirects are left out, because one to HTTPS or a login can precede each failure and
        // serves no client by itself.
        let final_responses = minute.requests - minute.redirects;
        let is_own_error = !matches!(
            cause,
            None | Some(HostErrorCause::Backend | HostErrorCause::GrpcStatus(_))
        );
        let min_errors = if is_own_error && minute.server_errors == final_responses {
            MIN_OWN_ERRORS
        } else {
            MIN_ERRORS
        };
        if minute.server_errors < min_errors {
            return None;
        }

        let problem = ServingProblem {
            state: if percent(minute.server_errors, final_responses) >= FAILING_PERCENT {
                ServingState::Fails
            } else {
                ServingState::Degraded
            },
            reason: Reason::ServerErrors,
            symptom: "5xx responses",
            object: Some(route.owner()),
            message: format!("{errors}% of requests in the last minute failed. {why}")
                .trim_end()
                .into(),
            repair: self
                .repairs
                .responses(&host.pattern, route.backend().map(|key| &key.service)),
            since: history.end.min(self.now) - series.age_of_failures(DEGRADED_PERCENT),
            port: None,
        };
        if cause.map(HostErrorCause::name) == Some(Refusal::MemoryLimit.name()) {
            // The backend has not seen these requests.
            return Some(ServingProblem {
                reason: Reason::MemoryLimit,
                object: None,
                repair: self.repairs.memory(),
                ..problem
            });
        }

        // The gateway sent the error itself, so its own advice is better than checking the backend.
        if let Some(HostErrorCause::Refusal(reason)) = cause
            && let Some(advice) = reason.repair()
        {
            return Some(ServingProblem {
                repair: self.repairs.refusals(&route.owner(), advice),
                ..problem
            });
        }
        Some(problem)
    }

    /// Reports a host if too many of its clients in the last minute gave up on the backend.
    pub fn check_abandoned(
        &self,
        host: &ServedHost,
        history: &TrafficHistory,
    ) -> Option<ServingProblem> {
        let series = history.of(&host.pattern)?;
        let minute = series.last_minute();
        // An abandoned request increments two counters, and a sample can fall between them, so the
        // share is capped at 100 %.
        let share = percent(minute.abandoned, minute.requests.max(minute.abandoned));

        // After a rollback, the last minute still has the abandoned requests of a backend that the
        // host no longer uses.
        if share < ABANDONED_PERCENT
            || is_from_removed_backend(host, RouteCounters::abandoned, minute.abandoned)
        {
            return None;
        }

        let route = route_with_most(host, RouteCounters::abandoned)?;
        let service = &route.backend()?.service;
        Some(ServingProblem {
            state: if share >= FAILING_PERCENT {
                ServingState::Fails
            } else {
                ServingState::Degraded
            },
            reason: Reason::RequestsAbandoned,
            symptom: NO_RESPONSE,
            object: Some(route.owner()),
            message: format!(
                "In {share}% of requests in the last minute, the client gave up before {} \
                 responded.",
                self.repairs.name_of(service)
            ),
            repair: self.repairs.responses(&host.pattern, Some(service)),
            since: history.end.min(self.now) - series.age_of_failures(ABANDONED_PERCENT),
            port: None,
        })
    }

    /// Reports a host whose backend has become much slower.
    pub fn check_latency(
        &self,
        host: &ServedHost,
        history: &TrafficHistory,
    ) -> Option<ServingProblem> {
        let series = history.of(&host.pattern)?;
        let (before, now) = series.slowdown()?;
        if series.last_minute().requests < MIN_ERRORS {
            return None;
        }

        let route = route_with_most(host, |counters| counters.response_duration.sum())?;
        let service = route.backend().map(|key| &key.service);
        let seconds = if now >= LONGEST_MILLISECONDS {
            "10 s or more".to_owned()
        } else {
            format!("about {:.0} s", now / 1000.0)
        };
        Some(ServingProblem {
            state: ServingState::Degraded,
            reason: Reason::ResponsesSlow,
            symptom: "Slow responses",
            object: Some(route.owner()),
            message: format!("Responses take {seconds} instead of {before:.0} ms."),
            repair: self.repairs.responses(&host.pattern, service),
            since: self.now,
            port: None,
        })
    }

    /// Reports a rotation that clients reject. The host fails if it has lost those clients, even
    /// while open connections and resumed sessions still work.
    pub fn check_rejections(
        &self,
        host: &ServedHost,
        tls: TlsState,
        certificate: &ServedCertificate,
        history: &TrafficHistory,
        rotations: &Rotations,
    ) -> Option<ServingProblem> {
        let mut problem = self.check_rotation(&host.pattern, certificate, history, rotations)?;
        let rotation = rotations
            .of(&host.pattern)?
            .rotations
            .iter()
            .find(|rotation| rotation.certificate == id(certificate))?;
        let minute = history
            .of_certificate(&host.pattern, rotation.certificate)?
            .last_minute();

        // A known flaw in the certificate says more than the rejections, so it stays the first
        // problem.
        let has_known_flaw = !matches!(tls, TlsState::Valid | TlsState::Plain);
        if !has_known_flaw
            && rotation.baseline.has_collapsed_to(minute)
            && is_judged_by_handshakes(host, tls, history)
        {
            problem.state = ServingState::Fails;
        }
        Some(problem)
    }

    /// Reports a host if most of its handshakes fail, whatever their cause.
    pub fn check_handshakes(
        &self,
        host: &ServedHost,
        tls: TlsState,
        history: &TrafficHistory,
    ) -> Option<ServingProblem> {
        let series = history.of(&host.pattern)?;
        let minute = series.last_minute();
        let share = percent(
            minute.handshakes_failed,
            minute.handshakes + minute.handshakes_failed,
        );

        // An unbroken run of failures is an outage only if it is long enough to rule out a stray
        // client, and if the failures come from the host's own clients. Browsers also try HTTPS on
        // plain HTTP hosts, and a catch-all host gets every unknown server name.
        let (state, mut message) = if let Some(streak) = series.handshake_failure_streak()
            && streak >= MIN_ERRORS
            && is_judged_by_handshakes(host, tls, history)
        {
            (
                ServingState::Fails,
                format!("The last {streak} TLS handshakes all failed."),
            )
        } else if share >= FAILED_HANDSHAKE_PERCENT {
            (
                ServingState::Degraded,
                format!("{share}% of TLS handshakes in the last minute failed."),
            )
        } else {
            return None;
        };

        // If most failures are ClientHellos that the gateway refused, those clients never saw the
        // certificate, so advice about it would mislead.
        let repair = match main_refusal(&host.pattern, history, self.now) {
            Some(cause) => {
                message = format!("{message} {}", cause.description());
                self.repairs.refused_offers(&host.pattern)
            }
            None => self.repairs.handshakes(&host.pattern),
        };
        Some(ServingProblem {
            state,
            reason: Reason::HandshakesFail,
            symptom: "Failed handshakes",
            object: host.routes.first().map(ServedRoute::owner),
            message,
            repair,
            since: self.now,
            port: None,
        })
    }
}
