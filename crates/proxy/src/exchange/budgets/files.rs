//! The budget of open files for connections and requests. Every request needs a file, so a worker
//! owns most of its share and counts it locally. It borrows from a common pool only when it runs
//! short.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// This fraction of each worker's share goes into the common pool.
const POOLED_FRACTION: usize = 4;
/// Headroom on top of the proportional amount, so that a worker with few files does not borrow them
/// one by one.
const EXTRA_ROOM: usize = 8;

/// The files that any worker can borrow.
pub struct FilePool {
    owned_by_each: usize,
    free: AtomicUsize,
}

impl FilePool {
    pub fn new(per_worker: usize, workers: usize) -> Self {
        let pooled = per_worker / POOLED_FRACTION;
        Self {
            owned_by_each: per_worker - pooled,
            free: AtomicUsize::new(pooled * workers),
        }
    }

    /// Takes up to `wanted` files, and returns their number.
    fn take(&self, wanted: usize) -> usize {
        // An empty pool is not written to, because overloaded workers come here for every request.
        let reduce = |free: usize| (free > 0).then_some(free.saturating_sub(wanted));
        match self.free.try_update(Relaxed, Relaxed, reduce) {
            Ok(free) => free.min(wanted),
            Err(_) => 0,
        }
    }
}

/// The files that one worker may open: its own and the borrowed ones.
pub struct FileQuota {
    limit: Cell<usize>,
    pool: Arc<FilePool>,
}

impl FileQuota {
    pub fn new(pool: Arc<FilePool>) -> Self {
        Self {
            limit: Cell::new(pool.owned_by_each),
            pool,
        }
    }

    #[inline]
    pub fn limit(&self) -> usize {
        self.limit.get()
    }

    /// Returns the files that new connections may use. The rest is kept for requests on open
    /// connections while idle ones close.
    #[inline]
    pub fn usable(&self) -> usize {
        self.limit() - self.limit() / 8
    }

    pub fn has_borrowed(&self) -> bool {
        self.limit() > self.pool.owned_by_each
    }

    /// Borrows what a worker with `open` files needs, as far as the pool allows.
    #[cold]
    pub fn grow_for(&self, open: usize) {
        let missing = self.needed_for(open).saturating_sub(self.limit());
        if missing > 0 {
            self.limit.set(self.limit() + self.pool.take(missing));
        }
    }

    /// Gives back what a worker with `open` files does not need.
    pub fn shrink_for(&self, open: usize) {
        let surplus = self.limit().saturating_sub(self.needed_for(open));
        if surplus > 0 {
            self.limit.set(self.limit() - surplus);
            self.pool.free.fetch_add(surplus, Relaxed);
        }
    }

    /// Returns the quota that leaves a third of the files free, at which point no backend is
    /// rejected for lack of files.
    fn needed_for(&self, open: usize) -> usize {
        // Even a worker that owns very few files must return all others when it is idle.
        let room = open / 2 + EXTRA_ROOM.min(open);
        (open + room).max(self.pool.owned_by_each)
    }
}
