//! What a version protects, and with which guards. Two versions are compared as written, without matching requests.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::iter::successors;

use ahash::HashSet;
use portcullis_base::diagnostics::quoted;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::conditions::ValueMatch;
use portcullis_snapshot::routing::paths::PathMatch;

use super::UNKNOWN_HOST;
use crate::objects::gateway::{FrontendTls, ListenerSpec};
use crate::routes::effects::Effects;
use crate::routes::gateway::{GatewayRoute, ObjectKey, RuleMatch};
use crate::routes::guards::NamedGuard;
use crate::routes::{PathType, RouteSet};

/// Limits the search for a shorter prefix.
const MAX_SEGMENTS: usize = 16;

#[derive(Default)]
pub(super) struct Protection<'a> {
    /// Guards of all `places`.
    common: Vec<NamedGuard>,
    places: Vec<Place<'a>>,
    /// Guards of single rules or listeners.
    single: Vec<(NamedGuard, Place<'a>)>,
    /// Descriptions of what tokens and logins require of claims.
    claims: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Place<'a> {
    Host(&'a HostPattern),
    Parent(ObjectKey, Option<&'a str>, Option<u16>),
    Path {
        host: Option<&'a HostPattern>,
        path: &'a str,
        is_exact: bool,
        conditions: u64,
    },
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
            places.extend(
                rules
                    .rules
                    .iter()
                    .chain(set.default.as_deref())
                    .map(|rule| Place::Path {
                        host: Some(&rules.host),
                        path: as_compared(&rule.path, rule.path_type == PathType::Prefix),
                        is_exact: rule.path_type == PathType::Exact,
                        conditions: 0,
                    }),
            );
        }
        Self {
            common: set.guards.to_vec(),
            places,
            ..Self::default()
        }
    }

    pub fn of_route(route: &'a GatewayRoute) -> Self {
        let common = route
            .annotated
            .as_ref()
            .map(|set| set.guards.to_vec())
            .unwrap_or_default();
        let mut all = Self {
            common,
            ..Self::default()
        };
        for rule in &route.rules {
            let places = rule.matches.iter().map(Place::of_match);
            all.single.extend(
                rule.filters
                    .guard
                    .into_iter()
                    .flat_map(|guard| places.clone().map(move |it| (guard, it))),
            );
            if !all.common.is_empty() {
                all.places.extend(places);
            }
        }
        if !all.is_empty() {
            all.places.extend(
                route
                    .hostnames()
                    .iter()
                    .filter(|host| !is_unknown(host))
                    .map(Place::Host),
            );
            all.places.extend(route.parents.iter().filter_map(|parent| {
                Some(Place::Parent(
                    route.parent_key(parent)?,
                    parent.section.as_deref(),
                    parent.port,
                ))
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
            let filters = listener
                .filters
                .iter()
                .map(|it| NamedGuard::external_auth(&it.backend.name.name));
            let validation = frontend.and_then(|it| it.of_port(listener.port));
            let certificates = validation
                .filter(|it| !it.is_optional && listener.protocol == "HTTPS")
                .map(|it| {
                    let names =
                        Vec::from_iter(it.authorities.iter().map(|authority| &authority.name));
                    NamedGuard {
                        name: "spec.tls.frontend",
                        digest: id(names),
                    }
                });
            let place = Place::Listener(&listener.host, listener.port);
            single.extend(
                filters
                    .chain(certificates)
                    .map(|guard| (guard, place.clone())),
            );
        }
        Self {
            single,
            ..Self::default()
        }
    }

    /// Adds the annotations of a Gateway, which cover all its listeners.
    pub fn with_annotations(mut self, annotated: Option<&RouteSet>) -> Self {
        self.common
            .extend(annotated.iter().flat_map(|set| &set.guards));
        self
    }

    pub fn is_empty(&self) -> bool {
        self.common.is_empty() && self.single.is_empty()
    }

    /// The protected paths, with their hosts.
    pub fn paths(&self) -> impl Iterator<Item = (&'a HostPattern, &'a str)> {
        let of_route = self.places.iter().find_map(|it| {
            if let Place::Host(host) = it {
                Some(*host)
            } else {
                None
            }
        });
        self.places
            .iter()
            .chain(self.single.iter().map(|(_, place)| place))
            .filter_map(move |place| match place {
                Place::Path { host, path, .. } => Some((host.or(of_route)?, *path)),
                Place::Host(_) | Place::Parent(..) | Place::Listener(..) => None,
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
            self.places
                .retain(|place| !matches!(place, Place::Path { .. }));
        }
        self
    }

    /// A rule that is cut off or loses its values is still valid, and admits more users.
    pub fn with_claims(mut self, effects: &Effects) -> Self {
        let of_token = effects
            .token
            .iter()
            .flat_map(|token| token.issuers())
            .map(|(it, _)| &it.required);
        let rules = of_token.chain(effects.oidc.as_ref().and_then(|oidc| oidc.rules.as_ref()));
        for rule in rules
            .flat_map(|rules| &rules.0)
            .filter(|_| !self.common.is_empty())
        {
            let name = quoted(&rule.name.to_string());
            self.claims.extend(
                (!rule.any_of.is_empty()).then(|| format!("required values of the claim {name}")),
            );
            self.claims.push(format!("a rule for the claim {name}"));
        }
        self
    }

    /// Describes the first guard that `other` lacks, or lacks in some place.
    pub fn beyond(&self, other: &Self) -> Option<String> {
        self.differences(other, 1, |_| false)
            .pop()
            .map(|it| it.description)
    }

    /// The first `limit` guards that the next version lacks. A path that it replaces with a shorter prefix keeps its
    /// guard. One that it just drops does not: an open rule can lie between that and a prefix which both versions have.
    pub fn removed_by(&self, next: &Self, limit: usize) -> Vec<Difference> {
        if self.is_empty() {
            return Vec::new();
        }
        let (before, after): (HashSet<_>, HashSet<_>) =
            (self.places.iter().collect(), next.places.iter().collect());
        self.differences(next, limit, |place| {
            place
                .prefixes()
                .any(|it| after.contains(&it) && !before.contains(&it))
        })
    }

    fn differences(
        &self,
        other: &Self,
        limit: usize,
        is_kept: impl Fn(&Place<'a>) -> bool,
    ) -> Vec<Difference> {
        let Some(first) = self
            .common
            .first()
            .or(self.single.first().map(|(guard, _)| guard))
        else {
            return Vec::new();
        };
        let single: HashSet<_> = other.single.iter().cloned().collect();
        let places: HashSet<_> = other.places.iter().collect();
        let at = |guard: &NamedGuard, place: &Place<'_>, id| Difference {
            description: format!("{} for {place}", guard.name),
            id,
            is_place: true,
        };
        let of_common = self
            .common
            .iter()
            .filter(|guard| !other.common.iter().any(|it| it.is_like(guard)));
        let of_single = self.single.iter().filter(|(guard, place)| {
            !single.contains(&(*guard, place.clone()))
                && !single.contains(&(*guard, place.widened()))
        });
        let of_places = self
            .places
            .iter()
            .filter(|it| !places.contains(it) && !places.contains(&it.widened()) && !is_kept(it));
        of_common
            .map(|guard| Difference {
                description: guard.name.into(),
                id: id(guard.kind()),
                is_place: false,
            })
            .chain(
                self.claims
                    .iter()
                    .filter(|it| !other.claims.contains(it))
                    .map(|it| Difference {
                        description: it.clone(),
                        id: id(it),
                        is_place: false,
                    }),
            )
            .chain(of_single.map(|pair| at(&pair.0, &pair.1, id(pair))))
            .chain(of_places.map(|place| at(first, place, id(place))))
            .take(limit)
            .collect()
    }

    /// Those of the differences that this version does not have.
    pub fn ids(&self) -> HashSet<u64> {
        let common = self.common.iter().map(|guard| id(guard.kind()));
        common
            .chain(self.claims.iter().map(id))
            .chain(self.single.iter().map(id))
            .chain(self.places.iter().map(id))
            .collect()
    }
}

/// Something that one version protects and another does not.
pub(super) struct Difference {
    pub description: String,
    /// Recognizes it in later versions.
    pub id: u64,
    /// The guard is missing for a host, a path or a listener, and not altogether.
    pub is_place: bool,
}

fn id(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A prefix matches the same requests with and without a final slash.
fn as_compared(path: &str, is_prefix: bool) -> &str {
    path.strip_suffix('/')
        .filter(|bare| is_prefix && !bare.is_empty())
        .unwrap_or(path)
}

pub(super) fn is_unknown(host: &HostPattern) -> bool {
    matches!(host, HostPattern::Exact(name) if name.as_str() == UNKNOWN_HOST)
}

impl<'a> Place<'a> {
    /// A stand-in has invalid expressions, with parentheses at the end of paths.
    fn of_match(matched: &'a RuleMatch) -> Self {
        let text = |value: &'a ValueMatch| {
            if let ValueMatch::Exact(text) = value {
                Some(text)
            } else {
                None
            }
        };
        let conditions = &matched.conditions;
        let mut hasher = DefaultHasher::new();
        conditions.method.hash(&mut hasher);
        conditions
            .headers
            .iter()
            .for_each(|(name, value)| (name, text(value)).hash(&mut hasher));
        conditions
            .query
            .iter()
            .for_each(|(name, value)| (name, text(value)).hash(&mut hasher));
        let path = as_compared(
            matched.path.trim_end_matches('('),
            matched.kind == PathMatch::Prefix,
        );
        let is_exact = matched.kind == PathMatch::Exact;
        Self::Path {
            host: None,
            path,
            is_exact,
            conditions: hasher.finish(),
        }
    }

    /// A place that includes this one.
    fn widened(&self) -> Self {
        match self.clone() {
            Self::Path {
                host,
                path,
                conditions,
                ..
            } => Self::Path {
                host,
                path,
                is_exact: false,
                conditions,
            },
            Self::Parent(key, ..) => Self::Parent(key, None, None),
            other => other,
        }
    }

    /// The shorter prefixes of a path.
    fn prefixes(&self) -> impl Iterator<Item = Self> {
        let shorter = |place: &Self| {
            let Self::Path {
                host,
                path,
                conditions,
                ..
            } = *place
            else {
                return None;
            };
            let (parent, _) = path.rsplit_once('/').filter(|_| path != "/")?;
            Some(Self::Path {
                host,
                path: if parent.is_empty() { "/" } else { parent },
                is_exact: false,
                conditions,
            })
        };
        successors(shorter(self), shorter).take(MAX_SEGMENTS)
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(HostPattern::Any) => f.write_str("all hosts"),
            Self::Host(host) => write!(f, "host {host}"),
            Self::Parent((kind, name), ..) => write!(f, "{kind} {}", quoted(&name.to_string())),
            Self::Path {
                host: None | Some(HostPattern::Any),
                path,
                ..
            } => {
                write!(f, "path {}", quoted(path))
            }
            Self::Path {
                host: Some(host),
                path,
                ..
            } => write!(f, "path {} of host {host}", quoted(path)),
            Self::Listener(host, port) => write!(f, "{} on port {port}", Self::Host(host)),
        }
    }
}
