//! Loads the MaxMind databases that the settings name, and reloads them when their files change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::{fs, io};

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Severity};
use portcullis_base::state_files::{self, FileVersion, StateFile};
use portcullis_net::memory;
use portcullis_settings::Settings;
use portcullis_snippets::geoip::Database;

/// The folder in the state directory with copies of the last good databases.
const COPIES: &str = "last-good-geoip";

/// The GeoIP databases in memory, by the path of their file.
#[derive(Default)]
pub struct GeoFiles(BTreeMap<PathBuf, LoadedDatabase>);

#[derive(Default)]
struct LoadedDatabase {
    /// The version of the file that was read. `None` forces the next refresh to read it.
    version: Option<FileVersion>,
    /// The last good contents, with their size in bytes.
    database: Option<(Arc<Database>, u64)>,
    error: Option<String>,
    copy: CopyState,
}

/// Whether the state directory has a copy of the database in memory.
#[derive(Default)]
enum CopyState {
    #[default]
    Untried,
    /// The version of the copy, or `None` after a failure.
    Tried(Option<FileVersion>),
    /// A background thread is retrying the copy.
    Retrying(JoinHandle<Option<FileVersion>>),
}

impl CopyState {
    /// Waits for a running retry to finish.
    fn finish(&mut self) {
        *self = match std::mem::take(self) {
            Self::Retrying(thread) => Self::Tried(thread.join().unwrap_or_default()),
            finished => finished,
        };
    }
}

impl GeoFiles {
    /// Reads the files that have changed, which blocks, and puts their databases into `settings`.
    /// Returns whether the [diagnostics](Self::diagnostics) have changed. With `state_dir`, the
    /// last good databases survive a restart.
    pub fn refresh(&mut self, settings: &Settings, state_dir: Option<&Path>) -> bool {
        let files = settings.http_snippet.databases();
        let before = Vec::from_iter(self.diagnostics());
        self.0
            .retain(|path, _| files.iter().any(|file| file.path == *path));

        for file in files {
            let mut loaded = self.0.remove(&file.path).unwrap_or_default();

            // Databases may use a third of the memory, because one that is being replaced is in
            // memory twice.
            let limit = settings
                .memory_limit
                .or_else(memory::limit)
                .map_or(u64::MAX, |limit| limit / 3);
            let used = self
                .0
                .values()
                .flat_map(|other| &other.database)
                .map(|(_, size)| size)
                .sum();

            let name = file.path.to_string_lossy().replace('/', "_");
            let copy = state_dir.map(|folder| StateFile::in_store(&folder.join(COPIES), name));
            loaded.refresh(&file.path, copy.as_ref(), limit.saturating_sub(used));

            file.contents.store(
                loaded
                    .database
                    .as_ref()
                    .map(|(database, _)| database.clone()),
            );

            // Copying reads the file into memory again, so it comes after the previous database is
            // released.
            if let Some(copy) = &copy {
                loaded.keep_copy(&file.path, copy);
            }
            self.0.insert(file.path.clone(), loaded);
        }

        self.diagnostics().ne(before)
    }

    /// Returns a diagnostic for each database file that cannot be used.
    pub fn diagnostics(&self) -> impl Iterator<Item = Diagnostic> {
        self.0.iter().filter_map(|(path, loaded)| {
            let error = loaded.error.as_ref()?;
            let (severity, effect, outcome) = match loaded.database {
                Some(_) => (
                    Severity::Warning,
                    Effect::KeptPrevious,
                    "Its last good version stays in use.",
                ),
                None => (
                    Severity::Error,
                    Effect::UNAVAILABLE,
                    "Routes that depend on it are closed.",
                ),
            };

            let message = format!("Cannot use {}: {error}. {outcome}", path.display());
            Some(
                Diagnostic::general(severity, "use-geoip2", Reason::GeoDatabaseUnusable, message)
                    .with_effect(effect),
            )
        })
    }
}

impl LoadedDatabase {
    /// Reads `path` again if it has changed. After an error, the last good database stays in use:
    /// the one in memory, or else the `copy` that an earlier process stored. `room` is the
    /// available memory in bytes.
    fn refresh(&mut self, path: &Path, copy: Option<&StateFile>, room: u64) {
        let version = FileVersion::of(path);
        if version.is_some() && version == self.version {
            return;
        }
        self.version = version;

        // A running copy uses the memory that the new version needs, and could overwrite the new
        // version's copy.
        self.copy.finish();
        match read(path, room) {
            Ok(database) => {
                self.database = Some(database);
                self.error = None;
                self.copy = CopyState::Untried;
            }
            Err(error) => {
                // A lack of memory or permissions can be fixed without a change to the file, so the
                // next refresh tries again.
                if error.kind() != io::ErrorKind::InvalidData {
                    self.version = None;
                }
                self.error = Some(error.to_string());

                if self.database.is_none()
                    && let Some(copy) = copy
                {
                    self.database = read(copy.path(), room).ok();
                }
            }
        }
    }

    /// Copies the valid file at `path` to the state directory. Tries again if the copy failed or
    /// was lost.
    fn keep_copy(&mut self, path: &Path, copy: &StateFile) {
        let is_running = matches!(&self.copy, CopyState::Retrying(thread) if !thread.is_finished());
        if is_running || self.error.is_some() {
            return;
        }
        self.copy.finish();

        let version = self.version;
        self.copy = match self.copy {
            CopyState::Untried => CopyState::Tried(write_copy(path, version, copy)),
            CopyState::Tried(Some(written)) if FileVersion::of(copy.path()) == Some(written) => {
                return;
            }
            // Retries run on another thread, because a disk can stay full for days and each attempt
            // reads the whole database.
            _ => {
                let path = path.to_owned();
                let copy = copy.clone();
                thread::Builder::new()
                    .name("geoip-copy".into())
                    .spawn(move || write_copy(&path, version, &copy))
                    .map_or(CopyState::Tried(None), CopyState::Retrying)
            }
        };
    }
}

/// Copies `path` if it still has this `version`. Returns the version of the copy.
fn write_copy(path: &Path, version: Option<FileVersion>, copy: &StateFile) -> Option<FileVersion> {
    // The parser has consumed the bytes, so they are read again. If the file has changed since, it
    // may be invalid.
    let bytes = fs::read(path).ok()?;
    if FileVersion::of(path) != version {
        return None;
    }

    if let Some(folder) = copy.path().parent() {
        state_files::remove_abandoned_drafts(folder);
    }
    // `StateFile` reports a failure itself.
    copy.ensure_version(&bytes).ok()
}

/// Reads a database of at most `room` bytes.
fn read(path: &Path, room: u64) -> io::Result<(Arc<Database>, u64)> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    if metadata.len() > room {
        return Err(io::Error::other(
            "the databases are larger than a third of the memory limit: raise that",
        ));
    }

    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let database = Database::parse(fs::read(path)?, path).map_err(invalid)?;
    Ok((Arc::new(database), metadata.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_copy_is_retried_in_the_background() {
        let folder = tempfile::tempdir().unwrap();
        let original = folder.path().join("original");
        fs::write(&original, "database").unwrap();
        let store = folder.path().join(COPIES);
        let copy = StateFile::in_store(&store, "copy");

        let mut loaded = LoadedDatabase {
            version: FileVersion::of(&original),
            ..LoadedDatabase::default()
        };
        let mut starts_thread = || {
            loaded.keep_copy(&original, &copy);
            let is_repeating = matches!(loaded.copy, CopyState::Retrying(_));
            loaded.copy.finish();
            is_repeating
        };

        fs::write(&store, "a file in place of the folder").unwrap();
        assert_eq!([starts_thread(), starts_thread()], [false, true]);

        fs::remove_file(&store).unwrap();
        assert_eq!([starts_thread(), starts_thread()], [true, false]);
        assert_eq!(fs::read(copy.path()).unwrap(), b"database");
    }
}
