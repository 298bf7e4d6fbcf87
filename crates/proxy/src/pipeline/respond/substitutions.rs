//! Decides whether `sub_filter` changes a response, and updates its head.

use http::header::{ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, ETAG, LAST_MODIFIED};
use http::{Response, StatusCode};
use portcullis_base::work;
use portcullis_settings::snippets::body_rules::{BodyRules, MediaTypes};
use portcullis_settings::snippets::request_text::{RequestText, RequestValues};
use portcullis_settings::snippets::variables::KEPT_BYTE_COST;

use super::compression::{covers, media_type, weaken_tag};
use crate::client::body::RequestBody;
use crate::upstream::body::ResponseBody;
use crate::upstream::substitution::Substitution;

/// With the variables replaced for one request.
pub struct Substitutions {
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
    types: MediaTypes,
    is_once: bool,
    keeps_last_modified: bool,
}

impl Substitutions {
    /// `blocks` start with the outermost one. `None` if they replace nothing.
    pub fn new<'a>(
        blocks: impl Iterator<Item = &'a BodyRules> + Clone,
        values: &RequestValues<'_>,
    ) -> Option<Self> {
        let pairs = &blocks.clone().filter(|block| !block.substitutions.is_empty()).last()?.substitutions;
        let fill = |text: &RequestText| {
            let text = text.fill_bytes(values);
            work::spend(KEPT_BYTE_COST * text.len());
            text
        };
        Some(Self {
            pairs: pairs.iter().map(|(from, to)| (fill(from), fill(to))).collect(),
            types: blocks
                .clone()
                .filter_map(|it| it.substituted_types.as_ref())
                .last()
                .cloned()
                .unwrap_or_default(),
            is_once: blocks.clone().filter_map(|block| block.substitutes_once).last().unwrap_or(true),
            keeps_last_modified: blocks.filter_map(|block| block.keeps_last_modified).last().unwrap_or(false),
        })
    }

    /// A part, a compressed body and gRPC messages stay as they are, because a replacement would corrupt them.
    pub fn apply(self, response: &mut Response<ResponseBody<RequestBody>>) {
        let (status, headers) = (response.status(), response.headers_mut());
        let media_type = media_type(headers).unwrap_or_default();
        let is_fixed = status == StatusCode::PARTIAL_CONTENT
            || status.is_informational()
            || media_type.starts_with("application/grpc")
            || headers.get(CONTENT_ENCODING).is_some_and(|coding| coding != "identity")
            || headers.get(CONTENT_LENGTH).is_some_and(|length| length == "0");
        if is_fixed || !covers(&self.types, &media_type) {
            return;
        }
        headers.remove(CONTENT_LENGTH);
        // Ranges would refer to the body of the backend.
        headers.remove(ACCEPT_RANGES);
        if self.keeps_last_modified {
            weaken_tag(headers);
        } else {
            headers.remove(LAST_MODIFIED);
            headers.remove(ETAG);
        }
        response.body_mut().substitute(Substitution::new(self.pairs, self.is_once));
    }
}
