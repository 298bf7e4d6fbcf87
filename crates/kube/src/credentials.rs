//! Credentials for the API server, from a kubeconfig or the pod's ServiceAccount. They are renewed
//! when one of their files changes, before they expire, and after the API server has rejected them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use http::{Request, Response, StatusCode};
use kube::client::Body;
use kube::config::KubeConfigOptions;
use kube::{Client, Config};
use portcullis_base::clock::{self, Timestamp};
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tower::service_fn;

use super::kubeconfig::{KubeconfigLocation, SelectedContext};
use super::{ApiError, plugin, transport};

/// Minimum time between reads when the API server rejects credentials whose files are unchanged.
/// Each read may run an exec plugin.
const MIN_RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// A plugin runs again this long before its credentials expire, in case the clocks differ.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);

pub(super) enum CredentialSource {
    Pod,
    /// The files, and the context at startup. The context is pinned so that
    /// `kubectl config use-context` cannot move a running gateway to another cluster.
    Kubeconfig(KubeconfigLocation, Option<String>),
    Fixed(Box<Config>),
}

/// Sends each request with the latest credentials.
struct RenewingClient {
    source: CredentialSource,
    /// The API server has returned 401 since the last read.
    refused: AtomicBool,
    /// Locked while the credentials are renewed.
    current: Arc<Mutex<LoadedCredentials>>,
    renewal: watch::Sender<Renewal>,
}

struct LoadedCredentials {
    config: Config,
    login: Login,
    files: Vec<WatchedFile>,
    read: Instant,
}

/// A client with the credentials from one run of the plugin, if there is one.
#[derive(Clone)]
struct Login {
    client: Client,
    expiry: Option<Timestamp>,
}

/// The renewal in progress, for the requests that stop waiting for it.
#[derive(Default)]
struct Renewal {
    plugin: Option<String>,
    /// The previous credentials, if they are only renewed because they expire.
    fallback: Option<Login>,
}

/// A file and its last known state.
struct WatchedFile {
    path: PathBuf,
    stamp: Option<FileFingerprint>,
}

/// The file metadata that is compared to detect a change.
#[derive(PartialEq, Eq)]
struct FileFingerprint {
    modified: SystemTime,
    length: u64,
    inode: u64,
}

/// Reads the credentials, and returns a client that renews them, with its first configuration. The
/// client's errors are already redacted, so callers of the typed API can log them.
pub(super) fn client(source: CredentialSource) -> Result<(Client, Config), ApiError> {
    let (config, files) = source.load()?;
    let current = LoadedCredentials {
        login: Login::new(config.clone())?,
        config: config.clone(),
        files,
        read: Instant::now(),
    };
    let client = Arc::new(RenewingClient {
        source,
        refused: AtomicBool::new(false),
        current: Arc::new(Mutex::new(current)),
        renewal: watch::Sender::default(),
    });

    let service = service_fn(move |request| client.clone().send(request));
    Ok((Client::new(service, &config.default_namespace), config))
}

impl RenewingClient {
    async fn send(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, ApiError> {
        let client = match timeout(plugin::MAX_WAIT, self.clone().renewed_client()).await {
            Ok(client) => client?,
            Err(_) => self.fallback_client()?,
        };

        let response = client.send(request).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            self.refused.store(true, Ordering::Relaxed);
        }
        Ok(response)
    }

    async fn renewed_client(self: Arc<Self>) -> Result<Client, ApiError> {
        let mut current = self.current.clone().lock_owned().await;
        let changed = current.update_stamps();
        let refused =
            self.refused.load(Ordering::Relaxed) && current.read.elapsed() >= MIN_RELOAD_INTERVAL;
        if !changed && !refused && current.login.outlasts(EXPIRY_MARGIN) {
            return Ok(current.login.client.clone());
        }

        // A plugin blocks, so it runs on another thread. That thread holds the lock, so a cancelled
        // request neither loses the result nor starts a second plugin.
        let renewed = spawn_blocking(move || {
            if changed || refused {
                // Rejected credentials are reloaded every few seconds, so the result is only
                // reported if a file has changed.
                const KEPT: &str = "the gateway keeps the previous credentials";
                match (self.reload(&mut current), changed) {
                    (Ok(()), true) => {
                        tracing::info!("the credentials for the API server have changed");
                    }
                    (Ok(()), false) => {}
                    (Err(error), true) => tracing::warn!("{error}; {KEPT}"),
                    (Err(error), false) => tracing::debug!("{error}; {KEPT}"),
                }
            }
            if !current.login.outlasts(EXPIRY_MARGIN) {
                current.login = self.log_in(&current.config, Some(current.login.clone()))?;
            }
            Ok(current.login.client.clone())
        });
        renewed
            .await
            .map_err(|_| ApiError::credentials("the credential plugin was interrupted"))?
    }

    /// Returns the previous client while a plugin is slow, if its credentials are still valid.
    fn fallback_client(&self) -> Result<Client, ApiError> {
        let renewal = self.renewal.borrow();
        if let Some(login) = &renewal.fallback
            && login.outlasts(Duration::ZERO)
            && !self.refused.load(Ordering::Relaxed)
        {
            return Ok(login.client.clone());
        }
        Err(plugin::timeout_error(renewal.plugin.as_deref()))
    }

    /// Reads the credentials again. If that fails, the previous ones stay in use.
    fn reload(&self, current: &mut LoadedCredentials) -> Result<(), ApiError> {
        self.refused.store(false, Ordering::Relaxed);
        self.renewal.send_replace(Renewal::default());
        current.read = Instant::now();

        let (config, files) = self.source.load()?;
        if config.cluster_url != current.config.cluster_url {
            return Err(ApiError::credentials(
                "the kubeconfig now names another API server; restart the gateway to use it",
            ));
        }

        current.login = self.log_in(&config, None)?;
        current.config = config;
        current.files = files;
        Ok(())
    }

    fn log_in(&self, config: &Config, fallback: Option<Login>) -> Result<Login, ApiError> {
        let plugin = plugin::program_name(&config.auth_info);
        self.renewal.send_replace(Renewal { plugin, fallback });
        Login::new(config.clone())
    }
}

impl Login {
    fn new(mut config: Config) -> Result<Self, ApiError> {
        let expiry = plugin::log_in(&mut config.auth_info)?;
        let client = transport::client(&config)?;
        Ok(Self { client, expiry })
    }

    fn outlasts(&self, time: Duration) -> bool {
        self.expiry
            .is_none_or(|expiry| expiry.duration_since(clock::now()) > time)
    }
}

impl LoadedCredentials {
    /// Returns whether any file has changed since the last call.
    fn update_stamps(&mut self) -> bool {
        let mut changed = false;
        for file in &mut self.files {
            let stamp = stamp(&file.path);
            changed |= file.stamp != stamp;
            file.stamp = stamp;
        }
        changed
    }
}

impl CredentialSource {
    /// Selects `kubeconfig` if given, otherwise the pod's ServiceAccount or the default files.
    pub fn new(kubeconfig: Option<&Path>) -> Result<Self, ApiError> {
        // Kubernetes sets this variable in every pod.
        if kubeconfig.is_none() && std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
            return Ok(Self::Pod);
        }

        let location = KubeconfigLocation::new(kubeconfig);
        let context = location.read()?.current_context;
        Ok(Self::Kubeconfig(location, context))
    }

    /// Reads the configuration, and returns it with the files to watch for changes.
    fn load(&self) -> Result<(Config, Vec<WatchedFile>), ApiError> {
        let (location, context) = match self {
            Self::Kubeconfig(location, context) => (location, context),
            Self::Fixed(config) => return Ok((Config::clone(config), Vec::new())),
            // `kube` reloads a ServiceAccount token itself. This step reads no token, so its errors
            // cannot contain one.
            Self::Pod => {
                let config = Config::incluster()
                    .map_err(|error| ApiError::Credentials(error.to_string()))?;
                return Ok((config, Vec::new()));
            }
        };

        // Each file's metadata is recorded before it is read, so that a change during the read is
        // noticed.
        let mut files: Vec<_> = location
            .paths()
            .iter()
            .cloned()
            .map(WatchedFile::new)
            .collect();
        let options = KubeConfigOptions {
            context: context.clone(),
            ..KubeConfigOptions::default()
        };
        let selection = SelectedContext::new(location.read()?, options)?;
        files.extend(selection.credential_files().map(WatchedFile::new));
        Ok((selection.into_config()?, files))
    }
}

impl WatchedFile {
    fn new(path: PathBuf) -> Self {
        Self {
            stamp: stamp(&path),
            path,
        }
    }
}

fn stamp(path: &Path) -> Option<FileFingerprint> {
    let metadata = std::fs::metadata(path).ok()?;
    Some(FileFingerprint {
        modified: metadata.modified().ok()?,
        length: metadata.len(),
        inode: metadata.ino(),
    })
}

#[cfg(test)]
mod tests;
