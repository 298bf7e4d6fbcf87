//! Backends: the endpoints of each Service port that a route forwards to.

pub mod balancing;
pub mod dual_stack;
pub mod outcomes;
mod rendezvous;
pub mod resolution;
pub mod ring;
mod rotation;
mod terminating;

use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ahash::HashMap;
use aws_lc_rs::digest;
use portcullis_base::counter::Counter;
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_base::shared_map::SharedMap;

use self::balancing::Balancing;
use self::resolution::{DnsState, ResolvedAddress, Unresolved};
use self::ring::Ring;
use self::rotation::{MIN_ENDPOINTS_TO_REPEAT, RoundRobin};
use super::endpoint_health::{
    EndpointFailure, EndpointHealth, FailureKind, HealthCheck, Moment, SavedHealth,
};
use super::endpoint_host::EndpointHost;
use super::outage::BackendOutage;

/// Key of a backend: a Service and one of its ports, as written in the Ingress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterKey {
    pub service: ObjectName,
    pub port: ServicePortRef,
    /// Requests go to the ClusterIP instead of an endpoint (`service-upstream`).
    pub by_service: bool,
}

impl ClusterKey {
    /// Returns the smallest key for `service`, as the start of a range query.
    pub fn first_of(service: &ObjectName) -> Self {
        Self {
            service: service.clone(),
            port: ServicePortRef::Number(0),
            by_service: false,
        }
    }

    /// Returns the key for a Service reference without a port.
    pub fn default_of(service: &ObjectName) -> Self {
        Self {
            service: service.clone(),
            port: ServicePortRef::First,
            by_service: false,
        }
    }

    /// Returns `NAMESPACE-SERVICE-PORT`, the backend's name in ingress-nginx.
    pub fn upstream_name(&self) -> String {
        format!(
            "{}-{}-{}",
            self.service.namespace, self.service.name, self.port
        )
    }

    /// Returns the key for the same Service port, reached through its endpoints.
    #[must_use]
    pub fn via_endpoints(&self) -> Self {
        Self {
            by_service: false,
            ..self.clone()
        }
    }

    /// Returns the key for the same Service port, reached through its ClusterIP.
    #[must_use]
    pub fn via_cluster_ip(&self) -> Self {
        Self {
            by_service: true,
            ..self.clone()
        }
    }
}

impl fmt::Display for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.port {
            // A site is named after its own host, which does not have its target's port.
            _ if self.service.site().is_some() => self.service.fmt(f),
            ServicePortRef::Number(port) => write!(f, "{}:{port}", self.service),
            ServicePortRef::Name(port) => write!(f, "{}:{port}", self.service),
            ServicePortRef::First => self.service.fmt(f),
        }?;
        if self.by_service {
            f.write_str(" (service-upstream)")?;
        }
        Ok(())
    }
}

/// Backends by their key.
#[derive(Clone, Debug, Default)]
pub struct ClusterMap(pub SharedMap<Arc<ClusterKey>, Arc<Cluster>>);

impl ClusterMap {
    pub fn get(&self, key: &ClusterKey) -> Option<&Arc<Cluster>> {
        self.0.get(key)
    }

    /// Returns the servers of some backends. Those on this machine have one spelling for each port.
    pub(crate) fn servers(&self, keys: &[&ClusterKey]) -> BTreeSet<Endpoint> {
        let clusters = keys.iter().filter_map(|key| self.get(key));
        let endpoints = clusters.flat_map(|cluster| &cluster.endpoints);
        endpoints.map(|endpoint| endpoint.as_server()).collect()
    }

    /// Exports the state of each unhealthy endpoint, by endpoint ID, for the next generation.
    pub fn save_state(&self) -> Vec<(u64, SavedHealth)> {
        let now = Moment::now();
        let mut saved = Vec::new();
        for cluster in self.0.values() {
            let cluster = cluster.live();
            for (at, health) in cluster.health.iter().enumerate() {
                // IDs are computed lazily, so only backends with an unhealthy endpoint pay for
                // them.
                if let Some(state) = health.save_state(now)
                    && let Some(id) = cluster.ids().get(at)
                {
                    saved.push((*id, state));
                }
            }
        }
        saved
    }

    /// Exports the [tags](Cluster::tag) of the backends that have ever responded.
    pub fn save_working(&self) -> BTreeSet<u32> {
        let clusters = self.0.values();
        let working = clusters.filter(|cluster| cluster.outage.has_worked());
        working.map(|cluster| cluster.tag()).collect()
    }

    /// Records that the backends with these tags have responded to an earlier generation.
    pub fn restore_working(&self, tags: &BTreeSet<u32>) {
        for cluster in self.0.values() {
            if tags.contains(&cluster.tag()) {
                cluster.outage.end();
            }
        }
    }

    /// Exports the lookup errors of the names that have no address, by [tag](Cluster::tag).
    pub fn save_unresolved(&self) -> Vec<(u32, String)> {
        let unresolved = |cluster: &Arc<Cluster>| {
            cluster
                .lookup_error()
                .map(|error| (cluster.tag(), error.to_string()))
        };
        self.0.values().filter_map(unresolved).collect()
    }

    /// Restores the lookup errors of the previous generation.
    pub fn restore_unresolved(&self, errors: Vec<(u32, String)>) {
        let errors: HashMap<_, _> = errors.into_iter().collect();
        for cluster in self.0.values().filter(|cluster| cluster.name().is_some()) {
            if let Some(error) = errors.get(&cluster.tag()) {
                cluster.restore_answer(Err(Unresolved::NotFound(error.as_str().into())));
            }
        }
    }

    /// Restores the state that the previous generation exported `age` ago. `last_addresses` returns
    /// what a name resolved to in that generation.
    pub fn restore_state(
        &self,
        known: &[(u64, SavedHealth)],
        age: Duration,
        last_addresses: impl Fn(&EndpointHost, u16) -> Option<Vec<SocketAddr>>,
    ) {
        if known.is_empty() {
            return;
        }

        let known: HashMap<_, _> = known.iter().copied().collect();
        for cluster in self.0.values() {
            // The health of a name is that of its addresses, which no request has looked up yet.
            if let Some((host, port, _)) = cluster.name()
                && let Some(addresses) = last_addresses(host, port)
            {
                let resolved = cluster.resolved_to(host, &addresses);
                if resolved.ids().iter().any(|id| known.contains_key(id)) {
                    cluster.restore_answer(Ok(resolved.into()));
                }
            }
            cluster.live().restore_health(&known, age);
        }
    }
}

/// The backends for a route that may be older than the newest snapshot.
#[derive(Clone, Copy)]
pub struct RouteClusters<'a> {
    pub newest: &'a ClusterMap,
    /// The backends of the snapshot that the route came from.
    pub original: &'a ClusterMap,
}

impl<'a> RouteClusters<'a> {
    /// Returns the backend with its current endpoints if possible. A snapshot only contains
    /// backends that its routes use, so a backend that an edit has replaced keeps its last
    /// endpoints.
    #[inline]
    pub fn get(self, key: &ClusterKey) -> Option<&'a Arc<Cluster>> {
        self.newest.get(key).or_else(|| self.original.get(key))
    }
}

/// A backend. Unchanged backends keep their `Arc` between snapshots.
#[derive(Debug)]
pub struct Cluster {
    pub key: Arc<ClusterKey>,
    /// The ready endpoints or, if there are none, the terminating ones that still serve. Sorted. If
    /// it is empty, requests get 503.
    pub endpoints: Box<[Arc<Endpoint>]>,
    /// The same backend with its terminating endpoints too, if some still serve alongside ready
    /// ones. Only the sessions of those endpoints use it.
    pub with_terminating: Option<Arc<Self>>,
    /// Why there is no endpoint, for error pages and logs.
    pub unavailable: Option<&'static str>,
    /// Endpoint IDs for session affinity, in the same order. Most backends never need them.
    ids: OnceLock<Box<[u64]>>,
    /// The health of the endpoints, in the same order.
    health: Box<[Arc<EndpointHealth>]>,
    /// Number of transitions from healthy to unhealthy.
    pub failures: Arc<Counter>,
    /// Number of attempts sent to endpoints in other zones while zone hints are followed.
    pub cross_zone: Arc<Counter>,
    pub outage: Arc<BackendOutage>,
    pub balancing: Balancing,
    /// `None` without active health checks.
    pub check: Option<Arc<HealthCheck>>,
    /// The only endpoint is a folder.
    pub is_folder: bool,
    /// Set if the only endpoint is a DNS name.
    resolution: Option<Arc<DnsState>>,
    tag: OnceLock<u32>,
    ring: OnceLock<Box<Ring>>,
    rotation: RoundRobin,
}

impl Cluster {
    pub fn new(
        key: Arc<ClusterKey>,
        endpoints: impl Into<Box<[Arc<Endpoint>]>>,
        unavailable: Option<&'static str>,
    ) -> Self {
        let endpoints = endpoints.into();
        let health = endpoints.iter().map(|_| Arc::default()).collect();
        Self::with_health(key, endpoints, health, unavailable)
    }

    /// Returns a copy with new endpoints and default options. Endpoints that remain keep their
    /// health.
    #[must_use]
    pub fn with_endpoints(
        &self,
        endpoints: Vec<Endpoint>,
        unavailable: Option<&'static str>,
    ) -> Self {
        let (endpoints, health): (Vec<_>, Vec<_>) = endpoints
            .into_iter()
            .map(|endpoint| self.carry_over(endpoint))
            .unzip();

        let mut new = Self::with_health(
            self.key.clone(),
            endpoints.into(),
            health.into(),
            unavailable,
        );
        new.failures = self.failures.clone();
        new.cross_zone = self.cross_zone.clone();
        new.outage = self.outage.clone();
        // If the round robin restarted, frequent changes would starve the last endpoints.
        new.rotation = self.rotation.clone();

        // An unchanged name keeps the addresses that it resolved to.
        if new.endpoints == self.endpoints {
            new = new.resolved_like(self);
        }
        new
    }

    /// Returns `endpoint` with its current health, or with a fresh health state if it is new.
    fn carry_over(&self, endpoint: Endpoint) -> (Arc<Endpoint>, Arc<EndpointHealth>) {
        for version in [self].into_iter().chain(self.with_terminating.as_deref()) {
            let position = version
                .endpoints
                .binary_search_by(|known| (**known).cmp(&endpoint));
            if let Ok(at) = position {
                return (version.endpoints[at].clone(), version.health[at].clone());
            }
        }

        let health = match self.balancing.slow_start {
            Some(_) => EndpointHealth::starting_slowly(),
            None => EndpointHealth::default(),
        };
        (Arc::new(endpoint), Arc::new(health))
    }

    /// Creates a backend with default options. `health` is in the order of `endpoints`.
    fn with_health(
        key: Arc<ClusterKey>,
        endpoints: Box<[Arc<Endpoint>]>,
        health: Box<[Arc<EndpointHealth>]>,
        unavailable: Option<&'static str>,
    ) -> Self {
        debug_assert_eq!(endpoints.len(), health.len());

        // Only a backend that is a DNS name needs lookup state.
        let is_named = matches!(&*endpoints, [only] if matches!(**only, Endpoint::Name { .. }));
        Self {
            key,
            resolution: is_named.then(Arc::default),
            is_folder: matches!(&*endpoints, [only] if matches!(**only, Endpoint::Folder(_))),
            endpoints,
            with_terminating: None,
            unavailable,
            ids: OnceLock::new(),
            health,
            failures: Arc::default(),
            cross_zone: Arc::default(),
            outage: Arc::default(),
            balancing: Balancing::default(),
            check: None,
            tag: OnceLock::new(),
            ring: OnceLock::new(),
            rotation: RoundRobin::default(),
        }
    }

    /// Sets the options and enforces their ejection limit.
    ///
    /// Ejected endpoints beyond the limit get a fresh health state, so that earlier snapshots stay
    /// unchanged. If nothing can be ejected, suspects are reset too, because no outcome would ever
    /// clear them.
    #[must_use]
    pub fn with_balancing(mut self, balancing: Balancing) -> Self {
        self.balancing = balancing;
        let limit = self.max_ejected();
        let is_affected = |health: &&mut Arc<EndpointHealth>| match limit {
            0 => !health.ejection.is_clear(),
            _ => health.ejection.is_ejected(),
        };
        for health in self.health.iter_mut().filter(is_affected).skip(limit) {
            *health = Arc::default();
        }
        self
    }

    #[must_use]
    pub fn with_check(self, check: Option<HealthCheck>) -> Self {
        Self {
            check: check.map(Arc::new),
            ..self
        }
    }

    /// Marks the servers that fail the same health check in `earlier`, a backend that this one
    /// replaces.
    pub fn inherit_failed_checks(&self, earlier: &Self) {
        let path = |cluster: &Self| Some(cluster.check.as_ref()?.path.clone());
        if self.key.service.namespace != earlier.key.service.namespace
            || path(self) != path(earlier)
        {
            return;
        }

        let earlier = earlier.live();
        for (failed, known) in earlier.endpoints.iter().zip(&earlier.health) {
            let Some(failure) = known.failure().filter(|it| it.kind == FailureKind::Check) else {
                continue;
            };
            for address in failed.addresses() {
                if let Some(at) = self.position(&Endpoint::Address(address)) {
                    self.health[at].check_failed(failure.since);
                    self.health[at]
                        .failed_check
                        .store(known.failed_check.load_full());
                }
            }
        }
    }

    /// Returns the endpoint IDs, in endpoint order. They are the same in all versions and replicas
    /// of the gateway.
    pub fn ids(&self) -> &[u64] {
        self.ids.get_or_init(|| {
            let name = self.key.to_string();
            let id = |endpoint: &Arc<Endpoint>| match &**endpoint {
                Endpoint::Resolved(resolved) => hash(&[&name, &resolved.address.to_string()]),
                other => hash(&[&name, &other.to_string()]),
            };
            self.endpoints.iter().map(id).collect()
        })
    }

    fn restore_health(&self, known: &HashMap<u64, SavedHealth>, age: Duration) {
        let now = Moment::now();
        for (id, health) in self.ids().iter().zip(&self.health) {
            let Some(known) = known.get(id) else { continue };

            // The ejection limit applies to restored ejections too.
            if let Some(ejection) = known.ejection
                && self.may_eject()
            {
                health.ejection.restore_state(ejection, age, now);
            }
            health.restore_state(*known, age, self.check.is_some(), now);
        }
    }

    /// Returns an ID for the backend that is the same in all versions and replicas of the gateway.
    pub fn tag(&self) -> u32 {
        // Any 32 bits of the hash would do, but they must never change.
        *self
            .tag
            .get_or_init(|| (hash(&[&self.key.to_string()]) >> 32) as u32)
    }

    /// Returns the index of the next endpoint in this worker's round robin.
    #[inline]
    pub fn pick(&self) -> Option<usize> {
        if self.endpoints.len() <= 1 {
            return self.endpoints.first().map(|_| 0);
        }
        if let Some(dual_stack) = &self.balancing.dual_stack {
            return Some(dual_stack.server_at(self.turn()));
        }
        Some(self.turn() % self.endpoints.len())
    }

    /// Advances this worker's round robin.
    #[inline]
    pub fn turn(&self) -> usize {
        self.rotation.turn(self.servers())
    }

    /// Lets this worker reuse its recent endpoints, to which it has connections, if its latest
    /// request `is_alone`, that is, overlaps no other request to the backend.
    #[inline]
    pub fn repeat_endpoints_if(&self, is_alone: impl FnOnce() -> bool) {
        if self.endpoints.len() >= MIN_ENDPOINTS_TO_REPEAT && is_alone() {
            self.rotation.mark_lone_turn();
        }
    }

    /// Returns the index of the endpoint for the same server as `endpoint`, which may come from
    /// another version of this backend.
    pub fn position(&self, endpoint: &Endpoint) -> Option<usize> {
        self.endpoints
            .iter()
            .position(|own| own.is_same_server(endpoint))
    }

    pub fn health(&self, at: usize) -> Option<&Arc<EndpointHealth>> {
        self.health.get(at)
    }

    pub fn failing(&self) -> impl Iterator<Item = (&Endpoint, EndpointFailure)> {
        let all = self.endpoints.iter().zip(&self.health);
        all.filter_map(|(endpoint, health)| Some((&**endpoint, health.failure()?)))
    }

    /// Returns the endpoints whose most recent clients gave up waiting for a response.
    pub fn unresponsive_endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        let all = self.endpoints.iter().zip(&self.health);
        all.filter(|(_, health)| health.abandoned_requests.is_suspicious())
            .map(|(endpoint, _)| &**endpoint)
    }

    /// Returns the endpoints that drop all relayed connections.
    pub fn dropping_endpoints(&self, now: Moment) -> impl Iterator<Item = &Endpoint> {
        let drops = move |at| {
            self.health(at)
                .is_some_and(|health| health.relayed.drops_all(now))
        };
        // A dual-stack pod gets its connections at only one of its two addresses.
        self.endpoints
            .iter()
            .enumerate()
            .filter(move |(at, _)| drops(*at) || self.twin(*at).is_some_and(drops))
            .map(|(_, endpoint)| &**endpoint)
    }

    /// Returns the indexes of the endpoints in slow start.
    pub fn starting(&self) -> impl Iterator<Item = usize> {
        let duration = self.balancing.slow_start;
        let now = Moment::now();
        let all = self.health.iter().enumerate();
        all.filter(move |(_, health)| health.start.share(duration, now) < 1.0)
            .map(|(at, _)| at)
    }

    /// Returns whether zone hints are followed but every local endpoint is unhealthy or
    /// [spared](Self::is_spared).
    pub fn has_lost_zone(&self) -> bool {
        let is_healthy = |at: &usize| self.health(*at).is_some_and(|health| health.is_healthy());
        self.balancing.local().is_some_and(|local| {
            local
                .iter()
                .map(|at| self.active(*at))
                .all(|at| !is_healthy(&at) || self.is_spared(at))
        })
    }

    /// Whether any endpoint is healthy or due for a retry.
    pub fn is_usable(&self) -> bool {
        let live = self.live();
        if live.health.iter().any(|health| health.is_healthy()) {
            return true;
        }

        let now = Moment::now();
        live.health.iter().any(|health| health.is_usable(now))
    }

    /// Whether every endpoint fails its health check.
    pub fn fails_checks(&self) -> bool {
        let live = self.live();
        let failing = live
            .failing()
            .filter(|(_, failure)| failure.kind == FailureKind::Check);
        failing.count() == live.endpoints.len()
    }
}

/// Hashes a list of strings. The hash is one-way, and the same in all workers, replicas and
/// releases.
pub fn hash(texts: &[&str]) -> u64 {
    let mut context = digest::Context::new(&digest::SHA256);
    for text in texts {
        context.update(text.as_bytes());
        context.update(b"\0");
    }
    let digest = context.finish();
    digest
        .as_ref()
        .first_chunk()
        .map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// One server of a backend.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Endpoint {
    Address(SocketAddr),
    /// The target of an ExternalName Service or a URL. It is resolved and checked against the
    /// address rule on use.
    Name {
        host: EndpointHost,
        port: u16,
    },
    /// Occurs only in the [live](Cluster::live) form of a cluster that is a DNS name.
    Resolved(Arc<ResolvedAddress>),
    /// Absolute path of a Unix socket. Only the directory source produces these.
    Unix(Box<str>),
    /// Absolute path of a folder whose files are served. Only the directory source produces these.
    Folder(Box<str>),
}

impl Endpoint {
    /// Returns the address that mesh policies are evaluated for. DNS names and Unix sockets count
    /// as addresses without a pod.
    #[inline]
    pub fn policy_address(&self) -> SocketAddr {
        match self {
            Self::Address(address) => *address,
            Self::Name { port, .. } => (Ipv4Addr::UNSPECIFIED, *port).into(),
            Self::Resolved(resolved) => (Ipv4Addr::UNSPECIFIED, resolved.address.port()).into(),
            Self::Unix(_) | Self::Folder(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        }
    }

    /// Returns the addresses to try, in order. An unresolved name and a Unix socket have none.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        let both = match self {
            Self::Address(address) => [Some(*address), None],
            Self::Resolved(resolved) => [Some(resolved.address), resolved.fallback],
            Self::Name { .. } | Self::Unix(_) | Self::Folder(_) => [None; 2],
        };
        both.into_iter().flatten()
    }

    /// Returns whether both are the same server. Unlike `==`, this ignores the other addresses that
    /// a name resolved to.
    pub fn is_same_server(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Resolved(own), Self::Resolved(other)) => own.address == other.address,
            _ => self == other,
        }
    }

    fn as_server(&self) -> Self {
        let Self::Name { host, port } = self else {
            return self.clone();
        };
        match &**host {
            "localhost" | "::1" => Self::Address((Ipv4Addr::LOCALHOST, *port).into()),
            host => match host.parse() {
                Ok(address) => Self::Address(SocketAddr::new(address, *port)),
                Err(_) => self.clone(),
            },
        }
    }

    /// Marks the endpoint as configured by the operator in the settings, which exempts it from the
    /// address rule.
    #[must_use]
    pub fn of_operator(self) -> Self {
        match self {
            Self::Address(_) | Self::Resolved(_) | Self::Unix(_) | Self::Folder(_) => self,
            Self::Name { host, port } => Self::Name {
                host: host.of_operator(),
                port,
            },
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name { host, port } if host.contains(':') => write!(f, "[{}]:{port}", &**host),
            Self::Name { host, port } => write!(f, "{}:{port}", &**host),
            Self::Resolved(resolved) if resolved.is_only => resolved.name().fmt(f),
            Self::Resolved(resolved) => resolved.address.fmt(f),
            Self::Unix(path) => write!(f, "unix:{path}"),
            Self::Folder(path) => write!(f, "files:{path}"),
        }
    }
}
