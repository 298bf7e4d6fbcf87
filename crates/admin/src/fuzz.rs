//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use portcullis_settings::Settings;

use crate::api::explain::question::ExplainRequest;
use crate::api::query::Query;

/// Checks that the request that `explain` builds has a path, as real requests do.
pub fn admin_query(bytes: &[u8]) {
    let query = Query::new(&format!("url={}", String::from_utf8_lossy(bytes)));
    if let Ok(question) = ExplainRequest::new(&query, &Settings::default()) {
        assert!(question.request.uri().path().starts_with('/'));
    }
}
