//! Common field names. A message refers to them by number, so they need no allocation.

use http::HeaderName;

macro_rules! names {
    ($($name:literal)*) => {
        const TEXTS: &[&str] = &[$($name),*];
        pub static NAMES: [HeaderName; TEXTS.len()] = [$(HeaderName::from_static($name)),*];
    };
}

names! {
    "accept" "accept-encoding" "accept-language" "accept-ranges" "access-control-allow-credentials"
    "access-control-allow-origin" "access-control-expose-headers" "age" "alt-svc" "authorization" "baggage"
    "cache-control" "connection" "content-disposition" "content-encoding" "content-language" "content-length"
    "content-range" "content-security-policy" "content-type" "cookie" "cross-origin-opener-policy"
    "cross-origin-resource-policy" "date" "dnt" "etag" "expect" "expires" "grpc-accept-encoding" "grpc-encoding"
    "grpc-message" "grpc-status" "grpc-timeout" "host" "if-modified-since" "if-none-match" "keep-alive"
    "last-modified" "link" "location" "origin" "permissions-policy" "pragma" "priority" "range" "referer"
    "referrer-policy" "sec-ch-ua" "sec-ch-ua-mobile" "sec-ch-ua-platform" "sec-fetch-dest" "sec-fetch-mode"
    "sec-fetch-site" "sec-fetch-user" "sec-gpc" "sec-websocket-accept" "sec-websocket-key" "sec-websocket-version"
    "server" "set-cookie" "strict-transport-security" "te" "traceparent" "tracestate" "transfer-encoding" "upgrade"
    "upgrade-insecure-requests" "user-agent" "vary" "via" "x-content-type-options" "x-forwarded-for"
    "x-forwarded-host" "x-forwarded-port" "x-forwarded-proto" "x-frame-options" "x-powered-by" "x-real-ip"
    "x-request-id" "x-requested-with" "x-xss-protection"
}

const HASH_BITS: u32 = 10;
/// Any odd number that gives each of the names its own hash.
const FACTOR: u32 = 0x9755_d4c1;

/// A perfect hash table from the hash of a name to its number. Free places have `u8::MAX`.
const BY_HASH: [u8; 1 << HASH_BITS] = {
    let mut numbers = [u8::MAX; 1 << HASH_BITS];
    let mut number = 0;
    while number < TEXTS.len() {
        let place = hash(TEXTS[number].as_bytes()) as usize;
        assert!(
            numbers[place] == u8::MAX,
            "two names have the same hash: choose another FACTOR"
        );
        numbers[place] = number as u8;
        number += 1;
    }
    numbers
};

/// Ignores case. Inlined, because the compiler computes it for a constant name.
#[inline(always)]
pub const fn hash(name: &[u8]) -> u16 {
    let (Some(first), Some(last)) = (name.first(), name.last()) else {
        return 0;
    };
    let sample = [
        *first,
        name[name.len() / 2],
        name[name.len().saturating_sub(2)],
        *last,
    ];
    // The bit 0x20 turns an ASCII letter into lower case.
    let key = (u32::from_le_bytes(sample) | 0x2020_2020).wrapping_add(name.len() as u32);
    (key.wrapping_mul(FACTOR) >> (32 - HASH_BITS)) as u16
}

/// The place of `token` in [`NAMES`]. It must have no control characters, which would pass for
/// digits and `-`.
#[inline]
pub fn number(token: &[u8], hash: u16) -> Option<u32> {
    let number = *BY_HASH.get(usize::from(hash))?;
    let known = TEXTS.get(usize::from(number))?.as_bytes();
    let is_same = token.len() == known.len()
        && match token.len() {
            ..4 => are_alike::<1>(token, known),
            4..8 => are_alike::<4>(token, known),
            8.. => are_alike::<8>(token, known),
        };
    is_same.then_some(number.into())
}

/// Compares `N` bytes at a time; the last ones can overlap.
#[inline]
fn are_alike<const N: usize>(token: &[u8], known: &[u8]) -> bool {
    let is_alike = |(a, b): (&[u8; N], &[u8; N])| word(a) | word(&[0x20; N]) == word(b);
    token
        .as_chunks()
        .0
        .iter()
        .zip(known.as_chunks().0)
        .all(is_alike)
        && token
            .last_chunk()
            .zip(known.last_chunk())
            .is_some_and(is_alike)
}

#[inline]
fn word<const N: usize>(bytes: &[u8; N]) -> u64 {
    let mut word = [0; 8];
    word[..N].copy_from_slice(bytes);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(token: &[u8]) -> Option<&'static HeaderName> {
        number(token, hash(token)).map(|number| &NAMES[number as usize])
    }

    #[test]
    fn a_name_with_one_changed_byte_is_found_only_if_it_differs_in_case() {
        for name in &NAMES {
            for (place, byte) in
                (0..name.as_str().len()).flat_map(|at| (b' '..=255).map(move |it| (at, it)))
            {
                let mut token = name.as_str().as_bytes().to_vec();
                token[place] = byte;
                let expected = NAMES
                    .iter()
                    .find(|it| token.eq_ignore_ascii_case(it.as_ref()));
                assert_eq!(find(&token), expected, "{}", token.escape_ascii());
            }
        }
        assert_eq!([find(b""), find(b"hosts"), find(b"hos")], [None; 3]);
    }
}
