//! What the exchanges of one worker may take together: open files, memory, encoders, mirrors and buffers
//! (`docs/limits.md`, ADR 45). All counters belong to the worker.

mod backends;
pub mod memory;
pub mod shares;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::sync::Arc;

use portcullis_base::clock;
use portcullis_net::connections::{BLOCKED, Connections, OPEN};
use portcullis_net::deadlines::Deadlines;
use portcullis_net::files::{FileLimit, WorkerFiles};
use portcullis_net::{buffers, windows};
use portcullis_snapshot::clusters::ClusterKey;
use portcullis_telemetry::overload::Shedding;
use portcullis_telemetry::reasons::Reason;
use portcullis_telemetry::worker_stats::WorkerStats;

pub use self::backends::InFlight;
use self::backends::{Backend, Backends};
use self::memory::{Pressure, Reading};
use self::shares::{Share, Shares};

const MIB: usize = 1 << 20;
/// Memory that a worker needs for each socket that has the kernel's long send queue of up to 4 MiB.
const PER_LONG_QUEUE: usize = 16 * MIB;
/// The memory of a worker, divided by its requests and by this, is the size of a queue. A transfer fills up to six.
const QUEUE_FRACTION: usize = 32;
/// The part of the memory of a worker by which flow-control windows can grow.
const WINDOW_FRACTION: usize = 8;
/// Requests of a backend that the memory limit never refuses.
const MIN_REQUESTS: usize = 16;
/// Totals of a worker. A namespace gets 80 % of each.
const MAX_ENCODERS: usize = 112 * MIB;
const MAX_MIRRORS: usize = 125;
const MAX_MIRRORED: usize = 32 * MIB;
const MAX_BUFFERED: usize = 32 * MIB;

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Exhausted {
    /// The backend has its share of open files or connections.
    Backend,
    Memory,
}

impl Exhausted {
    /// Reason in the access log.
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

pub struct Budgets {
    pub connections: Connections,
    files: Cell<WorkerFiles>,
    memory: Cell<Reading>,
    pressure: Cell<Pressure>,
    /// Number of sockets up to which new ones get a long send queue.
    long_queues: Cell<usize>,
    /// Size of a queue if the worker has one request, in bytes.
    queue: Cell<usize>,
    backends: Backends,
    /// In bytes.
    encoders: Shares,
    mirrors: Shares,
    /// Bytes of request bodies that wait for mirrors.
    mirrored: Shares,
    /// Bytes of buffered request bodies in memory.
    buffered: Shares,
    stats: Arc<WorkerStats>,
    deadlines: Deadlines,
}

/// Counts an open copy of a request, and the part of its body that waits.
pub struct MirrorShare {
    pub open: Share,
    pub body: Share,
}

impl Budgets {
    /// Without limits on files and memory.
    pub fn new(stats: Arc<WorkerStats>, deadlines: Deadlines) -> Self {
        let (connections, backends, encoders, mirrors, mirrored, buffered) = Default::default();
        Self {
            connections,
            files: Cell::new(FileLimit(1 << 30).of_worker(1)),
            memory: Cell::new(Reading::unlimited()),
            pressure: Cell::new(Pressure::None),
            long_queues: Cell::new(usize::MAX),
            queue: Cell::new(usize::MAX),
            backends,
            encoders,
            mirrors,
            mirrored,
            buffered,
            stats,
            deadlines,
        }
    }

    pub fn set_files(&self, files: WorkerFiles) {
        self.files.set(files);
    }

    /// `pressure` can be lower than that of `reading`, if the connections of this worker are not its cause.
    pub fn set_memory(&self, reading: Reading, pressure: Pressure) {
        self.memory.set(reading);
        self.pressure.set(pressure);
        self.long_queues.set(reading.share() / PER_LONG_QUEUE);
        self.queue.set(reading.share() / QUEUE_FRACTION);
        windows::set_budget(reading.share() / WINDOW_FRACTION);
        self.size_queues();
    }

    /// Whether the memory limit is near, and the connections of this worker are a cause.
    pub fn is_crowded(&self) -> bool {
        self.pressure.get() >= Pressure::FewIdleConnections
    }

    /// Whether a new connection must replace an idle one.
    pub fn is_full(&self, max_connections: usize) -> bool {
        let connections = self.connections.count();
        connections >= max_connections || connections + self.backends.total() >= self.usable_files()
    }

    /// The rest is for the requests of open connections, while idle ones close.
    fn usable_files(&self) -> usize {
        let active = self.files.get().active;
        active - active / 8
    }

    /// Closes an idle connection. Returns `false` if there is none.
    pub fn make_room(&self) -> bool {
        let closed = self.connections.evict(self.deadlines.now());
        if closed {
            self.stats.evicted.add_one();
        }
        closed
    }

    /// Must be called before a socket is opened. Returns the number of descriptors in use.
    #[inline]
    pub fn size_queues(&self) -> usize {
        // Evicted connections keep their descriptors for a moment.
        let open = self.stats.connections.get() as usize + self.backends.total();
        buffers::set_short_queues(open > self.long_queues.get());
        // In steps, because each change costs the sockets of long transfers a few system calls.
        let queue = self.queue.get() >> (self.backends.total() | 1).ilog2();
        buffers::set_sizes(queue, self.pressure.get() >= Pressure::SmallBuffers);
        open
    }

    /// Admits a request, tunnel or relayed connection to `backend`.
    #[inline]
    pub fn admit(&self, backend: &Arc<ClusterKey>, max_connections: usize) -> Result<InFlight, Exhausted> {
        let (backend, open, usable) = (self.backends.get(backend), self.size_queues(), self.usable_files());
        let slots = usable.saturating_sub(self.backends.total()).min(max_connections);
        let free = slots.saturating_sub(self.connections.busy());
        if open >= usable {
            self.make_room();
        }
        let refusal =
            if open >= self.files.get().active || !backend.has_room(free, usable.min(max_connections)) {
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

    /// Idle tunnels count only when connections would have to be closed next.
    #[cold]
    fn holds_too_much(&self, backend: &Backend) -> bool {
        let (memory, requests) = (self.memory.get(), backend.requests());
        let least = if self.pressure.get() == Pressure::ClosingConnections { requests * OPEN } else { 0 };
        backend.held().max(least) > memory.kept() && requests >= (memory.room() / BLOCKED).max(MIN_REQUESTS)
    }

    /// Records the estimated memory of all requests, so that only the backends that hold much are refused.
    pub fn set_held<'a>(&self, requests: impl Iterator<Item = (&'a InFlight, usize)>) {
        self.backends.set_held(requests);
    }

    /// `size` is the memory of the encoder in bytes.
    pub fn take_encoder(&self, namespace: &Arc<str>, size: usize) -> Option<Share> {
        // The highest levels need tens of megabytes.
        let capacity = MAX_ENCODERS.max(8 * size).min(self.memory.get().share() / 4);
        let is_allowed = self.pressure.get() < Pressure::NoCompression;
        let share = is_allowed.then(|| self.encoders.take(namespace, size, capacity)).flatten();
        self.count_missing(share, Shedding::Compression)
    }

    pub fn take_mirror(&self, namespace: &Arc<str>) -> Option<MirrorShare> {
        let (memory, is_allowed) = (self.memory.get().share(), self.pressure.get() < Pressure::NoMirrors);
        let capacity = (memory / 8 / BLOCKED).clamp(1, MAX_MIRRORS);
        let open = is_allowed.then(|| self.mirrors.take(namespace, 1, capacity)).flatten();
        let open = self.count_missing(open, Shedding::Mirror)?;
        Some(MirrorShare { open, body: self.mirrored.empty(namespace, MAX_MIRRORED.min(memory / 16)) })
    }

    /// An empty share of the memory for buffered request bodies.
    pub fn take_buffer(&self, namespace: &Arc<str>) -> Share {
        self.buffered.empty(namespace, MAX_BUFFERED.min(self.memory.get().share() / 16))
    }

    /// Reports the backends that are at their limit. Must be called about every second until [`Self::is_empty`].
    pub fn sweep(&self) {
        self.size_queues();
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

    pub fn is_empty(&self) -> bool {
        self.backends.is_empty()
    }

    #[cold]
    pub fn count(&self, shedding: Shedding) {
        self.stats.overload.count(shedding, clock::now());
    }

    fn count_missing(&self, share: Option<Share>, shedding: Shedding) -> Option<Share> {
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
