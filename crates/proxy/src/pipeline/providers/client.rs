//! Sends one request to an identity provider.
//!
//! The URL comes from a tenant, or from a server that a tenant named, so it may reach only what
//! `auth-url` may reach.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use portcullis_base::outgoing::AddressPolicy;
use portcullis_certs::fetch::{Call, FetchDeadline, FetchError, FetchPolicy};
use portcullis_snapshot::access::providers::IdentityProvider;
use portcullis_tls::client::{ClientTls, ClientTlsError};
use portcullis_tokens::discovery::MetadataError;
use portcullis_tokens::keys::KeySetError;
use tokio::time::{Instant, timeout};

use crate::exchange::providers::OutageCause;
use crate::upstream::Upstream;
use crate::upstream::error::{FailureReason, UpstreamError};

/// The size limit for a response. Real documents have a few kilobytes.
const MAX_BODY: usize = 256 * 1024;
/// The time for the whole request, including the DNS lookup.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a request to a provider failed. Messages never quote the request or the server.
#[derive(Debug, thiserror::Error)]
pub enum ProviderRequestError {
    #[error("too many requests of this namespace wait for identity providers")]
    Busy,
    #[error(transparent)]
    Address(UpstreamError),
    #[error(
        "mesh policies may guard the address of the server: use a name that leads through a \
         gateway"
    )]
    Guarded,
    #[error("the server redirects to another origin, or too often: configure the final URL")]
    Redirect,
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Keys(#[from] KeySetError),
}

impl ProviderRequestError {
    pub(super) fn outage_cause(&self) -> OutageCause {
        if let Self::Fetch(FetchError::Tls(error)) = self
            && let Some(ClientTlsError::UnknownCa) = error.downcast_ref()
        {
            return OutageCause::UnknownCa;
        }
        OutageCause::Other
    }
}

/// Sends `request`, which has an absolute URL, and returns the response whatever its status is.
///
/// A tenant can choose that URL, so in a cluster only the checked addresses of its host are used.
pub async fn send(
    upstream: &Upstream,
    provider: &IdentityProvider,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, ProviderRequestError> {
    let call = Call::try_from(request)?;
    let started = Instant::now();

    let host = call.url.host_for_lookup();
    let resolving = timeout(
        TIMEOUT,
        upstream.permitted_addresses(&host, call.url.port, &provider.namespace),
    );
    let addresses = resolving
        .await
        .or(Err(FetchError::Timeout))?
        .transpose()
        .map_err(|error| match error.reason {
            // The host resolves only to addresses that mesh policies may protect.
            FailureReason::Denied(_) => ProviderRequestError::Guarded,
            _ => ProviderRequestError::Address(error),
        })?;

    let fetch = FetchPolicy {
        // Outside a cluster, the operator wrote the URL, so any address is allowed.
        reach: addresses
            .as_deref()
            .map_or(AddressPolicy::OPERATOR, AddressPolicy::Checked),
        roots: &provider
            .tls
            .clone()
            .unwrap_or_else(ClientTls::with_default_roots),
        deadline: FetchDeadline::Total(TIMEOUT.saturating_sub(started.elapsed())),
        max_body: MAX_BODY,
    };
    Ok(fetch.send(call).await?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use portcullis_base::http_exchange::ExchangeError;
    use portcullis_net::deadlines::Deadlines;
    use portcullis_settings::Settings;
    use portcullis_snapshot::access::providers::JwksSource;
    use portcullis_snapshot::backends::address_rule::ForbiddenAddress;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::upstream::pool::PoolLimits;

    /// Requests a body of `size` bytes from a server on loopback.
    async fn fetch(in_cluster: bool, size: usize) -> Result<usize, ProviderRequestError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await.unwrap() > 0 {}
            _ = stream
                .write_all(format!("HTTP/1.1 200 OK\r\n\r\n{}", "a".repeat(size)).as_bytes())
                .await;
        });
        let upstream = Upstream::new(
            PoolLimits::new(&Settings::default()),
            ClientTls::unverified(),
            Deadlines::new(),
        )
        .in_cluster(in_cluster.then(Arc::default));
        let provider = IdentityProvider {
            issuer: "i".into(),
            namespace: "a".into(),
            id: "i".into(),
            keys: JwksSource::Discovery,
            tls: None,
        };
        Ok(send(
            &upstream,
            &provider,
            Request::get(url).body(Bytes::new()).unwrap(),
        )
        .await?
        .body()
        .len())
    }

    #[tokio::test(flavor = "local")]
    async fn in_a_cluster_the_address_rule_applies() {
        let Err(ProviderRequestError::Address(error)) = fetch(true, 1).await else {
            panic!("not refused")
        };
        assert_eq!(
            error.reason,
            FailureReason::AddressRefused(ForbiddenAddress::Local)
        );
    }

    #[tokio::test(flavor = "local")]
    async fn the_size_of_a_response_is_limited() {
        assert_eq!(fetch(false, MAX_BODY).await.unwrap(), MAX_BODY);
        assert!(matches!(
            fetch(false, MAX_BODY + 1).await,
            Err(ProviderRequestError::Fetch(FetchError::Exchange(
                ExchangeError::TooLarge(_)
            )))
        ));
    }
}
