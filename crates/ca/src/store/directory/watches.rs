//! Change detection for directories.
//!
//! Some file systems send no events, so the files are also checked once a minute.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use notify::event::{AccessKind, AccessMode};
use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::watch;

use super::{ChangeToken, StoreError};

/// Interval of checks without an event.
const RESCAN: Duration = Duration::from_secs(60);

pub struct Watches {
    changes: watch::Sender<u64>,
    scanned: Mutex<Option<Scanned>>,
    _watcher: RecommendedWatcher,
}

/// Result of the last check.
struct Scanned {
    at: Instant,
    hash: ChangeToken,
    count: u64,
}

impl Watches {
    /// `own` is watched recursively, `manifests` is not.
    pub fn new(own: &[PathBuf], manifests: &[PathBuf]) -> notify::Result<Self> {
        let changes = watch::Sender::new(0);
        let told = changes.clone();
        let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
            if event.map_or(true, |event| event.need_rescan() || changes_something(event.kind)) {
                told.send_modify(|count| *count += 1);
            }
        })?;
        for folder in own {
            watcher.watch(folder, RecursiveMode::Recursive)?;
        }
        for folder in manifests {
            watcher.watch(folder, RecursiveMode::NonRecursive)?;
        }
        Ok(Self { changes, scanned: Mutex::default(), _watcher: watcher })
    }

    /// `scan` returns a hash over all files.
    pub fn change_token(
        &self,
        scan: impl FnOnce() -> Result<ChangeToken, StoreError>,
    ) -> Result<ChangeToken, StoreError> {
        let mut scanned = self.scanned.lock().unwrap_or_else(PoisonError::into_inner);
        let count = *self.changes.borrow();
        if scanned.as_ref().is_none_or(|scanned| scanned.at.elapsed() >= RESCAN) {
            let hash = scan()?;
            if scanned.as_ref().is_some_and(|before| before.hash != hash && before.count == count) {
                self.changes.send_modify(|count| *count += 1);
            }
            *scanned = Some(Scanned { at: Instant::now(), hash, count: *self.changes.borrow() });
        }
        Ok(token_of(*self.changes.borrow()))
    }

    pub async fn changed(&self, since: &ChangeToken) {
        let mut changes = self.changes.subscribe();
        if changes.wait_for(|count| token_of(*count) != *since).await.is_err() {
            std::future::pending().await
        }
    }
}

fn token_of(changes: u64) -> ChangeToken {
    ChangeToken(changes.to_string())
}

/// Ignores read access, such as that of the CA itself.
fn changes_something(kind: EventKind) -> bool {
    match kind {
        EventKind::Access(AccessKind::Close(AccessMode::Write)) => true,
        EventKind::Access(_) => false,
        _ => true,
    }
}
