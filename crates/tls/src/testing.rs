//! Test support (feature `testing`): clients and servers.

pub mod quic;
pub mod server;
pub mod wire;
