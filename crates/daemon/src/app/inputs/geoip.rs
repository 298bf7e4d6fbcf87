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

/// In the state directory.
const COPIES: &str = "last-good-geoip";

#[derive(Default)]
pub struct GeoFiles(BTreeMap<PathBuf, Loaded>);

#[derive(Default)]
struct Loaded {
    /// Of the file as it was read. `None` repeats an attempt that failed for lack of room or permissions.
    stamp: Option<(SystemTime, u64, u64)>,
    /// The last good contents, with their size in bytes.
    database: Option<(Arc<Database>, u64)>,
    error: Option<String>,
}

impl GeoFiles {
    /// Blocks. Puts the databases into `settings`, and returns whether the [diagnostics](Self::diagnostics) have changed.
    /// With `state_dir`, the last good ones outlive the process.
    pub fn refresh(&mut self, settings: &Settings, state_dir: Option<&Path>) -> bool {
        let files = settings.http_snippet.databases();
        let before = Vec::from_iter(self.diagnostics());
        self.0
            .retain(|path, _| files.iter().any(|file| file.path == *path));
        for file in files {
            let mut loaded = self.0.remove(&file.path).unwrap_or_default();
            // A file that is replaced is in memory twice.
            let limit = settings
                .memory_limit
                .or_else(memory::limit)
                .map_or(u64::MAX, |limit| limit / 3);
            let used = self
                .0
                .values()
                .flat_map(|it| &it.database)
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
        self.0.iter().filter_map(
            |(
                path,
                Loaded {
                    database, error, ..
                },
            )| {
                let (severity, outcome) = match database {
                    Some(_) => (Severity::Warning, "Its last good version stays in use."),
                    None => (
                        Severity::Error,
                        "Requests whose route or access depends on it get 503.",
                    ),
                };
                let message = format!(
                    "Cannot use {}: {}. {outcome}",
                    path.display(),
                    error.as_ref()?
                );
                Some(Diagnostic::general(
                    severity,
                    "use-geoip2",
                    Reason::GeoDatabaseUnusable,
                    message,
                ))
            },
        )
    }
}

impl Loaded {
    fn refresh(&mut self, path: &Path, copy: Option<&Path>, room: u64) {
        let stamp = fs::metadata(path)
            .and_then(|it| Ok((it.modified()?, it.len(), it.ino())))
            .ok();
        if stamp.is_some() && stamp == self.stamp {
            return;
        }
        let outcome = read(path, copy, room);
        let may_pass = outcome
            .as_ref()
            .is_err_and(|error| error.kind() != io::ErrorKind::InvalidData);
        self.stamp = stamp.filter(|_| !may_pass);
        self.error = outcome.as_ref().err().map(ToString::to_string);
        self.database = outcome
            .ok()
            .or(self.database.take())
            .or_else(|| read(copy?, None, room).ok());
    }
}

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
    let bytes = fs::read(path)?;
    let staged = copy
        .and_then(Path::parent)
        .map(|folder| state_files::stage(folder, &bytes));
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let database = Database::parse(bytes, path).map_err(invalid)?;
    if let Some((staged, copy)) = staged.zip(copy)
        && let Err(error) = staged.and_then(|staged| Ok(staged.persist(copy)?))
    {
        tracing::warn!(path = %copy.display(), %error, "cannot store a copy of a database");
    }
    Ok((Arc::new(database), metadata.len()))
}
