//! Corrects what the h2 crate accepts in the fields of a backend, but no client may get (RFC 9113, section 8.2.1).

use http::{HeaderMap, HeaderName, HeaderValue};

/// Removes whitespace around values, as for HTTP/1, and fields whose name is not a token.
pub fn correct(fields: &mut HeaderMap) {
    let mut invalid: Vec<HeaderName> = Vec::new();
    for (name, value) in fields.iter_mut() {
        if name.as_str().contains('"') {
            invalid.push(name.clone());
        }
        let trimmed = value.as_bytes().trim_ascii();
        if trimmed.len() < value.len()
            && let Ok(mut corrected) = HeaderValue::from_bytes(trimmed)
        {
            corrected.set_sensitive(value.is_sensitive());
            *value = corrected;
        }
    }
    invalid.iter().for_each(|name| _ = fields.remove(name));
}
