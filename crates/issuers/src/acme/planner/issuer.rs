//! The queues of one account at one CA, and the reasons to leave that CA alone for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use portcullis_base::fair_queue::FairQueue;
use portcullis_base::names::domains::is_within;

use crate::acme::accounts::AccountConfig;
use crate::acme::document::Pause;
use crate::acme::setback::Setback;
use crate::acme::subject::Subject;

pub const MAX_ORDERS: usize = 16;
/// Half of them, so that the slow orders of one namespace leave room for the others.
pub const MAX_ORDERS_OF_NAMESPACE: usize = 8;
/// Further ones, one for each namespace, because an order can wait minutes for DNS.
pub const RESERVED_ORDERS: usize = 16;
const MAX_CHECKS: usize = 4;
/// Seconds after consecutive outages, in which one order at a time probes the CA.
const OUTAGE_DELAYS: [i64; 5] = [5, 15, 60, 120, 300];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Work {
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

/// A place in a queue.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ticket {
    pub issuer: usize,
    pub work: Work,
    pub lane: Lane,
}

pub struct Issuer {
    pub account: Rc<AccountConfig>,
    pub orders: Queue,
    pub checks: Queue,
    /// Names that do something else if this CA turns out to be unavailable.
    pub impatient: BTreeSet<Subject>,
    outage: Option<Outage>,
    pauses: Vec<Pause>,
    /// A CA whose renewal information is unavailable may still issue.
    checks_from: i64,
}

/// Known to this process only: the cause may be its own network.
struct Outage {
    count: usize,
    until: i64,
    message: String,
}

pub struct Queue {
    waiting: FairQueue<(Arc<str>, Lane), Subject>,
    running: usize,
    running_by_namespace: BTreeMap<Arc<str>, usize>,
}

impl Queue {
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

    /// The `reserve` is for namespaces without a running job.
    fn pop(&mut self, limit: usize, reserve: usize) -> Option<Subject> {
        if self.running >= limit + reserve {
            return None;
        }
        let share = if self.running < limit {
            MAX_ORDERS_OF_NAMESPACE
        } else {
            1
        };
        let has_share = |(namespace, _): &(Arc<str>, Lane)| {
            self.running_by_namespace
                .get(namespace)
                .is_none_or(|count| *count < share)
        };
        self.waiting
            .pop_where(has_share)
            .map(|(_, subject)| subject)
    }
}

impl Issuer {
    pub fn new(account: Rc<AccountConfig>) -> Self {
        let orders = Queue::new();
        let checks = Queue::new();
        let impatient = BTreeSet::new();
        Self {
            account,
            orders,
            checks,
            impatient,
            outage: None,
            pauses: Vec::new(),
            checks_from: i64::MIN,
        }
    }

    pub fn enqueue(&mut self, ticket: Ticket, namespace: &Arc<str>, subject: Subject) {
        let queue = if ticket.work == Work::Order {
            &mut self.orders
        } else {
            &mut self.checks
        };
        queue
            .waiting
            .push((namespace.clone(), ticket.lane), subject);
    }

    /// The name whose turn it is, if a job may start.
    pub fn next(&mut self, work: Work, now: i64) -> Option<Subject> {
        match work {
            Work::Order if !self.orders.waiting.is_empty() && self.orders_from() <= now => {
                if self.outage.is_some() {
                    self.orders.pop(1, 0)
                } else {
                    self.orders.pop(MAX_ORDERS, RESERVED_ORDERS)
                }
            }
            Work::Check if !self.checks.waiting.is_empty() && self.checks_from() <= now => {
                self.checks.pop(MAX_CHECKS, 0)
            }
            _ => None,
        }
    }

    /// When a queue that waits for the CA continues.
    pub fn wake_at(&self, now: i64) -> Option<i64> {
        let orders = (!self.orders.waiting.is_empty()).then(|| self.orders_from());
        let checks = (!self.checks.waiting.is_empty()).then(|| self.checks_from());
        orders
            .filter(|at| *at > now)
            .into_iter()
            .chain(checks.filter(|at| *at > now))
            .min()
    }

    /// The earliest time at which another order can be expected to start.
    pub fn available_at(&self, now: i64) -> i64 {
        let is_probing = self.outages() > 1 && self.orders.running > 0;
        self.orders_from().max(if is_probing {
            now + OUTAGE_DELAYS[1]
        } else {
            now
        })
    }

    pub fn orders_from(&self) -> i64 {
        let pause = self.pause_of_account().map(|pause| pause.delay.end());
        pause
            .max(self.outage.as_ref().map(|outage| outage.until))
            .unwrap_or(i64::MIN)
    }

    pub fn checks_from(&self) -> i64 {
        self.checks_from.max(self.orders_from())
    }

    pub fn outages(&self) -> usize {
        self.outage.as_ref().map_or(0, |outage| outage.count)
    }

    pub fn is_closed(&self, now: i64) -> bool {
        self.pause_of_account()
            .is_some_and(|pause| pause.is_outage && pause.delay.end() > now)
    }

    fn pause_of_account(&self) -> Option<&Pause> {
        self.pauses.iter().find(|pause| pause.domain.is_none())
    }

    pub fn pause_of_domain(&self, subject: &Subject, now: i64) -> Option<&Pause> {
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

    /// Why no order succeeds, in the words of the CA.
    pub fn problem(&self, now: i64) -> Option<&str> {
        let pause = self
            .pause_of_account()
            .filter(|pause| pause.delay.end() > now);
        pause
            .map(|pause| &*pause.message)
            .or(self.outage.as_ref().map(|outage| &*outage.message))
    }

    /// `from` is the start of the pause on this clock.
    pub fn pause(&mut self, pause: &Pause, from: i64, now: i64) {
        let mut pause = pause.clone();
        pause.delay.from = from;
        let is_shorter =
            |it: &Pause| it.domain == pause.domain && it.delay.end() < pause.delay.end();
        self.pauses
            .retain(|it| it.delay.end() > now && !is_shorter(it));
        if self.pauses.iter().all(|it| it.domain != pause.domain) {
            self.pauses.push(pause);
        }
    }

    pub fn recover(&mut self) {
        self.outage = None;
    }

    /// `outages` is their number at the start of the order: orders that fail together count once.
    pub fn order_failed(
        &mut self,
        setback: &Setback,
        outages: usize,
        longest_delay: i64,
        now: i64,
    ) {
        if let Some(pause) = Pause::of(self.account.id(), setback, now) {
            self.pause(&pause, now, now);
        }
        if !setback.concerns_all_names() {
            self.recover();
        } else if outages == self.outages() {
            let backoff = OUTAGE_DELAYS[outages.min(OUTAGE_DELAYS.len() - 1)].min(longest_delay);
            let until = now
                + setback
                    .retry_after
                    .map_or(backoff, |it| it.max(OUTAGE_DELAYS[0]));
            self.outage = Some(Outage {
                count: outages + 1,
                until,
                message: setback.message.clone(),
            });
        }
    }

    pub fn check_failed(&mut self, setback: &Setback, now: i64) {
        if setback.concerns_all_names() {
            let delay = setback
                .retry_after
                .unwrap_or(0)
                .max(OUTAGE_DELAYS[OUTAGE_DELAYS.len() - 1]);
            self.checks_from = self.checks_from.max(now + delay);
        }
    }

    pub fn shift(&mut self, seconds: i64) {
        let outage = self.outage.iter_mut().map(|outage| &mut outage.until);
        let pauses = self.pauses.iter_mut().map(|pause| &mut pause.delay.from);
        outage
            .chain(pauses)
            .chain([&mut self.checks_from])
            .for_each(|at| *at = at.saturating_add(seconds));
    }
}
