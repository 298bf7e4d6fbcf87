//! Reads the cookies of a request.

use http::header::COOKIE;
use memchr::memchr_iter;
use portcullis_base::clock;
use portcullis_base::fields::Fields;
use portcullis_snapshot::backends::affinity::{Affinity, AffinityToken, SessionHeader};

/// Returns the first valid token of a session.
pub fn session(headers: &Fields, affinity: &Affinity) -> Option<AffinityToken> {
    let read = |value| affinity.read(value, clock::now);
    match &affinity.header {
        Some(name) => headers
            .get_all(name)
            .find_map(|value| read(SessionHeader::parse(value.as_bytes()).token?)),
        None => all(headers, &affinity.cookie.name).find_map(read),
    }
}

/// Returns the values of all cookies with this name, in the order of the request. Browsers send the
/// one with the longest path first.
pub fn all<'a>(headers: &'a Fields, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let pairs = headers
        .get_all(COOKIE)
        .flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| {
        let value = pair
            .trim_ascii()
            .strip_prefix(name.as_bytes())?
            .strip_prefix(b"=")?;
        Some(value)
    })
}

/// Returns the first cookie with this name, ignoring case.
pub fn in_any_case<'a>(headers: &'a Fields, name: &str) -> Option<&'a [u8]> {
    let mut pairs = headers
        .get_all(COOKIE)
        .flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| {
        let (own, rest) = pair.trim_ascii().split_at_checked(name.len())?;
        let value = rest.strip_prefix(b"=")?;
        own.eq_ignore_ascii_case(name.as_bytes()).then_some(value)
    })
}

/// Yields one item for each position at which some parser would find a cookie with this name: even
/// after a space or a comma, or with spaces before `=`.
pub fn lookalikes<'a>(headers: &'a Fields, name: &'a str) -> impl Iterator<Item = ()> {
    headers.get_all(COOKIE).flat_map(move |field| {
        let bytes = field.as_bytes();
        memchr_iter(b'=', bytes).filter_map(move |at| {
            let before = bytes
                .get(..at)?
                .trim_ascii_end()
                .strip_suffix(name.as_bytes())?;
            before
                .last()
                .is_none_or(|byte| b"; \t,".contains(byte))
                .then_some(())
        })
    })
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn finds_cookies_by_name_in_all_fields() {
        let mut headers = Fields::new();
        for field in ["a=1; ab=2;a=3", "b; a; =; ;;a=;xa=4", "a=x=y; A=5"] {
            headers.append(COOKIE, HeaderValue::from_static(field));
        }
        headers.append(
            COOKIE,
            HeaderValue::from_bytes(b"\xff=\xff; a=\xff").unwrap(),
        );
        let found: Vec<_> = all(&headers, "a").collect();
        assert_eq!(found, [&b"1"[..], b"3", b"", b"x=y", b"\xff"]);
        assert_eq!(all(&headers, "none").count(), 0);
    }
}
