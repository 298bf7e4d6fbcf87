//! ACME client (RFC 8555): orders and renews one certificate per name
//! (`docs/adr/0032-acme-with-shared-state.md`).
//!
//! ```text
//! wanted ──► planner ──► jobs ──► CA
//!              ▲  │        │
//!              │  │        ▼
//!              └──┼──── storage ◄──► other replicas
//!                 ▼
//!        Issued, challenges for the data plane
//! ```
//!
//! `planner`, `record` and `document` have no I/O and no clock, so `simulation` runs them through a
//! year. Certificates and challenges reach the data plane only through the storage: the replica
//! that orders is no special case.
//!
//! Start reading at `task`, the loop around the planner. `planner::name` decides when a name needs
//! an order, and `order` runs it.

mod accounts;
mod activity;
mod ask;
mod certificate;
mod chain;
mod challenge;
pub(crate) mod dns;
mod document;
mod endpoint;
mod export;
mod failure;
mod forced;
mod format;
mod http;
mod key;
mod lenient;
mod order;
mod planner;
mod record;
mod renewal;
mod session;
#[cfg(test)]
mod simulation;
mod storage;
mod subject;
mod task;
#[cfg(test)]
mod testing;
mod yaml;

pub use accounts::{AcmeAccounts, is_enabled};
pub use activity::{AcmeActivity, AskResult};
pub use challenge::ChallengeSolver;
pub use export::stored_certificate;
pub use forced::renew;
pub use planner::CustomerOrder;
pub use renewal::default_renewal;
pub use storage::Storage;
pub use subject::{AcmeCertificateRequest, AcmeSubject, WantedCertificates};
pub use task::{AcmeTask, Issued, Revocations};

/// Returns the errors in the `acme-accounts` and `acme-dns` files. A missing file is not an error,
/// because it may exist where the gateway runs.
pub fn check_files(
    settings: &portcullis_settings::Settings,
) -> impl Iterator<Item = anyhow::Error> {
    let mut errors = Vec::new();
    if let Some(file) = &settings.acme_accounts
        && file.exists()
    {
        errors.extend(accounts::AcmeAccounts::load(settings).err());
    }
    if let Some(file) = &settings.acme_dns
        && file.exists()
    {
        errors.extend(dns::DnsProviders::load(Some(file)).err());
    }
    errors.into_iter()
}
