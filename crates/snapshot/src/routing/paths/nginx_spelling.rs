//! The path that nginx sends after a rewrite.

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

use super::canonical::{PathError, assembled_path};

const ESCAPED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// Like [`assembled_path`], but spelled as nginx would. nginx rewrites the decoded path, in which
/// slashes are already merged, and escapes only what it must. Slashes that the rewrite itself
/// brings together are kept.
pub fn nginx_spelled_path(written: &str) -> Result<String, PathError> {
    assembled_path(written)?;

    let mut decoded: Vec<u8> = Vec::with_capacity(written.len());
    let mut follows_escaped_slash = false;
    for segment in written.split('/').skip(1) {
        // nginx would have merged this slash with the decoded `%2F` before it.
        if !follows_escaped_slash {
            decoded.push(b'/');
        }
        for byte in percent_decode_str(segment) {
            let repeats_slash = byte == b'/' && decoded.last() == Some(&b'/');
            if !repeats_slash {
                decoded.push(byte);
            }
        }
        follows_escaped_slash = !segment.is_empty() && decoded.last() == Some(&b'/');
    }

    // Decoding can reveal dot segments, so the result is checked again.
    let path = percent_encode(&decoded, ESCAPED).to_string();
    assembled_path(&path)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_decoded_unless_they_would_form_dots() {
        for (written, expected) in [
            ("//a//b/", Ok("//a//b/")),
            ("/a%3Ab%40c%2B%5B1%5D", Ok("/a:b@c+[1]")),
            ("/https%3A%2F%2Fa", Ok("/https:/a")),
            (
                "/%20%25%3F%23%C3%BC%5C%252F",
                Ok("/%20%25%3F%23%C3%BC%5C%252F"),
            ),
            ("/a/..%3B/b", Err(PathError::HiddenDots)),
            ("/%2F/a%2F/b", Ok("/a/b")),
            ("/a/../b", Err(PathError::Dots)),
        ] {
            assert_eq!(
                nginx_spelled_path(written),
                expected.map(str::to_owned),
                "{written}"
            );
        }
    }
}
