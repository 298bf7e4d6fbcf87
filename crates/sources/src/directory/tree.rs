//! The state of the folders: each file group's objects, metadata and diagnostics. All functions
//! block. [`Directory`](super::Directory) calls them for events and timers, and sends the result of
//! [`Tree::take_batch`].
//!
//! Invariant: the versions in `objects` belong to one accepted configuration, apart from data. An
//! edit of a manifest goes from `readings` through `acceptance` to `objects`.

mod acceptance;
mod batches;
mod objects;
mod over_budget;
mod pairing;
mod parallel;
mod readings;
mod rescan;
mod restoring;
#[cfg(test)]
mod tests;
mod trust_files;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use ahash::AHashMap;
use portcullis_base::crash_marks::RefusedVersion;
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::text::SecretText;
use portcullis_store::batch::SiteLines;
use portcullis_store::objects::{Kind, ObjectName, Unknown};
use portcullis_store::{Event, Unreadable};
use smallvec::SmallVec;

use self::acceptance::Versions;
use self::pairing::GroupRead;
use self::restoring::EarlierVersions;
use super::cache::ManifestCache;
use super::content::{self, DecodedFiles};
use super::definitions::{Definition, Definitions};
use super::diagnostics::{Reported, file_error};
use super::file_group::{FileGroup, RankedFileGroup, is_hidden, is_volume};
use super::folders::{Folders, WatchMode};
use super::misnamed_files::misnamed;
use super::read::{self, Stamps, found};
use super::roots::SourceRoots;
use super::schedule::{CheckSchedule, ReadAttempts};
use super::unpaired_files::UnpairedFiles;
use super::watch::{FolderWatcher, PendingEvents, WatchError};
use crate::origins::ObjectOrigin;
use crate::{FolderRefusal, SourceHealth};

/// Files per batch in the first scan.
const FILES_PER_BATCH: usize = 500;
/// Maximum number of paths that are checked on the control thread.
const MAX_INLINE_PATHS: usize = 16;
/// Maximum size in bytes of a file that is parsed on the control thread.
const MAX_INLINE_BYTES: u64 = 256 * 1024;

type ObjectId = (Kind, ObjectName);

/// The state of a file group that was read.
#[derive(Default)]
struct LoadedGroup {
    stamps: Stamps,
    /// Digest of the files as they were last read, or `None` if they must be decoded again.
    digest: Option<u64>,
    /// The accepted text of a manifest.
    text: Option<Arc<SecretText>>,
    /// See [`DecodedFiles::has_older_objects`].
    has_older_objects: bool,
    /// The accepted objects, with their digests.
    objects: SmallVec<(ObjectId, u64), 1>,
    /// This is `None` for most files, which have nothing to report.
    findings: Option<Box<GroupProblems>>,
}

#[derive(Default)]
struct GroupProblems {
    unknown: Vec<Unknown>,
    diagnostics: Vec<Diagnostic>,
}

impl LoadedGroup {
    fn findings(&self) -> &GroupProblems {
        static NONE: GroupProblems = GroupProblems {
            unknown: Vec::new(),
            diagnostics: Vec::new(),
        };
        self.findings.as_deref().unwrap_or(&NONE)
    }
}

impl GroupProblems {
    fn has_reports(&self) -> bool {
        !self.diagnostics.is_empty() || !self.unknown.is_empty()
    }
}

/// The reason for checking a file group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckReason {
    /// A scan: the files are read if their metadata changed.
    IfChanged,
    /// An event: the files are read, and decoded if their bytes changed.
    Touched,
    /// A file group that this one depends on has changed: the files are always decoded.
    Again,
}

/// Everything that was read below the roots, and the changes for the next batch.
#[derive(Default)]
pub struct Tree {
    roots: Arc<SourceRoots>,
    namespace: Arc<str>,
    pub ca_reads_accounts: bool,
    hasher: ahash::RandomState,
    folders: Folders,
    unpaired: UnpairedFiles,
    /// The files whose CA certificates the store has.
    ca_files: BTreeSet<Arc<RankedFileGroup>>,
    /// The files that can verify peers, with the digest of the content that the store has.
    trust_files: AHashMap<Arc<RankedFileGroup>, u64>,
    /// The values are boxed, because up to half of the map's slots are empty.
    units: AHashMap<Arc<RankedFileGroup>, Box<LoadedGroup>>,
    objects: Definitions<ObjectId>,
    /// The definitions that the store has.
    in_use: AHashMap<ObjectId, Definition>,
    unknown: Definitions<Unknown>,
    site_files: Definitions<HostPattern>,
    site_hosts: AHashMap<Arc<RankedFileGroup>, BTreeSet<HostPattern>>,

    /// The manifests that may differ from their accepted versions.
    waiting: Versions,
    is_unsettled: bool,
    has_accepted: bool,
    refusal: Option<FolderRefusal>,
    /// The errors of waiting manifests that depend on other files.
    shared_errors: BTreeMap<Arc<RankedFileGroup>, Vec<Diagnostic>>,
    known_folder_errors: Vec<Diagnostic>,
    /// This is empty after the first scan.
    earlier: EarlierVersions,
    /// The manifests whose accepted text the on-disk cache lacks.
    unsaved: BTreeSet<Arc<RankedFileGroup>>,

    /// The versions that are refused after a crash, for the file groups that have any.
    refusals: AHashMap<Arc<RankedFileGroup>, Vec<RefusedVersion>>,
    /// The invalid or unused file groups, each with the Secrets that it may have defined in an
    /// earlier version.
    stale: AHashMap<Arc<RankedFileGroup>, Vec<ObjectName>>,
    /// The hosts that a file without a key is for, if its content shows them.
    keyless_hosts: AHashMap<Arc<RankedFileGroup>, Vec<HostPattern>>,
    /// The last reported summary of `stale`.
    unreadable: Unreadable,
    schedule: CheckSchedule,
    cache: Option<ManifestCache>,
    synced: bool,
    /// See [`Batch::precedes_edits`](crate::Batch::precedes_edits).
    precedes_edits: bool,
    /// Whether a batch with `synced` was sent.
    announced: bool,
    /// The last reported health.
    health: SourceHealth,

    events: Vec<Event>,
    origins: Vec<ObjectOrigin>,
    sites: Vec<(ObjectName, SiteLines)>,
    /// File groups whose diagnostics may have changed.
    dirty: BTreeSet<Arc<RankedFileGroup>>,
    /// File groups that must be decoded again.
    again: Vec<Arc<RankedFileGroup>>,
    /// Whether the accepted texts that the next generation needs may have changed.
    outdated: bool,
    reported: Reported,
}

impl Tree {
    pub fn new(roots: Vec<PathBuf>, namespace: &str) -> Self {
        Self {
            roots: Arc::new(SourceRoots::new(roots)),
            namespace: namespace.into(),
            folders: Folders::new(namespace.is_empty()),
            ..Self::default()
        }
    }

    /// Returns whether the roots provide only certificates, for a cluster's routes.
    fn is_mounted(&self) -> bool {
        self.namespace.is_empty()
    }

    pub fn roots(&self) -> Arc<SourceRoots> {
        self.roots.clone()
    }

    /// Watches all current and future folders. Without a watcher, only the periodic scan finds
    /// changes.
    pub fn watch(&mut self, watcher: Result<FolderWatcher, WatchError>) {
        match watcher {
            Ok(watcher) => self.folders.watch_all(watcher),
            Err(error) => {
                for root in self.roots.clone().paths() {
                    self.folders.mark_unwatched(root, &error);
                }
            }
        }
    }

    pub fn has_watcher(&self) -> bool {
        self.folders.has_watcher()
    }

    /// Checks all files and reads the new and changed ones.
    pub fn scan(&mut self, now: Instant) {
        self.scan_in_pieces(now, |_| {});
    }

    /// Like [`scan`](Self::scan), and calls `piece` whenever a batch can be taken.
    pub fn scan_in_pieces(&mut self, now: Instant, mut piece: impl FnMut(&mut Self)) {
        self.folders.retry_watches();
        // All roots are listed first, because a folder of one may be read through a link in
        // another.
        for places in self.list().chunks(FILES_PER_BATCH) {
            let others = self.add_new_manifests(places, now);
            self.check_all(&others, CheckReason::IfChanged, now);
            piece(self);
        }
        if !self.synced {
            self.finish_restoring();
            self.precedes_edits = self.has_accepted && !self.waiting.is_empty();
            piece(self);

            self.synced = true;
            self.check_all(&[], CheckReason::Again, now);
        }
        self.finish_pass(now);
    }

    /// Lists the file groups of all roots, without reading them.
    pub fn list(&mut self) -> Vec<Arc<RankedFileGroup>> {
        (0..self.roots.paths().len())
            .flat_map(|root| self.list_root(root, WatchMode::Keep))
            .collect()
    }

    /// Lists a root's current and previous file groups. Returns none for an unreadable root, which
    /// therefore keeps its objects.
    fn list_root(&mut self, root: usize, watches: WatchMode) -> Vec<Arc<RankedFileGroup>> {
        let roots = self.roots.clone();
        let top = roots.path(root);
        let was_unreadable = self.folders.why_unreadable(top).is_some();
        self.folders.watch_root_parents(top, watches);

        let mut places = match fs::metadata(top) {
            Ok(metadata) if metadata.is_dir() => self.folders.scan(root, top, top, watches),
            Ok(_) => {
                // The root is a single file, and may have been a folder before.
                self.folders.remove_folder(top);
                self.file_root(root, top).into_iter().collect()
            }
            Err(error) => {
                self.folders.remove_folder(top);
                self.folders.mark_unreadable(top, &error);
                Vec::new()
            }
        };

        // Only a change between readable and unreadable is logged.
        match self.folders.why_unreadable(top) {
            Some(_) if was_unreadable => return Vec::new(),
            Some(problem) => {
                tracing::warn!(path = %top.display(), "{problem}");
                return Vec::new();
            }
            None if was_unreadable => {
                tracing::info!(path = %top.display(), "the path is readable again")
            }
            None => {}
        }

        // File groups that are no longer listed must be checked too, so that their objects are
        // deleted.
        let folders = &self.folders;
        let is_unlisted = |place: &&Arc<RankedFileGroup>| place.root == root && !folders.has(place);
        places.extend(self.units.keys().filter(is_unlisted).cloned());
        places
    }

    fn file_root(&mut self, root: usize, path: &Path) -> Option<Arc<RankedFileGroup>> {
        let unit = FileGroup::of(path);
        if unit.is_none() {
            let message =
                "the name does not indicate a manifest (.yaml, .yml, .json) or a PEM pair";
            self.folders.set_problem(
                path,
                file_error(Reason::NotAManifest, message.into()).with_effect(Effect::Ignored),
            );
        }
        unit.map(|unit| Arc::new(RankedFileGroup { root, unit }))
    }

    /// Handles a completed change of `path`.
    pub fn touch(&mut self, path: &Path, now: Instant) {
        self.schedule.write_finished(path);
        let roots = self.roots.clone();
        let affected: Vec<_> = roots.affected_by(path).collect();
        for root in &affected {
            let places = self.list_root(*root, WatchMode::Replace);

            // If the root is a single file, the event is about that file, so it is read regardless
            // of its metadata.
            let is_folder = self.folders.contains(roots.path(*root));
            let check = if is_folder {
                CheckReason::IfChanged
            } else {
                CheckReason::Touched
            };
            self.check_all(&places, check, now);
        }

        if affected.is_empty()
            && let Some(root) = roots.containing(path)
        {
            self.touch_within(root, roots.path(root), path, now);
        }
        self.finish_pass(now);
    }

    /// Handles a change below a root. `path` can be a file or a folder, or have been one.
    fn touch_within(&mut self, root: usize, top: &Path, path: &Path, now: Instant) {
        if is_volume(path) {
            // A mounted volume was updated: all its links have new targets.
            if let Some(folder) = path.parent() {
                let places = self.folders.scan(root, top, folder, WatchMode::Replace);
                self.check_all(&places, CheckReason::IfChanged, now);
            }
            return;
        }

        // Hidden files are editors' temporary files, or the internals of a mounted volume.
        if is_hidden(path) {
            return;
        }

        self.folders.note_if_link(path);
        let place = FileGroup::of(path).map(|unit| self.shared(RankedFileGroup { root, unit }));

        // `is_read` means that the file group was present and valid at its last check.
        if let Some(place) = place.as_ref().filter(|place| self.is_read(place)) {
            if self.schedule.is_being_written(&place.unit) {
                // The other file of the pair is still open. Both are read when it is closed.
                return;
            }
            // The path is usually still a file, so it is read without a `stat` first.
            self.check_all(std::slice::from_ref(place), CheckReason::Touched, now);

            // The check has handled a file that is still valid, damaged or deleted. Only a path
            // that has become a folder needs the steps below.
            if self.is_read(place) || !path.is_dir() {
                return;
            }
        }

        match found(fs::metadata(path)) {
            Ok(Some(metadata)) if metadata.is_dir() => {
                let places = self.folders.scan(root, top, path, WatchMode::Replace);
                self.check_all(&places, CheckReason::IfChanged, now);
                return;
            }
            // A known folder keeps its files, because the error may be temporary.
            Err(error) if self.folders.contains(path) => {
                self.folders.mark_unreadable(path, &error);
                return;
            }
            // The check at the end reports the error, if the path is a file that is read.
            Err(_) => {}
            // A folder was deleted or has become a file, or a path with a reported problem has
            // changed.
            Ok(_) if self.folders.contains(path) || self.folders.has_problem(path) => {
                let places = self.folders.remove_folder(path);
                self.check_all(&places, CheckReason::IfChanged, now);
            }
            Ok(_) => {}
        }

        // A file that was probably meant to be read gets a warning. The event may also be its
        // deletion, which needs none.
        if let Some(warning) = misnamed(path, self.is_mounted())
            && path.is_file()
        {
            self.folders.set_problem(path, warning);
        }
        self.check_all(place.as_slice(), CheckReason::Touched, now);
    }

    /// Returns the existing `Arc` for `place` if there is one, so that its paths are stored only
    /// once.
    fn shared(&self, place: RankedFileGroup) -> Arc<RankedFileGroup> {
        self.units
            .get_key_value(&place)
            .map_or_else(|| Arc::new(place), |(known, _)| known.clone())
    }

    /// Returns whether the files of `place` could be read last time.
    fn is_read(&self, place: &Arc<RankedFileGroup>) -> bool {
        self.units.contains_key(place)
            && !self.schedule.is_invalid(place)
            && !self.schedule.is_missing(place)
            && !self.is_deleted(place)
    }

    /// Handles the deletion or renaming of `path`. It can still be a folder: if two folders swap
    /// names, this is the last event for one of them.
    pub fn remove(&mut self, path: &Path, now: Instant) {
        let matters = FileGroup::of(path).is_some()
            || is_volume(path)
            || self.folders.contains(path)
            || self.folders.has_problem(path)
            || self.roots.affected_by(path).next().is_some()
            || path.is_dir();
        if matters {
            self.touch(path, now)
        } else {
            self.schedule.write_finished(path)
        }
    }

    /// Postpones reading `path` until its writer closes it, or until a timeout.
    pub fn write_started(&mut self, path: PathBuf, now: Instant) {
        // Links have no close event.
        let complete = path
            .symlink_metadata()
            .is_ok_and(|metadata| !metadata.is_file() || metadata.nlink() > 1);
        if complete {
            self.touch(&path, now)
        } else {
            self.schedule.write_started(path, now)
        }
    }

    /// Returns when [`tick`](Self::tick) has something to do.
    pub fn next_due(&self) -> Option<Instant> {
        self.schedule.next_due()
    }

    /// Runs the scheduled checks.
    pub fn tick(&mut self, now: Instant) {
        for path in self.schedule.due_files(now) {
            self.touch(&path, now);
        }
        if self.schedule.is_relist_due(now) {
            self.schedule.cancel_relist();
            for path in self.folders.all_unreadable().cloned().collect::<Vec<_>>() {
                self.relist(&path, now);
            }
        }
        let due = self.schedule.due_units(now);
        self.check_all(&due, CheckReason::Touched, now);
        self.schedule.release_edits_if_due(now);
        self.finish_pass(now);
    }

    /// Lists the folders that must now be read through another path, and schedules the unreadable
    /// ones.
    fn finish_pass(&mut self, now: Instant) {
        while let Some(path) = self.folders.next_freed() {
            self.relist(&path, now);
        }
        if self.folders.all_unreadable().next().is_some() {
            self.schedule.plan_relist(now);
        } else {
            self.schedule.cancel_relist();
        }
    }

    /// Lists a root or folder that was unreadable.
    fn relist(&mut self, path: &Path, now: Instant) {
        let roots = self.roots.clone();
        let places = match roots.paths().iter().position(|root| root == path) {
            Some(root) => self.list_root(root, WatchMode::Keep),
            None => match roots.containing(path) {
                Some(root) => self
                    .folders
                    .scan(root, roots.path(root), path, WatchMode::Replace),
                None => return,
            },
        };
        self.check_all(&places, CheckReason::IfChanged, now);
    }

    /// Returns whether the pending checks require a blocking thread.
    pub fn is_expensive(&self, touched: &PendingEvents, now: Instant) -> bool {
        let due = self.schedule.due_units(now);
        let is_large = |path: &Path| {
            self.folders.contains(path)
                || fs::metadata(path)
                    .is_ok_and(|metadata| metadata.is_dir() || metadata.len() > MAX_INLINE_BYTES)
        };
        touched.paths.len() + due.len() > MAX_INLINE_PATHS
            || self.schedule.is_relist_due(now)
            || touched.paths.keys().any(|path| is_large(path))
            || due.iter().any(|place| is_large(&place.unit.path))
    }

    fn check_all(&mut self, places: &[Arc<RankedFileGroup>], check: CheckReason, now: Instant) {
        for place in places {
            self.check(place, check, now);
        }
        // Each of these checks can queue further file groups.
        while let Some(place) = self.again.pop() {
            self.check(&place, CheckReason::Again, now);
        }
    }

    /// Brings one file group up to date. It compares the metadata, then the bytes, and only then
    /// decodes.
    fn check(&mut self, place: &Arc<RankedFileGroup>, check: CheckReason, now: Instant) {
        let unit = &place.unit;

        // Mounted folders provide only certificates.
        if self.is_mounted() && unit.is_manifest() {
            return;
        }

        // Neither a scan nor an edit of another file may read a half-written file. It is read when
        // its writer closes it.
        let waits_for_writer = match check {
            CheckReason::IfChanged => true,
            CheckReason::Again => unit.is_manifest(),
            CheckReason::Touched => false,
        };
        if waits_for_writer && self.schedule.is_being_written(unit) {
            return;
        }

        // `None` means that the files are unchanged, missing or unreadable, which is already
        // recorded.
        let Some(current) = self.check_stamps(place, check, now) else {
            return;
        };

        self.folders.add(place);
        let (contents, stamps) = match self.read(place, current) {
            Ok((GroupRead::Contents(contents), stamps)) => (contents, stamps),
            Ok((GroupRead::NoSecret(diagnostic), stamps)) => {
                self.schedule.mark_present(place);
                let is_unused = diagnostic.is_some();
                let content = DecodedFiles {
                    diagnostics: diagnostic.into_iter().collect(),
                    ..DecodedFiles::default()
                };
                self.receive(place, content, stamps, None, now);

                // Only the previous process knew whether this is an unrelated file, or a damaged
                // pair whose certificate it has passed on.
                if is_unused {
                    let secret = unit.secret_in(&self.namespace);
                    self.stale.insert(place.clone(), vec![secret]);
                }
                return;
            }
            // A folder with the name of a manifest is read as a folder, so the manifest is gone.
            Err(error) if error.is_absence() || unit.is_manifest() && error.is_folder() => {
                self.handle_missing(place, now);
                return;
            }
            Err(error) => {
                self.handle_read_error(place, &error, now);
                return;
            }
        };

        self.schedule.mark_present(place);
        let digest = content::digest(&contents, &self.hasher);

        // `Again` means that a file group on which this one depends has changed, so even unchanged
        // bytes are decoded.
        // So is a version that has caused a crash, because that refusal can end.
        if check != CheckReason::Again
            && !self.refusals.contains_key(place)
            && let Some(known) = self.units.get_mut(place)
            && known.digest == Some(digest)
        {
            known.stamps = stamps;
            if self.schedule.is_invalid(place) {
                self.schedule.retry(place, ReadAttempts::Limited, now);
            }
            return;
        }

        let content = content::decode(unit, &contents, &self.namespace, &self.hasher);
        self.receive(place, content, stamps, Some(digest), now);
    }

    /// Returns the stamps of a file group that must be read. Otherwise it records that the group is
    /// unchanged, missing or unreadable.
    fn check_stamps(
        &mut self,
        place: &Arc<RankedFileGroup>,
        check: CheckReason,
        now: Instant,
    ) -> Option<Stamps> {
        let known = match check {
            CheckReason::IfChanged => self.units.get(place).map(|known| known.stamps),
            CheckReason::Touched | CheckReason::Again => None,
        };
        let is_tracked = self.is_tracked(place);

        // New and touched manifests are read without a `stat`, because there can be thousands.
        if known.is_none() && place.unit.is_manifest() && is_tracked {
            return Some(Stamps::default());
        }

        match read::stamps(&place.unit) {
            Ok([None, None]) => self.handle_missing(place, now),
            // Its folder is no longer read, so the files count as deleted.
            Ok(_) if !is_tracked => self.handle_missing(place, now),
            Ok(stamps) if known == Some(stamps) => self.schedule.mark_present(place),
            Ok(stamps) => return Some(stamps),
            Err(error) => self.handle_read_error(place, &error, now),
        }
        None
    }

    /// Returns whether `place` is a root or in a known folder. Other folders have no watch, so a
    /// deletion would be missed.
    fn is_tracked(&self, place: &RankedFileGroup) -> bool {
        let RankedFileGroup { root, unit } = place;
        let is_in_known_folder = unit
            .path
            .parent()
            .is_some_and(|folder| self.folders.contains(folder));
        is_in_known_folder || unit.files().any(|file| file == self.roots.path(*root))
    }
}

fn object_ref((kind, name): &ObjectId) -> ObjectRef {
    ObjectRef::new(*kind, name)
}
