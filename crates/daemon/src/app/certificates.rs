//! The tasks that get, check and staple certificates, and what is remembered about them.

pub(crate) mod gate_state;
pub(crate) mod issuers;
pub(crate) mod kept_lists;
pub(crate) mod ocsp_metrics;
pub(crate) mod replaced;
pub(crate) mod revocation;
pub(crate) mod stapler;
pub(crate) mod workload_ca;
