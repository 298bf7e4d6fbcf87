//! Publishes diagnostics and status for the admin port and Events after each change.

use std::sync::Arc;

use portcullis_admin::monitor::affected::Affected;
use portcullis_admin::monitor::configuration::Configuration;
use portcullis_admin::view::View;
use portcullis_sources::kubernetes;

use crate::app::inputs::config_map;
use crate::app::{Cluster, Control};
use crate::supervisor::messages::Status;

impl Control {
    pub(crate) fn publish_generations(&mut self, status: Status) {
        if status.generations.len() == 1
            && let Some(state_dir) = &self.settings.state_dir
        {
            // No other generation uses the on-disk cache now.
            if self.object_cache().is_none() {
                kubernetes::delete_cache(&config_map::object_cache_folder(state_dir));
            }
            if self.manifest_cache().is_none() {
                kubernetes::delete_cache(
                    &state_dir.join(crate::app::inputs::start::MANIFEST_CACHE),
                );
            }
        }
        self.admin.view.send_modify(|view| {
            let view = Arc::make_mut(view);
            view.last_restart_error
                .clone_from(&status.last_restart_error);
            view.last_crash.clone_from(&status.last_crash);
            view.supervisor = status.supervisor;
            view.generations = status.generations.clone();
        });
        self.handover.status = status;
    }

    pub(crate) fn publish_view(&mut self) {
        let config_map = config_map::name(&self.settings);
        let mut others = self.edits.diagnostics(config_map, &self.handover.wanted);
        let peers = self.workers.untrusted_peers.subscribe();
        others.extend(
            self.edits
                .untrusted_peers(config_map, &peers.borrow(), &self.settings),
        );
        others.extend(self.ca.iter().flat_map(|ca| ca.problem().borrow().clone()));
        others.extend(
            self.issuers
                .diagnostics()
                .into_iter()
                .map(|it| self.diagnostics.locate(it)),
        );
        others.extend(self.sources.diagnostics());
        others.extend(self.limit_server_outage());
        others.extend(self.zone_diagnostic());
        others.extend(self.geo_files.diagnostics());
        others.extend(self.ports.diagnostics(&self.settings));
        others.extend(self.udp_ports.diagnostics(&self.settings));
        others.extend_from_slice(&self.http3.diagnostics);
        others.extend(
            self.cluster
                .iter()
                .flat_map(|cluster| cluster.outbox.diagnostics()),
        );
        if self.diagnostics.set_others(others) {
            self.admin.affected = Affected::All;
        }
        self.diagnostics.update(&self.compiled.report);
        let diagnostics = self.diagnostics.all().clone();
        if let Some(Cluster { outbox, .. }) = &self.cluster {
            outbox.diagnosed(&diagnostics);
        }
        if self.handover.serving {
            let snapshot = self.workers.shared.load();
            let report = self.compiled.report.clone();
            let inventory = self.admin.inventory.clone();
            let configuration = Configuration {
                last_addresses: Some(self.workers.last_addresses.clone()),
                providers: Some(self.workers.providers.clone()),
                limit_sharing: Some(self.limit_sharing.status.clone()),
                ..Configuration::new(snapshot, report, inventory, diagnostics.clone())
            };
            self.admin
                .monitor
                .configure(configuration, std::mem::take(&mut self.admin.affected));
        }
        let view = Arc::new(View {
            ready: self.workers.is_running() && !self.handover.draining,
            draining: self.handover.draining,
            awaits_webhook: *self.webhook.is_starting.borrow(),
            is_stalled: false,
            pending_restart: self.handover.wanted.iter().map(Into::into).collect(),
            changes: self.handover.changes,
            last_restart_error: self.handover.status.last_restart_error.clone(),
            last_crash: self.handover.status.last_crash.clone(),
            supervisor: self.handover.status.supervisor,
            generations: self.handover.status.generations.clone(),
            settings: self.edits.status(),
            started: self.admin.started,
            pod: self.pod.pod(),
            diagnostics,
            leader: self
                .cluster
                .as_ref()
                .map(|cluster| cluster.outbox.is_leader()),
            sources: self.sources.status(self.settings.source.as_str()),
        });
        self.handover.report_waiting(view.unready());
        self.admin.view.send_replace(view);
    }
}
