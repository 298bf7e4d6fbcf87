//! Fallbacks: material that this replica serves although the current objects no longer contain it.
//! That is a previous key pair, or an intermediate from an earlier chain.
//!
//! All replicas, old or new, must serve the same certificate for a name. So in a cluster they share
//! their fallbacks in Secrets
//! (`docs/adr/0069-one-gate.md`). On a single machine, [`GateState`] writes
//! them to the state directory. This module also reports the fallbacks that are stored in neither
//! place, and keeps a new replica unready while others serve better certificates.

mod cluster;
mod document;
mod entries;
mod mounted;
mod readiness;
mod report;
mod shard;

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use portcullis_admin::view::{FallbackKind, FallbacksInUse};
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::names::object::ObjectName;
use portcullis_compile::tls::holds::HoldSlot;
use portcullis_kube::Api;
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_sources::kubernetes::HeldSecrets;
use portcullis_store::grants::is_api_name;
use portcullis_store::{Event, Store};
use tokio::sync::watch;
use tokio::time::Instant;

use self::cluster::ClusterStorage;
use self::document::FallbackEntry;
use self::readiness::ReplicaReadiness;
pub(crate) use self::readiness::ReplicaStage;
use self::report::ReportBuilder;
use super::gate_state::GateState;
use crate::app::config::ConfigState;
use crate::app::handover::successor_state::SuccessorState;
use crate::app::inputs::state_dir;
use crate::runtime::wait_until;

/// How often an unready replica checks whether its wait is over.
const READINESS_CHECK: Duration = Duration::from_secs(1);

/// The fallback storage, and the last report about the fallbacks.
#[derive(Default)]
pub(crate) struct Fallbacks {
    /// `None` outside a pod, and while draining.
    cluster: Option<ClusterStorage>,
    /// The fallbacks or their storage have changed since the last [`Self::update`].
    is_outdated: bool,
    readiness: ReplicaReadiness,
    next_readiness_check: Option<Instant>,
    /// The Secrets that holds refer to. The Kubernetes source subscribes to this and reads them.
    pub held_secrets: watch::Sender<HeldSecrets>,
    pub in_use: Arc<FallbacksInUse>,
    pub diagnostics: Vec<Diagnostic>,
}

/// Whether a new replica, or the next start, would find a fallback.
#[derive(PartialEq, Eq)]
enum FallbackPersistence {
    Kept,
    /// The fallback is being written.
    Pending,
    /// The gateway is not configured to store the fallback, for this reason.
    Off(String),
    Failed(String),
}

impl Fallbacks {
    /// Starts reading the other replicas' fallbacks in `namespace`, unless that has already
    /// started.
    pub fn start(&mut self, api: &Api, namespace: &str, settings: &Settings) {
        if self.cluster.is_none() {
            self.cluster = Some(ClusterStorage::start(api, namespace, settings));
            self.is_outdated = true;
        }
    }

    /// Stops sharing fallbacks. A draining generation no longer tracks its holds, so it would store
    /// ones that have ended.
    pub fn stop(&mut self) {
        self.cluster = None;
    }

    /// Returns whether the first snapshot would include the other replicas' fallbacks.
    pub fn is_read(&self, store: &Store, settings: &Settings) -> bool {
        let has_entries = self.cluster.as_ref().is_none_or(ClusterStorage::is_settled);
        !settings.keep_objects || (has_entries && !self.awaits_secrets(store))
    }

    /// Makes the source read the Secrets of all holds. The objects may refer to other Secrets by
    /// now, and a hold ends if its Secret appears to be deleted.
    pub fn request_secrets(&self, gate: &GateState, settings: &Settings) {
        if settings.source != SourceKind::Kubernetes {
            return;
        }

        let mut names: BTreeSet<_> = gate
            .holds()
            .iter()
            .filter_map(|(_, binding)| binding.certificate.secret.clone())
            .collect();
        if settings.keep_objects
            && let Some(cluster) = &self.cluster
        {
            names.extend(cluster.held_secrets());
        }

        // Files and certificates that the gateway has issued are not Secrets on the API server.
        names.retain(|name| is_api_name(name) && !name.is_issued());

        if **self.held_secrets.borrow() != names {
            self.held_secrets.send_replace(names.into());
        }
    }

    fn awaits_secrets(&self, store: &Store) -> bool {
        self.held_secrets
            .borrow()
            .iter()
            .any(|name| store.awaits_held_secret(name))
    }

    /// Waits for a change in the Secrets, or for an unready replica's next check.
    pub async fn changed(&mut self) {
        let Some(cluster) = &self.cluster else {
            return pending().await;
        };
        tokio::select! {
            () = cluster.changed() => {}
            () = wait_until(self.next_readiness_check) => self.next_readiness_check = None,
        }
        self.is_outdated = true;
    }

    /// Compares this replica with the others, after a compile.
    pub fn check_readiness(
        &mut self,
        stage: ReplicaStage,
        gate: &GateState,
        config: &ConfigState,
        settings: &Settings,
    ) {
        // A wait can also end by a timeout, so an unsettled replica is checked even if nothing has
        // changed.
        self.is_outdated |= self.readiness.is_unsettled();
        let (true, Some(cluster)) = (self.is_outdated, &self.cluster) else {
            return;
        };

        // Without `keep-objects`, replicas share nothing, so there is nothing to wait for.
        if settings.keep_objects {
            let unread = cluster.unread().or_else(|| {
                self.awaits_secrets(&config.store)
                    .then(|| "the Secret of a hold is not read yet".into())
            });
            self.readiness
                .check(stage, unread, &cluster.mounted(), gate, config, settings);
        } else {
            self.readiness = ReplicaReadiness::default();
        }
        if self.unready_reason().is_some() {
            self.next_readiness_check = Some(Instant::now() + READINESS_CHECK);
        }
    }

    /// Returns why this replica stays unready and leaves the traffic to the others for now.
    pub fn unready_reason(&self) -> Option<&str> {
        self.readiness.unready_reason.as_deref()
    }

    /// Offers the fallbacks that other replicas have stored to the next compile. Returns the
    /// revocations that they know about, which that compile needs too.
    pub fn adopt(
        &mut self,
        state: &SuccessorState,
        config: &mut ConfigState,
        settings: &Settings,
    ) -> Vec<Event> {
        // An entry is offered only once, so its Secret must be known by then.
        if settings.keep_objects
            && !self.awaits_secrets(&config.store)
            && let Some(cluster) = &mut self.cluster
        {
            return cluster.adopt(state, config);
        }
        Vec::new()
    }

    /// Records that a compile may have changed the fallbacks or their owners.
    pub fn mark_outdated(&mut self) {
        self.is_outdated = true;
    }

    /// Stores and reports the current fallbacks: copies of previous certificates that stay in
    /// service while a renewal is held back, so that a new replica can serve them too. Only a
    /// generation that serves may call this.
    pub fn update(
        &mut self,
        stage: ReplicaStage,
        gate: &GateState,
        config: &ConfigState,
        settings: &Settings,
    ) {
        // The flag is set when the fallbacks or their storage change.
        if !std::mem::take(&mut self.is_outdated) {
            return;
        }

        if let Some(cluster) = &mut self.cluster {
            // With `keep-objects` off, an empty state is stored, which also removes the existing
            // copies.
            let nothing = GateState::default();
            let shared = if settings.keep_objects {
                gate
            } else {
                &nothing
            };
            let mut facts = self.readiness.entries(stage, &cluster.mounted());
            // A hold keeps the previous certificate in service instead of a renewal. A revocation
            // can be the reason for it, so revocations are shared too. Without them, a new replica
            // would end the hold.
            if shared
                .holds()
                .iter()
                .any(|(_, binding)| binding.hold.is_some())
            {
                let in_use = config.compiled.certificates_in_use();
                facts.extend(
                    in_use.filter_map(|used| entries::from_revocation(&config.store, used)),
                );
            }
            cluster.store(shared, &config.store, facts);
        }

        self.request_secrets(gate, settings);

        let (in_use, diagnostics) = self.report(gate, config, settings).finish(&config.store);
        self.in_use = Arc::new(in_use);
        self.diagnostics = diagnostics;
        self.diagnostics.extend(self.readiness.diagnostics());

        let cause = self
            .cluster
            .as_ref()
            .and_then(ClusterStorage::failed_removal);
        self.diagnostics.extend(cause.map(report::failed_removal));
    }

    /// Collects the fallbacks in use (certificates of deleted Secrets, held certificates and
    /// remembered intermediates), and whether a new process would find each.
    fn report(&self, gate: &GateState, config: &ConfigState, settings: &Settings) -> ReportBuilder {
        let mut report = ReportBuilder::default();

        for (slot, binding) in gate.holds().iter() {
            // Deleting a Secret is how an operator withdraws a key, so such a certificate is never
            // stored.
            if binding.missing_since.is_some() && *slot != HoldSlot::Backends {
                let keeping = FallbackPersistence::Off("its Secret or file was deleted".into());
                report.add(&binding.certificate, FallbackKind::Deleted, keeping);
            } else if binding.hold.is_some() {
                let entry = entries::from_hold(&config.store, slot, binding);

                // A name that is a path stands for a mounted file, whose key must not reach etcd.
                let keeping = if binding
                    .certificate
                    .secret
                    .as_ref()
                    .is_some_and(ObjectName::is_path)
                {
                    FallbackPersistence::Failed(
                        "the key of a mounted file is never copied into a Secret".into(),
                    )
                } else {
                    self.persistence(entry.as_ref(), gate, settings)
                };
                report.add(&binding.certificate, FallbackKind::Held, keeping);
            }
        }

        for chain in config.compiled.completed_chains.values().flatten() {
            // Only the generated default certificate has no Secret, and it needs no intermediates.
            let Some(secret) = &chain.certificate.secret else {
                continue;
            };
            for intermediate in &chain.remembered {
                let entry = entries::from_intermediate(&secret.namespace, *intermediate);
                let keeping = self.persistence(Some(&entry), gate, settings);
                report.add(&chain.certificate, FallbackKind::Completed, keeping);
            }
        }
        report
    }

    /// Returns whether a new process would find a fallback. `entry` is the fallback's form in the
    /// cluster's Secrets, if it has one.
    fn persistence(
        &self,
        entry: Option<&FallbackEntry>,
        gate: &GateState,
        settings: &Settings,
    ) -> FallbackPersistence {
        if !settings.keep_objects {
            return FallbackPersistence::Off("keep-objects is false".into());
        }

        if settings.source == SourceKind::Kubernetes {
            return match (&self.cluster, entry) {
                (Some(cluster), Some(entry)) => cluster.persistence(entry),
                (Some(_), None) => {
                    FallbackPersistence::Failed("the owner of its Secret is unknown".into())
                }
                (None, _) => {
                    FallbackPersistence::Off("the variable POD_NAMESPACE is not set".into())
                }
            };
        }

        match (state_dir::for_certificates(settings), gate.store_error()) {
            (None, _) => FallbackPersistence::Off("state-dir is not set".into()),
            (Some(_), Some(error)) => FallbackPersistence::Failed(error.to_owned()),
            (Some(_), None) => FallbackPersistence::Kept,
        }
    }
}
