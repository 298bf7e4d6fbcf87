//! HTTP/1.1, HTTP/2, HTTP/3 and the other protocols that clients use.

pub mod expect;
pub mod framing;
pub mod grpc_metadata;
pub mod grpc_web;
pub mod h2spec;
pub mod header_case;
pub mod http1;
pub mod http2;
pub mod http2_attacks;
pub mod http3;
pub mod lifetimes;
pub mod postgres;
pub mod proxy_protocol;
pub mod slow_clients;
pub mod tcp_services;
pub mod timeouts;
pub mod tolerance;
pub mod udp_services;
pub mod upgrades;
pub mod websockets;
