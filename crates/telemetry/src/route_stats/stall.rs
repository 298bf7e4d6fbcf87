//! Detects that the clients of a route keep leaving, while its backend answers almost nothing.

use std::time::{Duration, Instant};

/// Departures that make a stall. One response cancels as many.
const MIN_DEPARTURES: u32 = 10;
/// The limit lets a few responses end a stall of any length.
const MAX_DEPARTURES: u32 = 100;
/// Departures that are further apart are unrelated.
const MAX_GAP: Duration = Duration::from_secs(60);

/// A run of clients that left without a response.
#[derive(Debug)]
pub struct Stall {
    first: Instant,
    last: Instant,
    /// The number of the route's responses at `last`.
    responses: u64,
    departures: u32,
}

impl Stall {
    pub fn new(now: Instant) -> Self {
        Self {
            first: now,
            last: now,
            responses: 0,
            departures: 0,
        }
    }

    /// Returns the length of the run, or zero while it has too few departures.
    pub fn add_departure(&mut self, responses: u64, now: Instant) -> Duration {
        let answered = u32::try_from(responses.saturating_sub(self.responses)).unwrap_or(u32::MAX);
        self.departures = self
            .departures
            .saturating_sub(answered.saturating_mul(MIN_DEPARTURES));
        if self.departures == 0 || now.duration_since(self.last) > MAX_GAP {
            *self = Self::new(now);
        }

        self.last = now;
        self.responses = self.responses.max(responses);
        self.departures = MAX_DEPARTURES.min(self.departures + 1);
        if self.departures < MIN_DEPARTURES {
            return Duration::ZERO;
        }
        now.duration_since(self.first)
    }
}
