//! Describes which requests a version of an object protects, and with which guards. The version may
//! be valid, invalid or not served. Two versions are compared as written, without matching any
//! requests.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::iter::successors;
use std::slice;

use ahash::HashSet;
use portcullis_base::diagnostics::quoted;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::conditions::ValueMatch;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::routing::solvers::Http01Token;

use crate::objects::gateway::{FrontendTls, ListenerSpec};
use crate::routes::effects::Effects;
use crate::routes::gateway::{GatewayRoute, ObjectKey, RuleMatch};
use crate::routes::guards::{GuardClass, NamedGuard};
use crate::routes::{PathRule, PathType, RouteSet, RuleField};

/// Maximum number of path segments that are removed in the search for a shorter prefix.
const MAX_SEGMENTS: usize = 16;

/// The guards in one version of an object, and the scopes to which they apply.
#[derive(Default)]
pub struct GuardScopes<'a> {
    /// Guards that apply to all `scopes`.
    common: Vec<NamedGuard>,
    scopes: Vec<GuardedScope<'a>>,
    /// Guards that apply to a single rule or listener.
    single: Vec<(NamedGuard, GuardedScope<'a>)>,
    /// Descriptions of the JWT claims that tokens and logins require.
    claims: Vec<String>,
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
        let mut all = Self::default().with_annotations(route.common_guards());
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

    /// Adds the annotations of a route or Gateway, which cover all its rules or listeners.
    pub(crate) fn with_annotations(mut self, guards: &[NamedGuard]) -> Self {
        self.common.extend(guards);
        self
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

    /// Removes the details that an edit may change without a warning: guard values, mistakes,
    /// passive snippets and maintenance pages.
    pub(crate) fn without_details(mut self) -> Self {
        self.common
            .retain(|guard| !matches!(guard.class, GuardClass::Passive | GuardClass::Mistake));
        self.common.retain(|guard| !guard.is_maintenance());
        for guard in &mut self.common {
            guard.digest = 0;
        }
        for (guard, _) in &mut self.single {
            guard.digest = 0;
        }

        // These paths are listed only for the common guards.
        if self.common.is_empty() {
            self.scopes
                .retain(|place| !matches!(place, GuardedScope::Path(_)));
        }
        self
    }

    /// Adds the JWT claim rules. A rule that is truncated or loses its values is still valid, but
    /// allows more users.
    pub(crate) fn with_claims(mut self, effects: &Effects) -> Self {
        if self.common.is_empty() {
            return self;
        }

        let token_rules = effects
            .token
            .iter()
            .flat_map(|token| token.issuers())
            .map(|(issuer, _)| &issuer.required);
        let rules = token_rules.chain(effects.oidc.as_ref().and_then(|oidc| oidc.rules.as_ref()));

        for rule in rules.flat_map(|rules| &rules.0) {
            let name = quoted(&rule.name.to_string());
            if !rule.any_of.is_empty() {
                self.claims
                    .push(format!("required values of the claim {name}"));
            }
            self.claims.push(format!("a rule for the claim {name}"));
        }
        self
    }

    /// Describes the first guard that `other` lacks, either entirely or in some scope.
    pub(crate) fn first_missing_from(&self, other: &Self) -> Option<String> {
        self.uncovered(other, 1, |_| false)
            .pop()
            .map(|difference| difference.description)
    }

    /// Returns the first `limit` guards that the next version lacks. A path that is replaced with a
    /// shorter prefix keeps its guard. A path that is simply dropped does not, because an unguarded
    /// rule can lie between it and a prefix that both versions have.
    pub(crate) fn removed_by(&self, next: &Self, limit: usize) -> Vec<MissingGuard> {
        if self.is_empty() {
            return Vec::new();
        }

        let (before, after) = (self.ids(), next.ids());
        self.uncovered(next, limit, |place| {
            let mut prefixes = place.prefixes().map(id);
            prefixes.any(|prefix| after.contains(&prefix) && !before.contains(&prefix))
        })
    }

    /// Returns the first `limit` protections that this version has and `other` lacks, the most
    /// general first. A missing scope is not reported if `is_kept` accepts it.
    ///
    /// A guard is an access rule, and a scope is a host, path, parent or listener. The `common`
    /// guards apply to all `scopes`, and each `single` one to one rule or listener.
    fn uncovered(
        &self,
        other: &Self,
        limit: usize,
        is_kept: impl Fn(&GuardedScope<'a>) -> bool,
    ) -> Vec<MissingGuard> {
        // Without any guard, this version has no protection to lose.
        let Some(first) = self
            .common
            .first()
            .or(self.single.first().map(|(guard, _)| guard))
        else {
            return Vec::new();
        };

        let ids = other.ids();

        // These guards, and these required JWT claims, are missing altogether.
        let missing_guards = self
            .common
            .iter()
            .filter(|guard| !guard.is_among(&other.common))
            .map(|guard| MissingGuard::everywhere(guard.name, id(guard.kind())));
        let missing_claims = self
            .claims
            .iter()
            .filter(|claim| !ids.contains(&id(claim)))
            .map(|claim| MissingGuard::everywhere(claim, id(claim)));

        // These guards are missing from one rule or listener. The same guard on a wider scope still
        // covers it.
        let has_at =
            |guard: &NamedGuard, place: &GuardedScope<'_>| ids.contains(&id_at(guard, place));
        let missing_filters = self
            .single
            .iter()
            .filter(|(guard, place)| !has_at(guard, place) && !has_at(guard, &place.widened()))
            .map(|(guard, place)| MissingGuard::at(guard, place, id_at(guard, place)));

        // A missing scope loses all its guards, and the message names the first one. It is not
        // missing if `other` has a wider one that includes it: the prefix of the path, or the whole
        // parent.
        let has = |place: &GuardedScope<'_>| ids.contains(&id(place));
        let missing_scopes = self
            .scopes
            .iter()
            .filter(|place| !has(place) && !has(&place.widened()) && !is_kept(place))
            .map(|place| MissingGuard::at(first, place, id(place)));

        missing_guards
            .chain(missing_claims)
            .chain(missing_filters)
            .chain(missing_scopes)
            .take(limit)
            .collect()
    }

    /// Returns the IDs of everything that this version protects. A [`MissingGuard`] whose ID is among
    /// them has been fixed.
    pub(crate) fn ids(&self) -> HashSet<u64> {
        let common = self.common.iter().map(|guard| id(guard.kind()));
        common
            .chain(self.claims.iter().map(id))
            .chain(self.single.iter().map(|(guard, place)| id_at(guard, place)))
            .chain(self.scopes.iter().map(id))
            .collect()
    }
}

/// Something that one version protects and another does not.
pub(crate) struct MissingGuard {
    pub description: String,
    /// Identifies the same protection in later versions.
    pub id: u64,
    /// The guard is missing only for a host, a path or a listener.
    pub is_scoped: bool,
}

impl MissingGuard {
    fn everywhere(description: &str, id: u64) -> Self {
        Self {
            description: description.into(),
            id,
            is_scoped: false,
        }
    }

    fn at(guard: &NamedGuard, place: &GuardedScope<'_>, id: u64) -> Self {
        Self {
            description: format!("{} for {place}", guard.name),
            id,
            is_scoped: true,
        }
    }
}

/// Hashes `value` into an ID. The IDs are passed to the next generation, so the hashed data must
/// not change.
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

    fn parent(&self) -> Option<Self> {
        match self.text().rsplit_once('/')? {
            ("", "") => None,
            ("", _) => Some(self.below("/")),
            (parent, _) => Some(self.below(parent)),
        }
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

    /// Returns the shorter prefixes of a path, longest first.
    fn prefixes(&self) -> impl Iterator<Item = Self> {
        let parent = match self {
            Self::Path(path) => path.parent(),
            _ => None,
        };
        let all = successors(parent, PathScope::parent);
        all.take(MAX_SEGMENTS).map(Self::Path)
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
