//! Processes events from sources: updates the store, compiles the changes and publishes the snapshot to the workers,
//! the tasks for OCSP and revocation, the API server and the next generation.

use std::sync::Arc;

use portcullis_admin::monitor::affected::Affected;
use portcullis_base::clock::now;
use portcullis_base::names::HostPattern;
use portcullis_certs::revocation::Verdict;
use portcullis_compile::compile;
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_store::{Changes, Event};

use super::{Cluster, Control};
use crate::app::certificates::replaced::NewCertificates;
use crate::app::inputs::api_addresses;
use crate::app::reporting::lost_guards;
use crate::supervisor::messages::FromGeneration;
use crate::supervisor::progress::Progress;

impl Control {
    pub(super) fn apply(&mut self, mut batch: Batch) {
        if self.sources.synced {
            let objects = |event: &&Event| {
                !matches!(
                    event,
                    Event::Staple(_)
                        | Event::StapleGone(_)
                        | Event::Revocation(..)
                        | Event::Intermediates(..)
                        | Event::Download(..)
                )
            };
            self.handover.changes.dynamic += batch.events.iter().filter(objects).count() as u64;
        }
        self.sources.take(&mut batch, now());
        self.diagnostics.take(&mut batch);
        if let Some(Cluster { outbox, .. }) = &self.cluster {
            outbox.observe(&batch.events, batch.statuses);
        }
        batch.events.into_iter().for_each(|event| self.take(event));
        batch
            .unreadable
            .into_iter()
            .for_each(|unreadable| self.store.set_unreadable(unreadable));
        if let Some(manifests) = batch.outdated {
            self.handover.successor_state.set_manifests(manifests);
            self.handover.send_successor_state(&self.settings);
        }
    }

    fn take(&mut self, event: Event) {
        match &event {
            Event::Staple(status) => {
                self.handover.successor_state.record_ocsp_status(status);
                self.revocation.follow_ocsp(status);
                self.issuers
                    .replace_if_revoked(status.fingerprint, Verdict::of(Some(status), None));
            }
            Event::Revocation(leaf, Some(status)) => {
                self.handover
                    .successor_state
                    .record_crl_status(*leaf, status);
                self.issuers
                    .replace_if_revoked(*leaf, Verdict::of(None, Some(status)));
            }
            Event::Download(key, download) => {
                let list = download.as_ref().and_then(|it| it.list.as_ref());
                self.handover
                    .successor_state
                    .record_list(key, list, &self.settings);
            }
            _ => {}
        }
        let _mark = self.suspects.add(&event);
        self.store.apply(event);
    }

    /// Compiles and publishes all changes. Nothing is served until every source has listed its objects.
    pub(super) fn compile(&mut self) {
        if !self.sources.synced {
            return self.publish_view();
        }
        let _mark = self.suspects.take();
        self.compile_changes();
        // The first snapshot must be complete.
        self.issuers.issue_local(!self.handover.ready_sent);
        while self.issuers.update_store(&mut self.store) {
            self.compile_changes();
        }
        if !self.handover.ready_sent {
            let staples = self.stapler.restore(self.compiled.wanted_staples());
            staples.into_iter().for_each(|staple| self.take(staple));
            self.compile_changes();
        }
        self.share_ticket_keys();
        if self.handover.serving {
            self.share_limits();
        }
        if let Some(addresses) = &self.workers.api_server {
            api_addresses::update(addresses, &self.store);
        }
        let _publication = self.admin.monitor.publishing.start();
        if self.workers.shared.load().revision != self.compiled.snapshot.revision {
            if let Some(identity) = &self.configured_identity {
                identity.follow(
                    self.compiled
                        .snapshot
                        .hbone_client
                        .as_deref()
                        .map(|client| client.credentials()),
                );
            }
            self.workers
                .shared
                .publish(Arc::new(self.compiled.snapshot.clone()));
        }
        self.record_published();
        self.change_ports();
        self.report_ready();
        self.publish_view();
    }

    /// Uses the session ticket keys that replicas share, if configured.
    fn share_ticket_keys(&self) {
        if let Some(keys) = &self.compiled.ticket_keys
            && self.tickets.use_shared_keys(keys)
        {
            tracing::info!(
                keys = keys.len(),
                "using the session ticket keys from the Secret"
            );
            self.handover.send_tickets(&self.tickets);
        }
    }

    /// Records the numbers from which the next generation continues.
    pub(super) fn record_published(&self) {
        let revision = self.workers.shared.load().revision;
        self.handover.link.record_progress(&Progress {
            revision,
            changes: self.handover.changes,
        });
    }

    fn compile_changes(&mut self) {
        self.store.set_backends_of_settings(
            portcullis_compile::backends_of_settings(&self.settings)
                .map(|(_, key)| key)
                .collect(),
        );
        let added = &self.settings.add_headers;
        let sent = &self.settings.proxy_set_headers;
        self.store.set_header_maps([added.as_ref(), sent.as_ref()]);
        self.store.set_snippet_settings(&self.settings);
        let changes = self.store.take_changes();
        let now = now();
        if !self.compiled.is_current(&changes, &self.settings, now) {
            let first = self.compiled.snapshot.revision == 0;
            let next = compile(&self.store, &changes, &self.settings, &self.compiled, now);
            let before = std::mem::replace(&mut self.compiled, next);
            lost_guards::report(&changes, &before.snapshot, &self.compiled.snapshot);
            self.issuers
                .follow(&before, &self.compiled, &self.store, &changes);
            self.admin
                .inventory
                .update(&self.store, &changes, &self.compiled.report);
            self.admin.affected.add(Affected::by(
                &self.store,
                &changes,
                &before.snapshot,
                &self.compiled,
            ));
            let hosts = std::mem::take(&mut self.compiled.recertified);
            self.update_successor_state(&changes, &hosts, &before.snapshot.settings);
            if first {
                // Revisions continue from the previous generation.
                self.compiled.snapshot.revision += self.handover.revision;
            } else {
                let new = NewCertificates::find(&before.snapshot, &self.compiled, &hosts);
                new.log();
                self.cluster
                    .iter()
                    .for_each(|cluster| cluster.outbox.rotated(new.rotations(&changes)));
            }
            self.stapler.follow(&self.compiled.staple_demand);
            self.revocation.follow(&self.compiled.revocation_demand);
            if first || !self.compiled.wanted_lists.ptr_eq(&before.wanted_lists) {
                self.revocation
                    .follow_lists(&self.compiled.wanted_lists, &self.store);
            }
            self.revocation
                .obsolete_lists(&self.store)
                .into_iter()
                .for_each(|it| self.take(it));
        }
        if let Some(Cluster { outbox, .. }) = &self.cluster {
            let policies = self.compiled.policies();
            let gateways = self.compiled.gateway_assessments();
            outbox.compiled(&self.store, &self.settings, &changes, policies, gateways);
        }
    }

    /// Updates the certificates that only this generation has.
    fn update_successor_state(
        &mut self,
        changes: &Changes,
        recertified: &[HostPattern],
        before: &Arc<Settings>,
    ) {
        let all = changes.all_hosts || !Arc::ptr_eq(before, &self.settings);
        let hosts: Vec<_> = if all {
            self.compiled
                .snapshot
                .certificates
                .patterns()
                .chain(self.handover.successor_state.gate().hosts().cloned())
                .collect()
        } else {
            changes
                .hosts
                .iter()
                .chain(&changes.certificates)
                .chain(recertified)
                .cloned()
                .collect()
        };
        // The default certificate is always checked.
        self.handover.successor_state.update(
            &self.compiled,
            &self.store,
            hosts.iter().chain([&HostPattern::Any]),
        );
        self.handover.send_successor_state(&self.settings);
    }

    /// Notifies the supervisor once that this generation is ready.
    pub(super) fn report_ready(&mut self) {
        if self.ports.is_waiting() {
            return;
        }
        if !std::mem::replace(&mut self.handover.ready_sent, true) {
            self.handover.send_settings(&self.settings);
            self.handover.link.send(&FromGeneration::Ready);
        }
    }

    /// Compiles again if a recheck is due.
    pub(super) fn recheck(&mut self) {
        if self.compiled.recheck_at().is_some_and(|due| due <= now()) {
            self.compile();
        }
    }
}
