//! Regular expressions take precedence over prefixes, and longer ones over shorter ones, however much they match. The
//! expression `/.*` of a guest would thus get all requests of the host.
//!
//! An expression of a guest therefore does not match the paths of other namespaces that are at least as specific. The
//! measure is the stem: the literal text with which all matches start, without a final slash.

use std::sync::Arc;

use ahash::HashMap;
use regex_automata::util::syntax;
use regex_syntax::hir::{Class, Hir, HirKind};

use super::Ownership;
use crate::diagnostics::{Diagnostic, Severity, quoted};
use crate::routes::Owner;
use crate::snapshot::paths::patterns::PathPattern;
use crate::snapshot::paths::{PathMap, PathMatch, Reservations};

/// A path of a host, with the object that has it.
#[derive(Clone, Copy)]
pub(in crate::compile) struct HeldPath<'a> {
    pub kind: PathMatch,
    pub path: &'a str,
    pub pattern: Option<&'a Arc<PathPattern>>,
    pub holder: &'a Owner,
}

/// The reserved paths for each expression of a guest. Those that it would have matched are reported.
pub(in crate::compile) fn reserve<'a>(
    ownership: Ownership<'_>,
    paths: impl Iterator<Item = HeldPath<'a>> + Clone,
    found: &mut Vec<Diagnostic>,
) -> Reservations {
    let yields = |held: &HeldPath<'_>| held.pattern.is_some() && ownership.is_guest(held.holder);
    let mut reservations = Reservations::default();
    if !paths.clone().any(|held| yields(&held)) {
        return reservations;
    }
    // Exact paths take precedence anyway.
    let mut paths: Vec<_> = paths.filter(|it| it.kind != PathMatch::Exact).map(|it| (stem(it), it)).collect();
    paths.sort_by(|(a, one), (b, other)| (a, one.path, one.kind).cmp(&(b, other.path, other.kind)));

    let seniority = |holder: &'a Owner| (ownership.is_guest(holder), holder.age_order());
    let mut by_stem = HashMap::default();
    for (stem, guest) in paths.iter().filter(|(_, held)| yields(held)) {
        let precedes = |(other_stem, other): &&(String, HeldPath<'a>)| {
            let is_longer_prefix = other.pattern.is_none() && other_stem != stem;
            !other.holder.is_beside(guest.holder)
                && (is_longer_prefix || seniority(other.holder) < seniority(guest.holder))
        };
        let from = paths.iter().skip(paths.partition_point(|(other, _)| other < stem));
        let mut reserved = from.take_while(|(other, _)| other.starts_with(stem)).filter(precedes).peekable();
        if reserved.peek().is_none() {
            continue;
        }
        let map = by_stem.entry((stem, &guest.holder.name)).or_insert_with(|| path_map(reserved.clone()));
        reservations.insert(guest.path.into(), map.clone());

        let overlaps = |(other_stem, other): &&(String, HeldPath<'_>)| {
            other_stem == stem || guest.pattern.is_some_and(|pattern| pattern.matches(other.path))
        };
        if let Some((_, other)) = reserved.take(MAX_COMPARED).find(overlaps) {
            let consequence = format!(
                "does not get the requests for path {} of {} with its regular expression {}. Start the expression \
                 with more literal text",
                quoted(other.path),
                other.holder.object(),
                quoted(guest.path)
            );
            let object = guest.holder.object();
            found.extend(ownership.report(object, "spec.rules", Severity::Warning, &consequence));
        }
    }
    reservations
}

/// Limits the time for the diagnostic of one expression.
const MAX_COMPARED: usize = 16;

fn path_map<'p, 'a: 'p>(paths: impl Iterator<Item = &'p (String, HeldPath<'a>)> + Clone) -> Arc<PathMap<()>> {
    let patterns: HashMap<_, _> = paths.clone().filter_map(|(_, it)| Some((it.path, it.pattern?))).collect();
    let entries = paths.map(|(_, held)| (held.kind, held.path.into(), ()));
    Arc::new(PathMap::with_patterns(entries, |text| patterns.get(text).copied().cloned()))
}

/// In lower case, because expressions of Ingresses ignore case.
fn stem(held: HeldPath<'_>) -> String {
    let mut literal = held.pattern.map_or(held.path, |pattern| pattern.prefix()).to_owned();
    let config = syntax::Config::new().unicode(false).utf8(false);
    // ACME solvers do not escape this dot.
    let escaped = held.path.strip_prefix("/.well-known/").map(|rest| format!(r"/\.well-known/{rest}"));
    // A literal pattern matches its canonical form, which can be shorter than its text.
    if held.pattern.is_some_and(|pattern| !pattern.is_literal())
        && let Ok(hir) = syntax::parse_with(escaped.as_deref().unwrap_or(held.path), &config)
    {
        // The prefix of a pattern ends at the first group, but `migrate` writes paths as `(?i:/api)`.
        let mut start = String::new();
        push_literals(&hir, &mut start);
        literal = if start.len() > literal.len() { start } else { literal };
    }
    literal.trim_end_matches('/').to_ascii_lowercase()
}

/// Appends the text with which all matches of `hir` start, in any case. Returns whether that is the whole match.
fn push_literals(hir: &Hir, text: &mut String) -> bool {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => true,
        HirKind::Literal(literal) => std::str::from_utf8(&literal.0).map(|it| text.push_str(it)).is_ok(),
        HirKind::Capture(group) => push_literals(&group.sub, text),
        HirKind::Concat(parts) => parts.iter().all(|part| push_literals(part, text)),
        HirKind::Class(Class::Bytes(class)) => {
            let mut bytes = class.iter().flat_map(|range| range.start()..=range.end());
            let letter = bytes.next().filter(|first| bytes.all(|byte| byte.eq_ignore_ascii_case(first)));
            letter.map(|letter| text.push(letter.into())).is_some()
        }
        HirKind::Class(Class::Unicode(_)) | HirKind::Repetition(_) | HirKind::Alternation(_) => false,
    }
}
