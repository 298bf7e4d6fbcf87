//! `<state-dir>/held-certificates.json`, which stores the gate's state for the next start.
//!
//! While that file belongs to another gateway, this one uses `held-certificates-<id>.json`.

use std::cmp::Reverse;
use std::path::Path;
use std::{fs, io};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use portcullis_base::state_files::{self, Damage, LoadedState, StateFile};
use portcullis_settings::Settings;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{SavedBinding, SavedMemory};
use crate::app::certificates::predecessors::SavedPredecessor;
use crate::app::inputs::state_dir::{self, StateFileAuthor};

const NAME: &str = "held-certificates";
const DAMAGED: &str = "held-certificates.damaged";
/// The size of the ID in a file name, in bytes before hex encoding.
const ID_SIZE: usize = 8;

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct HoldFile {
    pub held: Vec<SavedBinding>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub predecessors: Vec<SavedPredecessor>,
    #[serde(flatten)]
    pub memory: SavedMemory,
    #[serde(default)]
    pub author: StateFileAuthor,
}

impl HoldFile {
    /// Reads what the last run has stored. It prefers this gateway's own file, and otherwise takes
    /// the newest one.
    pub fn load(settings: &Settings) -> Option<Self> {
        let mut newest = None;
        let mut is_any_damaged = false;
        for file in existing_files(&state_dir::for_certificates(settings)?) {
            match read(&file) {
                LoadedState::Whole(content) if content.author == StateFileAuthor::of(settings) => {
                    return Some(content);
                }
                LoadedState::Whole(content) => newest = newest.or(Some(content)),
                LoadedState::Absent => {}
                LoadedState::Damaged(error) => {
                    tracing::error!(path = %file.path().display(), %error, "cannot read the held certificates: their holds end");
                    if matches!(error, Damage::Invalid) {
                        set_aside(&file);
                    }
                    is_any_damaged = true;
                }
            }
        }

        // The damaged file may be the right one, and an older one could bring a withdrawn key back.
        if is_any_damaged {
            return None;
        }
        // The manifests may have moved, so another author's file counts too. But unrelated
        // gateways share the default folder.
        newest.filter(|_| settings.state_dir.is_some())
    }

    /// Fails if a file exists but may not be read. It may have the only copy of a key, so nothing
    /// may be stored in its place.
    pub fn check_permissions(state_dir: &Path) -> Result<(), String> {
        for file in existing_files(state_dir) {
            if let Err(error) = fs::File::open(file.path())
                && error.kind() == io::ErrorKind::PermissionDenied
            {
                return Err(format!("cannot read {}: {error}", file.path().display()));
            }
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.held.is_empty() && self.predecessors.is_empty() && self.memory.is_empty()
    }

    /// Replaces the file, or deletes it if there is nothing to store. Errors name the file.
    pub fn store(&self, state_dir: &Path, settings: &Settings) -> Result<(), String> {
        // Another gateway's file is left alone, unless `keep-objects` is off: then no gateway's
        // keys may stay on disk. An unreadable file has no known author, and counts as this
        // gateway's.
        let is_foreign = |file: &StateFile| {
            let content = read(file).whole();
            settings.keep_objects
                && content.is_some_and(|content| content.author.is_another_gateway(settings))
        };
        let (foreign_files, mut obsolete): (Vec<_>, Vec<_>) =
            existing_files(state_dir).into_iter().partition(is_foreign);

        let common = common_file(state_dir);

        // Gateways can share a state directory. If another one owns the common file name, this one
        // uses a name with its ID.
        let file = if foreign_files
            .iter()
            .any(|other| other.path() == common.path())
        {
            own_file(state_dir, settings)
        } else {
            common
        };

        // An empty file is written if others exist. Otherwise the next start would read another
        // gateway's file, and go back to previous certificates (holds) that are no longer in
        // service.
        if !self.is_empty() || !foreign_files.is_empty() {
            self.write(&file).map_err(|error| failure(&file, &error))?;
            obsolete.retain(|other| other.path() != file.path());
        }

        // A damaged file that was set aside can contain keys too.
        if !settings.keep_objects {
            obsolete.push(StateFile::new(state_dir.join(DAMAGED)));
        }
        for file in obsolete {
            file.remove().map_err(|error| failure(&file, &error))?;
        }
        Ok(())
    }

    fn write(&self, file: &StateFile) -> io::Result<()> {
        file.ensure(&Zeroizing::new(serde_json::to_vec(self)?))
    }
}

/// Renames a damaged file so that it is not overwritten, because its keys may be intact.
fn set_aside(file: &StateFile) {
    let path = file.path().with_file_name(DAMAGED);
    if fs::rename(file.path(), &path).is_ok() {
        tracing::warn!(path = %path.display(), "kept the damaged file: recover its keys, or delete it");
    }
}

fn failure(file: &StateFile, error: &io::Error) -> String {
    format!("cannot write {}: {error}", file.path().display())
}

/// Deletes the temporary files with keys that a killed process has left behind.
pub(crate) fn remove_abandoned_drafts(settings: &Settings) {
    if let Some(state_dir) = &state_dir::for_certificates(settings) {
        state_files::remove_abandoned_drafts(state_dir);
    }
}

fn read(file: &StateFile) -> LoadedState<HoldFile> {
    // The parser's error is dropped, because it could quote a key.
    file.load(|text| serde_json::from_slice(&text).ok())
}

/// Returns the files of all gateways, newest first.
fn existing_files(state_dir: &Path) -> Vec<StateFile> {
    let mut found = Vec::new();
    for entry in fs::read_dir(state_dir).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_hold_file) {
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            found.push((Reverse(modified.ok()), entry.path()));
        }
    }

    found.sort();
    found
        .into_iter()
        .map(|(_, path)| StateFile::new(path))
        .collect()
}

/// Returns whether a gateway would choose this file name. An operator's copy has a different name.
fn is_hold_file(name: &str) -> bool {
    let Some(suffix) = name.strip_prefix(NAME) else {
        return false;
    };
    match suffix.strip_suffix(".json") {
        Some("") => true,
        Some(suffix) => suffix
            .strip_prefix('-')
            .is_some_and(|id| id.len() == 2 * ID_SIZE && HEXLOWER.decode(id.as_bytes()).is_ok()),
        None => false,
    }
}

fn common_file(state_dir: &Path) -> StateFile {
    StateFile::new(state_dir.join(format!("{NAME}.json")))
}

fn own_file(state_dir: &Path, settings: &Settings) -> StateFile {
    let id = digest(&SHA256, StateFileAuthor::of(settings).as_bytes());
    let id = HEXLOWER.encode(&id.as_ref()[..ID_SIZE]);
    StateFile::new(state_dir.join(format!("{NAME}-{id}.json")))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Returns the settings for a gateway whose manifests are in a separate folder for each
    /// release.
    fn release(root: &TempDir, name: &str) -> Settings {
        let manifests = root.path().join(name);
        fs::create_dir_all(&manifests).unwrap();

        Settings {
            manifests: vec![manifests],
            state_dir: Some(root.path().to_owned()),
            ..Settings::default()
        }
    }

    fn empty(settings: &Settings) -> HoldFile {
        HoldFile {
            author: StateFileAuthor::of(settings),
            ..HoldFile::default()
        }
    }

    fn store(root: &TempDir, settings: &Settings) {
        empty(settings).store(root.path(), settings).unwrap();
    }

    fn is_loaded_from(author: &Settings, settings: &Settings) -> bool {
        HoldFile::load(settings).is_some_and(|file| file.author == StateFileAuthor::of(author))
    }

    #[test]
    fn moved_manifests_inherit_the_newest_file_only_once() {
        let root = tempfile::tempdir().unwrap();
        let [first, second, third] = ["41", "42", "43"].map(|name| release(&root, name));
        let common = common_file(root.path());
        empty(&first).write(&common).unwrap();
        let written = fs::File::open(common.path()).unwrap();
        written.set_modified(std::time::UNIX_EPOCH).unwrap();

        assert!(is_loaded_from(&first, &second));
        store(&root, &second);
        assert!(is_loaded_from(&second, &second));
        assert!(is_loaded_from(&second, &third));
        assert!(is_loaded_from(&first, &first));
    }

    #[test]
    fn a_damaged_file_is_kept_under_another_name() {
        let root = tempfile::tempdir().unwrap();
        let settings = release(&root, "41");
        common_file(root.path()).write(b"{}").unwrap();

        assert!(HoldFile::load(&settings).is_none());
        store(&root, &settings);
        assert_eq!(fs::read(root.path().join(DAMAGED)).unwrap(), b"{}");
    }

    #[test]
    fn files_are_deleted_without_gateway_or_keep_objects() {
        let root = tempfile::tempdir().unwrap();
        let [first, second, mut third] = ["41", "42", "43"].map(|name| release(&root, name));
        empty(&first).write(&common_file(root.path())).unwrap();
        store(&root, &second);
        let backup = root.path().join("held-certificates-backup.json");
        fs::write(&backup, "{}").unwrap();

        fs::remove_dir(&second.manifests[0]).unwrap();
        store(&root, &third);
        assert!(!own_file(root.path(), &second).path().exists());
        assert!(is_loaded_from(&first, &first));

        third.keep_objects = false;
        store(&root, &third);
        assert!(existing_files(root.path()).is_empty());
        assert!(backup.exists());
    }
}
