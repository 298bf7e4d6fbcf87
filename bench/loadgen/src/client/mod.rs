//! One client for each protocol.

pub mod grpc;
pub mod grpc_web;
pub mod http1;
pub mod http2;
pub mod http3;
pub mod tls;
pub mod websocket;

pub trait Client: 'static {
    /// Performs one operation and checks its result.
    async fn exchange(&mut self) -> anyhow::Result<()>;
}
