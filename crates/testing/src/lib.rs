//! Support for the suites in `tests/`: certificates, backends that record requests, and clients
//! that send arbitrary bytes. Functions block, and panic on errors.

pub mod backend;
pub mod client;
pub mod curl;
pub mod faketime;
pub mod fuzz;
pub mod geoip;
pub mod hbone;
pub mod hellos;
pub mod knot;
pub mod mesh_traffic;
pub mod openssl;
pub mod pebble;
pub mod process;
pub mod recording;
pub mod tcp;
pub mod vault;

pub use portcullis_certs::testing::certificates;
pub use portcullis_net::testing::{
    TEST_TIMEOUT, eventually, eventually_async, open_files, ports, unreachable,
};
pub use portcullis_proxy::testing::{frames, grpc, http2, message};
pub use portcullis_tls::testing::{quic, wire};
