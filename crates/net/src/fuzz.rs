//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use crate::proxy_protocol;

pub fn proxy_header(bytes: &[u8]) {
    let _ = proxy_protocol::parse(bytes);
}
