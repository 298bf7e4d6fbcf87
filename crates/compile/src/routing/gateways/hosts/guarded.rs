//! The guards of routes that a listener does not serve, for the check of outranked guards.

use std::collections::HashSet;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::hosts::{Conditional, Host, Passthrough, Route};
use portcullis_store::routes::gateway::GatewayRoute;

use super::HostBuilder;
use crate::access::outranked::guarded::{GuardedHost, SAME_RULES, has_guards, warning};
use crate::routing::gateways::GatewayState;
use crate::routing::gateways::rules::{Candidate, RuleTarget};

/// For one host on one listener. Further matches are not checked.
const MAX_HIDDEN: usize = 100;

fn may_have_guard(candidate: &Candidate<'_>) -> bool {
    candidate.route.annotated.is_some() || !candidate.rule.filters.auth.is_empty()
}

impl HostBuilder<'_, '_> {
    /// `host` was compiled from `routes`.
    pub(super) fn note_guards(
        &mut self,
        target: RuleTarget<'_>,
        host: &Arc<Host>,
        routes: &[&GatewayRoute],
    ) {
        let mut candidates: Vec<_> = routes
            .iter()
            .copied()
            .flat_map(Candidate::all)
            .filter(may_have_guard)
            .collect();
        if !candidates.is_empty() {
            let served = host.routes.iter().flat_map(Route::with_alternatives);
            let served: HashSet<_> = served.map(|route| Arc::as_ptr(&route.stats)).collect();
            candidates.retain(
                |Candidate {
                     route,
                     position: (rule, matched),
                     ..
                 }| {
                    let stats = self.stats.get(&(route.key(), *rule, *matched));
                    stats.is_none_or(|stats| !served.contains(&Arc::as_ptr(stats)))
                },
            );
        }
        let hidden = candidates.into_iter().take(MAX_HIDDEN).map(|candidate| {
            let conditions = candidate.matched.conditions.clone();
            let conditional = Some(Box::new(Conditional {
                conditions,
                prefers_grpc: false,
                otherwise: None,
            }));
            (
                candidate.matched.kind,
                Arc::new(Route {
                    conditional,
                    ..self.route(target, candidate)
                }),
            )
        });
        let hidden: Vec<_> = hidden.collect();
        if !hidden.is_empty() || has_guards(host) {
            let sites = target.listener.sites.to_vec();
            self.guarded.push(GuardedHost {
                host: host.clone(),
                sites,
                hidden,
            });
        }
    }

    /// Without HTTP, the oldest of `routes` gets all connections.
    pub(super) fn report_unused(
        &mut self,
        target: RuleTarget<'_>,
        used: &Passthrough,
        routes: &[&GatewayRoute],
    ) {
        let winner = &used.route;
        let others = routes.iter().copied().filter(|it| {
            used.closed_by.is_none() && it.key() != (winner.kind, winner.owner.clone())
        });
        for candidate in others
            .flat_map(Candidate::all)
            .filter(may_have_guard)
            .take(MAX_HIDDEN)
        {
            let route = self.route(target, candidate);
            self.found
                .extend(route.guard_missing_from(winner).map(|guard| {
                    warning(
                        (candidate.route.owner.object(), "spec.parentRefs".to_owned()),
                        guard,
                        format_args!("host {}", target.host),
                        format_args!("the older {} {}", winner.kind, winner.owner),
                        SAME_RULES,
                    )
                }));
        }
    }
}

impl GatewayState {
    pub(crate) fn guarded(&self, host: &HostPattern) -> &[GuardedHost] {
        self.hosts.get(host).map_or(&[], |host| &host.guarded)
    }

    /// The index of the rule that `route` was compiled from.
    pub(crate) fn rule_of(&self, route: &Route) -> Option<usize> {
        let mut all = self.hosts.get(&route.host)?.stats.iter();
        all.find(|(_, stats)| Arc::ptr_eq(stats, &route.stats))
            .map(|((_, rule, _), _)| *rule)
    }
}
