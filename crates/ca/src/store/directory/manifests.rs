//! Manifests in the source directories.
//!
//! If a file becomes invalid or its folder unreadable, its last valid content stays in use.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use portcullis_store::manifest::files::{FileListing, MAX_FILE_SIZE};

use super::{StoreError, StoredKind, failed, malformed, read_up_to};
use crate::store::documents::ManifestObjects;

/// How many times the folders are read if their files keep changing during the read.
const MAX_ATTEMPTS: usize = 4;

/// Reads the source directories, and remembers the last valid content of each file.
pub struct CaManifestReader {
    folders: Vec<PathBuf>,
    state: PathBuf,
    cache: Mutex<BTreeMap<PathBuf, CachedManifest>>,
}

#[derive(Clone, Default)]
struct CachedManifest {
    /// The last valid content.
    content: Option<Arc<ManifestObjects>>,
    /// The error of the current content, to log it once.
    error: Option<StoreError>,
}

impl CaManifestReader {
    /// Creates the cache. The CA's own objects in `state` do not count as manifests, even if they
    /// are below one of the `folders`.
    pub fn new(folders: Vec<PathBuf>, state: &Path) -> Self {
        Self {
            folders,
            state: state.to_owned(),
            cache: Mutex::default(),
        }
    }

    pub fn folders(&self) -> &[PathBuf] {
        &self.folders
    }

    pub fn list(&self) -> FileListing {
        let mut listing = FileListing::of(self.folders.iter().map(PathBuf::as_path));
        let own = [StoredKind::Secret, StoredKind::ConfigMap]
            .map(|kind| fs::canonicalize(self.state.join(kind.folder())).ok());

        // The CA's own files are at `STATE/KIND/NAMESPACE/NAME.json`.
        let is_own = |path: &Path| {
            let Some(folder) = path.ancestors().nth(2) else {
                return false;
            };
            let is_named_as_kind = folder.ends_with(StoredKind::Secret.folder())
                || folder.ends_with(StoredKind::ConfigMap.folder());
            is_named_as_kind
                && fs::canonicalize(folder).is_ok_and(|folder| own.contains(&Some(folder)))
        };
        listing.files.retain(|path| !is_own(path));
        listing
    }

    /// Returns the objects of all manifests, with an error if they may be incomplete.
    pub fn read(&self) -> (ManifestObjects, Option<StoreError>) {
        let mut known = self.cache.lock();
        let mut listing = self.list();
        for _ in 0..MAX_ATTEMPTS {
            let files = read_listed(&listing, &known);

            // A file that moves during the read appears in neither location, which would delete its
            // accounts' keys.
            let again = self.list();
            if again.manifests().eq(listing.manifests()) {
                *known = files;
                let unlisted = listing
                    .unreadable
                    .first()
                    .map(|(folder, error)| failed(folder, error));
                return combine(&known, unlisted);
            }
            listing = again;
        }

        combine(
            &known,
            Some(StoreError::Unavailable(
                "the manifests changed during every attempt to read them".to_owned(),
            )),
        )
    }
}

/// Parses the listed manifests. One that cannot be read keeps its content from `before`, so that
/// its accounts do not count as deleted.
fn read_listed(
    listing: &FileListing,
    before: &BTreeMap<PathBuf, CachedManifest>,
) -> BTreeMap<PathBuf, CachedManifest> {
    // The files in a folder that cannot be listed are kept as they were.
    let mut files = BTreeMap::new();
    for (path, file) in before {
        if listing
            .unreadable
            .iter()
            .any(|(folder, _)| path.starts_with(folder))
        {
            files.insert(path.clone(), file.clone());
        }
    }

    for path in listing.manifests() {
        let file = match documents(path) {
            // The file was deleted after it was listed.
            Ok(None) => continue,
            Ok(Some(documents)) => CachedManifest {
                content: Some(Arc::new(documents)),
                error: None,
            },
            Err(error) => {
                let before = before.get(path).cloned().unwrap_or_default();

                // Each error is logged once, not on every read.
                if before.error.as_ref() != Some(&error) {
                    tracing::warn!(%error, "invalid manifest, its last valid content stays in use");
                }
                CachedManifest {
                    error: Some(error),
                    ..before
                }
            }
        };
        files.insert(path.clone(), file);
    }
    files
}

fn combine(
    files: &BTreeMap<PathBuf, CachedManifest>,
    mut unread: Option<StoreError>,
) -> (ManifestObjects, Option<StoreError>) {
    let mut all = ManifestObjects::default();
    for file in files.values() {
        match &file.content {
            Some(documents) => all.extend(documents),
            None => unread = file.error.clone(),
        }
    }
    (all, unread)
}

fn documents(path: &Path) -> Result<Option<ManifestObjects>, StoreError> {
    let Some(bytes) = read_up_to(path, MAX_FILE_SIZE)? else {
        return Ok(None);
    };
    let mut documents = ManifestObjects::default();
    documents
        .add(&bytes)
        .map_err(|reason| malformed(path, reason))?;
    Ok(Some(documents))
}
