//! Background task that writes the on-disk cache.
//!
//! Updates within one second are written together, and only the last one for each object. A full or
//! slow disk affects only the next start: watches do not wait for it unless megabytes are queued.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::clock::now;
use portcullis_store::objects::ObjectName;
use tokio::sync::mpsc;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{Instant, timeout_at};

use super::cache::{Loaded, ObjectCache, ObjectJson};

/// Updates within this time are written together.
const PAUSE: Duration = Duration::from_secs(1);
/// A batch of this size is written immediately.
const MAX_BATCH_SIZE: usize = 4 << 20;
/// Updates that can be queued while the disk is busy.
const QUEUE_LENGTH: usize = 256;

/// Options of the on-disk cache.
#[derive(Clone, Debug)]
pub struct CacheOptions {
    pub folder: PathBuf,
    /// Whether cached objects may be served if the API server is unavailable. `false` while another
    /// generation serves, because its objects may be newer.
    pub restore: bool,
}

enum CacheUpdate {
    /// The current version of an object, or `None` if it was deleted.
    Object(ObjectName, Option<ObjectJson>),
    /// Removes all other objects.
    Only(HashSet<ObjectName>),
    /// The partition is now complete at this resource version.
    Confirmed(String),
}

type UpdateSender = mpsc::Sender<(Arc<str>, CacheUpdate)>;

/// Handle to the cache of all targets.
#[derive(Clone)]
pub(super) struct CacheHandle {
    cache: ObjectCache,
    restore: bool,
    updates: UpdateSender,
}

/// Handle to the cache of one target.
#[derive(Clone)]
pub(super) struct TargetCache {
    cache_handle: CacheHandle,
    partition: Arc<str>,
}

impl CacheHandle {
    /// Spawns the task on the local runtime. It flushes and exits when the last handle is dropped.
    pub fn start(cache_options: &CacheOptions, server: &str) -> Self {
        let cache = ObjectCache::new(cache_options.folder.clone(), server.to_owned());
        let (updates, written) = mpsc::channel(QUEUE_LENGTH);
        spawn_local(write_updates(cache.clone(), written));
        Self {
            cache,
            restore: cache_options.restore,
            updates,
        }
    }

    pub fn of(&self, partition: String) -> TargetCache {
        TargetCache {
            cache_handle: self.clone(),
            partition: partition.into(),
        }
    }
}

impl TargetCache {
    pub fn sibling(&self, partition: String) -> Self {
        self.cache_handle.of(partition)
    }

    pub async fn write_objects(&self, objects: Vec<(ObjectName, Option<ObjectJson>)>) {
        for (name, text) in objects {
            self.update(CacheUpdate::Object(name, text)).await;
        }
    }

    /// Removes all objects except `names`.
    pub async fn retain(&self, names: HashSet<ObjectName>) {
        self.update(CacheUpdate::Only(names)).await;
    }

    /// Marks the cache as complete at `version`.
    pub async fn confirm(&self, version: &str) {
        self.update(CacheUpdate::Confirmed(version.to_owned()))
            .await;
    }

    /// The resource version of the cache, if it may be served.
    pub fn restorable(&self) -> Option<String> {
        if !self.cache_handle.restore {
            return None;
        }
        let cache = &self.cache_handle.cache;
        cache
            .label(&cache.partition(&self.partition))
            .map(|label| label.version)
    }

    /// Loads all cached objects, or only `object`. `None` if the cache must not be served.
    pub async fn restore(&self, object: Option<ObjectName>) -> Option<Loaded> {
        if self.cache_handle.restore {
            self.load(object).await
        } else {
            None
        }
    }

    /// Loads a cached object, even if another generation serves.
    pub async fn last_good(&self, name: ObjectName) -> Option<ObjectJson> {
        self.load(Some(name)).await?.objects.into_iter().next()
    }

    async fn load(&self, object: Option<ObjectName>) -> Option<Loaded> {
        let cache = self.cache_handle.cache.clone();
        let partition = cache.partition(&self.partition);
        let load = move || match object {
            Some(name) => cache.load_one(&partition, &name),
            None => cache.load(&partition),
        };
        spawn_blocking(load).await.ok().flatten()
    }

    async fn update(&self, update: CacheUpdate) {
        // The task ends only when the process does.
        let _ = self
            .cache_handle
            .updates
            .send((self.partition.clone(), update))
            .await;
    }
}

/// Collects updates into batches, and writes each on a blocking thread.
async fn write_updates(cache: ObjectCache, mut updates: mpsc::Receiver<(Arc<str>, CacheUpdate)>) {
    let mut writer = Writer {
        cache,
        prepared: HashSet::new(),
        incomplete: HashSet::new(),
    };

    while let Some(first) = updates.recv().await {
        let until = Instant::now() + PAUSE;
        let mut bytes = size(&first.1);
        let mut batch = vec![first];
        while bytes < MAX_BATCH_SIZE
            && let Ok(Some(next)) = timeout_at(until, updates.recv()).await
        {
            bytes += size(&next.1);
            batch.push(next);
        }

        let written = spawn_blocking(move || {
            writer.write(batch);
            writer
        });
        match written.await {
            Ok(back) => writer = back,
            Err(_) => return,
        }
    }
}

fn size(update: &CacheUpdate) -> usize {
    match update {
        CacheUpdate::Object(_, Some(text)) => text.len(),
        _ => 0,
    }
}

struct Writer {
    cache: ObjectCache,
    /// Partitions that this process has prepared.
    prepared: HashSet<Arc<str>>,
    /// Partitions with a failed write. They keep the resource version at which they were last
    /// complete.
    incomplete: HashSet<Arc<str>>,
}

impl Writer {
    /// Writes a batch. A partition with a failed write counts as incomplete, which is logged once.
    fn write(&mut self, batch: Vec<(Arc<str>, CacheUpdate)>) {
        // Of several updates of an object, or of the label, only the last one is written.
        let key = |partition: &Arc<str>, update: &CacheUpdate| match update {
            CacheUpdate::Object(name, _) => Some((partition.clone(), Some(name.clone()))),
            CacheUpdate::Confirmed(_) => Some((partition.clone(), None)),
            CacheUpdate::Only(_) => None,
        };
        let keys = batch
            .iter()
            .map(|(partition, update)| key(partition, update));
        let last: HashMap<_, _> = keys.zip(0..).collect();

        for (at, (partition, update)) in batch.into_iter().enumerate() {
            let key = key(&partition, &update);
            if key.is_some() && last.get(&key) != Some(&at) {
                continue;
            }
            if let Err(error) = self.write_one(&partition, update)
                && self.incomplete.insert(partition.clone())
            {
                tracing::warn!(
                    what = %partition,
                    %error,
                    "cannot write the on-disk cache: a start without the API server would use outdated objects"
                );
            }
        }
    }

    fn write_one(&mut self, name: &Arc<str>, update: CacheUpdate) -> std::io::Result<()> {
        let partition = self.cache.partition(name);
        if !self.prepared.contains(name) {
            self.cache.prepare(&partition)?;
            self.prepared.insert(name.clone());
        }

        match update {
            CacheUpdate::Object(name, Some(text)) => partition.put(&name, &text),
            CacheUpdate::Object(name, None) => partition.remove(&name),
            CacheUpdate::Only(names) => partition.retain(&names),
            CacheUpdate::Confirmed(_) if self.incomplete.contains(name) => Ok(()),
            CacheUpdate::Confirmed(version) => self.cache.confirm(&partition, &version, now()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn writer(folder: &tempfile::TempDir) -> Writer {
        let cache = ObjectCache::new(folder.path().join("objects"), "api.test".into());
        Writer {
            cache,
            prepared: HashSet::new(),
            incomplete: HashSet::new(),
        }
    }

    fn object(name: &str, text: Option<&str>) -> (Arc<str>, CacheUpdate) {
        let text = text.map(|text| ObjectJson::new(text.as_bytes().to_vec()));
        let (namespace, name) = name.split_once('/').unwrap();
        (
            "services".into(),
            CacheUpdate::Object(ObjectName::new(namespace, name), text),
        )
    }

    fn confirmed(version: &str) -> (Arc<str>, CacheUpdate) {
        ("services".into(), CacheUpdate::Confirmed(version.into()))
    }

    /// The cached objects and their confirmed version.
    fn content(writer: &Writer) -> (Vec<String>, String) {
        let loaded = writer
            .cache
            .load(&writer.cache.partition("services"))
            .expect("a label");
        let texts = loaded
            .objects
            .iter()
            .map(|text| String::from_utf8(text.to_vec()).unwrap());
        let mut texts: Vec<_> = texts.collect();
        texts.sort();
        (texts, loaded.label.version)
    }

    #[test]
    fn the_last_update_of_an_object_wins() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = writer(&folder);
        let only = HashSet::from([ObjectName::new("shop", "a")]);
        writer.write(vec![
            object("shop/a", Some("1")),
            object("shop/b", Some("2")),
            ("services".into(), CacheUpdate::Only(only)),
            object("shop/a", Some("3")),
            object("shop/c", Some("4")),
            object("shop/d", Some("5")),
            object("shop/d", None),
            confirmed("7"),
        ]);
        assert_eq!(content(&writer), (vec!["3".into(), "4".into()], "7".into()));
    }

    #[test]
    fn a_failed_write_prevents_confirmation() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = writer(&folder);
        writer.write(vec![object("shop/a", Some("1")), confirmed("7")]);
        // A file blocks the creation of the folder.
        fs::write(folder.path().join("objects/services/blog"), "").unwrap();
        writer.write(vec![
            object("blog/b", Some("2")),
            object("shop/a", Some("3")),
            confirmed("8"),
        ]);
        assert_eq!(
            content(&writer),
            (vec!["3".into()], "7".into()),
            "the last complete version"
        );
    }
}
