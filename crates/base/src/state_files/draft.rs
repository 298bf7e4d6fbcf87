//! The new content of a state file, before it is renamed into place.
//!
//! The writer holds a lock on its draft, which lets [`remove_abandoned_drafts`] distinguish it from
//! a killed process's leftover.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use tempfile::{Builder, TempPath};

use super::owner::FolderOwner;
use super::{FileVersion, parent_folder, sync_folder};

const PREFIX: &str = ".draft-";

/// Whether a write must survive a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    Synced,
    Unsynced,
}

/// A complete file with a temporary name. It is deleted when dropped.
pub(super) struct Draft {
    name: TempPath,
    /// The lock is released when the file is closed.
    locked: File,
    durability: Durability,
}

impl Draft {
    /// Writes `content` to a new locked file with a temporary name in `folder`.
    pub fn write(
        folder: &Path,
        content: &[u8],
        owner: FolderOwner,
        mode: u32,
        durability: Durability,
    ) -> io::Result<Self> {
        // `tempfile_in` would add the random name to errors, so repeated failures would never
        // compare equal.
        let (mut locked, name) = Builder::new()
            .prefix(PREFIX)
            .make_in(folder, |name| create_locked(name, mode))?
            .into_parts();

        owner.chown(&locked)?;
        locked.write_all(content)?;
        if durability == Durability::Synced {
            locked.sync_all()?;
        }
        Ok(Self {
            name,
            locked,
            durability,
        })
    }

    /// Returns the version that the file has after its rename.
    pub fn version(&self) -> io::Result<FileVersion> {
        FileVersion::from_metadata(&self.locked.metadata()?)
    }

    /// Renames the draft to `path`. `lock` is released before the slow folder sync, so that other
    /// writers need not wait.
    pub fn replace(self, path: &Path, lock: Option<File>) -> io::Result<()> {
        self.name.persist(path)?;
        drop(lock);
        sync_name(path, self.durability)
    }

    /// Renames the draft to `path`. If a file already exists there, it is kept and the result is
    /// `false`.
    pub fn create(self, path: &Path) -> io::Result<bool> {
        match self.name.persist_noclobber(path) {
            Ok(()) => sync_name(path, self.durability).map(|()| true),
            Err(failed) if failed.error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(failed) => Err(failed.error),
        }
    }
}

/// Creates and locks a new file. `AlreadyExists` makes `tempfile` try another name.
fn create_locked(name: &Path, mode: u32) -> io::Result<File> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(name)?;

    // Until the file is locked, another process can mistake it for a leftover and delete it. Other
    // errors mean that the file system has no locks, and then no process deletes drafts.
    let is_contended = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    if is_contended || file.metadata()?.nlink() == 0 {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    Ok(file)
}

fn sync_name(path: &Path, durability: Durability) -> io::Result<()> {
    match durability {
        Durability::Synced => sync_folder(parent_folder(path)),
        Durability::Unsynced => Ok(()),
    }
}

/// Deletes the temporary files that killed processes have left directly in `folder`.
pub fn remove_abandoned_drafts(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if !name.starts_with(PREFIX) {
            continue;
        }
        if !entry.file_type().is_ok_and(|kind| kind.is_file()) {
            continue;
        }

        // A live writer holds the lock on its draft.
        if let Ok(file) = File::open(entry.path())
            && file.try_lock().is_ok()
        {
            // The next start tries again after an error.
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_drafts_without_a_writer_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for name in [".draft-killed", "state"] {
            fs::write(path(name), "key").unwrap();
        }
        let owner = FolderOwner::of(folder.path()).unwrap();
        let in_progress =
            Draft::write(folder.path(), b"new", owner, 0o600, Durability::Synced).unwrap();

        remove_abandoned_drafts(folder.path());
        assert_eq!(fs::read(path("state")).unwrap(), b"key");

        in_progress.replace(&path("state"), None).unwrap();
        assert_eq!(fs::read(path("state")).unwrap(), b"new");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_concurrent_cleanup_fails_no_write() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let owner = FolderOwner::of(folder).unwrap();

        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for _ in 0..2000 {
                    let draft = Draft::write(folder, b"new", owner, 0o600, Durability::Unsynced);
                    draft.unwrap().replace(&folder.join("state"), None).unwrap();
                }
            });
            while !writer.is_finished() {
                remove_abandoned_drafts(folder);
            }
        });
        assert_eq!(fs::read(folder.join("state")).unwrap(), b"new");
    }
}
