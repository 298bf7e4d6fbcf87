//! Merges Ingresses and Gateway API routes into hosts. Start reading at `hosts`.

pub(crate) mod classes;
pub mod gateways;
pub(crate) mod header_fields;
pub(crate) mod host_ingresses;
pub(crate) mod host_wide;
pub(crate) mod hosts;
pub(crate) mod ownership;
pub(crate) mod referenced_data;
pub(crate) mod solvers;
pub(crate) mod state;
pub(crate) mod streams;
pub(crate) mod traces;
