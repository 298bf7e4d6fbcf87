//! The caches in the state directory, which stand in for a source that is unavailable at startup.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use portcullis_base::state_files::{self, StateFile};
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_snapshot::backends::clusters::hash;
use portcullis_sources::kubernetes::delete_cache;
use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};

const OBJECT_CACHE: &str = "objects";
const MANIFEST_CACHE: &str = "last-good-manifests";

/// Identifies the gateway that wrote a file, by its first manifest folder. It is empty in a
/// cluster, and in files from earlier releases.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StateFileAuthor(String);

impl StateFileAuthor {
    pub fn of(settings: &Settings) -> Self {
        let Some(folder) = settings.manifests.first() else {
            return Self::default();
        };
        let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.clone());
        // This removes a trailing slash.
        let folder: PathBuf = folder.components().collect();
        Self(folder.to_string_lossy().into_owned())
    }

    /// Whether the file belongs to another gateway and must be left alone. That gateway may be
    /// stopped, so only its manifest folder shows that it still exists.
    pub fn is_another_gateway(&self, settings: &Settings) -> bool {
        *self != Self::of(settings) && Path::new(&self.0).try_exists().unwrap_or(true)
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// Creates the state directory. The gateway also works without one.
pub(crate) fn create(settings: &Settings) {
    let Some(folder) = &settings.state_dir else {
        return;
    };

    let created = state_files::create_folder(folder);
    let usable = created.and_then(|()| Ok(access(folder, Access::WRITE_OK | Access::EXEC_OK)?));
    if let Err(error) = usable {
        tracing::warn!(state_dir = %folder.display(), %error, "the state directory is not usable");
    }
}

/// Returns the state directory if it keeps copies of files. A pod's state directory does not,
/// because it is in memory.
pub(crate) fn for_last_good_files(settings: &Settings) -> Option<&Path> {
    if !settings.keep_objects || settings.source != SourceKind::Directory {
        return None;
    }
    settings.state_dir.as_deref()
}

/// Returns the folder for the last accepted manifests, if they are stored. They need no `state-dir`,
/// because a typo would otherwise keep the gateway from starting.
pub(crate) fn manifest_cache(settings: &Settings) -> Option<PathBuf> {
    let folder = state_files::folder(settings.state_dir.as_deref()).ok()?;
    let is_stored = settings.keep_objects && settings.source == SourceKind::Directory;
    is_stored.then(|| folder.join(MANIFEST_CACHE))
}

/// Returns the folder for the gate's state. On one machine it needs no `state-dir`, because the
/// gateway can have the only copy of a key.
pub(crate) fn for_certificates(settings: &Settings) -> Option<PathBuf> {
    let has_default = settings.keep_objects && settings.source == SourceKind::Directory;
    let default = || state_files::folder(None).ok().filter(|_| has_default);
    settings.state_dir.clone().or_else(default)
}

/// Returns the file for the backends that fail when the gateway stops. Like the manifests, it needs
/// no `state-dir`.
pub(crate) fn failing_backends(settings: &Settings) -> Option<StateFile> {
    let path = manifest_cache(settings)?.with_file_name("failing-backends");
    Some(StateFile::new(path).unsynced())
}

/// Whether the settings `file` had keys when a gateway last read it.
pub(crate) fn had_settings(settings: &Settings, file: Option<&Path>) -> bool {
    settings_mark(settings, file).is_some_and(|mark| mark.exists())
}

/// Records whether the settings `file` has keys, so that the next start can refuse an emptied one.
/// The settings themselves are not stored, because some are secret.
pub(crate) fn remember_settings(settings: &Settings, file: Option<&Path>, has_keys: bool) {
    let Some(mark) = settings_mark(settings, file) else {
        return;
    };
    // `create` reports a state directory that is not usable.
    if has_keys {
        let mut options = File::options();
        let _ = options.append(true).create(true).mode(0o600).open(mark);
    } else {
        let _ = fs::remove_file(mark);
    }
}

/// Returns the path of the marker file. Several gateways can share a state directory, so its name
/// depends on the settings file.
fn settings_mark(settings: &Settings, file: Option<&Path>) -> Option<PathBuf> {
    let digest = hash(&[&std::path::absolute(file?).ok()?.to_string_lossy()]);
    Some(for_last_good_files(settings)?.join(format!("had-settings-{digest:016x}")))
}

/// Returns the folder for the objects from the API server, if they are stored.
pub(crate) fn object_cache(settings: &Settings) -> Option<PathBuf> {
    if !settings.keep_objects || !settings.source.capabilities().api_server {
        return None;
    }
    Some(settings.state_dir.as_ref()?.join(OBJECT_CACHE))
}

/// Deletes the caches that the current settings no longer use.
pub(crate) fn delete_disabled_caches(settings: &Settings) {
    let Some(folder) = &settings.state_dir else {
        return;
    };

    if object_cache(settings).is_none() {
        delete_cache(&folder.join(OBJECT_CACHE));
    }
    if manifest_cache(settings).is_none() {
        delete_cache(&folder.join(MANIFEST_CACHE));
    }
}
