//! State that is learned from traffic, which the next generation would otherwise have to collect
//! again: failing endpoints, resolved addresses, rate limit counters, verified passwords, the
//! gateway's own mesh identity and the keys of token issuers. Replaced key pairs travel with it.
//!
//! The supervisor stores it and passes it to the next generation. It is sent when another
//! generation starts and when that one is ready, and every [`INTERVAL`] in case this one crashes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portcullis_admin::monitor;
use portcullis_audit::removed::SavedRemovals;
use portcullis_base::clock;
use portcullis_base::text::SecretText;
use portcullis_proxy::exchange::limiter::{self, Limiter};
use portcullis_proxy::exchange::password_cache::PasswordCache;
use portcullis_proxy::exchange::providers::SavedProvider;
use portcullis_telemetry::generations::GenerationState;
use portcullis_tls::own_identity;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::backend_state::BackendState;
use crate::app::Control;
use crate::app::certificates::predecessors::{self, SavedPredecessor};
use crate::app::certificates::workload_ca::WorkloadCaHandle;
use crate::supervisor::handover_state::HandoverState;
use crate::supervisor::messages::FromGeneration;

/// Maximum age of the state after a crash.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);

/// Serialized state. The meaning of a field must never change; missing and unknown fields are
/// ignored.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct TrafficState {
    /// Creation time, in milliseconds since the Unix epoch.
    at: u64,
    #[serde(flatten)]
    backends: BackendState,
    /// The tags of the backends that have responded, for `wait-for-backend: auto`.
    working_backends: BTreeSet<u32>,
    limits: Option<limiter::SavedLimits>,
    passwords: SecretText,
    identity: Option<own_identity::SavedIdentity>,
    /// Key sets of the CA's token issuers (JWKS), by URL.
    issuer_keys: BTreeMap<String, String>,
    /// Key sets of the token issuers that routes refer to.
    providers: Vec<SavedProvider>,
    monitor: Option<monitor::SavedMonitor>,
    lost_guards: Vec<SavedRemovals>,
    /// Only sent while a successor is starting, because there can be one for each certificate.
    predecessors: Vec<SavedPredecessor>,
}

impl Control {
    /// Sends the state to the supervisor if another generation is starting.
    pub(crate) fn prepare_successor(&mut self) {
        if self.has_successor() {
            // The saved history should include the change that caused the restart.
            drop(self.reporting.admin.monitor.observe(clock::now()));
            self.send_traffic_state();
        }
    }

    fn has_successor(&self) -> bool {
        let mut generations = self.handover.status.generations.iter();
        generations.any(|other| other.state == GenerationState::Starting)
    }

    /// Sends the current state to the supervisor.
    pub(crate) fn send_traffic_state(&mut self) {
        // Until this generation serves, the supervisor must keep the predecessor's state.
        if !self.handover.serving {
            return;
        }

        let ca = self.certificates.ca.as_ref();
        let mut traffic_state = TrafficState {
            at: unix_millis(),
            backends: BackendState::of(&self.workers),
            working_backends: self.workers.shared.load().clusters.save_working(),
            limits: self.workers.limiter.save_state(std::time::Instant::now()),
            passwords: self.workers.password_cache.save_state(),
            identity: ca.and_then(WorkloadCaHandle::save_state),
            issuer_keys: ca.map(|ca| ca.fetched_keys().all()).unwrap_or_default(),
            providers: self.workers.providers.save_state(),
            monitor: Some(self.reporting.admin.monitor.save_state()),
            lost_guards: self.config.auditor.removed.save(),
            predecessors: Vec::new(),
        };
        if self.has_successor() {
            traffic_state.predecessors =
                predecessors::save(self.config.compiled.predecessors.iter());
        }

        let written = serde_json::to_vec(&traffic_state)
            .map(Zeroizing::new)
            .map_err(std::io::Error::from);
        match written.and_then(|text| HandoverState::of(&text)) {
            Ok(attachment) => {
                self.handover
                    .link
                    .send_state(&FromGeneration::TrafficState, &attachment);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot pass the traffic state to the next generation")
            }
        }
    }

    /// Restores the state of the previous generation. Must be called before the workers start.
    pub(crate) fn restore_traffic_state(&mut self, attachment: &HandoverState) {
        let text = attachment.read();
        let Ok(saved) = text.and_then(|text| Ok(serde_json::from_slice::<TrafficState>(&text)?))
        else {
            tracing::warn!("cannot read the traffic state of the previous generation");
            return;
        };

        // Endpoint ejections and rate limit windows have kept running since the state was saved.
        let age = Duration::from_millis(unix_millis().saturating_sub(saved.at));
        let workers = &mut self.workers;
        saved.backends.restore(workers, age);
        let snapshot = workers.shared.load();
        snapshot.clusters.restore_working(&saved.working_backends);

        if let Some(limits) = &saved.limits {
            workers.limiter = Arc::new(Limiter::restore_state(limits, age));
        }

        workers.password_cache = Arc::new(PasswordCache::restore_state(&saved.passwords));
        workers.providers.restore_state(saved.providers);

        let monitor = &self.reporting.admin.monitor;
        monitor.restore_state(saved.monitor.unwrap_or_default());
        self.config.auditor.removed.restore(saved.lost_guards);
        for old in saved
            .predecessors
            .iter()
            .filter_map(SavedPredecessor::parse)
        {
            predecessors::restore(old, &mut self.config.compiled, &mut self.config.store);
        }

        if let Some(ca) = &self.certificates.ca {
            if let Some(identity) = &saved.identity {
                ca.restore_state(identity);
            }
            ca.fetched_keys().replace(saved.issuer_keys);
        }
    }
}

fn unix_millis() -> u64 {
    u64::try_from(clock::since_epoch().as_millis()).unwrap_or(u64::MAX)
}
