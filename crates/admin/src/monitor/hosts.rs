//! A common form for Ingress and Gateway API hosts: a name with a flat list of routes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::Hash;
use std::iter::{once, successors};
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Short};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_certs::map::ServedCertificate;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{ClusterKey, ClusterMap};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::conditions::Conditions;
use portcullis_snapshot::routing::gateways::{Listener, ListenerMode, SiteKey};
use portcullis_snapshot::routing::hosts::{
    HostConfig, Passthrough, Route, RouteAction, RoutePolicy,
};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::tls::client_auth::ClientAuth;
use portcullis_telemetry::route_stats::RouteCounters;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::configuration::Configuration;

/// The hosts to collect or check.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HostSelection {
    Hosts(BTreeSet<HostPattern>),
    All,
}

impl HostSelection {
    fn contains(&self, host: &HostPattern) -> bool {
        match self {
            Self::Hosts(hosts) => hosts.contains(host),
            Self::All => true,
        }
    }

    pub fn union(self, other: Self) -> Self {
        match (self, other) {
            (Self::Hosts(mut hosts), Self::Hosts(more)) => {
                hosts.extend(more);
                Self::Hosts(hosts)
            }
            _ => Self::All,
        }
    }
}

/// A host with everything that serves it, merged from Ingresses and all listeners.
#[derive(Clone)]
pub struct ServedHost {
    pub pattern: HostPattern,
    /// The Ingress rules, unless a Gateway serves the host instead.
    pub ingress: Option<Arc<HostConfig>>,
    /// Listeners of Gateways that serve the host over plain HTTP.
    pub plain_listeners: SmallVec<Arc<Listener>, 1>,
    /// Listeners of Gateways that serve the host over TLS.
    pub tls_listeners: SmallVec<Arc<Listener>, 1>,
    /// A route that gets no requests. Among several, one whose requests get no route at all takes
    /// precedence.
    pub unreached: Option<Box<UnreachedRoute>>,
    /// The client certificate rule. If listeners differ, one that rejects all clients takes
    /// precedence.
    pub client_auth: Option<Arc<ClientAuth>>,
    /// Set if TLS connections are relayed as bytes. If listeners differ, one that fails closed
    /// takes precedence.
    pub passthrough: Option<Arc<Passthrough>>,
    /// The host has a `server-snippet` that does more than set header fields.
    pub has_snippet: bool,
    pub routes: Vec<ServedRoute>,
    /// The mistake that has removed one of the host's objects, and maybe all of its routes.
    pub removed_by: Option<Box<Diagnostic>>,
}

/// A route that gets no requests on a port, because a more specific listener has its host.
#[derive(Clone)]
pub struct UnreachedRoute {
    pub route: Arc<Route>,
    pub listener: Arc<Listener>,
    /// A route for a wider host gets the requests.
    pub is_replaced: bool,
}

/// A rule with one of its backends.
#[derive(Clone)]
pub struct ServedRoute {
    pub route: Arc<Route>,
    /// The rule, which holds the conditions. It differs from `route` for a canary or a weighted
    /// backend.
    pub rule: Arc<Route>,
    pub path_match: PathMatch,
    pub share: BackendShare,
    /// `None` for the only backend of a rule.
    pub weight: Option<Weight>,
    /// Some listener serves the route without a rule for client certificates, as an HTTP listener
    /// does beside `tls.frontend`.
    pub has_open_listener: bool,
    /// The counterparts of `rule` and `route` on other listeners.
    copies: SmallVec<[Arc<Route>; 2], 1>,
}

/// Which requests of its rule a route gets.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum BackendShare {
    Main,
    Canary,
    /// One of several weighted backends, with its position among them.
    Weighted(usize),
}

/// Returns the certificate's Secret, or `None` for the generated default certificate.
pub(super) fn secret_of(certificate: &ServedCertificate) -> Option<ObjectRef> {
    Some(ObjectRef::new(Kind::Secret, certificate.secret.as_ref()?))
}

/// A backend gets `weight` of `total_weight` requests.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weight {
    pub weight: u64,
    pub total_weight: u64,
}

impl fmt::Display for Weight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.weight as f64 * 1000.0 / self.total_weight.max(1) as f64).round() / 10.0 {
            percent if percent < 0.1 && self.weight > 0 => f.write_str("<0.1%"),
            percent => write!(f, "{percent}%"),
        }
    }
}

/// Returns all hosts, sorted by pattern. Omits the hosts of a large refused Ingress, because its
/// diagnostic covers them.
pub fn served_hosts(snapshot: &Snapshot) -> Vec<ServedHost> {
    served_hosts_among(snapshot, &HostSelection::All)
}

/// Returns the `wanted` hosts, sorted, each with its routes from Ingresses and from all listeners.
pub(super) fn served_hosts_among(snapshot: &Snapshot, wanted: &HostSelection) -> Vec<ServedHost> {
    let ingresses = &snapshot.ingresses.hosts;
    let mut ingress_hosts: Vec<_> = match wanted {
        HostSelection::All => ingresses.values().collect(),
        HostSelection::Hosts(hosts) => hosts
            .iter()
            .filter_map(|host| ingresses.get(host))
            .collect(),
    };

    // A refused Ingress, which fails closed as a whole, is covered by its diagnostic. A host that
    // Gateway API routes have taken over gets no requests through its Ingress.
    ingress_hosts.retain(|host| !host.is_refused() && !is_replaced(snapshot, &host.pattern));
    ingress_hosts.sort_unstable_by_key(|host| &host.pattern);

    let from_ingress = |host: &Arc<HostConfig>| {
        let mut served = ServedHost {
            ingress: Some(host.clone()),
            ..ServedHost::new(&host.pattern)
        };
        served.add_host(host);
        served
    };
    let mut all = HostList {
        of_ingresses: ingress_hosts.len(),
        hosts: ingress_hosts.into_iter().map(from_ingress).collect(),
        added: HashMap::default(),
    };
    for (key, site) in &snapshot.gateways.0 {
        let HostSelection::Hosts(hosts) = wanted else {
            for listener in site.listeners.values() {
                all.add_hosts(snapshot, *key, listener, listener.hosts.values());
                all.add_relayed(snapshot, *key, listener, listener.backends.values());
            }
            continue;
        };

        // Both a listener's hostname and a route's can be wider than the host that they share.
        for pattern in hosts {
            let name = pattern.to_string();
            for listener in site.listeners.covering(Some(&name)) {
                let routed = listener.hosts.covering(Some(&name));
                let routed = routed.filter(|host| host.pattern == *pattern);
                all.add_hosts(snapshot, *key, listener, routed);

                let relayed = listener.backends.covering(Some(&name));
                let relayed = relayed.filter(|backend| backend.route.host == *pattern);
                all.add_relayed(snapshot, *key, listener, relayed);
            }
        }
    }

    all.hosts.sort_unstable_by(|a, b| a.pattern.cmp(&b.pattern));
    all.hosts
}

/// Returns the `wanted` hosts that should work, sorted: the served ones, and those that a mistake
/// has removed.
pub(super) fn intended_hosts(
    configuration: &Configuration,
    wanted: &HostSelection,
) -> Vec<ServedHost> {
    let mut hosts = served_hosts_among(&configuration.snapshot, wanted);

    let mut removed = Vec::new();
    for (pattern, found) in configuration.hosts_of_unserved_objects() {
        if !wanted.contains(pattern) {
            continue;
        }
        let served = hosts.binary_search_by(|host| host.pattern.cmp(pattern));
        match served.ok().and_then(|at| hosts.get_mut(at)) {
            None => removed.push(ServedHost {
                removed_by: Some(Box::new(found.clone())),
                ..ServedHost::new(pattern)
            }),
            // After other mistakes, the route may still be attached to a second parent.
            Some(host)
                if matches!(
                    found.reason,
                    Reason::IngressClassNotFound | Reason::ParentNotServed
                ) =>
            {
                host.removed_by = Some(Box::new(found.clone()));
            }
            Some(_) => {}
        }
    }

    hosts.extend(removed);
    hosts.sort_unstable_by(|a, b| a.pattern.cmp(&b.pattern));
    hosts
}

/// Names a backend as its author wrote it: a Service with its port, or the targets of a site.
pub fn describe_backend(key: &ClusterKey, clusters: &ClusterMap) -> String {
    const NAMED_TARGETS: usize = 4;

    let Some(cluster) = clusters.get(key).filter(|_| key.service.site().is_some()) else {
        return key.to_string();
    };
    let named = cluster.endpoints.iter().take(NAMED_TARGETS);
    let named = Vec::from_iter(named.map(ToString::to_string)).join(", ");
    match cluster.endpoints.len().saturating_sub(NAMED_TARGETS) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Returns the `hosts` that no Ingress or listener has any more.
pub(super) fn deleted_hosts<'a>(
    snapshot: &Snapshot,
    hosts: impl Iterator<Item = &'a HostPattern>,
) -> BTreeSet<HostPattern> {
    let without_ingress = hosts.filter(|host| snapshot.ingresses.hosts.get(host).is_none());
    let mut deleted: BTreeSet<_> = without_ingress.cloned().collect();
    for served in served_hosts_among(snapshot, &HostSelection::Hosts(deleted.clone())) {
        deleted.remove(&served.pattern);
    }
    deleted
}

/// The sorted hosts of Ingresses, followed by those that Gateways add.
struct HostList {
    hosts: Vec<ServedHost>,
    of_ingresses: usize,
    /// The positions of the added hosts.
    added: HashMap<HostPattern, usize>,
}

impl HostList {
    /// Adds `listener` and its routes to some of its `hosts`.
    fn add_hosts<'a>(
        &mut self,
        snapshot: &Snapshot,
        site: SiteKey,
        listener: &Arc<Listener>,
        hosts: impl Iterator<Item = &'a Arc<HostConfig>>,
    ) {
        let is_tls = snapshot.gateways.site(site).is_some_and(|site| site.is_tls);
        for host in hosts {
            let name = host.pattern.to_string();

            // Routes with a more specific hostname take all of this host's requests.
            if is_shadowed(listener, host, &name) {
                continue;
            }

            // The most specific listener gets the connection, so these routes are never reached.
            if let Some(other) = narrower_listener(snapshot, site, listener, &name) {
                self.add_unreached(snapshot, site, other, host_rules(host));
                continue;
            }

            let served = self.entry(&host.pattern);

            // Certificates are only checked on the TLS listeners.
            if is_tls {
                served.tls_listeners.push(listener.clone());
            } else {
                served.plain_listeners.push(listener.clone());
            }
            served.add_host(host);
        }
    }

    /// Adds `listener` to the hosts of some of its `backends`.
    fn add_relayed<'a>(
        &mut self,
        snapshot: &Snapshot,
        site: SiteKey,
        listener: &Arc<Listener>,
        backends: impl Iterator<Item = &'a Arc<Passthrough>>,
    ) {
        // Among the listeners that relay connections, only TLS listeners know a host name.
        if !matches!(
            listener.mode,
            ListenerMode::TlsPassthrough | ListenerMode::TlsTerminate
        ) {
            return;
        }
        for backend in backends {
            let pattern = &backend.route.host;

            // A relayed connection has no paths, so its route is listed as one prefix rule for the
            // whole host.
            let rules = once((PathMatch::Prefix, &backend.route));
            if let Some(other) = narrower_listener(snapshot, site, listener, &pattern.to_string()) {
                self.add_unreached(snapshot, site, other, rules);
                continue;
            }

            let served = self.entry(pattern);
            served.tls_listeners.push(listener.clone());
            served.add_passthrough(Some(backend));
            served.add(rules, None);
        }
    }

    /// Records that `listener` gets the requests for the host of `rules`, unless it serves that
    /// host too.
    fn add_unreached<'a>(
        &mut self,
        snapshot: &Snapshot,
        site: SiteKey,
        listener: &Arc<Listener>,
        mut rules: impl Iterator<Item = (PathMatch, &'a Arc<Route>)>,
    ) {
        let Some((_, route)) = rules.next() else {
            return;
        };
        let serving = snapshot.host_pattern(site, Some(&route.host.to_string()));
        if serving == Some(&route.host) {
            return;
        }

        let served = self.entry(&route.host);

        // A case in which no route gets the requests is worse, so it replaces an earlier one.
        if served.unreached.is_none() || serving.is_none() {
            served.unreached = Some(Box::new(UnreachedRoute {
                route: route.clone(),
                listener: listener.clone(),
                is_replaced: serving.is_some(),
            }));
        }
    }

    fn entry(&mut self, pattern: &HostPattern) -> &mut ServedHost {
        let sorted = &self.hosts[..self.of_ingresses];
        let known = sorted.binary_search_by(|host| host.pattern.cmp(pattern));
        let position = known.unwrap_or_else(|_| {
            *self.added.entry(pattern.clone()).or_insert_with(|| {
                self.hosts.push(ServedHost::new(pattern));
                self.hosts.len() - 1
            })
        });
        &mut self.hosts[position]
    }
}

/// Returns the more specific listener that answers `name` instead of `listener`.
fn narrower_listener<'a>(
    snapshot: &'a Snapshot,
    site: SiteKey,
    listener: &Arc<Listener>,
    name: &str,
) -> Option<&'a Arc<Listener>> {
    let answering = snapshot.gateways.listener(site, Some(name));
    answering.filter(|answering| !Arc::ptr_eq(answering, listener))
}

/// Whether routes with a more specific hostname leave no request for the routes of `host`.
fn is_shadowed(listener: &Listener, host: &Arc<HostConfig>, name: &str) -> bool {
    let hosts = listener.hosts.covering(Some(name));
    let narrower = hosts.take_while(|other| !Arc::ptr_eq(other, host));
    let mut rules = narrower.flat_map(|other| host_rules(other));
    rules.any(|(path_match, rule)| {
        rule.kind == Kind::HttpRoute
            && path_match == PathMatch::Prefix
            && *rule.path == *"/"
            && rule.conditions().is_none()
    })
}

/// Whether Gateways serve an Ingress's host on both ports.
fn is_replaced(snapshot: &Snapshot, pattern: &HostPattern) -> bool {
    let has_listener = |site| {
        snapshot
            .gateway_listener(site, Some(&pattern.to_string()))
            .is_some()
    };
    !snapshot.gateways.0.is_empty() && has_listener(SiteKey::Http) && has_listener(SiteKey::Https)
}

/// Returns all rules of a host, including ones that share a path and differ in their conditions.
pub fn host_rules(host: &HostConfig) -> impl Iterator<Item = (PathMatch, &Arc<Route>)> {
    host.routes.entries().flat_map(|(path_match, _, first)| {
        let chain = successors(Some(first), |rule| {
            rule.conditional.as_ref()?.otherwise.as_ref()
        });
        chain.map(move |rule| (path_match, rule))
    })
}

/// Returns one entry for each of the rule's backends.
pub(super) fn backend_shares(path_match: PathMatch, rule: &Arc<Route>) -> Vec<ServedRoute> {
    let served = |share, route: &Arc<Route>, weight: Option<(u64, u64)>| ServedRoute {
        route: route.clone(),
        rule: rule.clone(),
        path_match,
        share,
        weight: weight.map(|(weight, total_weight)| Weight {
            weight,
            total_weight,
        }),
        has_open_listener: false,
        copies: SmallVec::new(),
    };

    match (&rule.action, &rule.canary) {
        (RouteAction::Split(split), _) => {
            let total = split.weights().sum::<u64>();
            let legs = split.routes().zip(split.weights()).enumerate();
            legs.map(|(at, (route, weight))| {
                served(BackendShare::Weighted(at), route, Some((weight, total)))
            })
            .collect()
        }
        (_, Some(canary)) => {
            // Shares are divided by the total, and a weight above it means all requests.
            let total = u64::from(canary.rules.total.max(1));
            let weight = u64::from(canary.rules.weight).min(total);
            vec![
                served(BackendShare::Main, rule, Some((total - weight, total))),
                served(BackendShare::Canary, &canary.route, Some((weight, total))),
            ]
        }
        (_, None) => vec![served(BackendShare::Main, rule, None)],
    }
}

impl ServedHost {
    fn new(pattern: &HostPattern) -> Self {
        let pattern = pattern.clone();
        let routes = Vec::with_capacity(1);
        Self {
            pattern,
            ingress: None,
            plain_listeners: SmallVec::new(),
            tls_listeners: SmallVec::new(),
            unreached: None,
            client_auth: None,
            passthrough: None,
            has_snippet: false,
            routes,
            removed_by: None,
        }
    }

    fn add_host(&mut self, host: &HostConfig) {
        let both = self.client_auth.iter().chain(&host.client_auth);
        self.client_auth = both.min_by_key(|auth| auth.check().is_some()).cloned();
        self.has_snippet |= host
            .snippet
            .as_ref()
            .is_some_and(|snippet| !snippet.is_passive());
        self.add_passthrough(host.passthrough.as_ref());
        self.add(host_rules(host), host.client_auth.as_deref());
    }

    fn add_passthrough(&mut self, added: Option<&Arc<Passthrough>>) {
        self.passthrough = self
            .passthrough
            .iter()
            .chain(added)
            .min_by_key(|passthrough| passthrough.closed_by.is_none())
            .cloned();
    }

    pub fn listeners(&self) -> impl Iterator<Item = &Arc<Listener>> {
        self.plain_listeners.iter().chain(&self.tls_listeners)
    }

    /// Replaces each listener with its version in `current`, which has them by ID.
    pub(super) fn follow_listeners(&mut self, current: &HashMap<&str, &Arc<Listener>>) {
        let unreached = self.unreached.iter_mut().map(|it| &mut it.listener);
        let own = self.plain_listeners.iter_mut();
        for listener in own.chain(&mut self.tls_listeners).chain(unreached) {
            if let Some(version) = current.get(&*listener.id) {
                *listener = Arc::clone(version);
            }
        }
    }

    /// Returns the Gateways and ListenerSets through which each route object serves the host.
    pub fn parents(&self) -> BTreeMap<ObjectRef, BTreeSet<&str>> {
        let name = self.pattern.to_string();
        let mut parents = BTreeMap::<_, BTreeSet<_>>::new();
        for listener in self.listeners() {
            let (parent, _) = listener.id.rsplit_once('/').unwrap_or_default();
            let hosts = listener.hosts.covering(Some(&name));
            let rules = hosts
                .flat_map(|host| host_rules(host))
                .map(|(_, rule)| rule);
            let relayed = listener.backends.covering(Some(&name));
            for rule in rules.chain(relayed.map(|backend| &backend.route)) {
                let owner = ObjectRef::new(rule.kind, &rule.owner);
                parents.entry(owner).or_default().insert(parent);
            }
        }
        parents
    }

    /// Whether the gateway relays TLS connections to the backend of `served`, without reading
    /// requests.
    pub fn relays(&self, served: &ServedRoute) -> bool {
        served.route.kind == Kind::TlsRoute
            || self
                .passthrough
                .as_ref()
                .is_some_and(|passthrough| Arc::ptr_eq(&passthrough.route, &served.rule))
    }

    pub fn link_of(&self, served: &ServedRoute) -> BackendLink {
        if self.relays(served) {
            BackendLink::of_relayed(&served.route)
        } else {
            BackendLink::of_route(&served.route)
        }
    }

    /// Adds `rules`. A rule that another listener has already contributed is listed only once.
    fn add<'a>(
        &mut self,
        rules: impl Iterator<Item = (PathMatch, &'a Arc<Route>)>,
        client_auth: Option<&ClientAuth>,
    ) {
        let shares = rules.flat_map(|(path_match, rule)| backend_shares(path_match, rule));
        let shares = shares.map(|share| ServedRoute {
            has_open_listener: client_auth.is_none() && share.route.policy.client_rules.is_none(),
            ..share
        });
        if self.routes.is_empty() {
            self.routes.extend(shares);
            return;
        }

        let added: Vec<_> = shares.collect();
        let known = positions(&added, &self.routes);
        for (new, position) in added.into_iter().zip(known) {
            match position.and_then(|position| self.routes.get_mut(position)) {
                Some(known) => {
                    known.has_open_listener |= new.has_open_listener;
                    known.copies.push([new.rule, new.route]);
                }
                None => self.routes.push(new),
            }
        }
    }

    pub fn has_tls(&self) -> bool {
        !self.tls_listeners.is_empty() || self.ingress.as_ref().is_some_and(|host| host.has_tls)
    }

    /// Returns the distinct backends of all routes.
    pub fn backends(&self) -> Vec<&Arc<ClusterKey>> {
        let mut keys: Vec<_> = self
            .routes
            .iter()
            .filter_map(ServedRoute::backend)
            .collect();
        keys.sort();
        keys.dedup();
        keys
    }

    pub fn counters(&self) -> Vec<&RouteCounters> {
        // A rule counts the requests that end before one of its weighted backends is selected.
        let rules = self.routes.iter().map(|served| &served.rule);
        let backends = self.routes.iter().flat_map(ServedRoute::on_all_listeners);
        distinct_counters(backends.chain(rules))
    }
}

impl ServedRoute {
    pub fn owner(&self) -> ObjectRef {
        ObjectRef::new(self.route.kind, &self.route.owner)
    }

    pub fn backend(&self) -> Option<&Arc<ClusterKey>> {
        match &self.route.action {
            RouteAction::Forward(key) => Some(key),
            _ => None,
        }
    }

    /// Whether the route depends on an identity provider or on the server for shared rate limits.
    pub(super) fn needs_external_server(&self) -> bool {
        self.policies().any(|policy| {
            policy.authentication.providers().next().is_some()
                || policy
                    .limits
                    .as_ref()
                    .is_some_and(|limits| limits.has_shared_rate())
        })
    }

    /// Returns the policy with the Gateway's guards, if any, and then the route's own policy.
    pub fn policies(&self) -> impl Iterator<Item = &RoutePolicy> {
        let own = &*self.route.policy;
        own.gateway_guards()
            .map(|(_, guards)| guards)
            .into_iter()
            .chain([own])
    }

    pub fn conditions(&self) -> Option<&Conditions> {
        self.rule
            .conditional
            .as_ref()
            .map(|conditional| &conditional.conditions)
    }

    /// Whether this backend gets no requests while the rule's other backends work, so that it may
    /// have no endpoints.
    pub fn is_resting(&self) -> bool {
        let canary = self.rule.canary.as_ref();
        // Sticky sessions stay with the main backend, but leave any other when it loses its
        // endpoints.
        let keeps_sessions =
            self.share == BackendShare::Main && self.route.policy.affinity.is_some();
        self.weight.is_some_and(|share| share.weight == 0)
            && canary.is_none_or(|canary| !canary.rules.has_selectors())
            && !keeps_sessions
    }

    /// Names the header and cookie that select a canary regardless of its weight. Values are left
    /// out, because some users treat them as passwords.
    pub fn canary_selectors(&self) -> Vec<String> {
        let (BackendShare::Canary, Some(canary)) = (self.share, &self.rule.canary) else {
            return Vec::new();
        };

        let mut selectors = Vec::new();
        if let Some(header) = &canary.rules.header {
            selectors.push(format!("header {}", Short(header.name.as_str())));
        }
        if let Some(cookie) = &canary.rules.cookie {
            selectors.push(format!("cookie {}", Short(cookie)));
        }
        selectors
    }

    pub fn path_type(&self) -> &'static str {
        match self.path_match {
            PathMatch::Exact => "Exact",
            PathMatch::Prefix => "Prefix",
            PathMatch::Pattern => "RegularExpression",
            PathMatch::Text => "ImplementationSpecific",
        }
    }

    /// Returns a key that is equal for routes that come from the same object and get the same
    /// requests.
    fn match_key(&self) -> impl Eq + Hash {
        let Route {
            path, kind, owner, ..
        } = &*self.route;
        (
            path,
            self.path_match,
            self.share,
            kind,
            owner,
            self.conditions(),
        )
    }

    /// Whether `matched` is this route or its rule, on any listener.
    pub fn stands_for(&self, matched: &Arc<Route>) -> bool {
        [&self.rule, &self.route]
            .into_iter()
            .chain(self.copies.iter().flatten())
            .any(|route| Arc::ptr_eq(route, matched))
    }

    pub fn counters(&self) -> impl Iterator<Item = &RouteCounters> {
        distinct_counters(self.on_all_listeners()).into_iter()
    }

    fn on_all_listeners(&self) -> impl Iterator<Item = &Arc<Route>> {
        once(&self.route).chain(self.copies.iter().map(|[_, route]| route))
    }
}

/// Returns, for each of `routes`, the position of the first route in `others` that comes from the
/// same object and gets the same requests.
pub fn positions(routes: &[ServedRoute], others: &[ServedRoute]) -> Vec<Option<usize>> {
    let by_key: HashMap<_, _> = others
        .iter()
        .enumerate()
        .rev()
        .map(|(position, other)| (other.match_key(), position))
        .collect();
    routes
        .iter()
        .map(|route| by_key.get(&route.match_key()).copied())
        .collect()
}

/// Returns each set of counters once. A rule's listeners and backends may share their counters.
fn distinct_counters<'a>(routes: impl Iterator<Item = &'a Arc<Route>>) -> Vec<&'a RouteCounters> {
    let mut all: Vec<_> = routes
        .flat_map(|route| route.request_stats().counters())
        .collect();
    all.sort_by_key(|counters| std::ptr::from_ref(*counters));
    all.dedup_by(|a, b| std::ptr::eq(*a, *b));
    all
}
