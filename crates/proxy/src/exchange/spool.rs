//! Temporary files for buffered request bodies. They have no name, so they end with their descriptor, also in a crash.
//! All workers share one budget, so that the size of an upload does not depend on their number.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::budgets::shares::Held;

/// Concurrent file operations. A slow disk must not take the threads that resolve names and verify passwords.
const MAX_OPERATIONS: usize = 16;

pub struct Spool {
    /// In bytes.
    held: Mutex<Held>,
    operations: Arc<Semaphore>,
}

impl Default for Spool {
    fn default() -> Self {
        Self { held: Mutex::default(), operations: Arc::new(Semaphore::new(MAX_OPERATIONS)) }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    #[error("the request body is too large to be buffered (request-buffer-limit)")]
    TooLarge,
    #[error("there is no room to buffer the request body")]
    Full,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Returns its space to the budget when dropped.
pub struct SpoolFile {
    spool: Arc<Spool>,
    namespace: Arc<str>,
    /// `None` only while it is dropped.
    file: Option<Arc<File>>,
    length: usize,
}

impl Spool {
    pub async fn create(self: &Arc<Self>, folder: PathBuf, namespace: &Arc<str>) -> io::Result<SpoolFile> {
        let file = Some(Arc::new(self.run(move || tempfile::tempfile_in(folder)).await?));
        Ok(SpoolFile { spool: self.clone(), namespace: namespace.clone(), file, length: 0 })
    }

    async fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.operations.clone().acquire_owned().await.map_err(io::Error::other)?;
        spawn_blocking(move || {
            let _permit = permit;
            operation()
        })
        .await?
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SpoolFile {
    /// In bytes.
    pub fn length(&self) -> usize {
        self.length
    }

    /// `capacity` is the limit for all files, in bytes.
    pub async fn append(&mut self, data: Vec<u8>, capacity: usize) -> Result<(), SpoolError> {
        if self.length + data.len() > Held::most(capacity) {
            return Err(SpoolError::TooLarge);
        }
        if !self.spool.held().add(&self.namespace, data.len(), capacity) {
            return Err(SpoolError::Full);
        }
        let (file, offset) = (self.file.clone().ok_or(SpoolError::Full)?, self.length as u64);
        self.length += data.len();
        Ok(self.spool.run(move || file.write_all_at(&data, offset)).await?)
    }

    /// Reads up to `size` bytes.
    pub fn read(&self, offset: usize, size: usize) -> impl Future<Output = io::Result<Bytes>> + use<> {
        let (spool, file, size) =
            (self.spool.clone(), self.file.clone(), size.min(self.length.saturating_sub(offset)));
        let read = move || {
            let mut data = vec![0; size];
            file.ok_or(io::ErrorKind::NotFound)?.read_exact_at(&mut data, offset as u64)?;
            Ok(data.into())
        };
        async move { spool.run(read).await }
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.spool.held().remove(&self.namespace, self.length);
        // Closing a large file frees its blocks, which takes too long for a worker.
        if let (Some(file), Ok(runtime)) = (self.file.take(), Handle::try_current()) {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: usize = 1000;

    /// Returns a file with all that the namespace may write, and why that is all.
    async fn fill(
        spool: &Arc<Spool>,
        folder: &tempfile::TempDir,
        namespace: &str,
    ) -> (SpoolFile, SpoolError) {
        let mut file = spool.create(folder.path().into(), &namespace.into()).await.unwrap();
        loop {
            let data = vec![(file.length() / 10) as u8; 10];
            if let Err(error) = file.append(data, CAPACITY).await {
                return (file, error);
            }
        }
    }

    #[tokio::test]
    async fn files_share_the_capacity_and_have_no_name() {
        let (spool, folder) = (Arc::default(), tempfile::tempdir().unwrap());
        let (first, error) = fill(&spool, &folder, "a").await;
        assert!(matches!((first.length(), error), (800, SpoolError::TooLarge)));
        let (second, error) = fill(&spool, &folder, "a").await;
        assert!(matches!((second.length(), error), (0, SpoolError::Full)));
        let (of_other, error) = fill(&spool, &folder, "b").await;
        assert!(matches!((of_other.length(), error), (160, SpoolError::Full)));
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);

        assert_eq!(first.read(789, 100).await.unwrap(), [&[78][..], &[79; 10]].concat());
        drop((first, second, of_other));
        assert_eq!(fill(&spool, &folder, "b").await.0.length(), 800);
    }
}
