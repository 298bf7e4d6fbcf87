//! The configuration objects, and the result of their last compile.

use std::sync::Arc;
use std::time::Duration;

use portcullis_audit::Auditor;
use portcullis_base::clock::Timestamp;
use portcullis_compile::{Compiled, backends_of_settings, compile};
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_store::annotations::AnnotationOptions;
use portcullis_store::{Changes, Event, Store};

use super::suspects::Suspects;
use super::timer::Timer;
use super::wall_clock::WallClock;

/// How often to check whether warnings about removed guards have expired.
const REMOVED_GUARDS_CHECK: Duration = Duration::from_secs(10);
/// How often the clock is checked for jumps.
const CLOCK_CHECK: Duration = Duration::from_secs(5);

/// The store, with the result of its last compile.
pub(crate) struct ConfigState {
    pub store: Store,
    pub compiled: Compiled,
    pub auditor: Auditor,
    pub suspects: Suspects,
    pub removed_guards_timer: Timer,
    pub clock_timer: Timer,
    /// Compiles use the last reading of this clock.
    pub clock: WallClock,
    /// The latest wall-clock time that any part of `compiled` is based on.
    pub latest_compile: Timestamp,
    compiles_all_next: bool,
}

impl ConfigState {
    pub fn new(settings: &Settings, compiled: Compiled, clock: WallClock) -> Self {
        Self {
            store: empty_store(settings),
            compiled,
            auditor: Auditor::default(),
            suspects: Suspects::default(),
            removed_guards_timer: Timer::every(REMOVED_GUARDS_CHECK),
            clock_timer: Timer::every(CLOCK_CHECK),
            clock,
            latest_compile: Timestamp::MIN,
            compiles_all_next: false,
        }
    }

    /// Stores `event`. If that crashes, the next generation refuses its object.
    pub fn apply(&mut self, event: Event) {
        let _mark = self.suspects.add(&event);
        self.store.apply(event);
    }

    /// Stores the parts of `batch` that a compile reads.
    pub fn apply_batch(&mut self, batch: Batch) {
        for event in batch.events {
            self.apply(event);
        }
        for change in batch.grants {
            self.store.change_grants(change);
        }
        if let Some(unreadable) = batch.unreadable {
            self.store.set_unreadable(unreadable);
        }
    }

    /// Returns what has changed since the last call.
    pub fn take_changes(&mut self, settings: &Arc<Settings>) -> Changes {
        let mut changes = take_store_changes(&mut self.store, settings);
        changes.all_hosts |= std::mem::take(&mut self.compiles_all_next);
        changes
    }

    /// Makes the next compile cover all objects, at the current time.
    pub fn compile_all_next(&mut self) {
        self.compiles_all_next = true;
        self.latest_compile = Timestamp::MIN;
    }

    /// Compiles `changes`, and returns the previous result. Returns `None` if that is still
    /// current.
    pub fn compile(&mut self, changes: &Changes, settings: &Arc<Settings>) -> Option<Compiled> {
        let now = self.clock.now();
        if self.compiled.is_current(changes, settings, now) {
            return None;
        }

        self.latest_compile = self.latest_compile.max(now);
        let next = compile(&self.store, changes, settings, &self.compiled, now);
        Some(std::mem::replace(&mut self.compiled, next))
    }

    /// Lets the auditor compare the first compile with the objects that are stored now.
    pub fn audit_from_here(&mut self, settings: &Arc<Settings>) {
        // This result is never served, so the first real compile needs the same changes.
        let changes = take_store_changes(&mut self.store, settings);
        let earlier = compile(
            &self.store,
            &changes,
            settings,
            &self.compiled,
            self.clock.now(),
        );
        self.store.put_back(changes);
        self.auditor.start_from(earlier.snapshot);
    }

    /// Adds the auditor's findings about the last compiles to the report.
    pub fn audit(&mut self) {
        let now = self.clock.now();
        self.auditor.run(&self.store, &mut self.compiled, now);
    }
}

/// Returns an empty store that parses annotations according to `settings`.
pub fn empty_store(settings: &Settings) -> Store {
    Store::with_annotation_options(AnnotationOptions::new(settings))
        .with_ca_files(settings)
        .with_services(
            settings.tcp_services_configmap.clone(),
            settings.udp_services_configmap.clone(),
        )
}

/// Returns what has changed in `store` since the last call, for a compile with `settings`.
pub fn take_store_changes(store: &mut Store, settings: &Settings) -> Changes {
    // Settings refer to objects too, so the store must know them to find what is affected.
    let backends = backends_of_settings(settings).map(|(_, key)| key);
    store.set_backends_of_settings(backends.collect());
    store.set_header_maps([
        settings.add_headers.as_ref(),
        settings.proxy_set_headers.as_ref(),
    ]);
    store.set_snippet_settings(settings);
    store.take_changes()
}
