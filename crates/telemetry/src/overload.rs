//! Load shedding counters, and the last memory measurement.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;
use portcullis_base::counter::Counter;

use super::gauge::Gauge;

/// Work that a worker skipped or aborted because a budget was used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shedding {
    /// A response was not compressed.
    Compression,
    /// A request was not mirrored.
    Mirror,
    /// An idle connection was closed because of the memory limit.
    IdleConnection,
    /// A request was refused because of the memory limit.
    Request,
    /// A connection with requests was closed because of the memory limit.
    Connection,
    /// A request was refused because its backend has too many in flight.
    BackendLimit,
    /// A request was refused because buffered bodies have used up their disk space.
    RequestBuffer,
}

impl Shedding {
    pub const ALL: [Self; 7] = [
        Self::Compression,
        Self::Mirror,
        Self::IdleConnection,
        Self::Request,
        Self::Connection,
        Self::BackendLimit,
        Self::RequestBuffer,
    ];

    /// Returns the label value for the metric.
    pub fn name(self) -> &'static str {
        match self {
            Self::Compression => "compression_skipped",
            Self::Mirror => "mirror_skipped",
            Self::IdleConnection => "idle_connection_closed",
            Self::Request => "request_refused",
            Self::Connection => "connection_closed",
            Self::BackendLimit => "backend_limit",
            Self::RequestBuffer => "request_buffer_full",
        }
    }
}

/// One worker's load shedding counters, and the memory use that caused the shedding.
#[derive(Debug, Default)]
pub struct OverloadStats {
    /// The count and the last time in Unix seconds, indexed by [`Shedding`].
    counts: [(Counter, AtomicI64); Shedding::ALL.len()],
    /// The last backend that was at its limit.
    backend: Mutex<Option<String>>,
    /// Estimated bytes that the worker's client connections hold. It is 0 unless memory is scarce.
    pub held: Gauge,
    /// Shared by all workers, and set before they start.
    pub memory: OnceLock<Arc<MemoryStats>>,
}

/// The last memory measurement, in bytes.
#[derive(Debug, Default)]
pub struct MemoryStats {
    pub limit: Gauge,
    pub resident: Gauge,
    pub sockets: Gauge,
    /// Memory used by the supervisor and by other generations.
    pub other_processes: Gauge,
}

impl OverloadStats {
    pub fn count(&self, shedding: Shedding, now: Timestamp) {
        let (count, last) = &self.counts[shedding as usize];
        count.add_one();
        last.store(now.unix(), Ordering::Relaxed);
    }

    pub fn total(&self, shedding: Shedding) -> u64 {
        self.counts[shedding as usize].0.get()
    }

    /// Returns when this kind of shedding last happened, or the epoch if it never has.
    pub fn last(&self, shedding: Shedding) -> Timestamp {
        Timestamp::from_unix(self.counts[shedding as usize].1.load(Ordering::Relaxed))
    }

    pub fn set_backend(&self, backend: String) {
        *self.backend.lock() = Some(backend);
    }

    pub fn backend(&self) -> Option<String> {
        self.backend.lock().clone()
    }
}

impl MemoryStats {
    pub fn used(&self) -> u64 {
        self.resident.get() + self.sockets.get() + self.other_processes.get()
    }
}
