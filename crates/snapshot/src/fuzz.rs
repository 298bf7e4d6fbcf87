//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use crate::routing::paths::{canonical_path, forwarded_path};

/// The canonical path must be stable and contain no dot segments. The forwarded path must have the
/// same canonical form.
pub fn path(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let Ok(path) = canonical_path(text) else {
        return;
    };
    assert_eq!(canonical_path(&path).expect("canonical"), path);
    assert_eq!(
        canonical_path(forwarded_path(text, &path)).expect("canonical"),
        path
    );
    assert!(path.starts_with('/') && !path.contains("//"));
    assert!(
        path.split('/')
            .all(|segment| segment != "." && segment != "..")
    );
}
