//! Backends: the endpoints of Services, with their health and load. Start reading at [`clusters`].

pub mod abandoned_requests;
pub mod address_rule;
pub mod affinity;
pub mod backend_tls;
pub mod clusters;
pub mod connect_history;
pub mod endpoint_ejection;
pub mod endpoint_health;
pub mod endpoint_host;
pub mod endpoint_load;
pub(crate) mod moment;
pub mod outage;
pub mod relay_outcomes;
pub mod retries;
pub mod slow_start;
pub mod split;
