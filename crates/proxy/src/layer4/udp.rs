//! UDP services (`udp-services-configmap`) and UDPRoutes.

pub mod queue;
pub mod socket;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use http::StatusCode;
use portcullis_net::connections::OpenConnection;
use portcullis_net::scratch::with_scratch;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::backends::endpoint_health::FIRST_PAUSE;
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::gateways::UdpListener;
use portcullis_telemetry::access_log::LoggedProtocol;
use portcullis_telemetry::logging::is_debug;
use portcullis_telemetry::reasons::Reason;
use portcullis_telemetry::worker_stats::DroppedDatagrams;
use tokio::io::Interest;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::coop::consume_budget;

use self::queue::{QueueShare, QueuedDatagram};
use self::socket::RelaySocket;
use super::{debug_log, passthrough, refuse};
use crate::exchange::guards::{ExchangeGuard, ExchangeOrigin, ExchangePeer};
use crate::exchange::handles::Handle;
use crate::exchange::record::RequestRecord;
use crate::pipeline::shared::Pipeline;
use crate::upstream::admission::admit;
use crate::upstream::choice::EndpointChoice;
use crate::upstream::error::FailureReason;

/// Requested size of the buffers of a socket to a backend. The usual default holds less than 100
/// full datagrams.
const BACKEND_BUFFER: usize = 1 << 20;
/// The reason in the access log if the backend refused a datagram.
const REFUSED: &str = "upstream_connect_refused";
/// The access log has no reason for a session that times out or whose port closes.
const ENDED_NORMALLY: &str = "";

/// The client's side of a session.
pub struct UdpClient {
    /// The service's socket, from which responses are sent.
    pub socket: Rc<RelaySocket>,
    pub address: SocketAddr,
    /// The service's port.
    pub port: u16,
    pub share: Rc<QueueShare>,
}

/// Relays datagrams until the session has been idle for `proxy-stream-timeout` or the port closes.
pub async fn serve_udp(
    pipeline: &Pipeline,
    client: UdpClient,
    datagrams: UnboundedReceiver<QueuedDatagram>,
    connection: &OpenConnection,
) {
    connection.set_task().await;
    let worker = &pipeline.worker;
    let source = client.address.ip().to_canonical();
    let mut record = RequestRecord::relayed(&worker.journal, LoggedProtocol::Udp, source);
    record.set_host(&format!(":{}", client.port));
    let stats = &worker.journal.stats.udp_services;
    let Some(cluster) = admit_client(pipeline, &client, &mut record) else {
        return;
    };

    let guard = worker.exchanges.register(ExchangePeer {
        source,
        origin: ExchangeOrigin::Public,
        client: None,
        connection: None,
    });

    // `Direct`, because UDP can use neither a mesh tunnel nor a mesh certificate.
    let admit =
        |endpoint: &Endpoint| admit(worker, &guard, &cluster, BackendLink::Direct, endpoint);
    // This is declared here because the selected endpoint borrows from it for the whole session.
    let live;
    let opened = match pipeline
        .upstream
        .live(&cluster, worker.settings().proxy_connect_timeout, &admit)
        .await
    {
        Ok(found) => {
            live = found;
            pipeline.upstream.open_datagrams(&live, &admit).await
        }
        Err(error) => Err(error),
    };
    record.set_authorization(&guard);
    if is_debug() {
        let error = opened.as_ref().err();
        debug_log::connected(client.address, &record, &cluster, &guard, error);
    }

    let (backend, choice) = match opened {
        Ok((backend, choice)) => (
            RelaySocket::new(backend, BACKEND_BUFFER, worker.journal.stats.clone()),
            choice,
        ),
        Err(error) => {
            refuse(&mut record, error.status(), error.reason.name(), stats);
            return;
        }
    };

    record.status = StatusCode::OK;
    stats.opened.add_one();
    let _open = stats.open.count();
    let started = Instant::now();
    let reason = relay(
        pipeline,
        &client,
        datagrams,
        (&backend, &choice),
        &guard,
        connection,
        &mut record,
    )
    .await;

    // UDP has no handshake, so the end of the session shows whether the endpoint is healthy.
    match reason {
        REFUSED => choice.failed(FailureReason::ConnectRefused),
        ENDED_NORMALLY => choice.reached(),
        // A session that the gateway has ended, by policy or eviction, says nothing about the
        // endpoint.
        _ => {}
    }
    record.upstream = Some(started.elapsed());
    record.set_reason(reason);
}

/// Returns the port's backend, or `None` if there is none or the client is denied.
fn admit_client(
    pipeline: &Pipeline,
    client: &UdpClient,
    record: &mut RequestRecord,
) -> Option<Arc<Cluster>> {
    let worker = &pipeline.worker;
    let stats = &worker.journal.stats.udp_services;
    let source = client.address.ip().to_canonical();

    let local = client.socket.io.local_addr().ok();
    let listener = worker.with_snapshot(|snapshot| snapshot.udp_listeners.find(local?).cloned());

    // `blocked` is the `block-cidrs` setting. A listener's route has the source ranges.
    let settings = pipeline.settings();
    let is_allowed = match listener {
        Some(_) => !settings.blocked.contains(source),
        None => settings.admits_to_services(source),
    };
    if !is_allowed {
        if is_debug() {
            debug_log::refused(pipeline, client.address, None, Reason::SourceDenied);
        }
        refuse(record, StatusCode::FORBIDDEN, "source_denied", stats);
        return None;
    }

    let Some(UdpListener {
        route, clusters, ..
    }) = listener
    else {
        // The port belongs to a UDP service rather than a Gateway. If that service was removed, the
        // port closes soon.
        return worker.with_snapshot(|snapshot| snapshot.streams.udp.get(&client.port).cloned());
    };

    // The Gateway's listener has no route, so the datagrams are dropped.
    let target = route?;
    record.route = Some(Handle::new(target.route.clone()));
    match passthrough::admit(pipeline, &target, &clusters, source, record) {
        Ok((cluster, _)) => Some(cluster),
        Err((status, reason)) => {
            if is_debug() {
                debug_log::refused(pipeline, client.address, Some(&target), reason);
            }
            record.status = status;
            record.set_reason(reason.name());
            stats.denied.add_one();
            None
        }
    }
}

/// Runs a session until it ends. Returns the reason for the access log.
async fn relay(
    pipeline: &Pipeline,
    client: &UdpClient,
    datagrams: UnboundedReceiver<QueuedDatagram>,
    (backend, choice): (&RelaySocket, &EndpointChoice<'_>),
    guard: &ExchangeGuard,
    connection: &OpenConnection,
    record: &mut RequestRecord,
) -> &'static str {
    let worker = &pipeline.worker;
    let idle = worker.settings().proxy_stream_timeout;
    let idle_deadline = RefCell::new(worker.deadlines.deadline(idle));

    // A UDP session has no requests, so it always counts as idle and can be evicted. Each datagram
    // renews its idle time.
    let on_datagram = || {
        connection.set_idle();
        idle_deadline.borrow_mut().reset(idle);
    };
    let session = UdpSession {
        client,
        backend,
        // If the endpoint was unhealthy when it was selected, the session can show that it has
        // recovered.
        in_doubt: Cell::new(choice.was_unhealthy().then(|| (choice, Instant::now()))),
        dropped: &worker.journal.stats.udp_dropped,
        on_datagram: &on_datagram,
        received: Cell::new(0),
        sent: Cell::new(0),
    };

    let ended = poll_fn(|cx| {
        if guard.poll_denied(cx).is_ready() {
            return Poll::Ready("policy_changed");
        }

        // The worker is full and needs the slot.
        if connection.is_evicted() {
            return Poll::Ready("crowded_out");
        }
        idle_deadline
            .borrow_mut()
            .poll_passed(cx)
            .map(|()| ENDED_NORMALLY)
    });
    let reason = tokio::select! {
        biased;
        reason = ended => reason,
        never = backend.count_kernel_drops(&worker.deadlines) => match never {},
        reason = session.run(datagrams) => reason,
    };

    record.received = session.received.get();
    record.sent = session.sent.get();
    reason
}

/// Both directions of a session. Each datagram consumes the cooperative budget of the task, so that
/// a busy session yields to the others.
struct UdpSession<'a> {
    client: &'a UdpClient,
    backend: &'a RelaySocket,
    /// An endpoint that has refused datagrams before, and the session's start time. Cleared once
    /// the endpoint is known to have recovered.
    in_doubt: Cell<Option<(&'a EndpointChoice<'a>, Instant)>>,
    dropped: &'a DroppedDatagrams,
    on_datagram: &'a dyn Fn(),
    /// Bytes from the client that were relayed.
    received: Cell<u64>,
    /// Bytes that were relayed to the client.
    sent: Cell<u64>,
}

impl UdpSession<'_> {
    /// Relays in both directions until the session ends. Returns the reason for the access log.
    async fn run(&self, datagrams: UnboundedReceiver<QueuedDatagram>) -> &'static str {
        // Polled in random order, so that neither direction starves the other.
        tokio::select! {
            reason = self.relay_to_backend(datagrams) => reason,
            reason = self.relay_to_client() => reason,
        }
    }

    async fn relay_to_backend(
        &self,
        mut datagrams: UnboundedReceiver<QueuedDatagram>,
    ) -> &'static str {
        while let Some(datagram) = datagrams.recv().await {
            (self.on_datagram)();
            let result = self.backend.io.send(datagram.bytes()).await;
            datagram.finish();
            self.count(&result, &self.received);
            // Other errors affect one datagram, which may be too large for the route.
            if result.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
                return REFUSED;
            }

            // Some protocols, such as syslog, have no replies, so a period without refusals has to
            // count as recovery.
            if let Some((_, since)) = self.in_doubt.get()
                && since.elapsed() >= FIRST_PAUSE
            {
                self.reached();
            }
        }
        ENDED_NORMALLY
    }

    /// Relays the backend's datagrams to the client. Returns the reason for the access log.
    async fn relay_to_client(&self) -> &'static str {
        while let Ok(ready) = self
            .backend
            .io
            .ready(Interest::READABLE | Interest::ERROR)
            .await
        {
            // Yield to the runtime now and then, so that a busy backend cannot starve other tasks.
            consume_budget().await;

            // An ICMP port unreachable message shows up as an error on the socket, and ends the
            // session.
            if ready.is_error() && self.is_refused() {
                return REFUSED;
            }

            match with_scratch(|buffer| self.try_relay_to_client(buffer)) {
                // The service's socket was not writable. While this datagram waits, later ones stay
                // in the receive buffer.
                Ok(Some(datagram)) => {
                    let result = self
                        .client
                        .socket
                        .io
                        .send_to(datagram.bytes(), self.client.address)
                        .await;
                    datagram.finish();
                    self.count(&result, &self.sent);
                }
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => return REFUSED,
                // The datagram was sent or dropped, or there was none. Other errors affect only one
                // datagram.
                Ok(None) | Err(_) => {}
            }
        }
        ENDED_NORMALLY
    }

    /// Takes the error that an ICMP message has left on the socket, and returns whether it is a
    /// refusal.
    fn is_refused(&self) -> bool {
        let socket = &self.backend.io;
        let take = || {
            socket
                .take_error()?
                .ok_or(io::Error::from(ErrorKind::WouldBlock))
        };
        socket
            .try_io(Interest::ERROR, take)
            .is_ok_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }

    fn reached(&self) {
        if let Some((choice, _)) = self.in_doubt.take() {
            choice.reached();
        }
    }

    /// Relays one datagram, or returns it if the service's socket is not writable.
    fn try_relay_to_client(&self, buffer: &mut [u8]) -> io::Result<Option<QueuedDatagram>> {
        let length = self.backend.io.try_recv(buffer)?;
        self.backend.note_received();
        self.reached();
        (self.on_datagram)();

        let datagram = buffer.get(..length).unwrap_or_default();
        match self
            .client
            .socket
            .io
            .try_send_to(datagram, self.client.address)
        {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Ok(self.client.share.enqueue(datagram));
            }
            result => self.count(&result, &self.sent),
        }
        Ok(None)
    }

    fn count(&self, result: &io::Result<usize>, bytes: &Cell<u64>) {
        match result {
            Ok(length) => bytes.set(bytes.get() + *length as u64),
            Err(_) => self.dropped.send_failed.add_one(),
        }
    }
}
