//! Main loop of the OCSP source: timers, concurrent requests and pending events.
//!
//! Requests are scheduled with the monotonic clock, and the expiry of staples with the system clock. Because the
//! system clock can be changed, it is read at least every [`RECHECK`].

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls_pki_types::CertificateDer;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::cache::Stored;
use super::entry::{Failure, OcspEntry};
use super::queue::{Queue, QueueSlot, Ticket};
use super::{Cache, Environment, OcspSettings, StapleEvent, StapleRequest, Update};
use crate::ocsp::Staple;
use crate::ocsp::status::Withdrawal;

/// Maximum interval between two reads of the system clock.
const RECHECK: Duration = Duration::from_secs(30);
/// Certificates in one read of the on-disk cache. Smaller batches deliver the first staples sooner.
const LOAD_BATCH: usize = 64;

/// Beyond this limit, withdrawals of unused certificates are dropped.
const MAX_WITHDRAWALS: usize = 10_000;

type Fingerprint = [u8; 32];

pub struct OcspTask {
    environment: Environment,
    cache: Option<Cache>,
    settings: Arc<OcspSettings>,
    entries: HashMap<Fingerprint, Slot>,
    /// Revoked and unknown certificates, in use or not, because an Ingress can be deleted and created again.
    withdrawals: HashMap<Fingerprint, Withdrawal>,
    /// Times of the next requests.
    timers: BTreeSet<(Instant, Fingerprint)>,
    /// Expiry of staples, in seconds since the Unix epoch.
    ends: BTreeSet<(u64, Fingerprint)>,
    queue: Queue,
    jobs: JoinSet<Job>,
    /// The OCSP requests among `jobs`.
    running: HashMap<Id, Attempt>,
    /// Certificates with a pending event, in order and without duplicates.
    outbox: VecDeque<Fingerprint>,
    untold: HashSet<Fingerprint>,
    tickets: u64,
}

/// An entry and its keys in the indexes of the task.
struct Slot {
    entry: OcspEntry,
    /// Unique for each entry, because fingerprints can be removed and added again.
    ticket: u64,
    timer: Option<Instant>,
    ends: Option<u64>,
    attempt: Option<AbortHandle>,
}

struct Attempt {
    place: QueueSlot,
    started: Instant,
}

/// Result of a background job.
enum Job {
    Loaded(Vec<(Ticket, Stored)>),
    Answered(Result<Bytes, Failure>),
    Done,
}

impl OcspTask {
    pub fn new(environment: Environment, cache: Option<Cache>, settings: OcspSettings) -> Self {
        Self {
            environment,
            cache,
            settings: Arc::new(settings),
            entries: HashMap::new(),
            withdrawals: HashMap::new(),
            timers: BTreeSet::new(),
            ends: BTreeSet::new(),
            queue: Queue::default(),
            jobs: JoinSet::new(),
            running: HashMap::new(),
            outbox: VecDeque::new(),
            untold: HashSet::new(),
            tickets: 0,
        }
    }

    pub async fn run(
        mut self,
        mut updates: mpsc::UnboundedReceiver<Update>,
        events: mpsc::Sender<StapleEvent>,
    ) {
        self.sweep_cache();
        loop {
            self.drop_ended();
            self.queue_due();
            self.start_attempts();
            let wake = self.next_wake();
            tokio::select! {
                update = updates.recv() => match update {
                    Some(update) => self.update(update),
                    None => return,
                },
                Some(finished) = self.jobs.join_next_with_id() => self.finished(finished),
                permit = events.reserve(), if !self.outbox.is_empty() => match permit {
                    Ok(permit) => if let Some(event) = self.next_event() { permit.send(event) },
                    Err(_) => return,
                },
                () = sleep_until(wake) => {}
            }
        }
    }

    fn update(&mut self, update: Update) {
        match update {
            Update::Add(wanted) => self.add(wanted),
            Update::Remove(fingerprint) => {
                self.remove(&fingerprint);
                self.queue_event(fingerprint);
            }
            Update::Settings(settings) => self.reconfigure(settings),
            Update::Withdrawn(withdrawals) => self.withdrawals.extend(withdrawals),
        }
    }

    fn add(&mut self, mut wanted: StapleRequest) {
        let fingerprint = wanted.fingerprint;
        if wanted.url.is_none() {
            // Most certificates have no responder, so their data is not kept.
            wanted.leaf = CertificateDer::from(Vec::new());
            wanted.issuer = None;
        }
        if self
            .entries
            .get(&fingerprint)
            .is_some_and(|slot| slot.entry.wanted == wanted)
        {
            return self.queue_event(fingerprint);
        }
        self.remove(&fingerprint);
        let mut entry = OcspEntry::new(wanted, &self.settings);
        if let Some(withdrawal) = self.withdrawals.get(&fingerprint) {
            entry.recall(*withdrawal);
        }
        if entry.order.is_none() {
            // Others are reported after the on-disk cache was read.
            self.queue_event(fingerprint);
        }
        let slot = Slot {
            entry,
            ticket: 0,
            timer: None,
            ends: None,
            attempt: None,
        };
        self.entries.insert(fingerprint, slot);
        self.begin(&[fingerprint]);
    }

    /// Aborts the current request. Queued ones are recognized by their ticket.
    fn remove(&mut self, fingerprint: &Fingerprint) {
        self.reset(fingerprint);
        self.entries.remove(fingerprint);
    }

    fn reconfigure(&mut self, settings: OcspSettings) {
        if *self.settings == settings {
            return;
        }
        self.settings = Arc::new(settings);
        let mut restarted = Vec::new();
        for (fingerprint, slot) in &mut self.entries {
            if slot.entry.reconfigure(&self.settings) {
                restarted.push(*fingerprint);
            }
        }
        for &fingerprint in &restarted {
            self.reset(&fingerprint);
            self.queue_event(fingerprint);
        }
        self.begin(&restarted);
    }

    /// Removes an entry from all indexes.
    fn reset(&mut self, fingerprint: &Fingerprint) {
        let Some(slot) = self.entries.get_mut(fingerprint) else {
            return;
        };
        if let Some(attempt) = slot.attempt.take() {
            attempt.abort();
        }
        if let Some(timer) = slot.timer.take() {
            self.timers.remove(&(timer, *fingerprint));
        }
        if let Some(ends) = slot.ends.take() {
            self.ends.remove(&(ends, *fingerprint));
        }
    }

    /// Loads staples from the on-disk cache, or requests them if there is none.
    fn begin(&mut self, fingerprints: &[Fingerprint]) {
        let mut to_load = Vec::new();
        for fingerprint in fingerprints {
            let Some(slot) = self.entries.get_mut(fingerprint) else {
                continue;
            };
            self.tickets += 1;
            slot.ticket = self.tickets;
            let (Some(order), leaf) = (&slot.entry.order, &slot.entry.wanted.leaf) else {
                continue;
            };
            to_load.push((
                (*fingerprint, slot.ticket),
                leaf.clone(),
                order.issuer.clone(),
            ));
        }
        let Some(cache) = &self.cache else {
            to_load
                .into_iter()
                .for_each(|(ticket, ..)| self.loaded(ticket, Stored::default()));
            return;
        };
        let now = (self.environment.now)().as_secs();
        for batch in to_load.chunks(LOAD_BATCH) {
            let cache = cache.clone();
            let batch = batch.to_vec();
            self.jobs.spawn_blocking(move || {
                let load = |(ticket, leaf, issuer): &(Ticket, _, _)| {
                    (*ticket, cache.recall(&ticket.0, leaf, issuer, now))
                };
                Job::Loaded(batch.iter().map(load).collect())
            });
        }
    }

    fn loaded(&mut self, ticket: Ticket, stored: Stored) {
        let now = (self.environment.now)();
        let Some(slot) = current(&mut self.entries, ticket) else {
            return;
        };
        stored
            .withdrawal
            .into_iter()
            .for_each(|withdrawal| slot.entry.recall(withdrawal));
        let withdrawal = slot.entry.withdrawal();
        let is_good = |staple: &Staple| {
            staple.is_fresh(now.as_secs())
                && !withdrawal.is_some_and(|withdrawal| withdrawal.outdates(staple))
        };
        let delay = match stored.staple.filter(is_good) {
            Some(staple) => slot
                .entry
                .restored(staple, now, (self.environment.chance)()),
            None => Duration::ZERO,
        };
        let withdrawal = slot.entry.withdrawal();
        self.remember(ticket.0, withdrawal);
        self.schedule(ticket.0, delay);
    }

    fn queue_due(&mut self) {
        let now = Instant::now();
        while let Some(&(due, fingerprint)) = self.timers.first()
            && due <= now
        {
            self.timers.pop_first();
            let Some(slot) = self.entries.get_mut(&fingerprint) else {
                continue;
            };
            slot.timer = None;
            let Some(order) = &slot.entry.order else {
                continue;
            };
            let responder = order.target.origin().into();
            let wanted = &slot.entry.wanted;
            self.queue.push(
                &wanted.namespace,
                &responder,
                (fingerprint, slot.ticket),
                wanted.must_staple,
            );
            let is_current = |(leaf, ticket): &Ticket| {
                self.entries
                    .get(leaf)
                    .is_some_and(|it| it.ticket == *ticket)
            };
            self.queue.prune(self.entries.len(), is_current);
        }
    }

    fn start_attempts(&mut self) {
        while let Some(place) = self.queue.next(&self.settings) {
            let slot = current(&mut self.entries, place.ticket);
            let Some((slot, order)) =
                slot.and_then(|slot| slot.entry.next_order().map(|order| (slot, order)))
            else {
                self.queue.release(&place);
                continue;
            };
            let answer = self.environment.fetch.fetch(order);
            let handle = self
                .jobs
                .spawn(async move { Job::Answered(answer.await.map_err(Failure::from)) });
            self.running.insert(
                handle.id(),
                Attempt {
                    place,
                    started: Instant::now(),
                },
            );
            slot.attempt = Some(handle);
        }
    }

    fn finished(&mut self, finished: Result<(Id, Job), JoinError>) {
        let (id, job) = match finished {
            Ok(finished) => finished,
            // Aborted or panicked: counts as a failed attempt if the entry still exists.
            Err(error) => (error.id(), Job::Answered(Err(Failure::Internal))),
        };
        match job {
            Job::Loaded(loaded) => loaded
                .into_iter()
                .for_each(|(ticket, staple)| self.loaded(ticket, staple)),
            Job::Answered(result) => {
                if let Some(attempt) = self.running.remove(&id) {
                    self.queue.release(&attempt.place);
                    self.answered(&attempt, result);
                }
            }
            Job::Done => {}
        }
    }

    fn answered(&mut self, attempt: &Attempt, result: Result<Bytes, Failure>) {
        let now = (self.environment.now)();
        let ticket = attempt.place.ticket;
        let Some(slot) = current(&mut self.entries, ticket) else {
            return;
        };
        slot.attempt = None;
        let body = result.as_ref().ok().cloned();
        let result = result.and_then(|body| slot.entry.verify(&body, now.as_secs()));
        let label = result
            .as_ref()
            .map_or_else(|failure| failure.label(), |_| "good");
        (self.environment.observe)(label, attempt.started.elapsed());
        if let Err(failure) = &result {
            tracing::debug!(namespace = %slot.entry.wanted.namespace, %failure, "no OCSP staple");
        }
        let renewed = result.is_ok();
        let withdrawn = matches!(label, "revoked" | "unknown");
        let delay = slot
            .entry
            .answered(result, now, (self.environment.chance)());
        let staple = slot.entry.staple.clone();
        let withdrawal = slot.entry.withdrawal();
        self.remember(ticket.0, withdrawal);
        if let Some(response) = body.filter(|_| withdrawn) {
            self.store(move |cache| cache.withdraw(&ticket.0, &response));
        } else if let Some(staple) = staple.filter(|_| renewed) {
            self.store(move |cache| cache.save(&ticket.0, &staple));
        }
        self.schedule(ticket.0, delay);
    }

    /// Records a withdrawal, or removes it after a newer good response.
    fn remember(&mut self, fingerprint: Fingerprint, withdrawal: Option<Withdrawal>) {
        match withdrawal {
            Some(withdrawal) => drop(self.withdrawals.insert(fingerprint, withdrawal)),
            None => drop(self.withdrawals.remove(&fingerprint)),
        }
        if self.withdrawals.len() > MAX_WITHDRAWALS {
            self.withdrawals
                .retain(|fingerprint, _| self.entries.contains_key(fingerprint));
        }
    }

    /// Writes to the on-disk cache. A full disk has no other effect.
    fn store(&mut self, write: impl FnOnce(&Cache) -> io::Result<()> + Send + 'static) {
        let Some(cache) = self.cache.clone() else {
            return;
        };
        self.jobs.spawn_blocking(move || {
            if let Err(error) = write(&cache) {
                tracing::warn!(%error, "cannot save an OCSP response");
            }
            Job::Done
        });
    }

    /// Schedules the next request and the expiry of the staple, and reports the status.
    fn schedule(&mut self, fingerprint: Fingerprint, delay: Duration) {
        let Some(slot) = self.entries.get_mut(&fingerprint) else {
            return;
        };
        let due = Instant::now() + delay;
        if let Some(old) = slot.timer.replace(due) {
            self.timers.remove(&(old, fingerprint));
        }
        self.timers.insert((due, fingerprint));
        let ends = slot.entry.staple.as_ref().map(|staple| staple.next_update);
        if let Some(old) = std::mem::replace(&mut slot.ends, ends) {
            self.ends.remove(&(old, fingerprint));
        }
        self.ends.extend(ends.map(|ends| (ends, fingerprint)));
        self.queue_event(fingerprint);
    }

    /// Drops staples that are expired by the system clock.
    fn drop_ended(&mut self) {
        let now = (self.environment.now)().as_secs();
        while let Some(&(ends, fingerprint)) = self.ends.first()
            && ends <= now
        {
            self.ends.pop_first();
            let Some(slot) = self.entries.get_mut(&fingerprint) else {
                continue;
            };
            slot.ends = None;
            slot.entry.expire(now);
            // The system clock was changed, so the scheduled request would be too late.
            let unexpected = !slot.entry.is_failing() && slot.timer.is_some();
            self.queue_event(fingerprint);
            if unexpected {
                self.schedule(fingerprint, Duration::ZERO);
            }
        }
    }

    fn next_wake(&self) -> Instant {
        let recheck = Instant::now() + RECHECK;
        let timer = self.timers.first().map(|&(due, _)| due);
        let ends = self.ends.first().map(|&(ends, _)| {
            Instant::now()
                + Duration::from_secs(ends)
                    .saturating_sub((self.environment.now)())
                    .min(RECHECK)
        });
        [timer, ends]
            .into_iter()
            .flatten()
            .fold(recheck, Instant::min)
    }

    fn queue_event(&mut self, fingerprint: Fingerprint) {
        if self.untold.insert(fingerprint) {
            self.outbox.push_back(fingerprint);
        }
    }

    /// Returns the current status, which can be newer than the event.
    fn next_event(&mut self) -> Option<StapleEvent> {
        let fingerprint = self.outbox.pop_front()?;
        self.untold.remove(&fingerprint);
        Some(match self.entries.get(&fingerprint) {
            Some(slot) => StapleEvent::Status(Arc::new(slot.entry.status())),
            None => StapleEvent::Gone(fingerprint),
        })
    }

    fn sweep_cache(&mut self) {
        if let Some(cache) = self.cache.clone() {
            let now = (self.environment.now)().as_secs();
            self.jobs.spawn_blocking(move || {
                cache.sweep(now);
                Job::Done
            });
        }
    }
}

/// `None` if the entry was replaced or removed.
fn current(
    entries: &mut HashMap<Fingerprint, Slot>,
    (fingerprint, ticket): Ticket,
) -> Option<&mut Slot> {
    entries
        .get_mut(&fingerprint)
        .filter(|slot| slot.ticket == ticket)
}
