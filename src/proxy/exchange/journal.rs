//! Access log and counters of a worker.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;

use http::Uri;

use super::matcher::Matcher;
use crate::net::deadlines::Deadlines;
use crate::settings::Settings;
use crate::settings::choices::LogLevel;
use crate::telemetry::access_log::{AccessLog, AccessLogEntry, Lines};
use crate::telemetry::host_events::HostEvents;
use crate::telemetry::worker_stats::WorkerStats;

pub struct Journal {
    pub stats: Arc<WorkerStats>,
    access_log: AccessLog,
    /// `None` if the access log is off.
    logging: RefCell<Option<Rc<AccessLogOptions>>>,
    /// The next tick writes the log.
    deadlines: Deadlines,
    /// Reason for the requests that are currently being aborted, otherwise empty.
    aborting: Cell<&'static str>,
    host_events: RefCell<HostEvents>,
}

pub struct AccessLogOptions {
    pub lines: Lines,
    /// Request targets that are not logged.
    skipped: Option<Matcher>,
}

impl Journal {
    pub fn new(
        stats: Arc<WorkerStats>,
        access_log: AccessLog,
        deadlines: Deadlines,
        settings: &Settings,
    ) -> Rc<Self> {
        let journal = Self {
            stats,
            access_log,
            logging: RefCell::default(),
            deadlines,
            aborting: Cell::default(),
            host_events: RefCell::default(),
        };
        journal.apply(settings);
        Rc::new(journal)
    }

    pub fn apply(&self, settings: &Settings) {
        // The access log uses level info.
        let logged = settings.access_log && settings.log_level >= LogLevel::Info;
        let skipped = || Matcher::new(&settings.skip_access_log_urls);
        let logging =
            logged.then(|| Rc::new(AccessLogOptions { lines: Lines::new(settings), skipped: skipped() }));
        self.logging.replace(logging);
    }

    /// Returns `None` if requests for `target` are not logged.
    pub fn logging(&self, target: &Uri) -> Option<Rc<AccessLogOptions>> {
        let logging = self.logging.borrow().clone()?;
        let target = || target.path_and_query().map_or("", |target| target.as_str()).as_bytes();
        let is_skipped = logging.skipped.as_ref().is_some_and(|skipped| skipped.matches(target()));
        (!is_skipped).then_some(logging)
    }

    pub fn log(&self, entry: &AccessLogEntry<'_>) {
        if let Some(logging) = &*self.logging.borrow() {
            self.access_log.write(entry, &logging.lines);
            self.deadlines.wake();
        }
    }

    /// The next tick hands over what the caller adds.
    pub fn host_events(&self) -> RefMut<'_, HostEvents> {
        self.deadlines.wake();
        self.host_events.borrow_mut()
    }

    /// Passes buffered lines and events to the threads that read them.
    pub fn flush(&self) {
        self.access_log.flush();
        self.stats.host_events.append(&mut self.host_events.borrow_mut());
    }

    /// Drops a request, which logs it with `reason`.
    pub fn abort<T>(&self, request: T, reason: &'static str) {
        self.aborting.set(reason);
        drop(request);
        self.aborting.set("");
    }

    /// Logs all requests that end from now on with `reason`.
    pub fn abort_all(&self, reason: &'static str) {
        self.aborting.set(reason);
    }

    pub fn aborting(&self) -> Option<&'static str> {
        Some(self.aborting.get()).filter(|reason| !reason.is_empty())
    }
}
