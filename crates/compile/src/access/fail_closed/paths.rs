//! The guarded paths of an object that is not served, and the routes that get their requests
//! instead.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch, covering_path, covering_prefix};
use portcullis_store::Store;
use portcullis_store::objects::Kind;
use portcullis_store::routes::guards::{EXTERNAL_AUTH, NamedGuard};

/// Endings with which a regular expression matches everything below the text before them.
const ANY_REST: [&str; 6] = ["(/|$)(.*)", "(/.*)?", "?(.*)", "(.*)", "(.+)", ".*"];

/// A canonical path, which is exact or a prefix.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UnservedPath {
    pub path: Arc<str>,
    kind: PathMatch,
    /// The regular expression that `path` stands for, if the rule has one.
    pattern: Option<Box<str>>,
    /// The names of the guards that restrict access to its backend.
    pub guards: Vec<&'static str>,
}

/// The guarded paths of an unserved object on one host.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UnservedPaths {
    pub guarded: Arc<[UnservedPath]>,
    /// The rules that the object's own class has for the host, each as its [`rule_root`].
    pub class_rules: BTreeSet<Box<str>>,
}

/// Returns a rule's path in a form that is equal for all its spellings, such as `/app` for `/app/`
/// and `/app(/|$)(.*)`.
pub(crate) fn rule_root(path: &str) -> &str {
    let path = path.trim_start_matches('^').trim_end_matches('$');
    let start = ANY_REST.iter().find_map(|rest| path.strip_suffix(rest));
    start.unwrap_or(path).trim_end_matches('/')
}

impl UnservedPath {
    /// Returns `None` if none of the `guards` restricts access to the backend.
    pub fn new(kind: PathMatch, path: &str, guards: &[NamedGuard]) -> Option<Self> {
        let guards = hiding(guards);
        if guards.is_empty() {
            return None;
        }

        // A regular expression stands for the literal prefix that it starts with.
        let pattern = (kind == PathMatch::Pattern).then(|| path.into());
        let (kind, path) = match kind {
            PathMatch::Exact => (PathMatch::Exact, covering_path(path)),
            PathMatch::Prefix | PathMatch::Text => (PathMatch::Prefix, covering_path(path)),
            PathMatch::Pattern => (PathMatch::Prefix, covering_path(&covering_prefix(path))),
        };
        Some(Self {
            path: path.into(),
            kind,
            pattern,
            guards,
        })
    }

    /// Returns whether this path is narrower than `route`, which matches its requests.
    fn is_below(&self, route: &Route) -> bool {
        let own = rule_root(self.pattern.as_deref().unwrap_or(&self.path));
        !rule_root(&route.path).starts_with(own)
    }

    /// Returns the routes that can get this path's requests: the ones with conditions, and the
    /// first one without. The result is empty if `object` itself serves the path.
    pub fn winners<'a>(
        &self,
        object: &ObjectRef,
        maps: impl Iterator<Item = &'a PathMap<Arc<Route>>>,
    ) -> Vec<&'a Arc<Route>> {
        // Another rule with a longer path is a deliberate exception, so the example uses segments
        // that no rule is likely to name.
        let example = match self.kind {
            PathMatch::Exact => self.path.to_string(),
            _ => format!("{}/q0/q1", self.path.trim_end_matches('/')),
        };

        let mut winners = Vec::new();
        let matching = maps.flat_map(|routes| {
            // The example need not match a regular expression, so an equal one is found by its text.
            let equal = routes.entries().filter(|(kind, path, _)| {
                *kind == PathMatch::Pattern && self.pattern.as_deref() == Some(path)
            });
            let equal = equal.map(|(.., route)| route);
            equal.chain(routes.find_all(&example))
        });
        for route in matching.flat_map(Route::with_alternatives) {
            if (route.kind, &route.owner) == (object.kind, &object.id) {
                return Vec::new();
            }
            winners.push(route);

            // A route without conditions takes all remaining requests.
            if route.conditional.is_none() {
                break;
            }
        }
        winners
    }

    /// Returns whether `route` serves requests but lacks one of the guards.
    pub fn is_open_at(&self, store: &Store, route: &Route) -> bool {
        if route.policy.is_challenge
            || matches!(
                route.action,
                RouteAction::Refuse(_) | RouteAction::Fail | RouteAction::NotFound
            )
        {
            return false;
        }

        let annotated = match route.kind {
            Kind::Ingress => store.routes_of(&route.owner),
            kind => {
                let source = store.gateways().route(&(kind, route.owner.clone()));
                source.and_then(|source| source.annotated.as_ref())
            }
        };
        let mut own = annotated.map(|set| hiding(&set.guards)).unwrap_or_default();
        if route.policy.auth_filters.is_some() {
            own.push(EXTERNAL_AUTH);
        }
        self.guards.iter().any(|guard| !own.contains(guard))
    }
}

fn hiding(guards: &[NamedGuard]) -> Vec<&'static str> {
    let hiding = guards.iter().filter(|guard| guard.class.hides_backend());
    hiding.map(NamedGuard::kind).collect()
}

/// Makes each of the `paths` of `object` fail closed if it was left behind: a wider route in the
/// same namespace would serve it without its guards. `object` is not served itself, so its requests
/// fall to other routes.
pub(super) fn close(
    store: &Store,
    object: &ObjectRef,
    paths: &UnservedPaths,
    routes: PathMap<Arc<Route>>,
) -> PathMap<Arc<Route>> {
    let mut closed = Vec::new();
    for path in paths.guarded.iter() {
        let winners = path.winners(object, [&routes].into_iter());
        let is_own = |route: &&Arc<Route>| route.owner.namespace == object.namespace;

        // An object must never be able to close a route in another namespace.
        if !winners.iter().all(is_own) {
            continue;
        }

        // A route with an equal path, or one that the object's class has too, is the same site for
        // other clients, such as those of an internal gateway. The guard was not meant for it.
        let exposes_path = |route: &&Arc<Route>| {
            path.is_open_at(store, route)
                && path.is_below(route)
                && !paths.class_rules.contains(rule_root(&route.path))
        };
        if !winners.iter().any(exposes_path) {
            continue;
        }

        for route in winners {
            // A regular expression takes precedence over every prefix, so the whole expression must
            // fail closed.
            let (kind, text) = match path.kind {
                PathMatch::Prefix if routes.is_pattern(&route.path) => {
                    (PathMatch::Pattern, &route.path)
                }
                kind => (kind, &path.path),
            };
            closed.push((kind, text.clone(), closed_route(object, route, text)));
        }
    }
    if closed.is_empty() {
        return routes;
    }

    // The closed routes come first, because of two routes with the same path, the first is kept.
    let open = routes.entries();
    closed.extend(open.map(|(kind, path, route)| (kind, path.into(), route.clone())));
    let patterns: HashMap<_, _> = routes.patterns().collect();
    PathMap::with_patterns(closed, |text| patterns.get(text).copied().cloned())
}

fn closed_route(object: &ObjectRef, open: &Route, path: &Arc<str>) -> Arc<Route> {
    Arc::new(Route {
        path: path.clone(),
        action: FailClosedCause::Unenforced.of(object.clone()).into(),
        fallback: None,
        rewrite: None,
        canary: None,
        conditional: None,
        stats: Arc::default(),
        service_stats: None,
        ..open.clone()
    })
}
