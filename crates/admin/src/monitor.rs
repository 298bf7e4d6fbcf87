//! Finds failures with their start time and cause, for the admin page and for `portcullis hosts`
//! and `problems`.
//!
//! ```text
//! control loop ──Configuration──► checks ──► HealthReport ──differences──► ChangeLog
//! counters of workers ──► History ───┘
//! ```
//!
//! After a change, one thread checks the affected hosts. Every 15 s, it samples the counters and checks
//! the hosts that time, traffic or an endpoint may have changed. Workers never wait for it. See ADR 34.

pub mod affected;
pub mod changes;
pub mod checks;
pub mod configuration;
mod differences;
pub mod errors;
mod failure_series;
pub mod health_report;
pub mod history;
pub mod hosts;
pub mod inventory;
pub mod negotiations;
pub mod outages;
pub mod preceding;
pub mod problem;
pub mod publishing;
pub mod reasons;
mod rejected_secrets;
pub mod rejections;
pub mod relays;
pub mod repairs;
pub mod rotations;
pub mod series;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use std::{io, mem};

use parking_lot::{Mutex, MutexGuard};
use portcullis_base::clock::{Timestamp, now};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::endpoint_health::Moment;
use portcullis_telemetry::handshake_failures::FailureKey;
use portcullis_telemetry::negotiations::NegotiationCounts;
use portcullis_telemetry::worker_stats::WorkerStats;
use serde::{Deserialize, Serialize};

use self::affected::Affected;
use self::changes::{ChangeLog, RecentChange};
use self::configuration::Configuration;
use self::failure_series::FailureSeries;
use self::health_report::{HealthReport, Onsets};
use self::history::TrafficHistory;
use self::hosts::HostSelection;
use self::negotiations::Negotiations;
use self::outages::Outages;
use self::publishing::Publishing;
use self::rejected_secrets::RejectedSecrets;
use self::rotations::Rotations;
use self::series::STEP;

/// After checking hosts, the thread sleeps this many times as long, so that constant changes cost 2
/// % of a core.
const SLEEP_FACTOR: u32 = 50;
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// The monitor's shared state. The control loop feeds it configurations, its thread checks them,
/// and the admin port reads the results.
pub struct Monitor {
    workers: Vec<Arc<WorkerStats>>,
    /// Locked only briefly, like `saved`, because the control loop uses it.
    input: Mutex<MonitorInput>,
    /// Locked while hosts are checked.
    observed: Mutex<MonitorResults>,
    saved: Mutex<SavedMonitor>,
    /// Kept outside `observed`, so that a scrape does not wait while hosts are checked.
    failures: Mutex<FailureSeries>,
    negotiations: Mutex<Negotiations>,
    /// Copied from the last health report, for the same reason.
    rejected_secrets: Mutex<RejectedSecrets>,
    outages: Mutex<Outages>,
    pub publishing: Publishing,
    thread: OnceLock<Thread>,
}

struct MonitorInput {
    configuration: Arc<Configuration>,
    /// Hosts affected by changes since the last health report.
    affected: Affected,
}

/// Which changes an update of the report takes into account.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Configuration,
    /// Also time, traffic and the health of endpoints.
    Everything,
}

/// The latest health report, with the traffic history that it was based on.
pub struct MonitorResults {
    pub survey: HealthReport,
    pub history: TrafficHistory,
}

/// State for the next generation, which may run another version. The meaning of a field must never
/// change.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedMonitor {
    changes: ChangeLog,
    onsets: Arc<Onsets>,
    rotations: Arc<Rotations>,
}

impl Monitor {
    pub fn new(configuration: Configuration, workers: Vec<Arc<WorkerStats>>) -> Arc<Self> {
        let configuration = Arc::new(configuration);
        let observed = MonitorResults {
            survey: HealthReport::empty(configuration.clone()),
            history: TrafficHistory::new(now()),
        };
        Arc::new(Self {
            workers,
            input: Mutex::new(MonitorInput {
                configuration,
                affected: Affected::All,
            }),
            observed: Mutex::new(observed),
            saved: Mutex::default(),
            failures: Mutex::default(),
            negotiations: Mutex::default(),
            rejected_secrets: Mutex::default(),
            outages: Mutex::default(),
            publishing: Publishing::default(),
            thread: OnceLock::new(),
        })
    }

    /// Starts the thread, which ends after the monitor is dropped.
    ///
    /// # Errors
    /// The thread could not be started.
    pub fn start(self: &Arc<Self>) -> io::Result<()> {
        let monitor = Arc::downgrade(self);
        let started = thread::Builder::new()
            .name("monitor".into())
            .spawn(move || run(&monitor))?;
        self.thread.get_or_init(|| started.thread().clone());
        Ok(())
    }

    /// Sets a new configuration and wakes the thread. `affected` lists the hosts that can differ
    /// from the previous configuration.
    pub fn configure(&self, configuration: Configuration, affected: Affected) {
        let mut input = self.input.lock();
        let previous = mem::replace(&mut input.configuration, Arc::new(configuration));
        input.affected.add(affected);
        drop((input, previous));

        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    pub fn configuration(&self) -> Arc<Configuration> {
        self.input.lock().configuration.clone()
    }

    /// Brings the report up to date, which blocks while hosts are checked.
    pub fn observe(&self, now: Timestamp) -> MutexGuard<'_, MonitorResults> {
        self.update_report(Scope::Everything, now)
    }

    fn update_report(&self, scope: Scope, now: Timestamp) -> MutexGuard<'_, MonitorResults> {
        let mut observed = self.observed.lock();
        let MonitorResults { survey, history } = &mut *observed;

        // Another thread may already have used a slightly later time, and an expired certificate
        // must stay expired. A larger difference is a clock jump.
        let now = if survey.at.abs_diff(now) < STEP.into() {
            now.max(survey.at)
        } else {
            now
        };

        history.collect(&self.workers, now);
        let (configuration, mut affected) = {
            let mut input = self.input.lock();
            (input.configuration.clone(), mem::take(&mut input.affected))
        };
        if survey.at == now && survey.is_complete_for(&configuration) {
            return observed;
        }

        affected.add_diagnostics(
            &survey.configuration.diagnostics,
            &configuration.diagnostics,
        );
        let mut wanted = survey.hosts_among(affected);
        if scope == Scope::Everything {
            wanted = wanted.union(survey.hosts_to_recheck(&configuration, history, now));
        }

        let onsets = self.saved.lock().onsets.clone();
        let mut rotations = self.saved.lock().rotations.clone();
        let before = survey.take(&wanted);
        let after = before.check_hosts(configuration, &wanted, history, &onsets, &rotations, now);

        // A generation, which is one process between restarts, has no hosts until it serves. That
        // must not be recorded as a change, or erase the problems' start times (onsets), which it
        // has inherited from the previous generation.
        let is_served = after.configuration.is_served;
        if is_served {
            self.record(differences::between(&before, &after));
            after.update_rotations(&before, history, &mut rotations);
            self.saved.lock().rotations = rotations;
        }

        // Start times and outages are collected from all hosts, which a change of healthy hosts need
        // not wait for.
        let is_partial = scope == Scope::Configuration && wanted != HostSelection::All;
        let keeps_onsets = is_partial && !before.has_problems() && !after.has_problems();
        survey.merge(after, &wanted);
        survey.is_partial = is_partial;
        if is_served && !keeps_onsets {
            let onsets = Arc::new(survey.onsets());
            self.saved.lock().onsets = onsets;
            *self.outages.lock() = Outages::of(survey, history, Moment::now());
            *self.rejected_secrets.lock() = rejected_secrets::for_hosts(survey);
        }
        observed
    }

    /// Takes a sample, which ends one step of the charts.
    pub fn sample(&self, now: Timestamp) {
        // This drops the counts of deleted hosts, which must not pile up even if nothing reads
        // them.
        drop(self.negotiations());

        let MonitorResults { survey, history } = &mut *self.observe(now);
        survey.follow_listeners();
        history.sample(
            survey.verdicts.iter().map(|verdict| &verdict.host),
            &self.workers,
            now,
        );
    }

    /// Returns the series of `portcullis_tls_handshake_failures_total`.
    pub fn handshake_failures(
        &self,
        snapshot: &Snapshot,
        now: Timestamp,
    ) -> BTreeMap<FailureKey, u64> {
        self.failures.lock().collect(&self.workers, snapshot, now)
    }

    /// Returns the TLS parameters that clients of the current hosts have negotiated so far.
    pub fn negotiations(&self) -> MutexGuard<'_, Negotiations> {
        let mut negotiations = self.negotiations.lock();
        negotiations.collect(&self.workers);
        // The configuration is read last, so that a host that was just added is not mistaken for a
        // deleted one.
        negotiations.remove_deleted_hosts(&self.configuration().snapshot);
        negotiations
    }

    /// Returns the series of `portcullis_tls_versions_total` and related metrics.
    pub fn negotiated_total(&self) -> NegotiationCounts {
        let mut negotiations = self.negotiations.lock();
        negotiations.collect(&self.workers);
        negotiations.total.clone()
    }

    /// Returns the series of `portcullis_certificate_rejected`.
    pub fn rejected_secrets(&self) -> RejectedSecrets {
        let mut all = self.rejected_secrets.lock().clone();
        all.extend(rejected_secrets::for_default(&self.configuration()));
        all
    }

    /// Returns the series of `portcullis_host_failing` and `portcullis_port_failing`.
    pub fn outages(&self) -> Outages {
        self.outages.lock().clone()
    }

    pub fn record(&self, changes: impl IntoIterator<Item = RecentChange>) {
        let mut saved = self.saved.lock();
        for change in changes {
            saved.changes.push(change);
        }
    }

    pub fn changes(&self) -> ChangeLog {
        self.saved.lock().changes.clone()
    }

    pub fn save_state(&self) -> SavedMonitor {
        self.saved.lock().clone()
    }

    pub fn restore_state(&self, saved: SavedMonitor) {
        *self.saved.lock() = saved;
    }
}

/// Runs the monitor's thread. It takes a sample at each step, and a new configuration wakes it
/// earlier.
fn run(monitor: &Weak<Monitor>) {
    let step = Duration::from_secs(STEP.into());
    let mut due = Instant::now() + step;
    loop {
        thread::park_timeout(due.saturating_duration_since(Instant::now()));
        let Some(monitor) = monitor.upgrade() else {
            return;
        };

        let started = Instant::now();
        if started >= due {
            monitor.sample(now());
            due = started + step;
        } else {
            drop(monitor.update_report(Scope::Configuration, now()));
        }

        let rest = (started.elapsed() * SLEEP_FACTOR).max(MIN_PAUSE);
        thread::sleep(rest.min(due.saturating_duration_since(Instant::now())));
    }
}
