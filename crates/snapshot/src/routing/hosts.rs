//! Hosts and their routes.

pub mod covering;
pub mod guards;

use std::collections::BTreeMap;
use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::clock::Timestamp;
use portcullis_base::message::Request;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_base::work;
use portcullis_net::proxy_protocol::ProxyVersion;
use portcullis_snippets::locations::{CompetingRoute, LocationBlock};
use portcullis_snippets::variables::decoded_path;
use portcullis_snippets::{Snippet, locations};
use portcullis_telemetry::route_stats::RouteStats;
use portcullis_tls::policy::TlsPolicy;

use self::guards::GuardIndex;
use super::canary::CanaryRules;
use super::conditions::{Conditions, RoutingHead};
use super::fail_closed::{FailClosed, FailClosedCause};
use super::fixed_response::FixedResponse;
use super::host_tree::HostTree;
use super::paths::PathMap;
use super::redirects::Redirect;
use super::rewrites::Rewrite;
pub use super::route_policy::{BackendProtocol, HttpsRedirect, Persistence, RoutePolicy};
pub use crate::backends::backend_tls::BackendTls;
use crate::backends::clusters::{Cluster, ClusterKey};
use crate::backends::moment::Moment;
use crate::backends::split::Split;
use crate::tls::client_auth::ClientAuth;

/// Work units to consider one route for a request.
const ROUTE_COST: usize = 50;

impl HostTree<Arc<HostConfig>> {
    /// Returns the patterns of all hosts, in no particular order.
    pub fn patterns(&self) -> impl Iterator<Item = HostPattern> {
        self.values().map(|host| host.pattern.clone())
    }
}

/// The routes and options of one host pattern, merged from all objects that name it.
pub struct HostConfig {
    pub pattern: HostPattern,
    pub routes: PathMap<Arc<Route>>,
    pub guard_index: GuardIndex,
    /// The route for client requests whose path matches no rule, if an Ingress's annotations apply
    /// to such paths.
    pub unmatched: Option<Arc<Route>>,
    /// An Ingress of this host has a `tls` section: plain HTTP is redirected unless a route
    /// disables it.
    pub has_tls: bool,
    /// `None` if the TLS versions and cipher suites come from the listener or the settings.
    pub tls: Option<Arc<TlsPolicy>>,
    /// The host's client certificate rule. Requests are checked against [`Self::client_rules`].
    pub client_auth: Option<Arc<ClientAuth>>,
    /// The TLS policy for the handshake, if routes need a client certificate that `client_auth`
    /// would not request.
    pub client_request: Option<Arc<TlsPolicy>>,
    /// Set if the gateway does not terminate TLS for this host.
    pub passthrough: Option<Arc<Passthrough>>,
    /// The `server-snippet`, which applies to all requests for the host.
    pub snippet: Option<Arc<Snippet>>,
    /// The route for requests that one of the snippet's `location` blocks forwards. It has no
    /// backend.
    pub location_route: Option<Arc<Route>>,
    /// The location route for each guest's `server-snippet`, oldest first.
    pub guest_location_routes: Box<[Arc<Route>]>,
    /// `None` for the default backend.
    pub owner: Option<HostOwner>,
    /// Set only on Gateway listeners, where requests can fall through to another namespace's host.
    pub ownership: Option<Box<HostOwnership>>,
}

/// The namespace that owns a host. Routes of other namespaces are guests.
#[derive(Clone, Default, PartialEq)]
pub struct HostOwner {
    pub namespace: Arc<str>,
    /// The owner's `server-snippet` can deny requests.
    pub restricts_access: bool,
    pub common_snippets: CommonSnippets,
}

/// The owner's snippets that a guest has too. They run once for both.
///
/// Few hosts have any, so the map is behind a pointer.
#[derive(Clone, Default, PartialEq)]
pub struct CommonSnippets(Option<Arc<SnippetsByNamespace>>);

type SnippetsByNamespace = BTreeMap<Arc<str>, Vec<Arc<Snippet>>>;

impl CommonSnippets {
    pub fn get(&self, guest: &str) -> Option<&Vec<Arc<Snippet>>> {
        self.0.as_ref()?.get(guest)
    }

    /// Records that the namespace `guest` has `snippet` too.
    pub fn add(&mut self, guest: &Arc<str>, snippet: &Arc<Snippet>) {
        let all = Arc::make_mut(self.0.get_or_insert_default());
        let known = all.entry(guest.clone()).or_default();
        if !known.iter().any(|known| Arc::ptr_eq(known, snippet)) {
            known.push(snippet.clone());
        }
    }
}

/// The owner of a host on a listener.
pub struct HostOwnership {
    pub namespace: Arc<str>,
    /// The creation time of its oldest route.
    pub since: Timestamp,
    /// `allow-shared-hosts` is off.
    pub is_exclusive: bool,
    /// No request falls through to a wider host.
    pub has_all_paths: bool,
}

impl HostOwnership {
    /// Returns whether `other` belongs to another namespace and is newer.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        self.namespace != other.namespace
            && (self.since, &self.namespace) < (other.since, &other.namespace)
    }
}

impl HostConfig {
    /// Creates a host without TLS and without an owner. The arguments determine its [`GuardIndex`].
    pub fn new(
        pattern: HostPattern,
        routes: PathMap<Arc<Route>>,
        client_auth: Option<Arc<ClientAuth>>,
        snippet: Option<Arc<Snippet>>,
    ) -> Self {
        Self {
            pattern,
            guard_index: GuardIndex::new(&routes, client_auth.as_deref(), snippet.as_deref()),
            routes,
            unmatched: None,
            has_tls: false,
            tls: None,
            client_auth,
            client_request: None,
            passthrough: None,
            snippet,
            location_route: None,
            guest_location_routes: Box::default(),
            owner: None,
            ownership: None,
        }
    }

    pub(super) fn has_tls_policy(&self) -> bool {
        self.has_client_rules() || self.tls.is_some()
    }

    pub fn has_client_rules(&self) -> bool {
        self.client_auth.is_some() || self.client_request.is_some()
    }

    /// Returns the client certificate rules that a request for `route` must pass.
    #[inline]
    pub fn client_rules<'a>(&'a self, route: Option<&'a Route>) -> &'a [Arc<ClientAuth>] {
        match route.and_then(|route| route.policy.client_rules.as_ref()) {
            Some(rules) => &rules.0,
            None => self.client_auth.as_slice(),
        }
    }

    /// Whether `route` cannot be served over plain HTTP, where clients present no certificate.
    #[inline]
    pub fn requires_tls_for(&self, route: &Route) -> bool {
        let mut rules = self.client_rules(Some(route)).iter();
        rules.any(|rule| rule.requires_tls())
    }

    /// Whether requests for `route` over plain HTTP are redirected to HTTPS.
    #[inline]
    pub fn wants_https(&self, route: &Route) -> bool {
        let is_wanted = match route.policy.redirect {
            HttpsRedirect::Never | HttpsRedirect::Exempt => false,
            HttpsRedirect::IfTls => self.has_tls || self.requires_tls_for(route),
            HttpsRedirect::Always => true,
        };
        is_wanted && !self.refuses_clients_of(route)
    }

    /// Returns whether one of the route's client certificate rules is invalid, so that all clients
    /// are denied.
    #[inline]
    pub fn refuses_clients_of(&self, route: &Route) -> bool {
        let mut rules = self.client_rules(Some(route)).iter();
        rules.any(|rule| rule.check().is_none())
    }

    pub(crate) fn has_same_owner(&self, other: &Self) -> bool {
        match (&self.owner, &other.owner) {
            (Some(own), Some(other)) => own.namespace == other.namespace,
            _ => false,
        }
    }

    /// Returns whether `route` belongs to a namespace other than the host's owner.
    pub fn is_guest(&self, route: &Route) -> bool {
        self.owner
            .as_ref()
            .is_some_and(|owner| owner.namespace != route.owner.namespace)
    }

    /// Returns whether `route` is a guest that is subject to the owner's access restrictions, which
    /// none of its options may lift.
    pub fn is_restricted_guest(&self, route: &Route) -> bool {
        self.owner
            .as_ref()
            .is_some_and(|owner| owner.restricts_access)
            && !route.policy.is_challenge
            && self.is_guest(route)
    }

    /// Returns whether this host belongs to a large refused Ingress, whose hosts share one route
    /// that answers 503.
    pub fn is_refused(&self) -> bool {
        self.unmatched
            .as_ref()
            .is_some_and(|route| route.host != self.pattern)
    }

    /// Returns the route for a request whose path was rewritten.
    pub fn route_for<B>(&self, path: &str, request: &Request<B>) -> Option<&Arc<Route>> {
        if let Some(route) = self.routes.find(path)
            && route.conditional.is_none()
        {
            return Some(route);
        }

        let mut yielded = None;
        let found = self.routes.find_map(path, |route| {
            Route::for_request(route, request, &mut yielded)
        });
        match found {
            // A GRPCRoute yields only to HTTPRoutes.
            Some(route) if route.kind != Kind::GrpcRoute => Some(route),
            _ => yielded.or(found),
        }
    }

    /// Returns the `location` block in the host's snippet that serves a request instead of `route`.
    /// `path` must be canonical.
    pub fn location_for(&self, path: &str, route: Option<&Arc<Route>>) -> Option<&LocationBlock> {
        let rival = route.map(|route| self.competing_route(route));
        let locations = &self.snippet.as_ref()?.locations;
        locations::find(locations, &decoded_path(path), rival)
    }

    /// Like [`Self::location_for`], for the `server-snippet` of the guest that owns `route`.
    pub fn guest_location_for<'a>(
        &self,
        path: &str,
        route: &'a Route,
    ) -> Option<&'a LocationBlock> {
        let snippet = route.policy.snippet.as_ref()?;
        let server = snippet.server.as_ref()?;
        let has_rule = !matches!(route.action, RouteAction::NotFound);
        let rival = has_rule.then(|| CompetingRoute {
            path: &route.path,
            is_pattern: self.routes.is_pattern(&route.path),
            loses_ties: false,
            restricts_access: route.has_own_guards(),
            locations: &snippet.locations,
        });
        locations::find(&server.locations, &decoded_path(path), rival)
    }

    /// Returns the route on which the `server-snippet` from `route`'s namespace forwards requests.
    pub fn location_route_beside(&self, route: &Route) -> Option<&Arc<Route>> {
        let mut all = self
            .location_route
            .iter()
            .chain(&self.guest_location_routes);
        all.find(|other| other.owner.namespace == route.owner.namespace)
    }

    /// Describes `route` for comparison with the `location` blocks in the host's snippet.
    #[inline]
    fn competing_route<'a>(&'a self, route: &'a Route) -> CompetingRoute<'a> {
        if self.is_restricted_guest(route) {
            // A restricted guest beats the owner's `location` only with a more specific literal
            // path.
            let path = self.routes.stem(&route.path);
            return CompetingRoute {
                path,
                loses_ties: true,
                ..CompetingRoute::default()
            };
        }

        CompetingRoute {
            path: &route.path,
            is_pattern: self.routes.is_pattern(&route.path),
            loses_ties: false,
            restricts_access: route.restricts_access(),
            locations: route
                .policy
                .snippet
                .as_ref()
                .map_or(&[], |snippet| &snippet.locations),
        }
    }

    /// Returns every route that matches a request, in order of precedence.
    pub fn all_routes_for(&self, path: &str, request: RoutingHead<'_>) -> Vec<&Arc<Route>> {
        let holds = |route: &&Arc<Route>| {
            route
                .conditional
                .as_ref()
                .is_none_or(|conditional| conditional.conditions.hold(request))
        };
        let routes = self
            .routes
            .find_all(path)
            .flat_map(Route::with_alternatives);
        let mut all: Vec<_> = routes
            .take_while(|_| work::spend(ROUTE_COST))
            .filter(holds)
            .collect();

        // The sort is stable: it only moves the GRPCRoutes that yield to the end.
        all.sort_by_key(|route| {
            route
                .conditional
                .as_ref()
                .is_some_and(|conditional| conditional.yields(request))
        });
        all
    }
}

/// The backend for TLS connections that the gateway does not terminate (`ssl-passthrough`).
pub struct Passthrough {
    /// The route for `/`. Only its options that depend on nothing but the client address apply.
    pub route: Arc<Route>,
    /// The PROXY protocol header that the backend gets first.
    pub proxy_header: Option<ProxyVersion>,
    /// Set if the backend fails closed, so that all connections are rejected.
    pub closed_by: Option<FailClosed>,
    /// Set if a listener terminates TLS for a route with its own versions or cipher suites.
    pub tls: Option<Arc<TlsPolicy>>,
}

impl PartialEq for Passthrough {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.route, &other.route)
            && self.proxy_header == other.proxy_header
            && self.closed_by == other.closed_by
            && self.tls.as_ref().map(Arc::as_ptr) == other.tls.as_ref().map(Arc::as_ptr)
    }
}

/// A host whose connection is passed through.
pub struct PassthroughHost {
    /// The SNI name.
    pub name: Option<HostName>,
    pub passthrough: Arc<Passthrough>,
}

/// The action and options for one path of one host.
#[derive(Clone)]
pub struct Route {
    /// The host pattern of the rule, which keeps the cardinality of metrics bounded.
    pub host: HostPattern,
    pub path: Arc<str>,
    /// The object that contains the rule. Its kind is `kind`.
    pub owner: ObjectName,
    pub kind: Kind,
    /// When that object was created.
    pub created: Option<Timestamp>,
    pub action: RouteAction,
    /// The Services that the rule names, if the route does not forward to them.
    pub withheld: Box<[ObjectName]>,
    /// The `default-backend`, which is used while the main backend has no endpoints or
    /// [is down](Self::prefers_standby).
    pub fallback: Option<Arc<ClusterKey>>,
    /// Changes to the forwarded request.
    pub rewrite: Option<Box<Rewrite>>,
    pub policy: Arc<RoutePolicy>,
    /// Set only for routes that forward.
    pub canary: Option<Box<Canary>>,
    /// Restricts the route to some of the requests for its path.
    pub conditional: Option<Box<Conditional>>,
    /// Statistics that survive changes to the route. The pointer also identifies the rule.
    pub stats: Arc<RouteStats>,
    /// Replaces `stats` for counting, if a Gateway API route forwards to a single Service.
    pub service_stats: Option<Arc<RouteStats>>,
}

/// A route's conditions, and the next route for the same path.
#[derive(Clone)]
pub struct Conditional {
    pub conditions: Conditions,
    /// Set for a GRPCRoute that gets non-gRPC requests only if no HTTPRoute matches them.
    pub prefers_grpc: bool,
    pub otherwise: Option<Arc<Route>>,
}

impl Conditional {
    /// Whether this is a GRPCRoute that leaves the request to any HTTPRoute that matches it.
    pub fn yields(&self, request: RoutingHead<'_>) -> bool {
        self.prefers_grpc && !request.is_grpc()
    }
}

impl Drop for Conditional {
    /// Drops the chain iteratively, because a path can have enough routes to overflow the stack.
    fn drop(&mut self) {
        let mut next = self.otherwise.take();
        while let Some(route) = next.and_then(Arc::into_inner) {
            next = route
                .conditional
                .and_then(|mut conditional| conditional.otherwise.take());
        }
    }
}

impl Route {
    /// Returns the statistics in which this route's requests are counted.
    #[inline]
    pub fn request_stats(&self) -> &RouteStats {
        self.service_stats.as_ref().unwrap_or(&self.stats)
    }

    /// Returns the conditions besides the path, if there are any.
    #[inline]
    pub fn conditions(&self) -> Option<&Conditions> {
        let conditions = &self.conditional.as_ref()?.conditions;
        (!conditions.is_empty()).then_some(conditions)
    }

    /// Creates a route of `object` for the path `/` on any host.
    pub fn catch_all(
        kind: Kind,
        object: ObjectName,
        action: RouteAction,
        policy: Arc<RoutePolicy>,
    ) -> Self {
        Self {
            host: HostPattern::Any,
            path: "/".into(),
            owner: object,
            kind,
            created: None,
            action,
            withheld: Box::default(),
            fallback: None,
            rewrite: None,
            policy,
            canary: None,
            conditional: None,
            stats: Arc::default(),
            service_stats: None,
        }
    }

    /// Returns a sort key that puts the oldest route first, and routes without a creation time
    /// last.
    pub fn age_order(&self) -> (Timestamp, &ObjectName) {
        (self.created.unwrap_or(Timestamp::MAX), &self.owner)
    }

    /// Returns whether the route's rule names `service`. A rule in a refused object could name any
    /// Service in its namespace.
    pub fn is_in_front_of(&self, service: &ObjectName) -> bool {
        let is_unknown =
            self.action.cause() == Some(FailClosedCause::Object) && self.withheld.is_empty();
        self.backends().iter().any(|key| key.service == *service)
            || self.withheld.contains(service)
            || is_unknown && self.owner.namespace == service.namespace
    }

    /// Returns whether `standby` gets the requests for `own`, a backend that has endpoints.
    pub fn prefers_standby(&self, own: &Cluster, standby: &Cluster) -> bool {
        if own.is_usable() || !standby.is_usable() {
            return false;
        }

        // A failed health check counts like a failed readiness probe.
        if own.fails_checks() {
            return true;
        }

        // Connections fail, and the route may wait for a restart first.
        let wait = self.policy.backend_wait;
        self.fails_over()
            && wait
                .remaining(Duration::ZERO, &own.outage, Moment::now())
                .is_zero()
    }

    /// Whether failed attempts send a request to the `default-backend`. They do not if it is there
    /// to render errors.
    pub fn fails_over(&self) -> bool {
        self.policy.error_pages.is_none() && !self.policy.is_nginx
    }

    /// Returns all backends that can receive the route's requests, except the fallback.
    pub fn backends(&self) -> Vec<&ClusterKey> {
        let legs = self.legs().into_iter();
        legs.map(|(_, backend)| &**backend).collect()
    }

    /// Returns those backends, each with the route that forwards to it: this one, a weighted
    /// backend's or a canary's.
    pub fn legs(&self) -> Vec<(&Self, &Arc<ClusterKey>)> {
        let mut legs = match &self.action {
            RouteAction::Forward(backend) => vec![(self, backend)],
            RouteAction::Split(split) => split.routes().flat_map(|route| route.legs()).collect(),
            _ => Vec::new(),
        };
        if let Some(canary) = &self.canary {
            legs.extend(canary.route.legs());
        }
        legs
    }

    /// Returns `route` and the routes that follow it for the same path.
    pub fn with_alternatives(route: &Arc<Self>) -> impl Iterator<Item = &Arc<Self>> {
        successors(Some(route), |route| {
            route.conditional.as_ref()?.otherwise.as_ref()
        })
    }

    /// Returns the first route for this path, starting at `route`, whose conditions hold for the
    /// request. `yielded` receives the first GRPCRoute that leaves the request to HTTPRoutes.
    pub fn for_request<'a, B>(
        mut route: &'a Arc<Self>,
        request: &Request<B>,
        yielded: &mut Option<&'a Arc<Self>>,
    ) -> Option<&'a Arc<Self>> {
        while let Some(conditional) = &route.conditional {
            if conditional.conditions.hold(request) {
                if !conditional.yields(request.into()) {
                    break;
                }
                yielded.get_or_insert(route);
            }

            route = conditional.otherwise.as_ref()?;
            if work::is_exhausted() {
                return None;
            }
        }
        Some(route)
    }
}

/// Another backend for some of the requests of a route.
#[derive(Clone)]
pub struct Canary {
    pub rules: Arc<CanaryRules>,
    /// The route for canary requests. It has the main Ingress's policy and names.
    pub route: Arc<Route>,
}

impl PartialEq for Canary {
    fn eq(&self, other: &Self) -> bool {
        self.rules == other.rules && Arc::ptr_eq(&self.route, &other.route)
    }
}

/// What a route does with a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteAction {
    Forward(Arc<ClusterKey>),
    /// Several backends, each with a route of its own.
    Split(Arc<Split<Route>>),
    /// 500: the route has no valid backend.
    Fail,
    /// No backend, or one that Portcullis does not serve, such as a `resource`: 404.
    NotFound,
    /// A redirect, which takes precedence over the redirect to HTTPS.
    Redirect(Arc<Redirect>),
    /// A fixed response. It stands in for a backend's response, so all access rules apply first.
    Respond(Arc<FixedResponse>),
    /// 503: the route fails closed because of a configuration mistake.
    Refuse(Arc<FailClosed>),
}

impl From<FailClosed> for RouteAction {
    fn from(closure: FailClosed) -> Self {
        Self::Refuse(closure.into())
    }
}

impl RouteAction {
    pub fn forwards(&self) -> bool {
        matches!(self, Self::Forward(_) | Self::Split(_))
    }

    pub fn closure(&self) -> Option<&FailClosed> {
        if let Self::Refuse(closure) = self {
            Some(closure)
        } else {
            None
        }
    }

    pub fn cause(&self) -> Option<FailClosedCause> {
        self.closure().map(|closure| closure.cause)
    }

    pub fn is_closed(&self) -> bool {
        matches!(self, Self::Fail | Self::Refuse(_))
    }
}
