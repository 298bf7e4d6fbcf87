//! Counts one worker's in-flight requests, by backend and by namespace.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use ahash::AHashMap;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::backends::clusters::ClusterKey;

/// A namespace may have this many requests for each free slot, and a backend as many as its
/// namespace has left.
const HELD_PER_FREE: usize = 16;
/// This fraction of the slots does not count as free. It is reserved for backends with few
/// requests, so that they keep working however many others hang.
const RESERVE: usize = 8;
/// A backend has few requests if they are at most this fraction of the free slots that its
/// namespace may still take.
const FEW: usize = 16;
const HELD_PER_FREE_IF_FEW: usize = 12;
/// A backend that is not hung may have as many requests as it recently finished, up to this number.
const FEW_IF_FINISHING: usize = 8;
/// A `max-connections` value up to this number is too small to divide among backends.
const UNDIVIDED: usize = 32;

/// The backends that a worker has recently sent requests to.
#[derive(Default)]
pub struct Backends {
    backends: RefCell<AHashMap<Arc<ClusterKey>, Rc<BackendCounters>>>,
    /// The backend of the last request, which is found without hashing its names.
    last: RefCell<Option<Rc<BackendCounters>>>,
    namespaces: RefCell<AHashMap<Arc<str>, Rc<Cell<usize>>>>,
    total: Rc<Cell<usize>>,
}

/// One backend's counters, with its namespace's and its worker's.
#[derive(Default)]
pub struct BackendCounters {
    /// The address of its key, which [`Backends`] keeps alive.
    key_address: usize,
    requests: Cell<usize>,
    namespace_requests: Rc<Cell<usize>>,
    total: Rc<Cell<usize>>,
    held: Cell<usize>,
    /// Requests that ended since the last sweep, and between the last two.
    finished: Cell<usize>,
    finished_before: Cell<usize>,
    /// A request was refused since the last sweep.
    is_refused: Cell<bool>,
}

/// Counts a request until dropped.
pub struct InFlight(Rc<BackendCounters>);

impl Backends {
    pub fn total(&self) -> usize {
        self.total.get()
    }

    pub fn is_empty(&self) -> bool {
        self.backends.borrow().is_empty()
    }

    #[inline]
    pub fn get(&self, key: &Arc<ClusterKey>) -> Rc<BackendCounters> {
        if let Some(last) = &*self.last.borrow()
            && last.key_address == Arc::as_ptr(key).addr()
        {
            return last.clone();
        }

        let known = self.backends.borrow().get(&**key).cloned();
        let backend = known.unwrap_or_else(|| self.add(key));
        self.last.replace(Some(backend.clone()));
        backend
    }

    #[cold]
    fn add(&self, key: &Arc<ClusterKey>) -> Rc<BackendCounters> {
        let namespace_requests = self
            .namespaces
            .borrow_mut()
            .entry(key.service.namespace.clone())
            .or_default()
            .clone();
        let backend = Rc::new(BackendCounters {
            key_address: Arc::as_ptr(key).addr(),
            namespace_requests,
            total: self.total.clone(),
            ..BackendCounters::default()
        });
        self.backends
            .borrow_mut()
            .insert(key.clone(), backend.clone());
        backend
    }

    /// Replaces each backend's memory estimate with the sum over its `requests`.
    pub fn set_held<'a>(&self, requests: impl Iterator<Item = (&'a InFlight, usize)>) {
        for backend in self.backends.borrow().values() {
            backend.held.set(0);
        }
        for (InFlight(backend), bytes) in requests {
            backend.held.set(backend.held.get() + bytes);
        }
    }

    /// Returns the number of in-flight requests for each backend that `is_listed`, by its Service.
    pub fn requests(&self, is_listed: impl Fn(&ClusterKey) -> bool) -> Vec<(ObjectName, u64)> {
        let backends = self.backends.borrow();
        backends
            .iter()
            .filter(|(key, backend)| backend.requests() > 0 && is_listed(key))
            .map(|(key, backend)| (key.service.clone(), backend.requests() as u64))
            .collect()
    }

    /// Forgets unused backends. Calls `report` with the number of in-flight requests for each
    /// backend that had a request rejected.
    pub fn sweep(&self, mut report: impl FnMut(&ClusterKey, usize)) {
        self.last.take();
        self.backends.borrow_mut().retain(|key, backend| {
            if backend.is_refused.take() {
                report(key, backend.requests());
            }
            backend.finished_before.set(backend.finished.take());
            backend.recently_finished() > 0 || backend.requests() > 0
        });
        self.namespaces
            .borrow_mut()
            .retain(|_, count| Rc::strong_count(count) > 1);
    }
}

impl BackendCounters {
    pub fn requests(&self) -> usize {
        self.requests.get()
    }

    /// Returns whether another request may take one of the worker's slots.
    #[inline]
    pub fn has_room(&self, free: usize, slots: usize, max_connections: usize) -> bool {
        let own = self.requests.get();
        let namespace_requests = self.namespace_requests.get();

        // Usually, the backend and its namespace are within their share of the unreserved slots.
        if own + namespace_requests < free.saturating_sub(slots / RESERVE) * HELD_PER_FREE {
            return true;
        }

        // The reserve is for backends that have few requests or are not hung.
        let has_few = own * FEW + namespace_requests / HELD_PER_FREE_IF_FEW < free;
        let is_finishing = own < self.recently_finished().min(FEW_IF_FINISHING);
        if has_few || (is_finishing && namespace_requests < free * HELD_PER_FREE) {
            return true;
        }

        // A very small `max-connections` is not divided among backends.
        max_connections <= UNDIVIDED && namespace_requests < 4 * UNDIVIDED
    }

    fn recently_finished(&self) -> usize {
        self.finished.get() + self.finished_before.get()
    }

    /// Returns the estimated bytes, as of the last measurement under memory pressure.
    pub fn held(&self) -> usize {
        self.held.get()
    }

    pub fn set_refused(&self) {
        self.is_refused.set(true);
    }

    #[inline]
    pub fn enter(self: Rc<Self>) -> InFlight {
        for count in self.counts() {
            count.set(count.get() + 1);
        }
        InFlight(self)
    }

    fn counts(&self) -> [&Cell<usize>; 3] {
        [&self.requests, &self.namespace_requests, &self.total]
    }
}

impl InFlight {
    pub fn is_alone(&self) -> bool {
        self.0.requests() == 1
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.finished.set(self.0.finished.get() + 1);
        for count in self.0.counts() {
            count.set(count.get() - 1);
        }
    }
}
