//! Regular expressions take precedence over prefixes, and longer ones over shorter ones, however much they match. The
//! expression `/.*` of a guest would thus get all requests of the host.
//!
//! An expression of a guest therefore does not match the paths of other namespaces that are at least as specific. The
//! measure is the stem: the literal text with which all matches start, without a final slash.

use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, Severity, quoted};
use portcullis_base::work::Allowance;
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_snapshot::routing::paths::{PathMap, PathMatch, Reservations};
use portcullis_store::routes::Owner;

use super::Ownership;

/// A path of a host, with the object that has it.
#[derive(Clone, Copy)]
pub(crate) struct HeldPath<'a> {
    pub kind: PathMatch,
    pub path: &'a str,
    pub pattern: Option<&'a Arc<PathPattern>>,
    pub holder: &'a Owner,
}

/// The reserved paths for each expression of a guest. Those that it would have matched are reported.
pub(crate) fn reserve<'a>(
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
    let mut paths: Vec<_> = paths
        .filter(|it| it.kind != PathMatch::Exact)
        .map(|it| (stem(it), it))
        .collect();
    paths.sort_by(|(a, one), (b, other)| (a, one.path, one.kind).cmp(&(b, other.path, other.kind)));

    let seniority = |holder: &'a Owner| (ownership.is_guest(holder), holder.age_order());
    // Objects of one namespace without another one between them in seniority yield to the same paths.
    let mut holders: Vec<_> = paths.iter().map(|(_, held)| held.holder).collect();
    holders.sort_by_key(|holder| seniority(holder));
    let runs = holders.chunk_by(|a, b| a.is_beside(b)).enumerate();
    let runs: HashMap<_, _> = runs
        .flat_map(|(run, all)| all.iter().map(move |it| (seniority(it), run)))
        .collect();
    let mut known = HashMap::default();
    let mut allowance = Allowance::fraction(16);
    for (stem, guest) in paths.iter().filter(|(_, held)| yields(held)) {
        let precedes = |(other_stem, other): &&(String, HeldPath<'a>)| {
            let is_longer_prefix = other.pattern.is_none() && other_stem != stem;
            !other.holder.is_beside(guest.holder)
                && (is_longer_prefix || seniority(other.holder) < seniority(guest.holder))
        };
        let entry = known
            .entry((stem, runs.get(&seniority(guest.holder))))
            .or_insert_with(|| {
                let from = paths
                    .iter()
                    .skip(paths.partition_point(|(other, _)| other < stem));
                let reserved = from
                    .take_while(|(other, _)| other.starts_with(stem))
                    .filter(precedes);
                let first: Vec<_> = reserved.clone().take(MAX_COMPARED).collect();
                (!first.is_empty()).then(|| (path_map(reserved), first))
            });
        let Some((map, first)) = entry else { continue };
        reservations.insert(guest.path.into(), map.clone());

        let overlaps = |(other_stem, other): &&(String, HeldPath<'_>)| {
            other_stem == stem
                || guest
                    .pattern
                    .is_some_and(|it| allowance.meter(|| it.matches(other.path)))
        };
        if let Some((_, other)) = first.iter().copied().find(overlaps) {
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

fn path_map<'p, 'a: 'p>(
    paths: impl Iterator<Item = &'p (String, HeldPath<'a>)> + Clone,
) -> Arc<PathMap<()>> {
    let patterns: HashMap<_, _> = paths
        .clone()
        .filter_map(|(_, it)| Some((it.path, it.pattern?)))
        .collect();
    let entries = paths.map(|(_, held)| (held.kind, held.path.into(), ()));
    Arc::new(PathMap::with_patterns(entries, |text| {
        patterns.get(text).copied().cloned()
    }))
}

/// In lower case, because expressions of Ingresses ignore case.
fn stem(held: HeldPath<'_>) -> String {
    held.pattern
        .map_or(held.path, |pattern| pattern.stem())
        .trim_end_matches('/')
        .to_ascii_lowercase()
}
