//! UDP services (`udp-services-configmap`) and UDPRoutes.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Poll;
use std::time::Instant;

use http::StatusCode;
use tokio::net::UdpSocket;
use tokio::sync::mpsc::Receiver;

use super::passthrough;
use crate::net::connections::OpenConnection;
use crate::proxy::exchange::guards::{ExchangeGuard, Peer};
use crate::proxy::exchange::record::Record;
use crate::proxy::pipeline::shared::Pipeline;
use crate::proxy::upstream::admission::admit;
use crate::snapshot::clusters::Endpoint;
use crate::snapshot::gateways::UdpListener;
use crate::telemetry::access_log::LoggedProtocol;

/// Maximum number of datagrams that a session sends to the client before other tasks run.
const MAX_AT_ONCE: usize = 64;

thread_local! {
    /// Receive buffer for datagrams from backends.
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; 64 * 1024].into());
}

/// Client session.
pub struct UdpClient {
    /// Socket of the service, from which responses are sent.
    pub socket: Rc<UdpSocket>,
    pub address: SocketAddr,
    /// Port of the service.
    pub port: u16,
    pub datagrams: Receiver<Vec<u8>>,
}

/// Relays datagrams until none was sent for `proxy-stream-timeout` or the port closes.
pub async fn serve_udp(pipeline: &Pipeline, client: UdpClient, connection: &OpenConnection) {
    connection.set_task().await;
    let worker = &pipeline.worker;
    let source = client.address.ip().to_canonical();
    let mut record = Record::relayed(&worker.journal, LoggedProtocol::Udp, source);
    record.set_host(&format!(":{}", client.port));
    let stats = &worker.journal.stats.udp_services;
    if pipeline.settings().blocked.contains(source) {
        record.status = StatusCode::FORBIDDEN;
        record.set_reason("source_denied");
        return stats.denied.add_one();
    }
    let local = client.socket.local_addr().ok();
    let cluster = match worker.with_snapshot(|snapshot| snapshot.udp_listeners.find(local?).cloned()) {
        None => worker.with_snapshot(|snapshot| snapshot.streams.udp.get(&client.port).cloned()),
        Some(UdpListener { route: None, .. }) => None,
        Some(UdpListener { route: Some(to), clusters }) => {
            record.route = Some(to.route.clone());
            match passthrough::admit(pipeline, &to, Some(&clusters), source, &mut record) {
                Ok((cluster, _)) => Some(cluster),
                Err((status, reason)) => {
                    record.status = status;
                    record.set_reason(reason.name());
                    return stats.denied.add_one();
                }
            }
        }
    };
    // If the service was removed, the port closes soon.
    let Some(cluster) = cluster else { return };
    let guard = worker.exchanges.register(Peer { source, client: None });
    let admit = |endpoint: &Endpoint| admit(worker, &guard, &cluster, false, endpoint);
    let opened = pipeline.upstream.open_datagrams(&cluster, &admit).await;
    record.set_authorization(&guard);
    let backend = match opened {
        Ok(backend) => backend,
        Err(error) => {
            tracing::debug!(client = %client.address, %error, "datagrams not relayed");
            record.status = error.status();
            record.set_reason(error.reason.name());
            let is_denied = record.status == StatusCode::FORBIDDEN;
            return if is_denied { stats.denied.add_one() } else { stats.unavailable.add_one() };
        }
    };
    record.status = StatusCode::OK;
    stats.opened.add_one();
    stats.open.enter();
    let started = Instant::now();
    let reason = relay(pipeline, client, &backend, &guard, connection, &mut record).await;
    stats.open.leave();
    record.upstream = Some(started.elapsed());
    record.set_reason(reason);
}

/// Returns the reason for the access log. Empty if the session was idle.
async fn relay(
    pipeline: &Pipeline,
    mut client: UdpClient,
    backend: &UdpSocket,
    guard: &ExchangeGuard,
    connection: &OpenConnection,
    record: &mut Record,
) -> &'static str {
    let idle = pipeline.worker.settings().proxy_stream_timeout;
    let mut idle_deadline = pipeline.worker.deadlines.deadline(idle);
    loop {
        let ended = poll_fn(|cx| match (guard.poll_denied(cx), connection.is_evicted()) {
            (Poll::Ready(()), _) => Poll::Ready("policy_changed"),
            (_, true) => Poll::Ready("crowded_out"),
            _ => idle_deadline.poll_passed(cx).map(|()| ""),
        });
        tokio::select! {
            reason = ended => return reason,
            datagram = client.datagrams.recv() => {
                let Some(datagram) = datagram else { return "" };
                match backend.send(&datagram).await {
                    Ok(sent) => record.received += sent as u64,
                    Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                        return "upstream_connect_refused";
                    }
                    // For example, the datagram is too large for the route. The next one may be smaller.
                    Err(_) => {}
                }
            }
            Ok(()) = backend.readable() => match pass_back(backend, &client) {
                Ok(sent) => record.sent += sent,
                Err(ErrorKind::ConnectionRefused) => return "upstream_connect_refused",
                Err(_) => {}
            },
        }
        connection.set_idle();
        idle_deadline.reset(idle);
    }
}

/// Sends datagrams from the backend to the client. Drops those that cannot be sent.
fn pass_back(backend: &UdpSocket, client: &UdpClient) -> Result<u64, ErrorKind> {
    BUFFER.with_borrow_mut(|buffer| {
        let mut sent = 0;
        for _ in 0..MAX_AT_ONCE {
            match backend.try_recv(buffer) {
                Ok(length) => {
                    let datagram = buffer.get(..length).unwrap_or_default();
                    sent += client.socket.try_send_to(datagram, client.address).unwrap_or_default() as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.kind()),
            }
        }
        Ok(sent)
    })
}
