//! File system events for the directory source. Folders are watched, not files, because the watch
//! of a file ends when it is replaced.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use notify::event::{AccessKind, AccessMode, CreateKind, ModifyKind, RenameMode};
use notify::{ErrorKind, Event, EventKind, EventKindMask, RecommendedWatcher, RecursiveMode};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::file_group::FileGroup;
use super::roots::SourceRoots;

/// The last event for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathEvent {
    /// The file is complete: renamed, closed or removed.
    Done,
    /// The path was removed or renamed.
    Gone,
    /// The file is open for writing.
    Writing,
}

/// Pending events, at most one for each path, which limits the memory for bursts.
pub struct Inbox {
    roots: Arc<SourceRoots>,
    touched: Mutex<PendingEvents>,
    notify: Notify,
}

/// The events since the inbox was last emptied.
#[derive(Default)]
pub struct PendingEvents {
    pub paths: HashMap<PathBuf, PathEvent>,
    /// Events were lost: all files must be checked.
    pub lost: bool,
}

impl Inbox {
    /// Ignores events outside of `roots`, because parent folders are watched too.
    pub fn new(roots: Arc<SourceRoots>) -> Self {
        Self {
            roots,
            touched: Mutex::default(),
            notify: Notify::new(),
        }
    }

    pub async fn changed(&self) {
        self.notify.notified().await;
    }

    pub fn take(&self) -> PendingEvents {
        std::mem::take(&mut self.touched.lock())
    }

    /// Records an event's paths that belong to a root, and wakes the directory source.
    fn put(&self, event: notify::Result<Event>) {
        let changes = match event {
            Ok(event) if !event.need_rescan() => {
                let Some(touch) = classify(event.kind) else {
                    return;
                };
                let concern = |path: &PathBuf| {
                    self.roots.is_relevant(path) && is_of_interest(path, event.kind)
                };
                let paths = event.paths.into_iter().filter(concern);
                let paths: Vec<_> = paths.map(|path| (path, touch)).collect();
                if paths.is_empty() {
                    return;
                }
                Some(paths)
            }
            // Events were lost, or there was an error.
            Ok(_) | Err(_) => None,
        };

        let mut touched = self.touched.lock();
        match changes {
            Some(paths) => touched.paths.extend(paths),
            None => touched.lost = true,
        }
        drop(touched);
        self.notify.notify_one();
    }
}

/// Classifies an event. Returns `None` for events without a change, such as reads.
fn classify(kind: EventKind) -> Option<PathEvent> {
    match kind {
        EventKind::Access(AccessKind::Close(AccessMode::Write)) => Some(PathEvent::Done),
        EventKind::Access(_) => None,
        EventKind::Create(CreateKind::File) | EventKind::Modify(ModifyKind::Data(_)) => {
            Some(PathEvent::Writing)
        }
        EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(RenameMode::From)) => {
            Some(PathEvent::Gone)
        }
        // Both paths have had an event of their own.
        EventKind::Modify(ModifyKind::Name(RenameMode::Both)) => None,
        _ => Some(PathEvent::Done),
    }
}

/// Ignores temporary files. Among files with other names, only symbolic links matter, because they
/// can lead to folders.
fn is_of_interest(path: &Path, kind: EventKind) -> bool {
    match kind {
        EventKind::Access(_) | EventKind::Modify(ModifyKind::Data(_)) => {
            FileGroup::of(path).is_some()
        }
        EventKind::Create(CreateKind::File) => FileGroup::of(path).is_some() || path.is_symlink(),
        _ => true,
    }
}

/// Why a folder cannot be watched.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    #[error("the folder does not exist")]
    NotFound,
    #[error(
        "the limit for inotify watches is reached: increase sysctl fs.inotify.max_user_watches"
    )]
    TooMany,
    #[error("{0}")]
    Other(String),
}

impl From<notify::Error> for WatchError {
    fn from(error: notify::Error) -> Self {
        match error.kind {
            ErrorKind::PathNotFound => Self::NotFound,
            ErrorKind::MaxFilesWatch => Self::TooMany,
            ErrorKind::Io(error) if error.kind() == io::ErrorKind::NotFound => Self::NotFound,
            ErrorKind::Io(error) => Self::Other(error.to_string()),
            other => Self::Other(notify::Error::new(other).to_string()),
        }
    }
}

/// Non-recursive folder watches, on top of `notify`.
pub struct FolderWatcher(Box<dyn notify::Watcher + Send>);

impl FolderWatcher {
    /// Starts the thread that fills `inbox`.
    ///
    /// # Errors
    /// The limit for inotify instances (sysctl `fs.inotify.max_user_instances`) or for open files
    /// is reached.
    pub fn new(inbox: Arc<Inbox>) -> Result<Self, WatchError> {
        // Otherwise each of our own reads would wake the watcher's thread.
        let changes = EventKindMask::CORE | EventKindMask::ACCESS_CLOSE;
        let config = notify::Config::default().with_event_kinds(changes);
        let watcher =
            <RecommendedWatcher as notify::Watcher>::new(move |event| inbox.put(event), config)?;
        Ok(Self::from(Box::new(watcher)))
    }

    pub fn from(watcher: Box<dyn notify::Watcher + Send>) -> Self {
        Self(watcher)
    }

    /// Replaces an existing watch, because the path can be a new folder.
    pub fn add(&mut self, folder: &Path) -> Result<(), WatchError> {
        self.remove(folder);
        Ok(self.0.watch(folder, RecursiveMode::NonRecursive)?)
    }

    pub fn remove(&mut self, folder: &Path) {
        // Fails if the folder was deleted, which also removes the watch.
        let _ = self.0.unwatch(folder);
    }
}
