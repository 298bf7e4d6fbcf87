//! Change detection for directories.
//!
//! Some file systems send no events, so the files are also checked once a minute.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use notify::event::{AccessKind, AccessMode, ModifyKind};
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use portcullis_store::manifest::has_manifest_extension;
use tokio::sync::watch;

use super::{ChangeToken, StoreError};

/// Interval of checks without an event.
const RESCAN: Duration = Duration::from_secs(60);

/// Counts the changes in the state and source directories.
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
    pub fn new(own: &[PathBuf], manifests: &[PathBuf]) -> notify::Result<Self> {
        let changes = watch::Sender::new(0);
        let sender = changes.clone();
        let mut watcher = notify::recommended_watcher(move |event: notify::Result<Event>| {
            let may_have_changed = match event {
                Ok(event) => event.need_rescan() || changes_something(&event),
                Err(_) => true,
            };
            if may_have_changed {
                sender.send_modify(|count| *count += 1);
            }
        })?;

        for folder in own.iter().chain(manifests) {
            watcher.watch(folder, RecursiveMode::Recursive)?;
        }
        Ok(Self {
            changes,
            scanned: Mutex::default(),
            _watcher: watcher,
        })
    }

    /// Returns the number of changes as a token. Every [`RESCAN`] it calls `scan` for a hash over
    /// all files, to detect changes that caused no event.
    pub fn change_token(
        &self,
        scan: impl FnOnce() -> Result<ChangeToken, StoreError>,
    ) -> Result<ChangeToken, StoreError> {
        let mut scanned = self.scanned.lock().unwrap_or_else(PoisonError::into_inner);
        let count = *self.changes.borrow();

        if scanned
            .as_ref()
            .is_none_or(|scanned| scanned.at.elapsed() >= RESCAN)
        {
            let hash = scan()?;
            // If the files differ although no event was counted, the file system sent none.
            if scanned
                .as_ref()
                .is_some_and(|before| before.hash != hash && before.count == count)
            {
                self.changes.send_modify(|count| *count += 1);
            }
            *scanned = Some(Scanned {
                at: Instant::now(),
                hash,
                count: *self.changes.borrow(),
            });
        }

        Ok(ChangeToken::of(&self.changes))
    }

    pub async fn changed(&self, since: &ChangeToken) {
        since.outdated(&self.changes).await;
    }
}

/// Ignores read access, such as that of the CA itself, and writes to other files, such as logs.
fn changes_something(event: &Event) -> bool {
    match event.kind {
        EventKind::Access(AccessKind::Close(AccessMode::Write))
        | EventKind::Modify(ModifyKind::Data(_)) => {
            event.paths.iter().any(|path| has_manifest_extension(path))
        }
        EventKind::Access(_) => false,
        _ => true,
    }
}
