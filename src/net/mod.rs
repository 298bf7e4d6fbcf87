//! Sockets: listening, accepting, the PROXY protocol, relaying, draining and timeouts. The only module with `unsafe`.

pub mod connect;
pub mod connections;
pub mod deadlines;
pub mod drain;
pub mod handshakes;
pub mod interfaces;
pub mod limited;
pub mod listen;
pub mod proxy_protocol;
pub mod quic;
pub mod relay;
pub mod scratch;
pub mod send_queue;
pub mod socket_activation;
mod splice;
pub mod stall;
pub mod subscriber;
pub mod turns;
pub mod udp;
