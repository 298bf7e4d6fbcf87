//! Runs the file operations that may have to wait for a disk.

use std::io;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

/// The most threads that wait for one folder, for each worker. A disk that hangs must not occupy the
/// threads that other folders need, and that also verify passwords.
const MAX_OPERATIONS: usize = 4;

#[derive(Clone)]
pub struct Disk(Arc<Semaphore>);

impl Default for Disk {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_OPERATIONS)))
    }
}

impl Disk {
    pub async fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        // The thread holds the permit, because it goes on after its client has left.
        let permit = self
            .0
            .clone()
            .acquire_owned()
            .await
            .map_err(io::Error::other)?;
        let run = move || {
            let _permit = permit;
            operation()
        };
        Ok(spawn_blocking(run).await?)
    }
}
