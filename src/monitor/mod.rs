//! Failures with their start time and cause: the data of the admin page and of `portcullis hosts` and `problems`.
//!
//! ```text
//! control loop ──Configuration──► checks ──► Survey ──differences──► ChangeLog
//! counters of workers ──► History ───┘
//! ```
//!
//! One thread samples the counters every 15 s, and surveys all hosts after each sample and each change. Workers never
//! wait for it. See ADR 34.

pub mod changes;
pub mod checks;
pub mod configuration;
mod differences;
pub mod errors;
pub mod history;
pub mod hosts;
pub mod inventory;
pub mod problem;
pub mod reasons;
mod repairs;
pub mod series;
pub mod survey;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use self::changes::{Change, ChangeLog};
use self::configuration::Configuration;
use self::history::History;
use self::series::STEP;
use self::survey::{Onsets, Survey};
use crate::clock::now;
use crate::telemetry::worker_stats::WorkerStats;

/// After a survey, the thread rests this many times as long, so that constant changes cost 2 % of a core.
const REST: u32 = 50;
const MIN_PAUSE: Duration = Duration::from_millis(100);

pub struct Monitor {
    workers: Vec<Arc<WorkerStats>>,
    configuration: ArcSwap<Configuration>,
    /// Locked during a survey.
    observed: Mutex<Observed>,
    /// Locked only briefly, because the control loop uses it.
    saved: Mutex<SavedMonitor>,
    thread: OnceLock<Thread>,
}

pub struct Observed {
    pub survey: Survey,
    pub history: History,
}

/// State for the next generation. Versions can differ: never change the meaning of a field.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedMonitor {
    changes: ChangeLog,
    onsets: Arc<Onsets>,
}

impl Monitor {
    pub fn new(configuration: Configuration, workers: Vec<Arc<WorkerStats>>) -> Arc<Self> {
        let configuration = Arc::new(configuration);
        let observed =
            Observed { survey: Survey::empty(configuration.clone()), history: History::new(now()) };
        Arc::new(Self {
            workers,
            configuration: ArcSwap::new(configuration),
            observed: Mutex::new(observed),
            saved: Mutex::default(),
            thread: OnceLock::new(),
        })
    }

    /// Starts the thread, which ends after the monitor is dropped.
    ///
    /// # Errors
    /// The thread could not be started.
    pub fn start(self: &Arc<Self>) -> io::Result<()> {
        let monitor = Arc::downgrade(self);
        let started = thread::Builder::new().name("monitor".into()).spawn(move || run(&monitor))?;
        self.thread.get_or_init(|| started.thread().clone());
        Ok(())
    }

    pub fn configure(&self, configuration: Configuration) {
        self.configuration.store(Arc::new(configuration));
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    pub fn configuration(&self) -> Arc<Configuration> {
        self.configuration.load_full()
    }

    /// Blocks for a survey of all hosts, unless the last one is of this second and of the current configuration.
    pub fn observe(&self, now: i64) -> MutexGuard<'_, Observed> {
        let mut observed = lock(&self.observed);
        let Observed { survey, history } = &mut *observed;
        // Another thread may have been faster with a later time, and an expired certificate must stay expired.
        let now = if survey.at.abs_diff(now) < STEP.into() { now.max(survey.at) } else { now };
        history.collect(&self.workers, now);
        let configuration = self.configuration();
        if survey.at != now || !Arc::ptr_eq(&survey.configuration, &configuration) {
            let onsets = lock(&self.saved).onsets.clone();
            let next = survey.next(configuration, history, &onsets, now);
            // Until then there are no hosts, which must not erase the onsets of the previous generation.
            if next.configuration.is_served {
                let (changes, onsets) = (differences::between(survey, &next), next.onsets());
                self.record(changes);
                lock(&self.saved).onsets = Arc::new(onsets);
            }
            *survey = next;
        }
        observed
    }

    /// Ends a step of the charts.
    pub fn sample(&self, now: i64) {
        let Observed { survey, history } = &mut *self.observe(now);
        history.sample(survey.verdicts.iter().map(|verdict| &verdict.host), &self.workers, now);
    }

    pub fn record(&self, changes: impl IntoIterator<Item = Change>) {
        let mut saved = lock(&self.saved);
        changes.into_iter().for_each(|change| saved.changes.push(change));
    }

    pub fn changes(&self) -> ChangeLog {
        lock(&self.saved).changes.clone()
    }

    pub fn save_state(&self) -> SavedMonitor {
        lock(&self.saved).clone()
    }

    pub fn restore_state(&self, saved: SavedMonitor) {
        *lock(&self.saved) = saved;
    }
}

fn run(monitor: &Weak<Monitor>) {
    let step = Duration::from_secs(STEP.into());
    let mut due = Instant::now() + step;
    loop {
        thread::park_timeout(due.saturating_duration_since(Instant::now()));
        let Some(monitor) = monitor.upgrade() else { return };
        let started = Instant::now();
        if started >= due {
            monitor.sample(now());
            due = started + step;
        } else {
            drop(monitor.observe(now()));
        }
        let rest = (started.elapsed() * REST).max(MIN_PAUSE);
        thread::sleep(rest.min(due.saturating_duration_since(Instant::now())));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
