//! The route on which the locations of a host's snippet forward requests.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::hosts::{HttpsRedirect, Route, RouteAction, RoutePolicy};
use portcullis_snapshot::routing::paths::PathMap;
use portcullis_store::Store;
use portcullis_store::routes::effects::Effects;

use super::HostWide;
use crate::backends::backend_tls;

impl HostWide {
    /// As in nginx, it has no annotations and no redirect to HTTPS. The restrictions of the settings apply. `resolve`
    /// returns the policy for some options, and the annotation that closes their routes.
    pub fn location_route(
        &self,
        host: &HostPattern,
        routes: &PathMap<Arc<Route>>,
        store: &Store,
        mut resolve: impl FnMut(&Arc<Effects>) -> (Arc<RoutePolicy>, Option<Cause>),
    ) -> Option<Arc<Route>> {
        let author = &self.forwarders.first()?.owner;
        // Its counters are those of the author's shortest path.
        let own = routes.iter().filter(|route| route.owner == author.name);
        let sibling = own.min_by_key(|route| (route.path.len(), &route.path));
        let (defaults, closed) = resolve(&Arc::default());
        let tls = self
            .backend_tls
            .as_ref()
            .map(|tls| backend_tls::resolve(tls, store))
            .transpose();
        let mut refusals = self
            .forwarders
            .iter()
            .filter_map(|set| Some(resolve(&set.effects).1?.of(set.object())));
        let refusal = self
            .refusal
            .clone()
            .or(closed.map(|cause| cause.of(author.object())))
            .or_else(|| refusals.next());
        let policy = RoutePolicy {
            redirect: HttpsRedirect::Never,
            // Only routes with a snippet are checked for locations that a request has entered.
            snippet: Some(defaults.snippet.clone().unwrap_or_default()),
            backend_tls: tls.clone().ok().flatten(),
            ..RoutePolicy::clone(&defaults)
        };
        let refusal = refusal.or(tls
            .err()
            .map(|_| Cause::Annotation(super::SERVER_SNIPPET).of(author.object())));
        let action = refusal.map_or(RouteAction::NotFound, RouteAction::from);
        let mut route = Route {
            host: host.clone(),
            ..author.catch_all(action, policy.into())
        };
        if let Some(sibling) = sibling {
            (route.path, route.stats) = (sibling.path.clone(), sibling.stats.clone());
        }
        Some(Arc::new(route))
    }
}
