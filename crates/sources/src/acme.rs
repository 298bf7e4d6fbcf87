//! ACME client (RFC 8555): orders and renews one certificate per host (`docs/adr/0032-acme-with-shared-state.md`).
//!
//! ```text
//! hosts ──► task ──► order ──► storage ──► task of every replica ──► Issued, challenges for the data plane
//! ```
//!
//! Certificates and challenges reach the data plane only through the storage, so the replica that orders is no
//! special case.

mod accounts;
mod http;
mod order;
mod renewal;
mod state;
mod storage;
mod task;

pub use accounts::is_enabled;
pub use renewal::default_renewal;
pub use storage::Storage;
pub use task::{AcmeTask, Issued};
