//! HTTP connections to the API server, with the credentials of one configuration.
//!
//! The layers are `kube`'s. Failed requests are not logged here, because each caller reports an
//! outage once.

use std::io;
use std::time::Duration;

use http::HeaderValue;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::{AuthError, Body, ConfigExt};
use kube::config::AuthInfo;
use kube::{Client, Config};
use secrecy::ExposeSecret;
use tokio::time::timeout;
use tower::{ServiceBuilder, ServiceExt};

use super::dialer::{Dialer, tcp};
use super::proxy::{self, RedactedProxy};
use super::{ApiError, BoxError, tls};

/// Timeout for connecting, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for connecting through a proxy, which has to open its own connection first.
const PROXY_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an unused connection stays open. Short, because the next request on a dead connection
/// would wait for its full timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds a client, which does not connect yet.
pub(super) fn client(config: &Config) -> Result<Client, ApiError> {
    check_tokens(&config.auth_info).map_err(kube::Error::Auth)?;

    let (dialer, limit, message) = match &config.proxy_url {
        None => (
            Dialer::new(
                tcp()
                    .map_response(MaybeHttpsStream::Http)
                    .map_err(BoxError::from),
            ),
            CONNECT_TIMEOUT,
            "timed out while connecting".into(),
        ),
        Some(url) => (
            proxy::dialer(url, config)?,
            PROXY_CONNECT_TIMEOUT,
            RedactedProxy::new(url).timeout_message(),
        ),
    };
    let connector = tls::connector(config, dialer)?.map_future(move |connecting| {
        let timed_out = io::Error::new(io::ErrorKind::TimedOut, message.clone());
        Box::pin(async move { timeout(limit, connecting).await.map_err(|_| timed_out)? })
    });

    let http = HttpClient::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .build::<_, Body>(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, &config.default_namespace))
}

/// Rejects tokens that are not valid header values, because the library would panic on them.
fn check_tokens(user: &AuthInfo) -> Result<(), AuthError> {
    if let Some(token) = &user.token {
        HeaderValue::from_str(token.expose_secret()).map_err(AuthError::InvalidBearerToken)?;
    }
    if let Some(provider) = &user.auth_provider
        && let Some(token) = provider.config.get("id-token")
    {
        HeaderValue::from_str(token).map_err(AuthError::InvalidBearerToken)?;
    }
    Ok(())
}
