//! Test support (feature `testing`).

pub mod certificates;
