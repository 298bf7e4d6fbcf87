//! System time since the Unix epoch. An earlier time is treated as 0.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub fn since_epoch() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// In seconds. Needs no system call on Linux.
pub fn seconds() -> u64 {
    since_epoch().as_secs()
}

/// The Unix time in seconds. It is signed, like the times in certificates.
pub fn now() -> i64 {
    i64::try_from(seconds()).unwrap_or(i64::MAX)
}
