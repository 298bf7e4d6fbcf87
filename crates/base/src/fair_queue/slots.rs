//! A semaphore whose waiters are in a [`FairQueue`].

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::FairQueue;

/// Limits concurrent work, in total and for each key. Clones share the slots.
#[derive(Clone)]
pub struct FairSlots<K: Clone + Eq + Hash>(Arc<Mutex<SlotsState<K>>>);

struct SlotsState<K: Clone + Eq + Hash> {
    free: usize,
    per_key: usize,
    busy: HashMap<K, usize>,
    waiting: FairQueue<K, oneshot::Sender<FairPermit<K>>>,
}

/// A permit from [`FairSlots`]. When dropped, it passes to the next waiter.
pub struct FairPermit<K: Clone + Eq + Hash>(Option<(FairSlots<K>, K)>);

impl<K: Clone + Eq + Hash> FairSlots<K> {
    /// Creates `slots` slots, of which one key may hold at most `per_key`. At most `waiters`
    /// callers can wait, across all keys.
    pub fn new(slots: usize, per_key: usize, waiters: usize) -> Self {
        let state = SlotsState {
            free: slots,
            per_key,
            busy: HashMap::new(),
            waiting: FairQueue::new(waiters),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Waits for a slot for `key`. Returns `None` if the queue is full and `key` has the most
    /// waiters.
    pub async fn acquire(&self, key: K) -> Option<FairPermit<K>> {
        let granted = {
            let mut state = self.lock();
            let is_within_share = state
                .busy
                .get(&key)
                .is_none_or(|busy| *busy < state.per_key);
            if state.free > 0 && is_within_share {
                state.occupy(&key);
                return Some(FairPermit(Some((self.clone(), key))));
            }

            // Cancelled waiters stay in the queue until it is full.
            if state.waiting.len() >= state.waiting.capacity {
                state.waiting.retain(|waiter| !waiter.is_closed());
            }
            let (waiter, granted) = oneshot::channel();
            // A displaced sender is dropped here, so that its `acquire` returns `None`.
            state.waiting.push(key, waiter);
            granted
        };
        granted.await.ok()
    }

    fn lock(&self) -> MutexGuard<'_, SlotsState<K>> {
        self.0.lock()
    }

    fn release(&self, mut key: K) {
        loop {
            let Some((next, waiter)) = self.lock().pass_on(&key) else {
                return;
            };
            // The lock must not be held here: if the waiter is being cancelled, its slot is dropped
            // inside this call.
            let Err(mut unused) = waiter.send(FairPermit(Some((self.clone(), next.clone()))))
            else {
                return;
            };
            // The slot is passed on by the loop and not by `drop`, which would recurse once for
            // each cancelled waiter.
            unused.0 = None;
            key = next;
        }
    }
}

impl<K: Clone + Eq + Hash> SlotsState<K> {
    fn occupy(&mut self, key: &K) {
        self.free -= 1;
        *self.busy.entry(key.clone()).or_default() += 1;
    }

    /// Frees a slot of `key`, assigns it to the next eligible waiter, and returns that waiter.
    fn pass_on(&mut self, key: &K) -> Option<(K, oneshot::Sender<FairPermit<K>>)> {
        self.free += 1;
        match self.busy.get_mut(key) {
            Some(busy) if *busy > 1 => *busy -= 1,
            _ => drop(self.busy.remove(key)),
        }

        let next = self
            .waiting
            .pop_where(|key| self.busy.get(key).is_none_or(|busy| *busy < self.per_key))?;
        self.occupy(&next.0);
        Some(next)
    }
}

impl<K: Clone + Eq + Hash> Drop for FairPermit<K> {
    fn drop(&mut self) {
        if let Some((slots, key)) = self.0.take() {
            slots.release(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    type Waiter<'a> = Pin<Box<dyn Future<Output = Option<FairPermit<char>>> + 'a>>;

    fn poll(waiter: &mut Waiter<'_>) -> Poll<Option<FairPermit<char>>> {
        waiter
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
    }

    fn waiting(slots: &FairSlots<char>, key: char) -> Waiter<'_> {
        let mut waiter: Waiter<'_> = Box::pin(slots.acquire(key));
        assert!(poll(&mut waiter).is_pending());
        waiter
    }

    fn granted<'a>(
        waiter: impl Future<Output = Option<FairPermit<char>>> + 'a,
    ) -> FairPermit<char> {
        let Poll::Ready(Some(slot)) = poll(&mut (Box::pin(waiter) as Waiter<'a>)) else {
            panic!("no slot")
        };
        slot
    }

    #[test]
    fn one_key_leaves_slots_for_others() {
        let slots = FairSlots::new(2, 1, 9);
        let first = granted(slots.acquire('a'));
        let mut second = waiting(&slots, 'a');
        drop(granted(slots.acquire('b')));
        assert!(poll(&mut second).is_pending());
        drop(first);
        drop(granted(second));
        assert!(slots.lock().free == 2 && slots.lock().busy.is_empty());
    }

    #[test]
    fn waiters_take_turns_and_the_excess_is_rejected() {
        let slots = FairSlots::new(1, 1, 3);
        let held = granted(slots.acquire('a'));
        let [first, second, mut third] = ['a'; 3].map(|key| waiting(&slots, key));
        let other = waiting(&slots, 'b');
        assert!(matches!(poll(&mut third), Poll::Ready(None)));
        drop(held);
        for waiter in [first, other, second] {
            drop(granted(waiter));
        }
    }

    #[test]
    fn cancelled_waiters_free_their_slot_and_queue_entry() {
        let slots = FairSlots::new(1, 1, 100_000);
        let held = granted(slots.acquire('a'));
        (0..100_001).for_each(|_| drop(waiting(&slots, 'a')));
        (0..50_000).for_each(|_| drop(waiting(&slots, 'a')));
        let (cancelled_late, last) = (waiting(&slots, 'a'), waiting(&slots, 'a'));
        drop(held);
        drop(cancelled_late);
        drop(granted(last));
    }
}
