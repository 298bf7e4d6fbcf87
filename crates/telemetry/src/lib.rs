//! Metrics, the access log and the gateway's own log. Requests never wait for any of them: counters are atomics, and
//! log lines are dropped and counted if a writer cannot keep up.

pub mod access_log;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod gauge;
pub mod generations;
pub mod handshake_failures;
pub mod histogram;
pub mod host_events;
pub mod logging;
pub mod overload;
pub mod policy_stats;
pub mod reasons;
pub mod route_stats;
pub mod traces;
pub mod untrusted_peers;
pub mod version;
pub mod worker_stats;
