//! The last step of a compile: the parts of the mesh that depend on policies, backends and hosts together.

pub(crate) mod closed_hosts;
pub(crate) mod mesh_services;
pub mod policies;
pub(crate) mod trust;
pub(crate) mod waypoints;
pub(crate) mod workloads;

use std::sync::Arc;

use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_store::{Changes, Store};

use super::Compiled;
use super::report::Subject;

/// Whether there are changes that only the mesh needs.
pub(super) fn has_changes(changes: &Changes, settings: &Settings) -> bool {
    waypoints::has_mesh_port(settings)
        && !(changes.mesh_services.is_empty() && changes.namespaces.is_empty())
}

impl Compiled {
    pub(super) fn compile_mesh(&mut self, store: &Store, changes: &Changes, previous: &Snapshot) {
        let settings = self.snapshot.settings.clone();
        let all = previous.revision == 0 || !Arc::ptr_eq(&settings, &previous.settings);
        if settings.hbone_port.is_some() {
            let all = all || changes.zone;
            mesh_services::compile(
                store,
                changes,
                &settings,
                all,
                &mut self.snapshot.mesh_services,
            );
        }
        self.compile_waypoints(store, changes, all);
        let policies = self.policies.policies();
        if let Some(found) =
            self.closed_backends
                .update(store, changes, all, policies, &self.snapshot)
        {
            self.report.set(Subject::ClosedHosts, found);
        }
        if workloads::affects_authorization(previous, &self.snapshot) {
            self.snapshot.workloads.change_count += 1;
        }
    }
}
