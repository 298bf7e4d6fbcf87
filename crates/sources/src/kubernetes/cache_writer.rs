//! Applies updates to one partition of the on-disk cache, and keeps its label true.
//!
//! The label must never count more objects than there are files, or a kill would look like damage.
//! So the count falls before files are deleted, and rises after they are written.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;

use portcullis_base::clock::{Timestamp, now};
use portcullis_store::objects::ObjectName;

use super::cache::{ObjectCache, ObjectJson, Partition};

/// The files that one check reads. A larger partition takes several checks.
const CHECKED_AT_ONCE: usize = 256;

pub(super) enum CacheUpdate {
    /// The current version of an object, or `None` if it was deleted.
    Object(ObjectName, Option<ObjectJson>),
    /// Removes all other objects.
    Only(HashSet<ObjectName>),
    /// The partition is now complete at this resource version.
    Confirmed(String),
}

/// What a partition should contain, and what is still to be written. Its methods block on I/O.
pub(super) struct PartitionWriter {
    cache: ObjectCache,
    partition: Partition,
    /// The objects that should have a file. The folder cannot tell, as it may have lost some.
    stored: BTreeSet<ObjectName>,
    /// Updates that are new, or whose write has failed.
    pending: BTreeMap<ObjectName, Option<ObjectJson>>,
    /// The resource version and the time at which the partition was last complete.
    confirmed: Option<(String, Timestamp)>,
    /// Objects whose file was found lost, and has not been written since.
    lost: BTreeSet<ObjectName>,
    /// The position in `stored` at which the next check starts.
    next_checked: usize,
    has_failed: bool,
}

impl PartitionWriter {
    pub fn open(cache: &ObjectCache, name: &str) -> Self {
        let partition = cache.partition(name);
        let (label, stored) = cache.prepare(&partition);

        Self {
            cache: cache.clone(),
            partition,
            stored,
            pending: BTreeMap::new(),
            confirmed: label.map(|label| (label.version, label.confirmed)),
            lost: BTreeSet::new(),
            next_checked: 0,
            has_failed: false,
        }
    }

    /// Notes an update for the next [`Self::flush`]. The last one of an object wins.
    pub fn queue(&mut self, update: CacheUpdate) {
        match update {
            CacheUpdate::Object(name, text) => _ = self.pending.insert(name, text),
            CacheUpdate::Only(names) => {
                self.pending
                    .retain(|name, text| text.is_none() || names.contains(name));
                for name in self.stored.iter().filter(|name| !names.contains(name)) {
                    self.pending.insert(name.clone(), None);
                }
            }
            CacheUpdate::Confirmed(version) => self.confirmed = Some((version, now())),
        }
    }

    /// Writes the pending updates. Those that fail stay pending.
    pub fn flush(&mut self) {
        if self.write_objects().is_ok() {
            self.has_failed = false;
            // A failure is reported by the file, and the next repair tries again.
            let _ = self.write_label();
            return;
        }

        // The missing update can be a new guard, so a start must not use the partition. A removal
        // also works on a full disk.
        self.has_failed = true;
        self.partition.remove_label();
    }

    fn write_objects(&mut self) -> io::Result<()> {
        let before = self.stored.len();
        for (name, text) in &self.pending {
            if text.is_none() {
                self.stored.remove(name);
            }
        }
        if self.stored.len() < before && !self.has_failed {
            self.write_label()?;
        }

        // Deletions come first, because they can make the room that the other updates lack.
        for (name, text) in &self.pending {
            if text.is_none() {
                self.partition.remove(name)?;
            }
        }
        while let Some(entry) = self.pending.first_entry() {
            if let Some(text) = entry.get() {
                self.partition.put(entry.key(), text)?;
                self.stored.insert(entry.key().clone());
            }
            self.lost.remove(entry.key());
            entry.remove();
        }
        Ok(())
    }

    fn write_label(&self) -> io::Result<()> {
        let Some((version, time)) = &self.confirmed else {
            return Ok(());
        };
        self.cache
            .confirm(&self.partition, version, *time, self.stored.len())
    }

    /// Repeats failed writes, and checks some files. Returns whether objects were lost, which only
    /// a new list can bring back.
    pub fn repair(&mut self) -> bool {
        // Two gateways for different clusters would otherwise take the folder from each other.
        if self.cache.is_of_another_server(&self.partition) {
            return false;
        }
        self.flush();

        if self.next_checked >= self.stored.len() {
            self.next_checked = 0;
        }
        let mut sample = self
            .stored
            .iter()
            .skip(self.next_checked)
            .take(CHECKED_AT_ONCE);
        self.next_checked += CHECKED_AT_ONCE;
        if sample.all(|name| self.lost.contains(name) || self.partition.is_intact(name)) {
            return false;
        }

        // One list restores all files. An object that it cannot restore causes no second one.
        self.lost = self
            .stored
            .iter()
            .filter(|name| !self.partition.is_intact(name))
            .cloned()
            .collect();
        true
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use portcullis_base::state_files::Loaded;
    use tempfile::TempDir;

    use super::*;

    fn open(folder: &TempDir) -> PartitionWriter {
        let cache = ObjectCache::new(folder.path().join("objects"), "api.test".into());
        PartitionWriter::open(&cache, "services")
    }

    fn write(writer: &mut PartitionWriter, batch: impl IntoIterator<Item = CacheUpdate>) {
        for update in batch {
            writer.queue(update);
        }
        writer.flush();
    }

    fn object(name: &str, text: Option<&str>) -> CacheUpdate {
        let text = text.map(|text| ObjectJson::new(text.as_bytes().to_vec()));
        let (namespace, name) = name.split_once('/').unwrap();
        CacheUpdate::Object(ObjectName::new(namespace, name), text)
    }

    fn confirmed(version: &str) -> CacheUpdate {
        CacheUpdate::Confirmed(version.into())
    }

    /// The cached objects and their version, if a start would find all of them.
    fn content(writer: &PartitionWriter) -> Option<String> {
        let cached = match writer.cache.load(&writer.partition) {
            Loaded::Absent => panic!("the partition counts as never written"),
            Loaded::Whole(cached) if cached.lost == 0 => cached,
            Loaded::Whole(_) | Loaded::Damaged(_) => return None,
        };
        let mut texts: Vec<_> = cached
            .objects
            .iter()
            .map(|text| String::from_utf8_lossy(text))
            .collect();
        texts.sort();
        Some(format!("{} at {}", texts.join(" "), cached.label.version))
    }

    #[test]
    fn the_last_update_of_an_object_wins() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = open(&folder);
        write(&mut writer, [object("shop/old", Some("0")), confirmed("6")]);

        let batch = [
            object("shop/a", Some("1")),
            object("shop/b", Some("2")),
            CacheUpdate::Only(HashSet::from([ObjectName::new("shop", "a")])),
            object("shop/a", Some("3")),
            object("shop/c", Some("4")),
            object("shop/d", Some("5")),
            object("shop/d", None),
            confirmed("7"),
        ];
        write(&mut writer, batch);
        assert_eq!(content(&writer).unwrap(), "3 4 at 7");

        write(&mut writer, [object("shop/c", None)]);
        assert_eq!(content(&writer).unwrap(), "3 at 7");
    }

    #[test]
    fn a_failed_write_closes_the_partition_until_it_is_repeated() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = open(&folder);
        write(&mut writer, [object("shop/a", Some("1")), confirmed("7")]);

        // A file blocks the creation of the folder.
        let obstacle = folder.path().join("objects/services/blog");
        fs::write(&obstacle, "").unwrap();
        write(&mut writer, [object("blog/b", Some("2")), confirmed("8")]);
        assert_eq!(content(&writer), None);

        fs::remove_file(obstacle).unwrap();
        assert!(!writer.repair());
        assert_eq!(content(&writer).unwrap(), "1 2 at 8");
    }

    #[test]
    fn no_later_write_hides_a_deleted_file() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = open(&folder);
        let both = || {
            [
                object("shop/a", Some("1")),
                object("shop/b", Some("2")),
                confirmed("7"),
            ]
        };
        let delete = || fs::remove_file(folder.path().join("objects/services/shop/a")).unwrap();
        write(&mut writer, both());

        delete();
        write(&mut writer, [object("shop/c", Some("3")), confirmed("8")]);
        assert_eq!(content(&writer), None);
        assert_eq!([writer.repair(), writer.repair()], [true, false]);
        write(&mut writer, both());
        assert_eq!(content(&writer).unwrap(), "1 2 3 at 7");

        // The next process writes the first page of its list.
        delete();
        let mut writer = open(&folder);
        write(&mut writer, [object("shop/d", Some("4"))]);
        assert_eq!(content(&writer), None);
    }
}
