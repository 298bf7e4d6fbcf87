//! QUIC server (RFC 9000) for a single thread. quinn-proto implements the protocol; this module
//! connects it to a socket, timers and tasks, without locks or channels.
//!
//! One task receives for a [`QuicEndpoint`] and passes each datagram to its connection's state. The
//! task that owns the [`QuicConnection`] sends. Streams may be used by other tasks on the thread.

mod attempt;
mod bundling;
mod connection;
mod endpoint;
mod fragments;
mod limits;
mod options;
mod router;
mod socket;
mod state;
pub mod steering;
mod stream;
mod window;

pub use attempt::QuicAttempt;
pub use connection::QuicConnection;
pub use endpoint::{EndpointSocket, GroupSecret, QuicEndpoint};
pub use limits::TransportLimits;
pub use stream::{Aborted, RecvStream, SendStream};
