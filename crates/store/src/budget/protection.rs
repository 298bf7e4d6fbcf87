//! What a version protects, and with which guards. Two versions are compared as written, without matching requests.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use ahash::HashSet;
use portcullis_base::diagnostics::quoted;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::conditions::ValueMatch;
use portcullis_snapshot::paths::PathMatch;

use super::UNKNOWN_HOST;
use crate::objects::gateway::{FrontendTls, ListenerSpec};
use crate::routes::gateway::{GatewayRoute, ObjectKey, RuleMatch};
use crate::routes::guards::NamedGuard;
use crate::routes::{PathType, RouteSet};

#[derive(Default)]
pub(super) struct Protection<'a> {
    /// Guards of all `places`.
    common: Vec<NamedGuard>,
    places: Vec<Place<'a>>,
    /// Guards of single rules or listeners.
    single: Vec<(NamedGuard, Place<'a>)>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Place<'a> {
    Host(&'a HostPattern),
    Parent(ObjectKey, Option<&'a str>, Option<u16>),
    Path { host: Option<&'a HostPattern>, path: &'a str, is_exact: bool, conditions: u64 },
    Listener(&'a HostPattern, u16),
}

impl<'a> Protection<'a> {
    pub fn of_ingress(set: &'a RouteSet) -> Self {
        if set.guards.is_empty() || set.is_canary() {
            return Self::default();
        }
        let mut places: Vec<_> = set.host_effects.aliases.iter().map(Place::Host).collect();
        for rules in set.hosts.iter().filter(|rules| !is_unknown(&rules.host)) {
            places.push(Place::Host(&rules.host));
            places.extend(rules.rules.iter().chain(&set.default).map(|rule| Place::Path {
                host: Some(&rules.host),
                path: as_compared(&rule.path, rule.path_type == PathType::Prefix),
                is_exact: rule.path_type == PathType::Exact,
                conditions: 0,
            }));
        }
        Self { common: set.guards.to_vec(), places, single: Vec::new() }
    }

    pub fn of_route(route: &'a GatewayRoute) -> Self {
        let common = route.annotated.as_ref().map(|set| set.guards.to_vec()).unwrap_or_default();
        let mut all = Self { common, ..Self::default() };
        for rule in &route.rules {
            let places = rule.matches.iter().map(Place::of_match);
            all.single.extend(
                rule.filters.guard.into_iter().flat_map(|guard| places.clone().map(move |it| (guard, it))),
            );
            if !all.common.is_empty() {
                all.places.extend(places);
            }
        }
        if !all.is_empty() {
            all.places.extend(route.hostnames().iter().filter(|host| !is_unknown(host)).map(Place::Host));
            all.places.extend(route.parents.iter().filter_map(|parent| {
                Some(Place::Parent(route.parent_key(parent)?, parent.section.as_deref(), parent.port))
            }));
        }
        all
    }

    /// `frontend` is that of their Gateway, if they are its own.
    pub fn of_listeners(
        listeners: impl Iterator<Item = &'a ListenerSpec>,
        frontend: Option<&FrontendTls>,
    ) -> Self {
        let mut single = Vec::new();
        for listener in listeners {
            let filters = listener.filters.iter().map(|it| NamedGuard::external_auth(&it.backend.name.name));
            let validation = frontend.and_then(|it| it.of_port(listener.port));
            let certificates =
                validation.filter(|it| !it.is_optional && listener.protocol == "HTTPS").map(|it| {
                    let mut hasher = DefaultHasher::new();
                    it.authorities.iter().for_each(|authority| authority.name.hash(&mut hasher));
                    NamedGuard { name: "spec.tls.frontend", digest: hasher.finish() }
                });
            let place = Place::Listener(&listener.host, listener.port);
            single.extend(filters.chain(certificates).map(|guard| (guard, place.clone())));
        }
        Self { single, ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.common.is_empty() && self.single.is_empty()
    }

    /// The protected paths, with their hosts.
    pub fn paths(&self) -> impl Iterator<Item = (&'a HostPattern, &'a str)> {
        let of_route =
            self.places.iter().find_map(|it| if let Place::Host(host) = it { Some(*host) } else { None });
        self.places.iter().chain(self.single.iter().map(|(_, place)| place)).filter_map(move |place| {
            match place {
                Place::Path { host, path, .. } => Some((host.or(of_route)?, *path)),
                Place::Host(_) | Place::Parent(..) | Place::Listener(..) => None,
            }
        })
    }

    /// Leaves out the values of guards, and the annotations whose name is not `wanted`.
    pub fn outline(mut self, wanted: impl Fn(&str) -> bool) -> Self {
        self.common.retain(|guard| wanted(guard.name));
        self.common
            .iter_mut()
            .chain(self.single.iter_mut().map(|(guard, _)| guard))
            .for_each(|it| it.digest = 0);
        if self.common.is_empty() {
            self.places.retain(|place| !matches!(place, Place::Path { .. }));
        }
        self
    }

    /// Describes the first guard that `other` lacks, or lacks in some place.
    pub fn beyond(&self, other: &Self) -> Option<String> {
        let first = self.common.first().or(self.single.first().map(|(guard, _)| guard))?;
        if let Some(guard) = self.common.iter().find(|guard| !other.common.iter().any(|it| it.is_like(guard)))
        {
            return Some(guard.name.into());
        }
        let single: HashSet<_> = other.single.iter().cloned().collect();
        let lacks = |(guard, place): &&(NamedGuard, Place<'a>)| {
            !single.contains(&(*guard, place.clone())) && !single.contains(&(*guard, place.widened()))
        };
        let places: HashSet<_> = other.places.iter().collect();
        let missing =
            || self.places.iter().find(|it| !places.contains(it) && !places.contains(&it.widened()));
        let found = self.single.iter().find(lacks).map(|(guard, place)| (guard, place));
        found
            .or_else(|| Some((first, missing()?)))
            .map(|(guard, place)| format!("{} for {place}", guard.name))
    }
}

/// A prefix matches the same requests with and without a final slash.
fn as_compared(path: &str, is_prefix: bool) -> &str {
    path.strip_suffix('/').filter(|bare| is_prefix && !bare.is_empty()).unwrap_or(path)
}

pub(super) fn is_unknown(host: &HostPattern) -> bool {
    matches!(host, HostPattern::Exact(name) if name.as_str() == UNKNOWN_HOST)
}

impl<'a> Place<'a> {
    /// A stand-in has invalid expressions, with parentheses at the end of paths.
    fn of_match(matched: &'a RuleMatch) -> Self {
        let text =
            |value: &'a ValueMatch| if let ValueMatch::Exact(text) = value { Some(text) } else { None };
        let (conditions, mut hasher) = (&matched.conditions, DefaultHasher::new());
        conditions.method.hash(&mut hasher);
        conditions.headers.iter().for_each(|(name, value)| (name, text(value)).hash(&mut hasher));
        conditions.query.iter().for_each(|(name, value)| (name, text(value)).hash(&mut hasher));
        let path = as_compared(matched.path.trim_end_matches('('), matched.kind == PathMatch::Prefix);
        let is_exact = matched.kind == PathMatch::Exact;
        Self::Path { host: None, path, is_exact, conditions: hasher.finish() }
    }

    /// A place that includes this one.
    fn widened(&self) -> Self {
        match self.clone() {
            Self::Path { host, path, conditions, .. } => {
                Self::Path { host, path, is_exact: false, conditions }
            }
            Self::Parent(key, ..) => Self::Parent(key, None, None),
            other => other,
        }
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(HostPattern::Any) => f.write_str("all hosts"),
            Self::Host(host) => write!(f, "host {host}"),
            Self::Parent((kind, name), ..) => write!(f, "{kind} {}", quoted(&name.to_string())),
            Self::Path { host: None | Some(HostPattern::Any), path, .. } => {
                write!(f, "path {}", quoted(path))
            }
            Self::Path { host: Some(host), path, .. } => write!(f, "path {} of host {host}", quoted(path)),
            Self::Listener(host, port) => write!(f, "{} on port {port}", Self::Host(host)),
        }
    }
}
