//! Active health checks, for servers whose readiness no kubelet reports.
//!
//! [`run`] follows the snapshots. Each endpoint of a cluster with a [`HealthCheck`] has a task that
//! sends requests and updates the [`EndpointHealth`] that workers read. A cluster with a DNS name
//! has a task that resolves the name and does the same for its addresses.
//!
//! A tenant chooses the path and the server, so a check must reach no more than a request can. The
//! resolver has the workers' address rule, and workers also use the answers that it stores.

mod clients;
pub mod recovery;

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use portcullis_base::causes::with_causes;
use portcullis_base::clock;
use portcullis_net::deadlines::Deadlines;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::backends::endpoint_health::{EndpointHealth, FailedCheck, HealthCheck};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_tls::client::{ClientTls, MeshTls};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::{AbortHandle, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use self::clients::{CheckClient, CheckClients};
use crate::exchange::last_addresses::LastAddresses;
use crate::files::folder::{PublicFolder, own_paths};
use crate::upstream::pool::PoolLimits;
use crate::upstream::resolver::{ApiServerAddresses, NameResolver, protected_by_mesh};
use crate::upstream::{MeshTransport, Upstream, admission};

/// Consecutive failed checks after which an endpoint is unhealthy.
const FAILURES: u32 = 3;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The delay that coalesces several snapshots into one update.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// Maximum number of concurrent checks.
const MAX_CHECKS: usize = 64;
/// How often idle connections to node proxies are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("cannot resolve the name: {0}")]
    Name(String),
    #[error("{0}")]
    Request(String),
    #[error("HTTP status {0}")]
    Status(StatusCode),
    #[error("no response within {} seconds", TIMEOUT.as_secs())]
    Timeout,
}

/// An endpoint with its check, and the state that the results update.
struct CheckTarget {
    cluster: Arc<Cluster>,
    endpoint: Arc<Endpoint>,
    health: Arc<EndpointHealth>,
    check: Arc<HealthCheck>,
}

/// The state that all checks share.
struct HealthChecker {
    permits: Semaphore,
    /// Only one check per namespace waits for a permit, so that a namespace with many silent
    /// endpoints cannot starve the others.
    queues: RefCell<HashMap<Arc<str>, Rc<Mutex<()>>>>,
    resolver: NameResolver,
    shared: SharedSnapshot,
    clients: RefCell<CheckClients>,
    mesh_tls: MeshTls,
    /// Created on first use, so that a gateway without health checks runs no timer for it.
    upstream: OnceCell<Rc<Upstream>>,
}

impl HealthChecker {
    fn queue_of(&self, namespace: &Arc<str>) -> Rc<Mutex<()>> {
        let mut queues = self.queues.borrow_mut();
        queues.entry(namespace.clone()).or_default().clone()
    }

    /// Returns whether the endpoint may be checked. Mesh policies admit clients one by one, and a
    /// check has no client. In a folder, the operator has listed the addresses.
    fn may_check(&self, endpoint: &Endpoint) -> bool {
        let is_in_cluster = self.resolver.api_server.is_some();
        if !is_in_cluster && matches!(endpoint, Endpoint::Address(_)) {
            return true;
        }

        let snapshot = self.shared.load();
        !endpoint.addresses().any(|address| {
            (self.resolver.is_protected)(address.ip()) || snapshot.workloads.is_node_proxy(address)
        })
    }

    /// Returns the tunnel or the certificate, with the edge identity, that requests use to reach
    /// this endpoint. A STRICT pod would reject a direct check.
    fn transport(
        &self,
        cluster: &Cluster,
        endpoint: &Endpoint,
        link: BackendLink,
    ) -> MeshTransport {
        let snapshot = self.shared.load();
        let address = endpoint.policy_address();
        let hop = snapshot.edge_hop(link, address.ip(), &cluster.key.service.namespace);
        match hop.filter(|hop| hop.principal.is_some()) {
            Some(hop) => admission::transport(&snapshot, link, Some(hop.identity), address),
            None => MeshTransport::default(),
        }
    }

    fn upstream(&self) -> &Upstream {
        self.upstream.get_or_init(|| {
            let deadlines = Deadlines::new();
            let limits = PoolLimits::new(&self.shared.load().settings);
            let upstream = Upstream::new(limits, ClientTls::unverified(), deadlines.clone());
            let upstream = Rc::new(upstream.with_mesh(self.mesh_tls.clone()));

            let swept = upstream.clone();
            let sweep = move || {
                swept.sweep();
                Some(SWEEP_INTERVAL)
            };
            spawn_local(async move { deadlines.run(sweep).await });
            upstream
        })
    }
}

/// Stops the checks on drop.
struct RunningCheck {
    target: Rc<CheckTarget>,
    task: AbortHandle,
}

impl RunningCheck {
    fn start(target: Rc<CheckTarget>, checker: Rc<HealthChecker>) -> Self {
        let task = match target.cluster.name() {
            None if target.cluster.is_folder => spawn_local(target.clone().watch_folder(checker)),
            Some(_) => spawn_local(target.clone().watch_name(checker)),
            None => spawn_local(target.clone().watch(checker)),
        };
        Self {
            target,
            task: task.abort_handle(),
        }
    }
}

impl Drop for RunningCheck {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Checks the endpoints in the current snapshot until `shared` is dropped. `api_server` is set in a
/// cluster.
pub async fn run(
    shared: SharedSnapshot,
    api_server: Option<Arc<ApiServerAddresses>>,
    last_addresses: Arc<LastAddresses>,
    mesh_tls: MeshTls,
) {
    let mut resolver = NameResolver::default();
    resolver.api_server = api_server;
    resolver.last = last_addresses;
    resolver.is_protected = Rc::new(protected_by_mesh(shared.clone()));

    let mut published = shared.published();
    let checker = Rc::new(HealthChecker {
        permits: Semaphore::new(MAX_CHECKS),
        queues: RefCell::default(),
        resolver,
        shared: shared.clone(),
        clients: RefCell::default(),
        mesh_tls,
        upstream: OnceCell::new(),
    });
    spawn_local(recovery::run(checker.clone()));

    let mut running = HashMap::new();
    loop {
        running = update_checks(shared.load().checked_clusters.0.values(), running, &checker);
        if !running.is_empty() {
            checker.clients.replace(CheckClients::new(&shared.load()));
        }
        checker
            .queues
            .borrow_mut()
            .retain(|_, queue| Rc::strong_count(queue) > 1);
        if published.changed().await.is_err() {
            return;
        }
        sleep(DEBOUNCE).await;
    }
}

/// Starts and stops checks to match `clusters`. Unchanged ones continue. The key of a check is the
/// memory address of the health state that it updates.
fn update_checks<'a>(
    clusters: impl IntoIterator<Item = &'a Arc<Cluster>>,
    mut running: HashMap<usize, RunningCheck>,
    checker: &Rc<HealthChecker>,
) -> HashMap<usize, RunningCheck> {
    let mut wanted = HashMap::new();
    for target in clusters.into_iter().flat_map(check_targets).map(Rc::new) {
        let identity = Arc::as_ptr(&target.health).addr();
        // A check restarts if the balancing options change, because the addresses behind a DNS name
        // inherit them from the cluster that resolves it.
        let unchanged = running
            .remove(&identity)
            .filter(|RunningCheck { target: old, .. }| {
                old.check == target.check && old.cluster.balancing == target.cluster.balancing
            });
        let task = unchanged.unwrap_or_else(|| RunningCheck::start(target, checker.clone()));
        wanted.insert(identity, task);
    }

    // The remaining checks stop. Their endpoints are marked healthy, because nothing else would
    // bring them back.
    for RunningCheck { target, .. } in running.values() {
        target.health.check_passed();
        if target.cluster.name().is_some() {
            let addresses = target.cluster.live();
            for health in (0..).map_while(|at| addresses.health(at)) {
                health.check_passed();
            }
        }
    }
    wanted
}

fn check_targets(cluster: &Arc<Cluster>) -> impl Iterator<Item = CheckTarget> {
    let endpoints = cluster.check.iter().flat_map(|check| {
        cluster
            .endpoints
            .iter()
            .enumerate()
            .map(move |(at, endpoint)| (check, at, endpoint))
    });
    endpoints.filter_map(|(check, at, endpoint)| {
        Some(CheckTarget {
            cluster: cluster.clone(),
            endpoint: endpoint.clone(),
            health: cluster.health(at)?.clone(),
            check: check.clone(),
        })
    })
}

impl CheckTarget {
    /// Resolves the name at each interval, and keeps a check running for each of its addresses.
    async fn watch_name(self: Rc<Self>, checker: Rc<HealthChecker>) {
        let mut running = HashMap::new();
        loop {
            let addresses = checker
                .resolver
                .resolve(&self.cluster)
                .await
                .map_err(|error| with_causes(&error.into()));
            match &addresses {
                Ok(_) => self.passed(),
                Err(error) => self.failed(&CheckError::Name(error.clone())),
            }
            running = update_checks(&addresses, running, &checker);
            sleep(self.check.interval).await;
        }
    }

    /// Checks the endpoint at each interval. It takes [`FAILURES`] failures in a row to report it
    /// as failed, and one success to report it as healthy.
    async fn watch(self: Rc<Self>, checker: Rc<HealthChecker>) {
        // Jitter spreads out the checks of endpoints that start together.
        sleep(self.check.interval.min(DEBOUNCE).mul_f64(fastrand::f64())).await;

        let queue = checker.queue_of(&self.cluster.key.service.namespace);
        let mut failures = 0;
        loop {
            let outcome = {
                let turn = queue.lock().await;
                // The semaphore is never closed.
                let _permit = checker.permits.acquire().await;
                drop(turn);
                self.check(&checker).await
            };

            match outcome {
                Ok(()) => {
                    failures = 0;
                    self.passed();
                }
                Err(error) => {
                    failures += 1;
                    if failures >= FAILURES {
                        self.failed(&error);
                    }
                }
            }
            sleep(self.check.interval).await;
        }
    }

    /// Opens the folder at each interval, so that a fault shows before a visitor meets it.
    async fn watch_folder(self: Rc<Self>, checker: Rc<HealthChecker>) {
        let Endpoint::Folder(path) = &*self.endpoint else {
            return;
        };
        let fail = |fault: String| {
            self.health.folder_fault.store(Some(fault.clone().into()));
            self.failed(&CheckError::Request(format!("the folder {fault}")));
        };
        loop {
            let (path, own) = (
                PathBuf::from(&**path),
                own_paths(&checker.shared.load().settings),
            );
            let mut opened = spawn_blocking(move || PublicFolder::open(&path, &own).map(drop));

            // A disk that hangs gets no second thread.
            let outcome = match timeout(TIMEOUT, &mut opened).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    fail("does not respond: check its disk or its server".into());
                    opened.await
                }
            };
            match outcome {
                Ok(Err(fault)) => fail(fault.to_string()),
                _ => self.passed(),
            }
            sleep(self.check.interval).await;
        }
    }

    fn passed(&self) {
        if self.health.check_passed() {
            tracing::info!(backend = %self.cluster.key, endpoint = %self.endpoint, "endpoint is healthy again");
        }
    }

    fn failed(&self, error: &CheckError) {
        if self.health.check_failed(clock::now()) {
            self.cluster.failures.add_one();
            let backend = &self.cluster.key;
            let endpoint = &self.endpoint;
            tracing::warn!(%backend, %endpoint, %error, "endpoint is unhealthy");
        }
    }

    /// Checks the endpoint once. It passes if it does for one of its routes, so that a mistake in
    /// one route takes no server from the others.
    async fn check(&self, checker: &HealthChecker) -> Result<(), CheckError> {
        // Such an endpoint counts as healthy, as it would without the annotation.
        if !checker.may_check(&self.endpoint) {
            return Ok(());
        }

        let clients = checker.clients.borrow().of(&self.cluster.key);
        let mut outcome = Ok(());
        for client in clients {
            outcome = self.send(&client, checker).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Sends one check request. A 2xx or 3xx response passes.
    async fn send(&self, client: &CheckClient, checker: &HealthChecker) -> Result<(), CheckError> {
        let Self {
            cluster, endpoint, ..
        } = self;
        let link = BackendLink::of_request(&client.policy, || false);
        let transport = checker.transport(cluster, endpoint, link);
        let host = client.host_at(endpoint);
        let request = clients::request(&self.check.path, &host);

        let upstream = checker.upstream();
        let sent = upstream.status_of(cluster, endpoint, transport, &client.policy, request);
        let (status, error) = match timeout(TIMEOUT, sent).await {
            Ok(Ok(status)) if status.is_success() || status.is_redirection() => return Ok(()),
            Ok(Ok(status)) => (Some(status), CheckError::Status(status)),
            Ok(Err(error)) => (None, CheckError::Request(with_causes(&error.into()))),
            Err(_) => (None, CheckError::Timeout),
        };

        let tls = link != BackendLink::Plain;
        let failed = FailedCheck { host, tls, status };
        self.health.failed_check.store(Some(failed.into()));
        Err(error)
    }
}
