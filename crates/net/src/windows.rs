//! Flow-control windows that follow the path. A window limits a transfer to its size per round trip, so that of a
//! distant peer grows with the speed of its reader. The windows of one thread grow out of one budget.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use crate::buffers;

/// The most that one window grows, and that those of a thread grow together, in bytes.
const MAX_GROWTH: u32 = 15 << 20;
pub const MAX_BUDGET: u32 = 256 << 20;
/// Below this round trip, the fixed windows allow a gigabit per second.
const NEAR: Duration = Duration::from_millis(2);
/// A peer can delay the answer that measures its round trip.
const FARTHEST: Duration = Duration::from_secs(1);
/// A window holds the data of this many round trips, so that it stays ahead of a sender that doubles its rate.
const ROUND_TRIPS: u32 = 4;

thread_local! {
    static BUDGET: Cell<u32> = const { Cell::new(MAX_BUDGET) };
    static LENT: Cell<u32> = const { Cell::new(0) };
}

/// Sets what the windows of this thread may grow together, in bytes.
pub fn set_budget(bytes: usize) {
    BUDGET.set(bytes.min(MAX_BUDGET as usize) as u32);
}

/// The round trip to the application at the other end. The kernel only knows that to the next TCP proxy.
#[derive(Clone, Copy, Debug)]
pub enum Path {
    /// A question was sent at this time.
    Asked(Instant),
    Near,
    Distant(Duration),
}

impl Path {
    pub fn asked() -> Self {
        Self::Asked(Instant::now())
    }

    /// Records the answer. Only the first one counts.
    pub fn answered(&mut self) {
        if let Self::Asked(start) = self {
            let round_trip = start.elapsed();
            *self = if round_trip < NEAR { Self::Near } else { Self::Distant(round_trip.min(FARTHEST)) };
        }
    }

    #[inline]
    pub fn distance(self) -> Option<Duration> {
        if let Self::Distant(round_trip) = self { Some(round_trip) } else { None }
    }
}

/// The part of one window that is lent from the budget, until it is dropped.
#[derive(Default)]
pub struct Growth {
    lent: u32,
    /// What `lent` shrinks to.
    wanted: u32,
    /// Start of the current measurement, and the bytes that were read since.
    since: Option<Instant>,
    read: usize,
}

impl Growth {
    pub fn bytes(&self) -> u32 {
        self.lent
    }

    /// Records that the reader has taken `length` bytes from a window of `size`, which includes this growth. Returns the
    /// change of the size. Credit cannot be taken back, so it shrinks by `length` at most.
    pub fn follow(&mut self, length: usize, size: u32, round_trip: Duration) -> i64 {
        let before = self.lent;
        self.read += length;
        if self.read >= size as usize / 2 {
            let fixed = size.saturating_sub(before);
            self.wanted = self.measure(size, round_trip).saturating_sub(fixed).min(MAX_GROWTH);
        }
        // Half of what the others leave, so that some remains for the next one.
        let others = LENT.get() - before;
        let share = if buffers::are_small() { 0 } else { BUDGET.get().saturating_sub(others) / 2 };
        self.wanted = self.wanted.min(share);
        self.lent = self.wanted.max(before.saturating_sub(u32::try_from(length).unwrap_or(u32::MAX)));
        LENT.set(others + self.lent);
        i64::from(self.lent) - i64::from(before)
    }

    /// Returns the size that the speed of the reader needs, and starts the next measurement.
    fn measure(&mut self, size: u32, round_trip: Duration) -> u32 {
        let (now, read) = (Instant::now(), std::mem::take(&mut self.read));
        let Some(since) = self.since.replace(now) else { return size };
        let per_round_trip = read as u128 * round_trip.as_micros() / (now - since).as_micros().max(1);
        // Data arrives in bursts, but never more than the window in a round trip.
        (per_round_trip.min(size.into()) as u32).saturating_mul(ROUND_TRIPS)
    }
}

impl Drop for Growth {
    #[inline]
    fn drop(&mut self) {
        LENT.set(LENT.get() - self.lent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXED: u32 = 256 << 10;
    const PIECE: u32 = 16 << 10;
    const ROUND_TRIP: Duration = Duration::from_millis(100);

    /// Reads at `speed` bytes per round trip, or as the window allows. Returns the size after `rounds`.
    async fn transfer(growth: &mut Growth, speed: u32, rounds: usize) -> u32 {
        for _ in 0..rounds {
            let pieces = speed.min(FIXED + growth.bytes()) / PIECE;
            for _ in 0..pieces {
                tokio::time::advance(ROUND_TRIP / pieces).await;
                let change = growth.follow(PIECE as usize, FIXED + growth.bytes(), ROUND_TRIP);
                assert!(change >= -i64::from(PIECE));
            }
        }
        FIXED + growth.bytes()
    }

    #[tokio::test(start_paused = true)]
    async fn a_window_follows_the_speed_of_its_reader() {
        let mut growth = Growth::default();
        assert_eq!(transfer(&mut growth, FIXED / 8, 50).await, FIXED);
        assert_eq!(transfer(&mut growth, 1 << 20, 10).await, 4 << 20);
        assert_eq!(transfer(&mut growth, u32::MAX, 3).await, FIXED + MAX_GROWTH);
        assert_eq!(transfer(&mut growth, FIXED / 8, 2000).await, FIXED);
    }

    #[tokio::test(start_paused = true)]
    async fn windows_share_the_budget_and_return_it() {
        set_budget(8 << 20);
        let mut windows: [Growth; 3] = Default::default();
        for growth in &mut windows {
            transfer(growth, u32::MAX, 5).await;
        }
        assert_eq!(windows.each_ref().map(Growth::bytes), [4 << 20, 2 << 20, 1 << 20]);
        drop(windows);
        assert_eq!(transfer(&mut Growth::default(), u32::MAX, 5).await, FIXED + (4 << 20));
    }

    #[tokio::test(start_paused = true)]
    async fn windows_shrink_while_memory_is_scarce() {
        let mut growth = Growth::default();
        assert_eq!(transfer(&mut growth, u32::MAX, 6).await, FIXED + MAX_GROWTH);
        buffers::set_sizes(0, true);
        assert_eq!(transfer(&mut growth, u32::MAX, 1).await, FIXED);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_answer_gives_the_distance() {
        for (delay, distance) in [(1, None), (80, Some(80)), (60_000, Some(1000))] {
            let mut path = Path::asked();
            assert_eq!(path.distance(), None);
            for _ in 0..2 {
                tokio::time::advance(Duration::from_millis(delay)).await;
                path.answered();
            }
            assert_eq!(path.distance(), distance.map(Duration::from_millis));
        }
    }
}
