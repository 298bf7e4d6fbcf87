//! Metrics, traces, the access log and the gateway's own log. Requests never wait for any of them:
//! counters are atomics, and log lines and spans are dropped if a writer cannot keep up.
//!
//! Start with [`worker_stats`] and [`route_stats`], which hold the counters, and with
//! [`access_log`]. [`reasons`] lists why the gateway responds to a request itself.

pub mod access_log;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod gauge;
pub mod generations;
pub mod handshake_failures;
pub mod histogram;
pub mod host_events;
pub mod logging;
pub mod negotiations;
pub mod overload;
pub mod policy_stats;
pub mod reasons;
pub mod route_stats;
pub mod traces;
pub mod untrusted_peers;
pub mod version;
pub mod worker_stats;
mod writers;
