//! The guards of routes that a listener does not serve, for the auditor.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::{Conditional, Passthrough, Route};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_store::routes::gateway::GatewayRoute;

use super::HostBuilder;
use crate::access::guarded::{GuardedHost, SAME_RULES, warning};
use crate::routing::gateways::rules::{RuleCandidate, RuleTarget};
use crate::routing::gateways::{GatewayState, state};

/// The maximum number of hidden matches that are checked for one host on one listener.
const MAX_HIDDEN: usize = 100;

fn may_have_guard(candidate: &RuleCandidate<'_>) -> bool {
    candidate.route.annotated.is_some() || !candidate.rule.filters.auth.is_empty()
}

impl HostBuilder<'_, '_> {
    /// Returns the matches in `routes` that may have guards, but that another match has kept out of
    /// `paths`.
    pub(super) fn hidden_matches(
        &mut self,
        target: RuleTarget<'_>,
        paths: &PathMap<Arc<Route>>,
        routes: &[&GatewayRoute],
    ) -> Vec<(PathMatch, Arc<Route>)> {
        let mut candidates: Vec<_> = routes
            .iter()
            .copied()
            .flat_map(RuleCandidate::all)
            .filter(may_have_guard)
            .collect();

        // A compiled route's counters identify the match that it came from, so a match is hidden if
        // no route in `paths` has its counters, or if it has none.
        if !candidates.is_empty() {
            let served = paths.iter().flat_map(Route::with_alternatives);
            let served: HashSet<_> = served.map(|route| Arc::as_ptr(&route.stats)).collect();
            candidates.retain(|candidate| {
                let stats = self.stats.get(&candidate.key());
                stats.is_none_or(|stats| !served.contains(&Arc::as_ptr(stats)))
            });
        }

        let mut hidden = Vec::new();
        for candidate in candidates.into_iter().take(MAX_HIDDEN) {
            let mut route = self.route(target, candidate);

            // The conditions are attached so that an example request for this match can be built.
            route.conditional = Some(Box::new(Conditional {
                conditions: candidate.matched.conditions.clone(),
                prefers_grpc: false,
                otherwise: None,
            }));
            hidden.push((candidate.matched.kind, Arc::new(route)));
        }
        hidden
    }

    /// Reports guards that never apply, because without HTTP the oldest of `routes` gets all
    /// connections.
    pub(super) fn report_unused(
        &mut self,
        target: RuleTarget<'_>,
        used: &Passthrough,
        routes: &[&GatewayRoute],
    ) {
        // A route that fails closed forwards nothing, so no guard is bypassed.
        if used.closed_by.is_some() {
            return;
        }

        let winner = &used.route;
        let others = routes
            .iter()
            .copied()
            .filter(|route| route.key() != (winner.kind, winner.owner.clone()));
        for candidate in others
            .flat_map(RuleCandidate::all)
            .filter(may_have_guard)
            .take(MAX_HIDDEN)
        {
            let route = self.route(target, candidate);
            if let Some(guard) = route.guard_missing_from(winner) {
                self.found.push(warning(
                    (candidate.route.owner.object(), "spec.parentRefs".to_owned()),
                    guard.name(),
                    format_args!("host {}", target.host),
                    format_args!("the older {} {}", winner.kind, winner.owner),
                    SAME_RULES,
                ));
            }
        }
    }
}

impl GatewayState {
    pub fn guarded(&self, host: &HostPattern) -> &[GuardedHost] {
        self.hosts.get(host).map_or(&[], |host| &host.guarded)
    }

    /// Returns the ports of the listeners that routes for `host` are attached to.
    pub fn attached_sites(&self, host: &HostPattern) -> BTreeSet<SiteKey> {
        let Some(host) = self.hosts.get(host) else {
            return BTreeSet::new();
        };
        host.attachments
            .chunk_by(|a, b| a.listener == b.listener)
            .filter_map(|attached| state::find(&self.parents, &attached.first()?.listener))
            .flat_map(|(_, listener)| listener.sites.iter().copied())
            .collect()
    }

    /// Returns the index of the rule that `route` was compiled from.
    pub fn rule_index(&self, route: &Route) -> Option<usize> {
        let mut all = self.hosts.get(&route.host)?.stats.iter();
        all.find(|(_, stats)| Arc::ptr_eq(stats, &route.stats))
            .map(|(key, _)| key.rule)
    }
}
