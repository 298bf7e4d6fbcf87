//! One request to an identity provider, without redirects, cookies, compression or connection reuse.
//!
//! A tenant wrote the URL, or a server that a tenant named. It may thus lead only where `auth-url` may.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONNECTION;
use http::{Request, Response};
use http_body_util::Full;
use portcullis_base::http_exchange::{ExchangeError, response};
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::{self, ConnectError, Connection, ProxyError, Rules};
use portcullis_snapshot::providers::Provider;
use portcullis_tls::client::{Alpn, ClientTls, ClientTlsError, Roots, RootsError};
use portcullis_tokens::discovery::MetadataError;
use portcullis_tokens::keys::KeySetError;
use tokio::time::timeout;

use crate::upstream::Upstream;
use crate::upstream::error::{FailureReason, UpstreamError};

/// In bytes; real documents have a few thousand.
const MAX_BODY: usize = 256 * 1024;
/// For the whole request.
const TIMEOUT: Duration = Duration::from_secs(10);

static PUBLIC_ROOTS: LazyLock<Result<ClientTls, RootsError>> =
    LazyLock::new(|| ClientTls::verified(Roots::WebPki));

/// Messages contain no text of the request or of the server.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("the URL is invalid")]
    Url,
    #[error("too many requests of this namespace wait for identity providers")]
    Busy,
    #[error("no response within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Address(UpstreamError),
    #[error("mesh policies may guard the address of the server: use a name that leads through a gateway")]
    Guarded,
    #[error("the HTTP proxy allows no tunnel to the checked address of the server")]
    Tunnel,
    #[error(transparent)]
    Connect(ConnectError),
    #[error(transparent)]
    Roots(#[from] RootsError),
    #[error("TLS failed: {0}")]
    Tls(#[from] ClientTlsError),
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Keys(#[from] KeySetError),
}

/// `request` has an absolute URL. Returns a response with any status.
pub async fn send(
    upstream: &Upstream,
    provider: &Provider,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, FetchError> {
    timeout(TIMEOUT, exchange(upstream, provider, request)).await.unwrap_or(Err(FetchError::Timeout))
}

async fn exchange(
    upstream: &Upstream,
    provider: &Provider,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, FetchError> {
    let (head, body) = request.into_parts();
    let url = HttpUrl::parse_trusted(&head.uri.to_string()).map_err(|_| FetchError::Url)?;
    let connection = connect(upstream, provider, &url).await?;
    let request = connection.request(head.method, &url.path).header(CONNECTION, "close");
    let mut request = request.body(Full::new(body)).map_err(|_| FetchError::Url)?;
    request.headers_mut().extend(head.headers);
    if !url.https {
        return Ok(response(connection.stream, request, MAX_BODY).await?);
    }
    let tls = provider.tls.clone().map_or_else(|| PUBLIC_ROOTS.clone(), Ok)?;
    let stream = tls.connect(connection.stream, &url.host(), connection.peer, Alpn::Http1).await?;
    Ok(response(stream, request, MAX_BODY).await?)
}

async fn connect(upstream: &Upstream, provider: &Provider, url: &HttpUrl) -> Result<Connection, FetchError> {
    let connection = match upstream.permitted_addresses(&url.host(), url.port, &provider.namespace).await {
        None => outgoing::connect(url, Rules::TRUSTED).await,
        Some(Ok(addresses)) => outgoing::connect_to(url, addresses).await,
        Some(Err(UpstreamError { reason: FailureReason::Denied(_), .. })) => return Err(FetchError::Guarded),
        Some(Err(error)) => return Err(FetchError::Address(error)),
    };
    connection.map_err(|error| match error {
        // Its message is about OCSP.
        ConnectError::Proxy(ProxyError::AddressTunnel) => FetchError::Tunnel,
        error => FetchError::Connect(error),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use portcullis_net::deadlines::Deadlines;
    use portcullis_settings::Settings;
    use portcullis_snapshot::address_rule::Reserved;
    use portcullis_snapshot::providers::KeySource;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::upstream::pool::PoolLimits;

    /// Requests a body of `size` bytes from a server on loopback.
    async fn fetch(in_cluster: bool, size: usize) -> Result<usize, FetchError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await.unwrap() > 0 {}
            _ = stream.write_all(format!("HTTP/1.1 200 OK\r\n\r\n{}", "a".repeat(size)).as_bytes()).await;
        });
        let upstream =
            Upstream::new(PoolLimits::new(&Settings::default()), ClientTls::unverified(), Deadlines::new())
                .in_cluster(in_cluster.then(Arc::default));
        let provider = Provider {
            issuer: "i".into(),
            namespace: "a".into(),
            id: "i".into(),
            keys: KeySource::Discovery,
            tls: None,
        };
        Ok(send(&upstream, &provider, Request::get(url).body(Bytes::new()).unwrap()).await?.body().len())
    }

    #[tokio::test(flavor = "local")]
    async fn in_a_cluster_the_address_rule_applies() {
        let Err(FetchError::Address(error)) = fetch(true, 1).await else { panic!("not refused") };
        assert_eq!(error.reason, FailureReason::AddressRefused(Reserved::Local));
    }

    #[tokio::test(flavor = "local")]
    async fn the_size_of_a_response_is_limited() {
        assert_eq!(fetch(false, MAX_BODY).await.unwrap(), MAX_BODY);
        assert!(matches!(
            fetch(false, MAX_BODY + 1).await,
            Err(FetchError::Exchange(ExchangeError::TooLarge(_)))
        ));
    }
}
