//! Test support (feature `testing`): ports, unreachable addresses and waiting.

pub mod ports;
pub mod unreachable;

use std::thread;
use std::time::{Duration, Instant};

/// Timeout for all operations.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until `condition` is true. `what` describes it in the error message.
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TEST_TIMEOUT, "timeout: {what}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Like [`eventually`], without blocking the thread.
pub async fn eventually_async(what: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TEST_TIMEOUT, "timeout: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
