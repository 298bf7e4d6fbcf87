//! Applies memory measurements to one worker, and closes connections if nothing else helps.

use std::convert::Infallible;
use std::future::pending;
use std::rc::Weak;
use std::time::{Duration, Instant};

use portcullis_net::connections::{Footprint, OPEN_BYTES, OpenConnection};
use portcullis_telemetry::overload::Shedding;
use tokio::sync::watch;

use self::closing::ShedConnections;
use super::shared::Worker;
use crate::exchange::budgets::memory::{MemoryUsage, Pressure};

mod closing;

/// A scan of the connections takes a system call for each. The pause before the next scan is this
/// many times as long as the scan.
const REST: u32 = 8;
const MAX_REST: Duration = Duration::from_millis(200);
const MIN_REST: Duration = Duration::from_millis(20);
/// Time for a client to finish its handshake, and then to send a request.
const MIN_IDLE: Duration = Duration::from_secs(5);

struct Shedder<'a> {
    worker: &'a Worker,
    /// The connections from the last scan. The next one to close is last.
    candidates: Vec<(Footprint, Weak<OpenConnection>)>,
    /// The total memory of `candidates`, in bytes.
    held: usize,
    scan_ended: Instant,
    scan_duration: Duration,
    closing: ShedConnections,
}

/// Applies each memory measurement to the worker. Must be part of the root future, which does not
/// wait behind a busy worker's tasks.
pub async fn follow(worker: &Worker, mut measurements: watch::Receiver<MemoryUsage>) -> Infallible {
    let mut shedder = Shedder {
        worker,
        candidates: Vec::new(),
        held: 0,
        scan_ended: Instant::now(),
        scan_duration: Duration::ZERO,
        closing: ShedConnections::default(),
    };
    loop {
        let usage = *measurements.borrow_and_update();
        shedder.apply(usage);
        if measurements.changed().await.is_err() {
            pending().await
        }
    }
}

impl Shedder<'_> {
    /// Sets the memory pressure on this worker. As it rises, idle connections are closed, and
    /// finally the ones that hold the most memory.
    fn apply(&mut self, usage: MemoryUsage) {
        let budgets = &self.worker.state.budgets;
        let mut pressure = usage.pressure();
        let kept = usage.kept();

        if pressure < Pressure::FewIdleConnections {
            // At low pressure no connection is closed, so the scan results are dropped.
            self.candidates = Vec::new();
            self.closing = ShedConnections::default();
            self.held = 0;
        } else {
            self.closing.update(&usage, Instant::now());

            let max_idle = kept / OPEN_BYTES;
            self.close_idle(max_idle);
            self.scan_connections(&usage);
            let held_by_others = usage.of_connections.saturating_sub(self.last_reported());
            // A worker that does not cause the shortage only makes its buffers smaller.
            if !usage.is_caused_by(self.held, held_by_others as usize) {
                pressure = Pressure::SmallBuffers;
            }
        }

        if pressure == Pressure::ClosingConnections {
            self.close_largest(&usage, kept);
        }
        self.worker.stats().overload.held.set(self.held as u64);
        budgets.set_memory(usage, pressure);
    }

    /// Returns the bytes that this worker has contributed to [`MemoryUsage::of_connections`].
    fn last_reported(&self) -> u64 {
        self.worker.stats().overload.held.get()
    }

    fn close_idle(&self, kept: usize) {
        let budgets = &self.worker.state.budgets;
        let since = self.worker.state.deadlines.now().before(MIN_IDLE);
        let connections = &budgets.connections;
        while connections.count().saturating_sub(connections.busy()) > kept
            && connections.evict(since)
        {
            budgets.count(Shedding::IdleConnection);
        }
    }

    /// Measures the memory of each connection, unless the last scan is too recent.
    fn scan_connections(&mut self, usage: &MemoryUsage) {
        let started = Instant::now();
        let took = self.scan_duration;
        // At critical usage the pause is short, because connections that arrived after the last
        // scan cannot be closed.
        let rest = if usage.is_critical() {
            took.min(MIN_REST)
        } else {
            (took * REST).clamp(MIN_REST, MAX_REST)
        };
        if started < self.scan_ended + rest {
            return;
        }

        let state = &self.worker.state;
        self.candidates = state.budgets.connections.footprints();
        state.exchanges.divide_memory(&state.budgets);
        self.held = self
            .candidates
            .iter()
            .map(|(footprint, _)| footprint.bytes)
            .sum();
        self.scan_ended = Instant::now();
        self.scan_duration = started.elapsed();
    }

    /// Returns this worker's share of the bytes above the previous pressure level. Workers share
    /// them in proportion to what each could close.
    fn bytes_to_free(&self, usage: &MemoryUsage, kept: usize) -> usize {
        let own = (self.held - kept) as u64;
        let closable_by_others = usage
            .closable
            .saturating_sub(self.last_reported().saturating_sub(kept as u64));
        let excess = usage
            .used
            .saturating_sub(Pressure::FewRequests.starts_at(usage.limit));
        (excess as f64 * own as f64 / (own + closable_by_others) as f64) as usize
    }

    /// Closes connections until this worker has freed its share.
    fn close_largest(&mut self, usage: &MemoryUsage, kept: usize) {
        let mut freed = self.closing.freed(usage);
        let wanted = self.bytes_to_free(usage, kept);

        let budgets = &self.worker.state.budgets;
        while let Some((footprint, connection)) = self
            .candidates
            .pop_if(|(next, _)| freed < wanted && usage.allows_closing(next, self.held))
        {
            self.held -= footprint.bytes;

            // A connection that has closed since the scan, or is already closing, frees nothing
            // more.
            let Some(open) = connection.upgrade() else {
                continue;
            };
            if !budgets.connections.shed(&open) {
                continue;
            }

            budgets.count(Shedding::Connection);
            freed += footprint.bytes;
            self.closing.add(footprint, connection, Instant::now());
        }
    }
}
