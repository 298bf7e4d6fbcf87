//! The time by which a running CA changes what it stores
//! (`docs/adr/0082-the-ca-distrusts-the-clock.md`).

use std::time::{Duration, Instant};

use portcullis_base::clock::Timestamp;
use time::OffsetDateTime;

/// How long a jump must last before the CA follows it, on the monotonic clock.
pub const JUMP_GRACE: Duration = Duration::from_secs(15 * 60);
/// Smaller steps are ordinary corrections.
const MIN_JUMP: time::Duration = time::Duration::minutes(5);

pub(crate) fn is_plausible(time: OffsetDateTime) -> bool {
    Timestamp::from(time).is_plausible()
}

/// Evidence that the wall clock is wrong.
///
/// Completes a sentence whose subject is the CA.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClockProblem {
    #[error(
        "writes nothing, because the clock is behind: its signing certificate is not valid before \
         {0}; correct the clock, or if it is right, renew that certificate (a self-signed root with \
         `portcullis ca rotate`)"
    )]
    Behind(OffsetDateTime),
    #[error(
        "does not renew its root yet, because the clock jumped ahead to {0}: correct the clock, or \
         the CA follows it after 15 minutes"
    )]
    Ahead(OffsetDateTime),
}

/// Follows the wall clock, except through a jump that would end the life of the root.
///
/// Other jumps are followed at once. They may be the correction, and cost only leaves.
#[derive(Default)]
pub(crate) struct GuardedClock {
    /// The last reading that was followed.
    followed: Option<Reading>,
    /// The first reading of a jump that is not followed yet.
    jump: Option<Reading>,
    /// The start of the process or the last jump that was followed, for [`JUMP_GRACE`].
    doubted_since: Option<Instant>,
}

/// Both clocks at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    pub wall: OffsetDateTime,
    pub monotonic: Instant,
}

impl Reading {
    pub fn now() -> Self {
        Self {
            wall: OffsetDateTime::now_utc(),
            monotonic: Instant::now(),
        }
    }

    /// What the wall clock shows at `later` if it does not jump.
    fn continued_to(self, later: Instant) -> OffsetDateTime {
        let elapsed = later.duration_since(self.monotonic);
        let elapsed = time::Duration::try_from(elapsed).unwrap_or(time::Duration::MAX);
        self.wall.saturating_add(elapsed)
    }
}

impl GuardedClock {
    /// The time for a reconciliation. `root_due` is when the CA would renew its root.
    pub fn read(&mut self, reading: Reading, root_due: Option<OffsetDateTime>) -> OffsetDateTime {
        let Some(followed) = self.followed else {
            self.doubted_since = Some(reading.monotonic);
            return self.follow(reading);
        };

        let expected = followed.continued_to(reading.monotonic);
        if reading.wall - expected <= MIN_JUMP {
            return self.follow(reading);
        }

        // From an impossible time, a jump ahead is the correction.
        if is_plausible(expected) && root_due.is_some_and(|due| reading.wall >= due) {
            let jump = self.jump.get_or_insert(reading);
            if reading.monotonic.duration_since(jump.monotonic) < JUMP_GRACE {
                return expected;
            }
        }

        self.doubted_since = Some(reading.monotonic);
        self.follow(reading)
    }

    fn follow(&mut self, reading: Reading) -> OffsetDateTime {
        self.doubted_since
            .take_if(|since| reading.monotonic.duration_since(*since) >= JUMP_GRACE);
        self.followed = Some(reading);
        self.jump = None;
        reading.wall
    }

    /// A time that has surely come, for deletions: `now`, unless the clock may be ahead.
    pub fn proven(&self, now: OffsetDateTime) -> OffsetDateTime {
        match self.doubted_since {
            Some(_) => OffsetDateTime::UNIX_EPOCH,
            None => now,
        }
    }

    pub fn problem(&self) -> Option<ClockProblem> {
        self.jump.map(|jump| ClockProblem::Ahead(jump.wall))
    }
}
