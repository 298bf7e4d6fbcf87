//! Counts how many of a host's clients accept and reject one certificate, and detects when that
//! gets worse.
//!
//! Only full handshakes count, because a client that resumes a session does not see the
//! certificate.

use portcullis_telemetry::host_events::HandshakeCounts;
use serde::{Deserialize, Serialize};

use super::series::{PER_MINUTE, SAMPLES};

/// Fewer rejections than this in a minute may come from scanners.
const MIN_REJECTIONS: u32 = 10;
/// The lower minimum that applies if clients accepted the previous certificate and none accepts
/// this one.
const MIN_UNANIMOUS_REJECTIONS: u32 = 5;
const MIN_PERCENT: u64 = 10;
/// Up to one client in this many is assumed to accept any certificate, as bots and probes do.
const UNVERIFYING_ONE_IN: u32 = 10;

/// The full handshakes in which a host presented one certificate.
#[derive(Default)]
pub struct CertificateTraffic {
    /// The counts for each step of the last minute. The last entry is the current step.
    steps: [HandshakeCounts; PER_MINUTE],
    pub baseline: Baseline,
    /// Steps since the baseline was halved.
    age: u8,
}

/// The usual traffic of a certificate. Its counts are halved every 15 minutes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    accepted: u32,
    rejected: u32,
    /// The most rejections in one minute.
    peak: u32,
    /// The most accepted handshakes in one minute.
    peak_accepted: u32,
}

impl CertificateTraffic {
    pub fn add(&mut self, counts: HandshakeCounts) {
        let [.., current] = &mut self.steps;
        current.add(counts);
        let minute = self.last_minute();
        self.baseline = Baseline {
            accepted: self.baseline.accepted.saturating_add(counts.completed),
            rejected: self.baseline.rejected.saturating_add(counts.failed),
            peak: self.baseline.peak.max(minute.failed),
            peak_accepted: self.baseline.peak_accepted.max(minute.completed),
        };
    }

    /// Starts the next step, and halves the baseline every 15 minutes. Returns whether any count is
    /// left.
    pub fn end_step(&mut self) -> bool {
        self.steps[0] = HandshakeCounts::default();
        self.steps.rotate_left(1);
        self.age = (self.age + 1) % SAMPLES as u8;
        if self.age == 0 {
            let Baseline {
                accepted,
                rejected,
                peak,
                peak_accepted,
            } = self.baseline;
            self.baseline = Baseline {
                accepted: accepted / 2,
                rejected: rejected / 2,
                peak: peak / 2,
                peak_accepted: peak_accepted / 2,
            };
        }
        self.baseline != Baseline::default()
    }

    pub fn last_minute(&self) -> HandshakeCounts {
        let mut sum = HandshakeCounts::default();
        for step in self.steps {
            sum.add(step);
        }
        sum
    }
}

impl Baseline {
    /// Whether a minute's rejections exceed the baseline in both number and share. Scanners that
    /// were already there raise neither.
    pub fn is_exceeded_by(self, HandshakeCounts { completed, failed }: HandshakeCounts) -> bool {
        let is_unanimous = completed == 0 && self.accepted > 0;
        let total = u64::from(completed) + u64::from(failed);
        let min_rejections = if is_unanimous {
            MIN_UNANIMOUS_REJECTIONS
        } else {
            MIN_REJECTIONS
        };
        let min_percent = MIN_PERCENT.max(2 * self.percent());

        failed >= min_rejections
            && failed > self.peak
            && u64::from(failed) * 100 >= total * min_percent
    }

    /// Whether rejections have replaced the accepted handshakes, instead of adding to them.
    pub fn has_collapsed_to(self, HandshakeCounts { completed, failed }: HandshakeCounts) -> bool {
        completed <= self.peak_accepted.min(failed) / UNVERIFYING_ONE_IN
    }

    /// Returns whether clients accepted the certificate, or `None` if too few have seen it.
    pub fn was_accepted(self) -> Option<bool> {
        (self.total() >= MIN_REJECTIONS.into()).then(|| self.percent() < MIN_PERCENT)
    }

    /// Returns the baseline for a second rotation, where `self` is the first rotation's. A
    /// certificate that was rejected or hardly used says nothing about the usual traffic.
    #[must_use]
    pub fn followed_by(self, next: Self) -> Self {
        if next.total() < MIN_REJECTIONS.into() || next.percent() > self.percent() {
            self
        } else {
            next
        }
    }

    /// Returns the percentage of rejections. The divisor has a minimum, so that a single scanner on
    /// an idle host is not 100 %.
    fn percent(self) -> u64 {
        u64::from(self.rejected) * 100 / self.total().max(MIN_REJECTIONS.into())
    }

    pub fn total(self) -> u64 {
        u64::from(self.accepted) + u64::from(self.rejected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic((completed, failed): (u32, u32)) -> CertificateTraffic {
        let mut traffic = CertificateTraffic::default();
        traffic.add(HandshakeCounts { completed, failed });
        traffic
    }

    #[test]
    fn rejections_are_compared_with_before_and_with_successes() {
        for (case, before, after, expected) in [
            ("all clients reject", (100, 0), (0, 5), true),
            ("too few to tell", (100, 0), (0, 4), false),
            ("some clients reject", (100, 0), (90, 10), true),
            ("a few scanners", (100, 0), (1, 9), false),
            ("many scanners on a busy host", (1000, 0), (1000, 50), false),
            ("a few scanners on an idle host", (0, 0), (0, 9), false),
            ("no traffic before", (0, 0), (0, 10), true),
            ("one scanner before", (0, 1), (0, 10), true),
            (
                "the same scanners while clients pause",
                (100, 20),
                (0, 20),
                false,
            ),
            (
                "more traffic with the same share",
                (100, 20),
                (500, 100),
                false,
            ),
            ("clients join the scanners", (100, 20), (0, 120), true),
            ("never trusted", (0, 10), (0, 500), false),
        ] {
            let is_exceeded = traffic(before)
                .baseline
                .is_exceeded_by(traffic(after).last_minute());
            assert_eq!(is_exceeded, expected, "{case}");
        }
    }

    #[test]
    fn an_unused_certificate_is_forgotten() {
        let mut traffic = traffic((2, 2));
        assert_eq!(
            (0..1000).position(|_| !traffic.end_step()),
            Some(2 * SAMPLES - 1)
        );
    }
}
