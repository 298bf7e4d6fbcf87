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
    /// Builds the route, if a snippet forwards at all.
    ///
    /// As in nginx, it has no annotations and no redirect to HTTPS. The restrictions of the
    /// settings apply. `resolve` returns the policy for some options, and the annotation that
    /// closes their routes.
    pub fn location_route(
        &self,
        host: &HostPattern,
        routes: &PathMap<Arc<Route>>,
        store: &Store,
        mut resolve: impl FnMut(&Arc<Effects>) -> (Arc<RoutePolicy>, Option<Cause>),
    ) -> Option<Arc<Route>> {
        let author = &self.forwarders.first()?.owner;
        let (defaults, closed) = resolve(&Arc::default());
        let tls = self
            .backend_tls
            .as_ref()
            .map(|tls| backend_tls::resolve(tls, store))
            .transpose();

        // The route is closed with the host, with the settings, with any set that forwards, or if
        // the snippet's TLS options are unusable.
        let mut refusal = self
            .refusal
            .clone()
            .or(closed.map(|cause| cause.of(author.object())));
        for set in &self.forwarders {
            if refusal.is_none()
                && let (_, Some(cause)) = resolve(&set.effects)
            {
                refusal = Some(cause.of(set.object()));
            }
        }
        if refusal.is_none() && tls.is_err() {
            refusal = Some(Cause::Annotation(super::SERVER_SNIPPET).of(author.object()));
        }

        let policy = RoutePolicy {
            redirect: HttpsRedirect::Never,
            // Only routes with a snippet are checked for locations that a request has entered.
            snippet: Some(defaults.snippet.clone().unwrap_or_default()),
            backend_tls: tls.ok().flatten(),
            ..RoutePolicy::clone(&defaults)
        };
        let action = refusal.map_or(RouteAction::NotFound, RouteAction::from);
        let mut route = Route {
            host: host.clone(),
            ..author.catch_all(action, policy.into())
        };

        // Its counters are those of the author's shortest path.
        let siblings = routes.iter().filter(|route| route.owner == author.name);
        if let Some(shortest) = siblings.min_by_key(|route| (route.path.len(), &route.path)) {
            route.path = shortest.path.clone();
            route.stats = shortest.stats.clone();
            route.service_stats.clone_from(&shortest.service_stats);
        }
        Some(Arc::new(route))
    }
}
