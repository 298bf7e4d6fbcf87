//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use crate::traces::context::TraceContext;

pub fn traceparent(bytes: &[u8]) {
    let Some(context) = TraceContext::parse(bytes) else { return };
    assert_eq!(TraceContext::parse(context.to_string().as_bytes()), Some(context));
}
