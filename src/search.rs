//! Regular expressions for untrusted input, such as headers and certificate subjects. Time and memory are limited for
//! any input. Classes such as `\w` are ASCII only.

use std::fmt;
use std::hash::{Hash, Hasher};

use regex_automata::Span;
use regex_automata::meta::{Config, Regex};
use regex_automata::util::syntax;

/// Cache size of an automaton per thread, in bytes.
const MAX_CACHE_SIZE: usize = 64 << 10;

/// Limits in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Length of the pattern.
    pub text: usize,
    /// Size of the compiled automaton.
    pub automaton: usize,
}

/// Case-sensitive. Matches anywhere in a text unless the pattern is anchored.
#[derive(Clone)]
pub struct SearchPattern {
    text: Box<str>,
    regex: Regex,
}

/// The pattern is invalid, too large, or contains look-around or backreferences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoPattern;

impl SearchPattern {
    /// # Errors
    /// The pattern is invalid or exceeds `bounds`.
    pub fn new(text: &str, bounds: Bounds) -> Result<Self, NoPattern> {
        if text.len() > bounds.text {
            return Err(NoPattern);
        }
        let limits = Config::new()
            .nfa_size_limit(Some(bounds.automaton))
            .onepass_size_limit(Some(MAX_CACHE_SIZE))
            .hybrid_cache_capacity(MAX_CACHE_SIZE)
            .utf8_empty(false);
        let syntax = syntax::Config::new().unicode(false).utf8(false);
        let regex = Regex::builder().configure(limits).syntax(syntax).build(text).map_err(|_| NoPattern)?;
        Ok(Self { text: text.into(), regex })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn is_match(&self, text: &[u8]) -> bool {
        self.regex.is_match(text)
    }

    /// The groups of the first match in `text`, after the match itself. Groups that did not participate are empty.
    pub fn groups(&self, text: &str) -> Option<Vec<String>> {
        let mut captures = self.regex.create_captures();
        self.regex.captures(text, &mut captures);
        captures.get_match()?;
        let group = |span: Option<Span>| span.and_then(|span| text.get(span.range())).unwrap_or_default();
        Some(captures.iter().map(|span| group(span).to_owned()).collect())
    }
}

impl PartialEq for SearchPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for SearchPattern {}

impl Hash for SearchPattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Debug for SearchPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}
