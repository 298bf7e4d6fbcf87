//! HTTP connections to the API server, with the credentials of one configuration.
//!
//! The layers are `kube`'s. The connector is not, because it needs TCP keepalive: a dead connection
//! would otherwise go unnoticed during a watch without changes. Failed requests are not logged
//! here, because each caller reports an outage once.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use http::{HeaderValue, Uri};
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kube::client::{AuthError, Body, ConfigExt};
use kube::config::AuthInfo;
use kube::{Client, Config};
use portcullis_base::outgoing::lookup;
use secrecy::ExposeSecret;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::util::BoxCloneSyncService;
use tower::{ServiceBuilder, ServiceExt, service_fn};

use super::proxy::{self, RedactedProxy};
use super::{ApiError, BoxError, tls};

/// Timeout for connecting, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for connecting through a proxy, which has to open its own connection first.
const PROXY_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Idle time before the first TCP keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Time between keepalive probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBES: u32 = 3;
/// Time without acknowledgement until the connection is closed. client-go takes 45 s.
const UNACKNOWLEDGED: Duration = Duration::from_secs(30);
/// How long an unused connection stays open. Short, because the next request on a dead connection
/// would wait for its full timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens a byte stream to the API server, directly or through a proxy.
pub(super) type Dialer = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;
type Resolver = BoxCloneSyncService<Name, std::vec::IntoIter<SocketAddr>, io::Error>;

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

pub(super) fn tcp() -> HttpConnector<Resolver> {
    let resolver = service_fn(|name: Name| async move {
        // The connector sets the port.
        Ok(lookup::addresses(name.as_str(), 0).await?.into_iter())
    });

    let mut connector = HttpConnector::new_with_resolver(Resolver::new(resolver));
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEPALIVE));
    connector.set_keepalive_interval(Some(PROBE_INTERVAL));
    connector.set_keepalive_retries(Some(PROBES));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(UNACKNOWLEDGED));
    connector
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;

    use super::*;

    #[tokio::test]
    async fn dead_connections_are_closed_after_30_seconds() {
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}", server.local_addr().unwrap())
            .parse()
            .unwrap();
        let stream = tcp().oneshot(uri).await.unwrap().into_inner();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        let probes =
            socket.tcp_keepalive_interval().unwrap() * socket.tcp_keepalive_retries().unwrap();
        assert_eq!(
            socket.tcp_keepalive_time().unwrap() + probes,
            Duration::from_secs(30)
        );
        assert_eq!(
            socket.tcp_user_timeout().unwrap(),
            Some(Duration::from_secs(30))
        );
    }
}
