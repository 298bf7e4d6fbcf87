//! Temporary files for buffered bodies. They are unlinked, so they disappear with their descriptor,
//! even in a crash. All workers share one budget, so that the maximum upload size does not depend
//! on the number of workers.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{FallocateFlags, fallocate};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::budgets::shares::PoolUsage;

/// The limit on concurrent file operations. A slow disk must not occupy all the threads that also
/// resolve names and verify passwords.
const MAX_OPERATIONS: usize = 16;
/// The part of a file that was read is freed in steps of this many bytes.
const FREE_STEP: usize = 1 << 20;

/// The disk budget of the process, and its limit on concurrent file operations.
pub struct Spool {
    /// The bytes that each namespace has on disk.
    held: Mutex<PoolUsage>,
    operations: Arc<Semaphore>,
}

impl Default for Spool {
    fn default() -> Self {
        Self {
            held: Mutex::default(),
            operations: Arc::new(Semaphore::new(MAX_OPERATIONS)),
        }
    }
}

/// Why data cannot be written to a temporary file.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    #[error("the body is too large to be buffered")]
    TooLarge,
    #[error("there is no room to buffer the body")]
    Full,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A temporary file that is appended to and read from the start. It returns its space to the budget
/// when dropped.
pub struct SpoolFile {
    spool: Arc<Spool>,
    room: SpoolQuota,
    /// Created by the first write.
    file: Arc<OnceLock<File>>,
    /// The positions that count towards the budget.
    held: Range<usize>,
    /// False once the file system has refused to free part of the file.
    can_free: bool,
}

/// The location and size limits of a temporary file. Sizes are in bytes.
pub struct SpoolQuota {
    /// `None` selects the system's temporary directory.
    pub folder: Option<PathBuf>,
    pub namespace: Arc<str>,
    /// The limit for all files together.
    pub capacity: usize,
    /// The limit for this file.
    pub limit: usize,
}

impl SpoolQuota {
    /// Returns the maximum length of the file.
    pub fn most(&self) -> usize {
        self.limit.min(PoolUsage::most(self.capacity))
    }
}

impl Spool {
    pub fn file(self: &Arc<Self>, room: SpoolQuota) -> SpoolFile {
        SpoolFile {
            spool: self.clone(),
            room,
            file: Arc::default(),
            held: 0..0,
            can_free: true,
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self
            .operations
            .clone()
            .acquire_owned()
            .await
            .map_err(io::Error::other)?;
        spawn_blocking(move || {
            let _permit = permit;
            operation()
        })
        .await?
    }

    fn held(&self) -> MutexGuard<'_, PoolUsage> {
        self.held.lock()
    }
}

impl SpoolFile {
    /// Reserves `length` more bytes in the budget, and returns the position at which to write them.
    pub fn reserve(&mut self, length: usize) -> Result<usize, SpoolError> {
        if self.held.len() + length > self.room.most() {
            return Err(SpoolError::TooLarge);
        }
        if !self
            .spool
            .held()
            .add(&self.room.namespace, length, self.room.capacity)
        {
            return Err(SpoolError::Full);
        }

        self.held.end += length;
        Ok(self.held.end - length)
    }

    /// Writes `data` at a reserved position. The future must complete before the next write.
    pub fn write(
        &self,
        position: usize,
        data: Bytes,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        let spool = self.spool.clone();
        let file = self.file.clone();

        // The first write creates the file.
        let folder = file
            .get()
            .is_none()
            .then(|| self.room.folder.clone().unwrap_or_else(std::env::temp_dir));

        let write = move || {
            if let Some(folder) = folder {
                // No other write is running.
                let _ = file.set(tempfile::tempfile_in(folder)?);
            }
            file.get()
                .ok_or(io::ErrorKind::NotFound)?
                .write_all_at(&data, position as u64)
        };

        async move {
            let written = spool.run(write).await;
            if let Err(error) = &written {
                tracing::warn!(
                    %error,
                    "cannot write a body to a temporary file: set request-buffer-dir to a writable folder with free \
                     space, or proxy-request-buffering and proxy-buffering to off"
                );
            }
            written
        }
    }

    /// Reads `range`, and frees nothing.
    pub fn peek(&self, range: Range<usize>) -> impl Future<Output = io::Result<Bytes>> + use<> {
        let read = self.read_and_free(range, None);
        async move { Ok(read.await?.data) }
    }

    /// Reads `range` and frees the data before it, which must not be read again. The result must be
    /// passed to [`Self::finish_read`].
    pub fn read(&self, range: Range<usize>) -> impl Future<Output = io::Result<SpoolRead>> + use<> {
        let done = Some(self.held.start..range.start / FREE_STEP * FREE_STEP)
            .filter(|done| self.can_free && !done.is_empty());
        self.read_and_free(range, done)
    }

    /// Reads `range`, and frees the disk space of `done` by punching a hole in the file.
    fn read_and_free(
        &self,
        range: Range<usize>,
        done: Option<Range<usize>>,
    ) -> impl Future<Output = io::Result<SpoolRead>> + use<> {
        let spool = self.spool.clone();
        let file = self.file.clone();
        let read = move || {
            let file = file.get().ok_or(io::ErrorKind::NotFound)?;
            let mut data = vec![0; range.len()];
            file.read_exact_at(&mut data, range.start as u64)?;

            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;

            // Not every file system can punch holes. The read succeeds regardless.
            let freed = match done {
                Some(done) => fallocate(file, hole, done.start as u64, done.len() as u64)
                    .ok()
                    .map(|()| done.len()),
                None => Some(0),
            };
            Ok(SpoolRead {
                data: data.into(),
                freed,
            })
        };
        async move { spool.run(read).await }
    }

    /// Returns the space that a read has freed to the budget.
    pub fn finish_read(&mut self, SpoolRead { data, freed }: SpoolRead) -> Bytes {
        self.can_free &= freed.is_some();
        if let Some(freed @ 1..) = freed {
            self.held.start += freed;
            self.spool.held().remove(&self.room.namespace, freed);
        }
        data
    }
}

/// The data of one read from a [`SpoolFile`], and the space that it has freed.
pub struct SpoolRead {
    data: Bytes,
    /// The freed bytes. `None` if the file system cannot free a part of a file.
    freed: Option<usize>,
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.spool
            .held()
            .remove(&self.room.namespace, self.held.len());
        // Closing a large file frees its blocks, which takes too long for a worker.
        if let Ok(runtime) = Handle::try_current() {
            let file = std::mem::take(&mut self.file);
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `pieces` until a capacity of 100 bytes allows the namespace no more. Returns the file
    /// and the error that stopped it.
    async fn fill(
        spool: &Arc<Spool>,
        folder: &tempfile::TempDir,
        namespace: &str,
        piece: usize,
    ) -> (SpoolFile, SpoolError) {
        let (folder, namespace) = (Some(folder.path().into()), namespace.into());
        let mut file = spool.file(SpoolQuota {
            folder,
            namespace,
            capacity: 100 * piece,
            limit: usize::MAX,
        });
        loop {
            match file.reserve(piece) {
                Ok(at) => file
                    .write(at, vec![(at / piece) as u8; piece].into())
                    .await
                    .unwrap(),
                Err(error) => return (file, error),
            }
        }
    }

    #[tokio::test]
    async fn files_share_the_capacity_and_have_no_name() {
        let (spool, folder) = (Arc::default(), tempfile::tempdir().unwrap());
        let (first, error) = fill(&spool, &folder, "a", 10).await;
        assert!(matches!(
            (first.held.len(), error),
            (800, SpoolError::TooLarge)
        ));
        let (second, error) = fill(&spool, &folder, "a", 10).await;
        assert!(matches!((second.held.len(), error), (0, SpoolError::Full)));
        let (of_other, error) = fill(&spool, &folder, "b", 10).await;
        assert!(matches!(
            (of_other.held.len(), error),
            (160, SpoolError::Full)
        ));
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);

        assert_eq!(
            first.read(789..800).await.unwrap().data,
            [&[78][..], &[79; 10]].concat()
        );
        drop((first, second, of_other));
        assert_eq!(fill(&spool, &folder, "b", 10).await.0.held.len(), 800);
    }

    #[tokio::test]
    async fn reading_frees_space() {
        let (spool, folder) = (Arc::default(), tempfile::tempdir().unwrap());
        let (mut file, _) = fill(&spool, &folder, "a", FREE_STEP / 16).await;
        let read = file.read(FREE_STEP + 1..FREE_STEP + 3).await.unwrap();
        assert_eq!(file.finish_read(read), [16, 16][..]);
        assert_eq!(file.held, FREE_STEP..5 * FREE_STEP);
        assert!(file.reserve(FREE_STEP).is_ok() && file.reserve(1).is_err());
    }
}
