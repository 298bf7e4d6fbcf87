//! The YAML anchors of a damaged document. Its entries are read separately, but an alias can stand
//! for a guard that is written elsewhere.

use std::rc::Rc;

use ahash::AHashMap;

use super::words;

/// The most text that is copied for the aliases of one document.
const MAX_COPIED: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Anchors {
    /// For each anchor, the text that defines it, after the texts that its own aliases need.
    definitions: AHashMap<String, Rc<str>>,
    copied: usize,
}

pub(super) enum Aliases {
    None,
    /// The text after the definitions of its aliases. Each part starts with a top-level key.
    Defined(Rc<str>),
    /// An anchor is missing, or the limit is reached.
    Unknown,
}

impl Anchors {
    /// Looks up the aliases in the next part of the document, and records its anchors.
    pub fn read(&mut self, text: &str) -> Aliases {
        let aliases = self.resolve(text);
        let definition = match &aliases {
            Aliases::None => Some(text.trim_start().into()),
            Aliases::Defined(complete) => Some(complete.clone()),
            Aliases::Unknown => None,
        };

        for name in names(text, '&') {
            match &definition {
                Some(definition) => self.definitions.insert(name.into(), definition.clone()),
                None => self.definitions.remove(name),
            };
        }
        aliases
    }

    fn resolve(&mut self, text: &str) -> Aliases {
        let mut complete = String::new();
        for name in names(text, '*') {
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
        Aliases::Defined(complete.into())
    }
}

/// Returns the names that follow `sign`, even where a colon or a quote lacks its space. A wildcard
/// such as `*.example.com` is not one of them.
pub(super) fn names(text: &str, sign: char) -> impl Iterator<Item = &str> {
    let all = text.lines().flat_map(words);
    let all = all.flat_map(|word| word.split([':', '"', '\'']));
    all.filter_map(move |word| word.strip_prefix(sign))
        .filter(|name| name.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
}
