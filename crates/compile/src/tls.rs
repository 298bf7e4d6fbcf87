//! The certificate of each host, with its staple and the TLS options.
//!
//! A changed Secret takes this way to the SNI map:
//!
//! 1. `host_certificates` finds the Ingresses that may provide a certificate for an affected host.
//! 2. `certificates::claims` resolves each of their references to a Secret. It asks
//!    `certificates::gate` whether the new certificate may replace the one in use.
//! 3. [`certificates`] chooses among the results, and `host_certificates` writes the choice to the
//!    snapshot.
//! 4. [`staples`] adds the OCSP staple and the revocation status of each leaf in use.

pub mod bundles;
pub mod certificates;
pub(crate) mod cipher_suites;
pub(crate) mod client_auth;
pub(crate) mod expiries;
pub(crate) mod host_certificates;
pub(crate) mod inherited_certificates;
pub mod issuance;
pub mod issued;
pub(crate) mod mounted;
pub(crate) mod out_of_date;
pub(crate) mod revocation;
pub mod staples;
pub(crate) mod ticket_keys;
