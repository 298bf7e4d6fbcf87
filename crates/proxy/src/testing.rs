//! Test support (feature `testing`): messages, frames and peers for HTTP/1, HTTP/2 and gRPC.

pub mod frames;
pub mod grpc;
pub mod http2;
pub mod message;

pub use portcullis_http::testing::fields;
