//! The paths of one host on a listener: the matches of its routes, in order of precedence.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use http::header::CONTENT_TYPE;
use portcullis_base::diagnostics::{Effect, Finding, Reason, quoted};
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::routing::hosts::{Conditional, Route, RouteAction};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_store::annotations;
use portcullis_store::routes::gateway::{GatewayRoute, RuleMatch};

use super::HostBuilder;
use crate::routing::gateways::rules::{RuleCandidate, RuleTarget};
use crate::routing::gateways::sharing;
use crate::routing::ownership::reservations::{OwnedPath, reserve};
use crate::routing::ownership::{GuestOutcome, OwnedHost};

/// The matches for each path, oldest first.
type ByPath<'a> = BTreeMap<(PathMatch, &'a str), Vec<RuleCandidate<'a>>>;

impl HostBuilder<'_, '_> {
    /// Builds a host's path map. `routes` must be sorted oldest first.
    pub(super) fn paths(
        &mut self,
        target: RuleTarget<'_>,
        ownership: OwnedHost<'_>,
        routes: &[&GatewayRoute],
    ) -> PathMap<Arc<Route>> {
        let by_path = by_path(routes);
        let held = by_path.iter().filter_map(|(&(kind, path), candidates)| {
            // A refused route, the fail-closed form of an invalid one, has a wider (covering)
            // pattern, which must not apply to the other routes with that path.
            let patterns = candidates
                .iter()
                .filter_map(|candidate| candidate.matched.pattern.as_ref());
            let pattern = patterns.min_by_key(|pattern| pattern.is_covering());
            Some(OwnedPath {
                kind,
                path,
                pattern,
                holder: &candidates.first()?.route.owner,
            })
        });
        let patterns: HashMap<_, _> = held
            .clone()
            // Only regular expressions have a pattern to pass on to the path map.
            .filter_map(|held| Some((held.path, held.pattern?)))
            .collect();
        // A regular expression from another namespace than the host's owner must not take the paths
        // of other namespaces, so these are reserved.
        let reservations = reserve(ownership, held, &mut self.found);

        let mut entries = Vec::from_iter(self.app_root(target, ownership, routes));
        for ((kind, path), mut candidates) in by_path {
            self.remove_guests_of_other_kind(ownership, &mut candidates);
            entries.extend(
                self.chain(target, candidates)
                    .map(|route| (kind, path.into(), route)),
            );
        }

        // The listener takes over the host from its Ingresses, so it must serve their ACME
        // challenges.
        let mut challenges = sharing::challenges(
            self.store,
            &self.snapshot.ingresses.hosts,
            target.host,
            target.listener,
        );

        // Without shared hosts, only the namespace that owns the host may serve paths on it,
        // including challenges.
        if !self.snapshot.settings.allow_shared_hosts {
            challenges
                .retain(|(.., route)| route.owner.namespace == ownership.oldest.name.namespace);
        }
        entries.extend(challenges);

        let routes =
            PathMap::with_patterns(entries, |source| patterns.get(source).copied().cloned());
        let closures = self.routes.closures;
        closures
            .close_paths(self.store, target.host, routes)
            .reserving(&reservations)
    }

    /// Removes the matches that would take requests from an older route in another namespace just
    /// by their content type, as a GRPCRoute would from an HTTPRoute or vice versa.
    fn remove_guests_of_other_kind(
        &mut self,
        ownership: OwnedHost<'_>,
        candidates: &mut Vec<RuleCandidate<'_>>,
    ) {
        // A match with conditions is more specific and may take its requests in any case, so only
        // matches without conditions compete by content type.
        let is_unconditional =
            |candidate: &RuleCandidate<'_>| candidate.matched.conditions.is_empty();
        let Some(oldest) = candidates
            .iter()
            .find(|candidate| is_unconditional(candidate))
            .map(|candidate| candidate.route)
        else {
            return;
        };

        // A GRPCRoute without guards has nothing to protect, so it leaves ordinary pages to other
        // namespaces.
        if oldest.owner.kind == Kind::GrpcRoute && !oldest.restricts_http() {
            return;
        }

        candidates.retain(|candidate| {
            let owner = &candidate.route.owner;
            let loses = is_unconditional(candidate)
                && owner.kind != oldest.owner.kind
                && !owner.shares_namespace_with(&oldest.owner);
            // The report is about the limits on guests, the namespaces that do not own the host, so
            // it does not apply to the owner.
            if loses && ownership.is_guest(owner) {
                let consequence = "does not get the requests for a path that an older route has: \
                                   use a more specific match";
                self.found.extend(ownership.report(
                    owner.object(),
                    "spec.rules",
                    GuestOutcome::Limited,
                    consequence,
                ));
            }
            !loses
        });
    }

    /// Links the matches for one path into a chain: first the ones with more conditions, then the
    /// ones for gRPC.
    fn chain(
        &mut self,
        target: RuleTarget<'_>,
        mut candidates: Vec<RuleCandidate<'_>>,
    ) -> Option<Arc<Route>> {
        // The sort is stable, so ties are decided by the order of routes and rules.
        candidates.sort_by_key(|candidate| {
            (
                Reverse(candidate.matched.specificity()),
                !is_any_grpc_call(candidate),
            )
        });

        self.put_guarded_first(target, &mut candidates);

        // After a match without conditions, only a match of the other kind (gRPC or not) can still
        // get requests.
        let mut has_grpc = false;
        let mut has_all = false;
        candidates.retain(|candidate| {
            let is_taken = if is_any_grpc_call(candidate) {
                &mut has_grpc
            } else {
                &mut has_all
            };
            let is_reachable = !*is_taken;
            *is_taken |= candidate.matched.conditions.is_empty();
            is_reachable
        });

        // Each route links to the next one, so the chain is built from its end.
        let mut next = None;
        for candidate in candidates.into_iter().rev() {
            let mut route = self.route(target, candidate);
            let conditions = candidate.matched.conditions.clone();
            // A GRPCRoute match with `prefers_grpc` gets other requests only if no HTTPRoute
            // matches them. That suits matches that also cover ordinary pages: the one for all
            // calls, and regular expressions. An expression with access rules is excepted, because
            // sending another content type must not evade them.
            let is_open_pattern =
                candidate.matched.kind == PathMatch::Pattern && !route.restricts_access();
            let prefers_grpc =
                is_any_grpc_call(&candidate) || (is_open_pattern && implies_grpc(&candidate));

            // Any other match takes every request, so nothing after it is reachable.
            if prefers_grpc || !conditions.is_empty() {
                route.conditional = Some(Box::new(Conditional {
                    conditions,
                    prefers_grpc,
                    otherwise: next,
                }));
            }
            next = Some(Arc::new(route));
        }
        next
    }

    /// Moves each guarded match before the open ones of its namespace that have the same
    /// conditions. A second definition must not remove a guard.
    fn put_guarded_first(&mut self, target: RuleTarget<'_>, candidates: &mut [RuleCandidate<'_>]) {
        for position in 1..candidates.len() {
            let guarded = candidates[position];
            if !is_guarded(&guarded) || guarded.route.annotated.iter().any(|it| it.is_refused()) {
                continue;
            }

            let owner = &guarded.route.owner;
            let is_twin = |other: &RuleCandidate<'_>| {
                other.route.owner.kind == owner.kind
                    && other.matched.conditions == guarded.matched.conditions
            };
            let Some(first) = candidates[..position].iter().position(is_twin) else {
                continue;
            };
            let open = candidates[first];
            if !open.route.owner.shares_namespace_with(owner) || !is_open(&open) {
                continue;
            }

            let message = format!(
                "Path {} of host {} belongs to the guarded {}: change the match or the host.",
                quoted(&open.matched.path),
                target.host,
                owner.object()
            );
            let finding = Finding::warning(Reason::PathGuardedElsewhere, message)
                .with_effect(Effect::Ignored);
            let field = format!("spec.rules[{}]", open.position.0);
            self.found
                .push(finding.at(open.route.owner.object(), field));
            candidates[first..=position].rotate_right(1);
        }
    }

    /// Returns the redirect from the oldest route with `app-root`. The redirect of a guest, a
    /// namespace that does not own the host, only applies if no other namespace serves `/`.
    fn app_root(
        &mut self,
        target: RuleTarget<'_>,
        ownership: OwnedHost<'_>,
        routes: &[&GatewayRoute],
    ) -> Option<sharing::PathEntry> {
        for route in routes {
            let Some(set) = &route.annotated else {
                continue;
            };
            let Some(redirect) = &set.host_effects.app_root else {
                continue;
            };

            let others = routes
                .iter()
                .filter(|other| !other.owner.shares_namespace_with(&route.owner));
            let mut matches = others
                .flat_map(|other| RuleCandidate::all(other))
                .map(|candidate| candidate.matched);
            if ownership.is_guest(&route.owner) && matches.any(matches_root) {
                let field = annotations::field_in(set, "app-root", &self.snapshot.settings);
                let consequence = "has no effect there: remove it";
                self.found.extend(ownership.report(
                    set.object(),
                    field,
                    GuestOutcome::Limited,
                    consequence,
                ));
                continue;
            }

            // A listener that fails closed must not serve a redirect either.
            if target.listener.closed_by.is_some() {
                continue;
            }

            // The redirect borrows its policy from the route's first match, so a route without
            // matches has none.
            let Some(mut candidate) = RuleCandidate::all(route).next() else {
                continue;
            };

            // No rule has this index, so the redirect gets its own counters.
            candidate.position = (route.rules.len(), 0);
            let built = Route {
                path: "/".into(),
                action: RouteAction::Redirect(redirect.clone()),
                ..self.route(target, candidate)
            };
            return Some((PathMatch::Exact, "/".into(), built.into()));
        }
        None
    }
}

fn by_path<'a>(routes: &[&'a GatewayRoute]) -> ByPath<'a> {
    let mut by_path = ByPath::new();
    let mut prefixes = HashMap::new();
    for candidate in routes.iter().copied().flat_map(RuleCandidate::all) {
        let RuleMatch { kind, path, .. } = candidate.matched;
        let mut path = &**path;
        // A trailing slash does not make a prefix more specific, so it must not take the prefix
        // away from another namespace.
        if *kind == PathMatch::Prefix {
            let first: &RuleCandidate<'_> = prefixes
                .entry(path.trim_end_matches('/'))
                .or_insert(candidate);
            if !first
                .route
                .owner
                .shares_namespace_with(&candidate.route.owner)
            {
                path = &first.matched.path;
            }
        }
        by_path.entry((*kind, path)).or_default().push(candidate);
    }
    by_path
}

fn is_open(RuleCandidate { route, rule, .. }: &RuleCandidate<'_>) -> bool {
    rule.filters.guard.is_none() && route.annotated.iter().all(|set| set.has_open_rules())
}

fn is_guarded(RuleCandidate { route, rule, .. }: &RuleCandidate<'_>) -> bool {
    rule.filters.guard.is_some() || route.annotated.iter().any(|set| set.guards_own_rules())
}

/// Returns whether this is a GRPCRoute match that names no service or method.
fn is_any_grpc_call(candidate: &RuleCandidate<'_>) -> bool {
    let RuleMatch { kind, path, .. } = candidate.matched;
    (*kind, &**path) == (PathMatch::Prefix, "/") && implies_grpc(candidate)
}

/// Returns whether this is a GRPCRoute match without its own condition on the content type.
fn implies_grpc(RuleCandidate { route, matched, .. }: &RuleCandidate<'_>) -> bool {
    route.owner.kind == Kind::GrpcRoute
        && matched
            .conditions
            .headers
            .iter()
            .all(|(name, _)| name != CONTENT_TYPE)
}

fn matches_root(matched: &RuleMatch) -> bool {
    matched
        .pattern
        .as_ref()
        .map_or(&*matched.path == "/", |pattern| pattern.matches("/"))
}
