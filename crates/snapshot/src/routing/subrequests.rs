//! Decides who receives a request that the gateway sends for a route, to `auth-url` or
//! `mirror-target`.
//!
//! | the URL names | the receiver |
//! |---|---|
//! | a Service | its endpoints |
//! | the request's host, or a host whose route is in the same or a trusted namespace | that route |
//! | any other name | the address from DNS, or the route if that is an address of this gateway |
//!
//! Any namespace can add a route for any host, so the mere existence of a route in another
//! namespace is no reason to send it a client's credentials, or to let it decide on access.

mod addresses;
pub mod server;

use std::sync::Arc;

use http::Uri;
use portcullis_base::names::{HostPattern, canonical_host};

use self::addresses::is_same_address;
use super::conditions::RoutingHead;
use super::gateways::{Listener, ListenerMode, SiteKey};
use super::hosts::{HostConfig, Passthrough, Route, RouteAction};
use super::paths::canonical_path;
use super::redirects::{LocationTemplate, RequestedUrl};
use crate::Snapshot;

/// The nesting limit for subrequests, which nest if one login service is behind another, for
/// example.
pub const MAX_DEPTH: usize = 4;

/// Why a subrequest is sent, with its URL as it is configured.
#[derive(Clone, Copy)]
pub enum SubrequestPurpose<'a> {
    Login(&'a LocationTemplate),
    Mirror(&'a LocationTemplate),
}

/// A subrequest whose receiver must be determined.
pub struct SubrequestTarget<'a> {
    /// The route that needs the subrequest.
    pub from: &'a Route,
    /// The site at which the client's request arrived.
    pub site: SiteKey,
    /// The canonical host that the client requested.
    pub host: Option<&'a str>,
    pub purpose: SubrequestPurpose<'a>,
    pub url: &'a Uri,
    /// The URL's host is literal, without variables.
    pub is_named: bool,
    pub head: RoutingHead<'a>,
}

/// The route of this gateway that a subrequest leads to.
pub struct SubrequestResolution {
    pub reach: ReceiverReason,
    /// The route that the subrequest leads to, even if it cannot receive it.
    pub route: Option<Arc<Route>>,
    pub target: Result<SubrequestEntry, ResolutionError>,
    /// The route that an ordinary client would reach, if that is not the target.
    pub ignored: Option<Arc<Route>>,
}

/// Why a route receives a subrequest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiverReason {
    /// The route is in the same namespace, or in one of `subrequest-namespaces`.
    Trusted,
    /// The route is on the host that the client requested.
    OwnHost,
    /// The route receives the subrequest only if DNS leads to this gateway.
    Dns,
}

/// The point at which a subrequest enters the request pipeline.
#[derive(Clone)]
pub struct SubrequestEntry {
    pub site: SiteKey,
    pub listener: Arc<Listener>,
    /// `None` for a TLSRoute.
    pub host: Option<Arc<HostConfig>>,
    pub route: Arc<Route>,
    /// Set if the backend terminates TLS.
    pub passthrough: Option<Arc<Passthrough>>,
}

/// Why no route can receive a subrequest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolutionError {
    #[error("its route needs the same subrequest")]
    Loop,
    #[error("no route serves it")]
    NoRoute,
    /// An older route for `/` would answer instead of an authentication service that it knows
    /// nothing about.
    #[error("its route is in another namespace and younger than the one for /")]
    Displaced,
}

/// One site's routes for a URL's host.
struct SiteRoutes<'a> {
    site: SiteKey,
    listener: &'a Arc<Listener>,
    /// The most specific host pattern.
    pattern: &'a HostPattern,
    /// The routes that match, in order of precedence.
    routes: Vec<CandidateRoute<'a>>,
    passthrough: Option<&'a Arc<Passthrough>>,
}

#[derive(Clone, Copy)]
struct CandidateRoute<'a> {
    host: Option<&'a Arc<HostConfig>>,
    route: &'a Arc<Route>,
}

/// The sort key for sites that serve a URL's host. Each field is a penalty, the worst first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SiteRank {
    /// The URL names a host, and the site has only rules without one.
    has_only_catch_all: bool,
    /// The site is not a Gateway port that the URL names.
    has_other_port: bool,
    /// The site is not at the address where the client's request arrived.
    has_other_address: bool,
    redirects_plain_http: bool,
    /// Such a site serves if a load balancer terminates TLS, or if the other only redirects.
    has_other_scheme: bool,
    is_not_client_site: bool,
}

/// The search for one subrequest's receiver.
struct ReceiverSearch<'a> {
    snapshot: &'a Snapshot,
    subrequest: &'a SubrequestTarget<'a>,
    url: RequestedUrl<'a>,
    /// The port in the URL, if the configuration states it.
    port: Option<u16>,
}

impl Snapshot {
    /// Finds the route that receives a subrequest. Returns `None` if the URL leads outside this
    /// gateway.
    pub fn resolve(&self, subrequest: &SubrequestTarget<'_>) -> Option<SubrequestResolution> {
        let url = subrequest.url;
        let host = canonical_host(url.host()?).ok()?;
        let path = canonical_path(url.path()).ok()?;

        // A port counts only if the configuration states it, which requires a literal host
        // (`is_named`). If the host has variables, the port comes from the client.
        let port = if subrequest.is_named {
            url.port_u16()
        } else {
            None
        };

        // The gateway cannot be reached on that port, either through its load balancer (public) or
        // directly (local), so the URL names another server.
        if port.is_some_and(|port| !self.is_public_port(port) && !self.is_local_port(port)) {
            return None;
        }

        let url = RequestedUrl {
            https: url.scheme_str() == Some("https"),
            host: Some(&host),
            port: url.port_u16(),
            path: url.path(),
            canonical: &path,
            query: url.query(),
        };
        let search = ReceiverSearch {
            snapshot: self,
            subrequest,
            url,
            port,
        };

        // A site is a local port with its listeners. The first of equally good sites wins, so the
        // scheme's usual site goes first.
        let usual = if url.https {
            SiteKey::Https
        } else {
            SiteKey::Http
        };
        let others = self.gateways.0.keys().filter(|site| **site != usual);
        let best = [usual]
            .into_iter()
            .chain(others.copied())
            .filter_map(|site| search.routes_at(site))
            .min_by_key(|routes| search.rank(routes))?;
        search.choose(&best)
    }
}

impl<'a> ReceiverSearch<'a> {
    fn is_trusted(&self, route: &Route) -> bool {
        let namespace = &route.owner.namespace;
        let listed = &self.snapshot.settings.subrequest_namespaces;
        *namespace == self.subrequest.from.owner.namespace
            || listed
                .iter()
                .any(|listed_name| **listed_name == **namespace)
    }

    fn is_needed_by(&self, route: &Route) -> bool {
        self.subrequest.purpose.is_needed_by(route, &self.url)
    }

    /// Returns whether the URL names the request's own host. A literal URL host counts only for a
    /// route with an exact host: under a wider pattern the client chooses the host, and could
    /// choose a name that is meant for DNS.
    fn is_own_host(&self, site: SiteKey) -> bool {
        let SubrequestTarget {
            from,
            host,
            is_named,
            ..
        } = *self.subrequest;
        host == self.url.host
            && is_same_address(site, self.subrequest.site)
            && (!is_named || matches!(from.host, HostPattern::Exact(_)))
    }

    /// Returns the routes on `site` (a local port) that match the URL, or `None` if the site does
    /// not serve the URL's host.
    fn routes_at(&self, site: SiteKey) -> Option<SiteRoutes<'a>> {
        let name = self.url.host?;
        let snapshot = self.snapshot;
        let listener = snapshot.listener(site, Some(name))?;

        // Passthrough selects its backend by SNI, which a plain HTTP request does not have.
        let passthrough = listener.relay(Some(name)).filter(|_| self.url.https);
        let hosts: Vec<_> = match listener.mode {
            ListenerMode::Http => listener.serving(Some(name)).collect(),
            ListenerMode::TlsPassthrough => Vec::new(),
            // These listeners relay bytes, so they have no HTTP routes.
            ListenerMode::TlsTerminate | ListenerMode::Tcp => return None,
        };

        // A backend that terminates TLS gets all paths.
        if let Some(Passthrough { route, .. }) = passthrough.map(Arc::as_ref) {
            let routes = vec![CandidateRoute { host: None, route }];
            return Some(SiteRoutes {
                site,
                listener,
                pattern: &route.host,
                routes,
                passthrough,
            });
        }

        let pattern = &hosts.first().copied()?.pattern;
        let mut routes: Vec<_> = hosts
            .into_iter()
            .flat_map(|host| self.candidates(host))
            .collect();

        // For ordinary clients, an Ingress host hides wider ones. Another namespace must not be
        // able to capture subrequests that way. Trusted routes are those in the requesting route's
        // namespace or in `subrequest-namespaces`.
        let is_foreign = routes
            .first()
            .is_some_and(|first| !self.is_trusted(first.route));
        // On a Gateway listener, wider hosts are already among the candidates. A subrequest to the
        // request's own host stays on that host, where the client has already arrived.
        if !listener.is_gateway() && is_foreign && !self.is_own_host(site) {
            self.add_trusted_of_wider_hosts(name, pattern, &mut routes);
        }

        Some(SiteRoutes {
            site,
            listener,
            pattern,
            routes,
            passthrough,
        })
    }

    /// Adds the trusted routes of the Ingress hosts that `pattern` hides for `name`.
    fn add_trusted_of_wider_hosts(
        &self,
        name: &str,
        pattern: &HostPattern,
        routes: &mut Vec<CandidateRoute<'a>>,
    ) {
        for host in self.snapshot.ingresses.hosts.covering(Some(name)) {
            if host.pattern != *pattern && host.pattern.matches(name) {
                let candidates = self.candidates(host);
                routes.extend(candidates.filter(|candidate| self.is_trusted(candidate.route)));
            }
        }
    }

    fn candidates(
        &self,
        host: &'a Arc<HostConfig>,
    ) -> impl Iterator<Item = CandidateRoute<'a>> + use<'a> {
        let routes = host.all_routes_for(self.url.canonical, self.subrequest.head);
        routes.into_iter().map(move |route| CandidateRoute {
            host: Some(host),
            route,
        })
    }

    /// Ranks how well a site (a local port) fits the URL, in case several serve its host. The
    /// lowest rank wins.
    fn rank(&self, found: &SiteRoutes<'_>) -> SiteRank {
        let Self {
            snapshot,
            subrequest: question,
            url,
            port,
        } = self;

        // A site without Gateways is one of the two Ingress ports.
        let is_tls = snapshot
            .gateways
            .site(found.site)
            .map_or(found.site == SiteKey::Https, |site| site.is_tls);
        // The URL may name the port of a listener that `gateway-ports` maps to another local one.
        let mapped = snapshot
            .settings
            .gateway_ports
            .iter()
            .find(|mapping| Some(mapping.listener) == *port);
        let local_port = mapped.map(|mapping| mapping.local).or(*port);
        let redirects = found
            .routes
            .first()
            .is_some_and(|first| matches!(first.route.action, RouteAction::Redirect(_)));
        // `Own` is a port that is opened only for Gateways, and that the URL can select by its
        // number.
        let has_port =
            matches!(found.site, SiteKey::Own(local) if Some(local.port()) == local_port);

        // Each field is a penalty, the worst first. A catch-all counts against a site only if the
        // URL names a literal host (`is_named`), which another site may serve by name. A plain HTTP
        // site that only redirects loses to one with the other scheme, which can serve the request.
        SiteRank {
            has_only_catch_all: question.is_named && *found.pattern == HostPattern::Any,
            has_other_port: !has_port,
            has_other_address: !is_same_address(found.site, question.site),
            redirects_plain_http: redirects && !is_tls,
            has_other_scheme: is_tls != url.https,
            is_not_client_site: found.site != question.site,
        }
    }

    /// Chooses the receiver among the best site's routes. Returns `None` if the URL is left to DNS.
    fn choose(&self, found: &SiteRoutes<'_>) -> Option<SubrequestResolution> {
        // Only trusted namespaces (the requesting route's and `subrequest-namespaces`) and the
        // oldest route's namespace may receive the subrequest, so that a newer tenant cannot
        // capture it with a more specific path. There is no oldest if all routes would loop, which
        // is detected below.
        let oldest = self.oldest_namespace(&found.routes);
        let may_receive = |route: &Route| {
            self.is_trusted(route) || oldest.is_none_or(|oldest| *oldest == route.owner.namespace)
        };
        let client_route = found.routes.first().map(|first| first.route);
        let ignored = client_route.filter(|route| !may_receive(route));
        let receiver = found
            .routes
            .iter()
            .find(|candidate| may_receive(candidate.route));

        let is_own = self.is_own_host(found.site);
        let Some(&CandidateRoute { host, route }) = receiver else {
            // Without a route, a subrequest to the request's own host fails. Any other host is left
            // to DNS.
            return is_own.then_some(SubrequestResolution {
                reach: ReceiverReason::OwnHost,
                route: None,
                target: Err(ResolutionError::NoRoute),
                ignored: None,
            });
        };

        // A route that needs this same subrequest would loop, unless a `location` in the host's
        // snippet responds first.
        let is_loop = self.is_needed_by(route)
            && host.is_none_or(|host| host.location_for(self.url.canonical, Some(route)).is_none());

        // A rule without a host does not show that the name leads here, and neither does a wildcard
        // route that would loop.
        let is_vague = match route.host {
            HostPattern::Any => true,
            HostPattern::Wildcard(_) => is_loop,
            HostPattern::Exact(_) => false,
        };

        // DNS is skipped only for the request's own host, or for a trusted route that is meant for
        // the name.
        let reach = match (is_own, self.is_trusted(route)) {
            (true, true) => ReceiverReason::Trusted,
            (false, true) if !is_vague => ReceiverReason::Trusted,
            (true, false) => ReceiverReason::OwnHost,
            (false, _) => ReceiverReason::Dns,
        };

        // A route that matches only because it takes every path may be an application that answers
        // 200, so it must not replace the ignored route, which may be a login service.
        let target = if is_loop {
            Err(ResolutionError::Loop)
        } else if ignored.is_some_and(|ignored| self.may_be_an_application(route, ignored, is_own))
        {
            Err(ResolutionError::Displaced)
        } else {
            let listener = found.listener.clone();
            let passthrough = found.passthrough.cloned();
            Ok(SubrequestEntry {
                site: found.site,
                listener,
                host: host.cloned(),
                route: route.clone(),
                passthrough,
            })
        };

        Some(SubrequestResolution {
            reach,
            route: Some(route.clone()),
            target,
            ignored: ignored.cloned(),
        })
    }

    /// Returns the namespace of the oldest route that would not need the same subrequest itself.
    #[inline]
    fn oldest_namespace<'r>(&self, candidates: &[CandidateRoute<'r>]) -> Option<&'r Arc<str>> {
        candidates
            .iter()
            .map(|candidate| candidate.route)
            .filter(|route| !self.is_needed_by(route))
            .min_by(|a, b| a.age_order().cmp(&b.age_order()))
            .map(|route| &route.owner.namespace)
    }

    /// Returns whether `route`, which is chosen instead of `ignored`, matches the URL only because
    /// it matches everything. An application may answer unknown paths with 200, so it must not
    /// stand in for a login service.
    fn may_be_an_application(&self, route: &Route, ignored: &Route, is_own_host: bool) -> bool {
        let protected = self.subrequest.from.backends();
        let is_protected = route
            .backends()
            .iter()
            .any(|backend| protected.contains(backend));
        &*route.path == "/"
            && (route.host != ignored.host
                || is_own_host && (is_protected || !self.is_trusted(route)))
    }
}

impl SubrequestPurpose<'_> {
    /// Returns whether `route`, on receiving the subrequest to `url`, would send the same
    /// subrequest again.
    fn is_needed_by(self, route: &Route, url: &RequestedUrl<'_>) -> bool {
        let policy = &route.policy;
        let (own, other) = match self {
            Self::Login(own) => (own, policy.authentication.service().map(|auth| &auth.url)),
            Self::Mirror(own) => (
                own,
                policy
                    .mirror
                    .as_ref()
                    .and_then(|mirrors| Some(&mirrors.target.as_ref()?.url)),
            ),
        };

        let leads_back = |other: &LocationTemplate| {
            other
                .fill(url)
                .and_then(|next| next.parse().ok())
                .is_some_and(|next| is_same_resource(&next, url))
        };
        other.is_some_and(|other| other == own || leads_back(other))
    }
}

/// Whether two URLs have the same host and path.
pub fn is_same_resource(url: &Uri, other: &RequestedUrl<'_>) -> bool {
    let host = url.host().and_then(|host| canonical_host(host).ok());
    host.as_deref() == other.host
        && canonical_path(url.path()).is_ok_and(|path| path == other.canonical)
}
