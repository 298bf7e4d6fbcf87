//! Change detection for directories.
//!
//! Some file systems send no events, so the files are also checked once a minute.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use notify::event::{AccessKind, AccessMode, ModifyKind};
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use parking_lot::Mutex;
use portcullis_store::manifest::has_manifest_extension;
use tokio::sync::watch;

use super::{ChangeToken, StoreError};

/// How often the files are checked without an event.
const RESCAN: Duration = Duration::from_secs(60);

/// Counts the changes in the state and source directories.
pub struct DirectoryWatches {
    changes: watch::Sender<u64>,
    scanned: Mutex<Option<Scanned>>,
    watched: Mutex<WatchedFolders>,
}

struct WatchedFolders {
    watcher: RecommendedWatcher,
    /// Each path, with the folder that was there when its watch started.
    folders: Vec<(PathBuf, Option<FolderId>)>,
}

/// Distinguishes a folder from its replacement, which can get the same inode.
#[derive(PartialEq)]
struct FolderId {
    device: u64,
    inode: u64,
    created: Option<SystemTime>,
}

impl FolderId {
    fn of(path: &Path) -> Option<Self> {
        let metadata = path.metadata().ok()?;
        Some(Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            created: metadata.created().ok(),
        })
    }
}

/// Result of the last check.
struct Scanned {
    at: Instant,
    hash: ChangeToken,
}

impl DirectoryWatches {
    pub fn new(own: &[PathBuf], manifests: &[PathBuf]) -> notify::Result<Self> {
        let changes = watch::Sender::new(0);
        let sender = changes.clone();
        let mut watcher = notify::recommended_watcher(move |event: notify::Result<Event>| {
            let may_have_changed = match event {
                Ok(event) => event.need_rescan() || changes_something(&event),
                // A watcher error may hide an event, so it counts as a change.
                Err(_) => true,
            };
            if may_have_changed {
                sender.send_modify(|count| *count += 1);
            }
        })?;

        let mut folders = Vec::new();
        for folder in own.iter().chain(manifests) {
            folders.push((folder.clone(), FolderId::of(folder)));
            watcher.watch(folder, RecursiveMode::Recursive)?;
        }
        Ok(Self {
            changes,
            scanned: Mutex::default(),
            watched: Mutex::new(WatchedFolders { watcher, folders }),
        })
    }

    /// Returns the number of changes as a token. Every [`RESCAN`] it calls `scan` for a hash over
    /// all files, to detect changes that caused no event.
    pub fn change_token(
        &self,
        scan: impl FnOnce() -> Result<ChangeToken, StoreError>,
    ) -> Result<ChangeToken, StoreError> {
        self.follow_replaced_folders();

        let mut scanned = self.scanned.lock();
        if scanned
            .as_ref()
            .is_none_or(|scanned| scanned.at.elapsed() >= RESCAN)
        {
            let hash = scan()?;
            // Events since the last check do not prove that each change has caused one.
            if scanned.as_ref().is_some_and(|before| before.hash != hash) {
                self.changes.send_modify(|count| *count += 1);
            }
            *scanned = Some(Scanned {
                at: Instant::now(),
                hash,
            });
        }

        Ok(ChangeToken::from_count(&self.changes))
    }

    /// Watches the folders that have been replaced. A watch stays with its original folder, even if
    /// that is deleted or moved aside for a backup.
    fn follow_replaced_folders(&self) {
        let mut watched = self.watched.lock();
        let WatchedFolders { watcher, folders } = &mut *watched;

        for (path, known) in folders {
            let current = FolderId::of(path);
            if current == *known {
                continue;
            }

            // Either folder can be missing. After other errors, the periodic check remains.
            let _ = watcher.unwatch(path);
            let _ = watcher.watch(path, RecursiveMode::Recursive);
            *known = current;
            self.changes.send_modify(|count| *count += 1);
        }
    }

    pub async fn changed(&self, since: &ChangeToken) {
        since.wait_for_change(&self.changes).await;
    }
}

/// Returns whether an event may have changed an object. It ignores reads, such as the CA's own, and
/// writes to other files, such as logs.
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
