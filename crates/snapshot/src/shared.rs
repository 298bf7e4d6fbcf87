//! Pointer to the current snapshot, shared between the control plane and the workers.

use std::sync::Arc;

use arc_swap::{ArcSwap, Cache};
use tokio::sync::watch;

use super::Snapshot;

/// Publishes snapshots. Clones share the pointer.
#[derive(Clone)]
pub struct Shared {
    pointer: Arc<ArcSwap<Snapshot>>,
    /// Wakes idle tasks, so that they release the previous snapshot.
    published: watch::Sender<()>,
}

impl Shared {
    pub fn new(snapshot: Arc<Snapshot>) -> Self {
        Self {
            pointer: Arc::new(ArcSwap::new(snapshot)),
            published: watch::channel(()).0,
        }
    }

    /// Applies to all handshakes and requests from now on.
    pub fn publish(&self, snapshot: Arc<Snapshot>) {
        self.pointer.store(snapshot);
        self.published.send_replace(());
    }

    pub fn load(&self) -> Arc<Snapshot> {
        self.pointer.load_full()
    }

    /// Cached view for one worker. While the snapshot is unchanged, a read costs one comparison.
    pub fn reader(&self) -> Reader {
        Reader(Cache::new(self.pointer.clone()))
    }

    /// Changes whenever a snapshot is published.
    pub fn published(&self) -> watch::Receiver<()> {
        self.published.subscribe()
    }
}

/// Keeps the last snapshot alive until the next call of [`current`](Self::current). Workers call it
/// after each publication to release the old one.
pub struct Reader(Cache<Arc<ArcSwap<Snapshot>>, Arc<Snapshot>>);

impl Reader {
    pub fn current(&mut self) -> &Arc<Snapshot> {
        self.0.load()
    }
}
