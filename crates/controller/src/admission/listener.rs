//! HTTPS listener of the admission webhook: HTTP/1.1, as API servers use for webhooks.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use portcullis_net::control_port::http1::{self, Timeouts};
use portcullis_net::control_port::{ControlPort, Stop};
use portcullis_tls::services::ServiceTls;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

pub(super) const CONNECTIONS: usize = 64;
/// Limits what the kernel holds of a body that waits to be read.
const RECEIVE_BUFFER: usize = 128 << 10;
const HANDSHAKE: Duration = Duration::from_secs(5);
const TIMEOUTS: Timeouts = Timeouts {
    header: Duration::from_secs(90),
    lifetime: None,
};

/// Serves `answer` over TLS, with the latest certificate for each new connection. Returns when the
/// port has drained.
pub async fn serve<F>(
    listener: TcpListener,
    tls: watch::Receiver<ServiceTls>,
    answer: impl Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
    stop: Stop,
) where
    F: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    let port = ControlPort {
        listener,
        name: "webhook",
        max_connections: CONNECTIONS,
        stop,
    };

    port.serve(|stream, stop| {
        // A large body can wait for memory, and the kernel must not hold it all meanwhile.
        let _ = rustix::net::sockopt::set_socket_recv_buffer_size(&stream, RECEIVE_BUFFER);
        let tls = tls.borrow().clone();
        let answer = answer.clone();
        async move {
            // Errors of one connection are the client's to report.
            if let Ok(Ok(stream)) = timeout(HANDSHAKE, tls.accept(stream)).await {
                http1::serve(stream, TIMEOUTS, stop, answer).await;
            }
        }
    })
    .await;
}
