//! Publishes diagnostics and status for the admin port and Events after each change.

use std::sync::Arc;

use portcullis_admin::monitor::configuration::Configuration;
use portcullis_admin::view::View;
use portcullis_base::diagnostics::{Diagnostic, DiagnosticSet};

use crate::app::inputs::config_map;
use crate::app::wall_clock::WrongClock;
use crate::app::{ClusterAccess, Control};

impl Control {
    /// Reports the current diagnostics and status to the log, the API server, the admin port and
    /// the supervisor.
    pub(crate) fn publish_view(&mut self) {
        // Only a serving generation may write the fallbacks that replicas share: previous
        // certificates that stay in service instead of a flawed renewal.
        if self.handover.serving {
            let gate = self.handover.successor_state.gate();
            self.certificates.fallbacks.update(
                self.handover.stage(),
                gate,
                &self.config,
                &self.settings,
            );
        }

        self.reporting.wrong_clock = self.config.clock.problem();
        let others = self.runtime_diagnostics();
        let reporting = &mut self.reporting;
        reporting.diagnostics.set_others(others);
        reporting.diagnostics.update(&self.config.compiled.report);
        let diagnostics = reporting.diagnostics.all().clone();

        if let Some(ClusterAccess { outbox, .. }) = &self.cluster {
            outbox.diagnosed(&diagnostics);
        }
        if self.handover.serving {
            self.configure_monitor(diagnostics.clone());
        }

        let view = self.view(diagnostics);
        self.handover.report_waiting(view.unready());
        self.reporting.admin.view.send_replace(Arc::new(view));
    }

    /// Collects the problems that the compiler does not find: in the settings, background tasks and
    /// ports.
    fn runtime_diagnostics(&self) -> Vec<Diagnostic> {
        let Self {
            settings, inputs, ..
        } = self;

        let config_map = config_map::name(settings);
        let mut found = inputs
            .settings_reloads
            .diagnostics(config_map, &self.handover.pending_restart);
        let peers = self.workers.untrusted_peers.subscribe();
        found.extend(inputs.settings_reloads.untrusted_peers(
            config_map,
            &peers.borrow(),
            settings,
        ));

        if let Some(ca) = &self.certificates.ca {
            found.extend_from_slice(&ca.problem().borrow());
        }
        let fallbacks = self.certificates.fallbacks.diagnostics.iter().cloned();
        let from_issuers = self.certificates.issuers.diagnostics(&self.config.compiled);

        // These refer to objects, so they get the file that contains the object.
        for diagnostic in fallbacks.chain(from_issuers) {
            found.push(self.reporting.diagnostics.locate(diagnostic));
        }

        found.extend(inputs.sources.diagnostics());
        found.extend(self.workers.limit_server_outage());
        found.extend(inputs.zone.diagnostic(settings));
        found.extend(inputs.geo_files.diagnostics());
        found.extend(self.reporting.failed_writes());
        found.extend(self.handover.successor_state.gate().unread_file());
        found.extend(self.reporting.wrong_clock.map(WrongClock::diagnostic));
        found.extend(self.ports.diagnostics(settings));
        if let Some(cluster) = &self.cluster {
            found.extend(cluster.outbox.diagnostics());
        }
        found
    }

    fn configure_monitor(&mut self, diagnostics: DiagnosticSet) {
        let admin = &mut self.reporting.admin;
        let snapshot = self.workers.shared.load();
        let report = self.config.compiled.report.clone();

        let configuration = Configuration {
            predecessors: self.config.compiled.predecessors.clone(),
            last_addresses: Some(self.workers.last_addresses.clone()),
            issuance: Some(self.certificates.issuers.status.clone()),
            providers: Some(self.workers.providers.clone()),
            limit_sharing: Some(self.workers.limit_sharing.status.clone()),
            sources: self.inputs.sources.status(self.settings.source.as_str()),
            sites: self.reporting.diagnostics.site_places(),
            wrong_clock: self
                .reporting
                .wrong_clock
                .map(|problem| problem.to_string()),
            ..Configuration::new(snapshot, report, admin.inventory.clone(), diagnostics)
        };
        admin
            .monitor
            .configure(configuration, std::mem::take(&mut admin.affected));
    }

    /// Returns a copy of the control loop's state for the admin port, which runs on another thread.
    fn view(&self, diagnostics: DiagnosticSet) -> View {
        let handover = &self.handover;

        View {
            ready: self.workers.is_running() && !handover.draining,
            draining: handover.draining,
            awaits_webhook: *self.ports.webhook.is_starting.borrow(),
            awaits_replicas: self.certificates.fallbacks.unready_reason().map(Into::into),
            // A generation that has any does not get this far.
            unusable_restrictions: Vec::new(),
            // Only the watchdog sets this: a loop that gets here is not stalled.
            is_stalled: false,
            pending_restart: handover.pending_restart.iter().map(Into::into).collect(),
            changes: handover.changes,
            certificate_files: self.reporting.admin.inventory.files.clone(),
            last_restart_error: handover.status.last_restart_error.clone(),
            last_crash: handover.status.last_crash.clone(),
            supervisor: handover.status.supervisor,
            generations: handover.status.generations.clone(),
            settings: self.inputs.settings_reloads.status(),
            started: self.reporting.admin.started,
            pod: self.inputs.pod.pod(),
            diagnostics,
            fallbacks: self.certificates.fallbacks.in_use.clone(),
            grants: self.config.store.grants().clone(),
            leader: self
                .cluster
                .as_ref()
                .map(|cluster| cluster.outbox.is_leader()),
            sources: self.inputs.sources.status(self.settings.source.as_str()),
        }
    }
}
