//! Regular expressions as paths (`use-regex` and `rewrite-target`).
//!
//! A pattern matches case-insensitively at the start of a path. It is compiled once, into an automaton of limited size
//! with linear-time matching. Look-around and backreferences are not supported. Canonical paths are ASCII, so classes
//! such as `\w` are ASCII-only.

use std::fmt;

use regex_automata::meta::{self, Regex};
use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::util::primitives::NonMaxUsize;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input};
use regex_syntax::hir::{Hir, HirKind, Look};

use super::canonical::{PathError, canonical_path};
use super::covering::{covering_prefix, is_operator};

/// In bytes, for one automaton: enough for the longest path that Kubernetes allows.
const MAX_AUTOMATON_SIZE: usize = 512 << 10;
/// In bytes, for the lazily built states of one automaton in each thread.
const MAX_CACHE_SIZE: usize = 64 << 10;
/// `$1` to `$9`.
pub const MAX_GROUPS: usize = 9;

pub struct PathPattern {
    /// Literal text with which every match starts. Comparing it first avoids most searches.
    prefix: Box<str>,
    /// `None` if `prefix` is the whole pattern.
    regex: Option<Regex>,
    groups: usize,
    /// Replaces an invalid pattern: see [`covering`](Self::covering).
    covering: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error(transparent)]
    Path(#[from] PathError),
    #[error("{0}")]
    Syntax(Box<str>),
    #[error("the regular expression is too large")]
    TooLarge,
}

impl PathPattern {
    /// Compiles the path of an Ingress. A path without operators is converted to its canonical form.
    pub fn new(text: &str) -> Result<Self, PatternError> {
        if !text.starts_with('/') {
            return Err(PathError::NotAbsolute.into());
        }
        if !text.contains(is_operator) {
            return Ok(Self::literal(canonical_path(text)?.into(), false));
        }
        let text = escape_foreign(text);
        // A case-insensitive expression has no literals.
        let prefix = literal_prefix(&parse(&text, false)?);
        Self::build(prefix, &parse(&text, true)?)
    }

    /// Compiles an expression of the Gateway API, which is case-sensitive and must match the whole path.
    pub fn whole(text: &str) -> Result<Self, PatternError> {
        let hir = parse(&escape_foreign(text), false)?;
        Self::build(literal_prefix(&hir), &Hir::concat(vec![hir, Hir::look(Look::End)]))
    }

    fn build(prefix: Box<str>, hir: &Hir) -> Result<Self, PatternError> {
        let limits = meta::Config::new()
            .nfa_size_limit(Some(MAX_AUTOMATON_SIZE))
            .onepass_size_limit(Some(MAX_CACHE_SIZE))
            .hybrid_cache_capacity(MAX_CACHE_SIZE)
            .which_captures(WhichCaptures::All)
            .utf8_empty(false)
            // Prefilters speed up searches, but matches are anchored.
            .auto_prefilter(false);
        let regex = meta::Builder::new().configure(limits).build_from_hir(hir);
        let regex = regex.map_err(|error| match error.size_limit() {
            Some(_) => PatternError::TooLarge,
            None => PatternError::Syntax(first_line(&error)),
        })?;
        let groups = regex.captures_len() - 1;
        Ok(Self { prefix, regex: Some(regex), groups, covering: false })
    }

    /// Matches at least the paths that the invalid pattern `text` was meant to match.
    pub fn covering(text: &str) -> Self {
        Self::literal(covering_prefix(text), true)
    }

    fn literal(prefix: Box<str>, covering: bool) -> Self {
        Self { prefix, regex: None, groups: 0, covering }
    }

    pub fn is_covering(&self) -> bool {
        self.covering
    }

    /// Whether [`prefix`](Self::prefix) is the whole pattern.
    pub fn is_literal(&self) -> bool {
        self.regex.is_none()
    }

    /// Literal text with which every match starts.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// `path` must be canonical.
    pub fn matches(&self, path: &str) -> bool {
        self.may_match(path) && self.regex.as_ref().is_none_or(|regex| regex.is_match(anchored(path)))
    }

    /// Number of capture groups.
    pub fn groups(&self) -> usize {
        self.groups
    }

    /// Empty if the pattern does not match `path`.
    pub fn captures<'p>(&self, path: &'p str) -> Captures<'p> {
        let mut slots = [None; 2 * (MAX_GROUPS + 1)];
        if let Some(regex) = &self.regex {
            regex.search_slots(&anchored(path), &mut slots);
        }
        Captures { path, slots }
    }

    fn may_match(&self, path: &str) -> bool {
        let start = path.as_bytes().get(..self.prefix.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(self.prefix.as_bytes()))
    }
}

impl fmt::Debug for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PathPattern").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// Capture groups of a match.
pub struct Captures<'p> {
    path: &'p str,
    slots: [Option<NonMaxUsize>; 2 * (MAX_GROUPS + 1)],
}

impl<'p> Captures<'p> {
    /// For routes without a pattern.
    pub fn none() -> Self {
        Self { path: "", slots: [None; 2 * (MAX_GROUPS + 1)] }
    }

    /// Empty if the group does not exist or did not participate in the match.
    pub fn get(&self, group: usize) -> &'p str {
        let slot = |at: usize| self.slots.get(at).copied().flatten().map(NonMaxUsize::get);
        let range = slot(2 * group).zip(slot(2 * group + 1));
        range.and_then(|(start, end)| self.path.get(start..end)).unwrap_or_default()
    }
}

fn anchored(path: &str) -> Input<'_> {
    Input::new(path).anchored(Anchored::Yes)
}

/// Escapes characters that canonical paths never contain, such as a space or `ü`. Patterns with a class are left
/// unchanged: the parser rejects them, or they never match.
fn escape_foreign(text: &str) -> String {
    let has_class = text.contains('[');
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        if has_class || char.is_ascii_graphic() && !matches!(char, '"' | '<' | '>' | '`') {
            out.push(char);
            continue;
        }
        // A group, so that a following operator applies to the whole character.
        out.push_str("(?:");
        out.extend(char.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("%{byte:02X}")));
        out.push(')');
    }
    out
}

fn parse(text: &str, ignore_case: bool) -> Result<Hir, PatternError> {
    let config = syntax::Config::new().unicode(false).utf8(false).case_insensitive(ignore_case);
    syntax::parse_with(text, &config).map_err(|error| {
        PatternError::Syntax(match &error {
            regex_syntax::Error::Parse(error) => first_line(error.kind()),
            regex_syntax::Error::Translate(error) => first_line(error.kind()),
            other => first_line(other),
        })
    })
}

/// Literal text with which every match of `hir` starts.
fn literal_prefix(hir: &Hir) -> Box<str> {
    let bytes = match hir.kind() {
        HirKind::Literal(literal) => &literal.0,
        HirKind::Concat(parts) => match parts.first().map(Hir::kind) {
            Some(HirKind::Literal(literal)) => &literal.0,
            _ => return Box::default(),
        },
        _ => return Box::default(),
    };
    std::str::from_utf8(bytes).unwrap_or_default().into()
}

fn first_line(error: &dyn fmt::Display) -> Box<str> {
    error.to_string().lines().next().unwrap_or_default().into()
}

#[cfg(test)]
mod tests;
