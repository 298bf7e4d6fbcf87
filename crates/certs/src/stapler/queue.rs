//! Fair queue for OCSP requests with limited concurrency.
//!
//! Namespaces take turns, and so do the responders within a namespace. Neither a tenant with many
//! certificates nor an unresponsive responder delays others. The cost of a turn does not depend on
//! the queue length.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use portcullis_base::digests::Fingerprint;

use super::settings::StaplerSettings;

/// Identifies a request by the certificate's fingerprint and the version of its entry.
pub type OcspTicket = (Fingerprint, u64);

/// A slot for one request. Must be returned with [`OcspQueue::release`].
#[derive(Clone, Debug)]
pub struct QueueSlot {
    pub ticket: OcspTicket,
    namespace: Arc<str>,
    responder: Arc<str>,
}

/// The requests that are due, and counts of the running ones.
#[derive(Default)]
pub struct OcspQueue {
    /// The keys of `namespaces`, in round-robin order.
    turns: VecDeque<Arc<str>>,
    namespaces: HashMap<Arc<str>, NamespaceQueue>,
    /// The number of tickets added since the last [`OcspQueue::prune`].
    added: usize,
    busy: usize,
    busy_namespaces: HashMap<Arc<str>, usize>,
    busy_responders: HashMap<Arc<str>, usize>,
}

/// Waiting certificates of one namespace. Never empty.
#[derive(Default)]
struct NamespaceQueue {
    /// The keys of `tickets`, which are responders, in round-robin order.
    turns: VecDeque<Arc<str>>,
    tickets: HashMap<Arc<str>, VecDeque<OcspTicket>>,
}

impl OcspQueue {
    /// Adds a request. An `urgent` one goes ahead of the namespace's other requests to the same
    /// responder.
    pub fn push(
        &mut self,
        namespace: &Arc<str>,
        responder: &Arc<str>,
        ticket: OcspTicket,
        urgent: bool,
    ) {
        self.added += 1;
        let waiting = self.namespaces.entry(namespace.clone()).or_insert_with(|| {
            self.turns.push_back(namespace.clone());
            NamespaceQueue::default()
        });
        let tickets = waiting.tickets.entry(responder.clone()).or_insert_with(|| {
            waiting.turns.push_back(responder.clone());
            VecDeque::new()
        });

        if urgent {
            tickets.push_front(ticket);
        } else {
            tickets.push_back(ticket);
        }
    }

    /// Removes the tickets of replaced certificates, which pile up behind a slow responder. If it
    /// is called after each push, the queue stays within twice the number of `certificates`.
    pub fn prune(&mut self, certificates: usize, is_current: impl Fn(&OcspTicket) -> bool) {
        // Scanning only once per `certificates` pushes keeps the average cost of a push constant.
        if self.added <= certificates {
            return;
        }
        self.added = 0;

        self.namespaces.retain(|_, waiting| {
            waiting.tickets.retain(|_, tickets| {
                tickets.retain(&is_current);
                !tickets.is_empty()
            });
            waiting
                .turns
                .retain(|responder| waiting.tickets.contains_key(responder));
            !waiting.tickets.is_empty()
        });
        self.turns
            .retain(|namespace| self.namespaces.contains_key(namespace));
    }

    /// Returns the next request, if there is a free slot.
    pub fn next(&mut self, settings: &StaplerSettings) -> Option<QueueSlot> {
        if self.busy >= settings.concurrency.max(1) {
            return None;
        }

        // Each namespace is tried once, and moves to the back if it still has requests.
        for _ in 0..self.turns.len() {
            let namespace = self.turns.pop_front()?;
            let slot = self.take(&namespace, settings);
            if self.namespaces.contains_key(&namespace) {
                self.turns.push_back(namespace);
            }

            if let Some(slot) = slot {
                self.busy += 1;
                *self
                    .busy_namespaces
                    .entry(slot.namespace.clone())
                    .or_default() += 1;
                *self
                    .busy_responders
                    .entry(slot.responder.clone())
                    .or_default() += 1;
                return Some(slot);
            }
        }
        None
    }

    pub fn release(&mut self, slot: &QueueSlot) {
        self.busy = self.busy.saturating_sub(1);
        decrement(&mut self.busy_namespaces, &slot.namespace);
        decrement(&mut self.busy_responders, &slot.responder);
    }

    /// Takes a request of `namespace` for its next responder that is below its limit.
    fn take(&mut self, namespace: &Arc<str>, settings: &StaplerSettings) -> Option<QueueSlot> {
        let busy = self.busy_namespaces.get(namespace).copied().unwrap_or(0);

        // One tenant must not take all slots. A limit of 0 counts as 1, or no request would ever
        // start.
        if busy >= settings.per_namespace().max(1) {
            return None;
        }

        let waiting = self.namespaces.get_mut(namespace)?;
        for _ in 0..waiting.turns.len() {
            let responder = waiting.turns.pop_front()?;
            let busy = self.busy_responders.get(&responder).copied().unwrap_or(0);

            // A slow responder must not take all slots, so its requests wait for a later turn.
            if busy >= StaplerSettings::PER_RESPONDER {
                waiting.turns.push_back(responder);
                continue;
            }

            let tickets = waiting.tickets.get_mut(&responder)?;
            let ticket = tickets.pop_front()?;

            // Empty queues are removed, so that every turn finds a request.
            if tickets.is_empty() {
                waiting.tickets.remove(&responder);
            } else {
                waiting.turns.push_back(responder.clone());
            }
            if waiting.tickets.is_empty() {
                self.namespaces.remove(namespace);
            }

            return Some(QueueSlot {
                ticket,
                namespace: namespace.clone(),
                responder,
            });
        }
        None
    }
}

fn decrement(counts: &mut HashMap<Arc<str>, usize>, key: &Arc<str>) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Bench {
        queue: OcspQueue,
        settings: StaplerSettings,
    }

    impl Bench {
        fn new() -> Self {
            Self {
                queue: OcspQueue::default(),
                settings: StaplerSettings::default(),
            }
        }

        fn push(&mut self, namespace: &str, responder: &str, number: u64) {
            self.queue.push(
                &namespace.into(),
                &responder.into(),
                (Fingerprint([0; 32]), number),
                false,
            );
        }

        fn take_all(&mut self) -> Vec<QueueSlot> {
            std::iter::from_fn(|| self.queue.next(&self.settings)).collect()
        }
    }

    fn numbers(places: &[QueueSlot]) -> Vec<u64> {
        places.iter().map(|place| place.ticket.1).collect()
    }

    #[test]
    fn requests_to_one_responder_are_limited() {
        let mut bench = Bench::new();
        for number in 0..10 {
            bench.push("a", "slow", number);
        }
        bench.push("b", "quick", 100);
        let places = bench.take_all();
        assert_eq!(numbers(&places), [0, 100, 1]);
        bench.queue.release(&places[0]);
        assert_eq!(numbers(&bench.take_all()), [2]);
    }

    #[test]
    fn a_namespace_gets_at_most_half_of_the_slots() {
        let mut bench = Bench::new();
        for number in 0..100 {
            bench.push("greedy", &format!("r{number}"), number);
        }
        assert_eq!(bench.take_all().len(), 4);
        for number in 0..100 {
            bench.push(
                &format!("tenant{number}"),
                &format!("s{number}"),
                1000 + number,
            );
        }
        assert_eq!(numbers(&bench.take_all()), [1000, 1001, 1002, 1003]);
    }

    #[test]
    fn namespaces_take_turns() {
        let mut bench = Bench::new();
        bench.settings.concurrency = 1;
        for number in 0..3 {
            bench.push("a", &format!("r{number}"), number);
            bench.push("b", &format!("r{number}"), 10 + number);
        }
        let mut order = Vec::new();
        while let Some(place) = bench.queue.next(&bench.settings) {
            order.push(place.ticket.1);
            bench.queue.release(&place);
        }
        assert_eq!(order, [0, 10, 1, 11, 2, 12]);
        assert!(bench.queue.namespaces.is_empty() && bench.queue.turns.is_empty());
        assert!(bench.queue.busy_namespaces.is_empty() && bench.queue.busy_responders.is_empty());
    }

    #[test]
    fn urgent_requests_are_sent_first() {
        let mut bench = Bench::new();
        bench.push("a", "r", 1);
        bench
            .queue
            .push(&"a".into(), &"r".into(), (Fingerprint([0; 32]), 2), true);
        assert_eq!(numbers(&bench.take_all()), [2, 1]);
    }

    #[test]
    fn tickets_of_replaced_certificates_do_not_pile_up() {
        let mut bench = Bench::new();
        for number in 0..1000 {
            bench.push(&format!("n{}", number % 7), &format!("r{number}"), number);
            bench.queue.prune(1, |ticket| ticket.1 == number);
        }
        assert_eq!(numbers(&bench.take_all()), [999]);
    }
}
