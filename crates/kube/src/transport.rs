//! HTTP connections to the API server, with the credentials of one configuration.
//!
//! The layers are those of `kube::Client::try_from`, except that TCP keepalive detects dead
//! connections, which would otherwise go unnoticed during a watch without changes. Failed requests
//! are not logged here, because each caller reports an outage once.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Uri};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::{Body, ClientBuilder, ConfigExt};
use kube::{Client, Config};
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::outgoing::{self, lookup};
use tokio::time::timeout;
use tower_service::Service;

/// Timeout for connecting, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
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

/// Builds a client, which does not connect yet.
pub(super) fn client(mut config: Config) -> Result<Client, kube::Error> {
    config.proxy_url = config
        .proxy_url
        .take()
        .and_then(|proxy| usable_proxy(proxy, &config.cluster_url));
    if config.proxy_url.is_some() {
        // The module `rejections` repeats requests.
        config.default_retry = false;
        return Client::try_from(config);
    }

    let connector = TimeLimited(config.rustls_https_connector_with_connector(tcp())?);
    let http = HttpClient::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .build::<_, Body>(connector);
    let http = AnyError(http);

    let headers = config.extra_headers_layer()?;
    let stack = ClientBuilder::new(http, config.default_namespace.clone()).with_layer(&headers);
    let base = config.base_uri_layer();
    Ok(match config.auth_layer()? {
        Some(authorization) => stack.with_layer(&authorization).with_layer(&base).build(),
        None => stack.with_layer(&base).build(),
    })
}

/// The crate kube compares `NO_PROXY` with the proxy instead of the server, and needs a scheme in
/// `HTTPS_PROXY`.
fn usable_proxy(proxy: Uri, server: &Uri) -> Option<Uri> {
    let mut variables = ["HTTPS_PROXY", "https_proxy"]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok());
    let is_from_variable = variables.any(|text| text.parse::<Uri>().is_ok_and(|uri| uri == proxy));
    let url = HttpUrl::parse_trusted(&server.to_string());
    if is_from_variable && url.is_ok_and(|url| outgoing::is_direct(&url)) {
        return None;
    }

    Some(if proxy.scheme().is_some() {
        proxy
    } else {
        format!("http://{proxy}").parse().unwrap_or(proxy)
    })
}

#[derive(Clone, Copy)]
struct DnsResolver;

impl Service<Name> for DnsResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = BoxError;
    type Future = BoxFuture<Self::Response>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        // The connector sets the port.
        Box::pin(async move { Ok(lookup::addresses(name.as_str(), 0).await?.into_iter()) })
    }
}

fn tcp() -> HttpConnector<DnsResolver> {
    let mut connector = HttpConnector::new_with_resolver(DnsResolver);
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEPALIVE));
    connector.set_keepalive_interval(Some(PROBE_INTERVAL));
    connector.set_keepalive_retries(Some(PROBES));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(UNACKNOWLEDGED));
    connector
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = Result<T, BoxError>> + Send>>;

/// Converts errors to the common type of the layers.
#[derive(Clone)]
struct AnyError<S>(S);

impl<S> Service<Request<Body>> for AnyError<S>
where
    S: Service<Request<Body>, Error: Into<BoxError>, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = BoxFuture<S::Response>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let sent = self.0.call(request);
        Box::pin(async move { sent.await.map_err(Into::into) })
    }
}

/// Adds the timeout [`CONNECT_TIMEOUT`] to a connector.
#[derive(Clone)]
struct TimeLimited<C>(C);

impl<C> Service<Uri> for TimeLimited<C>
where
    C: Service<Uri, Error = BoxError, Future: Send + 'static>,
{
    type Response = C::Response;
    type Error = BoxError;
    type Future = BoxFuture<C::Response>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.0.call(uri);
        Box::pin(async move {
            let timed_out =
                |_| io::Error::new(io::ErrorKind::TimedOut, "timed out while connecting");
            timeout(CONNECT_TIMEOUT, connecting)
                .await
                .map_err(timed_out)?
        })
    }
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
        let stream = tcp().call(uri).await.unwrap().into_inner();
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
