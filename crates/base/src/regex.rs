//! Regular expressions from untrusted objects, for untrusted input. Classes such as `\w` are ASCII
//! only.
//!
//! A new expression is only parsed, so that its [size](BoundedRegex::size) is known before the
//! automaton is built. Searches are charged to the [`work`] allowance, and find nothing once that
//! is exhausted.

mod example;
mod lazy_dfa;
mod look_ahead;
mod probe;
mod simulation;
mod syntax;
#[cfg(test)]
mod tests;
mod trigrams;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use regex_automata::nfa::thompson::{Compiler, Config, NFA};
use regex_syntax::hir::Look;

use self::look_ahead::{LookAhead, LookAheads};
use self::probe::LiteralProbe;
pub use self::trigrams::Trigrams;
use crate::work;

/// The number of capture groups that can be referenced: `$1` to `$9`.
pub const MAX_GROUPS: usize = 9;

/// Work units after which a simulation is slower than the lazy DFA. Most path searches finish
/// sooner.
const SHORT_SEARCH: usize = 2_500;

/// Work units to load a prefix that is not in the processor's cache.
const COMPARISON_COST: usize = 120;

/// Limits in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Length of the pattern.
    pub text: usize,
    /// See [`BoundedRegex::size`].
    pub automaton: usize,
}

impl Bounds {
    /// Enough for the longest path or header value that Kubernetes allows.
    pub const USUAL: Self = Self {
        text: 4096,
        automaton: 1 << 20,
    };
}

/// How an expression is matched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct RegexOptions {
    pub ignores_case: bool,
    pub extent: MatchExtent,
}

/// The part of a text that must match.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum MatchExtent {
    #[default]
    Anywhere,
    Start,
    Whole,
}

/// Why an expression is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegexError {
    /// Includes look-around and backreferences.
    #[error("{0}")]
    Syntax(Box<str>),
    #[error("it is longer than the limit of {0} bytes")]
    TooLong(usize),
    #[error("its groups are nested more deeply than the limit of {0} levels on average")]
    TooDeep(usize),
    #[error("it is too large: compiled, it exceeds the limit of {} KiB. Use + or * instead of {{n,m}}", .0 >> 10)]
    TooLarge(usize),
}

/// A regular expression of limited size, whose searches are metered. Clones share the automaton.
#[derive(Clone)]
pub struct BoundedRegex(Arc<ParsedRegex>);

struct ParsedRegex {
    text: Box<str>,
    options: RegexOptions,
    prefix: Box<str>,
    trigrams: Trigrams,
    probe: Option<LiteralProbe>,
    is_anchored: bool,
    size: usize,
    groups: usize,
    look_aheads: Option<Box<LookAheads>>,
    automaton: OnceLock<Option<NFA>>,
    /// The literal texts with which matches start.
    starts: OnceLock<regex_syntax::hir::literal::Seq>,
}

#[derive(Clone, Copy)]
enum Dialect {
    Plain,
    WithLookAhead,
}

/// Positions of a match and of its first groups.
#[derive(Clone, Copy, Debug)]
pub struct Spans([u32; 2 * (MAX_GROUPS + 1)]);

impl Spans {
    pub const NONE: Self = Self([u32::MAX; _]);

    /// Returns a group's range, or `None` if it does not exist or did not participate. Group 0 is
    /// the whole match.
    pub fn get(&self, group: usize) -> Option<Range<usize>> {
        let &[start, end] = self.0.as_chunks().0.get(group)?;
        (start != u32::MAX && end != u32::MAX).then_some(start as usize..end as usize)
    }
}

impl BoundedRegex {
    /// Parses a case-sensitive expression that matches anywhere in a text, unless it is anchored.
    pub fn new(text: &str, bounds: Bounds) -> Result<Self, RegexError> {
        Self::with(text, RegexOptions::default(), bounds)
    }

    pub fn with(text: &str, options: RegexOptions, bounds: Bounds) -> Result<Self, RegexError> {
        Self::parse(text, options, bounds, Dialect::Plain)
    }

    /// Like [`Self::with`], but accepts up to four non-nested `(?=…)` and `(?!…)` groups.
    pub fn with_look_ahead(
        text: &str,
        options: RegexOptions,
        bounds: Bounds,
    ) -> Result<Self, RegexError> {
        Self::parse(text, options, bounds, Dialect::WithLookAhead)
    }

    /// Checks an expression against `bounds`, and prepares its prefilters. The size of the
    /// automaton is only estimated: it is built later, so a rejected expression never gets one.
    fn parse(
        text: &str,
        options: RegexOptions,
        bounds: Bounds,
        dialect: Dialect,
    ) -> Result<Self, RegexError> {
        if text.len() > bounds.text {
            return Err(RegexError::TooLong(bounds.text));
        }

        let look_aheads = match dialect {
            Dialect::WithLookAhead => look_ahead::split(text, options, bounds)?,
            Dialect::Plain => None,
        };

        // Each look-ahead has its own automaton, which counts toward the same size limit.
        let (outer_text, inner_size) = match &look_aheads {
            Some(look_aheads) => (&*look_aheads.marked, look_aheads.size()),
            None => (text, 0),
        };
        let hir = syntax::parse(outer_text, options)?;

        // The pattern text is stored, and so is the prefix, which is at most as long.
        let size_of_texts = 2 * text.len();
        let size = syntax::size(&hir).saturating_add(size_of_texts + inner_size);
        if size > bounds.automaton {
            return Err(RegexError::TooLarge(bounds.automaton));
        }

        // Literals rule out most texts without running the automaton. The first literal of an
        // anchored expression is compared as a prefix, and the probe tests for the longest
        // remaining one.
        let literals = syntax::literals(&hir);
        let is_anchored = hir.properties().look_set_prefix().contains(Look::Start);
        let (prefix, others) = match literals.split_first() {
            Some((first, others)) if is_anchored => (first.as_str(), others),
            _ => ("", literals.as_slice()),
        };
        let longest = others.iter().max_by_key(|literal| literal.len());

        Ok(Self(Arc::new(ParsedRegex {
            text: text.into(),
            options,
            prefix: prefix.into(),
            trigrams: Trigrams::of(literals.iter().map(String::as_bytes)),
            probe: longest.and_then(|literal| LiteralProbe::new(literal.as_bytes())),
            is_anchored,
            size,
            groups: hir.properties().explicit_captures_len(),
            look_aheads: look_aheads.map(Box::new),
            automaton: OnceLock::new(),
            starts: OnceLock::new(),
        })))
    }

    pub fn as_str(&self) -> &str {
        &self.0.text
    }

    /// Returns an upper bound for the compiled expression's memory, in bytes. Compile time is
    /// proportional to it.
    pub fn size(&self) -> usize {
        self.0.size
    }

    pub fn group_count(&self) -> usize {
        self.0.groups
    }

    /// Returns the literal prefix of every matching text, ignoring case.
    pub fn prefix(&self) -> &str {
        &self.0.prefix
    }

    /// Returns the trigrams that every matching text contains.
    pub fn trigrams(&self) -> Trigrams {
        self.0.trigrams
    }

    /// Builds the automaton, which the first search would otherwise do.
    pub fn compile(&self) {
        self.automaton();
        for look_ahead in self.look_aheads() {
            look_ahead.regex.compile();
        }
    }

    fn look_aheads(&self) -> &[LookAhead] {
        self.0.look_aheads.as_ref().map_or(&[], |split| &split.all)
    }

    pub fn is_compiled(&self) -> bool {
        self.0.automaton.get().is_some()
    }

    /// Returns whether `text` has a match. The cheapest tests run first.
    pub fn is_match(&self, text: &[u8]) -> bool {
        if !starts_with(text, self.prefix()) {
            return false;
        }

        // The probe reads the whole text, and an anchored search can end long before the text does.
        let is_worth_probing = !self.0.is_anchored || text.len() < SHORT_SEARCH;
        if is_worth_probing
            && let Some(probe) = self.0.probe
            && !probe.may_occur_in(text)
        {
            return false;
        }

        let Some(nfa) = self.automaton() else {
            return false;
        };
        let simulate = |limit| simulation::search(nfa, self.look_aheads(), text, &mut [], limit);

        // Only the simulation supports look-aheads. Without them, it gets a short try before the
        // lazy DFA, and takes over again if the DFA gives up.
        if self.look_aheads().is_empty() {
            if let Some(found) = simulate(SHORT_SEARCH) {
                return found;
            }
            if let Some(found) = lazy_dfa::is_match(self, nfa, text) {
                return found;
            }
        }
        simulate(usize::MAX).unwrap_or(false)
    }

    /// Returns the first match. This is slower than [`is_match`](Self::is_match).
    pub fn find(&self, text: &[u8]) -> Option<Spans> {
        let nfa = self.automaton()?;
        let mut spans = Spans::NONE;
        let slot_count = nfa.group_info().slot_len().min(spans.0.len());
        let slots = &mut spans.0[..slot_count];
        let found = simulation::search(nfa, self.look_aheads(), text, slots, usize::MAX)?;
        found.then_some(spans)
    }

    /// Returns the first match in `text`, followed by up to nine groups. Groups that did not
    /// participate are empty.
    pub fn groups(&self, text: &str) -> Option<Vec<String>> {
        if !self.is_match(text.as_bytes()) {
            return None;
        }

        let spans = self.find(text.as_bytes())?;
        let group = |group| {
            let group = spans
                .get(group)
                .and_then(|span| text.get(span))
                .unwrap_or_default();
            work::spend(COMPARISON_COST + group.len());
            group.to_owned()
        };
        Some((0..=self.0.groups.min(MAX_GROUPS)).map(group).collect())
    }

    /// Returns the automaton, building it on first use. A build failure exhausts the allowance, so
    /// that it is not mistaken for "no match".
    fn automaton(&self) -> Option<&NFA> {
        let build = || {
            let text = self
                .0
                .look_aheads
                .as_ref()
                .map_or(&self.0.text, |split| &split.marked);
            let hir = syntax::parse(text, self.0.options).ok()?;
            Compiler::new()
                .configure(Config::new().utf8(false))
                .build_from_hir(&hir)
                .ok()
        };

        let automaton = self.0.automaton.get_or_init(build).as_ref();
        if automaton.is_none() {
            work::spend(work::LIMIT as usize);
        }
        automaton
    }
}

/// Compares a prefix case-insensitively, and charges the allowance.
pub fn starts_with(text: &[u8], prefix: &str) -> bool {
    let equal = text
        .iter()
        .zip(prefix.as_bytes())
        .take_while(|(a, b)| a.eq_ignore_ascii_case(b))
        .count();
    work::spend(COMPARISON_COST + equal) && equal == prefix.len()
}

impl PartialEq for BoundedRegex {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (&self.0.text, self.0.options) == (&other.0.text, other.0.options)
    }
}

impl Eq for BoundedRegex {}

impl Hash for BoundedRegex {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.text.hash(state);
    }
}

impl fmt::Debug for BoundedRegex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0.text, f)
    }
}
