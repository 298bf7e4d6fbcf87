//! The route that forwards an example request.

use std::sync::Arc;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{ListenerMatch, SiteKey};
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Passthrough, Route, RouteAction};
use portcullis_snapshot::tls::client_auth::{ClientAuth, VerifyClient};
use portcullis_snippets::access_rules::Satisfy;
use portcullis_snippets::locations::{LocationBlock, LocationPath};
use portcullis_snippets::{Snippet, locations};

use super::examples::ProbeExample;

pub(super) struct Winner<'a> {
    pub route: &'a Route,
    pub via: Via<'a>,
}

pub(super) enum Via<'a> {
    Route(&'a HostConfig),
    /// A `location` of the host's snippet.
    Location(&'a HostConfig, &'a LocationBlock),
    /// The connection is relayed.
    Passthrough,
}

impl<'a> Winner<'a> {
    /// Routes the example request. Returns `None` if it reaches no backend.
    pub fn of(
        snapshot: &'a Snapshot,
        site: SiteKey,
        name: &str,
        example: &ProbeExample,
    ) -> Option<Self> {
        let ProbeExample { path, request, .. } = example;
        let listener = snapshot.listener(site, Some(name))?;

        // Passthrough needs a TLS handshake, so it never applies on the plain HTTP port.
        if let Some(relay) = listener.relay(Some(name))
            && site != SiteKey::Http
        {
            return Self::relayed(relay);
        }
        let ListenerMatch { host, route, .. } = listener.find(Some(name), path, request)?;

        // A location in the host's snippet takes the request away from the route, unless the route
        // answers ACME challenges, for which no snippet runs.
        let has_snippet = route.is_none_or(|route| !route.policy.is_challenge);
        if let Some(outer) = host.location_for(path, route)
            && has_snippet
        {
            return Self::in_location(host, outer, path);
        }

        let route = route.filter(|route| route.action.forwards())?;
        Some(Self {
            route,
            via: Via::Route(host),
        })
    }

    /// Returns the winner if the innermost matching location forwards the request.
    fn in_location(host: &'a HostConfig, outer: &'a LocationBlock, path: &str) -> Option<Self> {
        let mut location = outer;
        while let Some(inner) = locations::find(&location.snippet.locations, path, None) {
            location = inner;
        }

        let route = host
            .location_route
            .as_ref()
            .filter(|route| !matches!(route.action, RouteAction::Refuse(_)))?;
        let is_open = location.snippet.pass.is_some() && !location.snippet.is_internal;
        is_open.then_some(Self {
            route,
            via: Via::Location(host, location),
        })
    }

    fn relayed(
        Passthrough {
            route, closed_by, ..
        }: &'a Passthrough,
    ) -> Option<Self> {
        (closed_by.is_none() && route.action.forwards()).then_some(Self {
            route,
            via: Via::Passthrough,
        })
    }

    /// Returns whether the winner is the same rule as `route`. Copies of a rule on several
    /// listeners share their counters.
    pub fn is_rule_of(&self, route: &Route) -> bool {
        !matches!(self.via, Via::Location(..)) && Arc::ptr_eq(&self.route.stats, &route.stats)
    }

    /// Returns whether the winner enforces `guard`. A location's `allow` and `deny` rules count as
    /// an address list.
    pub fn has_guard(&self, guard: Guard<'_>) -> bool {
        // The route may be exempt from the host's rule, or have a stricter one in its place.
        if let (Via::Route(host), Guard::ClientCertificate(wanted)) = (&self.via, guard)
            && wanted.requires_certificate()
        {
            let mut rules = host.client_rules(Some(self.route)).iter();
            return rules.any(|rule| is_as_strict(rule, wanted));
        }

        if let Via::Location(_, location) = &self.via
            && let Some(kept) = self.route.policy.guards_of_location(&location.path)
        {
            let is_kept = match guard {
                Guard::Authentication(rule) => kept.authentication.rules().contains(rule),
                Guard::Addresses(sources) => kept.sources.as_deref() == Some(sources),
                Guard::AnyOf(rules, sources) => {
                    kept.authentication.rules() == rules && kept.sources.as_deref() == sources
                }
                _ => false,
            };
            if is_kept {
                return true;
            }
        }

        let own = match self.via {
            Via::Location(_, location)
                if matches!(guard, Guard::Addresses(_)) && !location.snippet.access.is_empty() =>
            {
                return true;
            }
            Via::Route(own) | Via::Location(own, _) => Some(own),
            Via::Passthrough => None,
        };
        self.route.has_guard(guard)
            || own.is_some_and(|own| own.guards().any(|other| other == guard))
    }

    /// Returns whether the winner overrides the `allow` and `deny` rules in the host's snippet,
    /// which `loser` would keep.
    pub fn lifts(&self, guard: Guard<'_>, loser: &Route) -> bool {
        let (Via::Route(host), Guard::Script(snippet)) = (&self.via, guard) else {
            return false;
        };
        let overrides = |route: &Route| {
            let policy = &route.policy;
            !host.is_restricted_guest(route)
                && (policy.sources.is_some() || policy.satisfy == Satisfy::Any)
        };
        !snippet.access.is_empty()
            && !self.route.has_guard(guard)
            && overrides(self.route)
            && !overrides(loser)
    }
}

/// Returns whether `rule` refuses all clients that `wanted` refuses.
fn is_as_strict(rule: &ClientAuth, wanted: &ClientAuth) -> bool {
    // A rule without a check refuses every client.
    let (Some(rule), Some(wanted)) = (rule.check(), wanted.check()) else {
        return rule.check().is_none();
    };
    rule.authorities.is_same(&wanted.authorities)
        && (rule.verify == VerifyClient::On || rule.verify == wanted.verify)
        && rule.depth <= wanted.depth
        && (wanted.subject.is_none() || rule.subject == wanted.subject)
        && (wanted.names.is_none() || rule.names == wanted.names)
}

/// Returns whether `snippet` contains the location, at any depth.
pub(super) fn has_location(snippet: &Snippet, location: &LocationBlock) -> bool {
    snippet
        .locations
        .iter()
        .any(|own| own.path == location.path || has_location(&own.snippet, location))
}

pub(super) fn path_of(location: &LocationBlock) -> &str {
    match &location.path {
        LocationPath::Exact(path) | LocationPath::Prefix { path, .. } => path,
        LocationPath::Pattern(pattern) => pattern.as_str(),
    }
}
