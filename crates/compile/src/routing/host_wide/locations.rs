//! The routes on which the locations of a `server-snippet` forward requests.

use std::sync::{Arc, LazyLock};

use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::hosts::{HttpsRedirect, Route, RouteAction};
use portcullis_snapshot::routing::paths::PathMap;
use portcullis_snapshot::routing::route_policy::LocationGuards;
use portcullis_snippets::Snippet;
use portcullis_snippets::access_rules::Satisfy;
use portcullis_store::Store;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::{Effects, HttpsEffects, StatedTls};

use super::{GuestOptions, HostWide};
use crate::backends::backend_tls;
use crate::derived::{PointerKey, RoutePolicyChange};
use crate::routing::hosts::policies::RoutePolicies;

/// A single shared value, so that all hosts of a set share the policy of their location routes.
static NO_ANNOTATIONS: LazyLock<Arc<Effects>> = LazyLock::new(Arc::default);

/// How the `server-snippet` annotations of one namespace forward requests.
#[derive(Default)]
pub(super) struct SnippetForwarding {
    /// The sets whose snippets forward requests, the oldest first.
    sets: Vec<Arc<RouteSet>>,
    /// The oldest set whose snippet can serve a path without a rule.
    serving: Option<Arc<RouteSet>>,
    /// The oldest set whose snippet can replace the 404 of such a path, for example by `deny`.
    refusing: Option<Arc<RouteSet>>,
    /// `proxy_ssl_*` of the oldest snippet that has any.
    pub tls: Option<Arc<StatedTls>>,
    /// The set whose snippet provides `tls`.
    tls_author: Option<Arc<RouteSet>>,
}

impl SnippetForwarding {
    pub fn add(&mut self, set: &Arc<RouteSet>, snippet: &Snippet) {
        if !snippet.services.is_empty() {
            self.sets.push(set.clone());
        }
        if !snippet.statements.is_empty() || !snippet.locations.is_empty() {
            self.serving.get_or_insert_with(|| set.clone());
        }
        if !snippet.access.is_empty() || !snippet.error_rules.is_empty() {
            self.refusing.get_or_insert_with(|| set.clone());
        }
        if self.tls.is_none()
            && let Some(tls) = &set.host_effects.backend_tls
        {
            self.tls = Some(tls.clone().into());
            self.tls_author = Some(set.clone());
        }
    }
}

impl HostWide {
    /// Returns whether `set` is the oldest set of a guest whose `server-snippet` is in effect and
    /// can respond to a path without a rule.
    pub fn serves_by_snippet(&self, set: &Arc<RouteSet>) -> bool {
        let Some(guest) = self.guests.get(&set.name().namespace) else {
            return false;
        };
        if guest.refusal.is_some() {
            return false;
        }
        if let Some(serving) = &guest.forwarding.serving {
            return Arc::ptr_eq(serving, set);
        }

        // A guest that would only deny the unmatched paths leaves them to a guest that serves them.
        let serves =
            |other: &GuestOptions| other.refusal.is_none() && other.forwarding.serving.is_some();
        let refusing = guest.forwarding.refusing.as_ref();
        refusing.is_some_and(|refusing| Arc::ptr_eq(refusing, set))
            && !self.guests.values().any(serves)
    }

    /// Builds the routes through which snippet locations forward requests. Returns the owner's
    /// route, if its snippet forwards, and the routes of the guests among `sets`.
    pub fn location_routes(
        &self,
        host: &HostPattern,
        sets: &[&Arc<RouteSet>],
        routes: &PathMap<Arc<Route>>,
        gateway_defaults: Option<&Arc<Effects>>,
        store: &Store,
        policies: &mut RoutePolicies<'_>,
    ) -> (Option<Arc<Route>>, Vec<Arc<Route>>) {
        let mut build = |forwarding: &SnippetForwarding, set: &RouteSet| {
            let mut route = self.location_route(forwarding, set, gateway_defaults, store, policies);
            route.host = host.clone();
            share_counters(&mut route, routes);
            Arc::new(route)
        };

        let mut guest_routes = Vec::new();
        for set in sets.iter().filter(|set| self.serves_by_snippet(set)) {
            if let Some(GuestOptions { forwarding, .. }) = self.guests.get(&set.name().namespace) {
                guest_routes.push(build(forwarding, forwarding.sets.first().unwrap_or(set)));
            }
        }
        let author = self.forwarding.sets.first();
        let owner_route = author.map(|set| build(&self.forwarding, set));
        (owner_route, guest_routes)
    }

    /// Builds the route for one namespace's snippet locations. As in nginx, annotations don't apply
    /// to it, and the owner's route has no redirect to HTTPS. Restrictions from the settings do
    /// apply, and so do the [`location_guards`].
    fn location_route(
        &self,
        forwarding: &SnippetForwarding,
        set: &RouteSet,
        gateway_defaults: Option<&Arc<Effects>>,
        store: &Store,
        policies: &mut RoutePolicies<'_>,
    ) -> Route {
        let author = &set.owner;
        let (mut policy, closed) = policies.with_refusal(&NO_ANNOTATIONS);
        let tls = forwarding
            .tls
            .as_ref()
            .map(|tls| backend_tls::resolve(tls, store, policies.for_backends))
            .transpose();

        // The route fails closed if the host, the settings or any forwarding set does, or if the
        // snippet's TLS options are unusable.
        let mut refusal = self
            .refusal
            .clone()
            .or(closed.map(|cause| cause.of(author.object())));
        for set in &forwarding.sets {
            // `forwarding.sets` are the Ingresses or routes whose snippets have such locations.
            // Only the first cause is reported.
            if refusal.is_none()
                && let (_, Some(cause)) = policies.with_refusal(&set.effects)
            {
                refusal = Some(cause.of(set.object()));
            }
        }
        if refusal.is_none() && tls.is_err() {
            refusal = Some(FailClosedCause::Annotation(super::SERVER_SNIPPET).of(author.object()));
        }

        let change =
            RoutePolicyChange::Locations(forwarding.tls_author.as_ref().map(PointerKey::of));
        policies.derived.change(&mut policy, change, |policy| {
            policy.redirect = HttpsRedirect::Never;
            // Only routes with a snippet are checked for locations that a request has entered.
            policy.snippet.get_or_insert_default();
            policy.backend_tls = tls.ok().flatten();
        });

        let guards = location_guards(&forwarding.sets, policies);
        if !guards.is_empty() {
            Arc::make_mut(&mut policy).location_guards = Some(guards.into());
        }

        // This route has no annotations, so no object's own client certificate rules (`None`)
        // apply.
        self.client_rules
            .apply(None, &author.name.namespace, &mut policy, &policies.derived);
        if self.is_guest(&author.name) {
            // A guest is a namespace that does not own the host. Its route also gets the paths
            // without a rule, which use the set's HTTPS redirect or, if the set has no such
            // annotation, its Gateway's. Other paths keep their rule's redirect.
            let stating = gateway_defaults
                .filter(|_| set.effects.https == HttpsEffects::default())
                .unwrap_or(&set.effects);
            let redirect = policies.of(stating).policy.redirect;
            let change = RoutePolicyChange::RedirectOf(PointerKey::of(stating));
            policies
                .derived
                .change(&mut policy, change, |policy| policy.redirect = redirect);

            refusal = self
                .apply(&author.name, &mut policy, &policies.derived)
                .or(refusal);
        }

        // The locations choose the backend, so a request that enters none of them gets 404.
        let action = refusal.map_or(RouteAction::NotFound, RouteAction::from);
        author.catch_all(action, policy)
    }
}

/// Returns the guards of each of `sets`, for the locations in its snippet.
fn location_guards(
    sets: &[Arc<RouteSet>],
    policies: &mut RoutePolicies<'_>,
) -> Vec<LocationGuards> {
    let mut all = Vec::new();
    for set in sets {
        let policy = policies.of(&set.effects).policy.clone();
        let mut authentication = policy.authentication.clone();
        let mut sources = policy.sources.clone();
        let mut satisfy = policy.satisfy;

        // Snippets that were written for ingress-nginx rely on losing the guards that it has.
        if !set.host_effects.locations_keep_all_guards {
            authentication.remove_password();
            authentication.remove_service();
            sources = None;
            satisfy = Satisfy::All;
        }

        let snippet = set.host_effects.snippet.iter();
        for location in snippet.flat_map(|snippet| &snippet.locations) {
            all.push(LocationGuards {
                path: location.path.clone(),
                owner: set.name().clone(),
                authentication: authentication.clone(),
                sources: sources.clone(),
                satisfy,
                redirect: policy.redirect,
            });
        }
    }
    all
}

/// Makes a location route share the counters of its object's shortest path.
fn share_counters(route: &mut Route, routes: &PathMap<Arc<Route>>) {
    let siblings = routes.iter().filter(|other| other.owner == route.owner);
    if let Some(shortest) = siblings.min_by_key(|other| (other.path.len(), &other.path)) {
        route.path = shortest.path.clone();
        route.stats = shortest.stats.clone();
        route.service_stats.clone_from(&shortest.service_stats);
    }
}
