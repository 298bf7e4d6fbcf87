//! HTTPS client for key sets (JWKS), limited in time and size.
//!
//! Errors never contain data from the server.

use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONNECTION, HeaderValue};
use http::{Method, Uri};
use http_body_util::Full;
use portcullis_base::http_exchange::{ExchangeError, exchange};
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::{self, ConnectError, Rules};
use portcullis_tls::client::{Alpn, ClientTls, Roots};
use tokio::time::timeout;

use crate::bundle::RootBundle;

/// In bytes; real key sets have a few thousand.
const MAX_BODY: usize = 256 * 1024;
/// For the whole request.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    #[error("the URL has no host")]
    NoHost,
    #[error("no response within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("root certificates: {0}")]
    Roots(String),
    #[error("TLS failed: {0}")]
    Tls(String),
    #[error("the URL is not valid in a request")]
    Url,
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
}

/// `url` must have the scheme https. Without `roots`, the server certificate is verified against the public web PKI.
pub async fn get(url: &Uri, roots: Option<&RootBundle>) -> Result<Bytes, FetchError> {
    timeout(TIMEOUT, attempt(url, roots)).await.unwrap_or(Err(FetchError::Timeout))
}

async fn attempt(url: &Uri, roots: Option<&RootBundle>) -> Result<Bytes, FetchError> {
    let authority = url.authority().ok_or(FetchError::NoHost)?;
    let origin = HttpUrl::parse_trusted(&format!("https://{authority}")).map_err(|_| FetchError::Url)?;
    let connection = outgoing::connect(&origin, Rules::TRUSTED).await?;
    let request = connection
        .request(Method::GET, url.path_and_query().map_or("/", |path| path.as_str()))
        .header(ACCEPT, HeaderValue::from_static("application/json"))
        .header(CONNECTION, HeaderValue::from_static("close"))
        .body(Full::default())
        .map_err(|_| FetchError::Url)?;

    let ders: Vec<_> = roots.into_iter().flat_map(RootBundle::iter).map(|root| root.der().clone()).collect();
    let trusted = if roots.is_some() { Roots::Bundle(&ders) } else { Roots::WebPki };
    let tls = ClientTls::verified(trusted).map_err(|error| FetchError::Roots(error.to_string()))?;
    let stream = tls.connect(connection.stream, &origin.host(), connection.peer, Alpn::Http1).await;
    let stream = stream.map_err(|error| FetchError::Tls(error.to_string()))?;
    Ok(exchange(stream, request, MAX_BODY).await?)
}
