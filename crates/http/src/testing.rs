//! Test support (feature `testing`): header fields and frames.

pub mod encoding;
pub mod fields;
