//! Who receives a request that the gateway sends for a route: to `auth-url` or `mirror-target`.
//!
//! | the URL names | the receiver |
//! |---|---|
//! | a Service | its endpoints |
//! | the host of the request, or one whose route is in the same or a trusted namespace | that route |
//! | any other name | what DNS says; the route if that is an address of this gateway |
//!
//! Any namespace can add a route for any host, so a foreign route alone is no reason to send it the credentials of a
//! visitor, or to let it decide.

pub mod server;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::Uri;

use super::Snapshot;
use super::conditions::Head;
use super::gateways::{Listener, ListenerMode, SiteKey};
use super::hosts::{Host, Passthrough, Route, RouteAction};
use super::paths::canonical_path;
use super::redirects::{Location, RequestedUrl};
use crate::names::{HostPattern, canonical_host};

/// With the URL as it is configured.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    Login(&'a Location),
    Mirror(&'a Location),
}

pub struct Question<'a> {
    /// The route that needs the subrequest.
    pub from: &'a Route,
    /// Where the visitor arrived.
    pub site: SiteKey,
    /// The canonical host that the visitor requested.
    pub host: Option<&'a str>,
    pub purpose: Purpose<'a>,
    pub url: &'a Uri,
    /// The host of the URL has no variables.
    pub is_named: bool,
    pub head: Head<'a>,
}

pub struct Resolution {
    pub reach: Reach,
    /// The route that the subrequest leads to, even if it cannot receive it.
    pub route: Option<Arc<Route>>,
    pub target: Result<Target, Fault>,
    /// The route that a visitor would reach, if that is not the target.
    pub ignored: Option<Arc<Route>>,
}

/// Why a route receives a subrequest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// It is in the same namespace, or in one of `subrequest-namespaces`.
    Trusted,
    /// It is on the host that the visitor requested.
    OwnHost,
    /// Only if DNS leads to this gateway.
    Dns,
}

#[derive(Clone)]
pub struct Target {
    pub site: SiteKey,
    pub listener: Option<Arc<Listener>>,
    /// `None` for a TLSRoute.
    pub host: Option<Arc<Host>>,
    pub route: Arc<Route>,
    /// Set if the backend terminates TLS.
    pub passthrough: Option<Arc<Passthrough>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("its route needs the same subrequest")]
    Loop,
    #[error("no route serves it")]
    NoRoute,
    /// The route for `/` is older, but would answer in place of an authentication service that it knows nothing of.
    #[error("its route is in another namespace and younger than the one for /")]
    Displaced,
}

/// The routes of one site for the host of a URL.
struct Offer<'a> {
    site: SiteKey,
    listener: Option<&'a Arc<Listener>>,
    /// The most specific host pattern.
    pattern: &'a HostPattern,
    /// Those that match, in order of precedence.
    routes: Vec<(Option<&'a Arc<Host>>, &'a Arc<Route>)>,
    passthrough: Option<&'a Arc<Passthrough>>,
}

impl Snapshot {
    /// `None` if the URL is no matter of this gateway.
    pub fn resolve(&self, question: &Question<'_>) -> Option<Resolution> {
        let Question { from, url, .. } = *question;
        let (host, path) = (canonical_host(url.host()?).ok()?, canonical_path(url.path()).ok()?);
        let is_https = url.scheme_str() == Some("https");
        let port = url.port_u16().filter(|_| question.is_named);
        if port.is_some_and(|port| !self.is_public_port(port) && !self.is_local_port(port)) {
            return None;
        }
        let usual = if is_https { SiteKey::Https } else { SiteKey::Http };
        let others = self.gateways.0.keys().copied().filter(|site| *site != usual);
        let offers = [usual].into_iter().chain(others);
        let offers = offers.filter_map(|site| self.offer(site, &host, &path, is_https, question.head));
        let offer = offers.min_by_key(|offer| self.rank(offer, question, port, is_https))?;

        let is_trusted = |route: &Route| {
            let namespace = &route.ingress.namespace;
            *namespace == from.ingress.namespace
                || self.settings.subrequest_namespaces.iter().any(|it| **it == **namespace)
        };
        let requested = RequestedUrl {
            https: is_https,
            host: Some(&host),
            port: url.port_u16(),
            path: url.path(),
            canonical: &path,
            query: url.query(),
        };
        let needs_it = |route: &Route| question.purpose.is_needed_by(route, &requested);
        let routes = offer.routes.iter().map(|(_, route)| *route);
        let oldest =
            routes.clone().filter(|route| !needs_it(route)).min_by(|a, b| a.age_order().cmp(&b.age_order()));
        let may_receive = |route: &Route| {
            is_trusted(route)
                || oldest.is_none_or(|oldest| oldest.ingress.namespace == route.ingress.namespace)
        };
        let chosen = offer.routes.iter().find(|(_, route)| may_receive(route));
        let ignored = routes.clone().next().filter(|first| !may_receive(first)).cloned();

        // A client chooses the host of a wider pattern, and could choose that of a name which is meant for DNS.
        let is_own = question.host == Some(&*host)
            && is_same_address(offer.site, question.site)
            && (!question.is_named || matches!(from.host, HostPattern::Exact(_)));
        let reach = match chosen {
            // Rules without a host say nothing about where a name leads, and neither does a wildcard that needs it.
            Some((_, route)) if !is_own && route.host == HostPattern::Any => Reach::Dns,
            Some((_, route))
                if !is_own && needs_it(route) && matches!(route.host, HostPattern::Wildcard(_)) =>
            {
                Reach::Dns
            }
            Some((_, route)) if is_trusted(route) => Reach::Trusted,
            _ if is_own => Reach::OwnHost,
            Some(_) => Reach::Dns,
            None => return None,
        };
        let stands_in = |route: &Route| {
            let shares_backend = || route.backends().iter().any(|backend| from.backends().contains(backend));
            is_own && &*route.path == "/" && (!is_trusted(route) || shares_backend())
        };
        let target = match chosen {
            None => Err(Fault::NoRoute),
            // A `location` of the host's snippet responds before the route needs anything.
            Some((host, route))
                if needs_it(route) && host.is_none_or(|it| it.location_for(&path, Some(route)).is_none()) =>
            {
                Err(Fault::Loop)
            }
            Some((_, route)) if ignored.is_some() && stands_in(route) => Err(Fault::Displaced),
            Some((host, route)) => Ok(Target {
                site: offer.site,
                listener: offer.listener.cloned(),
                host: host.cloned(),
                route: Arc::clone(route),
                passthrough: offer.passthrough.cloned(),
            }),
        };
        Some(Resolution { reach, route: chosen.map(|(_, route)| Arc::clone(route)), target, ignored })
    }

    fn offer<'a>(
        &'a self,
        site: SiteKey,
        host: &str,
        path: &str,
        is_https: bool,
        head: Head<'_>,
    ) -> Option<Offer<'a>> {
        let listener = self.listener(site, Some(host));
        let (hosts, passthrough): (Vec<_>, _) = match listener {
            Some(listener) if listener.mode == ListenerMode::Http => {
                (listener.serving(Some(host)).collect(), None)
            }
            Some(listener) if listener.mode == ListenerMode::TlsPassthrough && is_https => {
                (Vec::new(), listener.backends.covering(Some(host)).next())
            }
            None if !matches!(site, SiteKey::Own(_)) => {
                let host = self.hosts.find(host)?;
                (vec![host], host.passthrough.as_ref().filter(|_| is_https))
            }
            _ => return None,
        };
        if let Some(Passthrough { route, .. }) = passthrough.map(Arc::as_ref) {
            return Some(Offer {
                site,
                listener,
                pattern: &route.host,
                routes: vec![(None, route)],
                passthrough,
            });
        }
        let routes_of =
            |host: &'a Arc<Host>| host.all_routes_for(path, head).into_iter().map(move |it| (Some(host), it));
        let pattern = &hosts.first().copied()?.pattern;
        Some(Offer {
            site,
            listener,
            pattern,
            routes: hosts.into_iter().flat_map(routes_of).collect(),
            passthrough,
        })
    }

    /// Sort key for the sites that have the host. One with the other scheme serves if a load balancer terminates TLS, or
    /// if the first only redirects to HTTPS.
    fn rank(
        &self,
        offer: &Offer<'_>,
        question: &Question<'_>,
        port: Option<u16>,
        is_https: bool,
    ) -> impl Ord + use<> {
        let is_tls = self.gateways.site(offer.site).map_or(offer.site == SiteKey::Https, |site| site.is_tls);
        let has_port = |local: u16| {
            let mapped = self.settings.gateway_ports.iter().find(|it| Some(it.listener) == port);
            mapped.map(|it| it.local).or(port) == Some(local)
        };
        let redirects =
            offer.routes.first().is_some_and(|(_, route)| matches!(route.action, RouteAction::Redirect(_)));
        [
            question.is_named && *offer.pattern == HostPattern::Any,
            !matches!(offer.site, SiteKey::Own(local) if has_port(local.port())),
            !is_same_address(offer.site, question.site),
            redirects && !is_tls,
            is_tls != is_https,
            offer.site != question.site,
        ]
    }

    /// Whether a connection to `address` would arrive at this gateway or at one of its replicas.
    pub fn is_served_at(&self, address: SocketAddr) -> bool {
        let (ip, port) = (address.ip().to_canonical(), address.port());
        let covers = |bound: IpAddr| bound == ip || (bound.is_unspecified() && ip.is_loopback());
        let is_shared_port = [self.settings.http_port, self.settings.https_port].contains(&port);
        (self.published.contains(&ip) && self.is_public_port(port))
            || (is_shared_port && self.settings.bind_address.iter().copied().any(covers))
            || self.own_sites().any(|local| local.port() == port && covers(local.ip()))
    }

    /// Whether clients connect to this port of a load balancer.
    fn is_public_port(&self, port: u16) -> bool {
        matches!(port, 80 | 443) || self.settings.gateway_ports.iter().any(|it| it.listener == port)
    }

    fn is_local_port(&self, port: u16) -> bool {
        [self.settings.http_port, self.settings.https_port].contains(&port)
            || self.own_sites().any(|it| it.port() == port)
    }

    fn own_sites(&self) -> impl Iterator<Item = SocketAddr> {
        self.gateways
            .0
            .keys()
            .filter_map(|site| if let SiteKey::Own(local) = site { Some(*local) } else { None })
    }
}

fn is_same_address(a: SiteKey, b: SiteKey) -> bool {
    let address = |site| if let SiteKey::Own(local) = site { Some(local.ip()) } else { None };
    address(a) == address(b)
}

impl Purpose<'_> {
    /// Whether `route` would send the same subrequest for the subrequest to `url`.
    fn is_needed_by(self, route: &Route, url: &RequestedUrl<'_>) -> bool {
        let policy = &route.policy;
        let (own, other) = match self {
            Self::Login(own) => (own, policy.external_auth.as_ref().map(|auth| &auth.url)),
            Self::Mirror(own) => (own, policy.mirror.as_ref().and_then(|it| Some(&it.target.as_ref()?.url))),
        };
        let leads_back = |other: &Location| {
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
    url.host().and_then(|host| canonical_host(host).ok()).as_deref() == other.host
        && canonical_path(url.path()).is_ok_and(|path| path == other.canonical)
}
