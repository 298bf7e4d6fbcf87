//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use std::collections::hash_map::RandomState;

use portcullis_base::document::Element;
use portcullis_store::objects::{Object, ReadyPolicy, policy_document};
use serde::Deserialize;

use crate::directory::content::decode_manifest;

/// Encoding a valid policy and decoding it again must return the same policy.
pub fn manifests(bytes: &[u8]) {
    for defined in decode_manifest(bytes, &RandomState::new()).objects {
        if let Object::ReadyPolicy(ReadyPolicy { policy, .. }) = defined.object {
            let written = policy_document::to_value(&policy);
            let read = Element::deserialize(&written).expect("any JSON");
            let again = policy_document::decode(&read).expect("its own document");
            assert_eq!(again, *policy);
        }
    }
}
