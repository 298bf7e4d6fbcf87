//! On-disk cache of objects, for starting while the API server is unavailable.
//!
//! Each object is one JSON file, `objects/<partition>/<namespace>/<name>`, without unused metadata.
//! Files are replaced by rename, so a crash leaves none half-written. They include private keys, so
//! folders have mode 0700 and files 0600.
//!
//! Files are not synced, so a starting process must prove that it has all of them. A zeroed or
//! truncated file is not a JSON object, and a partition's [`PartitionLabel`] reveals a deleted one. The
//! marker file `objects/.filled/<partition>` reveals the loss of a label or of a whole partition.
//! It also names the API server, so the files of a partition without a label can still be used one
//! by one.
//!
//! If an object's newest version cannot be used, it is stored in `<namespace>.refused/<name>`, next
//! to the last good one.
//!
//! All functions block on I/O. Cached objects pass through the same decoders as API server
//! responses.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use portcullis_base::clock::Timestamp;
use portcullis_base::state_files::{self, Damage, LoadedState, StateFile};
use portcullis_store::manifest::files::is_hidden;
use portcullis_store::objects::{Element, ObjectName};
use serde::de::IgnoredAny;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde::{Deserialize, Serialize as SerializeDerive};
use zeroize::Zeroizing;

/// A serialized object. Wiped when dropped.
pub(super) type ObjectJson = Zeroizing<Vec<u8>>;

/// In bytes. etcd limits objects to 1.5 MiB.
const MAX_FILE_SIZE: u64 = 4 << 20;
/// File name of the [`PartitionLabel`] in each partition.
const LABEL: &str = ".label";
/// The folder with a marker file for each partition that has had objects.
const FILLED: &str = ".filled";
/// The folder of cluster-scoped objects.
const NO_NAMESPACE: &str = "_";
/// The suffix of a folder with refused versions. No namespace has a dot.
const REFUSED: &str = ".refused";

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
    root: PathBuf,
    name: PathBuf,
}

/// A partition's metadata: its API server, and the last time at which it was complete.
#[derive(Debug, PartialEq, Eq, SerializeDerive, Deserialize)]
pub(super) struct PartitionLabel {
    server: String,
    /// The resource version.
    pub version: String,
    pub confirmed: Timestamp,
    /// The partition has at least this many files. Labels of earlier releases have no count.
    #[serde(default)]
    objects: usize,
    /// The stored label is lost or withdrawn, so any object may be missing.
    #[serde(skip)]
    is_partial: bool,
}

impl PartitionLabel {
    /// Returns how many objects count as lost if `found` of them have a file.
    fn lost(&self, found: usize) -> usize {
        if self.is_partial {
            return 1;
        }
        self.objects.saturating_sub(found)
    }
}

/// The content of a partition.
pub(super) struct CachedObjects {
    pub label: PartitionLabel,
    /// Refused versions follow the last good ones, as the store requires.
    pub objects: Vec<ObjectJson>,
    /// The number of files that are missing or unreadable.
    pub lost: usize,
}

/// Deletes the cache in `folder`, including its private keys.
pub fn delete_cache(folder: &Path) {
    if let Err(error) = fs::remove_dir_all(folder)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(folder = %folder.display(), %error, "cannot delete the on-disk cache");
    }
}

/// Returns the name under which an object's refused version is stored.
pub(super) fn refused_version_name(name: &ObjectName) -> ObjectName {
    ObjectName::new(format!("{}{REFUSED}", name.namespace).as_str(), &*name.name)
}

/// Returns the object's real name, if `stored` is the name of a refused version.
pub(super) fn refused_object(stored: &ObjectName) -> Option<ObjectName> {
    let namespace = stored.namespace.strip_suffix(REFUSED)?;
    Some(ObjectName::new(namespace, &*stored.name))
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
            root: self.root.clone(),
            name: name.into(),
        }
    }

    /// Deletes partitions with their marker files, so that they count as never written.
    pub fn delete_partitions(&self, is_obsolete: fn(&str) -> bool) {
        for folder in visible_entries(&self.root) {
            if let Some(name) = folder.file_name().and_then(|name| name.to_str())
                && is_obsolete(name)
            {
                let _ = self.partition(name).filled_mark().remove();
                delete_cache(&folder);
            }
        }
    }

    /// Reads a partition's label. It is absent if the partition has never had objects, or has
    /// another API server's objects.
    pub fn label(&self, partition: &Partition) -> LoadedState<PartitionLabel> {
        let stored = partition.label();
        if !matches!(stored, LoadedState::Whole(_))
            && let Some(partial) = self.partial_label(partition)
        {
            return LoadedState::Whole(partial);
        }

        match stored {
            LoadedState::Whole(label) if label.server != self.server => LoadedState::Absent,
            LoadedState::Absent if partition.was_filled() => LoadedState::Damaged(Damage::Invalid),
            label => label,
        }
    }

    /// Returns a substitute for a missing label, if the marker file shows that the objects are from
    /// this API server.
    fn partial_label(&self, partition: &Partition) -> Option<PartitionLabel> {
        let mark = partition.filled_mark();
        if *mark.read().whole()? != self.server.as_bytes() {
            return None;
        }

        Some(PartitionLabel {
            server: self.server.clone(),
            version: String::new(),
            // The objects are at least as recent as the marker file.
            confirmed: Timestamp::from_unix(mark.path().metadata().ok()?.mtime()),
            objects: 0,
            is_partial: true,
        })
    }

    /// Records that the partition lacks objects. `StateFile` itself reports any failure.
    pub fn mark_partial(&self, partition: &Partition) {
        // Without the marker, a partition without files would count as a kind that does not exist.
        // Even a full disk accepts an empty marker.
        let mark = partition.filled_mark();
        if mark.ensure(self.server.as_bytes()).is_err() {
            let _ = mark.ensure(b"");
        }
        let _ = partition.file(LABEL).remove();
    }

    pub fn belongs_to_another_server(&self, partition: &Partition) -> bool {
        let label = partition.label().whole();
        label.is_some_and(|label| label.server != self.server)
    }

    /// Prepares a partition for writing, and deletes it if its origin is unknown. Returns the label
    /// and the objects that are left.
    pub fn prepare(&self, partition: &Partition) -> (Option<PartitionLabel>, BTreeSet<ObjectName>) {
        // An existing folder may have other permissions. A missing one is created with these.
        let _ = fs::set_permissions(&self.root, Permissions::from_mode(0o700));

        // Without a label, the objects may be from another API server.
        let LoadedState::Whole(label) = self.label(partition) else {
            delete_cache(&partition.path());
            partition.forget_server();
            return (None, partition.names().collect());
        };
        partition.remove_abandoned_drafts();

        // The loss is recorded now, because new files would restore the count and hide it.
        let names: BTreeSet<_> = partition.names().collect();
        if label.lost(names.len()) > 0 {
            self.mark_partial(partition);
            return (None, names);
        }
        (Some(label), names)
    }

    /// Marks the partition as complete at `version`, with this number of `objects`.
    pub fn confirm(
        &self,
        partition: &Partition,
        version: &str,
        confirmed: Timestamp,
        objects: usize,
    ) -> io::Result<()> {
        if objects > 0 {
            partition.filled_mark().ensure(self.server.as_bytes())?;
        }

        let label = PartitionLabel {
            server: self.server.clone(),
            version: version.to_owned(),
            confirmed,
            objects,
            is_partial: false,
        };
        partition.file(LABEL).ensure(&serde_json::to_vec(&label)?)
    }

    /// Reads all objects. The result is `Whole` if the label is, even if objects are lost.
    pub fn load(&self, partition: &Partition) -> LoadedState<CachedObjects> {
        self.load_with(partition, |cached| {
            let mut names: Vec<_> = partition.names().collect();
            names.sort_by_key(|name| name.namespace.ends_with(REFUSED));
            for name in names {
                match partition.object(&name).read() {
                    LoadedState::Whole(text) => cached.objects.push(text),
                    LoadedState::Damaged(_) => cached.lost += 1,
                    LoadedState::Absent => {}
                }
            }
            let found = cached.objects.len() + cached.lost;
            cached.lost += cached.label.lost(found);
        })
    }

    /// Like `load`, for one object. `objects` is empty if it is not cached.
    pub fn load_one(&self, partition: &Partition, name: &ObjectName) -> LoadedState<CachedObjects> {
        self.load_with(partition, |cached| match partition.object(name).read() {
            LoadedState::Whole(text) => cached.objects.push(text),
            LoadedState::Damaged(_) => cached.lost = 1,
            // The label does not say which file is missing, so it can be this one.
            LoadedState::Absent => {
                let found = partition.names().count();
                cached.lost = cached.label.lost(found);
            }
        })
    }

    fn load_with(
        &self,
        partition: &Partition,
        read_objects: impl FnOnce(&mut CachedObjects),
    ) -> LoadedState<CachedObjects> {
        let label = match self.label(partition) {
            LoadedState::Whole(label) => label,
            LoadedState::Absent => return LoadedState::Absent,
            LoadedState::Damaged(damage) => return LoadedState::Damaged(damage),
        };

        let mut cached = CachedObjects {
            label,
            objects: Vec::new(),
            lost: 0,
        };
        read_objects(&mut cached);
        LoadedState::Whole(cached)
    }
}

impl Partition {
    /// Skips the write if the file is unchanged.
    pub fn put(&self, name: &ObjectName, text: &[u8]) -> io::Result<()> {
        self.object(name).ensure(text)
    }

    /// Deletes an object's file, and the namespace's folder if it is then empty.
    pub fn remove(&self, name: &ObjectName) -> io::Result<()> {
        let file = self.object(name);
        file.remove()?;

        if let Some(folder) = file.path().parent() {
            // This fails while the folder has other files.
            let _ = fs::remove_dir(folder);
        }
        Ok(())
    }

    /// Empties the marker file, so that the next start uses no file while the partition has no
    /// label.
    pub fn forget_server(&self) {
        let mark = self.filled_mark();
        if mark.path().exists() {
            let _ = mark.ensure(b"");
        }
    }

    /// Returns whether an object's file exists, and is neither zeroed nor truncated.
    pub fn is_intact(&self, name: &ObjectName) -> bool {
        let parse = |text: ObjectJson| serde_json::from_slice::<IgnoredAny>(&text).ok();
        self.object(name).load(parse).whole().is_some()
    }

    fn label(&self) -> LoadedState<PartitionLabel> {
        self.file(LABEL)
            .load(|text| serde_json::from_slice(&text).ok())
    }

    /// Returns whether the partition has ever had objects. Caches from earlier releases have no
    /// marker files, so object files count too.
    fn was_filled(&self) -> bool {
        self.filled_mark().path().exists() || self.names().next().is_some()
    }

    fn filled_mark(&self) -> StateFile {
        StateFile::in_store(&self.root, Path::new(FILLED).join(&self.name)).unsynced()
    }

    /// Returns an object's file. Names were checked when the object was decoded: none has a slash,
    /// a leading dot or more than 253 bytes.
    fn object(&self, name: &ObjectName) -> StateFile {
        let namespace = if name.namespace.is_empty() {
            NO_NAMESPACE
        } else {
            &name.namespace
        };
        self.file(Path::new(namespace).join(&*name.name))
    }

    fn file(&self, name: impl AsRef<Path>) -> StateFile {
        StateFile::in_store(&self.root, self.name.join(name))
            .unsynced()
            .at_most(MAX_FILE_SIZE)
    }

    fn path(&self) -> PathBuf {
        self.root.join(&self.name)
    }

    /// Returns the objects that have a file.
    fn names(&self) -> impl Iterator<Item = ObjectName> + use<> {
        let files = visible_entries(&self.path()).flat_map(|folder| visible_entries(&folder));
        files.filter_map(|file| {
            let namespace = match file.parent()?.file_name()?.to_str()? {
                NO_NAMESPACE => "",
                namespace => namespace,
            };
            Some(ObjectName::new(namespace, file.file_name()?.to_str()?))
        })
    }

    fn remove_abandoned_drafts(&self) {
        state_files::remove_abandoned_drafts(&self.path());

        for folder in visible_entries(&self.path()) {
            state_files::remove_abandoned_drafts(&folder);
        }
    }
}

fn visible_entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| !is_hidden(path))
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
                    map.serialize_entry("metadata", &ReducedMetadata(entries))?;
                }
                _ => map.serialize_entry(key, value)?,
            }
        }
        map.end()
    }
}

type FieldList<'a> = [(std::borrow::Cow<'a, str>, Element<'a>)];

struct ReducedMetadata<'a>(&'a FieldList<'a>);

impl Serialize for ReducedMetadata<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        const READ: [&str; 9] = [
            "name",
            "namespace",
            "uid",
            "resourceVersion",
            "generation",
            "creationTimestamp",
            "deletionTimestamp",
            "labels",
            "annotations",
        ];

        let read = self.0.iter().filter(|(key, _)| READ.contains(&&**key));
        let mut map = serializer.serialize_map(None)?;
        for (key, value) in read {
            match (&**key, value) {
                ("annotations", Element::Map(entries)) => {
                    map.serialize_entry("annotations", &ReducedAnnotations(entries))?
                }
                _ => map.serialize_entry(key, value)?,
            }
        }
        map.end()
    }
}

/// Annotations without kubectl's copy of the whole object.
struct ReducedAnnotations<'a>(&'a FieldList<'a>);

impl Serialize for ReducedAnnotations<'_> {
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
