//! Tracks the folders below the roots, with their watches and files. It reads names and metadata,
//! but decodes no file. A folder is watched before it is listed, so that no change is missed.
//!
//! If several paths lead to a folder, it is read through one of them, independent of the order of
//! discovery: a path without symbolic links if there is one, otherwise the first in sort order. The
//! other paths are kept as alternatives.
//!
//! Only missing folders are dropped. An unreadable folder is reported and keeps its files.

mod rotation;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use portcullis_base::diagnostics::{Detail, Diagnostic, Effect, Reason, Severity};
use portcullis_store::manifest::files::MAX_DEPTH;
use portcullis_store::manifest::has_manifest_extension;

use super::diagnostics::file_error;
use super::file_group::{FileGroup, RankedFileGroup, is_hidden};
use super::misnamed_files::misnamed;
use super::read::{found, with_advice};
use super::roots::parents_to_watch;
use super::watch::{FolderWatcher, WatchError};

/// Limit for warnings about folders without a watch: if the system limit is reached, thousands can
/// be affected.
const MAX_REPORTED: usize = 20;

/// Device and inode.
type FolderInode = (u64, u64);

struct KnownFolder {
    identity: FolderInode,
    root: usize,
    /// The path contains a symbolic link below the root.
    linked: bool,
    /// The folder contains symbolic links, whose targets can change without an event.
    has_links: bool,
    /// The folder's file system reports all changes.
    is_local: bool,
    units: BTreeSet<Arc<RankedFileGroup>>,
}

/// Whether a listing replaces the watches of known folders. It must after an event, because a path
/// can lead to a new folder with the same inode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WatchMode {
    Keep,
    Replace,
}

/// A folder that is to be read through the path that was checked.
struct AdmittedFolder {
    identity: FolderInode,
    /// The path contains a symbolic link below the root.
    linked: bool,
}

/// Which subfolders are listed together with a folder.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subfolders {
    All,
    New,
}

/// The reason why a folder has no watch.
struct Unwatched {
    why: String,
    /// The problem is among the reported diagnostics.
    reported: bool,
}

/// Why a folder is not read.
enum SkippedFolder {
    /// It does not exist or is not a folder.
    NotHere,
    /// It is read through another path.
    Elsewhere(FolderInode),
    Problem(Box<Diagnostic>),
}

/// The folders that are read, with their watches and their problems.
#[derive(Default)]
pub struct Folders {
    /// Whether the roots come from the `certificate-folders` setting.
    is_mounted: bool,
    watcher: Option<FolderWatcher>,
    known: BTreeMap<PathBuf, KnownFolder>,
    paths: HashMap<FolderInode, PathBuf>,
    /// Alternative paths to folders that are read.
    alternatives: BTreeMap<PathBuf, FolderInode>,
    /// Alternative paths to folders that are no longer read.
    freed: BTreeSet<PathBuf>,
    /// Parent folders that are watched because they contain a root, or a symbolic link in a root's
    /// path.
    root_parents: BTreeMap<PathBuf, FolderInode>,
    unwatched: BTreeMap<PathBuf, Unwatched>,
    problems: BTreeMap<PathBuf, Diagnostic>,
    /// Paths whose diagnostics may have changed.
    dirty: BTreeSet<PathBuf>,
    position: Option<rotation::RotationCursor>,
}

impl Folders {
    pub fn new(is_mounted: bool) -> Self {
        Self {
            is_mounted,
            ..Self::default()
        }
    }

    /// Watches all current and future folders with `watcher`.
    pub fn watch_all(&mut self, watcher: FolderWatcher) {
        self.watcher = Some(watcher);
        self.dirty
            .extend(std::mem::take(&mut self.unwatched).into_keys());
        for folder in self.known.keys().cloned().collect::<Vec<_>>() {
            self.watch(&folder);
        }
    }

    pub fn has_watcher(&self) -> bool {
        self.watcher.is_some()
    }

    /// Retries watches that failed before.
    pub fn retry_watches(&mut self) {
        for folder in self.unwatched.keys().cloned().collect::<Vec<_>>() {
            self.watch(&folder);
        }
    }

    /// Watches the parent folders in which `root` can be replaced.
    pub fn watch_root_parents(&mut self, root: &Path, watches: WatchMode) {
        if self.watcher.is_none() {
            return;
        }
        for holder in parents_to_watch(root) {
            // A missing folder means that the root is missing too, which is checked elsewhere.
            let Ok(metadata) = fs::metadata(&holder) else {
                self.root_parents.remove(&holder);
                continue;
            };
            let identity = identity(&metadata);
            let is_new = self.root_parents.insert(holder.clone(), identity) != Some(identity);
            if is_new || watches == WatchMode::Replace {
                self.watch(&holder);
            }
        }
    }

    pub fn contains(&self, path: &Path) -> bool {
        self.known.contains_key(path)
    }

    /// Lists `folder` and its subfolders. Returns the current file groups and the removed ones.
    /// `top` is the path of the root with the index `root`.
    pub fn scan(
        &mut self,
        root: usize,
        top: &Path,
        folder: &Path,
        watches: WatchMode,
    ) -> Vec<Arc<RankedFileGroup>> {
        self.walk(root, top, folder, watches, Subfolders::All)
    }

    /// Lists and watches `folder` and the selected `subfolders`. Returns the file groups to check,
    /// both existing and removed ones. `top` is the path of the root with the index `root`.
    fn walk(
        &mut self,
        root: usize,
        top: &Path,
        folder: &Path,
        watches: WatchMode,
        subfolders: Subfolders,
    ) -> Vec<Arc<RankedFileGroup>> {
        let mut units = Vec::new();
        let mut pending = vec![folder.to_owned()];
        while let Some(folder) = pending.pop() {
            let admitted = match self.admit(root, top, &folder) {
                Ok(admitted) => admitted,
                Err(SkippedFolder::NotHere) => {
                    units.extend(self.remove_folder(&folder));
                    continue;
                }
                // Another path to the same folder takes precedence. This one is remembered as an
                // alternative.
                Err(SkippedFolder::Elsewhere(identity)) => {
                    units.extend(self.remove_folder(&folder));
                    self.alternatives.insert(folder, identity);
                    continue;
                }
                Err(SkippedFolder::Problem(problem)) => {
                    // The folder keeps its files, because the problem may be temporary.
                    self.set_problem(&folder, *problem);
                    continue;
                }
            };

            // The old path's watch must be removed first, because both paths have the same inode.
            units.extend(self.take_over(&folder, admitted.identity));
            self.enter(&folder, admitted, root, watches);

            match found(self.list(&folder)) {
                Ok(Some(listing)) => {
                    self.clear_problem(&folder);

                    // Docker creates such a folder if the source of a mounted file is missing.
                    let is_empty = listing.units.is_empty() && listing.folders.is_empty();
                    if is_empty && !self.is_mounted && has_manifest_extension(&folder) {
                        let error = io::Error::other("it is an empty folder, not a file");
                        self.mark_unreadable(&folder, &error);
                    }

                    units.extend(self.update(&folder, listing.units, listing.has_links));
                    for gone in self.children_besides(&folder, &listing.folders) {
                        units.extend(self.remove_folder(&gone));
                    }
                    for (file, warning) in listing.misnamed {
                        self.set_problem(&file, warning);
                    }

                    // Unless all subfolders are requested, only new ones are listed. The known ones
                    // have their own watches.
                    let is_due =
                        |path: &PathBuf| subfolders == Subfolders::All || !self.contains(path);
                    pending.extend(listing.folders.into_iter().rev().filter(is_due));
                }
                // The folder was deleted after it was admitted.
                Ok(None) => units.extend(self.remove_folder(&folder)),
                Err(error) => self.mark_unreadable(&folder, &error),
            }
        }
        units
    }

    /// Stops reading a folder through any path except `path`, because the folder was renamed or
    /// `path` takes precedence. Returns the old path's file groups.
    fn take_over(&mut self, path: &Path, identity: FolderInode) -> Vec<Arc<RankedFileGroup>> {
        let Some(old) = self
            .paths
            .get(&identity)
            .filter(|old| *old != path)
            .cloned()
        else {
            return Vec::new();
        };

        let units = self.remove_folder(&old);
        if still_leads_to(&old, identity) {
            self.alternatives.insert(old, identity);
        }
        units
    }

    /// Removes `folder` and its subfolders with their problems. Returns the file groups that were
    /// in them.
    pub fn remove_folder(&mut self, folder: &Path) -> Vec<Arc<RankedFileGroup>> {
        for path in below(&self.problems, folder).cloned().collect::<Vec<_>>() {
            self.clear_problem(&path);
        }
        for path in below(&self.unwatched, folder).cloned().collect::<Vec<_>>() {
            self.mark_watched(&path);
        }
        for path in below(&self.alternatives, folder)
            .cloned()
            .collect::<Vec<_>>()
        {
            self.alternatives.remove(&path);
        }

        let mut units = Vec::new();
        for path in below(&self.known, folder).cloned().collect::<Vec<_>>() {
            if let Some(watcher) = &mut self.watcher {
                watcher.remove(&path);
            }
            if let Some(folder) = self.known.remove(&path) {
                self.leave(folder.identity);
                units.extend(folder.units);
            }
        }
        units
    }

    /// Records that a folder is no longer read through its current path, which frees its
    /// alternative paths.
    fn leave(&mut self, identity: FolderInode) {
        self.paths.remove(&identity);
        let freed = self
            .alternatives
            .iter()
            .filter(|(_, other)| **other == identity);
        self.freed.extend(freed.map(|(path, _)| path.clone()));
    }

    /// Returns an alternative path that may have to be read, because the previous path was removed.
    pub fn next_freed(&mut self) -> Option<PathBuf> {
        loop {
            let path = self.freed.pop_first()?;
            if self.alternatives.contains_key(&path) {
                return Some(path);
            }
        }
    }

    /// Returns whether `place` is in its folder's current listing.
    pub fn has(&self, place: &Arc<RankedFileGroup>) -> bool {
        let folder = place
            .unit
            .path
            .parent()
            .and_then(|folder| self.known.get(folder));
        folder.is_some_and(|folder| folder.units.contains(place))
    }

    pub fn add(&mut self, place: &Arc<RankedFileGroup>) {
        if let Some(folder) = self.parent_folder(place) {
            folder.units.insert(place.clone());
        }
    }

    pub fn remove(&mut self, place: &Arc<RankedFileGroup>) {
        if let Some(folder) = self.parent_folder(place) {
            folder.units.remove(place);
        }
    }

    fn parent_folder(&mut self, place: &RankedFileGroup) -> Option<&mut KnownFolder> {
        self.known.get_mut(place.unit.path.parent()?)
    }

    /// Returns the problems with the path itself, not with a file's content.
    pub fn diagnostics_about(&self, path: &Path) -> Vec<Diagnostic> {
        if let Some(problem) = self.problems.get(path) {
            return vec![problem.clone()];
        }
        let Some(Unwatched {
            why,
            reported: true,
        }) = self.unwatched.get(path)
        else {
            return Vec::new();
        };

        let message = format!("the folder cannot be watched, so changes take up to 30 s: {why}");
        vec![Diagnostic {
            severity: Severity::Warning,
            ..file_error(Reason::NotWatched, message)
        }]
    }

    /// Returns and resets the paths whose diagnostics may have changed.
    pub fn take_dirty(&mut self) -> BTreeSet<PathBuf> {
        std::mem::take(&mut self.dirty)
    }

    pub fn set_problem(&mut self, path: &Path, diagnostic: Diagnostic) {
        self.dirty.insert(path.to_owned());
        self.problems.insert(path.to_owned(), diagnostic);
    }

    pub fn clear_problem(&mut self, path: &Path) {
        if self.problems.remove(path).is_some() {
            self.dirty.insert(path.to_owned());
        }
    }

    /// Reports an unreadable folder or root. Its files are kept.
    pub fn mark_unreadable(&mut self, path: &Path, error: &io::Error) {
        self.set_problem(path, unreadable(error));
    }

    pub fn all_unreadable(&self) -> impl Iterator<Item = &PathBuf> {
        self.problems
            .iter()
            .filter(|(_, problem)| problem.reason == Reason::Unreadable)
            .map(|(path, _)| path)
    }

    /// Returns the error of an unreadable folder.
    pub fn why_unreadable(&self, path: &Path) -> Option<&Detail> {
        let problem = self
            .problems
            .get(path)
            .filter(|problem| problem.reason == Reason::Unreadable)?;
        Some(&problem.detail)
    }

    pub fn has_problem(&self, path: &Path) -> bool {
        self.problems.contains_key(path)
    }

    /// Reports that changes in `folder` cause no events.
    pub fn mark_unwatched(&mut self, folder: &Path, error: &WatchError) {
        let reported = self
            .unwatched
            .values()
            .filter(|unwatched| unwatched.reported)
            .count()
            < MAX_REPORTED;
        let why = error.to_string();

        match self.unwatched.get_mut(folder) {
            Some(unwatched) => {
                unwatched.reported |= reported;
                unwatched.why = why;
            }
            None => {
                if reported {
                    tracing::warn!(folder = %folder.display(), %error, "the folder cannot be watched, so changes take up to 30 s");
                }
                self.unwatched
                    .insert(folder.to_owned(), Unwatched { why, reported });
            }
        }
        self.dirty.insert(folder.to_owned());
    }

    fn mark_watched(&mut self, folder: &Path) {
        if self.unwatched.remove(folder).is_some() {
            self.dirty.insert(folder.to_owned());
        }
    }

    /// Decides whether `folder` is read through this path, or returns why it is skipped.
    fn admit(
        &self,
        root: usize,
        top: &Path,
        folder: &Path,
    ) -> Result<AdmittedFolder, SkippedFolder> {
        let identity = match found(fs::metadata(folder)) {
            Ok(Some(metadata)) if metadata.is_dir() => identity(&metadata),
            Ok(_) => return Err(SkippedFolder::NotHere),
            Err(error) => return Err(SkippedFolder::Problem(unreadable(&error).into())),
        };
        if folder
            .strip_prefix(top)
            .is_ok_and(|rest| rest.components().count() > MAX_DEPTH)
        {
            let message =
                format!("the folder is ignored: it is more than {MAX_DEPTH} levels below the root");
            return Err(SkippedFolder::Problem(
                file_error(Reason::TooDeep, message)
                    .with_effect(Effect::Ignored)
                    .into(),
            ));
        }

        let around = folder.parent().and_then(|parent| self.known.get(parent));

        // A folder is `linked` if its path has a symbolic link below the root. The root itself may
        // be one, because the operator has named it.
        let linked =
            folder != top && (folder.is_symlink() || around.is_some_and(|around| around.linked));

        // The folder may already be read through another path that takes precedence, which also
        // breaks symbolic link loops. That path is checked again, because it may have been renamed
        // since it was recorded. A path without links wins, then the earlier root, then the path
        // that sorts first.
        if let Some(path) = self.paths.get(&identity)
            && path != folder
            && still_leads_to(path, identity)
            && let Some(other) = self.known.get(path)
            && (other.linked, other.root, &**path) < (linked, root, folder)
        {
            return Err(SkippedFolder::Elsewhere(identity));
        }
        Ok(AdmittedFolder { identity, linked })
    }

    /// Adds the folder and its watch.
    fn enter(&mut self, path: &Path, admitted: AdmittedFolder, root: usize, watches: WatchMode) {
        let AdmittedFolder { identity, linked } = admitted;

        // The file groups stay even if the path now leads to a new folder, so that the listing
        // finds the removed ones.
        let before = self.known.remove(path);
        let old_identity = before.as_ref().map(|before| before.identity);
        let same = before.as_ref().filter(|before| before.identity == identity);
        let is_local = same.map_or_else(|| rotation::is_local(path), |same| same.is_local);
        let (has_links, units) = before
            .map(|before| (before.has_links, before.units))
            .unwrap_or_default();
        self.known.insert(
            path.to_owned(),
            KnownFolder {
                identity,
                root,
                linked,
                has_links,
                is_local,
                units,
            },
        );

        // The folder is the same as before, so its watch is still valid, unless the caller asks for
        // a new one.
        if old_identity == Some(identity) && watches == WatchMode::Keep {
            return;
        }

        self.alternatives.remove(path);

        // The path leads to another inode now, so the old folder's watch and records are removed.
        if let Some(before) = old_identity.filter(|before| *before != identity) {
            self.leave(before);
        }
        self.paths.insert(identity, path.to_owned());
        self.watch(path);
    }

    fn watch(&mut self, folder: &Path) {
        let Some(watcher) = &mut self.watcher else {
            return;
        };
        match watcher.add(folder) {
            Ok(()) => self.mark_watched(folder),
            // A missing folder is handled elsewhere.
            Err(WatchError::NotFound) => self.mark_watched(folder),
            Err(error) => self.mark_unwatched(folder, &error),
        }
    }

    /// Sorts one folder's entries into subfolders, file groups and files that seem misnamed.
    fn list(&self, folder: &Path) -> io::Result<FolderListing> {
        let mut listing = FolderListing::default();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let path = entry.path();

            // Hidden entries are editors' temporary files, or the internals of a mounted volume.
            if is_hidden(&path) {
                continue;
            }

            let unit = FileGroup::of(&path);
            let kind = entry.file_type()?;
            listing.has_links |= kind.is_symlink();
            let is_folder = if kind.is_symlink() {
                match found(fs::metadata(&path)) {
                    Ok(target) => target.is_some_and(|target| target.is_dir()),
                    // The link's target cannot be checked, so a known folder stays one. A link
                    // without the name of a file that is read counts as a folder too, so that its
                    // error is reported.
                    Err(_) => self.contains(&path) || unit.is_none(),
                }
            } else {
                kind.is_dir()
            };

            if is_folder {
                listing.folders.insert(path);
            } else if let Some(unit) = unit {
                listing.units.push(unit);
            } else if let Some(warning) = misnamed(&path, self.is_mounted) {
                listing.misnamed.push((path, warning));
            }
        }

        // Both files of a pair yield the same file group.
        listing.units.sort_unstable();
        listing.units.dedup();
        Ok(listing)
    }

    /// Replaces the file groups of `folder`. Returns the current ones and the removed ones.
    fn update(
        &mut self,
        folder: &Path,
        units: Vec<FileGroup>,
        has_links: bool,
    ) -> Vec<Arc<RankedFileGroup>> {
        let Some(known) = self.known.get_mut(folder) else {
            return Vec::new();
        };
        let root = known.root;
        let before = std::mem::take(&mut known.units);
        let mut rest = before.iter().peekable();

        // Existing `Arc`s are reused, because other tables share them. Both lists are sorted, so
        // one pass finds them.
        let shared = |unit| {
            let place = RankedFileGroup { root, unit };
            while rest.next_if(|known| ***known < place).is_some() {}
            rest.next_if(|known| ***known == place)
                .cloned()
                .unwrap_or_else(|| Arc::new(place))
        };
        known.units = units.into_iter().map(shared).collect();
        known.has_links = has_links;
        known.units.union(&before).cloned().collect()
    }

    /// Returns the known subfolders that are not in `listed`.
    fn children_besides(&self, folder: &Path, listed: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        let known = below(&self.known, folder).chain(below(&self.problems, folder));
        let known = known.chain(below(&self.alternatives, folder));
        known
            .filter(|path| path.parent() == Some(folder) && !listed.contains(*path))
            .cloned()
            .collect()
    }
}

/// Returns the keys of `map` that are `folder` or below it.
fn below<'a, V>(
    map: &'a BTreeMap<PathBuf, V>,
    folder: &'a Path,
) -> impl Iterator<Item = &'a PathBuf> {
    let from = map
        .range::<Path, _>((Bound::Included(folder), Bound::Unbounded))
        .map(|(path, _)| path);
    from.take_while(move |path| path.starts_with(folder))
}

fn identity(metadata: &fs::Metadata) -> FolderInode {
    (metadata.dev(), metadata.ino())
}

fn unreadable(error: &io::Error) -> Diagnostic {
    file_error(
        Reason::Unreadable,
        format!("it cannot be read: {}", with_advice(error)),
    )
    .with_effect(Effect::KeptPrevious)
}

fn still_leads_to(path: &Path, identity: FolderInode) -> bool {
    fs::metadata(path).is_ok_and(|metadata| self::identity(&metadata) == identity)
}

#[derive(Default)]
struct FolderListing {
    /// The file groups, sorted.
    units: Vec<FileGroup>,
    folders: BTreeSet<PathBuf>,
    misnamed: Vec<(PathBuf, Diagnostic)>,
    has_links: bool,
}
