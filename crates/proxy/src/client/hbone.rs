//! The HBONE port, which accepts tunnels from the node proxies of an ambient mesh (HTTP/2 CONNECT
//! over TLS).
//!
//! `:authority` names a pod or Service port. The gateway responds with 400 if that does not exist,
//! with 401 if its policies deny the client, with 503 if it cannot connect, and with 200 when the
//! tunnel is open. The client's identity was verified in the TLS handshake. A tunnel is registered
//! with [`ExchangeRegistry`](crate::exchange::guards::ExchangeRegistry) before its first
//! authorization, so that a later policy change can close it.

mod detect;
mod refusal;
mod target;
mod tunnel;

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use http::{Method, StatusCode, Version};
use portcullis_base::fields::Fields;
use portcullis_base::message::Request;
use portcullis_base::names::object::ObjectName;
use portcullis_http::http2;
use portcullis_http::http2::ErrorCode;
use portcullis_http::response_stream::ResponseStream as _;
use portcullis_http::response_stream::StreamEnd;
use portcullis_net::connect::canonical;
use portcullis_net::drain::DrainWatch;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::mesh::mesh_services::AppProtocol;
use portcullis_snapshot::mesh::policies::DecisionReason;
use portcullis_tls::mesh::MeshClient;
use tokio::task::spawn_local;

use self::detect::{Detected, detect};
pub use self::refusal::TunnelRefusal;
use self::target::{LocalPorts, PodTarget, ServiceTarget, TargetError, TunnelTarget};
pub use self::tunnel::WorkloadConnection;
use self::tunnel::{Tunnel, TunnelError};
use super::http1::head::HeadError;
use super::http2::activity::StreamActivity;
use super::http2::connection::{ConnectionTimeouts, StreamHandler, drive};
use super::http2::limits::{Http2Limits, TUNNEL_WINDOWS};
use super::http2::request::{HeadRules, read_head};
use super::service::ClientLimits;
use super::stream::ClientStream;
use super::tunnel_stream::TunnelStream;
use crate::exchange::guards::{ExchangeGuard, ExchangeOrigin, ExchangePeer, ServiceTunnel};
use crate::exchange::record::{ClientTransport, RequestRecord};
use crate::exchange::worker_state::WorkerState;

/// How long protocol detection delays a client that waits for the server to speak first.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts of a worker that connect tunnels to pods and Services.
pub trait TunnelConnector: 'static {
    type Backend: WorkloadConnection;

    /// Connects to a pod. The caller has already authorized the client.
    fn connect_pod(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = Result<Self::Backend, TunnelRefusal>>;

    /// Connects to an endpoint that `guard` authorizes.
    fn connect(
        &self,
        tunnel: &ServiceTunnel,
        guard: &ExchangeGuard,
    ) -> impl Future<Output = Result<Self::Backend, TunnelRefusal>>;

    /// Serves the requests in a tunnel, each with its own authorization.
    fn serve_http(
        &self,
        tunnel: Rc<ServiceTunnel>,
        stream: ClientStream,
        is_http2: bool,
    ) -> impl Future<Output = ()>;
}

/// Connection from a node proxy.
pub struct Hbone<S> {
    services: Rc<S>,
    worker: Rc<WorkerState>,
    peer: SocketAddr,
    /// Address on which the connection was accepted.
    local: SocketAddr,
    /// `None` without a client certificate, in which case the tunnels have no identity.
    client: Option<Rc<MeshClient>>,
    activity: StreamActivity,
}

/// A CONNECT request.
struct Connect {
    stream: TunnelStream,
    record: RequestRecord,
    /// The 200 response has been sent.
    is_accepted: bool,
}

impl Connect {
    /// Responds with 200, once. If the stream was reset, its next use fails.
    fn accept(&mut self) {
        if self.is_accepted {
            return;
        }
        self.is_accepted = true;

        let sent = self
            .stream
            .send
            .send_head(StatusCode::OK, &Fields::new(), StreamEnd::More);
        if sent.is_ok() {
            self.record.status = StatusCode::OK;
        }
    }
}

impl<S: TunnelConnector> Hbone<S> {
    pub fn new(
        services: Rc<S>,
        worker: Rc<WorkerState>,
        peer: SocketAddr,
        local: SocketAddr,
        client: Option<Rc<MeshClient>>,
        drain: &DrainWatch,
    ) -> Self {
        let activity = StreamActivity::new(drain.connection.clone());
        Self {
            services,
            worker,
            peer: canonical(peer),
            local: canonical(local),
            client,
            activity,
        }
    }

    /// Serves the connection until it closes. Tunnels stay open while the worker drains.
    pub async fn serve(
        self: Rc<Self>,
        stream: ClientStream,
        limits: Http2Limits,
        drain: DrainWatch,
    ) {
        let timing = ConnectionTimeouts::from(ClientLimits::new(&self.worker.settings()));
        let config = Http2Limits {
            extended_connect: false,
            ..limits
        }
        .config(TUNNEL_WINDOWS);
        drive(&self.worker, stream, &config, timing, &self, drain).await;
    }

    /// Serves one CONNECT stream: validates its head and target, and then runs the tunnel until it
    /// closes.
    async fn serve_stream(&self, request: http2::StreamRequest) {
        let http2::StreamRequest {
            head,
            body,
            mut response,
        } = request;

        // `STRICT` accepts neither WebSockets nor the deviations that `tolerant-http` allows.
        let Ok(request) = read_head(head, Version::HTTP_2, HeadRules::STRICT) else {
            self.log_unparsed_head();
            response.reject();
            return;
        };

        let mut record = RequestRecord::new(
            &self.worker.journal,
            &request,
            self.peer.ip(),
            ClientTransport::Tls,
        );
        record.tunnel = true;
        if let Some(authority) = request.uri().authority() {
            record.set_host(authority.as_str());
        }
        if let Some(client) = &self.client {
            record.set_source(&client.id);
        }

        let connect = Connect {
            stream: TunnelStream::new(body, response),
            record,
            is_accepted: false,
        };
        match self.target(&request) {
            Err(error) => self.refuse(connect, TunnelRefusal::bad_target(error)),
            // A connection can outlive the certificate of its handshake.
            Ok(_) if self.has_expired_certificate() => {
                self.refuse(connect, TunnelRefusal::denied(DecisionReason::Untrusted));
            }
            Ok(TunnelTarget::Pod(pod)) => {
                let guard = self.register();
                self.open(connect, &guard, self.connect_pod(pod, &guard))
                    .await;
            }
            // The future is boxed, so that it does not enlarge the tasks of pod tunnels.
            Ok(TunnelTarget::Service(service)) => {
                Box::pin(self.serve_service(connect, service)).await
            }
        }
    }

    fn has_expired_certificate(&self) -> bool {
        self.client
            .as_ref()
            .is_some_and(|client| client.has_expired())
    }

    fn target(&self, request: &Request<()>) -> Result<TunnelTarget, TargetError> {
        if request.method() != Method::CONNECT {
            return Err(TargetError::Method);
        }
        let authority = request
            .uri()
            .authority()
            .map_or("", |authority| authority.as_str());
        self.worker.with_snapshot(|snapshot| {
            let local_ports = LocalPorts {
                at: self.local,
                settings: &snapshot.settings,
            };
            TunnelTarget::find(authority, snapshot, local_ports)
        })
    }

    fn register(&self) -> ExchangeGuard {
        self.worker.exchanges.register(ExchangePeer {
            source: self.peer.ip(),
            origin: ExchangeOrigin::Mesh,
            client: self.client.clone(),
            connection: None,
        })
    }

    fn register_tcp(&self, tunnel: &Rc<ServiceTunnel>) -> ExchangeGuard {
        let guard = self.register();
        guard.set_service(tunnel);
        guard
    }

    /// Authorizes the client for a pod, and connects to it.
    async fn connect_pod(
        &self,
        PodTarget { address, namespace }: PodTarget,
        guard: &ExchangeGuard,
    ) -> Result<S::Backend, TunnelRefusal> {
        if let Err(denial) = self
            .worker
            .with_snapshot(|snapshot| guard.authorize(snapshot, address, &namespace, None))
        {
            tracing::info!(client = %self.peer, %address, "tunnel denied: {}", denial.describe());
            return Err(TunnelRefusal::denied(denial.reason));
        }

        // Each pod has its own connection budget, as if it were a backend.
        let pod = ObjectName::new(namespace, address.ip().to_string());
        let backend = Arc::new(ClusterKey::default_of(&pod));
        guard
            .hold(|| {
                self.worker
                    .budgets
                    .admit(&backend, self.worker.settings().max_connections)
            })
            .map_err(TunnelRefusal::exhausted)?;

        // The future is boxed, so that an open tunnel does not keep the handshake's memory.
        Box::pin(self.services.connect_pod(address)).await
    }

    /// Serves a tunnel to a Service, either as bytes with one authorization or as HTTP requests
    /// that are each authorized.
    async fn serve_service(&self, mut connect: Connect, target: ServiceTarget) {
        let tunnel = Rc::new(ServiceTunnel {
            service: target.name,
            address: target.address,
            peer: self.peer,
            client: self.client.clone(),
            local: self.local.ip(),
        });

        let detected = self.detect(&mut connect, &tunnel, target.protocol).await;
        if detected == Detected::Tcp {
            let guard = self.register_tcp(&tunnel);
            return self
                .open(connect, &guard, self.services.connect(&tunnel, &guard))
                .await;
        }

        let stats = &self.worker.journal.stats.tunnels;
        stats.opened.add_one();
        stats.open.enter();
        let stream = ClientStream::Tunnel(Box::new(connect.stream));
        Box::pin(
            self.services
                .serve_http(tunnel, stream, detected == Detected::Http2),
        )
        .await;
        stats.open.leave();
    }

    /// Determines the protocol in a tunnel.
    ///
    /// Unless the port is declared as TCP, this accepts the tunnel first, because the client sends
    /// nothing before the 200.
    async fn detect(
        &self,
        connect: &mut Connect,
        tunnel: &Rc<ServiceTunnel>,
        protocol: AppProtocol,
    ) -> Detected {
        let allows_tcp = || {
            self.worker
                .with_snapshot(|snapshot| self.register_tcp(tunnel).check(snapshot).is_ok())
        };
        let timeout = match protocol {
            AppProtocol::Tcp => return Detected::Tcp,
            // A silent client may be waiting for the server to speak first. The short wait only
            // helps if it would be allowed as TCP.
            AppProtocol::Detect if allows_tcp() => DETECTION_TIMEOUT,
            // HTTP clients may open a connection long before they use it.
            _ => self.worker.settings().hbone_idle_timeout,
        };

        connect.accept();
        let detecting = detect(&mut connect.stream);
        let detected = self.worker.deadlines.timeout(timeout, detecting).await;
        match detected.unwrap_or(Detected::Tcp) {
            // A port that is declared as HTTP is never relayed as bytes.
            Detected::Tcp if protocol != AppProtocol::Detect => Detected::Http1,
            detected => detected,
        }
    }

    /// Connects to the workload, then relays until the tunnel closes.
    async fn open<B: WorkloadConnection>(
        &self,
        mut connect: Connect,
        guard: &ExchangeGuard,
        connecting: impl Future<Output = Result<B, TunnelRefusal>>,
    ) {
        let mut connecting = pin!(connecting);
        let connected = poll_fn(|cx| {
            // A policy change can deny the tunnel while it is still connecting.
            if guard.poll_denied(cx).is_ready() {
                return Poll::Ready(Some(Err(TunnelRefusal::policy_changed())));
            }
            if connect.stream.send.poll_reset(cx).is_ready() {
                return Poll::Ready(None);
            }
            connecting.as_mut().poll(cx).map(Some)
        })
        .await;

        connect.record.set_authorization(guard);
        match connected {
            // The client cancelled the request, which counts toward the Rapid Reset limit.
            None => {
                self.activity.count_cancelled(self.worker.deadlines.now());
                connect.record.set_reason(self.abuse_name().unwrap_or(""));
            }
            Some(Err(refusal)) => self.refuse(connect, refusal),
            Some(Ok(backend)) => {
                connect.accept();
                let stats = &self.worker.journal.stats.tunnels;
                stats.opened.add_one();
                stats.open.enter();
                self.relay(
                    Tunnel::new(connect.stream, backend),
                    guard,
                    &mut connect.record,
                )
                .await;
                stats.open.leave();
            }
        }
    }

    /// Returns the access log reason if the gateway has closed the whole connection for abuse.
    fn abuse_name(&self) -> Option<&'static str> {
        self.activity
            .abuse()
            .map(|abuse| abuse.name(Version::HTTP_2))
    }

    fn refuse(&self, connect: Connect, refusal: TunnelRefusal) {
        let Connect {
            mut stream,
            mut record,
            is_accepted,
        } = connect;
        let stats = &self.worker.journal.stats.tunnels;
        match refusal.status {
            StatusCode::UNAUTHORIZED => stats.denied.add_one(),
            StatusCode::SERVICE_UNAVAILABLE => stats.unavailable.add_one(),
            _ => stats.refused.add_one(),
        }

        record.status = refusal.status;
        record.set_reason(refusal.reason);
        if is_accepted {
            // The 200 was already sent for protocol detection, so all that is left is a reset (RFC
            // 9113, section 8.5).
            stream.send.reset(ErrorCode::CONNECT_ERROR);
        } else {
            record.sent = refusal.send(&mut stream.send);
        }
    }

    fn log_unparsed_head(&self) {
        let mut record = RequestRecord::unread(
            &self.worker.journal,
            Version::HTTP_2,
            self.peer.ip(),
            ClientTransport::Tls,
        );
        record.tunnel = true;
        record.status = HeadError::HeaderBlock.status();
        record.set_reason(HeadError::HeaderBlock.name());
        self.worker.journal.stats.tunnels.refused.add_one();
    }

    /// Copies data until both directions have closed, and fills in `record`. The tunnel is aborted
    /// if it stays idle, or if a new policy denies it.
    async fn relay(
        &self,
        mut tunnel: Tunnel<impl WorkloadConnection>,
        guard: &ExchangeGuard,
        record: &mut RequestRecord,
    ) {
        let idle = self.worker.settings().hbone_idle_timeout;
        let started = Instant::now();
        let mut idle_deadline = self.worker.deadlines.deadline(idle);

        let ended = poll_fn(|cx| {
            if guard.poll_denied(cx).is_ready() {
                return Poll::Ready(Err(TunnelError::PolicyChanged));
            }
            let copied = tunnel.poll(cx)?;
            if tunnel.take_copied() {
                idle_deadline.reset(idle);
            }
            match copied {
                Poll::Ready(()) => Poll::Ready(Ok(())),
                Poll::Pending => idle_deadline
                    .poll_passed(cx)
                    .map(|()| Err(TunnelError::Idle)),
            }
        })
        .await;

        record.upstream = Some(started.elapsed());
        record.received = tunnel.received();
        record.sent = tunnel.sent();

        // If the gateway has closed the whole connection for abuse, that is the real cause of the
        // error.
        if let Err(error) = ended {
            record.set_reason(self.abuse_name().unwrap_or(error.name()));
            tunnel.abort(error);
        }
    }
}

impl<S: TunnelConnector> StreamHandler for Rc<Hbone<S>> {
    fn activity(&self) -> &StreamActivity {
        &self.activity
    }

    fn serve(&self, request: http2::StreamRequest) {
        let open = OpenTunnel::enter(self.clone());
        spawn_local(async move { open.0.serve_stream(request).await });
    }

    fn log_invalid_head(&self) {
        self.log_unparsed_head();
    }
}

/// Counts a stream as open until dropped.
struct OpenTunnel<S>(Rc<Hbone<S>>);

impl<S> OpenTunnel<S> {
    fn enter(connection: Rc<Hbone<S>>) -> Self {
        connection.activity.enter();
        Self(connection)
    }
}

impl<S> Drop for OpenTunnel<S> {
    fn drop(&mut self) {
        self.0.activity.leave();
    }
}
