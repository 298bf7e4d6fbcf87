//! Test support (feature `testing`): ports, open files, unreachable addresses and waiting.

mod children;
pub mod open_files;
pub mod ports;
pub mod unreachable;

use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{env, thread};

/// Timeout for one operation, such as a read. Below the gateway's default timeouts of 60 s, so that
/// a test that expects a connection to close does not pass because of them.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(50);

/// Only a failing test waits this long. The `DEADLINE` environment variable overrides it, in
/// seconds.
static DEADLINE: LazyLock<Duration> = LazyLock::new(|| {
    let seconds = env::var("DEADLINE").ok().and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.unwrap_or(120))
});

/// Repeats `check` until it returns `true`, `Some` or `Ok`, and returns the value.
///
/// # Panics
/// After two minutes, or as soon as a process that this thread started has failed. Fixtures then
/// print their logs. A test that expects the failure must collect the exit status first.
#[track_caller]
pub fn eventually<O: CheckOutcome>(what: &str, mut check: impl FnMut() -> O) -> O::Value {
    let mut wait = Wait::new(what);
    loop {
        match check().into_result() {
            Ok(value) => return value,
            Err(error) => thread::sleep(wait.next_pause(&error)),
        }
    }
}

/// Like [`eventually`], without blocking the thread.
pub async fn eventually_async<O: CheckOutcome>(
    what: &str,
    mut check: impl AsyncFnMut() -> O,
) -> O::Value {
    let mut wait = Wait::new(what);
    loop {
        match check().await.into_result() {
            Ok(value) => return value,
            Err(error) => tokio::time::sleep(wait.next_pause(&error)).await,
        }
    }
}

struct Wait<'a> {
    what: &'a str,
    started_at: Instant,
    failure_before_check: Option<String>,
}

impl<'a> Wait<'a> {
    fn new(what: &'a str) -> Self {
        Self {
            what,
            started_at: Instant::now(),
            failure_before_check: children::unnoticed_failure(),
        }
    }

    /// Returns a pause that grows with the wait, so that polling leaves the CPU to the program
    /// under test.
    #[track_caller]
    fn next_pause(&mut self, error: &str) -> Duration {
        let what = self.what;

        // A new failure gets one more check, because the test may be waiting for exactly that.
        let failure = children::unnoticed_failure();
        if let (Some(_), Some(failure)) = (&self.failure_before_check, &failure) {
            panic!("{failure}, while waiting for: {what}\n{error}");
        }
        self.failure_before_check = failure;

        let waited = self.started_at.elapsed();
        assert!(waited < *DEADLINE, "timeout: {what}\n{error}");
        (waited / 8).clamp(Duration::from_millis(2), Duration::from_millis(50))
    }
}

/// Result of one check in [`eventually`].
pub trait CheckOutcome {
    type Value;

    fn into_result(self) -> Result<Self::Value, String>;
}

impl CheckOutcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> CheckOutcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T> CheckOutcome for Result<T, String> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}
