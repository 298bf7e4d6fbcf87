//! The `Date` field (RFC 9110, section 6.6.1) for responses without one. Formatted once per second.

use std::cell::RefCell;
use std::time::{SystemTime, UNIX_EPOCH};

use http::HeaderValue;

thread_local! {
    /// Unix time in seconds, and its text.
    static WRITTEN: RefCell<(u64, HeaderValue)> = const { RefCell::new((0, HeaderValue::from_static(""))) };
}

pub fn now() -> HeaderValue {
    let now = SystemTime::now();
    let second = now
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs());
    WRITTEN.with_borrow_mut(|(written, value)| {
        if *written != second || value.is_empty() {
            let text = httpdate::fmt_http_date(now);
            *value = HeaderValue::from_str(&text).unwrap_or(HeaderValue::from_static(""));
            *written = second;
        }
        value.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_current_date() {
        let before = SystemTime::now();
        let date = httpdate::parse_http_date(now().to_str().unwrap()).unwrap();
        let after = SystemTime::now();
        let second = std::time::Duration::from_secs(1);
        assert!(
            before - second <= date && date <= after,
            "{before:?} {date:?} {after:?}"
        );
    }
}
