//! The driver: passes events and the time to the planner, runs its jobs and publishes the results.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::causes::with_causes;
use portcullis_base::clock::{now, since_epoch};
use portcullis_base::names::HostName;
use portcullis_certs::keys::KeyPair;
use portcullis_settings::Settings;
use portcullis_snapshot::tls::challenges::Challenges;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::accounts::Accounts;
use super::ask::Ask;
use super::certificate::Fingerprint;
use super::challenge::Solver;
use super::document::{Document, Place};
use super::order::{Client, Contact};
use super::planner::{Planner, Report};
use super::renewal::Suggestion;
use super::storage::Storage;
use super::subject::{Subject, Wanted};
use crate::revocation::Update;

/// The longest sleep: a change of the clock and the first handshake for a host send no event.
const TICK: Duration = Duration::from_secs(1);

/// The link to the checks of all served certificates.
pub struct Revocations {
    /// Fingerprints of revoked certificates. Those that ACME has issued are replaced at once.
    pub found: mpsc::UnboundedReceiver<[u8; 32]>,
    /// Receives the renewal information, which may announce a revocation.
    pub checks: mpsc::UnboundedSender<Update>,
}

#[derive(Default)]
pub struct Issued {
    /// All stored certificates, also of names that are not wanted.
    pub pairs: BTreeMap<Subject, Arc<KeyPair>>,
    pub failures: BTreeMap<Subject, String>,
    /// The names that `acme-ask-url` has approved. The caller must request them.
    pub customers: BTreeSet<HostName>,
    /// Why no certificate can be ordered.
    pub problem: Option<String>,
}

pub struct AcmeTask {
    client: Rc<Client>,
    planner: Planner,
    invalid_accounts: Option<String>,
    requested: watch::Receiver<Wanted>,
    /// `requested` without `waiting`.
    wanted: Rc<Wanted>,
    on_demand: bool,
    /// Hosts whose first certificate is ordered at their first handshake.
    waiting: BTreeSet<HostName>,
    revocations: Revocations,
    /// Stored certificates that cannot be served, so that they are parsed only once.
    damaged: BTreeSet<Fingerprint>,
    clock: Clock,
    jobs: JoinSet<Report>,
    challenges: Arc<Challenges>,
    issued: watch::Sender<Issued>,
}

impl AcmeTask {
    /// Reads the stored certificates, so that the first snapshot has them. Does not contact a CA.
    pub async fn restore(
        settings: &Settings,
        storage: Storage,
        holder: String,
        wanted: watch::Receiver<Wanted>,
        revocations: Revocations,
    ) -> Self {
        let (accounts, invalid_accounts) = match Accounts::load(settings) {
            Ok(accounts) => (accounts, None),
            Err(error) => (Accounts::default(), Some(with_causes(&error))),
        };
        storage.load().await;
        let contacts = accounts.all().iter().map(|_| Contact::default()).collect();
        let mut task = Self {
            client: Rc::new(Client {
                storage: storage.into(),
                holder,
                solver: Solver::new(settings).into(),
                ask: Ask::new(settings),
                contacts,
            }),
            planner: Planner::new(accounts),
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

    pub fn solver(&self) -> Rc<Solver> {
        self.client.solver.clone()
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
        tokio::select! {
            () = client.storage.follow() => {}
            () = approve => {}
            () = self.reconcile() => {}
        }
        if self.jobs.is_empty() {
            return;
        }
        self.jobs.shutdown().await;
        if let Err(error) = self.release_leases().await {
            tracing::warn!(
                error = with_causes(&error),
                "interrupted ACME orders wait until their leases expire"
            );
        }
    }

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
                Some(first) = self.revocations.found.recv() => {
                    let others = std::iter::from_fn(|| self.revocations.found.try_recv().ok());
                    let revoked: BTreeSet<_> = others.chain([first]).collect();
                    self.planner.reject(|fingerprint| revoked.contains(&fingerprint.0));
                }
                Some(Ok(finished)) = self.jobs.join_next() => report = Some(finished),
                () = self.client.storage.changed.notified() => {}
                () = tokio::time::sleep(sleep) => {}
            }
            self.observe();
            if let Some(Report::Check(
                check,
                Ok(Suggestion::Window {
                    info: Some(info), ..
                }),
            )) = &report
            {
                _ = self.revocations.checks.send(Update::RenewalInfo(
                    check.certificate.fingerprint.0,
                    info.clone(),
                ));
            }
            if let Some(report) = report {
                self.planner.report(report, now());
            }
            if self.waiting.iter().any(|host| !self.waits_for_client(host)) {
                self.follow_requests();
            }
        }
    }

    fn observe(&mut self) {
        if let Some(seconds) = self.clock.jump() {
            self.planner.shift(seconds);
        }
        let storage = &self.client.storage;
        let now = now();
        let changes = storage.take_changes();
        let stored = storage.stored();
        for (subject, arrival) in changes.records {
            if let (Some(ask), Subject::Name(name)) = (&self.client.ask, &subject) {
                ask.approvals
                    .borrow_mut()
                    .observe(name, stored.get(&subject).map(Rc::as_ref), now);
            }
            self.planner
                .observe(&subject, stored.get(&subject).cloned(), arrival, now);
        }
        if let Some(arrival) = changes.pauses {
            self.planner
                .observe_pauses(&stored.at(Place::Main).pauses, arrival, now);
        }
        if changes.availability {
            self.planner.retry_unstorable();
        }
    }

    fn follow_requests(&mut self) {
        let mut wanted = self.requested.borrow_and_update().clone();
        let hosts = wanted.keys().filter_map(|subject| match subject {
            Subject::Name(host) if self.on_demand && !self.wanted.contains_key(subject) => {
                Some(host)
            }
            _ => None,
        });
        self.waiting = hosts
            .filter(|host| self.waits_for_client(host))
            .cloned()
            .collect();
        wanted.retain(
            |subject, _| !matches!(subject, Subject::Name(host) if self.waiting.contains(host)),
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
                .get(&Subject::Name(host.clone()))
                .is_none()
    }

    /// Returns the time until the next plan.
    fn start_jobs(&mut self) -> Duration {
        let now = now();
        let plan = self.planner.plan(now);
        for (issuer, contact) in self.client.contacts.iter().enumerate() {
            contact.gate.set_closed(self.planner.is_closed(issuer, now));
        }
        for job in plan.jobs {
            let client = self.client.clone();
            let wanted = self.wanted.clone();
            self.jobs
                .spawn_local(async move { client.run(job, &wanted).await });
        }
        let has_news = self
            .client
            .ask
            .as_ref()
            .is_some_and(|ask| ask.approvals.borrow_mut().advance(now));
        if plan.is_changed || has_news {
            self.publish();
        }
        let wake_at = plan
            .wake_at
            .map(|at| Duration::from_secs(at.unsigned_abs()));
        wake_at.map_or(TICK, |at| at.saturating_sub(since_epoch()).min(TICK))
    }

    fn publish(&mut self) {
        let pending = self.planner.key_authorizations();
        let pending = pending.filter_map(|(subject, text)| Some((subject.host()?, text)));
        self.challenges.set(pending, self.waiting.iter());

        let now = now();
        let mut damaged = BTreeSet::new();
        let mut new = Issued::default();
        for (subject, certificate) in self.planner.served(now) {
            let known = self.issued.borrow().pairs.get(subject).cloned();
            let known = known.filter(|pair| pair.fingerprint == certificate.fingerprint.0);
            let is_damaged = self.damaged.contains(&certificate.fingerprint);
            match known.or_else(|| {
                if is_damaged {
                    None
                } else {
                    certificate.pair_for(subject).map(Arc::new)
                }
            }) {
                Some(pair) => _ = new.pairs.insert(subject.clone(), pair),
                None => _ = damaged.insert(certificate.fingerprint),
            }
        }
        if !damaged.is_empty() {
            self.planner
                .reject(|fingerprint| damaged.contains(fingerprint));
        }
        self.damaged = damaged;
        if self.invalid_accounts.is_none() {
            new.failures = self
                .planner
                .problems(now)
                .map(|(subject, text)| (subject.clone(), text))
                .collect();
        }
        new.problem = self
            .invalid_accounts
            .clone()
            .or_else(|| self.storage_error());
        new.problem = new.problem.or_else(|| self.client.solver.problem());
        if let Some(approvals) = self.client.ask.as_ref().map(|ask| ask.approvals.borrow()) {
            (new.customers, new.problem) = (
                approvals.domains(),
                new.problem.or_else(|| approvals.problem()),
            );
        }
        self.issued
            .send_if_modified(|old| !std::mem::replace(old, new).equals(old));
    }

    async fn release_leases(&self) -> anyhow::Result<()> {
        let Client {
            storage, holder, ..
        } = &*self.client;
        let held = |document: &Document| -> Vec<Subject> {
            let held = document
                .records()
                .iter()
                .filter(|(_, record)| record.is_held_by(holder));
            held.map(|(subject, _)| subject.clone()).collect()
        };
        let release = |document: &mut Document| {
            let subjects = held(document);
            subjects
                .iter()
                .for_each(|it| _ = document.change(it, |record| record.release(holder, now())));
            !subjects.is_empty()
        };
        for place in [Place::Main].into_iter().chain(Place::shards()) {
            if !held(storage.stored().at(place)).is_empty() {
                storage.update(place, release).await?;
            }
        }
        Ok(())
    }
}

impl Issued {
    fn equals(&self, other: &Self) -> bool {
        let mut pairs = self.pairs.iter().zip(&other.pairs);
        (
            self.pairs.len(),
            &self.failures,
            &self.customers,
            &self.problem,
        ) == (
            other.pairs.len(),
            &other.failures,
            &other.customers,
            &other.problem,
        ) && pairs.all(|((a, own), (b, other))| a == b && Arc::ptr_eq(own, other))
    }
}

/// The system time and the monotonic time of one moment.
struct Clock(Duration, Instant);

impl Clock {
    fn read() -> Self {
        Self(since_epoch(), Instant::now())
    }

    /// The seconds by which the system time was set forward since the last call, or back.
    fn jump(&mut self) -> Option<i64> {
        let before = std::mem::replace(self, Self::read());
        let jump =
            self.0.as_secs_f64() - before.0.as_secs_f64() - (self.1 - before.1).as_secs_f64();
        (jump.abs() >= 2.0).then(|| jump.round() as i64)
    }
}
