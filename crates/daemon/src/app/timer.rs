//! A repeating timer for the control loop.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// A repeating timer that, unlike tokio's default `Interval`, neither ticks at once nor makes up
/// for missed ticks.
pub(crate) struct Timer {
    interval: Duration,
    due: Instant,
}

impl Timer {
    /// Creates a timer whose first tick is after one `interval`.
    pub fn every(interval: Duration) -> Self {
        Self {
            interval,
            due: Instant::now() + interval,
        }
    }

    /// Waits for the next tick. It is safe to cancel.
    pub async fn tick(&mut self) {
        sleep_until(self.due).await;
        self.due = Instant::now() + self.interval;
    }
}
