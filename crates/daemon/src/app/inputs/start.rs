//! Starts the sources of objects.

use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::state_files;
use portcullis_controller::status::Outbox;
use portcullis_proxy::health_checks;
use portcullis_settings::Settings;
use portcullis_settings::choices::Source;
use portcullis_sources::Batch;
use portcullis_sources::directory::Directory;
use portcullis_sources::kubernetes::{CacheOptions, Kubernetes};
use portcullis_sources::mesh_files::MeshFiles;
use rustix::fs::{Access, access};
use tokio::sync::mpsc;

use super::{api_addresses, config_map};
use crate::app::certificates::workload_ca::WorkloadCa;
use crate::app::{Cluster, Control};

/// In the state directory.
pub(crate) const MANIFEST_CACHE: &str = "last-good-manifests";

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "no manifests: name a folder, as in portcullis serve DIR, or use --source kubernetes in a cluster. For one site without \
     files: portcullis proxy app.localhost 3000"
)]
pub struct NoManifests;

/// Creates the state directory. The gateway also works without one.
pub(crate) fn create_state_dir(settings: &Settings) {
    let Some(folder) = &settings.state_dir else {
        return;
    };
    let made = state_files::create_folder(folder);
    let usable = made.and_then(|()| Ok(access(folder, Access::WRITE_OK | Access::EXEC_OK)?));
    if let Err(error) = usable {
        tracing::warn!(state_dir = %folder.display(), %error, "the state directory is not usable");
    }
}

/// Without these objects more would be allowed, which is worse than another crash.
pub(crate) fn exempt_from_refusal(settings: &Settings) {
    portcullis_base::crash_marks::exempt(portcullis_sources::kubernetes::restricting(settings));
}

impl Control {
    /// Reads the files once before returning, so that the first handshake can be verified.
    pub(crate) fn start_mesh_files(&mut self, batches: mpsc::Sender<Batch>) {
        let mut files = MeshFiles::default();
        let paths = self.followers.mesh_paths.subscribe();
        let first = files.scan(&paths.borrow());
        self.apply(first);
        tokio::task::spawn_local(files.run(paths, batches));
    }

    pub(crate) async fn start_source(
        &mut self,
        batches: mpsc::Sender<Batch>,
    ) -> anyhow::Result<()> {
        match self.settings.source {
            Source::Directory => {
                let first = self.settings.manifests.first().ok_or(NoManifests)?;
                // Later generations continue with the last good objects.
                if self.handover.generation == 1 && !first.try_exists().unwrap_or(true) {
                    anyhow::bail!(
                        "manifests: {} does not exist: create it or correct the path",
                        first.display()
                    );
                }
                let mut roots = self.settings.manifests.clone();
                roots.extend(self.ca.iter().flat_map(WorkloadCa::source_folders));
                let source = Directory {
                    roots,
                    pem_namespace: self.settings.pem_namespace.clone(),
                };
                let followed = source.run(
                    self.handover.successor_state.manifests(),
                    self.manifest_cache(),
                    batches,
                );
                self.source_task = Some(tokio::task::spawn_local(followed).abort_handle());
                // Manifests do not contain the readiness of endpoints.
                tokio::task::spawn_local(health_checks::run(self.workers.shared.clone()));
            }
            Source::Kubernetes => {
                let api = portcullis_kube::connect(self.settings.kubeconfig.as_deref()).await?;
                self.workers.api_server = Some(Arc::new(api_addresses::configured(&api)));
                let outbox = Outbox::start(api.client().clone(), self.settings.clone(), &self.pod);
                self.cluster = Some(Cluster {
                    api: api.clone(),
                    outbox,
                });
                let cache_options = self.object_cache().map(|folder| CacheOptions {
                    folder,
                    restore: !self.handover.takes_over,
                });
                let source = Kubernetes {
                    api,
                    cache_options,
                    settings: self.followers.settings.subscribe(),
                };
                self.source_task =
                    Some(tokio::task::spawn_local(source.run(batches)).abort_handle());
            }
        }
        Ok(())
    }

    /// Directory of the last good manifests, if they are stored.
    pub(crate) fn manifest_cache(&self) -> Option<PathBuf> {
        let kept = self.settings.keep_objects && self.settings.source == Source::Directory;
        self.settings
            .state_dir
            .as_deref()
            .filter(|_| kept)
            .map(|folder| folder.join(MANIFEST_CACHE))
    }

    /// Returns whether their diagnostics have changed. A pod keeps no copies, because its state directory is in memory.
    pub(crate) fn read_databases(&mut self) -> bool {
        let state_dir = self
            .manifest_cache()
            .and(self.settings.state_dir.as_deref());
        self.geo_files.refresh(&self.settings, state_dir)
    }

    /// Directory of the on-disk cache, if enabled.
    pub(crate) fn object_cache(&self) -> Option<PathBuf> {
        let kept = self.settings.keep_objects && self.settings.source.capabilities().api_server;
        self.settings
            .state_dir
            .as_deref()
            .filter(|_| kept)
            .map(config_map::object_cache_folder)
    }
}

/// Returns the temporary memory of the start to the kernel: now that of the first compile, and later that of the first
/// survey and of the second scan of the folders.
pub(crate) fn release_memory() {
    tokio::task::spawn_local(async {
        for seconds in [0, 1, 10] {
            tokio::time::sleep(std::time::Duration::from_secs(seconds)).await;
            tokio::task::spawn_blocking(portcullis_net::memory::release_free_pages);
        }
    });
}
