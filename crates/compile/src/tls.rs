//! The certificate of each host, with its staple and the TLS options. Start reading at
//! `host_certificates`.

pub mod bundles;
pub mod certificates;
pub(crate) mod cipher_suites;
pub(crate) mod client_auth;
pub(crate) mod expiries;
pub(crate) mod host_certificates;
pub(crate) mod inherited_certificates;
pub mod issuance;
pub(crate) mod revocation;
pub mod staples;
pub(crate) mod ticket_keys;
