//! The sockets of a generation, and the servers on them that carry no traffic.

pub(crate) mod admin_port;
pub(crate) mod http3;
pub(crate) mod port_thread;
pub(crate) mod sockets;
pub(crate) mod tcp_ports;
pub(crate) mod udp_ports;
pub(crate) mod webhook;
