//! Drives the planner: passes it events and the time, runs its jobs and publishes the results.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use portcullis_base::causes::with_causes;
use portcullis_base::clock::{Timestamp, now, since_epoch};
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostName;
use portcullis_certs::keys::KeyPair;
use portcullis_settings::Settings;
use portcullis_snapshot::tls::challenges::Challenges;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::accounts::AcmeAccounts;
use super::activity::AcmeActivity;
use super::ask::AskClient;
use super::certificate::StoredFingerprint;
use super::challenge::ChallengeSolver;
use super::document::{DocumentId, StateDocument};
use super::order::{AccountState, AcmeClient};
use super::planner::{AcmePlanner, CustomerOrder, JobReport};
use super::renewal::Suggestion;
use super::storage::Storage;
use super::subject::{AcmeSubject, WantedCertificates};
use crate::revocation::RevocationUpdate;

/// The longest sleep. Polling is needed because a clock change and a host's first handshake send no
/// event.
const TICK: Duration = Duration::from_secs(1);
/// If the system clock and the monotonic clock diverge by this many seconds, the system time was
/// set.
const MIN_CLOCK_JUMP: f64 = 2.0;

/// The channels to and from the revocation checks.
pub struct Revocations {
    /// Fingerprints of revoked certificates. Those that ACME has issued are replaced at once.
    pub found: mpsc::UnboundedReceiver<Fingerprint>,
    /// Receives the renewal information, which may announce a revocation.
    pub checks: mpsc::UnboundedSender<RevocationUpdate>,
}

/// The results that the task publishes to the control loop.
#[derive(Default)]
pub struct Issued {
    /// All stored certificates, including those for names that are not wanted.
    pub pairs: BTreeMap<AcmeSubject, Arc<KeyPair>>,
    pub failures: BTreeMap<AcmeSubject, String>,
    /// The names in `failures` that are waiting for a rate limit to end.
    pub limited: BTreeSet<AcmeSubject>,
    /// The names that are ordered and served even while another certificate covers them.
    pub forced: BTreeSet<AcmeSubject>,
    /// Whether the CA has certified each name that no public CA may, once it has answered.
    pub internal_names: BTreeMap<AcmeSubject, bool>,
    /// The names that are ordered before their cover ends, and from when.
    pub early_starts: BTreeMap<AcmeSubject, Timestamp>,
    /// The hosts whose order waits for their first handshake.
    pub on_demand: BTreeSet<HostName>,
    pub customer_orders: BTreeMap<AcmeSubject, CustomerOrder>,
    /// Whether `problem` reports invalid accounts, in which case no order starts.
    pub lacks_accounts: bool,
    /// The names that `acme-ask-url` has approved. The caller must request them.
    pub customers: BTreeSet<HostName>,
    /// Why no certificate can be ordered.
    pub problem: Option<String>,
    /// A warning for each account that cannot be registered.
    pub account_warnings: BTreeSet<String>,
    /// A warning for each domain whose handover cannot finish in time.
    pub handover_warnings: Vec<String>,
}

/// The ACME client of a gateway. It must run on a local runtime.
pub struct AcmeTask {
    client: Rc<AcmeClient>,
    planner: AcmePlanner,
    activity: Arc<AcmeActivity>,
    invalid_accounts: Option<String>,
    requested: watch::Receiver<WantedCertificates>,
    /// `requested` without `waiting`.
    wanted: Rc<WantedCertificates>,
    on_demand: bool,
    /// Hosts whose first certificate is ordered at their first handshake.
    waiting: BTreeSet<HostName>,
    revocations: Revocations,
    /// Stored certificates that cannot be served, so that they are parsed only once.
    damaged: BTreeSet<StoredFingerprint>,
    clock: Clock,
    jobs: JoinSet<JobReport>,
    challenges: Arc<Challenges>,
    issued: watch::Sender<Issued>,
}

impl AcmeTask {
    /// Reads the stored certificates, so that the first snapshot has them. Does not contact a CA.
    pub async fn restore(
        settings: &Settings,
        storage: Storage,
        holder: String,
        wanted: watch::Receiver<WantedCertificates>,
        revocations: Revocations,
        activity: Arc<AcmeActivity>,
    ) -> Self {
        // Invalid accounts must not stop the gateway. It runs without any, and reports the error.
        let (accounts, invalid_accounts) = match AcmeAccounts::load(settings) {
            Ok(accounts) => (accounts, None),
            Err(error) => (AcmeAccounts::default(), Some(with_causes(&error))),
        };
        storage.load().await;

        let account_states = accounts
            .all()
            .iter()
            .map(|_| AccountState::default())
            .collect();
        let mut task = Self {
            client: Rc::new(AcmeClient {
                storage: storage.into(),
                holder,
                solver: ChallengeSolver::new(settings).into(),
                ask: AskClient::new(settings, activity.clone()),
                account_states,
            }),
            planner: AcmePlanner::new(accounts),
            activity,
            invalid_accounts,
            requested: wanted,
            wanted: Rc::default(),
            on_demand: settings.acme_on_demand,
            waiting: BTreeSet::new(),
            revocations,
            damaged: BTreeSet::new(),
            clock: Clock::read(),
            jobs: JoinSet::new(),
            challenges: Arc::default(),
            issued: watch::Sender::default(),
        };

        task.observe();
        task.publish();
        task
    }

    pub fn solver(&self) -> Rc<ChallengeSolver> {
        self.client.solver.clone()
    }

    pub fn accounts(&self) -> AcmeAccounts {
        self.planner.accounts().clone()
    }

    pub fn storage_error(&self) -> Option<String> {
        self.client.storage.fault()
    }

    pub fn challenges(&self) -> Arc<Challenges> {
        self.challenges.clone()
    }

    pub fn issued(&self) -> watch::Receiver<Issued> {
        self.issued.subscribe()
    }

    /// Runs until the sender of the wanted names is dropped, then releases its leases.
    pub async fn run(mut self) {
        let client = self.client.clone();
        let challenges = self.challenges.clone();
        let requested = self.requested.clone();
        let approve = async {
            match &client.ask {
                Some(ask) => {
                    ask.run(challenges.unknown_names(), requested, &client.storage)
                        .await
                }
                None => std::future::pending().await,
            }
        };
        let accounts = self.planner.accounts().all().to_vec();
        let register = async {
            let accounts = accounts.iter().enumerate();
            join_all(accounts.map(|(issuer, account)| client.register_in_advance(issuer, account)))
                .await;
            // Finishing the registrations must not end the `select!` below.
            std::future::pending().await
        };
        tokio::select! {
            () = client.storage.follow() => {}
            () = register => {}
            () = approve => {}
            () = self.reconcile() => {}
        }

        self.jobs.shutdown().await;
        if let Err(error) = self.release_leases().await {
            tracing::warn!(
                error = with_causes(&error),
                "interrupted ACME orders wait until their leases expire"
            );
        }
    }

    /// Runs the main loop: starts jobs, waits for an event, and passes it to the planner.
    async fn reconcile(&mut self) {
        self.follow_requests();
        loop {
            let sleep = self.start_jobs();
            let mut report = None;
            tokio::select! {
                changed = self.requested.changed() => match changed {
                    Ok(()) => self.follow_requests(),
                    Err(_) => return,
                },
                // Revoked certificates are ordered again. All pending ones are taken at once, so
                // that the names are scanned only once.
                Some(first) = self.revocations.found.recv() => {
                    let others = std::iter::from_fn(|| self.revocations.found.try_recv().ok());
                    let revoked: BTreeSet<_> = others.chain([first]).collect();
                    self.planner.reject(|fingerprint| revoked.contains(&fingerprint.0));
                }
                Some(Ok(finished)) = self.jobs.join_next() => report = Some(finished),
                () = self.client.storage.changed.notified() => {}
                () = tokio::time::sleep(sleep) => {}
            }

            // The planner must see what a job has stored before it gets the report.
            self.observe();
            if let Some(report) = report {
                if let JobReport::Order(_, outcome) = &report {
                    self.activity.record_order(outcome);
                }
                self.share_renewal_info(&report);
                self.planner.report(report, now());
            }

            // An on-demand host has had its first handshake, or another replica has started its
            // order.
            if self.waiting.iter().any(|host| !self.waits_for_client(host)) {
                self.follow_requests();
            }
        }
    }

    /// Passes renewal information on to the revocation checks, which do not request it themselves.
    fn share_renewal_info(&self, report: &JobReport) {
        if let JobReport::Check(check, Ok(Suggestion::Window { info, .. })) = report
            && let Some(info) = info
        {
            let update =
                RevocationUpdate::RenewalInfo(check.certificate.fingerprint.0, info.clone());
            _ = self.revocations.checks.send(update);
        }
    }

    /// Passes clock jumps and storage changes to the planner.
    fn observe(&mut self) {
        if let Some(seconds) = self.clock.jump() {
            self.planner.shift_clock(seconds, now());
        }

        let storage = &self.client.storage;
        let now = now();
        let changes = storage.take_changes();
        let stored = storage.stored();
        for (subject, arrival) in changes.records {
            if let (Some(ask), AcmeSubject::Name(name)) = (&self.client.ask, &subject) {
                ask.approvals
                    .borrow_mut()
                    .observe(name, stored.get(&subject).map(Rc::as_ref), now);
            }
            self.planner
                .observe(&subject, stored.get(&subject).cloned(), arrival, now);
        }

        if let Some(arrival) = changes.pauses {
            self.planner
                .observe_pauses(&stored.at(DocumentId::Main).pauses, arrival, now);
        }
        if changes.availability {
            self.planner.retry_unstorable();
        }
    }

    /// Passes the requested names to the planner, except those that wait for their first handshake.
    fn follow_requests(&mut self) {
        let mut wanted = self.requested.borrow_and_update().clone();

        // A customer domain has already had its handshake. A name with an old certificate cannot
        // wait, because its first client could arrive after that expires.
        let can_wait = wanted
            .iter()
            .filter(|(_, request)| !request.is_customer() && request.covered.is_empty());
        let hosts = can_wait.filter_map(|(subject, _)| match subject {
            AcmeSubject::Name(host) if self.on_demand && !self.wanted.contains_key(subject) => {
                Some(host)
            }
            _ => None,
        });
        self.waiting = hosts
            .filter(|host| self.waits_for_client(host))
            .cloned()
            .collect();
        wanted.retain(
            |subject, _| !matches!(subject, AcmeSubject::Name(host) if self.waiting.contains(host)),
        );
        self.planner.want(&wanted);
        self.wanted = Rc::new(wanted);
    }

    fn waits_for_client(&self, host: &HostName) -> bool {
        !self.challenges.is_demanded(host)
            && self
                .client
                .storage
                .stored()
                .get(&AcmeSubject::Name(host.clone()))
                .is_none()
    }

    /// Runs the planner, spawns its jobs and publishes changes. Returns the time until the next
    /// plan.
    fn start_jobs(&mut self) -> Duration {
        let now = now();
        let plan = self.planner.plan(now);

        for (issuer, state) in self.client.account_states.iter().enumerate() {
            state
                .breaker
                .set_paused(self.planner.is_paused(issuer, now));
        }
        for job in plan.jobs {
            let client = self.client.clone();
            let wanted = self.wanted.clone();
            self.jobs
                .spawn_local(async move { client.run(job, &wanted).await });
        }

        let approvals_changed = match &self.client.ask {
            Some(ask) => ask.approvals.borrow_mut().advance(now),
            None => false,
        };
        let warnings_changed = self.account_warnings() != self.issued.borrow().account_warnings;
        if plan.is_changed || approvals_changed || warnings_changed {
            self.publish();
        }

        let wake_at = plan.wake_at.map(Timestamp::since_epoch);
        wake_at.map_or(TICK, |at| at.saturating_sub(since_epoch()).min(TICK))
    }

    fn account_warnings(&self) -> BTreeSet<String> {
        let states = self.client.account_states.iter();
        states
            .filter_map(|state| state.warning.borrow().clone())
            .collect()
    }

    /// Publishes the pending challenges to the workers, and the certificates to the control loop.
    fn publish(&mut self) {
        let pending = self.planner.key_authorizations();

        // A wildcard has no host. It is validated by DNS-01, so the workers never see its
        // challenge.
        let pending = pending.filter_map(|(subject, text)| Some((subject.host()?, text)));
        self.challenges.set(pending, self.waiting.iter());

        let now = now();
        let mut new = Issued {
            pairs: self.served_pairs(now),
            forced: self.planner.forced().cloned().collect(),
            internal_names: self.planner.internal_names().collect(),
            early_starts: self.planner.early_starts().collect(),
            on_demand: self.waiting.clone(),
            customer_orders: self.planner.customer_orders(now).collect(),
            lacks_accounts: self.invalid_accounts.is_some(),
            account_warnings: self.account_warnings(),
            handover_warnings: self.planner.handover_warnings(now).collect(),
            ..Issued::default()
        };
        // With invalid accounts, each name would only report that no account covers it.
        if self.invalid_accounts.is_none() {
            new.failures = self
                .planner
                .problems(now)
                .map(|(subject, text)| (subject.clone(), text))
                .collect();
            let is_limited = |subject: &&AcmeSubject| self.planner.is_limited(subject, now);
            new.limited = new.failures.keys().filter(is_limited).cloned().collect();
        }

        // Only one problem is reported, so the ones that block every order come first.
        new.problem = self
            .invalid_accounts
            .clone()
            .or_else(|| self.storage_error())
            .or_else(|| self.client.solver.problem());
        if let Some(ask) = &self.client.ask {
            let approvals = ask.approvals.borrow();
            new.customers = approvals.domains();
            new.problem = new.problem.or_else(|| approvals.problem());
        }

        self.issued.send_if_modified(|published| {
            let is_modified = !published.equals(&new);
            *published = new;
            is_modified
        });
    }

    /// Parses the certificates to serve, each only once. The planner replaces those that are
    /// damaged.
    fn served_pairs(&mut self, now: Timestamp) -> BTreeMap<AcmeSubject, Arc<KeyPair>> {
        let mut pairs = BTreeMap::new();
        let mut damaged = BTreeSet::new();
        for (subject, certificate) in self.planner.served(now) {
            let published = self.issued.borrow().pairs.get(subject).cloned();
            let pair = match published {
                Some(pair) if pair.fingerprint == certificate.fingerprint.0 => Some(pair),
                _ if self.damaged.contains(&certificate.fingerprint) => None,
                _ => certificate.pair_for(subject).map(Arc::new),
            };
            if let Some(pair) = pair {
                pairs.insert(subject.clone(), pair);
            } else {
                damaged.insert(certificate.fingerprint);
            }
        }

        if !damaged.is_empty() {
            self.planner
                .reject(|fingerprint| damaged.contains(fingerprint));
        }
        self.damaged = damaged;
        pairs
    }

    /// Lets other processes resume the interrupted orders and registrations without waiting.
    async fn release_leases(&self) -> anyhow::Result<()> {
        let AcmeClient {
            storage, holder, ..
        } = &*self.client;
        let held = |document: &StateDocument| -> Vec<AcmeSubject> {
            let held = document
                .records()
                .iter()
                .filter(|(_, record)| record.is_held_by(holder));
            held.map(|(subject, _)| subject.clone()).collect()
        };
        let release = |document: &mut StateDocument| {
            let subjects = held(document);
            for subject in &subjects {
                document.change(subject, |record| record.release(holder, now()));
            }
            !subjects.is_empty()
        };

        for place in [DocumentId::Main].into_iter().chain(DocumentId::shards()) {
            // An update reads the storage, so documents without a lease of this process are
            // skipped.
            if !held(storage.stored().at(place)).is_empty() {
                storage.update(place, release).await?;
            }
        }

        let is_registering =
            |main: &StateDocument| main.registrations.values().any(|by| by == holder);
        if is_registering(storage.stored().at(DocumentId::Main)) {
            let release = |main: &mut StateDocument| {
                main.registrations.retain(|_, by| by != holder);
                true
            };
            storage.update(DocumentId::Main, release).await?;
        }
        Ok(())
    }
}

impl Issued {
    fn equals(&self, other: &Self) -> bool {
        let mut pairs = self.pairs.iter().zip(&other.pairs);
        self.failures == other.failures
            && self.limited == other.limited
            && self.forced == other.forced
            && self.internal_names == other.internal_names
            && self.early_starts == other.early_starts
            && self.on_demand == other.on_demand
            && self.customer_orders == other.customer_orders
            && self.customers == other.customers
            && self.problem == other.problem
            && self.account_warnings == other.account_warnings
            && self.handover_warnings == other.handover_warnings
            && self.pairs.len() == other.pairs.len()
            && pairs.all(|((a, own), (b, other))| a == b && Arc::ptr_eq(own, other))
    }
}

/// The system time and the monotonic time, read at the same moment.
struct Clock {
    system: Duration,
    monotonic: Instant,
}

impl Clock {
    fn read() -> Self {
        Self {
            system: since_epoch(),
            monotonic: Instant::now(),
        }
    }

    /// Returns the seconds by which the system time was set forward (or back, if negative) since
    /// the last call.
    fn jump(&mut self) -> Option<i64> {
        let before = std::mem::replace(self, Self::read());
        let elapsed = self.monotonic - before.monotonic;
        let jump = self.system.as_secs_f64() - before.system.as_secs_f64() - elapsed.as_secs_f64();
        (jump.abs() >= MIN_CLOCK_JUMP).then(|| jump.round() as i64)
    }
}
