//! A thread that measures the gateway's memory for all workers (ADR 45).
//!
//! The kernel fills socket buffers without a worker, so the thread measures again before traffic
//! could have used half of what is left. It wakes the workers only if they must act.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use portcullis_net::memory::{self, MemoryProbe, OtherProcesses};
use portcullis_snapshot::shared::Shared;
use portcullis_telemetry::overload::MemoryStats;
use portcullis_telemetry::worker_stats::WorkerStats;
use tokio::sync::watch;

use crate::exchange::budgets::memory::{MemoryUsage, Pressure};

/// Bytes per second with which each worker, and the kernel, can fill buffers.
const FILL_RATE: f64 = (1 << 30) as f64;
const MIN_PAUSE: Duration = Duration::from_millis(5);
/// The longest pause is also the interval for what changes slowly: the limit, other processes, and
/// sockets far from the limit.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A smaller change of the machine's socket buffers is no reason to measure each socket, in bytes.
const SOCKETS_CHANGED: u64 = 1 << 20;
/// Without pressure, free pages are released at most this often, when half of at least
/// [`MIN_PEAK_FOR_RELEASE`] connections and requests have ended.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);
const MIN_PEAK_FOR_RELEASE: u64 = 16;
/// Under pressure, half of the growth of the last one to two periods is added, up to this fraction
/// of the limit.
const TREND_PERIOD: Duration = Duration::from_millis(250);
const MAX_TREND: u64 = 3;
/// Growth beyond this fraction of the limit is also added four times: refusing the next requests
/// does not stop such a burst.
const BURST: u64 = 9;
/// Pressure has ended if it stays away for this long.
const CALM: Duration = Duration::from_secs(10);

struct Meter {
    probe: MemoryProbe,
    shared: Shared,
    workers: Vec<Arc<WorkerStats>>,
    others: OtherProcesses,
    stats: Arc<MemoryStats>,
    /// When the last measurement of the sockets started.
    sockets_measured: Instant,
    /// When the sockets are measured next, at the latest.
    sockets_due: Instant,
    /// The bytes in all socket buffers of the machine when the sockets were last measured.
    machine_sockets: u64,
    limit_due: Instant,
    /// When free pages were last returned to the kernel.
    released: Instant,
    /// The most connections and requests since then.
    peak: u64,
    trend: Trend,
    /// The highest pressure that was logged since memory became scarce.
    logged_pressure: Pressure,
    last_under_pressure: Instant,
}

/// The used bytes at the start of the last two periods of [`TREND_PERIOD`].
struct Trend {
    earlier: u64,
    recent: u64,
    period_start: Instant,
}

impl Trend {
    /// Notes a measurement, and returns the growth over the last one to two periods.
    fn update(&mut self, used: u64) -> u64 {
        let growth = used.saturating_sub(self.earlier);
        if self.period_start.elapsed() >= TREND_PERIOD {
            *self = Self {
                earlier: self.recent,
                recent: used,
                period_start: Instant::now(),
            };
        }
        growth
    }
}

/// Starts the thread, which ends when all receivers are dropped.
///
/// # Errors
/// The thread could not be started.
pub fn start(
    shared: Shared,
    workers: Vec<Arc<WorkerStats>>,
) -> io::Result<watch::Receiver<MemoryUsage>> {
    let stats = Arc::<MemoryStats>::default();
    let now = Instant::now();
    for worker in &workers {
        _ = worker.overload.memory.set(stats.clone());
    }

    let mut meter = Meter {
        probe: MemoryProbe::open(),
        shared,
        workers,
        others: OtherProcesses::open(),
        stats,
        sockets_measured: now,
        sockets_due: now,
        machine_sockets: 0,
        limit_due: now,
        released: now,
        peak: 0,
        trend: Trend {
            earlier: u64::MAX,
            recent: u64::MAX,
            period_start: now,
        },
        logged_pressure: Pressure::None,
        last_under_pressure: now,
    };

    let (sender, receiver) = watch::channel(meter.measure());
    thread::Builder::new()
        .name("memory".into())
        .spawn(move || meter.run(&sender))?;
    Ok(receiver)
}

impl Meter {
    fn run(&mut self, readings: &watch::Sender<MemoryUsage>) {
        while !readings.is_closed() {
            let started = Instant::now();
            let reading = self.measure();
            let before = *readings.borrow();
            let pressure = reading.pressure();
            let needs_action = pressure >= Pressure::FewIdleConnections && self.open() > 0;
            if needs_action || pressure != before.pressure() || reading.limit != before.limit {
                readings.send_replace(reading);
            }
            self.log(&reading);

            // This can take long, so the workers get the reading first.
            if self.should_release(pressure) {
                self.released = Instant::now();
                self.peak = self.open();
                memory::release_free_pages();
            }
            thread::sleep(self.pause(&reading, started.elapsed()));
        }
    }

    /// Updates the statistics, and returns the reading by which the workers shed load.
    fn measure(&mut self) -> MemoryUsage {
        let started = Instant::now();
        if started >= self.limit_due {
            self.limit_due = started + MAX_PAUSE;
            self.others.find();
            self.stats.limit.set(self.read_limit());
        }

        let limit = self.stats.limit.get();
        let machine = self.probe.machine_sockets();
        self.stats.resident.set(self.probe.resident());
        self.stats.other_processes.set(self.others.memory());

        // Measuring each of our sockets is expensive. The total of the machine shows whether they
        // can have changed enough to matter.
        let at_most = self.stats.used() + machine.saturating_sub(self.machine_sockets);
        let has_changed = machine.abs_diff(self.machine_sockets) > SOCKETS_CHANGED;
        if started >= self.sockets_due
            || has_changed && Pressure::of(at_most, limit) > Pressure::None
        {
            self.measure_sockets(machine, started);
        }

        let mut reading = MemoryUsage {
            limit,
            used: self.with_trend(self.stats.used(), limit),
            of_connections: 0,
            closable: 0,
            workers: self.workers.len() as u64,
            sockets_measured: self.sockets_measured,
            released: self.released,
        };
        let kept = reading.kept() as u64;
        for worker in &self.workers {
            let held = worker.overload.held.get();
            reading.of_connections += held;
            reading.closable += held.saturating_sub(kept);
        }
        reading
    }

    /// Returns `memory-limit`, or else the limit that the system sets, in bytes.
    fn read_limit(&self) -> u64 {
        // Reading fails while no descriptor is free.
        let last_known = || Some(self.stats.limit.get()).filter(|limit| *limit > 0);
        let configured = self.shared.load().settings.memory_limit;
        let limit = configured.or_else(memory::limit).or_else(last_known);
        let unlimited = MemoryUsage::unlimited().limit;
        limit.unwrap_or(unlimited).min(unlimited)
    }

    fn measure_sockets(&mut self, machine_sockets: u64, started: Instant) {
        self.stats.sockets.set(self.probe.sockets());
        self.sockets_measured = started;
        self.machine_sockets = machine_sockets;
        self.others.publish(self.stats.sockets.get());
        // Regular measurements take at most 1 % of a core.
        self.sockets_due = started + MAX_PAUSE.max(started.elapsed() * 100).min(30 * MAX_PAUSE);
    }

    /// Under pressure, adds the expected growth to `used`, so that the workers act in time.
    fn with_trend(&mut self, used: u64, limit: u64) -> u64 {
        let growth = self.trend.update(used);
        let burst = growth.saturating_sub(limit / BURST);
        let expected = used + (growth / 2 + 4 * burst).min(limit / MAX_TREND);

        match Pressure::of(used, limit) {
            Pressure::None => used,
            // An expectation alone closes no connection that makes progress.
            low if low < Pressure::SmallBuffers => {
                expected.min(Pressure::ClosingConnections.starts_at(limit))
            }
            _ => expected,
        }
    }

    /// Whether to return the allocator's free pages to the kernel now.
    fn should_release(&mut self, pressure: Pressure) -> bool {
        let open = self.open();
        self.peak = self.peak.max(open);
        match pressure {
            Pressure::ClosingConnections if self.peak > 0 => true,
            Pressure::None if self.peak < MIN_PEAK_FOR_RELEASE || open > self.peak / 2 => false,
            Pressure::None => self.released.elapsed() >= RELEASE_INTERVAL,
            _ => self.released.elapsed() >= MAX_PAUSE,
        }
    }

    /// The number of connections and requests of all workers.
    fn open(&self) -> u64 {
        self.workers
            .iter()
            .map(|worker| worker.connections.get() + worker.requests_in_flight.get())
            .sum()
    }

    /// The time in which traffic could use half of the memory that is left.
    fn pause(&self, reading: &MemoryUsage, worked: Duration) -> Duration {
        let left = reading.limit.saturating_sub(reading.used) as f64;
        let seconds = left / 2.0 / (FILL_RATE * (reading.workers + 1) as f64);

        // Clients must connect first.
        let shortest = if self.open() == 0 {
            20 * MIN_PAUSE
        } else {
            MIN_PAUSE
        };
        // Leaves CPU time for the workers.
        let shortest = shortest.max((worked * 2).min(10 * MIN_PAUSE));
        Duration::from_secs_f64(seconds)
            .max(shortest)
            .min(MAX_PAUSE)
    }

    fn log(&mut self, reading: &MemoryUsage) {
        let pressure = reading.pressure();
        let used_mib = self.stats.used() >> 20;
        let limit_mib = reading.limit >> 20;
        if pressure > self.logged_pressure {
            self.logged_pressure = pressure;
            let effect = pressure.effect();
            tracing::warn!(
                used_mib,
                limit_mib,
                effect,
                "memory is scarce: add memory, or raise memory-limit"
            );
        }

        if pressure > Pressure::None {
            self.last_under_pressure = Instant::now();
        } else if self.logged_pressure > Pressure::None
            && self.last_under_pressure.elapsed() >= CALM
        {
            self.logged_pressure = Pressure::None;
            tracing::info!(used_mib, limit_mib, "memory is no longer scarce");
        }
    }
}
