//! Reads the MaxMind databases that the settings name, and again when their files change.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::state_files;
use portcullis_net::memory;
use portcullis_settings::Settings;
use portcullis_snippets::geoip::Database;

/// The folder in the state directory with copies of the last good databases.
const COPIES: &str = "last-good-geoip";

/// The GeoIP databases in memory, by the path of their file.
#[derive(Default)]
pub struct GeoFiles(BTreeMap<PathBuf, Loaded>);

#[derive(Default)]
struct Loaded {
    /// The version of the file that was read. With `None`, the next refresh reads it in any case.
    version: Option<FileVersion>,
    /// The last good contents, with their size in bytes.
    database: Option<(Arc<Database>, u64)>,
    error: Option<String>,
}

/// Changes when a file is written or replaced.
#[derive(Clone, Copy, PartialEq)]
struct FileVersion {
    modified: SystemTime,
    size: u64,
    inode: u64,
}

impl FileVersion {
    fn of(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        Some(Self {
            modified: metadata.modified().ok()?,
            size: metadata.len(),
            inode: metadata.ino(),
        })
    }
}

impl GeoFiles {
    /// Reads changed files, which blocks, and puts their databases into `settings`. Returns whether
    /// the [diagnostics](Self::diagnostics) have changed.
    /// With `state_dir`, the last good ones outlive the process.
    pub fn refresh(&mut self, settings: &Settings, state_dir: Option<&Path>) -> bool {
        let files = settings.http_snippet.databases();
        let before = Vec::from_iter(self.diagnostics());
        self.0
            .retain(|path, _| files.iter().any(|file| file.path == *path));

        for file in files {
            let mut loaded = self.0.remove(&file.path).unwrap_or_default();

            // Databases get a third of the memory, because one that is replaced is there twice.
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
            let copy = state_dir.map(|folder| folder.join(COPIES).join(name));
            loaded.refresh(&file.path, copy.as_deref(), limit.saturating_sub(used));

            file.contents.store(
                loaded
                    .database
                    .as_ref()
                    .map(|(database, _)| database.clone()),
            );
            self.0.insert(file.path.clone(), loaded);
        }

        self.diagnostics().ne(before)
    }

    pub fn diagnostics(&self) -> impl Iterator<Item = Diagnostic> {
        self.0.iter().filter_map(|(path, loaded)| {
            let error = loaded.error.as_ref()?;
            let (severity, outcome) = match loaded.database {
                Some(_) => (Severity::Warning, "Its last good version stays in use."),
                None => (
                    Severity::Error,
                    "Requests whose route or access depends on it get 503.",
                ),
            };

            let message = format!("Cannot use {}: {error}. {outcome}", path.display());
            Some(Diagnostic::general(
                severity,
                "use-geoip2",
                Reason::GeoDatabaseUnusable,
                message,
            ))
        })
    }
}

impl Loaded {
    /// Reads `path` again if it has changed. After an error the last good database stays in use:
    /// the one in memory, or else the `copy` that an earlier process stored. `room` is in bytes.
    fn refresh(&mut self, path: &Path, copy: Option<&Path>, room: u64) {
        let version = FileVersion::of(path);
        if version.is_some() && version == self.version {
            return;
        }
        self.version = version;

        match read(path, copy, room) {
            Ok(database) => {
                self.database = Some(database);
                self.error = None;
            }
            Err(error) => {
                // A lack of room or permissions can end without a change of the file.
                if error.kind() != io::ErrorKind::InvalidData {
                    self.version = None;
                }
                self.error = Some(error.to_string());

                if self.database.is_none()
                    && let Some(copy) = copy
                {
                    self.database = read(copy, None, room).ok();
                }
            }
        }
    }
}

/// Reads a database of at most `room` bytes, and stores it at `copy` if it is valid.
fn read(path: &Path, copy: Option<&Path>, room: u64) -> io::Result<(Arc<Database>, u64)> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is no file"));
    }
    if metadata.len() > room {
        return Err(io::Error::other(
            "the databases are larger than a third of the memory limit: raise that",
        ));
    }

    // The parser takes the bytes, so the copy is staged first, and kept only if they are valid.
    let bytes = fs::read(path)?;
    let staged = copy
        .and_then(Path::parent)
        .map(|folder| state_files::stage(folder, &bytes));
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let database = Database::parse(bytes, path).map_err(invalid)?;

    if let (Some(staged), Some(copy)) = (staged, copy)
        && let Err(error) = staged.and_then(|staged| Ok(staged.persist(copy)?))
    {
        tracing::warn!(path = %copy.display(), %error, "cannot store a copy of a database");
    }
    Ok((Arc::new(database), metadata.len()))
}
