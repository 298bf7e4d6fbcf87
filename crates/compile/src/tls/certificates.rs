//! Keeps one history per served name, so that no change takes away a working certificate (ADR 69).
//!
//! Ingresses, listeners, files and issuers only configure *candidates*. `decide` runs last, and
//! compares a name's candidates with its *history*: the certificates that its clients have
//! received.
//!
//! | module | job |
//! |---|---|
//! | `configured` | the candidates that a source provides for a name |
//! | `precedence` | the order of files, fallbacks and issuers |
//! | `spare` | the candidate that covers a missed renewal |
//! | `history` | the certificates that the name has served |
//! | `withdrawals` | how long those may stay |
//! | `rollback` | the earlier certificates that the name may return to |
//! | `predecessors` | the replaced keys, with which a renewal can be undone |
//! | `decision` | whether a candidate or a previous certificate is served |
//! | `verdict` | whether one certificate may replace another |
//! | `skipped` | the diagnostics about candidates that are not served |
//!
//! All functions are pure, and an unchanged result keeps its `Arc`.

mod acceptance;
pub(crate) mod backends;
pub(crate) mod configured;
pub(crate) mod decision;
pub(crate) mod deleted_hosts;
mod entries;
pub mod gate;
pub(crate) mod history;
pub(crate) mod hosts;
pub(crate) mod precedence;
pub mod predecessors;
mod preview;
pub mod renewal_warnings;
mod repairs;
mod retention;
mod rollback;
mod served;
mod skipped;
pub(crate) mod spare;
#[cfg(test)]
mod tests;
mod unmatched;
mod validity;
mod verdict;
mod verification;
mod waits;
pub(crate) mod withdrawals;

pub use entries::TlsEntries;
pub use gate::RenewalGate;
pub use precedence::rank;
pub use preview::{Preview, preview};
pub use repairs::can_be_file;
pub use rollback::EarlierLeaves;
pub(crate) use validity::{root_validity_at, validity_at};
#[cfg(test)]
pub(crate) use verification::VERIFICATIONS;
