//! The Kubernetes API client, used for reading objects, writing status, the workload CA and the
//! webhook. Every request has a timeout, so that a hanging server does not block the gateway.
//!
//! `kube` decodes kubeconfigs and authenticates requests; `docs/adr/0010-own-watch-loop.md` says why
//! plugins, TLS and proxies are handled here. Requests and responses are plain HTTP with JSON text.
//!
//! Start with [`Watch::next`], which turns a [`List`] and the changes after it into one sequence of
//! events. Single requests go through [`Api`], and [`lease`] elects a leader.

pub mod lease;

mod backoff;
mod collection;
mod credentials;
mod dialer;
mod discovery;
mod kubeconfig;
mod lines;
mod list;
mod object;
mod plugin;
mod port_forward;
mod proxy;
mod redaction;
mod rejections;
mod renewals;
mod secret_document;
mod server_clock;
#[cfg(test)]
mod tests;
mod tls;
mod transport;
mod user;
mod verifier;
mod watch;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use backoff::ApiBackoff;
pub use collection::Collection;
use credentials::CredentialSource;
use discovery::DiscoveryCache;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use kube::client::Body;
use kube::config::AuthInfo;
use kube::{Client, Config};
use lines::WatchLines;
pub use list::{List, Page};
pub use object::ApiObject;
use portcullis_base::clock::Timestamp;
pub use portcullis_base::object_status::ObjectStatus;
use renewals::WatchCounts;
pub use renewals::WatchGroup;
use secrecy::ExposeSecret;
pub use secret_document::SecretDocument;
use serde::Deserialize;
use server_clock::ServerClock;
use tokio::sync::Mutex;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::timeout;
pub use user::{Overrides, connect_as_user};
pub use watch::{Watch, WatchEvent};
use zeroize::Zeroizing;

/// The path of the keys that sign ServiceAccount tokens.
pub const KEY_SET: &str = "/openid/v1/jwks";
/// Timeout for the response head. An API server limits its own requests to 60 s, and may need them
/// under load.
const HEAD_TIMEOUT: Duration = Duration::from_secs(65);
/// Maximum pause within a response body, except for watches.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum length of a response in bytes, except for watches.
const MAX_RESPONSE_SIZE: usize = 64 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a request failed. Never quotes credentials, or a response body, which may be a Secret,
/// except the message of a `ErrorStatus`.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("the API server cannot be reached: {0}")]
    Unreachable(String),
    #[error("no credentials for the API server: {0}")]
    Credentials(String),
    #[error("the API server did not respond in time")]
    Timeout,
    #[error("the API server closed the response")]
    Ended,
    #[error("{message} (HTTP {code})")]
    Refused {
        code: u16,
        message: String,
        retry_after: Option<Duration>,
    },
    /// Status code 410: the requested version is no longer available.
    #[error("the watched version is no longer available on the API server")]
    Expired,
    /// etcd was restored from a backup. A watch from a later version would silently report no
    /// changes.
    #[error("the data of the API server is older than before (restored from a backup?)")]
    Rewound,
    /// The response is too large. A list can then be read in smaller pages.
    #[error("a response of the API server is longer than {} MiB", MAX_RESPONSE_SIZE >> 20)]
    TooLarge,
    #[error("the API server sent an invalid response")]
    Unreadable,
    /// API discovery reports no such resource type, so the cause is not a missing permission.
    #[error("the API server does not have this resource type")]
    Absent,
}

impl ApiError {
    /// Creates a credentials error. The message is a literal, so it cannot contain a secret.
    fn credentials(message: &'static str) -> Self {
        Self::Credentials(message.into())
    }

    /// Returns whether the server is up, but has no capacity for the request now (429).
    fn is_throttled(&self) -> bool {
        matches!(self, Self::Refused { code: 429, .. })
    }
}

/// A client of one API server.
///
/// Clones share their connections.
#[derive(Clone)]
pub struct Api {
    client: Client,
    /// Host, port and path of the server's URL.
    server: Arc<str>,
    credentials: Arc<AuthInfo>,
    shared: Arc<ApiState>,
}

/// State that all clones of an [`Api`] share.
#[derive(Default)]
struct ApiState {
    clock: ServerClock,
    discovered: Mutex<DiscoveryCache>,
    watches: WatchCounts,
    /// Notified when a watch finds its connection hung, because the other watches are then probably
    /// hung too.
    hangs: Sender<()>,
    /// Notified when a list finds that etcd was restored from a backup.
    rewinds: Sender<()>,
}

/// Creates a client from `kubeconfig` if given, otherwise from the pod's ServiceAccount,
/// `$KUBECONFIG` or `~/.kube/config`. Does not connect yet.
///
/// # Errors
/// The credentials are missing or invalid.
pub async fn connect(kubeconfig: Option<&Path>) -> Result<Api, ApiError> {
    let (client, config) = credentials::client(CredentialSource::new(kubeconfig)?)?;
    Ok(Api::with_client(client, config))
}

fn server_identity(config: &Config) -> Arc<str> {
    let url = &config.cluster_url;
    let port = url
        .port_u16()
        .map_or(String::new(), |port| format!(":{port}"));
    format!("{}{port}{}", url.host().unwrap_or_default(), url.path()).into()
}

impl Api {
    /// Creates a client with a fixed configuration. Use [`connect`] to follow changes to a
    /// kubeconfig.
    pub fn new(config: Config) -> Result<Self, ApiError> {
        let (client, config) = credentials::client(CredentialSource::Fixed(config.into()))?;
        Ok(Self::with_client(client, config))
    }

    fn with_client(client: Client, config: Config) -> Self {
        Self {
            client: rejections::with_retries(client),
            server: server_identity(&config),
            credentials: config.auth_info.into(),
            shared: Arc::default(),
        }
    }

    /// Returns a channel that is notified when etcd was restored from a backup. Each [`Watch`] then
    /// lists again by itself.
    pub fn rewinds(&self) -> Receiver<()> {
        self.shared.rewinds.subscribe()
    }

    /// Returns the host, port and path that identify the API server.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Returns the API server's time, or `None` before its first response.
    pub fn server_time(&self) -> Option<Timestamp> {
        self.shared.clock.now()
    }

    /// Returns the gateway's bearer token, which is empty if it authenticates in another way.
    pub fn bearer_token(&self) -> Zeroizing<String> {
        let AuthInfo {
            token, token_file, ..
        } = &*self.credentials;
        if let Some(file) = token_file
            && let Ok(token) = portcullis_base::text::read_to_string(file.as_ref())
        {
            return token.into();
        }
        match token {
            Some(token) => token.expose_secret().to_owned().into(),
            None => Zeroizing::default(),
        }
    }

    /// Returns the client for requests through the typed API of `kube`.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Sends a GET request and returns the response body.
    pub async fn get(&self, path: &str) -> Result<Zeroizing<Vec<u8>>, ApiError> {
        read_body(self.send(Method::GET, path, None).await?.into_body()).await
    }

    /// Like [`Self::get`], but returns `None` if the object does not exist.
    pub async fn find(&self, path: &str) -> Result<Option<Zeroizing<Vec<u8>>>, ApiError> {
        match self.get(path).await {
            Err(ApiError::Refused { code: 404, .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    async fn watch(&self, path: &str) -> Result<WatchLines, ApiError> {
        let response = self.send(Method::GET, path, None).await?;
        Ok(WatchLines::new(response.into_body()))
    }

    /// Sends a request with a JSON body of this media type and returns the response body.
    pub async fn write(
        &self,
        method: Method,
        path: &str,
        media_type: &'static str,
        body: Zeroizing<String>,
    ) -> Result<Zeroizing<Vec<u8>>, ApiError> {
        let response = self
            .send(method, path, Some(ApiRequestBody { media_type, body }))
            .await?;
        read_body(response.into_body()).await
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        content: Option<ApiRequestBody>,
    ) -> Result<Response<Body>, ApiError> {
        // The key set is not an API object, and has its own media type (RFC 7517).
        let accepted = if path == KEY_SET {
            "application/jwk-set+json"
        } else {
            "application/json"
        };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(ACCEPT, accepted);

        let body = match content {
            None => Body::empty(),
            Some(ApiRequestBody { media_type, body }) => {
                request = request.header(CONTENT_TYPE, media_type);
                Body::from(body.as_bytes().to_vec())
            }
        };
        self.exchange(request.body(body)).await
    }

    /// Sends a request and waits for the response head. Any status but 2xx is an error.
    async fn exchange(
        &self,
        request: http::Result<Request<Body>>,
    ) -> Result<Response<Body>, ApiError> {
        let request = request.map_err(|error| ApiError::Unreachable(error.to_string()))?;
        let response = timeout(HEAD_TIMEOUT, self.client.send(request))
            .await
            .map_err(|_| ApiError::Timeout)??;
        self.shared.clock.follow(response.headers());

        match response.status() {
            status if status.is_success() => Ok(response),
            // The server no longer has the version that a watch or a continued list asks for.
            StatusCode::GONE => Err(ApiError::Expired),
            _ => Err(response_error(response).await),
        }
    }
}

/// The body of a request, which may be a Secret.
struct ApiRequestBody {
    media_type: &'static str,
    body: Zeroizing<String>,
}

/// `v1 Status`, the body of an error response.
#[derive(Default, Deserialize)]
struct ErrorStatus {
    #[serde(default)]
    message: String,
}

async fn response_error(response: Response<Body>) -> ApiError {
    let code = response.status().as_u16();
    let retry_after = rejections::retry_after(response.headers());

    let body = read_body(response.into_body()).await.unwrap_or_default();
    let status: ErrorStatus = serde_json::from_slice(&body).unwrap_or_default();
    let message = match status.message {
        // A response without a `ErrorStatus` comes from a proxy rather than an API server.
        message if message.is_empty() => "the API server rejected the request".to_owned(),
        message => message,
    };

    ApiError::Refused {
        code,
        message,
        retry_after,
    }
}

async fn read_body(mut body: Body) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    let mut bytes = Zeroizing::new(Vec::new());
    while let Some(frame) = timeout(BODY_TIMEOUT, body.frame())
        .await
        .map_err(|_| ApiError::Timeout)?
    {
        if let Ok(data) = frame?.into_data() {
            if bytes.len() + data.len() > MAX_RESPONSE_SIZE {
                return Err(ApiError::TooLarge);
            }
            Vec::extend_from_slice(&mut bytes, &data);
        }
    }
    Ok(bytes)
}
