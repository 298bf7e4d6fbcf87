//! HTTP/2 server (RFC 9113) for a single thread. A [`Http2Connection`] reads frames and returns
//! requests. A stream's handles write frames directly into the connection's output buffer.
//!
//! Malformed requests are returned as [`HeadFault`] or reset the stream. Flow-control windows and
//! the `budget` for control frames limit the resources that a client can use.
//!
//! The proxy's client for backends (`upstream::multiplexed`) shares the frames, HPACK and windows.

mod budget;
mod config;
mod connection;
mod delivery;
pub mod flow;
pub mod frame;
mod handles;
pub mod hpack;
pub mod output;
pub mod pieces;
pub mod priority;
mod receive;
mod request;
pub mod settings;
mod state;
mod stream;
#[cfg(test)]
mod tests;

pub use budget::ControlFrameBudget;
pub use config::{Http2Config, ReceiveLimits, Windows};
pub use connection::{Http2Connection, Http2End, StreamRequest};
pub use frame::{ErrorCode, Http2Reset, Violation};
pub use handles::{Http2RequestStream, Http2ResponseStream};
pub use request::{FieldCollector, HeadFault, Kind as BlockKind, RequestHead, parse_length};
pub use stream::register_waker;
