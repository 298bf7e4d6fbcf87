//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

mod http2;
mod http3;
pub mod peer;

pub use self::http2::http2_frames;
pub use self::http3::{http3_frames, qpack_block};
