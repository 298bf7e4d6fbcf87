//! Pointer to the current snapshot, shared between the control plane and the workers.

use std::sync::Arc;

use arc_swap::{ArcSwap, Cache};
use tokio::sync::watch;

use super::Snapshot;

/// Publishes snapshots. Clones share the pointer.
#[derive(Clone)]
pub struct SharedSnapshot {
    pointer: Arc<ArcSwap<Snapshot>>,
    /// Wakes idle tasks, so that they release the previous snapshot.
    published: watch::Sender<()>,
}

impl SharedSnapshot {
    pub fn new(snapshot: Arc<Snapshot>) -> Self {
        Self {
            pointer: Arc::new(ArcSwap::new(snapshot)),
            published: watch::channel(()).0,
        }
    }

    /// Makes `snapshot` current for all handshakes and requests from now on.
    pub fn publish(&self, snapshot: Arc<Snapshot>) {
        self.pointer.store(snapshot);
        self.published.send_replace(());
    }

    pub fn load(&self) -> Arc<Snapshot> {
        self.pointer.load_full()
    }

    /// Returns a cached view for one worker. While the snapshot is unchanged, a read costs one
    /// comparison.
    pub fn reader(&self) -> SnapshotReader {
        SnapshotReader(Cache::new(self.pointer.clone()))
    }

    /// Returns a receiver that is notified whenever a snapshot is published.
    pub fn published(&self) -> watch::Receiver<()> {
        self.published.subscribe()
    }
}

/// A worker's cached view of the snapshot. It keeps the last snapshot alive until the next call to
/// [`current`](Self::current), which workers make after each publication to release the old one.
pub struct SnapshotReader(Cache<Arc<ArcSwap<Snapshot>>, Arc<Snapshot>>);

impl SnapshotReader {
    pub fn current(&mut self) -> &Arc<Snapshot> {
        self.0.load()
    }
}
