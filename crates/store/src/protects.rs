//! Describes which requests a version of an object protects, and with which guards. The version may
//! be valid, invalid or not served. Two versions are compared as written, without matching any
//! requests.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::slice;

use ahash::HashSet;
use portcullis_base::diagnostics::quoted;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::conditions::ValueMatch;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::routing::solvers::Http01Token;

use crate::objects::gateway::{FrontendTls, ListenerSpec};
use crate::routes::gateway::{GatewayRoute, ObjectKey, RuleMatch};
use crate::routes::guards::{GuardClass, NamedGuard};
use crate::routes::{PathRule, PathType, RouteSet, RuleField};

/// The guards in one version of an object, and the scopes to which they apply.
#[derive(Default)]
pub struct GuardScopes<'a> {
    /// Guards that apply to all `scopes`.
    common: Vec<NamedGuard>,
    scopes: Vec<GuardedScope<'a>>,
    /// Guards that apply to a single rule or listener.
    single: Vec<(NamedGuard, GuardedScope<'a>)>,
}

/// A set of requests, in the terms that the object uses.
#[derive(Clone, Hash)]
enum GuardedScope<'a> {
    Host(&'a HostPattern),
    /// A `parentRef`, with its section name and port.
    Parent(ObjectKey, Option<&'a str>, Option<u16>),
    Path(PathScope<'a>),
    Listener(&'a HostPattern, u16),
}

/// The requests that an Ingress rule or a route match selects.
#[derive(Clone, Copy)]
pub struct PathScope<'a> {
    /// `None` for a route, whose paths apply to all its hosts.
    pub host: Option<&'a HostPattern>,
    pub path: &'a str,
    pub kind: PathMatch,
    /// This is a default backend, so it never takes a request from a rule.
    pub is_default: bool,
    /// A hash of the conditions on method, headers and query.
    conditions: u64,
}

impl<'a> GuardScopes<'a> {
    /// Collects the guards (access rules) in an Ingress's annotations, with the hosts and paths
    /// that they cover.
    pub fn of_ingress(set: &'a RouteSet) -> Self {
        // Without guards, no host or path has protection to lose. A canary's requests are protected
        // by the guards of its main Ingress.
        if set.guards.is_empty() || set.is_canary() {
            return Self::default();
        }

        // An ACME HTTP-01 challenge path is an ordinary rule until its Service is recognized as
        // cert-manager's solver. It is skipped, so that removing it, or a host that was added for
        // it, does not count as removing a guard.
        let is_challenge = |rule: &PathRule| Http01Token::of_path(&rule.path).is_some();

        let mut scopes: Vec<_> = set
            .host_effects
            .aliases
            .iter()
            .map(GuardedScope::Host)
            .collect();

        for rules in &set.hosts {
            // A host without paths was not added for a challenge: the default backend serves it.
            if !rules.rules.is_empty() && rules.rules.iter().all(is_challenge) {
                continue;
            }

            scopes.push(GuardedScope::Host(&rules.host));
            let lasting = rules.rules.iter().filter(|rule| !is_challenge(rule));
            for rule in lasting.chain(set.default.as_deref()) {
                scopes.push(GuardedScope::Path(PathScope::from_rule(&rules.host, rule)));
            }
        }

        Self {
            common: set.guards.to_vec(),
            scopes,
            ..Self::default()
        }
    }

    /// Collects a route's guards (access rules). Annotations cover all rules (`common`), while a
    /// filter covers only its own rule (`single`).
    pub fn of_route(route: &'a GatewayRoute) -> Self {
        let mut all = Self {
            common: route.common_guards().to_vec(),
            ..Self::default()
        };
        for rule in &route.rules {
            let places = rule
                .matches
                .iter()
                .map(PathScope::from_match)
                .map(GuardedScope::Path);
            if let Some(guard) = rule.filters.guard {
                all.single
                    .extend(places.clone().map(|place| (guard, place)));
            }

            // Paths only matter as scopes if there is a guard that covers them.
            if !all.common.is_empty() {
                all.scopes.extend(places);
            }
        }
        if all.is_empty() {
            return all;
        }

        // Changing the hostnames or the parents also changes which requests a guard covers.
        all.scopes
            .extend(route.hostnames().iter().map(GuardedScope::Host));
        for parent in &route.parents {
            // A parent that is neither a Gateway nor a ListenerSet has no key. The gateway serves
            // no requests through it, so there is nothing to protect.
            if let Some(key) = route.parent_key(parent) {
                all.scopes.push(GuardedScope::Parent(
                    key,
                    parent.section.as_deref(),
                    parent.port,
                ));
            }
        }
        all
    }

    /// Collects the `ExternalAuth` filters and the required client certificates of listeners.
    /// `frontend` is their Gateway's `tls.frontend`, unless they belong to a ListenerSet.
    pub(crate) fn from_listeners(
        listeners: impl Iterator<Item = &'a ListenerSpec>,
        frontend: Option<&FrontendTls>,
    ) -> Self {
        let mut single = Vec::new();
        for listener in listeners {
            let place = GuardedScope::Listener(&listener.host, listener.port);
            for filter in &listener.filters {
                let guard = NamedGuard::external_auth(&filter.backend.name.name);
                single.push((guard, place.clone()));
            }

            // Client certificates are a guard only where they are required. `tls.frontend` applies
            // only to HTTPS listeners.
            if let Some(validation) = frontend.and_then(|tls| tls.of_port(listener.port))
                && !validation.is_optional
                && listener.protocol == "HTTPS"
            {
                let names: Vec<_> = validation.authorities.iter().map(|ca| &ca.name).collect();
                let guard = NamedGuard {
                    name: "spec.tls.frontend",
                    class: GuardClass::ChecksConnection,
                    digest: id(names),
                };
                single.push((guard, place));
            }
        }

        Self {
            single,
            ..Self::default()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.common.is_empty() && self.single.is_empty()
    }

    /// Returns the protected paths with their guards. A path that has both a filter and annotations
    /// appears twice.
    pub fn paths(&self) -> impl Iterator<Item = (&PathScope<'a>, &[NamedGuard])> {
        let common = self.scopes.iter().map(|place| (place, &self.common[..]));
        let single = self.single.iter();
        let single = single.map(|(guard, place)| (place, slice::from_ref(guard)));
        common
            .chain(single)
            .filter_map(|(place, guards)| match place {
                GuardedScope::Path(path) => Some((path, guards)),
                GuardedScope::Host(_) | GuardedScope::Parent(..) | GuardedScope::Listener(..) => {
                    None
                }
            })
    }

    /// Describes the first guard that `other` lacks, either entirely or in some scope.
    ///
    /// A guard is an access rule, and a scope is a host, path, parent or listener. The `common`
    /// guards apply to all `scopes`, and each `single` one to one rule or listener.
    pub(crate) fn first_missing_from(&self, other: &Self) -> Option<String> {
        // Without any guard, this version has no protection to lose.
        let single = self.single.first().map(|(guard, _)| guard);
        let first = self.common.first().or(single)?;

        if let Some(guard) = self.common.iter().find(|it| !it.is_among(&other.common)) {
            return Some(guard.name.into());
        }

        // The same guard on a wider scope still covers a rule or listener.
        let guarded = HashSet::from_iter(
            other
                .single
                .iter()
                .map(|(guard, place)| id_at(guard, place)),
        );
        for (guard, place) in &self.single {
            if !guarded.contains(&id_at(guard, place))
                && !guarded.contains(&id_at(guard, &place.widened()))
            {
                return Some(format!("{} for {place}", guard.name));
            }
        }

        // A missing scope loses all its guards, and the message names the first one. It is not
        // missing if `other` has a wider one that includes it: the prefix of the path, or the whole
        // parent.
        let scopes = HashSet::from_iter(other.scopes.iter().map(id));
        let has = |place: &GuardedScope<'_>| scopes.contains(&id(place));
        let place = (self.scopes.iter()).find(|place| !has(place) && !has(&place.widened()))?;
        Some(format!("{} for {place}", first.name))
    }
}

fn id(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn id_at(guard: &NamedGuard, place: &GuardedScope<'_>) -> u64 {
    id((guard.name, guard.digest, place))
}

/// Removes a trailing slash, because a prefix matches the same requests with and without it.
pub(crate) fn without_final_slash(path: &str) -> &str {
    path.strip_suffix('/')
        .filter(|bare| !bare.is_empty())
        .unwrap_or(path)
}

impl<'a> PathScope<'a> {
    fn from_rule(host: &'a HostPattern, rule: &'a PathRule) -> Self {
        Self {
            host: Some(host),
            path: &rule.path,
            kind: match rule.path_type {
                PathType::Exact => PathMatch::Exact,
                PathType::Prefix => PathMatch::Prefix,
                PathType::ImplementationSpecific => PathMatch::Text,
            },
            is_default: matches!(rule.field, RuleField::DefaultBackend),
            conditions: 0,
        }
    }

    /// Describes the requests that a match selects, in a form that is equal for a version and its
    /// coverage.
    fn from_match(matched: &'a RuleMatch) -> Self {
        // A coverage has no regular expressions for values, so only exact ones are compared.
        let text = |value: &'a ValueMatch| match value {
            ValueMatch::Exact(text) => Some(text),
            _ => None,
        };
        let conditions = &matched.conditions;
        let mut hasher = DefaultHasher::new();
        conditions.method.hash(&mut hasher);
        for (name, value) in &conditions.headers {
            (name, text(value)).hash(&mut hasher);
        }
        for (name, value) in &conditions.query {
            (name, text(value)).hash(&mut hasher);
        }

        Self {
            host: None,
            path: &matched.path,
            kind: matched.kind,
            is_default: false,
            conditions: hasher.finish(),
        }
    }

    /// Returns the path in the form that is compared.
    pub(crate) fn text(&self) -> &'a str {
        match self.kind {
            PathMatch::Prefix => without_final_slash(self.path),
            _ => self.path,
        }
    }

    /// Returns the scope of all requests whose path starts with `path`.
    fn below(self, path: &'a str) -> Self {
        let kind = PathMatch::Text;
        Self { path, kind, ..self }
    }
}

/// A version and its coverage can disagree on the kind of a path, but not on whether it is exact.
impl Hash for PathScope<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let is_exact = self.kind == PathMatch::Exact;
        (self.host, self.text(), is_exact, self.conditions).hash(hasher);
    }
}

impl GuardedScope<'_> {
    /// Returns a wider scope that includes this one, or this scope if there is none.
    fn widened(&self) -> Self {
        match self.clone() {
            Self::Path(path) => Self::Path(path.below(path.text())),
            Self::Parent(key, ..) => Self::Parent(key, None, None),
            other => other,
        }
    }
}

impl fmt::Display for GuardedScope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(HostPattern::Any) => f.write_str("all hosts"),
            Self::Host(host) => write!(f, "host {host}"),
            Self::Parent((kind, name), ..) => write!(f, "{kind} {}", quoted(&name.to_string())),
            Self::Path(path) => match path.host {
                None | Some(HostPattern::Any) => write!(f, "path {}", quoted(path.text())),
                Some(host) => write!(f, "path {} of host {host}", quoted(path.text())),
            },
            Self::Listener(host, port) => write!(f, "{} on port {port}", Self::Host(host)),
        }
    }
}
