//! Credentials for the API server, from a kubeconfig or the ServiceAccount of the pod. They are
//! read again when one of their files changes, and after the API server has rejected them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use http::{Request, Response, StatusCode, Uri};
use kube::client::Body;
use kube::config::{Context as KubeContext, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tower_service::Service;

use super::{ApiError, transport, with_causes};

/// Minimum time between reads when the API server rejects credentials whose files are unchanged.
/// Each read may run an exec plugin.
const MIN_RELOAD_INTERVAL: Duration = Duration::from_secs(5);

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
    /// The files, and the context at startup: `kubectl config use-context` must not move a running
    /// gateway to another cluster.
    Kubeconfig(Vec<PathBuf>, Option<String>),
}

struct Current {
    client: Client,
    files: Vec<WatchedFile>,
    read: Instant,
}

/// A file and its last known state.
struct WatchedFile {
    path: PathBuf,
    stamp: Option<Stamp>,
}

/// The metadata by which a change of a file is detected.
#[derive(PartialEq, Eq)]
struct Stamp {
    modified: SystemTime,
    length: u64,
    inode: u64,
}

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
    /// The client with the latest credentials. If they cannot be read, the previous ones stay in
    /// use.
    async fn client(&self) -> Client {
        let mut current = self.current.lock().await;
        let changed = current.update_stamps();
        let refused =
            self.refused.load(Ordering::Relaxed) && current.read.elapsed() >= MIN_RELOAD_INTERVAL;
        if !changed && !refused {
            return current.client.clone();
        }

        self.refused.store(false, Ordering::Relaxed);
        current.read = Instant::now();

        // Rejected credentials are read every few seconds, so only a changed file is reported.
        match self.load().await {
            Ok((client, files)) => {
                current.client = client;
                current.files = files;
                if changed {
                    tracing::info!("the credentials for the API server have changed");
                }
            }
            Err(error) if changed => {
                tracing::warn!("{error}; the gateway keeps the previous credentials")
            }
            Err(error) => tracing::debug!("{error}; the gateway keeps the previous credentials"),
        }
        current.client.clone()
    }

    async fn load(&self) -> Result<(Client, Vec<WatchedFile>), ApiError> {
        let (config, files) = self.source.load().await?;
        if config.cluster_url != self.server {
            let message =
                "the kubeconfig now names another API server; restart the gateway to use it";
            return Err(ApiError::Credentials(message.into()));
        }
        Ok((transport::client(config)?, files))
    }
}

impl Current {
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

impl Source {
    fn kubeconfig(paths: Vec<PathBuf>) -> Result<Self, ApiError> {
        let context = merge(&paths)?.current_context;
        Ok(Self::Kubeconfig(paths, context))
    }

    /// Reads the configuration, and returns it with the files whose change calls for another read.
    async fn load(&self) -> Result<(Config, Vec<WatchedFile>), ApiError> {
        let Self::Kubeconfig(paths, context) = self else {
            // `kube` itself reads the files of a ServiceAccount again.
            let config =
                Config::incluster().map_err(|error| ApiError::Credentials(with_causes(&error)))?;
            return Ok((config, Vec::new()));
        };

        // Each file is stamped before it is read, so that a change during the read is noticed.
        let mut files: Vec<_> = paths.iter().cloned().map(WatchedFile::of).collect();
        let file = merge(paths)?;
        let mut ca_path = None;
        if let Some(context) = find_context(&file, context.as_deref()) {
            files.extend(
                credential_files(&file, context)
                    .into_iter()
                    .map(WatchedFile::of),
            );
            ca_path = ca_file(&file, context);
        }

        let options = KubeConfigOptions {
            context: context.clone(),
            ..KubeConfigOptions::default()
        };
        let mut config = configure(file, &options).await?;
        config.root_cert_file = ca_path;
        Ok((config, files))
    }
}

impl WatchedFile {
    fn of(path: PathBuf) -> Self {
        Self {
            stamp: stamp(&path),
            path,
        }
    }
}

fn stamp(path: &Path) -> Option<Stamp> {
    let metadata = std::fs::metadata(path).ok()?;
    Some(Stamp {
        modified: metadata.modified().ok()?,
        length: metadata.len(),
        inode: metadata.ino(),
    })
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
    let mut merged = Kubeconfig::default();
    for path in paths {
        let next = Kubeconfig::read_from(path).map_err(unusable)?;
        merged = merged.merge(next).map_err(unusable)?;
    }
    Ok(merged)
}

pub(super) async fn configure(
    file: Kubeconfig,
    options: &KubeConfigOptions,
) -> Result<Config, ApiError> {
    let mut config = Config::from_custom_kubeconfig(file, options)
        .await
        .map_err(unusable)?;

    // The token file is read here, to ignore the line break at its end as kubectl does.
    if let Some(path) = &config.auth_info.token_file
        && let Ok(text) = portcullis_base::text::read_to_string(path.as_ref())
    {
        config.auth_info.token = Some(text.trim().into());
        config.auth_info.token_file = None;
    }
    Ok(config)
}

fn find_context<'a>(file: &'a Kubeconfig, name: Option<&str>) -> Option<&'a KubeContext> {
    let name = name?;
    let named = file.contexts.iter().find(|named| named.name == name)?;
    named.context.as_ref()
}

/// The CA file of the context's cluster, unless an inline CA takes precedence. It needs no stamp,
/// because `transport` reads it again every minute.
fn ca_file(file: &Kubeconfig, context: &KubeContext) -> Option<PathBuf> {
    let named = file
        .clusters
        .iter()
        .find(|named| named.name == context.cluster)?;
    let cluster = named.cluster.as_ref()?;
    if cluster.certificate_authority_data.is_some() {
        return None;
    }
    cluster.certificate_authority.as_ref().map(PathBuf::from)
}

/// The files with the certificate, the key and the token of the context's user.
fn credential_files(file: &Kubeconfig, context: &KubeContext) -> Vec<PathBuf> {
    let named = file
        .auth_infos
        .iter()
        .find(|named| Some(&named.name) == context.user.as_ref());
    let Some(user) = named.and_then(|named| named.auth_info.as_ref()) else {
        return Vec::new();
    };
    let paths = [&user.client_certificate, &user.client_key, &user.token_file];
    paths.into_iter().flatten().map(PathBuf::from).collect()
}

/// Omits the message of the YAML parser, because it quotes the file, which can contain a token.
fn unusable(error: KubeconfigError) -> ApiError {
    ApiError::Credentials(match &error {
        KubeconfigError::Parse(error) => {
            let line = error.location().map_or(0, |location| location.line());
            format!("the kubeconfig is not valid YAML (line {line})")
        }
        error => with_causes(error),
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
