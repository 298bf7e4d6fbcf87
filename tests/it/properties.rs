//! Properties that hold for every combination of features, checked with seeded random manifests.
//!
//! Each round starts one gateway with many hosts. `PORTCULLIS_SEED` is the seed of the first round,
//! and `PORTCULLIS_ROUNDS` the number of rounds.

mod access;
pub mod client;
mod damage;
mod edits;
mod files;
pub mod handshakes;
mod heads;
mod isolation;
pub mod objects;
mod openings;
mod parity;
mod paths;
mod refusals;
mod rounds;
mod servers;
mod site_refusals;
mod slips;
mod truth;

use self::rounds::{Violations, one_in, pick, seeds};
