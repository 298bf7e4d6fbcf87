//! The last 15 minutes of traffic, stored in 18 bytes for each step that had any.

use portcullis_telemetry::histogram::DURATION_BOUNDS;
use portcullis_telemetry::host_events::HandshakeCounts;
use portcullis_telemetry::route_stats::RouteCounters;

/// Seconds between samples.
pub const STEP: u32 = 15;
pub const SAMPLES: usize = 60;
pub const PER_MINUTE: usize = 60 / STEP as usize;
/// A latency at or above this value stands for any longer one, because the last bucket ends at 10
/// s.
pub const LONGEST_MILLISECONDS: f64 = 9500.0;
const SLOW_MILLISECONDS: f64 = 1000.0;

/// The summed counters of several routes. They wrap around, because only differences are used.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// 1xx and 2xx, 3xx, 4xx, 5xx.
    classes: [u32; 4],
    /// Cumulative buckets of the request duration.
    durations: [u32; 12],
    /// Cumulative buckets of the time until the backend's response head arrives.
    waits: [u32; 12],
    abandoned: u32,
    tls_successes: u32,
}

impl Totals {
    /// Sums the counters of several routes. Intended 5xx responses count as 4xx.
    pub fn of<'a>(all: impl IntoIterator<Item = &'a RouteCounters>) -> Self {
        let mut totals = Self::default();
        for counters in all {
            let [upgraded, ok, redirected, rejected, failed] = counters.by_class();
            // Limits answer with 503 by default, so any client could make its host seem to fail.
            // The two counters are not read atomically, so `min` keeps the subtraction below from
            // underflowing.
            let intended = counters.intended_errors().min(failed);
            let durations = counters
                .request_duration
                .cumulative()
                .map(|(_, count)| count);
            // The order must match `values`.
            let counts = [
                upgraded + ok,
                redirected,
                rejected + intended,
                failed - intended,
            ]
            .into_iter()
            .chain(durations)
            .chain(
                counters
                    .response_duration
                    .cumulative()
                    .map(|(_, count)| count),
            )
            .chain([counters.abandoned(), counters.tls_successes()]);
            for (sum, count) in totals.values().zip(counts) {
                *sum = sum.wrapping_add(count as u32);
            }
        }
        totals
    }

    pub fn add(&mut self, mut other: Self) {
        for (sum, count) in self.values().zip(other.values()) {
            *sum = sum.wrapping_add(*count);
        }
    }

    /// Advances to `now` and returns the increase. A sum decreases when a route is removed, which
    /// counts as 0.
    pub fn advance(&mut self, now: Self) -> Self {
        let mut increase = now;
        for (count, before) in increase.values().zip(self.values()) {
            *count = count
                .wrapping_sub(*before)
                .cast_signed()
                .max(0)
                .cast_unsigned();
        }
        *self = now;
        increase
    }

    fn values(&mut self) -> impl Iterator<Item = &mut u32> {
        self.classes
            .iter_mut()
            .chain(&mut self.durations)
            .chain(&mut self.waits)
            .chain([&mut self.abandoned, &mut self.tls_successes])
    }
}

/// Estimates a quantile by interpolating within a bucket, as Prometheus does.
fn quantile(buckets: [u32; 12], share: f64) -> Latency {
    let [.., all] = buckets;
    if all == 0 {
        return Latency::default();
    }

    let rank = f64::from(all) * share;
    let mut lower = 0.0;
    let mut below = 0.0;
    for (bound, count) in DURATION_BOUNDS.into_iter().zip(buckets.map(f64::from)) {
        let upper = bound as f64 / 1000.0;
        if count >= rank {
            return Latency::new(lower + (upper - lower) * (rank - below) / (count - below));
        }
        lower = upper;
        below = count;
    }
    Latency::new(lower)
}

/// A count with 12 significant bits and 4 bits of shift: exact up to 4,095, then within 0.05 %.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct CompactCount(u16);

impl CompactCount {
    const MAX_VALUE: u32 = 0xfff << 15;

    fn new(count: u32) -> Self {
        let count = count.min(Self::MAX_VALUE);
        let shift = (u32::BITS - count.leading_zeros()).saturating_sub(12);
        Self((shift << 12 | count >> shift) as u16)
    }

    pub fn get(self) -> u32 {
        u32::from(self.0 & 0xfff) << (self.0 >> 12)
    }
}

/// A duration from 1 ms to 60 s on a logarithmic scale, within 2.2 %. 0 stands for no requests.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Latency(u8);

impl Latency {
    const PER_DOUBLING: f64 = 16.0;

    fn new(milliseconds: f64) -> Self {
        Self(((milliseconds.log2() * Self::PER_DOUBLING).round() as u8).max(1))
    }

    pub fn milliseconds(self) -> f64 {
        if self.0 == 0 {
            0.0
        } else {
            (f64::from(self.0) / Self::PER_DOUBLING).exp2()
        }
    }
}

/// The traffic of one step.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct TrafficSample {
    /// 1xx and 2xx, 3xx, 4xx, 5xx.
    pub classes: [CompactCount; 4],
    pub handshakes: CompactCount,
    pub handshakes_failed: CompactCount,
    pub p50: Latency,
    pub p99: Latency,
    /// The median time until the response head, which streams and downloads do not raise.
    pub wait: Latency,
    /// One byte for both flags, because each busy host has 60 samples.
    flags: u8,
    /// Requests that the client abandoned. They are also counted as 5xx.
    pub abandoned: CompactCount,
}

impl TrafficSample {
    /// Very long waits occurred alongside fast responses.
    const LONG_POLLS: u8 = 1;
    const TLS_SUCCESS: u8 = 2;

    pub fn new(requests: &Totals, handshakes: HandshakeCounts) -> Self {
        let mut flags = 0;
        if quantile(requests.waits, 0.1).milliseconds() < SLOW_MILLISECONDS
            && quantile(requests.waits, 0.99).milliseconds() >= LONGEST_MILLISECONDS
        {
            flags |= Self::LONG_POLLS;
        }
        if requests.tls_successes > 0 {
            flags |= Self::TLS_SUCCESS;
        }

        Self {
            classes: requests.classes.map(CompactCount::new),
            handshakes: CompactCount::new(handshakes.completed),
            handshakes_failed: CompactCount::new(handshakes.failed),
            p50: quantile(requests.durations, 0.5),
            p99: quantile(requests.durations, 0.99),
            wait: quantile(requests.waits, 0.5),
            abandoned: CompactCount::new(requests.abandoned),
            flags,
        }
    }

    fn requests(&self) -> u32 {
        self.classes.map(CompactCount::get).iter().sum()
    }

    /// Successful requests over TLS count too, because clients on open connections make no
    /// handshakes. Plain HTTP requests say nothing about TLS.
    fn has_working_client(&self) -> bool {
        self.handshakes.get() > 0 || self.flags & Self::TLS_SUCCESS != 0
    }

    fn server_errors(&self) -> u32 {
        self.classes[3].get().saturating_sub(self.abandoned.get())
    }
}

/// The sums of the samples of one minute.
#[derive(Clone, Copy, Default)]
pub struct Minute {
    pub requests: u64,
    pub redirects: u64,
    pub server_errors: u64,
    pub abandoned: u64,
    pub handshakes: u64,
    pub handshakes_failed: u64,
}

impl Minute {
    /// A failed handshake counts as a failed request, because a client that rejects a certificate
    /// never sends its request.
    pub fn attempts(self) -> u64 {
        self.requests + self.handshakes_failed
    }

    pub fn errors(self) -> u64 {
        self.server_errors + self.abandoned + self.handshakes_failed
    }
}

impl From<&[TrafficSample]> for Minute {
    fn from(samples: &[TrafficSample]) -> Self {
        let sum = |pick: fn(&TrafficSample) -> u32| samples.iter().map(pick).map(u64::from).sum();
        Self {
            requests: sum(TrafficSample::requests),
            redirects: sum(|sample| sample.classes[1].get()),
            server_errors: sum(TrafficSample::server_errors),
            abandoned: sum(|sample| sample.abandoned.get()),
            handshakes: sum(|sample| sample.handshakes.get()),
            handshakes_failed: sum(|sample| sample.handshakes_failed.get()),
        }
    }
}

/// The samples of the last 15 minutes. Empty ones are not stored, because among thousands of hosts
/// most have only occasional traffic.
#[derive(Default)]
pub struct TrafficSeries {
    /// Bit `n` is set if there was traffic `n` steps ago.
    active_steps: u64,
    /// One sample for each set bit, oldest first.
    active: Vec<TrafficSample>,
}

const _: () = assert!(SAMPLES <= u64::BITS as usize);

impl TrafficSeries {
    pub fn push(&mut self, sample: TrafficSample) {
        const OLDEST: u64 = 1 << (SAMPLES - 1);

        if self.active_steps & OLDEST != 0 {
            self.active.remove(0);
        }
        self.active_steps = (self.active_steps & !OLDEST) << 1;
        if sample == TrafficSample::default() {
            return;
        }

        // Growing to full size at once fragments the heap less than doubling does.
        if self.active.len() == PER_MINUTE {
            self.active.reserve_exact(SAMPLES - PER_MINUTE);
        }
        self.active.push(sample);
        self.active_steps |= 1;
    }

    /// Returns the samples of the last `N` steps, oldest first.
    pub fn last<const N: usize>(&self) -> [TrafficSample; N] {
        let mut samples = [TrafficSample::default(); N];
        let mut active = self.active.iter().rev();
        for (age, sample) in (0..SAMPLES).zip(samples.iter_mut().rev()) {
            if self.active_steps & (1 << age) != 0 {
                *sample = active.next().copied().unwrap_or_default();
            }
        }
        samples
    }

    pub fn is_idle(&self) -> bool {
        self.active.is_empty()
    }

    pub fn minutes(&self) -> impl DoubleEndedIterator<Item = Minute> {
        let samples = self.last::<SAMPLES>();
        let starts = (0..SAMPLES).step_by(PER_MINUTE);
        starts.map(move |start| Minute::from(&samples[start..start + PER_MINUTE]))
    }

    pub fn last_minute(&self) -> Minute {
        Minute::from(self.last::<PER_MINUTE>().as_slice())
    }

    /// Returns whether the last sample has requests and none of them failed.
    pub fn has_recovered(&self) -> bool {
        let [last] = self.last::<1>();
        last.requests() > 0 && last.classes[3].get() == 0
    }

    /// Returns the number of failed handshakes since a client last succeeded. Returns `None` if one
    /// succeeded recently, or if the failures have stopped.
    pub fn handshake_failure_streak(&self) -> Option<u64> {
        // The extra step covers a client that connects once a minute.
        let recent = self.last::<{ PER_MINUTE + 1 }>();
        let failed = |sample: &TrafficSample| u64::from(sample.handshakes_failed.get());
        if recent.iter().any(TrafficSample::has_working_client)
            || recent.iter().all(|sample| failed(sample) == 0)
        {
            return None;
        }

        let newest_first = self.active.iter().rev();
        let streak = newest_first.take_while(|sample| !sample.has_working_client());
        Some(streak.map(failed).sum())
    }

    /// Returns the age in seconds of the oldest sample in the last minute in which at least
    /// `percent` of the requests failed. The newest sample has age 0.
    pub fn age_of_failures(&self, percent: u64) -> i64 {
        let fails = |sample: &TrafficSample| {
            let failed = u64::from(sample.classes[3].get());
            failed > 0 && failed * 100 >= percent * u64::from(sample.requests())
        };
        let newest_first = (0..).zip(self.last::<PER_MINUTE>().into_iter().rev());
        let oldest = newest_first.filter(|(_, sample)| fails(sample)).last();
        oldest.map_or(0, |(steps, _)| steps * i64::from(STEP))
    }

    /// Returns the median milliseconds until a response head over the last minute, or `None` if
    /// there was no response.
    pub fn latency(&self) -> Option<f64> {
        median_wait(&self.last::<PER_MINUTE>(), 1)
    }

    /// Returns the earlier and the current latency, if the whole last minute was much slower than
    /// before.
    pub fn slowdown(&self) -> Option<(f64, f64)> {
        const FACTOR: f64 = 5.0;

        let is_slow = |sample: &TrafficSample| sample.wait.milliseconds() >= SLOW_MILLISECONDS;
        if !self.last::<PER_MINUTE>().iter().all(is_slow) {
            return None;
        }

        let samples = self.last::<SAMPLES>();
        let before = median_wait(&samples[..SAMPLES - PER_MINUTE], 2 * PER_MINUTE)?;
        let now = self.latency()?;

        // Long polls become the median whenever the other traffic drops.
        let with_polls = samples
            .iter()
            .filter(|sample| sample.flags & TrafficSample::LONG_POLLS != 0);
        if now >= LONGEST_MILLISECONDS && with_polls.count() >= PER_MINUTE {
            return None;
        }
        (now >= FACTOR * before).then_some((before, now))
    }
}

/// Returns the median wait in milliseconds, or `None` if fewer than `min_samples` samples have a
/// response.
fn median_wait(samples: &[TrafficSample], min_samples: usize) -> Option<f64> {
    let mut waits: Vec<_> = samples.iter().map(|sample| sample.wait).collect();
    waits.retain(|wait| *wait != Latency::default());
    if waits.len() < min_samples {
        return None;
    }
    waits.sort_unstable();
    Some(waits.get(waits.len() / 2)?.milliseconds())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn series_stores_only_steps_with_traffic(
            runs in prop::collection::vec((any::<bool>(), 1..70u32), 1..6),
        ) {
            let mut series = TrafficSeries::default();
            let mut expected = [TrafficSample::default(); SAMPLES];
            for (has_traffic, steps) in runs {
                for step in 1..=steps {
                    let handshakes = CompactCount::new(if has_traffic { step } else { 0 });
                    let sample = TrafficSample { handshakes, ..TrafficSample::default() };
                    series.push(sample);
                    expected.rotate_left(1);
                    expected[SAMPLES - 1] = sample;
                }

                let active = expected.iter().filter(|sample| **sample != TrafficSample::default());
                prop_assert!(series.last::<SAMPLES>() == expected);
                prop_assert_eq!(series.active.len(), active.count());
                prop_assert!(series.active.capacity() <= SAMPLES);
            }
        }

        #[test]
        fn counts_keep_their_precision(small in 0..4096u32, large in 0..=CompactCount::MAX_VALUE) {
            prop_assert_eq!(CompactCount::new(small).get(), small);
            prop_assert!(large - CompactCount::new(large).get() <= large / 2000);
            prop_assert_eq!(CompactCount::new(u32::MAX - small).get(), CompactCount::MAX_VALUE);
        }

        #[test]
        fn latencies_keep_their_precision(milliseconds in 1.1..60_000.0) {
            prop_assert!((Latency::new(milliseconds).milliseconds() / milliseconds - 1.0).abs() < 0.022);
        }
    }

    #[test]
    fn overflow_is_an_increase_but_route_removal_is_not() {
        let mut totals = Totals {
            classes: [u32::MAX, 500, 0, 0],
            ..Totals::default()
        };
        let increase = totals.advance(Totals {
            classes: [4, 100, 7, 0],
            ..Totals::default()
        });
        assert_eq!(increase.classes, [5, 0, 7, 0]);
    }
}
