//! From a batch of events to a published snapshot: the store is updated, its changes are compiled,
//! and the result goes to the workers, the background tasks, the API server and the next
//! generation.

use std::sync::Arc;

use portcullis_base::clock::now;
use portcullis_base::names::HostPattern;
use portcullis_compile::Compiled;
use portcullis_sources::Batch;
use portcullis_store::{Changes, Event};
use tokio::time::Instant;

use super::certificates::fallbacks::ReplicaStage;
use super::certificates::replaced::NewCertificates;
use super::config::ConfigState;
use super::inputs::api_addresses;
use super::startup::Tasks;
use super::{ClusterAccess, Control};
use crate::supervisor::progress::GenerationProgress;

impl Control {
    /// Publishes `first` and the batches that are queued behind it, with a single compile.
    ///
    /// # Errors
    /// The manifests are refused at startup, and no accepted version is stored.
    pub(super) fn publish_batches(
        &mut self,
        first: Batch,
        tasks: &mut Tasks,
    ) -> anyhow::Result<()> {
        let started = Instant::now();
        let revision_before = self.workers.shared.load().revision;

        self.apply_batch(first);
        while let Ok(next) = self.inputs.batches.try_recv() {
            self.apply_batch(next);
        }
        self.inputs.sources.ensure_servable()?;

        // Until the initial list is complete, a missing ConfigMap may still arrive.
        if self.inputs.sources.synced {
            tasks.config_map.update(&self.config.store, &self.settings);
        }
        self.publish();

        if self.workers.shared.load().revision != revision_before {
            let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.reporting.admin.applied.observe(micros);
        }
        Ok(())
    }

    /// Like [`Self::publish_batches`], for a draining generation. Only the workers get the result:
    /// stored state, status, certificate orders and ports are left to the next generation.
    pub(super) fn publish_while_draining(&mut self, first: Batch) {
        // A generation that has never served has no requests, and may lack objects.
        if !self.handover.serving {
            return;
        }

        self.config.apply_batch(first);
        while let Ok(next) = self.inputs.batches.try_recv() {
            self.config.apply_batch(next);
        }

        let _mark = self.config.suspects.mark_compile();
        self.read_clock();
        let changes = self.config.take_changes(&self.settings);
        self.config.compile(&changes, &self.settings);
        self.swap_snapshot();
    }

    /// Passes each part of `batch` to the component that handles it. Nothing is compiled yet.
    pub(super) fn apply_batch(&mut self, mut batch: Batch) {
        // The initial list does not count as a change.
        if self.inputs.sources.synced {
            let changes = batch.events.iter().filter(|event| is_config_change(event));
            self.handover.changes.dynamic += changes.count() as u64;
        }

        self.free_pages
            .count(batch.events.len() + batch.statuses.len());
        self.inputs.sources.update_from(&mut batch, now());
        self.reporting.diagnostics.update_from(&mut batch);
        if let Some(ClusterAccess { outbox, .. }) = &self.cluster {
            outbox.observe(&batch.events, std::mem::take(&mut batch.statuses));
        }

        for event in std::mem::take(&mut batch.events) {
            self.apply_event(event);
        }
        let (outdated, precedes_edits) = (batch.outdated.take(), batch.precedes_edits);
        self.config.apply_batch(batch);
        if precedes_edits {
            self.config.audit_from_here(&self.settings);
        }

        // The next generation needs the accepted versions of manifests that differ from their files.
        if let Some(manifests) = outdated {
            self.handover.successor_state.set_manifests(manifests);
            self.handover.send_successor_state(&self.settings);
        }
    }

    fn apply_event(&mut self, event: Event) {
        self.handover.successor_state.record(&event, &self.settings);
        self.certificates.follow_event(&event);
        self.config.apply(event);
    }

    /// Compiles all changes, and makes the workers serve the result.
    pub(super) fn publish(&mut self) {
        // Until every source has listed its objects, a snapshot would lack routes or the access
        // restrictions that protect them.
        if !self.inputs.sources.synced {
            self.publish_view();
            return;
        }

        // Fallbacks are previous certificates that replicas serve instead of a flawed renewal, and
        // share in Secrets in the pod's namespace. Reading them starts only after the objects are
        // listed, because an API server that is still starting denies everything.
        if let (Some(cluster), Some(namespace)) = (&self.cluster, self.inputs.pod.namespace()) {
            self.certificates
                .fallbacks
                .start(&cluster.api, namespace, &self.settings);
        }

        // A held certificate stays in service only while its Secret exists, so that Secret must be
        // read even if no object refers to it any more.
        let gate = self.handover.successor_state.gate();
        self.certificates
            .fallbacks
            .request_secrets(gate, &self.settings);
        // Without the other replicas' fallbacks, the first snapshot could serve a certificate that
        // they hold back.
        if self.awaits_fallbacks() {
            self.publish_view();
            return;
        }

        // If the process dies in this compile, the mark names the object to blame.
        let _mark = self.config.suspects.mark_compile();
        self.compile_with_certificates();
        self.check_readiness();

        // The workers read these separately from the snapshot, so they must be up to date first.
        let compiled = &self.config.compiled;
        self.tickets.follow_shared_keys(compiled);

        // Sharing must wait until the previous generation's limiter has been restored, which
        // happens when this one starts serving.
        if self.handover.serving {
            self.workers.share_limits(compiled);
        }

        // Until this guard is dropped, the admin port knows that its view lags behind the workers.
        let _publication = self.reporting.admin.monitor.publishing.start();
        self.swap_snapshot();
        self.record_progress();

        // Readiness waits for the ports, because a generation that took over without them would
        // close them.
        self.change_ports();
        if !self.ports.tcp.is_waiting() {
            self.handover.report_ready(&self.settings);
        }

        // The auditor only reports, so clients do not wait for it.
        self.config.audit();
        self.publish_view();
    }

    /// Makes the workers serve the last compile's snapshot.
    fn swap_snapshot(&self) {
        // In a cluster, the workers need the API server's addresses to keep tenants' DNS names from
        // leading there.
        if let Some(addresses) = &self.workers.api_server {
            api_addresses::update(addresses, &self.config.store);
        }

        // This is the pointer swap: the next handshake or request uses the new snapshot. With an
        // unchanged revision, the workers already have it.
        let snapshot = &self.config.compiled.snapshot;
        if self.workers.shared.load().revision != snapshot.revision {
            self.certificates.follow_identity(snapshot);
            self.workers.shared.publish(Arc::new(snapshot.clone()));
        }
    }

    /// Whether the first snapshot must wait for the stored fallbacks. Without them, it could serve
    /// a certificate that the other replicas hold back.
    fn awaits_fallbacks(&self) -> bool {
        // A later generation inherits its predecessor's holds. A start from the on-disk cache
        // cannot reach the API server, and uses the holds in the state directory.
        let is_new_replica = !self.handover.ready_sent && !self.handover.takes_over;
        is_new_replica
            && !self.inputs.sources.has_cached_objects()
            && !self
                .certificates
                .fallbacks
                .is_read(&self.config.store, &self.settings)
    }

    /// Decides whether a new replica stays unready and leaves the traffic to the others. This runs
    /// before its first connection, so it is never briefly ready.
    fn check_readiness(&mut self) {
        // A replica that starts from the on-disk cache cannot reach the others, and they may be cut
        // off too.
        if !self.handover.serving && self.inputs.sources.has_cached_objects() {
            self.handover.successor_state.mark_ready();
        }

        let fallbacks = &mut self.certificates.fallbacks;
        let gate = self.handover.successor_state.gate();
        fallbacks.check_readiness(self.handover.stage(), gate, &self.config, &self.settings);

        if fallbacks.unready_reason().is_none() && self.handover.stage() == ReplicaStage::New {
            self.handover.successor_state.mark_ready();
            self.handover.send_successor_state(&self.settings);
        }
    }

    /// Compiles the changes. A compile finds the hosts that need an automatic certificate and the
    /// certificates that need an OCSP staple. Further compiles add those that are available
    /// immediately to the same snapshot.
    fn compile_with_certificates(&mut self) {
        // The first snapshot replaces another generation's, so it must have all local certificates
        // and stored staples. Later ones get the local certificates in batches, so that other
        // events are not starved.
        let is_first = !self.handover.ready_sent;

        self.read_clock();
        let state = &mut self.handover.successor_state;
        let ConfigState {
            store, compiled, ..
        } = &mut self.config;

        // `is_first` can stay true for several compiles, until the ports are open. Only the very
        // first one needs the certificates that the previous generation had in service.
        if compiled.snapshot.revision == 0 {
            self.certificates.decisions.read(&self.settings, store);
            state
                .gate_mut()
                .pass_on_certificates(compiled, store, &self.settings);
        }
        self.adopt_fallbacks();
        self.compile_changes();

        if is_first {
            self.certificates.issuers.issue_all_local();
        } else {
            self.certificates.issuers.issue_some_local();
        }
        while self
            .certificates
            .issuers
            .update_store(&mut self.config.store)
        {
            self.compile_changes();
        }

        if is_first {
            let staples = self
                .certificates
                .stapler
                .restore(self.config.compiled.wanted_staples());
            for staple in staples {
                self.apply_event(staple);
            }
            self.compile_changes();
        }
    }

    /// Adopts the fallbacks that other replicas have stored, and the revocations that come with
    /// them.
    fn adopt_fallbacks(&mut self) {
        let state = &self.handover.successor_state;
        let fallbacks = &mut self.certificates.fallbacks;
        let revocations = fallbacks.adopt(state, &mut self.config, &self.settings);
        if revocations.is_empty() {
            return;
        }

        for event in revocations {
            self.apply_event(event);
        }
        // Otherwise a failed OCSP or CRL request would undo the revocations.
        let state = &self.handover.successor_state;
        let certificates = &mut self.certificates;
        certificates.stapler.inherit(state.withdrawals().collect());
        certificates
            .revocation
            .inherit(state.revocations().collect());
    }

    fn compile_changes(&mut self) {
        // The clock is read again, so that a certificate that was just issued does not seem to be
        // from the future.
        self.read_clock();
        let changes = self.config.take_changes(&self.settings);
        if let Some(before) = self.config.compile(&changes, &self.settings) {
            self.follow_compile(&before, &changes);
        }

        if let Some(ClusterAccess { outbox, .. }) = &self.cluster {
            let config = &self.config;
            outbox.compiled(&config.store, &self.settings, &changes, &config.compiled);
        }
    }

    /// Notifies the other components of how the last compile differs from `before`.
    fn follow_compile(&mut self, before: &Compiled, changes: &Changes) {
        self.config.auditor.follow(changes, &self.config.compiled);
        let config = &self.config;
        self.certificates
            .issuers
            .follow(before, &config.compiled, &config.store, changes);
        self.reporting.follow_compile(before, config, changes);

        let recertified = std::mem::take(&mut self.config.compiled.recertified);
        self.update_successor_state(before, changes, &recertified);

        if before.snapshot.revision == 0 {
            // This is the generation's first compile. Revisions continue from the previous
            // generation, and no certificate was replaced.
            self.config.compiled.snapshot.revision += self.handover.revision;
        } else {
            let new = NewCertificates::find(&before.snapshot, &self.config.compiled, &recertified);
            new.log(&self.config.store);
            if let Some(cluster) = &self.cluster {
                cluster.outbox.rotated(new.rotations(changes));
            }
        }

        let config = &self.config;
        self.certificates
            .follow_compile(before, &config.compiled, &config.store);
        for removal in self.certificates.revocation.obsolete_lists(&config.store) {
            self.apply_event(removal);
        }
    }

    /// Passes to the next generation the certificates that stay in use although no object provides
    /// them any more.
    fn update_successor_state(
        &mut self,
        before: &Compiled,
        changes: &Changes,
        recertified: &[HostPattern],
    ) {
        let compiled = &self.config.compiled;
        let state = &mut self.handover.successor_state;

        let mut hosts = Vec::new();

        // New settings can affect the certificate of any host.
        if changes.all_hosts || !Arc::ptr_eq(&before.snapshot.settings, &self.settings) {
            hosts.extend(before.snapshot.certificates.patterns());
        } else {
            hosts.extend(changes.hosts.iter().cloned());
            hosts.extend(changes.certificates.iter().cloned());
            hosts.extend_from_slice(recertified);
        }
        // This stands for the default certificate.
        hosts.push(HostPattern::Any);

        let has_changed = state.update(&before.snapshot, &self.config, &hosts);
        self.handover.send_successor_state(&self.settings);

        // Fallbacks are the copies of those certificates that replicas share. They also depend on
        // Secrets, namespaces, revocations and completed chains. For example, a fallback's owner
        // can change although the fallback does not. `staples` lists the certificates whose
        // revocation status has changed, and only revoked ones are shared.
        if has_changed
            || !changes.secrets.is_empty()
            || !changes.namespaces.is_empty()
            || changes
                .staples
                .iter()
                .any(|leaf| self.config.store.is_revoked(leaf))
            || !compiled.completed_chains.ptr_eq(&before.completed_chains)
        {
            self.certificates.fallbacks.mark_outdated();
        }
    }

    /// Records the revision and the change counts, from which the next generation continues.
    pub(super) fn record_progress(&self) {
        self.handover.link.record_progress(&GenerationProgress {
            revision: self.workers.shared.load().revision,
            changes: self.handover.changes,
        });
    }

    /// Compiles again if time alone changes the result, for example when a certificate expires.
    pub(super) fn recheck(&mut self) {
        let due = self.config.compiled.recheck_at();
        if due.is_some_and(|due| due <= now()) {
            self.publish();
        }
    }

    /// Publishes this replica's zone, or why it is unknown.
    pub(super) fn publish_zone(&mut self) {
        let Some(zone) = self.inputs.zone.found() else {
            self.publish_view();
            return;
        };

        tracing::info!(%zone, "found the zone of this replica");
        self.config.store.set_zone_of_node(zone);
        self.publish();
    }
}

/// Whether `event` counts as a configuration change. The results of the gateway's own requests do
/// not.
fn is_config_change(event: &Event) -> bool {
    !matches!(
        event,
        Event::Staple(_)
            | Event::StapleGone(_)
            | Event::Revocation(..)
            | Event::Intermediates(..)
            | Event::CaFile(..)
            | Event::Download(..)
    )
}
