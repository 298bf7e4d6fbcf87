//! The number of routes that an object expands to. Each alias, hostname, listener and backend gets
//! a copy of a rule.

use std::collections::BTreeSet;

use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_snapshot::routing::conditions::ValueMatch;

use crate::routes::gateway::{Filters, GatewayRoute, GatewayRule, RuleMatch};
use crate::routes::{RouteSet, Rule};

/// Limit for the routes of one object, and for those of the aliases of one host.
pub const MAX_ROUTES: usize = 50_000;

/// Objects with fewer copies cost nothing, so a namespace can have any number of them.
const FREE_COPIES: usize = 50;
/// An alias, or a host that is redirected or has no paths, takes a few bytes to write. It counts as
/// this many routes besides its own.
const HOST_WEIGHT: usize = 4;
/// A route counts once more for each this many bytes of its path, conditions and filters.
const BYTES_PER_ROUTE: usize = 256;
/// Memory of a header field or condition, besides its text.
const BYTES_PER_FIELD: usize = 64;

impl Rule {
    /// The number of routes that it counts as.
    pub fn weight(&self) -> usize {
        1 + self.path.len() / BYTES_PER_ROUTE
    }
}

impl GatewayRoute {
    /// The number of routes that it counts as, for one hostname on one listener.
    pub fn weight(&self) -> usize {
        self.rules
            .iter()
            .map(rule_weight)
            .fold(0, usize::saturating_add)
    }
}

/// The routes of a rule, plus one for each [`BYTES_PER_ROUTE`] that they copy.
fn rule_weight(rule: &GatewayRule) -> usize {
    // A split has a route of its own, besides one for each backend.
    let routes = if rule.backends.len() > 1 {
        1 + rule.backends.len()
    } else {
        1
    };

    let of_backends: usize = rule
        .backends
        .iter()
        .map(|backend| copied_size(&backend.filters))
        .sum();
    let bytes = |matched| routes * (match_size(matched) + copied_size(&rule.filters)) + of_backends;

    // Header rules are shared, except that each backend with its own has a copy of those of the
    // rule.
    let with_headers = rule
        .backends
        .iter()
        .filter(|backend| backend.filters.headers.is_some())
        .count();
    let of_headers = with_headers * (rule.filters.size / BYTES_PER_ROUTE);

    rule.matches
        .iter()
        .map(|matched| routes + bytes(matched) / BYTES_PER_ROUTE)
        .fold(of_headers, usize::saturating_add)
}

fn copied_size(filters: &Filters) -> usize {
    let is_shared =
        filters.mirrors.is_empty() && filters.redirect.is_none() && filters.path.is_none();
    if is_shared { 0 } else { filters.size }
}

fn match_size(matched: &RuleMatch) -> usize {
    let headers = matched
        .conditions
        .headers
        .iter()
        .map(|(_, value)| (0, value));
    let query = matched
        .conditions
        .query
        .iter()
        .map(|(name, value)| (name.len(), value));

    let size = |(name, value): (usize, &ValueMatch)| match value {
        ValueMatch::Exact(text) => BYTES_PER_FIELD + name + text.len(),
        _ => BYTES_PER_FIELD + name,
    };
    matched.path.len() + headers.chain(query).map(size).sum::<usize>()
}

/// The routes of the aliases, and of the hosts that are redirected or have no paths.
pub(super) fn copies_of_ingress(set: &RouteSet) -> usize {
    let rules = set
        .named_hosts()
        .next()
        .map_or(&[][..], |host| set.rules_of(host));
    let routes_per_alias = rules.iter().map(Rule::weight).sum::<usize>().max(1);
    let aliases = set.host_effects.aliases.len();
    let without_paths = set.hosts.iter().filter(|host| host.rules.is_empty());
    let others = without_paths.count() + set.host_effects.redirected.len();

    match charged(aliases * routes_per_alias + others) {
        0 => 0,
        copies => copies + HOST_WEIGHT * (aliases + others),
    }
}

/// The routes beyond one for each match and hostname.
pub(super) fn copies_of_route(route: &GatewayRoute) -> usize {
    let matches: usize = route.rules.iter().map(|rule| rule.matches.len()).sum();
    let written = route.hosts.len() + matches;
    let expanded = route.weight().saturating_mul(route.hosts.len().max(1));
    charged(expanded.saturating_sub(written))
}

fn charged(copies: usize) -> usize {
    if copies > FREE_COPIES { copies } else { 0 }
}

/// The highest number of different ports of one Service.
pub(super) fn ports_per_service<'a>(
    backends: impl Iterator<Item = (&'a ObjectName, ServicePortRef)>,
) -> usize {
    let distinct = Vec::from_iter(backends.collect::<BTreeSet<_>>());
    distinct
        .chunk_by(|(one, _), (other, _)| one == other)
        .map(<[_]>::len)
        .max()
        .unwrap_or(0)
}
