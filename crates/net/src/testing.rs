//! Test support (feature `testing`): ports, unreachable addresses and waiting.

pub mod ports;
pub mod unreachable;

use std::thread;
use std::time::{Duration, Instant};

/// Timeout for one operation, such as a read. Below the gateway's default timeouts of 60 s, so that
/// a test that expects a connection to close does not pass because of them.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(50);

/// Only a failing test waits this long.
const DEADLINE: Duration = Duration::from_secs(120);

/// Repeats `check` until it returns `true`, `Some` or `Ok`, and returns the value. After two
/// minutes, panics with `what` and the last error.
#[track_caller]
pub fn eventually<O: Outcome>(what: &str, mut check: impl FnMut() -> O) -> O::Value {
    let started_at = Instant::now();
    loop {
        match check().into_result() {
            Ok(value) => return value,
            Err(error) => thread::sleep(poll_interval(started_at, what, &error)),
        }
    }
}

/// Like [`eventually`], without blocking the thread.
pub async fn eventually_async<O: Outcome>(
    what: &str,
    mut check: impl AsyncFnMut() -> O,
) -> O::Value {
    let started_at = Instant::now();
    loop {
        match check().await.into_result() {
            Ok(value) => return value,
            Err(error) => tokio::time::sleep(poll_interval(started_at, what, &error)).await,
        }
    }
}

/// Grows with the wait, so that polling leaves the CPU to the program under test. Panics after the
/// deadline.
#[track_caller]
fn poll_interval(started_at: Instant, what: &str, error: &str) -> Duration {
    let waited = started_at.elapsed();
    assert!(waited < DEADLINE, "timeout: {what}\n{error}");
    (waited / 8).clamp(Duration::from_millis(2), Duration::from_millis(50))
}

/// Result of one check in [`eventually`].
pub trait Outcome {
    type Value;

    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T> Outcome for Result<T, String> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}
