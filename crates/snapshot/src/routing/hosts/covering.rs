//! Guarded rules whose requests something less specific takes: a regular expression, a `location`,
//! or a rule on the plain HTTP listener. The guards still cover those requests, if they go to the
//! same Service (`docs/adr/0067-guards-and-readings.md`).

use std::cmp::Reverse;
use std::sync::Arc;

use http::Method;
use portcullis_base::message::Request;
use portcullis_snippets::locations::{self, LocationBlock, LocationPath};

use super::guards::Guard;
use super::{HostConfig, Route};
use crate::Snapshot;
use crate::backends::clusters::ClusterMap;
use crate::routing::gateways::{Listener, SiteKey};

/// A request as a host's rules see it, and the route that forwards it.
pub struct ForwardedRequest<'a, B> {
    /// The canonical path.
    pub path: &'a str,
    pub head: &'a Request<B>,
    pub route: &'a Route,
    pub clusters: &'a ClusterMap,
}

impl HostConfig {
    /// Returns the rule whose guards cover a request, although a shorter regular expression or
    /// another object's `location` takes it.
    pub fn covering_rule<B>(&self, request: &ForwardedRequest<'_, B>) -> Option<&Arc<Route>> {
        let path = request.path;
        let selected = self.route_for(path, request.head);
        let location = self
            .location_for(path, selected)
            .or_else(|| self.guest_location_for(path, selected?));

        // Among plain paths, the longest has already won.
        let is_pattern = selected.is_some_and(|rule| self.routes.is_pattern(&rule.path));
        if location.is_none() && !is_pattern && self.guard_index.starred.is_none() {
            return None;
        }

        let taken = match (location, selected) {
            (Some(location), _) => literal_length(location, path),
            (None, Some(selected)) => self.routes.stem(&selected.path).len(),
            (None, None) => 0,
        };

        let lacks = |guard: Guard<'_>| guard.may_refuse() && !request.route.has_guard(guard);
        let rule = self.longer_rule(request, taken, |rule| rule.guards().any(lacks))?;

        if location.is_none() && selected.is_some_and(|it| self.is_exception(it, rule, path)) {
            return None;
        }

        // An object's own locations keep or lose its guards by the rules of its annotation prefix.
        let is_own = |location: &LocationBlock| {
            let route = self.location_route_beside(rule);
            route.is_some_and(|it| it.policy.has_location_of(&rule.owner, &location.path))
        };
        (!location.is_some_and(is_own)).then_some(rule)
    }

    /// Whether the author has plainly made `selected` public below `guarded`: it takes only
    /// preflights, or its pattern spells out more of `path`.
    fn is_exception(&self, selected: &Route, guarded: &Route, path: &str) -> bool {
        let method = selected.conditions().and_then(|it| it.method.as_ref());
        if method == Some(&Method::OPTIONS) {
            return true;
        }

        let pattern = self
            .routes
            .patterns()
            .find(|(text, _)| *text == &*selected.path);
        let regex = pattern.and_then(|(_, pattern)| pattern.regex());
        regex.is_some_and(|it| it.spelled_length(path) > self.routes.stem(&guarded.path).len())
    }

    /// Returns the most specific rule for the request and its Service, if that rule `is_guarded`
    /// and its literal path is longer than `taken` bytes.
    fn longer_rule<B>(
        &self,
        request: &ForwardedRequest<'_, B>,
        taken: usize,
        is_guarded: impl Fn(&Route) -> bool,
    ) -> Option<&Arc<Route>> {
        let ForwardedRequest { path, head, .. } = *request;
        let mut longer = Vec::new();
        for rule in self.all_routes_for(path, head.into()) {
            longer.push((self.routes.stem(&rule.path).len(), rule));
        }

        // With its slash, `/admin/*` is longer than `/admin`, except for that page itself.
        for first in self
            .guard_index
            .starred
            .iter()
            .flat_map(|it| it.find_all(path))
        {
            let rule = Route::for_request(first, head, &mut None);
            longer.extend(rule.map(|rule| (path.len().min(rule.path.len() - 1), rule)));
        }

        longer.retain(|(length, _)| *length > taken);
        if !longer.iter().any(|(_, rule)| is_guarded(rule)) {
            return None;
        }

        // A longer public rule is an exception that the author has made. The sort is stable, so
        // precedence decides between rules of the same length.
        longer.sort_by_key(|(length, _)| Reverse(*length));
        let mut rules = longer.into_iter().map(|(_, rule)| rule);
        let rule = rules.find(|rule| has_same_backend(rule, request.route, request.clusters))?;
        is_guarded(rule).then_some(rule)
    }
}

impl Snapshot {
    /// Returns the HTTPS listeners that have guards for `name` and belong to the same Gateway as
    /// `plain`, each with its site.
    pub fn guarded_tls_listeners<'a>(
        &'a self,
        plain: &'a Listener,
        name: &'a str,
    ) -> impl Iterator<Item = (SiteKey, &'a Arc<Listener>)> {
        let sites = self.gateways.0.iter().filter(|(_, site)| site.is_tls);
        let listeners = sites.filter_map(|(key, site)| Some((*key, site.listener(Some(name))?)));
        listeners.filter(|(_, secure)| {
            let mut hosts = secure.serving(Some(name));
            secure.gateway == plain.gateway && hosts.any(|host| host.guard_index.has_guards)
        })
    }
}

impl Listener {
    /// Returns this listener's guarded rule for a request that `plain`, a host of a listener
    /// without TLS, forwards by a less specific rule.
    pub fn covering_rule<B>(
        &self,
        name: &str,
        plain: &HostConfig,
        request: &ForwardedRequest<'_, B>,
    ) -> Option<&Arc<Route>> {
        let host = self.find(Some(name), request.path, request.head)?.host;
        let passed = request
            .route
            .guards()
            .chain(plain.guards_before(request.route));

        // A rate limit alone is no reason to turn plain HTTP away.
        let is_lost = |guard: Guard<'_>| {
            guard.may_refuse()
                && !matches!(guard, Guard::Rate(_))
                && passed.clone().all(|passed| passed != guard)
        };
        let is_guarded = |rule: &Route| rule.guards().chain(host.guards_before(rule)).any(is_lost);
        host.longer_rule(
            request,
            plain.routes.stem(&request.route.path).len(),
            is_guarded,
        )
    }
}

/// Whether `rule` is meant for the backend of `serving`. Another Service stays another one while it
/// has no endpoints.
fn has_same_backend(rule: &Route, serving: &Route, clusters: &ClusterMap) -> bool {
    if rule.action.forwards() && clusters.servers(&rule.backends()).is_empty() {
        return (serving.backends().iter()).any(|key| rule.is_in_front_of(&key.service));
    }
    rule.stands_before(serving, clusters)
}

/// Returns the length of the literal text that a request needs to enter `location`, or the
/// innermost location in it that matches `path`.
fn literal_length(location: &LocationBlock, path: &str) -> usize {
    let literal = match &location.path {
        LocationPath::Exact(path) | LocationPath::Prefix { path, .. } => path,
        LocationPath::Pattern(pattern) => pattern.prefix(),
    };
    let own = literal.trim_end_matches('/').len();
    let nested = locations::find(&location.snippet.locations, path, None);
    nested.map_or(own, |nested| own.max(literal_length(nested, path)))
}
