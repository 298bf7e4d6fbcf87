//! The directory source: watches folders with Kubernetes manifests and certificate files.
//!
//! It runs as a task on the control runtime. It checks the path of an event immediately, and
//! collects the events that follow, so that a burst causes few batches. Every 30 seconds it checks
//! file metadata, because some changes have no event. The manifests of all folders apply
//! together or not at all.

mod cache;
pub mod content;
mod definitions;
mod diagnostics;
mod endpoints;
pub mod file_group;
mod folders;
mod misnamed_files;
pub mod mounted;
mod read;
mod roots;
mod schedule;
mod stored_text;
#[cfg(test)]
mod tests;
mod tree;
mod unpaired_files;
mod watch;

use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use portcullis_base::document::Element;
use portcullis_store::manifest::documents_if;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch::Receiver;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, sleep_until};

use super::{Batch, LastGood};
use file_group::FileGroup;
use tree::Tree;
use watch::{FolderWatcher, Inbox, PathEvent, PendingEvents};

/// Interval of [`Tree::rescan`].
const RESCAN: Duration = Duration::from_secs(30);
/// After a batch, further changes are collected for this long. The pause doubles during a burst.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// Folders of manifests and PEM pairs. A root may also be one file.
pub struct DirectorySource {
    pub roots: Vec<PathBuf>,
    /// The namespace of the Secrets that PEM pairs become. If it is empty, the folders are
    /// [`mounted`]: pairs are named by their path, and manifests are not read.
    pub pem_namespace: String,
    /// Whether the workload CA reads the ServiceAccounts, so that they are not reported as unread.
    pub ca_reads_accounts: bool,
}

impl DirectorySource {
    /// Reads everything once, without watching. If the folders are refused, the batch says so, and
    /// has the objects that could be read.
    pub fn read(self) -> Batch {
        self.scanned().take_batch().unwrap_or_default()
    }

    /// Reads everything, lets `edit` change the files, and reads them again. Returns the batches
    /// that a running source sends for the start and for the edit.
    ///
    /// # Errors
    /// The error of `edit`.
    pub fn read_edit(self, edit: impl FnOnce() -> io::Result<()>) -> io::Result<[Batch; 2]> {
        let mut tree = self.scanned();
        let start = tree.take_batch().unwrap_or_default();

        edit()?;
        let now = Instant::now();
        tree.scan(now);
        // A missing file and half a key pair count only after a delay, and one can cause the other.
        for seconds in 1..=4 {
            tree.tick(now + Duration::from_secs(seconds));
        }
        Ok([start, tree.take_batch().unwrap_or_default()])
    }

    fn scanned(self) -> Tree {
        let mut tree = Tree::new(self.roots, &self.pem_namespace);
        tree.ca_reads_accounts = self.ca_reads_accounts;
        tree.scan(Instant::now());
        tree.settle(Instant::now());
        tree.apply_anyway();
        tree
    }

    /// Passes the objects of all documents that contain one of `words` to `visit`, even objects of
    /// unknown kinds. Skips files and documents that [`read`](Self::read) reports as invalid.
    pub fn visit(roots: Vec<PathBuf>, words: &[&str], visit: &mut dyn FnMut(&Element<'_>)) {
        let mut places = Tree::new(roots, "").list();
        places.sort();
        for place in places.iter().filter(|place| place.unit.is_manifest()) {
            let Ok((content, _)) = read::read_file(&place.unit.path) else {
                continue;
            };
            let Ok(text) = str::from_utf8(&content) else {
                continue;
            };

            let is_relevant =
                |_, text: &str| words.iter().any(|word| text.contains(word)).then_some(());
            for mut document in
                documents_if(text, is_relevant).filter_map(|document| document.content.ok())
            {
                for item in document.items_at(["items"]) {
                    visit(item);
                }
                visit(&document);

                // The document may contain a Secret's key.
                document.wipe();
            }
        }
    }

    /// Sends all objects, then their changes, until the receiver is dropped. `outdated` has the
    /// accepted texts from the previous generation, and `cache` is the folder that keeps the accepted
    /// configuration across stops. Changes after a signal on `stop_caching` are not stored there.
    pub async fn run(
        self,
        outdated: Vec<LastGood>,
        cache: Option<PathBuf>,
        stop_caching: Receiver<()>,
        batches: Sender<Batch>,
    ) {
        // Events carry absolute paths.
        let roots = self.roots.iter().map(|root| absolute(root)).collect();
        let mut tree = Tree::new(roots, &self.pem_namespace);
        tree.ca_reads_accounts = self.ca_reads_accounts;

        // The first scan sends its objects in pieces, as it reads them.
        let outlet = batches.clone();
        tree = blocking(tree, move |tree| {
            tree.start_from(outdated, cache.as_deref());
            tree.scan_in_pieces(Instant::now(), |tree| {
                if let Some(batch) = tree.take_batch() {
                    // A dropped receiver is detected below.
                    let _ = outlet.blocking_send(batch);
                }
            });
            tree.settle(Instant::now());
        })
        .await;

        if let Some(batch) = tree.take_batch()
            && batches.send(batch).await.is_err()
        {
            return;
        }

        // Watches start after the first scan, because each opened file would cause an event.
        let inbox = Arc::new(Inbox::new(tree.roots()));
        let watcher = FolderWatcher::new(inbox.clone());
        tree = blocking(tree, |tree| tree.watch(watcher)).await;

        // This task shares its thread with the first compile, so the work from here on does not
        // compete with that compile for a core. The second scan reads only the files that changed
        // before the watches started.
        tree = blocking(tree, |tree| tree.scan(Instant::now())).await;
        follow_changes(tree, &inbox, stop_caching, &batches).await;
    }
}

/// Sends a batch after each change, until the receiver is dropped.
async fn follow_changes(
    mut tree: Tree,
    inbox: &Arc<Inbox>,
    mut stop_caching: Receiver<()>,
    batches: &Sender<Batch>,
) {
    let mut rescan = Instant::now() + RESCAN;
    let mut pause = MIN_PAUSE;
    let mut gather_until = Instant::now();
    loop {
        if let Some(batch) = tree.take_batch() {
            if batches.send(batch).await.is_err() {
                return;
            }
            gather_until = Instant::now() + pause;
        }

        tokio::select! {
            biased;
            Ok(()) = stop_caching.changed() => tree.close_cache(),
            () = batches.closed() => return,
            () = inbox.changed() => {}
            () = due(tree.next_due()) => {}
            () = due(Some(rescan)) => {}
        }

        // The pause is only applied once another event arrives, so that a single change needs no
        // timer.
        sleep_until(gather_until.into()).await;
        let mut touched = inbox.take();
        pause = next_pause(pause, &touched);
        if touched.lost {
            // This limits the rate of full scans while the event queue overflows.
            sleep(MAX_PAUSE).await;
        }

        // `lost` means that events were dropped, so only a full scan finds all changes. The
        // periodic scan also finds changes that cause no events, and is the time to retry a watcher
        // that could not be created.
        let is_rescan = touched.lost || Instant::now() >= rescan;
        if is_rescan && !tree.has_watcher() {
            // A new watcher has missed all earlier events.
            tree.watch(FolderWatcher::new(inbox.clone()));
            touched.lost = true;
        }

        // Full scans and large changes would block the control thread, so they get a blocking one.
        // Small changes are read right here.
        tree = if is_rescan || tree.is_expensive(&touched, Instant::now()) {
            blocking(tree, move |tree| apply_changes(tree, touched, is_rescan)).await
        } else {
            apply_changes(&mut tree, touched, is_rescan);
            tree
        };
        if is_rescan {
            rescan = Instant::now() + RESCAN;
        }
    }
}

/// Returns the next pause, which doubles during a burst. More than one change in a pause is a
/// burst; temporary files do not count.
fn next_pause(pause: Duration, touched: &PendingEvents) -> Duration {
    let changes = touched
        .paths
        .keys()
        .filter_map(|path| FileGroup::of(path))
        .count();
    if changes > 1 {
        (pause * 2).min(MAX_PAUSE)
    } else {
        MIN_PAUSE
    }
}

/// Checks the touched paths and the scheduled ones; with `rescan`, also the others.
fn apply_changes(tree: &mut Tree, touched: PendingEvents, rescan: bool) {
    let now = Instant::now();
    let mut paths: Vec<_> = touched.paths.into_iter().collect();
    // Open files are handled first, because one file of a pair may be complete while the other is
    // still being written.
    paths.sort_by_key(|(_, touch)| *touch != PathEvent::Writing);
    for (path, touch) in paths {
        match touch {
            PathEvent::Done => tree.touch(&path, now),
            PathEvent::Gone => tree.remove(&path, now),
            PathEvent::Writing => tree.write_started(path, now),
        }
    }

    tree.tick(now);
    if touched.lost {
        tree.scan(now);
    } else if rescan {
        tree.rescan(now);
    }
    tree.settle(now);
}

/// Makes `path` absolute. It does not resolve symbolic links, because their targets can change.
fn absolute(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    // This removes a trailing slash.
    path.components().collect()
}

async fn due(when: Option<Instant>) {
    match when {
        Some(when) => sleep_until(when.into()).await,
        None => pending().await,
    }
}

/// Runs `work` on a blocking thread.
async fn blocking(mut tree: Tree, work: impl FnOnce(&mut Tree) + Send + 'static) -> Tree {
    let task = spawn_blocking(move || {
        work(&mut tree);
        tree
    });
    match task.await {
        Ok(tree) => tree,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(_) => pending().await,
        },
    }
}
