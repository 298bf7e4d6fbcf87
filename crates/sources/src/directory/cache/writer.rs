//! The thread that writes, deletes and repairs cache entries.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use portcullis_base::state_files::{self, REPAIR_INTERVAL};
use portcullis_base::text::SecretText;

use super::{
    CacheDigest, CacheIndex, MARK, SourceRoots, Update, checksum, encode, entry, file, path_key,
    read_entry, read_index, read_mark, short_digest, summand,
};

/// The number of entries that one repair reads. A larger cache takes several repairs.
const CHECKED_AT_ONCE: usize = 256;
/// The number of entries that are written between two pauses. Without those, a first start with
/// thousands of manifests would take longer.
const WRITTEN_AT_ONCE: usize = 64;
const PAUSE: Duration = Duration::from_millis(10);

struct AcceptedManifest {
    path: Arc<PathBuf>,
    /// The text is shared with the tree.
    text: Arc<SecretText>,
    version: CacheDigest,
}

/// The state of the writer thread.
pub(super) struct ManifestWriter {
    store: PathBuf,
    folder: PathBuf,
    roots: Arc<SourceRoots>,
    /// `None` until a configuration is accepted.
    wanted: Option<BTreeMap<CacheDigest, AcceptedManifest>>,
    written: CacheIndex,
    /// The checksum of `written`, so that a change does not have to visit all entries.
    checksum: CacheDigest,
    /// The manifests whose entries may differ from the wanted ones.
    pending: BTreeSet<CacheDigest>,
    /// Nothing is written until the next update or repair.
    is_idle: bool,
    has_tidied: bool,
    /// The position in `wanted` at which the next repair starts.
    next_checked: usize,
}

impl ManifestWriter {
    pub fn new(
        store: PathBuf,
        folder: PathBuf,
        roots: Arc<SourceRoots>,
        written: CacheIndex,
    ) -> Self {
        Self {
            store,
            folder,
            roots,
            wanted: None,
            pending: written.keys().copied().collect(),
            checksum: checksum(&written),
            written,
            is_idle: true,
            has_tidied: false,
            next_checked: 0,
        }
    }

    /// Runs until the sender is dropped and everything is written.
    pub fn run(mut self, updates: &Receiver<Update>) {
        let mut next_repair = Instant::now() + REPAIR_INTERVAL;
        loop {
            let timeout = match self.is_idle {
                true => next_repair.saturating_duration_since(Instant::now()),
                false => PAUSE,
            };
            match updates.recv_timeout(timeout) {
                Ok(first) => {
                    self.apply(first);
                    updates.try_iter().for_each(|next| self.apply(next));
                }
                Err(RecvTimeoutError::Disconnected) if self.is_idle => return,
                Err(_) => {}
            }

            if Instant::now() >= next_repair {
                self.repair();
                next_repair = Instant::now() + REPAIR_INTERVAL;
            }
            if !self.is_idle {
                self.write_some();
            }
        }
    }

    pub fn apply(&mut self, update: Update) {
        let is_first = self.wanted.is_none();
        let wanted = self.wanted.get_or_insert_default();
        for (path, text) in update {
            let key = path_key(&path);
            let manifest = text.map(|text| AcceptedManifest {
                version: short_digest(text.as_bytes()),
                path,
                text,
            });

            // A renewed Secret has the same entry, which holds only its name.
            if self.written.get(&key) != manifest.as_ref().map(|it| &it.version) {
                self.pending.insert(key);
            }
            match manifest {
                Some(manifest) => wanted.insert(key, manifest),
                None => wanted.remove(&key),
            };
        }

        // The first configuration needs its mark, even if it needs no entry.
        if is_first || !self.pending.is_empty() {
            self.is_idle = false;
        }
    }

    /// Brings some entries up to date, and marks the configuration as whole after the last.
    pub fn write_some(&mut self) {
        let mut writes = 0;
        while let Some(&key) = self.pending.first() {
            let wanted = self.wanted.as_ref().and_then(|all| all.get(&key));
            let old = self.written.get(&key).copied();
            if old != wanted.map(|it| it.version) {
                if writes == WRITTEN_AT_ONCE {
                    return;
                }
                writes += 1;

                // `StateFile` reports a failure. The other entries would fail too, and the earlier
                // configuration must not pass for the accepted one.
                if !self.replace(key, old) {
                    let _ = file(&self.folder, MARK).remove();
                    self.is_idle = true;
                    return;
                }
            }
            self.pending.remove(&key);
        }

        self.is_idle = true;
        let root = self.roots.path(0).to_string_lossy();
        let mark = format!("{:032x}\n{root}", self.checksum);
        let is_marked = file(&self.folder, MARK).ensure(mark.as_bytes()).is_ok();
        if is_marked && !std::mem::replace(&mut self.has_tidied, true) {
            self.remove_unused();
        }
    }

    /// Replaces the `old` version of an entry with the wanted one. Returns whether that worked.
    fn replace(&mut self, key: CacheDigest, old: Option<CacheDigest>) -> bool {
        if let Some(new) = self.wanted.as_ref().and_then(|all| all.get(&key)) {
            let entry = entry(&self.folder, key, new.version);
            if !encode(&new.path, &new.text).is_ok_and(|content| entry.write(&content).is_ok()) {
                return false;
            }
            self.written.insert(key, new.version);
            self.checksum = self.checksum.wrapping_add(summand(key, new.version));
        } else {
            self.written.remove(&key);
        }

        let Some(old) = old else {
            return true;
        };
        self.checksum = self.checksum.wrapping_sub(summand(key, old));
        entry(&self.folder, key, old).remove().is_ok()
    }

    /// Deletes what version 0.6 has stored for these roots, and what is stored for folders that no
    /// longer exist.
    fn remove_unused(&self) {
        state_files::remove_abandoned_drafts(&self.store);
        let is_gone = |path: &PathBuf| matches!(path.try_exists(), Ok(false));
        for (key, version) in read_index(&self.store) {
            let stored = read_entry(&self.store, key, version);
            if stored.is_none_or(|(path, _)| self.roots.is_relevant(&path) || is_gone(&path)) {
                let _ = entry(&self.store, key, version).remove();
            }
        }

        for other in fs::read_dir(&self.store).into_iter().flatten().flatten() {
            let other = other.path();
            if other != self.folder
                && other.is_dir()
                && read_mark(&other).is_some_and(|(_, root)| is_gone(&root))
            {
                let _ = fs::remove_dir_all(other);
            }
        }
    }

    /// Checks some entries. If one is lost, all are compared with the wanted ones.
    pub fn repair(&mut self) {
        let Some(wanted) = &self.wanted else {
            return;
        };
        if self.next_checked >= wanted.len() {
            self.next_checked = 0;
        }

        let is_lost = |key: &CacheDigest, version: &CacheDigest| {
            read_entry(&self.folder, *key, *version).is_none()
        };
        let mut sample = wanted.iter().skip(self.next_checked).take(CHECKED_AT_ONCE);
        if sample.any(|(key, it)| is_lost(key, &it.version)) {
            self.written = read_index(&self.folder);
            self.written.retain(|key, version| !is_lost(key, version));
            self.checksum = checksum(&self.written);
            self.pending
                .extend(wanted.keys().chain(self.written.keys()));
        }
        self.next_checked += CHECKED_AT_ONCE;
        self.is_idle = false;
    }
}
