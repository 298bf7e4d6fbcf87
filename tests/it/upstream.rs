//! Backends: their addresses, load balancing, retries and buffering.

pub mod affinity;
pub mod backend_compatibility;
pub mod backends;
pub mod bound_logins;
pub mod dns_answers;
pub mod dual_stack;
pub mod endpoints;
pub mod failover;
mod final_dot;
pub mod http2_backends;
pub mod load_balancing;
pub mod request_buffering;
pub mod response_buffering;
pub mod responses;
pub mod retries;
mod rollouts;
pub mod standby;
pub mod unix_sockets;
pub mod waiting;
