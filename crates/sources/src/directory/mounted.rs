//! Watches folders that provide only certificates, alongside a cluster's objects (ADR 69).

use std::path::PathBuf;

use tokio::sync::mpsc::{self, Sender};
use tokio::sync::{oneshot, watch};

use super::DirectorySource;
use crate::Batch;

/// Watches the certificates in `roots`, and runs `cluster` once they have all been sent.
///
/// Because of that order, the cluster's `synced` flag also covers the folders.
pub async fn run_with(
    roots: Vec<PathBuf>,
    batches: Sender<Batch>,
    cluster: impl Future<Output = ()>,
) {
    if roots.is_empty() {
        return cluster.await;
    }

    let folders = DirectorySource {
        roots,
        pem_namespace: String::new(),
        ca_reads_accounts: false,
    };
    let (sender, folder_batches) = mpsc::channel(1);
    let (listed, is_listed) = oneshot::channel();
    tokio::join!(
        folders.run(Vec::new(), None, watch::channel(()).1, sender),
        forward(folder_batches, batches, listed),
        async {
            if is_listed.await.is_ok() {
                cluster.await;
            }
        },
    );
}

/// Forwards batches without their source's sync state and health. A missing folder still has its
/// diagnostic.
async fn forward(mut from: mpsc::Receiver<Batch>, to: Sender<Batch>, listed: oneshot::Sender<()>) {
    let mut listed = Some(listed);
    while let Some(mut batch) = from.recv().await {
        let is_synced = std::mem::take(&mut batch.synced);
        batch.health = None;
        batch.outdated = None;
        if to.send(batch).await.is_err() {
            return;
        }

        if is_synced && let Some(listed) = listed.take() {
            let _ = listed.send(());
        }
    }
}
