//! The resources of ztunnel, reduced to the fields that are sent.

pub mod security;
pub mod workload;
