//! The HTTP client for one of the two gateways.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use http::header::{ACCEPT, CONNECTION, HOST, HeaderName, USER_AGENT};
use http::uri::Authority;
use http::{HeaderMap, Method, Request, Uri};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use portcullis_base::outgoing::connect_directly;
use portcullis_net::proxy_protocol::{Proxied, ProxyVersion};
use portcullis_tls::client::{Alpn, ClientTls};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::requests::SafeRequest;

/// The timeout for a response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of body bytes that are compared.
const MAX_BODY: usize = 16 * 1024 * 1024;

/// The address of a gateway, from `--old` or `--new`.
#[derive(Clone, Debug)]
pub struct GatewayUrl {
    has_tls: bool,
    authority: Authority,
}

pub struct ConnectionOptions {
    pub tls: ClientTls,
    pub proxy_protocol: bool,
}

/// The compared parts of a response, by name.
pub type ComparedParts = BTreeMap<String, String>;

#[derive(Debug, thiserror::Error)]
enum NoResponse {
    #[error("cannot connect: {0}")]
    Connect(std::io::ErrorKind),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("the connection was closed, or the response is not valid HTTP")]
    Http,
    #[error("the request has no valid host")]
    Host,
    #[error("no response within {} s", TIMEOUT.as_secs())]
    Timeout,
}

impl GatewayUrl {
    /// Parses `http://HOST[:PORT]` or `https://HOST[:PORT]`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let expected =
            || "expected http://HOST[:PORT] or https://HOST[:PORT], without a path".to_owned();
        let uri: Uri = text.parse().map_err(|_| expected())?;
        let has_tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(expected()),
        };

        match uri.authority() {
            Some(authority)
                if uri.path() == "/"
                    && uri.query().is_none()
                    && !authority.as_str().contains('@') =>
            {
                Ok(Self {
                    has_tls,
                    authority: authority.clone(),
                })
            }
            _ => Err(expected()),
        }
    }

    /// Returns the compared parts. If there is no response, the only part is the reason.
    pub async fn respond(
        &self,
        request: &SafeRequest,
        fields: &[HeaderName],
        options: &ConnectionOptions,
    ) -> ComparedParts {
        let response = timeout(TIMEOUT, self.attempt(request, fields, options)).await;
        response
            .unwrap_or(Err(NoResponse::Timeout))
            .unwrap_or_else(|error| {
                ComparedParts::from([(NO_RESPONSE.to_owned(), error.to_string())])
            })
    }

    /// Sends `request` on a new connection to this gateway's address. The request's own host, if it
    /// has one, is the server name and the `Host` header.
    async fn attempt(
        &self,
        request: &SafeRequest,
        fields: &[HeaderName],
        options: &ConnectionOptions,
    ) -> Result<ComparedParts, NoResponse> {
        let connect = |error: std::io::Error| NoResponse::Connect(error.kind());
        let port = self
            .authority
            .port_u16()
            .unwrap_or(if self.has_tls { 443 } else { 80 });
        let address = (self.authority.host().trim_matches(['[', ']']), port);
        let mut tcp = connect_directly(address).await.map_err(connect)?;
        if options.proxy_protocol {
            let addresses = Proxied {
                client: tcp.local_addr().map_err(connect)?,
                destination: tcp.peer_addr().map_err(connect)?,
            };
            let header = addresses.header(ProxyVersion::V1);
            tcp.write_all(&header).await.map_err(connect)?;
        }

        let host: Authority = match &request.host {
            Some(host) => host.parse().map_err(|_| NoResponse::Host)?,
            None => self.authority.clone(),
        };
        if !self.has_tls {
            return exchange(tcp, request, &host, fields).await;
        }

        let peer = tcp.peer_addr().map_err(connect)?.ip();
        let name = host.host().trim_matches(['[', ']']);
        let stream = options.tls.connect(tcp, name, peer, Alpn::Http1).await;
        let stream = stream.map_err(|error| NoResponse::Tls(error.to_string()))?;
        exchange(stream, request, &host, fields).await
    }
}

/// The name of the part that holds the reason for a missing response.
pub const NO_RESPONSE: &str = "no response";

/// Sends one HTTP/1.1 request, and returns the status, the `fields` and a digest of the body.
async fn exchange<S>(
    stream: S,
    request: &SafeRequest,
    host: &Authority,
    fields: &[HeaderName],
) -> Result<ComparedParts, NoResponse>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let method = if request.is_get {
        Method::GET
    } else {
        Method::HEAD
    };
    let request = Request::builder()
        .method(method)
        .uri(&request.target)
        .header(HOST, host.as_str())
        .header(ACCEPT, "*/*")
        .header(USER_AGENT, "portcullis-migrate")
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(|_| NoResponse::Host)?;

    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|_| NoResponse::Http)?;
    let response = async {
        let response = sender
            .send_request(request)
            .await
            .map_err(|_| NoResponse::Http)?;
        let (head, body) = response.into_parts();
        let mut parts = compared_fields(&head.headers, fields);
        parts.insert("status".into(), head.status.as_u16().to_string());
        parts.insert("body".into(), digest(body).await?);
        Ok(parts)
    };
    tokio::pin!(response);
    // The connection is driven here instead of in a task, so that it closes after the response.
    tokio::select! {
        biased;
        response = &mut response => response,
        _ = connection => response.await,
    }
}

fn compared_fields(headers: &HeaderMap, fields: &[HeaderName]) -> ComparedParts {
    let mut parts = ComparedParts::new();
    for name in fields {
        let values: Vec<_> = headers
            .get_all(name)
            .iter()
            .map(|value| String::from_utf8_lossy(value.as_bytes()))
            .collect();
        if !values.is_empty() {
            parts.insert(name.to_string(), values.join(", "));
        }
    }
    parts
}

/// Returns the body's length and the first digits of its SHA-256 digest.
async fn digest(mut body: Incoming) -> Result<String, NoResponse> {
    let mut context = Context::new(&SHA256);
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| NoResponse::Http)?.into_data() else {
            continue;
        };
        let data = data.get(..MAX_BODY - length).unwrap_or(&data);
        context.update(data);
        length += data.len();
        if length == MAX_BODY {
            break;
        }
    }
    let digest = HEXLOWER.encode(context.finish().as_ref());
    let start = digest.get(..12).unwrap_or(&digest);
    Ok(format!("{length} bytes, {start}"))
}
