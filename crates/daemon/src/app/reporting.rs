//! Reports the state of the configuration to the log, the admin port and the API server.

pub(crate) mod admin_port;
pub(crate) mod announcement;
mod diagnostics;
mod view;

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::state_files::{self, FailedWrite};
use portcullis_compile::Compiled;
use portcullis_store::Changes;

use self::admin_port::AdminPort;
use self::announcement::Announcement;
use self::diagnostics::MergedDiagnostics;
use super::config::ConfigState;
use super::wall_clock::WrongClock;
use crate::supervisor::messages::SupervisorStatus;

/// The state that was last reported, so that only differences are reported next.
pub(super) struct Reporting {
    pub diagnostics: MergedDiagnostics,
    pub admin: AdminPort,
    pub announcement: Announcement,
    pub wrong_clock: Option<WrongClock>,
    failed_writes: Vec<FailedWrite>,
}

impl Reporting {
    pub fn new(admin: AdminPort, announcement: Announcement) -> Self {
        Self {
            diagnostics: MergedDiagnostics::default(),
            admin,
            announcement,
            wrong_clock: None,
            failed_writes: Vec::new(),
        }
    }

    /// Checks which state stores cannot be written. Returns whether that has changed.
    pub fn follow_failed_writes(&mut self) -> bool {
        let before = std::mem::replace(&mut self.failed_writes, state_files::failed_writes());
        before != self.failed_writes
    }

    pub fn failed_writes(&self) -> impl Iterator<Item = Diagnostic> {
        self.failed_writes.iter().map(|FailedWrite { store, error }| {
            let message = format!(
                "cannot write {}: {error}; this state would be lost on restart: free up space, or \
                 correct the permissions",
                store.display()
            );
            Diagnostic::general(Severity::Warning, "state-dir", Reason::StateNotStored, message)
        })
    }

    /// Records which objects and hosts the admin port must examine again.
    pub fn follow_compile(&mut self, before: &Compiled, config: &ConfigState, changes: &Changes) {
        let ConfigState {
            store, compiled, ..
        } = config;
        self.admin.inventory.update(store, changes);
        self.admin
            .affected
            .add_compile(changes, &before.snapshot, compiled);
    }

    /// Shows the supervisor's status on the admin port.
    pub fn publish_generations(&self, status: &SupervisorStatus) {
        self.admin.view.send_modify(|view| {
            let view = Arc::make_mut(view);
            view.last_restart_error = status.last_restart_error.clone();
            view.last_crash = status.last_crash.clone();
            view.supervisor = status.supervisor;
            view.generations = status.generations.clone();
        });
    }
}
