//! Ejection of endpoints that accept connections and then fail (ADR 63).
//!
//! Failures alone prove nothing, because a client can aim failing requests at one endpoint. They
//! only make the endpoint a suspect and start a comparison: a coin toss decides whether each
//! request for the suspect stays with it (a sample) or goes to a peer (a control). If the requests
//! are the cause, both sides fail equally often, whatever the client sends.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU8, AtomicU64};
use std::time::Duration;

use portcullis_base::backoff::Backoff;
use portcullis_base::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::moment::Moment;

const PAUSE: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(80));
/// The pause doubles with each level, up to 80 s.
const MAX_LEVEL: u8 = 4;
/// An endpoint that is ejected within this time after its return continues with the next level.
const MEMORY: Duration = Duration::from_secs(300);
/// Consecutive successful probes that end an ejection.
const PROBES: u8 = 3;

/// A failure adds this many strikes, and a success removes one.
const STRIKES_PER_FAILURE: u8 = 3;
/// Strikes that start a comparison.
const MAX_STRIKES: u8 = 7;
/// Minimum time between the starts of two comparisons. It limits how often a client can try to get
/// an endpoint ejected by chance.
const INTERVAL: Duration = Duration::from_secs(1);
/// How many clients must have failed since the last success before requests that are pinned to the
/// suspect join the comparison.
const MIN_CLIENTS: u32 = 5;
/// The set of failed clients after a success.
const NO_CLIENTS: u32 = 0;

/// Rises when the suspect fails a sample, and falls when a peer fails a control.
const FAILURES: Score = Score {
    gain: 4,
    loss: 14,
    limit: 48,
};
/// Rises when a peer answers a control, and falls when the suspect answers any request.
const SUCCESSES: Score = Score {
    gain: 2,
    loss: 3,
    limit: 24,
};

/// The numbers of failed samples and successful controls that suffice as long as no comparison in
/// the backend has had a contrary result.
const UNOPPOSED_FAILURES: i8 = 5;
const UNOPPOSED_SUCCESSES: i8 = 4;
/// How long a contrary result counts. A client therefore gets one try at the short comparison in
/// this time.
const OPPOSITION: Duration = Duration::from_secs(600);

/// Weights of a sequential test. The suspect is ejected when both scores are at their limit, and
/// cleared when their sum is negative.
struct Score {
    /// Added for a result against the suspect.
    gain: i8,
    /// Subtracted for a result in the suspect's favor.
    loss: i8,
    limit: i8,
}

impl Score {
    fn raise(&self, score: i8) -> i8 {
        score.saturating_add(self.gain).min(self.limit)
    }

    fn lower(&self, score: i8) -> i8 {
        score.saturating_sub(self.loss)
    }
}

/// The part that an attempt plays in ejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptRole {
    Ordinary,
    /// The coin toss left the request with the suspect.
    Sample,
    /// The coin toss diverted the request from the suspect at this index to a peer.
    Control {
        suspect: u32,
    },
    /// The single request that tests an ejected endpoint after a pause.
    Probe,
    /// An ejected endpoint keeps the request because it has no trusted peer. A failure does not
    /// extend the pause.
    StandIn,
}

/// How an attempt ended, as far as it counts for an ejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EjectionOutcome {
    Success,
    /// A timeout, a broken exchange, or a status from 502 to 504.
    Failure,
    /// Another 5xx status. It does not count against an endpoint, but shows that a peer is no
    /// better than the suspect.
    ServerError,
}

/// The ejection state of one endpoint. It is lock-free, and costs one atomic load without recent
/// failures.
#[derive(Debug, Default)]
pub struct Ejection {
    /// A packed [`EjectionState`].
    state: AtomicU64,
    /// The [`Moment`] at which [`INTERVAL`] has passed since the last comparison started.
    interval_end: AtomicU64,
    /// The [`Moment`] at which [`OPPOSITION`] has passed since the last result in this endpoint's
    /// favor while it was a suspect.
    opposition_end: AtomicU64,
    /// Level of the last ejection, which counts until the [`Moment`] `memory_end`.
    last_level: AtomicU8,
    memory_end: AtomicU64,
    /// When the endpoint was ejected, in seconds since the Unix epoch.
    since: AtomicI64,
}

/// An ejection, exported for the next generation. That may be another version, so never change the
/// meaning of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedEjection {
    level: u8,
    /// Milliseconds until the next probe.
    pause: u64,
    since: Timestamp,
}

/// The state machine: strikes make an endpoint a suspect, a lost comparison ejects it, and
/// successful probes bring it back.
///
/// `clients` has a bit for each client that failed since the last success. Clients can share a bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EjectionState {
    InUse {
        strikes: u8,
        clients: u32,
    },
    Suspect {
        failures: i8,
        successes: i8,
        clients: u32,
    },
    Ejected {
        level: u8,
        passed: u8,
        probe_at: Moment,
    },
}

impl EjectionState {
    const CLEAR: Self = Self::InUse {
        strikes: 0,
        clients: 0,
    };
    const MAX_TIME: u64 = (1 << 40) - 1;

    /// Packs the state into one byte for the variant, one for each small field, and 40 bits for the
    /// last field. [`Self::CLEAR`] packs to 0.
    fn pack(self) -> u64 {
        let (variant, first, second, last) = match self {
            Self::InUse { strikes, clients } => (0, strikes, 0, clients.into()),
            Self::Suspect {
                failures,
                successes,
                clients,
            } => (
                1,
                failures.cast_unsigned(),
                successes.cast_unsigned(),
                clients.into(),
            ),
            Self::Ejected {
                level,
                passed,
                probe_at,
            } => (2, level, passed, probe_at.0.min(Self::MAX_TIME)),
        };

        u64::from_be_bytes([variant, first, second, 0, 0, 0, 0, 0]) | last
    }

    #[inline]
    fn unpack(bits: u64) -> Self {
        let [variant, first, second, ..] = bits.to_be_bytes();
        let clients = bits as u32;

        match variant {
            0 => Self::InUse {
                strikes: first,
                clients,
            },
            1 => Self::Suspect {
                failures: first.cast_signed(),
                successes: second.cast_signed(),
                clients,
            },
            _ => Self::Ejected {
                level: first,
                passed: second,
                probe_at: Moment(bits & Self::MAX_TIME),
            },
        }
    }

    /// Returns a suspect with these scores, or the clear state if their sum is negative.
    fn scored(failures: i8, successes: i8, clients: u32) -> Self {
        match failures.saturating_add(successes) {
            ..0 => Self::CLEAR,
            _ => Self::Suspect {
                failures,
                successes,
                clients,
            },
        }
    }

    /// Returns an ejection whose next probe is due after the pause for `level`.
    fn paused(level: u8, passed: u8, now: Moment) -> Self {
        let level = level.clamp(1, MAX_LEVEL);
        Self::Ejected {
            level,
            passed,
            probe_at: now.after(pause(level)),
        }
    }
}

fn pause(level: u8) -> Duration {
    PAUSE.delay(level.saturating_sub(1).into())
}

impl Ejection {
    /// Whether a success would change nothing.
    #[inline]
    pub fn is_clear(&self) -> bool {
        self.state.load(Relaxed) == 0
    }

    /// Returns whether the endpoint is neither a suspect nor ejected.
    #[inline]
    pub fn is_trusted(&self) -> bool {
        matches!(self.state(), EjectionState::InUse { .. })
    }

    #[inline]
    pub fn is_ejected(&self) -> bool {
        matches!(self.state(), EjectionState::Ejected { .. })
    }

    /// When the endpoint was ejected.
    pub fn since(&self) -> Option<Timestamp> {
        self.is_ejected()
            .then(|| Timestamp::from_unix(self.since.load(Relaxed)))
    }

    /// Returns whether a request for this endpoint takes part in a comparison. A request that
    /// `is_pinned` may depend on state in the endpoint, so it is diverted only after several
    /// clients have failed there.
    pub fn compares(&self, is_pinned: bool, now: Moment) -> bool {
        let EjectionState::Suspect { clients, .. } = self.state() else {
            return false;
        };
        !is_pinned || (clients.count_ones() >= MIN_CLIENTS && self.has_interval_ended(now))
    }

    /// Whether the endpoint is not ejected, or is due for a probe.
    pub fn is_usable(&self, now: Moment) -> bool {
        !matches!(self.state(), EjectionState::Ejected { probe_at, .. } if probe_at > now)
    }

    /// Allows one probe after each pause. If the probe reports no outcome, the next one is allowed
    /// after another pause.
    pub fn claim_probe(&self, now: Moment) -> bool {
        let claimed = self.update(|standing| match standing {
            EjectionState::Ejected {
                level,
                passed,
                probe_at,
            } if probe_at <= now => Some(EjectionState::paused(level, passed, now)),
            _ => None,
        });
        claimed.is_some()
    }

    /// Returns whether a suspect has enough results against it to be ejected, provided that no
    /// endpoint of its backend [is opposed](Self::is_opposed).
    pub(crate) fn has_lost_short_comparison(&self) -> bool {
        let EjectionState::Suspect {
            failures,
            successes,
            ..
        } = self.state()
        else {
            return false;
        };
        failures >= UNOPPOSED_FAILURES * FAILURES.gain
            && successes >= UNOPPOSED_SUCCESSES * SUCCESSES.gain
    }

    /// Whether a recent comparison had a result in favor of this endpoint.
    pub(crate) fn is_opposed(&self, now: Moment) -> bool {
        now.0 < self.opposition_end.load(Relaxed)
    }

    /// Records a result in favor of the endpoint, if it is a suspect.
    fn record_contrary_result(&self, now: Moment) {
        if matches!(self.state(), EjectionState::Suspect { .. }) {
            self.opposition_end.store(now.after(OPPOSITION).0, Relaxed);
        }
    }

    /// Records a success of this endpoint. Returns whether it ends an ejection.
    pub(crate) fn succeeded(&self, role: AttemptRole, now: Moment) -> bool {
        self.record_contrary_result(now);
        let change = self.update(|standing| match standing {
            // With no strikes, which is the usual case, nothing is written.
            EjectionState::InUse { strikes, .. } => Some(EjectionState::InUse {
                strikes: strikes.checked_sub(1)?,
                clients: NO_CLIENTS,
            }),
            // `successes` scores the peers' successes, so a success at the suspect lowers it.
            EjectionState::Suspect {
                failures,
                successes,
                ..
            } => Some(EjectionState::scored(
                failures,
                SUCCESSES.lower(successes),
                NO_CLIENTS,
            )),
            // Only requests that were deliberately sent to an ejected endpoint count toward its
            // return: probes, and those for which it had no trusted peer (`StandIn`).
            EjectionState::Ejected { .. }
                if !matches!(role, AttemptRole::Probe | AttemptRole::StandIn) =>
            {
                None
            }
            // This success is the last of the `PROBES` that the endpoint must pass in a row.
            EjectionState::Ejected { passed, .. } if passed + 1 >= PROBES => {
                Some(EjectionState::CLEAR)
            }
            // The next probe may follow at once.
            EjectionState::Ejected { level, passed, .. } => Some(EjectionState::Ejected {
                level,
                passed: passed + 1,
                probe_at: now,
            }),
        });

        // Only the change from ejected to in use ends an ejection.
        let Some((EjectionState::Ejected { level, .. }, EjectionState::InUse { .. })) = change
        else {
            return false;
        };
        // If it is ejected again soon, its pause continues to grow.
        self.last_level.store(level, Relaxed);
        self.memory_end.store(now.after(MEMORY).0, Relaxed);
        true
    }

    /// Records a failure of this endpoint. `client` is a hash of the client address. Returns
    /// whether the comparison has shown that the endpoint is at fault.
    pub(crate) fn failed(&self, role: AttemptRole, client: u64, now: Moment) -> bool {
        let client_bit = 1 << (client % u64::from(u32::BITS));
        let change = self.update(|standing| self.after_failure(standing, role, client_bit, now));

        // The state is unchanged, so the endpoint was already ejected.
        let Some((before, after)) = change else {
            return false;
        };

        // Only a suspect is being compared with its peers.
        let EjectionState::Suspect {
            failures,
            successes,
            ..
        } = after
        else {
            return false;
        };

        let starts_comparison = matches!(before, EjectionState::InUse { .. });
        if starts_comparison {
            self.interval_end.store(now.after(INTERVAL).0, Relaxed);
        }

        // The fault is proven only if the suspect keeps failing and its peers keep succeeding.
        failures == FAILURES.limit && successes == SUCCESSES.limit
    }

    /// Returns the state that follows a failure, or `None` if the state does not change.
    ///
    /// Strikes turn an endpoint into a suspect, whose failures are then compared with its peers'
    /// results.
    #[inline]
    fn after_failure(
        &self,
        state: EjectionState,
        role: AttemptRole,
        client_bit: u32,
        now: Moment,
    ) -> Option<EjectionState> {
        match state {
            // `clients` has a bit for each client that has failed since the last success.
            EjectionState::InUse { strikes, clients } => {
                let strikes = (strikes + STRIKES_PER_FAILURE).min(MAX_STRIKES);
                let clients = clients | client_bit;
                // The interval limits how often a client can start a comparison in the hope of
                // winning it by chance.
                if strikes == MAX_STRIKES && self.has_interval_ended(now) {
                    Some(EjectionState::Suspect {
                        failures: 0,
                        successes: 0,
                        clients,
                    })
                } else {
                    Some(EjectionState::InUse { strikes, clients })
                }
            }

            EjectionState::Suspect {
                failures,
                successes,
                clients,
            } => {
                // Only randomly assigned requests count, because a client can aim the others at
                // this endpoint.
                let failures = if role == AttemptRole::Sample {
                    FAILURES.raise(failures)
                } else {
                    failures
                };
                Some(EjectionState::scored(
                    failures,
                    successes,
                    clients | client_bit,
                ))
            }

            EjectionState::Ejected {
                level, probe_at, ..
            } => match role {
                // A failed probe doubles the pause and resets the count of passed probes.
                AttemptRole::Probe => Some(EjectionState::paused(level + 1, 0, now)),
                // The endpoint got the request only because it has no trusted peer, so the pause
                // does not grow.
                AttemptRole::StandIn => Some(EjectionState::Ejected {
                    level,
                    passed: 0,
                    probe_at,
                }),
                // Any other request, such as one that was already in flight at the ejection, is not
                // a test.
                _ => None,
            },
        }
    }

    /// Records the outcome of a request that was diverted from this suspect to a peer.
    pub(crate) fn record_control(&self, outcome: EjectionOutcome, now: Moment) {
        // A peer that fails too suggests that the requests are at fault, not the suspect.
        if outcome != EjectionOutcome::Success {
            self.record_contrary_result(now);
        }

        self.update(|standing| {
            // The comparison may have ended while the request was in flight.
            let EjectionState::Suspect {
                failures,
                successes,
                clients,
            } = standing
            else {
                return None;
            };
            Some(match outcome {
                EjectionOutcome::Success => {
                    EjectionState::scored(failures, SUCCESSES.raise(successes), clients)
                }
                EjectionOutcome::Failure | EjectionOutcome::ServerError => {
                    EjectionState::scored(FAILURES.lower(failures), successes, clients)
                }
            })
        });
    }

    /// Ejects the endpoint if it is still a suspect, and returns whether it did.
    pub(crate) fn eject(&self, now: Moment, at: Timestamp) -> bool {
        let earlier_level = if now.0 < self.memory_end.load(Relaxed) {
            self.last_level.load(Relaxed)
        } else {
            0
        };
        let ejected = EjectionState::paused(earlier_level + 1, 0, now);
        let is_new = self
            .update(|standing| matches!(standing, EjectionState::Suspect { .. }).then_some(ejected))
            .is_some();
        if is_new {
            self.since.store(at.unix(), Relaxed);
        }
        is_new
    }

    pub(crate) fn save_state(&self, now: Moment) -> Option<SavedEjection> {
        let EjectionState::Ejected {
            level, probe_at, ..
        } = self.state()
        else {
            return None;
        };
        Some(SavedEjection {
            level,
            pause: probe_at.0.saturating_sub(now.0),
            since: Timestamp::from_unix(self.since.load(Relaxed)),
        })
    }

    /// Restores the state that the previous generation exported `age` ago.
    pub(crate) fn restore_state(&self, known: SavedEjection, age: Duration, now: Moment) {
        let level = known.level.clamp(1, MAX_LEVEL);
        let remaining = Duration::from_millis(known.pause).min(pause(level));
        let standing = EjectionState::Ejected {
            level,
            passed: 0,
            probe_at: now.after(remaining.saturating_sub(age)),
        };

        self.since.store(known.since.unix(), Relaxed);
        self.state.store(standing.pack(), Relaxed);
    }

    fn has_interval_ended(&self, now: Moment) -> bool {
        self.interval_end.load(Relaxed) <= now.0
    }

    #[inline]
    fn state(&self) -> EjectionState {
        EjectionState::unpack(self.state.load(Relaxed))
    }

    /// Applies `change` atomically. Returns the states before and after, unless `change` returns
    /// `None`.
    fn update(
        &self,
        change: impl Fn(EjectionState) -> Option<EjectionState>,
    ) -> Option<(EjectionState, EjectionState)> {
        let mut bits = self.state.load(Relaxed);
        loop {
            let before = EjectionState::unpack(bits);
            let after = change(before)?;
            match self
                .state
                .compare_exchange_weak(bits, after.pack(), Relaxed, Relaxed)
            {
                Ok(_) => return Some((before, after)),
                Err(current) => bits = current,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Moment {
        Moment(seconds * 1000)
    }

    fn suspect(ejection: &Ejection, now: Moment) {
        (0..3).for_each(|_| assert!(!ejection.failed(AttemptRole::Ordinary, 0, now)));
    }

    /// Returns the seconds after `start` at which a probe is due.
    fn next_probe(ejection: &Ejection, start: u64) -> u64 {
        (0..)
            .find(|pause| ejection.is_usable(seconds(start + pause)))
            .unwrap()
    }

    /// If each result is a fair coin, the expectation of `BASE` to the power of the sum of the
    /// scores never grows. By Ville's inequality, the chance that the sum ever reaches a limit is
    /// then at most `BASE` to the minus limit.
    #[test]
    fn false_ejection_rate_is_below_one_in_80_000() {
        const BASE: f64 = 1.17;
        for Score { gain, loss, .. } in [FAILURES, SUCCESSES] {
            assert!((BASE.powi(gain.into()) + BASE.powi((-loss).into())) / 2.0 <= 1.0);
        }
        assert!(BASE.powi((FAILURES.limit + SUCCESSES.limit).into()) > 80_000.0);
    }

    #[test]
    fn only_samples_count_and_only_if_peers_succeed() {
        let (ejection, now) = (Ejection::default(), seconds(0));
        let fails = |role, count| (0..count).any(|_| ejection.failed(role, 0, now));
        suspect(&ejection, now);
        assert!(!fails(AttemptRole::Sample, 100));
        (0..12).for_each(|_| ejection.record_control(EjectionOutcome::Success, now));
        ejection.record_control(EjectionOutcome::ServerError, now);
        assert!(
            !fails(AttemptRole::Ordinary, 100)
                && !fails(AttemptRole::Sample, 3)
                && fails(AttemptRole::Sample, 1)
        );
    }

    #[test]
    fn a_comparison_starts_at_most_once_per_second() {
        let ejection = Ejection::default();
        suspect(&ejection, Moment(0));
        assert!(!ejection.is_trusted());
        ejection.record_control(EjectionOutcome::Failure, Moment(0));
        assert!(ejection.is_clear());
        suspect(&ejection, Moment(999));
        assert!(ejection.is_trusted());
        suspect(&ejection, Moment(1000));
        assert!(!ejection.is_trusted());
    }

    #[test]
    fn the_pause_grows_with_failed_probes_and_repeated_ejections() {
        let (ejection, mut now) = (Ejection::default(), 0);
        let eject = |now| {
            suspect(&ejection, seconds(now));
            assert!(
                ejection.eject(seconds(now), Timestamp::from_unix(7))
                    && !ejection.eject(seconds(now), Timestamp::from_unix(8))
            );
        };
        let pass = |now| {
            let probe = || {
                ejection.claim_probe(seconds(now))
                    && ejection.succeeded(AttemptRole::Probe, seconds(now))
            };
            assert_eq!([probe(), probe(), probe()], [false, false, true]);
        };
        eject(now);
        assert!(
            !ejection.succeeded(AttemptRole::Sample, seconds(now)),
            "a response from before is no probe"
        );
        for pause in [10, 20, 40, 80, 80] {
            assert_eq!(
                (next_probe(&ejection, now), ejection.since()),
                (pause, Some(Timestamp::from_unix(7)))
            );
            now += pause;
            assert!(ejection.claim_probe(seconds(now)) && !ejection.claim_probe(seconds(now)));
            ejection.failed(AttemptRole::Probe, 0, seconds(now));
        }
        pass(1000);
        eject(1300);
        assert_eq!(next_probe(&ejection, 1300), 10);
        pass(1310);
        eject(1609);
        assert_eq!(next_probe(&ejection, 1609), 20);

        let next = Ejection::default();
        next.restore_state(
            ejection.save_state(seconds(1611)).unwrap(),
            Duration::from_secs(3),
            seconds(0),
        );
        assert_eq!(
            (next_probe(&next, 0), next.since()),
            (15, Some(Timestamp::from_unix(7)))
        );
    }
}
