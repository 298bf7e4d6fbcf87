//! Keeps the addresses of the backends that are names. Requests renew them, so an unused name costs nothing.
//!
//! In a cluster, the [address rule](portcullis_snapshot::backends::address_rule) judges each answer for a name that a tenant
//! wrote. Connections are only opened to the judged addresses, so DNS rebinding has no effect.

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
use portcullis_snapshot::backends::address_rule::{Reserved, judge};
use portcullis_snapshot::backends::clusters::balancing::Balancing;
use portcullis_snapshot::backends::clusters::resolution::{Answer, LiveCluster, Unresolved};
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, Endpoint};
use portcullis_snapshot::backends::endpoint_health::{FailureKind, Moment};
use portcullis_snapshot::backends::endpoint_host::EndpointHost;
use tokio::sync::OwnedMutexGuard;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::timeout;

use super::dns::{self, Found, LookupError};
use super::error::{FailureReason, UpstreamError};
use crate::exchange::budgets::Exhausted;
use crate::exchange::budgets::shares::Shares;
use crate::exchange::last_addresses::LastAddresses;

/// Bounds for the TTL. That of Docker's DNS is 10 minutes, although containers change their address at any time.
const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(30);
/// Requests use an answer this long after its expiry, while it is renewed. Later ones wait for the lookup.
const GRACE: Duration = Duration::from_secs(2);
/// They wait at most this long, and then use the old answer until the lookup ends.
const PATIENCE: Duration = Duration::from_secs(1);
/// A lookup that takes this much longer counts as an outage. That leaves time for two silent servers.
const SILENCE: Duration = Duration::from_secs(2);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Names of URLs. When full, the table is cleared.
const MAX_NAMES: usize = 1024;
/// Concurrent lookups, of which a namespace gets 64.
const MAX_LOOKUPS: usize = 80;

/// The ways to the API server, shared by all workers.
#[derive(Default)]
pub struct ApiServerAddresses {
    /// Hosts and ports from the configuration of the pod.
    pub configured: Vec<(String, u16)>,
    /// The addresses and endpoints of the Service `default/kubernetes`.
    pub listed: ArcSwap<Vec<SocketAddr>>,
}

/// Whether policies can apply to an address. Names must not lead to such addresses, because the request was authorized
/// for the name only.
pub type IsProtected = dyn Fn(IpAddr) -> bool;
type Source = dyn Fn(EndpointHost, u16) -> LocalBoxFuture<'static, Result<Found, LookupError>>;

/// One per worker.
pub struct Resolver {
    source: Rc<Source>,
    /// The backends of URLs, by namespace.
    named: RefCell<AHashMap<(Arc<str>, Endpoint), Cluster>>,
    shares: Shares,
    pub last: Arc<LastAddresses>,
    pub is_protected: Rc<IsProtected>,
    /// `None` outside a cluster, where all addresses are allowed.
    pub api_server: Option<Arc<ApiServerAddresses>>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self {
            source: Rc::new(|host, port| Box::pin(async move { dns::look_up(&host, port).await })),
            named: RefCell::default(),
            shares: Shares::default(),
            last: Arc::default(),
            is_protected: Rc::new(|_| false),
            api_server: None,
        }
    }
}

impl Resolver {
    /// The backend for a URL of `owner`. Those of one namespace share their addresses.
    pub fn backend_of(&self, owner: &ObjectName, endpoint: &Endpoint, ejects: bool) -> Cluster {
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
            ejects,
            ..Balancing::default()
        })
    }

    /// The addresses of the name of `cluster`, unless a request must [wait](Self::resolve) for them. Starts a lookup if
    /// one is due.
    pub fn current(&self, cluster: &Cluster) -> Option<Arc<Cluster>> {
        let (.., resolution) = cluster.name()?;
        let answer = resolution.answer.load();
        let now = Moment::now();
        let (answer, addresses) = answer
            .as_ref()
            .and_then(|it| Some((it, it.addresses.as_ref().ok()?)))?;
        if is_due(answer, now)
            && let Ok(lock) = resolution.lookup.clone().try_lock_owned()
        {
            self.renew(cluster, lock);
        }
        (now < answer.expires.after(GRACE)).then(|| addresses.clone())
    }

    /// Waits for a lookup, unless the answer is valid. `cluster` must have a name.
    pub async fn resolve(&self, cluster: &Cluster) -> Result<Arc<Cluster>, UpstreamError> {
        let (.., resolution) = cluster.name().ok_or(FailureReason::NameNotFound)?;
        let lock = resolution.lookup.clone().lock_owned().await;
        if resolution
            .answer
            .load()
            .as_ref()
            .is_none_or(|answer| is_due(answer, Moment::now()))
        {
            self.renew(cluster, lock);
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
            None => Err(FailureReason::Exhausted(Exhausted::Backend).into()),
        }
    }

    /// Starts a lookup, unless the namespace has too many. It continues without requests.
    fn renew(&self, cluster: &Cluster, lock: OwnedMutexGuard<()>) {
        let Some((host, port, _)) = cluster.name() else {
            return;
        };
        let Some(share) = self
            .shares
            .take(&cluster.key.service.namespace, 1, MAX_LOOKUPS)
        else {
            return;
        };
        let api_server = self.api_server.clone().filter(|_| host.is_of_tenant());
        let found = (self.source)(host.clone(), port);
        let is_protected = self.is_protected.clone();
        let lookup = async move {
            let _share = share;
            let found = timeout(LOOKUP_TIMEOUT, found).await;
            let Found { addresses, ttl } = found.unwrap_or_else(|_| Err(LookupError::silent()))?;
            let mut addresses = match api_server {
                None => Ok(addresses),
                Some(api_server) => {
                    let judged = spawn_blocking(move || permitted(addresses, &api_server)).await;
                    judged
                        .unwrap_or_else(|error| Err(error.into()))
                        .map_err(|it| LookupError::Failed(it.to_string()))?
                }
            };
            // If none were left, connecting reports the denial.
            if let Ok(addresses) = &mut addresses
                && !addresses.iter().all(|address| is_protected(address.ip()))
            {
                addresses.retain(|address| !is_protected(address.ip()));
            }
            Ok((addresses, ttl))
        };
        spawn_local(publish(cluster.detached(), lookup, self.last.clone(), lock));
    }
}

/// If no address accepts connections, the name has probably moved before the end of its TTL.
fn is_due(answer: &Answer, now: Moment) -> bool {
    let is_unreachable = |cluster: &Arc<Cluster>| {
        cluster
            .failing()
            .filter(|(_, failure)| failure.kind != FailureKind::Ejected)
            .count()
            == cluster.endpoints.len()
    };
    now >= answer.expires
        || now >= answer.received.after(MIN_TTL)
            && answer.addresses.as_ref().is_ok_and(is_unreachable)
}

type Judged = Result<Vec<SocketAddr>, Reserved>;

/// Stores the result of `lookup` as the answer for `cluster`. Known addresses outlive a failure.
async fn publish(
    cluster: Cluster,
    lookup: impl Future<Output = Result<(Judged, Duration), LookupError>>,
    last: Arc<LastAddresses>,
    lock: OwnedMutexGuard<()>,
) {
    let Some((host, port, resolution)) = cluster.name() else {
        return;
    };
    let store = |addresses, ttl| {
        let now = Moment::now();
        resolution.answer.store(Some(Arc::new(Answer {
            addresses,
            received: now,
            expires: now.after(ttl),
        })));
    };
    let known = || match cluster.live() {
        LiveCluster::Newer(known) => Some(known),
        LiveCluster::Configured(_) => {
            Some(Arc::new(cluster.resolved_to(host, &last.get(host, port)?)))
        }
    };
    let report = |error: &LookupError| {
        let backend = &cluster.key;
        let name = &**host;
        tracing::warn!(%backend, name, %error, "cannot resolve a name, so its last addresses stay in use");
        last.fail(host, port, &error.to_string(), clock::now());
    };
    let mut lookup = Box::pin(lookup);
    let mut lock = Some(lock);
    let outcome = match timeout(PATIENCE, &mut lookup).await {
        Ok(outcome) => outcome,
        Err(_) => {
            if let Some(known) = known() {
                let end = Moment::now().after(LOOKUP_TIMEOUT);
                resolution.answer.store(Some(Arc::new(Answer {
                    addresses: Ok(known),
                    received: end,
                    expires: end,
                })));
                drop(lock.take());
            }
            match timeout(SILENCE, &mut lookup).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    if lock.is_none() {
                        report(&LookupError::silent());
                    }
                    lookup.await
                }
            }
        }
    };
    match (outcome, known()) {
        (Ok((addresses, ttl)), _) => {
            last.set(host, port, addresses.as_deref().unwrap_or_default());
            let addresses =
                addresses.map(|addresses| Arc::new(cluster.resolved_to(host, &addresses)));
            store(
                addresses.map_err(Unresolved::Refused),
                ttl.clamp(MIN_TTL, MAX_TTL),
            );
        }
        (Err(error @ LookupError::Failed(_)), Some(known)) => {
            report(&error);
            store(Ok(known), GRACE);
        }
        (Err(error), _) => {
            last.set(host, port, &[]);
            store(Err(Unresolved::NotFound(error.to_string().into())), MIN_TTL);
        }
    }
}

/// Blocks. Omits the addresses that the rule refuses; the inner error means that none is left.
fn permitted(mut found: Vec<SocketAddr>, api_server: &ApiServerAddresses) -> io::Result<Judged> {
    let ApiServerAddresses { configured, listed } = api_server;
    // Other ports cannot match, so their names need no lookup.
    let configured = configured
        .iter()
        .filter(|(_, port)| found.iter().any(|it| it.port() == *port));
    let mut api_server = Vec::clone(&listed.load());
    api_server.extend(
        configured
            .filter_map(|(server, port)| addresses_blocking(server, *port).ok())
            .flatten(),
    );
    let own = interfaces::addresses()?;
    let mut refusal = None;
    found.retain(|address| {
        judge(*address, &own, &api_server)
            .inspect_err(|it| refusal = Some(*it))
            .is_ok()
    });
    Ok(refusal.filter(|_| found.is_empty()).map_or(Ok(found), Err))
}
