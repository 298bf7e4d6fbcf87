//! Collects evidence that the wall clock is wrong (`docs/adr/0081-one-way-to-keep-state.md`).
//!
//! The gateway still uses the wall clock. The evidence decides what it reports, which keys it does
//! not delete yet, and which credentials stay expired.

#[cfg(test)]
mod tests;

use std::fmt;
use std::time::{Duration, Instant};

use portcullis_base::clock::{self, Timestamp, date};
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::state_files::StateFile;
use portcullis_kube::Api;
use portcullis_settings::Settings;

/// The largest difference between clocks that is routine, in seconds.
const TOLERANCE: i64 = 5 * 60;
/// The longest gap that a powered-off or suspended machine explains, in seconds.
const MAX_DOWNTIME: i64 = 400 * 24 * 3600;
/// An upper bound on the error of a hardware clock that is set to the wrong time zone, in seconds.
const MAX_ZONE_ERROR: i64 = 2 * 24 * 3600;
/// The maximum age of the stored time, in seconds.
const STORE_INTERVAL: i64 = 3600;
/// How long the clock must run after a jump or a gap before it is trusted.
const GRACE: Duration = Duration::from_secs(24 * 3600);
/// The file in the state directory. It contains one RFC 3339 timestamp.
const FILE: &str = "last-time";

/// The values of all clocks at one moment.
#[derive(Clone, Copy)]
pub(crate) struct ClockSample {
    pub wall: Timestamp,
    pub monotonic: Instant,
    pub api_server: Option<Timestamp>,
}

impl ClockSample {
    pub fn now(api: Option<&Api>) -> Self {
        Self {
            wall: clock::now(),
            monotonic: Instant::now(),
            api_server: api.and_then(Api::server_time),
        }
    }
}

/// The wall clock, compared with its own past and with the API server.
pub(crate) struct WallClock {
    last: ClockSample,
    gap: Option<ClockGap>,
    problem: Option<WrongClock>,
    has_jumped: bool,
}

/// A discontinuity: the clock has not continued from the last trusted time.
#[derive(Clone, Copy)]
struct ClockGap {
    trusted: Timestamp,
    noticed: Instant,
}

/// Why the clock is considered wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WrongClock {
    Unset,
    Before(Timestamp),
    LongAfter(Timestamp),
    DiffersFromApiServer { seconds_ahead: i64 },
}

impl WallClock {
    /// Continues from the time that an earlier process has stored.
    pub fn start(settings: &Settings, reading: ClockSample) -> Self {
        let stored = file(settings).and_then(|file| read(&file));
        let mut clock = Self {
            last: reading,
            gap: stored.map(|trusted| ClockGap {
                trusted,
                noticed: reading.monotonic,
            }),
            problem: None,
            has_jumped: false,
        };
        clock.observe(reading);
        clock
    }

    /// Compares `reading` with the previous one, and records any jump and the resulting problem.
    pub fn observe(&mut self, reading: ClockSample) {
        let before = std::mem::replace(&mut self.last, reading);
        let expected = before.wall + (reading.monotonic - before.monotonic);
        if differs(reading.wall, expected) {
            self.has_jumped = true;
            // A jump away from an impossible time is a correction, so it opens no gap.
            if self.gap.is_none() && expected.is_plausible() {
                self.gap = Some(ClockGap {
                    trusted: expected,
                    noticed: reading.monotonic,
                });
            }
        }

        // The API server's clock is better evidence, because it kept running while this gateway did
        // not.
        self.gap
            .take_if(|gap| reading.api_server.is_some() || gap.is_closed(reading));
        self.problem = self.find_problem();
    }

    /// Returns why the clock is considered wrong, if anything contradicts it.
    fn find_problem(&self) -> Option<WrongClock> {
        let now = self.now();
        if !now.is_plausible() {
            return Some(WrongClock::Unset);
        }
        let other = self.other_time()?;

        if self.last.api_server.is_some() {
            // Each response gives a slightly different offset, which must not count as a new
            // problem.
            let seconds_ahead = match self.problem {
                Some(WrongClock::DiffersFromApiServer { seconds_ahead })
                    if !differs(now, other + seconds_ahead) =>
                {
                    seconds_ahead
                }
                _ => now - other,
            };
            return Some(WrongClock::DiffersFromApiServer { seconds_ahead });
        }

        // A clock cannot be right before the last trusted time. A later time can be downtime,
        // unless it is too much later.
        if now < other {
            Some(WrongClock::Before(other))
        } else if now - other > MAX_DOWNTIME {
            Some(WrongClock::LongAfter(other))
        } else {
            None
        }
    }

    /// Returns the wall-clock time at the last reading.
    pub fn now(&self) -> Timestamp {
        self.last.wall
    }

    /// Returns the time that contradicts the wall clock, if any: the API server's time, or else the
    /// last trusted time.
    pub fn other_time(&self) -> Option<Timestamp> {
        match self.last.api_server {
            Some(time) => differs(time, self.now()).then_some(time),
            None => self.gap.map(|gap| gap.trusted),
        }
    }

    /// Returns a time that is known to have passed, if the clock is days behind it.
    ///
    /// A smaller step back can be a time zone correction, after which the later time would reject
    /// all fresh tokens.
    pub fn known_time(&self) -> Option<Timestamp> {
        let mut time = self.other_time()?;
        if let Some(gap) = self.gap {
            time = time + (self.last.monotonic - gap.noticed);
        }
        (time - self.now() > MAX_ZONE_ERROR).then_some(time)
    }

    pub fn problem(&self) -> Option<WrongClock> {
        self.problem
    }

    /// Whether the clock has jumped since the last call.
    pub fn take_jump(&mut self) -> bool {
        std::mem::take(&mut self.has_jumped)
    }

    /// Trusts the wall clock, and forgets the earlier time because that was the wrong one.
    pub fn trust(&mut self) {
        self.gap = None;
        self.problem = self.find_problem();
    }

    /// Stores a time that has certainly passed, for the next start.
    pub fn store(&self, settings: &Settings) {
        let (Some(file), None) = (file(settings), self.problem) else {
            return;
        };

        // The time must also advance on a machine that never runs for a whole day.
        let time = match self.gap {
            Some(gap) => gap.trusted.max(self.now() - MAX_ZONE_ERROR),
            None => self.now(),
        };
        let stored = read(&file).filter(|stored| (0..STORE_INTERVAL).contains(&(time - *stored)));

        // `StateFile` reports a failure, and the next call repeats the write.
        let _ = file.ensure(format!("{}\n", date(stored.unwrap_or(time))).as_bytes());
    }
}

impl ClockGap {
    /// Whether the clock is back where it would be without the gap, or has run long enough to be
    /// trusted.
    fn is_closed(self, reading: ClockSample) -> bool {
        if !reading.wall.is_plausible() {
            return false;
        }
        // A faulty clock falls back by days, or to the year of its firmware, which is implausible.
        // So after a larger step back to a plausible time, the later time was the wrong one.
        if self.trusted - reading.wall > MAX_DOWNTIME {
            return true;
        }

        let elapsed = reading.monotonic - self.noticed;
        let expected = self.trusted - TOLERANCE..=self.trusted + elapsed + TOLERANCE;
        expected.contains(&reading.wall) || elapsed >= GRACE
    }
}

impl WrongClock {
    pub fn diagnostic(self) -> Diagnostic {
        Diagnostic::general(Severity::Warning, "", Reason::ClockWrong, self.to_string())
    }
}

impl fmt::Display for WrongClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (relation, last_run) = match *self {
            Self::Unset => return f.write_str("the clock shows a year before 2026: set it"),
            Self::DiffersFromApiServer { seconds_ahead } => {
                // This rounds to the nearest minute.
                let minutes = (seconds_ahead.unsigned_abs() + 30) / 60;
                let relation = if seconds_ahead > 0 {
                    "ahead of"
                } else {
                    "behind"
                };
                return write!(
                    f,
                    "the clock is {minutes} minutes {relation} the API server's clock: correct \
                     whichever is wrong"
                );
            }
            Self::Before(time) => ("before", date(time)),
            Self::LongAfter(time) => ("over 400 days after", date(time)),
        };

        write!(
            f,
            "the clock shows a time {relation} {last_run}, when this gateway was last known to \
             run: correct the clock; if it is right, wait a day, or delete {FILE} in the state \
             directory and restart"
        )
    }
}

fn differs(one: Timestamp, other: Timestamp) -> bool {
    one.abs_diff(other) > TOLERANCE.unsigned_abs()
}

fn file(settings: &Settings) -> Option<StateFile> {
    if !settings.keep_objects {
        return None;
    }
    Some(StateFile::new(settings.state_dir.as_ref()?.join(FILE)).at_most(64))
}

/// Reads the stored time. A damaged file is ignored, and later overwritten.
fn read(file: &StateFile) -> Option<Timestamp> {
    let text = file.read().whole()?;
    Timestamp::from_rfc3339(str::from_utf8(&text).ok()?.trim())
}
