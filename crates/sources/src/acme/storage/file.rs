//! The state in a folder, which several gateways can share.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use portcullis_base::state_files;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use super::{Document, Written};

/// Polled, because network file systems send no events.
const POLL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct StateFile {
    pub folder: PathBuf,
}

impl StateFile {
    /// Without an extension, so that it is not read as a manifest if the state directory is among the manifests.
    pub fn path(&self) -> PathBuf {
        self.folder.join("state")
    }

    pub(super) async fn read(&self) -> anyhow::Result<Document> {
        let file = self.clone();
        Ok(spawn_blocking(move || file.read_blocking()).await??)
    }

    pub(super) async fn write(&self, document: Document) -> anyhow::Result<Written> {
        let file = self.clone();
        Ok(spawn_blocking(move || file.write_blocking(&document)).await??)
    }

    pub async fn watch(&self, changed: &Notify) {
        let mut last = None;
        loop {
            let metadata = tokio::fs::metadata(self.path()).await.ok();
            let stamp = metadata.map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
            if std::mem::replace(&mut last, stamp) != stamp {
                changed.notify_one();
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn read_blocking(&self) -> io::Result<Document> {
        let json = match fs::read(self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Document::default()),
            json => json?,
        };
        Ok(Document { version: Some(HEXLOWER.encode(digest(&SHA256, &json).as_ref())), json: json.into() })
    }

    fn write_blocking(&self, document: &Document) -> io::Result<Written> {
        let staged = state_files::stage(&self.folder, &document.json)?;
        let lock = File::create(self.folder.join("lock"))?;
        lock.lock()?;
        if self.read_blocking()?.version != document.version {
            return Ok(Written::Conflict);
        }
        staged.persist(self.path())?;
        Ok(Written::Done)
    }
}
