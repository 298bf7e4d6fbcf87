//! The guarded paths of an object that is not served, and the routes that get their requests.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_store::Store;
use portcullis_store::objects::Kind;
use portcullis_store::routes::RouteSet;

/// The name of a guard that is a filter.
pub(crate) const FILTER: &str = "ExternalAuth";

/// The names of the annotations that hide a backend. Limits only slow clients down.
pub(crate) fn guards_of(set: &RouteSet) -> Vec<&'static str> {
    let protects = |name: &&str| {
        let snippet = match *name {
            "configuration-snippet" => &set.effects.snippet,
            "server-snippet" => &set.host_effects.snippet,
            _ => return !name.contains("limit"),
        };
        snippet.as_ref().is_none_or(|snippet| !snippet.is_passive())
    };
    let names = set.guards.iter().map(|guard| guard.kind());
    names.filter(protects).collect()
}

/// A canonical path, which is exact or a prefix.
#[derive(Clone, PartialEq)]
pub(crate) struct GuardedPath {
    pub kind: PathMatch,
    pub path: Arc<str>,
    /// The names of its guards.
    pub guards: Arc<[&'static str]>,
}

/// The guarded paths of one object.
#[derive(PartialEq)]
pub(crate) struct GuardedPaths {
    pub object: ObjectRef,
    pub by_host: BTreeMap<HostPattern, Arc<[GuardedPath]>>,
}

impl GuardedPaths {
    /// Closes those of its paths for `host` that open routes of its own namespace would serve.
    pub fn close(
        &self,
        store: &Store,
        host: &HostPattern,
        routes: PathMap<Arc<Route>>,
    ) -> PathMap<Arc<Route>> {
        let mut closed = Vec::new();
        for path in self.by_host.get(host).map_or(&[][..], |paths| paths) {
            let winners = self.winners([&routes].into_iter(), path);
            let is_own = |route: &&Arc<Route>| route.owner.namespace == self.object.namespace;
            if !winners.iter().all(is_own) || !winners.iter().any(|it| path.is_open_at(store, it)) {
                continue;
            }

            for route in winners {
                // A regular expression outranks every prefix, so it closes as a whole.
                let (kind, text) = match path.kind {
                    PathMatch::Prefix if routes.is_pattern(&route.path) => {
                        (PathMatch::Pattern, &route.path)
                    }
                    kind => (kind, &path.path),
                };
                closed.push((kind, text.clone(), self.closed_route(route, text)));
            }
        }
        if closed.is_empty() {
            return routes;
        }

        // Of two routes with the same path, the first one is kept.
        let open = routes.entries();
        closed.extend(open.map(|(kind, path, route)| (kind, path.into(), route.clone())));
        let patterns: HashMap<_, _> = routes.patterns().collect();
        PathMap::with_patterns(closed, |text| patterns.get(text).copied().cloned())
    }

    /// The routes that can get the requests for `path`: those with conditions, and the first one
    /// without. Empty if the object itself is served there.
    pub fn winners<'a>(
        &self,
        maps: impl Iterator<Item = &'a PathMap<Arc<Route>>>,
        path: &GuardedPath,
    ) -> Vec<&'a Arc<Route>> {
        // A longer path of another rule is a deliberate exception, so the example avoids those.
        let example = match path.kind {
            PathMatch::Exact => path.path.to_string(),
            _ => format!("{}/q0/q1", path.path.trim_end_matches('/')),
        };

        let mut winners = Vec::new();
        let matching = maps.flat_map(|routes| routes.find_all(&example));
        for route in matching.flat_map(Route::with_alternatives) {
            if (route.kind, &route.owner) == (self.object.kind, &self.object.id) {
                return Vec::new();
            }
            winners.push(route);
            if route.conditional.is_none() {
                break;
            }
        }
        winners
    }

    fn closed_route(&self, open: &Route, path: &Arc<str>) -> Arc<Route> {
        Arc::new(Route {
            path: path.clone(),
            action: Cause::Unenforced.of(self.object.clone()).into(),
            fallback: None,
            rewrite: None,
            canary: None,
            conditional: None,
            stats: Arc::default(),
            service_stats: None,
            ..open.clone()
        })
    }
}

impl GuardedPath {
    /// Whether `route` serves requests, and lacks one of the guards.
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
        let mut own = annotated.map(|set| guards_of(set)).unwrap_or_default();
        if route.policy.auth_filters.is_some() {
            own.push(FILTER);
        }
        self.guards.iter().any(|guard| !own.contains(guard))
    }
}
