//! On-disk cache of the last good version of each manifest, for a start while that is invalid or
//! unreadable.
//!
//! The name of an entry has digests of the manifest's path and of its text, so a start only reads
//! the entries of manifests that have changed. An entry has the path in its first line, a
//! checksum as a YAML comment in its second, and then the objects as JSON, without Secrets, kinds
//! that are not read, and comments. A thread writes the entries, so a change never waits for the
//! disk.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Instant;
use std::{fs, io, iter, mem};

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_base::state_files::{self, Loaded, REPAIR_INTERVAL, StateFile};
use portcullis_base::text::SecretText;
use portcullis_store::manifest::documents;
use portcullis_store::objects::{Element, Kind, ReadyPolicy};

use super::roots::Roots;
use crate::LastGood;

/// In bytes. An entry can be larger than its manifest, because aliases are expanded.
const MAX_SIZE: u64 = 64 << 20;
/// The entries that one repair reads. A larger cache takes several repairs.
const CHECKED_AT_ONCE: usize = 256;
/// The start of the second line of an entry. Earlier releases wrote no such line.
const CHECKSUM: &str = "# checksum ";

type Digest = u128;
/// The digest of the text, by the digest of the path.
type Index = HashMap<Digest, Digest>;
/// Without a manifest, the entry is deleted.
type Update = (Digest, Option<Manifest>);

/// The last good version of a manifest.
struct Manifest {
    path: Arc<PathBuf>,
    text: Arc<SecretText>,
    /// The digest of the original text, if `text` was read from an entry.
    stored_version: Option<Digest>,
}

/// The folder with the entries, and the thread that writes them.
pub struct ManifestCache {
    folder: PathBuf,
    /// Entries of earlier runs whose manifests have not been read yet.
    unclaimed: Index,
    writer: Option<(mpsc::Sender<Update>, JoinHandle<()>)>,
}

impl ManifestCache {
    /// Lists the entries of earlier runs, and starts the writer. If that fails, they are only read.
    pub fn open(folder: PathBuf) -> Self {
        state_files::remove_abandoned_drafts(&folder, |name| name.starts_with(".staged-"));
        let unclaimed = read_index(&folder);
        let (sender, updates) = mpsc::channel();
        let writer = Writer {
            folder: folder.clone(),
            index: unclaimed.clone(),
            manifests: BTreeMap::new(),
            unwritten: BTreeSet::new(),
            next_checked: 0,
        };

        let thread = thread::Builder::new()
            .name("manifest-cache".into())
            .spawn(move || writer.run(&updates));
        let writer = match thread {
            Ok(thread) => Some((sender, thread)),
            Err(error) => {
                tracing::warn!(folder = %folder.display(), %error, "cannot store the last good manifests");
                None
            }
        };
        Self {
            folder,
            unclaimed,
            writer,
        }
    }

    /// Whether [`Self::claim`] has an entry to read.
    pub fn has_other_version(&self, path: &Path, current: &str) -> bool {
        self.unclaimed
            .get(&key_of(path))
            .is_some_and(|version| *version != digest_of(current.as_bytes()))
    }

    /// The text that an earlier run has stored for `path`, unless that came from `current`. Returns
    /// it only once.
    pub fn claim(&mut self, path: &Path, current: Option<&str>) -> Option<String> {
        if self.unclaimed.is_empty() {
            return None;
        }
        let key = key_of(path);
        let version = self.unclaimed.remove(&key)?;
        if current.is_some_and(|text| digest_of(text.as_bytes()) == version) {
            return None;
        }

        match read_entry(&entry(&self.folder, key, version)) {
            Loaded::Whole((_, text)) => {
                if current.is_none() {
                    self.keep(path, version, Arc::new(text.clone().into()));
                }
                Some(text)
            }
            Loaded::Absent => None,
            // A part of an entry could have a route without the object that guards its paths.
            Loaded::Damaged(error) => {
                tracing::warn!(file = %path.display(), %error, "the stored last good version of a manifest is not used");
                None
            }
        }
    }

    /// Returns the remaining entries of manifests in the `unreadable` folders. Deletes all others,
    /// except those of another gateway.
    pub fn claim_rest(&mut self, roots: &Roots, unreadable: &[&PathBuf]) -> Vec<LastGood> {
        let mut kept = Vec::new();
        for (key, version) in mem::take(&mut self.unclaimed) {
            let Some((path, text)) = read_entry(&entry(&self.folder, key, version)).whole() else {
                self.send((key, None));
                continue;
            };

            if unreadable.iter().any(|folder| path.starts_with(folder)) {
                let text = Arc::new(SecretText::from(text));
                self.keep(&path, version, text.clone());
                kept.push(LastGood { path, text });
                continue;
            }

            // A gateway that shares the state directory may be stopped, so only its manifest shows
            // whether it still needs the entry.
            let is_of_another_gateway =
                roots.containing(&path).is_none() && path.try_exists().unwrap_or(true);
            if !is_of_another_gateway {
                self.send((key, None));
            }
        }
        kept
    }

    /// Stores the valid `text` of a manifest, or deletes its entry.
    pub fn set(&self, path: &Arc<PathBuf>, text: Option<Arc<SecretText>>) {
        let manifest = text.map(|text| Manifest {
            path: path.clone(),
            text,
            stored_version: None,
        });
        self.send((key_of(path), manifest));
    }

    /// Has an entry of an earlier run written back if it is lost.
    fn keep(&self, path: &Path, version: Digest, text: Arc<SecretText>) {
        let manifest = Manifest {
            path: Arc::new(path.to_owned()),
            text,
            stored_version: Some(version),
        };
        self.send((key_of(path), Some(manifest)));
    }

    fn send(&self, update: Update) {
        // The thread only ends with this sender.
        if let Some((sender, _)) = &self.writer {
            let _ = sender.send(update);
        }
    }
}

/// Waits for the pending writes.
impl Drop for ManifestCache {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.writer.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}

struct Writer {
    folder: PathBuf,
    index: Index,
    /// The manifests in use. The texts of valid ones are shared with the tree.
    manifests: BTreeMap<Digest, Manifest>,
    /// Manifests whose entry could not be written, or is lost.
    unwritten: BTreeSet<Digest>,
    /// The position in `manifests` at which the next repair starts.
    next_checked: usize,
}

impl Writer {
    fn run(mut self, updates: &mpsc::Receiver<Update>) {
        let mut next_repair = Instant::now() + REPAIR_INTERVAL;
        loop {
            match updates.recv_timeout(next_repair.saturating_duration_since(Instant::now())) {
                Ok(first) => {
                    // Of the updates that wait for one manifest, only the newest is written.
                    let newest: HashMap<_, _> =
                        iter::once(first).chain(updates.try_iter()).collect();
                    for update in newest {
                        self.apply(update);
                    }
                }
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }

            if Instant::now() >= next_repair {
                self.repair();
                next_repair = Instant::now() + REPAIR_INTERVAL;
            }
        }
    }

    /// Replaces or deletes the entry of one manifest.
    fn apply(&mut self, (key, manifest): Update) {
        let outdated = if let Some(manifest) = manifest {
            let version = manifest
                .stored_version
                .unwrap_or_else(|| digest_of(manifest.text.as_bytes()));
            self.manifests.insert(key, manifest);
            let previous = self.index.insert(key, version);
            if previous == Some(version) {
                return;
            }
            self.write(key);
            previous
        } else {
            self.manifests.remove(&key);
            self.unwritten.remove(&key);
            self.index.remove(&key)
        };

        // The old entry is deleted even after a failure, because it can have objects that were
        // removed.
        if let Some(outdated) = outdated {
            let _ = entry(&self.folder, key, outdated).remove();
        }
    }

    /// Checks some entries, and writes those that are lost or whose write has failed.
    fn repair(&mut self) {
        let is_lost = |key: &&Digest| {
            let entry = self.entry_of(**key);
            entry.is_some_and(|entry| read_entry(&entry).whole().is_none())
        };

        let start = if self.next_checked < self.manifests.len() {
            self.next_checked
        } else {
            0
        };
        let mut sample = self.manifests.keys().skip(start).take(CHECKED_AT_ONCE);
        if sample.any(|key| !self.unwritten.contains(key) && is_lost(&key)) {
            self.unwritten = self.manifests.keys().filter(is_lost).copied().collect();
        }
        self.next_checked = start + CHECKED_AT_ONCE;

        // After one failure the others would fail too, each after parsing its manifest.
        while let Some(&key) = self.unwritten.first()
            && self.write(key)
        {}
    }

    /// Writes the entry of a manifest, and returns whether that worked. The file reports a failure.
    fn write(&mut self, key: Digest) -> bool {
        self.unwritten.remove(&key);
        let (Some(Manifest { path, text, .. }), Some(entry)) =
            (self.manifests.get(&key), self.entry_of(key))
        else {
            return true;
        };

        let is_written = encode(path, text).is_ok_and(|content| entry.write(&content).is_ok());
        if !is_written {
            self.unwritten.insert(key);
        }
        is_written
    }

    fn entry_of(&self, key: Digest) -> Option<StateFile> {
        Some(entry(&self.folder, key, *self.index.get(&key)?))
    }
}

/// The objects of a manifest that are cached, each as a document with one line of JSON.
pub(super) fn objects_as_lines(text: &str) -> io::Result<Vec<u8>> {
    let mut objects = Vec::new();
    for mut document in documents(text).filter_map(|document| document.content.ok()) {
        let written = write_objects(&mut document, None, &mut objects);
        document.wipe();
        written?;
    }
    Ok(objects)
}

fn encode(path: &Path, text: &str) -> io::Result<Vec<u8>> {
    let objects = objects_as_lines(text)?;
    let path = serde_json::to_string(&path.to_string_lossy())?;
    let checksum = digest_of(&objects);
    let mut content = format!("{path}\n{CHECKSUM}{checksum:032x}").into_bytes();
    content.extend(objects);
    Ok(content)
}

fn decode(content: &[u8]) -> Option<(PathBuf, String)> {
    let content = str::from_utf8(content).ok()?;
    let (path, mut objects) = content.split_once('\n')?;

    if let Some(rest) = objects.strip_prefix(CHECKSUM) {
        let (checksum, checked) = rest.split_at_checked(32)?;
        if Digest::from_str_radix(checksum, 16).ok()? != digest_of(checked.as_bytes()) {
            return None;
        }
        objects = checked;
    } else if !objects.starts_with("---\n") {
        // This is no entry of an earlier release either.
        return None;
    }
    Some((serde_json::from_str(path).ok()?, objects.into()))
}

/// Appends one line for each object. `list` is the `apiVersion` and the `kind` of items without
/// their own.
fn write_objects(
    element: &mut Element<'_>,
    list: Option<(&str, &str)>,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    let is_policy = list.is_none() && ReadyPolicy::is_meant(element);
    let (implied_version, implied_kind) = list.unzip();
    let version = element
        .get_str("apiVersion")
        .or(implied_version)
        .unwrap_or_default()
        .to_owned();
    let kind = element
        .get_str("kind")
        .or(implied_kind)
        .unwrap_or_default()
        .to_owned();
    let Element::Map(entries) = element else {
        return Ok(());
    };

    if !is_policy && let Some(item_kind) = kind.strip_suffix("List") {
        let Some((_, Element::List(items))) = entries.iter_mut().rfind(|(key, _)| key == "items")
        else {
            return Ok(());
        };
        for item in items {
            write_objects(item, Some((&version, item_kind)), out)?;
        }
        return Ok(());
    }

    // A compiled policy has no type. Other objects get theirs, which a list may only have implied.
    if !is_policy {
        if !is_cached(&version, &kind) {
            return Ok(());
        }
        entries.retain(|(key, _)| key != "apiVersion" && key != "kind");
        entries.extend(
            [("apiVersion", version), ("kind", kind)]
                .map(|(key, text)| (key.into(), Element::String(text.into()))),
        );
    }

    out.extend(b"\n---\n");
    Ok(serde_json::to_writer(out, element)?)
}

fn is_cached(api_version: &str, kind: &str) -> bool {
    let is_read = Kind::with_api()
        .filter(|known| *known != Kind::Secret)
        .any(|known| known.as_str() == kind && known.api_versions().contains(&api_version));
    is_read || (api_version, kind) == ("v1", "Endpoints")
}

fn digest_of(bytes: &[u8]) -> Digest {
    digest(&SHA256, bytes)
        .as_ref()
        .first_chunk()
        .map_or(0, |start| Digest::from_be_bytes(*start))
}

fn key_of(path: &Path) -> Digest {
    digest_of(path.as_os_str().as_encoded_bytes())
}

/// Entries are not synced, because the checksum reveals what a power failure has damaged.
fn entry(folder: &Path, key: Digest, version: Digest) -> StateFile {
    StateFile::in_store(folder, format!("{key:032x}-{version:032x}"))
        .unsynced()
        .at_most(MAX_SIZE)
}

/// Builds the index from the file names, which have the form `KEY-VERSION` in hexadecimal.
///
/// After a crash, a manifest can have two entries. The older one is deleted.
fn read_index(folder: &Path) -> Index {
    let mut index = Index::new();
    for file in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = file.file_name();
        let digests = name.to_str().and_then(|name| name.split_once('-'));
        let digests =
            digests.map(|(key, version)| [key, version].map(|hex| Digest::from_str_radix(hex, 16)));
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

fn read_entry(entry: &StateFile) -> Loaded<(PathBuf, String)> {
    entry.load(|content| decode(&content))
}
