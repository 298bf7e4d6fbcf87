//! Finds the requests for which a backend may close its connection, instead of rejecting only the
//! stream.

use portcullis_base::message::RequestParts;

/// Servers have limits for a single value that they do not announce.
const LONG_VALUE: usize = 16 << 10;
/// RFC 9113, section 6.5.2.
const FIELD_OVERHEAD: usize = 32;
/// Estimate for the pseudo-header fields and those about the client.
const ADDED_FIELDS: usize = 1024;

/// The size of a request head before compression, in bytes.
#[derive(Clone, Copy)]
pub struct HeadSize {
    total: usize,
    longest_value: usize,
}

impl HeadSize {
    pub fn of(request: &RequestParts) -> Self {
        let target = request
            .uri
            .path_and_query()
            .map_or(0, |target| target.as_str().len());
        let start = Self {
            total: ADDED_FIELDS + target,
            longest_value: target,
        };
        request
            .headers
            .iter()
            .fold(start, |size, (name, value)| Self {
                total: size.total + name.as_str().len() + value.len() + FIELD_OVERHEAD,
                longest_value: size.longest_value.max(value.len()),
            })
    }

    /// Whether the request can share a connection whose peer has this limit for all fields.
    pub fn is_safe(self, limit: usize) -> bool {
        self.total <= limit && self.longest_value <= LONG_VALUE
    }
}
