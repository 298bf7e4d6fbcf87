//! The background task that writes the on-disk cache.
//!
//! Updates within one second are written together, and only the last one for each object. A full or
//! slow disk affects only the next start: watches do not wait for it unless megabytes are queued.
//! Between updates, the task retries failed writes, and asks the watches for objects whose files
//! are lost.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::state_files::{Damage, LoadedState, REPAIR_INTERVAL};
use portcullis_store::objects::ObjectName;
use tokio::sync::{mpsc, watch};
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{Instant, timeout_at};

use super::cache::{CachedObjects, ObjectCache, ObjectJson};
use super::cache_writer::{CacheUpdate, PartitionWriter};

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
    /// After a signal, the queued updates are the last ones that are written.
    pub stop: watch::Receiver<()>,
}

type UpdateSender = mpsc::Sender<(Arc<str>, CacheUpdate)>;

/// The writer's end of the queue.
struct UpdateReceiver {
    updates: mpsc::Receiver<(Arc<str>, CacheUpdate)>,
    stop: watch::Receiver<()>,
}

impl UpdateReceiver {
    /// Returns the next update, or `None` if there will be no more. It is safe to cancel.
    async fn recv(&mut self) -> Option<(Arc<str>, CacheUpdate)> {
        tokio::select! {
            biased;
            Ok(()) = self.stop.changed() => self.updates.close(),
            update = self.updates.recv() => return update,
        }
        self.updates.recv().await
    }
}

/// How often each partition has lost files.
type LossCounts = HashMap<Arc<str>, u64>;

/// Handle to the cache of all targets.
#[derive(Clone)]
pub(super) struct CacheHandle {
    cache: ObjectCache,
    restore: bool,
    updates: UpdateSender,
    losses: watch::Receiver<LossCounts>,
}

/// Handle to the cache of one target.
#[derive(Clone)]
pub(super) struct TargetCache {
    pub cache_handle: CacheHandle,
    partition: Arc<str>,
}

/// Notifies a watch that its cache partition has lost files.
pub(super) struct CacheLosses {
    counts: watch::Receiver<LossCounts>,
    partition: Arc<str>,
    seen: Option<u64>,
}

impl CacheLosses {
    /// Returns whether files were lost since the last call.
    pub fn take(&mut self) -> bool {
        let count = self
            .counts
            .borrow_and_update()
            .get(&self.partition)
            .copied();
        std::mem::replace(&mut self.seen, count) != count
    }

    /// Waits for the next loss. It is safe to cancel.
    pub async fn next(&mut self) {
        while !self.take() {
            if self.counts.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

impl CacheHandle {
    /// Spawns the task on the local runtime. It flushes and exits when it is stopped, or the last
    /// handle is dropped.
    pub fn start(cache_options: &CacheOptions, server: &str) -> Self {
        let cache = ObjectCache::new(cache_options.folder.clone(), server.to_owned());
        let (updates, written) = mpsc::channel(QUEUE_LENGTH);
        let (loss_counts, losses) = watch::channel(LossCounts::new());
        let writer = CacheWriter {
            cache: cache.clone(),
            partitions: HashMap::new(),
            loss_counts,
        };
        let receiver = UpdateReceiver {
            updates: written,
            stop: cache_options.stop.clone(),
        };
        spawn_local(write_updates(writer, receiver));

        Self {
            cache,
            restore: cache_options.restore,
            updates,
            losses,
        }
    }

    /// Deletes partitions that this process does not write.
    pub async fn delete_partitions(&self, is_obsolete: fn(&str) -> bool) {
        let cache = self.cache.clone();
        // The cache logs its failures.
        let _ = spawn_blocking(move || cache.delete_partitions(is_obsolete)).await;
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

    /// Subscribes to the losses from now on.
    pub fn losses(&self) -> CacheLosses {
        let mut losses = CacheLosses {
            counts: self.cache_handle.losses.clone(),
            partition: self.partition.clone(),
            seen: None,
        };
        losses.take();
        losses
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

    /// Returns the cache's resource version, if the cache may be served.
    pub fn restorable(&self) -> Option<String> {
        if !self.cache_handle.restore {
            return None;
        }
        let cache = &self.cache_handle.cache;
        cache
            .label(&cache.partition(&self.partition))
            .whole()
            .map(|label| label.version)
    }

    /// Loads all cached objects, or only `object`. They are absent if they must not be served.
    pub async fn restore(&self, object: Option<ObjectName>) -> LoadedState<CachedObjects> {
        if self.cache_handle.restore {
            self.load(object).await
        } else {
            LoadedState::Absent
        }
    }

    /// Loads a cached object, even if another generation serves.
    pub async fn last_good(&self, name: ObjectName) -> Option<ObjectJson> {
        self.load(Some(name))
            .await
            .whole()?
            .objects
            .into_iter()
            .next()
    }

    async fn load(&self, object: Option<ObjectName>) -> LoadedState<CachedObjects> {
        let cache = self.cache_handle.cache.clone();
        let partition = cache.partition(&self.partition);
        let load = move || match object {
            Some(name) => cache.load_one(&partition, &name),
            None => cache.load(&partition),
        };
        spawn_blocking(load)
            .await
            .unwrap_or_else(|error| LoadedState::Damaged(Damage::Unreadable(error.into())))
    }

    async fn update(&self, update: CacheUpdate) {
        // This fails once the task is stopped.
        let _ = self
            .cache_handle
            .updates
            .send((self.partition.clone(), update))
            .await;
    }
}

/// Writes batches of updates on a blocking thread, and repairs the cache at intervals.
async fn write_updates(mut writer: CacheWriter, mut updates: UpdateReceiver) {
    let mut next_repair = Instant::now() + REPAIR_INTERVAL;
    loop {
        let batch = match timeout_at(next_repair, updates.recv()).await {
            Ok(Some(first)) => collect_batch(first, &mut updates).await,
            Ok(None) => return,
            // The timeout means that only the repair is due.
            Err(_) => Vec::new(),
        };
        let is_repair_due = Instant::now() >= next_repair;

        let written = spawn_blocking(move || {
            writer.write(batch);
            if is_repair_due {
                writer.repair();
            }
            writer
        });
        match written.await {
            Ok(back) => writer = back,
            // The writer is lost with its blocking task, which has panicked or was cancelled.
            Err(_) => return,
        }

        if is_repair_due {
            next_repair = Instant::now() + REPAIR_INTERVAL;
        }
    }
}

async fn collect_batch(
    first: (Arc<str>, CacheUpdate),
    updates: &mut UpdateReceiver,
) -> Vec<(Arc<str>, CacheUpdate)> {
    let until = Instant::now() + PAUSE;
    let mut bytes = size(&first.1);
    let mut batch = vec![first];
    while bytes < MAX_BATCH_SIZE
        && let Ok(Some(next)) = timeout_at(until, updates.recv()).await
    {
        bytes += size(&next.1);
        batch.push(next);
    }
    batch
}

fn size(update: &CacheUpdate) -> usize {
    match update {
        CacheUpdate::Object(_, Some(text)) => text.len(),
        _ => 0,
    }
}

struct CacheWriter {
    cache: ObjectCache,
    /// The partitions that this process has updated.
    partitions: HashMap<Arc<str>, PartitionWriter>,
    loss_counts: watch::Sender<LossCounts>,
}

impl CacheWriter {
    fn write(&mut self, batch: Vec<(Arc<str>, CacheUpdate)>) {
        // The order matters: a grant's receipt must be written after the Secret that it refers to.
        let mut updated = Vec::new();
        for (name, update) in batch {
            self.partitions
                .entry(name.clone())
                .or_insert_with(|| PartitionWriter::open(&self.cache, &name))
                .queue(update);
            if !updated.contains(&name) {
                updated.push(name);
            }
        }

        for name in updated {
            if let Some(partition) = self.partitions.get_mut(&name) {
                partition.flush();
            }
        }
    }

    fn repair(&mut self) {
        for (name, partition) in &mut self.partitions {
            if partition.repair() {
                self.loss_counts
                    .send_modify(|counts| *counts.entry(name.clone()).or_default() += 1);
            }
        }
    }
}
