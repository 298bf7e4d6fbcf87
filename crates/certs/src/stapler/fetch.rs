//! HTTP client for OCSP requests: one attempt includes DNS resolution, address check, connection and response, all
//! within one timeout.
//!
//! Certificates of tenants determine the responder, so the client limits the response size and supports no cookies,
//! redirects, compression or connection reuse. Dropping the future closes the connection.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Request as HttpRequest;
use http::header::{ACCEPT, CONNECTION, CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use http_body_util::Full;
use portcullis_base::http_exchange::{ExchangeError, MAX_HEAD, exchange};
use portcullis_base::names::responder::{ResponderHost, ResponderUrl};
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::address::is_permitted;
use super::settings::OcspSettings;
use crate::ocsp::https;
use crate::ocsp::request::Request;

/// In bytes. Typical responses have about 2000.
pub const MAX_RESPONSE: usize = 64 * 1024;
/// Limit for the addresses of one host name that are tried.
const MAX_ADDRESSES: usize = 4;

/// An OCSP request and its destination.
#[derive(Clone, Debug)]
pub struct Order {
    pub target: ResponderUrl,
    /// The URL comes from the settings: its address is not checked.
    pub trusted: bool,
    pub request: Request,
    /// Use POST even if GET is possible.
    pub post: bool,
    /// Also a trust anchor for HTTPS responders.
    pub issuer: CertificateDer<'static>,
    pub settings: Arc<OcspSettings>,
}

/// Messages never contain text of the responder.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("the OCSP responder did not respond in time")]
    Timeout,
    #[error("the host name of the OCSP responder cannot be resolved")]
    Resolve,
    #[error("the address of the OCSP responder is not public: add it to ocsp-allowed-cidrs to allow it")]
    AddressRefused,
    #[error("cannot connect to the OCSP responder: {0}")]
    Connect(io::ErrorKind),
    #[error("the TLS handshake with the OCSP responder failed: {0}")]
    Tls(io::Error),
    #[error("the proxy rejected the connection to the OCSP responder")]
    Proxy,
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
    #[error("internal error in an OCSP request")]
    Internal,
}

/// Sends OCSP requests. Tests use an implementation without a network.
pub trait Fetch: Send + Sync + 'static {
    /// Makes one attempt. Returns the response without verifying it.
    fn fetch(&self, order: Order) -> BoxFuture<'static, Result<Bytes, FetchError>>;
}

/// Resolves a host name and a port.
pub type Resolve = Arc<dyn Fn(String, u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync>;

#[derive(Clone)]
pub struct HttpFetch {
    resolve: Resolve,
}

impl HttpFetch {
    /// Uses the resolver of the system.
    pub fn new() -> Self {
        Self::with_resolver(Arc::new(|host, port| {
            Box::pin(async move { Ok(tokio::net::lookup_host((host, port)).await?.collect()) })
        }))
    }

    pub fn with_resolver(resolve: Resolve) -> Self {
        Self { resolve }
    }

    async fn attempt(&self, order: &Order, deadline: Instant) -> Result<Bytes, FetchError> {
        let target = &order.target;
        let mut stream = self.connect(order, deadline).await?;
        if !target.https {
            return Ok(exchange(stream, http_request(order)?, MAX_RESPONSE).await?);
        }
        if order.settings.proxy.is_some() {
            open_tunnel(&mut stream, target).await?;
        }
        let host = target.host();
        let stream = https::connect(stream, &host, &order.issuer).await.map_err(FetchError::Tls)?;
        Ok(exchange(stream, http_request(order)?, MAX_RESPONSE).await?)
    }

    /// Connects to the proxy if there is one, otherwise to an allowed address of the responder.
    async fn connect(&self, order: &Order, deadline: Instant) -> Result<TcpStream, FetchError> {
        let (target, trusted) = match &order.settings.proxy {
            Some(proxy) => (proxy, true),
            None => (&order.target, order.trusted),
        };
        let mut addresses = self.addresses(target).await?;
        if !trusted {
            addresses.retain(|address| is_permitted(address.ip(), &order.settings.allowed_cidrs));
        }
        if addresses.is_empty() {
            return Err(FetchError::AddressRefused);
        }
        addresses.truncate(MAX_ADDRESSES);
        connect_any(&addresses, deadline).await
    }

    async fn addresses(&self, target: &ResponderUrl) -> Result<Vec<SocketAddr>, FetchError> {
        let name = match &target.host {
            ResponderHost::Address(address) => return Ok(vec![SocketAddr::new(*address, target.port)]),
            ResponderHost::Name(name) => name.clone(),
        };
        let addresses = (self.resolve)(name, target.port).await.map_err(|_| FetchError::Resolve)?;
        if addresses.is_empty() { Err(FetchError::Resolve) } else { Ok(addresses) }
    }
}

impl Default for HttpFetch {
    fn default() -> Self {
        Self::new()
    }
}

impl Fetch for HttpFetch {
    fn fetch(&self, order: Order) -> BoxFuture<'static, Result<Bytes, FetchError>> {
        let client = self.clone();
        Box::pin(async move {
            let time = order.settings.timeout;
            let deadline = Instant::now() + time;
            timeout(time, client.attempt(&order, deadline)).await.unwrap_or(Err(FetchError::Timeout))
        })
    }
}

/// Tries the addresses one after the other. Each gets an equal share of the remaining time, because one may not
/// respond at all.
async fn connect_any(addresses: &[SocketAddr], deadline: Instant) -> Result<TcpStream, FetchError> {
    let mut error = FetchError::Timeout;
    for (tried, address) in addresses.iter().enumerate() {
        let left = deadline.saturating_duration_since(Instant::now());
        let share = left / u32::try_from(addresses.len() - tried).unwrap_or(1);
        match timeout_at(Instant::now() + share, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(refused)) => error = FetchError::Connect(refused.kind()),
            Err(_) => {}
        }
    }
    Err(error)
}

/// Opens a tunnel to an HTTPS responder through the proxy (RFC 9110, section 9.3.6).
async fn open_tunnel(stream: &mut TcpStream, target: &ResponderUrl) -> Result<(), FetchError> {
    let authority = match &target.host {
        ResponderHost::Address(std::net::IpAddr::V6(address)) => format!("[{address}]:{}", target.port),
        _ => format!("{}:{}", target.host(), target.port),
    };
    let head = format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.map_err(|_| FetchError::Proxy)?;
    let mut answer = Vec::new();
    // The responder sends nothing before the ClientHello, so all bytes belong to the response of the proxy.
    while answer.len() < MAX_HEAD {
        if stream.read_buf(&mut answer).await.map_err(|_| FetchError::Proxy)? == 0 {
            return Err(FetchError::Proxy);
        }
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut response = httparse::Response::new(&mut headers);
        match response.parse(&answer) {
            Ok(httparse::Status::Partial) => {}
            Ok(httparse::Status::Complete(_)) if response.code == Some(200) => return Ok(()),
            _ => return Err(FetchError::Proxy),
        }
    }
    Err(FetchError::Proxy)
}

/// GET with the request in the path, or POST with the request in the body.
fn http_request(order: &Order) -> Result<HttpRequest<Full<Bytes>>, FetchError> {
    let target = &order.target;
    let url = target.to_string();
    let get = if order.post { None } else { order.request.get_url(&url) };
    let full = get.as_deref().unwrap_or(&url);
    // Proxies require the complete URL.
    let through_proxy = order.settings.proxy.is_some() && !target.https;
    let uri = if through_proxy { full } else { full.strip_prefix(&target.origin()).unwrap_or(full) };
    let builder = HttpRequest::builder()
        .uri(uri)
        .header(HOST, target.authority())
        .header(ACCEPT, HeaderValue::from_static("application/ocsp-response"))
        .header(USER_AGENT, HeaderValue::from_static("portcullis"))
        .header(CONNECTION, HeaderValue::from_static("close"));
    let request = if get.is_some() {
        builder.method("GET").body(Full::default())
    } else {
        builder
            .method("POST")
            .header(CONTENT_TYPE, HeaderValue::from_static("application/ocsp-request"))
            .body(Full::from(order.request.der().to_vec()))
    };
    request.map_err(|_| FetchError::Internal)
}

#[cfg(test)]
mod tests;
