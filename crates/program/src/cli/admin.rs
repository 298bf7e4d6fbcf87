//! Client of the admin port, for the commands that query a running gateway.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use http::header::HOST;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use portcullis_base::outgoing::connect_directly;
use serde_json::Value;
use tokio::time::timeout;

use super::output::Text;
use crate::running;

#[derive(Args, Clone, Debug)]
pub struct AdminArgs {
    /// Address of the admin port [default: 127.0.0.1:10254, or else your newest running proxy or demo]
    #[arg(long, value_name = "ADDRESS")]
    admin: Option<String>,
    /// The address that responded first, so that a command never changes its gateway.
    #[arg(skip)]
    selected: OnceLock<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    Table,
    Json,
}

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(
        "cannot connect to the admin port at {address}: {source}. Start a gateway with portcullis serve, proxy or \
         demo, or name its admin port with --admin ADDRESS. For a pod, use kubectl exec or kubectl port-forward."
    )]
    Connect { address: String, source: io::Error },
    #[error("no response from {0} within {limit} s: check the address of the admin port", limit = TIMEOUT.as_secs())]
    Timeout(String),
    #[error(
        "unexpected response from {address}: {problem}. Check that --admin is the address of the admin port."
    )]
    Answer { address: String, problem: String },
    /// The gateway rejects an argument.
    #[error("{0}")]
    Usage(String),
    #[error("cannot write the output: {0}")]
    Write(#[from] io::Error),
}

const PORT: u16 = 10254;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Enough for 100,000 certificates.
const MAX_BODY: usize = 256 * 1024 * 1024;

impl AdminArgs {
    /// Returns the JSON document at `path`.
    pub fn get(&self, path: &str) -> Result<Value, AdminError> {
        if let Some(address) = self.selected.get() {
            return get(address, path);
        }
        let mut address = self.admin.as_deref().map_or_else(default_address, address);
        let mut answer = get(&address, path);
        if self.admin.is_none()
            && matches!(answer, Err(AdminError::Connect { .. }))
            && let Some(gateway) = newest_gateway()
        {
            address = local(gateway.admin_port);
            errln!("info: showing portcullis {}, with its admin port at {address}", gateway.command);
            answer = get(&address, path);
        }
        self.selected.get_or_init(|| address);
        answer
    }

    /// Prints `answer` as JSON or as a table.
    pub(super) fn print(&self, answer: &Value, table: impl FnOnce(&Value) -> Text) -> Result<(), AdminError> {
        let text = match self.output {
            Output::Json => Text::json(answer)?,
            Output::Table => table(answer),
        };
        Ok(text.print()?)
    }
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// That of a gateway that was started in the same environment.
fn default_address() -> String {
    local(std::env::var("PORTCULLIS_ADMIN_PORT").ok().and_then(|port| port.parse().ok()).unwrap_or(PORT))
}

fn newest_gateway() -> Option<running::Gateway> {
    let all = running::list(&running::default_state_dir()?);
    all.into_iter().map(|(_, gateway)| gateway).find(|gateway| gateway.admin_port != 0)
}

fn get(address: &str, path: &str) -> Result<Value, AdminError> {
    let connect = |source| AdminError::Connect { address: address.into(), source };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(connect)?;
    runtime.block_on(async {
        let answer = timeout(TIMEOUT, get_json(address, path)).await;
        answer.unwrap_or_else(|_| Err(AdminError::Timeout(address.into())))
    })
}

/// For the value of a query parameter.
pub fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Returns host and port of a URL or an address without a port.
fn address(written: &str) -> String {
    let bare = written.strip_prefix("http://").unwrap_or(written).trim_end_matches('/');
    if let Ok(port) = bare.strip_prefix(':').unwrap_or(bare).parse() {
        return local(port);
    }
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

async fn get_json(address: &str, path: &str) -> Result<Value, AdminError> {
    let connect = |source| AdminError::Connect { address: address.into(), source };
    let unexpected = |problem: String| AdminError::Answer { address: address.into(), problem };
    let stream = connect_directly(address).await.map_err(connect)?;
    // The admin port accepts every IP address in the Host header, but not every name.
    let peer = stream.peer_addr().map_err(connect)?;
    let request = Request::get(path).header(HOST, peer.to_string()).body(Empty::<Bytes>::new());
    let request = request.map_err(|error| unexpected(error.to_string()))?;

    let exchange = async {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let drive = tokio::spawn(connection);
        let response = sender.send_request(request).await?;
        Ok::<_, hyper::Error>((response, drive))
    };
    let (response, _drive) = exchange.await.map_err(|error| unexpected(error.to_string()))?;
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_BODY).collect().await;
    let body = body.map_err(|error| unexpected(error.to_string()))?.to_bytes();
    if status != StatusCode::OK {
        let excerpt: String =
            String::from_utf8_lossy(&body).chars().filter(|c| !c.is_control()).take(200).collect();
        if status == StatusCode::BAD_REQUEST && excerpt.starts_with("invalid ") {
            return Err(AdminError::Usage(excerpt));
        }
        return Err(unexpected(format!("{status}: {excerpt}")));
    }
    serde_json::from_slice(&body).map_err(|error| unexpected(error.to_string()))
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
