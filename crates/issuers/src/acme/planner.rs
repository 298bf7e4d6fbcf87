//! Decides what happens next, for all names. It has no I/O and no clock: the caller reports events
//! and runs the jobs.
//!
//! A name is considered when its record changes or its timer fires, so the cost grows with what
//! changes. Its next job then waits in one of its issuer's queues, in which namespaces take turns.

mod handover;
mod issuer;
mod name;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use ahash::AHashMap;
use handover::DomainHandover;
use issuer::{AccountQueues, JobKind, QueueTicket};
pub use name::CustomerOrder;
use name::{Deferral, NameState, NextJob};
use portcullis_base::clock::Timestamp;
use portcullis_base::names::domains::is_internal;

use super::accounts::{AccountConfig, AcmeAccounts};
use super::certificate::{StoredCertificate, StoredFingerprint};
use super::document::Pause;
use super::failure::OrderFailure;
use super::record::{AcmeRecord, CLOCK_SKEW, CaEntry};
use super::renewal::Suggestion;
use super::subject::{AcmeCertificateRequest, AcmeSubject, WantedCertificates};

/// Seconds until a name that does not fit in the storage is tried again.
const STORAGE_RETRY: i64 = 60;
/// Seconds until a refused lease is requested again, if the record does not change.
const LEASE_RETRY: i64 = 3;
/// The namespace under which all running checks are counted, because they have no limit per
/// namespace.
const CHECKS_NAMESPACE: &str = "";

/// Turns the wanted names, the stored records and the results of jobs into the next jobs.
pub struct AcmePlanner {
    accounts: AcmeAccounts,
    /// The state of each account, in the order of `accounts`.
    issuers: Vec<AccountQueues>,
    names: AHashMap<AcmeSubject, NameState>,
    handovers: Vec<DomainHandover>,
    /// When names must be considered again.
    timers: BTreeSet<(Timestamp, AcmeSubject)>,
    /// Names that must be considered now.
    pending: Vec<AcmeSubject>,
    /// Names that are obsolete according to the local clock, with the expiry of their certificates.
    evictions: BTreeSet<(Option<Timestamp>, AcmeSubject)>,
    /// The latest `notBefore` of any stored certificate. The local clock may be ahead, so a
    /// certificate is only evicted if it expired before that.
    last_issued: Option<Timestamp>,
    is_evicting: bool,
    pauses: Vec<Pause>,
    is_changed: bool,
}

/// How a process learns of stored data.
#[derive(Clone, Copy, PartialEq)]
pub enum DataArrival {
    /// The data came with the first read, and may be of any age.
    Restored,
    /// The data came with a change, so it was written just now, whatever the writer's clock says.
    Live,
}

/// The jobs to start now, and the time of the next plan.
pub struct AcmePlan {
    pub jobs: Vec<AcmeJob>,
    pub wake_at: Option<Timestamp>,
    /// Whether certificates, challenges or problems may have changed since the last plan.
    pub is_changed: bool,
}

/// Work with I/O. The caller runs it, and returns a [`JobReport`].
pub enum AcmeJob {
    Order(OrderJob),
    Check(AriJob),
    Evict(Eviction),
}

/// A job that starts an order, or resumes the stored one.
pub struct OrderJob {
    pub subject: AcmeSubject,
    pub request: AcmeCertificateRequest,
    pub issuer: usize,
    pub account: Rc<AccountConfig>,
    /// The record on which the decision was based. The order only starts if it is unchanged.
    pub seen: Option<Rc<AcmeRecord>>,
    /// How far this clock is ahead of the last writer's; see [`AcmeRecord::acquire`].
    pub skew: i64,
    pub replaces: Option<StoredCertificate>,
    /// The CA times at which the order is not due yet; see [`NameState::premature_periods`].
    premature_periods: Vec<Range<Timestamp>>,
    /// The issuer's number of outages when the job started.
    outages: usize,
}

impl OrderJob {
    pub fn entry(&self) -> Option<&CaEntry> {
        self.seen.as_ref()?.entry(&self.account.directory)
    }

    /// Whether only the local clock says that the order is due. The CA must then confirm the time.
    pub fn depends_on_clock(&self) -> bool {
        !self.premature_periods.is_empty() && self.entry().is_none_or(|entry| entry.order.is_none())
    }

    /// Whether the order is not due yet at `ca_time`. A time before the current certificate's start
    /// is itself wrong, and holds nothing back.
    pub fn is_premature(&self, ca_time: Timestamp) -> bool {
        self.premature_periods
            .iter()
            .any(|period| period.contains(&ca_time))
    }
}

/// A job that requests renewal information (ARI).
pub struct AriJob {
    pub subject: AcmeSubject,
    pub issuer: usize,
    pub account: Rc<AccountConfig>,
    pub certificate: StoredCertificate,
}

/// A job that removes an obsolete record.
pub struct Eviction {
    pub subject: AcmeSubject,
    pub seen: Rc<AcmeRecord>,
}

/// The result of an [`Order`].
pub enum OrderOutcome {
    /// The lease was not granted.
    NotNow,
    /// The storage is full or unavailable, for this reason.
    NotStorable(String),
    /// Nothing was ordered, because the order is not due at this time on the CA's clock.
    Premature(Timestamp),
    Issued,
    Failed(OrderFailure),
}

/// A job with its result.
pub enum JobReport {
    Order(OrderJob, OrderOutcome),
    Check(AriJob, Result<Suggestion, OrderFailure>),
    Evict(Eviction),
}

impl AcmePlanner {
    pub fn new(accounts: AcmeAccounts) -> Self {
        let issuers = accounts
            .all()
            .iter()
            .cloned()
            .map(AccountQueues::new)
            .collect();
        Self {
            accounts,
            issuers,
            names: AHashMap::new(),
            handovers: Vec::new(),
            timers: BTreeSet::new(),
            pending: Vec::new(),
            evictions: BTreeSet::new(),
            last_issued: None,
            is_evicting: false,
            pauses: Vec::new(),
            is_changed: true,
        }
    }

    pub fn accounts(&self) -> &AcmeAccounts {
        &self.accounts
    }

    /// Replaces the set of names that need a certificate.
    pub fn want(&mut self, wanted: &WantedCertificates) {
        for (subject, name) in &mut self.names {
            if name.request.is_some() && !wanted.contains_key(subject) {
                name.request = None;
                name.early_start = None;
                self.pending.push(subject.clone());
            }
        }

        self.handovers = DomainHandover::all(wanted, &self.accounts);
        let early_starts = self.handovers.iter().flat_map(DomainHandover::early_starts);
        let early_starts: AHashMap<_, _> = early_starts.collect();

        for (subject, request) in wanted {
            let early_start = early_starts.get(subject).copied();
            let name = self.name(subject);
            if name.request.as_ref() != Some(request) || name.early_start != early_start {
                name.request = Some(request.clone());
                name.early_start = early_start;
                self.pending.push(subject.clone());
            }
        }
        self.retry_unstorable();
    }

    /// Applies a record that has changed in the storage.
    pub fn observe(
        &mut self,
        subject: &AcmeSubject,
        record: Option<Rc<AcmeRecord>>,
        arrival: DataArrival,
        now: Timestamp,
    ) {
        if let Some(record) = &record {
            self.last_issued = self.last_issued.max(record.issued_at());
        }

        let name = self
            .names
            .entry(subject.clone())
            .or_insert_with(|| NameState::new(self.accounts.for_subject(subject)));
        name.observe(record, arrival, &self.issuers, now);
        self.pending.push(subject.clone());
        self.is_changed = true;
    }

    pub fn observe_pauses(&mut self, pauses: &[Pause], arrival: DataArrival, now: Timestamp) {
        if pauses == self.pauses {
            return;
        }

        for pause in pauses.iter().filter(|pause| !self.pauses.contains(pause)) {
            for issuer in self
                .issuers
                .iter_mut()
                .filter(|issuer| issuer.account.id() == pause.account)
            {
                match arrival {
                    DataArrival::Live => issuer.pause(pause, now, now),
                    DataArrival::Restored => issuer.restore_pause(pause.clone(), now),
                }
                self.pending.extend(std::mem::take(&mut issuer.dependents));
            }
        }

        self.pauses = pauses.to_vec();
        self.is_changed = true;
    }

    /// Marks the matching certificates for immediate replacement.
    pub fn reject(&mut self, is_rejected: impl Fn(&StoredFingerprint) -> bool) {
        for (subject, name) in &mut self.names {
            if name.reject(&is_rejected) {
                self.pending.push(subject.clone());
                self.is_changed = true;
            }
        }
    }

    /// Retries the names that were deferred because of the storage, which may have space again.
    pub fn retry_unstorable(&mut self) {
        for (subject, name) in &mut self.names {
            if let Some(deferral) = &mut name.deferred
                && deferral.storage_error.is_some()
            {
                deferral.until = Timestamp::MIN;
                self.pending.push(subject.clone());
            }
        }
        self.is_changed = true;
    }

    /// Adjusts to a clock that was set forward or back by `seconds`. Delays keep their remaining
    /// time.
    pub fn shift_clock(&mut self, seconds: i64, now: Timestamp) {
        // TLS and TSIG fail with a wrong clock, so a correction may have removed the cause of
        // earlier failures.
        let may_be_correction = seconds.abs() >= CLOCK_SKEW;
        for issuer in &mut self.issuers {
            issuer.shift_clock(seconds, now);
            if may_be_correction {
                issuer.end_backoff(now);
            }
        }
        for name in self.names.values_mut() {
            name.shift_clock(seconds);
            if may_be_correction {
                name.end_backoff(now);
            }
        }

        self.pending.extend(self.names.keys().cloned());
        self.is_changed = true;
    }

    /// Records the result of a job. The changes that the job has stored must be observed first.
    pub fn report(&mut self, report: JobReport, now: Timestamp) {
        let (JobReport::Order(OrderJob { subject, .. }, _)
        | JobReport::Check(AriJob { subject, .. }, _)
        | JobReport::Evict(Eviction { subject, .. })) = &report;

        // A name stays known while its job runs, so an unknown one has no state to update.
        let Some(name) = self.names.get_mut(subject) else {
            return;
        };
        name.is_busy = false;
        self.pending.push(subject.clone());

        match report {
            JobReport::Order(order, outcome) => {
                let issuer = &mut self.issuers[order.issuer];
                finish_order(name, issuer, &order, outcome, now);

                // Names that depend on this CA's availability may now need another decision.
                self.pending.extend(std::mem::take(&mut issuer.dependents));
                self.is_changed = true;
            }
            JobReport::Check(check, outcome) => {
                let issuer = &mut self.issuers[check.issuer];

                // ARI checks have no limit per namespace, so all are counted under one.
                issuer.checks.finish(CHECKS_NAMESPACE);

                // A failure may pause this CA's checks, so the names that wait for one need another
                // decision.
                if let Err(failure) = &outcome {
                    issuer.check_failed(failure, now);
                    self.pending.extend(std::mem::take(&mut issuer.dependents));
                }
                name.record_check(&check.certificate, outcome, now);
            }
            JobReport::Evict(eviction) => {
                self.is_evicting = false;
                // An eviction deletes the record of a name that is no longer ordered. If the record
                // is still there, the storage has failed.
                if name.record == Some(eviction.seen) {
                    name.deferred = Some(Deferral::until(now + STORAGE_RETRY));
                }
            }
        }
    }

    /// Decides on the names that have changed or are due, and starts as many jobs as the limits
    /// allow.
    pub fn plan(&mut self, now: Timestamp) -> AcmePlan {
        while self.timers.first().is_some_and(|(at, _)| *at <= now) {
            self.pending
                .extend(self.timers.pop_first().map(|(_, subject)| subject));
        }

        // Starting a job can make names pending again.
        let mut jobs = Vec::new();
        loop {
            self.schedule_pending(now);
            self.start_queued(&mut jobs, now);
            if self.pending.is_empty() {
                break;
            }
        }

        // Records are evicted one at a time. The local clock may be ahead, so only those that
        // expired before the newest certificate was issued qualify.
        while !self.is_evicting
            && self
                .evictions
                .first()
                .is_some_and(|(expiry, _)| *expiry <= self.last_issued)
            && let Some((_, subject)) = self.evictions.pop_first()
        {
            jobs.extend(self.evict(subject, now));
        }

        let queues = self.issuers.iter().filter_map(|issuer| issuer.wake_at(now));
        let wake_at = queues.chain(self.timers.first().map(|(at, _)| *at)).min();
        AcmePlan {
            jobs,
            wake_at,
            is_changed: std::mem::take(&mut self.is_changed),
        }
    }

    /// Returns the certificate to serve for each name that has one, even if the name is not wanted.
    pub fn served(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = (&AcmeSubject, &StoredCertificate)> {
        self.names
            .iter()
            .filter_map(move |(subject, name)| Some((subject, name.served(&self.issuers, now)?)))
    }

    pub fn key_authorizations(&self) -> impl Iterator<Item = (&AcmeSubject, &str)> {
        let records = self
            .names
            .iter()
            .filter_map(|(subject, name)| Some((subject, name.record.as_ref()?)));
        records
            .filter_map(|(subject, record)| Some((subject, record.key_authorization.as_deref()?)))
    }

    /// Returns why wanted names lack the certificate that is due.
    pub fn problems(&self, now: Timestamp) -> impl Iterator<Item = (&AcmeSubject, String)> {
        let names = self.names.iter();
        names.filter_map(move |(subject, name)| {
            Some((subject, name.problem(subject, &self.issuers, now)?))
        })
    }

    pub fn is_limited(&self, subject: &AcmeSubject, now: Timestamp) -> bool {
        self.names
            .get(subject)
            .is_some_and(|name| name.is_limited(subject, &self.issuers, now))
    }

    pub fn customer_orders(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = (AcmeSubject, CustomerOrder)> {
        self.names.iter().filter_map(move |(subject, name)| {
            name.customer_order(now)
                .map(|order| (subject.clone(), order))
        })
    }

    /// Returns the names that an operator has forced, which are ordered even if another certificate
    /// covers them.
    pub fn forced(&self) -> impl Iterator<Item = &AcmeSubject> {
        let is_forced = |name: &NameState| {
            name.record
                .as_deref()
                .is_some_and(AcmeRecord::ignores_cover)
        };
        self.names
            .iter()
            .filter_map(move |(subject, name)| is_forced(name).then_some(subject))
    }

    /// Returns the internal names for which a CA has answered an order, and whether it has
    /// certified them.
    pub fn internal_names(&self) -> impl Iterator<Item = (AcmeSubject, bool)> {
        self.names
            .iter()
            .filter(|(subject, _)| subject.domain().is_some_and(|it| is_internal(it.as_str())))
            .filter_map(|(subject, name)| {
                Some((subject.clone(), name.is_certified(&self.issuers)?))
            })
    }

    /// Returns the names that are ordered before the certificate that covers them runs out, and
    /// from when.
    pub fn early_starts(&self) -> impl Iterator<Item = (AcmeSubject, Timestamp)> {
        let names = self.names.iter();
        names.filter_map(|(subject, name)| name.early_start.map(|at| (subject.clone(), at)))
    }

    pub fn handover_warnings(&self, now: Timestamp) -> impl Iterator<Item = String> {
        let issued_at = move |subject: &AcmeSubject| {
            let own = self.names.get(subject)?.served(&self.issuers, now)?;
            (own.not_after > now).then_some(own.not_before)
        };
        self.handovers
            .iter()
            .filter_map(move |handover| handover.warning(issued_at, now))
    }

    /// Whether the CA has reported an outage with `Retry-After`, which also stops running orders.
    pub fn is_paused(&self, issuer: usize, now: Timestamp) -> bool {
        self.issuers[issuer].is_paused(now)
    }

    fn name(&mut self, subject: &AcmeSubject) -> &mut NameState {
        self.names
            .entry(subject.clone())
            .or_insert_with(|| NameState::new(self.accounts.for_subject(subject)))
    }

    fn schedule_pending(&mut self, now: Timestamp) {
        let mut pending = std::mem::take(&mut self.pending);
        pending.sort_unstable();
        pending.dedup();
        for subject in &pending {
            self.schedule(subject, now);
        }
    }

    fn start_queued(&mut self, jobs: &mut Vec<AcmeJob>, now: Timestamp) {
        for issuer in 0..self.issuers.len() {
            for work in [JobKind::Order, JobKind::Check] {
                while let Some(subject) = self.issuers[issuer].next(work, now) {
                    jobs.extend(self.start(subject, issuer, work, now));
                }
            }
        }
    }

    /// Decides a name's next step, sets its timer, and puts it into the queue for that step.
    fn schedule(&mut self, subject: &AcmeSubject, now: Timestamp) {
        // The name was forgotten after it became pending.
        let Some(name) = self.names.get_mut(subject) else {
            return;
        };
        if let Some(at) = name.wake_at.take() {
            self.timers.remove(&(at, subject.clone()));
        }

        // The report of its running job makes the name pending again.
        if name.is_busy {
            return;
        }

        // A name that is neither wanted nor stored has no state worth keeping.
        if name.request.is_none() && name.record.is_none() {
            self.names.remove(subject);
            return;
        }

        let decision = name.decide(subject, &self.issuers, now);

        // A name that is due may have a new problem to report, so the status is published again.
        self.is_changed |= decision.is_due;
        name.wake_at = decision.wake_at;
        if let Some(at) = decision.wake_at {
            self.timers.insert((at, subject.clone()));
        }

        // The decision is made again when that CA's availability changes.
        if let Some(issuer) = decision.depends_on {
            self.issuers[issuer].dependents.insert(subject.clone());
        }

        match (decision.step, &name.request) {
            (Some(NextJob::Enqueue(ticket)), Some(request)) if name.ticket != Some(ticket) => {
                self.issuers[ticket.issuer].enqueue(ticket, &request.namespace, subject.clone());
                name.ticket = Some(ticket);
            }
            // The name is in that queue already.
            (Some(NextJob::Enqueue(_)), _) => {}
            (Some(NextJob::Evict), _) => {
                self.evictions.insert((name.expiry(), subject.clone()));
            }
            // Without its ticket, the name is skipped when its turn comes in a queue.
            (None, _) => name.ticket = None,
        }
    }

    /// Creates the job for a name whose turn has come. Returns `None` if the name no longer needs
    /// it.
    fn start(
        &mut self,
        subject: AcmeSubject,
        issuer: usize,
        work: JobKind,
        now: Timestamp,
    ) -> Option<AcmeJob> {
        // A name that was forgotten needs no job, and each name runs only one at a time.
        let name = self.names.get_mut(&subject).filter(|name| !name.is_busy)?;

        // Queues keep names that no longer need their turn, so the decision is made again.
        let is_for_this_queue =
            |ticket: QueueTicket| ticket.issuer == issuer && ticket.work == work;
        name.ticket.take_if(|ticket| is_for_this_queue(*ticket))?;
        let step = name.decide(&subject, &self.issuers, now).step;
        if !matches!(step, Some(NextJob::Enqueue(ticket)) if is_for_this_queue(ticket)) {
            self.pending.push(subject);
            return None;
        }

        let premature_periods = name.premature_periods(&self.issuers, now);
        let state = &mut self.issuers[issuer];
        let account = state.account.clone();
        let request = name.request.clone()?;
        let certificate = name.valid_certificate(&account.directory, now).cloned();
        let job = match work {
            JobKind::Check => {
                let check = AriJob {
                    subject,
                    issuer,
                    account,
                    certificate: certificate?,
                };
                state.checks.start(&CHECKS_NAMESPACE.into());
                AcmeJob::Check(check)
            }
            JobKind::Order => {
                state.orders.start(&request.namespace);
                let outages = state.outages();
                if outages > 0 {
                    // This order probes the CA and blocks the others, which may now switch to their
                    // fallback.
                    self.pending.extend(std::mem::take(&mut state.dependents));
                }
                AcmeJob::Order(OrderJob {
                    subject,
                    request,
                    issuer,
                    account,
                    seen: name.record.clone(),
                    skew: name.skew,
                    replaces: certificate,
                    premature_periods,
                    outages,
                })
            }
        };
        name.is_busy = true;
        Some(job)
    }

    fn evict(&mut self, subject: AcmeSubject, now: Timestamp) -> Option<AcmeJob> {
        let name = self.names.get_mut(&subject).filter(|name| !name.is_busy)?;
        let step = name.decide(&subject, &self.issuers, now).step;
        if step != Some(NextJob::Evict) || name.expiry() > self.last_issued {
            return None;
        }

        let seen = name.record.clone()?;
        name.is_busy = true;
        self.is_evicting = true;
        Some(AcmeJob::Evict(Eviction { subject, seen }))
    }
}

/// Frees an order's slot. A storage problem defers the name; a result from the CA starts or ends
/// the issuer's outage.
fn finish_order(
    name: &mut NameState,
    issuer: &mut AccountQueues,
    order: &OrderJob,
    outcome: OrderOutcome,
    now: Timestamp,
) {
    issuer.orders.finish(&order.request.namespace);
    name.deferred = None;

    match outcome {
        // The lease was not granted. If that is because the record has changed, the next decision
        // needs no delay. Otherwise running orders need the remaining storage space.
        OrderOutcome::NotNow if name.record != order.seen => {}
        OrderOutcome::NotNow => name.deferred = Some(Deferral::until(now + LEASE_RETRY)),
        OrderOutcome::NotStorable(reason) => {
            name.deferred = Some(Deferral {
                until: now + STORAGE_RETRY,
                storage_error: Some(reason),
            });
        }
        // The CA has answered, so it is available, but the local clock is ahead of it.
        OrderOutcome::Premature(ca_time) => {
            issuer.recover();
            issuer.record_clock_lead(ca_time, now);
        }
        OrderOutcome::Issued => issuer.recover(),
        OrderOutcome::Failed(failure) => {
            // The backoff is capped, so that several attempts fit in before the certificate
            // expires. A name without a record has none that could expire.
            let longest_delay = name
                .record
                .as_ref()
                .map_or(i64::MAX, |record| record.longest_delay(now));
            issuer.order_failed(&failure, order.outages, longest_delay, now);
        }
    }
}
