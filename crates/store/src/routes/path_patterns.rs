//! The paths of a route set as regular expressions. Any path can become one, because `use-regex` on
//! another Ingress applies to the whole host. `compile` builds automata only for the paths that do.

use std::sync::{Arc, Weak};

use ahash::HashMap;
use portcullis_snapshot::routing::paths::patterns::{PathPattern, PatternError};

/// Maximum total size of an object's regular expressions, in bytes.
pub(crate) const MAX_PATTERN_TEXT: usize = 512 << 10;

/// A path parsed as a regular expression, or the parse error.
pub type ParsedPattern = Result<Arc<PathPattern>, PatternError>;

/// The paths that [need an automaton](PathPattern::needs_automaton), sorted by their text.
#[derive(Clone, Debug, Default)]
pub struct PathPatterns(pub(crate) Box<[(Box<str>, ParsedPattern)]>);

impl PathPatterns {
    pub fn get(&self, text: &str) -> Option<&ParsedPattern> {
        let at = self
            .0
            .binary_search_by(|(known, _)| (**known).cmp(text))
            .ok()?;
        self.0.get(at).map(|(_, parsed)| parsed)
    }
}

/// Always equal: the patterns follow from the rules of the set, which are compared.
impl PartialEq for PathPatterns {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The patterns in use, so that objects and their versions share one automaton for the same text.
#[derive(Default)]
pub(crate) struct SharedPatterns {
    by_text: HashMap<Box<str>, Weak<PathPattern>>,
    /// The size at which unused entries are removed.
    sweep_at: usize,
}

impl SharedPatterns {
    pub fn share(&mut self, patterns: &mut PathPatterns) {
        if self.by_text.len() > self.sweep_at {
            self.by_text.retain(|_, pattern| pattern.strong_count() > 0);
            self.sweep_at = 2 * self.by_text.len();
        }

        for (text, parsed) in &mut patterns.0 {
            let Ok(own) = parsed else { continue };
            match self.by_text.get(text).and_then(Weak::upgrade) {
                Some(shared) => *own = shared,
                None => _ = self.by_text.insert(text.clone(), Arc::downgrade(own)),
            }
        }
    }
}
