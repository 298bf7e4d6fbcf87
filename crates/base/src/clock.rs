//! The wall clock. Timeouts and intervals use `Instant` instead, which never jumps.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls_pki_types::UnixTime;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A point in time, with the precision of certificates, OCSP responses and tokens: one second.
///
/// It is serialized and printed as seconds since the Unix epoch. The distance between two of them
/// is a signed number of seconds. All arithmetic saturates, because peers choose many of the
/// values.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(i64);

impl Timestamp {
    /// Earlier than any other time.
    pub const MIN: Self = Self(i64::MIN);
    /// The start of 1970.
    pub const EPOCH: Self = Self(0);
    /// Later than any other time.
    pub const MAX: Self = Self(i64::MAX);

    pub const fn from_unix(seconds: i64) -> Self {
        Self(seconds)
    }

    /// Rounds the time since the Unix epoch down to a second.
    #[inline]
    pub fn after_epoch(time: Duration) -> Self {
        Self(whole_seconds(time))
    }

    pub const fn unix(self) -> i64 {
        self.0
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    #[inline]
    pub fn duration_since(self, earlier: Self) -> Duration {
        Duration::from_secs(u64::try_from(self - earlier).unwrap_or(0))
    }

    /// Returns the number of seconds between two times, in either order.
    pub const fn abs_diff(self, other: Self) -> u64 {
        self.0.abs_diff(other.0)
    }

    /// Returns the time since the Unix epoch, or zero for an earlier time.
    #[inline]
    pub fn since_epoch(self) -> Duration {
        self.duration_since(Self::EPOCH)
    }

    /// Returns whether this can be the current time. A machine whose clock was reset starts in the
    /// past.
    pub const fn is_plausible(self) -> bool {
        const START_OF_2026: i64 = 1_767_225_600;
        self.0 >= START_OF_2026
    }

    /// Returns the date and time in UTC, or `None` if the year has more than four digits.
    pub fn to_date_time(self) -> Option<OffsetDateTime> {
        OffsetDateTime::from_unix_timestamp(self.0).ok()
    }

    /// Formats the time as in `2027-01-15T08:00:00Z`. Returns `None` outside the years 0 to 9999.
    pub fn to_rfc3339(self) -> Option<String> {
        self.to_date_time()?.format(&Rfc3339).ok()
    }

    /// Parses a time with any offset, and drops the fraction of a second.
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        OffsetDateTime::parse(text, &Rfc3339).ok().map(Self::from)
    }
}

impl From<OffsetDateTime> for Timestamp {
    fn from(time: OffsetDateTime) -> Self {
        Self(time.unix_timestamp())
    }
}

impl From<UnixTime> for Timestamp {
    fn from(time: UnixTime) -> Self {
        Self::after_epoch(Duration::from_secs(time.as_secs()))
    }
}

/// Formats a time for a status or the log. A certificate can have a year that RFC 3339 cannot express.
pub fn date(time: Timestamp) -> String {
    time.to_rfc3339()
        .unwrap_or_else(|| format!("second {time} of the Unix epoch"))
}

/// Reads the clock, which needs no system call on Linux.
pub fn now() -> Timestamp {
    Timestamp::after_epoch(since_epoch())
}

/// A time that is known to have passed, even though the clock is behind it. Zero if there is none.
static KNOWN_TIME: AtomicI64 = AtomicI64::new(0);

/// Returns the time against which tokens, sessions and client certificates are checked.
///
/// This is [`now`], unless the clock is known to be behind: a slow clock must not make expired
/// credentials valid again.
pub fn for_credentials() -> Timestamp {
    now().max(Timestamp(KNOWN_TIME.load(Ordering::Relaxed)))
}

/// Sets or removes the lower bound of [`for_credentials`].
pub fn set_known_time(time: Option<Timestamp>) {
    KNOWN_TIME.store(time.unwrap_or(Timestamp::EPOCH).0, Ordering::Relaxed);
}

/// Reads the clock with its full precision. A time before the epoch counts as zero.
pub fn since_epoch() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

#[inline]
fn whole_seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

impl Add<i64> for Timestamp {
    type Output = Self;

    #[inline]
    fn add(self, seconds: i64) -> Self {
        Self(self.0.saturating_add(seconds))
    }
}

impl AddAssign<i64> for Timestamp {
    fn add_assign(&mut self, seconds: i64) {
        *self = *self + seconds;
    }
}

impl Sub<i64> for Timestamp {
    type Output = Self;

    #[inline]
    fn sub(self, seconds: i64) -> Self {
        Self(self.0.saturating_sub(seconds))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    #[inline]
    fn add(self, time: Duration) -> Self {
        self + whole_seconds(time)
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;

    #[inline]
    fn sub(self, time: Duration) -> Self {
        self - whole_seconds(time)
    }
}

impl Sub for Timestamp {
    type Output = i64;

    #[inline]
    fn sub(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, formatter)
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_is_stored_as_its_seconds() {
        let time = Timestamp::from_unix(1_800_000_000);
        assert_eq!(serde_json::to_string(&time).unwrap(), "1800000000");
        assert_eq!(
            serde_json::from_str::<Timestamp>("1800000000").unwrap(),
            time
        );
    }

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(Timestamp::MAX + 1, Timestamp::MAX);
        assert_eq!(Timestamp::EPOCH + Duration::MAX, Timestamp::MAX);
        assert_eq!(Timestamp::MIN - Timestamp::MAX, i64::MIN);
        assert_eq!(Timestamp::MIN.since_epoch(), Duration::ZERO);
    }
}
