//! Serves the files of a folder (`docs/adr/0125-a-site-serves-files.md`).
//!
//! `folder` decides whether a folder may be served, `lookup` finds the file for a path, `response`
//! applies conditions and ranges, and `body` reads it.
//!
//! A worker never waits for a disk. It first asks the kernel to answer from its caches only. If that
//! fails, the same step runs on another thread, of which each folder gets a few.

pub mod body;
mod disk;
pub mod folder;
pub mod lookup;
pub mod response;

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use portcullis_net::deadlines::Tick;
use portcullis_settings::Settings;

use self::disk::Disk;
use self::folder::{FolderFault, PublicFolder};
use self::lookup::{Found, Wanted};

/// How long an inspection of a folder counts, while its path leads to the same folder.
const INSPECTION_LIFETIME: Duration = Duration::from_secs(1);

/// Why a lookup has no result.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Folder(#[from] FolderFault),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The folders that a worker serves, by their configured paths.
#[derive(Default)]
pub struct Folders(RefCell<HashMap<Box<str>, Rc<ServedFolder>>>);

#[derive(Default)]
pub struct ServedFolder {
    disk: Disk,
    inspected: RefCell<Option<(Tick, PublicFolder)>>,
}

impl Folders {
    pub fn get(&self, path: &str, now: Tick) -> Rc<ServedFolder> {
        let mut all = self.0.borrow_mut();
        if let Some(known) = all.get(path) {
            return known.clone();
        }

        // A folder that is no longer configured is forgotten before the map would grow.
        if all.len() == all.capacity() {
            all.retain(|_, folder| Rc::strong_count(folder) > 1 || folder.recent(now).is_some());
        }
        all.entry(path.into()).or_default().clone()
    }
}

impl ServedFolder {
    /// Looks for a file in the folder that `path` leads to now.
    pub async fn find(
        &self,
        path: &str,
        wanted: Wanted,
        settings: &Arc<Settings>,
        now: Tick,
    ) -> Result<Found, FileError> {
        let cached = self
            .recent(now)
            .map(|it| it.find_cached(Path::new(path), &wanted));
        if let Some(Ok(found)) = cached {
            return Ok(found);
        }

        let (path, settings) = (path.to_owned(), settings.clone());
        let search = move || {
            let (folder, root) =
                PublicFolder::open(Path::new(&path), &folder::own_paths(&settings))?;
            Ok::<_, FolderFault>((folder.find(&root, &wanted), folder))
        };
        let outcome = self.disk.run(search).await?;
        self.inspected.replace(
            outcome
                .as_ref()
                .ok()
                .map(|(_, folder)| (now, folder.clone())),
        );
        Ok(outcome?.0?)
    }

    fn recent(&self, now: Tick) -> Option<PublicFolder> {
        let inspected = self.inspected.borrow();
        let (at, folder) = inspected.as_ref()?;
        (now.since(*at) < INSPECTION_LIFETIME).then(|| folder.clone())
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }
}
