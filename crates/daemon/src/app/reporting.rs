//! What the log, the admin port and the API server learn about the configuration.

pub(crate) mod admin_port;
pub(crate) mod announcement;
mod diagnostics;
pub(crate) mod lost_guards;
mod view;

use std::sync::Arc;

use portcullis_admin::monitor::affected::Affected;
use portcullis_compile::Compiled;
use portcullis_store::Changes;

use self::admin_port::AdminPort;
use self::announcement::Announcement;
use self::diagnostics::MergedDiagnostics;
use super::config::Config;
use crate::supervisor::messages::Status;

/// What has been reported so far, so that only differences are reported next.
pub(super) struct Reporting {
    pub diagnostics: MergedDiagnostics,
    pub admin: AdminPort,
    pub announcement: Announcement,
}

impl Reporting {
    pub fn new(admin: AdminPort, announcement: Announcement) -> Self {
        Self {
            diagnostics: MergedDiagnostics::default(),
            admin,
            announcement,
        }
    }

    /// Notes which objects and hosts the admin port must examine again.
    pub fn follow_compile(&mut self, before: &Compiled, config: &Config, changes: &Changes) {
        let Config {
            store, compiled, ..
        } = config;
        self.admin
            .inventory
            .update(store, changes, &compiled.report);
        self.admin
            .affected
            .add(Affected::by(store, changes, &before.snapshot, compiled));
    }

    /// Shows the supervisor's status on the admin port.
    pub fn publish_generations(&self, status: &Status) {
        self.admin.view.send_modify(|view| {
            let view = Arc::make_mut(view);
            view.last_restart_error = status.last_restart_error.clone();
            view.last_crash = status.last_crash.clone();
            view.supervisor = status.supervisor;
            view.generations = status.generations.clone();
        });
    }
}
