//! An empty package that enables the features that tests add to the program's crates. Cargo unifies
//! features among the selected packages, so `cargo run`, `cargo test` and a single crate's tests
//! share one build.
//!
//! Builds for users select only the `portcullis` package, as `cargo install` does, and have none of
//! these features.

use portcullis_testing as _;
