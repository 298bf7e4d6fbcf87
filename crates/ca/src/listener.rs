//! The HTTP/2 listener for the CSR service and xDS, with optional client certificates.
//!
//! When the server certificate or the trusted roots change, existing connections get a GOAWAY and
//! clients reconnect. Clients may connect without credentials, so idle connections are closed and
//! connections are limited per source address.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::Service as _;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use portcullis_net::control_port::{ControlPort, Stop, stopped};
use portcullis_net::drain::LAST_REQUEST;
use portcullis_tls::services::{ServiceTls, peer_chain};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;

use super::service::{CertificateService, PeerAddress, PeerChain};
use super::source_limit::SourceLimit;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed between the handshake and the first call.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed between calls.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The time allowed for one call, including reading the request.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Agents have one connection each.
const MAX_CONNECTIONS: usize = 4096;
/// All agents on a node may share one address.
const MAX_CONNECTIONS_PER_SOURCE: usize = 256;
/// Minimum interval between warnings about the connection limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Detects dead peers.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const MAX_CONCURRENT_CALLS: u32 = 128;
const MAX_HEADER_BYTES: u32 = 32 * 1024;
/// The send buffer per stream. It is small because, after a rollout, all nodes get their large
/// first response at the same time.
const MAX_UNSENT_BYTES: usize = 32 * 1024;

/// The gRPC services on the port.
#[derive(Clone)]
pub struct GrpcServices {
    pub certificates: Arc<CertificateService>,
    pub xds: Option<portcullis_xds::XdsServer>,
}

impl GrpcServices {
    /// Dispatches a request to the CSR service or to xDS. `call` stays in flight until the
    /// response, or until the end of a stream. Streams end when `closing` becomes true.
    async fn answer(
        self,
        request: Request<Incoming>,
        call: CallGuard,
        closing: Stop,
    ) -> Response<Body> {
        if !portcullis_xds::XdsServer::is_for_xds(request.uri().path()) {
            let service = TowerToHyperService::new(self.certificates.into_server());
            let Ok(response) = service.call(request).await;
            return response;
        }

        match self.open_stream(request, call, closing).await {
            Ok(response) => response,
            Err(refusal) => {
                tracing::warn!(reason = refusal.message(), "xDS client refused");
                refusal.into_http()
            }
        }
    }

    /// Authenticates a node agent and opens its xDS stream.
    async fn open_stream(
        self,
        request: Request<Incoming>,
        call: CallGuard,
        mut closing: Stop,
    ) -> Result<Response<Body>, Status> {
        let Some(server) = self.xds else {
            return Err(Status::unimplemented(
                "this CA serves no xDS: start it with --xds (mesh.ztunnel.enabled in the chart)",
            ));
        };
        portcullis_xds::XdsServer::check_method(request.uri().path())?;

        let (head, body) = request.into_parts();
        let head = tonic::Request::from_http(Request::from_parts(head, ()));
        let admitted = self.certificates.admit_node(&head).await;
        if let Err(status) = &admitted {
            server.record_refusal(status);
        }

        server.call(admitted?.into(), Body::new(body), async move {
            let _call = call;
            // An error means that the connection has ended.
            let _ = closing.wait_for(|closing| *closing).await;
        })
    }
}

/// Serves the CSR service, with connection limits in total and per client address. Returns when the
/// port has drained.
pub async fn serve(
    listener: TcpListener,
    tls: watch::Receiver<ServiceTls>,
    services: GrpcServices,
    max_connections: usize,
    stop: Stop,
) {
    let max_connections = max_connections.min(MAX_CONNECTIONS);
    let permits = Arc::new(Semaphore::new(max_connections));
    let sources = SourceLimit::new(MAX_CONNECTIONS_PER_SOURCE);

    let mut warned: Option<Instant> = None;
    let mut admit = |source: IpAddr| {
        let permit = Arc::clone(&permits).try_acquire_owned().ok();
        let permit = permit.and_then(|permit| Some((permit, sources.try_acquire(source)?)));

        // The warning is rate-limited, so that a flood of connections does not flood the log.
        if permit.is_none() && warned.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            warned = Some(Instant::now());
            let open = max_connections - permits.available_permits();
            tracing::warn!(open, %source, "CSR service: connection rejected, limit of connections reached");
        }
        Some((PeerAddress(source), permit?))
    };

    // The port accepts one connection beyond the limit. It is rejected, so that its client tries
    // another replica instead of waiting.
    let port = ControlPort {
        listener,
        name: "ca",
        max_connections: max_connections + 1,
        stop,
    };
    let serve = move |stream: TcpStream, stop| {
        let admitted = stream
            .peer_addr()
            .ok()
            .and_then(|address| admit(address.ip()));
        let tls = tls.clone();
        let services = services.clone();
        async move {
            // A connection that is over a limit, or has no peer address, is closed before the
            // handshake.
            let Some((peer, _permit)) = admitted else {
                return;
            };
            if let Err(error) = serve_connection(stream, peer, tls, services, stop).await {
                tracing::debug!(%error, "connection to the CSR service failed");
            }
        }
    };
    port.serve(serve).await;
}

/// Serves one connection until it is idle, the TLS configuration changes, or the port drains.
async fn serve_connection(
    stream: TcpStream,
    address: PeerAddress,
    mut tls: watch::Receiver<ServiceTls>,
    services: GrpcServices,
    mut stop: Stop,
) -> io::Result<()> {
    let _ = stream.set_nodelay(true);
    let current = tls.borrow_and_update().clone();
    let stream = timeout(HANDSHAKE_TIMEOUT, current.accept(stream)).await??;
    let peer = peer_chain(&stream).map(PeerChain);

    let calls = watch::Sender::new(CallCounts::default());
    let mut calls_for_idle = calls.subscribe();
    let mut calls_for_drain = calls.subscribe();

    let (close_streams, closing) = watch::channel(false);

    // Each call gets the peer's address and certificate chain, because authentication happens per
    // call.
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(address);
        if let Some(peer) = peer.clone() {
            request.extensions_mut().insert(peer);
        }
        let call = CallGuard::start(calls.clone());
        timeout(
            CALL_TIMEOUT,
            services.clone().answer(request, call, closing.clone()),
        )
    });

    let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .max_concurrent_streams(MAX_CONCURRENT_CALLS)
        .max_send_buf_size(MAX_UNSENT_BYTES)
        .max_header_list_size(MAX_HEADER_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);

    let draining = async {
        stopped(&mut stop).await;
        wait_for_last_call(&mut calls_for_drain).await;
    };
    tokio::select! {
        done = connection.as_mut() => return done.map_err(io::Error::other),
        () = wait_until_idle(&mut calls_for_idle) => {}
        // The client must reconnect, so that its handshake uses the new certificate and roots.
        Ok(()) = tls.changed() => {}
        () = draining => {}
    }

    // The client gets a GOAWAY, and its open calls can finish. Streams would never finish, so they
    // are closed.
    connection.as_mut().graceful_shutdown();
    close_streams.send_replace(true);
    timeout(CALL_TIMEOUT, connection)
        .await?
        .map_err(io::Error::other)
}

#[derive(Clone, Copy, Debug, Default)]
struct CallCounts {
    started: u64,
    in_flight: usize,
}

/// Marks a call as in flight until it is dropped.
struct CallGuard(watch::Sender<CallCounts>);

impl CallGuard {
    fn start(calls: watch::Sender<CallCounts>) -> Self {
        calls.send_modify(|calls| {
            calls.started += 1;
            calls.in_flight += 1;
        });
        Self(calls)
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.0.send_modify(|calls| calls.in_flight -= 1);
    }
}

/// Completes when it is safe to send a GOAWAY. A client that is just about to call would fail
/// instead of reconnecting, unless its library retries.
async fn wait_for_last_call(calls: &mut watch::Receiver<CallCounts>) {
    let before = calls.borrow().started;
    let has_called = |calls: &CallCounts| calls.in_flight > 0 || calls.started != before;
    let _ = timeout(LAST_REQUEST, calls.wait_for(has_called)).await;
}

/// Completes when the connection has been idle for too long.
async fn wait_until_idle(calls: &mut watch::Receiver<CallCounts>) {
    let mut idle_timeout = FIRST_CALL_TIMEOUT;
    // The sender lives as long as the connection.
    while let Ok(started) = calls
        .wait_for(|calls| calls.in_flight == 0)
        .await
        .map(|calls| calls.started)
    {
        let next_call = calls.wait_for(|calls| calls.started != started);
        if timeout(idle_timeout, next_call).await.is_err() {
            return;
        }
        idle_timeout = IDLE_TIMEOUT;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests;
