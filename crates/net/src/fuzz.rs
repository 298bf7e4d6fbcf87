//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use crate::{postgres, proxy_protocol};

pub fn postgres_request(bytes: &[u8]) {
    let _ = postgres::parse(bytes);
}

pub fn proxy_header(bytes: &[u8]) {
    let _ = proxy_protocol::parse(bytes);
}
