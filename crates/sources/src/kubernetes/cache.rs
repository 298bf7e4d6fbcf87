//! On-disk cache of objects, for a start while the API server is unavailable.
//!
//! Each object is one JSON file, `objects/<partition>/<namespace>/<name>`, without unused metadata.
//! Files are replaced by rename, so a crash leaves none half-written. They include private keys:
//! folders have mode 0700 and files 0600.
//!
//! All functions block on I/O. Cached objects pass through the same decoders as responses of the
//! API server.

use std::collections::HashSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use portcullis_base::clock::Timestamp;
use portcullis_base::state_files;
use portcullis_store::manifest::files::is_hidden;
use portcullis_store::objects::{Element, ObjectName};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde::{Deserialize, Serialize as SerializeDerive};
use zeroize::Zeroizing;

/// A serialized object. Wiped when dropped.
pub(super) type ObjectJson = Zeroizing<Vec<u8>>;

/// In bytes. etcd limits objects to 1.5 MiB.
const MAX_FILE_SIZE: u64 = 4 << 20;
/// File name of the [`Label`] in each partition.
const LABEL: &str = ".label";
/// The folder of cluster-scoped objects.
const NO_NAMESPACE: &str = "_";

/// The cache of all targets.
#[derive(Clone, Debug)]
pub(super) struct ObjectCache {
    root: PathBuf,
    /// The API server that the objects came from.
    server: String,
}

/// The folder of one target.
#[derive(Debug)]
pub(super) struct Partition {
    path: PathBuf,
}

/// The API server of a partition, and the last time at which it was complete.
#[derive(Debug, PartialEq, Eq, SerializeDerive, Deserialize)]
pub(super) struct Label {
    server: String,
    /// The resource version.
    pub version: String,
    pub confirmed: Timestamp,
}

pub(super) struct Loaded {
    pub label: Label,
    pub objects: Vec<ObjectJson>,
    /// Files that could not be read.
    pub unreadable: usize,
}

/// Deletes the cache in `folder`, including its private keys.
pub fn delete_cache(folder: &Path) {
    if let Err(error) = ignore_absence(fs::remove_dir_all(folder)) {
        tracing::warn!(folder = %folder.display(), %error, "cannot delete the on-disk cache");
    }
}

/// Serializes an object for the cache.
pub(super) fn to_cached_json(object: &Element<'_>) -> ObjectJson {
    // Serializing plain values cannot fail.
    Zeroizing::new(serde_json::to_vec(&Reduced(object)).unwrap_or_default())
}

impl ObjectCache {
    pub fn new(root: PathBuf, server: String) -> Self {
        Self { root, server }
    }

    pub fn partition(&self, name: &str) -> Partition {
        Partition {
            path: self.root.join(name),
        }
    }

    /// `None` if the label is missing or belongs to another API server.
    pub fn label(&self, partition: &Partition) -> Option<Label> {
        let text = read(&partition.path.join(LABEL)).ok()?;
        let label: Label = serde_json::from_slice(&text).ok()?;
        (label.server == self.server).then_some(label)
    }

    /// Creates the folder, and deletes the objects of any other API server.
    pub fn prepare(&self, partition: &Partition) -> io::Result<()> {
        if self.label(partition).is_none() {
            ignore_absence(fs::remove_dir_all(&partition.path))?;
        }
        state_files::create_folder(&partition.path)?;
        // An existing folder may have other permissions.
        fs::set_permissions(&self.root, Permissions::from_mode(0o700))
    }

    /// Marks the partition as complete at `version`.
    pub fn confirm(&self, partition: &Partition, version: &str, now: Timestamp) -> io::Result<()> {
        let label = Label {
            server: self.server.clone(),
            version: version.to_owned(),
            confirmed: now,
        };
        partition.write_file(&partition.path.join(LABEL), &serde_json::to_vec(&label)?)
    }

    /// `None` if the partition was never complete or belongs to another API server.
    pub fn load(&self, partition: &Partition) -> Option<Loaded> {
        let mut loaded = Loaded {
            label: self.label(partition)?,
            objects: Vec::new(),
            unreadable: 0,
        };
        for path in partition.files() {
            match read(&path) {
                Ok(text) => loaded.objects.push(text),
                Err(_) => loaded.unreadable += 1,
            }
        }
        Some(loaded)
    }

    /// Like `load`, for one object. `objects` is empty if it is not cached.
    pub fn load_one(&self, partition: &Partition, name: &ObjectName) -> Option<Loaded> {
        let label = self.label(partition)?;
        let (objects, unreadable) = match read(&partition.path_of(name)) {
            Ok(text) => (vec![text], 0),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (Vec::new(), 0),
            Err(_) => (Vec::new(), 1),
        };
        Some(Loaded {
            label,
            objects,
            unreadable,
        })
    }
}

impl Partition {
    /// Skips the write if the file is unchanged.
    pub fn put(&self, name: &ObjectName, text: &[u8]) -> io::Result<()> {
        let path = self.path_of(name);
        if read(&path).is_ok_and(|known| *known == text) {
            return Ok(());
        }
        if let Some(folder) = path.parent() {
            state_files::create_folder(folder)?;
        }
        self.write_file(&path, text)
    }

    pub fn remove(&self, name: &ObjectName) -> io::Result<()> {
        remove(&self.path_of(name))
    }

    /// Deletes all objects except `names`.
    pub fn retain(&self, names: &HashSet<ObjectName>) -> io::Result<()> {
        let wanted: HashSet<_> = names.iter().map(|name| self.path_of(name)).collect();
        for path in self.files().filter(|path| !wanted.contains(path)) {
            remove(&path)?;
        }
        Ok(())
    }

    /// Names were checked when the object was decoded: none has a slash, a dot in front or more
    /// than 253 bytes.
    fn path_of(&self, name: &ObjectName) -> PathBuf {
        let namespace = if name.namespace.is_empty() {
            NO_NAMESPACE
        } else {
            &name.namespace
        };
        self.path.join(namespace).join(&*name.name)
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> + use<> {
        let entries = |path: &Path| {
            fs::read_dir(path)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
        };
        let folders = entries(&self.path).filter(|path| !is_hidden(path));
        folders.flat_map(move |folder| entries(&folder).collect::<Vec<_>>())
    }

    fn write_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        // The process ID is unique enough: each generation has one writer.
        let staged = self.path.join(format!(".{}", std::process::id()));
        remove(&staged)?;
        state_files::stage_unsynced_at(&staged, 0o600, bytes)?.persist(path)?;
        Ok(())
    }
}

fn remove(path: &Path) -> io::Result<()> {
    ignore_absence(fs::remove_file(path))
}

fn ignore_absence(removal: io::Result<()>) -> io::Result<()> {
    match removal {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn read(path: &Path) -> io::Result<ObjectJson> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    if size > MAX_FILE_SIZE {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    // Allocated once, because a reallocation would leave a copy in memory.
    let mut text = Zeroizing::new(Vec::with_capacity(
        usize::try_from(size).unwrap_or_default() + 1,
    ));
    file.take(MAX_FILE_SIZE).read_to_end(&mut text)?;
    Ok(text)
}

/// An object without unused metadata.
struct Reduced<'a>(&'a Element<'a>);

impl Serialize for Reduced<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Element::Map(entries) = self.0 else {
            return self.0.serialize(serializer);
        };
        let mut map = serializer.serialize_map(None)?;
        for (key, value) in entries {
            match (&**key, value) {
                ("metadata", Element::Map(entries)) => {
                    map.serialize_entry("metadata", &Metadata(entries))?;
                }
                _ => map.serialize_entry(key, value)?,
            }
        }
        map.end()
    }
}

type Entries<'a> = [(std::borrow::Cow<'a, str>, Element<'a>)];

struct Metadata<'a>(&'a Entries<'a>);

impl Serialize for Metadata<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        const READ: [&str; 8] = [
            "name",
            "namespace",
            "uid",
            "resourceVersion",
            "generation",
            "creationTimestamp",
            "labels",
            "annotations",
        ];

        let read = self.0.iter().filter(|(key, _)| READ.contains(&&**key));
        let mut map = serializer.serialize_map(None)?;
        for (key, value) in read {
            match (&**key, value) {
                ("annotations", Element::Map(entries)) => {
                    map.serialize_entry("annotations", &Annotations(entries))?
                }
                _ => map.serialize_entry(key, value)?,
            }
        }
        map.end()
    }
}

/// Annotations without kubectl's copy of the whole object.
struct Annotations<'a>(&'a Entries<'a>);

impl Serialize for Annotations<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ours = |key: &str| key != "kubectl.kubernetes.io/last-applied-configuration";
        serializer.collect_map(
            self.0
                .iter()
                .filter(|(key, _)| ours(key))
                .map(|(key, value)| (key, value)),
        )
    }
}

#[cfg(test)]
mod tests;
