//! The paths of one host on a listener: the matches of its routes, in order of precedence.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::HostBuilder;
use crate::annotations;
use crate::compile::gateways::rules::{Candidate, RuleTarget};
use crate::compile::gateways::sharing;
use crate::compile::ownership::Ownership;
use crate::compile::ownership::reservations::{HeldPath, reserve};
use crate::diagnostics::Severity;
use crate::routes::gateway::{GatewayRoute, RuleMatch};
use crate::snapshot::hosts::{Conditional, Route, RouteAction};
use crate::snapshot::paths::{PathMap, PathMatch};

/// The matches for each path, the oldest first.
type ByPath<'a> = BTreeMap<(PathMatch, &'a str), Vec<Candidate<'a>>>;

impl<'a> HostBuilder<'a, '_> {
    /// `routes` are sorted, the oldest first.
    pub(super) fn paths(
        &mut self,
        target: RuleTarget<'_>,
        ownership: Ownership<'_>,
        routes: &[&'a GatewayRoute],
    ) -> PathMap<Arc<Route>> {
        let by_path = by_path(routes);
        let held = by_path.iter().filter_map(|(&(kind, path), candidates)| {
            let Candidate { route, matched, .. } = candidates.first()?;
            Some(HeldPath { kind, path, pattern: matched.pattern.as_ref(), holder: &route.owner })
        });
        let patterns: HashMap<_, _> = held.clone().filter_map(|it| Some((it.path, it.pattern?))).collect();
        let reservations = reserve(ownership, held, &mut self.found);

        let mut entries = Vec::from_iter(self.app_root(target, ownership, routes));
        for ((kind, path), candidates) in by_path {
            entries.extend(self.chain(target, candidates).map(|route| (kind, path.into(), route)));
        }
        let mut challenges =
            sharing::challenges(self.store, &self.snapshot.hosts, target.host, target.listener);
        if !self.snapshot.settings.allow_shared_hosts {
            challenges.retain(|(.., route)| route.ingress.namespace == ownership.oldest.name.namespace);
        }
        entries.extend(challenges);
        PathMap::with_patterns(entries, |source| patterns.get(source).copied().cloned())
            .reserving(&reservations)
    }

    /// Links the matches for one path, those with more conditions first.
    fn chain(&mut self, target: RuleTarget<'_>, mut candidates: Vec<Candidate<'a>>) -> Option<Arc<Route>> {
        // The sort is stable: among equals, the order of routes and rules decides.
        candidates.sort_by_key(|candidate| candidate.matched.conditions.order());
        let unconditional = candidates.iter().position(|candidate| candidate.matched.conditions.is_empty());
        candidates.truncate(unconditional.map_or(usize::MAX, |last| last + 1));
        candidates.into_iter().rev().fold(None, |otherwise, candidate| {
            let conditions = candidate.matched.conditions.clone();
            let conditional =
                (!conditions.is_empty()).then(|| Box::new(Conditional { conditions, otherwise }));
            Some(Arc::new(Route { conditional, ..self.route(target, candidate) }))
        })
    }

    /// The redirect of the oldest route with `app-root`. That of a guest applies if no other namespace serves `/`.
    fn app_root(
        &mut self,
        target: RuleTarget<'_>,
        ownership: Ownership<'_>,
        routes: &[&'a GatewayRoute],
    ) -> Option<sharing::PathEntry> {
        for route in routes {
            let Some(set) = &route.annotated else { continue };
            let Some(redirect) = &set.host_effects.app_root else { continue };
            let others = routes.iter().filter(|other| !other.owner.is_beside(&route.owner));
            let mut matches = others.flat_map(|other| Candidate::all(other)).map(|it| it.matched);
            if ownership.is_guest(&route.owner) && matches.any(matches_root) {
                let field = annotations::field_in(set, "app-root", &self.snapshot.settings);
                let consequence = "has no effect there: remove it";
                self.found.extend(ownership.report(set.object(), field, Severity::Warning, consequence));
                continue;
            }
            let Some(first) = Candidate::all(route).next().filter(|_| target.listener.closed_by.is_none())
            else {
                continue;
            };
            // No rule has this index, so the redirect has its own counters.
            let built = self.route(target, Candidate { position: (route.rules.len(), 0), ..first });
            let action = RouteAction::Redirect(redirect.clone());
            return Some((PathMatch::Exact, "/".into(), Route { path: "/".into(), action, ..built }.into()));
        }
        None
    }
}

fn by_path<'a>(routes: &[&'a GatewayRoute]) -> ByPath<'a> {
    let (mut by_path, mut prefixes) = (ByPath::new(), HashMap::new());
    for candidate in routes.iter().copied().flat_map(Candidate::all) {
        let RuleMatch { kind, path, .. } = candidate.matched;
        let mut path = &**path;
        // A final slash does not make a prefix more specific, so it must not take it from another namespace.
        if *kind == PathMatch::Prefix {
            let first: &Candidate<'_> = prefixes.entry(path.trim_end_matches('/')).or_insert(candidate);
            if !first.route.owner.is_beside(&candidate.route.owner) {
                path = &first.matched.path;
            }
        }
        by_path.entry((*kind, path)).or_default().push(candidate);
    }
    by_path
}

fn matches_root(matched: &RuleMatch) -> bool {
    matched.pattern.as_ref().map_or(&*matched.path == "/", |pattern| pattern.matches("/"))
}
