//! Schedules the checks that no file event triggers: invalid file groups, missing files, files that
//! are being written, and unreadable folders.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use portcullis_store::manifest::has_manifest_extension;

use super::file_group::FileGroup;
use super::file_group::RankedFileGroup;

/// The delays before an invalid file group is read again.
const RETRIES: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_secs(1),
    LAST_RETRY,
];
pub const LAST_RETRY: Duration = Duration::from_secs(5);
/// A file must be missing for this long to count as deleted, because editors often delete and
/// re-create a file.
const SETTLE: Duration = Duration::from_millis(100);
/// After a manifest has disappeared, edits wait until none has changed for this long. A deployment
/// may delete a file before it has written the one that replaces it.
const QUIET: Duration = Duration::from_secs(2);
const MAX_DEPLOYMENT: Duration = Duration::from_secs(30);
/// Maximum time to wait until a writer closes a file.
const WRITING: Duration = Duration::from_secs(2);
/// The same for a manifest. Its first part can be valid, and lack the guards of the rest.
const WRITING_MANIFEST: Duration = Duration::from_secs(30);
/// The interval at which unreadable folders are listed again.
const RELIST: Duration = Duration::from_secs(1);

/// The retry state of an invalid file group.
struct ReadRetry {
    tries: usize,
    /// `None` if only a file event can help.
    due: Option<Instant>,
}

/// How often a file group is read again without an event.
#[derive(Clone, Copy)]
pub enum ReadAttempts {
    Limited,
    /// The problem can disappear by itself, so the retries never end.
    Unlimited,
}

/// The timers of the directory source.
#[derive(Default)]
pub struct CheckSchedule {
    retries: AHashMap<Arc<RankedFileGroup>, ReadRetry>,
    /// File groups with missing files, and since when they have been missing.
    gone: AHashMap<Arc<RankedFileGroup>, Instant>,
    /// Files that are being written, with the time limit.
    writing: HashMap<PathBuf, Instant>,
    relist: Option<Instant>,
    deployment: Option<Deployment>,
}

/// A series of edits that has started with the deletion of a manifest.
#[derive(Clone, Copy)]
struct Deployment {
    started: Instant,
    last_edit: Instant,
}

impl Deployment {
    fn end(self) -> Instant {
        (self.last_edit + QUIET).min(self.started + MAX_DEPLOYMENT)
    }
}

impl CheckSchedule {
    pub fn next_due(&self) -> Option<Instant> {
        let retries = self.retries.values().filter_map(|retry| retry.due);
        let gone = self.gone.values().map(|since| *since + SETTLE);
        retries
            .chain(gone)
            .chain(self.writing.values().copied())
            .chain(self.relist)
            .chain(self.deployment.map(Deployment::end))
            .min()
    }

    /// Records that a manifest has changed. If it `has_vanished`, edits start to wait.
    pub fn note_edit(&mut self, has_vanished: bool, now: Instant) {
        if let Some(deployment) = &mut self.deployment {
            deployment.last_edit = now;
        } else if has_vanished {
            self.deployment = Some(Deployment {
                started: now,
                last_edit: now,
            });
        }
    }

    pub fn holds_edits(&self) -> bool {
        self.deployment.is_some()
    }

    pub fn release_edits_if_due(&mut self, now: Instant) {
        self.deployment
            .take_if(|deployment| deployment.end() <= now);
    }

    /// Returns the file groups that have been missing too briefly to count as deleted.
    pub fn missing(&self) -> impl Iterator<Item = &Arc<RankedFileGroup>> {
        self.gone.keys()
    }

    /// Returns the file groups that must be checked now.
    pub fn due_units(&self, now: Instant) -> Vec<Arc<RankedFileGroup>> {
        let retries = self
            .retries
            .iter()
            .filter(|(_, retry)| retry.due.is_some_and(|due| due <= now));
        let gone = self
            .gone
            .iter()
            .filter(|(_, since)| **since + SETTLE <= now);
        retries
            .map(|(place, _)| place)
            .chain(gone.map(|(place, _)| place))
            .cloned()
            .collect()
    }

    /// Returns the files whose writer has exceeded the time limit.
    pub fn due_files(&self, now: Instant) -> Vec<PathBuf> {
        self.writing
            .iter()
            .filter(|(_, due)| **due <= now)
            .map(|(path, _)| path.clone())
            .collect()
    }

    /// Returns whether unreadable folders must be checked now.
    pub fn is_relist_due(&self, now: Instant) -> bool {
        self.relist.is_some_and(|due| due <= now)
    }

    /// Schedules a check of unreadable folders, unless one is already scheduled.
    pub fn plan_relist(&mut self, now: Instant) {
        self.relist.get_or_insert(now + RELIST);
    }

    pub fn cancel_relist(&mut self) {
        self.relist = None;
    }

    pub fn is_invalid(&self, place: &Arc<RankedFileGroup>) -> bool {
        self.retries.contains_key(place)
    }

    /// Returns whether the files of `place` were missing at the last check.
    pub fn is_missing(&self, place: &Arc<RankedFileGroup>) -> bool {
        self.gone.contains_key(place)
    }

    pub fn has_missing_manifest(&self) -> bool {
        self.gone.keys().any(|place| place.unit.is_manifest())
    }

    pub fn has_open_manifest(&self) -> bool {
        self.writing.keys().any(|path| has_manifest_extension(path))
    }

    /// Schedules another attempt to read `place`. Returns whether it is the first.
    pub fn retry(
        &mut self,
        place: &Arc<RankedFileGroup>,
        attempts: ReadAttempts,
        now: Instant,
    ) -> bool {
        let retry = self.retries.entry(place.clone()).or_insert(ReadRetry {
            tries: 0,
            due: None,
        });
        let delay = match attempts {
            ReadAttempts::Limited => RETRIES.get(retry.tries),
            ReadAttempts::Unlimited => RETRIES.get(retry.tries).or(RETRIES.last()),
        };
        retry.due = delay.map(|delay| now + *delay);
        retry.tries += 1;
        retry.tries == 1
    }

    /// Schedules one more attempt if the others are used up.
    pub fn retry_once_more(&mut self, place: &Arc<RankedFileGroup>, at: Instant) {
        if let Some(retry) = self.retries.get_mut(place) {
            retry.due.get_or_insert(at);
        }
    }

    /// Records that `place` is valid, which ends its retries.
    pub fn clear_problem(&mut self, place: &Arc<RankedFileGroup>) {
        self.retries.remove(place);
    }

    /// Records that the files are missing. Returns whether they have been missing long enough to
    /// count as deleted.
    pub fn is_gone(&mut self, place: &Arc<RankedFileGroup>, now: Instant) -> bool {
        if let Some(retry) = self.retries.get_mut(place) {
            retry.due = None;
        }
        *self.gone.entry(place.clone()).or_insert(now) + SETTLE <= now
    }

    /// Records that the files of `place` exist.
    pub fn mark_present(&mut self, place: &Arc<RankedFileGroup>) {
        self.gone.remove(place);
    }

    /// Stops the timers for `place`, because it is unknown whether its files exist. They are
    /// checked when the folder is readable again.
    pub fn mark_unreadable(&mut self, place: &Arc<RankedFileGroup>) {
        self.gone.remove(place);
        if let Some(retry) = self.retries.get_mut(place) {
            retry.due = None;
        }
    }

    pub fn forget(&mut self, place: &Arc<RankedFileGroup>) {
        self.gone.remove(place);
        self.retries.remove(place);
    }

    pub fn write_started(&mut self, path: PathBuf, now: Instant) {
        let limit = match has_manifest_extension(&path) {
            true => WRITING_MANIFEST,
            false => WRITING,
        };
        self.writing.entry(path).or_insert(now + limit);
    }

    pub fn write_finished(&mut self, path: &Path) {
        self.writing.remove(path);
    }

    pub fn is_being_written(&self, unit: &FileGroup) -> bool {
        unit.files().any(|file| self.writing.contains_key(file))
    }
}
