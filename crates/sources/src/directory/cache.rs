//! On-disk cache of the last accepted configuration, which serves if the folders are refused at
//! startup.
//!
//! Each list of roots has a folder, with one entry for each manifest. An entry's file name holds
//! digests of the manifest's path and text, so startup only reads the entries of manifests that have
//! changed. An entry has the path in its first line, a checksum as a YAML comment in its second, and
//! then the objects, of Secrets only the names. The file `accepted` has a checksum of the entries'
//! names, which shows that they belong together.
//!
//! Version 0.6 wrote the same entries directly into the parent folder, each on its own.

#[cfg(test)]
mod tests;
mod writer;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::{fs, io, mem};

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_base::state_files::{self, StateFile};
use portcullis_base::text::SecretText;
use portcullis_store::objects::Kind;
use rustix::fs::{Access, access};

use self::writer::ManifestWriter;
use super::read::read_file;
use super::roots::SourceRoots;
use super::stored_text::{may_add_guard, select_objects, withheld_secret};

/// In bytes. An entry can be larger than its manifest, because aliases are expanded.
const MAX_SIZE: u64 = 64 << 20;
/// The prefix of an entry's second line. Earlier releases wrote no such line.
const CHECKSUM: &str = "# checksum ";
const MARK: &str = "accepted";

type CacheDigest = u128;
/// Maps the digest of a manifest's path to the digest of its text.
type CacheIndex = HashMap<CacheDigest, CacheDigest>;
/// The new texts of some manifests, with `None` for those that need no entry.
type Update = Vec<(Arc<PathBuf>, Option<Arc<SecretText>>)>;

/// The thread that writes the entries, so that a change does not wait for the disk.
pub struct ManifestCache(Option<(mpsc::Sender<Update>, JoinHandle<()>)>);

/// The entries of an earlier run whose manifests have not been read yet.
#[derive(Default)]
pub struct StoredManifests {
    folder: PathBuf,
    index: CacheIndex,
    kind: StoredKind,
    has_match: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum StoredKind {
    #[default]
    Partial,
    Whole,
    OfVersion06,
}

/// How a manifest compares with its accepted version.
pub enum StoredVersion {
    Same,
    Other(String),
    /// It was not part of the accepted configuration.
    New,
    Unknown,
    /// It differs from a version that cannot be used.
    Lost,
}

impl ManifestCache {
    /// Lists the entries for `roots` below `store`, and starts the writer thread.
    pub fn open(store: &Path, roots: &Arc<SourceRoots>) -> (Self, StoredManifests) {
        let paths = roots
            .paths()
            .iter()
            .map(|it| it.as_os_str().as_encoded_bytes());
        let name = short_digest(&Vec::from_iter(paths).join(&0));
        let folder = store.join(format!("{name:032x}"));
        state_files::remove_abandoned_drafts(&folder);

        let index = read_index(&folder);
        let mark = read_mark(&folder);
        // Later configurations may have been accepted, but not stored.
        let is_writable = access(&folder, Access::WRITE_OK).is_ok();
        let (folder_of_stored, stored, kind) = match mark {
            Some((sum, _)) if sum == checksum(&index) && is_writable => {
                (&*folder, index.clone(), StoredKind::Whole)
            }
            None if index.is_empty() => (store, read_index(store), StoredKind::OfVersion06),
            _ => (&*folder, index.clone(), StoredKind::Partial),
        };
        let stored = StoredManifests {
            folder: folder_of_stored.to_owned(),
            index: stored,
            kind,
            has_match: false,
        };

        let (sender, updates) = mpsc::channel();
        let writer = ManifestWriter::new(store.to_owned(), folder, roots.clone(), index);
        let thread = thread::Builder::new().name("manifest-cache".into());
        let thread = thread.spawn(move || writer.run(&updates)).inspect_err(|error| {
            tracing::warn!(folder = %store.display(), %error, "cannot store the accepted manifests");
        });
        (Self(thread.ok().map(|thread| (sender, thread))), stored)
    }

    /// Stores the changes from one accepted configuration to the next. The first call must name all
    /// manifests.
    pub fn update(&self, texts: Update) {
        // Sending cannot fail: the thread runs until this sender is dropped.
        if let Some((sender, _)) = &self.0 {
            let _ = sender.send(texts);
        }
    }
}

/// Waits for the pending writes.
impl Drop for ManifestCache {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}

impl StoredManifests {
    pub fn is_whole(&self) -> bool {
        self.kind == StoredKind::Whole
    }

    /// Returns whether the entries that were taken are a configuration that has served.
    pub fn has_configuration(&self) -> bool {
        self.is_whole() || self.kind == StoredKind::OfVersion06 && self.has_match
    }

    /// Compares a manifest with its entry. `current` is its text, if that is valid.
    pub fn take(&mut self, path: &Path, current: Option<&str>) -> StoredVersion {
        let key = path_key(path);
        let Some(version) = self.index.remove(&key) else {
            return match self.kind {
                StoredKind::Whole => StoredVersion::New,
                _ => StoredVersion::Unknown,
            };
        };
        self.has_match = true;
        if current.is_some_and(|text| short_digest(text.as_bytes()) == version) {
            return StoredVersion::Same;
        }

        let Some((_, text)) = read_entry(&self.folder, key, version) else {
            tracing::warn!(file = %path.display(), "the stored version of a manifest is damaged");
            return StoredVersion::Lost;
        };

        // Serving this version would open what 0.6 has closed.
        if self.kind == StoredKind::OfVersion06
            && let Ok((bytes, _)) = read_file(path)
            && may_add_guard(&String::from_utf8_lossy(&bytes), &text)
        {
            self.kind = StoredKind::Partial;
        }
        StoredVersion::Other(text)
    }

    /// Returns the remaining manifests below `roots`, and whether all entries could be read.
    pub fn take_remaining(
        &mut self,
        roots: &SourceRoots,
    ) -> (Vec<(PathBuf, Arc<SecretText>)>, bool) {
        let mut manifests = Vec::new();
        let mut is_readable = true;
        for (key, version) in mem::take(&mut self.index) {
            match read_entry(&self.folder, key, version) {
                Some((path, text)) if roots.is_relevant(&path) => {
                    self.has_match = true;
                    manifests.push((path, Arc::new(text.into())));
                }
                // Gateways can share a state directory.
                Some(_) => {}
                None => is_readable = false,
            }
        }
        (manifests, is_readable)
    }
}

fn encode(path: &Path, text: &str) -> io::Result<Vec<u8>> {
    // No key is copied to disk.
    let mut secrets = String::new();
    let objects = select_objects(text, |id| match id {
        Some((Kind::Secret, name)) => {
            secrets += &withheld_secret(&name);
            false
        }
        _ => true,
    });
    let objects = format!("\n{objects}{secrets}");
    let path = serde_json::to_string(&path.to_string_lossy())?;
    let checksum = short_digest(objects.as_bytes());
    Ok(format!("{path}\n{CHECKSUM}{checksum:032x}{objects}").into_bytes())
}

fn decode(content: &[u8]) -> Option<(PathBuf, String)> {
    let content = str::from_utf8(content).ok()?;
    let (path, mut objects) = content.split_once('\n')?;

    if let Some(rest) = objects.strip_prefix(CHECKSUM) {
        let (checksum, checked) = rest.split_at_checked(32)?;
        if CacheDigest::from_str_radix(checksum, 16).ok()? != short_digest(checked.as_bytes()) {
            return None;
        }
        objects = checked;
    } else if !objects.starts_with("---\n") {
        // An entry from an earlier release has no checksum, but starts with a separator.
        return None;
    }
    Some((serde_json::from_str(path).ok()?, objects.into()))
}

fn short_digest(bytes: &[u8]) -> CacheDigest {
    digest(&SHA256, bytes)
        .as_ref()
        .first_chunk()
        .map_or(0, |start| CacheDigest::from_be_bytes(*start))
}

fn path_key(path: &Path) -> CacheDigest {
    short_digest(path.as_os_str().as_encoded_bytes())
}

/// Returns a digest of `index` that does not depend on its order.
fn checksum(index: &CacheIndex) -> CacheDigest {
    let entries = index.iter().map(|(key, version)| summand(*key, *version));
    entries.fold(0, CacheDigest::wrapping_add)
}

/// Returns what one entry adds to the [`checksum`].
fn summand(key: CacheDigest, version: CacheDigest) -> CacheDigest {
    (key | 1).wrapping_mul(version)
}

/// Returns a file of the cache. It is not synced, because checksums reveal damage from a power
/// failure.
fn file(folder: &Path, name: &str) -> StateFile {
    let store = folder.parent().unwrap_or(folder);
    let name = Path::new(folder.file_name().unwrap_or_default()).join(name);
    StateFile::in_store(store, name)
        .unsynced()
        .at_most(MAX_SIZE)
}

fn entry(folder: &Path, key: CacheDigest, version: CacheDigest) -> StateFile {
    file(folder, &format!("{key:032x}-{version:032x}"))
}

fn read_entry(folder: &Path, key: CacheDigest, version: CacheDigest) -> Option<(PathBuf, String)> {
    entry(folder, key, version)
        .load(|content| decode(&content))
        .whole()
}

/// Returns the checksum and the first root of the configuration in `folder`.
fn read_mark(folder: &Path) -> Option<(CacheDigest, PathBuf)> {
    let parse = |content: &[u8]| {
        let (sum, root) = str::from_utf8(content).ok()?.split_once('\n')?;
        Some((CacheDigest::from_str_radix(sum, 16).ok()?, root.into()))
    };
    file(folder, MARK).load(|content| parse(&content)).whole()
}

/// Builds the index from the file names, which have the form `KEY-VERSION` in hexadecimal.
///
/// After a crash, a manifest can have two entries. The older one is deleted.
fn read_index(folder: &Path) -> CacheIndex {
    let mut index = CacheIndex::new();
    for file in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = file.file_name();
        let digests = name.to_str().and_then(|name| name.split_once('-'));
        let digests = digests
            .map(|(key, version)| [key, version].map(|hex| CacheDigest::from_str_radix(hex, 16)));
        let Some([Ok(key), Ok(version)]) = digests else {
            continue;
        };

        if let Some(other) = index.insert(key, version) {
            let mut both = [other, version];
            both.sort_by_key(|version| {
                entry(folder, key, *version)
                    .path()
                    .metadata()
                    .and_then(|metadata| metadata.modified())
                    .ok()
            });
            let [older, newer] = both;
            let _ = entry(folder, key, older).remove();
            index.insert(key, newer);
        }
    }
    index
}
