//! Stores the ACME state documents in a folder, which several gateways can share.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use portcullis_base::state_files::{self, LoadedState, StateFile};
use tokio::task::spawn_blocking;

use super::{DocumentBytes, DocumentVersion};
use crate::acme::document::DocumentId;

/// The files are polled at this interval, because network file systems send no events.
const POLL: Duration = Duration::from_millis(500);

pub(super) struct FileStorage {
    folder: PathBuf,
}

impl FileStorage {
    pub fn open(folder: PathBuf) -> Self {
        state_files::remove_abandoned_drafts(&folder);
        Self { folder }
    }

    /// Returns a document's file. It has no extension, so that it is not read as a manifest if the
    /// state directory is among the manifests.
    pub fn file(&self, place: DocumentId) -> StateFile {
        StateFile::in_store(&self.folder, place.name("state"))
    }

    pub async fn read(
        &self,
        place: DocumentId,
    ) -> anyhow::Result<(DocumentBytes, DocumentVersion)> {
        let file = self.file(place);
        Ok(spawn_blocking(move || read(&file)).await??)
    }

    /// Returns the new version, or `None` if the file no longer has `version`.
    pub async fn write(
        &self,
        place: DocumentId,
        json: DocumentBytes,
        version: Option<&str>,
    ) -> anyhow::Result<Option<String>> {
        let lock_file = StateFile::in_store(&self.folder, "lock");
        let file = self.file(place);
        let version = version.map(str::to_owned);

        let write = move || {
            // The lock makes the comparison and the rename atomic for all processes.
            lock_file.create(b"")?;
            let lock = File::options().write(true).open(lock_file.path())?;
            lock.lock()?;

            let (_, current) = read(&file)?;
            if current.stored() != version.as_deref() {
                return Ok(None);
            }
            file.write(&json)?;
            io::Result::Ok(Some(content_version(&json)))
        };
        Ok(spawn_blocking(write).await??)
    }

    pub async fn watch(&self, place: DocumentId, changed: impl AsyncFn(Option<&str>)) {
        let mut last = None;
        loop {
            let metadata = tokio::fs::metadata(self.file(place).path()).await.ok();
            let stamp =
                metadata.map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
            if last.replace(stamp) != Some(stamp) {
                changed(None).await;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn read(file: &StateFile) -> io::Result<(DocumentBytes, DocumentVersion)> {
    match file.read() {
        LoadedState::Absent => Ok((DocumentBytes::default(), DocumentVersion::Absent)),
        LoadedState::Whole(json) => {
            let version = DocumentVersion::Stored(content_version(&json));
            Ok((json, version))
        }
        LoadedState::Damaged(damage) => Err(io::Error::other(damage)),
    }
}

fn content_version(json: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, json).as_ref())
}
