//! What a generation knows about failing backends. It is part of the
//! [traffic state](super::traffic_state), and a file carries it over a stop and start. Without it,
//! a dead backend would count as working until its next request.

use std::time::Duration;

use portcullis_base::clock::{self, Timestamp};
use portcullis_proxy::exchange::last_addresses::SavedAddresses;
use portcullis_proxy::health_checks::recovery;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::endpoint_health::SavedHealth;
use portcullis_snapshot::backends::endpoint_host::EndpointHost;
use serde::{Deserialize, Serialize};

use crate::app::inputs::state_dir;
use crate::app::workers::WorkerPool;

/// An older file is ignored, because its addresses may belong to other servers by now.
const MAX_STOP: Duration = Duration::from_mins(10);

/// Serialized state. The meaning of a field must never change; missing and unknown fields are
/// ignored.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct BackendState {
    /// The health of endpoints, by their ID.
    endpoints: Vec<(u64, SavedHealth)>,
    udp_endpoints: Vec<(u64, SavedHealth)>,
    /// The lookup errors of backends whose name has no address, by their tag.
    unresolved: Vec<(u32, String)>,
    addresses: SavedAddresses,
}

#[derive(Serialize, Deserialize)]
struct StoredState {
    stopped: Timestamp,
    backends: BackendState,
}

impl BackendState {
    pub fn of(workers: &WorkerPool) -> Self {
        let snapshot = workers.shared.load();
        Self {
            endpoints: snapshot.clusters.save_state(),
            udp_endpoints: snapshot.udp_clusters().save_state(),
            unresolved: snapshot.clusters.save_unresolved(),
            addresses: workers.last_addresses.save_state(),
        }
    }

    /// Restores the state that was saved `age` ago. Must be called before the workers start.
    pub fn restore(self, workers: &WorkerPool, age: Duration) {
        workers.last_addresses.restore_state(self.addresses);
        let addresses = |host: &EndpointHost, port| workers.last_addresses.get(host, port);

        let snapshot = workers.shared.load();
        let (tcp, udp) = (&snapshot.clusters, snapshot.udp_clusters());
        tcp.restore_state(&self.endpoints, age, addresses);
        udp.restore_state(&self.udp_endpoints, age, addresses);
        tcp.restore_unresolved(self.unresolved);
        recovery::wake();
    }

    fn has_failures(&self) -> bool {
        !self.endpoints.is_empty() || !self.udp_endpoints.is_empty() || !self.unresolved.is_empty()
    }
}

/// Stores the failures when the gateway stops.
pub(crate) fn store(workers: &WorkerPool, settings: &Settings) {
    let state = StoredState {
        stopped: clock::now(),
        backends: BackendState::of(workers),
    };
    if state.backends.has_failures()
        && let Some(file) = state_dir::failing_backends(settings)
        && let Ok(content) = serde_json::to_vec(&state)
        && let Err(error) = file.write(&content)
    {
        tracing::warn!(%error, "cannot store which backends fail");
    }
}

/// Restores the failures that the gateway knew when it stopped.
pub(crate) fn load(workers: &WorkerPool, settings: &Settings) {
    let Some(file) = state_dir::failing_backends(settings) else {
        return;
    };
    let loaded = file.load(|text| serde_json::from_slice::<StoredState>(&text).ok());
    let Some(StoredState { stopped, backends }) = loaded.whole() else {
        return;
    };

    // The next stop writes nothing if all backends work, so this file must not stay.
    _ = std::fs::remove_file(file.path());
    if let Ok(age) = u64::try_from(clock::now() - stopped).map(Duration::from_secs)
        && age <= MAX_STOP
    {
        backends.restore(workers, age);
    }
}
