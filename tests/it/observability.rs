//! Logs, metrics, traces and the admin API.

pub mod access_log;
pub mod causes;
pub mod debug_log;
pub mod grpc_status;
mod host_states;
pub mod log;
pub mod metrics;
pub mod monitoring;
mod quiet_hosts;
pub mod served;
pub mod traces;
mod unreachable_api;
pub mod verdicts;
