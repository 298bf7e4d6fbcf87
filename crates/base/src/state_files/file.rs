//! One file in the state directory (`docs/adr/0081-one-way-to-keep-state.md`).

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::draft::{Draft, Durability};
use super::owner::FolderOwner;
use super::{FileVersion, create_folder, failures, parent_folder, sync_folder};

/// The bytes of a file. They can include a private key, so they are wiped when dropped.
pub type StateBytes = Zeroizing<Vec<u8>>;

/// The result of loading a state file. A damaged file is not the same as an absent one: the caller
/// decides what fails closed.
#[derive(Debug)]
pub enum LoadedState<T> {
    Absent,
    Whole(T),
    Damaged(Damage),
}

/// Why a file that exists cannot be used. It never quotes the content.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    /// The content may be intact, for example if only the permissions are wrong.
    #[error(transparent)]
    Unreadable(io::Error),
    #[error("its content is damaged")]
    Invalid,
}

impl<T> LoadedState<T> {
    /// Returns the value, treating a damaged file like a missing one.
    pub fn whole(self) -> Option<T> {
        match self {
            Self::Whole(value) => Some(value),
            Self::Absent | Self::Damaged(_) => None,
        }
    }
}

/// A file that is replaced atomically, and that only the state directory's owner can read.
///
/// All methods block on I/O. After a failed write, [`failed_writes`](super::failed_writes) reports
/// the store, which must retry the write every [`REPAIR_INTERVAL`](super::REPAIR_INTERVAL).
#[derive(Clone, Debug)]
pub struct StateFile {
    /// The top-level entry in the state directory: this file, or the folder that contains it.
    store: PathBuf,
    path: PathBuf,
    durability: Durability,
    max_size: u64,
    mode: u32,
}

impl StateFile {
    /// A file directly in the state directory.
    pub fn new(path: PathBuf) -> Self {
        Self {
            store: path.clone(),
            path,
            durability: Durability::Synced,
            max_size: u64::MAX,
            mode: 0o600,
        }
    }

    /// The file `name` below `store`, which is a folder directly in the state directory.
    pub fn in_store(store: &Path, name: impl AsRef<Path>) -> Self {
        Self {
            path: store.join(name),
            ..Self::new(store.to_owned())
        }
    }

    /// Skips syncing to disk. This is for stores with many files that can detect damage from a
    /// power failure.
    #[must_use]
    pub fn unsynced(self) -> Self {
        Self {
            durability: Durability::Unsynced,
            ..self
        }
    }

    /// Treats a file larger than `bytes` as damaged.
    #[must_use]
    pub fn at_most(self, bytes: u64) -> Self {
        Self {
            max_size: bytes,
            ..self
        }
    }

    /// Makes the file readable by all users, if the umask allows it. Use this only for files
    /// without secrets.
    #[must_use]
    pub fn public(self) -> Self {
        Self {
            mode: 0o644,
            ..self
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn read(&self) -> LoadedState<StateBytes> {
        self.load(Some)
    }

    /// Reads the file. It is damaged if `decode` returns `None`.
    pub fn load<T>(&self, decode: impl FnOnce(StateBytes) -> Option<T>) -> LoadedState<T> {
        match self.read_bounded() {
            Ok(content) => match content.and_then(decode) {
                Some(value) => LoadedState::Whole(value),
                None => LoadedState::Damaged(Damage::Invalid),
            },
            Err(error) if is_not_found(&error) => LoadedState::Absent,
            Err(error) => LoadedState::Damaged(Damage::Unreadable(error)),
        }
    }

    /// Returns `None` if the file is too large.
    fn read_bounded(&self) -> io::Result<Option<StateBytes>> {
        let file = File::open(&self.path)?;
        let size = file.metadata()?.len();
        if size > self.max_size {
            return Ok(None);
        }

        // This is the only allocation, because a reallocation would leave a copy in memory.
        let mut content = StateBytes::default();
        content.try_reserve_exact(usize::try_from(size).unwrap_or(usize::MAX))?;
        file.take(size).read_to_end(&mut content)?;
        Ok(Some(content))
    }

    /// Replaces the file, and creates its folders if necessary.
    pub fn write(&self, content: &[u8]) -> io::Result<()> {
        let written = self
            .draft(content)
            .and_then(|draft| draft.replace(&self.path, None));
        self.record(written)
    }

    /// Like [`Self::write`], for a file that several processes change. Returns whether it was
    /// written.
    ///
    /// `lock_if_unchanged` runs once the content is on disk. It returns a lock that excludes other
    /// writers until the rename, or `None` to keep the existing file.
    pub fn write_if(
        &self,
        content: &[u8],
        lock_if_unchanged: impl FnOnce() -> io::Result<Option<File>>,
    ) -> io::Result<bool> {
        let written = self.draft(content).and_then(|draft| {
            let Some(lock) = lock_if_unchanged()? else {
                return Ok(false);
            };
            draft.replace(&self.path, Some(lock))?;
            Ok(true)
        });
        self.record(written)
    }

    /// Like [`Self::write`], unless the file already has this content.
    pub fn ensure(&self, content: &[u8]) -> io::Result<()> {
        self.ensure_version(content).map(drop)
    }

    /// Like [`Self::ensure`], and returns the version that has this content.
    ///
    /// The version is taken before the file is read or renamed. If it were taken afterwards, damage
    /// during the slow sync of the folder would pass for this content.
    pub fn ensure_version(&self, content: &[u8]) -> io::Result<FileVersion> {
        if let Some(version) = FileVersion::of(&self.path)
            && self.read().whole().is_some_and(|found| *found == content)
        {
            return self.record(Ok(version));
        }

        let written = self.draft(content).and_then(|draft| {
            let version = draft.version()?;
            draft.replace(&self.path, None)?;
            Ok(version)
        });
        self.record(written)
    }

    /// Like [`Self::write`], but keeps an existing file, even if another process creates it
    /// concurrently.
    pub fn create(&self, content: &[u8]) -> io::Result<()> {
        self.try_create(content).map(drop)
    }

    /// Like [`Self::create`], and returns whether this call has created the file.
    pub fn try_create(&self, content: &[u8]) -> io::Result<bool> {
        if self.path.exists() {
            return self.record(Ok(false));
        }

        let created = self
            .draft(content)
            .and_then(|draft| draft.create(&self.path));
        self.record(created)
    }

    /// Deletes the file if it exists.
    pub fn remove(&self) -> io::Result<()> {
        // On a read-only file system, even the removal of a missing file fails.
        if fs::symlink_metadata(&self.path).is_err_and(|error| is_not_found(&error)) {
            return self.record(Ok(()));
        }

        let removed = match fs::remove_file(&self.path) {
            Err(error) if !is_not_found(&error) => Err(error),
            _ if self.durability == Durability::Synced => sync_folder(parent_folder(&self.path)),
            _ => Ok(()),
        };
        self.record(removed)
    }

    fn draft(&self, content: &[u8]) -> io::Result<Draft> {
        let folder = parent_folder(&self.path);
        let owner = self.prepare_folder(folder)?;
        Draft::write(folder, content, owner, self.mode, self.durability)
    }

    /// Creates the state directory and `folder` in it. Returns the owner for new files.
    fn prepare_folder(&self, folder: &Path) -> io::Result<FolderOwner> {
        let state_dir = parent_folder(&self.store);
        if !state_dir.is_dir() {
            create_folder(state_dir)?;
        }

        let owner = FolderOwner::of(state_dir)?;
        self.create_folders(folder, owner)?;
        Ok(owner)
    }

    /// Creates `folder` and any missing parents inside the state directory.
    fn create_folders(&self, folder: &Path, owner: FolderOwner) -> io::Result<()> {
        if !folder.starts_with(&self.store) || folder.is_dir() {
            return Ok(());
        }
        let parent = parent_folder(folder);
        self.create_folders(parent, owner)?;

        match DirBuilder::new().mode(0o700).create(folder) {
            Ok(()) => owner.chown(&File::open(folder)?)?,
            // Another process created it first.
            Err(_) if folder.is_dir() => {}
            Err(error) => return Err(error),
        }
        if self.durability == Durability::Synced {
            sync_folder(parent)?;
        }
        Ok(())
    }

    fn record<T>(&self, outcome: io::Result<T>) -> io::Result<T> {
        failures::record(&self.store, &self.path, outcome.as_ref().err());
        outcome
    }
}

/// Creates the folder `store` directly in the state directory, as the first write to it would.
pub fn create_store(store: &Path) -> io::Result<()> {
    StateFile::new(store.to_owned())
        .prepare_folder(store)
        .map(drop)
}

fn is_not_found(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::super::failed_writes;
    use super::*;

    #[test]
    fn damaged_is_not_absent() {
        let state = tempfile::tempdir().unwrap();
        let file = StateFile::new(state.path().join("file")).at_most(4);
        assert!(matches!(file.read(), LoadedState::Absent));

        file.write(b"good").unwrap();
        assert_eq!(*file.read().whole().unwrap(), b"good");
        assert!(matches!(
            file.load(|_| None::<()>),
            LoadedState::Damaged(Damage::Invalid)
        ));

        file.write(b"too large").unwrap();
        assert!(matches!(file.read(), LoadedState::Damaged(Damage::Invalid)));
    }

    #[test]
    fn a_write_creates_private_folders_and_leaves_one_private_file() {
        let state = tempfile::tempdir().unwrap();
        let store = state.path().join("state/store");
        let file = StateFile::in_store(&store, "inner/file");
        file.create(b"first").unwrap();
        file.create(b"second").unwrap();
        assert_eq!(*file.read().whole().unwrap(), b"first");
        file.write(b"third").unwrap();
        assert_eq!(*file.read().whole().unwrap(), b"third");

        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!([mode(&store), mode(file.path())], [0o700, 0o600]);
        assert_eq!(fs::read_dir(store.join("inner")).unwrap().count(), 1);
    }

    #[test]
    fn the_version_lasts_as_long_as_the_content() {
        let state = tempfile::tempdir().unwrap();
        let file = StateFile::new(state.path().join("file"));

        let written = file.ensure_version(b"content").unwrap();
        assert_eq!(FileVersion::of(file.path()), Some(written));
        assert_eq!(file.ensure_version(b"content").unwrap(), written);

        fs::write(file.path(), "cut").unwrap();
        assert_ne!(FileVersion::of(file.path()), Some(written));
        let repaired = file.ensure_version(b"content").unwrap();
        assert_eq!(FileVersion::of(file.path()), Some(repaired));
        assert_eq!(*file.read().whole().unwrap(), b"content");
    }

    #[test]
    fn a_failed_write_is_reported_until_it_succeeds() {
        let state = tempfile::tempdir().unwrap();
        let store = state.path().join("store");
        let is_reported = || failed_writes().iter().any(|failed| failed.store == store);
        let file = StateFile::in_store(&store, "file");

        fs::write(&store, "a file in place of the folder").unwrap();
        assert!(file.write(b"content").is_err() && is_reported());

        fs::remove_file(&store).unwrap();
        StateFile::in_store(&store, "other").write(b"").unwrap();
        assert!(is_reported());
        file.write(b"content").unwrap();
        assert!(!is_reported());
    }
}
