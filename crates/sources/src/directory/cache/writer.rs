//! The thread that writes, deletes and repairs the entries of the cache.
//!
//! A first start with thousands of manifests would spend much of its time here. So their first
//! entries form a *backlog*, which is written in small steps after the start. Nothing else waits:
//! an entry that stays outdated could bring back an object that was removed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{iter, thread};

use portcullis_base::state_files::REPAIR_INTERVAL;
use tokio::sync::oneshot;

use super::{Digest, Index, Manifest, backlog_lock, encode, entry, read_entry};

/// The entries that one repair reads. A larger cache takes several repairs.
const CHECKED_AT_ONCE: usize = 256;
/// So few manifests do not slow a start, and get no backlog.
pub(super) const WRITTEN_AT_START: usize = 256;
/// The entries of the backlog that are written between two pauses.
const BACKLOG_STEP: usize = 32;
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);

/// A message to the writer. Each digest is that of a manifest's path.
pub(super) enum Message {
    /// Replaces an entry. Without a manifest, the entry is deleted.
    Set(Digest, Option<Manifest>),
    /// The file has become unusable, so its entry must not wait in the backlog.
    Expedite(Digest),
    /// Requests a reply when all earlier messages are handled.
    Confirm(oneshot::Sender<()>),
    /// The backlog can be written, and takes no more entries.
    Started,
}

/// The state of the thread.
pub(super) struct Writer {
    folder: PathBuf,
    /// Entries of earlier runs that no message has named yet.
    earlier: Index,
    /// The manifests in use. The texts of valid ones are shared with the tree.
    manifests: BTreeMap<Digest, Manifest>,
    /// Manifests whose first entry is put off.
    backlog: BTreeSet<Digest>,
    /// This is held from the first new entry of the start until the backlog is written.
    backlog_lock: Option<File>,
    pub is_backlog_done: Arc<AtomicBool>,
    is_starting: bool,
    /// Manifests whose entry could not be written, or is lost.
    unwritten: BTreeSet<Digest>,
    /// The position in `manifests` at which the next repair starts.
    next_checked: usize,
}

impl Writer {
    pub fn new(folder: PathBuf, earlier: Index) -> Self {
        Self {
            folder,
            earlier,
            manifests: BTreeMap::new(),
            backlog: BTreeSet::new(),
            backlog_lock: None,
            is_backlog_done: Arc::default(),
            is_starting: true,
            unwritten: BTreeSet::new(),
            next_checked: 0,
        }
    }

    /// Runs until the sender is dropped, and then writes the rest of the backlog.
    pub fn run(mut self, messages: &Receiver<Message>) {
        let mut next_repair = Instant::now() + REPAIR_INTERVAL;
        loop {
            let timeout = if self.backlog.is_empty() {
                next_repair.saturating_duration_since(Instant::now())
            } else {
                // On the channel, each file of the first scan would wake this thread.
                thread::sleep(BACKLOG_PAUSE);
                Duration::ZERO
            };
            match messages.recv_timeout(timeout) {
                Ok(first) => self.handle(iter::once(first).chain(messages.try_iter())),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }

            if !self.is_starting {
                self.write_backlog(BACKLOG_STEP);
            }
            if Instant::now() >= next_repair {
                self.repair();
                next_repair = Instant::now() + REPAIR_INTERVAL;
            }
        }

        self.write_backlog(self.backlog.len());
    }

    pub fn handle(&mut self, messages: impl IntoIterator<Item = Message>) {
        // Of the versions that wait for one manifest, only the newest is written.
        let mut newest = HashMap::new();
        let mut expedited = Vec::new();
        let mut confirmations = Vec::new();
        for message in messages {
            match message {
                Message::Set(key, manifest) => _ = newest.insert(key, manifest),
                Message::Expedite(key) => expedited.push(key),
                Message::Confirm(sender) => confirmations.push(sender),
                Message::Started => {
                    self.apply_all(newest.drain());
                    self.is_starting = false;
                    self.earlier.shrink_to_fit();
                }
            }
        }
        self.apply_all(newest);

        for key in expedited {
            if self.backlog.contains(&key) {
                self.write(key);
            }
        }
        for sender in confirmations {
            let _ = sender.send(());
        }
    }

    fn apply_all(&mut self, updates: impl IntoIterator<Item = (Digest, Option<Manifest>)>) {
        for (key, manifest) in updates {
            self.apply(key, manifest);
        }
    }

    /// Replaces or deletes the entry of one manifest.
    fn apply(&mut self, key: Digest, manifest: Option<Manifest>) {
        let previous = match self.manifests.remove(&key) {
            Some(known) => Some(known.version),
            None => self.earlier.remove(&key),
        };

        if let Some(manifest) = manifest {
            let is_unchanged = previous == Some(manifest.version);
            self.manifests.insert(key, manifest);
            if is_unchanged {
                return;
            }

            let is_new_at_start = self.is_starting && previous.is_none();
            if is_new_at_start && self.manifests.len() > WRITTEN_AT_START {
                self.backlog.insert(key);
            } else {
                self.write(key);
            }
            // This follows the write, which creates the folder.
            if is_new_at_start && self.backlog_lock.is_none() {
                self.backlog_lock = backlog_lock::acquire(&self.folder);
            }
        } else {
            self.backlog.remove(&key);
            self.unwritten.remove(&key);
        }

        // The old entry is deleted even after a failure, because it can have objects that were
        // removed.
        if let Some(outdated) = previous {
            let _ = entry(&self.folder, key, outdated).remove();
        }
    }

    fn write_backlog(&mut self, at_most: usize) {
        for _ in 0..at_most {
            let Some(&key) = self.backlog.first() else {
                break;
            };
            self.write(key);
        }

        if self.backlog.is_empty() {
            self.backlog_lock = None;
            self.is_backlog_done.store(true, Ordering::Release);
        }
    }

    /// Checks some entries, and writes those that are lost or whose write has failed.
    pub fn repair(&mut self) {
        let start = if self.next_checked < self.manifests.len() {
            self.next_checked
        } else {
            0
        };
        let keys = self.manifests.keys().copied();
        let mut sample = keys.clone().skip(start).take(CHECKED_AT_ONCE);
        if sample.any(|key| !self.unwritten.contains(&key) && self.is_lost(key)) {
            self.unwritten = keys.filter(|key| self.is_lost(*key)).collect();
        }
        self.next_checked = start + CHECKED_AT_ONCE;

        // After one failure the others would fail too, each after parsing its manifest.
        while let Some(&key) = self.unwritten.first()
            && self.write(key)
        {}
    }

    fn is_lost(&self, key: Digest) -> bool {
        let Some(manifest) = self.manifests.get(&key) else {
            return false;
        };
        let entry = entry(&self.folder, key, manifest.version);
        !self.backlog.contains(&key) && read_entry(&entry).whole().is_none()
    }

    /// Writes the entry of a manifest, and returns whether that worked. The file reports a failure.
    fn write(&mut self, key: Digest) -> bool {
        self.backlog.remove(&key);
        self.unwritten.remove(&key);
        let Some(manifest) = self.manifests.get(&key) else {
            return true;
        };

        let entry = entry(&self.folder, key, manifest.version);
        let content = encode(&manifest.path, &manifest.text);
        let is_written = content.is_ok_and(|content| entry.write(&content).is_ok());
        if !is_written {
            self.unwritten.insert(key);
        }
        is_written
    }
}
