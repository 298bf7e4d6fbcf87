//! Caches the addresses of backends that are DNS names. Requests trigger the refresh, so an unused
//! name costs nothing.
//!
//! In a cluster, the [address rule](portcullis_snapshot::backends::address_rule) checks each answer
//! for a name that a tenant configured. Connections are opened only to the checked addresses, so
//! DNS rebinding has no effect.

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use arc_swap::ArcSwap;
use futures_util::future::LocalBoxFuture;
use portcullis_base::clock;
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_base::outgoing::lookup::addresses_blocking;
use portcullis_net::interfaces;
use portcullis_snapshot::backends::address_rule::{ForbiddenAddress, check_address};
use portcullis_snapshot::backends::clusters::balancing::Balancing;
use portcullis_snapshot::backends::clusters::resolution::{
    DnsState, LiveCluster, ResolvedAnswer, Unresolved,
};
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, Endpoint};
use portcullis_snapshot::backends::endpoint_health::{FailureKind, Moment};
use portcullis_snapshot::backends::endpoint_host::EndpointHost;
use portcullis_snapshot::shared::SharedSnapshot;
use tokio::sync::OwnedMutexGuard;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use super::dns::{self, DnsAnswer, KnownAddresses, LookupError};
use super::error::{FailureReason, UpstreamError};
use crate::exchange::budgets::shares::{NamespacePool, PoolShare};
use crate::exchange::last_addresses::LastAddresses;

/// Bounds for the TTL. Docker's DNS uses 10 minutes, although containers can change their address
/// at any time.
const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(30);
/// Requests use an answer for this long after it expires, while it is refreshed. Later requests
/// wait for the lookup.
const GRACE: Duration = Duration::from_secs(2);
/// Requests wait at most this long for a lookup, and then use the old answer until it ends.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// A lookup that exceeds `MAX_WAIT` by this much counts as an outage. That leaves time for two
/// unresponsive servers.
const OUTAGE_AFTER: Duration = Duration::from_secs(2);
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The most cached names from URLs. The table is cleared when it is full.
const MAX_NAMES: usize = 1024;
/// The most concurrent lookups. One namespace gets up to 64 of them.
const MAX_LOOKUPS: usize = 80;
/// How often a name without addresses checks for a free lookup slot.
const TURN_INTERVAL: Duration = Duration::from_millis(20);

/// The API server's addresses, shared by all workers.
#[derive(Default)]
pub struct ApiServerAddresses {
    /// Hosts and ports from the pod's configuration.
    pub configured: Vec<(String, u16)>,
    /// What the `configured` hosts last resolved to.
    pub last: LastAddresses,
    /// The addresses and endpoints of the `default/kubernetes` Service.
    pub listed: ArcSwap<Vec<SocketAddr>>,
}

impl ApiServerAddresses {
    /// Returns the addresses that `found` must be compared with.
    fn to_compare(
        &self,
        found: &[SocketAddr],
        look_up: impl Fn(&str, u16) -> io::Result<Vec<SocketAddr>>,
    ) -> Vec<SocketAddr> {
        let mut all = Vec::clone(&self.listed.load());
        for (host, port) in &self.configured {
            // A name with another port cannot match, so it needs no lookup.
            if !found.iter().any(|address| address.port() == *port) {
                continue;
            }

            let name = EndpointHost::from(host.as_str());
            match look_up(host, *port) {
                Ok(addresses) => {
                    self.last.set(&name, *port, &addresses);
                    all.extend(addresses);
                }
                // Refusing every backend instead would be wrong behind a proxy, where the API
                // server's name never resolves.
                Err(_) => all.extend(self.last.get(&name, *port).unwrap_or_default()),
            }
        }
        all
    }
}

/// Whether mesh policies can apply to an address. A DNS name must not resolve to such an address,
/// because the request was authorized only for the name.
pub type IsProtected = dyn Fn(IpAddr) -> bool;
type LookupFn = dyn Fn(
    EndpointHost,
    u16,
    KnownAddresses,
) -> LocalBoxFuture<'static, Result<DnsAnswer, LookupError>>;

/// Returns a test for the addresses that the mesh protects in the newest snapshot.
pub fn protected_by_mesh(shared: SharedSnapshot) -> impl Fn(IpAddr) -> bool {
    move |address| shared.load().workloads.may_guard(address)
}

/// Whether a backend's addresses are ejected when they keep failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailingEndpoints {
    Keep,
    Eject,
}

/// Resolves the names of backends for one worker. The answers are stored in the shared clusters.
pub struct NameResolver {
    source: Rc<LookupFn>,
    /// The backends for URLs, keyed by namespace and endpoint.
    named: RefCell<AHashMap<(Arc<str>, Endpoint), Cluster>>,
    shares: NamespacePool,
    pub last: Arc<LastAddresses>,
    pub is_protected: Rc<IsProtected>,
    /// `None` outside a cluster, where all addresses are allowed.
    pub api_server: Option<Arc<ApiServerAddresses>>,
}

impl Default for NameResolver {
    fn default() -> Self {
        Self {
            source: Rc::new(|host, port, known| {
                Box::pin(async move { dns::look_up(host.for_lookup(), port, &known).await })
            }),
            named: RefCell::default(),
            shares: NamespacePool::default(),
            last: Arc::default(),
            is_protected: Rc::new(|_| false),
            api_server: None,
        }
    }
}

impl NameResolver {
    /// Returns the backend for a URL that `owner` configures. Backends in one namespace share their
    /// resolved addresses.
    pub fn backend_of(
        &self,
        owner: &ObjectName,
        endpoint: &Endpoint,
        failing: FailingEndpoints,
    ) -> Cluster {
        let key = Arc::new(ClusterKey {
            service: owner.clone(),
            port: ServicePortRef::First,
            by_service: false,
        });
        let new = || Cluster::new(key.clone(), [Arc::new(endpoint.clone())], None);

        let mut named = self.named.borrow_mut();
        if named.len() >= MAX_NAMES {
            named.clear();
        }
        let shared = named
            .entry((owner.namespace.clone(), endpoint.clone()))
            .or_insert_with(new);
        new().resolved_like(shared).with_balancing(Balancing {
            ejects: failing == FailingEndpoints::Eject,
            ..Balancing::default()
        })
    }

    /// Returns the cached addresses for the name in `cluster`, or `None` if a request must
    /// [wait](Self::resolve) for them. Starts a lookup if one is due.
    pub fn current(&self, cluster: &Cluster) -> Option<Arc<Cluster>> {
        let (.., resolution) = cluster.name()?;
        let answer = resolution.answer.load();
        let now = Moment::now();
        let answer = answer.as_ref()?;
        let addresses = answer.addresses.as_ref().ok()?;

        if is_due(answer, now)
            && let Ok(lock) = resolution.lookup.clone().try_lock_owned()
            && let Some(turn) = self.take_lookup_slot(cluster)
        {
            self.renew(cluster, lock, turn);
        }
        (now < answer.expires.after(GRACE)).then(|| addresses.clone())
    }

    /// Returns the addresses for the name in `cluster`, and waits for a lookup if the cached answer
    /// is due for one. `cluster` must have a name.
    pub async fn resolve(&self, cluster: &Cluster) -> Result<Arc<Cluster>, UpstreamError> {
        let (.., resolution) = cluster.name().ok_or(FailureReason::NameNotFound)?;

        // The lock lets concurrent requests share one lookup.
        let lock = resolution.lookup.clone().lock_owned().await;

        // Concurrent lookups are limited. If no slot is free and the name still has usable
        // addresses, there is no `turn`, and those addresses are used instead of waiting.
        if resolution
            .answer
            .load()
            .as_ref()
            .is_none_or(|answer| is_due(answer, Moment::now()))
            && let Some(turn) = self.wait_for_lookup_slot(cluster).await
        {
            self.renew(cluster, lock, turn);
            // The lookup holds the lock until there is an answer to use.
            drop(resolution.lookup.lock().await);
        }

        match resolution
            .answer
            .load()
            .as_ref()
            .map(|answer| &answer.addresses)
        {
            Some(Ok(addresses)) => Ok(addresses.clone()),
            Some(Err(Unresolved::NotFound(cause))) => {
                Err(UpstreamError::new(FailureReason::NameNotFound).caused_by(&**cause))
            }
            Some(Err(Unresolved::Refused(reserved))) => {
                Err(FailureReason::AddressRefused(*reserved).into())
            }
            // The worker that ran the lookup has stopped.
            None => Err(FailureReason::NameNotFound.into()),
        }
    }

    /// Takes a slot for one lookup. Returns `None` if the namespace has too many.
    fn take_lookup_slot(&self, cluster: &Cluster) -> Option<PoolShare> {
        let namespace = &cluster.key.service.namespace;
        self.shares.take(namespace, 1, MAX_LOOKUPS)
    }

    /// Waits for a lookup slot. Returns `None` instead if the name has old addresses that can still
    /// be used.
    async fn wait_for_lookup_slot(&self, cluster: &Cluster) -> Option<PoolShare> {
        let has_addresses = matches!(cluster.live(), LiveCluster::Newer(_));
        loop {
            let turn = self.take_lookup_slot(cluster);
            if turn.is_some() || has_addresses {
                return turn;
            }
            sleep(TURN_INTERVAL).await;
        }
    }

    /// Starts a lookup in its own task, so that it continues if the request is cancelled.
    fn renew(&self, cluster: &Cluster, lock: OwnedMutexGuard<()>, turn: PoolShare) {
        let Some((host, port, _)) = cluster.name() else {
            return;
        };

        // In a cluster, a name from a tenant's object must not lead to a reserved address, such as
        // the API server's. The operator's own names are trusted, and `None` skips the check.
        let api_server = if host.is_of_tenant() {
            self.api_server.clone()
        } else {
            None
        };
        let found = (self.source)(host.clone(), port, self.known(cluster, host, port));
        let is_protected = self.is_protected.clone();

        let lookup = async move {
            // The lookup slot stays taken until the lookup ends.
            let _turn = turn;
            let found = timeout(LOOKUP_TIMEOUT, found).await;
            let DnsAnswer {
                addresses,
                ttl,
                outage,
            } = found.unwrap_or_else(|_| Err(LookupError::silent()))?;
            let mut addresses = match api_server {
                None => Ok(addresses),
                Some(api_server) => {
                    let judged = spawn_blocking(move || permitted(addresses, &api_server)).await;
                    judged
                        .unwrap_or_else(|error| Err(error.into()))
                        .map_err(|error| LookupError::Failed(error.to_string()))?
                }
            };

            // Addresses that mesh policies protect are removed. If that would leave none, they
            // stay, so that connecting reports the denial.
            if let Ok(addresses) = &mut addresses
                && !addresses.iter().all(|address| is_protected(address.ip()))
            {
                addresses.retain(|address| !is_protected(address.ip()));
            }
            Ok(CheckedAnswer {
                addresses,
                ttl,
                outage,
            })
        };
        spawn_local(publish(cluster.detached(), lookup, self.last.clone(), lock));
    }

    fn known(&self, cluster: &Cluster, host: &EndpointHost, port: u16) -> KnownAddresses {
        match cluster.live() {
            LiveCluster::Newer(live) => KnownAddresses {
                addresses: live
                    .endpoints
                    .iter()
                    .flat_map(|endpoint| endpoint.addresses())
                    .collect(),
                are_unreachable: is_unreachable(&live),
            },
            LiveCluster::Configured(_) => KnownAddresses {
                addresses: self.last.get(host, port).unwrap_or_default(),
                are_unreachable: false,
            },
        }
    }
}

/// Whether a new lookup is due. If no address accepts connections, the name has probably moved
/// before its TTL expired.
fn is_due(answer: &ResolvedAnswer, now: Moment) -> bool {
    now >= answer.expires
        || now >= answer.received.after(MIN_TTL)
            && answer.addresses.as_deref().is_ok_and(is_unreachable)
}

fn is_unreachable(cluster: &Cluster) -> bool {
    let unreachable = cluster
        .failing()
        .filter(|(_, failure)| failure.kind != FailureKind::Ejected);
    unreachable.count() == cluster.endpoints.len()
}

/// The permitted addresses of a name, or why the address rule has left none.
type PermittedAddresses = Result<Vec<SocketAddr>, ForbiddenAddress>;

/// A [`DnsAnswer`] after the address rule was applied.
struct CheckedAnswer {
    addresses: PermittedAddresses,
    ttl: Duration,
    outage: Option<LookupError>,
}

/// Stores the result of `lookup` as the answer for `cluster`. Known addresses survive a failed
/// lookup. Requests wait for as long as `lock` is held.
async fn publish(
    cluster: Cluster,
    lookup: impl Future<Output = Result<CheckedAnswer, LookupError>>,
    last: Arc<LastAddresses>,
    lock: OwnedMutexGuard<()>,
) {
    let Some((host, port, resolution)) = cluster.name() else {
        return;
    };
    let name = NameRecord {
        cluster: &cluster,
        host,
        port,
        resolution,
        last: &last,
    };

    let mut lookup = Box::pin(lookup);
    if let Ok(outcome) = timeout(MAX_WAIT, &mut lookup).await {
        name.store_outcome(outcome);
        return;
    }

    // The lookup is slow. If there are known addresses, the waiting requests continue with them.
    let uses_known = name.extend_known();
    if uses_known {
        drop(lock);
    }

    // Only a lookup that stays silent well beyond the requests' wait is reported as an outage. It
    // still runs to its end.
    let outcome = match timeout(OUTAGE_AFTER, &mut lookup).await {
        Ok(outcome) => outcome,
        Err(_) => {
            if uses_known {
                name.report_outage(&LookupError::silent());
            }
            lookup.await
        }
    };
    name.store_outcome(outcome);
}

/// The places where the addresses of one name are kept.
struct NameRecord<'a> {
    cluster: &'a Cluster,
    host: &'a EndpointHost,
    port: u16,
    resolution: &'a DnsState,
    last: &'a LastAddresses,
}

impl NameRecord<'_> {
    /// Returns the addresses from the cluster's last answer, or else the last ones seen for the
    /// name.
    fn known(&self) -> Option<Arc<Cluster>> {
        match self.cluster.live() {
            LiveCluster::Newer(known) => Some(known),
            LiveCluster::Configured(_) => {
                let addresses = self.last.get(self.host, self.port)?;
                Some(self.cluster_with(&addresses))
            }
        }
    }

    fn cluster_with(&self, addresses: &[SocketAddr]) -> Arc<Cluster> {
        Arc::new(self.cluster.resolved_to(self.host, addresses))
    }

    /// Keeps the known addresses valid for as long as a lookup can take. Returns whether there are
    /// any.
    fn extend_known(&self) -> bool {
        let Some(known) = self.known() else {
            return false;
        };
        // With both times in the future, no second lookup becomes due.
        let end = Moment::now().after(LOOKUP_TIMEOUT);
        let answer = ResolvedAnswer {
            addresses: Ok(known),
            received: end,
            expires: end,
        };
        self.resolution.answer.store(Some(Arc::new(answer)));
        true
    }

    /// Caches the result of a lookup.
    fn store_outcome(&self, outcome: Result<CheckedAnswer, LookupError>) {
        match (outcome, self.known()) {
            (Ok(renewed), _) => {
                let judged = renewed.addresses;
                self.last
                    .set(self.host, self.port, judged.as_deref().unwrap_or_default());
                if let Some(error) = &renewed.outage {
                    self.report_outage(error);
                }

                let addresses = judged
                    .map(|addresses| self.cluster_with(&addresses))
                    .map_err(Unresolved::Refused);
                self.store(addresses, renewed.ttl.clamp(MIN_TTL, MAX_TTL));
            }
            // A DNS server failure says nothing about the name, so the known addresses stay in use.
            (Err(error @ LookupError::Failed(_)), Some(known)) => {
                self.report_outage(&error);
                self.store(Ok(known), GRACE);
            }
            // The name does not exist, or has no known addresses. The error is cached briefly.
            (Err(error), _) => {
                self.last.set(self.host, self.port, &[]);
                self.store(Err(Unresolved::NotFound(error.to_string().into())), MIN_TTL);
                crate::health_checks::recovery::wake();
            }
        }
    }

    fn store(&self, addresses: Result<Arc<Cluster>, Unresolved>, ttl: Duration) {
        let now = Moment::now();
        let answer = ResolvedAnswer {
            addresses,
            received: now,
            expires: now.after(ttl),
        };
        self.resolution.answer.store(Some(Arc::new(answer)));
    }

    fn report_outage(&self, error: &LookupError) {
        let backend = &self.cluster.key;
        let name = &**self.host;
        tracing::warn!(%backend, name, %error, "cannot resolve a name, so its last addresses stay in use");
        self.last
            .fail(self.host, self.port, &error.to_string(), clock::now());
    }
}

/// Omits reserved addresses, such as the gateway's and the API server's. The inner error means that
/// none is left. This blocks the thread.
fn permitted(
    found: Vec<SocketAddr>,
    api_server: &ApiServerAddresses,
) -> io::Result<PermittedAddresses> {
    let api_server = api_server.to_compare(&found, addresses_blocking);
    let own = interfaces::addresses()?;

    let mut allowed = Vec::new();
    let mut refusal = None;
    for address in found {
        match check_address(address, &own, &api_server) {
            Ok(()) => allowed.push(address),
            Err(reserved) => refusal = Some(reserved),
        }
    }
    Ok(match refusal {
        Some(reserved) if allowed.is_empty() => Err(reserved),
        _ => Ok(allowed),
    })
}
