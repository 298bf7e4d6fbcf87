//! A pool that namespaces share. Each may hold four times as much as is free: one alone gets 80 %, and however many
//! take all they can, something is left for the next.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use ahash::AHashMap;

const HELD_PER_FREE: usize = 4;

#[derive(Default)]
pub struct Shares(Rc<RefCell<Held>>);

#[derive(Default)]
pub struct Held {
    total: usize,
    /// Without those that hold nothing.
    by_namespace: AHashMap<Arc<str>, usize>,
}

/// Returns its amount to the pool when dropped.
pub struct Share {
    pool: Rc<RefCell<Held>>,
    namespace: Arc<str>,
    capacity: usize,
    amount: usize,
}

impl Shares {
    pub fn take(&self, namespace: &Arc<str>, amount: usize, capacity: usize) -> Option<Share> {
        let mut share = self.empty(namespace, capacity);
        share.grow(amount).then_some(share)
    }

    pub fn empty(&self, namespace: &Arc<str>, capacity: usize) -> Share {
        Share { pool: self.0.clone(), namespace: namespace.clone(), capacity, amount: 0 }
    }
}

impl Held {
    /// The most that a namespace gets of `capacity`.
    pub fn most(capacity: usize) -> usize {
        capacity / (HELD_PER_FREE + 1) * HELD_PER_FREE
    }

    /// Returns `false` if the namespace may not hold more.
    pub fn add(&mut self, namespace: &Arc<str>, amount: usize, capacity: usize) -> bool {
        let free = capacity.saturating_sub(self.total);
        let held = self.by_namespace.get(namespace).copied().unwrap_or(0);
        let fits = amount <= free && held < free.saturating_mul(HELD_PER_FREE);
        if fits && amount > 0 {
            self.by_namespace.insert(namespace.clone(), held + amount);
            self.total += amount;
        }
        fits
    }

    /// The namespace must hold `amount`.
    pub fn remove(&mut self, namespace: &Arc<str>, amount: usize) {
        self.total -= amount;
        match self.by_namespace.get_mut(namespace) {
            Some(held) if *held > amount => *held -= amount,
            _ => _ = self.by_namespace.remove(namespace),
        }
    }
}

impl Share {
    /// Returns `false` if the namespace may not hold more.
    pub fn grow(&mut self, amount: usize) -> bool {
        let fits = self.pool.borrow_mut().add(&self.namespace, amount, self.capacity);
        if fits {
            self.amount += amount;
        }
        fits
    }

    pub fn shrink(&mut self, amount: usize) {
        let amount = amount.min(self.amount);
        self.amount -= amount;
        self.pool.borrow_mut().remove(&self.namespace, amount);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink(self.amount);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(pool: &Shares, namespace: &str) -> Vec<Share> {
        std::iter::from_fn(|| pool.take(&namespace.into(), 1, 1000)).collect()
    }

    #[test]
    fn a_namespace_leaves_room_for_others() {
        let pool = Shares::default();
        let held = ["a", "b", "c"].map(|namespace| fill(&pool, namespace));
        assert_eq!(held.each_ref().map(Vec::len), [800, 160, 32]);
        assert!(pool.take(&"d".into(), 9, 1000).is_none() && pool.take(&"d".into(), 8, 1000).is_some());
        drop(held);
        assert!(pool.0.borrow().by_namespace.is_empty());
        assert_eq!(fill(&pool, "c").len(), 800);
    }

    #[test]
    fn the_shares_of_busy_namespaces_become_equal() {
        let pool = Shares::default();
        let (mut first, mut second) = (fill(&pool, "a"), fill(&pool, "b"));
        for _ in 0..1000 {
            first.pop();
            second.pop();
            first.extend(fill(&pool, "a"));
            second.extend(fill(&pool, "b"));
        }
        assert!(first.len().abs_diff(second.len()) < 10, "{} and {}", first.len(), second.len());
    }
}
