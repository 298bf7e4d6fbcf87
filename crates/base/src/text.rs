//! Text encodings, secret text, control characters and line wrapping.

use std::borrow::Cow;
use std::ops::Deref;
use std::path::Path;
use std::{fmt, fs, io, mem};

use encoding_rs::UTF_8;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, Zeroizing};

/// Text with a key or password. Overwritten on drop and hidden in `Debug`.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretText(String);

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl Deref for SecretText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Drop for SecretText {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretText")
    }
}

/// Bytes that are neither UTF-8 nor UTF-16 with a byte-order mark. The error never quotes them.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: the text is not UTF-8: save the file as UTF-8")]
pub struct EncodingError {
    /// The first line with an invalid byte, starting at 1.
    pub line: u64,
}

impl From<EncodingError> for io::Error {
    fn from(error: EncodingError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark as PowerShell writes it, and removes the mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if !is_malformed {
        return Ok(text);
    }

    let text = SecretText::from(text.into_owned());
    let valid = text
        .chars()
        .take_while(|char| *char != char::REPLACEMENT_CHARACTER);
    let line = 1 + valid.filter(|char| *char == '\n').count() as u64;
    Err(EncodingError { line })
}

/// Like [`decode`], but replaces invalid bytes with U+FFFD.
pub fn decode_lossy(bytes: &[u8]) -> SecretText {
    let (text, ..) = UTF_8.decode(bytes);
    text.into_owned().into()
}

/// Decodes a credential that may have been saved in an editor. Content that is not text, such as DER,
/// is unchanged. Do not use it for random bytes, which can start like a byte-order mark.
pub fn decode_secret(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(match decode(bytes) {
        Ok(text) => text.into_owned().into_bytes(),
        Err(_) => bytes.to_vec(),
    })
}

/// Reads a file with [`decode_secret`].
pub fn read(file: &Path) -> io::Result<Vec<u8>> {
    let bytes = Zeroizing::new(fs::read(file)?);
    Ok(mem::take(&mut decode_secret(&bytes)))
}

/// Reads a file with [`decode`].
pub fn read_to_string(file: &Path) -> io::Result<String> {
    let bytes = Zeroizing::new(fs::read(file)?);
    Ok(decode(&bytes)?.into_owned())
}

/// Returns whether `char` can control a terminal, end a line or reorder text: C0, DEL, C1, line and
/// paragraph separators, and bidirectional controls.
pub fn is_unprintable(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats `text` as one line for a terminal, with escapes such as `\n` and `\u{1b}`. Escaping the
/// result again changes nothing.
pub fn printable(text: impl fmt::Display) -> String {
    escaped(&text.to_string(), |char| char.escape_default().collect())
}

/// Like [`printable`], but with JSON escapes, so that a line of JSON keeps its value.
pub fn printable_json(line: &str) -> String {
    escaped(line, |char| {
        if char == '\n' {
            r"\n".into()
        } else {
            format!(r"\u{:04x}", u32::from(char))
        }
    })
}

fn escaped(text: &str, escape: fn(char) -> String) -> String {
    let mut line = String::with_capacity(text.len());
    for char in text.chars() {
        if is_unprintable(char) {
            line.push_str(&escape(char))
        } else {
            line.push(char)
        }
    }
    line
}

/// Wraps the long lines of a generated Markdown page. Table rows and code spans are never split.
pub fn wrap_markdown(page: &str) -> String {
    const WIDTH: usize = 120;
    let mut wrapped = String::new();
    for line in page.lines() {
        // Continuation lines of a list item are indented, so that they stay in the item.
        let indent = if line.starts_with("- ") { "  " } else { "" };
        let mut column = 0;
        for word in unbreakable_words(line) {
            let length = word.chars().count();
            if column > 0 && column + 1 + length > WIDTH && !line.starts_with('|') {
                wrapped.push('\n');
                wrapped.push_str(indent);
                column = indent.len();
            } else if column > 0 {
                wrapped.push(' ');
                column += 1;
            }
            wrapped.push_str(word);
            column += length;
        }
        wrapped.push('\n');
    }
    wrapped
}

/// Splits `line` at spaces, except in its indentation, in code spans, and before words such as `-`
/// or `16.` that would start a list at the beginning of a line.
fn unbreakable_words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut start = 0;
    for (at, _) in line.match_indices(' ') {
        let word = &line[start..at];
        let is_in_code = word.matches('`').count() % 2 == 1;
        let text_follows =
            line[at + 1..].starts_with(|next: char| next.is_alphabetic() || "`[(".contains(next));
        if text_follows && !is_in_code && !word.trim().is_empty() {
            words.push(word);
            start = at + 1;
        }
    }
    words.push(&line[start..]);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unprintable_characters_are_escaped() {
        let text = "größer\\😀\n\x1b\x7f\u{9b}\u{202e}\u{2028}";
        assert_eq!(
            printable(text),
            r"größer\😀\n\u{1b}\u{7f}\u{9b}\u{202e}\u{2028}"
        );
        assert_eq!(printable(printable(text)), printable(text));
        assert_eq!(
            printable_json(text),
            r"größer\😀\n\u001b\u007f\u009b\u202e\u2028"
        );
    }

    #[test]
    fn wrapping_preserves_the_structure_of_markdown() {
        let long = "a".repeat(114);
        assert_eq!(
            wrap_markdown(&format!("- {long} `b c` d\n")),
            format!("- {long}\n  `b c` d\n")
        );
        assert_eq!(
            wrap_markdown(&format!("{long} is 16. b\n")),
            format!("{long}\nis 16. b\n")
        );
        let unchanged = format!("| {long} | long row |\n\n- item\n  continued\n");
        assert_eq!(wrap_markdown(&unchanged), unchanged);
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        let text = "kind: Ingress # größer 😀\r\n";
        let marked = format!("\u{feff}{text}");
        let little: Vec<_> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<_> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).unwrap(), text);
            assert_eq!(*decode_secret(bytes), text.as_bytes());
        }
    }

    #[test]
    fn invalid_text_has_a_line_and_stays_unchanged_as_a_credential() {
        let latin_1 = b"a: 1\r\n# caf\xe9\r\n";
        let half_a_character = b"\xff\xfea\0\n\0b";
        let half_a_surrogate_pair = b"\xff\xfe\n\0\0\xd8";
        for bytes in [&latin_1[..], half_a_character, half_a_surrogate_pair] {
            assert_eq!(decode(bytes), Err(EncodingError { line: 2 }));
            assert_eq!(*decode_secret(bytes), bytes);
        }
    }
}
