//! HTTP client for OCSP requests: one attempt includes DNS resolution, address check, connection and response, all
//! within one timeout.
//!
//! Certificates of tenants determine the responder, so the client limits the response size and supports no cookies,
//! redirects, compression or connection reuse. Dropping the future closes the connection.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{ACCEPT, CONNECTION, CONTENT_TYPE, HeaderValue};
use http::{Method, Request as HttpRequest};
use http_body_util::Full;
use portcullis_base::http_exchange::{ExchangeError, exchange};
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::{ConnectError, Connection, Connector, ProxyError, Resolve};
use rustls_pki_types::CertificateDer;
use tokio::time::timeout;

use super::settings::OcspSettings;
use crate::ocsp::https;
use crate::ocsp::request::Request;

/// In bytes. Typical responses have about 2000.
pub const MAX_RESPONSE: usize = 64 * 1024;

/// An OCSP request and its destination.
#[derive(Clone, Debug)]
pub struct Order {
    pub target: HttpUrl,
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
    #[error(transparent)]
    Proxy(ProxyError),
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
    #[error("internal error in an OCSP request")]
    Internal,
}

impl From<ConnectError> for FetchError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Resolve => Self::Resolve,
            ConnectError::AddressRefused => Self::AddressRefused,
            ConnectError::Connect(kind) => Self::Connect(kind),
            ConnectError::Proxy(error) => Self::Proxy(error),
        }
    }
}

/// Sends OCSP requests. Tests use an implementation without a network.
pub trait Fetch: Send + Sync + 'static {
    /// Makes one attempt. Returns the response without verifying it.
    fn fetch(&self, order: Order) -> BoxFuture<'static, Result<Bytes, FetchError>>;
}

#[derive(Clone)]
pub struct HttpFetch {
    connector: Connector,
    roots: Arc<[CertificateDer<'static>]>,
}

impl HttpFetch {
    /// Uses the resolver and the proxy variables of the system.
    pub fn new() -> Self {
        Self { connector: Connector::system().clone(), roots: Arc::default() }
    }

    pub fn with_resolver(resolve: Resolve) -> Self {
        Self { connector: Connector::with_resolver(resolve), roots: Arc::default() }
    }

    /// Trusts `roots` for HTTPS responders, in addition to the public roots and the issuer.
    #[must_use]
    pub fn trusting(self, roots: Vec<CertificateDer<'static>>) -> Self {
        Self { roots: roots.into(), ..self }
    }

    async fn attempt(&self, order: &Order) -> Result<Bytes, FetchError> {
        let target = &order.target;
        let mut rules = order.settings.rules();
        rules.public_or.take_if(|_| order.trusted);
        let connection = self.connector.connect(target, rules).await?;
        let request = http_request(order, &connection)?;
        if !target.https {
            return Ok(exchange(connection.stream, request, MAX_RESPONSE).await?);
        }
        let anchors = [&self.roots, std::slice::from_ref(&order.issuer)].concat();
        let stream =
            https::connect(connection.stream, &target.host(), &anchors).await.map_err(FetchError::Tls)?;
        Ok(exchange(stream, request, MAX_RESPONSE).await?)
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
            timeout(order.settings.timeout, client.attempt(&order)).await.unwrap_or(Err(FetchError::Timeout))
        })
    }
}

/// GET with the request in the path, or POST with the request in the body.
fn http_request(order: &Order, connection: &Connection) -> Result<HttpRequest<Full<Bytes>>, FetchError> {
    let target = &order.target;
    let url = target.to_string();
    let get = if order.post { None } else { order.request.get_url(&url) };
    let full = get.as_deref().unwrap_or(&url);
    let path = full.strip_prefix(&target.origin()).unwrap_or(full);
    let builder = connection
        .request(if get.is_some() { Method::GET } else { Method::POST }, path)
        .header(ACCEPT, HeaderValue::from_static("application/ocsp-response"))
        .header(CONNECTION, HeaderValue::from_static("close"));
    let request = if get.is_some() {
        builder.body(Full::default())
    } else {
        builder
            .header(CONTENT_TYPE, HeaderValue::from_static("application/ocsp-request"))
            .body(Full::from(order.request.der().to_vec()))
    };
    request.map_err(|_| FetchError::Internal)
}

#[cfg(test)]
mod tests;
