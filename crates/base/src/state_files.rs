//! Files that must survive a restart: their default folder, and atomic writes.
//!
//! The stores in the state directory use [`StateFile`].
//!
//! The `stage` functions are for other files. They write the content to a temporary file, which the
//! caller renames with `persist`, or with `persist_noclobber` to keep an existing file. Dropping a
//! staged file deletes it.

mod draft;
mod failures;
mod file;
mod owner;
mod version;

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempPath};

pub use self::draft::remove_abandoned_drafts;
pub use self::failures::{FailedWrite, REPAIR_INTERVAL, failed_writes};
pub use self::file::{Damage, LoadedState, StateBytes, StateFile, create_store};
pub use self::version::FileVersion;

/// Neither the settings nor the environment name a folder for state.
#[derive(Debug, thiserror::Error)]
#[error("there is no home directory for keys and certificates: set --state-dir")]
pub struct NoFolder;

/// Returns `state_dir`, or else the user's data directory (XDG Base Directory Specification).
pub fn folder(state_dir: Option<&Path>) -> Result<PathBuf, NoFolder> {
    if let Some(folder) = state_dir {
        return Ok(folder.to_owned());
    }
    let data = std::env::var_os("XDG_DATA_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    let data = data.or_else(|| Some(std::env::home_dir()?.join(".local/share")));
    Ok(data.ok_or(NoFolder)?.join("portcullis"))
}

/// Creates `folder` and its missing parents with mode 0700.
pub fn create_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Makes the renames in `folder` survive a power failure.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn parent_folder(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

/// Like [`stage_in`], with a hidden name. Creates `folder` if necessary.
pub fn stage(folder: &Path, content: &[u8]) -> io::Result<NamedTempFile> {
    create_folder(folder)?;
    stage_in(folder, ".tmp", content)
}

/// Writes and syncs a file that only the owner can read. Its name is `prefix` and random
/// characters.
pub fn stage_in(folder: &Path, prefix: &str, content: &[u8]) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new()
        .prefix(prefix)
        .tempfile_in(folder)?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Writes a file at `path` that may be lost in a power failure. Fails if `path` exists. The umask
/// applies to `mode`.
pub fn stage_unsynced_at(path: &Path, mode: u32, content: &[u8]) -> io::Result<NamedTempFile> {
    let file = OpenOptions::new()
        .create_new(true)
        .write(true)
        .mode(mode)
        .open(path)?;
    let file = NamedTempFile::from_parts(file, TempPath::try_from_path(path)?);
    // `NamedTempFile` would add the temporary name to errors.
    file.as_file().write_all(content)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_staged_file_keeps_its_mode_when_it_is_renamed() {
        let folder = tempfile::tempdir().unwrap();
        let (draft, target) = (folder.path().join("draft"), folder.path().join("target"));
        fs::write(&target, "old").unwrap();
        stage_unsynced_at(&draft, 0o600, b"new")
            .unwrap()
            .persist(&target)
            .unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(
            fs::metadata(&target).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert!(!draft.exists());
    }

    #[test]
    fn staging_neither_overwrites_nor_deletes_another_file() {
        let folder = tempfile::tempdir().unwrap();
        let draft = folder.path().join("draft");
        let first = stage_unsynced_at(&draft, 0o600, b"first").unwrap();
        assert_eq!(
            stage_unsynced_at(&draft, 0o600, b"second")
                .unwrap_err()
                .kind(),
            io::ErrorKind::AlreadyExists
        );
        assert_eq!(fs::read(&draft).unwrap(), b"first");
        drop(first);
        assert!(!draft.exists());
    }
}
