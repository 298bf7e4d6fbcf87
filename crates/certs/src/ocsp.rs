//! OCSP protocol (RFC 6960, RFC 5019): requests, verification of responses and the renewal
//! schedule. The network requests are in `stapler`.
//!
//! Invariant: [`response::verify`] has accepted the bytes of every [`Staple`] for one certificate.

pub mod certificate;
pub mod request;
pub mod response;
pub mod schedule;
pub mod signed;
pub mod stapled;
pub mod status;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use response::{ResponseError, Staple};
pub use stapled::Stapled;
pub use status::{OcspReport, OcspState};
