//! HTTP/3 server (RFC 9114) for a single thread, on a [`net::quic`](portcullis_net::quic)
//! connection.
//!
//! `frame`, `message`, `control` and `qpack` parse bytes without I/O. Header fields are validated
//! by the [`http2`](crate::http2) code, because both versions have the same rules for them.

mod connection;
pub mod control;
mod error;
pub mod frame;
pub mod message;
pub mod qpack;
pub mod quota;
mod request;
mod response;
#[cfg(test)]
mod tests;

pub use connection::{Http3Connection, Http3End};
pub use error::{ErrorCode, Http3Violation};
pub use request::{Http3RequestStream, IncomingRequest};
pub use response::Http3ResponseStream;
