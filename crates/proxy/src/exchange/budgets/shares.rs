//! A pool that namespaces share. Each may hold four times as much as is free: one alone gets 80 %,
//! and however many take all they can, something is left for the next.
//!
//! A pool belongs to a worker. It can be part of a process-wide pool, in which case an amount must
//! fit into both.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use ahash::AHashMap;
use parking_lot::{Mutex, MutexGuard};

const HELD_PER_FREE: usize = 4;

/// The pool of one worker.
#[derive(Default)]
pub struct NamespacePool(Rc<PoolAccounts>);

#[derive(Default)]
struct PoolAccounts {
    worker: RefCell<PoolUsage>,
    process: Option<Arc<Mutex<PoolUsage>>>,
}

/// The size of a pool, for one worker and for all together.
#[derive(Clone, Copy)]
pub struct Capacity {
    pub worker: usize,
    pub process: usize,
}

/// A plain number limits only the worker.
impl From<usize> for Capacity {
    fn from(worker: usize) -> Self {
        Self {
            worker,
            process: usize::MAX,
        }
    }
}

/// The amounts that namespaces have taken from a pool.
#[derive(Default)]
pub struct PoolUsage {
    total: usize,
    /// Namespaces that hold nothing have no entry.
    by_namespace: AHashMap<Arc<str>, usize>,
}

/// An amount taken from a pool, which is given back on drop.
pub struct PoolShare {
    pool: Rc<PoolAccounts>,
    namespace: Arc<str>,
    capacity: Capacity,
    amount: usize,
}

impl NamespacePool {
    pub fn part_of(process: Arc<Mutex<PoolUsage>>) -> Self {
        Self(Rc::new(PoolAccounts {
            worker: RefCell::default(),
            process: Some(process),
        }))
    }

    pub fn take(
        &self,
        namespace: &Arc<str>,
        amount: usize,
        capacity: impl Into<Capacity>,
    ) -> Option<PoolShare> {
        let mut share = self.empty(namespace, capacity);
        share.grow(amount).then_some(share)
    }

    pub fn empty(&self, namespace: &Arc<str>, capacity: impl Into<Capacity>) -> PoolShare {
        PoolShare {
            pool: self.0.clone(),
            namespace: namespace.clone(),
            capacity: capacity.into(),
            amount: 0,
        }
    }
}

impl PoolAccounts {
    fn lock_process(&self) -> Option<MutexGuard<'_, PoolUsage>> {
        let process = self.process.as_ref()?;
        Some(process.lock())
    }
}

impl PoolUsage {
    /// Returns the most that one namespace can get out of `capacity`.
    pub fn most(capacity: usize) -> usize {
        capacity / (HELD_PER_FREE + 1) * HELD_PER_FREE
    }

    /// Adds `amount` to the namespace's usage. Returns `false` if it may not hold more.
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

    /// Gives back `amount`, which the namespace must hold.
    pub fn remove(&mut self, namespace: &Arc<str>, amount: usize) {
        self.total -= amount;
        match self.by_namespace.get_mut(namespace) {
            Some(held) if *held > amount => *held -= amount,
            _ => _ = self.by_namespace.remove(namespace),
        }
    }
}

impl PoolShare {
    /// Takes `amount` more from the pool. Returns `false` if the namespace may not hold more.
    pub fn grow(&mut self, amount: usize) -> bool {
        let mut worker = self.pool.worker.borrow_mut();
        if !worker.add(&self.namespace, amount, self.capacity.worker) {
            return false;
        }

        if let Some(mut process) = self.pool.lock_process()
            && !process.add(&self.namespace, amount, self.capacity.process)
        {
            worker.remove(&self.namespace, amount);
            return false;
        }

        self.amount += amount;
        true
    }

    pub fn shrink(&mut self, amount: usize) {
        // A request without a body has an empty share, which must not cost it a lock.
        let amount = amount.min(self.amount);
        if amount == 0 {
            return;
        }

        self.amount -= amount;
        self.pool
            .worker
            .borrow_mut()
            .remove(&self.namespace, amount);
        if let Some(mut process) = self.pool.lock_process() {
            process.remove(&self.namespace, amount);
        }
    }
}

impl Drop for PoolShare {
    fn drop(&mut self) {
        self.shrink(self.amount);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(pool: &NamespacePool, namespace: &str) -> Vec<PoolShare> {
        std::iter::from_fn(|| pool.take(&namespace.into(), 1, 1000)).collect()
    }

    #[test]
    fn a_namespace_leaves_room_for_others() {
        let pool = NamespacePool::default();
        let held = ["a", "b", "c"].map(|namespace| fill(&pool, namespace));
        assert_eq!(held.each_ref().map(Vec::len), [800, 160, 32]);
        assert!(
            pool.take(&"d".into(), 9, 1000).is_none() && pool.take(&"d".into(), 8, 1000).is_some()
        );
        drop(held);
        assert!(pool.0.worker.borrow().by_namespace.is_empty());
        assert_eq!(fill(&pool, "c").len(), 800);
    }

    #[test]
    fn the_shares_of_busy_namespaces_become_equal() {
        let pool = NamespacePool::default();
        let (mut first, mut second) = (fill(&pool, "a"), fill(&pool, "b"));
        for _ in 0..1000 {
            first.pop();
            second.pop();
            first.extend(fill(&pool, "a"));
            second.extend(fill(&pool, "b"));
        }
        assert!(
            first.len().abs_diff(second.len()) < 10,
            "{} and {}",
            first.len(),
            second.len()
        );
    }
}
