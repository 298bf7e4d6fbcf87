//! The pools that all workers draw from. Dividing them in advance would leave each worker of a
//! large machine too little for one request (ADR 45). A plain request touches none of them.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;

use portcullis_net::files::{FileLimit, WorkerFiles};

use super::files::FilePool;
use super::shares::PoolUsage;

/// Handles to the process-wide pools. Each worker has a clone.
#[derive(Clone)]
pub struct ProcessPools {
    pub(super) files: Arc<FilePool>,
    pub(super) encoders: Arc<Mutex<PoolUsage>>,
    pub(super) mirrors: Arc<Mutex<PoolUsage>>,
    pub(super) mirrored: Arc<Mutex<PoolUsage>>,
    pub(super) buffered: Arc<Mutex<PoolUsage>>,
    /// Bytes by which flow-control windows have grown.
    pub(crate) window_growth: Arc<AtomicUsize>,
}

impl ProcessPools {
    pub fn new(files: WorkerFiles, workers: usize) -> Self {
        Self {
            files: Arc::new(FilePool::new(files.active, workers)),
            encoders: Arc::default(),
            mirrors: Arc::default(),
            mirrored: Arc::default(),
            buffered: Arc::default(),
            window_growth: Arc::default(),
        }
    }
}

/// Pools for a single worker without a limit on open files.
impl Default for ProcessPools {
    fn default() -> Self {
        Self::new(FileLimit(1 << 30).of_worker(1), 1)
    }
}
