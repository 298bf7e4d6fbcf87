//! Servers for [`http2`] and [`http3`]. They know neither routes nor TLS.

#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod http2;
pub mod http3;
pub mod response_stream;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
