//! One client for each protocol.

pub mod compressed;
pub mod grpc;
pub mod grpc_web;
pub mod hello;
pub mod http1;
pub mod http2;
pub mod http3;
pub mod tls;
pub mod websocket;

pub trait Client: 'static {
    /// Performs one operation and checks its result.
    async fn exchange(&mut self) -> anyhow::Result<()>;

    /// The last operation's round trips for a TLS handshake, or bytes for a compressed body.
    fn quantity(&self) -> usize {
        0
    }
}
