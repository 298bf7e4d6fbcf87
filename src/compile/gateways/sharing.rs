//! Hosts with both Ingresses and routes of the Gateway API, on the ports that they share.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::listeners::CheckedListener;
use super::state::{Dirty, GatewayState};
use crate::compile::classes::Classes;
use crate::names::HostPattern;
use crate::names::object::ObjectName;
use crate::routes::RouteSet;
use crate::routes::gateway::GatewayRoute;
use crate::snapshot::hosts::{Host, HostMap, Route};
use crate::snapshot::paths::PathMatch;
use crate::store::Store;

pub(super) type PathEntry = (PathMatch, Box<str>, Arc<Route>);

/// Whether the path is that of a single HTTP-01 challenge (RFC 8555, section 8.3).
fn is_challenge(path: &str) -> bool {
    path.strip_prefix("/.well-known/acme-challenge/").is_some_and(|token| !token.is_empty())
}

fn only_challenges<'a>(mut paths: impl Iterator<Item = &'a str>) -> bool {
    paths.next().is_some_and(is_challenge) && paths.all(is_challenge)
}

/// The Ingress that keeps the host from `route`. It wins a tie, because files usually have no creation time.
pub(super) fn keeper<'a>(
    store: &'a Store,
    classes: &Classes<'_>,
    host: &HostPattern,
    route: &GatewayRoute,
) -> Option<&'a ObjectName> {
    let keeps = |set: &&Arc<RouteSet>| {
        classes.serves_as_main(set)
            && set.owner.age_order().0 <= route.owner.age_order().0
            && !set.host_effects.prefers_gateway_api
            && !only_challenges(set.rules().map(|rule| &*rule.path))
    };
    let sets = [store.routes_for(host), store.routes_with_alias(host), store.routes_redirecting(host)];
    sets.into_iter().flatten().find(keeps).map(|set| set.name())
}

/// Challenges of Ingresses from the namespaces that the listener allows.
pub(super) fn challenges(
    store: &Store,
    ingresses: &HostMap,
    host: &HostPattern,
    listener: &CheckedListener,
) -> Vec<PathEntry> {
    let Some(host) = ingresses.get(host).filter(|_| listener.is_shared()) else { return Vec::new() };
    let entries = host.routes.entries().filter(|(_, path, route)| {
        is_challenge(path) && listener.allows_namespace(store, &route.ingress.namespace)
    });
    entries.map(|(_, path, route)| (PathMatch::Exact, path.into(), route.clone())).collect()
}

/// Whether the Ingresses of a host have nothing but challenges.
pub(super) fn is_solver(host: &Host) -> bool {
    only_challenges(host.routes.iter().map(|route| &*route.path))
}

impl GatewayState {
    /// Updates `challenged` for the `changed` hosts of Ingresses.
    pub(super) fn track_challenges(
        &mut self,
        ingresses: &HostMap,
        changed: &BTreeSet<HostPattern>,
        dirty: &mut Dirty,
    ) {
        for host in changed {
            if ingresses.get(host).is_some_and(|it| it.routes.iter().any(|route| is_challenge(&route.path))) {
                self.challenged.insert(host.clone());
            } else if self.challenged.remove(host).is_none() {
                continue;
            }
            dirty.hosts.insert(host.clone());
        }
    }
}
