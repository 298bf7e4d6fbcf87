//! Limits on what one worker's exchanges may use together: open files, memory, encoders, mirrors
//! and buffers (`docs/limits.md`, ADR 45). A plain request writes only to its own worker's
//! counters.

mod backends;
mod files;
pub mod memory;
mod process;
pub mod shares;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::sync::Arc;

use portcullis_base::clock;
use portcullis_net::connections::{BLOCKED_BYTES, Connections, OPEN_BYTES};
use portcullis_net::deadlines::Deadlines;
use portcullis_net::{buffers, windows};
use portcullis_snapshot::backends::clusters::{ClusterKey, ClusterMap};
use portcullis_telemetry::overload::Shedding;
use portcullis_telemetry::reasons::Reason;
use portcullis_telemetry::worker_stats::WorkerStats;

pub use self::backends::InFlight;
use self::backends::{BackendCounters, Backends};
use self::files::FileQuota;
use self::memory::{MemoryUsage, Pressure};
pub use self::process::ProcessPools;
use self::shares::{Capacity, NamespacePool, PoolShare};

const MIB: usize = 1 << 20;
/// Memory that a worker needs for each socket that has the kernel's long send queue of up to 4 MiB.
const PER_LONG_QUEUE: usize = 16 * MIB;
/// A queue's size is the worker's memory divided by its number of requests and by this. A transfer
/// fills up to six queues.
const QUEUE_FRACTION: usize = 32;
/// The sizes of the process-wide pools, as fractions of the memory limit.
const WINDOW_FRACTION: usize = 8;
const ENCODER_FRACTION: usize = 4;
const MIRROR_FRACTION: usize = 8;
const BODY_FRACTION: usize = 16;
/// The number of requests to a backend that the memory limit never rejects.
const MIN_REQUESTS: usize = 16;
/// The most that one worker takes from those pools, however high the limit is. A namespace gets 80
/// % of each.
const MAX_ENCODERS: usize = 112 * MIB;
const MAX_MIRRORS: usize = 125;
const MAX_MIRRORED: usize = 32 * MIB;
const MAX_BUFFERED: usize = 32 * MIB;

/// The budget whose exhaustion rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Exhausted {
    /// The backend has used up its share of open files or connections.
    Backend,
    Memory,
}

impl Exhausted {
    /// Returns the reason for the access log.
    pub fn name(self) -> &'static str {
        self.reason().name()
    }

    pub fn reason(self) -> Reason {
        match self {
            Self::Backend => Reason::BackendLimit,
            Self::Memory => Reason::MemoryLimit,
        }
    }
}

/// The encoding that a response gets if there is no memory for the preferred encoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncoderFallback {
    Gzip,
    Uncompressed,
}

/// One worker's admission control.
pub struct Budgets {
    pub connections: Connections,
    files: FileQuota,
    memory: Cell<MemoryUsage>,
    pressure: Cell<Pressure>,
    /// The number of sockets up to which new ones get a long send queue.
    long_queues: Cell<usize>,
    /// The queue size in bytes if the worker has only one request.
    queue: Cell<usize>,
    backends: Backends,
    /// Bytes of memory that encoders hold.
    encoders: NamespacePool,
    mirrors: NamespacePool,
    /// Bytes of request bodies that wait for mirrors.
    mirrored: NamespacePool,
    /// Bytes of buffered request bodies in memory.
    buffered: NamespacePool,
    stats: Arc<WorkerStats>,
    deadlines: Deadlines,
}

/// The budget held by one mirrored request, and by the part of its body that is buffered.
pub struct MirrorShare {
    pub open: PoolShare,
    pub body: PoolShare,
}

impl Budgets {
    /// Creates the budgets. Memory is unlimited until [`Self::set_memory`] is called.
    pub fn new(stats: Arc<WorkerStats>, deadlines: Deadlines, pools: ProcessPools) -> Self {
        Self {
            connections: Connections::default(),
            files: FileQuota::new(pools.files),
            memory: Cell::new(MemoryUsage::unlimited()),
            pressure: Cell::new(Pressure::None),
            long_queues: Cell::new(usize::MAX),
            queue: Cell::new(usize::MAX),
            backends: Backends::default(),
            encoders: NamespacePool::part_of(pools.encoders),
            mirrors: NamespacePool::part_of(pools.mirrors),
            mirrored: NamespacePool::part_of(pools.mirrored),
            buffered: NamespacePool::part_of(pools.buffered),
            stats,
            deadlines,
        }
    }

    /// Applies a memory measurement. `pressure` can be lower than the measured level if this
    /// worker's connections are not the cause.
    pub fn set_memory(&self, reading: MemoryUsage, pressure: Pressure) {
        self.memory.set(reading);
        self.pressure.set(pressure);
        windows::set_budget(reading.fraction(WINDOW_FRACTION));

        // Queue memory is divided among workers in advance, because every request has queues, and a
        // short one rejects nothing.
        self.long_queues.set(reading.share() / PER_LONG_QUEUE);
        self.queue.set(reading.share() / QUEUE_FRACTION);
        self.size_queues();
    }

    /// Whether the memory limit is near, and the connections of this worker are a cause.
    pub fn is_crowded(&self) -> bool {
        self.pressure.get() >= Pressure::FewIdleConnections
    }

    /// Whether a new connection must replace an idle one.
    pub fn is_full(&self, max_connections: usize) -> bool {
        let connections = self.connections.count();
        if connections >= max_connections {
            return true;
        }

        let open = connections + self.backends.total();
        if open < self.files.usable() {
            return false;
        }

        self.files.grow_for(open);
        open >= self.files.usable()
    }

    /// Closes an idle connection. Returns `false` if there is none.
    pub fn make_room(&self) -> bool {
        let closed = self.connections.evict(self.deadlines.now());
        if closed {
            self.stats.evicted.add_one();
        }
        closed
    }

    /// Adapts the socket queue sizes to the load, and returns the number of descriptors in use.
    /// Must be called before a socket is opened.
    #[inline]
    pub fn size_queues(&self) -> usize {
        // Evicted connections keep their descriptors for a moment.
        let open = self.stats.connections.get() as usize + self.backends.total();
        buffers::set_short_queues(open > self.long_queues.get());
        // The size changes in powers of two, because each change costs the sockets of long
        // transfers a few system calls. The request count is rounded up: a full queue does not
        // shrink until its client has read it, so the first requests of a burst must not get more
        // than their share.
        let queue = self.queue.get() >> self.backends.total().next_power_of_two().trailing_zeros();
        buffers::set_sizes(queue, self.pressure.get() >= Pressure::SmallBuffers);
        open
    }

    /// Admits a request, tunnel or relayed connection to `backend`.
    #[inline]
    pub fn admit(
        &self,
        backend: &Arc<ClusterKey>,
        max_connections: usize,
    ) -> Result<InFlight, Exhausted> {
        let backend = self.backends.get(backend);
        let open = self.size_queues();
        let has_room = open < self.files.usable() && self.has_slot(&backend, max_connections);

        let refusal = if !has_room && !self.find_slot(&backend, open, max_connections) {
            backend.set_refused();
            Exhausted::Backend
        } else if self.pressure.get() >= Pressure::FewRequests && self.holds_too_much(&backend) {
            Exhausted::Memory
        } else {
            return Ok(backend.enter());
        };
        self.count(refusal.into());
        Err(refusal)
    }

    /// Whether `backend` has less than its share of the worker's files and connections.
    #[inline(always)]
    fn has_slot(&self, backend: &BackendCounters, max_connections: usize) -> bool {
        let usable = self.files.usable();
        let slots = usable
            .saturating_sub(self.backends.total())
            .min(max_connections);
        let free = slots.saturating_sub(self.connections.busy());
        backend.has_room(free, usable.min(max_connections), max_connections)
    }

    /// Borrows files, or else closes an idle connection. Returns whether `backend` may then have
    /// another request.
    #[cold]
    fn find_slot(&self, backend: &BackendCounters, open: usize, max_connections: usize) -> bool {
        self.files.grow_for(open);
        if open >= self.files.usable() {
            self.make_room();
        }
        open < self.files.limit() && self.has_slot(backend, max_connections)
    }

    /// Returns whether `backend` holds enough memory to have requests rejected. Idle tunnels count
    /// only at the highest pressure, when connections would have to be closed next.
    #[cold]
    fn holds_too_much(&self, backend: &BackendCounters) -> bool {
        let memory = self.memory.get();
        let requests = backend.requests();
        let least = if self.pressure.get() == Pressure::ClosingConnections {
            requests * OPEN_BYTES
        } else {
            0
        };

        backend.held().max(least) > memory.kept()
            && requests >= (memory.room() / BLOCKED_BYTES).max(MIN_REQUESTS)
    }

    /// Records the estimated memory of all requests, so that only the backends that hold a lot have
    /// requests rejected.
    pub fn set_held<'a>(&self, requests: impl Iterator<Item = (&'a InFlight, usize)>) {
        self.backends.set_held(requests);
    }

    /// Reserves `size` bytes for an encoder. A failure counts as load shedding only if `fallback`
    /// leaves the response uncompressed.
    pub fn take_encoder(
        &self,
        namespace: &Arc<str>,
        size: usize,
        fallback: EncoderFallback,
    ) -> Option<PoolShare> {
        // The highest compression levels need tens of megabytes, so the pool always fits several
        // such encoders.
        let mut capacity = self.capacity(MAX_ENCODERS.max(8 * size), ENCODER_FRACTION);
        if fallback == EncoderFallback::Gzip {
            // Keep a quarter free. If large encoders could fill the pool, there would be no room
            // for the gzip fallback.
            capacity.worker -= capacity.worker / 4;
            capacity.process -= capacity.process / 4;
        }

        let is_allowed = self.pressure.get() < Pressure::NoCompression;
        let share = if is_allowed {
            self.encoders.take(namespace, size, capacity)
        } else {
            None
        };
        match fallback {
            EncoderFallback::Gzip => share,
            EncoderFallback::Uncompressed => self.count_missing(share, Shedding::Compression),
        }
    }

    pub fn take_mirror(&self, namespace: &Arc<str>) -> Option<MirrorShare> {
        let memory = self.memory.get().fraction(MIRROR_FRACTION);
        let capacity = Capacity {
            worker: MAX_MIRRORS,
            process: (memory / BLOCKED_BYTES).max(1),
        };
        let is_allowed = self.pressure.get() < Pressure::NoMirrors;
        let open = if is_allowed {
            self.mirrors.take(namespace, 1, capacity)
        } else {
            None
        };
        let open = self.count_missing(open, Shedding::Mirror)?;

        let body = self
            .mirrored
            .empty(namespace, self.capacity(MAX_MIRRORED, BODY_FRACTION));
        Some(MirrorShare { open, body })
    }

    /// Returns an empty share of the memory for buffered request bodies.
    pub fn take_buffer(&self, namespace: &Arc<str>) -> PoolShare {
        self.buffered
            .empty(namespace, self.capacity(MAX_BUFFERED, BODY_FRACTION))
    }

    fn capacity(&self, per_worker: usize, fraction_of_limit: usize) -> Capacity {
        Capacity {
            worker: per_worker,
            process: self.memory.get().fraction(fraction_of_limit),
        }
    }

    /// Returns borrowed files, and reports the backends that are at their limit. Must be called
    /// about every second until [`Self::is_empty`].
    pub fn sweep(&self) {
        let open = self.size_queues();
        self.files.shrink_for(open);

        self.backends.sweep(|backend, requests| {
            tracing::warn!(
                %backend,
                requests,
                "too many requests in flight for this backend, so further ones get 503: check why it is slow, \
                 or raise max-connections and the limit on open files"
            );
            self.stats.overload.set_backend(backend.to_string());
        });
    }

    /// Publishes the requests at each Service for the metrics. Buffer files also count as requests
    /// to a backend, but to none of `clusters`.
    pub fn publish_requests(&self, clusters: &ClusterMap) {
        let requests = self.backends.requests(|key| clusters.get(key).is_some());
        self.stats.set_service_requests(requests);
    }

    pub fn is_empty(&self) -> bool {
        self.backends.is_empty() && !self.files.has_borrowed()
    }

    #[cold]
    pub fn count(&self, shedding: Shedding) {
        self.stats.overload.count(shedding, clock::now());
    }

    fn count_missing(&self, share: Option<PoolShare>, shedding: Shedding) -> Option<PoolShare> {
        if share.is_none() {
            self.count(shedding);
        }
        share
    }
}

impl From<Exhausted> for Shedding {
    fn from(exhausted: Exhausted) -> Self {
        match exhausted {
            Exhausted::Backend => Self::BackendLimit,
            Exhausted::Memory => Self::Request,
        }
    }
}
