//! The admin port client, for the commands that query a running gateway.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use http::header::HOST;
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use portcullis_admin::api::StatusResponse;
use portcullis_admin::view::waiting_edits;
use portcullis_base::outgoing::connect_directly;
use portcullis_base::pod::PodIdentity;
use portcullis_base::text::printable;
use portcullis_daemon::{running, runtime};
use portcullis_settings::listeners::RunsIn;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::own_container;
use super::table::TableLayout;

#[derive(Args, Clone, Debug)]
pub struct AdminArgs {
    /// Admin port address [default: this container's gateway, 127.0.0.1:10254, or else the proxy or
    /// demo you started last]
    #[arg(long, value_name = "ADDRESS")]
    pub(super) admin: Option<String>,
    /// The address that responded first, so that a command never changes its gateway.
    #[arg(skip)]
    selected: OnceLock<String>,
    /// Output format; wide prints tables in full instead of fitting them to the terminal
    #[arg(short, long, value_enum, default_value_t = AdminOutput::Table)]
    pub output: AdminOutput,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AdminOutput {
    Table,
    Wide,
    Json,
}

impl AdminOutput {
    pub(super) fn layout(self) -> TableLayout {
        match self {
            Self::Wide => TableLayout::wide(),
            Self::Table | Self::Json => TableLayout::detect(),
        }
    }
}

/// The reason why a command got no usable response from the admin port, or could not print it.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(
        "cannot connect to the admin port at {address}: {source}. Start a gateway with portcullis \
         serve, proxy or demo, or name its admin port with --admin ADDRESS. For the pods of a \
         cluster, use kubectl portcullis or kubectl exec."
    )]
    Connect { address: String, source: io::Error },
    #[error("no response from {0} within {limit} s: check the address of the admin port", limit = TIMEOUT.as_secs())]
    Timeout(String),
    #[error(
        "unexpected response from {address}: {problem}. Check that --admin is the address of the \
         admin port."
    )]
    Answer { address: String, problem: String },
    #[error("another pod answers at {0}")]
    OtherPod(String),
    /// The gateway has no configuration yet, and says why.
    #[error("{0}")]
    Starting(String),
    /// The gateway rejected an argument.
    #[error("{0}")]
    Usage(String),
    #[error("cannot write the output: {0}")]
    Write(#[from] io::Error),
}

pub(super) const PORT: u16 = 10254;
const TIMEOUT: Duration = Duration::from_secs(30);
/// The response size limit, which is enough for 100,000 certificates.
const MAX_BODY: usize = 256 * 1024 * 1024;
/// With `share-ports`, each connection reaches a random pod on the node, so it can take several
/// attempts to reach the right one.
const ATTEMPTS_FOR_POD: usize = 32;

/// A complete response of the admin port.
pub(super) struct AdminReply {
    pub status: StatusCode,
    pod: Option<HeaderValue>,
    has_waiting_edits: bool,
    body: Bytes,
}

/// A decoded response, with the JSON for `--output json`. The JSON also has the fields that only a
/// newer gateway knows.
pub struct Document<T> {
    pub fields: T,
    pub json: Value,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Document<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let fields = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Self { fields, json })
    }
}

impl AdminArgs {
    /// Returns the JSON document at `path`.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, AdminError> {
        self.request(path)?
            .json(self.selected.get().map_or("", String::as_str))
    }

    /// Sends a GET request. The first one selects the gateway for all later ones.
    pub(super) fn request(&self, path: &str) -> Result<AdminReply, AdminError> {
        // Inside a pod, only that pod's response is accepted. With `--admin`, the user may want
        // another pod.
        let own_pod = match self.admin {
            Some(_) => None,
            None => PodIdentity::from_environment().pod(),
        };
        let get = |address: &str| get(address, path, own_pod.as_ref().map(|pod| &*pod.name));
        if let Some(address) = self.selected.get() {
            return get(address);
        }

        let mut address = self.admin.as_deref().map_or_else(default_address, address);
        let mut answer = get(&address);
        // `proxy` and `demo` choose a free admin port and register it, so that it can be found
        // here.
        if self.admin.is_none()
            && matches!(answer, Err(AdminError::Connect { .. }))
            && let Some(gateway) = newest_gateway()
        {
            address = local(gateway.admin_port);
            errln!(
                "info: showing portcullis {}, with its admin port at {address}",
                gateway.command
            );
            answer = get(&address);
        }

        // Whatever the command prints describes the last accepted configuration, not the files.
        // The status and the problems say that themselves.
        let tells_itself =
            path.starts_with("/api/v1/status") || path.starts_with("/api/v1/problems");
        if !tells_itself
            && answer.as_ref().is_ok_and(|reply| reply.has_waiting_edits)
            && let Ok(status) = self::get(&address, "/api/v1/status", None)
                .and_then(|it| it.json::<StatusResponse>(&address))
            && let Some(message) = waiting_edits(&status.sources)
        {
            errln!("warning: {}", printable(message));
        }

        self.selected.get_or_init(|| address);
        answer
    }
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Returns the admin address of a gateway that was started in the same container or environment.
fn default_address() -> String {
    if let Some(address) = own_container::gateway_settings()
        .and_then(|settings| settings.admin_addresses(RunsIn::Machine).last())
    {
        return if address.ip().is_unspecified() {
            local(address.port())
        } else {
            address.to_string()
        };
    }
    local(
        std::env::var("PORTCULLIS_ADMIN_PORT")
            .ok()
            .and_then(|port| port.parse().ok())
            .unwrap_or(PORT),
    )
}

fn newest_gateway() -> Option<running::RunningGateway> {
    let all = running::list(&running::default_state_dir()?);
    all.into_iter()
        .map(|(_, gateway)| gateway)
        .find(|gateway| gateway.admin_port != 0)
}

/// Sends a GET request to the admin port at `address`. With `pod`, accepts only a response from
/// that pod.
fn get(address: &str, path: &str, pod: Option<&str>) -> Result<AdminReply, AdminError> {
    let connect = |source| AdminError::Connect {
        address: address.into(),
        source,
    };
    let runtime = runtime::current_thread().map_err(connect)?;
    let attempt = async || {
        let stream = connect_directly(address).await.map_err(connect)?;
        // The admin port accepts every IP address in the Host header, but not every name.
        let host = stream.peer_addr().map_err(connect)?.to_string();
        let reply = exchange(stream, &host, path).await;
        reply.map_err(|problem| AdminError::Answer {
            address: address.into(),
            problem,
        })
    };

    runtime.block_on(async {
        let Ok(reply) = timeout(TIMEOUT, retry_until_pod(pod, attempt)).await else {
            return Err(AdminError::Timeout(address.into()));
        };
        reply?.ok_or_else(|| AdminError::OtherPod(address.into()))
    })
}

/// Repeats `attempt` while a pod other than `pod` responds. Returns `None` if all attempts reach
/// another pod.
pub(super) async fn retry_until_pod<E>(
    pod: Option<&str>,
    attempt: impl AsyncFn() -> Result<AdminReply, E>,
) -> Result<Option<AdminReply>, E> {
    for _ in 0..ATTEMPTS_FOR_POD {
        let reply = attempt().await?;
        match (&reply.pod, pod) {
            (Some(found), Some(wanted)) if found != wanted => continue,
            _ => return Ok(Some(reply)),
        }
    }
    Ok(None)
}

/// Encodes the value of a query parameter.
pub fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Turns a URL, a host or a port into `HOST:PORT`.
fn address(written: &str) -> String {
    let bare = written
        .strip_prefix("http://")
        .unwrap_or(written)
        .trim_end_matches('/');
    if let Ok(port) = bare.strip_prefix(':').unwrap_or(bare).parse() {
        return local(port);
    }

    // In a bare IPv6 address, the last colon does not introduce a port.
    let has_port = match bare.rsplit_once(':') {
        Some((host, _)) => !host.contains(':') || host.ends_with(']'),
        None => false,
    };
    match bare.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("[{address}]:{PORT}"),
        Err(_) if has_port => bare.into(),
        Err(_) => format!("{bare}:{PORT}"),
    }
}

/// Sends one request on `stream`.
pub(super) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    path: &str,
) -> Result<AdminReply, String> {
    let exchange = async {
        let request = Request::get(path)
            .header(HOST, host)
            .body(Empty::<Bytes>::new())?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let (mut head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_BODY).collect().await?.to_bytes();
        Ok(AdminReply {
            status: head.status,
            pod: head.headers.remove(portcullis_admin::POD),
            has_waiting_edits: head.headers.contains_key(portcullis_admin::EDITS_WAITING),
            body,
        })
    };
    exchange
        .await
        .map_err(|error: Box<dyn std::error::Error + Send + Sync>| error.to_string())
}

impl AdminReply {
    pub fn excerpt(&self) -> String {
        String::from_utf8_lossy(&self.body)
            .chars()
            .filter(|c| !c.is_control())
            .take(400)
            .collect()
    }

    pub fn json<T: DeserializeOwned>(&self, address: &str) -> Result<T, AdminError> {
        let unexpected = |problem: String| AdminError::Answer {
            address: address.into(),
            problem,
        };
        match self.status {
            StatusCode::OK => {
                serde_json::from_slice(&self.body).map_err(|error| unexpected(error.to_string()))
            }
            // The admin port rejects a bad query parameter with "invalid …", which is a usage
            // error.
            StatusCode::BAD_REQUEST if self.body.starts_with(b"invalid ") => {
                Err(AdminError::Usage(self.excerpt()))
            }
            StatusCode::SERVICE_UNAVAILABLE
                if self.body.starts_with(b"the gateway is starting") =>
            {
                Err(AdminError::Starting(self.excerpt()))
            }
            status => Err(unexpected(format!("{status}: {}", self.excerpt()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_urls_and_missing_ports() {
        for (written, read) in [
            ("127.0.0.1:9000", "127.0.0.1:9000"),
            ("127.0.0.1", "127.0.0.1:10254"),
            ("9000", "127.0.0.1:9000"),
            (":9000", "127.0.0.1:9000"),
            ("localhost", "localhost:10254"),
            ("::1", "[::1]:10254"),
            ("[::1]:9000", "[::1]:9000"),
            ("http://localhost:9000/", "localhost:9000"),
        ] {
            assert_eq!(address(written), read);
        }
    }
}
