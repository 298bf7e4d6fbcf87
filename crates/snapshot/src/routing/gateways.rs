//! Listeners. Gateway listeners are grouped into one site per address and port, and one extra
//! listener holds the hosts of all Ingresses.

use std::collections::BTreeMap;
use std::iter::once;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use portcullis_base::message::Request;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_tls::policy::TlsPolicy;
use serde::{Deserialize, Serialize};

use super::host_tree::HostTree;
use super::hosts::{HostConfig, HostOwnership, Passthrough, PassthroughHost, Route, RoutePolicy};
use crate::Snapshot;
use crate::access::auth_filter::AuthService;
use crate::backends::clusters::ClusterMap;
use crate::tls::listener_certificates::ListenerCertificates;

/// The local port of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SiteKey {
    /// The gateway's HTTP port, which Ingresses and Gateways share.
    Http,
    /// The gateway's HTTPS port, which is shared too.
    Https,
    /// A port that is opened for Gateways and has no Ingresses.
    Own(SocketAddr),
}

impl SiteKey {
    /// Returns whether Ingresses serve the names that no Gateway listener matches.
    #[inline]
    pub fn has_ingresses(self) -> bool {
        !matches!(self, Self::Own(_))
    }
}

/// The TCP ports of all Gateways.
#[derive(Clone, Default)]
pub struct Gateways(pub BTreeMap<SiteKey, Arc<ListenerSite>>);

/// The address at which clients reach a site.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum PublicAddress {
    /// The address that Ingresses use.
    #[default]
    Shared,
    /// The address of this LoadBalancer Service.
    Service(ObjectName),
    Own(IpAddr),
}

/// One listening port on one address.
#[derive(Clone, Default)]
pub struct ListenerSite {
    pub address: PublicAddress,
    /// The port that its listeners declare. A Service or `gateway-ports` can map it to another
    /// local port.
    pub port: u16,
    pub is_tls: bool,
    pub listeners: HostTree<Arc<Listener>>,
    /// Number of listeners with TLS passthrough.
    passthroughs: usize,
    /// Number of listeners that terminate TLS for TLSRoutes.
    terminating: usize,
}

/// UDP listeners by local address.
#[derive(Clone, Default)]
pub struct UdpListeners(pub BTreeMap<SocketAddr, UdpListener>);

/// A listener for UDP, with the route that gets its datagrams.
#[derive(Clone)]
pub struct UdpListener {
    /// The listener's ID, in the format of [`Listener::id`].
    pub id: Arc<str>,
    pub route: Option<Arc<Passthrough>>,
    /// Kept apart from the snapshot's backends, because a Service can use the same port number for
    /// TCP.
    pub clusters: ClusterMap,
}

impl UdpListeners {
    /// Returns the listener for a socket. If IPv6 is disabled, a socket for all addresses is bound
    /// to a different address than was requested.
    pub fn find(&self, local: SocketAddr) -> Option<&UdpListener> {
        let unspecified = || SocketAddr::from((Ipv6Addr::UNSPECIFIED, local.port()));
        self.0.get(&local).or_else(|| self.0.get(&unspecified()))
    }
}

/// The API whose rules a listener follows, where the two differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutingApi {
    /// A wildcard covers one label, and only the most specific host serves a name.
    Ingress,
    /// A request that no route of a host matches falls through to wider hosts.
    Gateway,
}

/// A listener serves the hosts for which its site has no more specific listener, even if it has no
/// route or certificate for them. The exception is the hosts in `ceded`.
#[derive(Clone)]
pub struct Listener {
    /// The unique ID, `Kind namespace/name/listener`. It is empty for the Ingress listener.
    pub id: Arc<str>,
    /// The Gateway, also for a listener of one of its ListenerSets.
    pub gateway: Option<ObjectName>,
    pub api: RoutingApi,
    /// Hosts by route hostname, which can be wider than the listener's hostname and the request's
    /// host.
    pub hosts: HostTree<Arc<HostConfig>>,
    /// The certificates that only this listener presents.
    pub certificates: ListenerCertificates,
    /// Names that `certificates` does not cover are served from the SNI map, or with the default
    /// certificate.
    pub uses_default_certificate: bool,
    /// Set if the listener has TLS options or validates client certificates.
    pub tls: Option<Arc<TlsPolicy>>,
    pub mode: ListenerMode,
    /// Backends for TLS connections that are relayed without HTTP.
    pub backends: HostTree<Arc<Passthrough>>,
    /// How many of `hosts` have TLS passthrough, and how many have their own TLS policy. Used only
    /// for Ingresses: if there are none, a handshake need not look up its host.
    pub passthrough_hosts: usize,
    pub policy_hosts: usize,
    /// Hosts that stay with a wider listener, because they belong to another namespace.
    pub ceded: Option<Box<HostTree<()>>>,
    /// The guards from the Gateway's annotations, as a route without backends. They run before the
    /// filters.
    pub guards: Option<Arc<Route>>,
    pub filters: Option<Arc<ListenerFilters>>,
}

/// The `ExternalAuth` filters that run before a request is routed.
#[derive(Debug, PartialEq)]
pub struct ListenerFilters {
    /// The namespace of the Gateway or ListenerSet.
    pub namespace: Arc<str>,
    /// The services, in order. `None` if one cannot be resolved, in which case all requests are
    /// denied.
    pub services: Option<Box<[AuthService<RoutePolicy>]>>,
}

/// What a listener does with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerMode {
    Http,
    TlsPassthrough,
    /// The decrypted bytes are relayed.
    TlsTerminate,
    Tcp,
}

/// The result of routing a request: the host, and the route that matches, if any.
#[derive(Clone, Copy)]
pub struct ListenerMatch<'a> {
    pub host: &'a Arc<HostConfig>,
    pub route: Option<&'a Arc<Route>>,
    /// A variant of the path, or another reading of a condition, could select a guarded rule.
    pub needs_readings: bool,
}

impl Gateways {
    pub fn site(&self, key: SiteKey) -> Option<&Arc<ListenerSite>> {
        self.0.get(&key)
    }

    /// Returns the Gateway listener for a canonical host on a site, even if an Ingress serves that
    /// host.
    #[inline]
    pub fn listener(&self, site: SiteKey, host: Option<&str>) -> Option<&Arc<Listener>> {
        self.site(site)?.listener(host)
    }

    /// Returns the site that a client reaches on `port` at the same address as `site`. On the
    /// shared address, that is an Ingress port unless a listener has `port`, because load balancers
    /// map other ports to the Ingress ports.
    pub fn site_beside(&self, site: SiteKey, is_tls: bool, port: u16) -> Option<SiteKey> {
        let address = self
            .site(site)
            .map_or(&PublicAddress::Shared, |site| &site.address);
        let own = self.0.iter().find(|(key, other)| {
            !key.has_ingresses() && other.port == port && other.address == *address
        });

        match (own, address) {
            (Some((key, own)), _) => (own.is_tls == is_tls).then_some(*key),
            (None, PublicAddress::Shared) if is_tls => Some(SiteKey::Https),
            (None, PublicAddress::Shared) => Some(SiteKey::Http),
            (None, _) => None,
        }
    }

    pub fn listeners(&self) -> impl Iterator<Item = &Arc<Listener>> {
        self.0.values().flat_map(|site| site.listeners.values())
    }

    /// Hosts of all listeners.
    pub fn hosts(&self) -> impl Iterator<Item = &Arc<HostConfig>> {
        self.listeners()
            .flat_map(|listener| listener.hosts.values())
    }
}

impl ListenerSite {
    /// Replaces or removes the listener for a hostname.
    pub fn set(&mut self, host: &HostPattern, listener: Option<Arc<Listener>>) {
        if let Some(old) = self.listeners.remove(host) {
            self.passthroughs -= usize::from(old.mode == ListenerMode::TlsPassthrough);
            self.terminating -= usize::from(old.mode == ListenerMode::TlsTerminate);
        }
        if let Some(listener) = listener {
            self.passthroughs += usize::from(listener.mode == ListenerMode::TlsPassthrough);
            self.terminating += usize::from(listener.mode == ListenerMode::TlsTerminate);
            self.listeners.insert(host.clone(), listener);
        }
    }

    /// Returns the backend for all connections: `None` without a TCP listener, and `Some(None)` if
    /// the listener has no route.
    pub fn tcp_backend(&self) -> Option<Option<PassthroughHost>> {
        let listener = self
            .listener(None)
            .filter(|listener| listener.mode == ListenerMode::Tcp)?;
        let passthrough = listener.backends.covering(None).next().cloned();
        Some(passthrough.map(|passthrough| PassthroughHost {
            name: None,
            passthrough,
        }))
    }

    pub fn has_passthrough(&self) -> bool {
        self.passthroughs > 0
    }

    pub(crate) fn has_tls_listener(&self) -> bool {
        self.passthroughs + self.terminating > 0
    }

    /// Returns the listener for a canonical host or server name.
    pub fn listener(&self, host: Option<&str>) -> Option<&Arc<Listener>> {
        let cedes = |ceded: &HostTree<()>| ceded.covering(host).next().is_some();
        self.listeners
            .covering(host)
            .find(|listener| !listener.ceded.as_deref().is_some_and(cedes))
    }
}

impl Listener {
    /// Creates the Ingress listener, without hosts.
    pub(crate) fn for_ingresses() -> Self {
        Self {
            id: "".into(),
            gateway: None,
            api: RoutingApi::Ingress,
            hosts: HostTree::default(),
            certificates: ListenerCertificates::default(),
            uses_default_certificate: true,
            tls: None,
            mode: ListenerMode::Http,
            backends: HostTree::default(),
            passthrough_hosts: 0,
            policy_hosts: 0,
            ceded: None,
            guards: None,
            filters: None,
        }
    }

    #[inline]
    pub fn is_gateway(&self) -> bool {
        self.api == RoutingApi::Gateway
    }

    /// Inserts, replaces or removes the host for `pattern`.
    pub fn set_host(&mut self, pattern: &HostPattern, host: Option<Arc<HostConfig>>) {
        if let Some(old) = self.hosts.get(pattern) {
            self.passthrough_hosts -= usize::from(old.passthrough.is_some());
            self.policy_hosts -= usize::from(old.has_tls_policy());
        }
        match host {
            Some(host) => {
                self.passthrough_hosts += usize::from(host.passthrough.is_some());
                self.policy_hosts += usize::from(host.has_tls_policy());
                self.hosts.insert(pattern.clone(), host);
            }
            None => _ = self.hosts.remove(pattern),
        }
    }

    /// Returns the namespace of its Gateway or ListenerSet.
    pub(crate) fn namespace(&self) -> &str {
        self.id.split([' ', '/']).nth(1).unwrap_or_default()
    }

    pub fn validates_clients(&self) -> bool {
        self.tls
            .as_ref()
            .is_some_and(|tls| tls.authorities().is_some())
    }

    /// Returns the hosts whose routes may serve `name`, most specific first.
    pub fn serving(&self, name: Option<&str>) -> impl Iterator<Item = &Arc<HostConfig>> {
        let (only, covering) = match self.api {
            RoutingApi::Ingress => (self.hosts.find(name.unwrap_or_default()), None),
            RoutingApi::Gateway => (None, Some(self.hosts.covering(name))),
        };

        // The most specific host decides. If it is exclusive, no request falls through to a newer
        // host in another namespace.
        let mut owner = None::<&HostOwnership>;
        let covering = covering.into_iter().flatten().filter(move |&host| {
            let Some(ownership) = &host.ownership else {
                return true;
            };
            let owner = *owner.get_or_insert(ownership);
            !(owner.is_exclusive && owner.precedes(ownership))
        });
        only.into_iter().chain(covering)
    }

    /// Returns the host whose TLS options apply to a handshake. That is the most specific host,
    /// unless its options would change the handshake for requests that fall through to an older
    /// host in another namespace. A host without options inherits them from a wider host in its own
    /// namespace.
    pub fn for_handshake(&self, sni: Option<&str>) -> Option<&Arc<HostConfig>> {
        // No Ingress host has its own TLS policy, so the lookup can be skipped.
        if !self.is_gateway() && self.policy_hosts == 0 {
            return None;
        }

        let mut hosts = self.serving(sni);
        let mut chosen = hosts.next()?;
        let mut narrower = chosen;

        for wider in hosts {
            // A host that matches all paths lets no request fall through, so wider hosts cannot be
            // affected.
            if narrower
                .ownership
                .as_ref()
                .is_some_and(|ownership| ownership.has_all_paths)
            {
                break;
            }

            // `precedes` means older and in another namespace. Only hosts on Gateway listeners have
            // an `ownership`, because only there do requests fall through.
            let is_older = match (&wider.ownership, &chosen.ownership) {
                (Some(wider), Some(chosen)) => wider.precedes(chosen),
                _ => false,
            };
            // `tls` is a host's own policy for versions and cipher suites, and client rules request
            // a client certificate. `chosen`'s client rules do not count, because merely requesting
            // a certificate rejects no client.
            let changes_handshake =
                chosen.tls.is_some() || wider.tls.is_some() || wider.has_client_rules();
            // Without inheritance, a client could negotiate a cipher suite for which the wider
            // host's routes return 421. A host with client rules must keep its own handshake, which
            // requests their certificates, unless the listener requests certificates for all hosts.
            // Options never pass between namespaces.
            let inherits = wider.tls.is_some()
                && chosen.tls.is_none()
                && (!chosen.has_client_rules() || self.validates_clients())
                && wider.has_same_owner(chosen);
            // A newer namespace must not change the handshake for an older one's routes.
            if is_older && changes_handshake || inherits {
                chosen = wider;
            }
            narrower = wider;
        }
        Some(chosen)
    }

    /// Returns the host and route for a request. `path` must be canonical.
    #[inline]
    pub fn find<B>(
        &self,
        host: Option<&str>,
        path: &str,
        request: &Request<B>,
    ) -> Option<ListenerMatch<'_>> {
        if self.is_gateway() {
            return self.find_with_conditions(host, path, request);
        }

        let host = self.hosts.find(host.unwrap_or_default())?;
        Some(ListenerMatch {
            host,
            route: host.routes.find(path),
            needs_readings: host.guard_index.needs_readings,
        })
    }

    /// Routes a request by the Gateway API's rules: if no route of the most specific hostname
    /// matches, wider hostnames are tried.
    #[inline(never)]
    fn find_with_conditions<B>(
        &self,
        host: Option<&str>,
        path: &str,
        request: &Request<B>,
    ) -> Option<ListenerMatch<'_>> {
        // A GRPCRoute can yield: it lets a request that is not gRPC try the later routes first. If
        // nothing else matches, the result is the first GRPCRoute that yielded, or else the most
        // specific host without a route. `needs_readings` tells the caller to also check the access
        // rules for the other ways in which a backend could read the request.
        let mut fallback = None::<ListenerMatch<'_>>;
        let mut needs_readings = false;

        let mut hosts = self.serving(host);
        while let Some(host) = hosts.next() {
            let mut yielded = None;
            needs_readings |= host.guard_index.needs_readings;
            let found = host.routes.find_map(path, |route| {
                Route::for_request(route, request, &mut yielded)
            });

            // Remember the first host, and replace it only with the first GRPCRoute that yields.
            if fallback.is_none_or(|fallback| fallback.route.is_none() && yielded.is_some()) {
                fallback = Some(ListenerMatch {
                    host,
                    route: yielded,
                    needs_readings,
                });
            }

            if let Some(route) = found {
                // A GRPCRoute yields only to HTTPRoutes, so a later GRPCRoute does not take the
                // request from one that has yielded.
                if route.kind == Kind::GrpcRoute
                    && fallback.is_some_and(|earlier| earlier.route.is_some())
                {
                    return fallback;
                }

                // A backend could read the method, fields or query differently. The route's
                // conditions may then fail, and a route with access restrictions may match instead,
                // so the caller must check those readings.
                if route.conditions().is_some() {
                    needs_readings |= host.guard_index.has_guards
                        || hosts.any(|wider| wider.guard_index.has_guards);
                }
                return Some(ListenerMatch {
                    host,
                    route: Some(route),
                    needs_readings,
                });
            }
        }
        fallback
    }

    /// Returns the most specific route hostname that covers `name`.
    #[inline]
    pub(super) fn pattern(&self, name: Option<&str>) -> Option<&HostPattern> {
        match self.mode {
            ListenerMode::Http => Some(&self.serving(name).next()?.pattern),
            _ => Some(&self.relay(name)?.route.host),
        }
    }

    /// Returns the backend to which connections for `sni` are relayed as bytes.
    #[inline]
    pub fn relay(&self, sni: Option<&str>) -> Option<&Arc<Passthrough>> {
        match self.api {
            RoutingApi::Ingress if self.passthrough_hosts == 0 => None,
            RoutingApi::Ingress => self.hosts.find_named(sni?)?.passthrough.as_ref(),
            RoutingApi::Gateway => self.backends.covering(sni).next(),
        }
    }

    /// Whether a backend terminates TLS for `sni`.
    pub fn passes_through(&self, sni: &str) -> bool {
        match self.api {
            RoutingApi::Ingress => self.relay(Some(sni)).is_some(),
            RoutingApi::Gateway => self.mode == ListenerMode::TlsPassthrough,
        }
    }

    /// Like [`Self::relay`], but also returns the server name.
    pub fn backend(&self, sni: Option<&str>) -> Option<PassthroughHost> {
        Some(PassthroughHost {
            passthrough: self.relay(sni)?.clone(),
            name: Some(HostName::new(sni?).ok()?),
        })
    }
}

impl Snapshot {
    /// Returns the two ports of Ingresses, and then the other TCP ports of Gateways.
    pub fn sites(&self) -> impl Iterator<Item = SiteKey> {
        let own = self.gateways.0.keys().filter(|site| !site.has_ingresses());
        [SiteKey::Http, SiteKey::Https]
            .into_iter()
            .chain(own.copied())
    }

    /// Whether the connections to `site` start with a TLS handshake.
    pub fn is_tls(&self, site: SiteKey) -> bool {
        site == SiteKey::Https || self.gateways.site(site).is_some_and(|site| site.is_tls)
    }

    /// Returns the listener that serves `host` on a site. The Ingress listener comes last, and only
    /// on the ports that Ingresses share with Gateways.
    #[inline]
    pub fn listener(&self, site: SiteKey, host: Option<&str>) -> Option<&Arc<Listener>> {
        let ingresses = site.has_ingresses().then_some(&self.ingresses);
        if self.gateways.0.is_empty() {
            return ingresses;
        }
        self.gateway_listener(site, host).or(ingresses)
    }

    /// Like [`Self::listener`], but returns `None` for the Ingress listener. Ingresses keep the
    /// names for which they have a more specific host.
    pub fn gateway_listener(&self, site: SiteKey, host: Option<&str>) -> Option<&Arc<Listener>> {
        let listener = self.gateways.listener(site, host)?;
        if !site.has_ingresses() {
            return Some(listener);
        }

        let ingresses = &self.ingresses.hosts;
        let ingress = host.and_then(|host| ingresses.find_named(host));
        let wins = match (listener.pattern(host), ingress) {
            // A listener without a route for the name leaves it to Ingress rules without a host.
            (own, None) => own.is_some() || ingresses.get(&HostPattern::Any).is_none(),
            (Some(own), Some(ingress)) => specificity(own) >= specificity(&ingress.pattern),
            (None, Some(_)) => false,
        };
        wins.then_some(listener)
    }

    /// Returns the listeners that terminate or relay TLS for `name`, starting with the one on the
    /// HTTPS port.
    pub fn tls_listeners(&self, name: &str) -> impl Iterator<Item = &Arc<Listener>> {
        let own =
            (self.gateways.0.iter()).filter(|(key, site)| site.is_tls && !key.has_ingresses());
        let sites = once(SiteKey::Https).chain(own.map(|(key, _)| *key));
        sites.filter_map(move |site| self.listener(site, Some(name)))
    }

    /// The hosts of all listeners.
    pub fn hosts(&self) -> impl Iterator<Item = &Arc<HostConfig>> {
        self.ingresses.hosts.values().chain(self.gateways.hosts())
    }
}

/// Returns a key that ranks exact names highest, and then longer wildcards.
pub(super) fn specificity(pattern: &HostPattern) -> (bool, usize) {
    match pattern {
        HostPattern::Exact(name) => (true, name.as_str().len()),
        HostPattern::Wildcard(parent) => (false, parent.as_str().len()),
        HostPattern::Any => (false, 0),
    }
}
