//! Paths: their canonical form, and the map from paths to routes.
//!
//! [`canonical_path`] is applied to every request path and every Ingress path. Matching and access
//! control use only its result. Backends get the path as the client sent it, except as
//! [`forwarded_path`] describes, and may find other [`readings`] in it.
//!
//! Lookups in a [`PathMap`] do not allocate, and their time is bounded by the longest configured
//! path, whatever the client sends. Regular expressions are tried one by one and charged to the
//! [`work`] allowance. Most hosts have none.

mod canonical;
mod covering;
pub mod nginx_spelling;
pub mod patterns;
pub mod readings;
mod string_prefixes;
#[cfg(test)]
mod tests;
mod tolerated;
pub mod variants;

use std::cmp::{Ordering, Reverse};
use std::iter::successors;
use std::sync::Arc;

use ahash::{HashMap, HashSet};
pub use canonical::{
    PathError, assembled_path, canonical_path, configured_path, forwarded_path, normalise_escapes,
};
pub use covering::{covering_path, covering_prefix};
use patterns::PathPattern;
use portcullis_base::regex::Trigrams;
use portcullis_base::work;
use smallvec::SmallVec;
use string_prefixes::StringPrefixes;
pub use tolerated::tolerated_path;

/// How a rule's path is compared with a request's path (`pathType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathMatch {
    Exact,
    /// By segments: `/foo` matches `/foo`, `/foo/` and `/foo/bar`, but not `/foobar`.
    ///
    /// `/foo/` matches the same requests including `/foo`, as Kubernetes defines it; nginx would
    /// redirect that one. If both are configured, `/foo` wins for exactly `/foo`.
    Prefix,
    /// A regular expression that must match at the start of the path. See [`patterns`].
    Pattern,
    /// By characters: `/foo` also matches `/foobar`. Used only with `ingress-nginx-behavior`.
    Text,
}

/// Routes of one host by path. Precedence: exact paths, then regular expressions, then prefixes;
/// longer paths before shorter ones. Expressions of equal length are tried in descending lexical
/// order, as in ingress-nginx.
#[derive(Clone, Debug)]
pub struct PathMap<T> {
    /// The routes in display order, longest path first.
    routes: SmallVec<PathMapEntry<T>, 1>,
    /// Exact paths, sorted, each with the index of its route.
    exact: Box<[(Arc<str>, usize)]>,
    /// Sorted by [`compare`]: a prefix is directly followed by the paths that it covers.
    prefixes: SmallVec<Prefix, 1>,
    /// Regular expressions in order of precedence.
    patterns: Box<[RegexEntry]>,
    texts: StringPrefixes,
    /// The paths that an expression must not match, by the index of its route. Usually empty.
    reserved: Box<[Option<Arc<PathMap<()>>>]>,
}

/// The paths that each regular expression must not match, keyed by its text.
pub type Reservations = HashMap<Arc<str>, Arc<PathMap<()>>>;

#[derive(Clone, Debug)]
struct PathMapEntry<T> {
    kind: PathMatch,
    path: Arc<str>,
    route: T,
}

#[derive(Clone, Debug)]
struct RegexEntry {
    /// A copy of the pattern's trigrams, so that a lookup skips most patterns without loading them.
    trigrams: Trigrams,
    pattern: Arc<PathPattern>,
    route: usize,
}

/// Work units to skip a regular expression.
const SKIP_COST: usize = 4;
/// Work units for a lookup, without its regular expressions.
const LOOKUP_COST: usize = 200;

#[derive(Clone, Debug)]
struct Prefix {
    path: Arc<str>,
    /// Index of the longest other prefix that covers this one.
    parent: Option<usize>,
    route: usize,
}

impl<T> Default for PathMap<T> {
    fn default() -> Self {
        Self {
            routes: SmallVec::new(),
            exact: Box::default(),
            prefixes: SmallVec::new(),
            patterns: Box::default(),
            texts: StringPrefixes::default(),
            reserved: Box::default(),
        }
    }
}

impl<T> PathMap<T> {
    /// Builds the map. Paths must be canonical. If two routes have the same kind and path, the
    /// first one is kept.
    pub fn new(routes: impl IntoIterator<Item = (PathMatch, Arc<str>, T)>) -> Self {
        Self::with_patterns(routes, |_| None)
    }

    /// Indexes each kind of path. `pattern` looks up compiled expressions; if it returns
    /// `None`, the route never matches. Otherwise this is like [`new`](Self::new).
    pub fn with_patterns(
        routes: impl IntoIterator<Item = (PathMatch, Arc<str>, T)>,
        pattern: impl Fn(&str) -> Option<Arc<PathPattern>>,
    ) -> Self {
        let mut seen = HashSet::default();
        let mut routes: Vec<_> = routes
            .into_iter()
            .map(|(kind, path, route)| PathMapEntry { kind, path, route })
            .filter(|entry| seen.insert((entry.kind, entry.path.clone())))
            .collect();
        routes.sort_by(|a, b| a.display_order().cmp(&b.display_order()));

        // The indexes refer to routes by their position, which is final now.
        let paths_of = |kind| {
            let entries = routes
                .iter()
                .enumerate()
                .filter(move |(_, entry)| entry.kind == kind);
            entries.map(|(index, entry)| (entry.path.clone(), index))
        };
        let mut exact: Vec<_> = paths_of(PathMatch::Exact).collect();
        exact.sort();
        // In Kubernetes, the prefix `/foo/` also matches `/foo`.
        let prefixes = link_to_parents(with_bare_forms(paths_of(PathMatch::Prefix).collect()));

        // The first match wins, so sort as ingress-nginx does: longest first, and then in
        // descending lexical order.
        let mut expressions: Vec<_> = paths_of(PathMatch::Pattern).collect();
        expressions.sort_by_cached_key(|(text, _)| Reverse((text.len(), text.clone())));
        let patterns = expressions.into_iter().filter_map(|(text, route)| {
            pattern(&text).map(|pattern| RegexEntry {
                trigrams: pattern.trigrams(),
                pattern,
                route,
            })
        });

        Self {
            exact: exact.into(),
            prefixes,
            patterns: patterns.collect(),
            texts: StringPrefixes::new(paths_of(PathMatch::Text)),
            routes: routes.into_iter().collect(),
            reserved: Box::default(),
        }
    }

    /// Keeps guests' regular expressions from matching the host owner's paths.
    #[must_use]
    pub fn reserving(mut self, reservations: &Reservations) -> Self {
        if !reservations.is_empty() {
            self.reserved = self
                .routes
                .iter()
                .map(|entry| reservations.get(&*entry.path).cloned())
                .collect();
        }
        self
    }

    /// Whether both maps reserve the same paths for the routes at the same positions.
    pub fn reserves_like(&self, other: &Self) -> bool {
        if self.reserved.len() != other.reserved.len() {
            return false;
        }

        // Many routes share their reservations, so each pair is compared only once.
        let mut compared = HashSet::default();
        for pair in self.reserved.iter().zip(&other.reserved) {
            match pair {
                (Some(own), Some(other)) => {
                    let is_new = compared.insert((Arc::as_ptr(own), Arc::as_ptr(other)));
                    if is_new && !own.entries().eq(other.entries()) {
                        return false;
                    }
                }
                (None, None) => {}
                _ => return false,
            }
        }
        true
    }

    /// Returns the route with the highest precedence for `path`, which must be canonical.
    pub fn find(&self, path: &str) -> Option<&T> {
        let found = self.find_exact(path);
        found
            .or_else(|| self.matching_patterns(path).next())
            .or_else(|| self.find_prefix(path))
    }

    /// Returns the first result of `pick` for the routes that match `path`, in order of precedence.
    /// Routes of the kind [`PathMatch::Text`] are left out, because the Gateway API has none.
    pub fn find_map<'a, R>(
        &'a self,
        path: &str,
        mut pick: impl FnMut(&'a T) -> Option<R>,
    ) -> Option<R> {
        if let Some(picked) = self.find_exact(path).and_then(&mut pick) {
            return Some(picked);
        }
        if let Some(picked) = self.matching_patterns(path).find_map(&mut pick) {
            return Some(picked);
        }
        self.covering_prefixes(path)
            .filter_map(|prefix| self.route(prefix.route))
            .find_map(pick)
    }

    /// Returns all routes that match `path`, in order of precedence.
    pub fn find_all<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a T> + use<'a, T> {
        let mut starts: Vec<_> = self
            .covering_prefixes(path)
            .map(Prefix::rank)
            .chain(self.texts.covering(path))
            .collect();
        starts.sort_by_key(|(length, _)| Reverse(*length));
        let starts = starts
            .into_iter()
            .filter_map(|(_, index)| self.route(index));
        self.find_exact(path)
            .into_iter()
            .chain(self.matching_patterns(path))
            .chain(starts)
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// Returns the routes, longest path first.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.routes.iter().map(|entry| &entry.route)
    }

    /// Routes with their configured paths, longest path first.
    pub fn entries(&self) -> impl Iterator<Item = (PathMatch, &str, &T)> {
        self.routes
            .iter()
            .map(|entry| (entry.kind, &*entry.path, &entry.route))
    }

    /// All regular expressions with their source text.
    pub fn patterns(&self) -> impl Iterator<Item = (&str, &Arc<PathPattern>)> {
        let text = |index: usize| self.routes.get(index).map(|entry| &*entry.path);
        self.patterns
            .iter()
            .filter_map(move |expression| Some((text(expression.route)?, &expression.pattern)))
    }

    /// Whether the route with this configured path has a regular expression.
    pub fn is_pattern(&self, path: &str) -> bool {
        let order = (Reverse(path.len()), path, PathMatch::Pattern);
        self.routes
            .binary_search_by(|entry| entry.display_order().cmp(&order))
            .is_ok()
    }

    /// Returns the literal text that all matches of this configured path start with, without a
    /// trailing slash.
    pub fn stem<'a>(&'a self, path: &'a str) -> &'a str {
        let mut stem = path;
        if self.is_pattern(path)
            && let Some((_, pattern)) = self.patterns().find(|(text, _)| *text == path)
        {
            stem = pattern.stem();
        }
        stem.trim_end_matches('/')
    }

    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    fn find_exact(&self, path: &str) -> Option<&T> {
        let found = self
            .exact
            .binary_search_by(|(exact, _)| (**exact).cmp(path))
            .ok()?;
        self.route(self.exact.get(found)?.1)
    }

    /// Returns the routes whose regular expression matches, evaluated lazily in order of
    /// precedence.
    fn matching_patterns<'a>(&'a self, path: &str) -> impl Iterator<Item = &'a T> {
        let mut trigrams = Trigrams::default();
        if !self.patterns.is_empty() {
            work::spend(SKIP_COST * self.patterns.len() + 2 * path.len());
            trigrams = Trigrams::of([path.as_bytes()]);
        }

        // An expression can match only if the path has all trigrams of its literal text.
        let candidates = self
            .patterns
            .iter()
            .filter(move |expression| trigrams.includes(&expression.trigrams));

        // Reservations are checked first, so that a guest's expressions cost nothing on the owner's
        // paths.
        let mut known = Vec::new();
        let candidates = candidates.take_while(|_| !work::is_exhausted());
        let matching = candidates.filter(move |expression| {
            !self.is_reserved(expression, path, &mut known) && expression.pattern.matches(path)
        });
        matching.filter_map(|expression| self.route(expression.route))
    }

    /// Returns whether the host's owner has reserved `path` against `expression`. `known` caches
    /// earlier results for this path, because many expressions share their reservations.
    fn is_reserved(
        &self,
        expression: &RegexEntry,
        path: &str,
        known: &mut Vec<(usize, bool)>,
    ) -> bool {
        let Some(Some(reserved)) = self.reserved.get(expression.route) else {
            return false;
        };

        let address = Arc::as_ptr(reserved).addr();
        work::spend(SKIP_COST + known.len());
        if let Some((_, is_reserved)) = known.iter().find(|(other, _)| *other == address) {
            return *is_reserved;
        }

        work::spend(LOOKUP_COST);
        let is_reserved = reserved.find_prefix(path).is_some() || reserved.find(path).is_some();
        known.push((address, is_reserved));
        is_reserved
    }

    /// Returns the prefixes that cover `path`, longest first. The last prefix that sorts at or
    /// before `path` is either the longest covering one or a descendant of it, so its parent links
    /// lead to all of them.
    fn covering_prefixes(&self, path: &str) -> impl Iterator<Item = &Prefix> {
        let after = self
            .prefixes
            .partition_point(|prefix| compare(&prefix.path, path) != Ordering::Greater);
        let last = after
            .checked_sub(1)
            .and_then(|last| self.prefixes.get(last));
        let parents = successors(last, |prefix| self.prefixes.get(prefix.parent?));
        parents.skip_while(move |prefix| !covers(&prefix.path, path))
    }

    /// Returns the longer match among segment prefixes and string prefixes.
    fn find_prefix(&self, path: &str) -> Option<&T> {
        let prefix = self.covering_prefixes(path).next();
        if self.texts.is_empty() {
            return self.route(prefix?.route);
        }

        let text = self.texts.covering(path).next();
        let (_, route) = text.max(prefix.map(Prefix::rank))?;
        self.route(route)
    }

    fn route(&self, index: usize) -> Option<&T> {
        self.routes.get(index).map(|entry| &entry.route)
    }
}

impl Prefix {
    /// Returns the prefix's length and route index. As in nginx, the length includes a trailing
    /// slash.
    fn rank(&self) -> (usize, usize) {
        (self.path.trim_end_matches('/').len() + 1, self.route)
    }
}

impl<T> PathMapEntry<T> {
    fn display_order(&self) -> (Reverse<usize>, &str, PathMatch) {
        (Reverse(self.path.len()), &self.path, self.kind)
    }
}

/// Adds `/foo` for each `/foo/`, unless `/foo` is configured too.
fn with_bare_forms(mut prefixes: Vec<(Arc<str>, usize)>) -> Vec<(Arc<str>, usize)> {
    let configured: HashSet<Arc<str>> = prefixes.iter().map(|(path, _)| path.clone()).collect();
    let bare: Vec<_> = prefixes
        .iter()
        .filter_map(|(path, route)| Some((path.strip_suffix('/')?, *route)))
        .filter(|(path, _)| !path.is_empty() && !configured.contains(*path))
        .map(|(path, route)| (path.into(), route))
        .collect();
    prefixes.extend(bare);
    prefixes
}

/// Sorts prefixes and sets their parents.
fn link_to_parents(mut prefixes: Vec<(Arc<str>, usize)>) -> SmallVec<Prefix, 1> {
    prefixes.sort_by(|(a, _), (b, _)| compare(a, b));

    let mut linked: SmallVec<Prefix, 1> = SmallVec::with_capacity(prefixes.len());
    // This stack holds the previous prefix and the prefixes that cover it, with the longest on top.
    let mut ancestors: Vec<usize> = Vec::new();
    for (path, route) in prefixes {
        while ancestors
            .last()
            .is_some_and(|&index| !covers(&linked[index].path, &path))
        {
            ancestors.pop();
        }
        let parent = ancestors.last().copied();
        ancestors.push(linked.len());
        linked.push(Prefix {
            path,
            parent,
            route,
        });
    }
    linked
}

/// Whether `prefix` matches `path` by segments.
fn covers(prefix: &str, path: &str) -> bool {
    match path.strip_prefix(prefix) {
        Some(rest) => rest.is_empty() || rest.starts_with('/') || prefix.ends_with('/'),
        None => false,
    }
}

/// Sorts `/` before all other bytes, so that `/foo` is directly followed by all paths below it.
fn compare(a: &str, b: &str) -> Ordering {
    let rank = |byte: u8| if byte == b'/' { 0 } else { byte };
    let differing = a.bytes().zip(b.bytes()).find(|(a, b)| a != b);
    match differing {
        Some((a, b)) => rank(a).cmp(&rank(b)),
        None => a.len().cmp(&b.len()),
    }
}
