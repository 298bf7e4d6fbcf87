//! Manifests in the source directories.
//!
//! If a file becomes invalid, its last valid content stays in use.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use portcullis_store::manifest::has_manifest_extension;

use super::{StoreError, list, malformed, read};
use crate::store::documents::Documents;

pub struct Manifests {
    folders: Vec<PathBuf>,
    cache: Mutex<BTreeMap<PathBuf, CachedManifest>>,
}

#[derive(Default)]
struct CachedManifest {
    /// The last valid content.
    content: Option<Arc<Documents>>,
    /// The error of the current content, to log it once.
    error: Option<StoreError>,
}

impl Manifests {
    pub fn new(folders: Vec<PathBuf>) -> Self {
        Self { folders, cache: Mutex::default() }
    }

    pub fn folders(&self) -> &[PathBuf] {
        &self.folders
    }

    /// Also returns an error if a file has never been valid, so that the result is incomplete.
    pub fn read(&self) -> Result<(Documents, Option<StoreError>), StoreError> {
        let mut known = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *known);
        let (mut all, mut unread) = (Documents::default(), None);
        for folder in &self.folders {
            for path in list(folder)?.into_iter().filter(|path| is_manifest(path)) {
                let mut file = before.remove(&path).unwrap_or_default();
                match documents(&path) {
                    Ok(None) => continue,
                    Ok(Some(documents)) => {
                        file = CachedManifest { content: Some(Arc::new(documents)), error: None }
                    }
                    Err(error) => {
                        if file.error.as_ref() != Some(&error) {
                            tracing::warn!(%error, "invalid manifest, its last valid content stays in use");
                        }
                        file.error = Some(error);
                    }
                }
                match &file.content {
                    Some(documents) => all.extend(documents),
                    None => unread = file.error.clone(),
                }
                known.insert(path, file);
            }
        }
        Ok((all, unread))
    }
}

fn documents(path: &Path) -> Result<Option<Documents>, StoreError> {
    let Some(bytes) = read(path)? else { return Ok(None) };
    let mut documents = Documents::default();
    documents.add(&bytes).map_err(|reason| malformed(path, reason))?;
    Ok(Some(documents))
}

pub fn is_manifest(path: &Path) -> bool {
    let hidden = path.file_name().is_none_or(|name| name.as_encoded_bytes().starts_with(b"."));
    !hidden && path.is_file() && has_manifest_extension(path)
}
