//! The YAML anchors of a damaged document. Its entries are read separately, but an alias can stand
//! for a guard that is written elsewhere.

use std::rc::Rc;

use ahash::AHashMap;
use portcullis_base::diagnostics::Reason;

use super::{SiteMistake, indentation, words};
use crate::refusals::is_content;

/// The most bytes that are copied for the aliases of one document.
const MAX_COPIED: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Anchors {
    /// For each anchor, the text that defines it, after the texts that its own aliases need.
    definitions: AHashMap<String, Rc<str>>,
    /// The bytes that count towards [`MAX_COPIED`].
    copied: usize,
}

pub(super) enum Aliases {
    None,
    /// The text after the definitions of its aliases. Each part starts with a top-level key.
    Defined(String),
    /// An alias is mistyped, its anchor is missing, or the limit is reached.
    Unknown,
}

impl Aliases {
    /// Returns `text` with the definitions of its aliases, as far as they are known.
    pub fn complete<'a>(&'a self, text: &'a str) -> &'a str {
        match self {
            Self::Defined(complete) => complete,
            Self::None | Self::Unknown => text,
        }
    }
}

impl Anchors {
    /// Records the anchors in the next part of the document.
    pub fn define(&mut self, text: &str) {
        if anchors_in(text).next().is_none() {
            return;
        }

        let definition: Option<Rc<str>> = match self.resolve(text) {
            Aliases::None => Some(text.trim_start().into()),
            Aliases::Defined(complete) => Some(complete.into()),
            Aliases::Unknown => None,
        };
        for name in anchors_in(text) {
            // If the definition has an unknown alias, its own aliases must be unknown too.
            match &definition {
                Some(definition) => self.definitions.insert(name.into(), definition.clone()),
                None => self.definitions.remove(name),
            };
        }
    }

    /// Looks up the aliases in `text`.
    pub fn resolve(&mut self, text: &str) -> Aliases {
        // The `*` of an alias can be missing, detached, or mistyped as `&`.
        let mut all = text.lines().flat_map(words);
        let has_bare_name = all.any(|word| self.definitions.contains_key(word));
        if has_bare_name || empty_anchor(text, 0).is_some() {
            return Aliases::Unknown;
        }

        let mut complete = String::new();
        for name in aliases_in(text) {
            let Some(definition) = self.definitions.get(name) else {
                return Aliases::Unknown;
            };
            if self.copied + definition.len() > MAX_COPIED {
                return Aliases::Unknown;
            }
            self.copied += definition.len();
            complete += definition;
            complete.push('\n');
        }

        if complete.is_empty() {
            return Aliases::None;
        }
        complete += text.trim_start();
        Aliases::Defined(complete)
    }
}

/// Finds an anchor without a value. The parser accepts `&name` in place of `*name`, and the site
/// and all later users of that name would silently lose its options.
pub(super) fn empty_anchor(text: &str, first_line: u64) -> Option<SiteMistake> {
    if !text.contains('&') {
        return None;
    }

    let numbered = (first_line..).zip(text.lines());
    let mut lines = numbered.filter(|(_, line)| is_content(line)).peekable();
    while let Some((number, line)) = lines.next() {
        // A list may be indented like its key.
        let has_block = lines.peek().is_some_and(|(_, next)| {
            indentation(next) > indentation(line) || next.trim_start().starts_with("- ")
        });

        let is_empty = |rest: &str| {
            let ends_line = !is_content(rest);
            rest.starts_with([',', ']', '}']) || (ends_line && !has_block)
        };
        if after_anchors(line).into_iter().any(is_empty) {
            let message = "the anchor has no value: indent its options, or write * in place of &";
            return Some(SiteMistake::new("", number, Reason::InvalidYaml, message));
        }
    }
    None
}

/// Returns the rest of `line` after each of its anchors. An `&` within a text is no anchor.
fn after_anchors(line: &str) -> Vec<&str> {
    let is_in_name = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
    let starts_value = |before: &str| [": ", ", ", "["].iter().any(|end| before.ends_with(end));

    let mut rests = Vec::new();
    let mut is_quoted = false;
    for (position, next) in line.char_indices() {
        match next {
            '"' | '\'' => is_quoted = !is_quoted,
            '#' if !is_quoted => break,
            '&' if !is_quoted && starts_value(&line[..position]) => {
                let name = &line[position + 1..];
                rests.push(name.trim_start_matches(is_in_name).trim_start());
            }
            _ => {}
        }
    }
    rests
}

pub(super) fn aliases_in(text: &str) -> impl Iterator<Item = &str> {
    names_after('*', text)
}

pub(super) fn anchors_in(text: &str) -> impl Iterator<Item = &str> {
    names_after('&', text)
}

/// Returns the names that follow `sign`, even where a colon or a quote lacks its space. A wildcard
/// such as `*.example.com` is not one of them.
fn names_after(sign: char, text: &str) -> impl Iterator<Item = &str> {
    // Most lines have no sign, and splitting them all would slow down the start.
    let lines = text.lines().filter(move |line| line.contains(sign));
    let all = lines.flat_map(words);
    let all = all.flat_map(|word| word.split([':', '"', '\'']));
    all.filter_map(move |word| word.strip_prefix(sign))
        .filter(|name| name.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
}
