//! Tracks the stores whose last write failed.
//!
//! Stores write from several threads, and no failure may go unreported. So the process has a single
//! list, which every write updates.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How often a store retries its failed writes and restores files that have disappeared.
pub const REPAIR_INTERVAL: Duration = Duration::from_secs(10);
/// A write that is not retried within this time is no longer needed.
const OBSOLETE_AFTER: Duration = Duration::from_secs(45);

static BY_STORE: Mutex<BTreeMap<PathBuf, LastWriteFailure>> = Mutex::new(BTreeMap::new());

struct LastWriteFailure {
    file: PathBuf,
    error: String,
    at: Instant,
}

/// A store with data that could not be written to disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedWrite {
    /// The store's file or folder in the state directory.
    pub store: PathBuf,
    pub error: String,
}

/// Returns the stores that still have a write to retry.
pub fn failed_writes() -> Vec<FailedWrite> {
    let mut by_store = BY_STORE.lock();
    by_store.retain(|_, failure| failure.at.elapsed() < OBSOLETE_AFTER);

    by_store
        .iter()
        .map(|(store, failure)| FailedWrite {
            store: store.clone(),
            error: failure.error.clone(),
        })
        .collect()
}

pub(super) fn record(store: &Path, file: &Path, error: Option<&io::Error>) {
    let mut by_store = BY_STORE.lock();
    if let Some(error) = error {
        let failure = LastWriteFailure {
            file: file.to_owned(),
            error: error.to_string(),
            at: Instant::now(),
        };
        by_store.insert(store.to_owned(), failure);
        return;
    }

    // A nearly full disk still accepts small files, so success with another file proves nothing.
    if by_store.get(store).is_some_and(|last| last.file == file) {
        by_store.remove(store);
    }
}
