//! Everything that can keep a request from a route's backend
//! (`docs/adr/0067-guards-and-readings.md`).
//!
//! Code that needs to know whether or how a route restricts access reads [`Route::guards`] and
//! [`HostConfig::guards`], and matches exhaustively, so that it cannot overlook a new kind.

use std::sync::Arc;

use ahash::HashMap;
use portcullis_settings::Settings;
use portcullis_snippets::Snippet;
use portcullis_snippets::access_rules::Satisfy;

use super::{HostConfig, Route, RouteAction, RoutePolicy};
use crate::access::auth_filter::AuthService;
use crate::access::authentication::AuthRule;
use crate::access::client_addresses::SourceRanges;
use crate::access::limits::Limits;
use crate::backends::clusters::{ClusterKey, ClusterMap};
use crate::routing::fail_closed::FailClosedCause;
use crate::routing::paths::variants::PathSpellings;
use crate::routing::paths::{PathMap, PathMatch};
use crate::routing::route_policy::VariantScope;
use crate::tls::client_auth::ClientAuth;

/// One access restriction. A request that has passed a guard has also passed any equal guard.
#[derive(Clone, Copy, PartialEq)]
pub enum Guard<'a> {
    ClientCertificate(&'a ClientAuth),
    Addresses(&'a SourceRanges),
    Authentication(&'a AuthRule),
    /// `satisfy: any`: a request must pass one of the rules, or come from an address that the
    /// ranges explicitly allow.
    AnyOf(&'a [AuthRule], Option<&'a SourceRanges>),
    /// `ExternalAuth`.
    Filter(&'a AuthService<RoutePolicy>),
    /// Rate and connection limits.
    Rate(&'a Limits),
    /// A snippet that does more than set header fields.
    Script(&'a Snippet),
    /// The gateway responds in place of a backend.
    Answer(&'a RouteAction),
    Closed(FailClosedCause),
}

impl Guard<'_> {
    /// Returns a noun for use in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::ClientCertificate(_) => "client certificate",
            Self::Addresses(_) => "address list",
            Self::Authentication(AuthRule::ApiKey(_)) => "API key",
            Self::Authentication(AuthRule::MeshToken(_) | AuthRule::Token(_)) => "token",
            Self::Authentication(AuthRule::Password(_)) => "password",
            Self::Authentication(AuthRule::Service(_)) => "external authentication",
            Self::Authentication(AuthRule::Oidc(_)) => "login",
            Self::AnyOf(..) => "authentication",
            Self::Filter(_) => "ExternalAuth filter",
            Self::Rate(_) => "rate limit",
            Self::Script(_) => "snippet",
            Self::Answer(RouteAction::Redirect(_)) => "redirect",
            Self::Answer(_) => "fixed response",
            Self::Closed(_) => "closure",
        }
    }

    /// Returns whether the guard admits only clients that it identifies by a credential or an
    /// address.
    pub fn requires_identity(self) -> bool {
        match self {
            Self::Addresses(sources) => sources.has_allowlist(),
            Self::ClientCertificate(_)
            | Self::Authentication(_)
            | Self::AnyOf(..)
            | Self::Filter(_) => true,
            Self::Rate(_) | Self::Script(_) | Self::Answer(_) | Self::Closed(_) => false,
        }
    }

    /// Returns whether the guard can refuse a request. A redirect or a rewrite only sends it to
    /// another path, which may lead back.
    pub fn may_refuse(self) -> bool {
        match self {
            Self::Answer(RouteAction::Redirect(_)) => false,
            Self::Script(snippet) => snippet.may_deny() || has_denying_location(snippet),
            _ => true,
        }
    }

    /// Returns whether the guard may keep a client from the backend, as opposed to slowing it down
    /// or giving all clients the same response.
    pub fn protects_backend(self) -> bool {
        match self {
            Self::ClientCertificate(_)
            | Self::Addresses(_)
            | Self::Authentication(_)
            | Self::AnyOf(..)
            | Self::Filter(_)
            | Self::Script(_)
            | Self::Closed(_) => true,
            Self::Rate(_) | Self::Answer(_) => false,
        }
    }
}

impl RoutePolicy {
    /// Returns the guards among the route's options.
    pub fn guards(&self) -> impl Iterator<Item = Guard<'_>> + Clone {
        let rules = self.authentication.rules();
        let sources = self.sources.as_deref();
        let filters = self.auth_filters.as_deref().unwrap_or_default();

        // With `satisfy: any`, neither the addresses nor a rule is a guard by itself, because a
        // request can pass through another one.
        let (any_of, sources, rules) = match self.satisfy {
            Satisfy::Any if !rules.is_empty() => {
                (Some(Guard::AnyOf(rules, sources)), None, &[][..])
            }
            Satisfy::Any | Satisfy::All => (None, sources, rules),
        };

        // An optional certificate denies no client, because a client can simply present none.
        let client_rules = self.client_rules.iter().flat_map(|rules| &rules.0);
        let certificates = client_rules.filter(|rule| rule.requires_certificate());

        certificates
            .map(|rule| Guard::ClientCertificate(rule))
            .chain(any_of)
            .chain(sources.map(Guard::Addresses))
            .chain(rules.iter().map(Guard::Authentication))
            .chain(filters.iter().map(Guard::Filter))
            .chain(self.limits.as_deref().map(Guard::Rate))
            .chain(script(self.snippet.as_deref()))
    }
}

impl Route {
    /// Returns the guards of the action and the policy, without the host's.
    pub fn guards(&self) -> impl Iterator<Item = Guard<'_>> + Clone {
        let action_guard = match &self.action {
            RouteAction::Forward(_) | RouteAction::Split(_) => None,
            RouteAction::Redirect(redirect) => {
                redirect.is_guard.then_some(Guard::Answer(&self.action))
            }
            RouteAction::Respond(_) | RouteAction::NotFound => Some(Guard::Answer(&self.action)),
            RouteAction::Refuse(closure) => Some(Guard::Closed(closure.cause)),
            RouteAction::Fail => Some(Guard::Closed(FailClosedCause::Path)),
        };
        action_guard.into_iter().chain(self.policy.guards())
    }

    pub fn restricts_access(&self) -> bool {
        self.guards().next().is_some()
    }

    /// Returns the `server-snippet` around the route, if the route belongs to a guest.
    pub fn guest_server(&self) -> Option<&Arc<Snippet>> {
        self.policy.snippet.as_ref()?.server.as_ref()
    }

    /// Returns whether this is the implicit `/` route that only brings otherwise unmatched paths to
    /// the `server-snippet` of a guest's Ingress.
    pub fn is_guest_cover(&self, settings: &Settings) -> bool {
        if &*self.path != "/" || self.guest_server().is_none() {
            return false;
        }
        match (&self.action, &settings.default_backend_service) {
            (RouteAction::Forward(key), Some(service)) => **key == ClusterKey::default_of(service),
            (action, _) => matches!(action, RouteAction::NotFound),
        }
    }

    /// Whether it has guards apart from [`Self::guest_server`].
    pub(super) fn has_own_guards(&self) -> bool {
        self.guards()
            .any(|guard| !matches!(guard, Guard::Script(snippet) if snippet.only_inherits))
    }

    /// Returns the first of this route's guards that a request would skip if `other` served it.
    pub fn guard_missing_from(&self, other: &Self) -> Option<Guard<'_>> {
        if Arc::ptr_eq(&self.policy, &other.policy) && self.action == other.action {
            return None;
        }
        self.guards().find(|guard| !other.has_guard(*guard))
    }

    /// Returns whether the route requires credentials of its own that are not among `others`, the
    /// guards of the paths that it leads to. It is then a separate entry point to the whole
    /// Service, and its rewrites may lead anywhere.
    pub fn has_own_credentials<'a>(&self, others: impl Iterator<Item = Guard<'a>> + Clone) -> bool {
        let is_own = |guard: Guard<'_>| {
            guard.requires_identity() && others.clone().all(|other| other != guard)
        };
        (self.policy.states_identity || self.policy.auth_filters.is_some())
            && self.policy.guards().any(is_own)
    }

    /// Returns whether this route has a guard that `serving` lacks, and that covers the variants of
    /// its path which `serving` forwards.
    pub fn guards_variants_at(&self, serving: &Self, clusters: &ClusterMap) -> bool {
        let mut missing = self.guards().filter(|guard| !serving.has_guard(*guard));
        match self.policy.variants {
            VariantScope::None => false,
            VariantScope::AnyService => missing.next().is_some(),
            // Redirects and rewrites often lead from one variant to another, and would loop.
            VariantScope::OwnService => {
                let denies = |guard| match guard {
                    Guard::Answer(RouteAction::Redirect(_)) => false,
                    Guard::Script(snippet) => snippet.may_deny(),
                    _ => true,
                };
                missing.any(denies) && self.stands_before(serving, clusters)
            }
        }
    }

    /// Returns whether this route guards a Service of `serving`, or one of its servers.
    pub fn stands_before(&self, serving: &Self, clusters: &ClusterMap) -> bool {
        let backends = serving.backends();
        if backends.iter().any(|key| self.is_in_front_of(&key.service)) {
            return true;
        }
        if self.owner.namespace != serving.owner.namespace {
            return false;
        }

        // A route whose servers are unknown, as after a typo, stands for those of its namespace.
        match self.action {
            RouteAction::Redirect(_) | RouteAction::NotFound => false,
            RouteAction::Respond(_) | RouteAction::Fail => true,
            RouteAction::Refuse(_) => self.withheld.is_empty(),
            RouteAction::Forward(_) | RouteAction::Split(_) => {
                let own = clusters.servers(&self.backends());
                own.is_empty() || !own.is_disjoint(&clusters.servers(&backends))
            }
        }
    }

    pub fn has_guard(&self, guard: Guard<'_>) -> bool {
        self.guards().any(|own| own == guard)
    }
}

impl HostConfig {
    /// Returns the guards that the host sets for all its routes.
    pub fn guards(&self) -> impl Iterator<Item = Guard<'_>> + Clone {
        host_guards(self.client_auth.as_deref(), self.snippet.as_deref())
    }

    /// Returns the host's guards that a request for `route` passes. A route with its own client
    /// certificate rules lists them among its own guards.
    pub fn guards_before(&self, route: &Route) -> impl Iterator<Item = Guard<'_>> + Clone {
        let client_auth = self.client_auth.as_deref();
        let client_auth = client_auth.filter(|_| route.policy.client_rules.is_none());
        host_guards(client_auth, self.snippet.as_deref())
    }
}

fn host_guards<'a>(
    client_auth: Option<&'a ClientAuth>,
    snippet: Option<&'a Snippet>,
) -> impl Iterator<Item = Guard<'a>> + Clone {
    client_auth
        .map(Guard::ClientCertificate)
        .into_iter()
        .chain(script(snippet))
}

fn script(snippet: Option<&Snippet>) -> Option<Guard<'_>> {
    snippet
        .filter(|snippet| !snippet.is_passive())
        .map(Guard::Script)
}

/// A summary of a host's guards, so that a request need not visit all routes.
#[derive(Default)]
pub struct GuardIndex {
    /// The host or one of its routes has a guard.
    pub has_guards: bool,
    /// The paths of the guarded routes, if a variant of one could select another route.
    pub spellings: Option<Box<PathSpellings>>,
    /// A route has conditions on the method, the fields or the query.
    pub has_conditions: bool,
    /// Even a request with an unambiguous path can bypass a guard, through a path variant or a
    /// condition.
    pub needs_readings: bool,
    /// A request for the path of a guarded rule may be forwarded by something less specific.
    pub may_be_outranked: bool,
    pub starred: Option<Box<StarredRules>>,
}

impl GuardIndex {
    /// Summarizes the guards (access restrictions) of a host and its routes. `needs_readings` is
    /// set if even a request with an unambiguous path could bypass one, because a backend reads it
    /// differently.
    pub fn new(
        routes: &PathMap<Arc<Route>>,
        client_auth: Option<&ClientAuth>,
        snippet: Option<&Snippet>,
    ) -> Self {
        let is_guarded = host_guards(client_auth, snippet).next().is_some();
        let mut has_guards = is_guarded;
        let mut has_conditions = false;
        let mut needs_readings = snippet.is_some_and(has_denying_location);
        let mut stems = Vec::new();
        let mut starred = Vec::new();
        let patterns: HashMap<_, _> = routes.patterns().collect();
        let has_locations = |snippet: &Snippet| !snippet.locations.is_empty();
        let mut has_rivals = !patterns.is_empty() || snippet.is_some_and(has_locations);

        for (kind, path, first) in routes.entries() {
            for route in Route::with_alternatives(first) {
                if route.conditions().is_some() {
                    has_conditions = true;

                    // A backend may read the request as meeting these conditions, so the guards must
                    // be checked for every reading. That matters only if the host or this route has
                    // a guard.
                    needs_readings |= is_guarded || route.restricts_access();
                }
                if !route.restricts_access() {
                    continue;
                }

                has_guards = true;
                has_rivals |= route.guest_server().is_some_and(|it| has_locations(it));
                let prefix = starred_prefix(kind, path);
                starred.extend(prefix.map(|it| (PathMatch::Prefix, it.into(), first.clone())));

                let own_snippet = route.policy.snippet.as_deref();
                needs_readings |= own_snippet.is_some_and(has_denying_location);

                // `/` has no other spelling.
                if path != "/" && route.policy.variants != VariantScope::None {
                    let pattern = patterns.get(path).filter(|_| kind == PathMatch::Pattern);
                    stems.push(pattern.map_or(prefix.unwrap_or(path), |pattern| pattern.stem()));
                }
            }
        }

        let spellings = (!stems.is_empty()).then(|| Box::new(PathSpellings::new(stems)));
        Self {
            has_guards,
            has_conditions,
            needs_readings: needs_readings || spellings.is_some(),
            may_be_outranked: has_guards && has_rivals || !starred.is_empty(),
            starred: (!starred.is_empty()).then(|| Box::new(PathMap::new(starred))),
            spellings,
        }
    }
}

fn has_denying_location(snippet: &Snippet) -> bool {
    snippet.locations.iter().any(|it| it.snippet.may_deny())
        || snippet.server.as_deref().is_some_and(has_denying_location)
}

/// The guarded rules of a host whose path ends in `/*`, by the prefix before the star.
///
/// A path is no pattern, so no visitor matches such a rule. But its author plainly meant to guard
/// what is below that prefix.
pub type StarredRules = PathMap<Arc<Route>>;

/// Returns the prefix that a literal `path` of this `kind` is meant to have, with its final slash.
pub fn starred_prefix(kind: PathMatch, path: &str) -> Option<&str> {
    let prefix = path.strip_suffix('*')?;
    (kind != PathMatch::Pattern && prefix.ends_with('/')).then_some(prefix)
}
