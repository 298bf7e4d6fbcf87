//! Test helpers, also for other crates (feature `testing`): certificates, backends that record requests, and clients
//! that send arbitrary bytes. Functions block, and panic on errors.

pub mod backend;
pub mod certificates;
pub mod client;
pub mod frames;
pub mod fuzz;
pub mod grpc;
pub mod hbone;
pub mod http2;
pub mod message;
pub mod openssl;
pub mod pebble;
pub mod ports;
pub mod quic;
pub mod recording;
pub mod tcp;
pub mod unreachable;
pub mod wire;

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
