//! Tasks that get certificates from a CA, and ask it about them later.
//!
//! - [`acme`] orders and renews certificates. Start reading there.
//! - [`local_ca`] issues certificates for development hosts.
//! - [`chain_completion`] downloads missing intermediates.
//! - [`revocation`] checks the served certificates against CRLs and renewal information.
//! - [`list_downloads`] keeps the CRLs for the certificates of clients and backends current.

pub mod acme;
pub mod chain_completion;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod list_downloads;
pub mod local_ca;
pub mod revocation;
