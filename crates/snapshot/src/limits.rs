//! Rate and connection limits for each client address.

use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::access::Networks;

/// Shared by the routes of an Ingress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    pub per_second: Option<Rate>,
    pub per_minute: Option<Rate>,
    /// Concurrent requests.
    pub connections: Option<NonZeroU32>,
    /// Client addresses without limits.
    pub exempt: Networks,
}

/// Parameters of the rate limiter (GCRA).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// Nanoseconds between two requests at the allowed rate.
    pub interval: u64,
    /// Nanoseconds by which requests may be early.
    pub burst: u64,
}

/// How fast a response may be sent to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownloadRate {
    /// In bytes.
    pub per_second: NonZeroU64,
    /// The first bytes, which are not limited.
    pub after: u64,
}

impl DownloadRate {
    /// Both arguments are in KiB. `None` if the rate is 0.
    pub fn new(per_second: u32, after: u32) -> Option<Self> {
        let bytes = |number: u32| u64::from(number) * 1024;
        Some(Self { per_second: NonZeroU64::new(bytes(per_second))?, after: bytes(after) })
    }

    /// The bytes that may be sent by `elapsed` after the start. Each second's share is sent at its start, as in nginx.
    pub fn allowed_within(self, elapsed: Duration) -> u64 {
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).saturating_add(1000);
        self.after.saturating_add(self.per_second.get().saturating_mul(millis) / 1000)
    }
}

/// Values of the annotations; 0 means unlimited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatedLimits {
    pub per_second: u32,
    pub per_minute: u32,
    pub connections: u32,
    pub burst_multiplier: u32,
    pub exempt: Vec<IpNet>,
}

impl Default for StatedLimits {
    fn default() -> Self {
        Self { per_second: 0, per_minute: 0, connections: 0, burst_multiplier: 5, exempt: Vec::new() }
    }
}

impl Limits {
    /// `None` if nothing is limited.
    pub fn new(options: &StatedLimits) -> Option<Arc<Self>> {
        let rate = |number, time| Rate::new(number, time, options.burst_multiplier);
        let limits = Self {
            per_second: rate(options.per_second, Duration::from_secs(1)),
            per_minute: rate(options.per_minute, Duration::from_secs(60)),
            connections: NonZeroU32::new(options.connections),
            exempt: Networks::new(&options.exempt),
        };
        let is_limited =
            limits.per_second.is_some() || limits.per_minute.is_some() || limits.connections.is_some();
        is_limited.then(|| Arc::new(limits))
    }
}

impl Rate {
    /// `None` if `number` is 0.
    fn new(number: u32, time: Duration, multiplier: u32) -> Option<Self> {
        let time = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let interval = time.checked_div(number.into())?;
        // The burst is `multiplier` times the number of requests.
        Some(Self { interval, burst: time.saturating_mul(multiplier.into()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_annotations_there_is_no_limit() {
        assert_eq!(Limits::new(&StatedLimits::default()), None);
        assert_eq!(
            Limits::new(&StatedLimits { exempt: vec!["::/0".parse().unwrap()], ..StatedLimits::default() }),
            None
        );
        let limits = Limits::new(&StatedLimits { per_minute: 30, ..StatedLimits::default() }).unwrap();
        let rate = Rate { interval: 2_000_000_000, burst: 300_000_000_000 };
        assert_eq!((limits.per_second, limits.per_minute, limits.connections), (None, Some(rate), None));
        let extreme =
            StatedLimits { per_second: u32::MAX, burst_multiplier: u32::MAX, ..StatedLimits::default() };
        assert!(Limits::new(&extreme).is_some());
    }
}
