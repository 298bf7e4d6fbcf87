//! An empty package that enables the features which tests add to the crates of the program. Cargo
//! unifies features among the selected packages, so `cargo run`, `cargo test` and the test of one
//! crate share one build.
//!
//! Builds for users select only the package `portcullis`, as `cargo install` does, and have none of
//! these features.
