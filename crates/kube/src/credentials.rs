//! Credentials for the API server, from a kubeconfig or the ServiceAccount of the pod. They are read again when one of
//! their files changes, and after the API server has rejected them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use http::{Request, Response, StatusCode, Uri};
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tower_service::Service;

use super::{ApiError, chain, transport};

/// Minimum time between reads when the API server rejects credentials whose files are unchanged. Each read may run an
/// exec plugin.
const REFUSED: Duration = Duration::from_secs(5);

/// A client that sends each request with the latest credentials. Clones share them.
#[derive(Clone)]
pub(super) struct RenewingClient(Arc<Shared>);

struct Shared {
    source: Source,
    server: Uri,
    /// The API server has returned 401 since the last read.
    refused: AtomicBool,
    current: Mutex<Current>,
}

enum Source {
    Pod,
    /// The files, and the context at startup: `kubectl config use-context` must not move a running gateway to another
    /// cluster.
    Kubeconfig(Vec<PathBuf>, Option<String>),
}

struct Current {
    client: Client,
    files: Vec<Version>,
    read: Instant,
}

/// A file and its last known state.
struct Version {
    path: PathBuf,
    stamp: Option<Stamp>,
}

/// Modification time, length and inode.
type Stamp = (SystemTime, u64, u64);

impl RenewingClient {
    /// Reads the credentials and also returns their configuration.
    ///
    /// # Errors
    /// The credentials are missing or invalid.
    pub async fn start(kubeconfig: Option<&Path>) -> Result<(Self, Config), ApiError> {
        let source = match kubeconfig {
            Some(path) => Source::kubeconfig(vec![path.to_owned()])?,
            None if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() => Source::Pod,
            None => Source::kubeconfig(default_kubeconfigs())?,
        };
        let (config, files) = source.load().await?;
        let current = Current {
            client: transport::client(config.clone())?,
            files,
            read: Instant::now(),
        };
        let server = config.cluster_url.clone();
        let shared = Shared {
            source,
            server,
            refused: AtomicBool::new(false),
            current: Mutex::new(current),
        };
        Ok((Self(Arc::new(shared)), config))
    }
}

impl Shared {
    /// The client with the latest credentials. If they cannot be read, the previous ones stay in use.
    async fn client(&self) -> Client {
        let mut current = self.current.lock().await;
        let mut changed = false;
        for file in &mut current.files {
            let stamp = stamp(&file.path);
            changed |= std::mem::replace(&mut file.stamp, stamp) != stamp;
        }
        let refused = self.refused.load(Ordering::Relaxed) && current.read.elapsed() >= REFUSED;
        if changed || refused {
            self.refused.store(false, Ordering::Relaxed);
            current.read = Instant::now();
            // Rejected credentials are read every few seconds: only log changes.
            match (self.load().await, changed) {
                (Ok((client, files)), _) => {
                    (current.client, current.files) = (client, files);
                    if changed {
                        tracing::info!("the credentials for the API server have changed");
                    }
                }
                (Err(error), true) => {
                    tracing::warn!("{error}; the gateway keeps the previous credentials")
                }
                (Err(error), false) => {
                    tracing::debug!("{error}; the gateway keeps the previous credentials")
                }
            }
        }
        current.client.clone()
    }

    async fn load(&self) -> Result<(Client, Vec<Version>), ApiError> {
        let (config, files) = self.source.load().await?;
        if config.cluster_url != self.server {
            let message =
                "the kubeconfig now names another API server; restart the gateway to use it";
            return Err(ApiError::Credentials(message.into()));
        }
        Ok((transport::client(config)?, files))
    }
}

impl Source {
    fn kubeconfig(paths: Vec<PathBuf>) -> Result<Self, ApiError> {
        let context = merge(&paths)?.current_context;
        Ok(Self::Kubeconfig(paths, context))
    }

    async fn load(&self) -> Result<(Config, Vec<Version>), ApiError> {
        let Self::Kubeconfig(paths, context) = self else {
            // `kube` itself reads the files of a ServiceAccount again.
            let config =
                Config::incluster().map_err(|error| ApiError::Credentials(chain(&error)))?;
            return Ok((config, Vec::new()));
        };
        // Before reading the files, so that a change during the read is noticed.
        let mut files: Vec<_> = paths.iter().cloned().map(Version::of).collect();
        let file = merge(paths)?;
        let (named, authority) = named_files(&file, context.as_deref());
        files.extend(named.into_iter().map(Version::of));
        let options = KubeConfigOptions {
            context: context.clone(),
            ..KubeConfigOptions::default()
        };
        let mut config = configure(file, &options).await?;
        config.root_cert_file = authority;
        Ok((config, files))
    }
}

impl Version {
    fn of(path: PathBuf) -> Self {
        Self {
            stamp: stamp(&path),
            path,
        }
    }
}

fn stamp(path: &Path) -> Option<Stamp> {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len(), metadata.ino()))
}

pub(super) fn default_kubeconfigs() -> Vec<PathBuf> {
    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let listed: Vec<_> = std::env::split_paths(&listed)
        .filter(|path| !path.as_os_str().is_empty())
        .collect();
    if listed.is_empty() {
        std::env::home_dir()
            .map(|home| home.join(".kube/config"))
            .into_iter()
            .collect()
    } else {
        listed
    }
}

/// Merges the files like kubectl: the first value of each field wins.
pub(super) fn merge(paths: &[PathBuf]) -> Result<Kubeconfig, ApiError> {
    let merged = paths
        .iter()
        .try_fold(Kubeconfig::default(), |merged, path| {
            merged.merge(Kubeconfig::read_from(path)?)
        });
    merged.map_err(unusable)
}

pub(super) async fn configure(
    file: Kubeconfig,
    options: &KubeConfigOptions,
) -> Result<Config, ApiError> {
    let mut config = Config::from_custom_kubeconfig(file, options)
        .await
        .map_err(unusable)?;
    // kubectl ignores the line break at the end of the file.
    if let Some(Ok(text)) = config
        .auth_info
        .token_file
        .as_ref()
        .map(std::fs::read_to_string)
    {
        (config.auth_info.token, config.auth_info.token_file) = (Some(text.trim().into()), None);
    }
    Ok(config)
}

/// The credential files and the CA file that a context names. The CA file is used only if the kubeconfig has no
/// inline CA; `transport` reads it again every minute.
fn named_files(file: &Kubeconfig, context: Option<&str>) -> (Vec<PathBuf>, Option<PathBuf>) {
    let context = file.contexts.iter().find(|it| Some(&*it.name) == context);
    let Some(context) = context.and_then(|it| it.context.as_ref()) else {
        return Default::default();
    };
    let cluster = file.clusters.iter().find(|it| it.name == context.cluster);
    let cluster = cluster.and_then(|it| it.cluster.as_ref());
    let authority = cluster.filter(|cluster| cluster.certificate_authority_data.is_none());
    let authority = authority
        .and_then(|cluster| cluster.certificate_authority.as_ref())
        .map(PathBuf::from);
    let user = file
        .auth_infos
        .iter()
        .find(|it| Some(&it.name) == context.user.as_ref());
    let user = user.and_then(|it| it.auth_info.as_ref());
    let of_user = user
        .into_iter()
        .flat_map(|it| [&it.client_certificate, &it.client_key, &it.token_file]);
    (of_user.flatten().map(PathBuf::from).collect(), authority)
}

/// Omits the message of the YAML parser, because it quotes the file, which can contain a token.
fn unusable(error: KubeconfigError) -> ApiError {
    ApiError::Credentials(match &error {
        KubeconfigError::Parse(error) => {
            let line = error.location().map_or(0, |location| location.line());
            format!("the kubeconfig is not valid YAML (line {line})")
        }
        error => chain(error),
    })
}

impl Service<Request<Body>> for RenewingClient {
    type Response = Response<Body>;
    type Error = kube::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, kube::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), kube::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let shared = self.0.clone();
        Box::pin(async move {
            let client = shared.client().await;
            let response = client.send(request).await?;
            if response.status() == StatusCode::UNAUTHORIZED {
                shared.refused.store(true, Ordering::Relaxed);
            }
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests;
