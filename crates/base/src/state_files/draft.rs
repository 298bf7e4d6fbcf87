//! The new content of a state file, before it is renamed into place.
//!
//! A draft has no name while it is written and synced, so a killed process leaves nothing behind.
//! It needs a temporary name just before the rename, and on file systems without `O_TMPFILE`. Its
//! writer holds a lock on it, which lets [`remove_abandoned_drafts`] distinguish it from a killed
//! process's leftover.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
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
        let fill = |mut file: &File| {
            // If this file system has no locks, no other process can lock and remove the draft
            // either.
            let _ = file.try_lock();
            owner.chown(file)?;
            file.write_all(content)?;
            match durability {
                Durability::Synced => file.sync_all(),
                Durability::Unsynced => Ok(()),
            }
        };
        let draft = |name, file| Self {
            name,
            locked: file,
            durability,
        };

        // An unnamed file leaves nothing behind if the process is killed. If `O_TMPFILE` or `/proc`
        // is unavailable, a named file is used instead.
        if let Ok(file) = unnamed::create(folder, mode) {
            fill(&file)?;
            let linked = Builder::new()
                .prefix(PREFIX)
                .make_in(folder, |name| unnamed::link(&file, name));
            if let Ok(linked) = linked {
                return Ok(draft(linked.into_temp_path(), file));
            }
        }

        // `tempfile_in` would add the random name to errors, so repeated failures would never
        // compare equal.
        let named = Builder::new().prefix(PREFIX).make_in(folder, |name| {
            File::options()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(name)
        })?;
        let (file, name) = named.into_parts();
        fill(&file)?;
        Ok(draft(name, file))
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

fn sync_name(path: &Path, durability: Durability) -> io::Result<()> {
    match durability {
        Durability::Synced => sync_folder(parent_folder(path)),
        Durability::Unsynced => Ok(()),
    }
}

/// Deletes the temporary files that killed processes have left directly in `folder`.
///
/// `is_legacy_name` recognizes the temporary names that older releases used.
pub fn remove_abandoned_drafts(folder: &Path, is_legacy_name: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if !name.starts_with(PREFIX) && !is_legacy_name(&name) {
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

#[cfg(target_os = "linux")]
mod unnamed {
    use std::fs::File;
    use std::io;
    use std::os::fd::AsRawFd;
    use std::path::Path;

    use rustix::fs::{AtFlags, CWD, Mode, OFlags};

    pub(super) fn create(folder: &Path, mode: u32) -> io::Result<File> {
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        Ok(rustix::fs::open(folder, flags, Mode::from_raw_mode(mode))?.into())
    }

    /// Links the file through `/proc`, which unlike `AT_EMPTY_PATH` requires no capability. See
    /// open(2).
    pub(super) fn link(file: &File, name: &Path) -> io::Result<()> {
        let source = format!("/proc/self/fd/{}", file.as_raw_fd());
        rustix::fs::linkat(CWD, source, CWD, name, AtFlags::SYMLINK_FOLLOW)?;
        Ok(())
    }
}

#[cfg(not(target_os = "linux"))]
mod unnamed {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    pub(super) fn create(_: &Path, _: u32) -> io::Result<File> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn link(_: &File, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_drafts_without_a_writer_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for name in [".draft-killed", "old.new", "state"] {
            fs::write(path(name), "key").unwrap();
        }
        let owner = FolderOwner::of(folder.path()).unwrap();
        let in_progress =
            Draft::write(folder.path(), b"new", owner, 0o600, Durability::Synced).unwrap();

        remove_abandoned_drafts(folder.path(), |name| name == "old.new");
        assert_eq!(fs::read(path("state")).unwrap(), b"key");

        in_progress.replace(&path("state"), None).unwrap();
        assert_eq!(fs::read(path("state")).unwrap(), b"new");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
