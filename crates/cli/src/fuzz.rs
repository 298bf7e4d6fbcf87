//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use crate::policy::ztunnel_log::Denial;

/// A prefix of kubectl must not change how a line is read.
pub fn ztunnel_log(bytes: &[u8]) {
    for line in String::from_utf8_lossy(bytes).lines() {
        let prefixed = format!("[pod/ztunnel-1/istio-proxy] {line}");
        assert_eq!(Denial::parse(line), Denial::parse(&prefixed));
    }
}
