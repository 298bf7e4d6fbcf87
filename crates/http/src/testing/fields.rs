//! Names and values of header fields from text.

use http::{HeaderName, HeaderValue};
use portcullis_base::fields::Fields;

pub fn name(text: &str) -> HeaderName {
    text.parse().unwrap()
}

pub fn value(text: &str) -> HeaderValue {
    text.parse().unwrap()
}

pub fn fields<'a>(lines: impl IntoIterator<Item = (&'a str, &'a str)>) -> Fields {
    lines
        .into_iter()
        .map(|(left, right)| (name(left), value(right)))
        .collect()
}
