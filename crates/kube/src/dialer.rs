//! TCP connections to the API server or its proxy. `kube`'s connector has no keepalive, so a dead
//! connection would go unnoticed during a watch without changes.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use http::Uri;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use portcullis_base::outgoing::lookup;
use tokio::net::TcpStream;
use tower::service_fn;
use tower::util::BoxCloneSyncService;

use super::BoxError;

/// Idle time before the first TCP keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Time between keepalive probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBES: u32 = 3;
/// Time without acknowledgement until the connection is closed. client-go takes 45 s.
const UNACKNOWLEDGED: Duration = Duration::from_secs(30);

/// Opens a byte stream to the API server, directly or through a proxy.
pub(super) type Dialer = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;
type Resolver = BoxCloneSyncService<Name, std::vec::IntoIter<SocketAddr>, io::Error>;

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

    use tower::ServiceExt;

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
