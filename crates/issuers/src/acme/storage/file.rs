//! The documents in a folder, which several gateways can share.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use portcullis_base::state_files;
use tokio::task::spawn_blocking;

use super::{Json, Version};
use crate::acme::document::Place;

/// Polled, because network file systems send no events.
const POLL: Duration = Duration::from_millis(500);

pub(super) struct Files {
    pub folder: PathBuf,
}

impl Files {
    /// Without an extension, so that it is not read as a manifest if the state directory is among
    /// the manifests.
    pub fn path(&self, place: Place) -> PathBuf {
        self.folder.join(place.name("state"))
    }

    pub async fn read(&self, place: Place) -> anyhow::Result<(Json, Version)> {
        let path = self.path(place);
        Ok(spawn_blocking(move || read(&path)).await??)
    }

    /// Returns the new version, or `None` if the file no longer has `version`.
    pub async fn write(
        &self,
        place: Place,
        json: Json,
        version: Option<&str>,
    ) -> anyhow::Result<Option<String>> {
        let folder = self.folder.clone();
        let path = self.path(place);
        let version = version.map(str::to_owned);

        let write = move || {
            let staged = state_files::stage(&folder, &json)?;

            // The lock makes the comparison and the rename one step for all processes.
            let lock = File::create(folder.join("lock"))?;
            lock.lock()?;
            let (_, current) = read(&path)?;
            if current.stored() != version.as_deref() {
                return Ok(None);
            }
            staged.persist(path)?;
            io::Result::Ok(Some(version_of(&json)))
        };
        Ok(spawn_blocking(write).await??)
    }

    pub async fn watch(&self, place: Place, changed: impl AsyncFn(Option<&str>)) {
        let mut last = None;
        loop {
            let metadata = tokio::fs::metadata(self.path(place)).await.ok();
            let stamp =
                metadata.map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
            if last.replace(stamp) != Some(stamp) {
                changed(None).await;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn read(path: &Path) -> io::Result<(Json, Version)> {
    let json: Json = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok((Json::default(), Version::Absent));
        }
        json => json?.into(),
    };
    let version = Version::Stored(version_of(&json));
    Ok((json, version))
}

fn version_of(json: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, json).as_ref())
}
