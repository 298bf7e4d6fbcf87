//! The job queues of one ACME account, and the pauses and outages that suspend requests to its CA.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::fair_queue::FairQueue;
use portcullis_base::names::domains::is_within;

use crate::acme::accounts::AccountConfig;
use crate::acme::document::Pause;
use crate::acme::failure::OrderFailure;
use crate::acme::record::CLOCK_SKEW;
use crate::acme::subject::AcmeSubject;

/// The maximum number of concurrent orders per account.
pub const MAX_ORDERS: usize = 16;
/// One namespace gets half of the orders, so that its slow ones leave room for the others.
pub const MAX_ORDERS_PER_NAMESPACE: usize = 8;
/// Extra order slots beyond the maximum, at most one per namespace, because an order can wait
/// minutes for DNS.
pub const RESERVED_ORDERS: usize = 16;
const MAX_CHECKS: usize = 4;
/// The backoff in seconds after consecutive outages. During an outage, one order at a time probes
/// the CA.
const OUTAGE_DELAYS: [i64; 5] = [5, 15, 60, 120, 300];
/// Seconds until a [`ClockLead`] is measured again, because the CA's clock may be the wrong one.
const CLOCK_LEAD_TERM: i64 = 600;

/// The kind of a job at a CA: an order, or a request for renewal information.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum JobKind {
    Order,
    Check,
}

/// Each namespace has these lanes, so that its failing or new names do not delay its renewals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    Renewal,
    Routine,
    Retry,
}

/// Identifies the queue and lane in which a name waits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct QueueTicket {
    pub issuer: usize,
    pub work: JobKind,
    pub lane: Lane,
}

/// The planner's state for one ACME account.
pub struct AccountQueues {
    pub account: Rc<AccountConfig>,
    pub orders: JobQueue,
    pub checks: JobQueue,
    /// Names whose decision changes if this CA becomes unavailable.
    pub dependents: BTreeSet<AcmeSubject>,
    outage: Option<CaOutage>,
    pauses: Vec<Pause>,
    /// The pauses that were read from storage at startup. Their age is known only from the wall
    /// clock.
    restored_pauses: Vec<Pause>,
    /// No request for renewal information starts before this time. Orders are not affected, because
    /// such a CA may still issue.
    checks_from: Timestamp,
    /// The part of `checks_from` that the CA has set with `Retry-After`.
    checks_retry_after: Timestamp,
    pub clock_lead: Option<ClockLead>,
}

/// How far the local clock is ahead of the CA's, measured when an order was premature.
#[derive(Clone, Copy)]
pub struct ClockLead {
    pub seconds: i64,
    pub valid_until: Timestamp,
}

/// A period in which the CA fails for all names. It is not shared with other replicas, because the
/// cause may be this process's network.
struct CaOutage {
    count: usize,
    until: Timestamp,
    message: String,
}

/// The waiting names and the running jobs of one kind of [`JobKind`].
pub struct JobQueue {
    waiting: FairQueue<(Arc<str>, Lane), AcmeSubject>,
    running: usize,
    running_by_namespace: BTreeMap<Arc<str>, usize>,
}

impl JobQueue {
    fn new() -> Self {
        Self {
            waiting: FairQueue::new(usize::MAX),
            running: 0,
            running_by_namespace: BTreeMap::new(),
        }
    }

    pub fn start(&mut self, namespace: &Arc<str>) {
        self.running += 1;
        *self
            .running_by_namespace
            .entry(namespace.clone())
            .or_default() += 1;
    }

    pub fn finish(&mut self, namespace: &str) {
        self.running -= 1;
        match self.running_by_namespace.get_mut(namespace) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.running_by_namespace.remove(namespace),
        }
    }

    /// Takes the next name whose namespace has a free slot. Beyond `limit`, `reserve` more slots
    /// are open to namespaces without a running job.
    fn pop(&mut self, limit: usize, reserve: usize) -> Option<AcmeSubject> {
        if self.running >= limit + reserve {
            return None;
        }
        let share = if self.running < limit {
            MAX_ORDERS_PER_NAMESPACE
        } else {
            1
        };
        let has_share = |(namespace, lane): &(Arc<str>, Lane)| {
            // A retry often runs into a timeout, so half of the slots stay free for first attempts.
            let share = match lane {
                Lane::Retry => share.div_ceil(2),
                Lane::Renewal | Lane::Routine => share,
            };
            self.running_by_namespace
                .get(namespace)
                .is_none_or(|count| *count < share)
        };
        self.waiting
            .pop_where(has_share)
            .map(|(_, subject)| subject)
    }
}

impl AccountQueues {
    pub fn new(account: Rc<AccountConfig>) -> Self {
        let orders = JobQueue::new();
        let checks = JobQueue::new();
        let dependents = BTreeSet::new();
        Self {
            account,
            orders,
            checks,
            dependents,
            outage: None,
            pauses: Vec::new(),
            restored_pauses: Vec::new(),
            checks_from: Timestamp::MIN,
            checks_retry_after: Timestamp::MIN,
            clock_lead: None,
        }
    }

    pub fn enqueue(&mut self, ticket: QueueTicket, namespace: &Arc<str>, subject: AcmeSubject) {
        let queue = match ticket.work {
            JobKind::Order => &mut self.orders,
            JobKind::Check => &mut self.checks,
        };
        queue
            .waiting
            .push((namespace.clone(), ticket.lane), subject);
    }

    /// Returns the next name in the queue, if a job may start now.
    pub fn next(&mut self, work: JobKind, now: Timestamp) -> Option<AcmeSubject> {
        match work {
            JobKind::Order if !self.orders.waiting.is_empty() && self.orders_from() <= now => {
                if self.outage.is_some() {
                    // One order at a time probes the CA.
                    self.orders.pop(1, 0)
                } else {
                    self.orders.pop(MAX_ORDERS, RESERVED_ORDERS)
                }
            }
            JobKind::Check if !self.checks.waiting.is_empty() && self.checks_from() <= now => {
                self.checks.pop(MAX_CHECKS, 0)
            }
            _ => None,
        }
    }

    /// Returns when a queue that is waiting for the CA may continue.
    pub fn wake_at(&self, now: Timestamp) -> Option<Timestamp> {
        let orders = (!self.orders.waiting.is_empty()).then(|| self.orders_from());
        let checks = (!self.checks.waiting.is_empty()).then(|| self.checks_from());
        [orders, checks]
            .into_iter()
            .flatten()
            .filter(|at| *at > now)
            .min()
    }

    /// Estimates the earliest time at which another order can start.
    pub fn available_at(&self, now: Timestamp) -> Timestamp {
        let is_probing = self.outages() > 1 && self.orders.running > 0;
        let earliest = if is_probing {
            now + OUTAGE_DELAYS[1]
        } else {
            now
        };
        self.orders_from().max(earliest)
    }

    /// Returns the time before which no order starts, because of a pause or an outage.
    pub fn orders_from(&self) -> Timestamp {
        let pause = self.account_pause().map(|pause| pause.delay.end());
        pause
            .max(self.outage.as_ref().map(|outage| outage.until))
            .unwrap_or(Timestamp::MIN)
    }

    pub fn checks_from(&self) -> Timestamp {
        self.checks_from.max(self.orders_from())
    }

    pub fn outages(&self) -> usize {
        self.outage.as_ref().map_or(0, |outage| outage.count)
    }

    pub fn is_paused(&self, now: Timestamp) -> bool {
        self.account_pause()
            .is_some_and(|pause| pause.is_outage && pause.delay.end() > now)
    }

    /// Returns whether the account has reached one of the CA's rate limits.
    pub fn is_limited(&self, now: Timestamp) -> bool {
        self.account_pause()
            .is_some_and(|pause| !pause.is_outage && pause.delay.end() > now)
    }

    fn account_pause(&self) -> Option<&Pause> {
        self.pauses.iter().find(|pause| pause.domain.is_none())
    }

    pub fn domain_pause(&self, subject: &AcmeSubject, now: Timestamp) -> Option<&Pause> {
        let name = subject.domain()?.as_str();
        let covers = |pause: &&Pause| {
            pause
                .domain
                .as_ref()
                .is_some_and(|domain| is_within(name, domain))
        };
        self.pauses
            .iter()
            .filter(|pause| pause.delay.end() > now)
            .find(covers)
    }

    /// Returns the CA's error message while a pause or an outage blocks all orders.
    pub fn problem(&self, now: Timestamp) -> Option<&str> {
        match self.account_pause() {
            Some(pause) if pause.delay.end() > now => Some(&pause.message),
            _ => self.outage.as_ref().map(|outage| &*outage.message),
        }
    }

    /// Adds a pause. `from` is its start on the local clock.
    pub fn pause(&mut self, pause: &Pause, from: Timestamp, now: Timestamp) {
        let mut pause = pause.clone();
        pause.delay.from = from;

        // If two pauses have the same scope, the one that ends later stays.
        let is_shorter =
            |known: &Pause| known.domain == pause.domain && known.delay.end() < pause.delay.end();
        self.pauses
            .retain(|known| known.delay.end() > now && !is_shorter(known));
        if self.pauses.iter().all(|known| known.domain != pause.domain) {
            self.pauses.push(pause);
        }
    }

    /// Adds a pause that was stored before this process started.
    pub fn restore_pause(&mut self, pause: Pause, now: Timestamp) {
        // A pause dated in the future would start over at each restart. If it still applies, the CA
        // repeats it.
        if pause.delay.from <= now + CLOCK_SKEW {
            self.pause(&pause, pause.delay.from, now);
        }
        self.restored_pauses.push(pause);
    }

    pub fn record_clock_lead(&mut self, ca_time: Timestamp, now: Timestamp) {
        self.clock_lead = Some(ClockLead {
            seconds: now - ca_time,
            valid_until: now + CLOCK_LEAD_TERM,
        });
    }

    pub fn recover(&mut self) {
        self.outage = None;
    }

    /// Delays further orders if the failure concerns more than one name.
    ///
    /// `outages` is the number of outages at the start of the order, so that orders that fail
    /// together count once.
    pub fn order_failed(
        &mut self,
        failure: &OrderFailure,
        outages: usize,
        longest_delay: i64,
        now: Timestamp,
    ) {
        if let Some(pause) = Pause::from_failure(self.account.id(), failure, now) {
            self.pause(&pause, now, now);
        }

        if !failure.concerns_all_names() {
            // The failure is about this name, so the CA itself works.
            self.recover();
        // Only the first of several concurrent failures extends the backoff.
        } else if outages == self.outages() {
            let backoff = OUTAGE_DELAYS[outages.min(OUTAGE_DELAYS.len() - 1)].min(longest_delay);
            let delay = failure
                .retry_after
                .map_or(backoff, |seconds| seconds.max(OUTAGE_DELAYS[0]));
            self.outage = Some(CaOutage {
                count: outages + 1,
                until: now + delay,
                message: failure.message.clone(),
            });
        }
    }

    pub fn check_failed(&mut self, failure: &OrderFailure, now: Timestamp) {
        if failure.concerns_all_names() {
            let delay = failure
                .retry_after
                .unwrap_or(0)
                .max(OUTAGE_DELAYS[OUTAGE_DELAYS.len() - 1]);
            self.checks_from = self.checks_from.max(now + delay);
            if failure.retry_after.is_some() {
                self.checks_retry_after = self.checks_from;
            }
        }
    }

    /// Adjusts all deadlines after the system clock has jumped by `seconds`.
    pub fn shift_clock(&mut self, seconds: i64, now: Timestamp) {
        if let Some(outage) = &mut self.outage {
            outage.until += seconds;
        }
        self.checks_from += seconds;
        self.checks_retry_after += seconds;
        self.clock_lead = None;

        // The clock may have been wrong at startup, so restored pauses are evaluated again.
        let restored = std::mem::take(&mut self.restored_pauses);
        self.pauses.retain(|pause| !restored.contains(pause));
        for pause in &mut self.pauses {
            pause.delay.from += seconds;
        }
        for pause in restored {
            self.restore_pause(pause, now);
        }
    }

    /// Ends the delays that the CA has not set. An outage's `Retry-After` still applies, because it
    /// is also stored as a pause.
    pub fn end_backoff(&mut self, now: Timestamp) {
        if let Some(outage) = &mut self.outage {
            outage.until = now;
        }
        self.checks_from = self.checks_retry_after;
    }
}
