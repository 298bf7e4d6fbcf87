//! The other paths that a backend may read in a canonical path.
//!
//! The gateway forwards a path as it was sent. A backend that decodes `%2F` or drops `;x` may then
//! serve `/admin` for a request that matched `/`. Each such path is a *reading*, and a request must
//! pass the guards of all its readings (`docs/adr/0067-guards-and-readings.md`).

use memchr::memchr2;
use portcullis_base::work;

use super::canonical::{PathError, assembled_path};

/// Work units for one step on one byte.
const BYTE_COST: usize = 8;
/// The reserved characters that are valid in a segment (RFC 3986, section 3.3).
const RESERVED_IN_SEGMENT: &[u8] = b"!$&'()*+,:;=@";

/// A transformation that real servers apply to a path before they route it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathTransform {
    /// `%2F` separates segments, as in nginx and all WSGI and CGI servers.
    DecodeSlashes,
    /// `%5C` separates segments, as in servers on Windows.
    DecodeBackslashes,
    /// `%40` is `@`, and `%3B` is `;`.
    DecodeReserved,
    /// A segment ends at `;`, as in servlet containers.
    DropParameters,
    /// The path ends at `;`, as in routers that treat it as the start of the query.
    EndAtSemicolon,
}

impl PathTransform {
    pub const ALL: [Self; 5] = [
        Self::DecodeSlashes,
        Self::DecodeBackslashes,
        Self::DecodeReserved,
        Self::DropParameters,
        Self::EndAtSemicolon,
    ];

    /// Returns the transformed path, or `None` if nothing changes.
    fn apply(self, path: &str) -> Option<String> {
        match self {
            Self::DecodeSlashes if path.contains("%2F") => Some(path.replace("%2F", "/")),
            Self::DecodeBackslashes if path.contains("%5C") => Some(path.replace("%5C", "/")),
            Self::DecodeReserved => unescape_reserved(path),
            Self::DropParameters if path.contains(';') => {
                let segments: Vec<_> = path.split('/').map(before_semicolon).collect();
                Some(segments.join("/"))
            }
            Self::EndAtSemicolon if path.contains(';') => Some(before_semicolon(path).to_owned()),
            _ => None,
        }
    }
}

fn before_semicolon(text: &str) -> &str {
    text.split_once(';').map_or(text, |(start, _)| start)
}

/// Checks quickly whether a path may have readings. If this returns `false`, [`readings`] finds
/// none.
#[inline]
pub fn may_have_readings(path: &str) -> bool {
    memchr2(b'%', b';', path.as_bytes()).is_some()
}

/// Returns the canonical forms of all other paths that `steps` lead to, in any order and
/// combination, because a request can pass through several servers. `path` must be canonical. The
/// list is incomplete if the [`work`] allowance is exhausted.
///
/// # Errors
///
/// Fails if a reading has a dot segment. Servers resolve it either before or after they merge
/// slashes, so the result is unknown.
pub fn readings(path: &str, steps: &[PathTransform]) -> Result<Vec<String>, PathError> {
    let mut all = Vec::<String>::new();
    if !may_have_readings(path) {
        return Ok(all);
    }

    // The search is breadth-first, and `all` is also its queue.
    let mut current = path;
    let mut expanded = 0;
    loop {
        let results: Vec<_> = steps
            .iter()
            .filter_map(|step| step.apply(current))
            .take_while(|result| work::spend(BYTE_COST * result.len()))
            .collect();
        for result in results {
            let reading = assembled_path(&result)?;
            if !all.iter().any(|known| *known == reading) {
                all.push(reading.into_owned());
            }
        }

        let Some(next) = all.get(expanded) else {
            return Ok(all);
        };
        current = next;
        expanded += 1;
    }
}

pub(crate) fn toggle_trailing_slash(path: &str) -> String {
    match path.strip_suffix('/') {
        Some(bare) => bare.to_owned(),
        None => format!("{path}/"),
    }
}

/// Decodes the characters that a segment can contain with or without an escape, such as `@`. Most
/// backends treat both forms alike. Returns `None` if `path`, whose escapes are normalized, has no
/// such escape.
pub fn unescape_reserved(path: &str) -> Option<String> {
    let mut parts = path.split('%');
    let before_first_escape = parts.next()?;
    if before_first_escape.len() == path.len() {
        return None;
    }

    let mut decoded = before_first_escape.to_owned();
    for part in parts {
        let escaped = part
            .split_at_checked(2)
            .and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        match escaped {
            Some((byte, rest)) if RESERVED_IN_SEGMENT.contains(&byte) => {
                decoded.push(byte.into());
                decoded.push_str(rest);
            }
            _ => decoded.extend(["%", part]),
        }
    }

    (decoded.len() < path.len()).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::routing::paths::canonical_path;

    fn sorted(mut paths: Vec<String>) -> String {
        paths.sort();
        paths.join(" ")
    }

    #[test]
    fn steps_combine_in_every_order() {
        for (path, expected) in [
            ("/a/b", ""),
            ("/a%20b/%252F", ""),
            ("/%2Fa%5Cb", "/%2Fa/b /a%5Cb /a/b"),
            ("/%40me", "/@me"),
            ("/a%3Bx/b", "/a /a/b /a;x/b"),
            ("/;x%2Fa/b", "/ /;x/a/b /a/b /b"),
        ] {
            assert_eq!(
                sorted(readings(path, &PathTransform::ALL).unwrap()),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn a_reading_with_dots_is_unknown() {
        for path in ["/a/..%3B/b", "/a/.%3Bx/b", "/a%2F..%3B/b"] {
            assert_eq!(canonical_path(path).as_deref(), Ok(path));
            assert!(readings(path, &PathTransform::ALL).is_err(), "{path}");
        }
    }

    #[test]
    fn long_escaped_path_uses_little_of_the_allowance() {
        let path = "/group%2Fname;v=1/a%5Cb/me%40example.com%3Bq".repeat(45);
        let mut allowance = work::Allowance::default();
        assert!(
            allowance
                .meter(|| readings(&path, &PathTransform::ALL))
                .unwrap()
                .len()
                > 10
        );
        assert!(
            path.len() > 1900 && allowance.left() > work::LIMIT / 2,
            "{}",
            allowance.left()
        );
        assert!(work::bounded(|| readings(&path.repeat(30), &PathTransform::ALL)).is_none());
    }

    proptest! {
        #[test]
        fn readings_are_canonical_and_few(raw in "/(a|/|\\.|;|%2F|%5C|%3B|%40|%25){0,24}") {
            let Ok(path) = canonical_path(&raw) else { return Ok(()) };
            let all = readings(&path, &PathTransform::ALL).unwrap_or_default();
            prop_assert!(all.len() < 100);
            for reading in &all {
                prop_assert_eq!(&*canonical_path(reading).unwrap(), reading);
                prop_assert!(reading.len() < path.len());
            }
        }
    }
}
