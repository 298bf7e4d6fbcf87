//! A fast parser for the YAML in ordinary manifests: block collections, and single-line flow
//! collections and scalars.
//!
//! It reports no errors. It declines everything else, including anything ambiguous or near a limit,
//! and the full parser then reads the document.

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use ahash::AHashSet;
use portcullis_base::document::Element;

use super::expansion::BYTES_PER_VALUE;

const MAX_DEPTH: usize = 24;
/// In a mapping of up to this many keys, comparing each pair is faster than hashing them.
const MAX_COMPARED: usize = 16;
/// YAML limits keys to 1,024 characters.
const MAX_KEY: usize = 512;
/// Words that some YAML version does not read as strings. They are compared case-insensitively.
const RESERVED: [&str; 12] = [
    "true", "false", "yes", "no", "on", "off", "y", "n", "null", "nan", "inf", "infinity",
];

type MappingEntries<'a> = Vec<(Cow<'a, str>, Element<'a>)>;

/// Parses one document. Returns `None` if the full parser must read it instead.
pub(super) fn parse(text: &str) -> Option<Element<'_>> {
    // Without an early exit, the loop is vectorized.
    let is_printable = text.bytes().fold(true, |is_plain, byte| {
        is_plain & matches!(byte, b' '..=b'~' | b'\n')
    });
    if !is_printable {
        return None;
    }

    let start = if text.starts_with("---\n") { 4 } else { 0 };
    let mut parser = Parser {
        text,
        at: start,
        line_start: start,
        values: 1,
    };
    parser.skip_blank();
    let document = parser.mapping(0)?;

    // Denser documents count against their file's growth limit, which only the full parser
    // enforces.
    let is_sparse = parser.values <= text.len() / BYTES_PER_VALUE;
    (parser.peek().is_none() && is_sparse).then_some(document)
}

/// The parser state. Block collections start and end at the first non-blank character of a line.
struct Parser<'a> {
    text: &'a str,
    at: usize,
    line_start: usize,
    values: usize,
}

impl<'a> Parser<'a> {
    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Returns the current column. At the end of the text it returns `None`, which compares less
    /// than any column.
    fn column(&self) -> Option<usize> {
        self.peek().map(|_| self.at - self.line_start)
    }

    fn is_at_item(&self) -> bool {
        self.rest().starts_with(b"- ")
    }

    fn skip_spaces(&mut self) {
        self.at += length_of_run(self.rest(), |byte| byte == b' ');
    }

    /// Skips spaces, comments and line breaks. Returns whether the line has ended.
    fn skip_blank(&mut self) -> bool {
        let line = self.line_start;
        loop {
            let start = self.at;
            self.skip_spaces();
            if self.peek() == Some(b'#') && (self.at > start || self.at == self.line_start) {
                self.at += length_of_run(self.rest(), |byte| byte != b'\n');
            }
            if !self.eat(b'\n') {
                return self.line_start != line || self.peek().is_none();
            }
            self.line_start = self.at;
        }
    }

    /// Parses a block mapping. Returns `None` to leave the document to the full parser.
    fn mapping(&mut self, depth: usize) -> Option<Element<'a>> {
        if depth >= MAX_DEPTH {
            return None;
        }

        let column = Some(self.column()?);
        let mut entries = Vec::new();
        while self.column() == column {
            let key = self.key()?;
            let value = if !self.skip_blank() {
                self.rest_of_line(depth)?
            } else if self.column() >= column && self.is_at_item() {
                // A sequence may have the same indentation as its key.
                self.sequence(depth + 1)?
            } else if self.column() > column {
                self.mapping(depth + 1)?
            } else {
                Element::Null
            };
            entries.push((key, value));
        }

        // The mapping ends at a line that is indented less. A line that is indented more is not
        // supported.
        if self.column() > column {
            return None;
        }
        with_distinct_keys(entries)
    }

    fn sequence(&mut self, depth: usize) -> Option<Element<'a>> {
        let column = self.column();
        let mut items = Vec::with_capacity(1);
        while self.column() == column && self.is_at_item() {
            self.values += 1;
            self.at += 1;
            self.skip_spaces();

            // Look ahead: an item that starts with `key:` is a mapping.
            let start = self.at;
            let is_mapping = self.scalar().is_some() && self.peek() == Some(b':');
            self.at = start;
            items.push(if is_mapping {
                self.mapping(depth + 1)?
            } else {
                self.rest_of_line(depth)?
            });
        }
        (self.column() <= column).then_some(Element::List(items))
    }

    fn rest_of_line(&mut self, depth: usize) -> Option<Element<'a>> {
        let value = self.inline(depth + 1)?;
        let has_line_ended = self.skip_blank();
        has_line_ended.then_some(value)
    }

    /// Parses a key and its colon. Declines merge keys.
    fn key(&mut self) -> Option<Cow<'a, str>> {
        self.values += 2;
        let Element::String(key) = self.scalar()? else {
            return None;
        };
        let has_colon = self.eat(b':') && matches!(self.peek(), None | Some(b' ' | b'\n'));
        (has_colon && key.len() <= MAX_KEY && key != "<<").then_some(key)
    }

    /// Parses a flow collection or a scalar within one line.
    fn inline(&mut self, depth: usize) -> Option<Element<'a>> {
        if depth >= MAX_DEPTH {
            None
        } else if self.eat(b'[') {
            let mut items = Vec::with_capacity(1);
            while self.has_next(items.is_empty(), b']')? {
                self.values += 1;
                items.push(self.inline(depth + 1)?);
            }
            Some(Element::List(items))
        } else if self.eat(b'{') {
            let mut entries = Vec::new();
            while self.has_next(entries.is_empty(), b'}')? {
                let key = self.key()?;
                self.skip_spaces();
                entries.push((key, self.inline(depth + 1)?));
            }
            with_distinct_keys(entries)
        } else {
            self.scalar()
        }
    }

    /// Moves to the next entry of a flow collection, or past its `end`.
    fn has_next(&mut self, is_first: bool, end: u8) -> Option<bool> {
        self.skip_spaces();
        if self.eat(end) {
            return Some(false);
        }
        let is_separated = is_first || self.eat(b',');
        self.skip_spaces();
        is_separated.then_some(true)
    }

    /// Reads a scalar without escapes, and without spaces unless it is quoted. The caller declines
    /// whatever else follows.
    fn scalar(&mut self) -> Option<Element<'a>> {
        let start = self.at;
        let rest = self.rest();
        if let [quote @ (b'"' | b'\''), inner @ ..] = rest {
            let length = inner
                .iter()
                .position(|byte| byte == quote || matches!(byte, b'\\' | b'\n'))?;
            self.at += 1 + length;
            let text = self.text.get(start + 1..self.at)?;
            return self
                .eat(*quote)
                .then_some(Element::String(Cow::Borrowed(text)));
        }

        let length = length_of_run(rest, |byte| IS_IN_WORD[usize::from(byte)]);
        let word = self.text.get(start..start + length)?;
        let word = word.strip_suffix(':').unwrap_or(word);
        self.at += word.len();
        resolve(word)
    }
}

/// Returns the mapping, or `None` if a key is repeated.
fn with_distinct_keys(entries: MappingEntries<'_>) -> Option<Element<'_>> {
    let mut keys = entries.iter().map(|(key, _)| key);
    if entries.len() > MAX_COMPARED {
        let distinct: AHashSet<_> = keys.collect();
        return (distinct.len() == entries.len()).then_some(Element::Map(entries));
    }

    while let Some(key) = keys.next() {
        if keys.clone().any(|later| later == key) {
            return None;
        }
    }
    Some(Element::Map(entries))
}

/// Returns the number of bytes at the start of `text` that satisfy `belongs`.
fn length_of_run(text: &[u8], belongs: impl Fn(u8) -> bool) -> usize {
    let mut length = 0;
    while length < text.len() && belongs(text[length]) {
        length += 1;
    }
    length
}

const IS_IN_WORD: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte < 128 {
        table[byte as usize] = byte.is_ascii_alphanumeric()
            || matches!(byte, b'-' | b'_' | b'.' | b'/' | b'+' | b'=' | b':');
        byte += 1;
    }
    table
};

/// Returns the value of an unquoted scalar, or `None` if its type is ambiguous.
fn resolve(word: &str) -> Option<Element<'_>> {
    let is_string = match word.as_bytes() {
        b"true" => return Some(Element::Bool(true)),
        b"false" => return Some(Element::Bool(false)),
        b"null" => return Some(Element::Null),
        b"0" => return Some(Element::Integer(0)),
        [.., b':'] => false,
        // No number has two dots; addresses and host names do.
        [b'0'..=b'9', ..] if word.matches('.').nth(1).is_some() => true,
        [b'1'..=b'9', ..] => return word.parse().ok().map(Element::Integer),
        [b'a'..=b'z' | b'A'..=b'Z' | b'/', ..] => !RESERVED
            .iter()
            .any(|reserved| reserved.eq_ignore_ascii_case(word)),
        _ => false,
    };
    is_string.then_some(Element::String(Cow::Borrowed(word)))
}
