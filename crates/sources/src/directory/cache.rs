//! On-disk cache of the last good version of each manifest, for a start while that is invalid or
//! unreadable.
//!
//! The name of an entry has digests of the manifest's path and of its text, so a start only reads
//! the entries of manifests that have changed. An entry has the path in its first line, and then
//! the objects as JSON, without Secrets, kinds that are not read, and comments. A thread writes the
//! entries, so a change never waits for the disk.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::{fs, iter, mem};

use aws_lc_rs::digest::{SHA256, digest};
use portcullis_base::state_files;
use portcullis_base::text::SecretText;
use portcullis_store::manifest::documents;
use portcullis_store::objects::{Element, Kind, ReadyPolicy};

use crate::LastGood;

/// In bytes. An entry can be larger than its manifest, because aliases are expanded.
const MAX_SIZE: u64 = 64 << 20;

type Digest = u128;
/// The digest of the text, by the digest of the path.
type Index = HashMap<Digest, Digest>;
/// Without a text, the entry is deleted.
type Update = (Digest, Option<(Arc<PathBuf>, Arc<SecretText>)>);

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
        let unclaimed = read_index(&folder);
        let (sender, updates) = mpsc::channel();
        let writer = Writer {
            folder: folder.clone(),
            index: unclaimed.clone(),
            has_failed: false,
        };

        let thread = thread::Builder::new()
            .name("manifest-cache".into())
            .spawn(move || writer.run(&updates));
        let writer = match thread {
            Ok(thread) => Some((sender, thread)),
            Err(error) => {
                report(&folder, &error);
                None
            }
        };
        Self {
            folder,
            unclaimed,
            writer,
        }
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
        read_entry(&entry(&self.folder, key, version)).map(|(_, text)| text)
    }

    /// Returns the remaining entries of manifests in the `unreadable` folders, and deletes all
    /// others.
    pub fn claim_rest(&mut self, unreadable: &[&PathBuf]) -> Vec<LastGood> {
        let mut kept = Vec::new();
        for (key, version) in mem::take(&mut self.unclaimed) {
            if !unreadable.is_empty()
                && let Some((path, text)) = read_entry(&entry(&self.folder, key, version))
                && unreadable.iter().any(|folder| path.starts_with(folder))
            {
                kept.push(LastGood {
                    path,
                    text: Arc::new(text.into()),
                });
            } else {
                self.send((key, None));
            }
        }
        kept
    }

    /// Stores the valid `text` of a manifest, or deletes its entry.
    pub fn set(&self, path: &Arc<PathBuf>, text: Option<Arc<SecretText>>) {
        self.send((key_of(path), text.map(|text| (path.clone(), text))));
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
    /// The last write has failed, and that was logged.
    has_failed: bool,
}

impl Writer {
    /// Of the updates that wait for one manifest, only the newest is written.
    fn run(mut self, updates: &mpsc::Receiver<Update>) {
        while let Ok(first) = updates.recv() {
            let newest: HashMap<_, _> = iter::once(first).chain(updates.try_iter()).collect();
            for update in newest {
                self.apply(update);
            }
        }
    }

    /// Replaces or deletes the entry of one manifest. Of consecutive failures, the first is logged.
    fn apply(&mut self, (key, manifest): Update) {
        let version = manifest
            .as_ref()
            .map(|(_, text)| digest_of(text.as_bytes()));
        if self.index.get(&key) == version.as_ref() {
            return;
        }

        let outdated = self.index.remove(&key);
        if let (Some((path, text)), Some(version)) = (manifest, version) {
            let written = self.write(&entry(&self.folder, key, version), &path, &text);
            match &written {
                Ok(()) => _ = self.index.insert(key, version),
                Err(error) if !self.has_failed => report(&self.folder, error),
                Err(_) => {}
            }
            self.has_failed = written.is_err();
        }

        // The old entry is deleted even after a failure, because it can have objects that were
        // removed.
        if let Some(outdated) = outdated {
            let _ = fs::remove_file(entry(&self.folder, key, outdated));
        }
    }

    /// Does not sync: an entry that a power failure damages counts as missing.
    fn write(&self, entry: &Path, path: &Path, text: &str) -> io::Result<()> {
        let mut content = serde_json::to_vec(&path.to_string_lossy())?;
        for mut document in documents(text).filter_map(|document| document.content.ok()) {
            let written = write_objects(&mut document, None, &mut content);
            document.wipe();
            written?;
        }

        state_files::create_folder(&self.folder)?;
        let staged = self.folder.join(format!("{STAGED}{}", std::process::id()));
        let _ = fs::remove_file(&staged);
        state_files::stage_unsynced_at(&staged, 0o600, &content)?.persist(entry)?;
        Ok(())
    }
}

const STAGED: &str = ".staged-";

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

fn report(folder: &Path, error: &io::Error) {
    tracing::warn!(folder = %folder.display(), %error, "cannot store the last good manifests");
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

fn entry(folder: &Path, key: Digest, version: Digest) -> PathBuf {
    folder.join(format!("{key:032x}-{version:032x}"))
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
                    .metadata()
                    .and_then(|metadata| metadata.modified())
                    .ok()
            });
            let [older, newer] = both;
            let _ = fs::remove_file(entry(folder, key, older));
            index.insert(key, newer);
        }
    }
    index
}

fn read_entry(entry: &Path) -> Option<(PathBuf, String)> {
    let mut content = String::new();
    fs::File::open(entry)
        .ok()?
        .take(MAX_SIZE)
        .read_to_string(&mut content)
        .ok()?;
    let (path, text) = content.split_once('\n')?;
    Some((serde_json::from_str(path).ok()?, text.into()))
}
