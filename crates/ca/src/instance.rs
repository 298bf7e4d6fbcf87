//! A running CA: the controller, CSR service, bundle endpoint, pod certificate signer and leader
//! election.
//!
//! `portcullis ca serve` runs it in the foreground, and the gateway runs it in a separate thread.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use arc_swap::ArcSwap;
use portcullis_base::names::object::ObjectName;
use portcullis_base::pod::PodIdentity;
use portcullis_net::control_port::stopped;
use portcullis_tls::own_identity::OwnIdentity;
use portcullis_tls::spiffe::{SpiffeError, SpiffeId};
use time::OffsetDateTime;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::accounts::AccountOptions;
use super::authn::Authenticators;
use super::authn::accounts::KnownAccounts;
use super::authn::api_server::ApiServer;
use super::authn::impersonation::{Impersonation, PodIndex};
use super::authn::issuers::{FetchedKeys, IssuerOptions, KeysError, TokenIssuers};
use super::authn::token_review::TokenReviewer;
use super::authority::{Authority, TrustWarning, TtlPolicy};
use super::bundle::RootBundle;
use super::bundle_endpoint::BundleEndpoint;
use super::clock::{ClockProblem, WallAndMonotonic};
use super::controller::{CaController, ControllerOptions};
use super::leadership::Leadership;
use super::listener;
use super::metrics::CaMetrics;
use super::own_certificate::{OwnCertificate, OwnCertificateError};
use super::pod_certificates::PodCertificateOptions;
use super::pod_certificates::signer::PodCertificateSigner;
use super::server_certificate::{ServerCertificate, csr_tls};
use super::service::{CertificateService, SigningLimits};
use super::signing_ca::{CaSource, SigningCaError};
use super::store::any::AnyStore;
use super::store::kubernetes::{KubernetesStore, WatchOptions};
use super::store::{CaStore, ChangeToken};

/// Delay after a change, to process several changes together.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How often to retry loading a signer for the published roots.
const WAITING_INTERVAL: Duration = Duration::from_secs(1);
/// How long the CSR service waits at startup for the first list of accounts.
const FIRST_ACCOUNTS_WAIT: Duration = Duration::from_secs(5);
/// Lower limit of [`InstanceOptions::resync`].
const MIN_RESYNC_INTERVAL: Duration = Duration::from_millis(100);

/// The whole configuration of an [`Instance`].
#[derive(Clone, Debug)]
pub struct InstanceOptions {
    pub controller: ControllerOptions,
    pub source: CaSource,
    /// Determines the DNS names in certificates from the CSR service, even if the CA writes no
    /// Secrets.
    pub accounts: AccountOptions,
    /// Limits Secrets and ConfigMaps in a cluster to these namespaces; empty means all.
    pub namespaces: Vec<String>,
    /// Has no effect outside a cluster.
    pub pod_certificates: Option<PodCertificateOptions>,
    /// Verifies tokens with the API server.
    pub token_review: bool,
    pub ttl: TtlPolicy,
    /// DNS names and IP addresses in the certificate of the CSR service.
    pub hosts: Vec<String>,
    pub issuers: Vec<IssuerOptions>,
    /// Root certificates for https key sets. `None` means the public roots and the system trust
    /// store.
    pub issuer_roots: Option<RootBundle>,
    /// Initial key sets, and later the fetched ones.
    pub fetched_keys: FetchedKeys,
    /// Accepted audiences; a token needs one of them.
    pub audiences: Vec<String>,
    /// The accounts, as (namespace, name), that may request certificates for the workloads on their
    /// node.
    pub trusted: BTreeSet<(String, String)>,
    /// Serves xDS to ztunnel on the CSR service's port. The CA then watches no pods, and gets them
    /// through its [`PodSink`].
    pub xds: Option<portcullis_xds::XdsServer>,
    /// The `clusterid` of the CA's own cluster.
    pub cluster: String,
    /// The gateway's account, and the identity that the CA keeps up to date.
    pub own: Option<(ObjectName, OwnIdentity)>,
    /// Identity in the leader election.
    pub pod: PodIdentity,
    /// How often to reconcile when no change is detected.
    pub resync: Duration,
    /// The maximum number of connections that the open file limit allows.
    pub max_connections: usize,
}

/// The bound ports of the CSR service and the bundle endpoint; `None` disables one.
#[derive(Debug, Default)]
pub struct CaListeners {
    pub csr: Option<TcpListener>,
    pub bundle: Option<TcpListener>,
}

impl CaListeners {
    pub fn iter(&self) -> impl Iterator<Item = &TcpListener> {
        self.csr.iter().chain(&self.bundle)
    }

    pub fn try_clone(&self) -> std::io::Result<Self> {
        let clone = |listener: &Option<TcpListener>| {
            listener.as_ref().map(TcpListener::try_clone).transpose()
        };
        Ok(Self {
            csr: clone(&self.csr)?,
            bundle: clone(&self.bundle)?,
        })
    }
}

/// A failure that stops the CA, or keeps it from starting.
#[derive(Debug, thiserror::Error)]
pub enum InstanceError {
    #[error(transparent)]
    Start(#[from] SigningCaError),
    #[error("keys of token issuers: {0}")]
    Keys(#[from] KeysError),
    #[error("certificate of the CSR service: {0}")]
    ServerCertificate(#[from] OwnCertificateError),
    #[error("identity of the gateway: {0}")]
    Identity(#[from] SpiffeError),
    #[error("CSR service: {0}")]
    Service(#[from] std::io::Error),
}

/// A failure that the CA survives. The message completes a sentence whose subject is the CA.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaProblem {
    #[error("waits, and issues nothing: {0}")]
    Waiting(String),
    #[error("writes no Secrets and ConfigMaps, because it must be able to {requirement}: {error}")]
    Election { requirement: String, error: String },
    #[error("keeps its current signing certificate: {0}")]
    Root(String),
    #[error("cannot provide pod certificates: {0}")]
    PodCertificates(String),
    #[error(transparent)]
    Trust(TrustWarning),
    #[error(transparent)]
    Clock(ClockProblem),
}

impl CaProblem {
    fn is_about_trust(&self) -> bool {
        matches!(self, Self::Root(_) | Self::Trust(_) | Self::Clock(_))
    }
}

/// A CA that has loaded its signer and is ready to run.
pub struct Instance {
    store: AnyStore,
    options: InstanceOptions,
    controller: CaController<AnyStore>,
    service: Arc<CertificateService>,
    server_certificate: ServerCertificate,
    own: Option<OwnCertificate>,
    issuers: TokenIssuers,
    metrics: CaMetrics,
}

impl Instance {
    /// Loads or creates the CA, and calls `report` while it waits for a signer. Must be called
    /// within a Tokio runtime, which then runs the watches.
    pub async fn start(
        store: AnyStore,
        options: InstanceOptions,
        metrics: CaMetrics,
        report: impl Fn(&[CaProblem]),
    ) -> Result<Self, InstanceError> {
        let store = store.follow(&WatchOptions {
            storage_namespace: options.controller.root.storage_namespace.clone(),
            namespaces: options.namespaces.clone(),
            accounts: options.controller.accounts.is_some(),
            hosts: options.controller.hosts.is_some(),
            pods: watches_pods(&options),
        });
        let issuers = TokenIssuers::load(
            options.issuers.clone(),
            options.audiences.clone(),
            options.issuer_roots.clone(),
            options.fetched_keys.clone(),
        )
        .await?;

        // A gateway in the same process gets its mesh certificate directly from this CA.
        let own = gateway_certificate(&options)?;
        let controller = wait_for_signer(&store, &options, own.as_ref(), &metrics, report).await?;
        let authority = controller.authority();
        let server_certificate =
            ServerCertificate::new(csr_tls, &options.hosts, authority.load_full(), now())?;

        let authenticators = authenticators(&store, &options, &issuers);
        let service = CertificateService::new(
            authority,
            authenticators,
            options.ttl,
            SigningLimits::default(),
            metrics.clone(),
            now,
        )
        .with_account_options(options.accounts.clone());
        // No impersonation succeeds until the pods have been listed.
        service.set_impersonation(Impersonation {
            trusted: options.trusted.clone(),
            clusters: BTreeMap::new(),
        });

        // The accounts supply requested DNS names, and stop a deleted account's certificate from
        // renewing. A CA that writes no Secrets for them may lack the permission to read them.
        if checks_accounts(&store, &options) {
            service.set_accounts(first_accounts(&store, &options.namespaces).await);
        }

        Ok(Self {
            store,
            options,
            controller,
            service: Arc::new(service),
            server_certificate,
            own,
            issuers,
            metrics,
        })
    }

    pub fn pod_sink(&self) -> PodSink {
        PodSink::new(&self.options, &self.service)
    }

    /// Runs until `stop` becomes true, then drains open calls. Calls `report` when the problems
    /// change.
    pub async fn run(
        self,
        listeners: CaListeners,
        mut stop: watch::Receiver<bool>,
        report: impl Fn(&[CaProblem]),
    ) -> Result<(), InstanceError> {
        let mut threads = self.serve_ports(listeners, &stop)?;
        let Self {
            store,
            options,
            mut controller,
            service,
            mut server_certificate,
            mut own,
            issuers,
            metrics,
        } = self;
        let authority = controller.authority();
        let mut tasks = JoinSet::new();

        let storage_namespace = options.controller.root.storage_namespace.clone();
        let mut leadership =
            Leadership::start(&store, &storage_namespace, &options.pod, stop.clone());
        controller.set_leadership(leadership.is_leader.clone());

        let (problem_sender, mut signer_problem) = watch::channel(None);

        // PodCertificateRequests only exist in a cluster.
        if let (AnyStore::Kubernetes(_), Some(signer_options)) =
            (&store, options.pod_certificates.clone())
        {
            let signer = PodCertificateSigner {
                options: signer_options,
                scope: options.namespaces.clone(),
                authority: Arc::clone(&authority),
                is_leader: leadership.is_leader.clone(),
                metrics: metrics.pod_certificates.clone(),
                problem: problem_sender,
            };
            threads.run_signer(signer, stop.clone())?;
        }
        spawn_authn_updates(&mut tasks, &store, &options, issuers, &service);

        let mut reported = Vec::new();

        // The lower limit keeps an interval of zero from causing a panic or a busy loop.
        let mut resync = interval(options.resync.max(MIN_RESYNC_INTERVAL));
        resync.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = resync.tick() => {}
                // These two wake the loop so that a changed problem is reported at once.
                Ok(()) = leadership.error.changed() => {}
                Ok(()) = signer_problem.changed() => {}
                // The delay lets one run handle several changes.
                () = controller.changed() => sleep(DEBOUNCE).await,
                _ = stop.wait_for(|stop| *stop) => break,
            }

            // Cancelling a reconciliation is safe, because each object is written atomically.
            let time = controller.time(WallAndMonotonic::now());
            tokio::select! {
                () = controller.reconcile(time) => {}
                // A replica that loses the leadership must stop writing at once.
                () = leadership.lost() => {}
                _ = stop.wait_for(|stop| *stop) => break,
            }

            let problems = current_problems(&controller, &leadership, &signer_problem);
            let has_trust_problem = problems.iter().any(CaProblem::is_about_trust);
            metrics.has_problem.set(has_trust_problem.into());
            if problems != reported {
                report(&problems);
                reported = problems;
            }

            let is_waiting = authority.load().is_waiting();
            metrics.is_waiting.set(is_waiting.into());
            if is_waiting {
                present_stored_identity(own.as_ref(), &store, &storage_namespace).await;
            }

            // With an RSA signer, this process's certificates get RSA keys, which are slow to
            // generate.
            let authority = Arc::clone(&authority);
            let renewal = tokio::task::spawn_blocking(move || {
                renew_own_certificates(&mut server_certificate, own.as_mut(), &authority);
                (server_certificate, own)
            });
            (server_certificate, own) = renewal.await.map_err(std::io::Error::other)?;
        }

        // The election releases its Lease as it ends, so that the next leader need not wait.
        let _ = leadership.task.await;
        Ok(threads.join().await?)
    }

    /// Starts a thread for the CSR service and one for the bundle endpoint, if they have a port.
    fn serve_ports(
        &self,
        listeners: CaListeners,
        stop: &watch::Receiver<bool>,
    ) -> Result<ServiceThreads, InstanceError> {
        let mut threads = ServiceThreads::default();

        if let Some(socket) = listeners.csr {
            let tls = self.server_certificate.tls();
            let services = listener::GrpcServices {
                certificates: Arc::clone(&self.service),
                xds: self.options.xds.clone(),
            };
            let max_connections = self.options.max_connections;
            let stop = stop.clone();
            threads.serve("ca-service", socket, move |socket| {
                listener::serve(socket, tls, services, max_connections, stop)
            })?;
        }

        if let Some(socket) = listeners.bundle {
            let authority = self.controller.authority();
            let trust_domain = &self.options.controller.root.trust_domain;
            let endpoint =
                BundleEndpoint::new(authority, trust_domain, &self.options.hosts, now())?;
            let stop = stop.clone();
            threads.serve("ca-bundle", socket, move |socket| {
                endpoint.serve(socket, stop)
            })?;
        }

        Ok(threads)
    }
}

fn gateway_certificate(options: &InstanceOptions) -> Result<Option<OwnCertificate>, SpiffeError> {
    let Some((account, identity)) = &options.own else {
        return Ok(None);
    };
    let trust_domain = &options.controller.root.trust_domain;
    let id = SpiffeId::new(trust_domain, &account.namespace, &account.name)?;
    Ok(Some(OwnCertificate::new(
        id,
        options.ttl.default,
        identity.clone(),
    )))
}

/// Starts the tasks that supply the CSR service with the current accounts, pods and token issuer
/// keys.
fn spawn_authn_updates(
    tasks: &mut JoinSet<()>,
    store: &AnyStore,
    options: &InstanceOptions,
    issuers: TokenIssuers,
    service: &Arc<CertificateService>,
) {
    // A CA that writes no Secrets for accounts may lack the permission to read them.
    if checks_accounts(store, options) {
        tasks.spawn(follow_accounts(
            store.clone(),
            options.clone(),
            Arc::clone(service),
        ));
    }

    // Pods only exist in a cluster. They are needed to authorize trusted node agents, and with xDS
    // they come from its server instead.
    if let AnyStore::Kubernetes(store) = store
        && watches_pods(options)
    {
        tasks.spawn(follow_pods(store.clone(), PodSink::new(options, service)));
    }

    // Without configured issuers, there are no keys to refresh.
    if !options.issuers.is_empty() {
        let initial = authenticators(store, options, &issuers);
        let service = Arc::clone(service);
        tasks.spawn(issuers.follow(move |jwt| {
            service.set_authenticators(Authenticators {
                jwt,
                ..initial.clone()
            })
        }));
    }
}

/// Renews the certificates that this process presents, if they are due or the authority changed.
fn renew_own_certificates(
    server: &mut ServerCertificate,
    gateway: Option<&mut OwnCertificate>,
    authority: &ArcSwap<Authority>,
) {
    match server.refresh(&authority.load_full(), now()) {
        Ok(false) => {}
        Ok(true) => tracing::info!("renewed the certificate of the CSR service"),
        Err(error) => {
            tracing::error!(%error, "cannot renew the CSR service's certificate; the current one stays in use")
        }
    }

    let Some(gateway) = gateway else { return };
    match gateway.refresh(&authority.load_full(), now()) {
        Ok(false) => {}
        Ok(true) => tracing::info!("renewed the workload certificate of the gateway"),
        Err(error) => {
            tracing::error!(%error, "cannot renew the gateway's workload certificate; the current one stays in use")
        }
    }
}

fn authenticators(
    store: &AnyStore,
    options: &InstanceOptions,
    issuers: &TokenIssuers,
) -> Authenticators {
    let token_review = match store {
        AnyStore::Kubernetes(store) if options.token_review => {
            let server = ApiServer::new(store.api().clone(), &options.cluster);
            Some(TokenReviewer::new(
                Arc::new(server),
                options.audiences.clone(),
            ))
        }
        _ => None,
    };
    let trust_domain = options.controller.root.trust_domain.clone();
    Authenticators {
        trust_domain,
        jwt: issuers.current(),
        unknown_key: issuers.unknown_key(),
        token_review,
    }
}

/// The threads that serve clients. Each service has its own, so that long reconciliations do not
/// delay it.
#[derive(Default)]
struct ServiceThreads(Vec<thread::JoinHandle<()>>);

impl ServiceThreads {
    fn spawn(
        &mut self,
        name: &str,
        runtime: Runtime,
        work: impl AsyncFnOnce() + Send + 'static,
    ) -> std::io::Result<()> {
        self.0.push(
            thread::Builder::new()
                .name(name.to_owned())
                .spawn(move || {
                    lower_thread_priority();
                    runtime.block_on(work());
                })?,
        );
        Ok(())
    }

    fn serve<F: Future<Output = ()>>(
        &mut self,
        name: &str,
        socket: TcpListener,
        serve: impl FnOnce(tokio::net::TcpListener) -> F + Send + 'static,
    ) -> std::io::Result<()> {
        let runtime = runtime()?;
        socket.set_nonblocking(true)?;
        let socket = {
            let _inside = runtime.enter();
            tokio::net::TcpListener::from_std(socket)?
        };
        self.spawn(name, runtime, async move || serve(socket).await)
    }

    fn run_signer(
        &mut self,
        signer: PodCertificateSigner,
        mut stop: watch::Receiver<bool>,
    ) -> std::io::Result<()> {
        self.spawn("ca-signer", runtime()?, async move || {
            tokio::select! {
                _ = signer.run() => {}
                () = stopped(&mut stop) => {}
            }
        })
    }

    async fn join(self) -> std::io::Result<()> {
        let join = move || self.0.into_iter().try_for_each(thread::JoinHandle::join);
        match tokio::task::spawn_blocking(join).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(std::io::Error::other("a thread panicked")),
        }
    }
}

fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

/// Lowers this thread's priority, so that the workers that serve requests take precedence. On
/// Linux, priorities are per thread.
pub fn lower_thread_priority() {
    if let Err(error) = rustix::process::nice(5) {
        tracing::debug!(%error, "cannot lower the priority of the CA thread");
    }
}

/// Starts the controller, and waits while there is no valid signer for the published roots. Exiting
/// instead would hide the `portcullis_ca_waiting` metric, and stop a gateway in the same process.
async fn wait_for_signer(
    store: &AnyStore,
    options: &InstanceOptions,
    own: Option<&OwnCertificate>,
    metrics: &CaMetrics,
    report: impl Fn(&[CaProblem]),
) -> Result<CaController<AnyStore>, SigningCaError> {
    let mut reported = None;
    loop {
        let started = CaController::start(
            store.clone(),
            options.controller.clone(),
            &options.source,
            metrics.clone(),
            now,
        )
        .await;
        let error = match started {
            // A wrong clock can make every signer seem invalid, and may be corrected without a
            // restart.
            Err(error) if error.is_about_time() => format!("{error}; check the clock"),
            // Once the CA is waiting, no error is fatal, because a restore can bring the files back
            // one by one.
            Err(error) if error.lacks_signer() || reported.is_some() => error.to_string(),
            Err(error) => return Err(error),
            Ok(controller) => {
                let is_waiting = controller.authority().load().is_waiting();
                metrics.is_waiting.set(is_waiting.into());
                return Ok(controller);
            }
        };

        let namespace = &options.controller.root.storage_namespace;
        present_stored_identity(own, store, namespace).await;

        metrics.is_waiting.set(1);
        let problem = CaProblem::Waiting(error);
        if reported.as_ref() != Some(&problem) {
            reported = Some(problem.clone());
            report(&[problem]);
        }
        sleep(WAITING_INTERVAL).await;
    }
}

/// While the CA waits, a gateway in this process can still join the mesh with a certificate that
/// was issued earlier.
async fn present_stored_identity(own: Option<&OwnCertificate>, store: &AnyStore, namespace: &str) {
    let Some(own) = own else { return };
    if own
        .load_from_secret(store, namespace, now())
        .await
        .is_some()
    {
        tracing::info!(
            "the gateway presents the certificate in the Secret of its account while the CA waits"
        );
    }
}

fn current_problems(
    controller: &CaController<AnyStore>,
    leadership: &Leadership,
    signer_problem: &watch::Receiver<Option<String>>,
) -> Vec<CaProblem> {
    let mut problems = Vec::new();
    // A wrong clock explains any root error, so only the clock is reported.
    if let Some(problem) = controller.clock_problem() {
        problems.push(CaProblem::Clock(problem));
    } else if let Some(error) = controller.root_error() {
        if controller.authority().load().is_waiting() {
            problems.push(CaProblem::Waiting(error.to_owned()));
        } else {
            problems.push(CaProblem::Root(error.to_owned()));
        }
    }
    if let Some(error) = leadership.error.borrow().clone() {
        let requirement = leadership.requirement.clone();
        problems.push(CaProblem::Election { requirement, error });
    }
    problems.extend(controller.warnings(now()).into_iter().map(CaProblem::Trust));
    if let Some(problem) = signer_problem.borrow().clone() {
        problems.push(CaProblem::PodCertificates(problem));
    }
    problems
}

/// Returns whether the CSR service reads ServiceAccounts. A CA that writes no Secrets for them may
/// lack the permission.
fn checks_accounts(store: &AnyStore, options: &InstanceOptions) -> bool {
    options.controller.accounts.is_some() && store.has_accounts()
}

/// Waits briefly for the watch, because certificates that are issued before its first list lack
/// the names of requested Services.
async fn first_accounts(store: &AnyStore, namespaces: &[String]) -> KnownAccounts {
    let listed = async {
        loop {
            match store.accounts().await {
                Ok(accounts) => return KnownAccounts::new(namespaces, accounts),
                Err(_) => sleep(DEBOUNCE).await,
            }
        }
    };

    match timeout(FIRST_ACCOUNTS_WAIT, listed).await {
        Ok(accounts) => accounts,
        Err(_) => {
            tracing::warn!(
                "the ServiceAccounts are not listed yet: until they are, certificates from the CSR \
                 service lack the DNS names of requested Services"
            );
            KnownAccounts::unread(namespaces)
        }
    }
}

/// Keeps the accounts of the CSR service up to date.
async fn follow_accounts(
    store: AnyStore,
    options: InstanceOptions,
    service: Arc<CertificateService>,
) {
    let resync = options.resync.max(MIN_RESYNC_INTERVAL);
    let mut seen: Option<ChangeToken> = None;
    loop {
        let token = store.change_token().await.ok();
        if (token.is_none() || token != seen)
            && let Ok(accounts) = store.accounts().await
        {
            service.set_accounts(KnownAccounts::new(&options.namespaces, accounts));
            seen.clone_from(&token);
        }

        // The timeout is needed because not every directory supports change notifications.
        match &token {
            Some(token) => _ = timeout(resync, store.changed(token)).await,
            None => sleep(resync).await,
        }
        sleep(DEBOUNCE).await;
    }
}

/// Supplies the CSR service with the pods that it needs to authorize node agents.
pub struct PodSink {
    service: Arc<CertificateService>,
    trusted: BTreeSet<(String, String)>,
    cluster: String,
}

impl PodSink {
    fn new(options: &InstanceOptions, service: &Arc<CertificateService>) -> Self {
        Self {
            service: Arc::clone(service),
            trusted: options.trusted.clone(),
            cluster: options.cluster.clone(),
        }
    }

    pub fn set(&self, pods: PodIndex) {
        let pods = Arc::new(pods);
        // Callers name the CA's own cluster by its ID or by an empty one.
        let clusters = [String::new(), self.cluster.clone()].map(|name| (name, Arc::clone(&pods)));
        self.service.set_impersonation(Impersonation {
            trusted: self.trusted.clone(),
            clusters: clusters.into(),
        });
    }
}

fn watches_pods(options: &InstanceOptions) -> bool {
    !options.trusted.is_empty() && options.xds.is_none()
}

async fn follow_pods(store: KubernetesStore, sink: PodSink) {
    let Some(mut changes) = store.pod_changes() else {
        return;
    };
    loop {
        changes.mark_unchanged();
        if let Some(pods) = store.pods() {
            sink.set(PodIndex::new(pods));
        }

        if changes.changed().await.is_err() {
            return;
        }
        sleep(DEBOUNCE).await;
    }
}

fn now() -> OffsetDateTime {
    OffsetDateTime::now_utc()
}
